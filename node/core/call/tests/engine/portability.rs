//! Routing by the routing number of a ported number (RFC 4694), and its lookup.

use std::sync::Arc;

use holdline_routing::{Barring, RedirectPolicy, Route, Routing, Trunk, Trust};
use holdline_sip::message::Message;

use super::driver::*;
use super::redirects::moved;

const DIP: &str = "INVITE > 198.51.100.3:5060";

/// `+1` goes to target 0, after a lookup at target 2 if `looks_up`. `+1303` goes to target 1, and
/// `+1900` is barred.
fn world_with(looks_up: bool, change: impl FnOnce(&mut [Trunk], &mut [Route])) -> World {
    let mut trunks = routing().trunks().to_vec();
    trunks.push(Trunk { tenant: "other".into(), ..trunk("lrn", target(2)) });
    let mut routes = routes();
    routes[0].portability_lookup = looks_up.then(|| "lrn".into());
    routes.push(Route {
        prefix: "+1303".into(),
        trunks: vec!["carrier-b".into()],
        ..Route::default()
    });
    change(&mut trunks, &mut routes);
    let callees = Some(["+1900*"].into_iter().collect());
    let barring = Barring { name: "premium".into(), callees, status: 403, ..Barring::default() };
    let routing = Routing::new(trunks, routes).unwrap().with_barrings(vec![barring]);
    let mut world = World::new();
    world.engine.set_routing(Arc::new(routing));
    world
}

/// Calls `user` and returns the INVITE that is sent for it.
fn dial(world: &mut World, user: &str, summary: &str) -> Message {
    world.receive(caller(), invite_to("a", user, SDP));
    world.expect_sent(summary).message()
}

fn next_uri(world: &mut World, summary: &str) -> String {
    world.expect_sent(summary).message().request_uri().unwrap().to_owned()
}

#[test]
fn a_ported_number_is_routed_by_its_routing_number_and_stays_the_called_number() {
    for contact in [
        "sip:+12025550123;npdi;rn=+13035550000@198.51.100.3",
        "tel:+12025550123;rn=3035550000;npdi",
        "sip:13035550000@elsewhere.example",
    ] {
        let mut world = world_with(true, |_, _| {});
        let lookup = dial(&mut world, "+12025550123", DIP);
        world.receive(target(2), moved(&lookup, contact));
        let invite = world.expect_sent("INVITE > target1").message();
        let uri = "sip:+12025550123;npdi;rn=+13035550000@198.51.100.2:5060";
        assert_eq!(invite.request_uri(), Some(uri), "{contact}");
        world.receive(target(1), response(&invite, 503, ""));
        let sent = world.summaries();
        assert!(
            !sent.iter().any(|summary| summary.starts_with("INVITE")),
            "no fallback remains: {sent:?}"
        );
        let called: Vec<_> = world.state.cdrs.iter().map(|cdr| cdr.callee()).collect();
        assert_eq!(called, ["+12025550123"]);
    }
}

#[test]
fn a_number_that_is_not_ported_is_marked_as_looked_up() {
    for contact in ["sip:+12025550123;npdi@h", "sip:+12025550123@h"] {
        let mut world = world_with(true, |_, _| {});
        let lookup = dial(&mut world, "+12025550123", DIP);
        world.receive(target(2), moved(&lookup, contact));
        assert_eq!(
            next_uri(&mut world, "INVITE > target0"),
            "sip:+12025550123;npdi@198.51.100.1:5060"
        );
    }
}

#[test]
fn a_failed_lookup_falls_back_to_the_route_of_the_called_number() {
    for status in [None, Some(100), Some(302), Some(404), Some(503), Some(603)] {
        let mut world = world_with(true, |_, _| {});
        let lookup = dial(&mut world, "+12025550123", DIP);
        if let Some(status) = status {
            world.receive(target(2), response(&lookup, status, ""));
        }
        world.pass(if status.is_none_or(|status| status == 100) { 4_000 } else { 0 });
        let uri = next_uri(&mut world, "INVITE > target0");
        assert_eq!(uri, "sip:+12025550123@198.51.100.1:5060", "{status:?}");
    }
}

#[test]
fn a_barred_routing_number_rejects_the_call_and_does_not_fall_back() {
    let mut world = world_with(true, |_, _| {});
    let lookup = dial(&mut world, "+12025550123", DIP);
    world.receive(target(2), moved(&lookup, "tel:+12025550123;npdi;rn=+19005550000"));
    assert!(!world.summaries().iter().any(|summary| summary.starts_with("INVITE")));
    assert_eq!(
        (world.cdr().cause.status, world.cdr().cause.text.as_str()),
        (403, "barred by premium")
    );
}

#[test]
fn a_routing_number_without_a_route_is_relayed_on_the_route_of_the_called_number() {
    let ported = "+12025550123;npdi;rn=+999";
    let invite = dial(&mut world_with(true, |_, _| {}), ported, "INVITE > target0");
    assert_eq!(invite.request_uri().unwrap(), format!("sip:{ported}@198.51.100.1:5060"));
}

#[test]
fn only_a_trusted_sender_is_believed() {
    let ported = "+12025550123;npdi;rn=+13035550000";
    let invite = dial(&mut world_with(true, |_, _| {}), ported, "INVITE > target1");
    assert_eq!(invite.request_uri().unwrap(), format!("sip:{ported}@198.51.100.2:5060"));
    dial(&mut world_with(true, |_, _| {}), "+12025550123;npdi", "INVITE > target0");

    let untrusted =
        |trunks: &mut [Trunk], _: &mut [Route]| trunks[0].policy.trust = Trust::Untrusted;
    let invite = dial(&mut world_with(false, untrusted), ported, "INVITE > target0");
    assert_eq!(invite.request_uri(), Some("sip:+12025550123@198.51.100.1:5060"));
    let mut world = world_with(true, untrusted);
    let lookup = dial(&mut world, ported, DIP);
    world.receive(target(2), moved(&lookup, "tel:+12025550123;npdi"));
    assert_eq!(next_uri(&mut world, "INVITE > target0"), "sip:+12025550123;npdi@198.51.100.1:5060");
}

#[test]
fn a_followed_redirect_with_a_routing_number_needs_no_key_of_the_route() {
    let mut world =
        world_with(false, |trunks, _| trunks[1].policy.redirect = RedirectPolicy::Follow);
    let invite = dial(&mut world, "+12025550123", "INVITE > target0");
    world.receive(target(0), moved(&invite, "sip:+12025550123;npdi;rn=+13035550000@198.51.100.1"));
    assert!(next_uri(&mut world, "INVITE > target1").contains(";rn=+13035550000@"));
}

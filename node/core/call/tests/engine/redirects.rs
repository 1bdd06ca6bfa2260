//! Followed redirects. A redirect to another number starts a new call with its own admission,
//! limits and CDR.

use std::sync::Arc;

use holdline_model::limit::{ConcurrentConfig, LimitConfig, Match};
use holdline_model::{Disposition, HangupBy, Phase};
use holdline_routing::{RedirectPolicy, Route, Routing, TrunkRole};
use holdline_sip::message::Message;

use super::driver::*;

/// Returns routing that follows redirects from all trunks and sends +1900 only to the second
/// carrier.
fn following() -> Arc<Routing> {
    let mut trunks = routing().trunks().to_vec();
    for trunk in &mut trunks {
        trunk.policy.redirect = RedirectPolicy::Follow;
    }
    let premium =
        Route { prefix: "+1900".into(), trunks: vec!["carrier-b".into()], ..Route::default() };
    let routes = routes().into_iter().chain([premium]).collect();
    Arc::new(Routing::new(trunks, routes).unwrap())
}

fn world() -> World {
    let mut world = World::new();
    world.engine.set_routing(following());
    world
}

fn limit(world: &mut World, prefix: &str, calls: u32) {
    let matches = Match { called: vec![prefix.into()], ..Match::default() };
    let concurrent_limit =
        ConcurrentConfig { name: "premium".into(), matches, by: None, calls, status: None };
    let config = LimitConfig { concurrent: vec![concurrent_limit], ..LimitConfig::default() };
    world.state.limits.set(&config, START).unwrap();
}

/// Returns a 302 that redirects `invite` to `uri`.
pub(super) fn moved(invite: &Message, uri: &str) -> String {
    let text = String::from_utf8(response(invite, 302, "").to_vec()).unwrap();
    let own = values(&Message::parse(text.clone().into()).unwrap(), "Contact")[0].clone();
    text.replace(&own, &format!("<{uri}>"))
}

/// Starts a call that the carrier redirects to `uri`, and returns the resulting messages.
fn redirected(world: &mut World, uri: &str) -> Vec<Sent> {
    let invite = world.inviting();
    world.receive(target(0), moved(&invite, uri));
    world.sent()
}

fn summaries(sent: &[Sent]) -> Vec<String> {
    sent.iter().map(Sent::summary).collect()
}

/// Returns the callee and outcome of each CDR.
fn cdr_outcomes(world: &World) -> Vec<(String, Disposition, u16, HangupBy)> {
    let outcome = |cdr: &holdline_model::Cdr| {
        (cdr.callee().to_owned(), cdr.disposition, cdr.cause.status, cdr.hangup_by)
    };
    world.state.cdrs.iter().map(outcome).collect()
}

#[test]
fn a_redirect_to_another_number_is_routed_and_billed_as_if_dialed() {
    for uri in ["tel:+1900", "sip:+1900@192.0.2.1", "sip:+1900@198.51.100.1:5060"] {
        let mut world = world();
        let sent = redirected(&mut world, uri);
        assert_eq!(summaries(&sent), ["ACK > target0", "100 INVITE > caller", "INVITE > target1"]);
        let invite = sent[2].message();
        let user = if uri.starts_with("tel:") { ";user=phone" } else { "" };
        assert_eq!(invite.request_uri().unwrap(), format!("sip:+1900@198.51.100.2:5060{user}"));
        world.receive(target(1), response(&invite, 200, SDP));
        let ok = world.expect_sent("200 INVITE > caller").message();
        world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
        world.receive(caller(), request_from_caller("BYE", 2, &ok, ""));
        assert_eq!(world.summaries(), ["200 BYE > caller", "BYE > target1"]);
        let redirection = ("+1555".to_owned(), Disposition::Failed, 302, HangupBy::Switch);
        let call = ("+1900".to_owned(), Disposition::Answered, 200, HangupBy::Caller);
        assert_eq!(cdr_outcomes(&world), [redirection, call]);
        let first = &world.state.cdrs[0];
        assert_eq!(first.cause.text.as_str(), "redirected to +1900");
        assert_eq!(first.trunk_out.as_deref(), Some("carrier-a"));
        assert_eq!(first.caller_call_id, world.state.cdrs[1].caller_call_id);
    }
}

#[test]
fn the_next_contact_is_tried_when_the_first_one_fails() {
    for (status, goes_on) in [(480, true), (603, false)] {
        let mut world = world();
        let sent = redirected(&mut world, "tel:+1900>;q=0.7, <tel:+1901>;q=0.5, <tel:+1902");
        let invite =
            sent.iter().find(|sent| sent.summary().starts_with("INVITE")).unwrap().message();
        assert!(invite.request_uri().unwrap().starts_with("sip:+1902@"), "q defaults to 1");
        world.receive(target(0), response(&invite, status, ""));
        if !goes_on {
            world.expect_sent("603 INVITE > caller");
            continue;
        }
        let invite = world.expect_sent("INVITE > target1").message();
        assert!(invite.request_uri().unwrap().starts_with("sip:+1900@"));
        world.receive(target(1), response(&invite, 480, ""));
        let invite = world.expect_sent("INVITE > target0").message();
        assert!(invite.request_uri().unwrap().starts_with("sip:+1901@"));
        world.receive(target(0), response(&invite, 486, ""));
        world.expect_sent("486 INVITE > caller");
        let called: Vec<_> = cdr_outcomes(&world).into_iter().map(|(to, ..)| to).collect();
        assert_eq!(called, ["+1555", "+1902", "+1900", "+1901"]);
    }
}

#[test]
fn a_new_owner_tries_the_next_contact() {
    let mut world = world();
    let sent = redirected(&mut world, "tel:+1900>, <tel:+1901");
    let invite = sent.last().unwrap().message();
    world.receive(target(1), response(&invite, 180, ""));
    // Wait until the first call's tombstone has expired.
    world.pass(40_000);
    world.take_over_with(following());
    world.pass(100);
    world.sent();
    world.receive(target(1), response(&invite, 486, ""));
    let invite = world.expect_sent("INVITE > target0").message();
    assert!(invite.request_uri().unwrap().starts_with("sip:+1901@"));
    world.receive(target(0), response(&invite, 486, ""));
    world.expect_sent("486 INVITE > caller");
}

#[test]
fn limits_apply_to_the_redirected_number_and_the_rejection_is_retransmitted_until_acknowledged() {
    let mut world = world();
    limit(&mut world, "+1900", 0);
    let sent = redirected(&mut world, "tel:+1900");
    assert_eq!(summaries(&sent), ["ACK > target0", "503 INVITE > caller"]);
    let rejection = sent[1].message();
    world.pass(500);
    assert_eq!(
        world.expect_sent("503 INVITE > caller").bytes,
        sent[1].bytes,
        "the rejection is retransmitted"
    );
    // The new owner retransmits it too, using only the tombstone.
    world.take_over();
    assert_eq!(world.expect_sent("503 INVITE > caller").bytes, sent[1].bytes);
    world.receive(caller(), request_from_caller("ACK", 1, &rejection, ""));
    world.pass(31_000);
    assert_eq!(world.summaries(), Vec::<String>::new());
    assert_eq!(cdr_outcomes(&world).len(), 1);
    world.pass(40_000);
    assert_eq!((world.engine.live_calls(), world.engine.tombstones()), (0, 0));
}

#[test]
fn a_cancel_applies_to_the_redirected_call() {
    let mut world = world();
    let invite = world.inviting();
    world.decide = Decide::Withhold;
    world.receive(target(0), moved(&invite, "tel:+1900"));
    // The CANCEL arrives while the end of the first call is being committed.
    world.receive(caller(), cancel("1"));
    assert_eq!(world.summaries(), Vec::<String>::new());
    world.commit_held();
    assert_eq!(
        world.summaries(),
        ["ACK > target0"],
        "a 200 would stop retransmission of the CANCEL"
    );
    world.commit_held();
    let invite = world.expect_sent("INVITE > target1").message();
    world.decide = Decide::Commit;
    world.receive(caller(), cancel("1"));
    assert_eq!(world.summaries(), ["200 CANCEL > caller", "487 INVITE > caller"]);
    world.receive(target(1), response(&invite, 180, ""));
    assert_eq!(world.summaries(), ["CANCEL > target1"]);
    assert_eq!(cdr_outcomes(&world)[1].1, Disposition::Canceled);
}

#[test]
fn a_new_owner_completes_an_interrupted_redirect() {
    let mut world = world();
    let invite = world.inviting();
    world.decide = Decide::Withhold;
    world.receive(target(0), moved(&invite, "tel:+1900"));
    world.commit_held_unnotified();
    assert_eq!(world.state.cdrs.len(), 1);
    world.take_over_with(following());
    let invite = world.expect_sent("INVITE > target1");
    assert_eq!(world.state.calls.len(), 2);
    // A second takeover must not start the redirected call again.
    world.take_over_with(following());
    world.pass(1_000);
    let again = world.sent();
    assert!(again.iter().any(|sent| sent.bytes == invite.bytes), "{:?}", summaries(&again));
    assert_eq!((world.state.calls.len(), world.engine.live_calls()), (2, 1));
    world.receive(target(1), response(&invite.message(), 486, ""));
    assert_eq!(world.summaries(), ["ACK > target1", "486 INVITE > caller"]);
}

#[test]
fn a_redirect_loop_is_bounded() {
    let mut world = world();
    let mut sent = redirected(&mut world, "tel:+1900");
    for number in 1..=5 {
        let next = sent.last().unwrap();
        assert_eq!(next.summary(), "INVITE > target1");
        // Alternate between two numbers so that no call is redirected to itself.
        let uri = format!("tel:+1900{}", number % 2);
        world.receive(target(1), moved(&next.message(), &uri));
        sent = world.sent();
    }
    assert_eq!(summaries(&sent), ["ACK > target1", "302 INVITE > caller"]);
    assert_eq!(world.state.cdrs.len(), 6);
}

#[test]
fn a_redirect_with_the_same_number_is_tried_within_the_same_call() {
    let mut world = world();
    let sent = redirected(&mut world, "sip:+1555@198.51.100.2:5060");
    assert_eq!(summaries(&sent), ["ACK > target0", "INVITE > target1"]);
    assert!(world.state.cdrs.is_empty());
    assert_eq!(world.record().phase, Phase::Inviting);
}

#[test]
fn a_redirect_cannot_reach_a_trunk_that_the_caller_may_not_use() {
    let mut world = World::new();
    let mut trunks = following().trunks().to_vec();
    trunks[2].tenant = "other".into();
    trunks[2].role = TrunkRole::Customer;
    world.engine.set_routing(Arc::new(Routing::new(trunks, routes()).unwrap()));
    let sent = redirected(&mut world, "sip:+1555@198.51.100.2:5060");
    assert_eq!(summaries(&sent), ["ACK > target0", "302 INVITE > caller"]);
    assert_eq!(cdr_outcomes(&world)[0].3, HangupBy::Callee);
}

//! What follows from the role of a trunk: where its calls go, which numbers it presents, and whom it
//! may make call a third party.

use std::sync::Arc;

use holdline_model::{EndReason, Flow};
use holdline_routing::{
    Conditions, RedirectPolicy, Route, RouteExplanation, Routing, Rules, TestedCall, Trunk,
    TrunksView, Trust,
};
use holdline_sip::message::Message;

use super::driver::{self, SDP};
use super::redirects::moved;
use super::registrar_world::*;

const BACKUP: &str = "198.51.100.2:5060";
const OFFICE: &str = "198.51.100.8:5060";
const RIVAL: &str = "198.51.100.9:5060";
/// A number of the office, by a route.
const OWN: &str = "+4969555100";

fn route(prefix: &str, trunk: &str) -> Route {
    Route { prefix: prefix.into(), trunks: vec![trunk.into()], ..Route::default() }
}

/// Two carriers without a tenant, and the screened PBXs of `acme` and `beta`. `alice` belongs to
/// `acme`.
fn world_with(change: impl FnOnce(&mut [Trunk], &mut Vec<Route>)) -> World {
    let peers = [
        ("carrier", CARRIER, "default"),
        ("carrier-b", BACKUP, "default"),
        ("office", OFFICE, "acme"),
        ("rival", RIVAL, "beta"),
    ];
    let mut trunks =
        peers.map(|peer| Trunk { tenant: peer.2.into(), ..driver::trunk(peer.0, addr(peer.1)) });
    for customer in &mut trunks[2..] {
        customer.policy.inbound.caller_ids = Some([Rules::OWNED].into_iter().collect());
    }
    let mut routes = vec![
        Route { priority: 5, ..route("", "carrier-b") },
        route("+4969555", "office"),
        route("+49695559", "rival"),
    ];
    change(&mut trunks, &mut routes);
    let mut world = World::new();
    world.engine.set_routing(Arc::new(Routing::new(trunks.into(), routes).unwrap()));
    world.state.put_numbers(
        "+4930100,acme,trunk:office\n+4930200,default,number:+33123456\n\
         +4930300,default,trunk:carrier-b\n+4969555200,beta,trunk:rival",
    );
    Device::new().sign_in(&mut world);
    world
}

fn world() -> World {
    world_with(|_, _| {})
}

fn request(method: &str, from: &str, to: &str) -> String {
    from_carrier(method, to, "a").replace("<sip:1@c>", &format!("<sip:{from}@c>"))
}

/// Returns the peer that gets a request, or else the status of the last response.
fn outcome(world: &World) -> String {
    match world.sent.iter().find(|(_, message)| message.is_request()) {
        Some((flow, _)) => flow.peer.to_string(),
        None => world.sent.last().unwrap().1.status().unwrap().to_string(),
    }
}

fn call(mut world: World, peer: &str, from: &str, to: &str) -> String {
    world.deliver(peer, request("INVITE", from, to));
    outcome(&world)
}

/// Places a call, and returns the INVITE that is sent for it.
fn ring(world: &mut World, peer: &str, from: &str, to: &str) -> Message {
    let sent = world.receive_from(peer, &request("INVITE", from, to));
    sent.into_iter().find(Message::is_request).unwrap()
}

#[test]
fn a_carrier_reaches_only_our_numbers() {
    for (to, expected) in [
        ("+4930100", OFFICE),
        (OWN, OFFICE),
        ("alice", PHONE),
        ("+4930200", BACKUP),
        ("112", BACKUP),
        ("+8821234567", "404"),
        ("+8821234567;npdi;rn=112", "404"),
        ("+4930300", "404"),
    ] {
        assert_eq!(call(world(), CARRIER, "+1555", to), expected, "{to}");
    }
    let mut world = world();
    world.deliver(CARRIER, request("MESSAGE", "+1555", "+8821234567"));
    assert_eq!(outcome(&world), "404");
}

#[test]
fn a_carrier_reaches_another_by_a_route_that_names_it() {
    let by_name = Conditions { trunks: vec!["carrier".into()], ..Conditions::default() };
    let by_tenant = Conditions { tenants: vec!["default".into()], ..Conditions::default() };
    for (when, expected) in [(by_name, BACKUP), (by_tenant, "404")] {
        let world = world_with(|_, routes| routes[0].when = when);
        assert_eq!(call(world, CARRIER, "+1555", "+33123456"), expected);
    }
}

#[test]
fn a_route_for_every_number_to_a_customer_is_skipped_for_other_customers() {
    for (peer, expected) in [(CARRIER, OFFICE), (OFFICE, OFFICE), (RIVAL, BACKUP)] {
        let world = world_with(|_, routes| {
            routes.push(Route { name: Some("inbound".into()), ..route("", "office") });
        });
        assert_eq!(call(world, peer, "anonymous", "+33123456"), expected, "{peer}");
    }
    assert_eq!(call(world(), RIVAL, "anonymous", OWN), OFFICE);
}

#[test]
fn a_customer_presents_only_its_own_numbers() {
    for (from, to, expected) in [
        ("+4930100", "+33123456", BACKUP),
        (OWN, "+33123456", BACKUP),
        ("anonymous", "+33123456", BACKUP),
        ("+1555", "112", BACKUP),
        ("+1555", "+33123456", "403"),
        ("+1555", "alice", "403"),
        // A longer route and the number table take these out of the office's block.
        ("+4969555900", "+33123456", "403"),
        ("+4969555200", "+33123456", "403"),
        ("201", "alice", PHONE),
        ("201", "+33123456", "403"),
        ("201", "+4969555900", "403"),
    ] {
        assert_eq!(call(world(), OFFICE, from, to), expected, "{from} calls {to}");
    }
}

fn to_alice(prefix: &str) -> Route {
    Route { prefix: prefix.into(), user: Some(aor("alice")), ..Route::default() }
}

#[test]
fn a_route_to_a_user_gives_the_number_to_the_tenant_of_its_domain() {
    for (tenant, expected) in [("acme", BACKUP), ("beta", "403")] {
        let mut office = Trunk { tenant: "acme".into(), ..driver::trunk("office", addr(OFFICE)) };
        office.policy.inbound.caller_ids = Some([Rules::OWNED].into_iter().collect());
        let trunks = vec![office, driver::trunk("carrier-b", addr(BACKUP))];
        let routes = vec![route("", "carrier-b"), route("+4969555", "office"), to_alice(OWN)];
        let owners = [(DOMAIN.to_owned(), tenant.into())].into();
        let mut world = World::new();
        let routing = Routing::new(trunks, routes).unwrap().with_domain_tenants(owners);
        world.engine.set_routing(Arc::new(routing));
        assert_eq!(call(world, OFFICE, OWN, "+33123456"), expected, "{tenant}");
    }
}

#[test]
fn a_route_test_names_what_allows_a_caller_id() {
    let from = "sip:+1555@c".to_owned();
    let to = "tel:+33123456".to_owned();
    let call = TestedCall { from, to, trunk: Some("office".into()), ..TestedCall::default() };
    let found = explained(world(), &call);
    assert_eq!(found.rejection.unwrap().reason, EndReason::CallerIdNotAllowed);
    assert!(
        found.steps.iter().any(|step| step.contains("`inbound.caller_ids`")),
        "{:?}",
        found.steps
    );
}

pub(super) fn explained(mut world: World, call: &TestedCall) -> RouteExplanation {
    let now = world.now;
    let flow = Flow::udp(addr(OURS), addr(OFFICE));
    world.take_over().explain(call, now, flow, &TrunksView::default())
}

#[test]
fn a_route_test_rejects_a_number_that_is_not_the_tenants() {
    for (number, is_past_caller, expected) in [
        ("+4930100", false, None),
        ("anonymous", false, None),
        ("+4969555200", false, Some(EndReason::OtherUser)),
        ("+15550100", false, Some(EndReason::OtherUser)),
        ("+15550100", true, None),
    ] {
        let call = TestedCall {
            from: format!("sip:{number}{}", TestedCall::HERE),
            is_past_caller,
            to: "tel:+33123456".to_owned(),
            tenant: "acme".into(),
            ..TestedCall::default()
        };
        let rejection = explained(world(), &call).rejection;
        assert_eq!(rejection.map(|cause| cause.reason), expected, "{number}");
    }
}

#[test]
fn a_route_test_says_why_a_caller_id_is_replaced() {
    let world =
        world_with(|trunks, _| trunks[2].policy.inbound.default_caller_id = Some(OWN.into()));
    let from = "sip:+1555@c".to_owned();
    let to = "tel:+33123456".to_owned();
    let call = TestedCall { from, to, trunk: Some("office".into()), ..TestedCall::default() };
    let steps = explained(world, &call).steps.join("\n");
    assert!(steps.contains("because +1555 is not an allowed caller ID"), "{steps}");
}

#[test]
fn a_foreign_caller_id_is_not_counted_as_barred() {
    let mut world = world();
    world.deliver(OFFICE, request("INVITE", "+1555", "+33123456"));
    let counted = super::rejected_calls(&world.events);
    assert_eq!(counted, ["office caller_id_not_allowed 403 with a CDR"]);
}

#[test]
fn the_name_of_a_user_does_not_make_a_number_its_own() {
    for (user, to, expected) in [
        ("+15550100", "+33123456", "403"),
        ("+15550100", "alice", PHONE),
        (OWN, "+33123456", BACKUP),
        ("201", "+33123456", BACKUP),
    ] {
        let mut world = world();
        world.state.put_user(aor(user), "acme", PASSWORD);
        let mut device = Device { user, call_id: "call", ..Device::new() };
        let uri = format!("sip:{to}@example.com");
        let challenge = world.answer(&device.invite(&uri));
        device.challenged(&challenge);
        world.deliver(PHONE, device.invite(&uri));
        assert_eq!(outcome(&world), expected, "{user} calls {to}");
    }
}

#[test]
fn a_customers_redirect_never_takes_a_carriers_call_to_a_carrier() {
    for policy in [RedirectPolicy::Relay, RedirectPolicy::Follow] {
        for contact in [format!("sip:+4930100@{BACKUP}"), "tel:+8821234567".to_owned()] {
            let mut world = world_with(|trunks, _| {
                trunks[2].policy.trust = Trust::Internal;
                trunks[2].policy.redirect = policy;
            });
            let invite = ring(&mut world, CARRIER, "+1555", "+4930100");
            world.deliver(OFFICE, moved(&invite, &contact));
            let sent = world.sent.iter().filter(|(flow, _)| flow.peer != addr(OFFICE));
            let statuses: Vec<_> = sent.map(|(_, message)| message.status()).collect();
            assert_eq!(statuses, [Some(480)], "{policy:?} {contact}");
        }
    }
}

#[test]
fn a_customers_refer_is_not_relayed_to_a_carrier_or_another_customer() {
    for (to, peer) in [("+33123456", BACKUP), ("+4969555900", RIVAL)] {
        let mut world = world_with(|trunks, _| {
            trunks.iter_mut().for_each(|trunk| trunk.policy.trust = Trust::Internal);
        });
        let invite = ring(&mut world, OFFICE, OWN, to);
        world.deliver(peer, driver::response(&invite, 200, SDP));
        let ok =
            world.sent.iter().find(|(_, message)| message.status() == Some(200)).unwrap().1.clone();
        world.deliver(OFFICE, driver::request_from_caller("ACK", 1, &ok, SDP));
        let refer = driver::request_from_caller("REFER", 2, &ok, "");
        let fields = "Refer-To: <sip:+8821234567@example.com>\r\nMax-Forwards";
        let sent = world.receive_from(OFFICE, &refer.replace("Max-Forwards", fields));
        let mut requests = sent.iter().filter(|message| message.is_request());
        assert!(requests.all(|request| request.method().as_str() != "REFER"), "{to}");
        assert_eq!(world.record().charged()[0].charge.tenant.as_str(), "acme", "{to}");
    }
}

#[test]
fn a_forwarded_call_does_not_let_a_user_refer_the_phone_of_another_tenant() {
    let mut world = world_with(|_, routes| routes.push(to_alice("+33123456")));
    world.state.put_user(aor("alice"), "default", PASSWORD);
    world.state.put_user(aor("bob"), "beta", PASSWORD);
    let mut bob = Device { user: "bob", call_id: "call", ..Device::new() };
    let uri = "sip:+4930200@example.com";
    let challenge = world.answer(&bob.invite(uri));
    bob.challenged(&challenge);
    let invite = world.receive(&bob.invite(uri)).into_iter().find(Message::is_request).unwrap();
    world.deliver(PHONE, driver::response(&invite, 200, SDP));
    let ok =
        world.sent.iter().find(|(_, message)| message.status() == Some(200)).unwrap().1.clone();
    world.deliver(PHONE, driver::request_from_caller("ACK", 2, &ok, SDP));
    let refer = driver::request_from_caller("REFER", 3, &ok, "");
    let fields = "Refer-To: <sip:+8821234567@example.com>\r\nMax-Forwards";
    let sent = world.receive(&refer.replace("Max-Forwards", fields));
    let mut requests = sent.iter().filter(|message| message.is_request());
    assert!(requests.all(|request| request.method().as_str() != "REFER"));
}

#[test]
fn a_carrier_is_no_part_of_the_default_tenant() {
    let mut world = world();
    world.state.put_user(aor("alice"), "default", PASSWORD);
    let subscribe = request("SUBSCRIBE", "+1555", "alice");
    world.deliver(CARRIER, subscribe.replace("Contact:", "Event: dialog\r\nContact:"));
    assert_eq!(outcome(&world), "403");

    ring(&mut world, CARRIER, "+1555", "+4930200");
    assert!(world.record().terms().unwrap().decision.has_foreign_caller);
}

//! Calls to and from the numbers in the number table, and those that a route gives to a user.

use std::sync::Arc;

use holdline_call::USERS;
use holdline_model::Flow;
use holdline_routing::{
    Barring, Conditions, RedirectPolicy, Route, Routing, Rules, TestedCall, TrunksView,
};
use holdline_sip::message::{Message, Method};

use super::driver::{self, values};
use super::registrar_world::*;

const OFFICE: &str = "198.51.100.9:5060";

/// The carrier belongs to a tenant of its own. `alice`, `bob` and the trunk
/// `office` belong to `acme`.
fn world_with(change: impl FnOnce(&mut [holdline_routing::Trunk], &mut Vec<Route>)) -> World {
    ruled_world(Rules::default(), change)
}

/// Like [`world_with`], with inbound rules for the users of `acme`.
fn ruled_world(
    users: Rules,
    change: impl FnOnce(&mut [holdline_routing::Trunk], &mut Vec<Route>),
) -> World {
    let mut trunks =
        [("carrier", CARRIER), ("office", OFFICE)].map(|peer| driver::trunk(peer.0, addr(peer.1)));
    trunks[0].tenant = "telco".into();
    let mut routes = vec![Route { trunks: vec!["carrier".into()], ..Route::default() }];
    change(&mut trunks, &mut routes);
    let premium = Barring {
        name: "premium".into(),
        callees: Some(["+49900*"].into_iter().collect()),
        when: Conditions { tenants: vec!["acme".into()], ..Conditions::default() },
        status: 403,
        ..Barring::default()
    };
    let barred = |name: &str, number: &str, when| Barring {
        name: name.into(),
        callees: Some([number].into_iter().collect()),
        when,
        ..premium.clone()
    };
    let from = |trunk: &str| Conditions { trunks: vec![trunk.into()], ..Conditions::default() };
    let callers = Some(["+4930200"].into_iter().collect());
    let barrings = vec![
        barred("carrier", "+34*", from("carrier")),
        barred("users", "+35*", from(USERS)),
        barred("caller", "+36*", Conditions { callers, ..Conditions::default() }),
        premium.clone(),
    ];
    let routing = Routing::new(trunks.into(), routes).unwrap().with_barrings(barrings);
    let routing = routing.with_user_rules([("acme".into(), users)]);
    let mut world = World::new();
    world.engine.set_routing(Arc::new(routing.with_emergency_numbers(vec!["+4930110".into()])));
    world.state.put_numbers(
        "+49301XX,acme,pbx:alice@example.com\n+4930200,acme,user:alice@example.com\n\
         +4930300,acme,trunk:office\n+4930400,acme,number:+4930150\n+4930500,acme,number:+33123\n\
         +4930501,acme,number:+49900123\n+4930502,acme,number:+34123\n\
         +4930503,acme,number:+35123\n+4930600,acme,number:+4930600\n\
         +4930700,acme,trunk:gone\n+4930701,beta,trunk:office\n+4930702,beta,user:alice@example.com\n\
         +4930703,acme,user:gone@example.com\n+4930800,acme,user:bob@example.com",
    );
    world
}

fn world() -> World {
    let mut world = world_with(|_, _| {});
    Device::new().sign_in(&mut world);
    world
}

/// Returns the Request-URI of the outgoing INVITE, or else the status of the last response.
fn outcome(sent: &[Message]) -> String {
    let invite = sent.iter().find_map(Message::request_uri).map(str::to_owned);
    invite.unwrap_or_else(|| sent.last().unwrap().status().unwrap().to_string())
}

/// Calls a number at our address, as carriers do.
fn dial(world: &mut World, number: &str) -> Vec<Message> {
    let invite = from_carrier("INVITE", number, &number[1..]).replace("example.com", OURS);
    world.receive_from(CARRIER, &invite)
}

/// Calls out as `alice` with `from` as the user in From.
fn call_as(world: &mut World, from: &str) -> Vec<Message> {
    let mut device = Device { call_id: from.to_owned().leak(), ..Device::new() };
    let invite = |device: &mut Device| {
        device
            .invite("sip:+33155@example.com")
            .replace("From: <sip:alice", &format!("From: <sip:{from}"))
    };
    let challenge = world.answer(&invite(&mut device));
    device.challenged(&challenge);
    world.receive(&invite(&mut device))
}

#[test]
fn each_kind_of_target_is_reached_from_a_carrier() {
    for (number, expected) in [
        ("+4930117", "sip:+4930117@203.0.113.5:5062"),
        ("+4930200", "sip:alice@203.0.113.5:5062"),
        ("+4930300", "sip:+4930300@198.51.100.9:5060"),
        ("+4930400", "sip:+4930150@203.0.113.5:5062"),
        // Not in the table, and an emergency number inside a range: the routes apply.
        ("+4930201", "404"),
        ("+4930110", "sip:+4930110@198.51.100.1:5060"),
        ("+4930800", "480"),
        ("+4930600", "482"),
    ] {
        assert_eq!(outcome(&dial(&mut world(), number)), expected, "{number}");
    }
}

#[test]
fn a_number_never_reaches_a_missing_target_or_one_of_another_tenant() {
    for number in ["+4930700", "+4930701", "+4930702", "+4930703"] {
        assert_eq!(outcome(&dial(&mut world(), number)), "404", "{number}");
    }
}

#[test]
fn the_owner_pays_for_forwarding_to_an_outside_number_and_its_barring_applies() {
    let mut world = world();
    let sent = dial(&mut world, "+4930500");
    assert_eq!(outcome(&sent), "sip:+33123@198.51.100.1:5060");
    assert!(values(&sent[1], "Diversion")[0].contains("+4930500"), "{:?}", sent[1]);
    let record = world.record();
    assert_eq!(record.admission.tenant.as_str(), "acme");
    assert!(record.terms().unwrap().decision.has_foreign_caller);
    assert_eq!(record.admission.demand.called, "+33123");
    assert!(record.terms().unwrap().decision.received_to.as_ref().unwrap().contains("+4930500"));
    assert_eq!(outcome(&dial(&mut world, "+4930501")), "403");
    assert_eq!(outcome(&dial(&mut world, "+49900123")), "404", "telco is not barred");
}

#[test]
fn the_outside_number_of_a_forward_is_barred_as_for_the_owners_users() {
    assert_eq!(outcome(&dial(&mut world(), "+34123")), "403");
    assert_eq!(outcome(&dial(&mut world(), "+4930502")), "sip:+34123@198.51.100.1:5060");
    assert_eq!(outcome(&dial(&mut world(), "+4930503")), "403");
}

/// Returns a world in which the users of `acme` and its office may present only its numbers.
fn screening(default: Option<&str>) -> World {
    let rules = Rules {
        caller_ids: Some([Rules::OWNED].into_iter().collect()),
        default_caller_id: default.map(str::to_owned),
        ..Rules::default()
    };
    let mut world = ruled_world(rules.clone(), |trunks, _| {
        let office = &mut trunks[1].policy;
        office.inbound = rules;
        office.redirect = RedirectPolicy::Forward;
    });
    Device::new().sign_in(&mut world);
    world
}

/// Lets `peer` forward the INVITE in `sent` to a number. Returns the caller ID of the new INVITE.
fn forwarded(world: &mut World, sent: &[Message], peer: &str, to: &str) -> Option<String> {
    let is_invite =
        |message: &&Message| message.is_request() && *message.method() == Method::Invite;
    let invite = sent.iter().find(is_invite).unwrap();
    let moved = String::from_utf8(driver::response(invite, 302, "").into()).unwrap();
    let moved = moved
        .replace("Contact: <sip:bob@198.51.100.1:5060", &format!("Contact: <sip:{to}@example.com"));
    let sent = world.receive_from(peer, &moved);
    sent.iter().find(is_invite).map(|invite| Routing::number(invite.from().uri))
}

#[test]
fn a_screened_phone_or_pbx_forwards_a_call_with_the_callers_number() {
    for default in [None, Some("+4930100")] {
        for (number, peer) in [("+4930200", PHONE), ("alice", PHONE), ("+4930300", OFFICE)] {
            for (to, expected) in [("+33155", Some("1")), ("+49900123", None)] {
                let mut world = screening(default);
                let sent = match number {
                    "alice" => {
                        let invite = from_carrier("INVITE", number, "a");
                        world.receive_from(OFFICE, &invite.replace("sip:1@c", "sip:+4930117@c"))
                    }
                    _ => dial(&mut world, number),
                };
                let expected =
                    expected.map(|expected| if number == "alice" { "+4930117" } else { expected });
                let shown = forwarded(&mut world, &sent, peer, to);
                assert_eq!(shown.as_deref(), expected, "{default:?} {number} {to}");
            }
        }
    }
}

#[test]
fn a_phone_forwards_under_the_barring_of_the_number_at_which_it_was_reached() {
    for (number, is_allowed) in [("+4930200", false), ("+4930117", true)] {
        let mut world = screening(None);
        let sent = dial(&mut world, number);
        assert_eq!(forwarded(&mut world, &sent, PHONE, "+36123").is_some(), is_allowed, "{number}");
    }
}

#[test]
fn a_pbx_cannot_present_a_foreign_number_by_having_its_call_forwarded() {
    let mut world = screening(Some("+4930100"));
    let invite = from_carrier("INVITE", "+4930200", "a").replace("example.com", OURS);
    let sent = world.receive_from(OFFICE, &invite);
    assert_eq!(forwarded(&mut world, &sent, PHONE, "+33155").as_deref(), Some("+4930100"));
}

#[test]
fn a_successor_retransmits_the_invite_although_the_number_has_been_removed() {
    let mut world = world();
    let first = dial(&mut world, "+4930117").remove(1);
    world.state.put_numbers("");
    world.take_over();
    world.pass(1_000);
    let resent = driver::World::sent(&mut world);
    assert!(resent.iter().any(|sent| sent.bytes == first.bytes()), "{resent:?}");
}

#[test]
fn a_bulk_contact_gets_the_number_and_may_have_no_user() {
    let mut world = world_with(|_, _| {});
    let bulk = |uri| Device::with(&format!("Contact: <{uri}>\r\nRequire: gin\r\n"));
    assert_eq!(bulk("sip:a@203.0.113.5:5062;bnc").sign_in(&mut world).status(), Some(400));
    let mut device = Device { call_id: "2", ..bulk("sip:203.0.113.5:5062;bnc;line=7") };
    assert_eq!(device.sign_in(&mut world).status(), Some(200));
    for number in ["+4930117", "+4930200"] {
        assert_eq!(outcome(&dial(&mut world, number)), format!("sip:{number}@{PHONE};line=7"));
    }
}

#[test]
fn a_user_calls_with_its_own_numbers_only() {
    let mut world = world();
    let sent = call_as(&mut world, "+4930118");
    assert_eq!(outcome(&sent), "sip:+33155@198.51.100.1:5060");
    assert!(sent[1].from().uri.starts_with("sip:+4930118@"));
    assert_eq!(world.record().caller_uri(), "sip:alice@example.com");
    for (from, is_allowed) in [
        ("+4930400", true),
        ("+4930800", false),
        ("+4930300", false),
        ("+4930702", false),
        ("+4930999", false),
    ] {
        assert_eq!(outcome(&call_as(&mut world, from)) != "403", is_allowed, "{from}");
    }
}

#[test]
fn a_route_gives_a_user_a_number_or_a_block() {
    let routed = |priority: u16| {
        let mut world = world_with(|trunks, routes| {
            trunks[1].tenant = "beta".into();
            routes[0].priority = 5;
            let user = Some(aor("alice"));
            let to_alice = |prefix: &str| Route {
                prefix: prefix.into(),
                user: user.clone(),
                ..Route::default()
            };
            routes.extend([
                to_alice("+4940"),
                Route { name: Some("all".into()), priority, ..to_alice("") },
            ]);
        });
        Device::new().sign_in(&mut world);
        world
    };
    let mut world = routed(9);
    assert_eq!(outcome(&dial(&mut world, "+4940")), "sip:alice@203.0.113.5:5062");
    assert_eq!(outcome(&dial(&mut world, "+494017")), "sip:+494017@203.0.113.5:5062");
    assert_eq!(outcome(&call_as(&mut world, "+494018")), "sip:+33155@198.51.100.1:5060");
    assert_eq!(
        outcome(&call_as(&mut world, "+4950")),
        "403",
        "a route for every number grants none"
    );
    assert_eq!(outcome(&dial(&mut routed(9), "+4950")), "sip:+4950@203.0.113.5:5062");
    for (number, expected) in [("+4940", "sip:alice@203.0.113.5:5062"), ("+4950", "403")] {
        let sent = routed(1).receive_from(OFFICE, &from_carrier("INVITE", number, "a"));
        assert_eq!(outcome(&sent), expected, "another tenant calls {number}");
    }
}

#[test]
fn caller_ids_can_be_screened_against_the_tenants_numbers() {
    for (from, is_allowed) in [("+4930117", true), ("+4930701", false), ("owned", false)] {
        let mut world = world_with(|trunks, _| {
            trunks[1].policy.inbound.caller_ids = Some([Rules::OWNED].into_iter().collect());
        });
        let invite =
            from_carrier("INVITE", "+33155", "a").replace("sip:1@c", &format!("sip:{from}@c"));
        let sent = world.receive_from(OFFICE, &invite);
        assert_eq!(outcome(&sent) != "403", is_allowed, "{from}");
    }
}

#[test]
fn the_called_number_is_taken_from_to_only_if_the_trunk_is_configured_so() {
    for (is_in_to, expected) in [(true, "sip:+4930300@198.51.100.9:5060"), (false, "404")] {
        let mut world = world_with(|trunks, _| trunks[0].policy.is_called_number_in_to = is_in_to);
        let invite = from_carrier("INVITE", "+4930300", "a");
        let invite = invite.replacen("+4930300@example.com", &format!("pilot@{OURS}"), 1);
        assert_eq!(outcome(&world.receive_from(CARRIER, &invite)), expected);
    }
}

#[test]
fn a_route_test_explains_the_number_table() {
    let mut world = world();
    let now = world.now;
    let engine = world.take_over();
    let from = "sip:1@c".to_owned();
    let to = "tel:+4930400".to_owned();
    let call = TestedCall { from, to, trunk: Some("carrier".into()), ..TestedCall::default() };
    let found =
        engine.explain(&call, now, Flow::udp(addr(OURS), addr(CARRIER)), &TrunksView::default());
    let steps = found.steps.join("\n");
    assert!(steps.contains("+4930400 is forwarded to +4930150"), "{steps}");
    assert!(steps.contains("+4930150 of tenant acme routes to pbx:alice@example.com"), "{steps}");
    assert_eq!(found.targets[0].0.trunk.as_str(), USERS);
}

#[test]
fn the_phones_and_numbers_of_a_removed_tenant_are_dead() {
    let mut world = world();
    world.state.set_tenants(&["default", "telco"]);
    for number in ["+4930200", "+4930400", "+4930500"] {
        assert_eq!(outcome(&dial(&mut world, number)), "404", "{number}");
    }
    assert!(call_as(&mut world, "alice").iter().all(|sent| sent.request_uri().is_none()));
}

//! Calls that a PBX forwards by a new INVITE with the original caller in From. One PBX registers as
//! `alice`, and another is the trunk `office`.

use std::sync::Arc;

use holdline_call::USERS;
use holdline_model::CallRecord;
use holdline_model::number::NumberTable;
use holdline_routing::{
    Barring, Conditions, RedirectPolicy, Route, Routing, Rules, TestedCall, TrunkPolicy, Trust,
};
use holdline_sip::message::{Address, Message, Method};

use super::driver::{self, values};
use super::redirects::moved;
use super::registrar_world::*;
use super::roles::explained;

const OFFICE: &str = "198.51.100.9:5060";
/// The address of each PBX, and one of its numbers.
const PBXS: [(&str, &str); 2] = [(PHONE, "+4969555103"), (OFFICE, "+4969555200")];
const CALLER: &str = "+33155550199";
const MOBILE: &str = "+491515550245";
/// A number of the tenant `beta`.
const NEIGHBOR: &str = "+4940555100";
/// A number that reaches `alice` as a phone.
const DESK: &str = "+4969555300";

/// `change` gets the policy of the office, and the inbound rules of the users.
fn routing_with(change: impl FnOnce(&mut TrunkPolicy, &mut Rules)) -> Routing {
    let mut carrier = driver::trunk("carrier", addr(CARRIER));
    carrier.tenant = "default".into();
    carrier.policy.redirect = RedirectPolicy::Follow;
    carrier.policy.trust = Trust::Internal;
    let mut office = driver::trunk("office", addr(OFFICE));
    office.policy.trust = Trust::Untrusted;
    office.policy.inbound.caller_ids = Some([Rules::OWNED].into_iter().collect());
    let mut users = Rules::default();
    change(&mut office.policy, &mut users);
    let premium = Barring {
        name: "premium".into(),
        callees: Some(["+49900*"].into_iter().collect()),
        when: Conditions {
            callers: Some(["+4969*"].into_iter().collect()),
            ..Conditions::default()
        },
        status: 603,
        ..Barring::default()
    };
    let mut rival = driver::trunk("rival", addr("198.51.100.10:5060"));
    rival.tenant = "beta".into();
    let routes = [("", "carrier"), ("+4950", "rival")].map(|(prefix, trunk)| Route {
        prefix: prefix.into(),
        trunks: vec![trunk.into()],
        ..Route::default()
    });
    let routing = Routing::new(vec![carrier, office, rival], routes.into()).unwrap();
    routing.with_barrings(vec![premium]).with_user_rules([("acme".into(), users)])
}

fn world_with(change: impl FnOnce(&mut TrunkPolicy, &mut Rules)) -> World {
    let mut world = World::new();
    world.engine.set_routing(Arc::new(routing_with(change)));
    world.state.put_numbers(&format!(
        "{NEIGHBOR},beta,trunk:x\n+49695551XX,acme,pbx:alice@example.com\n+4969555200,acme,trunk:office\n\
         {DESK},acme,user:alice@example.com"
    ));
    Device::new().sign_in(&mut world);
    world
}

fn world() -> World {
    world_with(|_, _| {})
}

fn is_invite(message: &Message) -> bool {
    message.is_request() && *message.method() == Method::Invite
}

/// Returns the INVITE among the messages of the switch, or else the last of them.
fn outcome(sent: &[Message]) -> Message {
    sent.iter().find(|message| is_invite(message)).or(sent.last()).unwrap().clone()
}

fn from_trunk(id: &str, from: &str, to: &str, fields: &str) -> String {
    let invite = from_carrier("INVITE", to, id).replace("<sip:1@c>", from);
    invite.replace("Contact:", &format!("{fields}Contact:"))
}

/// Lets the carrier call a number, and returns the INVITE to the PBX.
fn deliver(world: &mut World, caller: &str, number: &str, fields: &str) -> Message {
    let invite = from_trunk("in", &format!("<sip:{caller}@c>"), number, fields);
    let invite = outcome(&world.receive_from(CARRIER, &invite));
    assert!(is_invite(&invite), "{invite:?}");
    invite
}

/// Lets a PBX call. Nothing in its INVITE names one of our domains.
fn call_with(world: &mut World, pbx: &str, from: &str, to: &str, fields: &str) -> Message {
    if pbx == OFFICE {
        return outcome(&world.receive_from(OFFICE, &from_trunk("out", from, to, fields)));
    }
    let fields = format!("{fields}Contact: <sip:asterisk@{PHONE}>\r\n");
    let mut device = Device { call_id: "out", ..Device::with(&fields) };
    let invite = |device: &mut Device| {
        device.invite(&format!("sip:{to}@{OURS}")).replace("<sip:alice@example.com>", from)
    };
    let challenge = world.answer(&invite(&mut device));
    assert_eq!(device.challenged(&challenge).realm, DOMAIN);
    outcome(&world.receive(&invite(&mut device)))
}

fn call(world: &mut World, pbx: &str, caller: &str, to: &str, fields: &str) -> Message {
    call_with(world, pbx, &format!("<sip:{caller}@10.0.0.5>"), to, fields)
}

/// Returns the numbers in From and Diversion of an INVITE, or the status of a response.
fn shown(message: &Message) -> String {
    let number = |value: &String| Routing::number(Address::parse(value.as_bytes()).unwrap().uri);
    let identities = [values(message, "From"), values(message, "Diversion")].concat();
    let numbers: Vec<String> = identities.iter().map(number).collect();
    message.status().map_or(numbers.join(" by "), |status| status.to_string())
}

fn diversion(number: &str) -> String {
    format!("Diversion: <sip:{number}@10.0.0.5>;reason=no-answer\r\n")
}

fn record(world: &World) -> &CallRecord {
    world.state.calls.values().find(|record| record.admission.call_id == "out").unwrap()
}

#[test]
fn a_delivered_call_is_forwarded_without_any_header_as_a_call_of_the_pbx() {
    for (pbx, own) in PBXS {
        for written in [CALLER, "0033155550199", "0155550199"] {
            let mut world = world();
            deliver(&mut world, CALLER, own, "");
            let sent = call(&mut world, pbx, written, MOBILE, "");
            assert_eq!(shown(&sent), format!("{CALLER} by {own}"), "{pbx} {written}");
            let record = record(&world);
            assert_eq!(record.admission.tenant.as_str(), "acme");
            assert_eq!(record.admission.demand.caller, own);
            assert!(record.admission.presentation.diverted_by.as_ref().unwrap().contains(own));
            assert_eq!(record.caller_uri() == "sip:alice@example.com", pbx == PHONE);
        }
    }
}

#[test]
fn a_call_proves_nothing_for_another_caller_or_after_its_end() {
    for (pbx, own) in PBXS {
        let mut world = world();
        deliver(&mut world, CALLER, own, "");
        assert_eq!(shown(&call(&mut world, pbx, "+12025550199", MOBILE, "")), "403", "{pbx}");

        let mut world = self::world();
        let invite = deliver(&mut world, CALLER, own, "");
        world.deliver(pbx, driver::response(&invite, 486, ""));
        assert_eq!(shown(&call(&mut world, pbx, CALLER, MOBILE, "")), "403", "{pbx}");
    }
}

#[test]
fn a_call_to_one_pbx_proves_nothing_for_another() {
    for [(_, number), (other, _)] in [PBXS, [PBXS[1], PBXS[0]]] {
        let mut world = world();
        deliver(&mut world, CALLER, number, "");
        assert_eq!(shown(&call(&mut world, other, CALLER, MOBILE, "")), "403", "{other}");
    }
}

#[test]
fn a_header_with_an_own_number_presents_that_number_and_not_the_claimed_one() {
    for (pbx, own) in PBXS {
        for fields in [
            diversion(own),
            diversion("201") + &diversion(own),
            format!("History-Info: <sip:{own}@teams?Reason=SIP%3Bcause%3D302>;index=1\r\n"),
            format!("P-Asserted-Identity: <tel:{own}>\r\n"),
            format!("P-Preferred-Identity: <sip:{own}@10.0.0.5>\r\n"),
        ] {
            let sent = call(&mut world(), pbx, CALLER, MOBILE, &fields);
            assert_eq!(shown(&sent), own, "{pbx} {fields}");
        }
        let mut world = world();
        deliver(&mut world, CALLER, own, "");
        let sent = call(&mut world, pbx, CALLER, MOBILE, &diversion(own));
        assert!(values(&sent, "Diversion")[0].contains("reason=no-answer"), "{sent:?}");
    }
}

#[test]
fn a_route_test_treats_a_forward_like_a_real_call() {
    for (pbx, own) in PBXS {
        let call = TestedCall {
            from: format!("sip:{CALLER}{}", TestedCall::HERE),
            to: format!("tel:{MOBILE}"),
            trunk: (pbx == OFFICE).then(|| "office".into()),
            // The tenant of a trunk need not be given.
            tenant: if pbx == OFFICE { "default".into() } else { "acme".into() },
            headers: vec![("Diversion".to_owned(), format!("<sip:{own}@pbx>"))],
            ..TestedCall::default()
        };
        let found = explained(world(), &call);
        assert!(found.rejection.is_none(), "{pbx}: {found:?}");
        assert!(found.steps.iter().any(|step| step.contains(own)), "{found:?}");
        assert!(!found.steps.iter().any(|step| step.contains("forwards a call from")), "{found:?}");
    }
}

#[test]
fn no_header_presents_a_number_of_somebody_else() {
    assert_eq!(shown(&call(&mut world(), PHONE, CALLER, MOBILE, &diversion(DESK))), DESK);
    for (pbx, own) in PBXS {
        for by in [NEIGHBOR, "+4989555100"] {
            let sent = call(&mut world(), pbx, CALLER, MOBILE, &diversion(by));
            assert_eq!(shown(&sent), "403", "{pbx}: by {by}");
        }
        for caller in [NEIGHBOR, "004940555100", "040555100", "+4950555100", "+49110"] {
            let sent = call(&mut world(), pbx, caller, MOBILE, &diversion(own));
            assert_eq!(shown(&sent), own, "{pbx}: {caller}");
        }
    }
}

#[test]
fn the_forwarding_number_is_recorded_even_if_the_callee_may_not_see_it() {
    let [(_, own), (_, office)] = PBXS;
    let mut world = world();
    deliver(&mut world, CALLER, own, "");
    let sent = call(&mut world, PHONE, CALLER, office, &(diversion(own) + "Privacy: id\r\n"));
    assert!(is_invite(&sent) && values(&sent, "Diversion").is_empty(), "{sent:?}");
    assert!(record(&world).admission.presentation.diverted_by.as_ref().unwrap().contains(own));
}

#[test]
fn the_barring_of_the_forwarding_number_applies() {
    for (pbx, own) in PBXS {
        assert_eq!(shown(&call(&mut world(), pbx, CALLER, "+49900123456", &diversion(own))), "603");
    }
}

#[test]
fn a_replay_routes_a_forward_by_its_forwarding_number() {
    let listed = |office: &mut TrunkPolicy, _: &mut Rules| {
        office.inbound.caller_ids = Some([PBXS[1].1].into_iter().collect());
    };
    let routing = routing_with(listed);
    for (to, expected) in [("+49900123456", "rejected (603)"), (MOBILE, "carrier")] {
        let mut world = world_with(listed);
        deliver(&mut world, CALLER, PBXS[1].1, "");
        let sent = call(&mut world, OFFICE, CALLER, to, &diversion(PBXS[1].1));
        if is_invite(&sent) {
            world.deliver(CARRIER, driver::response(&sent, 486, ""));
        }
        let replayed = routing.destination(world.cdr(), USERS, &NumberTable::default());
        assert_eq!(replayed.to_string(), expected);
    }
}

#[test]
fn an_extension_is_replaced_and_an_anonymous_caller_stays_anonymous() {
    for (pbx, own) in PBXS {
        for (caller, expected) in [("201", own), ("anonymous", "anonymous")] {
            let sent = call(&mut world(), pbx, caller, MOBILE, &diversion(own));
            assert_eq!(shown(&sent), format!("{expected} by {own}"), "{pbx}");
        }
    }
}

#[test]
fn a_withheld_number_is_neither_disclosed_nor_confirmed_by_a_forward() {
    for ((pbx, own), expected) in PBXS.into_iter().zip(["403", "anonymous by +4969555200"]) {
        let mut world = world();
        deliver(&mut world, CALLER, own, "Privacy: id\r\n");
        assert_eq!(shown(&call(&mut world, pbx, CALLER, MOBILE, "")), expected);
    }
}

#[test]
fn a_display_name_is_kept_unless_it_shows_another_number() {
    for (name, is_kept) in [("Marie", true), ("+1 202 555 0100", false)] {
        let mut world = world();
        deliver(&mut world, CALLER, PBXS[1].1, "");
        let from = format!("\"{name}\" <sip:{CALLER}@10.0.0.5>");
        let sent = call_with(&mut world, OFFICE, &from, MOBILE, "");
        assert!(is_invite(&sent));
        assert_eq!(sent.from().text().contains(name), is_kept, "{name}");
    }
}

/// Lets a user call the number of the PBX that registers.
fn call_from_user(world: &mut World, user: &'static str) {
    world.state.put_user(aor(user), "acme", PASSWORD);
    let mut device = Device { user, call_id: "in", ..Device::new() };
    let uri = format!("sip:{}@example.com", PBXS[0].1);
    let challenge = world.answer(&device.invite(&uri));
    device.challenged(&challenge);
    assert!(is_invite(&outcome(&world.receive(&device.invite(&uri)))));
}

#[test]
fn another_user_is_presented_only_while_it_calls_and_never_pays() {
    let own = PBXS[0].1;
    let bob = "<sip:bob@example.com>";
    assert_eq!(shown(&call_with(&mut world(), PHONE, bob, MOBILE, &diversion(own))), "403");
    let mut world = world();
    call_from_user(&mut world, "bob");
    assert_eq!(shown(&call_with(&mut world, PHONE, bob, MOBILE, "")), format!("{own} by {own}"));
    assert_eq!(record(&world).caller_uri(), "sip:alice@example.com");
}

#[test]
fn a_tenant_cannot_prove_a_foreign_number_by_calling_itself_under_that_name() {
    let mut world = world();
    call_from_user(&mut world, CALLER);
    assert_eq!(shown(&call(&mut world, PHONE, CALLER, MOBILE, "")), "403");
}

#[test]
fn a_call_that_a_tenant_has_forwarded_to_itself_proves_nothing() {
    let [(_, own), (_, office)] = PBXS;
    let mut world = world();
    deliver(&mut world, CALLER, own, "");
    assert_eq!(shown(&call(&mut world, PHONE, CALLER, office, "")), format!("{CALLER} by {own}"));
    assert_eq!(shown(&call(&mut world, OFFICE, CALLER, MOBILE, "")), "403");
}

#[test]
fn a_pbx_that_registers_needs_no_domain_in_from() {
    for (from, expected) in [("alice", "alice"), ("+4969555117", "+4969555117"), ("bob", "403")] {
        assert_eq!(shown(&call(&mut world(), PHONE, from, MOBILE, "")), expected);
    }
}

#[test]
fn a_user_is_screened_and_asserted_as_itself_whatever_from_has() {
    let own = PBXS[0].1;
    let preferred = format!("Privacy: id\r\nP-Preferred-Identity: <tel:{own}>\r\n");
    for (from, fields, screened, is_asserted) in [
        ("alice", "", "alice", true),
        (own, "", own, true),
        ("anonymous", "Privacy: id\r\n", "alice", true),
        ("anonymous", preferred.as_str(), own, true),
        ("anonymous", "", "alice", false),
    ] {
        let mut world = world();
        let sent = call(&mut world, PHONE, from, MOBILE, fields);
        assert_eq!(Routing::number(sent.from().uri), from);
        assert_eq!(record(&world).admission.demand.caller, screened, "{from} {fields}");
        let expected = is_asserted.then(|| format!("<sip:{screened}@{DOMAIN}>"));
        assert_eq!(values(&sent, "P-Asserted-Identity"), expected.as_slice(), "{from} {fields}");
    }
}

#[test]
fn only_an_address_with_a_binding_is_challenged_for_a_foreign_from() {
    let mut world = world();
    let invite = from_trunk("out", "<sip:1@10.0.0.5>", MOBILE, "");
    assert_eq!(shown(&outcome(&world.receive_from("203.0.113.6:5060", &invite))), "403");
    assert_eq!(shown(&world.answer(&invite)), "407");
    let mut leaving = Device { call_id: "2", ..Device::with("Contact: *\r\nExpires: 0\r\n") };
    assert_eq!(leaving.sign_in(&mut world).status(), Some(200));
    assert_eq!(shown(&world.answer(&invite)), "403");
}

#[test]
fn a_node_that_lags_waits_for_the_original_call() {
    let own = PBXS[1].1;
    let mut world = world();
    world.decide = Decide::Hold;
    let invite = from_trunk("out", &format!("<sip:{CALLER}@10.0.0.5>"), MOBILE, "");
    assert!(world.receive_from(OFFICE, &invite).is_empty());
    deliver(&mut world, CALLER, own, "");
    world.catch_up(true);
    let sent: Vec<Message> = world.sent.iter().map(|(_, message)| message.clone()).collect();
    assert_eq!(shown(&outcome(&sent)), format!("{CALLER} by {own}"));
}

#[test]
fn an_emergency_call_presents_a_number_that_is_known_to_be_right() {
    for (pbx, own) in PBXS {
        assert_eq!(shown(&call(&mut world(), pbx, CALLER, "112", &diversion(own))), own, "{pbx}");
        let mut world = world();
        deliver(&mut world, CALLER, own, "");
        assert_eq!(shown(&call(&mut world, pbx, CALLER, "112", "")), format!("{CALLER} by {own}"));
    }
    let own = PBXS[0].1;
    for from in ["201", "anonymous", CALLER] {
        let mut world = world_with(|_, users| users.default_caller_id = Some(own.to_owned()));
        assert_eq!(shown(&call(&mut world, PHONE, from, "112", "")), own, "{from}");
    }
}

#[test]
fn an_emergency_call_presents_an_own_number_in_place_of_anothers_or_of_none() {
    for from in [NEIGHBOR, "alice", "201", "anonymous"] {
        let sent = shown(&call(&mut world(), PHONE, from, "112", ""));
        assert!(sent.starts_with("+49695551") || sent == DESK, "{from}: {sent}");
    }
    for from in [NEIGHBOR, "201"] {
        assert_eq!(shown(&call(&mut world(), OFFICE, from, "112", "")), PBXS[1].1, "{from}");
    }
}

#[test]
fn a_forward_stays_one_when_the_carrier_redirects_it() {
    for (pbx, own) in PBXS {
        let mut world = world();
        deliver(&mut world, CALLER, own, "");
        let first = call(&mut world, pbx, CALLER, MOBILE, &diversion(own));
        world.deliver(CARRIER, moved(&first, "tel:+491705550100"));
        let sent: Vec<Message> = world.sent.iter().map(|(_, message)| message.clone()).collect();
        let second = outcome(&sent);
        assert_eq!(shown(&second), format!("{CALLER} by {own}"), "{pbx}");
        assert!(second.request_uri().unwrap().contains("+491705550100"));
    }
}

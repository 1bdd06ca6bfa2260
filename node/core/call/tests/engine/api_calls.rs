//! The admission of programmable calls: API calls, the parties that their verbs name, and inbound
//! calls that are handed to applications.

use std::assert_matches;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdline_call::{Event, Input};
use holdline_model::limit::{Dimension, LimitConfig};
use holdline_model::program::{
    Application, CallError, DialVerb, Dialect, Endpoint, FETCH_TIMEOUT, HttpMethod, Instructions,
    NewCall, Order, Origin, RequestKey, Verb,
};
use holdline_model::{CallId, Disposition, Flow, LegId, Pricing, Side, TransferKind};
use holdline_routing::{
    ApplicationRoute, Barring, HeaderAction, Originate, Route, Routing, Rules, SellTerms,
    TestedCall, Trunk, TrunksView, UnpricedPolicy,
};
use holdline_sip::message::{Message, Method};

use super::driver::{self, SLOT, values};
use super::limits::concurrent_limit;
use super::registrar_world::*;

const OFFICE: &str = "198.51.100.9:5060";
const OWN: &str = "+4930200";
/// The number of acme's application.
const IVR: &str = "+4930900";

/// The carrier and the user `carol` belong to other tenants. `alice`, `bob`, the trunk `office` and
/// the application `ivr` belong to `acme`.
pub(super) fn routing_with(change: impl FnOnce(&mut [Trunk], &mut Vec<Route>)) -> Routing {
    let mut trunks =
        [("carrier", CARRIER), ("office", OFFICE)].map(|peer| driver::trunk(peer.0, addr(peer.1)));
    trunks[0].tenant = "telco".into();
    trunks[1].policy.inbound.caller_ids = Some(["+49307*"].into_iter().collect());
    let mut routes = vec![Route { trunks: vec!["carrier".into()], ..Route::default() }];
    change(&mut trunks, &mut routes);
    let callees = Some(["+49900*"].into_iter().collect());
    let premium = Barring { name: "premium".into(), callees, status: 403, ..Barring::default() };
    let application = Application {
        name: Some("ivr".into()),
        endpoint: Endpoint { url: "https://app.example.com/".into(), method: HttpMethod::Post },
        fallback: None,
        fallback_to: None,
        timeout: FETCH_TIMEOUT,
    };
    let ivr = ApplicationRoute {
        tenant: "acme".into(),
        dialect: Dialect::Twilio,
        application,
        callback: None,
    };
    let routing = Routing::new(trunks.into(), routes).unwrap().with_barrings(vec![premium]);
    routing
        .with_emergency_numbers(vec!["112".into()])
        .with_applications([("ivr".into(), ivr)].into())
}

pub(super) fn world_of(routing: Routing) -> World {
    let mut world = World::new();
    world.engine.set_routing(Arc::new(routing));
    world.state.put_user(aor("carol"), "beta", PASSWORD);
    world.state.put_numbers(
        "+4930200,acme,user:alice@example.com\n+4930800,beta,user:carol@example.com\n\
         +4930900,acme,application:ivr\n+4930901,beta,application:ivr\n\
         +4930902,acme,application:gone",
    );
    Device::new().sign_in(&mut world);
    world
}

fn world() -> World {
    world_of(routing_with(|_, _| {}))
}

/// Gives `tenant` a sell deck without rates, so that only free calls pass.
fn without_prices(routing: Routing, tenant: &str) -> Routing {
    let terms = SellTerms { deck: None, currency: None, unpriced: UnpricedPolicy::Reject };
    routing.with_sell_terms([(tenant.to_owned(), terms)].into())
}

pub(super) fn new_call(from: &str, to: &str) -> NewCall {
    NewCall {
        tenant: "acme".into(),
        from: from.parse().unwrap(),
        to: to.parse().unwrap(),
        send_digits: String::new(),
        recording: None,
        instructions: Instructions::Verbs(Vec::new()),
        dialect: Dialect::Json,
        callback: None,
        timeout: Duration::from_secs(10),
        max_duration: None,
        headers: Vec::new(),
        metadata: BTreeMap::new(),
        key: key(b"request"),
    }
}

fn key(request: &[u8]) -> RequestKey {
    RequestKey::new(&"acme".into(), Some(b"key"), [0; 16], request)
}

pub(super) fn dial(to: &str, caller_id: Option<&str>) -> Vec<Verb> {
    let caller_id = caller_id.map(str::to_owned);
    vec![Verb::Dial(DialVerb { caller_id, ..DialVerb::to(to.parse().unwrap()) })]
}

pub(super) fn place(world: &mut driver::World, call: &NewCall) -> Result<CallId, CallError> {
    let placed = world.engine.place(world.now, SLOT, addr(OURS), call);
    world.pump();
    placed
}

fn sent_invite(world: &mut driver::World) -> Option<Message> {
    world.sent().iter().map(driver::Sent::message).find(Message::is_request)
}

/// Returns the Request-URI of the call's INVITE, or why there is none.
fn outcome(world: &mut driver::World, call: &NewCall) -> String {
    match place(world, call) {
        Ok(_) => sent_invite(world).unwrap().request_uri().unwrap().to_owned(),
        Err(CallError::Unroutable(cause)) => cause.status.to_string(),
        Err(CallError::CallerId(_)) => "caller ID".to_owned(),
        Err(other) => panic!("{other:?}"),
    }
}

/// Delivers a request. Returns the status of its last response, if that is final.
fn receive(world: &mut driver::World, peer: &str, text: &str) -> Option<u16> {
    let message = Message::parse(text.to_owned().into()).unwrap();
    world.input(Input::Sip { flow: Flow::udp(addr(OURS), addr(peer)), message, slot: SLOT });
    world.sent().last().and_then(|sent| sent.message().status()).filter(|status| *status >= 200)
}

/// Returns an INVITE from +4411 with further header fields.
fn invite(number: &str, fields: &str) -> String {
    let text = from_carrier("INVITE", number, "a").replace("example.com", OURS);
    text.replace("From: <sip:1@c>", &format!("{fields}From: <sip:+4411@c>"))
}

/// Lets the application respond, and returns the INVITE to the party that it dials.
fn respond(world: &mut driver::World, verbs: Vec<Verb>) -> Option<Message> {
    let call = world.call();
    world.input(Input::Fetched { call, number: 1, result: Ok(verbs.into()) });
    sent_invite(world)
}

#[test]
fn an_api_call_is_admitted_as_a_call_of_the_tenant_and_not_of_a_user() {
    for from in [OWN, "user:alice@example.com"] {
        let mut world = world();
        let call = NewCall {
            headers: vec![("X-Ticket".into(), "42".into())],
            max_duration: Some(Duration::from_secs(60)),
            ..new_call(from, "+33123")
        };
        place(&mut world, &call).unwrap();
        let invite = sent_invite(&mut world).unwrap();
        assert_eq!(values(&invite, "X-Ticket"), ["42"]);
        assert!(String::from_utf8_lossy(invite.body()).contains("telephone-event"));
        let record = world.record();
        let program = record.program.as_ref().unwrap();
        assert_eq!((program.origin, &*program.from, &*program.to), (Origin::Api, from, "+33123"));
        assert_eq!(record.admission.tenant.as_str(), "acme");
        assert_eq!(record.user_of(LegId::Inbound), None, "{from}");
        assert_eq!(record.terms().unwrap().max_duration, Some(Duration::from_secs(60)));
        assert_eq!(record.answer_by, world.now + call.timeout);
    }
}

#[test]
fn the_caller_id_must_belong_to_the_tenant() {
    for (from, is_owned) in [
        (OWN, true),
        (IVR, true),
        ("+49307123", true),
        ("user:bob@example.com", true),
        ("user:bob", true),
        ("user:carol", false),
        ("sip:bob@example.com", true),
        ("+4930800", false),
        ("+1555", false),
        ("user:carol@example.com", false),
        ("user:missing@example.com", false),
        ("sip:anonymous@anonymous.invalid", false),
    ] {
        let found = outcome(&mut world(), &new_call(from, "+33123"));
        assert_eq!(found != "caller ID", is_owned, "{from}: {found}");
    }
}

#[test]
fn the_tenants_screening_holds_for_a_number_that_it_owns() {
    let screened = |default_caller_id: Option<&str>| {
        let rules = Rules {
            caller_ids: Some(["+4930111"].into_iter().collect()),
            default_caller_id: default_caller_id.map(str::to_owned),
            ..Rules::default()
        };
        world_of(routing_with(|_, _| {}).with_user_rules([("acme".into(), rules)]))
    };
    assert_eq!(outcome(&mut screened(None), &new_call(OWN, "+33123")), "caller ID");
    let mut world = screened(Some("+4930111"));
    place(&mut world, &new_call(OWN, "+33123")).unwrap();
    assert!(sent_invite(&mut world).unwrap().from().uri.starts_with("sip:+4930111@"));
}

#[test]
fn a_party_is_a_user_a_trunk_of_the_tenant_or_a_routed_number() {
    for (to, expected) in [
        ("+33123", "sip:+33123@198.51.100.1:5060"),
        (OWN, "sip:alice@203.0.113.5:5062"),
        ("user:alice@example.com", "sip:alice@203.0.113.5:5062"),
        ("user:alice", "sip:alice@203.0.113.5:5062"),
        ("user:carol", "404"),
        ("sip:alice@example.com", "sip:alice@203.0.113.5:5062"),
        ("sip:desk@198.51.100.9", "sip:desk@198.51.100.9:5060"),
        ("sip:+33123;rn=+49900@203.0.113.77;maddr=10.0.0.1", "404"),
        ("sip:2125550123@pbx.partner.test", "404"),
        ("sip:desk@198.51.100.9:5070", "404"),
        ("sip:desk@198.51.100.1", "404"),
        ("sip:desk@203.0.113.77", "404"),
        ("user:+33123@elsewhere.example", "404"),
        ("user:carol@example.com", "404"),
        ("user:bob@example.com", "480"),
        ("+49900123", "403"),
        ("sip:+49900123@198.51.100.9", "403"),
        ("112", "403"),
        (IVR, "403"),
    ] {
        assert_eq!(outcome(&mut world(), &new_call(OWN, to)), expected, "{to}");
    }
}

#[test]
fn naming_a_carrier_by_its_address_does_not_avoid_the_sell_deck() {
    let routing = || routing_with(|trunks, _| trunks[0].tenant = "acme".into());
    let world = || world_of(without_prices(routing(), "acme"));
    assert_eq!(outcome(&mut world(), &new_call(OWN, "sip:+33123@198.51.100.1")), "403");
    assert_eq!(outcome(&mut world(), &new_call(OWN, "sip:desk@198.51.100.1")), "404");
    assert!(outcome(&mut world(), &new_call(OWN, "sip:desk@198.51.100.9")).starts_with("sip:desk"));
    assert!(outcome(&mut world(), &new_call(OWN, OWN)).starts_with("sip:alice"));
}

#[test]
fn only_extension_headers_can_be_added_and_a_rejection_is_counted() {
    let long = "a".repeat(2_000);
    for (name, value) in
        [("P-Asserted-Identity", "<tel:1>"), ("X-A", "1\r\nB: 2"), ("X-A: 1", "2"), ("X-A", &long)]
    {
        let mut world = world();
        let call =
            NewCall { headers: vec![(name.into(), value.into())], ..new_call(OWN, "+33123") };
        assert_eq!(outcome(&mut world, &call), "400", "{name}");
        assert_matches!(world.events.last(), Some(Event::CallRejected(rejected)) if rejected.status == 400);
    }
}

#[test]
fn the_parties_of_inline_verbs_are_checked_before_anything_rings() {
    for (to, caller_id, expected) in [
        ("+49900123", None, "403"),
        ("112", None, "403"),
        ("+33456", Some("+1555"), "caller ID"),
        ("+33456", Some("+33123"), "sip:+33123@198.51.100.1:5060"),
        // The user may have registered by the time the call is answered.
        ("user:bob@example.com", None, "sip:+33123@198.51.100.1:5060"),
    ] {
        let instructions = Instructions::Verbs(dial(to, caller_id));
        let call = NewCall { instructions, ..new_call(OWN, "+33123") };
        assert_eq!(outcome(&mut world(), &call), expected, "{to} {caller_id:?}");
    }
}

#[test]
fn a_request_that_is_repeated_before_its_commit_places_one_call() {
    let world: &mut driver::World = &mut world();
    world.decide = driver::Decide::Withhold;
    let call = new_call(OWN, "+33123");
    let id = place(world, &call).unwrap();
    assert_eq!(place(world, &call), Ok(id));
    assert_eq!(place(world, &NewCall { key: key(b"other"), ..call }), Err(CallError::KeyReused));
    assert_eq!(world.held.len(), 1);
    assert!(sent_invite(world).is_none());
    world.commit_held();
    assert!(sent_invite(world).is_some());
}

#[test]
fn a_call_needs_a_lease_and_passes_the_limits() {
    let world: &mut driver::World = &mut world();
    let call = new_call(OWN, "+33123");
    world.input(Input::Suspended(true));
    assert_eq!(place(world, &call), Err(CallError::Unavailable));
    world.input(Input::Suspended(false));
    let concurrent = vec![concurrent_limit(Dimension::Tenant, 0)];
    let limits = LimitConfig { concurrent, ..LimitConfig::default() };
    world.state.limits.set(&limits, world.now).unwrap();
    place(world, &call).unwrap();
    let last = world.events.last();
    assert_matches!(last, Some(Event::NotPlaced { error: CallError::Limited { .. }, .. }));
    assert!(world.events.iter().any(|event| matches!(event, Event::CallRejected(_))));
    assert_eq!((world.engine.live_calls(), world.sent().len()), (0, 0));
}

#[test]
fn a_test_call_to_the_loopback_destination_completes_without_a_peer() {
    let world: &mut driver::World = &mut world();
    let order = Originate {
        slot: SLOT,
        local: addr(OURS),
        tenant: "selftest".into(),
        from: "selftest".into(),
        to: None,
        answer_timeout: Duration::from_secs(10),
        routing: None,
    };
    world.engine.originate(world.now, &order).unwrap();
    world.pump();
    let mut methods = Vec::new();
    let mut sent = world.sent();
    while !sent.is_empty() {
        let flow = sent[0].flow;
        let message = sent.remove(0).message();
        assert_eq!(flow.peer, addr(OURS));
        methods.extend(message.is_request().then(|| message.method().to_string()));
        world.input(Input::Sip { flow, message, slot: SLOT });
        sent.extend(world.sent());
    }
    assert_eq!(methods, ["INVITE", "ACK", "BYE"]);
    assert_eq!(world.cdr().disposition, Disposition::Answered);
}

#[test]
fn an_application_learns_of_the_invite_only_what_privacy_and_the_rules_allow() {
    let details = |fields: &str| {
        let mut world = world_of(routing_with(|trunks, _| {
            trunks[0].policy.inbound.headers = vec![HeaderAction::Remove("X-Carrier-*".into())];
        }));
        let text = invite(IVR, &format!("X-Order: 7\r\nX-Carrier-Id: 1\r\n{fields}"));
        receive(&mut world, CARRIER, &text.replace("From: <", "From: \"Ada\" <"));
        world.record().program.as_ref().unwrap().caller.clone()
    };
    let caller = details("Diversion: <sip:+4422@c>;reason=user-busy\r\n").unwrap();
    assert_eq!(caller.name.as_deref(), Some("Ada"));
    assert_eq!(caller.forwarded_from.as_deref(), Some("+4422"));
    assert_eq!(caller.headers, [("X-Order".to_owned(), "7".to_owned())]);
    assert_eq!(details("Diversion: <sip:+4422@c>;privacy=full\r\n").unwrap().forwarded_from, None);
    assert_eq!(details("Privacy: id\r\n"), None);
}

#[test]
fn a_party_at_the_tenant_is_sent_its_headers_and_returns_those_of_its_response() {
    let mut world = world();
    receive(&mut world, CARRIER, &invite(IVR, "X-Order: 7\r\nX-Queue: a\r\n"));
    let mut verb = DialVerb::to("sip:desk@198.51.100.9".parse().unwrap());
    verb.parties[0].headers = vec![("X-Queue".into(), "b".into())];
    verb.action = Some(Endpoint { url: "https://a.test/".into(), method: HttpMethod::Post });
    let sent = respond(&mut world, vec![Verb::Dial(verb)]).unwrap();
    assert_eq!([values(&sent, "X-Order"), values(&sent, "X-Queue")], [["7"], ["b"]]);
    let busy = driver::response(&sent, 486, "");
    receive(&mut world, OFFICE, std::str::from_utf8(&busy).unwrap());
    let Some(holdline_call::Output::Fetch(action)) = world.requests.last() else { panic!() };
    let child = action.child.as_ref().unwrap();
    assert_eq!(child.sip_call_id.as_deref(), Some(sent.call_id()));
    assert_eq!(child.headers, [("X-Callee".to_owned(), "kept".to_owned())]);
}

#[test]
fn a_number_hands_its_calls_to_an_application_of_its_tenant() {
    for (fields, from) in [("", "+4411"), ("Privacy: id\r\n", "anonymous")] {
        let mut world = world();
        assert_eq!(receive(&mut world, CARRIER, &invite(IVR, fields)), None);
        let program = world.record().program.as_ref().unwrap();
        assert_eq!((&*program.tenant, &*program.from, &*program.to), ("acme", from, IVR));
        assert_eq!((program.origin, program.dialect), (Origin::Inbound, Dialect::Twilio));
        assert_eq!(world.record().admission.tenant.as_str(), "telco");
    }
    for number in ["+4930901", "+4930902"] {
        assert_eq!(receive(&mut world(), CARRIER, &invite(number, "")), Some(404), "{number}");
    }
    let message = from_carrier("MESSAGE", IVR, "m").replace("example.com", OURS);
    assert_eq!(receive(&mut world(), CARRIER, &message), Some(403));
}

#[test]
fn a_trunk_or_a_route_hands_over_all_calls_but_barred_ones_and_emergency_calls() {
    let by_trunk: fn(&mut [Trunk], &mut Vec<Route>) =
        |trunks, _| trunks[0].policy.application = Some("ivr".into());
    let by_route: fn(&mut [Trunk], &mut Vec<Route>) = |_, routes| {
        routes[0].priority = 2;
        let name = Some("ivr".into());
        let application = Some("ivr".into());
        routes.push(Route { name, application, ..Route::default() });
    };
    for change in [by_trunk, by_route] {
        for (number, expected) in
            [("+33123", (true, 0)), ("112", (false, 1)), ("+49900", (false, 0))]
        {
            let mut world = world_of(routing_with(change));
            receive(&mut world, CARRIER, &invite(number, ""));
            let record = world.record();
            assert_eq!((record.program.is_some(), record.targets.len()), expected, "{number}");
        }
    }
    let mut confined = world_of(routing_with(|trunks, routes| {
        by_route(trunks, routes);
        trunks[1].tenant = "beta".into();
    }));
    receive(&mut confined, OFFICE, &invite("+33123", "").replace("+4411", "+49307123"));
    let record = confined.record();
    assert_eq!((record.program.is_some(), record.targets.len()), (false, 1), "another tenant");
}

#[test]
fn a_call_to_an_application_is_free_only_within_its_tenant() {
    let mut world = world_of(without_prices(routing_with(|_, _| {}), "telco"));
    assert_eq!(receive(&mut world, CARRIER, &invite(IVR, "")), Some(403));
    assert!(world.record().program.is_none());

    let routing = routing_with(|trunks, _| trunks[0].tenant = "acme".into());
    let mut world = world_of(without_prices(routing, "acme"));
    assert_eq!(receive(&mut world, CARRIER, &invite(IVR, "")), None);
    assert_eq!(world.record().terms().unwrap().decision.pricing, Pricing::Free);
}

#[test]
fn a_dialed_party_is_shown_the_screened_caller_and_charged_to_the_application() {
    let mut world = world_of(routing_with(|trunks, _| {
        trunks[0].policy.inbound = Rules {
            caller_ids: Some(["+4422"].into_iter().collect()),
            default_caller_id: Some("+4422".into()),
            headers: vec![HeaderAction::Remove("X-Internal".into())],
            ..Rules::default()
        };
    }));
    receive(&mut world, CARRIER, &invite(IVR, "X-Internal: 1\r\nX-Kept: 2\r\n"));
    let sent = respond(&mut world, dial("+33123", None)).unwrap();
    assert!(sent.from().uri.starts_with("sip:+4422@"), "{sent:?}");
    assert!(values(&sent, "Diversion")[0].contains(IVR), "{sent:?}");
    assert_eq!([values(&sent, "X-Internal").len(), values(&sent, "X-Kept").len()], [0, 1]);
    let charge = &world.record().charged()[0].charge;
    assert_eq!((charge.kind, &*charge.tenant), (TransferKind::Dial, "acme"));
    // The tenant's CDR has nothing of the carrier's dialog.
    assert_eq!((&*charge.from, charge.source), ("tel:+4930900", addr(OURS)));
    assert_eq!(charge.call_id, world.call().to_string());
}

#[test]
fn a_withheld_caller_stays_hidden_from_a_dialed_user() {
    let mut world = world();
    receive(
        &mut world,
        CARRIER,
        &invite(IVR, "Privacy: id\r\nP-Asserted-Identity: <tel:+4411>\r\n"),
    );
    let sent = respond(&mut world, dial("user:alice@example.com", None)).unwrap();
    assert!(!String::from_utf8_lossy(sent.bytes()).contains("+4411"), "{sent:?}");
}

#[test]
fn an_explicit_caller_id_replaces_every_trace_of_the_caller() {
    let asserted = "P-Asserted-Identity: <tel:+4411>\r\n";
    for (caller_id, is_allowed) in [(OWN, true), (IVR, true), ("+4930800", false)] {
        let mut world = world();
        receive(&mut world, CARRIER, &invite(IVR, asserted));
        let sent = respond(&mut world, dial("+33123", Some(caller_id)));
        assert_eq!(sent.is_some(), is_allowed, "{caller_id}");
        if let Some(sent) = sent {
            assert!(sent.from().uri.starts_with(&format!("sip:{caller_id}@")), "{sent:?}");
            assert!(!String::from_utf8_lossy(sent.bytes()).contains("+4411"), "{sent:?}");
        }
    }
}

#[test]
fn a_route_test_names_the_application() {
    let mut world = world();
    let now = world.now;
    let engine = world.take_over();
    let from = "sip:1@c".to_owned();
    let to = format!("tel:{IVR}");
    let call = TestedCall { from, to, trunk: Some("carrier".into()), ..TestedCall::default() };
    let found =
        engine.explain(&call, now, Flow::udp(addr(OURS), addr(CARRIER)), &TrunksView::default());
    assert_eq!(found.rejection, None);
    let step = "the call is handed to application \"ivr\" of tenant acme".to_owned();
    assert!(found.steps.contains(&step), "{:?}", found.steps);
}

/// Numbers that `acme` does not own: one of `beta`, and one that is not in the table.
const FOREIGN: [&str; 2] = ["+4930800", "+4989123456"];

#[test]
fn neither_a_user_name_nor_a_list_makes_a_foreign_number_the_tenants_own() {
    for (name, is_owned) in
        [(FOREIGN[0], false), (FOREIGN[1], false), ("4930800", false), (OWN, true), ("100", true)]
    {
        let mut world = world();
        world.state.put_user(aor(name), "acme", PASSWORD);
        let found = outcome(&mut world, &new_call(&format!("user:{name}@example.com"), "+33123"));
        assert_eq!(found != "caller ID", is_owned, "{name}: {found}");
    }
    let mut world = world_of(routing_with(|trunks, _| {
        trunks[1].policy.inbound.caller_ids = Some(["+4930*"].into_iter().collect());
    }));
    assert_eq!(outcome(&mut world, &new_call(FOREIGN[0], "+33123")), "caller ID");
}

#[test]
fn a_party_on_the_tenants_own_trunk_does_not_lend_its_number() {
    for number in FOREIGN {
        let to = format!("sip:{number}@198.51.100.9");
        let instructions = Instructions::Verbs(dial("+33123", Some(&to)));
        let call = NewCall { instructions, ..new_call(OWN, &to) };
        assert_eq!(outcome(&mut world(), &call), "caller ID", "{number}");
    }
}

/// Lets the office call `number`, and redirects the call to `verbs` while it rings at the carrier.
fn redirected(number: &str, verbs: Vec<Verb>) -> World {
    let mut world = world();
    let sdp = sdp(1);
    let text = invite(number, "Content-Type: application/sdp\r\n").replace("+4411", "+49307123");
    let (head, _) = text.split_once("\r\n\r\n").unwrap();
    let head: Vec<_> = head.lines().filter(|line| !line.starts_with("Content-Length")).collect();
    let text = format!("{}\r\nContent-Length: {}\r\n\r\n{sdp}", head.join("\r\n"), sdp.len());
    let inner: &mut driver::World = &mut world;
    inner.receive(addr(OFFICE), text);
    let ringing = next_invite(inner);
    inner.respond(&ringing, 180, "");
    let instructions = Instructions::Verbs(verbs);
    give(inner, 1, Order::Redirect { tenant: "acme".into(), dialect: Dialect::Json, instructions });
    inner.respond(&ringing, 487, "");
    world
}

fn next_invite(world: &mut driver::World) -> driver::Sent {
    let is_invite = |message: &Message| message.is_request() && *message.method() == Method::Invite;
    world.sent().into_iter().find(|sent| is_invite(&sent.message())).unwrap()
}

fn sdp(version: u32) -> String {
    format!(
        "v=0\r\no=- 1 {version} IN IP4 203.0.113.1\r\ns=-\r\nc=IN IP4 203.0.113.1\r\nt=0 0\r\n\
         m=audio 4000 RTP/AVP 0\r\n"
    )
}

fn give(world: &mut driver::World, id: u64, order: Order) {
    world.engine.order(world.now, world.call(), id, order);
    world.pump();
}

#[test]
fn a_number_that_has_not_answered_is_not_presented() {
    for (caller_id, parties) in [(FOREIGN[1], 0), (OWN, 1)] {
        let world = redirected(FOREIGN[1], dial("+33123", Some(caller_id)));
        assert_eq!(world.record().charged().len(), parties, "{caller_id}");
    }
}

#[test]
fn a_transfer_screens_a_party_that_stays_on_the_tenants_own_trunk() {
    for (to, expected) in [
        ("sip:+4930800@198.51.100.9", "+49307123"),
        ("sip:+4989123456@198.51.100.9", "+49307123"),
        ("sip:+49307555@198.51.100.9", "+49307555"),
        ("+33456", "+33456"),
    ] {
        let world: &mut driver::World = &mut redirected("+33999", dial(to, None));
        let party = next_invite(world);
        world.respond(&party, 200, &sdp(1));
        let mut sent = world.sent().into_iter().map(|sent| sent.message());
        let ok = sent.find(|message| message.status() == Some(200)).unwrap();
        let ack = driver::request_from_caller("ACK", ok.cseq().number, &ok, "");
        world.receive(addr(OFFICE), ack);
        world.sent();
        let tenant = "acme".into();
        let carol = "+33123".parse().unwrap();
        give(world, 2, Order::Transfer { tenant, side: Side::Caller, to: carol });
        let sent = sent_invite(world).unwrap();
        assert_eq!(Routing::number(sent.from().uri), expected, "{to}");
    }
}

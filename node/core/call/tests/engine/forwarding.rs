//! Calls that a phone forwards with a 302, their history in Diversion and History-Info, and the CDR
//! fields with which a carrier's invoice is checked.

use std::net::SocketAddr;

use holdline_kit::driver::{self, *};
use holdline_model::limit::{Dimension, LimitConfig};
use holdline_model::{EndReason, TransferKind};
use holdline_routing::{Barring, Conditions, DiversionPolicy, NumberSet, Routing};
use holdline_sip::message::Message;

use super::limits::concurrent_limit;
use super::registrar_world::{self, PASSWORD, addr, aor};

const PHONES: [&str; 3] = ["203.0.113.5:5060", "203.0.113.6:5060", "203.0.113.7:5060"];

/// Returns a world in which the PBX calls Bob, who has `phones` devices and belongs to another tenant,
/// and the INVITEs to these.
fn ringing(phones: usize, fields: &str) -> (registrar_world::World, Vec<Sent>) {
    let mut world = registrar_world::World::new();
    let trunks = routing().trunks().to_vec();
    let when = Conditions { tenants: vec!["bobs".into()], ..Conditions::default() };
    let callees = Some(NumberSet::from_iter(["+1900*"]));
    let premium =
        Barring { name: "premium".into(), when, callees, status: 403, ..Barring::default() };
    world
        .engine
        .set_routing(Routing::new(trunks, routes()).unwrap().with_barrings(vec![premium]).into());
    world.state.put_user(aor("bob"), "bobs", PASSWORD);
    let devices: Vec<(SocketAddr, u16)> = PHONES.iter().map(|phone| (addr(phone), 1_000)).collect();
    world.state.bind(aor("bob"), switch(), &devices[..phones]);
    world.state.bind(aor("alice"), switch(), &devices[2..]);
    let text = invite("1").replacen("+1555@192.0.2.1", "bob@example.com", 1);
    driver::World::receive(
        &mut world,
        caller(),
        text.replace("X-Custom", &format!("{fields}X-Custom")),
    );
    let invites = world.sent().into_iter().filter(|sent| sent.message().is_request()).collect();
    (world, invites)
}

fn with_fields(request: &Sent, status: u16, fields: &str) -> String {
    let text = String::from_utf8(response(&request.message(), status, "").into()).unwrap();
    let (before, rest) = text.split_once("Contact: ").unwrap();
    format!("{before}{fields}\r\n{}", rest.split_once("\r\n").unwrap().1)
}

fn forward(world: &mut World, invite: &Sent, contacts: &str) {
    world.receive(invite.to, with_fields(invite, 302, &format!("Contact: {contacts}")));
}

#[test]
fn a_forwarded_call_is_billed_to_the_caller_and_to_the_forwarder() {
    let (mut world, phones) = ringing(2, "Identity: signed\r\n");
    let world: &mut World = &mut world;
    world.respond(&phones[1], 180, "");
    world.sent();
    let reason = "<sip:+1900@example.com>, <sip:+1555@example.com>\r\nDiversion: <sip:+1@x>;reason=user-busy";
    forward(world, &phones[0], reason);
    let expected = [format!("ACK > {}", phones[0].to), format!("CANCEL > {}", phones[1].to)];
    let [.., carrier] = world.expect([&expected[0], &expected[1], "INVITE > target0"]);
    let invite = carrier.message();
    assert_eq!(
        invite.request_uri(),
        Some("sip:+1555@198.51.100.1:5060"),
        "the first contact is barred"
    );
    assert_eq!(
        values(&invite, "Diversion"),
        ["<sip:bob@example.com>;reason=user-busy;counter=1;privacy=off"]
    );
    assert!(invite.from().text().starts_with("\"Alice\" <sip:alice@192.0.2.1>"));
    assert_eq!(
        (values(&invite, "Identity"), invite.body()),
        (vec!["signed".to_owned()], SDP.as_bytes())
    );
    world.respond(&carrier, 200, SDP);
    let ok = world.expect_sent("200 INVITE > caller").message();
    world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
    world.pass(3_000);
    world.receive(caller(), request_from_caller("BYE", 2, &ok, ""));
    let billed: Vec<_> = (world.state.cdrs.iter())
        .map(|cdr| {
            (
                cdr.tenant.as_str(),
                cdr.callee(),
                cdr.trunk_out.as_deref().unwrap(),
                cdr.duration_ms,
                cdr.details.kind,
            )
        })
        .collect();
    let forwarded = ("bobs", "+1555", "carrier-a", 3_000, Some(TransferKind::Forward));
    assert_eq!(billed, [("acme", "bob", "users", 3_000, None), forwarded]);
    assert_eq!(world.state.cdrs[1].details.diverted_by.as_deref(), Some("sip:bob@example.com"));
}

#[test]
fn a_call_is_not_forwarded_against_the_forwarders_barring_or_limit() {
    for number in ["+1900", "+9", "112", "bob", "+1555"] {
        let (mut world, phones) = ringing(1, "");
        let world: &mut World = &mut world;
        let mut limit = concurrent_limit(Dimension::Tenant, u32::from(number != "+1555"));
        limit.matches.tenant = vec!["bobs".into()];
        world
            .state
            .limits
            .set(&LimitConfig { concurrent: vec![limit], ..LimitConfig::default() }, START)
            .unwrap();
        forward(world, &phones[0], &format!("<sip:{number}@example.com>"));
        let [_, failure] =
            world.expect([&format!("ACK > {}", phones[0].to), "480 INVITE > caller"]);
        assert!(values(&failure.message(), "Contact").is_empty());
        assert_eq!(world.cdr().cause, EndReason::NotForwarded.cause(480), "{number}");
    }
}

#[test]
fn each_diversion_is_listed_and_a_loop_is_stopped() {
    for (last, sent) in [("+1555", "INVITE > target0"), ("bob", "480 INVITE > caller")] {
        let (mut world, phones) = ringing(1, "History-Info: <sip:bob@x>;index=1\r\n");
        let world: &mut World = &mut world;
        forward(world, &phones[0], "<sip:alice@example.com>");
        let alice = world.expect_sent(&format!("INVITE > {}", PHONES[2]));
        world.respond(&alice, 180, "");
        world.pass(1_000);
        forward(world, &alice, &format!("<sip:{last}@example.com>"));
        let sent = world.expect_sent(sent).message();
        let ended: Vec<_> =
            world.state.cdrs.iter().map(|cdr| (cdr.callee(), cdr.cause.status)).collect();
        let expected: &[_] =
            if last == "bob" { &[("bob", 480), ("alice", 480)] } else { &[("alice", 302)] };
        assert_eq!(ended, expected);
        if last == "bob" {
            continue;
        }
        let diversions = values(&sent, "Diversion");
        let diversions: Vec<_> = diversions
            .iter()
            .map(|diversion| diversion.split(";counter").next().unwrap())
            .collect();
        assert_eq!(
            diversions,
            [
                "<sip:alice@example.com>;reason=deflection",
                "<sip:bob@example.com>;reason=unconditional"
            ]
        );
        let history = values(&sent, "History-Info");
        assert_eq!(history.len(), 3, "{history:?}");
        assert_eq!(history[2], "<sip:+1555@198.51.100.1:5060;cause=480>;index=1.1.1;mp=1.1");
    }
}

/// Returns the INVITE that a carrier with this policy receives for a call with these headers.
fn translated(policy: DiversionPolicy, fields: &str) -> Message {
    let mut world = World::new();
    let mut trunks = routing().trunks().to_vec();
    trunks[1].policy.diversion = policy;
    world.engine.set_routing(Routing::new(trunks, routes()).unwrap().into());
    world.receive(caller(), invite("1").replace("X-Custom", &format!("{fields}\r\nX-Custom")));
    world.expect_sent("INVITE > target0").message()
}

const DIVERSION: [&str; 2] = [
    "<sip:+2@b>;reason=no-answer;counter=1;privacy=full",
    "<sip:+1@a>;reason=unconditional;counter=1;privacy=off",
];
const HISTORY: [&str; 3] = [
    "<sip:+1@a>;index=1",
    "<sip:+2@b;cause=302?Privacy=history>;index=1.1;mp=1",
    "<sip:+1555@198.51.100.1:5060;cause=408>;index=1.1.1;mp=1.1",
];

#[test]
fn the_history_is_translated_into_the_header_that_the_trunk_expects() {
    let diversion = format!("Diversion: {}", DIVERSION.join(", "));
    let history = format!("History-Info: {}", HISTORY.join(","));
    for fields in [&diversion, &history, &format!("{diversion}\r\n{history}")] {
        for (policy, expected) in [
            (DiversionPolicy::Diversion, [&DIVERSION[..], &[]]),
            (DiversionPolicy::HistoryInfo, [&[], &HISTORY[..]]),
            (DiversionPolicy::Both, [&DIVERSION[..], &HISTORY[..]]),
            (DiversionPolicy::None, [&[], &[]]),
        ] {
            let invite = translated(policy, fields);
            assert_eq!(
                ["Diversion", "History-Info"].map(|name| values(&invite, name)),
                expected,
                "{policy:?} {fields}"
            );
        }
    }
    let relayed = translated(DiversionPolicy::Relay, &diversion);
    assert_eq!(
        (values(&relayed, "Diversion").len(), values(&relayed, "History-Info").len()),
        (1, 0)
    );
}

#[test]
fn counters_tel_uris_and_reason_headers_are_translated_within_bounds() {
    let history = |value: &str| {
        values(
            &translated(DiversionPolicy::HistoryInfo, &format!("Diversion: {value}")),
            "History-Info",
        )
    };
    let twice = history("<tel:+2>;reason=\"away\";counter=2");
    assert_eq!(
        twice[..2],
        [
            "<sip:unknown@unknown.invalid>;index=1",
            "<sip:+2@unknown.invalid;user=phone;cause=404>;index=1.1;mp=1"
        ]
    );
    assert_eq!((history("<tel:+2>;counter=99999").len(), history("nonsense").len()), (17, 0));
    let fields =
        "History-Info: <sip:+2@b?Reason=SIP%3Bcause%3D486>;index=1, <sip:+1555@c>;index=1.1";
    let diversion = values(&translated(DiversionPolicy::Diversion, fields), "Diversion");
    assert_eq!(diversion, ["<sip:+2@b>;reason=user-busy;counter=1;privacy=off"]);
}

#[test]
fn the_cdr_has_what_was_sent_the_q850_cause_and_who_forwarded_the_call() {
    let mut world = World::new();
    let fields = format!("History-Info: {}\r\nX-Custom", HISTORY.join(","));
    world.receive(caller(), invite("1").replace("X-Custom", &fields));
    let sent = world.expect_sent("INVITE > target0");
    world.receive(
        target(0),
        with_fields(&sent, 486, "Reason: SIP;cause=486, Q.850 ;text=\"a\";cause=17"),
    );
    let details = &world.cdr().details;
    assert_eq!((details.q850, details.diverted_by.as_deref()), (Some(17), Some("sip:+2@b")));
    assert_eq!([details.caller_address, details.callee_address], [caller(), target(0)].map(Some));
    assert_eq!(
        [details.sent_caller.as_deref(), details.sent_callee.as_deref()],
        ["alice", "+1555"].map(Some)
    );

    let reason = |text: String| text.replacen("\r\n", "\r\nReason: Q.850;cause=31\r\n", 1);
    let mut canceled = World::new();
    let mut hung_up = World::new();
    canceled.inviting();
    canceled.receive(caller(), reason(cancel("1")));
    let (_, ok) = hung_up.up();
    hung_up.receive(caller(), reason(request_from_caller("BYE", 2, &ok, "")));
    assert_eq!([canceled.cdr().details.q850, hung_up.cdr().details.q850], [Some(31); 2]);
}

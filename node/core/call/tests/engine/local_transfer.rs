//! Transfers that the switch carries out itself. Alice at the PBX is the transferor. Bob is at the
//! first carrier and Carol at the second, and neither carrier takes REFER.

use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use holdline_call::MediaRelay;
use holdline_kit::consensus::one_cps_class;
use holdline_model::limit::{Dimension, LimitConfig};
use holdline_model::media::{MediaMode, Security};
use holdline_model::{Cdr, Disposition, EndReason, HangupBy, TransferKind};
use holdline_routing::{Barring, NumberSet, ReferPolicy, Route, Routing, Trunk, TrunkRole, Trust};
use holdline_sip::message::{Message, Method};

use super::driver::*;
use super::limits::concurrent_limit;

const CAROL: &str = "<sip:+44555@192.0.2.1>";

/// The media address of all parties.
const PHONES: &str = "198.51.100.9";

/// Routes +1 to Bob and +44 to Carol, and bars +44900 for the PBX's tenant.
fn routing_with(change: impl Fn(&mut [Trunk])) -> Arc<Routing> {
    let mut trunks = routing().trunks().to_vec();
    for carrier in &mut trunks[1..] {
        carrier.tenant = "carriers".into();
        carrier.policy.refer = ReferPolicy::Handle;
    }
    change(&mut trunks);
    let carol =
        Route { prefix: "+44".into(), trunks: vec!["carrier-b".into()], ..Route::default() };
    let callees = Some(NumberSet::from_iter(["+44900*"]));
    let premium = Barring { name: "premium".into(), callees, status: 603, ..Barring::default() };
    Routing::new(trunks, [routes(), vec![carol]].concat())
        .unwrap()
        .with_barrings(vec![premium])
        .into()
}

/// Turns a carrier into a PBX of Alice's tenant, which she may refer.
fn own_pbx(trunk: &mut Trunk, refer: ReferPolicy) {
    trunk.role = TrunkRole::Customer;
    trunk.tenant = "acme".into();
    trunk.policy.refer = refer;
}

fn sdp(who: &str, port: u16) -> String {
    format!(
        "v=0\r\no={who} 1 1 IN IP4 192.0.2.1\r\ns=-\r\nc=IN IP4 {PHONES}\r\nt=0 0\r\n\
         m=audio {port} RTP/AVP 8\r\n"
    )
}

fn body(sent: &Sent) -> String {
    String::from_utf8(sent.message().body().to_vec()).unwrap()
}

fn refer(ok: &Message, cseq: u32, to: &str) -> String {
    request_from_caller("REFER", cseq, ok, "").replacen(
        "\r\n",
        &format!("\r\nRefer-To: {to}\r\n"),
        1,
    )
}

/// Returns a world with a call from Alice to Bob, the INVITE to Bob and the 200 to Alice.
fn connected(change: impl Fn(&mut [Trunk])) -> (World, Message, Message) {
    let mut world = World::new();
    world.engine.set_routing(routing_with(change));
    let (bob, ok) = world.up();
    (world, bob, ok)
}

/// Lets Alice transfer Bob to Carol. Returns the INVITE to Carol.
fn start(world: &mut World, ok: &Message) -> Sent {
    world.receive(caller(), refer(ok, 2, CAROL));
    let [_, carol, trying] =
        world.expect(["202 REFER > caller", "INVITE > target1", "NOTIFY > caller"]);
    assert_eq!(body(&trying), "SIP/2.0 100 Trying\r\n");
    world.respond(&trying, 200, "");
    carol
}

fn charged(world: &World) -> Vec<&Cdr> {
    world.state.cdrs.iter().filter(|cdr| cdr.details.kind == Some(TransferKind::Transfer)).collect()
}

#[test]
fn the_transferors_screening_neither_rejects_nor_replaces_the_other_partys_number() {
    for default in [None, Some("+4930100")] {
        let (mut world, _, ok) = connected(|_| {});
        world.engine.set_routing(routing_with(|trunks| {
            trunks[0].policy.inbound.caller_ids = Some(NumberSet::from_iter(["+4930*"]));
            trunks[0].policy.inbound.default_caller_id = default.map(str::to_owned);
        }));
        let carol = start(&mut world, &ok).message();
        assert_eq!(carol.from().uri, "sip:+1555@192.0.2.1", "{default:?}");
    }
}

#[test]
fn a_blind_transfer_notifies_the_transferor_and_is_billed_to_it() {
    let (mut world, bob, ok) = connected(|_| {});
    world.pass(10_000);
    let carol = start(&mut world, &ok);
    let invite = carol.message();
    assert_eq!(invite.from().uri, "sip:+1555@192.0.2.1", "Carol is shown Bob");
    assert_eq!(values(&invite, "Referred-By"), ["<sip:alice@192.0.2.1>"]);
    assert_eq!(
        values(&invite, "Diversion"),
        ["<sip:alice@192.0.2.1>;reason=deflection;counter=1;privacy=off"]
    );
    world.respond(&carol, 180, "");
    let [ringing] = world.expect(["NOTIFY > caller"]);
    assert_eq!(body(&ringing), "SIP/2.0 180 Ringing\r\n");
    assert_eq!(values(&ringing.message(), "Event"), ["refer;id=2"]);
    world.respond(&ringing, 200, "");
    world.pass(2_000);
    world.respond(&carol, 200, &sdp("carol", 5000));
    let [offer] = world.expect(["INVITE > target0"]);
    world.respond(&offer, 200, &sdp("bob", 4000));
    let [.., done] = world.expect(["ACK > target0", "ACK > target1", "NOTIFY > caller"]);
    assert_eq!(body(&done), "SIP/2.0 200 OK\r\n");
    assert_eq!(values(&done.message(), "Subscription-State"), ["terminated;reason=noresource"]);
    world.respond(&done, 200, "");
    let [bye] = world.expect(["BYE > caller"]);
    world.respond(&bye, 200, "");

    world.receive(caller(), refer(&ok, 2, CAROL));
    world.expect(["202 REFER > caller"]);
    world.pass(5_000);
    world.receive(target(0), request_from_callee("BYE", 1, &bob));
    world.expect(["200 BYE > target0", "BYE > target1"]);
    let [call, transfer] = &world.state.cdrs[..] else { panic!("{:?}", world.state.cdrs) };
    assert_eq!((call.trunk_out.as_deref(), call.duration_ms), (Some("carrier-a"), 17_000));
    assert_eq!((transfer.trunk_out.as_deref(), transfer.duration_ms), (Some("carrier-b"), 5_000));
    assert_eq!((transfer.tenant.as_str(), transfer.trunk_in.as_str()), ("acme", "pbx"));
    assert_eq!((transfer.caller(), transfer.callee()), ("alice", "+44555"));
    assert_eq!((transfer.hangup_by, transfer.attempts[0].over_ms), (HangupBy::Caller, Some(2_000)));
    assert!(call.id < transfer.id && call.attempts.len() == 1);
}

#[test]
fn a_failed_transfer_leaves_the_call_intact_and_may_be_repeated() {
    let (mut world, _, ok) = connected(|_| {});
    let carol = start(&mut world, &ok);
    world.respond(&carol, 486, "");
    let [_, busy] = world.expect(["ACK > target1", "NOTIFY > caller"]);
    assert_eq!(body(&busy), "SIP/2.0 486 Busy Here\r\n");
    world.respond(&busy, 200, "");
    assert_eq!(world.cdr().disposition, Disposition::Busy, "only the transfer has ended");
    world.receive(caller(), request_from_caller("INFO", 3, &ok, ""));
    world.expect(["INFO > target0"]);
    world.receive(caller(), refer(&ok, 4, CAROL));
    world.expect(["202 REFER > caller", "INVITE > target1", "NOTIFY > caller"]);
    world.receive(caller(), refer(&ok, 5, CAROL));
    world.expect(["491 REFER > caller"]);
}

/// The connection may have died with one of our nodes, and the peer may take a minute to reconnect.
#[test]
fn a_transferee_that_has_no_connection_keeps_its_call() {
    let (mut world, _, ok) = connected(|_| {});
    let carol = start(&mut world, &ok);
    world.respond(&carol, 200, &sdp("carol", 5000));
    let [offer] = world.expect(["INVITE > target0"]);
    world.input(holdline_call::Input::Unsent { message: offer.message() });
    world.expect(["ACK > target1", "BYE > target1", "NOTIFY > caller"]);
    world.pass(100_000);
    assert_eq!(world.engine.live_calls(), 1);
}

#[test]
fn each_party_pays_for_where_it_has_passed_the_call() {
    let (mut world, bob, ok) = connected(|trunks| {
        trunks[2].role = TrunkRole::Customer;
        trunks[2].policy.redirect = holdline_routing::RedirectPolicy::Forward;
    });
    let carol = start(&mut world, &ok);
    let moved = String::from_utf8(response(&carol.message(), 302, "").into()).unwrap();
    world.receive(target(1), moved.replace("sip:bob@198.51.100.2:5060", "sip:+44777@192.0.2.1"));
    let [_, dave] = world.expect(["ACK > target1", "INVITE > target1"]);
    assert_eq!(values(&dave.message(), "Diversion").len(), 2);
    world.respond(&dave, 200, &sdp("dave", 5000));
    let [offer] = world.expect(["INVITE > target0"]);
    world.respond(&offer, 200, SDP);
    let done = world.expect_sent("NOTIFY > caller");
    assert_eq!(body(&done), "SIP/2.0 200 OK\r\n");
    world.respond(&done, 200, "");
    world.sent();

    // Dave transfers Bob in turn, which ends Dave's own leg.
    world.pass(400);
    let refer = request_from_callee("REFER", 1, &dave.message())
        .replace("UDP 198.51.100.1", "UDP 198.51.100.2");
    world.receive(
        target(1),
        refer.replacen("\r\n", "\r\nRefer-To: <tel:+44888>\r\nRefer-Sub: false\r\n", 1),
    );
    let erin = world.expect_sent("INVITE > target1");
    world.respond(&erin, 200, &sdp("erin", 6000));
    let offer = world.expect_sent("INVITE > target0");
    world.respond(&offer, 200, SDP);
    world.pass(2_000);
    world.receive(target(0), request_from_callee("BYE", 1, &bob));
    let billed = world
        .state
        .cdrs
        .iter()
        .map(|cdr| (cdr.trunk_in.as_str(), cdr.callee(), cdr.cause.status, cdr.duration_ms));
    assert_eq!(
        billed.collect::<Vec<_>>(),
        [
            ("pbx", "+44555", 302, 0),
            ("carrier-b", "+44777", 200, 400),
            ("pbx", "+1555", 200, 2_400),
            ("carrier-b", "+44888", 200, 2_000),
        ]
    );
}

#[test]
fn the_call_ends_if_the_transfer_fails_after_the_transferor_has_hung_up() {
    let (mut world, bob, ok) = connected(|_| {});
    let carol = start(&mut world, &ok);
    world.receive(caller(), request_from_caller("BYE", 3, &ok, ""));
    world.receive(target(0), request_from_callee("INVITE", 1, &bob));
    world.expect(["200 BYE > caller", "500 INVITE > target0"]);
    world.respond(&carol, 486, "");
    world.expect(["ACK > target1", "NOTIFY > caller", "BYE > target0"]);
    assert_eq!(world.state.cdrs[1].cause, EndReason::TransferFailed.cause(200));
}

#[test]
fn a_refer_is_carried_out_unless_the_trunk_may_be_referred_and_takes_it() {
    let outcome = |refer_policy, trust, allow: &str| {
        let mut world = World::new();
        world.engine.set_routing(routing_with(|trunks| {
            own_pbx(&mut trunks[1], refer_policy);
            trunks[0].policy.trust = trust;
        }));
        let invite = world.inviting();
        let answer = String::from_utf8(response(&invite, 200, SDP).into()).unwrap();
        world.receive(target(0), answer.replace("X-Callee: kept", allow));
        let ok = world.expect_sent("200 INVITE > caller").message();
        assert_eq!(values(&ok, "Allow")[0].contains("REFER"), refer_policy != ReferPolicy::Reject);
        world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
        world.receive(caller(), refer(&ok, 2, CAROL));
        world.summaries().remove(0)
    };
    let relayed = "REFER > target0";
    let handled = "202 REFER > caller";
    let rejected = "403 REFER > caller";
    let with = "Allow: INVITE, REFER";
    let without = "Allow: INVITE, BYE";
    assert_eq!(outcome(ReferPolicy::Auto, Trust::Trusted, with), relayed);
    assert_eq!(outcome(ReferPolicy::Auto, Trust::Trusted, without), handled);
    assert_eq!(outcome(ReferPolicy::Auto, Trust::Untrusted, with), handled);
    assert_eq!(outcome(ReferPolicy::Handle, Trust::Trusted, with), handled);
    assert_eq!(outcome(ReferPolicy::Relay, Trust::Trusted, without), relayed);
    assert_eq!(outcome(ReferPolicy::Relay, Trust::Untrusted, with), rejected);
    assert_eq!(outcome(ReferPolicy::Reject, Trust::Trusted, with), rejected);
}

#[test]
fn a_relayed_refer_that_the_trunk_declines_is_carried_out() {
    let (mut world, _, ok) = connected(|trunks| own_pbx(&mut trunks[1], ReferPolicy::Auto));
    world.receive(caller(), refer(&ok, 2, CAROL));
    let [relayed] = world.expect(["REFER > target0"]);
    world.respond(&relayed, 501, "");
    world.expect(["202 REFER > caller", "INVITE > target1", "NOTIFY > caller"]);
}

#[test]
fn a_transferor_reaches_only_what_it_could_call() {
    let (mut world, bob, ok) = connected(|_| {});
    let targets =
        ["<sip:+44900@h>", "<sip:+9@h>", "<sip:112@h>", "<sip:+44@h;method=BYE>", "<http://h>"];
    for (cseq, to) in (2..).zip(targets) {
        world.receive(caller(), refer(&ok, cseq, to));
        assert_eq!(world.summaries(), ["403 REFER > caller"], "{to}");
    }
    // Knowing Alice's dialog is not enough to spend her money.
    world.receive(target(1), refer(&ok, 9, CAROL).replace("UDP 192.0.2.10", "UDP 198.51.100.2"));
    assert_eq!(world.summaries(), ["403 REFER > target1"]);
    // A carrier does not reach Carol's carrier.
    world.engine.set_routing(routing_with(|trunks| trunks[0].policy.refer = ReferPolicy::Handle));
    let from_bob = request_from_callee("REFER", 1, &bob).replacen(
        "\r\n",
        &format!("\r\nRefer-To: {CAROL}\r\n"),
        1,
    );
    world.receive(target(0), from_bob);
    assert_eq!(world.summaries(), ["403 REFER > target0"]);
    assert!(world.record().transfers.is_none());
}

#[test]
fn a_transfer_counts_as_a_call_of_the_transferor() {
    let lines = |calls| LimitConfig {
        concurrent: vec![concurrent_limit(Dimension::Tenant, calls)],
        ..LimitConfig::default()
    };
    for config in [lines(1), LimitConfig { class: vec![one_cps_class()], ..LimitConfig::default() }]
    {
        let mut world = World::new();
        world.engine.set_routing(routing_with(|_| {}));
        world.state.limits.set(&config, START).unwrap();
        let (_, ok) = world.up();
        world.receive(caller(), refer(&ok, 2, CAROL));
        world.expect(["503 REFER > caller"]);
    }
    let (mut world, _, ok) = connected(|_| {});
    world.state.limits.set(&lines(2), START).unwrap();
    let carol = start(&mut world, &ok);
    world.receive(caller(), invite("2"));
    world.expect(["503 INVITE > caller"]);
    world.respond(&carol, 486, "");
    world.receive(caller(), invite("3"));
    world.expect_sent("INVITE > target0");
}

#[test]
fn refer_sub_false_suppresses_the_notifications() {
    let (mut world, _, ok) = connected(|_| {});
    world.receive(caller(), refer(&ok, 2, &format!("{CAROL}\r\nRefer-Sub: false")));
    let [accepted, carol] = world.expect(["202 REFER > caller", "INVITE > target1"]);
    assert_eq!(values(&accepted.message(), "Refer-Sub"), ["false"]);
    world.respond(&carol, 200, &sdp("carol", 5000));
    let [offer] = world.expect(["INVITE > target0"]);
    world.respond(&offer, 200, SDP);
    world.expect(["ACK > target0", "ACK > target1", "BYE > caller"]);
}

#[test]
fn a_caller_that_withheld_its_number_stays_anonymous_after_a_transfer() {
    let mut world = World::new();
    world.engine.set_routing(routing_with(|trunks| {
        trunks[0].policy.refer = ReferPolicy::Handle;
        trunks[1].role = TrunkRole::Customer;
    }));
    world.receive(caller(), invite("1").replace("X-Custom", "Privacy: id\r\nX-Custom"));
    let bob = world.expect_sent("INVITE > target0");
    world.respond(&bob, 200, SDP);
    let ok = world.expect_sent("200 INVITE > caller").message();
    world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
    let refer = request_from_callee("REFER", 1, &bob.message());
    world.receive(target(0), refer.replacen("\r\n", &format!("\r\nRefer-To: {CAROL}\r\n"), 1));
    let carol = world.expect_sent("INVITE > target1");
    assert!(!String::from_utf8_lossy(&carol.bytes).to_lowercase().contains("alice"));
}

/// The Referred-By of a server like Teams at Alice's address.
const REFERRER: &str = "<sip:192.0.2.10:5060;x-m=8:orgid:1;x-t=2;x-tt=dG9rZW4%3D>";

#[test]
fn a_target_at_the_transferors_own_server_is_called_there_with_its_uri_and_referrer() {
    let user = "sip:192.0.2.10:5060;transport=udp;x-m=8:orgid:3;x-t=2";
    let number = "sip:+44555@192.0.2.10;user=phone";
    let consulted = "?Replaces=x%3Bto-tag%3D1%3Bfrom-tag%3D2";
    for (uri, headers) in [(user, ""), (number, ""), (user, consulted)] {
        // Bob would take the REFER, but could not reach such a target.
        let (mut world, _, ok) = connected(|trunks| own_pbx(&mut trunks[1], ReferPolicy::Auto));
        let refer_to = format!("<{uri}{headers}>\r\nReferred-By: {REFERRER}");
        world.receive(caller(), refer(&ok, 2, &refer_to));
        let [_, sent, _] =
            world.expect(["202 REFER > caller", "INVITE > caller", "NOTIFY > caller"]);
        let invite = sent.message();
        assert_eq!(invite.request_uri(), Some(uri));
        assert_eq!(values(&invite, "Referred-By"), [REFERRER]);
        let replaces = (!headers.is_empty()).then_some("x;to-tag=1;from-tag=2");
        assert_eq!(values(&invite, "Replaces"), replaces.as_slice());
        assert!(values(&invite, "Diversion").is_empty());
    }
}

#[test]
fn a_refer_leads_to_no_other_host_and_makes_no_carrier_dial_a_number() {
    let (mut world, bob, ok) = connected(|trunks| trunks[0].policy.refer = ReferPolicy::Handle);
    let elsewhere =
        ["203.0.113.9", "198.51.100.2", "192.0.2.10:5070", "192.0.2.10;maddr=203.0.113.9"];
    for (cseq, host) in (2..).zip(elsewhere) {
        world.receive(caller(), refer(&ok, cseq, &format!("<sip:{host};x-m=3>")));
        assert_eq!(world.summaries(), ["403 REFER > caller"], "{host}");
    }
    for (cseq, user, expected) in [(1, "+44555@", 403), (2, "x44555@", 403), (3, "", 202)] {
        let fields =
            format!("\r\nRefer-To: <sip:{user}198.51.100.1>\r\nReferred-By: <sip:h;x-m=1>\r\n");
        world.receive(
            target(0),
            request_from_callee("REFER", cseq, &bob).replacen("\r\n", &fields, 1),
        );
        assert_eq!(world.summaries()[0], format!("{expected} REFER > target0"), "{user}");
    }
}

#[test]
fn a_number_at_a_pbxs_own_host_is_routed_with_the_referrer_that_it_may_present() {
    let own = "\"Desk\" <sip:+4930100@pbx.example;x=1>";
    for (referrer, expected) in
        [(own, own), ("<sip:+1900555@pbx.example>", "<sip:alice@192.0.2.1>")]
    {
        let (mut world, _, ok) = connected(|_| {});
        world.engine.set_routing(routing_with(|trunks| {
            trunks[0].policy.inbound.caller_ids = Some(NumberSet::from_iter(["+4930*"]));
        }));
        let refer_to = format!("<sip:+44555@192.0.2.10>\r\nReferred-By: {referrer}");
        world.receive(caller(), refer(&ok, 2, &refer_to));
        let carol = world.expect_sent("INVITE > target1").message();
        assert_eq!(values(&carol, "Referred-By"), [expected]);
    }
}

#[test]
fn transfers_are_advertised_whatever_the_other_peer_supports_unless_a_trunk_rejects_them() {
    for (policy, transfers) in [(ReferPolicy::Auto, true), (ReferPolicy::Reject, false)] {
        let mut world = World::new();
        world.engine.set_routing(routing_with(|trunks| trunks[1].policy.refer = policy));
        let invite = world.inviting();
        let answer = String::from_utf8(response(&invite, 200, SDP).into()).unwrap();
        world.receive(target(0), answer.replace("X-Callee: kept", "Allow: INVITE, BYE"));
        let ok = world.expect_sent("200 INVITE > caller").message();
        for message in [&invite, &ok] {
            assert_eq!(values(message, "Allow")[0].contains("REFER, NOTIFY"), transfers);
            assert_eq!(message.supported().contains(&"replaces"), transfers);
        }
        assert!(!values(&ok, "Allow")[0].contains("UPDATE"), "only the callee could answer it");
    }
}

#[test]
fn an_attended_transfer_is_not_relayed_if_its_target_takes_no_part_in_transfers() {
    for (allow, expected) in
        [("INVITE, REFER", "REFER > target0"), ("INVITE", "202 REFER > caller")]
    {
        let mut world = super::registrar_world::World::new();
        let world: &mut World = &mut world;
        world.engine.set_routing(routing_with(|trunks| own_pbx(&mut trunks[1], ReferPolicy::Auto)));
        let (_, first) = world.up();
        world.receive(caller(), invite_to("2", "+44555", SDP));
        let carol = world.expect_sent("INVITE > target1").message();
        let answer = String::from_utf8(response(&carol, 200, SDP).into()).unwrap();
        world.receive(target(1), answer.replace("X-Callee: kept", &format!("Allow: {allow}")));
        let second = world.expect_sent("200 INVITE > caller").message();
        world.receive(caller(), request_from_caller("ACK", 1, &second, ""));
        let tag = second.to().tag.unwrap();
        let name = format!("call2%40192.0.2.10%3Bto-tag%3D{tag}%3Bfrom-tag%3Dfrom2");
        world.receive(
            caller(),
            refer(&first, 2, &format!("<sip:+44555@192.0.2.1?Replaces={name}>")),
        );
        world.expect_sent(expected);
    }
}

/// An attended transfer in which every peer responds by itself.
struct Attended {
    world: World,
    routing: Arc<Routing>,
    /// Alice's REFER, until it has a response.
    refer: Option<String>,
    /// The messages that are on their way.
    network: VecDeque<Sent>,
    /// The requests that the peers have received, by peer and branch.
    received: BTreeMap<(SocketAddr, String, String), Message>,
    /// The peer that rejects INVITEs.
    rejecting: Option<SocketAddr>,
    /// The number of steps after which the owner dies.
    steps_left: usize,
}

impl Attended {
    /// Lets Alice call Bob and Carol. Bob's last SDP is the answer to being put on hold.
    fn new(routing: Arc<Routing>, steps_left: usize) -> Self {
        let active = Arc::clone(&routing);
        let mut world = World::of(move |_, epoch| {
            let users = Arc::new(holdline_call::NoUsers {
                identifier_key: holdline_kit::consensus::IDENTIFIER_KEY,
            });
            let seed = [epoch.0.to_le_bytes()[0]; 32];
            let mut engine = holdline_call::CallEngine::new(
                holdline_call::CallOptions::default(),
                Arc::clone(&active),
                seed,
            );
            engine.set_media(relay());
            engine.with_registrar(
                Default::default(),
                holdline_sip::digest::NonceKey::new(NONCE_KEY),
                users,
            )
        });
        let held = sdp("bob", 4000) + "a=recvonly\r\n";
        let [first, second] = [("1", "+1555", 0, held), ("2", "+44555", 1, sdp("carol", 5000))]
            .map(|(id, number, at, answer)| {
                world.receive(caller(), invite_to(id, number, &sdp("alice", 3000)));
                let invite = world.expect_sent(&format!("INVITE > target{at}"));
                world.respond(&invite, 200, &answer);
                let ok = world.expect_sent("200 INVITE > caller").message();
                world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
                ok
            });
        world.pass(1_000);
        world.sent();
        let name = format!(
            "call2%40192.0.2.10%3Bto-tag%3D{}%3Bfrom-tag%3Dfrom2",
            second.to().tag.unwrap()
        );
        let refer = Some(refer(&first, 2, &format!("<sip:+44555@192.0.2.1?Replaces={name}>")));
        world.decide = Decide::Withhold;
        let (network, received) = Default::default();
        Self { world, routing, refer, network, received, rejecting: None, steps_left }
    }

    /// Runs for ten seconds. Each commit, its result and each message sent is a step.
    fn run(mut self) -> Self {
        for _ in 0..20 {
            if let Some(refer) = self.refer.clone() {
                self.world.receive(caller(), refer);
            }
            loop {
                for sent in self.world.sent() {
                    if self.dies() {
                        break;
                    }
                    self.network.push_back(sent);
                }
                if !self.world.held.is_empty() {
                    if self.steps_left == 2 {
                        self.world.commit_held_unnotified();
                    }
                    if !self.dies() && !self.dies() {
                        self.world.commit_held();
                    }
                } else if let Some(sent) = self.network.pop_front() {
                    self.deliver(&sent);
                } else {
                    break;
                }
            }
            self.world.pass(500);
            self.retransmit();
        }
        self
    }

    fn dies(&mut self) -> bool {
        self.steps_left = self.steps_left.wrapping_sub(1);
        if self.steps_left == 0 {
            let routing = Arc::clone(&self.routing);
            self.world.replace_engine(|engine| engine.set_routing(routing));
            self.world.decide = Decide::Withhold;
        }
        self.steps_left == 0
    }

    /// Retransmits the responses to INVITEs that have no ACK.
    fn retransmit(&mut self) {
        for ((peer, ..), invite) in self.received.clone() {
            let is_its_ack = |message: &&Message| {
                (message.call_id(), message.cseq().number)
                    == (invite.call_id(), invite.cseq().number)
            };
            if *invite.method() == Method::Invite
                && !self.requests(peer, &Method::Ack).iter().any(is_its_ack)
            {
                self.respond(peer, &invite);
            }
        }
    }

    fn deliver(&mut self, sent: &Sent) {
        let message = sent.message();
        if sent.to == switch() {
            return self.world.receive(switch(), sent.bytes.clone());
        }
        if !message.is_request() {
            assert_eq!(sent.summary(), "202 REFER > caller");
            return self.refer = None;
        }
        let key =
            (sent.to, message.method().to_string(), message.top_via().branch.unwrap().to_owned());
        assert_eq!(self.received.entry(key).or_insert(message.clone()).bytes(), message.bytes());
        if *message.method() != Method::Ack {
            self.respond(sent.to, &message);
        }
    }

    fn respond(&mut self, peer: SocketAddr, request: &Message) {
        let answer = if peer == target(0) { sdp("bob", 4000) } else { sdp("carol", 5000) };
        let (status, answer) = match request.method() {
            Method::Invite if self.rejecting == Some(peer) => (488, ""),
            Method::Invite => (200, answer.as_str()),
            _ => (200, ""),
        };
        let sent = Sent {
            flow: holdline_model::Flow::udp(switch(), peer),
            to: peer,
            bytes: request.bytes().clone(),
        };
        self.world.respond(&sent, status, answer);
    }

    fn requests(&self, peer: SocketAddr, method: &Method) -> Vec<&Message> {
        let all = self
            .received
            .iter()
            .filter(|(key, message)| key.0 == peer && message.method() == method);
        all.map(|(_, message)| message).collect()
    }

    /// Returns the outcome that Alice was notified of, and the number of her dialogs that were ended.
    fn at_alice(&self) -> (String, usize) {
        let notifies = self.requests(caller(), &Method::Notify);
        let last = notifies.iter().max_by_key(|notify| notify.cseq().number).unwrap();
        let ended = self.requests(caller(), &Method::Bye).into_iter().map(Message::call_id);
        (
            String::from_utf8_lossy(last.body()).trim().to_owned(),
            ended.collect::<std::collections::BTreeSet<_>>().len(),
        )
    }

    /// Returns the media of the only INVITE that a peer has received during the transfer.
    fn offered(&self, peer: SocketAddr) -> String {
        let [invite] = self.requests(peer, &Method::Invite)[..] else {
            panic!("{:?}", self.received)
        };
        assert_eq!(self.requests(peer, &Method::Bye).len(), 0);
        String::from_utf8_lossy(invite.body())
            .split("m=")
            .nth(1)
            .unwrap_or_default()
            .trim()
            .to_owned()
    }
}

/// Runs an attended transfer with the owner dying after each step in turn.
fn at_every_step(carol: ReferPolicy, rejecting: Option<SocketAddr>, check: impl Fn(Attended)) {
    at_every_step_with(&routing_with(|trunks| trunks[2].policy.refer = carol), rejecting, check);
}

fn at_every_step_with(
    routing: &Arc<Routing>,
    rejecting: Option<SocketAddr>,
    check: impl Fn(Attended),
) {
    let run = |steps| Attended { rejecting, ..Attended::new(Arc::clone(routing), steps) }.run();
    let steps = usize::MAX - run(usize::MAX).steps_left;
    assert!(steps > 10, "only {steps} steps");
    for step in (1..=steps).chain([usize::MAX]) {
        check(run(step));
    }
}

#[test]
fn an_attended_transfer_between_carriers_needs_only_reinvites() {
    at_every_step(ReferPolicy::Auto, None, |mut transfer| {
        assert_eq!(transfer.at_alice(), ("SIP/2.0 200 OK".to_owned(), 2));
        assert_eq!(transfer.offered(target(0)), "audio 5000 RTP/AVP 8");
        assert_eq!(transfer.offered(target(1)), "audio 4000 RTP/AVP 8", "Bob is no longer on hold");
        let at_bob = transfer.requests(target(0), &Method::Invite)[0].clone();
        transfer.world.receive(
            target(0),
            request_from_callee("BYE", 1, &at_bob).replace(";tag=callee;tag=", ";tag="),
        );
        transfer.received.clear();
        transfer.world.decide = Decide::Commit;
        transfer.world.pump();
        while let Some(sent) =
            transfer.world.sent().into_iter().find(|sent| sent.message().is_request())
        {
            transfer.deliver(&sent);
        }
        assert_eq!(transfer.requests(target(1), &Method::Bye).len(), 1);
        let billed = transfer
            .world
            .state
            .cdrs
            .iter()
            .map(|cdr| (cdr.callee(), cdr.trunk_out.as_deref().unwrap()));
        assert_eq!(billed.collect::<Vec<_>>(), [("+1555", "carrier-a"), ("+44555", "carrier-b")]);
    });
}

#[test]
fn both_calls_stay_if_the_target_of_an_attended_transfer_rejects_the_offer() {
    at_every_step(ReferPolicy::Auto, Some(target(1)), |transfer| {
        assert_eq!(transfer.at_alice(), ("SIP/2.0 488 Not Acceptable Here".to_owned(), 0));
        assert_eq!(
            (
                transfer.world.engine.live_calls(),
                transfer.requests(target(0), &Method::Invite).len()
            ),
            (2, 0)
        );
    });
}

#[test]
fn a_target_that_supports_replaces_gets_its_own_dialog_named() {
    at_every_step(ReferPolicy::Relay, None, |transfer| {
        assert_eq!(
            transfer.at_alice(),
            ("SIP/2.0 200 OK".to_owned(), 1),
            "Carol ends the other call"
        );
        assert_eq!(transfer.offered(target(0)), "audio 5000 RTP/AVP 8");
        let [invite] = transfer.requests(target(1), &Method::Invite)[..] else { panic!() };
        assert!(values(invite, "Replaces")[0].contains("c;to-tag=callee;from-tag=hl"));
        assert_eq!(
            (values(invite, "Require"), charged(&transfer.world).len()),
            (vec!["replaces".to_owned()], 0)
        );
    });
}

#[test]
fn a_transfer_to_a_call_that_is_still_ringing_dials_its_callee_again() {
    let (mut world, _, ok) = connected(|_| {});
    world.receive(caller(), invite_to("2", "+44555", SDP));
    let carol = world.expect_sent("INVITE > target1");
    world.respond(&carol, 180, "");
    let tag = world.expect_sent("180 INVITE > caller").message().to().tag.unwrap().to_owned();
    let to =
        format!("<sip:192.0.2.1?Replaces=call2%40192.0.2.10%3Bto-tag%3D{tag}%3Bfrom-tag%3Dfrom2>");
    world.receive(caller(), refer(&ok, 2, &to.replace("from2", "guessed")));
    world.expect(["403 REFER > caller"]);
    world.receive(caller(), refer(&ok, 3, &to));
    let again = world.expect_sent("INVITE > target1").message();
    assert_eq!(
        (again.request_uri(), values(&again, "Replaces").len()),
        (carol.message().request_uri(), 0)
    );
}

fn relay() -> MediaRelay {
    MediaRelay { keys: Arc::default(), ports: 20_000..=20_099 }
}

/// Relays the media of Alice's calls.
fn relayed_routing() -> Arc<Routing> {
    routing_with(|trunks| Arc::make_mut(&mut trunks[0].policy.media).mode = MediaMode::Relay)
}

/// Follows audio that is sent to the SDP in a message through the committed sessions, and returns the
/// port of the party that receives it.
fn receiver_of(world: &World, message: &Message) -> u16 {
    let sdp = String::from_utf8_lossy(message.body());
    assert!(!sdp.contains(PHONES), "{sdp}");
    let port = sdp.split_once("m=audio ").unwrap().1.split(' ').next().unwrap();
    let mut to = SocketAddr::new(switch().ip(), port.parse().unwrap());
    let mut from: IpAddr = PHONES.parse().unwrap();
    let session = |record| holdline_sdp::session(record, Default::default(), &Default::default());
    let mut sessions: Vec<_> = world.state.calls.values().filter_map(session).collect();
    while let Some(at) = sessions
        .iter()
        .position(|session| session.endpoints.iter().any(|endpoint| endpoint.local == to))
    {
        let endpoints = sessions.remove(at).endpoints;
        let entry = endpoints.iter().find(|endpoint| endpoint.local == to).unwrap();
        let exit =
            endpoints.iter().find(|endpoint| Some(endpoint.leg) == entry.forward_to).unwrap();
        assert!(entry.sources.contains(&from), "{entry:?} drops packets from {from}");
        assert_eq!([&entry.security, &exit.security], [&Security::Plain; 2]);
        assert_eq!(endpoints.len(), 2, "Alice has left the session");
        from = exit.local.ip();
        to = exit.remote.unwrap();
    }
    assert_eq!(to.ip().to_string(), PHONES);
    to.port()
}

#[test]
fn a_blind_transfer_of_a_relayed_call_has_audio_in_both_directions() {
    let mut world = World::new();
    world.engine.set_routing(relayed_routing());
    world.engine.set_media(relay());
    world.receive(caller(), invite_to("1", "+1555", &sdp("alice", 3000)));
    let bob = world.expect_sent("INVITE > target0");
    world.respond(&bob, 200, &sdp("bob", 4000));
    let ok = world.expect_sent("200 INVITE > caller").message();
    world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
    assert_eq!(receiver_of(&world, &bob.message()), 3000);
    world.sent();

    let carol = start(&mut world, &ok);
    world.respond(&carol, 200, &sdp("carol", 5000));
    let [offer] = world.expect(["INVITE > target0"]);
    world.respond(&offer, 200, &sdp("bob", 4000));
    let [_, ack, done] = world.expect(["ACK > target0", "ACK > target1", "NOTIFY > caller"]);
    assert_eq!(body(&ack), "", "the relay has made the offer");
    world.respond(&done, 200, "");
    world.expect(["BYE > caller"]);
    assert_eq!(receiver_of(&world, &offer.message()), 5000);
    assert_eq!(receiver_of(&world, &carol.message()), 4000);
}

#[test]
fn an_attended_transfer_of_relayed_calls_has_audio_in_both_directions() {
    at_every_step_with(&relayed_routing(), None, |transfer| {
        assert_eq!(transfer.at_alice(), ("SIP/2.0 200 OK".to_owned(), 2));
        for (peer, other) in [(target(0), 5000), (target(1), 4000)] {
            let offers = transfer.requests(peer, &Method::Invite).into_iter();
            let last = offers.max_by_key(|offer| offer.cseq().number).unwrap();
            assert_eq!(receiver_of(&transfer.world, last), other);
        }
    });
}

#[test]
fn a_party_keeps_its_codec_if_it_is_transferred_to_one_that_lacks_it() {
    use holdline_model::media::MediaPolicy;
    let mut world = World::new();
    world
        .engine
        .set_media(holdline_call::MediaRelay { keys: Arc::default(), ports: 20_000..=20_099 });
    world.engine.set_routing(routing_with(|trunks| {
        trunks[0].policy.media = Arc::new(super::media::relay());
        let codecs = vec!["G722".into()];
        trunks[2].policy.media = Arc::new(MediaPolicy { codecs, ..MediaPolicy::default() });
    }));
    let ok = super::media::connect(&mut world);
    world.sent();
    let carol = start(&mut world, &ok);
    assert!(body(&carol).contains(" RTP/AVP 9 101\r\n"), "{}", body(&carol));
    let pcmu = super::media::sdp("198.51.100.1");
    world.respond(&carol, 200, &pcmu.replace("AVP 0", "AVP 9"));
    let offer = world.expect_sent("INVITE > target0");
    assert!(body(&offer).contains(" RTP/AVP 9 0 "), "{}", body(&offer));
    world.respond(&offer, 200, &pcmu);
    assert!(!world.summaries().iter().any(|summary| summary.starts_with("INVITE")));
    let plan = holdline_sdp::audio_plan(world.record()).unwrap();
    let formats: Vec<u8> = plan.legs.iter().map(|leg| leg.format.number).collect();
    assert_eq!(formats, [0, 9]);
    assert!(plan.legs.iter().all(|leg| leg.transcodes_to.is_some()));
}

#[test]
fn a_party_that_has_left_cannot_divert_a_roaming_stream() {
    use holdline_model::media::Latching;
    let mut world = World::new();
    world.engine.set_routing(routing_with(|trunks| {
        for trunk in trunks {
            let policy = Arc::make_mut(&mut trunk.policy.media);
            (policy.mode, policy.latching) = (MediaMode::Relay, Latching::Roaming);
        }
    }));
    world.engine.set_media(relay());
    let latching = |world: &World| {
        let session =
            holdline_sdp::session(world.record(), Default::default(), &Default::default());
        Vec::from_iter(session.unwrap().endpoints.iter().map(|endpoint| endpoint.latching))
    };
    world.receive(caller(), invite_to("1", "+1555", &sdp("alice", 3000)));
    let bob = world.expect_sent("INVITE > target0");
    world.respond(&bob, 200, &sdp("bob", 4000));
    let ok = world.expect_sent("200 INVITE > caller").message();
    world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
    world.sent();
    assert_eq!(latching(&world), [Latching::Roaming; 2]);

    let carol = start(&mut world, &ok);
    world.respond(&carol, 200, &sdp("carol", 5000));
    let [offer] = world.expect(["INVITE > target0"]);
    world.respond(&offer, 200, &sdp("bob", 4000));
    assert!(!latching(&world).contains(&Latching::Roaming));
}

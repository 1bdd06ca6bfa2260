//! Third party call control (RFC 3725): calls that the switch originates, and ends that it replaces.
//! Bob is at the first carrier and Carol at the second.

use std::time::Duration;

use holdline_call::{Event, Input, Originate, Party};
use holdline_model::limit::{Dimension, LimitConfig};
use holdline_model::{Cause, Disposition, HangupBy, Phase, Side};
use holdline_routing::{Route, Routing};
use holdline_sip::message::Message;

use super::driver::*;
use super::limits::concurrent_limit;

const CAROL: &str = "sip:+2555@192.0.2.1";

fn world() -> World {
    let mut world = World::new();
    let carol = Route { prefix: "+2".into(), trunks: vec!["carrier-b".into()], ..Route::default() };
    let routing = Routing::new(routing().trunks().to_vec(), [routes(), vec![carol]].concat());
    world.engine.set_routing(routing.unwrap().with_emergency_numbers(vec!["+1112".into()]).into());
    world
}

fn sdp(origin: &str, port: u16) -> String {
    format!("v=0\r\no={origin} IN IP4 192.0.2.1\r\ns=-\r\nm=audio {port} RTP/AVP 8\r\n")
}

fn body(sent: &Sent) -> String {
    String::from_utf8(sent.message().body().to_vec()).unwrap()
}

/// Orders a call from Bob to Carol.
fn originate(world: &mut World, change: impl FnOnce(&mut Originate)) -> Result<(), Cause> {
    let mut order = Originate {
        slot: SLOT,
        local: switch(),
        tenant: "acme".into(),
        from: "sip:desk@192.0.2.1".into(),
        caller: Party::Uri("sip:+1555@192.0.2.1".into()),
        callee: Party::Uri(CAROL.into()),
        answer_timeout: Duration::from_secs(10),
        max_duration: None,
        routing: None,
    };
    change(&mut order);
    let result = world.engine.originate(world.now, &order);
    world.pump();
    result.map(drop)
}

/// Originates a call that Bob answers. Returns the INVITEs to Bob and to Carol.
fn bob_answers(world: &mut World) -> (Message, Sent) {
    originate(world, |it| it.max_duration = Some(Duration::from_secs(60))).unwrap();
    let [bob] = world.expect(["INVITE > target0"]);
    world.respond(&bob, 200, &sdp("bob 1 1", 4000));
    let [_, carol] = world.expect(["ACK > target0", "INVITE > target1"]);
    (bob.message(), carol)
}

/// Lets Carol answer with an offer. Returns the re-INVITE that passes it to the end that stays.
fn carol_answers(world: &mut World, invite: &Sent, stays: &str) -> Sent {
    assert_eq!(body(invite), "");
    world.respond(invite, 200, &sdp("carol 7 7", 5000));
    let [offer] = world.expect([&format!("INVITE > {stays}")]);
    offer
}

fn outcome(world: &World) -> (Disposition, HangupBy, u16) {
    (world.cdr().disposition, world.cdr().hangup_by, world.cdr().cause.status)
}

#[test]
fn an_originated_call_connects_both_parties_and_keeps_one_sdp_origin() {
    let mut world = world();
    let (bob, carol) = bob_answers(&mut world);
    assert!(bob.body().starts_with(b"v=0\r\no=- 1 1 IN IP4 192.0.2.1\r\n"));
    assert_ne!(bob.call_id(), carol.message().call_id());
    let offer = carol_answers(&mut world, &carol, "target0");
    assert_eq!((body(&offer), world.record().phase), (sdp("- 1 2", 5000), Phase::Inviting));
    world.respond(&offer, 200, &sdp("bob 1 2", 4002));
    let [_, ack] = world.expect(["ACK > target0", "ACK > target1"]);
    assert_eq!((body(&ack), world.record().phase), (sdp("bob 1 2", 4002), Phase::Confirmed));

    // Carol's later SDP reaches Bob under the origin that he knows.
    world.receive(target(0), request_from_callee("INVITE", 1, &bob));
    let [relayed, _] = world.expect(["INVITE > target1", "100 INVITE > target0"]);
    world.respond(&relayed, 200, &sdp("carol 7 8", 5002));
    let [ok] = world.expect(["200 INVITE > target0"]);
    assert_eq!(body(&ok), sdp("- 1 3", 5002));
    world.receive(target(0), request_from_callee("ACK", 1, &bob));
    world.expect(["ACK > target1"]);

    world.pass(60_000);
    world.expect(["BYE > target1", "BYE > target0"]);
    assert_eq!((world.cdr().hangup_by, world.cdr().duration_ms), (HangupBy::Timer, 60_000));
    assert_eq!((world.cdr().caller_call_id.as_str(), &*world.cdr().to), (bob.call_id(), CAROL));
}

#[test]
fn the_callee_is_not_dialed_if_the_caller_is_busy() {
    let mut world = world();
    originate(&mut world, |_| {}).unwrap();
    let [bob] = world.expect(["INVITE > target0"]);
    world.respond(&bob, 486, "");
    world.expect(["ACK > target0"]);
    assert_eq!((world.cdr().disposition, world.cdr().cause.status), (Disposition::Busy, 486));
}

#[test]
fn the_caller_is_released_if_the_callee_is_busy() {
    let mut world = world();
    let (_, carol) = bob_answers(&mut world);
    world.respond(&carol, 486, "");
    world.expect(["ACK > target1", "BYE > target0"]);
    assert_eq!(outcome(&world), (Disposition::Busy, HangupBy::Callee, 486));
}

#[test]
fn both_parties_are_released_if_the_caller_rejects_the_offer() {
    let mut world = world();
    let (_, carol) = bob_answers(&mut world);
    let offer = carol_answers(&mut world, &carol, "target0");
    world.respond(&offer, 488, "");
    let [_, ack, ..] =
        world.expect(["ACK > target0", "ACK > target1", "BYE > target1", "BYE > target0"]);
    assert!(body(&ack).ends_with("m=audio 0 RTP/AVP 8\r\n"), "the offer still gets an answer");
    assert_eq!(outcome(&world), (Disposition::Failed, HangupBy::Switch, 488));
}

#[test]
fn a_ringing_callee_is_canceled_if_the_caller_hangs_up() {
    let mut world = world();
    let (bob, carol) = bob_answers(&mut world);
    world.respond(&carol, 180, "");
    world.receive(target(0), request_from_callee("BYE", 1, &bob));
    world.expect(["200 BYE > target0", "CANCEL > target1"]);
    world.respond(&carol, 487, "");
    world.expect(["ACK > target1"]);
    assert_eq!(outcome(&world), (Disposition::Canceled, HangupBy::Caller, 487));
}

#[test]
fn a_callee_that_does_not_answer_is_canceled_by_any_owner() {
    let mut world = world();
    let (_, carol) = bob_answers(&mut world);
    world.respond(&carol, 180, "");
    world.take_over();
    world.pass(19_999);
    world.expect(["ACK > target0"]);
    world.pass(1);
    world.expect(["CANCEL > target1"]);
    world.respond(&carol, 487, "");
    world.expect(["ACK > target1", "BYE > target0"]);
    assert_eq!(outcome(&world), (Disposition::NoAnswer, HangupBy::Timer, 408));
}

#[test]
fn originating_needs_a_lease_and_a_route_and_sends_nothing_before_its_commit() {
    let mut world = world();
    world.decide = Decide::Withhold;
    world.input(Input::Suspended(true));
    assert_eq!(originate(&mut world, |_| {}).unwrap_err().status, 503);
    world.input(Input::Suspended(false));
    for (uri, status) in [("sip:+9@h", 404), ("sip:+1112@h", 403), ("sip:+1@h\r\nX: y", 400)] {
        let result = originate(&mut world, |it| it.callee = Party::Uri(uri.into()));
        assert_eq!(result.unwrap_err().status, status, "{uri}");
    }
    assert_eq!(world.proposed, 0);
    originate(&mut world, |_| {}).unwrap();
    world.expect([]);
    world.commit_held();
    world.expect(["INVITE > target0"]);
}

#[test]
fn a_limit_rejects_an_originated_call() {
    let mut world = world();
    let concurrent = vec![concurrent_limit(Dimension::Tenant, 0)];
    world.state.limits.set(&LimitConfig { concurrent, ..LimitConfig::default() }, START).unwrap();
    originate(&mut world, |_| {}).unwrap();
    world.expect([]);
    assert!(matches!(world.events.last(), Some(Event::NotOriginated { .. })), "{:?}", world.events);
    assert_eq!(world.engine.live_calls(), 0);
}

#[test]
fn a_loopback_call_completes_without_a_peer() {
    let mut world = world();
    let max_duration = Some(Duration::ZERO);
    originate(&mut world, |it| {
        (it.caller, it.callee, it.max_duration) = (Party::Loopback, Party::Loopback, max_duration);
    })
    .unwrap();
    let (mut methods, mut sent) = (Vec::new(), world.sent());
    while !sent.is_empty() {
        let (flow, message) = (sent[0].flow, sent.remove(0).message());
        assert_eq!(flow.peer, switch());
        methods.extend(message.is_request().then(|| message.method().to_string()));
        world.input(Input::Sip { flow, message, slot: SLOT });
        sent.extend(world.sent());
    }
    assert_eq!(methods, ["INVITE", "ACK", "INVITE", "ACK", "INVITE", "ACK", "BYE", "BYE"]);
    assert_eq!(outcome(&world), (Disposition::Answered, HangupBy::Switch, 200));
}

/// Sets up a call from Alice to Bob, and dials Carol in place of Bob. Returns the 200 to Alice and
/// the INVITE to Carol.
fn replacing() -> (World, Message, Sent) {
    let mut world = world();
    let (_, ok) = world.up();
    world.engine.replace(world.now, world.call(), Side::Callee, CAROL).unwrap();
    world.pump();
    let [carol] = world.expect(["INVITE > target1"]);
    (world, ok, carol)
}

fn not_replaced(world: &World) -> Option<u16> {
    world.events.iter().find_map(|event| {
        let Event::NotReplaced { cause, .. } = event else { return None };
        Some(cause.status)
    })
}

/// Asserts that Alice's requests go to `peer`, and that the call ends with one CDR.
fn assert_connected_to(mut world: World, ok: &Message, peer: &str) {
    world.receive(caller(), request_from_caller("INFO", 2, ok, ""));
    let [info] = world.expect([&format!("INFO > {peer}")]);
    world.respond(&info, 200, "");
    world.receive(caller(), request_from_caller("BYE", 3, ok, ""));
    world.expect(["200 INFO > caller", "200 BYE > caller", &format!("BYE > {peer}")]);
    assert_eq!(outcome(&world), (Disposition::Answered, HangupBy::Caller, 200));
}

#[test]
fn a_replaced_end_is_released_once_the_other_has_accepted_the_new_sdp() {
    let (mut world, ok, carol) = replacing();
    let offer = carol_answers(&mut world, &carol, "caller");
    assert_eq!(body(&offer), sdp("- 1 2", 5000).replace("192.0.2.1", "192.0.2.10"));
    world.respond(&offer, 200, &sdp("- 1 2", 3000));
    let [_, ack, bye] = world.expect(["ACK > caller", "ACK > target1", "BYE > target0"]);
    assert_eq!(body(&ack), sdp("- 1 2", 3000));
    world.respond(&bye, 200, "");
    world.pass(40_000);
    assert_eq!((world.record().legs.len(), not_replaced(&world)), (2, None));
    assert_connected_to(world, &ok, "target1");
}

#[test]
fn a_busy_replacement_leaves_the_call_unchanged() {
    let (mut world, ok, carol) = replacing();
    world.respond(&carol, 486, "");
    world.expect(["ACK > target1"]);
    assert_eq!(not_replaced(&world), Some(486));
    assert_connected_to(world, &ok, "target0");
}

#[test]
fn a_rejected_offer_releases_only_the_replacement() {
    let (mut world, ok, carol) = replacing();
    let offer = carol_answers(&mut world, &carol, "caller");
    world.respond(&offer, 488, "");
    world.expect(["ACK > caller", "ACK > target1", "BYE > target1"]);
    assert_eq!(not_replaced(&world), Some(488));
    assert_connected_to(world, &ok, "target0");
}

#[test]
fn the_previous_sdp_is_restored_if_the_replacement_hangs_up_midway() {
    let (mut world, ok, carol) = replacing();
    let offer = carol_answers(&mut world, &carol, "caller");
    world.receive(target(1), request_from_callee("BYE", 1, &carol.message()));
    world.expect_sent("200 BYE > target1");
    world.respond(&offer, 200, SDP);
    let [_, restore] = world.expect(["ACK > caller", "INVITE > caller"]);
    assert_eq!(body(&restore), SDP.replace("- 1 1", "- 1 3"));
    world.respond(&restore, 200, SDP);
    world.expect(["ACK > caller"]);
    assert_connected_to(world, &ok, "target0");
}

#[test]
fn a_hangup_while_the_replacement_rings_cancels_it() {
    let (mut world, ok, carol) = replacing();
    world.respond(&carol, 180, "");
    world.engine.replace(world.now, world.call(), Side::Caller, CAROL).unwrap();
    world.receive(caller(), request_from_caller("BYE", 2, &ok, ""));
    world.expect(["200 BYE > caller", "BYE > target0", "CANCEL > target1"]);
    assert_eq!(not_replaced(&world), Some(491), "only one party is dialed at a time");
    let late = world.engine.replace(world.now, world.call(), Side::Callee, CAROL);
    assert_eq!(late.unwrap_err().status, 481);
}

#[test]
fn a_hangup_during_the_offer_releases_every_leg_and_acknowledges_every_2xx() {
    let (mut world, ok, carol) = replacing();
    let offer = carol_answers(&mut world, &carol, "caller");
    world.receive(caller(), request_from_caller("BYE", 2, &ok, ""));
    world.expect(["200 BYE > caller", "ACK > target1", "BYE > target1", "BYE > target0"]);
    world.respond(&offer, 200, SDP);
    world.expect(["ACK > caller"]);
}

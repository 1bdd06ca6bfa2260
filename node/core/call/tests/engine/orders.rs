//! The API's orders: hold, resume, digits, transfer and redirect. Alice calls Bob at the first
//! carrier, and Carol is at the second.

use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

use holdline_call::{CallEngine, Event, Input, MediaRelay, TransferOutcome};
use holdline_kit::money::{cents, priced};
use holdline_model::limit::{Dimension, LimitConfig};
use holdline_model::media::{MediaMode, MediaPolicy};
use holdline_model::program::{
    CallError, Destination, DialVerb, Dialect, Instructions, NewCall, Order, RequestKey, Verb,
};
use holdline_model::{CallId, Disposition, HangupBy, Side, TransferKind};
use holdline_routing::{Route, Routing};
use holdline_sip::message::Message;

use super::driver::*;
use super::limits::concurrent_limit;

const ALICE: u16 = 3000;
const BOB: u16 = 4000;
const CAROL: u16 = 5000;
const INACTIVE: &str = "a=inactive\r\n";

fn routing_with(mode: MediaMode) -> Routing {
    let mut trunks = routing().trunks().to_vec();
    trunks[0].policy.media = Arc::new(MediaPolicy { mode, ..MediaPolicy::default() });
    trunks[2].policy.inbound.default_caller_id = Some("+1000".into());
    let carol = Route { prefix: "+2".into(), trunks: vec!["carrier-b".into()], ..Route::default() };
    // Carol's second number has a price.
    let rated = Route { prefix: "+12".into(), ..carol.clone() };
    Routing::new(trunks, [routes(), vec![carol, rated]].concat()).unwrap()
}

fn configure(engine: &mut CallEngine, mode: MediaMode) {
    engine.set_routing(routing_with(mode).into());
    engine.set_media(MediaRelay { keys: Arc::default(), ports: 20_000..=20_015 });
}

/// Returns the SDP of the party with this port. `rest` is appended to its stream.
fn sdp(port: u16, version: u32, rest: &str) -> String {
    format!(
        "v=0\r\no=- {port} {version} IN IP4 203.0.113.1\r\ns=-\r\nc=IN IP4 203.0.113.1\r\nt=0 0\r\n\
         m=audio {port} RTP/AVP 0 101\r\na=rtpmap:101 telephone-event/8000\r\n{rest}"
    )
}

fn body(sent: &Sent) -> String {
    String::from_utf8(sent.message().body().to_vec()).unwrap()
}

/// Lets Bob answer Alice's call. Returns the 200 to Alice, which she has not acknowledged.
fn answer(world: &mut World, mode: MediaMode) -> Message {
    configure(&mut world.engine, mode);
    world.receive(caller(), invite_to("1", "+1555", &sdp(ALICE, 1, "")));
    let invite = world.expect_sent("INVITE > target0");
    world.respond(&invite, 200, &sdp(BOB, 1, ""));
    world.expect_sent("200 INVITE > caller").message()
}

fn call_with(mode: MediaMode) -> (World, Message) {
    let mut world = World::new();
    let ok = answer(&mut world, mode);
    world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
    (world, ok)
}

fn call() -> (World, Message) {
    call_with(MediaMode::Direct)
}

fn give(world: &mut World, id: u64, order: Order) {
    world.engine.order(world.now, world.call(), id, order);
    world.pump();
}

/// Takes the outcomes that were reported since the last call.
fn outcomes(world: &mut World) -> Vec<Result<(), CallError>> {
    let taken = world.events.extract_if(.., |event| matches!(event, Event::Ordered { .. }));
    let result =
        |event| if let Event::Ordered { result, .. } = event { Some(result) } else { None };
    taken.filter_map(result).collect()
}

#[track_caller]
fn order(world: &mut World, id: u64, order: Order) -> Result<(), CallError> {
    give(world, id, order);
    let [outcome] = outcomes(world).try_into().unwrap();
    outcome
}

#[track_caller]
fn assert_conflict(outcome: Result<(), CallError>, part: &str) {
    assert_matches!(&outcome, Err(CallError::Conflict(reason)) if reason.contains(part));
}

/// Lets both parties accept our re-INVITEs, and returns the offers to Alice and to Bob.
#[track_caller]
fn renegotiate(world: &mut World, version: u32, direction: &str) -> [String; 2] {
    let alice = world.expect_sent("INVITE > caller");
    world.respond(&alice, 200, &sdp(ALICE, version, direction));
    let [_, bob] = world.expect(["ACK > caller", "INVITE > target0"]);
    world.respond(&bob, 200, &sdp(BOB, version, direction));
    world.expect(["ACK > target0"]);
    [body(&alice), body(&bob)]
}

fn held() -> (World, Message) {
    let (mut world, ok) = call();
    order(&mut world, 1, Order::Hold).unwrap();
    renegotiate(&mut world, 2, INACTIVE);
    (world, ok)
}

#[test]
fn a_hold_makes_both_ends_inactive_and_a_resume_restores_them() {
    let (mut world, _) = call();
    order(&mut world, 1, Order::Hold).unwrap();
    let offers = renegotiate(&mut world, 2, INACTIVE);
    assert_eq!(offers, [sdp(BOB, 2, INACTIVE), sdp(ALICE, 2, INACTIVE)]);
    world.pass(10_000);
    assert!(world.record().is_held());
    order(&mut world, 2, Order::Hold).unwrap();
    world.expect([]);

    order(&mut world, 3, Order::Resume).unwrap();
    assert!(!world.record().is_held(), "the peers' inactive answers are no hold of their own");
    assert_eq!(renegotiate(&mut world, 3, ""), [sdp(BOB, 3, ""), sdp(ALICE, 3, "")]);
    assert!(!world.record().is_held());
}

#[test]
fn an_order_is_acknowledged_only_after_its_commit_and_a_successor_completes_it_once() {
    let (mut world, _) = call();
    world.decide = Decide::Withhold;
    give(&mut world, 1, Order::Hold);
    assert_eq!((outcomes(&mut world), world.sent()), (vec![], vec![]));
    world.commit_held_unnotified();
    world.take_over();
    renegotiate(&mut world, 2, INACTIVE);
    order(&mut world, 2, Order::Resume).unwrap();
    renegotiate(&mut world, 3, "");
    order(&mut world, 1, Order::Hold).unwrap();
    world.expect([]);
    assert!(!world.record().is_held());
}

#[test]
fn every_order_gets_one_outcome_when_its_owner_cannot_decide_it() {
    for input in [Input::Suspended(true), Input::Lost { slot: SLOT }] {
        let (mut world, _) = call();
        world.decide = Decide::Withhold;
        (1..=9).for_each(|id| give(&mut world, id, Order::Hold));
        assert_matches!(&outcomes(&mut world)[..], [Err(CallError::Limited { .. })]);
        world.input(input);
        assert_eq!(outcomes(&mut world), vec![Err(CallError::Unavailable); 8]);
        assert_eq!(order(&mut world, 10, Order::Hold), Err(CallError::Unavailable));
        world.commit_held();
        world.input(Input::Suspended(false));
        assert_eq!(outcomes(&mut world), []);
    }
}

#[test]
fn orders_are_rate_limited_per_call() {
    let (mut world, _) = call();
    let accepted = (0..40).filter(|id| order(&mut world, *id, Order::Resume).is_ok()).count();
    assert_eq!(accepted, 30);
    world.pass(1_000);
    order(&mut world, 40, Order::Resume).unwrap();
}

#[test]
fn the_state_of_the_call_decides_which_orders_it_accepts() {
    let mut world = World::new();
    world.ringing();
    for early in [Order::Hold, Order::Resume, digits("1"), transfer("+1555")] {
        assert_conflict(order(&mut world, 1, early), "not answered");
    }
    let unknown = CallId { nonce: !world.call().nonce, ..world.call() };
    world.engine.order(world.now, unknown, 1, Order::Hold);
    world.pump();
    assert_eq!(outcomes(&mut world), [Err(CallError::NotFound)]);

    let (mut world, ok) = held();
    assert_conflict(order(&mut world, 2, digits("1")), "resume it");
    world.receive(caller(), request_from_caller("BYE", 2, &ok, ""));
    assert_eq!(order(&mut world, 3, Order::Resume), Err(CallError::NotFound));
}

#[test]
fn an_order_waits_for_the_callers_ack_but_not_for_its_lazy_commit() {
    let mut world =
        World::with(|options| options.lazy_commit_interval = Duration::from_millis(250));
    let ok = answer(&mut world, MediaMode::Direct);
    give(&mut world, 1, transfer("+2555"));
    assert_eq!(outcomes(&mut world), []);
    world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
    assert_eq!(outcomes(&mut world), [Ok(())]);
    world.expect(["INVITE > target1"]);

    let mut world = World::new();
    answer(&mut world, MediaMode::Direct);
    give(&mut world, 1, transfer("+2555"));
    world.pass(2_000);
    assert_conflict(outcomes(&mut world).remove(0), "not acknowledged");
}

#[test]
fn a_peers_reinvite_does_not_end_the_hold() {
    let (mut world, ok) = held();
    world
        .receive(caller(), request_from_caller("INVITE", 2, &ok, &sdp(ALICE, 3, "a=sendrecv\r\n")));
    let relayed = world.expect_sent("INVITE > target0");
    assert_eq!(body(&relayed), sdp(ALICE, 2, INACTIVE));
    world.respond(&relayed, 200, &sdp(BOB, 3, ""));
    assert_eq!(body(&world.expect_sent("200 INVITE > caller")), sdp(BOB, 2, INACTIVE));
    world.receive(caller(), request_from_caller("ACK", 2, &ok, ""));
    world.pass(10_000);
    world.expect([]);
}

#[test]
fn a_hold_is_retried_after_glare_and_a_rejection_ends_nothing() {
    let (mut world, _) = call();
    order(&mut world, 1, Order::Hold).unwrap();
    let [first] = world.expect(["INVITE > caller"]);
    world.respond(&first, 491, "");
    world.expect(["ACK > caller"]);
    world.pass(2_000);
    let second = world.sent().remove(0);
    world.respond(&second, 488, "");
    let [_, bob] = world.expect(["ACK > caller", "INVITE > target0"]);
    world.respond(&bob, 200, &sdp(BOB, 2, INACTIVE));
    world.pass(10_000);
    world.expect(["ACK > target0"]);

    order(&mut world, 2, Order::Hold).unwrap();
    world.expect(["INVITE > caller"]);
}

#[test]
fn a_resume_that_overtakes_the_hold_still_reaches_both_ends() {
    let (mut world, _) = call();
    order(&mut world, 1, Order::Hold).unwrap();
    let [hold] = world.expect(["INVITE > caller"]);
    order(&mut world, 2, Order::Resume).unwrap();
    world.respond(&hold, 200, &sdp(ALICE, 2, INACTIVE));
    assert_eq!(renegotiate(&mut world, 3, ""), [sdp(BOB, 3, ""), sdp(ALICE, 2, "")]);
}

#[test]
fn a_partys_own_hold_counts_and_only_that_party_can_end_it() {
    let (mut world, ok) = call();
    world
        .receive(caller(), request_from_caller("INVITE", 2, &ok, &sdp(ALICE, 2, "a=sendonly\r\n")));
    let relayed = world.expect_sent("INVITE > target0");
    world.respond(&relayed, 200, &sdp(BOB, 2, "a=recvonly\r\n"));
    world.receive(caller(), request_from_caller("ACK", 2, &ok, ""));
    assert!(world.record().is_held());
    assert_conflict(order(&mut world, 1, Order::Resume), "only that party");
}

#[test]
fn a_relayed_call_is_held_and_resumed() {
    let (mut world, _) = call_with(MediaMode::Relay);
    order(&mut world, 1, Order::Hold).unwrap();
    for offer in renegotiate(&mut world, 2, INACTIVE) {
        assert!(offer.contains("m=audio 200") && offer.contains(INACTIVE), "{offer}");
    }
    order(&mut world, 2, Order::Resume).unwrap();
    assert!(renegotiate(&mut world, 3, "").iter().all(|offer| offer.contains("a=sendrecv")));
}

fn digits(digits: &str) -> Order {
    Order::Digits { side: Side::Callee, digits: digits.to_owned() }
}

#[test]
fn digits_are_sent_by_info_in_order_and_paced() {
    let (mut world, _) = call();
    order(&mut world, 1, digits("1w#")).unwrap();
    order(&mut world, 2, digits("A")).unwrap();
    let [first] = world.expect(["INFO > target0"]);
    assert_eq!(body(&first), "Signal=1\r\nDuration=160\r\n");
    world.respond(&first, 200, "");
    world.pass(799);
    world.expect([]);
    world.pass(1);
    let [second] = world.expect(["INFO > target0"]);
    assert!(body(&second).starts_with("Signal=#"));
    // The next digit must not overtake one that may have been lost.
    world.pass(400);
    world.expect([]);
    world.respond(&second, 200, "");
    assert!(body(&world.expect_sent("INFO > target0")).starts_with("Signal=A"));
}

#[test]
fn a_successor_sends_the_remaining_digits_and_repeats_none() {
    let (mut world, _) = call();
    order(&mut world, 1, digits("12")).unwrap();
    world.take_over();
    order(&mut world, 1, digits("12")).unwrap();
    world.pass(300);
    let second = world.expect_sent("INFO > target0");
    assert!(body(&second).starts_with("Signal=2"));
    world.respond(&second, 200, "");
    world.pass(10_000);
    assert!(!world.summaries().iter().any(|summary| summary.starts_with("INFO")));
}

#[test]
fn the_relay_plays_digits_for_a_peer_that_takes_events() {
    let (mut world, _) = call_with(MediaMode::Relay);
    order(&mut world, 1, digits("77*")).unwrap();
    world.pass(600);
    world.expect([]);
    let played = world.record().media.iter().flat_map(|media| &media.digits);
    let played: Vec<_> = played.map(|played| (played.number, played.digit.event)).collect();
    assert_eq!(played, [(1, 7), (2, 7), (3, 10)]);
}

#[test]
fn digits_are_validated_and_bounded() {
    let (mut world, _) = call();
    assert_conflict(order(&mut world, 1, digits("1x")), "not a digit");
    order(&mut world, 2, digits(&"w".repeat(64))).unwrap();
    assert_conflict(order(&mut world, 3, digits("12")), "too many digits");
}

fn transfer(number: &str) -> Order {
    let to = Destination::Number(number.to_owned());
    Order::Transfer { tenant: "acme".into(), side: Side::Callee, to }
}

/// Dials Carol in place of Bob, and returns the INVITE to her.
fn dial_carol(world: &mut World) -> Sent {
    order(world, 9, transfer("+2555")).unwrap();
    let [carol] = world.expect(["INVITE > target1"]);
    assert_eq!(body(&carol), "");
    carol
}

/// Lets Carol answer with an offer. Returns the re-INVITE that passes it to Alice.
fn carol_answers(world: &mut World, invite: &Sent) -> Sent {
    world.respond(invite, 200, &sdp(CAROL, 7, ""));
    let [offer] = world.expect(["INVITE > caller"]);
    offer
}

/// Returns Carol's SDP under the origin that Alice knows.
fn carol_as_bob(version: u32, rest: &str) -> String {
    sdp(BOB, version, rest).replace("audio 4000", "audio 5000")
}

fn progress(world: &World) -> Vec<&'static str> {
    let outcomes = world.events.iter().filter_map(|event| {
        let Event::Transfer { outcome, .. } = event else { return None };
        Some(TransferOutcome::as_str(outcome))
    });
    outcomes.collect()
}

/// Asserts that Alice's requests go to `peer`, and that the call and Carol have one CDR each.
fn assert_connected_to(mut world: World, ok: &Message, peer: &str) {
    world.receive(caller(), request_from_caller("INFO", 2, ok, ""));
    let [info] = world.expect([&format!("INFO > {peer}")]);
    world.respond(&info, 200, "");
    world.receive(caller(), request_from_caller("BYE", 3, ok, ""));
    world.expect(["200 INFO > caller", "200 BYE > caller", &format!("BYE > {peer}")]);
    let (charged, own): (Vec<_>, Vec<_>) =
        world.state.cdrs.iter().partition(|cdr| cdr.details.kind == Some(TransferKind::Transfer));
    assert_eq!(charged.iter().map(|cdr| cdr.tenant.as_str()).collect::<Vec<_>>(), ["acme"]);
    let own: Vec<_> = own.iter().map(|cdr| (cdr.disposition, cdr.hangup_by)).collect();
    assert_eq!(own, [(Disposition::Answered, HangupBy::Caller)]);
}

#[test]
fn a_transferred_end_is_released_once_the_other_has_accepted_the_new_sdp() {
    let (mut world, ok) = call();
    let carol = dial_carol(&mut world);
    let offer = carol_answers(&mut world, &carol);
    assert_eq!(body(&offer), carol_as_bob(2, ""));
    world.respond(&offer, 200, &sdp(ALICE, 2, ""));
    let [_, ack, bye] = world.expect(["ACK > caller", "ACK > target1", "BYE > target0"]);
    assert_eq!(body(&ack), sdp(ALICE, 2, ""));
    world.respond(&bye, 200, "");
    order(&mut world, 9, transfer("+2555")).unwrap();
    world.pass(40_000);
    assert_eq!((world.record().legs.len(), progress(&world)), (2, vec!["started", "completed"]));
    assert_connected_to(world, &ok, "target1");
}

#[test]
fn a_resume_reaches_a_party_that_the_relay_has_dialed_on_hold() {
    let (mut world, _) = call_with(MediaMode::Relay);
    order(&mut world, 1, Order::Hold).unwrap();
    renegotiate(&mut world, 2, INACTIVE);
    order(&mut world, 2, transfer("+2555")).unwrap();
    let carol = world.expect_sent("INVITE > target1");
    assert!(body(&carol).contains(INACTIVE));
    order(&mut world, 3, Order::Resume).unwrap();
    renegotiate(&mut world, 3, "");

    world.respond(&carol, 200, &sdp(CAROL, 1, INACTIVE));
    let join = world.expect_sent("INVITE > caller");
    world.respond(&join, 200, &sdp(ALICE, 4, INACTIVE));
    for (summary, port) in [("INVITE > target1", CAROL), ("INVITE > caller", ALICE)] {
        let resume = world.expect_sent(summary);
        assert!(body(&resume).contains("a=sendrecv"), "{summary}");
        world.respond(&resume, 200, &sdp(port, 5, ""));
    }
    world.expect(["ACK > caller"]);
}

#[test]
fn a_direct_call_keeps_its_audio_if_a_transfer_finds_too_few_ports() {
    let (mut world, _) = call();
    let routing = routing_with(MediaMode::Direct);
    let mut trunks = routing.trunks().to_vec();
    trunks[2].policy.media =
        Arc::new(MediaPolicy { mode: MediaMode::Relay, ..MediaPolicy::default() });
    let carol = Route { prefix: "+2".into(), trunks: vec!["carrier-b".into()], ..Route::default() };
    world.engine.set_routing(Routing::new(trunks, vec![carol]).unwrap().into());
    world.engine.set_media(MediaRelay { keys: Arc::default(), ports: 20_000..=20_001 });
    order(&mut world, 1, transfer("+2555")).unwrap();
    world.expect([]);
    assert_eq!(progress(&world), ["started", "failed"]);
    assert!(world.record().connected_ends().is_some());
}

#[test]
fn a_transfer_keeps_the_hold() {
    let (mut world, _) = held();
    let carol = dial_carol(&mut world);
    let offer = carol_answers(&mut world, &carol);
    assert_eq!(body(&offer), carol_as_bob(3, INACTIVE));
    world.respond(&offer, 200, &sdp(ALICE, 3, INACTIVE));
    world.expect(["ACK > caller", "ACK > target1", "BYE > target0"]);
    order(&mut world, 2, Order::Resume).unwrap();
    let [alice] = world.expect(["INVITE > caller"]);
    assert_eq!(body(&alice), carol_as_bob(4, ""));
    world.respond(&alice, 200, &sdp(ALICE, 4, ""));
    assert_eq!(body(&world.expect_sent("INVITE > target1")), sdp(ALICE, 4, ""));
}

#[test]
fn a_transfer_without_a_route_or_within_a_limit_is_rejected_before_anything_rings() {
    let (mut world, _) = call();
    let outcome = order(&mut world, 1, transfer("+9"));
    assert_matches!(&outcome, Err(CallError::Unroutable(rejection)) if rejection.status == 404);
    let concurrent = vec![concurrent_limit(Dimension::Tenant, 0)];
    world.state.limits.set(&LimitConfig { concurrent, ..LimitConfig::default() }, START).unwrap();
    let outcome = order(&mut world, 2, transfer("+2555"));
    assert_matches!(outcome, Err(CallError::Limited { .. }));
    world.expect([]);
}

#[test]
fn a_busy_party_leaves_the_call_unchanged() {
    let (mut world, ok) = call();
    let carol = dial_carol(&mut world);
    world.respond(&carol, 486, "");
    world.expect(["ACK > target1"]);
    assert_eq!(progress(&world), ["started", "failed"]);
    assert_connected_to(world, &ok, "target0");
}

#[test]
fn a_rejected_offer_releases_only_the_new_party() {
    let (mut world, ok) = call();
    let carol = dial_carol(&mut world);
    let offer = carol_answers(&mut world, &carol);
    world.respond(&offer, 488, "");
    world.expect(["ACK > caller", "ACK > target1", "BYE > target1"]);
    assert_eq!(progress(&world), ["started", "failed"]);
    assert_connected_to(world, &ok, "target0");
}

#[test]
fn the_previous_sdp_is_restored_if_the_new_party_hangs_up_midway() {
    let (mut world, ok) = call();
    let carol = dial_carol(&mut world);
    let offer = carol_answers(&mut world, &carol);
    world.receive(target(1), request_from_callee("BYE", 1, &carol.message()));
    world.expect_sent("200 BYE > target1");
    world.respond(&offer, 200, &sdp(ALICE, 1, ""));
    let [_, restore] = world.expect(["ACK > caller", "INVITE > caller"]);
    assert_eq!(body(&restore), sdp(BOB, 3, ""));
    world.respond(&restore, 200, &sdp(ALICE, 1, ""));
    world.expect(["ACK > caller"]);
    assert_connected_to(world, &ok, "target0");
}

#[test]
fn one_party_is_dialed_at_a_time_and_a_hangup_cancels_it() {
    let (mut world, ok) = call();
    let carol = dial_carol(&mut world);
    world.respond(&carol, 180, "");
    assert_conflict(order(&mut world, 1, transfer("+2556")), "already dialing");
    world.receive(caller(), request_from_caller("BYE", 2, &ok, ""));
    world.expect(["200 BYE > caller", "BYE > target0", "CANCEL > target1"]);
}

#[test]
fn a_hangup_during_the_offer_releases_every_leg_and_acknowledges_every_2xx() {
    let (mut world, ok) = call();
    let carol = dial_carol(&mut world);
    let offer = carol_answers(&mut world, &carol);
    world.receive(caller(), request_from_caller("BYE", 2, &ok, ""));
    world.expect(["200 BYE > caller", "ACK > target1", "BYE > target1", "BYE > target0"]);
    world.respond(&offer, 200, &sdp(ALICE, 2, ""));
    world.expect(["ACK > caller"]);
}

/// Redirects the call to a script that keeps Alice alone for a minute, and then dials Carol.
fn redirect(world: &mut World) {
    let carol = DialVerb::to(Destination::Number("+2555".into()));
    let verbs = vec![Verb::Pause(Duration::from_secs(60)), Verb::Dial(carol)];
    let tenant = "acme".into();
    let instructions = Instructions::Verbs(verbs);
    order(world, 5, Order::Redirect { tenant, dialect: Dialect::Json, instructions }).unwrap();
    let sent = world.sent();
    assert!(sent.iter().any(|sent| sent.summary() == "BYE > target0"), "{sent:?}");
    for request in &sent {
        let is_invite = request.summary() == "INVITE > caller";
        world.respond(
            request,
            200,
            &if is_invite { sdp(ALICE, 2, INACTIVE) } else { String::new() },
        );
    }
    world.sent();
}

#[test]
fn a_party_that_is_alone_can_be_held_and_sent_digits_but_not_transferred() {
    let (mut world, _) = call();
    redirect(&mut world);
    assert_conflict(order(&mut world, 1, transfer("+2555")), "only one party");
    assert_conflict(order(&mut world, 2, digits("1")), "no party");
    order(&mut world, 3, Order::Digits { side: Side::Caller, digits: "1".into() }).unwrap();
    let info = world.expect_sent("INFO > caller");
    world.respond(&info, 200, "");
    order(&mut world, 4, Order::Hold).unwrap();
    for offer in world.sent() {
        world.respond(&offer, 200, &sdp(ALICE, 3, INACTIVE));
    }
    world.pass(60_000);
    let carol = world.expect_sent("INVITE > target1");
    assert!(body(&carol_answers(&mut world, &carol)).contains(INACTIVE));
}

#[test]
fn hanging_up_a_redirected_call_runs_no_further_verb() {
    let (mut world, _) = call();
    redirect(&mut world);
    world.input(Input::HangUp { call: world.call() });
    let [bye] = world.expect(["BYE > caller"]);
    world.respond(&bye, 200, "");
    world.pass(120_000);
    world.expect([]);
    assert_eq!(world.cdr().hangup_by, HangupBy::Admin);
}

#[test]
fn transferring_the_anchor_ends_the_script() {
    let mut world = World::new();
    configure(&mut world.engine, MediaMode::Direct);
    let dial = |number: &str| Verb::Dial(DialVerb::to(Destination::Number(number.into())));
    let anchor = place(&mut world, vec![dial("+2555"), dial("+2556")]);
    world.respond(&anchor, 200, &sdp(BOB, 1, ""));
    let carol = world.expect_sent("INVITE > target1");
    world.respond(&carol, 200, &sdp(CAROL, 1, ""));
    let offer = world.expect_sent("INVITE > target0");
    world.respond(&offer, 200, &sdp(BOB, 2, ""));
    world.sent();
    assert!(world.record().program.as_ref().unwrap().script.outlasts_party());

    order(&mut world, 1, transfer("+1556")).unwrap();
    let alice = world.expect_sent("INVITE > target0");
    world.respond(&alice, 200, &sdp(ALICE, 1, ""));
    let offer = world.expect_sent("INVITE > target1");
    world.respond(&offer, 200, &sdp(CAROL, 2, ""));
    world.expect_sent("BYE > target0");
    world.receive(target(1), request_from_callee("BYE", 1, &carol.message()));
    world.expect(["200 BYE > target1", "BYE > target0"]);
}

#[test]
fn an_api_call_that_is_hung_up_before_its_answer_is_canceled() {
    let mut world = World::new();
    configure(&mut world.engine, MediaMode::Direct);
    let invite = place(&mut world, Vec::new());
    world.respond(&invite, 180, "");
    world.input(Input::HangUp { call: world.call() });
    world.expect(["CANCEL > target0"]);
    world.respond(&invite, 487, "");
    let cdr = world.cdr();
    assert_eq!((cdr.disposition, cdr.hangup_by), (Disposition::Canceled, HangupBy::Admin));
}

/// Places a call to Bob by the API, and returns its INVITE.
fn place(world: &mut World, verbs: Vec<Verb>) -> Sent {
    let call = NewCall {
        tenant: "acme".into(),
        from: Destination::Number("+1000".into()),
        to: Destination::Number("+1555".into()),
        send_digits: String::new(),
        recording: None,
        instructions: Instructions::Verbs(verbs),
        dialect: Dialect::Json,
        callback: None,
        timeout: Duration::from_secs(10),
        max_duration: None,
        headers: Vec::new(),
        metadata: std::collections::BTreeMap::new(),
        key: RequestKey::new(&"acme".into(), None, [0; 16], b""),
    };
    world.engine.place(world.now, SLOT, switch(), &call).unwrap();
    world.pump();
    world.expect_sent("INVITE > target0")
}

/// Returns a world in which every second costs one cent.
fn with_credit(limit: i128) -> World {
    let mut world = World::new();
    world.engine.set_routing(priced(&routing_with(MediaMode::Direct), &["acme"]));
    world.state.set_credit_limit("acme", cents(limit));
    world.notify();
    world
}

fn call_bob(world: &mut World) -> Sent {
    world.receive(caller(), invite_to("1", "+1555", &sdp(ALICE, 1, "")));
    world.expect_sent("INVITE > target0")
}

/// Lets a party answer Alice, and returns the 200 to her.
fn connect(world: &mut World, invite: &Sent) -> Message {
    world.respond(invite, 200, &sdp(BOB, 1, ""));
    let ok = world.expect_sent("200 INVITE > caller").message();
    world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
    ok
}

/// Returns the billed seconds of the call's own CDR and of its parties, once all money is settled.
fn billed(world: &World) -> (u64, Vec<u64>) {
    let seconds = |is_own: bool| {
        let cdrs = world.state.cdrs.iter().filter(move |cdr| cdr.details.kind.is_none() == is_own);
        cdrs.map(|cdr| cdr.rating.billed_seconds.unwrap())
    };
    assert_eq!((world.state.account("acme").reserved, seconds(true).count()), (cents(0), 1));
    (seconds(true).sum(), seconds(false).collect())
}

#[test]
fn no_tenant_can_replace_the_caller_of_another() {
    let (mut world, _) = call();
    let to = Destination::Number("+1255".into());
    let foreign = Order::Transfer { tenant: "beta".into(), side: Side::Caller, to };
    assert_conflict(order(&mut world, 1, foreign), "another tenant");
    world.expect([]);
}

#[test]
fn a_callee_that_a_redirect_has_hung_up_costs_and_reserves_no_more() {
    let mut world = with_credit(20);
    let bob = call_bob(&mut world);
    let ok = connect(&mut world, &bob);
    world.pass(2_000);
    redirect(&mut world);
    world.pass(30_000);
    assert_eq!(world.state.account("acme").reserved, cents(2));
    world.receive(caller(), request_from_caller("BYE", 2, &ok, ""));
    assert_eq!((billed(&world), world.cdr().duration_ms), ((2, vec![]), 32_000));
}

#[test]
fn a_callee_that_a_redirect_has_canceled_costs_only_a_late_answer() {
    for (status, answer, seconds) in [(487, String::new(), 0), (200, sdp(BOB, 1, ""), 1)] {
        let mut world = with_credit(10_000);
        let bob = call_bob(&mut world);
        world.respond(&bob, 180, "");
        let carol = DialVerb::to(Destination::Number("+1255".into()));
        let tenant = "acme".into();
        let instructions = Instructions::Verbs(vec![Verb::Dial(carol)]);
        let redirect = Order::Redirect { tenant, dialect: Dialect::Json, instructions };
        order(&mut world, 1, redirect).unwrap();
        world.expect_sent("CANCEL > target0");
        world.respond(&bob, status, &answer);
        let carol = world.expect_sent("INVITE > target1");
        let ok = connect(&mut world, &carol);
        world.pass(5_000);
        world.receive(caller(), request_from_caller("BYE", 2, &ok, ""));
        assert_eq!(billed(&world), (seconds, vec![5]));
    }
}

#[test]
fn a_transfer_stops_billing_the_callee_that_it_replaces() {
    let mut world = with_costs();
    let bob = call_bob(&mut world);
    let ok = connect(&mut world, &bob);
    world.pass(2_000);
    order(&mut world, 1, transfer("+1255")).unwrap();
    let carol = world.expect_sent("INVITE > target1");
    let offer = carol_answers(&mut world, &carol);
    world.respond(&offer, 200, &sdp(ALICE, 2, ""));
    world.pass(5_000);
    world.receive(caller(), request_from_caller("BYE", 2, &ok, ""));
    assert_eq!(billed(&world), (2, vec![5]));
    assert_eq!(ledger(&world), [7, 7, 0].map(cents));
}

#[test]
fn a_late_answer_to_an_api_call_is_billed() {
    for is_hung_up in [true, false] {
        let mut world = with_credit(10_000);
        let bob = place(&mut world, Vec::new());
        world.respond(&bob, 180, "");
        match is_hung_up {
            true => world.input(Input::HangUp { call: world.call() }),
            false => world.pass(10_100),
        }
        world.respond(&bob, 200, &sdp(BOB, 1, ""));
        assert_eq!(billed(&world), (1, vec![]));
    }
}

#[test]
fn a_late_answer_of_a_dialed_party_is_billed() {
    let mut world = with_credit(10_000);
    let carol = DialVerb::to(Destination::Number("+1255".into()));
    let carol = DialVerb { timeout: Duration::from_secs(1), ..carol };
    let bob = place(&mut world, vec![Verb::Dial(carol)]);
    world.respond(&bob, 200, &sdp(BOB, 1, ""));
    let carol = world.expect_sent("INVITE > target1");
    world.respond(&carol, 180, "");
    world.pass(1_100);
    world.respond(&carol, 200, &sdp(CAROL, 1, ""));
    assert_eq!(billed(&world), (2, vec![1]));
}

#[test]
fn a_party_that_leaves_while_the_owner_is_stalled_does_not_overspend() {
    let mut world = with_credit(1);
    let bob = call_bob(&mut world);
    world.respond(&bob, 180, "");
    let dial = || Verb::Dial(DialVerb::to(Destination::Number("+1255".into())));
    let tenant = "acme".into();
    let instructions = Instructions::Verbs(vec![dial(), dial()]);
    order(&mut world, 1, Order::Redirect { tenant, dialect: Dialect::Json, instructions }).unwrap();
    world.respond(&bob, 487, "");
    let carol = world.expect_sent("INVITE > target1");
    connect(&mut world, &carol);
    world.skip(2_500);
    world.receive(target(1), request_from_callee("BYE", 1, &carol.message()));
    let account = world.state.account("acme");
    assert_eq!([account.charged, account.overrun], [1, 0].map(cents));
}

/// Like [`with_credit`], and the carriers charge one cent for every second too.
fn with_costs() -> World {
    let deck = |name: &str| super::rating::deck(name, "prefix,rate,increment\n1,0.60,1/1\n");
    let decks = ["carrier-a", "carrier-b"].into_iter().map(|name| (name.into(), deck(name)));
    let routing = routing_with(MediaMode::Direct).with_decks(decks.collect());
    let mut world = with_credit(10_000);
    world.engine.set_routing(priced(&routing, &["acme"]));
    world
}

/// Returns the sum of the costs, and what the tenant has been charged and has reserved.
fn ledger(world: &World) -> [holdline_model::Money; 3] {
    let account = world.state.account("acme");
    let cost = world.state.cdrs.iter().filter_map(|cdr| cdr.rating.cost).sum();
    [cost, account.charged, account.reserved]
}

#[test]
fn ten_parties_that_all_answer_are_all_paid_from_their_own_reservations() {
    let numbers = (0..10).map(|digit| Destination::Number(format!("+125{digit}")).into());
    let first = DialVerb::to(Destination::Number("+1250".into()));
    let mut world = with_costs();
    let bob = place(&mut world, vec![Verb::Dial(DialVerb { parties: numbers.collect(), ..first })]);
    world.respond(&bob, 200, &sdp(BOB, 1, ""));
    let mut invites = world.sent();
    invites.retain(|sent| sent.summary() == "INVITE > target1");
    assert_eq!(invites.len(), 10);
    for invite in &invites {
        world.respond(invite, 180, "");
    }
    world.respond(&invites[0], 200, &sdp(CAROL, 1, ""));
    assert_eq!(world.record().holds().len(), 9);
    // Each 2xx is retransmitted.
    for invite in invites.iter().chain(&invites) {
        world.respond(invite, 200, &sdp(CAROL, 1, ""));
    }
    world.input(Input::HangUp { call: world.call() });
    assert_eq!(ledger(&world), [11, 11, 0].map(cents));
}

/// Returns a world in which Alice's call has its CDR, but Bob has not responded to this INVITE.
fn canceled_in_silence() -> (World, Sent) {
    let mut world = with_costs();
    let bob = call_bob(&mut world);
    world.receive(caller(), cancel("1"));
    world.expect_sent("487 INVITE > caller");
    assert_eq!(ledger(&world), [0, 0, 1].map(cents));
    (world, bob)
}

#[test]
fn an_answer_after_the_cdr_is_committed_before_its_bye_and_billed_once() {
    let (mut world, bob) = canceled_in_silence();
    world.decide = Decide::Withhold;
    world.respond(&bob, 200, &sdp(BOB, 1, ""));
    world.expect([]);
    world.commit_held_unnotified();
    world.take_over();
    world.respond(&bob, 200, &sdp(BOB, 1, ""));
    world.expect_sent("BYE > target0");
    assert_eq!(ledger(&world), [1, 1, 0].map(cents));
    assert_eq!(billed(&world), (0, vec![1]));
}

#[test]
fn the_minimum_is_held_until_a_canceled_target_fails_or_the_tombstone_expires() {
    let (mut world, bob) = canceled_in_silence();
    world.take_over();
    assert_eq!(ledger(&world), [0, 0, 1].map(cents));
    world.respond(&bob, 487, "");
    assert_eq!(ledger(&world), [0, 0, 0].map(cents));

    let (mut world, _) = canceled_in_silence();
    let later = world.now.plus_ms(60_000);
    world.state.expire(later);
    assert_eq!(ledger(&world), [0, 0, 0].map(cents));
}

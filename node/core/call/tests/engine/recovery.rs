use holdline_model::{Epoch, Phase};
use holdline_sip::message::Message;

use super::driver::*;
use holdline_call::{DropReason, Event, GainedCall, Input};

#[test]
fn a_new_owner_retransmits_identical_bytes() {
    let mut world = World::new();
    world.receive(caller(), invite("1"));
    let invite = world.expect_sent("INVITE > target0");
    world.take_over();
    world.pass(5);
    assert_eq!(world.sent(), std::slice::from_ref(&invite));
    world.receive(target(0), response(&invite.message(), 183, SDP));
    let early = world.expect_sent("183 INVITE > caller");
    world.take_over();
    world.pass(5);
    assert_eq!(world.sent(), [early]);
    world.receive(target(0), response(&invite.message(), 200, SDP));
    let answered = world.sent();
    world.take_over();
    world.pass(5);
    let mut again = world.sent();
    again.sort_by_key(Sent::summary);
    assert_eq!(again, answered);
    let ok = answered[0].message();
    world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
    world.receive(caller(), request_from_caller("BYE", 2, &ok, ""));
    let bye = world.expect_sent("BYE > target0");
    world.take_over();
    world.pass(5);
    // The call moved during its setup, so its ACK is repeated too.
    assert_eq!(world.sent(), [answered[1].clone(), bye]);
}

#[test]
fn a_ringing_call_continues_after_takeover() {
    let mut world = World::new();
    let invite = world.ringing();
    world.take_over();
    world.pass(10_000);
    assert_eq!(world.summaries(), Vec::<String>::new(), "the callee already has the INVITE");
    world.receive(target(0), response(&invite, 200, SDP));
    assert_eq!(world.summaries(), ["200 INVITE > caller", "ACK > target0"]);
    assert!(world.events.iter().any(|e| matches!(e, Event::Recovered { resent: false, .. })));
}

#[test]
fn a_bye_does_not_overtake_the_paced_ack_of_a_new_owner() {
    let mut world = World::new();
    let (_, ok) = world.answered();
    world.take_over();
    world.receive(caller(), request_from_caller("BYE", 2, &ok, ""));
    let mut sent = world.summaries();
    sent.retain(|line| line.ends_with("target0"));
    assert_eq!(sent, ["ACK > target0", "BYE > target0"]);
}

#[test]
fn a_call_that_moved_during_setup_repeats_its_ack_while_the_callee_may_be_waiting() {
    for (duration_ms, is_repeated) in [(700, true), (32_000, false)] {
        let mut world = World::new();
        let invite = world.ringing();
        world.take_over();
        world.receive(target(0), response(&invite, 200, SDP));
        let [ok, lost_ack]: [Sent; 2] = world.sent().try_into().unwrap();
        world.receive(caller(), request_from_caller("ACK", 1, &ok.message(), ""));
        world.pass(duration_ms);
        world.receive(caller(), request_from_caller("BYE", 2, &ok.message(), ""));
        let sent = world.sent();
        assert_eq!(sent.contains(&lost_ack), is_repeated, "after {duration_ms} ms");
        assert_eq!(sent.last().unwrap().summary(), "BYE > target0");
    }
}

#[test]
fn a_call_that_moved_during_setup_still_repeats_its_ack_after_another_move() {
    for has_ended in [false, true] {
        let mut world = World::new();
        let invite = world.ringing();
        world.take_over();
        world.receive(target(0), response(&invite, 200, SDP));
        let [ok, lost_ack]: [Sent; 2] = world.sent().try_into().unwrap();
        world.receive(caller(), request_from_caller("ACK", 1, &ok.message(), ""));
        world.pass(2_000);
        assert_eq!(world.record().phase, Phase::Confirmed);
        let bye = request_from_caller("BYE", 2, &ok.message(), "");
        if has_ended {
            world.receive(caller(), bye);
            world.take_over();
        } else {
            world.take_over();
            world.receive(caller(), bye);
        }
        world.pass(5);
        let mut sent = world.sent();
        sent.retain(|sent| sent.to == target(0));
        let summaries: Vec<_> = sent.iter().map(Sent::summary).collect();
        assert_eq!(summaries, ["ACK > target0", "BYE > target0"], "ended: {has_ended}");
        assert_eq!(sent[0], lost_ack);
    }
}

#[test]
fn deadlines_survive_takeover() {
    let mut world = World::with(|options| {
        options.answer_timeout = std::time::Duration::from_secs(60);
        options.max_call_duration = Some(std::time::Duration::from_secs(100));
    });
    let invite = world.ringing();
    world.pass(30_000);
    world.take_over();
    world.pass(29_999);
    assert_eq!(world.summaries(), Vec::<String>::new());
    world.pass(1);
    assert_eq!(world.summaries(), ["CANCEL > target0"]);
    world.receive(target(0), response(&invite, 487, ""));

    let mut world = World::with(|options| {
        options.max_call_duration = Some(std::time::Duration::from_secs(100));
    });
    world.up();
    world.pass(99_000);
    world.take_over();
    world.pass(999);
    assert_eq!(world.summaries(), Vec::<String>::new());
    world.pass(1);
    assert_eq!(world.summaries(), ["BYE > target0", "BYE > caller"]);
}

#[test]
fn a_deadline_that_passed_during_an_outage_fires_immediately() {
    let mut world = World::with(|options| {
        options.max_call_duration = Some(std::time::Duration::from_secs(100));
    });
    world.up();
    world.now = world.now.plus_ms(500_000);
    world.take_over();
    assert_eq!(world.summaries(), ["BYE > target0", "BYE > caller"]);
}

#[test]
fn a_confirmed_call_sends_nothing_after_takeover_and_accepts_bye() {
    let mut world = World::new();
    let (invite, _) = world.up();
    world.take_over();
    world.pass(60_000);
    assert_eq!(world.summaries(), Vec::<String>::new());
    world.receive(target(0), request_from_callee("BYE", 1, &invite));
    assert_eq!(world.summaries(), ["200 BYE > target0", "BYE > caller"]);
}

#[test]
fn an_invite_retransmitted_after_takeover_does_not_start_a_new_call() {
    let mut world = World::new();
    world.up();
    world.take_over();
    world.receive(caller(), invite("1"));
    assert_eq!(world.summaries(), Vec::<String>::new());
    assert_eq!(world.state.calls.len(), 1);
}

#[test]
fn a_new_owner_retransmits_a_failure_response_until_acknowledged() {
    let mut world = World::new();
    let invite = world.inviting();
    world.receive(target(0), response(&invite, 486, ""));
    let busy = world.expect_sent("486 INVITE > caller");
    world.take_over();
    world.pass(600);
    assert_eq!(world.sent(), [busy.clone(), busy.clone()]);
    world.receive(caller(), request_from_caller("ACK", 1, &busy.message(), ""));
    world.pass(20_000);
    assert_eq!(world.summaries(), Vec::<String>::new());
}

#[test]
fn a_new_owner_retransmits_for_recent_tombstones_first_and_delays_older_ones() {
    let mut world = World::new();
    let busy = |world: &mut World, id: &str| {
        world.receive(caller(), invite(id));
        let invite = world.expect_sent("INVITE > target0").message();
        world.receive(target(0), response(&invite, 486, ""));
        let busy = world.expect_sent("486 INVITE > caller");
        world.summaries();
        busy
    };
    let older = busy(&mut world, "1");
    world.pass(300);
    let young = busy(&mut world, "2");
    world.take_over();
    world.pass(400);
    assert_eq!(world.sent(), std::slice::from_ref(&young), "{older:?} must not be sent yet");
    world.receive(caller(), request_from_caller("ACK", 1, &young.message(), ""));
    world.pass(1_500);
    assert_eq!(world.sent(), []);
    world.pass(200);
    assert_eq!(world.sent(), [older]);
}

#[test]
fn a_new_owner_sends_ack_and_bye_for_a_late_answer() {
    let mut world = World::new();
    let invite = world.ringing();
    world.receive(caller(), cancel("1"));
    world.receive(target(0), response(&invite, 200, SDP));
    world.take_over();
    world.pass(5);
    let lines = world.summaries();
    let place = |line: &str| lines.iter().position(|other| other == line).unwrap();
    assert!(place("ACK > target0") < place("BYE > target0"));
    assert!(lines.contains(&"487 INVITE > caller".to_owned()));
}

#[test]
fn a_new_owner_fails_a_call_that_has_no_route() {
    let mut world = World::new();
    world.decide = Decide::Withhold;
    world.receive(caller(), invite_to("1", "+7000", SDP));
    world.commit_held_unnotified();
    world.take_over();
    assert_eq!(world.summaries(), ["404 INVITE > caller"]);
}

#[test]
fn tombstones_respond_after_takeover_until_they_expire() {
    let mut world = World::new();
    let (_, ok) = world.up();
    world.receive(caller(), request_from_caller("BYE", 2, &ok, ""));
    let bye = world.expect_sent("BYE > target0").message();
    world.pass(10_000);
    world.take_over();
    world.receive(caller(), request_from_caller("BYE", 2, &ok, ""));
    assert_eq!(world.summaries(), ["200 BYE > caller"]);
    world.pass(5);
    world.receive(target(0), response(&bye, 200, ""));
    world.pass(21_995);
    assert_eq!((world.engine.tombstones(), world.engine.live_calls()), (0, 0));
    world.take_over();
    assert_eq!(world.engine.tombstones(), 0, "expired tombstones are not loaded");
}

#[test]
fn a_trunks_ping_gets_a_response_although_its_slot_was_just_lost() {
    let mut world = World::new();
    world.input(Input::Lost { slot: SLOT });
    world.receive(caller(), invite("1").replace("INVITE", "OPTIONS"));
    assert_eq!(world.summaries(), ["200 OPTIONS > caller"]);
}

#[test]
fn calls_of_a_lost_slot_are_dropped_without_sending_anything() {
    let mut world = World::new();
    let (_, ok) = world.answered();
    world.input(Input::Lost { slot: SLOT });
    world.pass(10_000);
    world.receive(caller(), request_from_caller("BYE", 2, &ok, ""));
    assert_eq!(world.summaries(), Vec::<String>::new());
    assert!(world.events.contains(&Event::Dropped { reason: DropReason::NotOwner }));
    assert_eq!(world.engine.next_timer(), None);
}

#[test]
fn a_decision_for_a_lost_call_is_dropped_as_stray() {
    let mut world = World::new();
    world.decide = Decide::Withhold;
    world.receive(caller(), invite("1"));
    world.input(Input::Lost { slot: SLOT });
    world.commit_held();
    assert_eq!(world.summaries(), Vec::<String>::new());
    assert!(world.events.contains(&Event::Dropped { reason: DropReason::StrayDecision }));
}

#[test]
fn gaining_a_slot_with_the_same_or_an_older_epoch_keeps_current_state() {
    let mut world = World::new();
    let invite = world.ringing();
    let calls: Vec<GainedCall> = world.state.calls.values().map(Into::into).collect();
    world.receive(target(0), response(&invite, 200, SDP));
    world.sent();
    let epoch = world.epoch;
    world.input(Input::Gained {
        slot: SLOT,
        epoch,
        reason: holdline_model::TransferReason::Failure,
        calls: calls.clone(),
    });
    let call = world.call();
    assert_eq!(world.engine.record(call).map(|record| record.phase), Some(Phase::Answered));
    world.input(Input::Gained {
        slot: SLOT,
        epoch: Epoch(0),
        reason: holdline_model::TransferReason::Failure,
        calls,
    });
    assert!(world.events.contains(&Event::Dropped { reason: DropReason::OldEpoch }));
    assert_eq!(world.engine.record(call).map(|record| record.phase), Some(Phase::Answered));
}

#[test]
fn gaining_a_slot_with_a_newer_epoch_replaces_current_state() {
    let mut world = World::new();
    world.inviting();
    world.decide = Decide::Withhold;
    world.receive(caller(), cancel("1"));
    let calls: Vec<GainedCall> = world.state.calls.values().map(Into::into).collect();
    let epoch = world.epoch.next();
    world.held.clear();
    world.input(Input::Gained {
        slot: SLOT,
        epoch,
        reason: holdline_model::TransferReason::Failure,
        calls,
    });
    world.receive(caller(), cancel("1"));
    assert_eq!(world.held.len(), 1);
    assert_eq!(world.held[0].epoch, epoch);
}

#[test]
fn retransmissions_after_takeover_are_rate_limited() {
    let mut world = World::new();
    for id in 0..50 {
        world.receive(caller(), invite(&id.to_string()));
    }
    world.take_over();
    assert_eq!(world.summaries(), Vec::<String>::new());
    world.pass(200);
    let soon = world.summaries().len();
    assert!((4..=6).contains(&soon), "expected 25 per second, got {soon} in 200 ms");
    // Wait long enough for every call to be sent and for the first ones to be retransmitted.
    world.pass(2_000);
    let branches: std::collections::BTreeSet<String> = world
        .sent()
        .iter()
        .map(Sent::message)
        .filter_map(|message: Message| message.top_via().branch.map(str::to_owned))
        .collect();
    assert_eq!(branches.len(), 50);
}

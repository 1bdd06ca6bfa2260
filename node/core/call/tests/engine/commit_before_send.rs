//! Commit before you speak, tested for each kind of message: nothing is sent while the proposal is
//! undecided, and if the node crashes after the commit, the new owner sends the message.

use holdline_model::{Disposition, Phase, Rejection, Reply};

use super::driver::*;
use holdline_call::{DropReason, Event, Input};

const SILENCE: Vec<String> = Vec::new();

/// Waits for the rate-limited retransmissions after a takeover and returns their summaries.
fn settle(world: &mut World) -> Vec<String> {
    world.pass(10);
    world.summaries()
}

#[test]
fn nothing_is_sent_for_an_invite_before_its_admission_commits() {
    let mut world = World::new();
    world.decide = Decide::Withhold;
    world.receive(caller(), invite("1"));
    world.receive(caller(), invite("1"));
    world.pass(5_000);
    assert_eq!(world.summaries(), SILENCE);
    assert_eq!(world.held.len(), 1, "retransmissions are absorbed");
    world.commit_held_unnotified();
    world.take_over();
    assert_eq!(settle(&mut world), ["INVITE > target0"]);
    world.receive(caller(), invite("1"));
    assert_eq!(
        world.summaries(),
        ["100 INVITE > caller"],
        "the caller gets a 100 when it retransmits"
    );
}

#[test]
fn no_target_is_invited_if_the_caller_times_out_before_the_admission_commits() {
    let mut world = World::new();
    world.decide = Decide::Withhold;
    world.receive(caller(), invite("1"));
    world.pass(32_000);
    world.decide = Decide::Commit;
    world.commit_held();
    assert_eq!(world.summaries(), ["487 INVITE > caller"]);
    assert_eq!(world.cdr().disposition, Disposition::Canceled);
}

#[test]
fn an_uncommitted_invite_is_a_new_call_for_the_new_owner() {
    let mut world = World::new();
    world.decide = Decide::Withhold;
    world.receive(caller(), invite("1"));
    world.take_over();
    world.receive(caller(), invite("1"));
    assert_eq!(world.summaries(), ["100 INVITE > caller", "INVITE > target0"]);
}

#[test]
fn a_new_owner_tries_the_next_target() {
    let mut world = World::new();
    world.receive(caller(), invite_to("1", "+49", SDP));
    let first = world.expect_sent("INVITE > target0").message();
    world.decide = Decide::Withhold;
    world.receive(target(0), response(&first, 503, ""));
    world.pass(400);
    assert_eq!(world.summaries(), SILENCE);
    world.commit_held_unnotified();
    world.take_over();
    assert_eq!(settle(&mut world), ["INVITE > target1"]);
    world.receive(target(0), response(&first, 503, ""));
    assert_eq!(
        world.summaries(),
        ["ACK > target0"],
        "the first target's retransmission is acknowledged"
    );
}

#[test]
fn a_new_owner_relays_early_media() {
    let mut world = World::new();
    let invite = world.inviting();
    world.decide = Decide::Withhold;
    world.receive(target(0), response(&invite, 183, SDP));
    world.pass(5_000);
    assert_eq!(world.summaries(), SILENCE);
    world.commit_held_unnotified();
    world.take_over();
    assert_eq!(settle(&mut world), ["183 INVITE > caller"]);
}

#[test]
fn a_new_owner_completes_a_cancel() {
    let mut world = World::new();
    world.ringing();
    world.decide = Decide::Withhold;
    world.receive(caller(), cancel("1"));
    world.receive(caller(), cancel("1"));
    world.pass(5_000);
    assert_eq!(world.summaries(), SILENCE);
    world.commit_held_unnotified();
    world.take_over();
    assert_eq!(settle(&mut world), ["CANCEL > target0"]);
    world.receive(caller(), cancel("1"));
    assert_eq!(world.summaries(), ["200 CANCEL > caller"]);
}

#[test]
fn a_new_owner_relays_the_answer() {
    let mut world = World::new();
    let invite = world.ringing();
    world.decide = Decide::Withhold;
    world.receive(target(0), response(&invite, 200, SDP));
    world.pass(5_000);
    assert_eq!(world.summaries(), SILENCE);
    world.commit_held_unnotified();
    world.take_over();
    assert_eq!(settle(&mut world), ["ACK > target0", "200 INVITE > caller"]);
}

#[test]
fn a_new_owner_relays_a_late_offer_ack_when_the_callee_retransmits() {
    let mut world = World::new();
    world.receive(caller(), invite_to("1", "+1555", ""));
    let invite = world.expect_sent("INVITE > target0").message();
    world.receive(target(0), response(&invite, 200, SDP));
    let ok = world.expect_sent("200 INVITE > caller").message();
    world.decide = Decide::Withhold;
    world.receive(caller(), request_from_caller("ACK", 1, &ok, "v=0 answer"));
    assert_eq!(world.summaries(), SILENCE);
    world.commit_held_unnotified();
    world.take_over();
    world.sent();
    world.receive(target(0), response(&invite, 200, SDP));
    assert_eq!(world.expect_sent("ACK > target0").message().body(), b"v=0 answer");
}

#[test]
fn a_new_owner_relays_a_failure() {
    let mut world = World::new();
    let invite = world.ringing();
    world.decide = Decide::Withhold;
    world.receive(target(0), response(&invite, 486, ""));
    world.pass(5_000);
    assert_eq!(world.summaries(), SILENCE);
    world.commit_held_unnotified();
    world.take_over();
    assert_eq!(settle(&mut world), ["486 INVITE > caller"]);
    world.receive(target(0), response(&invite, 486, ""));
    assert_eq!(world.summaries(), ["ACK > target0"]);
}

#[test]
fn a_new_owner_completes_a_bye() {
    let mut world = World::new();
    let (_, ok) = world.up();
    world.decide = Decide::Withhold;
    world.receive(caller(), request_from_caller("BYE", 2, &ok, ""));
    world.receive(caller(), request_from_caller("BYE", 2, &ok, ""));
    world.pass(5_000);
    assert_eq!(world.summaries(), SILENCE);
    world.commit_held_unnotified();
    world.take_over();
    assert_eq!(settle(&mut world), ["BYE > target0"]);
    world.receive(caller(), request_from_caller("BYE", 2, &ok, ""));
    assert_eq!(world.summaries(), ["200 BYE > caller"]);
    assert_eq!(world.state.cdrs.len(), 1);
}

#[test]
fn an_undecided_proposal_is_retried_unchanged() {
    let mut world = World::new();
    world.decide = Decide::Withhold;
    world.receive(caller(), invite("1"));
    let first = world.held[0].clone();
    world.leave_held_undecided();
    assert_eq!(world.summaries(), SILENCE);
    world.pass(99);
    assert!(world.held.is_empty());
    world.pass(1);
    assert_eq!(world.held, [first]);
    world.commit_held();
    assert_eq!(world.summaries(), ["100 INVITE > caller", "INVITE > target0"]);
}

#[test]
fn an_undecided_proposal_that_was_committed_takes_effect_once() {
    let mut world = World::new();
    let (_, ok) = world.up();
    world.decide = Decide::Withhold;
    world.receive(caller(), request_from_caller("BYE", 2, &ok, ""));
    let held = world.held.clone();
    world.commit_held_unnotified();
    world.held = held;
    world.leave_held_undecided();
    world.decide = Decide::Commit;
    world.pass(100);
    assert_eq!(world.summaries(), ["200 BYE > caller", "BYE > target0"]);
    assert_eq!(world.state.cdrs.len(), 1);
}

#[test]
fn a_deposed_owner_sends_nothing() {
    let mut world = World::new();
    let (_, ok) = world.up();
    world.decide = Decide::Withhold;
    world.receive(caller(), request_from_caller("BYE", 2, &ok, ""));
    let command = world.held.pop().unwrap();
    let outcome = Ok(Reply::Rejected(Rejection::StaleEpoch {
        slot: SLOT,
        proposed: command.epoch,
        current: command.epoch.next(),
        owner: holdline_model::NodeId(2),
    }));
    world.input(Input::Decided { call: command.call, step: command.step, outcome });
    world.pass(100_000);
    assert_eq!(world.summaries(), SILENCE);
    assert_eq!(world.engine.live_calls(), 0);
    assert!(world.events.contains(&Event::Dropped { reason: DropReason::Deposed }));
}

#[test]
fn without_a_lease_nothing_is_sent_proposed_or_accepted() {
    let mut world = World::new();
    let (_, ok) = world.answered();
    world.input(Input::Suspended(true));
    assert_eq!(world.engine.next_timer(), None);
    world.input(Input::Tick);
    world.pass(5_000);
    world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
    world.receive(caller(), invite("2"));
    assert_eq!(world.summaries(), SILENCE);
    assert!(world.held.is_empty());
    assert!(world.events.contains(&Event::Dropped { reason: DropReason::Suspended }));
    world.input(Input::Suspended(false));
    world.pass(0);
    assert_eq!(world.summaries(), ["200 INVITE > caller"], "overdue timers fire");
    world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
    assert_eq!(world.record().phase, Phase::Confirmed);
}

#[test]
fn an_answer_that_was_queued_during_a_lapse_precedes_the_timeout_of_its_target() {
    let mut world = World::new();
    world.receive(caller(), invite_to("1", "+49", SDP));
    let invite = world.expect_sent("INVITE > target0").message();
    world.input(Input::Suspended(true));
    world.skip(20_000);
    world.input(Input::Suspended(false));
    world.receive(target(0), response(&invite, 200, SDP));
    world.pass(0);
    assert_eq!(world.summaries(), ["200 INVITE > caller", "ACK > target0"]);
}

#[test]
fn a_bye_committed_without_a_lease_is_relayed_when_the_lease_returns() {
    let mut world = World::new();
    let (_, ok) = world.up();
    world.decide = Decide::Withhold;
    world.receive(caller(), request_from_caller("BYE", 2, &ok, ""));
    world.input(Input::Suspended(true));
    world.commit_held();
    assert_eq!(world.summaries(), SILENCE);
    world.decide = Decide::Commit;
    world.input(Input::Suspended(false));
    assert_eq!(world.summaries(), ["200 BYE > caller", "BYE > target0"]);
}

#[test]
fn a_decision_received_without_a_lease_is_applied_and_not_proposed_again() {
    let mut world = World::new();
    let invite = world.ringing();
    world.decide = Decide::Withhold;
    world.receive(target(0), response(&invite, 200, SDP));
    let proposed = world.proposed;
    world.input(Input::Suspended(true));
    world.decide = Decide::Commit;
    world.commit_held();
    world.pass(1_000);
    assert_eq!(world.summaries(), SILENCE);
    world.input(Input::Suspended(false));
    let sent = world.summaries();
    assert_eq!(sent.first().map(String::as_str), Some("200 INVITE > caller"), "{sent:?}");
    assert!(sent.contains(&"ACK > target0".to_owned()), "{sent:?}");
    assert_eq!(world.proposed, proposed, "no second proposal");
}

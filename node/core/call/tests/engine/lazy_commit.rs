//! Lazy commits: state that is safe to lose is committed later in a batch, or not at all.

use std::time::Duration;

use holdline_model::{LegId, Phase};

use super::driver::*;

const EVERY: u64 = 250;

fn world() -> World {
    World::with(|options| options.lazy_commit_interval = Duration::from_millis(EVERY))
}

#[test]
fn ringing_is_committed_after_one_to_two_intervals() {
    let mut world = world();
    world.ringing();
    world.pass(EVERY);
    assert!(world.record().early_of(0).is_none());
    world.pass(EVERY);
    assert_eq!(world.record().early_of(0).map(|early| early.status), Some(180));
}

#[test]
fn a_call_answered_immediately_needs_no_log_entry_for_ringing() {
    let mut world = world();
    world.up();
    assert_eq!(world.proposed, 2, "expected two proposals: admit, answer");
    assert_eq!(world.record().phase, Phase::Answered);
    world.pass(2 * EVERY);
    assert_eq!((world.proposed, world.record().phase), (3, Phase::Confirmed));
}

#[test]
fn a_call_ended_immediately_needs_no_log_entry_for_its_ack() {
    let mut world = world();
    let (_, ok) = world.up();
    world.receive(caller(), request_from_caller("BYE", 2, &ok, ""));
    assert_eq!(world.summaries(), ["200 BYE > caller", "BYE > target0"]);
    world.pass(4 * EVERY);
    assert_eq!(world.proposed, 3, "expected three proposals: admit, answer, end");
}

#[test]
fn an_acknowledged_200_is_not_retransmitted_while_its_lazy_commit_is_pending() {
    let mut world = world();
    let (_, ok) = world.up();
    world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
    world.receive(caller(), invite("1"));
    world.pass(2 * EVERY);
    assert_eq!(world.summaries(), Vec::<String>::new());
}

#[test]
fn a_new_owner_retransmits_the_200_if_the_ack_was_not_committed() {
    let mut world = world();
    let (_, ok) = world.up();
    world.take_over();
    world.pass(100);
    let repeated = world.summaries();
    assert!(repeated.iter().any(|sent| sent == "200 INVITE > caller"), "{repeated:?}");
    world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
    world.pass(2 * EVERY);
    assert_eq!(world.record().phase, Phase::Confirmed);
}

#[test]
fn a_session_update_preserves_a_pending_lazy_commit() {
    let mut world = world();
    let (_, ok) = world.up();
    world.pass(EVERY);
    world.receive(caller(), request_from_caller("UPDATE", 2, &ok, SDP));
    let passed = world.expect_sent("UPDATE > target0").message();
    world.receive(target(0), response(&passed, 200, SDP));
    world.expect_sent("200 UPDATE > caller");
    world.pass(EVERY);
    assert_eq!(world.record().phase, Phase::Confirmed, "the caller's ACK must still be committed");
}

#[test]
fn the_invite_and_reinvite_acks_are_committed_together() {
    let mut world = world();
    let (ok, passed) = reinviting(&mut world);
    world.receive(target(0), response(&passed, 200, SDP));
    world.receive(caller(), request_from_caller("ACK", 2, &ok, ""));
    world.sent();
    world.pass(2 * EVERY);
    let record = world.record();
    let reinvite = record.leg(LegId::Inbound).unwrap().reinvite();
    assert!(record.phase == Phase::Confirmed && reinvite.unwrap().acked, "{record:?}");
}

#[test]
fn a_new_owner_does_not_resend_a_committed_ack() {
    let mut world = world();
    let (ok, passed) = reinviting(&mut world);
    world.receive(target(0), response(&passed, 200, SDP));
    world.receive(caller(), request_from_caller("ACK", 2, &ok, ""));
    world.pass(EVERY);
    world.receive(caller(), request_from_caller("UPDATE", 3, &ok, SDP));
    let update = world.expect_sent("UPDATE > target0").message();
    world.receive(target(0), response(&update, 200, SDP));
    world.pass(EVERY);
    world.sent();
    world.take_over();
    world.pass(1_000);
    assert_eq!(world.summaries(), Vec::<String>::new());
}

#[test]
fn a_reinvite_response_is_not_retransmitted_after_its_sender_hangs_up() {
    let mut world = world();
    let (ok, passed) = reinviting(&mut world);
    world.receive(target(0), response(&passed, 200, SDP));
    world.take_over();
    world.pass(100);
    world.sent();
    world.receive(caller(), request_from_caller("BYE", 3, &ok, ""));
    // The first ACK is repeated, because the call was not yet confirmed in the log when it moved.
    assert_eq!(world.summaries(), ["200 BYE > caller", "ACK > target0", "BYE > target0"]);
    world.receive(target(0), response(&passed, 200, SDP));
    world.sent();
    world.pass(2_000);
    let sent = world.summaries();
    assert!(!sent.iter().any(|sent| sent.ends_with("INVITE > caller")), "{sent:?}");
}

#[test]
fn a_reinvite_implies_that_the_caller_received_the_initial_200() {
    let mut world = world();
    let (_, ok) = world.up();
    world.take_over();
    world.pass(100);
    assert!(world.summaries().contains(&"200 INVITE > caller".to_owned()));
    world.receive(caller(), request_from_caller("INVITE", 2, &ok, SDP));
    let passed = world.expect_sent("INVITE > target0").message();
    world.pass(1_000);
    let sent = world.summaries();
    assert!(!sent.contains(&"200 INVITE > caller".to_owned()), "{sent:?}");
    world.receive(target(0), response(&passed, 200, SDP));
    world.receive(caller(), request_from_caller("ACK", 2, &ok, ""));
    world.pass(2 * EVERY);
    assert_eq!(world.record().phase, Phase::Confirmed);
}

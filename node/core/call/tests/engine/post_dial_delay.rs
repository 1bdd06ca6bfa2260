//! Failover from a trunk that sends 100 Trying but does not ring.

use std::sync::Arc;
use std::time::Duration;

use holdline_call::Event;
use holdline_model::EndReason;
use holdline_routing::{InviteOutcome, Routing};

use super::driver::*;

/// Starts a call whose first trunk responds with 100.
fn trying(world: &mut World, number: &str) -> Sent {
    world.receive(caller(), invite_to("1", number, SDP));
    let first = world.expect_sent("INVITE > target0");
    world.respond(&first, 100, "");
    first
}

fn with_limit(seconds: u64) -> World {
    let mut world = World::new();
    let mut trunks = routing().trunks().to_vec();
    trunks[1].policy.progress_timeout = Some(Duration::from_secs(seconds));
    world.engine.set_routing(Arc::new(Routing::new(trunks, routes()).unwrap()));
    world
}

#[test]
fn a_slow_trunk_is_canceled_after_the_commit_and_reported() {
    let mut world = World::new();
    let first = trying(&mut world, "+49");
    world.pass(9_999);
    world.decide = Decide::Withhold;
    assert!(world.held.is_empty());
    world.pass(1);
    world.expect([]);
    world.decide = Decide::Commit;
    world.commit_held();
    let [cancel, second] = world.expect(["CANCEL > target0", "INVITE > target1"]);
    world.respond(&cancel, 200, "");
    world.respond(&first, 487, "");
    world.expect(["ACK > target0"]);
    world.respond(&second, 486, "");
    let attempts: Vec<_> = world
        .cdr()
        .attempts
        .iter()
        .map(|attempt| (attempt.over_ms, attempt.status, attempt.end_reason))
        .collect();
    assert_eq!(
        attempts,
        [
            (Some(10_000), None, Some(EndReason::NoRinging)),
            (Some(10_000), Some(486), Some(EndReason::Busy))
        ]
    );
    let is_slow = |event: &&Event| matches!(event, Event::Trunk(report) if report.result == InviteOutcome::Slow && &*report.trunk == "carrier-a");
    assert_eq!(world.events.iter().filter(is_slow).count(), 1);
}

#[test]
fn a_trunk_has_its_own_limit_which_repeated_100s_do_not_extend() {
    let mut world = with_limit(3);
    let first = trying(&mut world, "+49");
    world.pass(2_999);
    world.respond(&first, 100, "");
    world.expect([]);
    world.pass(1);
    world.expect(["CANCEL > target0", "INVITE > target1"]);
}

#[test]
fn there_is_no_limit_after_ringing_on_the_last_target_or_if_it_is_disabled() {
    for (seconds, number, status) in [(3, "+49", 183), (3, "+1", 100), (0, "+49", 100)] {
        let mut world = with_limit(seconds);
        let first = trying(&mut world, number);
        world.respond(&first, status, "");
        world.sent();
        world.pass(60_000);
        world.expect([]);
    }
}

#[test]
fn a_takeover_does_not_restart_the_limit() {
    let mut world = World::new();
    let first = trying(&mut world, "+49");
    world.pass(6_000);
    world.take_over();
    world.pass(100);
    world.respond(&first, 100, "");
    world.pass(3_899);
    assert!(!world.summaries().contains(&"INVITE > target1".to_owned()));
    world.pass(1);
    world.expect(["CANCEL > target0", "INVITE > target1"]);
}

#[test]
fn a_successor_lets_the_trunk_repeat_ringing_that_was_not_committed() {
    let mut world = World::new();
    let first = trying(&mut world, "+49");
    world.skip(11_000);
    world.take_over();
    world.pass(1_000);
    world.respond(&first, 180, "");
    world.pass(20_000);
    assert_eq!(world.record().attempt, 0);
}

#[test]
fn a_successor_sends_the_cancel_that_was_committed() {
    let mut world = World::new();
    trying(&mut world, "+49");
    world.decide = Decide::Withhold;
    world.pass(10_000);
    world.commit_held_unnotified();
    world.take_over();
    world.pass(100);
    let mut sent = world.summaries();
    sent.sort();
    assert_eq!(sent, ["CANCEL > target0", "INVITE > target1"]);
}

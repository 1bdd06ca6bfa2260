use std::num::NonZeroUsize;
use std::sync::Arc;

use super::driver::*;
use super::was_rejected;
use holdline_call::{CallCapacity, DropReason, Event, RejectReason};

#[test]
fn calls_over_the_limit_get_503_with_retry_after() {
    let mut world = World::with(|options| {
        options.max_calls = NonZeroUsize::new(2).unwrap();
    });
    for id in ["1", "2"] {
        world.receive(caller(), invite(id));
    }
    world.sent();
    world.receive(caller(), invite("3"));
    let answer = world.expect_sent("503 INVITE > caller").message();
    assert_eq!(values(&answer, "Retry-After"), ["5"]);
    assert!(was_rejected(&world.events, RejectReason::TooManyCalls));
    assert_eq!(world.engine.live_calls(), 2);
}

#[test]
fn the_engines_of_a_node_share_the_call_limit() {
    let capacity = Arc::new(CallCapacity::default());
    let [mut first, mut second] = [(); 2].map(|()| {
        let mut world = World::with(|options| options.max_calls = NonZeroUsize::MIN);
        extend(&mut world.engine, |engine| engine.with_shared_capacity(Arc::clone(&capacity)));
        world
    });
    let busy = first.inviting();
    second.receive(caller(), invite("2"));
    assert_eq!(second.summaries(), ["503 INVITE > caller"]);
    first.receive(target(0), response(&busy, 486, ""));
    second.receive(caller(), invite("3"));
    second.expect_sent("INVITE > target0");
}

#[test]
fn calls_get_503_while_the_tombstone_table_is_full() {
    let mut world = World::with(|options| {
        options.max_tombstones = NonZeroUsize::new(1).unwrap();
    });
    let busy = world.inviting();
    world.receive(target(0), response(&busy, 486, ""));
    world.sent();
    world.receive(caller(), invite("2"));
    assert_eq!(world.summaries(), ["503 INVITE > caller"]);
    world.pass(32_000);
    world.sent();
    world.receive(caller(), invite("3"));
    assert_eq!(world.summaries(), ["100 INVITE > caller", "INVITE > target0"]);
}

#[test]
fn a_full_queue_drops_messages_that_peers_retransmit() {
    let mut world = World::with(|options| {
        options.max_waiting = NonZeroUsize::new(1).unwrap();
    });
    let invite = world.ringing();
    world.decide = Decide::Withhold;
    world.receive(caller(), cancel("1"));
    world.receive(target(0), response(&invite, 200, SDP));
    world.receive(target(0), response_tagged(&invite, 200, SDP, "other"));
    assert!(world.events.contains(&Event::Dropped { reason: DropReason::QueueFull }));
    world.decide = Decide::Commit;
    world.commit_held();
    assert_eq!(world.cdr().cause.status, 487);
}

#[test]
fn forks_over_the_limit_are_ignored_unless_they_are_billed() {
    let mut world = World::with(|options| options.max_forks = 1);
    let (invite, _) = world.up();
    for fork in 0..holdline_model::limits::MAX_BILLED_ANSWERS {
        world.receive(target(0), response_tagged(&invite, 200, SDP, &format!("fork{fork}")));
        assert_eq!(world.summaries(), ["BYE > target0"]);
    }
    world.receive(target(0), response_tagged(&invite, 200, SDP, "further"));
    assert_eq!(world.summaries(), Vec::<String>::new());
    assert!(world.events.contains(&Event::Dropped { reason: DropReason::TooManyForks }));
}

//! Load shedding: new calls are rejected while the node is overloaded.

use std::num::NonZeroUsize;
use std::time::Duration;

use super::driver::*;
use super::was_rejected;
use holdline_call::RejectReason;

/// The number of rejections that the engine remembers.
const MAX_REJECTED: usize = 32_768;
const LATER: Duration = Duration::from_secs(7);

#[test]
fn a_new_call_gets_503_with_retry_after_and_creates_no_state() {
    let mut world = World::new();
    world.shed(caller(), invite("1"), LATER);
    let rejection = world.expect_sent("503 INVITE > caller").message();
    assert_eq!(values(&rejection, "Retry-After"), ["7"]);
    assert!(was_rejected(&world.events, RejectReason::Overload));
    assert_eq!(super::rejected_calls(&world.events), ["pbx overload 503"]);
    assert_eq!((world.proposed, world.engine.live_calls()), (0, 0));
}

#[test]
fn a_retransmitted_invite_gets_the_same_503_after_the_overload_ends() {
    let mut world = World::new();
    world.shed(caller(), invite("1"), LATER);
    let first = world.sent();
    assert!(!world.begins_call(caller(), invite("1")), "the INVITE was already rejected");
    world.receive(caller(), invite("1"));
    assert_eq!(world.sent(), first, "not admitted while its rejection may be in transit");
    world.receive(caller(), invite("2"));
    world.expect_sent("INVITE > target0");
    world.skip(33_000);
    assert!(
        world.begins_call(caller(), invite("1")),
        "the rejection expires once retransmissions have stopped"
    );
}

#[test]
fn a_retransmitted_invite_gets_the_same_503_whatever_caused_it() {
    let full = World::with(|options| options.max_calls = NonZeroUsize::MIN);
    let mut down = World::new();
    super::trunks::down_group(&mut down);
    for mut world in [full, down] {
        world.receive(caller(), invite_to("1", "+49", SDP));
        world.sent();
        world.receive(caller(), invite_to("2", "+49", SDP));
        let first = world.sent();
        assert_eq!(first.len(), 1);
        assert_eq!(first[0].message().status(), Some(503));
        world.shed(caller(), invite_to("2", "+49", SDP), Duration::from_secs(99));
        assert_eq!(world.sent(), first);
    }
}

#[test]
fn a_retransmitted_invite_of_a_known_call_is_not_shed() {
    let mut world = World::new();
    world.decide = Decide::Withhold;
    world.receive(caller(), invite("1"));
    assert!(!world.begins_call(caller(), invite("1")));
    world.shed(caller(), invite("1"), LATER);
    assert_eq!(world.summaries(), Vec::<String>::new(), "its admission is in flight");
}

#[test]
fn requests_for_existing_calls_are_never_shed() {
    let mut world = World::new();
    let (_, ok) = world.up();
    let bye = request_from_caller("BYE", 2, &ok, "");
    assert!(!world.begins_call(caller(), bye.clone()));
    world.shed(caller(), bye, LATER);
    assert!(world.summaries().contains(&"200 BYE > caller".to_owned()));
    let mut world = World::new();
    world.inviting();
    world.shed(caller(), cancel("1"), LATER);
    assert!(world.summaries().contains(&"200 CANCEL > caller".to_owned()));
}

#[test]
fn an_invite_from_an_unknown_source_does_not_count_as_a_new_call() {
    let world = World::new();
    let unknown = "203.0.113.9:5060".parse().unwrap();
    assert!(!world.begins_call(unknown, invite("1")), "it belongs to no trunk or user");
    let with = invite("1").replace("X-Custom: ", "Proxy-Authorization: Digest x=y\r\nX-Custom: ");
    assert!(!world.begins_call(unknown, with), "its credentials match no challenge");
}

#[test]
fn the_rejection_cache_is_bounded() {
    let mut world = World::new();
    for n in 0..MAX_REJECTED + 10 {
        world.shed(caller(), invite(&n.to_string()), LATER);
    }
    assert!(world.begins_call(caller(), invite("9")), "the ten oldest entries are evicted");
    assert!(!world.begins_call(caller(), invite("10")));
}

//! One INVITE that arrives at two addresses.

use std::time::Duration;

use holdline_call::Input;
use holdline_model::limit::{Dimension, LimitConfig};
use holdline_model::{Disposition, Flow};

use super::driver::*;
use super::limits::concurrent_limit;

/// Returns a copy of `invite("1")` in a new transaction.
fn copy() -> String {
    invite("1").replace("z9hG4bKcaller1", "z9hG4bKsecond")
}

/// Delivers an INVITE at the second address, and returns what is sent from there within 450 ms.
fn at_second(world: &mut World, invite: &str) -> Vec<String> {
    world.receive_over(Flow::udp(second_address(), caller()), invite.to_owned());
    world.pass(450);
    from_second(world)
}

fn from_second(world: &mut World) -> Vec<String> {
    let sent = world.sent();
    sent.iter().filter(|sent| sent.flow.local == second_address()).map(Sent::summary).collect()
}

const REJECTED: [&str; 1] = ["482 INVITE > caller"];
const ADMITTED: [&str; 2] = ["100 INVITE > caller", "INVITE > target0"];

#[test]
fn a_copy_of_a_ringing_call_gets_482_with_either_branch() {
    for text in [copy(), invite("1")] {
        let mut world = World::new();
        let outbound = world.ringing();
        assert_eq!(at_second(&mut world, &text), REJECTED);
        assert_eq!((world.state.calls.len(), world.state.cdrs.len()), (1, 0));
        assert_eq!(world.state.limits.calls_after(None).count(), 1);
        world.receive(target(0), response(&outbound, 200, SDP));
        assert_eq!(world.summaries(), ["200 INVITE > caller", "ACK > target0"]);
    }
}

#[test]
fn simultaneous_copies_create_one_call() {
    let mut world = World::new();
    world.decide = Decide::Withhold;
    world.receive(caller(), invite("1"));
    world.receive_over(Flow::udp(second_address(), caller()), copy());
    assert_eq!(world.held.len(), 2);
    world.decide = Decide::Commit;
    world.commit_held();
    world.pass(450);
    assert_eq!(world.summaries(), [ADMITTED.as_slice(), &REJECTED].concat());
}

#[test]
fn a_rejected_copy_stays_rejected_after_the_first_call_fails_and_a_takeover() {
    let mut world = World::new();
    let outbound = world.ringing();
    assert_eq!(at_second(&mut world, &copy()), REJECTED);
    world.receive(target(0), response(&outbound, 503, ""));
    let proposed = world.proposed;
    assert_eq!(at_second(&mut world, &copy()), REJECTED);
    assert_eq!(world.proposed, proposed, "a retransmission costs no commit");
    world.take_over();
    assert_eq!(at_second(&mut world, &copy()), REJECTED);
}

#[test]
fn a_retry_is_admitted_only_after_a_failure_that_causes_failover() {
    for (status, expected) in [(503, &ADMITTED[..]), (408, &ADMITTED), (486, &REJECTED)] {
        let mut world = World::new();
        let outbound = world.ringing();
        world.receive(target(0), response(&outbound, status, ""));
        assert_eq!(at_second(&mut world, &copy()), expected, "{status}");
    }
    let mut world = World::new();
    world.ringing();
    world.receive(caller(), cancel("1"));
    assert_eq!(at_second(&mut world, &copy()), REJECTED, "the caller has canceled");
}

#[test]
fn another_cseq_or_another_sender_is_another_call() {
    let mut world = World::new();
    world.ringing();
    assert_eq!(at_second(&mut world, &copy().replace("CSeq: 1", "CSeq: 2")), ADMITTED);
    let mut world = World::new();
    world.ringing();
    world.is_served = Some(false);
    world.receive_over(Flow::udp(second_address(), target(1)), copy());
    world.pass(450);
    assert_eq!(world.state.calls.len(), 2);
    assert!(world.state.calls.values().all(|call| call.cancel.is_none()));
}

#[test]
fn a_retry_replaces_an_unanswered_call_whose_address_is_not_served() {
    let mut world = World::new();
    let outbound = world.ringing();
    world.is_served = Some(false);
    world.receive_over(Flow::udp(second_address(), caller()), copy());
    assert_eq!(world.summaries(), ["CANCEL > target0"]);
    // The first callee answers too late.
    world.receive(target(0), response(&outbound, 200, SDP));
    assert!(world.summaries().contains(&"BYE > target0".to_owned()));
    world.pass(100);
    assert_eq!(from_second(&mut world), ADMITTED);
    let cdr = world.cdr();
    assert_eq!((cdr.disposition, cdr.duration_ms), (Disposition::Canceled, 0));
    assert_eq!(&*cdr.cause.text, "replaced by a retry at another address");
}

#[test]
fn an_answered_call_is_never_replaced() {
    let mut world = World::new();
    world.answered();
    world.is_served = Some(false);
    assert_eq!(at_second(&mut world, &copy()), REJECTED);
    assert!(world.state.cdrs.is_empty());
}

#[test]
fn a_copy_gets_no_response_until_the_first_call_has_a_live_owner() {
    for (is_served, expected) in [(true, &REJECTED[..]), (false, &ADMITTED)] {
        let mut world = World::new();
        world.ringing();
        world.is_served = None;
        assert_eq!(at_second(&mut world, &copy()), Vec::<String>::new());
        world.is_served = Some(is_served);
        world.pass(1_400);
        assert_eq!(from_second(&mut world), expected);
    }
}

/// What happens to the first attempt, and what the copy then gets.
type Case = (fn(&mut World), &'static [&'static str]);

/// Returns a world in which the tenant may have only one call.
fn with_one_line() -> World {
    let mut world = World::new();
    let concurrent = vec![concurrent_limit(Dimension::Tenant, 1)];
    let limits = LimitConfig { concurrent, ..LimitConfig::default() };
    world.state.limits.set(&limits, START).unwrap();
    world
}

/// Commits the admission of `invite("1")`, after which its owner dies without a response.
fn admit_and_die(world: &mut World) {
    world.decide = Decide::Withhold;
    world.receive(caller(), invite("1"));
    world.commit_held_unnotified();
    world.take_over();
}

#[test]
fn a_retry_replaces_a_call_whose_admission_was_too_slow_even_if_its_callee_answers_at_once() {
    let mut world = with_one_line();
    world.decide = Decide::Withhold;
    world.receive(caller(), invite("1"));
    let admission = world.held.clone();
    world.commit_held_unnotified();
    world.skip(2_000);
    world.receive_over(Flow::udp(second_address(), caller()), copy());
    world.commit_held();
    world.held = admission;
    world.commit_held();
    let outbound = world.expect_sent("INVITE > target0").message();
    world.receive(target(0), response(&outbound, 200, SDP));
    world.decide = Decide::Commit;
    world.commit_held();
    world.pass(450);
    assert_eq!(from_second(&mut world), ADMITTED);
    assert_eq!((world.cdr().disposition, world.cdr().duration_ms), (Disposition::Canceled, 0));
}

#[test]
fn a_successor_lets_a_retry_replace_a_call_unless_its_predecessor_must_have_responded() {
    let ring_and_die = |world: &mut World| {
        world.ringing();
        world.take_over();
    };
    let cases: [Case; 2] = [(admit_and_die, &ADMITTED), (ring_and_die, &REJECTED)];
    for (start, expected) in cases {
        let mut world = with_one_line();
        start(&mut world);
        world.pass(2_000);
        assert_eq!(at_second(&mut world, &copy()), expected);
    }
}

#[test]
fn a_retry_replaces_a_call_whose_100_may_have_been_lost() {
    let lapse = |world: &mut World| {
        world.input(Input::Suspended(true));
        world.input(Input::Suspended(false));
    };
    let retransmit = |world: &mut World| world.receive(caller(), invite("1"));
    let cases: [Case; 3] = [(|_| {}, &REJECTED), (lapse, &ADMITTED), (retransmit, &ADMITTED)];
    for (meanwhile, expected) in cases {
        let mut world = World::new();
        world.inviting();
        world.pass(1_500);
        meanwhile(&mut world);
        world.pass(500);
        assert_eq!(at_second(&mut world, &copy()), expected);
    }
}

#[test]
fn an_abandoned_invite_that_was_queued_does_not_replace_its_own_retry() {
    let mut world = World::new();
    world.skip(2_000);
    admit_and_die(&mut world);
    world.pass(1_000);
    world.receive_queued(Flow::udp(second_address(), caller()), copy(), START);
    world.pass(450);
    assert_eq!(from_second(&mut world), REJECTED);
}

#[test]
fn a_retry_waits_for_the_line_of_the_call_that_it_replaces_also_across_a_takeover() {
    let mut world = with_one_line();
    let outbound = world.ringing();
    world.is_served = Some(false);
    assert_eq!(at_second(&mut world, &copy()), Vec::<String>::new());
    world.take_over();
    assert_eq!(at_second(&mut world, &copy()), Vec::<String>::new());
    world.receive(target(0), response(&outbound, 487, ""));
    world.pass(100);
    assert_eq!(from_second(&mut world), ADMITTED);
    assert_eq!(world.cdr().disposition, Disposition::Canceled);
}

#[test]
fn a_replacement_completes_whichever_of_its_commits_the_owner_dies_at() {
    for (rounds, is_committed) in (0..7).flat_map(|rounds| [(rounds, false), (rounds, true)]) {
        let mut world = with_one_line();
        world.ringing();
        world.is_served = Some(false);
        world.decide = Decide::Withhold;
        world.receive_over(Flow::udp(second_address(), caller()), copy());
        for _ in 0..rounds {
            world.commit_held();
            world.pass(600);
        }
        if is_committed {
            world.commit_held_unnotified();
        }
        world.take_over();
        world.receive_over(Flow::udp(second_address(), caller()), copy());
        world.pass(10_000);
        let active = world.state.calls.values().filter(|call| call.end.is_none());
        let addresses: Vec<_> = active.map(|call| call.admission.flow.local).collect();
        assert_eq!(addresses, [second_address()], "{rounds} {is_committed}");
        assert_eq!((world.cdr().disposition, world.cdr().duration_ms), (Disposition::Canceled, 0));
    }
}

#[test]
fn an_attempt_that_its_caller_has_left_is_not_billed_if_a_long_lease_hid_the_fault() {
    for (lease_ms, billed_ms) in [(1_500, 500), (6_000, 0)] {
        let mut world = World::new();
        world.engine.set_lease(Duration::from_millis(lease_ms));
        let ours = world.inviting();
        world.receive(target(0), response(&ours, 100, ""));
        world.pass(6_000);
        world.input(Input::Suspended(true));
        world.input(Input::Suspended(false));
        world.receive(target(0), response(&ours, 200, SDP));
        let ok = world.expect_sent("200 INVITE > caller").message();
        world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
        world.pass(500);
        world.receive(caller(), request_from_caller("BYE", 2, &ok, ""));
        assert_eq!(world.cdr().duration_ms, billed_ms, "a lease of {lease_ms} ms");
    }
}

//! Mutation tests for the checkers. Each test injects a bug and asserts that the sweep reports the
//! expected violation.

use holdline_peer::Flavor;

use super::point::{Fault, InFlight, Mutant, Point};
use super::script::script;
use super::verdict::{Run, against, run};

/// Runs a script with a mutant at each of the given fault points and returns all violations.
fn violations(
    name: &str,
    mutant: Mutant,
    in_flight: InFlight,
    faults: impl Fn(&Run) -> Vec<Fault>,
) -> Vec<String> {
    let point = Point::new(script(name), Flavor::Rfc);
    let baseline = run(&point);
    assert_eq!(baseline.violations, Vec::<String>::new());
    let mut violations = Vec::new();
    for fault in faults(&baseline) {
        let faulted = Point { faults: vec![fault], mutant, in_flight, ..point.clone() };
        violations.extend(against(&run(&faulted), &baseline));
    }
    violations
}

fn after_each_send(baseline: &Run) -> Vec<Fault> {
    (1..=baseline.counts.sends).map(Fault::AfterSend).collect()
}

fn before_each_decision(baseline: &Run) -> Vec<Fault> {
    (1..=baseline.counts.decisions).map(Fault::BeforeDecision).collect()
}

fn at_each_input(baseline: &Run) -> Vec<Fault> {
    (1..=baseline.counts.inputs).map(Fault::Handover).collect()
}

#[track_caller]
fn assert_found(violations: &[String], what: &str) {
    let found = violations.iter().any(|violation| violation.contains(what));
    assert!(found, "{what:?} not found in {violations:#?}");
}

#[test]
fn sending_before_the_commit_is_detected_on_the_wire_and_by_the_peers() {
    let found = violations("caller_hangs_up", Mutant::SendsEarly, InFlight::Lost, after_each_send);
    assert_found(&found, "sent before committing the admission");
    assert_found(&found, "sent before committing the answer");
    assert_found(&found, "sent before committing the end of the call");
    assert_found(&found, "did not terminate");
    assert_found(&found, "ms billed instead of");
}

#[test]
fn dropped_tombstones_are_detected() {
    let found = violations(
        "caller_hangs_up",
        Mutant::DropsTombstones,
        InFlight::Lost,
        before_each_decision,
    );
    assert_found(&found, "481");
    assert_found(&found, "a peer is left connected");
}

#[test]
fn a_lost_cancel_that_the_new_owner_does_not_retransmit_is_detected() {
    let lost = |run: &Run| (1..=run.counts.sends).map(Fault::LostSend).collect();
    let found = violations("cancel", Mutant::DropsTombstones, InFlight::Lost, lost);
    assert_found(&found, "a callee is left ringing");
}

#[test]
fn lost_calls_are_detected() {
    let found =
        violations("callee_hangs_up", Mutant::ForgetsCalls, InFlight::Lost, before_each_decision);
    assert_found(&found, "481");
}

#[test]
fn a_changed_branch_after_takeover_is_detected() {
    let found = violations("no_answer", Mutant::NewBranches, InFlight::Lost, after_each_send);
    assert_found(&found, "SecondInvite");
    assert_found(&found, "INVITEs with two different branches");
}

#[test]
fn changed_bytes_after_takeover_are_detected() {
    let found = violations("no_answer", Mutant::NewBytes, InFlight::Lost, after_each_send);
    assert_found(&found, "retransmitted different bytes");
    assert_found(&found, "Altered(Request(Invite))");
}

/// For each kind of log entry that a message must wait for, a script detects sending that message
/// early.
#[test]
fn every_commit_dependency_is_checked() {
    for (name, entry) in [
        ("busy", "the admission"),
        ("failover_503", "the attempt"),
        ("failover_503", "the outcome of the failed attempt"),
        ("early_media", "the provisional response"),
        ("relayed_early_media", "the provisional response"),
        ("cancel", "the cancellation"),
        ("answered_at_once", "the answer"),
        ("late_offer", "the answer or the caller's ACK"),
        ("busy", "the failure or rejection"),
        ("callee_hangs_up", "the end of the call"),
        ("reinvite_by_caller", "the re-INVITE's final response"),
        ("reinvite_by_callee", "the re-INVITE's final response or ACK"),
        ("reinvite_late_offer", "the re-INVITE's final response or ACK"),
        ("reinvite_slow", "the pending re-INVITE"),
        ("update_both_ways", "the UPDATE"),
        ("reliable_early_media", "the provisional response"),
        ("reliable_early_media", "the PRACK"),
        ("alive", "the CSeq of the local request"),
        ("fork_all_fail", "the outcome of the failed attempt"),
        ("fork_first_answers", "the answer"),
        ("fork_early_media", "the provisional response"),
    ] {
        let mutant = Mutant::SendsEarly;
        let early = run(&Point { mutant, ..Point::new(script(name), Flavor::Rfc) });
        assert_found(&early.violations, &format!("sent before committing {entry}: "));
    }
}

#[test]
fn a_successor_that_rejects_a_forwarded_request_is_detected() {
    let found = violations("reinvite_by_caller", Mutant::Rejects, InFlight::Lost, after_each_send);
    assert_found(&found, "rejected a request that its predecessor forwarded");
}

#[test]
fn a_2xx_without_an_ack_is_detected() {
    let found = violations("reinvite_by_callee", Mutant::NoAcks, InFlight::Lost, after_each_send);
    assert_found(&found, "Caller 0: a 2xx got no ACK");
    assert_found(&found, "Callee 0: a 2xx got no ACK");
}

#[test]
fn a_missing_fence_is_detected() {
    let found = violations("caller_hangs_up", Mutant::NoFence, InFlight::Kept, at_each_input);
    assert!(!found.is_empty(), "a deposed owner changed the state undetected");
}

#[test]
fn a_duplicate_cdr_is_detected() {
    let found = violations("busy", Mutant::DuplicateCdr, InFlight::Lost, after_each_send);
    assert_found(&found, "2 CDRs instead of one");
}

#[test]
fn a_call_that_stays_at_a_lost_address_is_detected() {
    let name = "move_caller_hangs_up";
    let mutant = Mutant::KeepsAddress;
    let found = violations(name, mutant, InFlight::Lost, before_each_decision);
    assert_found(&found, "sent from 10.1.0.1:5060");
    assert_found(&found, "Callee 0 is left connected or ringing");
    assert_found(&found, "Callee 0 got the BYE of");
}

#[test]
fn a_move_without_an_ack_is_detected() {
    let found = violations("move_caller_hangs_up", Mutant::NoAcks, InFlight::Lost, after_each_send);
    assert_found(&found, "Caller 0: NoAck");
}

//! Checks that a node's lease expires before any leader declares it dead. The tests run the
//! decision functions on virtual time, with random delays, pauses and leader changes.

use std::time::{Duration, Instant};

use holdline_model::NodeId;
use holdline_storage::NumberFile;
use proptest::prelude::*;

use crate::clock::{self, ClockOffsets};
use crate::lease::{
    Contact, FailureDetector, Lease, LeaseTimes, Liveness, LivenessProbe, ProbeOutcome, grant,
    verdict,
};
use crate::max_lease::MaxLease;
use crate::options::RaftTuning;
use crate::store::PendingSyncs;
use crate::wire::{LeaseResponse, SelfReport};

const NODE: NodeId = NodeId(2);

/// A lease request. Times are in milliseconds.
#[derive(Clone, Copy, Debug)]
struct Request {
    /// The time since the previous request, including pauses of the node.
    gap: u64,
    /// The time until the leader handles it, including pauses of the leader.
    delay: u64,
    /// The age of the quorum acknowledgement when it is handled.
    acked_before: u64,
    /// Whether it is sent to the old leader even if there is a new one.
    to_old: bool,
}

fn request() -> impl Strategy<Value = Request> {
    let gap = prop_oneof![4 => 1_u64..80, 1 => 80_u64..900];
    let delay = prop_oneof![4 => 0_u64..20, 1 => 20_u64..700];
    let acked_before = prop_oneof![4 => 0_u64..60, 1 => 60_u64..260];
    (gap, delay, acked_before, any::<bool>())
        .prop_map(|(gap, delay, acked_before, to_old)| Request { gap, delay, acked_before, to_old })
}

/// A request as the leader handled it. `ends` is the expiry of the granted lease.
struct Handled {
    sent: u64,
    received: u64,
    by_old: bool,
    ends: Option<u64>,
}

/// Handles the requests. The old leader grants leases of `old_lease`, and the new one uses
/// [`tuning`].
fn handle(requests: &[Request], elected: u64, old_lease: u64, base: Instant) -> Vec<Handled> {
    let new = tuning();
    let lease = Duration::from_millis(old_lease);
    let old = RaftTuning { lease, ..tuning() };
    let at = |ms: u64| base + Duration::from_millis(ms);
    let mut sent = 1_000;
    let mut all = Vec::new();
    for request in requests {
        sent += request.gap;
        let received = sent + request.delay;
        let by_old = received < elected || request.to_old;
        let acked = received - request.acked_before;
        // A quorum can have acknowledged only what the old leader sent before the election, because
        // one of its nodes voted afterwards. The new leader has no quorum before it is elected.
        let acked = if by_old { Some(acked.min(elected - 1)) } else { Some(acked) };
        let acked = acked.filter(|acked| by_old || *acked >= elected).map(at);
        let tuning = if by_old { &old } else { &new };
        let response = grant(acked, at(received), tuning.election_max(), tuning.lease, true);
        let ends = match response {
            LeaseResponse::Granted { time, .. } => {
                Some(sent + u64::try_from(time.as_millis()).unwrap())
            }
            LeaseResponse::Rejected => None,
        };
        all.push(Handled { sent, received, by_old, ends });
    }
    all
}

/// Returns the timeouts for dedicated hardware, which leave the least slack.
fn tuning() -> RaftTuning {
    RaftTuning { lease: Duration::from_millis(300), ..RaftTuning::default() }
}

fn rules() -> LeaseTimes {
    LeaseTimes::of(&tuning())
}

/// Returns the extra wait of a leader that has recorded a lease duration of `old_lease`.
fn excess(old_lease: u64) -> u64 {
    let directory = tempfile::tempdir().unwrap();
    let now = clock::now();
    let max_lease =
        MaxLease::open(rules().lease, NumberFile::new(directory.path(), "LEASE"), now).unwrap();
    max_lease.record(Duration::from_millis(old_lease), now).unwrap();
    u64::try_from(max_lease.excess(now).as_millis()).unwrap()
}

/// Returns the worst case for safety: the probe failed at the earliest possible moment.
fn worst(rules: &LeaseTimes, last_request: Option<Instant>, since: Instant) -> Contact {
    let sent =
        last_request.map_or(since, |last_request| last_request.max(since)) + rules.suspect_after();
    Contact {
        last_request,
        probe: Some(LivenessProbe { sent, outcome: ProbeOutcome::Failed }),
        ..Contact::default()
    }
}

/// A leader that is elected at `elected` and measures silence from `since`.
struct Leader {
    rules: LeaseTimes,
    elected: u64,
    since: u64,
}

/// Returns when the leader first declares the node dead.
fn first_dead(handled: &[Handled], old: bool, leader: &Leader, base: Instant) -> Option<u64> {
    let at = |ms: u64| base + Duration::from_millis(ms);
    let Leader { rules, elected, since } = leader;
    let since = at(*since);
    (*elected..elected + 8_000).find(|now| {
        let last_request = handled
            .iter()
            .filter(|one| one.by_old == old && one.received >= *elected && one.received <= *now)
            .map(|one| at(one.received))
            .max();
        verdict(rules, since, &worst(rules, last_request, since), at(*now)) == Liveness::Dead
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]

    #[test]
    fn a_lease_expires_before_its_holder_is_declared_dead(
        requests in proptest::collection::vec(request(), 1..40),
        elected in 1_100_u64..4_000,
        old_lease in prop_oneof![Just(300_u64), 100_u64..1_500],
    ) {
        let base = clock::now();
        let handled = handle(&requests, elected, old_lease, base);
        let lease = Duration::from_millis(old_lease);
        let before = Leader { rules: LeaseTimes { lease, ..rules() }, elected: 1_000, since: 1_000 };
        let since = elected + excess(old_lease);
        let after = Leader { rules: rules(), elected, since };
        for (old, leader) in [(true, &before), (false, &after)] {
            let Some(dead) = first_dead(&handled, old, leader, base) else { continue };
            // The fence covers grants after the verdict (see the next test), but not the old
            // leader's grants after the election, because that leader has no fence.
            let counts = |one: &&Handled| one.received <= dead || (!old && one.by_old);
            let counted = handled.iter().filter(counts).filter(|one| old == one.by_old || !old);
            for one in counted {
                let lease = Lease::new(PendingSyncs::default(), Duration::MAX);
                let Some(ends) = one.ends else { continue };
                lease.extend(base + Duration::from_millis(ends), ClockOffsets::read());
                prop_assert!(
                    !lease.is_valid(base + Duration::from_millis(dead)),
                    "sent at {}, received at {}, ends at {ends}, dead at {dead}, elected at {elected}",
                    one.sent, one.received,
                );
            }
        }
    }

    #[test]
    fn a_fenced_node_gets_no_lease_before_it_has_applied_the_move(
        silent in 0_u64..1_000,
        applied in 0_u64..40,
    ) {
        let base = clock::now();
        let at = |ms: u64| base + Duration::from_millis(ms);
        let directory = tempfile::tempdir().unwrap();
        let kept = NumberFile::new(directory.path(), "LEASE");
        let failure_detector = FailureDetector::new(rules(), MaxLease::open(rules().lease, kept, base).unwrap(), base);
        failure_detector.lead(3, at(0), Some(10), [NODE].into_iter());
        prop_assert!(!failure_detector.on_lease_request(NODE, Some(9), SelfReport::default(), at(1)), "it has not applied the entries of earlier terms");
        prop_assert!(failure_detector.on_lease_request(NODE, Some(10), SelfReport::default(), at(2)));
        let probed_at = 2 + 150;
        prop_assert_eq!(failure_detector.nodes_to_probe(at(probed_at)), vec![NODE]);
        failure_detector.probed(NODE, at(probed_at), ProbeOutcome::Failed);
        let now = at(2 + silent);
        let fenced = failure_detector.fence(NODE, false, now).is_some();
        prop_assert_eq!(fenced, silent >= 350, "silent for {} ms", silent);
        if fenced {
            prop_assert!(!failure_detector.on_lease_request(NODE, Some(1_000), SelfReport::default(), now), "the fence is active");
            failure_detector.unfence(NODE, Some(20));
            prop_assert_eq!(failure_detector.on_lease_request(NODE, Some(applied), SelfReport::default(), now), applied >= 20);
        }
    }
}

#[test]
fn verdicts_follow_silence_and_probes() {
    let base = clock::now();
    let at = |ms: u64| base + Duration::from_millis(ms);
    let probe = |sent, outcome| Some(LivenessProbe { sent: at(sent), outcome });
    let classify = |probe, now| {
        let contact = Contact { last_request: Some(at(100)), probe, ..Contact::default() };
        verdict(&rules(), at(0), &contact, at(now))
    };
    assert_eq!(classify(None, 249), Liveness::Alive);
    assert_eq!(classify(None, 250), Liveness::Suspect);
    assert_eq!(classify(probe(250, ProbeOutcome::Failed), 449), Liveness::Suspect);
    assert_eq!(classify(probe(250, ProbeOutcome::Failed), 450), Liveness::Dead);
    // The leader itself was paused: there is no probe, or it predates the silence, or it is still
    // in flight.
    assert_eq!(classify(None, 1_900), Liveness::Suspect);
    assert_eq!(classify(probe(90, ProbeOutcome::Failed), 1_900), Liveness::Suspect);
    assert_eq!(classify(probe(1_890, ProbeOutcome::Waiting), 1_900), Liveness::Suspect);
    // The node responds to probes, but its lease requests do not arrive.
    assert_eq!(classify(probe(250, ProbeOutcome::Responded), 2_099), Liveness::Suspect);
    assert_eq!(classify(probe(250, ProbeOutcome::Responded), 2_100), Liveness::Dead);
}

/// Both followers may have concluded that there is an election, and kept their addresses.
#[test]
fn a_leader_that_a_quorum_could_not_reach_waits_a_whole_lease_again() {
    let base = clock::now();
    let at = |ms: u64| base + Duration::from_millis(ms);
    let directory = tempfile::tempdir().unwrap();
    let kept = NumberFile::new(directory.path(), "LEASE");
    let detector =
        FailureDetector::new(rules(), MaxLease::open(rules().lease, kept, base).unwrap(), base);
    let me = NodeId(NODE.0 + 1);
    let other = NodeId(NODE.0 + 2);
    detector.lead(3, at(0), None, [NODE, other].into_iter());
    detector.set_voters(&[me, NODE, other].into());
    detector.nodes_to_probe(at(150));
    detector.probed(NODE, at(150), ProbeOutcome::Failed);
    for ms in [1_000, 1_100, 1_200, 1_300] {
        detector.on_lease_request(other, None, SelfReport::default(), at(ms));
    }
    let classify = |ms| detector.contacts(at(ms)).nodes[&NODE].verdict;
    assert_eq!((classify(1_349), classify(1_350)), (Liveness::Suspect, Liveness::Dead));
}

#[test]
fn a_node_whose_probes_time_out_is_dead_while_the_next_one_is_in_flight() {
    let base = clock::now();
    let at = |ms: u64| base + Duration::from_millis(ms);
    let directory = tempfile::tempdir().unwrap();
    let kept = NumberFile::new(directory.path(), "LEASE");
    let detector =
        FailureDetector::new(rules(), MaxLease::open(rules().lease, kept, base).unwrap(), base);
    let classify = |ms| detector.contacts(at(ms)).nodes[&NODE].verdict;
    detector.lead(3, at(0), None, [NODE].into_iter());
    detector.nodes_to_probe(at(150));
    detector.probed(NODE, at(150), ProbeOutcome::Failed);
    assert_eq!(detector.nodes_to_probe(at(310)), [NODE]);
    assert_eq!((classify(349), classify(350)), (Liveness::Suspect, Liveness::Dead));
    // The failure is no evidence about a later silence.
    detector.probed(NODE, at(310), ProbeOutcome::Failed);
    detector.on_lease_request(NODE, None, SelfReport::default(), at(500));
    assert_eq!(detector.nodes_to_probe(at(2_000)), [NODE]);
    assert_eq!(classify(2_000), Liveness::Suspect);
}

#[test]
fn a_leader_does_not_count_its_own_stall_as_the_silence_of_a_node() {
    let base = clock::now();
    let at = |ms: u64| base + Duration::from_millis(ms);
    let directory = tempfile::tempdir().unwrap();
    let kept = NumberFile::new(directory.path(), "LEASE");
    let detector =
        FailureDetector::new(rules(), MaxLease::open(rules().lease, kept, base).unwrap(), base);
    let classify = |ms| detector.contacts(at(ms)).nodes[&NODE].verdict;
    detector.lead(3, at(0), None, [NODE].into_iter());
    detector.nodes_to_probe(at(150));
    detector.evidence().tick(at(175));
    // The probe times out because the leader does not run for a second.
    detector.probed(NODE, at(150), ProbeOutcome::Failed);
    assert_eq!(classify(1_200), Liveness::Suspect);
    for ms in [1_200, 1_300] {
        detector.evidence().tick(at(ms));
    }
    assert_eq!((classify(1_349), classify(1_350)), (Liveness::Suspect, Liveness::Dead));
}

#[test]
fn a_new_leader_waits_a_whole_lease() {
    let base = clock::now();
    let at = |ms: u64| base + Duration::from_millis(ms);
    let contact = worst(&rules(), None, at(1_000));
    assert_eq!(verdict(&rules(), at(1_000), &contact, at(1_349)), Liveness::Suspect);
    assert_eq!(verdict(&rules(), at(1_000), &contact, at(1_350)), Liveness::Dead);
}

/// `NODE` led until 1,000. The third voter received its heartbeats a little longer than the new leader.
#[test]
fn a_member_that_was_silent_before_the_election_is_dead_a_lease_after_its_last_support() {
    let base = clock::now();
    let at = |ms: u64| base + Duration::from_millis(ms);
    let directory = tempfile::tempdir().unwrap();
    let detector = |name| {
        let kept = NumberFile::new(directory.path(), name);
        FailureDetector::new(rules(), MaxLease::open(rules().lease, kept, base).unwrap(), base)
    };
    let me = NodeId(NODE.0 + 1);
    let other = NodeId(NODE.0 + 2);
    let leader = detector("LEADER");
    let voter = detector("VOTER");
    let elect = |term, ms| {
        leader.lead(term, at(ms), None, [NODE, other].into_iter());
        leader.set_voters(&[me, NODE, other].into());
    };
    let report = |from: &FailureDetector, term, sender, ms| {
        let unsupported = from.unsupported([NODE].into_iter(), me, at(ms));
        leader.on_unsupported(term, sender, &unsupported, at(ms));
    };
    let is_dead = |ms| leader.contacts(at(ms)).nodes[&NODE].verdict == Liveness::Dead;
    leader.on_leader_message(NODE, at(950));
    voter.on_leader_message(NODE, at(1_000));
    elect(3, 1_300);
    voter.on_leader_message(me, at(1_301));
    report(&leader, 3, me, 1_302);
    report(&voter, 2, other, 1_302);
    assert!(!is_dead(1_600), "only a minority has reported in this term");
    report(&voter, 3, other, 1_303);
    assert_eq!((is_dead(1_349), is_dead(1_350)), (false, true));

    // A response to its probe may have let it hold its addresses.
    voter.on_path_probe(NODE, at(1_100));
    report(&voter, 3, other, 1_304);
    assert_eq!((is_dead(1_449), is_dead(1_450)), (false, true));

    // The voters do not count the new leader's own earlier term.
    elect(4, 1_500);
    report(&leader, 4, me, 1_501);
    report(&voter, 4, other, 1_501);
    assert_eq!((is_dead(1_849), is_dead(1_850)), (false, true));
    leader.on_lease_request(NODE, None, SelfReport::default(), at(1_840));
    assert!(!is_dead(1_850));
}

/// The two other voters started at 0, and `NODE` is late.
#[test]
fn a_member_that_has_never_made_contact_gets_a_whole_lease_from_the_election() {
    let base = clock::now();
    let at = |ms: u64| base + Duration::from_millis(ms);
    let directory = tempfile::tempdir().unwrap();
    let detector = |name| {
        let kept = NumberFile::new(directory.path(), name);
        FailureDetector::new(rules(), MaxLease::open(rules().lease, kept, base).unwrap(), base)
    };
    let me = NodeId(NODE.0 + 1);
    let other = NodeId(NODE.0 + 2);
    let leader = detector("LEADER");
    let voter = detector("VOTER");
    leader.lead(1, at(1_000), None, [NODE, other].into_iter());
    leader.set_voters(&[me, NODE, other].into());
    voter.on_leader_message(me, at(1_001));
    for (reporter, id) in [(&leader, me), (&voter, other)] {
        let unsupported = reporter.unsupported([NODE].into_iter(), me, at(1_002));
        leader.on_unsupported(1, id, &unsupported, at(1_002));
    }
    let liveness = |ms| leader.contacts(at(ms)).nodes[&NODE].verdict;
    assert_eq!(liveness(1_002), Liveness::Alive);
    assert!(leader.nodes_to_probe(at(1_200)).contains(&NODE));
    leader.probed(NODE, at(1_200), ProbeOutcome::Failed);
    assert_eq!((liveness(1_349), liveness(1_350)), (Liveness::Suspect, Liveness::Dead));
}

//! Enumerates and runs the crash points of each script.

use holdline_peer::Flavor;
use rand::SeedableRng as _;
use rand_xoshiro::SplitMix64;

use super::node::Counts;
use super::point::{FLAVORS, Fault, InFlight, Point, REPLAY};
use super::random::below;
use super::script::{RELAYED, RELAYED_RELOCATIONS, RELOCATIONS, SCRIPTS, Script, script};
use super::verdict::{Run, against, run};
use super::world::START;

// Each list of scripts names its own test modules after its sweeps.
pub(crate) use self::{address_lost as relayed_address_lost, every_point as every_relayed_point};

/// Maximum number of failing points to print. One bug usually fails many.
const MAX_PRINTED: usize = 3;

const SAMPLE_SEED: u64 = 1;
/// The number of points of each script in the sample.
const SAMPLED_POINTS: usize = 5;

/// How long after the takeover the address of a silent node counts as lost.
const SILENT_MS: u64 = 3_700;

/// Replays the point in `HOLDLINE_CRASH_POINT` and prints its trace. If the variable is unset,
/// checks that replay is deterministic.
#[test]
fn replay() {
    if let Ok(text) = std::env::var(REPLAY) {
        let point = Point::parse(&text).unwrap_or_else(|| panic!("{REPLAY}={text}: no such point"));
        let faulted = run(&point);
        let baseline = run(&point.baseline());
        for traced in &faulted.trace {
            println!("{}", traced.line(START));
        }
        println!("{:?}", faulted.outcome);
        let violations = against(&faulted, &baseline);
        assert!(violations.is_empty(), "{}", violations.join("\n"));
        return;
    }
    let mut point = Point::new(script("early_media"), Flavor::Proxied);
    point.faults = vec![Fault::AfterSend(3), Fault::BeforeInput(2)];
    point.loss = 100;
    point.seed = 7;
    point.order = Some(1);
    let again = Point::parse(&point.text()).expect("a point's text form parses");
    let lines = |run: &Run| run.trace.iter().map(|traced| traced.line(START)).collect::<Vec<_>>();
    assert_eq!(lines(&run(&point)), lines(&run(&again)));
}

#[test]
fn the_owner_and_its_successor_have_idle_calls() {
    let point = Point::new(script("max_duration"), Flavor::Rfc);
    let baseline = run(&point);
    assert!(baseline.counts.idle_inputs > 0);
    let faults = (1..=baseline.counts.inputs).map(Fault::BeforeInput);
    let mut runs = faults.map(|fault| run(&Point { faults: vec![fault], ..point.clone() }));
    assert!(runs.any(|run| run.second_counts.idle_inputs > 0));
}

/// Runs a few points of every script, chosen by a fixed seed. `make verify` runs all of them.
#[test]
fn a_sample_of_the_points_of_every_script_changes_no_outcome() {
    let rng = &mut SplitMix64::seed_from_u64(SAMPLE_SEED);
    let mut found = SweepResults::default();
    for script in SCRIPTS.iter().chain(RELAYED.iter()) {
        let baseline = run(&Point::new(script, FLAVORS[below(rng, FLAVORS.len())]));
        let faults = single_faults(&baseline);
        for _ in 0..SAMPLED_POINTS {
            let (fault, in_flight) = faults[below(rng, faults.len())];
            let point = Point { faults: vec![fault], in_flight, ..baseline.point.clone() };
            found.compare(&run(&point), &baseline);
        }
    }
    for script in RELOCATIONS.iter().chain(RELAYED_RELOCATIONS.iter()) {
        let baseline = run(&Point::new(script, Flavor::Rfc));
        let faults: Vec<Fault> = crashes(&baseline).collect();
        for _ in 0..SAMPLED_POINTS {
            let faults = vec![faults[below(rng, faults.len())]];
            found.compare(&run(&Point { faults, ..baseline.point.clone() }), &baseline);
        }
    }
    found.report("sample");
}

/// Runs the script with every possible single fault.
pub(crate) fn every_point(script: &'static Script) {
    let mut found = SweepResults::default();
    for flavor in FLAVORS {
        for commit_ms in [3, 700] {
            let mut point = Point::new(script, flavor);
            point.commit_ms = commit_ms;
            let baseline = run(&point);
            found.compare(&baseline, &baseline);
            for (fault, in_flight) in single_faults(&baseline) {
                let faulted = Point { faults: vec![fault], in_flight, ..point.clone() };
                found.compare(&run(&faulted), &baseline);
            }
        }
    }
    found.report(script.name);
}

/// Returns every single fault that can occur in the baseline run.
fn single_faults(baseline: &Run) -> Vec<(Fault, InFlight)> {
    let counts = baseline.counts;
    let mut faults = Vec::new();
    for k in 1..=counts.inputs {
        faults.push((Fault::BeforeInput(k), InFlight::Lost));
        faults.push((Fault::BeforeInput(k), InFlight::Kept));
        faults.push((Fault::Handover(k), InFlight::Kept));
        faults.push((Fault::Suspended(k), InFlight::Kept));
        faults.push((Fault::CutOff(k), InFlight::Kept));
    }
    for k in 1..=counts.sends {
        faults.push((Fault::AfterSend(k), InFlight::Lost));
        faults.push((Fault::AfterSend(k), InFlight::Kept));
    }
    for k in 1..=counts.decisions {
        faults.push((Fault::BeforeDecision(k), InFlight::Lost));
        faults.push((Fault::UnknownCommitted(k), InFlight::Kept));
        faults.push((Fault::UnknownLost(k), InFlight::Kept));
    }
    faults
}

/// Crashes the owner and delays the takeover by 5 s, so that only the peers' retransmissions keep
/// the call alive. To a peer, a restart of the whole cluster looks the same.
pub(crate) fn slow_takeover(script: &'static Script) {
    let mut found = SweepResults::default();
    for flavor in FLAVORS {
        let point = Point { takeover_ms: 5_000, ..Point::new(script, flavor) };
        let baseline = run(&point);
        for fault in crashes(&baseline) {
            found.compare(&run(&Point { faults: vec![fault], ..point.clone() }), &baseline);
        }
    }
    found.report(script.name);
}

/// Returns every point at which the first owner can crash.
fn crashes(baseline: &Run) -> impl Iterator<Item = Fault> {
    crashes_within(baseline.counts)
}

fn crashes_within(counts: Counts) -> impl Iterator<Item = Fault> {
    let sends = (1..=counts.sends).map(Fault::AfterSend);
    let inputs = (1..=counts.inputs).map(Fault::BeforeInput);
    sends.chain(inputs).chain((1..=counts.decisions).map(Fault::BeforeDecision))
}

/// Crashes the owner, and delivers the peers' pending retransmissions to the successor in every
/// order. With fast commits each is committed before the next arrives, and with slow ones none is.
pub(crate) fn reordered(script: &'static Script) {
    let mut found = SweepResults::default();
    for (flavor, commit_ms) in [(Flavor::Rfc, 3), (Flavor::Proxied, 150)] {
        let point = Point { commit_ms, ..Point::new(script, flavor) };
        let baseline = run(&point);
        for fault in crashes(&baseline) {
            let at =
                |order| run(&Point { faults: vec![fault], order: Some(order), ..point.clone() });
            let first = at(0);
            found.compare(&first, &baseline);
            for order in 1..(1..=first.retransmissions).product() {
                found.compare(&at(order), &baseline);
            }
        }
    }
    found.report(script.name);
}

/// Crashes the first owner and then the second.
pub(crate) fn two_owners_die(script: &'static Script) {
    let mut found = SweepResults::default();
    for flavor in [Flavor::Rfc, Flavor::Sipp] {
        let point = Point::new(script, flavor);
        let baseline = run(&point);
        // After a rejection is sent, a second owner has nothing to do, so crash before the
        // decision.
        let firsts: Vec<Fault> = match script.limit.may_reject() {
            true => (1..=baseline.counts.decisions).map(Fault::BeforeDecision).collect(),
            false => (1..=baseline.counts.sends).map(Fault::AfterSend).collect(),
        };
        for first in firsts {
            let once = run(&Point { faults: vec![first], ..point.clone() });
            let counts = once.second_counts;
            let sends = (1..=counts.sends).map(Fault::AfterSend);
            let decisions = (1..=counts.decisions).map(Fault::BeforeDecision);
            let inputs = (1..=counts.inputs).step_by(2).map(Fault::BeforeInput);
            for second in sends.chain(decisions).chain(inputs) {
                let twice = Point { faults: vec![first, second], ..point.clone() };
                found.compare(&run(&twice), &baseline);
            }
        }
    }
    found.report(script.name);
}

/// Loses the owner's address at every point: by a crash, by a partition that heals, or by a drain. The
/// successor learns of the loss with its slots, 3.7 s later, or not at all if the partition heals first.
pub(crate) fn address_lost(script: &'static Script) {
    let mut found = SweepResults::default();
    let cases = [(Flavor::Rfc, 3, 0), (Flavor::Proxied, 150, 0), (Flavor::Rfc, 3, SILENT_MS)];
    for (flavor, commit_ms, silent_ms) in cases {
        let point = Point { commit_ms, silent_ms, ..Point::new(script, flavor) };
        let baseline = run(&point);
        found.compare(&baseline, &baseline);
        let inputs = 1..=baseline.counts.inputs;
        let others = inputs.flat_map(|k| [Fault::CutOff(k), Fault::Handover(k)]);
        for fault in crashes(&baseline).chain(others) {
            found.compare(&run(&Point { faults: vec![fault], ..point.clone() }), &baseline);
        }
    }
    found.report(script.name);
}

/// Loses the first owner's address after each commit, and then the second owner's at every point.
pub(crate) fn two_addresses_lost(script: &'static Script) {
    let mut found = SweepResults::default();
    let baseline = run(&Point::new(script, Flavor::Rfc));
    for k in 1..=baseline.counts.decisions {
        // Alternating covers both orders of events without doubling the runs.
        let silent_ms = if k % 2 == 0 { SILENT_MS } else { 0 };
        let point = Point { silent_ms, ..baseline.point.clone() };
        let first = Fault::BeforeDecision(k);
        let counts = run(&Point { faults: vec![first], ..point }).second_counts;
        for second in crashes_within(counts) {
            found.compare(&run(&Point { faults: vec![first, second], ..point.clone() }), &baseline);
        }
    }
    found.report(script.name);
}

/// Drains the first owner at every input after the admission, and then crashes its successor at every
/// step of the move.
pub(crate) fn drained(script: &'static Script) {
    let mut found = SweepResults::default();
    let point = Point::new(script, Flavor::Rfc);
    let baseline = run(&point);
    for first in (2..=baseline.counts.inputs).map(Fault::Handover) {
        let once = run(&Point { faults: vec![first], ..point.clone() });
        found.compare(&once, &baseline);
        for second in crashes_within(once.second_counts) {
            found.compare(&run(&Point { faults: vec![first, second], ..point.clone() }), &baseline);
        }
    }
    found.report(script.name);
}

/// Runs the script with 10% loss, 5% duplication and reordering, with and without a crash. Also
/// drops each of the owner's datagrams once and crashes the owner before it retransmits.
pub(crate) fn lost_datagrams(script: &'static Script) {
    let mut found = SweepResults::default();
    for flavor in FLAVORS {
        let point = Point::new(script, flavor);
        let baseline = run(&point);
        for k in 1..=baseline.counts.sends {
            let run = run(&Point { faults: vec![Fault::LostSend(k)], ..point.clone() });
            found.note(&run, &run.violations);
        }
        for seed in 1..=12 {
            let k = usize::try_from(seed).expect("small");
            let lossy = Point { loss: 100, seed, ..point.clone() };
            let faults = [
                vec![],
                vec![Fault::AfterSend(k % baseline.counts.sends + 1)],
                vec![Fault::BeforeInput(k % baseline.counts.inputs + 1)],
            ];
            for faults in faults {
                found.compare(&run(&Point { faults, ..lossy.clone() }), &baseline);
            }
        }
    }
    found.report(script.name);
}

/// The accumulated results of a sweep.
#[derive(Debug, Default)]
pub(crate) struct SweepResults {
    runs: usize,
    faulted: usize,
    failing: Vec<String>,
}

impl SweepResults {
    fn compare(&mut self, run: &Run, baseline: &Run) {
        self.note(run, &against(run, baseline));
    }

    /// Records a run and its violations.
    pub(crate) fn note(&mut self, run: &Run, violations: &[String]) {
        self.runs += 1;
        self.faulted += usize::from(run.takeovers > 0);
        if !violations.is_empty() {
            let violations = violations.join("\n    ");
            self.failing.push(format!("{}\n    {violations}", run.point.replay()));
        }
    }

    /// Prints the run counts and fails if any run had a violation.
    pub(crate) fn report(&self, name: &str) {
        println!("{name}: {} runs, {} with a takeover", self.runs, self.faulted);
        assert!(self.faulted > 0, "no run had a takeover, so the sweep tested nothing");
        let printed: Vec<&str> =
            self.failing.iter().take(MAX_PRINTED).map(String::as_str).collect();
        assert!(
            self.failing.is_empty(),
            "{} of {} points failed, for example:\n{}",
            self.failing.len(),
            self.runs,
            printed.join("\n")
        );
    }
}

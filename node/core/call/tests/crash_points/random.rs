//! Random points that combine several faults with packet loss, slow commits and slow takeovers. The
//! result cannot be predicted, but it must be consistent: one CDR that agrees with both peers, no
//! peer left connected, and nothing sent before its commit.

use rand::{RngExt as _, SeedableRng as _};
use rand_xoshiro::SplitMix64;

use super::point::{FLAVORS, Fault, InFlight, Point};
use super::script::SCRIPTS;
use super::sweep::SweepResults;
use super::verdict::run;

/// The environment variable that overrides [`SEEDS`] for a soak test.
const MORE: &str = "HOLDLINE_CRASH_SEEDS";
const SEEDS: u64 = 3_000;

#[test]
fn random_faults_give_a_consistent_result() {
    let seeds =
        std::env::var(MORE).map_or(SEEDS, |text| text.parse().expect("the seed count is a number"));
    let mut found = SweepResults::default();
    for seed in 1..=seeds {
        let point = point(seed);
        let run = run(&point);
        found.note(&run, &run.violations);
    }
    found.report("random points");
}

/// The first owner receives the ACK for a 491 and relays the other side's re-INVITE. The second
/// owner has no record of either, and the retransmitted ACKs are lost at first.
#[test]
fn a_successor_does_not_reject_a_reinvite_that_its_predecessor_relayed() {
    let mut found = SweepResults::default();
    for seed in 1..=300 {
        let point = format!("race_reinvite_glare,Sipp,Handover:14,Kept,150,300,0,60,{seed},None");
        let run = run(&Point::parse(&point).expect("a valid point"));
        found.note(&run, &run.violations);
    }
    found.report("loss patterns");
}

/// Generates the point for `seed`.
fn point(seed: u64) -> Point {
    let rng = &mut SplitMix64::seed_from_u64(seed);
    let script = &SCRIPTS[below(rng, SCRIPTS.len())];
    let mut point = Point::new(script, FLAVORS[below(rng, FLAVORS.len())]);
    point.faults = (0..below(rng, 3)).map(|_| fault(rng)).collect();
    point.in_flight = if below(rng, 2) == 0 { InFlight::Kept } else { InFlight::Lost };
    point.commit_ms = [1, 3, 20, 150, 700][below(rng, 5)];
    point.takeover_ms = [300, 600, 1_500][below(rng, 3)];
    point.loss = [0, 20, 60][below(rng, 3)];
    point.seed = seed;
    point.order = (below(rng, 3) == 0).then(|| below(rng, 24));
    point
}

fn fault(rng: &mut SplitMix64) -> Fault {
    let k = below(rng, 14) + 1;
    match below(rng, 8) {
        0 => Fault::BeforeInput(k),
        1 => Fault::BeforeDecision(below(rng, 5) + 1),
        2 => Fault::AfterSend(k),
        3 => Fault::Handover(k),
        4 => Fault::Suspended(k),
        5 => Fault::CutOff(k),
        6 => Fault::UnknownCommitted(below(rng, 5) + 1),
        _ => Fault::UnknownLost(below(rng, 5) + 1),
    }
}

/// Returns a number below `limit`. Unlike `random_range`, this mapping does not depend on the
/// version of `rand`, so a seed always selects the same point.
pub(crate) fn below(rng: &mut SplitMix64, limit: usize) -> usize {
    usize::try_from(rng.random::<u64>() >> 33).expect("31 bits fit") % limit
}

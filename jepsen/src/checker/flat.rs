//! Checks that no resource keeps growing during a soak.
//!
//! The first third of a node's samples is its warm-up. A resource is flat if its median over the last
//! third is close to that over the second. A restart hides a leak, so a process is examined only if
//! it ran throughout. Snapshots outlive their process, and are examined on every node.

use std::collections::BTreeMap;

use super::{CheckResult, Checker, Finding, Verdict};
use crate::fact::Usage;
use crate::history::History;

/// The checker of a whole soak. The others examine each of its rounds.
pub const CHECKER: Checker = Checker {
    name: "flat",
    about: "memory, descriptors, threads and snapshot size do not grow after the warm-up",
    check,
};

/// The fewest samples in a third.
const MIN_THIRD: usize = 3;
/// The growth that counts as flat.
const TOLERANCE_PERCENT: u64 = 5;

struct Resource {
    unit: &'static str,
    of: fn(&Usage) -> u64,
    /// A growth that is tolerated however small the resource is.
    noise: u64,
    outlives_process: bool,
}

const RESOURCES: [Resource; 4] = [
    Resource {
        unit: "KiB of memory",
        of: |usage| usage.rss_kib,
        noise: 4_096,
        outlives_process: false,
    },
    Resource { unit: "descriptors", of: |usage| usage.fds, noise: 8, outlives_process: false },
    Resource { unit: "threads", of: |usage| usage.threads, noise: 8, outlives_process: false },
    Resource {
        unit: "KiB of snapshot",
        of: |usage| usage.snapshot_kib,
        noise: 1_024,
        outlives_process: true,
    },
];

fn check(history: &History) -> CheckResult {
    let mut nodes = BTreeMap::<u64, Vec<Usage>>::new();
    for (_, usage) in history.facts::<Usage>("usage") {
        nodes.entry(usage.node).or_default().push(usage);
    }
    let unknown = |why: &str| CheckResult {
        verdict: Verdict::Unknown,
        ..CheckResult::idle(CHECKER.name, why)
    };
    let fewest = nodes.values().map(Vec::len).min().unwrap_or(0);
    let third = fewest / 3;
    if third < MIN_THIRD {
        return unknown(&format!(
            "{fewest} samples are too few: run at least {} rounds",
            3 * MIN_THIRD
        ));
    }
    let ran_throughout =
        |samples: &[Usage]| samples.iter().all(|usage| usage.pid == samples[0].pid);
    if !nodes.values().any(|samples| ran_throughout(samples)) {
        return unknown("every node was restarted, which would hide a leak");
    }
    let mut levels = Vec::new();
    let mut findings = Vec::new();
    for (node, samples) in &nodes {
        let examined = |resource: &&Resource| resource.outlives_process || ran_throughout(samples);
        for Resource { unit, of, noise, .. } in RESOURCES.iter().filter(examined) {
            let [early, late] = [third, 0].map(|skipped| {
                let mut values: Vec<u64> =
                    samples.iter().rev().skip(skipped).take(third).map(of).collect();
                values.sort_unstable();
                values[third / 2]
            });
            if early == 0 || late == 0 {
                return unknown(&format!("the samples of node {node} have 0 {unit}"));
            }
            let level = format!("node {node}: {early} → {late} {unit}");
            if late > early + (early * TOLERANCE_PERCENT / 100).max(*noise) {
                findings.push(Finding::new(level.clone(), &[]));
            }
            levels.push(level);
        }
    }
    CheckResult::of(CHECKER.name, levels.join("; "), findings)
}

#[cfg(test)]
mod tests {
    use super::super::builder::HistoryBuilder;
    use super::*;

    /// Checks two nodes. Node 2 is restarted in every round, and `change` alters any sample.
    fn verdict(rounds: u64, change: impl Fn(u64, &mut Usage)) -> Verdict {
        let mut history = HistoryBuilder::default();
        for round in 0..rounds {
            for (node, pid) in [(1, 100), (2, 200 + round as u32)] {
                let rss_kib = 200_000 + round % 3 * 2_000;
                let mut usage =
                    Usage { node, pid, rss_kib, fds: 90, threads: 30, snapshot_kib: 9_000 };
                change(round, &mut usage);
                history = history.fact("usage", &usage);
            }
        }
        check(&history.done()).verdict
    }

    #[test]
    fn a_warm_up_and_a_spike_are_flat() {
        assert_eq!(
            verdict(30, |round, usage| usage.rss_kib += round.min(10) * 20_000),
            Verdict::Valid
        );
        assert_eq!(
            verdict(30, |round, usage| usage.fds += u64::from(round == 28) * 500),
            Verdict::Valid
        );
    }

    #[test]
    fn detects_a_slow_leak_of_each_resource() {
        let leaks: [fn(u64, &mut Usage); 4] = [
            |round, usage| usage.rss_kib += round * 2_000,
            |round, usage| usage.fds += round,
            |round, usage| usage.threads += round,
            |round, usage| usage.snapshot_kib += u64::from(usage.node == 2) * round * 200,
        ];
        assert_eq!(leaks.map(|leak| verdict(30, leak)), [Verdict::Invalid; 4]);
    }

    #[test]
    fn does_not_pass_without_evidence() {
        assert_eq!(
            [0, 8, 9].map(|rounds| verdict(rounds, |_, _| ())),
            [Verdict::Unknown, Verdict::Unknown, Verdict::Valid]
        );
        assert_eq!(
            verdict(30, |round, usage| usage.pid += u32::from(round > 20)),
            Verdict::Unknown
        );
        assert_eq!(verdict(30, |_, usage| usage.snapshot_kib = 0), Verdict::Unknown);
    }
}

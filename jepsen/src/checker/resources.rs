//! Checks for memory and file descriptor leaks by comparing usage before and after the faults.

use super::{CheckResult, Checker, Finding};
use crate::fact::Resources;
use crate::history::History;

/// Allowed memory growth, for the Raft log and its cache.
const RSS_SLACK_KIB: u64 = 128 * 1024;
/// Allowed growth in descriptors, for log files and open admin API connections.
const FD_SLACK: u64 = 40;

pub(super) const CHECKER: Checker = Checker {
    name: "resources",
    about: "memory grows by at most 128 MiB and open file descriptors by at most 40",
    check,
};

fn check(history: &History) -> CheckResult {
    let all: Vec<_> = history.facts::<Resources>("resources").collect();
    let mut findings = Vec::new();
    let mut compared = 0;
    for (before_op, before) in all.iter().filter(|(_, sample)| sample.when == "before") {
        let after =
            all.iter().find(|(_, sample)| sample.when == "after" && sample.node == before.node);
        let Some((after_op, after)) = after else { continue };
        compared += 1;
        for (detail, was, is, slack) in [
            ("KiB of memory", before.rss_kib, after.rss_kib, RSS_SLACK_KIB),
            ("file descriptors", before.fds, after.fds, FD_SLACK),
        ] {
            if is > was + slack {
                let detail = format!("node {}: {was} {detail} before, {is} after", before.node);
                findings.push(Finding::new(detail, &[before_op, after_op]));
            }
        }
    }
    if compared == 0 {
        return CheckResult::idle(CHECKER.name, "no samples from before and after");
    }
    let worst = |of: fn(&Resources) -> u64, when: &str| {
        all.iter()
            .filter(|(_, sample)| sample.when == when)
            .map(|(_, sample)| of(sample))
            .max()
            .unwrap_or(0)
    };
    let summary = format!(
        "at most {} → {} MiB, {} → {} descriptors",
        worst(|sample| sample.rss_kib, "before") / 1024,
        worst(|sample| sample.rss_kib, "after") / 1024,
        worst(|sample| sample.fds, "before"),
        worst(|sample| sample.fds, "after"),
    );
    CheckResult::of(CHECKER.name, summary, findings)
}

#[cfg(test)]
mod tests {
    use super::super::Verdict;
    use super::super::builder::HistoryBuilder;
    use super::*;

    #[test]
    fn detects_a_leak() {
        let at = |when: &str, rss_kib, fds| Resources {
            node: 1,
            when: when.into(),
            rss_kib,
            fds,
            calls: 0,
        };
        let with = |after: Resources| {
            let builder = HistoryBuilder::default().fact("resources", &at("before", 100_000, 50));
            check(&builder.fact("resources", &after).done()).verdict
        };
        assert_eq!(with(at("after", 110_000, 55)), Verdict::Valid);
        assert_eq!(with(at("after", 500_000, 55)), Verdict::Invalid);
        assert_eq!(with(at("after", 100_000, 500)), Verdict::Invalid);
        assert_eq!(with(at("before", 1, 1)), Verdict::Idle);
    }
}

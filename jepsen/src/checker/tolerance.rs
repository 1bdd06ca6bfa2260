//! Checks that whenever a node reported green, the failure tolerance that it claimed was real.
//!
//! The truth comes from the harness, not from the verdict: a node is out while its process is dead
//! or paused, while a fault cuts it off, and while it lacks log entries or CDRs that another node
//! has. It counts only if it had been out for the detection delay when the verdict was requested,
//! and still was when the verdict arrived.

use std::collections::BTreeMap;
use std::time::Duration;

use holdline_check::cluster::may_claim;

use super::{CheckResult, Checker, Finding, ms};
use crate::fact::{HealthClaim, Outage, Run};
use crate::history::History;

/// How long the status may stay green after a node has gone out, unless the fault allows longer.
pub const DETECTION: Duration = Duration::from_secs(3);

pub(super) const CHECKER: Checker = Checker {
    name: "tolerance",
    about: "whenever the status was green, the failure tolerance that it claimed was real",
    check,
};

fn check(history: &History) -> CheckResult {
    let green: Vec<_> =
        history.facts::<HealthClaim>("health").filter(|(_, claim)| claim.green).collect();
    let Some(nodes) = Run::of(history).map(|run| run.nodes).filter(|_| !green.is_empty()) else {
        return CheckResult::idle(CHECKER.name, "no node reported green");
    };
    let outages: Vec<_> = history.facts::<Outage>("out").collect();
    let mut findings = Vec::new();
    for (op, claim) in &green {
        let covers = |outage: &Outage| {
            ms(outage.from) + outage.detection_ms <= ms(claim.requested_at)
                && op.time <= outage.until
        };
        let out = outages.iter().filter(|(_, outage)| covers(outage));
        let out: BTreeMap<_, _> =
            out.map(|(op, outage)| (outage.node, (*op, &outage.why))).collect();
        if !may_claim(claim.failure_tolerance, nodes.saturating_sub(out.len() as u64), nodes) {
            let why: String =
                out.iter().map(|(node, (_, why))| format!("; node {node} {why}")).collect();
            let node = claim.node;
            let claimed = claim.failure_tolerance;
            let detail =
                format!("node {node} reported green with failure tolerance {claimed}{why}");
            let lines: Vec<_> = out.values().map(|(op, _)| *op).chain([*op]).collect();
            findings.push(Finding::new(detail, &lines));
        }
    }
    let summary = format!("{} green samples, {} observed outages", green.len(), outages.len());
    CheckResult::of(CHECKER.name, summary, findings)
}

#[cfg(test)]
mod tests {
    use super::super::Verdict::{self, Idle, Invalid, Valid};
    use super::super::builder::HistoryBuilder;
    use super::*;

    /// Checks one claim made at 10 ms. Each outage is a node, its start and its end in ms, and must
    /// be detected within 3 ms.
    fn verdict(
        nodes: u64,
        green: bool,
        failure_tolerance: u64,
        outages: &[(u64, u64, u64)],
    ) -> Verdict {
        let mut builder = HistoryBuilder::default().fact("run", &Run { nodes, ..Run::default() });
        for _ in 1..10 {
            builder = builder.fact("tick", &0);
        }
        let claim = HealthClaim { node: 1, green, failure_tolerance, requested_at: 10_000_000 };
        builder = builder.fact("health", &claim);
        for &(node, from, until) in outages {
            let why = "is dead".into();
            let from = from * 1_000_000;
            let until = until * 1_000_000;
            builder = builder.fact("out", &Outage { node, why, from, until, detection_ms: 3 });
        }
        check(&builder.done()).verdict
    }

    #[test]
    fn detects_green_while_a_node_is_out() {
        assert_eq!(verdict(3, true, 1, &[]), Valid);
        assert_eq!(verdict(3, true, 1, &[(2, 7, 20)]), Invalid);
        assert_eq!(verdict(3, true, 1, &[(2, 0, 20), (3, 0, 20)]), Invalid, "no quorum");
        assert_eq!(verdict(3, false, 0, &[(2, 0, 20)]), Idle);
    }

    #[test]
    fn allows_for_detection_and_for_recovery() {
        assert_eq!(verdict(3, true, 1, &[(2, 8, 20)]), Valid);
        assert_eq!(verdict(3, true, 1, &[(2, 0, 9)]), Valid);
    }

    #[test]
    fn compares_the_number_that_was_claimed() {
        assert_eq!(verdict(3, true, 2, &[]), Invalid);
        assert_eq!(verdict(3, true, 0, &[]), Invalid);
        assert_eq!(verdict(5, true, 1, &[(2, 0, 20), (2, 1, 30)]), Valid, "one node, twice");
        assert_eq!(verdict(5, true, 2, &[(2, 0, 20)]), Invalid);
    }
}

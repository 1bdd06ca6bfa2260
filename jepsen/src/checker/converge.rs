//! Checks that after faults are healed, all nodes converge on the same state within the time limit.

use super::{CheckResult, Checker, Finding};
use crate::fact::{Converged, Final, Replicas, Run, SITES};
use crate::history::History;

pub(super) const CHECKER: Checker = Checker {
    name: "converge",
    about: "after healing, all nodes are up and have the same state",
    check,
};

fn check(history: &History) -> CheckResult {
    let mut findings = Vec::new();
    let mut slowest = 0;
    let mut times = 0;
    for (op, converged) in history.facts::<Converged>("converged") {
        times += 1;
        slowest = slowest.max(converged.ms);
        if !converged.ok {
            let after =
                converged.after.map_or("the last fault".to_owned(), |id| format!("fault {id}"));
            let detail = format!(
                "after {after}: did not converge within {} ms: {}",
                converged.ms, converged.missing
            );
            findings.push(Finding::new(detail, &[op]));
        }
    }
    let finals: Vec<_> = history.facts::<Final>("final").collect();
    // The final states of distant sites are read at different log indexes.
    let is_apart = Run::of(history).is_some_and(|run| run.world == SITES);
    if let Some(((first_op, first), others)) = finals.split_first() {
        for (op, other) in others {
            for (detail, same) in [
                ("applied index", is_apart || first.applied == other.applied),
                ("slots", first.slots == other.slots),
                (
                    "active calls and tombstones",
                    is_apart || first.call_records == other.call_records,
                ),
                ("CDR ids", first.cdrs == other.cdrs),
                ("CDR contents", first.digest == other.digest),
                ("drained nodes", first.drained == other.drained),
            ] {
                if !same {
                    let detail =
                        format!("nodes {} and {} differ: {detail}", first.node, other.node);
                    findings.push(Finding::new(detail, &[first_op, op]));
                }
            }
        }
    }
    let checks: Vec<_> = history.facts::<Replicas>("replicas").collect();
    for (op, check) in checks.iter().filter(|(_, check)| !check.agreed) {
        findings.push(Finding::new(format!("the replica check failed: {}", check.detail), &[*op]));
    }
    if checks.is_empty() && !finals.is_empty() {
        findings.push(Finding::new("the digests of the replicas were not compared", &[]));
    }
    if times == 0 && finals.is_empty() && checks.is_empty() {
        return CheckResult::idle(CHECKER.name, "no fault was healed");
    }
    let summary = format!(
        "{times} recoveries, the slowest in {slowest} ms; {} final states, {} replica checks",
        finals.len(),
        checks.len()
    );
    CheckResult::of(CHECKER.name, summary, findings)
}

#[cfg(test)]
mod tests {
    use super::super::Verdict;
    use super::super::builder::HistoryBuilder;
    use super::*;

    fn state(node: u64, applied: u64) -> Final {
        Final { node, applied, ..Final::default() }
    }

    #[test]
    fn detects_divergence_and_slow_convergence() {
        let with = |second: &Final, ok| {
            let converged = Converged { after: None, ok, ms: 5, missing: String::new() };
            let builder = HistoryBuilder::default().fact("converged", &converged);
            let builder =
                builder.fact("replicas", &Replicas { agreed: true, ..Replicas::default() });
            check(&builder.fact("final", &state(1, 9)).fact("final", second).done()).verdict
        };
        assert_eq!(with(&state(2, 9), true), Verdict::Valid);
        assert_eq!(with(&state(2, 9), false), Verdict::Invalid);
        assert_eq!(with(&state(2, 8), true), Verdict::Invalid);
        assert_eq!(with(&Final { call_records: 1, ..state(2, 9) }, true), Verdict::Invalid);
        assert_eq!(with(&Final { digest: "e".into(), ..state(2, 9) }, true), Verdict::Invalid);
        assert_eq!(check(&HistoryBuilder::default().done()).verdict, Verdict::Idle);
    }

    #[test]
    fn requires_a_replica_check_in_which_all_agree() {
        let builder = || HistoryBuilder::default().fact("final", &state(1, 9));
        assert_eq!(check(&builder().done()).verdict, Verdict::Invalid);
        let differing = builder().fact("replicas", &Replicas::default());
        assert_eq!(check(&differing.done()).verdict, Verdict::Invalid);
    }
}

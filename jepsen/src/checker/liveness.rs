//! Checks liveness: all calls placed after the last fault is healed succeed.

use super::ledgers::{lines_of, reconciled};
use super::{CheckResult, Checker, Finding};
use crate::history::History;

/// The phase of calls placed after healing.
pub const PHASE: &str = "fresh";

pub(super) const CHECKER: Checker =
    Checker { name: "liveness", about: "calls placed after healing succeed", check };

fn check(history: &History) -> CheckResult {
    let fresh: Vec<_> =
        reconciled(history).into_iter().filter(|it| it.call.phase == PHASE).collect();
    if fresh.is_empty() {
        return CheckResult::idle(CHECKER.name, "no calls after healing");
    }
    let lost = fresh.iter().filter_map(|reconciled| {
        let (number, loss) = reconciled.verdict.lost.first()?;
        let lines = lines_of(history, number, reconciled.invoke);
        Some(Finding::new(format!("call {number}, placed after healing: {loss}"), &lines))
    });
    CheckResult::of(CHECKER.name, format!("{} calls after healing", fresh.len()), lost.collect())
}

#[cfg(test)]
mod tests {
    use super::super::Verdict;
    use super::super::builder::HistoryBuilder;
    use super::*;
    use crate::fact::CallFact;
    use crate::history::OpType;

    #[test]
    fn detects_a_failed_call_after_healing() {
        let call = CallFact {
            number: "100".into(),
            phase: PHASE.into(),
            via: 1,
            expect: "answered".into(),
            fault_id: None,
        };
        let with = |without: &[&str]| {
            let builder = HistoryBuilder::default().op(OpType::Invoke, 1, "call", &call);
            check(&builder.ledgers("100", 5, without).cdr("1.0", "100", 5).done()).verdict
        };
        assert_eq!(with(&[]), Verdict::Valid);
        assert_eq!(with(&["caller over"]), Verdict::Invalid);
        assert_eq!(check(&HistoryBuilder::default().done()).verdict, Verdict::Idle);
    }
}

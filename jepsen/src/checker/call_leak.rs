//! Checks for leaked calls: once both parties of every call have hung up, no node has an active
//! call.

use super::{CheckResult, Checker, Finding};
use crate::fact::Final;
use crate::history::History;

pub(super) const CHECKER: Checker = Checker {
    name: "call-leak",
    about: "no call stays active after both parties have ended it",
    check,
};

fn check(history: &History) -> CheckResult {
    let finals: Vec<_> = history.facts::<Final>("final").collect();
    if finals.is_empty() {
        return CheckResult::idle(CHECKER.name, "no final state");
    }
    let still = finals.iter().filter(|(_, last)| last.active_calls > 0).map(|(op, last)| {
        Finding::new(
            format!("node {} still has {} active calls", last.node, last.active_calls),
            &[op],
        )
    });
    CheckResult::of(CHECKER.name, format!("{} nodes", finals.len()), still.collect())
}

#[cfg(test)]
mod tests {
    use super::super::Verdict;
    use super::super::builder::HistoryBuilder;
    use super::*;

    #[test]
    fn detects_a_leaked_call() {
        let with = |active_calls| {
            let last = Final { active_calls, ..Final::default() };
            check(&HistoryBuilder::default().fact("final", &last).done()).verdict
        };
        assert_eq!(with(0), Verdict::Valid);
        assert_eq!(with(1), Verdict::Invalid);
    }
}

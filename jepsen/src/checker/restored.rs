//! Checks billing across restores: every call in the backup and every call after the restore is
//! billed exactly once. Calls answered between the backup and the restore may be lost; the summary
//! lists them.

use std::collections::{BTreeMap, BTreeSet};

use super::{CheckResult, Checker, Finding};
use crate::fact::{AnsweredFact, BilledFact, RestoreFact};
use crate::history::{History, HistoryOp};

pub(super) const CHECKER: Checker = Checker {
    name: "restored",
    about: "a billing system that resumes after a restore bills each call once",
    check,
};

fn check(history: &History) -> CheckResult {
    let restores: Vec<RestoreFact> = history.facts("restore").map(|(_, fact)| fact).collect();
    if restores.is_empty() {
        return CheckResult::idle(CHECKER.name, "no restore");
    }
    let mut findings = Vec::new();
    let mut ids = BTreeSet::new();
    let mut bills: BTreeMap<String, Vec<&HistoryOp>> = BTreeMap::new();
    for (op, record) in history.facts::<BilledFact>("billed") {
        if !ids.insert(record.id.clone()) {
            findings.push(Finding::new(format!("CDR id {} was issued twice", record.id), &[op]));
        }
        if record.is_new {
            bills.entry(record.number).or_default().push(op);
        }
    }
    for (number, ops) in bills.iter().filter(|(_, ops)| ops.len() > 1) {
        findings.push(Finding::new(format!("{number} is billed {} times", ops.len()), ops));
    }
    let mut lost = Vec::new();
    let mut answered = 0;
    for (op, call) in history.facts::<AnsweredFact>("answered") {
        answered += 1;
        if bills.contains_key(&call.number) {
            continue;
        }
        // The backup contains every call answered before it started, and calls placed after the
        // restore belong to the new cluster. Only calls in between may be lost.
        let is_gone = |restore: &RestoreFact| {
            restore.saving < call.answered && call.placed < restore.restored
        };
        if restores.iter().any(is_gone) {
            lost.push(call.number);
        } else {
            let detail = format!("{} was answered but not billed", call.number);
            findings.push(Finding::new(detail, &[op]));
        }
    }
    let summary = format!(
        "{} restores, {answered} answered calls, {} billed, {} lost with the disks [{}]",
        restores.len(),
        bills.len(),
        lost.len(),
        lost.join(" ")
    );
    CheckResult::of(CHECKER.name, summary, findings)
}

#[cfg(test)]
mod tests {
    use super::super::Verdict;
    use super::super::builder::HistoryBuilder;
    use super::*;

    fn billed(id: &str, call: &str, number: &str, is_new: bool) -> BilledFact {
        BilledFact { id: id.into(), call: call.into(), number: number.into(), is_new }
    }

    /// Checks a history with a backup at time 100, a restore that completes at 200, one call
    /// answered at `answered`, and the given bills.
    fn verdict(answered: u64, bills: &[BilledFact]) -> Verdict {
        let restore = RestoreFact { saving: 100, restored: 200 };
        let call = AnsweredFact { number: "1".into(), placed: answered - 1, answered };
        let builder = HistoryBuilder::default().fact("restore", &restore).fact("answered", &call);
        let builder = bills.iter().fold(builder, |builder, bill| builder.fact("billed", bill));
        check(&builder.done()).verdict
    }

    #[test]
    fn only_calls_between_backup_and_restore_may_be_unbilled_and_none_is_billed_twice() {
        let once = billed("1.0", "a", "1", true);
        for answered in [50, 150, 250] {
            assert_eq!(verdict(answered, std::slice::from_ref(&once)), Verdict::Valid);
            let expected = if answered == 150 { Verdict::Valid } else { Verdict::Invalid };
            assert_eq!(verdict(answered, &[]), expected, "{answered}");
        }
        assert_eq!(verdict(50, &[once.clone(), billed("2.0", "a", "1", false)]), Verdict::Valid);
        assert_eq!(verdict(50, &[once.clone(), billed("2.0", "b", "1", true)]), Verdict::Invalid);
        assert_eq!(verdict(50, &[once, billed("1.0", "c", "2", true)]), Verdict::Invalid);
        assert_eq!(check(&HistoryBuilder::default().done()).verdict, Verdict::Idle);
    }
}

//! Checks that all nodes and all CDRs agree on the owner of each slot in each epoch.

use holdline_api::CdrView;
use holdline_check::cluster::Owners;

use super::{CheckResult, Checker, Finding};
use crate::fact::{Final, Slots};
use crate::history::{History, HistoryOp};

pub(super) const CHECKER: Checker =
    Checker { name: "one-owner", about: "a slot has one owner in each epoch", check };

fn check(history: &History) -> CheckResult {
    let mut owners = Owners::default();
    let mut findings = Vec::new();
    let mut note = |op: &HistoryOp, slot: u64, owner: u64, epoch: u64| {
        findings.extend(
            owners.record(slot, owner, epoch).map(|violation| Finding::new(violation, &[op])),
        );
    };
    let samples = history.facts::<Slots>("slots").map(|(op, sample)| (op, sample.slots));
    for (op, slots) in
        samples.chain(history.facts::<Final>("final").map(|(op, sample)| (op, sample.slots)))
    {
        for (slot, owner, epoch) in slots {
            note(op, slot, owner, epoch);
        }
    }
    for (op, cdr) in history.facts::<CdrView>("cdr") {
        for owner in cdr.owners {
            note(op, cdr.call.slot.0.into(), owner.node, owner.epoch);
        }
    }
    if owners.0.is_empty() {
        return CheckResult::idle(CHECKER.name, "no slot samples");
    }
    CheckResult::of(CHECKER.name, format!("{} slot epochs", owners.0.len()), findings)
}

#[cfg(test)]
mod tests {
    use super::super::Verdict;
    use super::super::builder::HistoryBuilder;
    use super::*;

    #[test]
    fn detects_two_owners_in_one_epoch() {
        let seen = |node, owner, epoch| Slots { node, slots: vec![(7, owner, epoch)] };
        let history = |second: Slots| {
            HistoryBuilder::default().fact("slots", &seen(1, 1, 3)).fact("slots", &second).done()
        };
        assert_eq!(check(&history(seen(2, 2, 4))).verdict, Verdict::Valid);
        assert_eq!(check(&history(seen(2, 2, 3))).verdict, Verdict::Invalid);
    }
}

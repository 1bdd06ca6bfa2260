//! Checks that every answered call has exactly one CDR and that CDR ids are unique.

use std::collections::{BTreeMap, BTreeSet};

use holdline_api::CdrView;
use holdline_cluster_tests::ua::UaRole;

use super::{CheckResult, Checker, Finding};
use crate::fact::Run;
use crate::history::{History, HistoryOp, entries};

pub(super) const CHECKER: Checker =
    Checker { name: "cdr-once", about: "every answered call is billed exactly once", check };

fn check(history: &History) -> CheckResult {
    if Run::of(history).is_some_and(|run| run.system == "kamailio") {
        return CheckResult::idle(CHECKER.name, "the system under test writes no CDRs");
    }
    let mut ids: BTreeMap<String, Vec<&HistoryOp>> = BTreeMap::new();
    let mut calls: BTreeMap<String, Vec<&HistoryOp>> = BTreeMap::new();
    let mut billed = BTreeSet::new();
    for (op, cdr) in history.facts::<CdrView>("cdr") {
        if cdr.disposition == "ANSWERED" {
            billed.insert(cdr.number().to_owned());
        }
        // Each party that a call dials has a CDR of its own.
        let party = (cdr.kind == "dial").then(|| format!(" to {}", cdr.number()));
        ids.entry(cdr.id).or_default().push(op);
        calls.entry(cdr.call + &party.unwrap_or_default()).or_default().push(op);
    }
    let answered: BTreeSet<String> = entries(history, UaRole::Callee)
        .filter(|entry| entry.over && entry.first(true, "200 INVITE").is_some())
        .filter(|entry| entry.first(false, "ACK").is_some())
        .map(|entry| entry.number)
        .collect();
    if ids.is_empty() && answered.is_empty() {
        return CheckResult::idle(CHECKER.name, "no calls");
    }
    let mut findings = Vec::new();
    for (detail, map) in [("record", &ids), ("call", &calls)] {
        for (id, ops) in map.iter().filter(|(_, ops)| ops.len() > 1) {
            findings
                .push(Finding::new(format!("{detail} {id} is billed {} times", ops.len()), ops));
        }
    }
    for number in answered.difference(&billed) {
        findings.push(Finding::new(format!("call {number} was answered but not billed"), &[]));
    }
    let summary = format!("{} CDRs, {} answered calls", ids.len(), answered.len());
    CheckResult::of(CHECKER.name, summary, findings)
}

#[cfg(test)]
mod tests {
    use super::super::Verdict;
    use super::super::builder::HistoryBuilder;
    use super::*;

    fn call() -> HistoryBuilder {
        HistoryBuilder::default().ledgers("100", 10, &[])
    }

    #[test]
    fn detects_duplicated_and_missing_cdrs() {
        assert_eq!(check(&call().cdr("5.0", "100", 10).done()).verdict, Verdict::Valid);
        assert_eq!(check(&call().done()).verdict, Verdict::Invalid);
        let twice = call().cdr("5.0", "100", 10).cdr("6.0", "100", 10).done();
        assert_eq!(check(&twice).verdict, Verdict::Invalid);
        let same = call().cdr("5.0", "100", 10).cdr("5.0", "101", 10).done();
        assert_eq!(check(&same).verdict, Verdict::Invalid);
        let dialed = || call().cdr_of("a", "call", "100").cdr_of("a", "dial", "101");
        assert_eq!(check(&dialed().done()).verdict, Verdict::Valid);
        assert_eq!(check(&dialed().cdr_of("a", "dial", "101").done()).verdict, Verdict::Invalid);
    }
}

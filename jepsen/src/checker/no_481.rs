//! Checks that no party receives 481 (Call/Transaction Does Not Exist) or a message that belongs to
//! none of its calls.

use std::collections::BTreeSet;

use holdline_api::CdrView;
use holdline_cluster_tests::ua::UaRole;

use super::{CheckResult, Checker, Finding};
use crate::history::{EntryRecord, History, StrayRecord, ledger_fact_name};

pub(super) const CHECKER: Checker =
    Checker { name: "no-481", about: "no party receives a 481 or a stray message", check };

fn check(history: &History) -> CheckResult {
    let mut findings = Vec::new();
    let (mut calls, mut unanswered, mut answered) = (0, 0, BTreeSet::new());
    for role in [UaRole::Caller, UaRole::Callee] {
        for (op, entry) in history.facts::<EntryRecord>(ledger_fact_name(role)) {
            calls += 1;
            match (role, entry.first(role == UaRole::Callee, "200 INVITE")) {
                (UaRole::Caller, None) => unanswered += 1,
                (UaRole::Callee, Some(_)) => answered.extend([entry.call_id.clone()]),
                _ => {}
            }
            for anomaly in entry.anomalies.iter().filter(|a| a.starts_with("does-not-exist")) {
                let detail = format!("call {}, {role:?}: {anomaly}", entry.number);
                findings.push(Finding::new(detail, &[op]));
            }
        }
    }
    // These legs have no caller.
    let is_placed = |cdr: &CdrView| cdr.direction == "outbound-api" && cdr.answered_at.is_none();
    unanswered += history.facts("cdr").filter(|(_, cdr)| is_placed(cdr)).count();
    let mut given_up = BTreeSet::new();
    for (op, stray) in history.facts::<StrayRecord>("stray") {
        // After a takeover, the new owner cannot know whether the INVITE of an abandoned call
        // reached the callee, so it sends a CANCEL anyway.
        if stray.side == "callee" && stray.kind == "CANCEL" && !answered.contains(&stray.call_id) {
            given_up.insert(stray.call_id.clone());
            if given_up.len() <= unanswered {
                continue;
            }
        }
        let detail = format!(
            "the {} received a stray {} (Call-ID {})",
            stray.side, stray.kind, stray.call_id
        );
        findings.push(Finding::new(detail, &[op]));
    }
    if calls == 0 {
        return CheckResult::idle(CHECKER.name, "no calls");
    }
    CheckResult::of(CHECKER.name, format!("{calls} ledger entries"), findings)
}

#[cfg(test)]
mod tests {
    use super::super::Verdict;
    use super::super::builder::HistoryBuilder;
    use super::*;

    fn entry(anomalies: &[&str]) -> EntryRecord {
        EntryRecord {
            number: "1".into(),
            call_id: "c".into(),
            over: true,
            anomalies: anomalies.iter().map(|&a| a.to_owned()).collect(),
            events: Vec::new(),
        }
    }

    #[test]
    fn detects_a_481_and_a_stray_message() {
        let with =
            |anomalies: &[&str]| HistoryBuilder::default().fact("caller-call", &entry(anomalies));
        assert_eq!(check(&with(&[]).done()).verdict, Verdict::Valid);
        assert_eq!(check(&with(&["does-not-exist: BYE"]).done()).verdict, Verdict::Invalid);
        let stray =
            StrayRecord { side: "callee".into(), at: 1, kind: "BYE".into(), call_id: "x".into() };
        assert_eq!(check(&with(&[]).fact("stray", &stray).done()).verdict, Verdict::Invalid);
    }

    #[test]
    fn an_unanswered_call_allows_stray_cancels_on_one_leg() {
        let verdict = |legs: &[&str]| {
            let history = legs.iter().fold(
                HistoryBuilder::default().fact("caller-call", &entry(&[])),
                |all, leg| {
                    let (side, kind, call_id) = ("callee".into(), "CANCEL".into(), (*leg).into());
                    all.fact("stray", &StrayRecord { side, at: 1, kind, call_id })
                },
            );
            check(&history.done()).verdict
        };
        assert_eq!(
            (verdict(&["x", "x"]), verdict(&["x", "y"])),
            (Verdict::Valid, Verdict::Invalid)
        );
    }
}

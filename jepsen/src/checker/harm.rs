//! Reports the calls that [`holdline_check`] finds harmed, whatever the switch reports.

use std::collections::{BTreeMap, BTreeSet};

use holdline_check::{Allowance, CANCEL, Harm, Report};
use holdline_cluster_tests::ua::UaRole;

use super::calls::Calls;
use super::{CheckResult, Checker, Finding};
use crate::fact::{Aborted, Inject};
use crate::history::{History, StrayRecord};

/// The phase of calls placed after healing. No fault excuses any harm to them.
pub const FRESH: &str = "fresh";

pub(super) const HARM: Checker = Checker {
    name: "harm",
    about: "no call fails, waits, is dropped, rings twice, loses its audio or is billed wrongly",
    check: |history| result("harm", history, |harm| harm != Harm::Protocol),
};

pub(super) const PROTOCOL: Checker = Checker {
    name: "protocol",
    about: "no party sees a protocol violation, a timeout, a 481 or a stray message",
    check: |history| result("protocol", history, |harm| harm == Harm::Protocol),
};

/// Call counts for one phase under one fault.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Losses {
    /// Calls placed.
    pub calls: usize,
    /// Calls harmed.
    pub lost: usize,
    /// Harmed calls by their first harm.
    pub why: BTreeMap<String, usize>,
}

/// Returns all harms and allowances of a run.
#[must_use]
pub fn report(history: &History) -> Report {
    check(history, &Calls::of(history))
}

fn check(history: &History, calls: &Calls) -> Report {
    let mut report = holdline_check::check(&calls.history);
    // Between sites, a successor cannot know which of its predecessor's dialogs still exist.
    if calls.history.incidents.iter().all(|incident| incident.site.is_none()) {
        report.findings.extend(strays(history, calls));
    }
    report
}

/// After a takeover, the new owner cannot know whether the INVITE of an abandoned call reached the
/// callee, so it sends a CANCEL anyway. No other message may arrive outside a call.
fn strays(history: &History, calls: &Calls) -> Vec<holdline_check::Finding> {
    let all = || calls.history.calls.values();
    let legs = all().flat_map(|call| &call.callees).filter(|leg| leg.final_status() == Some(200));
    let answered: BTreeSet<&String> = legs.map(|leg| &leg.call_id).collect();
    let unanswered = all().filter(|call| call.callees.is_empty()).count();
    let mut canceled = BTreeSet::new();
    let mut findings = Vec::new();
    for (_, StrayRecord { role, kind, call_id }) in history.facts("stray") {
        let is_cancel =
            (role, kind) == (UaRole::Callee, Some(CANCEL)) && !answered.contains(&call_id);
        canceled.extend(is_cancel.then(|| call_id.clone()));
        let allowance =
            (is_cancel && canceled.len() <= unanswered).then_some(Allowance::StrayCancel);
        let detail = format!("the {role:?} received a stray {kind:?}");
        findings.push(holdline_check::Finding::new(&call_id, Harm::Protocol, detail, allowance));
    }
    findings
}

fn result(name: &'static str, history: &History, is_its: fn(Harm) -> bool) -> CheckResult {
    let calls = Calls::of(history);
    let mut report = check(history, &calls);
    if report.calls == 0 {
        return CheckResult::idle(name, "no calls");
    }
    report.findings.retain(|finding| is_its(finding.harm));
    let of_call = Finding::of_calls(history);
    let finding = |finding: &holdline_check::Finding| {
        let context = calls.facts.get(&finding.number).map(|fact| {
            let fault = fact.fault_id.map(|id| format!(", fault {id}")).unwrap_or_default();
            format!(" ({}, node {}{fault})", fact.phase, fact.via)
        });
        of_call(format!("{finding}{}", context.unwrap_or_default()), finding.number.as_str())
    };
    CheckResult::of(name, report.to_string(), report.harms().map(finding).collect())
}

/// Returns the harmed calls by fault and phase. Background calls are listed under the fault `none`.
/// The table of an aborted run is empty, because its calls had no chance to finish.
#[must_use]
pub fn losses(history: &History) -> BTreeMap<(String, String), Losses> {
    let mut table: BTreeMap<(String, String), Losses> = BTreeMap::new();
    if Aborted::of(history).is_some() {
        return table;
    }
    let faults: BTreeMap<u64, String> =
        history.facts::<Inject>("inject").map(|(_, inject)| (inject.id, inject.fault)).collect();
    let calls = Calls::of(history);
    let report = check(history, &calls);
    for call in calls.facts.values() {
        let fault = call.fault_id.and_then(|id| faults.get(&id)).cloned();
        let key = (fault.unwrap_or_else(|| "none".into()), call.phase.clone());
        let cell = table.entry(key).or_default();
        cell.calls += 1;
        if let Some(finding) = report.harms().find(|finding| finding.number == call.number) {
            cell.lost += 1;
            *cell.why.entry(format!("{:?}", finding.harm)).or_default() += 1;
        }
    }
    table
}

#[cfg(test)]
mod tests {
    use super::super::Verdict;
    use super::super::builder::HistoryBuilder;
    use super::*;

    fn billed(fault: &str, duration_ms: u64) -> History {
        let builder = HistoryBuilder::default().inject(1, fault).call(1, "100", Some(1));
        builder.ledgers("100", 2_000).cdr("5.0", "100", duration_ms).done()
    }

    #[test]
    fn harms_are_reported_with_their_lines_and_counted_by_fault_and_phase() {
        assert_eq!(HARM.check(&billed("stall", 2_000)).verdict, Verdict::Valid);
        assert_eq!(HARM.check(&HistoryBuilder::default().done()).verdict, Verdict::Idle);
        let history = billed("stall", 3_500);
        let result = HARM.check(&history);
        assert_eq!(result.summary, "1 calls, 1 harmed (Overbilled 1), allowances: none");
        assert!(result.findings[0].lines.len() >= 3, "{:?}", result.findings);
        let cell = &losses(&history)[&("stall".to_owned(), "talking".to_owned())];
        assert_eq!((cell.calls, cell.lost, cell.why["Overbilled"]), (1, 1, 1));
    }

    #[test]
    fn a_call_that_reached_no_callee_allows_stray_cancels_on_one_leg() {
        let checked = |kind, legs: &[&str]| {
            let run =
                HistoryBuilder::default().dialog("1", UaRole::Caller, "0>INVITE, 1<487 INVITE");
            let stray = |leg: &&str| StrayRecord {
                role: UaRole::Callee,
                kind: Some(kind),
                call_id: (*leg).to_owned(),
            };
            PROTOCOL.check(&legs.iter().fold(run, |run, leg| run.fact("stray", &stray(leg))).done())
        };
        assert!(
            checked(CANCEL, &["x", "x"]).summary.ends_with("0 harmed, allowances: StrayCancel 1")
        );
        assert_eq!(checked(CANCEL, &["x", "y"]).verdict, Verdict::Invalid);
        assert_eq!(checked(holdline_check::BYE, &["x"]).verdict, Verdict::Invalid);
    }
}

//! Decides whether a test run harmed a call, as its caller, its callee and its payer would.
//!
//! The demo, the cluster tests, the simulation and jepsen each describe their run as a [`History`]:
//! the parties' ledgers, the CDRs, and the [`Incident`]s that the run caused. [`check`] returns every
//! [`Harm`] in it. A harm that an incident makes unavoidable is not dropped, but is counted under an
//! [`Allowance`], and `jepsen/README.md` states each of those.
//!
//! All times are in milliseconds since the start of the run.

pub mod api;
mod audio;
mod call;
pub mod cluster;
pub mod example;
mod history;
mod incident;
mod report;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

pub use history::{
    ACK, ANSWER, AudioGap, BYE, Bill, CANCEL, Call, Dialog, History, INVITE, Plan, released,
};
pub use incident::{Condition, Event, Incident, Incidents, Scope, Site};
pub use report::{Allowance, Finding, Harm, Report};

/// Checks every call of a history.
#[must_use]
pub fn check(history: &History) -> Report {
    let mut report = Report { calls: history.calls.len(), ..Report::default() };
    for call in history.calls.values() {
        call::check(call, &history.incidents, &mut report);
    }
    check_attempts(history, &mut report);
    report
        .findings
        .extend(history.gaps.iter().filter_map(|gap| audio::check(gap, &history.incidents)));
    for finding in &mut report.findings {
        let is_fresh = history.calls.get(&finding.number).is_some_and(|call| call.plan.is_fresh);
        finding.allowance.take_if(|_| is_fresh);
    }
    for (allowance, count) in report.by_allowance() {
        let ceiling = allowance.ceiling(report.calls);
        for finding in &mut report.findings {
            if count > ceiling && finding.allowance.take_if(|used| *used == allowance).is_some() {
                finding.detail +=
                    &format!(" ({count} calls need {allowance:?}, but only {ceiling} may)");
            }
        }
    }
    report
}

/// A caller that tries one site after another pays for at most one attempt.
fn check_attempts(history: &History, report: &mut Report) {
    let mut billed = BTreeMap::new();
    for call in history.calls.values().filter(|call| call.billed_ms() > 0) {
        let first = call.plan.first_attempt.as_ref().unwrap_or(&call.number);
        let Some(other) = billed.insert(first, call) else { continue };
        let placed = [call, other].map(|call| call.placed().unwrap_or_default());
        let is_allowed = placed.iter().any(|at| history.incidents.has_two_losses(*at));
        let detail = format!("attempt {} is billed too", other.number);
        let allowance = is_allowed.then_some(Allowance::TwoLosses);
        report.findings.push(Finding::new(&call.number, Harm::BilledTwice, detail, allowance));
    }
}

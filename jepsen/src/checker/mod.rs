//! Checkers: pure functions from a history to a verdict. A saved history can be checked again
//! later, and each checker is tested against synthetic histories with known anomalies.
//!
//! A run passes if no [`Verdict`] is `Invalid` or `Unknown` and none of the checkers that the run
//! requires is `Idle`. A run that the harness aborted neither passes nor fails: see [`Outcome`].

mod alarms;
mod api_calls;
mod balance;
mod call_leak;
mod calls;
mod cdr_cursor;
mod commit_first;
mod configuration;
mod converge;
mod effect;
mod events;
mod fencing;
mod flat;
mod harm;
mod isolation;
mod ledger;
mod linear;
mod log_index;
mod media;
mod menus;
mod one_owner;
mod recordings;
mod rescue;
mod resources;
mod restored;
mod sinks;
pub mod sites;
mod tolerance;
mod undisturbed;
mod window;

pub use calls::Calls;
pub use commit_first::{FAULT as QUORUM_LOSS, PHASE as EXPIRING, TIMER_FAULT};
pub use flat::CHECKER as FLAT;
pub use harm::{FRESH, Losses, losses, report};
pub use tolerance::DETECTION;

use crate::fact::Aborted;
use crate::history::{History, HistoryOp};

/// A checker's verdict on a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The property holds.
    Valid,
    /// The property is violated.
    Invalid,
    /// The checker could not decide. This fails the run.
    Unknown,
    /// The history contains nothing that this checker examines.
    Idle,
}

/// The result of a whole run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Passed,
    /// The switch violated a property, or a checker could not decide.
    Failed,
    /// The harness could not complete the run. This says nothing about the switch.
    Aborted,
}

impl Outcome {
    /// Returns the outcome of a run from the results of [`check_all`].
    #[must_use]
    pub fn of(results: &[CheckResult]) -> Self {
        match results {
            [only] if only.checker == HARNESS => Self::Aborted,
            _ if passed(results) => Self::Passed,
            _ => Self::Failed,
        }
    }

    /// Returns the outcome's label in reports.
    #[must_use]
    pub const fn label(self) -> &'static str {
        match self {
            Self::Passed => "PASSED",
            Self::Failed => "FAILED",
            Self::Aborted => "HARNESS ERROR, no verdict on the switch",
        }
    }
}

/// The name under which an aborted run is reported.
const HARNESS: &str = "harness";

/// A violation found by a checker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// A description of the violation.
    pub detail: String,
    /// Indexes of the history entries that show the violation.
    pub lines: Vec<u64>,
}

/// The result of running one checker on a history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckResult {
    /// The checker's name.
    pub checker: &'static str,
    pub verdict: Verdict,
    /// A one-line summary for reports.
    pub summary: String,
    pub findings: Vec<Finding>,
}

/// A named property of histories.
#[derive(Clone, Copy, Debug)]
pub struct Checker {
    pub name: &'static str,
    /// The property, as shown by `jepsen list`.
    pub about: &'static str,
    check: fn(&History) -> CheckResult,
}

/// All checkers, in report order.
pub const ALL: [Checker; 28] = [
    effect::CHECKER,
    harm::HARM,
    harm::PROTOCOL,
    undisturbed::CHECKER,
    commit_first::CHECKER,
    cdr_cursor::CHECKER,
    one_owner::CHECKER,
    fencing::CHECKER,
    tolerance::CHECKER,
    linear::CHECKER,
    log_index::CHECKER,
    converge::CHECKER,
    call_leak::CHECKER,
    resources::CHECKER,
    restored::CHECKER,
    window::CHECKER,
    balance::CHECKER,
    configuration::CHECKER,
    alarms::CHECKER,
    sinks::CHECKER,
    media::CHECKER,
    api_calls::CHECKER,
    events::CHECKER,
    menus::CHECKER,
    rescue::CHECKER,
    recordings::CHECKER,
    ledger::CHECKER,
    isolation::CHECKER,
];

impl Checker {
    /// Checks a history.
    #[must_use]
    pub fn check(&self, history: &History) -> CheckResult {
        (self.check)(history)
    }
}

/// Runs all checkers. If a checker that the run requires is idle, its verdict becomes `Unknown`.
///
/// The history of an aborted run lacks the CDRs and final states, so most checkers would report
/// false violations. The only verdict kept is that the cluster had failed to recover before the abort.
#[must_use]
pub fn check_all(history: &History) -> Vec<CheckResult> {
    if let Some(Aborted { error }) = Aborted::of(history) {
        let aborted =
            CheckResult { verdict: Verdict::Unknown, ..CheckResult::idle(HARNESS, &error) };
        let converge = Some(converge::CHECKER.check(history))
            .filter(|result| result.verdict == Verdict::Invalid);
        return converge.into_iter().chain([aborted]).collect();
    }
    let run = crate::fact::Run::of(history).unwrap_or_default();
    let apply = |checker: &Checker| {
        let mut result = checker.check(history);
        if result.verdict == Verdict::Idle && run.checkers.iter().any(|n| n == checker.name) {
            result.verdict = Verdict::Unknown;
            result.summary = format!("{}, but this run requires the checker", result.summary);
        }
        result
    };
    if run.world == crate::fact::SITES {
        // The other checkers need observers that only a run on one LAN has.
        let calls = [harm::HARM, harm::PROTOCOL, undisturbed::CHECKER];
        let general = [effect::CHECKER, call_leak::CHECKER, tolerance::CHECKER, converge::CHECKER];
        return calls.iter().chain(&sites::CHECKERS).chain(&general).map(apply).collect();
    }
    ALL.iter().map(apply).collect()
}

/// Returns whether the run passed.
#[must_use]
pub fn passed(results: &[CheckResult]) -> bool {
    results.iter().all(|o| matches!(o.verdict, Verdict::Valid | Verdict::Idle))
}

impl CheckResult {
    /// Returns the result for a history with nothing to check.
    fn idle(checker: &'static str, why: &str) -> Self {
        Self { checker, verdict: Verdict::Idle, summary: why.to_owned(), findings: Vec::new() }
    }

    /// Returns a result that is valid if `findings` is empty and invalid otherwise.
    fn of(checker: &'static str, summary: String, findings: Vec<Finding>) -> Self {
        let verdict = if findings.is_empty() { Verdict::Valid } else { Verdict::Invalid };
        Self { checker, verdict, summary, findings }
    }
}

impl Finding {
    fn new(detail: impl Into<String>, ops: &[&HistoryOp]) -> Self {
        Self { detail: detail.into(), lines: ops.iter().map(|op| op.index).collect() }
    }

    /// Returns a function that makes a finding from a detail and a called number, with all entries
    /// that refer to that call. It indexes the history once, because thousands of calls may be harmed.
    fn of_calls(history: &History) -> impl Fn(String, &str) -> Self {
        let mut lines = std::collections::HashMap::<&str, Vec<u64>>::new();
        for op in &history.ops {
            if let Some(serde_json::Value::String(number)) = op.value.get("number") {
                lines.entry(number.as_str()).or_default().push(op.index);
            }
        }
        move |detail: String, number: &str| Self {
            detail,
            lines: lines.get(number).cloned().unwrap_or_default(),
        }
    }
}

/// Converts a history timestamp to milliseconds.
const fn ms(nanos: u64) -> u64 {
    nanos / 1_000_000
}

#[cfg(test)]
mod builder;

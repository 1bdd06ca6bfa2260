//! Checks billed durations against the times measured by caller and callee.
//!
//! Billing starts when the answer is committed: after the callee sends its 200 and before the
//! caller receives it. Billing ends when the BYE is committed: after it is first sent and before
//! its response arrives. Under any fault, the billed duration must lie within these bounds, with a
//! tolerance of one second. Only a call that is hung up during a fault may be billed for less, in the
//! two cases that `docs/concepts/billing.md` describes.

use std::collections::HashMap;

use holdline_api::CdrView;
use holdline_cluster_tests::ua::UaRole;
use holdline_model::limits::IN_SERVICE_MS;

use super::{CheckResult, Checker, Finding};
use crate::fact::{Converged, Inject};
use crate::history::{EntryRecord, History, HistoryOp, entries};

/// Tolerance of the billed duration.
const LIMIT_MS: u64 = 1000;
/// How long a takeover may keep a call up, unbilled, after its money has run out.
const UNPAID_MS: u64 = 3000;

pub(super) const CHECKER: Checker = Checker {
    name: "duration",
    about: "the billed duration matches the call to within 1 s",
    check,
};

fn check(history: &History) -> CheckResult {
    let by_number = |role| -> HashMap<String, EntryRecord> {
        entries(history, role).map(|entry| (entry.number.clone(), entry)).collect()
    };
    let (callers, callees) = (by_number(UaRole::Caller), by_number(UaRole::Callee));
    let mut worst = 0;
    let mut checked = 0;
    let mut findings = Vec::new();
    for (op, cdr) in history.facts::<CdrView>("cdr") {
        let sides = callers.get(cdr.number()).zip(callees.get(cdr.number()));
        let Some((least, most)) = sides.and_then(|(caller, callee)| bounds(caller, callee)) else {
            continue;
        };
        checked += 1;
        let billed = cdr.duration_ms;
        let mut error = least.saturating_sub(billed);
        if let Some((caller, _)) = sides.filter(|_| error > LIMIT_MS) {
            error = error.saturating_sub(free_ms(history, &cdr, caller, least).unwrap_or(0));
        }
        let error = error.max(billed.saturating_sub(most));
        worst = worst.max(error);
        if error > LIMIT_MS {
            let number = cdr.number();
            let detail =
                format!("call {number}: billed {billed} ms, but it lasted {least} to {most} ms");
            findings.push(Finding::new(detail, &lines(history, number, op)));
        }
    }
    if checked == 0 {
        return CheckResult::idle(CHECKER.name, "no CDRs of calls that ended with a BYE");
    }
    CheckResult::of(CHECKER.name, format!("{checked} CDRs, largest error {worst} ms"), findings)
}

/// Returns how much of a call that lasted `talk_ms` may be unbilled, if it was hung up during a fault.
fn free_ms(history: &History, cdr: &CdrView, caller: &EntryRecord, talk_ms: u64) -> Option<u64> {
    let hung_up = super::ms(caller.first(false, "200 INVITE")?) + talk_ms;
    let is_earlier = |op: &HistoryOp| super::ms(op.time) <= hung_up;
    let (fault, _) = history.facts::<Inject>("inject").filter(|(op, _)| is_earlier(op)).last()?;
    let mut recoveries = history.facts::<Converged>("converged");
    if recoveries.any(|(op, _)| op.time > fault.time && is_earlier(op)) {
        return None;
    }
    let in_fault = hung_up - super::ms(fault.time);
    if cdr.cause.starts_with("end time estimated") {
        // An outage is dated from the last recorded sign of service.
        return Some(in_fault + IN_SERVICE_MS);
    }
    // Money runs out at the end of an increment.
    (cdr.billed_seconds? * 1000 == cdr.duration_ms).then_some(in_fault.min(UNPAID_MS))
}

/// Returns the lower and upper bound of the call's duration in milliseconds, or `None` if the call
/// was not answered or no BYE transaction completed.
fn bounds(caller: &EntryRecord, callee: &EntryRecord) -> Option<(u64, u64)> {
    let sent = callee.first(true, "200 INVITE")?;
    let received = caller.first(false, "200 INVITE")?;
    let end =
        |entry: &EntryRecord| Some((entry.first(true, "BYE")?, entry.first(false, "200 BYE")?));
    let (bye_sent, bye_completed) = match (end(caller), end(callee)) {
        (Some((a, b)), Some((c, d))) => (a.min(c), b.max(d)),
        (Some(one), None) | (None, Some(one)) => one,
        (None, None) => return None,
    };
    Some((
        super::ms(bye_sent.saturating_sub(received)),
        super::ms(bye_completed.saturating_sub(sent)),
    ))
}

pub(super) fn lines<'a>(
    history: &'a History,
    number: &str,
    record: &'a HistoryOp,
) -> Vec<&'a HistoryOp> {
    let about = |op: &&HistoryOp| matches!(op.value.field("number"), Some(crate::history::edn::Value::Text(text)) if text == number);
    std::iter::once(record).chain(history.ops.iter().filter(about)).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::Verdict;
    use super::super::builder::HistoryBuilder;
    use super::*;

    #[test]
    fn detects_a_wrong_duration() {
        let billed = |ms| {
            let builder = HistoryBuilder::default().call(1, "100", None).ledgers("100", 5000, &[]);
            check(&builder.cdr("5.0", "100", ms).done()).verdict
        };
        assert_eq!(billed(5100), Verdict::Valid);
        assert_eq!(billed(6500), Verdict::Invalid);
        assert_eq!(billed(3900), Verdict::Invalid);
        assert_eq!(billed(0), Verdict::Invalid);
    }

    #[test]
    fn only_documented_time_within_a_fault_may_be_unbilled() {
        let estimated =
            |ms: u64| json!({"duration_ms": ms, "cause": "end time estimated after an outage"});
        let exhausted = |s: u64| json!({"duration_ms": s * 1000, "billed_seconds": s});
        for (cdr, recovered_at, expected) in [
            (estimated(4000), 11_000, Verdict::Valid),
            (estimated(2000), 11_000, Verdict::Invalid),
            (estimated(4000), 9000, Verdict::Invalid),
            (exhausted(7), 11_000, Verdict::Valid),
            (exhausted(5), 11_000, Verdict::Invalid),
            (json!({"duration_ms": 7000}), 11_000, Verdict::Invalid),
        ] {
            let fault = Inject { id: 1, fault: "kill".into(), targets: vec![1], leader: None };
            let converged = Converged { after: Some(1), ok: true, ms: 0, missing: String::new() };
            let call = HistoryBuilder::default().call(1, "100", None).ledgers("100", 10_000, &[]);
            let run = call.at(5000).fact("inject", &fault).at(recovered_at);
            let history = run.fact("converged", &converged).record("5.0", "100", &cdr).done();
            assert_eq!(check(&history).verdict, expected, "{cdr}");
        }
    }
}

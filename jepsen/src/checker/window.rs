//! Checks that a rate-limited class admits at most rate × time + burst calls in every time window,
//! under any fault.
//!
//! Admission times come from the CDRs, which use the clock of the proposing node. The checker is
//! therefore idle in runs with clock faults.

use holdline_api::{CdrKind, CdrView};
use holdline_check::cluster::excess;
use holdline_cluster_tests::ua::UaRole;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::{CheckResult, Checker, Finding, Verdict};
use crate::fact::{Inject, Limit};
use crate::history::{History, HistoryOp, dialogs};

pub(super) const CHECKER: Checker = Checker {
    name: "limits",
    about: "a class admits at most rate x time + burst calls in every time window",
    check,
};

fn check(history: &History) -> CheckResult {
    let Some((set, limit)) = history.facts::<Limit>("limit").next() else {
        return CheckResult::idle(CHECKER.name, "no limits");
    };
    let clocks = |inject: &Inject| inject.fault.starts_with("clock");
    if history.facts::<Inject>("inject").any(|(_, inject)| clocks(&inject)) {
        return CheckResult::idle(CHECKER.name, "CDR timestamps are unreliable under clock faults");
    }
    let of_class = |cdr: &CdrView| cdr.number().starts_with(&limit.prefix);
    let admitted: Vec<(u64, &HistoryOp)> = history
        .facts::<CdrView>("cdr")
        .filter(|(_, cdr)| of_class(cdr) && cdr.kind != CdrKind::Surplus)
        .filter_map(|(op, cdr)| Some((ms(&cdr.admitted_at)?, op)))
        .collect();
    let rejected = dialogs(history, UaRole::Caller)
        .filter(|(_, dialog)| {
            dialog.number.starts_with(&limit.prefix) && dialog.final_status() == Some(503)
        })
        .count();
    let summary = format!("{} admitted, {rejected} rejected", admitted.len());
    if admitted.is_empty() || rejected == 0 {
        let summary = format!("{summary}: the limit was never reached");
        let verdict = Verdict::Unknown;
        return CheckResult { checker: CHECKER.name, verdict, summary, findings: Vec::new() };
    }
    let spans: Vec<_> = admitted.iter().map(|(at, _)| (*at, *at)).collect();
    let findings = excess(&spans, limit.rate, limit.burst, APART_MS).map(|(calls, (from, to))| {
        let span = to - from;
        let detail = format!(
            "{calls} calls more than {}/s x {span} ms + {} were admitted within {span} ms",
            limit.rate, limit.burst
        );
        let ends = admitted.iter().filter(|(at, _)| [from, to].contains(at)).map(|(_, op)| *op);
        Finding::new(detail, &ends.chain([set]).collect::<Vec<_>>())
    });
    CheckResult::of(CHECKER.name, summary, findings.into_iter().collect())
}

/// Maximum offset between two nodes' views of the limiter clock, caused by the latency of their
/// first log entries. A window may be this much longer than its CDR timestamps suggest.
const APART_MS: u64 = 250;

/// Parses an RFC 3339 timestamp into Unix milliseconds.
fn ms(text: &str) -> Option<u64> {
    let time = OffsetDateTime::parse(text, &Rfc3339).ok()?;
    u64::try_from(time.unix_timestamp_nanos() / 1_000_000).ok()
}

#[cfg(test)]
mod tests {
    use super::super::builder::HistoryBuilder;
    use super::*;

    fn builder(rate: u64, burst: u64, times_ms: &[u64]) -> HistoryBuilder {
        let limit = Limit { prefix: "102".into(), rate, burst };
        let mut builder = HistoryBuilder::default().fact("limit", &limit);
        builder = builder.dialog("102900", UaRole::Caller, "1<503 INVITE");
        for (position, at) in times_ms.iter().enumerate() {
            let started = format!("2026-01-01T00:00:{:02}.{:03}Z", at / 1_000, at % 1_000);
            builder = builder.cdr_admitted(
                &format!("{position}.0"),
                &format!("102{position:03}"),
                &started,
            );
        }
        builder
    }

    #[test]
    fn tolerates_the_clock_offset_between_nodes() {
        let verdict = |at| check(&builder(1, 2, &[0, 0, at]).done()).verdict;
        assert_eq!([verdict(750), verdict(749)], [Verdict::Valid, Verdict::Invalid]);
    }

    #[test]
    fn detects_a_refilled_bucket_and_reports_its_window() {
        let mut times: Vec<u64> = (0..10).collect();
        times.extend((0..10).map(|n| 3_000 + n));
        let result = check(&builder(1, 10, &times).done());
        assert_eq!(result.verdict, Verdict::Invalid);
        let finding = &result.findings[0];
        assert!(
            finding.detail.starts_with("7 calls more than 1/s x 3009 ms + 10"),
            "{}",
            finding.detail
        );
        assert_eq!(finding.lines.len(), 3);
    }

    #[test]
    fn ignores_other_classes_and_is_unknown_without_rejections() {
        let free = builder(1, 1, &[0]).cdr("9.0", "101001", 10).cdr("9.1", "101002", 10).done();
        assert_eq!(check(&free).verdict, Verdict::Valid);
        let limit = Limit { prefix: "102".into(), rate: 1, burst: 1 };
        let calm = HistoryBuilder::default().fact("limit", &limit).cdr("1.0", "102001", 10).done();
        assert_eq!(check(&calm).verdict, Verdict::Unknown);
        assert_eq!(check(&HistoryBuilder::default().done()).verdict, Verdict::Idle);
        let touched = builder(1, 1, &[0, 0]).inject(1, "clock-jump").done();
        assert_eq!(check(&touched).verdict, Verdict::Idle);
    }
}

//! The text and JSON reports.

use std::collections::BTreeMap;
use std::fmt::{Debug, Write as _};

use holdline_check::Report;
use serde_json::json;

use crate::checker::{self, CheckResult, Outcome, Verdict};
use crate::fact::Run;
use crate::history::History;

/// Maximum findings shown per checker.
const SHOWN: usize = 8;

/// Renders the text report.
#[must_use]
pub fn text(history: &History, results: &[CheckResult]) -> String {
    let mut out = String::new();
    // Writing to a string cannot fail.
    let _infallible = write(&mut out, history, results);
    out
}

fn write(out: &mut String, history: &History, results: &[CheckResult]) -> std::fmt::Result {
    for result in results {
        let name = result.checker;
        let summary = &result.summary;
        writeln!(out, "{:8} {name:13} {summary}", word(result.verdict))?;
        for finding in result.findings.iter().take(SHOWN) {
            match &finding.lines[..] {
                [] => writeln!(out, "           - {}", finding.detail)?,
                lines => writeln!(out, "           - {} (lines {lines:?})", finding.detail)?,
            }
        }
        if result.findings.len() > SHOWN {
            writeln!(out, "           - … and {} more", result.findings.len() - SHOWN)?;
        }
    }
    let run = Run::of(history).unwrap_or_default();
    for detail in &run.skipped {
        writeln!(out, "SKIPPED {detail}")?;
    }
    let outcome = Outcome::of(results).label();
    writeln!(
        out,
        "{outcome}: {} history entries, seed {}: {}",
        history.ops.len(),
        run.seed,
        run.command
    )
}

/// Returns the label of a verdict.
pub(super) const fn word(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Valid => "valid",
        Verdict::Invalid => "INVALID",
        Verdict::Unknown => "UNKNOWN",
        Verdict::Idle => "idle",
    }
}

/// Renders the JSON report.
#[must_use]
pub fn json(history: &History, results: &[CheckResult]) -> String {
    let result = |result: &CheckResult| {
        let finding =
            |finding: &checker::Finding| json!({"detail": finding.detail, "lines": finding.lines});
        json!({
            "checker": result.checker,
            "verdict": word(result.verdict).to_lowercase(),
            "summary": result.summary,
            "findings": result.findings.iter().map(finding).collect::<Vec<_>>(),
        })
    };
    let transport = Run::of(history).unwrap_or_default().transport;
    let losses = checker::losses(history);
    let loss = |((fault, phase), cell): (&(String, String), &checker::Losses)| {
        json!({
            "fault": fault, "phase": phase, "transport": transport,
            "calls": cell.calls, "lost": cell.lost, "why": cell.why,
        })
    };
    // The calls of an aborted run had no chance to finish.
    let is_aborted = Outcome::of(results) == Outcome::Aborted;
    let report = if is_aborted { Report::default() } else { checker::report(history) };
    let document = json!({
        "passed": checker::passed(results),
        "aborted": is_aborted,
        "run": Run::of(history),
        "results": results.iter().map(result).collect::<Vec<_>>(),
        "harms": named(report.by_harm()),
        "allowances": named(report.by_allowance()),
        "losses": losses.iter().map(loss).collect::<Vec<_>>(),
    });
    format!("{document:#}\n")
}

fn named(counts: BTreeMap<impl Debug, usize>) -> BTreeMap<String, usize> {
    counts.into_iter().map(|(kind, count)| (format!("{kind:?}"), count)).collect()
}

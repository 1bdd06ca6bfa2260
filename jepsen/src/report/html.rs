//! The self-contained HTML report.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use super::summary::word;
use super::svg::{escape, timeline};
use crate::checker::{self, CheckResult, Outcome, Verdict};
use crate::fact::{Effect, Inject, Run};
use crate::history::{History, HistoryOp};

/// Maximum history entries shown per finding.
const LINES: usize = 12;
/// Maximum findings shown per checker.
const FINDINGS: usize = 50;
/// Maximum characters shown per history entry.
const LINE_CHARS: usize = 1500;

const STYLE: &str = "body{font:14px/1.45 system-ui,sans-serif;margin:24px auto;max-width:1160px;\
padding:0 16px;color:#1c1c1c}h1{font-size:22px}h2{font-size:17px;margin-top:28px}\
table{border-collapse:collapse}td,th{padding:3px 10px;border-bottom:1px solid #e2e2e2;text-align:left;\
vertical-align:top}td.n{text-align:right}code,pre{font:12px/1.4 ui-monospace,monospace}\
pre{background:#f6f6f6;padding:8px;overflow-x:auto;white-space:pre-wrap;word-break:break-all}\
.valid{color:#1a7f37}.invalid,.unknown{color:#c00000;font-weight:600}.idle{color:#777}\
.banner{padding:8px 14px;border-radius:6px;color:#fff;display:inline-block}\
.ok{background:#1a7f37}.bad{background:#c00000}summary{cursor:pointer}td.lost{background:#ffd9d4}";

/// Renders the HTML report.
#[must_use]
pub fn html(history: &History, results: &[CheckResult]) -> String {
    let mut out = String::new();
    // Writing to a string cannot fail.
    let _infallible = write(&mut out, history, results);
    out
}

fn write(out: &mut String, history: &History, results: &[CheckResult]) -> std::fmt::Result {
    let run = Run::of(history).unwrap_or_default();
    let class = if checker::passed(results) { "ok" } else { "bad" };
    let verdict = Outcome::of(results).label();
    writeln!(out, "<!doctype html><html lang=\"en\"><meta charset=\"utf-8\">")?;
    writeln!(out, "<title>Jepsen run, seed {}</title><style>{STYLE}</style>", run.seed)?;
    writeln!(
        out,
        "<h1>{}, {} <span class=\"banner {class}\">{verdict}</span></h1>",
        escape(&run.system),
        escape(&run.workloads.join(", "))
    )?;
    writeln!(
        out,
        "<p>{}, commit <code>{}</code>, network {}, {}, {} nodes, {} history entries<br><code>{}</code></p>",
        escape(&run.started),
        escape(&run.commit),
        escape(&run.world),
        escape(&run.transport),
        run.nodes,
        history.ops.len(),
        escape(&run.command)
    )?;
    if let Some(mutant) = &run.mutant {
        writeln!(out, "<p class=\"invalid\">Deliberately injected bug: {}</p>", escape(mutant))?;
    }
    writeln!(
        out,
        "<h2>Timeline</h2><p>Red bands are active faults and gray bands are recoveries. Bars \
         show each node's share of the slots. Each dot is a call, plotted by start time and \
         time to final response; red dots appear in a finding.</p>"
    )?;
    out.push_str(&timeline(history, results));
    faults(out, history)?;
    losses(out, history)?;
    verdicts(out, history, results)?;
    writeln!(out, "<h2>Skipped</h2><ul>")?;
    for detail in &run.skipped {
        writeln!(out, "<li>{}</li>", escape(detail))?;
    }
    for (detail, why) in crate::fault::NOT_COVERED {
        writeln!(out, "<li>{}: {}</li>", escape(detail), escape(why))?;
    }
    writeln!(out, "</ul></html>")
}

fn faults(out: &mut String, history: &History) -> std::fmt::Result {
    let effects: BTreeMap<u64, Effect> =
        history.facts("effect").map(|(_, effect): (_, Effect)| (effect.id, effect)).collect();
    writeln!(
        out,
        "<h2>Faults</h2><table><tr><th>#</th><th>fault</th><th>node</th><th>leader</th><th>at</th><th>evidence</th></tr>"
    )?;
    for (op, inject) in history.facts::<Inject>("inject") {
        let effect = effects.get(&inject.id);
        let class =
            if effect.is_some_and(|effect| effect.took_effect) { "valid" } else { "invalid" };
        let evidence = effect.map_or("not verified", |effect| effect.evidence.as_str());
        writeln!(
            out,
            "<tr><td class=\"n\">{}</td><td>{}</td><td>{:?}</td><td>{}</td><td class=\"n\">{} ms</td><td class=\"{class}\">{}</td></tr>",
            inject.id,
            escape(&inject.fault),
            inject.targets,
            inject.leader.unwrap_or(0),
            super::ms(op.time),
            escape(evidence)
        )?;
    }
    writeln!(out, "</table>")
}

fn losses(out: &mut String, history: &History) -> std::fmt::Result {
    let transport = escape(&Run::of(history).unwrap_or_default().transport);
    writeln!(
        out,
        "<h2>Harmed calls by fault, phase and \
         transport</h2><table><tr><th>fault</th><th>phase</th><th>transport</th><th>calls</th><th>harmed</th><th>reason</th></tr>"
    )?;
    for ((fault, phase), cell) in checker::losses(history) {
        let why: Vec<String> = cell.why.iter().map(|(why, n)| format!("{n} × {why}")).collect();
        let class = if cell.lost > 0 { "n lost" } else { "n" };
        writeln!(
            out,
            "<tr><td>{}</td><td>{}</td><td>{transport}</td><td class=\"n\">{}</td><td \
             class=\"{class}\">{}</td><td>{}</td></tr>",
            escape(&fault),
            escape(&phase),
            cell.calls,
            cell.lost,
            escape(&why.join("; "))
        )?;
    }
    writeln!(out, "</table>")
}

fn verdicts(out: &mut String, history: &History, results: &[CheckResult]) -> std::fmt::Result {
    writeln!(out, "<h2>Checkers</h2><table>")?;
    for result in results {
        let word = word(result.verdict).to_lowercase();
        writeln!(
            out,
            "<tr><td><b>{}</b></td><td class=\"{word}\">{word}</td><td>{}",
            result.checker,
            escape(&result.summary)
        )?;
        if result.verdict != Verdict::Valid {
            for finding in result.findings.iter().take(FINDINGS) {
                writeln!(out, "<details><summary>{}</summary><pre>", escape(&finding.detail))?;
                for op in
                    finding.lines.iter().take(LINES).filter_map(|line| line_of(history, *line))
                {
                    let text: String = op.to_line().chars().take(LINE_CHARS).collect();
                    writeln!(out, "{}", escape(&text))?;
                }
                writeln!(out, "</pre></details>")?;
            }
            if result.findings.len() > FINDINGS {
                writeln!(out, "<p>… and {} more</p>", result.findings.len() - FINDINGS)?;
            }
        }
        writeln!(out, "</td></tr>")?;
    }
    writeln!(out, "</table>")
}

fn line_of(history: &History, index: u64) -> Option<&HistoryOp> {
    history.ops.iter().find(|op| op.index == index)
}

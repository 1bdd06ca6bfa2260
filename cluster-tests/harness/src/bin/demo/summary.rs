//! The demo's final report: a table, its legend and the result.

use std::time::Duration;

use comfy_table::{CellAlignment, ContentArrangement, Table, presets};
use holdline_cluster_tests::reconcile::{Verdict, percentile};
use holdline_cluster_tests::stage::StagePhase;

/// Number of problems printed without `--verbose`.
const SHOWN: usize = 10;

const LEGEND: &str = "\
calls               Active calls on the node when it was killed.
lost                Calls that did not complete correctly for the caller or the callee.
481                 Responses of 481 Call/Transaction Does Not Exist, which would mean that call state was lost.
first, median, max  Time from the kill until a call received a response from the new owner.
CDRs                Records found / expected.
duplicates          Extra CDRs, which would bill a call twice.
CDR error           Largest difference between a CDR's duration and the duration measured by the user agents.";

/// The result of one phase.
#[derive(Debug)]
pub(crate) struct Row {
    pub(crate) phase: StagePhase,
    pub(crate) killed: String,
    pub(crate) verdict: Verdict,
}

/// The results of all phases.
#[derive(Debug, Default)]
pub(crate) struct Summary {
    pub(crate) rows: Vec<Row>,
    /// Total number of CDRs in the cluster.
    pub(crate) cdrs: usize,
    /// Messages that matched no call.
    pub(crate) strays: Vec<String>,
}

impl Row {
    /// Returns the one-line result that is printed after the phase.
    pub(crate) fn sentence(&self) -> String {
        let verdict = &self.verdict;
        let killed = &self.killed;
        let takeover = verdict.takeover.first().map_or_else(
            || "no call was waiting for a response".to_owned(),
            |first| format!("first response after {} ms", first.as_millis()),
        );
        let (calls, lost) = (verdict.calls, verdict.lost.len());
        format!("killed {killed} with {calls} active calls: {lost} lost, {takeover}")
    }

    fn cells(&self) -> Vec<String> {
        let verdict = &self.verdict;
        let ms = |time: Option<Duration>| time.map_or("–".into(), |t| t.as_millis().to_string());
        vec![
            self.phase.title().into(),
            self.killed.clone(),
            verdict.calls.to_string(),
            verdict.lost.len().to_string(),
            verdict.not_found.to_string(),
            ms(verdict.takeover.first().copied()),
            ms(verdict.takeover_percentile(50)),
            ms(verdict.takeover.last().copied()),
            format!("{}/{}", verdict.cdrs_found, verdict.cdrs_expected),
            verdict.cdr_duplicates.to_string(),
            verdict.duration_error.as_millis().to_string(),
        ]
    }

    /// Checks that CDR durations are accurate to within the takeover time plus one second.
    fn billing_ok(&self) -> bool {
        let takeover = self.verdict.takeover.last().copied().unwrap_or_default();
        self.verdict.duration_error <= takeover + Duration::from_secs(1)
    }
}

impl Summary {
    pub(crate) fn clean(&self) -> bool {
        let all = self.rows.iter().all(|row| row.verdict.clean() && row.billing_ok());
        let due: usize = self.rows.iter().map(|row| row.verdict.cdrs_expected).sum();
        all && !self.rows.is_empty() && self.strays.is_empty() && self.cdrs == due
    }

    pub(crate) fn lines(&self, verbose: bool) -> Vec<String> {
        let mut lines = vec![String::new(), self.table(), String::new(), LEGEND.into()];
        lines.push(String::new());
        lines.extend(self.problems(if verbose { usize::MAX } else { SHOWN }));
        lines.push(self.verdict());
        lines
    }

    fn table(&self) -> String {
        let mut table = Table::new();
        table.load_preset(presets::UTF8_FULL_CONDENSED);
        table.set_content_arrangement(ContentArrangement::Disabled);
        table.set_header([
            "call phase",
            "killed",
            "calls",
            "lost",
            "481",
            "first ms",
            "median ms",
            "max ms",
            "CDRs",
            "duplicates",
            "CDR error ms",
        ]);
        for row in &self.rows {
            table.add_row(row.cells());
        }
        for column in table.column_iter_mut().skip(2) {
            column.set_cell_alignment(CellAlignment::Right);
        }
        table.to_string()
    }

    fn problems(&self, limit: usize) -> Vec<String> {
        let mut all = Vec::new();
        for row in &self.rows {
            let title = row.phase.title();
            let verdict = &row.verdict;
            all.extend(
                verdict.lost.iter().map(|(call, loss)| format!("{title}: call {call} {loss}")),
            );
            let anomalies = verdict.anomalies.iter();
            all.extend(anomalies.map(|(call, what)| format!("{title}: call {call}: {what:?}")));
            if verdict.spoke_too_soon > 0 {
                all.push(format!(
                    "{title}: {} calls received a message before it was committed by a quorum",
                    verdict.spoke_too_soon
                ));
            }
            if !row.billing_ok() {
                let ms = verdict.duration_error.as_millis();
                all.push(format!("{title}: a CDR's duration is wrong by {ms} ms"));
            }
        }
        all.extend(self.strays.iter().map(|stray| format!("message matches no call: {stray}")));
        let more = all.len().saturating_sub(limit);
        all.truncate(limit);
        if more > 0 {
            all.push(format!("… and {more} more (--verbose shows them)"));
        }
        all
    }

    fn verdict(&self) -> String {
        let sum = |count: fn(&Verdict) -> usize| -> usize {
            self.rows.iter().map(|row| count(&row.verdict)).sum()
        };
        let (calls, lost) = (sum(|v| v.calls), sum(|v| v.lost.len()));
        let (due, found) = (sum(|v| v.cdrs_expected), sum(|v| v.cdrs_found));
        let twice = sum(|v| v.cdr_duplicates);
        let kills = self.rows.len();
        let mut times: Vec<Duration> =
            self.rows.iter().filter_map(|row| row.verdict.takeover.first().copied()).collect();
        times.sort_unstable();
        let median = percentile(&times, 50).unwrap_or_default().as_millis();
        let longest = times.last().copied().unwrap_or_default().as_millis();
        if self.clean() {
            return format!(
                "NO CALLS LOST. All {calls} calls survived {kills} node kills and ended as \
                 intended.\nEach was billed exactly once ({found} CDRs for {due} \
                 calls).\nFailover time, from kill to first response: {median} ms median, \
                 {longest} ms maximum."
            );
        }
        format!(
            "FAILED. After {kills} node kills with {calls} calls: {lost} calls lost, {} of \
             {due} CDRs missing, {twice} duplicate CDRs,\n{} CDRs in total, {} unmatched \
             messages. See the details above. The node logs have been kept.",
            due - found,
            self.cdrs,
            self.strays.len()
        )
    }
}

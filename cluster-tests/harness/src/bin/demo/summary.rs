//! The demo's final report: a table, its legend and the result.

use std::time::Duration;

use comfy_table::{CellAlignment, ContentArrangement, Table, presets};
use holdline_check::Report;
use holdline_cluster_tests::reconcile::{Verdict, percentile};
use holdline_cluster_tests::stage::StagePhase;

/// Number of problems printed without `--verbose`.
const SHOWN: usize = 10;

/// The longest gap in relayed audio that `docs/reference/guarantees.md` allows after a crash.
const MAX_AUDIO_GAP: Duration = Duration::from_secs(1);

const LEGEND: &str = "\
calls               Active calls on the node when it was killed.
harmed              Calls that failed, were hung up by the switch, rang twice, waited too long, or were billed wrongly.
first, median, max  Time from the kill until a call received a response from the new owner.
CDRs                Records found / expected.
CDR error           Largest difference between a CDR's duration and the talk time. Above 1 s, it needs an allowance.
allowances          Harm that a fault makes unavoidable. jepsen/README.md states each kind.";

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
    /// The longest gap in the audio of the relayed call.
    pub(crate) audio_gap: Duration,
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
        let calls = verdict.report.calls;
        let harmed = verdict.report.harmed();
        format!("killed {killed} with {calls} active calls: {harmed} harmed, {takeover}")
    }

    fn cells(&self) -> Vec<String> {
        let verdict = &self.verdict;
        let ms = |time: Option<Duration>| time.map_or("–".into(), |t| t.as_millis().to_string());
        vec![
            self.phase.title().into(),
            self.killed.clone(),
            verdict.report.calls.to_string(),
            verdict.report.harmed().to_string(),
            ms(verdict.takeover.first().copied()),
            ms(percentile(&verdict.takeover, 50)),
            ms(verdict.takeover.last().copied()),
            format!("{}/{}", verdict.cdrs_found, verdict.report.calls),
            verdict.duration_error.as_millis().to_string(),
        ]
    }
}

impl Summary {
    fn report(&self) -> Report {
        let mut all = Report::default();
        self.rows.iter().for_each(|row| all.merge(&row.verdict.report));
        all
    }

    pub(crate) fn clean(&self) -> bool {
        let all =
            self.rows.iter().all(|row| row.verdict.clean()) && self.audio_gap <= MAX_AUDIO_GAP;
        all && !self.rows.is_empty() && self.strays.is_empty() && self.cdrs == self.report().calls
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
        table.load_style(presets::UTF8_FULL_CONDENSED);
        table.set_content_arrangement(ContentArrangement::Disabled);
        table.set_header([
            "call phase",
            "killed",
            "calls",
            "harmed",
            "first ms",
            "median ms",
            "max ms",
            "CDRs",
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
        if self.audio_gap > MAX_AUDIO_GAP {
            let [gap, limit] = [self.audio_gap, MAX_AUDIO_GAP].map(|time| time.as_millis());
            all.push(format!("relayed call: no audio for {gap} ms, instead of at most {limit}"));
        }
        for row in &self.rows {
            let title = row.phase.title();
            let verdict = &row.verdict;
            all.extend(verdict.report.harms().map(|finding| format!("{title}: {finding}")));
            if verdict.spoke_too_soon > 0 {
                all.push(format!(
                    "{title}: {} calls received a message before it was committed by a quorum",
                    verdict.spoke_too_soon
                ));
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
        let report = self.report();
        let kills = self.rows.len();
        let mut times: Vec<Duration> =
            self.rows.iter().filter_map(|row| row.verdict.takeover.first().copied()).collect();
        times.sort_unstable();
        let median = percentile(&times, 50).unwrap_or_default().as_millis();
        let longest = times.last().copied().unwrap_or_default().as_millis();
        if self.clean() {
            return format!(
                "NO CALL WAS HARMED by {kills} node kills: {report}.\nEach call ended as intended and \
                 was billed exactly once.\nFailover time, from kill to first response: {median} ms \
                 median, {longest} ms maximum."
            );
        }
        format!(
            "FAILED after {kills} node kills: {report}.\n{} CDRs in total, {} unmatched messages. \
             See the details above. The node logs have been kept.",
            self.cdrs,
            self.strays.len()
        )
    }
}

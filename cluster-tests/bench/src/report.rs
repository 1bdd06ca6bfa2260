//! The JSON report, and its rendering as text. Neither knows anything about individual scenarios.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result};
use comfy_table::{Table, presets};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::machine::{self, Machine};
use crate::stats;

/// Everything that one invocation measured.
#[derive(Debug, Serialize)]
pub(crate) struct Report {
    /// The start time in RFC 3339 format.
    pub(crate) started: String,
    /// The Git commit, with `-dirty` if the working tree had changes.
    commit: String,
    /// The build profile of the measured binary.
    profile: String,
    /// The command that repeats the benchmark.
    command: String,
    machine: Machine,
    results: Vec<Case>,
    goals: Vec<Goal>,
    /// Remarks on how to interpret the results.
    pub(crate) notes: Vec<String>,
    /// Systems that were not measured, with the reason.
    pub(crate) skipped: Vec<String>,
    /// Runs that failed or lost calls.
    pub(crate) errors: Vec<String>,
}

/// The measurements of one scenario with one set of parameters.
#[derive(Debug, Serialize)]
struct Case {
    scenario: String,
    parameters: Map<String, Value>,
    measurements: Vec<Measurement>,
}

#[derive(Debug, Serialize)]
struct Measurement {
    name: String,
    unit: String,
    /// The median of the samples.
    value: f64,
    /// One value per run, in the order of the runs.
    samples: Vec<f64>,
}

/// A row of the final table. Missing it is not an error, because speed depends on the machine.
#[derive(Debug, Serialize)]
struct Goal {
    name: String,
    target: Target,
    /// One value for each run that could measure it.
    samples: Vec<f64>,
}

/// The bound that the median of a [`Goal`] should keep.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Target {
    AtMost(f64),
    AtLeast(f64),
}

impl Goal {
    fn row(&self) -> [String; 4] {
        let target = match self.target {
            Target::AtMost(limit) => format!("at most {}", number(limit)),
            Target::AtLeast(limit) => format!("at least {}", number(limit)),
        };
        if self.samples.is_empty() {
            return [self.name.clone(), target, "-".to_owned(), "not measured".to_owned()];
        }
        let median = stats::median(&self.samples);
        let is_met = match self.target {
            Target::AtMost(limit) => median <= limit,
            Target::AtLeast(limit) => median >= limit,
        };
        let verdict = if is_met { "met" } else { "missed" };
        [self.name.clone(), target, cell(&self.samples), verdict.to_owned()]
    }
}

/// The values that one run measured, as `(name, unit, value)`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Sample(Vec<(String, String, f64)>);

impl Sample {
    /// Returns the value with this name.
    pub(crate) fn get(&self, name: &str) -> Option<f64> {
        self.0.iter().find(|(other, ..)| other == name).map(|(.., value)| *value)
    }

    /// Adds a value, rounded to three decimals. A missing or non-finite value is omitted.
    pub(crate) fn add(&mut self, name: &str, unit: &str, value: impl Into<Option<f64>>) {
        if let Some(value) = value.into().filter(|value| value.is_finite()) {
            self.0.push((name.to_owned(), unit.to_owned(), (value * 1e3).round() / 1e3));
        }
    }

    /// Adds `NAME_p50`, `NAME_p99` and `NAME_max` in milliseconds, unless `times` is empty.
    pub(crate) fn add_latency(&mut self, name: &str, times: &[Duration]) {
        for (suffix, percent) in [("p50", 50), ("p99", 99), ("max", 100)] {
            self.add(&format!("{name}_{suffix}"), "ms", stats::percentile_ms(times, percent));
        }
    }

    /// Formats all values on one line, for progress output.
    pub(crate) fn to_line(&self) -> String {
        let values = self.0.iter().map(|(name, _, value)| format!("{name}={}", number(*value)));
        values.collect::<Vec<_>>().join(" ")
    }
}

impl Report {
    /// Creates an empty report that describes this machine and this build.
    pub(crate) fn new() -> Self {
        let args: Vec<String> = std::env::args().skip(1).collect();
        Self {
            started: format!("{:.0}", jiff::Timestamp::now()),
            commit: machine::commit(),
            profile: machine::profile(),
            command: format!("make bench ARGS='{}'", args.join(" ")),
            machine: Machine::inspect(),
            results: Vec::new(),
            goals: Vec::new(),
            notes: Vec::new(),
            skipped: Vec::new(),
            errors: Vec::new(),
        }
    }

    /// Records a run. Runs with the same scenario and parameters become samples of one result.
    pub(crate) fn record(&mut self, scenario: &str, parameters: &Value, sample: &Sample) {
        let parameters = parameters.as_object().cloned().unwrap_or_default();
        let same = |case: &Case| case.scenario == scenario && case.parameters == parameters;
        let index = self.results.iter().position(same).unwrap_or(self.results.len());
        if index == self.results.len() {
            self.results.push(Case { scenario: scenario.into(), parameters, measurements: vec![] });
        }
        let measurements = &mut self.results[index].measurements;
        for (name, unit, value) in sample.0.iter().cloned() {
            match measurements.iter_mut().find(|known| known.name == name) {
                Some(known) => {
                    known.samples.push(value);
                    known.value = stats::median(&known.samples);
                }
                None => measurements.push(Measurement { name, unit, value, samples: vec![value] }),
            }
        }
    }

    /// Records one run's result for a goal. Runs with the same name become samples of one row.
    pub(crate) fn record_goal(&mut self, name: &str, target: Target, value: Option<f64>) {
        let value = value.filter(|value| value.is_finite());
        match self.goals.iter_mut().find(|goal| goal.name == name) {
            Some(goal) => goal.samples.extend(value),
            None => {
                let samples = value.into_iter().collect();
                self.goals.push(Goal { name: name.to_owned(), target, samples });
            }
        }
    }

    /// Writes the report as JSON, creating the parent directory if necessary.
    pub(crate) fn write(&self, path: &Path) -> Result<()> {
        let json = serde_json::to_string_pretty(self)?;
        let directory = path.parent().map_or(Ok(()), fs::create_dir_all);
        directory
            .and_then(|()| fs::write(path, json))
            .with_context(|| format!("cannot write {}", path.display()))
    }

    /// Renders the report for a terminal, with one table for each kind of result.
    pub(crate) fn to_text(&self) -> String {
        let Self { commit, profile, machine, .. } = self;
        let mut lines = vec![format!("\nCommit {commit}, profile {profile}\n{machine}")];
        let mut groups: Vec<Vec<&Case>> = Vec::new();
        for case in &self.results {
            let alike = |other: &Case| {
                other.scenario == case.scenario
                    && other.parameters.keys().eq(case.parameters.keys())
            };
            match groups.iter_mut().find(|group| alike(group[0])) {
                Some(group) => group.push(case),
                None => groups.push(vec![case]),
            }
        }
        for group in &groups {
            let mut table = Table::new();
            table.load_style(presets::NOTHING).add_rows(grid(group));
            lines.push(format!("\n{}\n{}", group[0].scenario, table.trim_fmt()));
        }
        if !self.goals.is_empty() {
            let mut table = Table::new();
            table.load_style(presets::NOTHING).add_row(["", "goal", "result", ""]);
            table.add_rows(self.goals.iter().map(Goal::row));
            lines.push(format!("\ngoals\n{}", table.trim_fmt()));
        }
        lines.push("\nRepeated runs are shown as: median (minimum..maximum)".to_owned());
        lines.extend(self.notes.iter().map(|note| format!("Note: {note}")));
        lines.extend(self.skipped.iter().map(|reason| format!("Skipped: {reason}")));
        lines.extend(self.errors.iter().map(|error| format!("ERROR: {error}")));
        lines.join("\n")
    }
}

/// Lays out cases that have the same parameter names. The longer dimension runs downward.
fn grid(cases: &[&Case]) -> Vec<Vec<String>> {
    fn row(label: String, cases: &[&Case], cell: impl Fn(&Case) -> Option<String>) -> Vec<String> {
        let cells = cases.iter().map(|case| cell(case).unwrap_or_else(|| "-".to_owned()));
        std::iter::once(label).chain(cells).collect()
    }
    let mut rows = Vec::new();
    for key in cases[0].parameters.keys() {
        rows.push(row(key.clone(), cases, |case| {
            Some(case.parameters.get(key)?.to_string().replace('"', ""))
        }));
    }
    for Measurement { name, unit, .. } in cases.iter().flat_map(|case| &case.measurements) {
        let label = format!("{name} [{unit}]");
        if rows.iter().all(|row| row[0] != label) {
            rows.push(row(label, cases, |case| {
                let measurement = case.measurements.iter().find(|other| other.name == *name)?;
                Some(cell(&measurement.samples))
            }));
        }
    }
    if cases.len() <= rows.len() {
        return rows;
    }
    (0..=cases.len()).map(|column| rows.iter().map(|row| row[column].clone()).collect()).collect()
}

/// Formats the median and the range of at least one sample.
fn cell(samples: &[f64]) -> String {
    let min = samples.iter().copied().fold(f64::INFINITY, f64::min);
    let max = samples.iter().copied().fold(f64::NEG_INFINITY, f64::max);
    let median = number(stats::median(samples));
    if min == max { median } else { format!("{median} ({}..{})", number(min), number(max)) }
}

/// Formats a whole number exactly, and any other with about three significant digits.
fn number(value: f64) -> String {
    let decimals = match value.abs() {
        size if size >= 100.0 || size.fract() == 0.0 => 0,
        10.0.. => 1,
        1.0.. => 2,
        _ => 3,
    };
    format!("{value:.decimals$}")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn report(runs: &[(&str, f64)]) -> Report {
        let mut report = Report::new();
        for (system, cpu) in runs {
            let mut sample = Sample::default();
            sample.add("cpu", "ms/call", *cpu);
            sample.add("cdrs", "CDRs", (*system == "a").then_some(7.0));
            report.record("load", &json!({ "system": system }), &sample);
        }
        report
    }

    fn rows(report: &Report) -> Vec<Vec<String>> {
        grid(&report.results.iter().collect::<Vec<_>>())
    }

    #[test]
    fn repeated_runs_become_samples_of_one_result() {
        let report = report(&[("b", 3.0), ("b", 1.0), ("b", 1.5)]);
        let cpu =
            json!({"name": "cpu", "unit": "ms/call", "value": 1.5, "samples": [3.0, 1.0, 1.5]});
        assert_eq!(
            serde_json::to_value(&report).unwrap()["results"],
            json!([{"scenario": "load", "parameters": {"system": "b"}, "measurements": [cpu]}])
        );
    }

    #[test]
    fn the_table_shows_medians_ranges_and_missing_values() {
        assert_eq!(
            rows(&report(&[("a", 1.0), ("b", 12.34), ("a", 2.0)])),
            [
                ["system", "a", "b"],
                ["cpu [ms/call]", "1.50 (1..2)", "12.3"],
                ["cdrs [CDRs]", "7", "-"]
            ]
        );
    }

    #[test]
    fn a_goal_is_checked_against_the_median_of_its_runs() {
        let mut report = report(&[]);
        for value in [1.0, 9.0, 2.0] {
            report.record_goal("delay", Target::AtMost(3.0), Some(value));
            report.record_goal("rate", Target::AtLeast(3.0), Some(value));
            report.record_goal("ratio", Target::AtMost(3.0), None);
        }
        assert_eq!(
            report.goals.iter().map(Goal::row).collect::<Vec<_>>(),
            [
                ["delay", "at most 3", "2 (1..9)", "met"],
                ["rate", "at least 3", "2 (1..9)", "missed"],
                ["ratio", "at most 3", "-", "not measured"]
            ]
        );
    }

    #[test]
    fn a_table_with_many_cases_has_one_row_per_case() {
        assert_eq!(
            rows(&report(&[("b", 1.0), ("c", 2.0), ("d", 3.0)])),
            [["system", "cpu [ms/call]"], ["b", "1"], ["c", "2"], ["d", "3"]]
        );
    }
}

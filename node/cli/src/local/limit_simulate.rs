//! `holdline limit simulate`: runs limits against a traffic pattern or exported CDRs, offline.

use std::fmt::Display;
use std::fs::File;
use std::io::BufReader;
use std::path::{Path, PathBuf};

use clap::ArgGroup;
use holdline_api::{Cell, Grid, Millis, Name, ToCell as _, counted, time};
use holdline_model::limit::{Dimension, LimitConfig, Match};

use super::limit_file;
use super::simulate::pattern::LoadPattern;
use super::simulate::{ClassTally, SimulatedRejection, SimulationOutcome, cdrs, percent, simulate};
use crate::error::CliError;
use crate::human;
use crate::output::Console;
use crate::target::ClusterTarget;

#[derive(Clone, Debug, clap::Args)]
#[command(group(ArgGroup::new("traffic").required(true).args(["pattern", "cdrs"])))]
pub(crate) struct SimulateArgs {
    /// Limits file in TOML, or in JSON if its name ends in .json
    file: PathBuf,
    /// Traffic flows, comma-separated, such as 'tenant=acme rate=100/s for=60s'
    #[arg(long, value_name = "FLOWS")]
    pattern: Option<String>,
    /// Replay the calls in a file written by `cdr export` (CSV or JSON Lines)
    #[arg(long, value_name = "FILE")]
    cdrs: Option<PathBuf>,
}

pub(crate) fn run(
    target: &ClusterTarget,
    args: &SimulateArgs,
    output: &mut Console,
) -> Result<(), CliError> {
    let config = limit_file::read(&args.file)?;
    let mut notes = Vec::new();
    let outcome = if let Some(file) = &args.cdrs {
        let calls = calls(file)?;
        let began = time::format(Millis(calls.began_ms));
        notes.push(format!("the first call started at {}", began.to_cell()));
        notes.extend(unknown_to_cdrs(&config));
        simulate(&config, calls.span_ms, calls.offers.into_iter())
    } else {
        let pattern = LoadPattern::from_line(args.pattern.as_deref().unwrap_or_default())
            .map_err(|error| invalid("--pattern", error))?;
        simulate(&config, pattern.span_ms(), pattern.offers())
    };
    let outcome = outcome.map_err(|rejection| invalid(args.file.display(), rejection))?;
    if target.is_json() {
        let text = serde_json::to_string(&outcome).map_err(std::io::Error::other)?;
        return Ok(output.line(&text)?);
    }
    show(&outcome, &notes, output)
}

fn calls(file: &Path) -> Result<cdrs::RecordedCalls, CliError> {
    let open = File::open(file).map_err(|error| invalid(file.display(), error))?;
    cdrs::read(BufReader::new(open)).map_err(|error| invalid(file.display(), error))
}

fn invalid(input: impl Display, error: impl Display) -> CliError {
    CliError::Simulation { input: input.to_string(), error: error.to_string() }
}

/// Returns a note for each limit that depends on the source address or PoP, which the simulation
/// does not read from CDRs.
fn unknown_to_cdrs(config: &LimitConfig) -> Vec<String> {
    let uses_origin = |matches: &Match| !matches.source.is_empty() || !matches.pop.is_empty();
    let is_origin = |by: Dimension| matches!(by, Dimension::Source | Dimension::Pop);
    let classes = config.class.iter().map(|class| (&class.name, &class.matches, None));
    let per_key = config.per_key.iter().map(|limit| (&limit.name, &limit.matches, Some(limit.by)));
    let concurrent = config.concurrent.iter().map(|limit| (&limit.name, &limit.matches, limit.by));
    let mut notes = Vec::new();
    for (name, matches, by) in classes.chain(per_key).chain(concurrent) {
        if uses_origin(matches) || by.is_some_and(is_origin) {
            notes.push(format!(
                "\"{name}\" depends on the source address or PoP, which are not replayed from CDRs"
            ));
        }
    }
    notes
}

fn show(
    outcome: &SimulationOutcome,
    notes: &[String],
    output: &mut Console,
) -> Result<(), CliError> {
    let SimulationOutcome { offered, admitted, rejected, span_ms, .. } = outcome;
    output.line(&format!(
        "{offered} in {}: {admitted} admitted, {rejected} rejected ({})",
        human::duration(*span_ms),
        percent(*rejected, *offered),
        offered = counted(offered, "request")
    ))?;
    for note in notes {
        output.line(&format!("note: {note}"))?;
    }
    output.line("")?;
    let mut classes = Grid::new(&outcome.classes);
    for (row, class) in classes.rows.iter_mut().zip(&outcome.classes) {
        row[0] = Cell::Text(format!("{}{}", "  ".repeat(depth(class, outcome)), class.class));
    }
    output.grid(&classes)?;
    output.line("")?;
    chart(outcome, output)?;
    let Some(first) = &outcome.first_rejected else {
        return Ok(output.line("no request would be rejected")?);
    };
    output.document(&format!("first rejection: {}", describe_rejection(first)))?;
    for (by, count) in &outcome.rejected_by {
        output.line(&format!("rejected by {by}: {count}"))?;
    }
    output.line("")?;
    Ok(output.table(&outcome.most_rejected)?)
}

fn depth(class: &ClassTally, outcome: &SimulationOutcome) -> usize {
    let parent_of = |name: &Name| outcome.classes.iter().find(|class| class.class == *name);
    std::iter::successors(Some(class), |class| class.parent.as_ref().and_then(parent_of)).count()
        - 1
}

fn describe_rejection(first: &SimulatedRejection) -> String {
    let SimulatedRejection { operation, by, shortage, status, .. } = first;
    let attributes = [
        ("tenant", &first.tenant),
        ("trunk", &first.trunk),
        ("caller", &first.caller),
        ("called", &first.called),
    ];
    let attributes: Vec<String> = attributes
        .iter()
        .filter(|(_, value)| !value.is_empty())
        .map(|(key, value)| format!("{key} {value}"))
        .collect();
    let attributes = if attributes.is_empty() {
        "an unspecified caller".to_owned()
    } else {
        attributes.join(", ")
    };
    format!(
        "{operation} after {}\n  from {attributes}\n  rejected with {status} by {by} (out of {shortage}), retry after {}",
        human::duration(first.at_ms),
        human::duration(first.retry_after_ms),
    )
}

/// Draws the request rate over time: admitted requests solid, rejected ones shaded on top.
fn chart(outcome: &SimulationOutcome, output: &mut Console) -> Result<(), CliError> {
    let most = outcome.bins.iter().map(|bin| bin.offered).max().unwrap_or(0);
    if most == 0 {
        return Ok(());
    }
    let bins = u64::try_from(outcome.bins.len()).unwrap_or(1).max(1);
    let per_second = |count: u64| count * 1_000 * bins / outcome.span_ms.max(1);
    output.line("requests per second: \u{2588} admitted, \u{2591} rejected")?;
    for line in (0..HEIGHT).rev() {
        // A cell is drawn if the bar covers more than half of it.
        let reaches = |count: u64| count * 2 * HEIGHT > most * (2 * line + 1);
        let cells: String = outcome
            .bins
            .iter()
            .map(|bin| match (reaches(bin.offered - bin.rejected), reaches(bin.offered)) {
                (true, _) => '\u{2588}',
                (false, true) => '\u{2591}',
                (false, false) => ' ',
            })
            .collect();
        let label = match line {
            _ if line == HEIGHT - 1 => per_second(most).to_string(),
            0 => "0".to_owned(),
            _ => String::new(),
        };
        output.line(format!("{label:>9} \u{2502}{cells}").trim_end())?;
    }
    let width = outcome.bins.len();
    output.line(&format!("{:>9} \u{2514}{}", "", "\u{2500}".repeat(width)))?;
    let end = human::duration(outcome.span_ms);
    output.line(&format!("{:>9}  0{end:>rest$}", "", rest = width - 1))?;
    Ok(output.line("")?)
}

/// Height of the chart, in lines.
const HEIGHT: u64 = 8;

//! `holdline limit simulate`: runs limits against a traffic pattern or exported CDRs, offline.

use std::fs::File;
use std::io::BufReader;
use std::path::{Path, PathBuf};

use clap::ArgGroup;
use holdline_api::time;
use holdline_model::Name;
use holdline_model::limit::{Dimension, LimitConfig, Match};

use super::limit;
use crate::error::CliError;
use crate::human;
use crate::output::Console;
use crate::simulate::pattern::LoadPattern;
use crate::simulate::{ClassTally, SimulatedRejection, SimulationOutcome, cdrs, simulate};
use crate::target::ClusterTarget;

#[derive(Clone, Debug, clap::Args)]
#[command(group(ArgGroup::new("traffic").required(true).args(["pattern", "pattern_file", "cdrs"])))]
pub(crate) struct SimulateArgs {
    /// Limits file in TOML, or in JSON if its name ends in .json
    file: PathBuf,
    /// Traffic flows, comma-separated, such as 'tenant=acme rate=100/s for=60s'
    #[arg(long, value_name = "FLOWS")]
    pattern: Option<String>,
    /// Traffic flows as a TOML file, with one `[[flow]]` table per flow
    #[arg(long, value_name = "FILE")]
    pattern_file: Option<PathBuf>,
    /// Replay the calls in a file written by `cdr export` (CSV or JSON Lines)
    #[arg(long, value_name = "FILE")]
    cdrs: Option<PathBuf>,
}

pub(super) fn run(
    target: &ClusterTarget,
    args: &SimulateArgs,
    output: &mut Console,
) -> Result<(), CliError> {
    let config = limit::read(&args.file)?;
    let invalid =
        |input: &str, error: String| CliError::Simulation { input: input.to_owned(), error };
    let rejected = |rejection: holdline_model::Rejection| {
        invalid(&args.file.display().to_string(), rejection.to_string())
    };
    let (outcome, notes) = match (&args.pattern, &args.pattern_file, &args.cdrs) {
        (Some(line), _, _) => {
            let pattern = LoadPattern::from_line(line)
                .map_err(|error| invalid("--pattern", error.to_string()))?;
            (simulate(&config, pattern.span_ms(), pattern.offers()).map_err(rejected)?, Vec::new())
        }
        (None, Some(file), _) => {
            let name = file.display().to_string();
            let text =
                std::fs::read_to_string(file).map_err(|error| invalid(&name, error.to_string()))?;
            let pattern =
                LoadPattern::from_toml(&text).map_err(|error| invalid(&name, error.to_string()))?;
            (simulate(&config, pattern.span_ms(), pattern.offers()).map_err(rejected)?, Vec::new())
        }
        (None, None, Some(file)) => {
            let calls = calls(file)?;
            let mut notes = unknown_to_cdrs(&config);
            let began = time::format(holdline_model::Millis(calls.began_ms));
            notes.insert(0, format!("the first call started at {}", human::time(&began)));
            let offers = calls.offers.into_iter();
            (simulate(&config, calls.span_ms, offers).map_err(rejected)?, notes)
        }
        (None, None, None) => return Ok(()),
    };
    if target.is_json() {
        let text = serde_json::to_string(&outcome)
            .map_err(|error| CliError::Output(std::io::Error::other(error)))?;
        return Ok(output.line(&text)?);
    }
    show(&outcome, &notes, output)
}

fn calls(file: &Path) -> Result<cdrs::RecordedCalls, CliError> {
    let invalid = |error: String| CliError::Simulation { input: file.display().to_string(), error };
    let open = File::open(file).map_err(|error| invalid(error.to_string()))?;
    cdrs::read(BufReader::new(open)).map_err(|error| invalid(error.to_string()))
}

/// Returns a note for each limit that depends on the source address or PoP, which the simulation
/// does not read from CDRs.
fn unknown_to_cdrs(config: &LimitConfig) -> Vec<String> {
    let uses_origin = |matches: &Match| !matches.source.is_empty() || !matches.pop.is_empty();
    let by = |by: Dimension| matches!(by, Dimension::Source | Dimension::Pop);
    let classes = config.class.iter().filter(|class| uses_origin(&class.matches)).map(|c| &c.name);
    let limit = config.per_key.iter().filter(|limit| uses_origin(&limit.matches) || by(limit.by));
    let concurrent = config
        .concurrent
        .iter()
        .filter(|limit| uses_origin(&limit.matches) || limit.by.is_some_and(by));
    let names: Vec<&Name> =
        classes.chain(limit.map(|e| &e.name)).chain(concurrent.map(|c| &c.name)).collect();
    let note = |name: &&Name| {
        format!("\"{name}\" depends on the source address or PoP, which are not replayed from CDRs")
    };
    names.iter().map(note).collect()
}

fn show(
    outcome: &SimulationOutcome,
    notes: &[String],
    output: &mut Console,
) -> Result<(), CliError> {
    let SimulationOutcome { offered, admitted, rejected, span_ms, .. } = outcome;
    output.line(&format!(
        "{offered} requests in {}: {admitted} admitted, {rejected} rejected ({})",
        human::duration(*span_ms),
        percent(*rejected, *offered),
    ))?;
    for note in notes {
        output.line(&format!("note: {note}"))?;
    }
    output.line("")?;
    let header = ["CLASS", "OFFERED", "ADMITTED", "REJECTED", "DELAYED", "MAX DELAY", "MARKED"];
    let rows = outcome.classes.iter().map(|class| row(class, depth(class, outcome)));
    output.table(&header, &[1, 2, 3, 4, 5, 6], rows.collect())?;
    output.line("")?;
    chart(outcome, output)?;
    let Some(first) = &outcome.first_rejected else {
        return Ok(output.line("no request would be rejected")?);
    };
    output.document(&format!("first rejection: {}", describe_rejection(first)))?;
    for (by, count) in &outcome.rejected_by {
        output.line(&format!("rejected by {by}: {count}"))?;
    }
    let header = ["TENANT", "TRUNK", "OFFERED", "REJECTED", "PERCENT"];
    let rows = outcome.most_rejected.iter().map(|share| {
        let part = percent(share.rejected, share.offered);
        let (offered, rejected) = (share.offered.to_string(), share.rejected.to_string());
        vec![dash(&share.tenant), dash(&share.trunk), offered, rejected, part]
    });
    output.line("")?;
    Ok(output.table(&header, &[2, 3, 4], rows.collect())?)
}

fn depth(class: &ClassTally, outcome: &SimulationOutcome) -> usize {
    let parent_of = |name: &Name| outcome.classes.iter().find(|class| class.class == *name);
    std::iter::successors(Some(class), |class| class.parent.as_ref().and_then(parent_of)).count()
        - 1
}

fn row(class: &ClassTally, depth: usize) -> Vec<String> {
    vec![
        format!("{}{}", "  ".repeat(depth), class.class),
        class.offered.to_string(),
        class.admitted.to_string(),
        class.rejected.to_string(),
        class.delayed.to_string(),
        human::duration(class.longest_delay_ms),
        class.marked.to_string(),
    ]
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

/// Formats a ratio as a percentage with one decimal.
fn percent(part: u64, whole: u64) -> String {
    let thousandths = u128::from(part) * 1_000 / u128::from(whole.max(1));
    format!("{}.{}%", thousandths / 10, thousandths % 10)
}

fn dash(name: &Name) -> String {
    if name.is_empty() { "-".to_owned() } else { name.to_string() }
}

/// Height of the chart, in lines.
const HEIGHT: u64 = 8;

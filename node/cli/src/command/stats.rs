//! `holdline stats` and `holdline stats compare`: call statistics and anomalies.

use std::process::ExitCode;

use clap::{Args, Subcommand};
use holdline_api as api;
use holdline_api::{
    Cell, ClientError, CompareParams, Grid, Request, StatsComparisonView, StatsParams,
    StatsRowView, StatsStep, StatsView, Table as _, ToCell as _, counted,
};

use super::options::PeriodArgs;
use crate::error::{CliError, UNHEALTHY};
use crate::human;
use crate::output::Console;
use crate::target::ClusterTarget;

#[derive(Debug, Args)]
pub(crate) struct StatsArgs {
    #[command(subcommand)]
    command: Option<StatsCommand>,
    /// Group by trunk (the default), trunk_in, tenant, destination or pop. Separate several with
    /// commas
    #[arg(long, value_name = "DIMENSION")]
    by: Option<String>,
    #[command(flatten)]
    period: PeriodArgs,
    /// Add a time series with this interval. Without --by, it covers all calls together
    #[arg(long, value_parser = human::one_of::<StatsStep>(["minute", "hour", "day"]))]
    step: Option<StatsStep>,
    /// Only attempts to this outbound trunk
    #[arg(long, value_name = "NAME")]
    trunk: Option<String>,
    /// Only calls from this inbound trunk
    #[arg(long, value_name = "NAME")]
    trunk_in: Option<String>,
    /// Only calls of this tenant
    #[arg(long, value_name = "NAME", global = true)]
    tenant: Option<String>,
    /// Only destinations with this prefix
    #[arg(long, value_name = "PREFIX")]
    destination: Option<String>,
    /// Only calls that arrived at this PoP
    #[arg(long, value_name = "NAME")]
    pop: Option<String>,
    /// Maximum number of rows, busiest first
    #[arg(long, value_name = "N", default_value_t = 50)]
    limit: usize,
    /// Also show SEER, ISA, SDC, CPS and all failure codes
    #[arg(long)]
    wide: bool,
}

#[derive(Debug, Subcommand)]
enum StatsCommand {
    /// Find anomalies: trunks and destinations whose statistics have recently degraded
    ///
    /// Exits with code 5 if there are any.
    Compare {
        /// Period to examine, back from now
        #[arg(long, value_name = "DURATION", default_value = "2h", value_parser = human::seconds)]
        since: u64,
    },
}

pub(crate) fn run(
    target: &ClusterTarget,
    args: &StatsArgs,
    output: &mut Console,
) -> Result<ExitCode, CliError> {
    let client = target.client()?;
    let is_json = target.is_json();
    if let Some(StatsCommand::Compare { since }) = &args.command {
        let query = CompareParams { since: Some(format!("{since}s")), tenant: args.tenant.clone() };
        let response = client.send(api::compare_stats(&query))?;
        let found: StatsComparisonView = response.read()?;
        let lines = if is_json { vec![response.body] } else { describe(&found) };
        lines.iter().try_for_each(|line| output.line(line))?;
        return Ok(ExitCode::from(if found.anomalies.is_empty() { 0 } else { UNHEALTHY }));
    }
    let default_by =
        if args.trunk.is_some() || args.trunk_in.is_some() { "destination" } else { "trunk" };
    let mut by = args.by.as_deref().or(args.step.is_none().then_some(default_by));
    let response = match client.send(args.request(by)) {
        // A tenant's token may not see trunks, so fall back to destinations.
        Err(ClientError::Rejected(problem)) if problem.status == 403 && args.by.is_none() => {
            by = Some("destination");
            client.send(args.request(by))?
        }
        other => other?,
    };
    if let Some(stats) = target.view(&response, output)? {
        args.show(&stats, by.unwrap_or_default(), output)?;
    }
    Ok(ExitCode::SUCCESS)
}

impl StatsArgs {
    fn request(&self, by: Option<&str>) -> Request<StatsView> {
        api::show_stats(&StatsParams {
            by: by.map(str::to_owned),
            since: self.period.since.map(|seconds| format!("{seconds}s")),
            from: self.period.bounds().0,
            to: self.period.bounds().1,
            step: self.step,
            trunk: self.trunk.clone(),
            trunk_in: self.trunk_in.clone(),
            tenant: self.tenant.clone(),
            destination: self.destination.clone(),
            pop: self.pop.clone(),
            limit: Some(self.limit),
        })
    }

    fn show(&self, stats: &StatsView, by: &str, output: &mut Console) -> Result<(), CliError> {
        let from = stats.from.to_cell();
        let to = stats.to.to_cell();
        output.line(&format!("calls started between {from} and {to} UTC"))?;
        output.grid(&self.grid(stats, by))?;
        if stats.total.stats.attempts == 0 {
            output.note("no calls match; check the period and the spelling of the filters");
        }
        if stats.omitted > 0 {
            output.line(&format!(
                "{}; raise --limit to show them",
                counted(stats.omitted, "more row")
            ))?;
        }
        if !stats.rejections.is_empty() {
            output.line("")?;
            output.line("rejected by Holdline, and included in the total:")?;
            output.table(&stats.rejections)?;
        }
        if let Some(why) = &stats.incomplete {
            output.line(&format!("incomplete: {why}"))?;
        }
        Ok(())
    }

    fn grid(&self, stats: &StatsView, by: &str) -> Grid {
        let mut total = with_series(&stats.total);
        // With filters, the API names the total after them, which does not fit the column heading.
        let filters = [&self.trunk, &self.trunk_in, &self.tenant, &self.destination, &self.pop];
        if !by.is_empty() && filters.into_iter().any(Option::is_some) {
            total.rows[0][0] = "total".to_cell();
        }
        let rows = stats.rows.iter().flat_map(|row| with_series(row).rows).chain(total.rows);
        let grid = Grid { columns: total.columns, rows: rows.collect() };
        let mut columns = vec!["Name", "Attempts", "ASR", "NER", "ACD", "PDD", "PDD p95"];
        columns.extend(["Minutes", "Active", "Peak"]);
        if self.wide {
            columns.extend(["SEER", "ISA", "SDC", "PDD p99", "CPS", "CPS peak"]);
        }
        columns.extend([
            "MOS",
            "Loss",
            if self.wide { "All failures" } else { "Failures" },
            "STIR",
        ]);
        let mut grid = grid.only(&columns).without_empty(&["MOS", "Loss", "STIR"]);
        grid.columns[0] = by.to_owned();
        grid
    }
}

/// Returns a row, followed by its time series from the first call on.
fn with_series(row: &StatsRowView) -> Grid {
    let mut grid = Grid::wide(&[row]);
    for point in row.series.iter().skip_while(|point| point.stats.attempts == 0) {
        let mut cells = vec![Cell::Text(format!("  {}", point.at.to_cell()))];
        cells.extend(point.stats.rows().concat());
        // The last columns are current values, which a past interval does not have.
        cells.resize(grid.columns.len(), Cell::Empty);
        grid.rows.push(cells);
    }
    grid
}

fn describe(found: &StatsComparisonView) -> Vec<String> {
    let mut lines = Vec::new();
    for anomaly in &found.anomalies {
        let mut command = "holdline stats --step minute".to_owned();
        let subject = &anomaly.subject;
        command.extend(subject.trunk.iter().map(|trunk| format!(" --trunk '{trunk}'")));
        command
            .extend(subject.destination.iter().map(|prefix| format!(" --destination '{prefix}'")));
        lines.push(anomaly.summary.clone());
        lines.push(format!(
            "  {} attempts before the change, {} after; see: {command}",
            anomaly.before.attempts, anomaly.after.attempts,
        ));
    }
    let from = found.from.to_cell();
    lines.extend(found.anomalies.is_empty().then(|| match found.evaluated {
        0 => format!("too few calls since {from} UTC to compare; use a longer --since"),
        evaluated => {
            format!(
                "no anomalies since {from} UTC (trunks and destinations evaluated: {evaluated})"
            )
        }
    }));
    lines.extend(found.incomplete.iter().map(|why| format!("incomplete: {why}")));
    lines
}

//! `holdline cdr summary`: totals of CDRs.

use std::process::ExitCode;

use holdline_api as api;
use holdline_api::{Cell, Grid, SummaryParams, SummaryView, ToCell as _};

use super::options::{PeriodArgs, TableFormat};
use crate::error::{CDRS_MISSING, CliError};
use crate::output::Console;
use crate::target::ClusterTarget;

#[derive(Debug, clap::Args)]
pub(crate) struct SummaryArgs {
    /// Group by tenant, carrier, trunk, trunk_in, destination, prefix, user, day, hour or minute. Separate
    /// several with commas
    #[arg(long, value_name = "DIMENSION", value_delimiter = ',', default_value = "tenant")]
    by: Vec<String>,
    #[command(flatten)]
    period: PeriodArgs,
    /// Only calls of this tenant
    #[arg(long, value_name = "NAME")]
    tenant: Option<String>,
    /// Only calls on this outbound trunk
    #[arg(long, value_name = "NAME")]
    trunk: Option<String>,
    /// Only calls from this inbound trunk
    #[arg(long, value_name = "NAME")]
    trunk_in: Option<String>,
    /// Only destinations with this prefix
    #[arg(long, value_name = "PREFIX")]
    destination: Option<String>,
    /// Also show the average PDD, unpriced calls and missing ACKs
    #[arg(long)]
    wide: bool,
    #[command(flatten)]
    format: TableFormat,
}

pub(super) fn run(
    target: &ClusterTarget,
    args: &SummaryArgs,
    output: &mut Console,
) -> Result<ExitCode, CliError> {
    let query = SummaryParams {
        by: Some(args.by.join(",")),
        since: args.period.since.map(|seconds| format!("{seconds}s")),
        from: args.period.bounds().0,
        to: args.period.bounds().1,
        tenant: args.tenant.clone(),
        trunk: args.trunk.clone(),
        trunk_in: args.trunk_in.clone(),
        destination: args.destination.clone(),
    };
    let response = target.client()?.send(api::summarize_cdrs(&query))?;
    if let Some(summary) = target.view(&response, output)? {
        args.show(&summary, output)?;
    }
    let Some(why) = response.read()?.incomplete else { return Ok(ExitCode::SUCCESS) };
    output.error(&format!("incomplete: {why}"));
    Ok(CDRS_MISSING.into())
}

impl SummaryArgs {
    fn show(&self, summary: &SummaryView, output: &mut Console) -> Result<(), CliError> {
        let from = summary.from.to_cell();
        let to = summary.to.to_cell();
        let zone = Some(&summary.time_zone).filter(|zone| *zone != "UTC");
        let days = zone.map(|zone| format!("; days are in {zone}")).unwrap_or_default();
        let title = format!("calls that ended between {from} and {to} UTC{days}");
        let mut columns: Vec<_> = self.by.iter().map(|dimension| column_of(dimension)).collect();
        columns.extend(["Attempts", "Answered", "Rejected", "ASR", "Minutes", "Billed seconds"]);
        // A script needs the same columns for every period.
        let is_csv = self.format.is_csv();
        if is_csv || summary.totals.iter().any(|total| total.side_charges > 0) {
            columns.push("Side charges");
        }
        let has_findings =
            summary.totals.iter().any(|total| total.unpriced + total.ack_missing > 0);
        if self.wide || is_csv || has_findings {
            columns.extend(["PDD", "Unpriced", "No ACK"]);
        }
        columns.push("Price");
        // A tenant's token sees no costs.
        if summary.totals.iter().any(|total| total.cost.is_some()) {
            columns.extend(["Cost", "Margin"]);
        }
        columns.push("Currency");
        let mut grid = Grid::wide(&summary.rows).only(&columns);
        let totals = if is_csv { &[][..] } else { &summary.totals };
        for mut total in Grid::wide(totals).only(&columns).rows {
            total[..self.by.len()].fill(Cell::Text(String::new()));
            total[0] = "total".to_cell();
            grid.rows.push(total);
        }
        self.format.print(&title, &grid, output)?;
        if summary.rows.is_empty() {
            output.note("no calls match; check the period and the spelling of the filters");
        }
        Ok(())
    }
}

/// Returns the column that holds a row's value in one dimension.
fn column_of(dimension: &str) -> &'static str {
    match dimension {
        "tenant" => "Tenant",
        "trunk" | "carrier" => "Trunk",
        "trunk_in" => "Inbound trunk",
        "destination" => "Destination",
        "prefix" => "Prefix",
        "user" => "User",
        "day" => "Day",
        _ => "From",
    }
}

//! `holdline cdr summary`: totals of CDRs.

use std::process::ExitCode;

use holdline_api as api;
use holdline_api::{SummaryParams, SummaryRowView, SummaryView};

use super::options::PeriodArgs;
use crate::error::{CDRS_MISSING, CliError};
use crate::human::{self, dash};
use crate::output::Console;
use crate::target::ClusterTarget;

#[derive(Debug, clap::Args)]
pub(crate) struct SummaryArgs {
    /// Group by tenant, trunk, trunk_in, destination, prefix, user, day, hour or minute. Separate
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
}

pub(super) fn run(
    target: &ClusterTarget,
    args: &SummaryArgs,
    output: &mut Console,
) -> Result<ExitCode, CliError> {
    let query = SummaryParams {
        by: Some(args.by.join(",")),
        since: args.period.since.map(|seconds| format!("{seconds}s")),
        from: args.period.from.map(|at| at.to_string()),
        to: args.period.to.map(|at| at.to_string()),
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
        let (from, to) = (human::time(&summary.from), human::time(&summary.to));
        output.line(&format!("calls that ended between {from} and {to} UTC"))?;
        // A tenant's token sees no costs.
        let has_costs = summary.totals.iter().any(|it| it.cost.is_some());
        let has_findings = summary.totals.iter().any(|it| it.unpriced + it.ack_missing > 0);
        let is_wide = self.wide || has_findings;
        let groups: Vec<_> = self.by.iter().map(|it| it.to_uppercase()).collect();
        let mut header: Vec<_> = groups.iter().map(String::as_str).collect();
        header.extend(["ATTEMPTS", "ANSWERED", "REJECTED", "ASR", "MINUTES", "BILLED SECONDS"]);
        header.extend(["PDD", "UNPRICED", "NO ACK"].iter().filter(|_| is_wide));
        header.push("PRICE");
        header.extend(["COST", "MARGIN"].iter().filter(|_| has_costs));
        let right: Vec<_> = (groups.len()..header.len()).collect();
        header.push("CURRENCY");
        let row = |row: &SummaryRowView, mut cells: Vec<String>| {
            cells.resize(groups.len(), String::new());
            cells.extend([row.attempts, row.answered, row.rejected].map(|it| it.to_string()));
            cells.push(human::percent(row.asr_percent));
            cells.push(format!("{:.1}", row.duration_ms as f64 / 60_000.0));
            cells.push(row.billed_seconds.to_string());
            if is_wide {
                cells.push(dash(row.pdd_avg_ms.map(human::duration)));
                cells.extend([row.unpriced, row.ack_missing].map(|it| it.to_string()));
            }
            cells.push(row.price.clone());
            cells.extend([&row.cost, &row.margin].into_iter().flatten().cloned());
            cells.push(dash(row.currency.as_ref()));
            cells
        };
        let names = |row: &SummaryRowView| self.by.iter().map(|by| name(row, by)).collect();
        let rows = summary.rows.iter().map(|it| row(it, names(it)));
        let totals = summary.totals.iter().map(|it| row(it, vec!["total".to_owned()]));
        output.table(&header, &right, rows.chain(totals).collect())?;
        if summary.rows.is_empty() {
            output.note("no calls match; check the period and the spelling of the filters");
        }
        Ok(())
    }
}

/// Returns a row's value in one dimension.
fn name(row: &SummaryRowView, dimension: &str) -> String {
    dash(match dimension {
        "tenant" => row.tenant.clone(),
        "trunk" => row.trunk.clone(),
        "trunk_in" => row.trunk_in.clone(),
        "destination" => row.destination.clone(),
        "prefix" => row.prefix.clone(),
        "user" => row.user.clone(),
        "day" => row.day.clone(),
        _ => row.from.as_deref().map(human::time),
    })
}

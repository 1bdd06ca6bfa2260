//! `holdline stats` and `holdline stats compare`: call statistics and anomalies.

use std::process::ExitCode;

use clap::{Args, Subcommand};
use holdline_api as api;
use holdline_api::{
    CallStatsView, ClientError, CompareParams, Request, StatsComparisonView, StatsParams,
    StatsRowView, StatsStep, StatsView,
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
    let (client, is_json) = (target.client()?, target.is_json());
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
            from: self.period.from.map(|at| at.to_string()),
            to: self.period.to.map(|at| at.to_string()),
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
        let (from, to) = (human::time(&stats.from), human::time(&stats.to));
        output.line(&format!("calls started between {from} and {to} UTC"))?;
        let by = by.to_uppercase();
        let mut header = vec![by.as_str()];
        header.extend(human::STATS_COLUMNS.iter().chain(&["MINUTES", "ACTIVE", "PEAK"]));
        header.extend(
            ["SEER", "ISA", "SDC", "PDD P99", "CPS", "CPS PEAK"].iter().filter(|_| self.wide),
        );
        let has_mos = stats.rows.iter().chain([&stats.total]).any(|it| it.stats.mos.is_some());
        header.extend(["MOS", "LOSS"].iter().filter(|_| has_mos));
        let right: Vec<_> = (1..header.len()).collect();
        header.push("FAILURES");
        let has_stir = !stats.total.stats.stir_results.is_empty();
        header.extend(has_stir.then_some("STIR"));
        let mut rows = Vec::new();
        // With filters, the API names the total after them, which does not fit the column heading.
        let filters = [&self.trunk, &self.trunk_in, &self.tenant, &self.destination, &self.pop];
        let renames_total = !by.is_empty() && filters.iter().any(|it| it.is_some());
        for (index, row) in stats.rows.iter().chain([&stats.total]).enumerate() {
            let is_renamed = renames_total && index == stats.rows.len();
            let name = if is_renamed { "total".to_owned() } else { row.subject.name.clone() };
            rows.push(self.row(name, &row.stats, Some(row), (has_mos, has_stir)));
            let points = row.series.iter().skip_while(|it| it.stats.attempts == 0);
            rows.extend(points.map(|it| {
                self.row(format!("  {}", human::time(&it.at)), &it.stats, None, (has_mos, has_stir))
            }));
        }
        output.table(&header, &right, rows)?;
        if stats.total.stats.attempts == 0 {
            output.note("no calls match; check the period and the spelling of the filters");
        }
        if stats.omitted > 0 {
            output.line(&format!("{} more rows; raise --limit to show them", stats.omitted))?;
        }
        show_rejections(&stats.rejections, output)?;
        if let Some(why) = &stats.incomplete {
            output.line(&format!("incomplete: {why}"))?;
        }
        Ok(())
    }

    fn row(
        &self,
        name: String,
        stats: &CallStatsView,
        current: Option<&StatsRowView>,
        (has_mos, has_stir): (bool, bool),
    ) -> Vec<String> {
        let mut row = vec![name];
        row.extend(human::stats_cells(stats));
        row.push(format!("{:.1}", stats.minutes));
        row.extend([human::dash(current.map(|it| it.active_calls)), human::dash(stats.calls_peak)]);
        if self.wide {
            row.extend([
                human::percent(stats.seer_percent),
                human::percent(stats.isa_percent),
                stats.sdc.to_string(),
                human::dash(stats.pdd_p99_ms.map(human::duration)),
                human::dash(current.and_then(|it| it.current_cps)),
                human::dash(stats.cps_peak),
            ]);
        }
        if has_mos {
            row.push(human::dash(stats.mos.map(|it| format!("{it:.1}"))));
            row.push(human::percent(stats.loss_percent));
        }
        row.push(human::failures(stats, if self.wide { usize::MAX } else { 3 }));
        let results = stats.stir_results.iter().map(|it| format!("{}×{}", it.count, it.result));
        row.extend(has_stir.then(|| results.collect::<Vec<_>>().join(" ")));
        row
    }
}

fn show_rejections(all: &[api::RejectedCallsView], output: &mut Console) -> Result<(), CliError> {
    if all.is_empty() {
        return Ok(());
    }
    output.line("")?;
    output.line("rejected by Holdline, and included in the total:")?;
    let rows = all.iter().cloned().map(|it| {
        vec![it.tenant, it.trunk_in, it.reason, it.status.to_string(), it.count.to_string()]
    });
    Ok(output.table(
        &["TENANT", "TRUNK_IN", "REASON", "STATUS", "CALLS"],
        &[3, 4],
        rows.collect(),
    )?)
}

fn describe(found: &StatsComparisonView) -> Vec<String> {
    let mut lines = Vec::new();
    for it in &found.anomalies {
        let filters = [("trunk", &it.subject.trunk), ("destination", &it.subject.destination)];
        let filters = filters
            .iter()
            .filter_map(|(key, value)| Some(format!(" --{key} '{}'", value.as_ref()?)));
        lines.push(it.summary.clone());
        lines.push(format!(
            "  {} attempts before the change, {} after; see: holdline stats --step minute{}",
            it.before.attempts,
            it.after.attempts,
            filters.collect::<String>()
        ));
    }
    let from = human::time(&found.from);
    lines.extend(found.anomalies.is_empty().then(|| match found.evaluated {
        0 => format!("too few calls since {from} UTC to compare; use a longer --since"),
        evaluated => {
            format!("no anomalies since {from} UTC ({evaluated} trunks and destinations evaluated)")
        }
    }));
    lines.extend(found.incomplete.iter().map(|why| format!("incomplete: {why}")));
    lines
}

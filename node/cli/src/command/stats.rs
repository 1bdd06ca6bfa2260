//! `holdline stats` and `holdline stats compare`: call statistics and anomalies.

use std::process::ExitCode;

use clap::{Args, Subcommand};
use holdline_api::{CallStatsView, StatsComparisonView, StatsRowView, StatsView};

use crate::args::{ClusterTarget, OutputFormat, PeriodArgs};
use crate::client::{AdminClient, ApiResponse};
use crate::output::Console;
use crate::{CliError, ClientError, UNHEALTHY, human};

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
    #[arg(long, value_parser = ["minute", "hour", "day"])]
    step: Option<String>,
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
    let (client, is_json) = (AdminClient::new(target)?, target.output == OutputFormat::Json);
    if let Some(StatsCommand::Compare { since }) = &args.command {
        let query = [("since", Some(format!("{since}s"))), ("tenant", args.tenant.clone())];
        let response = client.get("/v1/stats/compare", &query)?;
        let found: StatsComparisonView = response.read()?;
        let lines = if is_json { vec![response.body] } else { describe(&found) };
        lines.iter().try_for_each(|line| output.line(line))?;
        return Ok(ExitCode::from(if found.anomalies.is_empty() { 0 } else { UNHEALTHY }));
    }
    let default_by =
        if args.trunk.is_some() || args.trunk_in.is_some() { "destination" } else { "trunk" };
    let mut by = args.by.as_deref().or(args.step.is_none().then_some(default_by));
    let response = match args.fetch(&client, by) {
        // A tenant's token may not see trunks, so fall back to destinations.
        Err(ClientError::Rejected(problem)) if problem.status == 403 && args.by.is_none() => {
            by = Some("destination");
            args.fetch(&client, by)?
        }
        other => other?,
    };
    if is_json {
        output.line(&response.body)?;
    } else {
        args.show(&response.read()?, by.unwrap_or_default(), output)?;
    }
    Ok(ExitCode::SUCCESS)
}

impl StatsArgs {
    fn fetch(&self, client: &AdminClient, by: Option<&str>) -> Result<ApiResponse, ClientError> {
        let query = [
            ("by", by.map(str::to_owned)),
            ("since", self.period.since.map(|seconds| format!("{seconds}s"))),
            ("from", self.period.from.map(|at| at.to_string())),
            ("to", self.period.to.map(|at| at.to_string())),
            ("step", self.step.clone()),
            ("trunk", self.trunk.clone()),
            ("trunk_in", self.trunk_in.clone()),
            ("tenant", self.tenant.clone()),
            ("destination", self.destination.clone()),
            ("pop", self.pop.clone()),
            ("limit", Some(self.limit.to_string())),
        ];
        client.get("/v1/stats", &query)
    }

    fn show(&self, stats: &StatsView, by: &str, output: &mut Console) -> Result<(), CliError> {
        let (from, to) = (human::time(&stats.from), human::time(&stats.to));
        output.line(&format!("calls started between {from} and {to} UTC"))?;
        let by = by.to_uppercase();
        let mut header = vec![by.as_str()];
        header.extend(COLUMNS.iter().chain(&["MINUTES", "ACTIVE", "PEAK"]));
        header.extend(
            ["SEER", "ISA", "SDC", "PDD P99", "CPS", "CPS PEAK"].iter().filter(|_| self.wide),
        );
        let right: Vec<_> = (1..header.len()).collect();
        header.push("FAILURES");
        let mut rows = Vec::new();
        // With filters, the API names the total after them, which does not fit the column heading.
        let filters = [&self.trunk, &self.trunk_in, &self.tenant, &self.destination, &self.pop];
        let renames_total = !by.is_empty() && filters.iter().any(|it| it.is_some());
        for (index, row) in stats.rows.iter().chain([&stats.total]).enumerate() {
            let is_renamed = renames_total && index == stats.rows.len();
            let name = if is_renamed { "total".to_owned() } else { row.subject.name.clone() };
            rows.push(self.row(name, &row.stats, Some(row)));
            let points = row.series.iter().skip_while(|it| it.stats.attempts == 0);
            rows.extend(
                points.map(|it| self.row(format!("  {}", human::time(&it.at)), &it.stats, None)),
            );
        }
        output.table(&header, &right, rows)?;
        if stats.total.stats.attempts == 0 {
            output.note("no calls match; check the period and the spelling of the filters");
        }
        output
            .line("not included: calls rejected by a limit, by overload control, or because all trunks were down")?;
        if stats.omitted > 0 {
            output.line(&format!("{} more rows; raise --limit to show them", stats.omitted))?;
        }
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
    ) -> Vec<String> {
        let mut row = vec![name];
        row.extend(cells(stats));
        row.push(format!("{:.1}", stats.minutes));
        row.extend([human::dash(current.map(|it| it.active_calls)), human::dash(stats.calls_peak)]);
        if self.wide {
            row.extend([
                percent(stats.seer_percent),
                percent(stats.isa_percent),
                stats.sdc.to_string(),
                human::dash(stats.pdd_p99_ms.map(human::duration)),
                human::dash(current.and_then(|it| it.current_cps)),
                human::dash(stats.cps_peak),
            ]);
        }
        row.push(failures(stats, if self.wide { usize::MAX } else { 3 }));
        row
    }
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

/// Returns the cells for [`COLUMNS`].
pub(crate) fn cells(stats: &CallStatsView) -> [String; 6] {
    let time = |ms: Option<u64>| human::dash(ms.map(human::duration));
    [
        stats.attempts.to_string(),
        percent(stats.asr_percent),
        percent(stats.ner_percent),
        time(stats.acd_ms),
        time(stats.pdd_p50_ms),
        time(stats.pdd_p95_ms),
    ]
}

/// Formats the most frequent failure codes, such as `12×486 3×503`.
pub(crate) fn failures(stats: &CallStatsView, limit: usize) -> String {
    let failures = stats.statuses.iter().filter(|it| it.status >= 300).take(limit);
    failures.map(|it| format!("{}×{}", it.count, it.status)).collect::<Vec<_>>().join(" ")
}

fn percent(percent: Option<f64>) -> String {
    human::dash(percent.map(|it| format!("{it:.1}%")))
}

pub(crate) const COLUMNS: [&str; 6] = ["ATTEMPTS", "ASR", "NER", "ACD", "PDD", "PDD P95"];

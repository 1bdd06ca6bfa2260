//! `holdline cdr list`, and dispatch of the other `cdr` commands.

use std::process::ExitCode;

use clap::Subcommand;
use holdline_api as api;
use holdline_api::{CdrPageView, CdrView, CdrsQuery, PageView};
use holdline_model::{EndReason, Millis};

use super::cdr_export::{self, CdrExportArgs};
use super::cdr_retention::{self, RetentionCommand};
use super::options::{CdrFilterArgs, PageArgs};
use super::{cdr_loss, paged};
use crate::error::{CDRS_MISSING, CliError};
use crate::human;
use crate::output::Console;
use crate::target::ClusterTarget;

#[derive(Debug, Subcommand)]
pub(crate) enum CdrCommand {
    /// List CDRs, oldest first
    ///
    /// The time options select calls by their end time. Exits with code 6 if the page skips lost
    /// records.
    List(CdrListArgs),
    /// Export CDRs in commit order, one per line
    ///
    /// The time options select calls by their end time. Exits with code 6 if records were purged or
    /// lost before they could be exported.
    Export(CdrExportArgs),
    /// Show exact totals of calls, minutes, price, cost and margin
    ///
    /// The time options select calls by their end time, and default to the last 30 days. Exits with
    /// code 6 if the totals are incomplete.
    Summary(super::cdr_summary::SummaryArgs),
    /// List the interim records of long calls, oldest first
    ///
    /// An interim record shows what a call has used so far. It is not a CDR, and must not be billed.
    Interim(InterimArgs),
    /// Show or set the retention period of CDRs
    #[command(subcommand)]
    Retention(RetentionCommand),
    /// Delete old CDRs that every sink and consumer has read
    Purge {
        /// Delete the CDRs of calls that ended before this time
        #[arg(long, value_name = "TIME", value_parser = human::instant)]
        before: Millis,
        /// Also delete CDRs that a sink or consumer has not read yet
        #[arg(long)]
        force: bool,
        /// Count the CDRs without deleting them
        #[arg(long)]
        dry_run: bool,
    },
    /// Accept the loss of the CDRs that no member has, and clear the alarm `cdrs_lost`
    ///
    /// Lists and exports still name the lost ranges until the retention period has passed them.
    AcceptLoss,
    /// Manage consumers: the cursors and filters of clients that pull CDRs
    #[command(subcommand)]
    Consumer(super::sink::ConsumerCommand),
}

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct CdrListArgs {
    #[command(flatten)]
    filter: CdrFilterArgs,
    /// List the newest first, as --number does too
    #[arg(long)]
    reverse: bool,
    #[command(flatten)]
    page: PageArgs,
}

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct InterimArgs {
    /// Only this tenant's calls
    #[arg(long, value_name = "NAME")]
    tenant: Option<String>,
    /// Only the call with this id
    #[arg(long, value_name = "ID")]
    call: Option<String>,
    #[command(flatten)]
    page: PageArgs,
}

pub(crate) fn run(
    target: &ClusterTarget,
    command: &CdrCommand,
    output: &mut Console,
) -> Result<ExitCode, CliError> {
    match command {
        CdrCommand::List(args) => return list(target, args, output),
        CdrCommand::Export(args) => return cdr_export::run(target, args, output),
        CdrCommand::Summary(args) => return super::cdr_summary::run(target, args, output),
        CdrCommand::Retention(command) => cdr_retention::retention(target, command, output)?,
        CdrCommand::Purge { before, force, dry_run } => {
            cdr_retention::purge(target, *before, *force, *dry_run, output)?
        }
        CdrCommand::Interim(args) => interim(target, args, output)?,
        CdrCommand::AcceptLoss => cdr_loss::accept(target, output)?,
        CdrCommand::Consumer(command) => super::sink::consumer(target, command, output)?,
    }
    Ok(ExitCode::SUCCESS)
}

fn list(
    target: &ClusterTarget,
    args: &CdrListArgs,
    output: &mut Console,
) -> Result<ExitCode, CliError> {
    let CdrListArgs { filter, reverse, page } = args.clone();
    let (from, to) = filter.period.query();
    let query = CdrsQuery {
        since: None,
        from,
        to,
        tenant: filter.tenant,
        caller: filter.caller,
        callee: filter.callee,
        call_id: filter.call_id,
        reverse: reverse || filter.number.is_some(),
        number: filter.number,
        trunk: filter.trunk,
        status: filter.status,
        address: filter.address,
        limit: Some(page.limit),
        cursor: page.cursor,
    };
    let header = [
        "ID",
        "ENDED",
        "TENANT",
        "FROM",
        "TO",
        "DISPOSITION",
        "END REASON",
        "DURATION",
        "PRICE",
        "OWNERS",
    ];
    let response = target.client()?.send(api::list_cdrs(&query))?;
    if let Some(CdrPageView { items, next, .. }) = target.view(&response, output)? {
        paged::print(&PageView { items, next }, (&header, &[7, 8]), |cdr| vec![row(cdr)], output)?;
    }
    let lost = response.read()?.lost;
    lost.iter().for_each(|it| output.note(&cdr_loss::notice(&it.from, &it.to)));
    Ok(if lost.is_empty() { ExitCode::SUCCESS } else { CDRS_MISSING.into() })
}

fn interim(
    target: &ClusterTarget,
    args: &InterimArgs,
    output: &mut Console,
) -> Result<(), CliError> {
    let InterimArgs { tenant, call, page } = args.clone();
    let query = api::InterimQuery { tenant, call, limit: Some(page.limit), cursor: page.cursor };
    let response = target.client()?.send(api::list_interim_records(&query))?;
    let Some(page) = target.view(&response, output)? else { return Ok(()) };
    let header = ["CALL", "AT", "TENANT", "FROM", "TO", "DURATION", "PRICE SO FAR"];
    let row = |it: &CdrView| {
        let (from, to) = (human::user(&it.from), human::user(&it.to) + &it.kind_note());
        let (at, duration) = (human::time(&it.ended_at), human::duration(it.duration_ms));
        vec![vec![it.call.clone(), at, it.tenant.clone(), from, to, duration, price(it)]]
    };
    paged::print(&page, (&header, &[5, 6]), row, output)
}

fn price(cdr: &CdrView) -> String {
    match (&cdr.price, &cdr.currency) {
        (Some(price), Some(currency)) => format!("{price} {currency}"),
        (Some(price), None) => price.clone(),
        // A call that failed for another reason has lost no revenue.
        (None, _) if cdr.rating == "unpriced" && cdr.answered_at.is_some() => cdr.rating.clone(),
        (None, _) if cdr.end_reason == EndReason::Unpriced => cdr.rating.clone(),
        (None, _) => "-".to_owned(),
    }
}

fn row(cdr: &CdrView) -> Vec<String> {
    let owners: Vec<_> = cdr.owners.iter().map(|owner| owner.node.to_string()).collect();
    vec![
        cdr.id.clone(),
        human::time(&cdr.ended_at),
        cdr.tenant.clone(),
        human::user(&cdr.from),
        human::user(&cdr.to) + &cdr.kind_note(),
        cdr.disposition.clone(),
        cdr.end_reason.as_str().to_owned(),
        human::duration(cdr.duration_ms),
        price(cdr),
        owners.join(">") + &api::relocation_note(&cdr.relocation),
    ]
}

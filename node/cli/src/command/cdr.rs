//! `holdline cdr`: the lists, `purge` and `accept-loss`, and the dispatch of the other commands.

use std::fmt::Display;
use std::process::ExitCode;

use clap::Subcommand;
use holdline_api as api;
use holdline_api::{
    CdrsQuery, Client, Grid, InterimQuery, LossQuery, LostCdrsView, PurgeQuery, PurgedView, counted,
};

use super::cdr_consumer::{self, ConsumerCommand};
use super::cdr_export::{self, CdrExportArgs};
use super::cdr_rerate::{self, RerateArgs};
use super::cdr_retention::{self, RetentionCommand};
use super::cdr_summary::{self, SummaryArgs};
use super::options::{CdrFilterArgs, PageArgs};
use crate::error::{CDRS_MISSING, CliError};
use crate::human;
use crate::output::Console;
use crate::target::ClusterTarget;

/// The order of a CDR's fields is that of the export, so a list puts its columns in its own order.
const CDR_COLUMNS: [&str; 10] = [
    "ID",
    "Ended",
    "Tenant",
    "From",
    "To",
    "Disposition",
    "End reason",
    "Duration",
    "Price",
    "Owners",
];

const INTERIM_COLUMNS: [&str; 7] =
    ["Call", "At", "Tenant", "From", "To", "Duration", "Price so far"];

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
    Summary(SummaryArgs),
    /// Price past calls again, or compare the CDRs of another switch
    ///
    /// Reports the differences by tenant, and changes no CDR. The period defaults to the last 30 days.
    /// Exits with code 6 if CDRs of the period are missing.
    Rerate(RerateArgs),
    /// List the interim records of long calls, oldest first
    ///
    /// An interim record shows what a call has used so far. It is not a CDR, and must not be billed.
    Interim(InterimArgs),
    /// Show or set the retention period of CDRs
    #[command(subcommand)]
    Retention(RetentionCommand),
    /// Delete old CDRs that every sink and consumer has read
    ///
    /// Waits until the nodes have freed the disk space. They continue if you interrupt the command,
    /// and `cdr retention show` shows their progress.
    Purge {
        /// Delete the CDRs of calls that ended before this time
        #[arg(long, value_name = "TIME", value_parser = human::time_parameter)]
        before: String,
        /// Also delete CDRs that a sink or consumer has not read yet
        #[arg(long)]
        force: bool,
        /// Count the CDRs without deleting them
        #[arg(long)]
        dry_run: bool,
        /// Return as soon as the purge is committed
        #[arg(long)]
        no_wait: bool,
    },
    /// Accept the loss of the CDRs that no member has, and clear the alarm `cdrs_lost` or
    /// `cdrs_awaited`
    ///
    /// Lists and exports still name the lost ranges until the retention period has passed them.
    AcceptLoss,
    /// Manage consumers: the cursors and filters of clients that pull CDRs
    #[command(subcommand)]
    Consumer(ConsumerCommand),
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
        CdrCommand::Summary(args) => return cdr_summary::run(target, args, output),
        CdrCommand::Rerate(args) => return cdr_rerate::run(target, args, output),
        CdrCommand::Retention(command) => cdr_retention::run(target, command, output)?,
        CdrCommand::Purge { before, force, dry_run, no_wait } => {
            purge(target, before, *force, *dry_run, output)?;
            if !*dry_run && !*no_wait {
                cdr_retention::await_purge(target, output)?;
            }
        }
        CdrCommand::Interim(args) => interim(target, args, output)?,
        CdrCommand::AcceptLoss => accept_loss(target, output)?,
        CdrCommand::Consumer(command) => cdr_consumer::run(target, command, output)?,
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
    let response = target.client()?.send(api::list_cdrs(&query))?;
    if let Some(page) = target.view(&response, output)? {
        output.grid(&Grid::new(&page.items).only(&CDR_COLUMNS))?;
        output.next_page(page.next.as_deref())?;
    }
    let lost = response.read()?.lost;
    for range in &lost {
        output.note(&loss_notice(&range.from, &range.to));
    }
    Ok(if lost.is_empty() { ExitCode::SUCCESS } else { CDRS_MISSING.into() })
}

fn interim(
    target: &ClusterTarget,
    args: &InterimArgs,
    output: &mut Console,
) -> Result<(), CliError> {
    let InterimArgs { tenant, call, page } = args.clone();
    let query = InterimQuery { tenant, call, limit: Some(page.limit), cursor: page.cursor };
    let Some(page) = target.fetch(api::list_interim_records(&query), output)? else {
        return Ok(());
    };
    output.grid(&Grid::wide(&page.items).only(&INTERIM_COLUMNS))?;
    Ok(output.next_page(page.next.as_deref())?)
}

fn purge(
    target: &ClusterTarget,
    before: &str,
    force: bool,
    dry_run: bool,
    output: &mut Console,
) -> Result<(), CliError> {
    let request =
        |yes| api::purge_cdrs(&PurgeQuery { before: before.to_owned(), force, dry_run, yes });
    let Some(PurgedView { purged }) = target.fetch_confirmed(request, output)? else {
        return Ok(());
    };
    let verb = if dry_run { "would be purged" } else { "purged" };
    output.line(&format!("{purged} {verb}", purged = counted(purged, "CDR")))?;
    let note = match (force, purged) {
        (false, 0) => held_note(&target.client()?, before),
        (true, 1..) if dry_run => awaited_note(&target.client()?),
        _ => None,
    };
    if let Some(note) = note {
        output.note(&note);
    }
    Ok(())
}

/// Explains a purge of nothing, if a sink or consumer is the cause. Best effort.
fn held_note(client: &Client, before: &str) -> Option<String> {
    let slowest = client.fetch(api::get_cdr_retention()).ok()?.held_by?;
    let query = PurgeQuery { before: before.to_owned(), force: true, dry_run: true, yes: false };
    let held = client.fetch(api::purge_cdrs(&query)).ok()?.purged;
    (held > 0).then(|| {
        format!(
            "{slowest} keeps {} from being purged: let it catch up, or add --force",
            counted(held, "CDR")
        )
    })
}

/// Warns that a forced purge may remove more than it can count. Best effort.
fn awaited_note(client: &Client) -> Option<String> {
    let awaited = client.fetch(api::get_cdr_retention()).ok()?.awaited;
    (!awaited.is_empty()).then(|| {
        "this does not count the awaited CDRs from before the restore: those that precede a \
         purged CDR could no longer be loaded"
            .to_owned()
    })
}

fn accept_loss(target: &ClusterTarget, output: &mut Console) -> Result<(), CliError> {
    let retention = target.client()?.fetch(api::get_cdr_retention())?;
    let lost = retention.lost.iter().filter(|range| !range.accepted);
    let ids = lost.flat_map(|range| [&range.from, &range.to]).filter_map(|id| id.parse().ok());
    let awaited = retention.awaited.iter().flat_map(|range| [range.from, range.to]);
    let ids: Vec<api::CdrId> = ids.chain(awaited).collect();
    let Some((first, last)) = ids.iter().min().zip(ids.iter().max()) else {
        let is_json = target.is_json();
        output.line(if is_json { r#"{"accepted":[]}"# } else { "there is no loss to accept" })?;
        return Ok(());
    };
    let request = |yes| {
        api::accept_cdr_loss(&LossQuery { from: first.to_string(), to: last.to_string(), yes })
    };
    let Some(view) = target.fetch_confirmed(request, output)? else { return Ok(()) };
    for LostCdrsView { from, to, .. } in view.accepted {
        output.line(&format!("accepted the loss of CDRs from {from} up to but excluding {to}"))?;
    }
    Ok(())
}

pub(super) fn loss_notice(from: impl Display, to: impl Display) -> String {
    format!("CDRs from {from} up to but excluding {to} are lost: no member had a copy of them")
}

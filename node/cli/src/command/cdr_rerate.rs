//! `holdline cdr rerate`: prices past calls again, or compares those of another switch.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use holdline_api as api;
use holdline_api::{CompareQuery, Grid, MAX_CDR_FILE_BYTES, RerateBody, ToCell as _};

use super::number::TRANSFER_TIMEOUT;
use super::options::{PeriodArgs, TableFormat};
use crate::error::{CDRS_MISSING, CliError};
use crate::local::config_file;
use crate::output::Console;
use crate::target::ClusterTarget;

#[derive(Debug, clap::Args)]
pub(crate) struct RerateArgs {
    /// CSV or XLSX file with the CDRs of another switch, or - for standard input
    #[arg(conflicts_with_all = ["since", "from", "to", "month", "deck", "config", "book"])]
    file: Option<PathBuf>,
    #[command(flatten)]
    period: PeriodArgs,
    /// Only calls of this tenant. For a file: the tenant of the rows that name none
    #[arg(long, value_name = "NAME")]
    tenant: Option<String>,
    /// For a file: the inbound trunk of the rows that name no tenant
    #[arg(long, value_name = "NAME", requires = "file")]
    trunk_in: Option<String>,
    /// Price the outgoing calls with this deck, in place of each tenant's sell deck
    #[arg(long, value_name = "NAME")]
    deck: Option<String>,
    /// Use this configuration document, in place of the active one
    #[arg(long = "with-config", value_name = "FILE")]
    config: Option<PathBuf>,
    /// Adjust each tenant's balance by what has not yet been booked for the month
    #[arg(long, requires = "month")]
    book: bool,
    #[command(flatten)]
    format: TableFormat,
}

pub(super) fn run(
    target: &ClusterTarget,
    args: &RerateArgs,
    output: &mut Console,
) -> Result<ExitCode, CliError> {
    if let Some(file) = &args.file {
        return compare(target, args, file, output).map(|()| ExitCode::SUCCESS);
    }
    let month = args.period.month.clone();
    let (from, to) = if month.is_some() { (None, None) } else { args.period.query() };
    let config = args.config.as_deref().map(config_file::read).transpose()?;
    let body = RerateBody {
        month,
        from,
        to,
        tenant: args.tenant.clone(),
        deck: args.deck.clone(),
        config,
        book: args.book,
        yes: false,
    };
    let client = target.client()?.with_timeout(TRANSFER_TIMEOUT);
    let response = target.send_confirmed(&client, output, |yes, _| {
        api::rerate_cdrs(&RerateBody { yes, ..body.clone() })
    })?;
    if let Some(view) = target.view(&response, output)? {
        let title = format!(
            "answered calls that ended between {} and {} UTC",
            view.from.to_cell(),
            view.to.to_cell()
        );
        args.format.print(&title, &Grid::new(&view.rows).without_empty(&["Booked"]), output)?;
        if view.rows.iter().any(|row| row.unpriced > 0) {
            output.note(
                "a call keeps its price if the deck has no rate for its number, time and currency",
            );
        }
        output.note(match (args.book, view.rows.is_empty()) {
            (_, true) => "no calls match; check the period and the spelling of the tenant",
            (true, false) => "the adjustments are listed by: holdline tenant top-ups NAME",
            (false, false) => "nothing was changed",
        });
    }
    let Some(why) = response.read()?.incomplete else { return Ok(ExitCode::SUCCESS) };
    output.error(&format!("incomplete: {why}"));
    Ok(CDRS_MISSING.into())
}

fn compare(
    target: &ClusterTarget,
    args: &RerateArgs,
    file: &Path,
    output: &mut Console,
) -> Result<(), CliError> {
    let query = CompareQuery { tenant: args.tenant.clone(), trunk_in: args.trunk_in.clone() };
    let request = api::compare_cdrs(&query).csv(crate::file::read(file, MAX_CDR_FILE_BYTES)?);
    let response =
        crate::progress::send(&target.client()?.with_timeout(TRANSFER_TIMEOUT), request)?;
    let Some(view) = target.view(&response, output)? else { return Ok(()) };
    if args.format.is_csv() {
        return args.format.print("", &Grid::new(&view.differences), output);
    }
    view.understood.iter().try_for_each(|line| output.line(line))?;
    output.line("")?;
    output.table(&view.rows)?;
    output.line("")?;
    if view.differences.is_empty() {
        return Ok(output.line("no call differs in the columns that were read")?);
    }
    Ok(output.table(&view.differences)?)
}

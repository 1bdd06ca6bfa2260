//! `holdline number add`, `remove`, `import` and `export`.

use std::io::BufRead as _;
use std::path::PathBuf;
use std::time::Duration;

use clap::Subcommand;
use holdline_api as api;
use holdline_api::{
    MAX_NUMBER_FILE_BYTES, NumberBody, NumberChangeQuery, NumberExportQuery, NumberRange,
    NumbersChangedView, Request,
};

use crate::error::CliError;
use crate::output::Console;
use crate::target::ClusterTarget;

#[derive(Debug, Subcommand)]
pub(crate) enum NumberCommand {
    /// Assign a number or range, or change its targets
    Add {
        /// Number in E.164 form, or a range: +4930555100..+4930555149 or +49305551XX
        number: NumberRange,
        /// Where calls go, in the order in which they are tried: user:NAME@DOMAIN, pbx:NAME@DOMAIN (a user that receives the number in the
        /// Request-URI), trunk:NAME, application:NAME or +NUMBER
        #[arg(required = true, value_name = "TARGET")]
        targets: Vec<String>,
        /// Tenant that owns the number. Defaults to the tenant of the targets
        #[arg(long, value_name = "NAME")]
        tenant: Option<String>,
        #[command(flatten)]
        options: ChangeArgs,
    },
    /// Remove a number, or all numbers of a range
    Remove {
        /// Number in E.164 form, or a range
        number: NumberRange,
        #[command(flatten)]
        options: ChangeArgs,
    },
    /// Assign the numbers in a file, all or none
    ///
    /// Numbers that the file does not list stay as they are.
    Import {
        /// CSV or XLSX file with the columns number,tenant,target, or - for standard input
        file: PathBuf,
        #[command(flatten)]
        options: ChangeArgs,
    },
    /// Print the numbers as a file that can be imported again
    Export {
        /// Only entries of this tenant
        #[arg(long, value_name = "NAME")]
        tenant: Option<String>,
    },
}

#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct ChangeArgs {
    /// Show what would change, without changing it
    #[arg(long)]
    dry_run: bool,
}

pub(super) fn run(
    cluster: &ClusterTarget,
    command: NumberCommand,
    output: &mut Console,
) -> Result<(), CliError> {
    match command {
        NumberCommand::Add { number, targets, tenant, options } => {
            let number = number.to_string();
            let body = NumberBody { targets, target: None, tenant };
            change(cluster, options, output, |query| api::put_number(&number, query, &body))
        }
        NumberCommand::Remove { number, options } => {
            change(cluster, options, output, |query| api::remove_number(&number.to_string(), query))
        }
        NumberCommand::Import { file, options } => {
            let file = crate::file::read(&file, MAX_NUMBER_FILE_BYTES)?;
            change(cluster, options, output, |query| api::import_numbers(query).csv(file.clone()))
        }
        NumberCommand::Export { tenant } => {
            let request = api::export_numbers(&NumberExportQuery { tenant });
            download(cluster, request, "the exported numbers", output)
        }
    }
}

fn change(
    cluster: &ClusterTarget,
    ChangeArgs { dry_run }: ChangeArgs,
    output: &mut Console,
    request: impl Fn(&NumberChangeQuery) -> Request<NumbersChangedView>,
) -> Result<(), CliError> {
    let client = cluster.client()?.with_timeout(TRANSFER_TIMEOUT);
    let request = |yes, _| request(&NumberChangeQuery { dry_run, yes });
    let response = cluster.send_confirmed(&client, output, request)?;
    let Some(view) = cluster.view(&response, output)? else { return Ok(()) };
    print_import(&view.understood, &view.summary(), dry_run.then_some(&view.effects), output)
}

/// Prints how a file was understood and what it changes. A dry run has `effects` to show.
pub(super) fn print_import(
    understood: &[String],
    summary: &str,
    effects: Option<&Vec<String>>,
    output: &mut Console,
) -> Result<(), CliError> {
    understood.iter().try_for_each(|line| output.line(line))?;
    output.line(summary)?;
    if let Some(effects) = effects {
        effects.iter().try_for_each(|effect| output.line(&format!("this {effect}")))?;
        output.line("dry run: nothing was changed")?;
    }
    Ok(())
}

/// Prints a file as it arrives. `what` names it in an error.
pub(super) fn download(
    cluster: &ClusterTarget,
    request: Request<api::Raw>,
    what: &str,
    output: &mut Console,
) -> Result<(), CliError> {
    let client = cluster.client()?.with_timeout(TRANSFER_TIMEOUT);
    let mut stream = client.stream(request)?;
    let mut progress = crate::progress::Progress::new();
    let mut received = 0;
    loop {
        let interrupted = |error| CliError::File { path: what.into(), error };
        let part = stream.body.fill_buf().map_err(interrupted)?;
        let length = part.len();
        if length == 0 || !output.data(part)? {
            return Ok(output.flush().map(drop)?);
        }
        received += length as u64;
        if !output.is_terminal() {
            progress.show_bytes(received, None);
        }
        stream.body.consume(length);
    }
}

/// As long as a node allows for an import.
pub(super) const TRANSFER_TIMEOUT: Duration = Duration::from_secs(30 * 60);

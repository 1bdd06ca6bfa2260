//! `holdline cdr list`, and dispatch of the other `cdr` commands.

use std::process::ExitCode;

use holdline_api::{CdrPageView, CdrView};

use super::paged;
use crate::args::{CdrCommand, CdrListArgs, ClusterTarget};
use crate::client::AdminClient;
use crate::output::Console;
use crate::{CliError, human};

pub(crate) fn run(
    target: &ClusterTarget,
    command: &CdrCommand,
    output: &mut Console,
) -> Result<ExitCode, CliError> {
    match command {
        CdrCommand::List(args) => list(target, args, output),
        CdrCommand::Export(args) => super::cdr_export::run(target, args, output),
        CdrCommand::Retention { command } => {
            super::cdr_retention::retention(target, command, output)
        }
        CdrCommand::Purge { before, force, dry_run } => {
            super::cdr_retention::purge(target, *before, *force, *dry_run, output)
        }
        CdrCommand::AcceptLoss => super::cdr_loss::accept(target, output),
        CdrCommand::Sink { command } => super::cdr_retention::sink(target, command, output),
    }
}

fn list(
    target: &ClusterTarget,
    args: &CdrListArgs,
    output: &mut Console,
) -> Result<ExitCode, CliError> {
    let selection = [
        ("call_id", args.call_id.clone()),
        ("reverse", (args.reverse || args.number.is_some()).then(|| "true".to_owned())),
        ("number", args.number.clone()),
    ];
    let query = [args.filter.query().as_slice(), &selection, &args.page.query()].concat();
    let header = ["ID", "ENDED", "TENANT", "FROM", "TO", "DISPOSITION", "DURATION", "OWNERS"];
    let response = AdminClient::new(target)?.get("/v1/cdrs", &query)?;
    paged::show(target, &response, (&header, &[6]), |cdr| vec![row(cdr)], output)?;
    let CdrPageView { lost, .. } = response.read()?;
    lost.iter().for_each(|it| output.note(&super::cdr_loss::notice(&it.from, &it.to)));
    Ok(if lost.is_empty() { ExitCode::SUCCESS } else { crate::CDRS_MISSING.into() })
}

fn row(cdr: &CdrView) -> Vec<String> {
    let owners: Vec<_> = cdr.owners.iter().map(|owner| owner.node.to_string()).collect();
    vec![
        cdr.id.clone(),
        human::time(&cdr.ended_at),
        cdr.tenant.clone(),
        human::user(&cdr.from),
        human::user(&cdr.to),
        cdr.disposition.clone(),
        human::duration(cdr.duration_ms),
        owners.join(">"),
    ]
}

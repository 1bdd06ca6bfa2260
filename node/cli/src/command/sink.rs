//! `holdline sink`: the destinations to which the cluster pushes CDRs.

use clap::Subcommand;
use holdline_api as api;
use holdline_api::{SeekQuery, YesQuery};

use super::resource::{self, ResourceCommand};
use crate::error::CliError;
use crate::output::Console;
use crate::target::ClusterTarget;

#[derive(Debug, Subcommand)]
pub(crate) enum SinkCommand {
    /// List the sinks with their state and lag
    List,
    /// Move a sink's cursor, to skip CDRs or to send them again
    Seek {
        /// Sink name
        name: String,
        /// Where the sink continues: after the CDR with this ID, at the `oldest` CDR, or `now`
        to: String,
    },
    /// Send a sink's quarantined CDRs again
    Replay {
        /// Sink name
        name: String,
    },
    /// Give up the delivery of a sink's quarantined CDRs
    Discard {
        /// Sink name
        name: String,
    },
    #[command(flatten)]
    Change(ResourceCommand),
}

pub(crate) fn run(
    target: &ClusterTarget,
    command: &SinkCommand,
    output: &mut Console,
) -> Result<(), CliError> {
    match command {
        SinkCommand::List => list(target, output),
        SinkCommand::Seek { name, to } => {
            let request = |yes| api::seek_sink(name, &SeekQuery { to: to.clone(), yes });
            let Some(sink) = target.fetch_confirmed(request, output)? else { return Ok(()) };
            Ok(output.details(&sink)?)
        }
        SinkCommand::Replay { name } => {
            let Some(sink) = target.fetch(api::replay_quarantine(name), output)? else {
                return Ok(());
            };
            Ok(output.details(&sink)?)
        }
        SinkCommand::Discard { name } => {
            let request = |yes| api::discard_quarantine(name, &YesQuery { yes });
            let Some(sink) = target.fetch_confirmed(request, output)? else { return Ok(()) };
            Ok(output.details(&sink)?)
        }
        SinkCommand::Change(change) => resource::change(target, resource::SINKS, change, output),
    }
}

fn list(target: &ClusterTarget, output: &mut Console) -> Result<(), CliError> {
    let Some(sinks) = target.fetch(api::list_sinks(), output)? else { return Ok(()) };
    if sinks.items.is_empty() {
        return Ok(output.line("no sinks: add one with `holdline sink add`")?);
    }
    output.table(&sinks.items)?;
    for sink in &sinks.items {
        for problem in sink.problems() {
            output.line(&format!("{}: {problem}", sink.name))?;
        }
    }
    Ok(())
}

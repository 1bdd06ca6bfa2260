//! `holdline cluster init`: founds the cluster, and waits until it is ready.

use clap::Subcommand;
use holdline_api as api;
use holdline_api::InitQuery;

use crate::error::CliError;
use crate::output::Console;
use crate::repeat::WaitArgs;
use crate::target::ClusterTarget;

#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// Initialize a new cluster, and wait until it is ready
    ///
    /// Run this once, against one node, after starting all members with empty data directories.
    /// After a restore, run it against the restored node. It never changes an existing cluster.
    /// With --wait, it first waits until the node and all other members respond.
    Init {
        /// Proceed although a minority of the members is unreachable. Make sure that they hold no
        /// data
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        wait: WaitArgs,
    },
}

pub(crate) fn run(
    target: &ClusterTarget,
    command: &ClusterCommand,
    output: &mut Console,
) -> Result<(), CliError> {
    let ClusterCommand::Init { force, wait } = command;
    let client = target.client()?;
    let init = || client.send(api::init_cluster(&InitQuery { force: *force }));
    let mut awaited = None;
    wait.until(|| {
        awaited = Some(init()?);
        Ok(None)
    })?;
    let response = awaited.map_or_else(init, Ok)?;
    // A node that has an initial configuration commits it within moments of being ready otherwise.
    let mut polls_without_config = 0;
    wait.or_default().until(|| {
        let mut failed = client.fetch(api::cluster_health())?.failed_checks;
        let config = failed.remove("configuration");
        polls_without_config = match config {
            Some(_) if failed.is_empty() => polls_without_config + 1,
            Some(_) | None => 0,
        };
        let config = config.filter(|_| polls_without_config < CONFIG_POLLS);
        Ok(failed.into_values().next().or(config))
    })?;
    let Some(init) = target.view(&response, output)? else { return Ok(()) };
    let name = client.fetch(api::cluster_health())?.cluster;
    let id = init.cluster_id;
    output.line(&match init.created {
        true => format!("initialized cluster {name} with ID {id}"),
        false => format!("cluster {name} is already initialized with ID {id}; nothing was changed"),
    })?;
    for node in init.unreachable {
        output.line(&format!("Node {node} is unreachable. It joins when it starts."))?;
    }
    output.line(match polls_without_config {
        0 => "The cluster accepts calls. Check it with: holdline status",
        _ => "It accepts calls once it has a configuration: holdline config apply FILE",
    })?;
    Ok(())
}

/// How many polls wait for `cluster.initial_config`.
const CONFIG_POLLS: u32 = 4;

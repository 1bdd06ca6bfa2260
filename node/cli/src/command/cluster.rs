//! `holdline cluster init`: founds the cluster, and waits until it is ready.

use std::process::ExitCode;

use holdline_api::ClusterInitView;

use super::status::health;
use crate::CliError;
use crate::args::{ClusterCommand, ClusterTarget, OutputFormat};
use crate::client::AdminClient;
use crate::output::Console;
use crate::repeat::WaitArgs;

pub(crate) fn run(
    target: &ClusterTarget,
    command: &ClusterCommand,
    output: &mut Console,
) -> Result<ExitCode, CliError> {
    let ClusterCommand::Init { force } = command;
    let client = AdminClient::new(target)?;
    let response = client.post(&format!("/v1/cluster/init?force={force}"))?;
    let init: ClusterInitView = response.read()?;
    // A node that has an initial configuration commits it within moments of being ready otherwise.
    let mut polls_without_config = 0;
    WaitArgs::DEFAULT.until(|| {
        let mut failed = health(&client)?.failed_checks;
        let config = failed.remove("configuration");
        polls_without_config = match config {
            Some(_) if failed.is_empty() => polls_without_config + 1,
            Some(_) | None => 0,
        };
        let config = config.filter(|_| polls_without_config < CONFIG_POLLS);
        Ok(failed.into_values().next().or(config))
    })?;
    if target.output == OutputFormat::Json {
        output.line(&response.body)?;
        return Ok(ExitCode::SUCCESS);
    }
    let (name, id) = (health(&client)?.cluster, init.cluster_id);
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
    Ok(ExitCode::SUCCESS)
}

/// How many polls wait for `cluster.initial_config`.
const CONFIG_POLLS: u32 = 4;

//! `holdline status`: cluster health, the reasons for it, and the state of each node.
//!
//! Every node that can reach the leader returns the leader's verdict. All nodes are queried, so that
//! one that is cut off does not hide it.

use std::process::ExitCode;

use holdline_api::{ClusterHealthView, HealthStatus, NodeView};

use crate::args::{ClusterTarget, OutputFormat};
use crate::client::{AdminClient, ApiResponse};
use crate::output::Console;
use crate::repeat::WaitArgs;
use crate::{CliError, ClientError, UNHEALTHY, human};

pub(crate) fn run(
    target: &ClusterTarget,
    wait: WaitArgs,
    output: &mut Console,
) -> Result<ExitCode, CliError> {
    wait.until(|| {
        // Create a new client for each attempt, to discover local nodes that have just started and
        // to read their new tokens.
        let (_, health, _) = best(&AdminClient::new(target)?)?;
        Ok(health.reasons.into_iter().next().map(|reason| reason.detail))
    })?;
    let (response, health, failures) = best(&AdminClient::new(target)?)?;
    if target.output == OutputFormat::Json {
        output.line(&response.body)?;
    } else {
        show(&health, &failures, output)?;
    }
    Ok(if health.status == HealthStatus::Red {
        ExitCode::from(UNHEALTHY)
    } else {
        ExitCode::SUCCESS
    })
}

/// Returns the cluster health as reported by the first node that responds.
pub(crate) fn health(client: &AdminClient) -> Result<ClusterHealthView, ClientError> {
    client.get("/v1/cluster/health", &[])?.read()
}

/// Returns the best-informed response, and an error message for each node that did not respond.
fn best(
    client: &AdminClient,
) -> Result<(ApiResponse, ClusterHealthView, Vec<String>), ClientError> {
    let (responses, failures) = client.get_all("/v1/cluster/health");
    let views = responses.into_iter().map(|it| Ok((it.read::<ClusterHealthView>()?, it)));
    let views = views.collect::<Result<Vec<_>, ClientError>>()?;
    // Only the leader knows the replication lag.
    let best = views.into_iter().rev().max_by_key(|(view, _)| {
        (view.has_quorum(), view.leader == Some(view.served_by), view.term)
    });
    let Some((view, response)) = best else {
        // Repeat the request to get a typed error, such as a rejected token.
        health(client)?;
        return Err(ClientError::Unreachable { tried: failures });
    };
    Ok((response, view, failures))
}

fn show(
    health: &ClusterHealthView,
    failures: &[String],
    output: &mut Console,
) -> Result<(), CliError> {
    output.status(&format!("cluster {} is ", health.cluster), health.status, "")?;
    let leader = human::dash(health.leader);
    output.line(&format!(
        "leader {leader}, term {}, {}, failure tolerance {}",
        health.term,
        human::active_calls(health.calls),
        health.failure_tolerance,
    ))?;
    if let Some(id) = &health.cluster_id {
        output.line(&format!("cluster ID {id}"))?;
    }
    if let Some(line) = format_line(health) {
        output.line(&line)?;
    }
    for reason in &health.reasons {
        output.status("  ", reason.status, &format!(": {}", reason.detail))?;
        output.line(&format!("    {}", reason.next_step))?;
    }
    for node in failures {
        output.line(&format!("  no response from {node}"))?;
    }
    output.line("")?;
    let header = ["NODE", "POP", "STATE", "SLOTS", "PREFERRED", "CALLS", "LAG", "VERSION", "SIP"];
    output.table(&header, &[0, 3, 4, 5, 6], health.members.iter().map(row).collect())?;
    Ok(())
}

/// Returns a line that names the nodes blocking a format upgrade, if there are any.
fn format_line(health: &ClusterHealthView) -> Option<String> {
    let newest = health.members.iter().filter_map(|node| node.max_format).max()?;
    let behind = health.members.iter().filter(|node| node.max_format.is_none_or(|it| it < newest));
    let behind: Vec<_> = behind.map(|node| node.id.to_string()).collect();
    (newest > health.format && !behind.is_empty()).then(|| {
        format!(
            "format {}; the upgrade to format {newest} is waiting for {} {} \
             (install a newer binary, or remove cluster.max_format)",
            health.format,
            if behind.len() == 1 { "node" } else { "nodes" },
            behind.join(", "),
        )
    })
}

pub(crate) const fn state(node: &NodeView) -> &'static str {
    match (node.alive, node.draining, node.leader) {
        (false, _, _) if node.impairment.is_some() => "impaired",
        (false, _, _) => "down",
        (true, true, _) => "draining",
        (true, false, true) => "leader",
        (true, false, false) => "up",
    }
}

fn row(node: &NodeView) -> Vec<String> {
    vec![
        node.id.to_string(),
        node.pop.clone(),
        state(node).to_owned(),
        node.slots_owned.to_string(),
        node.slots_preferred.to_string(),
        node.calls.to_string(),
        human::dash(node.lag),
        human::dash(node.version.as_ref()),
        human::dash(node.sip.first()),
    ]
}

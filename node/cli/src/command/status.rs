//! `holdline status`: cluster health, the reasons for it, and the state of each node.
//!
//! All nodes are queried. The leader's view is shown, along with any differences that other nodes
//! report.

use std::process::ExitCode;

use holdline_admin::health::{HealthStatus, Reason};
use holdline_admin::view::{ClusterHealthView, NodeView};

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
        let health = health(&AdminClient::new(target)?)?;
        let reason = health.reasons.into_iter().find(|it| it.status != HealthStatus::Green);
        Ok(reason.map(|reason| reason.detail))
    })?;
    let client = AdminClient::new(target)?;
    let (responses, failures) = client.get_all("/v1/cluster/health");
    if responses.is_empty() {
        // Repeat the request to get a typed error, such as a rejected token.
        health(&client)?;
        return Err(ClientError::Unreachable { tried: failures }.into());
    }
    let views =
        responses.iter().map(ApiResponse::read).collect::<Result<Vec<ClusterHealthView>, _>>()?;
    // The leader has the best information on which nodes are up.
    let is_leader = |view: &ClusterHealthView| view.leader == Some(view.served_by);
    let first = views.iter().position(is_leader).unwrap_or(0);
    let (Some(response), Some(health)) = (responses.get(first), views.get(first)) else {
        return Err(ClientError::Unreachable { tried: failures }.into());
    };
    if target.output == OutputFormat::Json {
        output.line(&response.body)?;
    } else {
        let others: Vec<_> = views.iter().flat_map(|other| differences(health, other)).collect();
        show(health, &others, &failures, output)?;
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

/// Returns the problems that `other` reports and `health` does not, including a different leader.
fn differences(health: &ClusterHealthView, other: &ClusterHealthView) -> Vec<Reason> {
    let node = other.served_by;
    let is_known = |reason: &&Reason| {
        health.reasons.iter().any(|known| {
            let is_per_node = PER_NODE_REASONS.contains(&reason.code.as_str());
            known.code == reason.code && (!is_per_node || known.detail == reason.detail)
        })
    };
    let unknown = other.reasons.iter().filter(|reason| !is_known(reason));
    let mut differences: Vec<Reason> = unknown
        .map(|reason| Reason {
            detail: format!("node {node} reports: {}", reason.detail),
            ..reason.clone()
        })
        .collect();
    let follows = |view: &ClusterHealthView| (view.leader, view.cluster.clone());
    if follows(health) != follows(other) && other.leader.is_some() {
        differences.push(Reason {
            status: HealthStatus::Yellow,
            code: "leader".to_owned(),
            node: Some(node),
            detail: format!(
                "node {node} of cluster {} follows leader {} in term {}",
                other.cluster,
                human::dash(other.leader),
                other.term
            ),
            next_step:
                "retry in a few seconds; if this persists, check the network between the nodes"
                    .to_owned(),
        });
    }
    differences
}

fn show(
    health: &ClusterHealthView,
    others: &[Reason],
    failures: &[String],
    output: &mut Console,
) -> Result<(), CliError> {
    // A problem that only one node reports still makes the cluster yellow.
    let status =
        if others.is_empty() { health.status } else { health.status.max(HealthStatus::Yellow) };
    let colour = output.colourize(word(status));
    output.line(&format!("cluster {} is {colour}", health.cluster))?;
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
    for reason in health.reasons.iter().chain(others) {
        let colour = output.colourize(word(reason.status));
        output.line(&format!("  {colour}: {}", reason.detail))?;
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

/// Reasons that each node determines for itself. They are shown once per distinct detail, not once
/// per code.
const PER_NODE_REASONS: [&str; 3] =
    ["gossip_unreachable", "rpc_unreachable", "certificate_expiring"];

pub(crate) const fn word(status: HealthStatus) -> &'static str {
    match status {
        HealthStatus::Green => "green",
        HealthStatus::Yellow => "yellow",
        HealthStatus::Red => "red",
    }
}

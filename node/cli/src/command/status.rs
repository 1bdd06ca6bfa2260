//! `holdline status`: cluster health, the reasons for it, and the state of each node.
//!
//! Every node that can reach the leader returns the leader's verdict. All nodes are queried, so that
//! one that is cut off does not hide it.

use std::process::ExitCode;

use holdline_api as api;
use holdline_api::{Client, ClientError, ClusterHealthView, HealthStatus, Response, counted};

use crate::error::{CliError, UNHEALTHY};
use crate::human;
use crate::output::Console;
use crate::repeat::WaitArgs;
use crate::target::ClusterTarget;

pub(crate) fn run(
    target: &ClusterTarget,
    wait: WaitArgs,
    output: &mut Console,
) -> Result<ExitCode, CliError> {
    wait.until(|| {
        // Create a new client for each attempt, to discover local nodes that have just started and
        // to read their new tokens.
        let (_, health, _) = best(&target.client()?)?;
        Ok(health.reasons.into_iter().next().map(|reason| reason.detail))
    })?;
    let (response, health, failures) = best(&target.client()?)?;
    if target.is_json() {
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

/// Returns the best-informed response, and an error message for each node that did not respond.
pub(super) fn best(
    client: &Client,
) -> Result<(Response<ClusterHealthView>, ClusterHealthView, Vec<String>), ClientError> {
    let mut views = Vec::new();
    let mut failures = Vec::new();
    let mut rejection = None;
    for (url, response) in client.send_to_all(&api::cluster_health()) {
        match response {
            Ok(response) => views.push((response.read()?, response)),
            Err(ClientError::Unreachable { tried }) => failures.extend(tried),
            Err(error) => {
                failures.push(format!("{url}: {error}"));
                rejection.get_or_insert(error);
            }
        }
    }
    // Only the leader knows the replication lag.
    let best = views.into_iter().rev().max_by_key(|(view, _)| {
        (view.has_quorum(), view.leader == Some(view.served_by), view.term)
    });
    let Some((view, response)) = best else {
        return Err(rejection.unwrap_or(ClientError::Unreachable { tried: failures }));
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
    let calls = counted(health.calls, "active call");
    output.line(&format!(
        "leader {leader}, term {}, {calls}, {}",
        health.term,
        human::tolerance(health)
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
    if let Some(line) = alerts_line(health) {
        output.line(&line)?;
    }
    for node in failures {
        output.line(&format!("  no response from {node}"))?;
    }
    output.line("")?;
    output.table(&health.members)?;
    // Without a quorum the reasons above are what matters, and every loss would read as an outage.
    if health.has_quorum() && health.pop_losses.len() + health.layout_warnings.len() > 0 {
        output.line("")?;
        super::pop::show_losses(&health.pop_losses, output)?;
        for warning in &health.layout_warnings {
            output.line(&format!("warning: {warning}"))?;
        }
    }
    Ok(())
}

/// Returns a line that counts the customers' alerts, if there are any.
fn alerts_line(health: &ClusterHealthView) -> Option<String> {
    let kinds: Vec<_> =
        health.alerts.iter().map(|(kind, count)| format!("{count} {kind}")).collect();
    let all = counted(health.alerts.values().sum::<usize>(), "customer alert");
    (!kinds.is_empty()).then(|| format!("{all} ({}); see holdline alert list", kinds.join(", ")))
}

/// Returns a line that names the nodes blocking a format upgrade, if there are any.
pub(super) fn format_line(health: &ClusterHealthView) -> Option<String> {
    let newest = health.members.iter().filter_map(|node| node.max_format).max()?;
    let behind =
        health.members.iter().filter(|node| node.max_format.is_none_or(|format| format < newest));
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

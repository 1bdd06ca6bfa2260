//! `holdline status`: cluster health, the reasons for it, and the state of each node.
//!
//! Every node that can reach the leader returns the leader's verdict. All nodes are queried, so that
//! one that is cut off does not hide it.

use std::process::ExitCode;
use std::time::Duration;

use holdline_api as api;
use holdline_api::{
    Client, ClientError, ClusterHealthView, HealthStatus, PendingUpgrade, Response, View, counted,
};
use serde::Serialize;
use serde_json::json;

use crate::clusters::{Cluster, ClustersArgs, cause, in_parallel};
use crate::error::{CliError, UNHEALTHY};
use crate::human;
use crate::output::Console;
use crate::repeat::WaitArgs;
use crate::target::ClusterTarget;

/// With `--clusters`, the time allowed for each request, so that a lost region delays the others little.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(5);

/// A line of `status --clusters`.
#[derive(Default, Serialize, View)]
struct ClusterRow {
    #[view(column = "Cluster")]
    cluster: String,
    /// The verdict, or `unknown` if no node has returned one.
    #[view(column = "Status")]
    status: String,
    #[view(column = "Nodes", cell = Self::nodes_up)]
    nodes: Option<usize>,
    nodes_alive: Option<usize>,
    #[view(column = "Calls")]
    calls: Option<usize>,
    #[view(column = "Config")]
    config_version: Option<u64>,
    #[view(column = "Alarms")]
    alarms: Option<usize>,
    /// The worst problem, or why there is no verdict.
    #[view(column = "Problem")]
    problem: Option<String>,
    exit_code: u8,
}

impl ClusterRow {
    fn fetch(target: &ClusterTarget, cluster: &Cluster, wait: WaitArgs) -> Result<Self, CliError> {
        let client = cluster.client(target)?.with_timeout(CLUSTER_TIMEOUT);
        let waited = wait.until(|| worst_problem(&client));
        let (_, health, _) = best(&client)?;
        // A stale read needs no quorum.
        let configs = client.with_stale_reads(true).send_to_all(&api::get_config()).into_iter();
        let versions =
            configs.filter_map(|(_, response)| Some(response.ok()?.read().ok()?.version));
        let verdict = if health.status == HealthStatus::Red { UNHEALTHY } else { 0 };
        Ok(Self {
            cluster: cluster.name.clone(),
            status: health.status.as_str().to_owned(),
            nodes: Some(health.members.len()),
            nodes_alive: Some(health.members.iter().filter(|node| node.alive).count()),
            calls: Some(health.calls),
            config_version: versions.max(),
            alarms: Some(health.reasons.iter().filter(|reason| reason.alarm.is_some()).count()),
            problem: health.reasons.first().map(|reason| reason.detail.clone()),
            exit_code: waited.err().map_or(verdict, |error| error.exit_code()),
        })
    }

    fn nodes_up(&self) -> Option<String> {
        Some(format!("{}/{}", self.nodes_alive?, self.nodes?))
    }
}

pub(crate) fn run(
    target: &ClusterTarget,
    selection: &ClustersArgs,
    wait: WaitArgs,
    output: &mut Console,
) -> Result<ExitCode, CliError> {
    if selection.is_set() {
        return of_clusters(target, &selection.select(target)?, wait, output);
    }
    // Create a new client for each attempt, to discover local nodes that have just started and to
    // read their new tokens.
    wait.until(|| worst_problem(&target.client()?))?;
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

fn of_clusters(
    target: &ClusterTarget,
    clusters: &[Cluster],
    wait: WaitArgs,
    output: &mut Console,
) -> Result<ExitCode, CliError> {
    let rows = in_parallel(clusters, |cluster| {
        ClusterRow::fetch(target, cluster, wait).unwrap_or_else(|error| ClusterRow {
            cluster: cluster.name.clone(),
            status: "unknown".to_owned(),
            problem: Some(cause(&error)),
            exit_code: error.exit_code(),
            ..ClusterRow::default()
        })
    });
    match target.is_json() {
        true => output.line(&json!({ "items": rows }).to_string())?,
        false => output.table(&rows)?,
    }
    Ok(ExitCode::from(rows.iter().map(|row| row.exit_code).max().unwrap_or(0)))
}

fn worst_problem(client: &Client) -> Result<Option<String>, CliError> {
    let (_, health, _) = best(client)?;
    Ok(health.reasons.into_iter().next().map(|reason| reason.detail))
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
    if let Some(line) = health.replicas.as_ref().and_then(api::ReplicasView::summary) {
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

/// Returns a line about the upgrade that awaits finalization, if there is one.
pub(super) fn format_line(health: &ClusterHealthView) -> Option<String> {
    let pending = PendingUpgrade::of(health.format, &health.members)?;
    Some(format!("{pending}; {}", pending.next_step()))
}

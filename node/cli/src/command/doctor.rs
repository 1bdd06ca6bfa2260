//! `holdline doctor`: prints the problems that the nodes find, and how to fix them.

use std::process::ExitCode;

use holdline_api as api;
use holdline_api::{DoctorView, ReplicasView, counted};

use crate::error::{CliError, UNHEALTHY};
use crate::output::Console;
use crate::repeat::WaitArgs;
use crate::target::ClusterTarget;

/// A little longer than the leader waits for a node's digest.
const COMPARE_WITHIN: WaitArgs = WaitArgs::seconds(660);

pub(crate) fn run(
    target: &ClusterTarget,
    compares_replicas: bool,
    output: &mut Console,
) -> Result<ExitCode, CliError> {
    let replicas = if compares_replicas { compare(target)? } else { ReplicasView::default() };
    let response = target.client()?.send(api::doctor())?;
    let DoctorView { status, responded, members, items, advisories, pop_losses } =
        response.read()?;
    if target.is_json() {
        output.line(&response.body)?;
    } else {
        let problems = items.iter().map(|found| ("", found));
        for (label, found) in problems.chain(advisories.iter().map(|found| ("advisory: ", found))) {
            let nodes: Vec<_> = found.nodes.iter().map(u64::to_string).collect();
            let nodes = nodes.join(", ");
            output.line(&format!("{label}{} (reported by node {nodes})", found.check))?;
            output.line(&format!("  {}", found.detail))?;
            output.line(&format!("  → {}", found.next_step))?;
            output.line("")?;
        }
        if !pop_losses.is_empty() {
            super::pop::show_losses(&pop_losses, output)?;
            output.line("")?;
        }
        if let Some(line) = replicas.summary() {
            output.line(&line)?;
        }
        output.status("the cluster is ", status, "")?;
        let summary = match items.len() {
            0 => "no problems".to_owned(),
            count => counted(count, "problem"),
        };
        let members = counted(members, "node");
        output.line(&format!("{responded} of {members} checked {CHECKED}: {summary} found"))?;
    }
    let is_healthy = items.is_empty() && replicas.agreed_index == replicas.checked_index;
    Ok(if is_healthy { ExitCode::SUCCESS } else { ExitCode::from(UNHEALTHY) })
}

/// Runs a replica check, and returns its result.
fn compare(target: &ClusterTarget) -> Result<ReplicasView, CliError> {
    let client = target.client()?;
    let index = client.send(api::start_replica_check())?.read()?.index;
    let mut replicas = ReplicasView::default();
    COMPARE_WITHIN.until(|| {
        replicas = client.send(api::cluster_health())?.read()?.replicas.unwrap_or_default();
        let is_running = replicas.checked_index < Some(index);
        Ok(is_running.then(|| format!("the replica check at log index {index} has not finished")))
    })?;
    Ok(replicas)
}

const CHECKED: &str =
    "alarms, stalls, clock, disk, ports, DNS, MTU, certificates, virtual IPs, node files and PoPs";

//! `holdline doctor`: prints the problems that the nodes find, and how to fix them.

use std::process::ExitCode;

use holdline_api as api;
use holdline_api::{DoctorView, counted};

use crate::error::{CliError, UNHEALTHY};
use crate::output::Console;
use crate::target::ClusterTarget;

pub(crate) fn run(target: &ClusterTarget, output: &mut Console) -> Result<ExitCode, CliError> {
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
        output.status("the cluster is ", status, "")?;
        let summary = match items.len() {
            0 => "no problems".to_owned(),
            count => counted(count, "problem"),
        };
        let members = counted(members, "node");
        output.line(&format!("{responded} of {members} checked {CHECKED}: {summary} found"))?;
    }
    Ok(if items.is_empty() { ExitCode::SUCCESS } else { ExitCode::from(UNHEALTHY) })
}

const CHECKED: &str =
    "alarms, stalls, clock, disk, ports, DNS, MTU, certificates, virtual IPs and PoPs";

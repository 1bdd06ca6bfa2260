//! `holdline doctor`: what each node finds wrong with its host and the cluster, and how to mend it.

use std::process::ExitCode;

use holdline_admin::view::DoctorView;

use crate::args::{ClusterTarget, OutputFormat};
use crate::client::AdminClient;
use crate::output::Console;
use crate::{CliError, RED};

pub(crate) fn run(target: &ClusterTarget, output: &mut Console) -> Result<ExitCode, CliError> {
    let answer = AdminClient::new(target)?.get("/v1/doctor", &[])?;
    let DoctorView { responded, members, items } = answer.read()?;
    if target.output == OutputFormat::Json {
        output.line(&answer.body)?;
    } else {
        for found in &items {
            let nodes: Vec<_> = found.nodes.iter().map(u64::to_string).collect();
            output.line(&format!("{}, seen at node {}", found.check, nodes.join(", ")))?;
            output.line(&format!("  {}\n  → {}\n", found.detail, found.next_step))?;
        }
        let count = if items.is_empty() { "nothing".to_owned() } else { items.len().to_string() };
        output
            .line(&format!("{responded} of {members} nodes have checked {CHECKED}: {count} to mend"))?;
    }
    Ok(if items.is_empty() { ExitCode::SUCCESS } else { ExitCode::from(RED) })
}

const CHECKED: &str = "clock, disk, ports, DNS, MTU, certificates, floating addresses and sites";

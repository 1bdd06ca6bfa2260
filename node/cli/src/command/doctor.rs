//! `holdline doctor`: what each node finds wrong with itself, its host and the cluster.

use std::process::ExitCode;

use holdline_admin::view::ClusterHealthView;
use serde::Serialize;

use crate::args::{ClusterTarget, OutputFormat};
use crate::client::AdminClient;
use crate::output::Console;
use crate::{CliError, ClientError, RED};

/// Something to mend, and the nodes that say so.
#[derive(Debug, Serialize)]
struct Diagnosis {
    nodes: Vec<u64>,
    check: String,
    detail: String,
}

pub(crate) fn run(target: &ClusterTarget, output: &mut Console) -> Result<ExitCode, CliError> {
    let client = AdminClient::new(target)?;
    let (answers, silent) = client.ask_all("/v1/cluster/health");
    if answers.is_empty() {
        return Err(ClientError::Unreachable { tried: silent }.into());
    }
    let silent = silent.into_iter();
    let mut found: Vec<_> = silent
        .map(|detail| Diagnosis { nodes: Vec::new(), check: "admin".into(), detail })
        .collect();
    let mut members = 0;
    for answer in &answers {
        let health: ClusterHealthView = answer.read()?;
        members = health.members.len().max(members);
        let of_cluster = health.reasons.into_iter();
        let of_cluster = of_cluster.map(|it| (it.code, format!("{}; {}", it.detail, it.next_step)));
        for (check, detail) in health.unready.into_iter().chain(of_cluster) {
            match found.iter_mut().find(|known| known.detail == detail) {
                Some(known) => known.nodes.push(health.answered_by),
                None => found.push(Diagnosis { nodes: vec![health.answered_by], check, detail }),
            }
        }
    }
    let asked = answers.len();
    if target.output == OutputFormat::Json {
        let all = serde_json::json!({ "asked": asked, "members": members, "items": found });
        output.line(&all.to_string())?;
    } else if found.is_empty() {
        output.line(&format!("{asked} of {members} nodes were asked, and find nothing wrong"))?;
    } else {
        output.table(&["NODES", "CHECK", "FOUND"], &[], found.iter().map(row).collect())?;
    }
    if asked < members {
        output.note("each node knows only its own host: name all of them with --url");
    }
    Ok(if found.is_empty() { ExitCode::SUCCESS } else { ExitCode::from(RED) })
}

fn row(found: &Diagnosis) -> Vec<String> {
    let nodes: Vec<_> = found.nodes.iter().map(u64::to_string).collect();
    vec![nodes.join(","), found.check.clone(), found.detail.clone()]
}

//! `holdline ca init`, `issue` and `list`: the cluster's certificate authority. Works offline.

use std::process::ExitCode;

use holdline_config::name_hash;
use holdline_model::NodeId;
use holdline_trust::authority::CertificateAuthority;
use serde_json::json;
use time::OffsetDateTime;

use crate::CliError;
use crate::args::{CaCommand, ClusterTarget, OutputFormat};
use crate::output::Console;

pub(crate) fn run(
    target: &ClusterTarget,
    command: &CaCommand,
    output: &mut Console,
) -> Result<ExitCode, CliError> {
    let json = target.output == OutputFormat::Json;
    match command {
        CaCommand::Init { cluster, dir } => {
            CertificateAuthority::init(dir, cluster, name_hash(cluster), now())?;
            output.document(&format!(
                "created the CA of cluster {cluster} in {}\n\
                 Keep ca.key safe, and do not copy it to the nodes. Next: holdline ca issue 1",
                dir.display()
            ))?;
        }
        CaCommand::Issue { id, days, host, dir } => {
            let authority = CertificateAuthority::open(dir, name_hash)?;
            let issued = authority.issue(NodeId(*id), host, *days, now())?;
            output.document(&format!(
                "issued {dir}/node-{id}.pem and {dir}/node-{id}.key for node {id} of cluster {}, \
                 valid until {}\n\
                 Copy both files and ca.pem to the node, and set their paths in [cluster.tls].",
                authority.cluster(),
                issued.not_after,
                dir = dir.display(),
            ))?;
        }
        CaCommand::List { dir } => {
            let issued = CertificateAuthority::open(dir, name_hash)?.list()?;
            if json {
                let all: Vec<_> = issued
                    .iter()
                    .map(|it| json!({ "node": it.node.0, "serial": it.serial, "not_after": it.not_after, "fingerprint": it.fingerprint }))
                    .collect();
                output.line(&json!({ "items": all }).to_string())?;
            } else {
                let rows = issued.into_iter().map(|it| {
                    vec![
                        it.node.to_string(),
                        it.not_after,
                        it.serial,
                        it.fingerprint[..16].to_owned(),
                    ]
                });
                output.table(&["NODE", "EXPIRES", "SERIAL", "SHA-256"], &[0], rows.collect())?;
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn now() -> OffsetDateTime {
    let seconds = i64::try_from(crate::human::now().0 / 1_000).unwrap_or(0);
    OffsetDateTime::from_unix_timestamp(seconds).unwrap_or(OffsetDateTime::UNIX_EPOCH)
}

//! `holdline ca init`, `issue` and `list`: the cluster's certificate authority. Works offline.

use std::path::PathBuf;

use clap::Subcommand;
use holdline_config::name_hash;
use holdline_model::NodeId;
use holdline_trust::authority::CertificateAuthority;
use serde_json::json;
use time::OffsetDateTime;

use crate::error::CliError;
use crate::output::Console;
use crate::target::ClusterTarget;

#[derive(Debug, Subcommand)]
pub(crate) enum CaCommand {
    /// Create the cluster's certificate authority (CA)
    ///
    /// Keep the CA key in a safe place. Do not copy it to the nodes.
    Init {
        /// Cluster name, as in cluster.name
        #[arg(long, value_name = "NAME")]
        cluster: String,
        /// Directory in which to create the CA
        #[arg(long, value_name = "DIR", default_value = "certs")]
        dir: PathBuf,
    },
    /// Issue a certificate and private key for a node
    Issue {
        /// Node ID
        id: u64,
        /// Host names and IP addresses of the node's admin API, comma-separated. Lets the
        /// certificate be used for admin.tls as well
        #[arg(long, value_delimiter = ',')]
        host: Vec<String>,
        /// Validity period in days
        #[arg(long, value_name = "N", default_value_t = 365, value_parser = clap::value_parser!(u32).range(1..=3650))]
        days: u32,
        /// CA directory
        #[arg(long, value_name = "DIR", default_value = "certs")]
        dir: PathBuf,
    },
    /// List the issued certificates
    List {
        /// CA directory
        #[arg(long, value_name = "DIR", default_value = "certs")]
        dir: PathBuf,
    },
}

pub(crate) fn run(
    target: &ClusterTarget,
    command: &CaCommand,
    output: &mut Console,
) -> Result<(), CliError> {
    let json = target.is_json();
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
    Ok(())
}

fn now() -> OffsetDateTime {
    let seconds = i64::try_from(crate::human::now().0 / 1_000).unwrap_or(0);
    OffsetDateTime::from_unix_timestamp(seconds).unwrap_or(OffsetDateTime::UNIX_EPOCH)
}

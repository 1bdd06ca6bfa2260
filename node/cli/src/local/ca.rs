//! `holdline ca init`, `issue` and `list`: the cluster's certificate authority. Works offline.

use std::path::PathBuf;

use clap::Subcommand;
use holdline_api::{NodeId, View};
use holdline_config::name_hash;
use holdline_trust::authority::{CertificateAuthority, IssuedCertificate};
use serde::Serialize;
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
            let rows: Vec<_> = issued.into_iter().map(IssuedRow::from).collect();
            if target.is_json() {
                output.line(&json!({ "items": rows }).to_string())?;
            } else {
                output.table(&rows)?;
            }
        }
    }
    Ok(())
}

#[derive(Serialize, View)]
struct IssuedRow {
    #[view(column = "Node")]
    node: u64,
    #[view(column = "Expires")]
    not_after: String,
    #[view(column = "Serial")]
    serial: String,
    #[view(column = "SHA-256", cell = Self::short_fingerprint)]
    fingerprint: String,
}

impl IssuedRow {
    fn short_fingerprint(&self) -> &str {
        &self.fingerprint[..16]
    }
}

impl From<IssuedCertificate> for IssuedRow {
    fn from(certificate: IssuedCertificate) -> Self {
        let IssuedCertificate { node, serial, not_after, fingerprint } = certificate;
        Self { node: node.0, not_after, serial, fingerprint }
    }
}

fn now() -> OffsetDateTime {
    let seconds = i64::try_from(crate::human::now().0 / 1_000).unwrap_or(0);
    OffsetDateTime::from_unix_timestamp(seconds).unwrap_or(OffsetDateTime::UNIX_EPOCH)
}

//! Why a node cannot start, or cannot go on. The text is the last thing that an operator sees: what,
//! where, and what to do.

use std::net::SocketAddr;

use holdline_admin::AdminServerError;
use holdline_config::PlanError;
use holdline_model::{Format, NodeId};
use holdline_raft::{JoinError, RaftStopped, StartError};
use holdline_routing::RoutingError;
use holdline_storage::{DataDirError, LogError, SnapshotError, StateError};
use holdline_transport::TlsError;
use holdline_transport::dns::DnsError;

use crate::trust::ClusterKeyringError;

/// A node cannot start or go on.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// The data folder cannot be used.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The store is damaged, and nobody else has what was in it.
    #[error(
        "the store in {} is corrupt ({what}), and no other node has a copy: restore a backup \
         into a new directory with `holdline snapshot restore`",
        path.display()
    )]
    Corrupt {
        /// The data folder.
        path: std::path::PathBuf,
        /// What is damaged.
        what: String,
    },
    /// The store is older than it was, and the others go on without this node's vote.
    #[error(
        "the store in {} has lost acknowledged writes ({what}): restart the node, and it \
         will fetch the state from the other nodes",
        path.display()
    )]
    RolledBack {
        /// The data folder.
        path: std::path::PathBuf,
        /// What is wrong with it.
        what: String,
    },
    /// The cluster has gone on in a newer format than it was to have.
    #[error(
        "the store in {} has format {found}, and cluster.max_format is {max_format}: the cluster has been raised and cannot go back; remove max_format, or restore a backup of before with the program of before",
        path.display()
    )]
    Format {
        /// The data folder.
        path: std::path::PathBuf,
        /// What it has.
        found: Format,
        /// What was configured.
        max_format: Format,
    },
    /// Something could not be noted in the data folder.
    #[error("cannot write {}: {cause}", path.display())]
    Write {
        /// The folder, or the file in it.
        path: std::path::PathBuf,
        /// What the system said.
        cause: std::io::Error,
    },
    /// The data folder's keys do not fit.
    #[error(transparent)]
    Keys(#[from] holdline_storage::encryption::KeyringError),
    /// The log cannot be opened.
    #[error("cannot open the Raft log in the data directory: {0}")]
    Log(#[from] LogError),
    /// The snapshots cannot be opened.
    #[error("cannot open the snapshots in the data directory: {0}")]
    Snapshots(#[from] SnapshotError),
    /// The state cannot be opened.
    #[error("cannot open the state store in the data directory: {0}")]
    State(#[from] StateError),
    /// Raft cannot start.
    #[error("{}", with_causes(.0))]
    Raft(#[from] StartError),
    /// The address for other nodes cannot be listened on.
    #[error(
        "cluster.rpc: cannot listen on {address}: {source}; stop the process that uses it, \
         or change the address here and in cluster.members of every node"
    )]
    Rpc {
        /// Where.
        address: SocketAddr,
        /// What the operating system says.
        source: std::io::Error,
    },
    /// A SIP address is in use by something that is no Holdline node.
    #[error(
        "sip.addresses: cannot bind UDP {address}: {source}; stop the process that uses it, or change the address"
    )]
    Sip {
        /// Where.
        address: SocketAddr,
        /// What the operating system says.
        source: std::io::Error,
    },
    /// The certificate for TLS cannot be used.
    #[error("sip.tls: {0}")]
    Tls(#[from] TlsError),
    /// A trunk has a name, and there is nobody to ask where it leads.
    #[error(transparent)]
    Dns(#[from] DnsError),
    /// The certificate for other nodes cannot be used.
    #[error("cluster.tls: {0}")]
    ClusterTls(TlsError),
    /// The certificate of the admin port cannot be used.
    #[error("admin.tls: {0}")]
    AdminTls(TlsError),
    /// The cluster's keys in the data folder cannot be used.
    #[error(transparent)]
    ClusterKeys(#[from] ClusterKeyringError),
    /// The certificate for other nodes is not this node's.
    #[error(
        "cluster.tls: {} is not the certificate of node {node} of cluster \"{cluster}\": \
         issue one with `holdline ca issue {node}`",
        path.display()
    )]
    WrongCertificate {
        /// The certificate's file.
        path: std::path::PathBuf,
        /// This node.
        node: NodeId,
        /// Its cluster.
        cluster: String,
    },
    /// The cluster's configuration is not for this program.
    #[error(
        "cannot load version {version} of the cluster configuration: {cause}; run the same \
         Holdline version as the other nodes"
    )]
    Config {
        /// Which version.
        version: u64,
        /// Why not.
        cause: PlanError,
    },
    /// Trunks and routes contradict each other.
    #[error(transparent)]
    Routing(#[from] RoutingError),
    /// The rates of a deck cannot be loaded.
    #[error(transparent)]
    Rates(#[from] crate::rate_cache::RatesError),
    /// The admin API cannot listen.
    #[error(transparent)]
    Admin(#[from] AdminServerError),
    /// The gossip socket cannot be opened.
    #[error("cluster.gossip: {0}")]
    Gossip(String),
    /// The operating system gives no random numbers.
    #[error("cannot read random numbers from the operating system: {0}")]
    Random(#[from] getrandom::Error),
    /// With certificates, a node that joins has to know which cluster it joins.
    #[error("cluster.name is required to join with cluster.tls: set it to the name of the cluster")]
    ClusterNameRequired,
    /// A seed's name is unknown.
    #[error(
        "cluster.join: cannot resolve \"{name}\": {source}; correct the name, or use an IP address"
    )]
    Seed {
        /// The seed.
        name: String,
        /// What the operating system says.
        source: std::io::Error,
    },
    /// The cluster does not let this node in.
    #[error("cluster.join: {0}")]
    Join(#[from] JoinError),
    /// The cluster has no place for this node, or none any more.
    #[error("{0}")]
    Rejected(String),
    /// Another node has refused this one's certificate as revoked.
    #[error(
        "node {by} reports that node {node} was removed from the cluster and its certificate \
         revoked: empty the data directory and join with a new node id"
    )]
    Revoked {
        /// This node.
        node: NodeId,
        /// Who has said so.
        by: NodeId,
    },
    /// Raft has stopped by itself.
    #[error(
        "{0}. The node exits so that another node can take over. After an I/O error, check the disk in the system log before you restart it"
    )]
    Stopped(RaftStopped),
    /// Some other part cannot go on.
    #[error("{0}")]
    Failed(String),
}

/// An error and its causes in one line.
fn with_causes(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut next = error.source();
    while let Some(cause) = next {
        let more = cause.to_string();
        if !text.contains(&more) {
            text.push_str(": ");
            text.push_str(&more);
        }
        next = cause.source();
    }
    text
}

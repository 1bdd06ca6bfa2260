//! Fatal errors of a node. The message is the last output that an operator sees, so it states what
//! failed, where, and what to do.

use std::net::SocketAddr;
use std::path::PathBuf;

use holdline_admin::AdminServerError;
use holdline_model::NodeId;
use holdline_raft::{JoinError, RaftStopped, StartError};
use holdline_storage::{DataDirError, LogError, SnapshotError, StateError};
use holdline_transport::TlsError;
use holdline_transport::dns::DnsError;
use holdline_trust::ClusterKeyringError;
use holdline_trust::store_keys::StoreKeyError;

/// The reason why a node cannot start or keep running.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// The data directory is unusable.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The store is corrupt, and this node knows no other node that has a copy.
    #[error(
        "the store in {} is corrupt ({what}), and the node file names no other node: if the \
         cluster has other nodes, rebuild this one (docs/how-to/replace-a-node.md); otherwise no \
         other node has a copy: restore a backup into a new directory with `holdline snapshot \
         restore`",
        path.display()
    )]
    Corrupt { path: PathBuf, what: String },
    #[error(transparent)]
    StoreKeys(#[from] StoreKeyError),
    /// The store has lost acknowledged writes, so this node must not vote with it.
    #[error(
        "the store in {} has lost acknowledged writes ({what}): restart the node, and it \
         will fetch the state from the other nodes",
        path.display()
    )]
    RolledBack { path: PathBuf, what: String },
    /// A file in the data directory cannot be written.
    #[error("cannot write {}: {cause}", path.display())]
    Write {
        /// The file, or the directory that contains it.
        path: PathBuf,
        cause: std::io::Error,
    },
    /// The configured encryption keys do not match the data directory.
    #[error(transparent)]
    Keys(#[from] holdline_storage::encryption::KeyringError),
    /// The Raft log cannot be opened.
    #[error("cannot open the Raft log in the data directory: {0}")]
    Log(#[from] LogError),
    /// The snapshot store cannot be opened.
    #[error("cannot open the snapshots in the data directory: {0}")]
    Snapshots(#[from] SnapshotError),
    /// The state store cannot be opened.
    #[error("cannot open the state store in the data directory: {0}")]
    State(#[from] StateError),
    /// Raft cannot start.
    #[error("{}", with_causes(.0))]
    Raft(#[from] StartError),
    /// The RPC address cannot be bound.
    #[error(
        "cluster.rpc: cannot listen on {address}: {source}; stop the process that uses it, \
         or change the address here and in cluster.members of every node"
    )]
    Rpc { address: SocketAddr, source: std::io::Error },
    /// A SIP address cannot be bound, for example because another application uses it.
    #[error(
        "sip.addresses: cannot bind UDP {address}: {source}; stop the process that uses it, or change the address"
    )]
    Sip { address: SocketAddr, source: std::io::Error },
    /// The SIP certificate is unusable.
    #[error("sip.tls: {0}")]
    Tls(#[from] TlsError),
    /// No name server is available.
    #[error(transparent)]
    Dns(#[from] DnsError),
    /// The cluster certificate is unusable.
    #[error("cluster.tls: {0}")]
    ClusterTls(TlsError),
    /// The admin certificate is unusable.
    #[error("admin.tls: {0}")]
    AdminTls(TlsError),
    /// The certificate of the customer API is unusable.
    #[error("customer_api.tls: {0}")]
    CustomerApiTls(TlsError),
    /// The cluster keyring in the data directory is unusable.
    #[error(transparent)]
    ClusterKeys(#[from] ClusterKeyringError),
    /// The cluster certificate was issued for another node or cluster.
    #[error(
        "cluster.tls: {} is not the certificate of node {node} of cluster \"{cluster}\": \
         issue one with `holdline ca issue {node}`",
        path.display()
    )]
    WrongCertificate { path: PathBuf, node: NodeId, cluster: String },
    /// The admin server cannot start.
    #[error(transparent)]
    Admin(#[from] AdminServerError),
    /// The gossip socket cannot be opened.
    #[error("cluster.gossip: {0}")]
    Gossip(String),
    /// The operating system's random number generator failed.
    #[error("cannot read random numbers from the operating system: {0}")]
    Random(#[from] getrandom::Error),
    /// A node that joins with configured certificates must know the cluster's name.
    #[error("cluster.name is required to join with cluster.tls: set it to the name of the cluster")]
    ClusterNameRequired,
    /// The request to join failed.
    #[error("cluster.join: {0}")]
    Join(#[from] JoinError),
    /// The cluster has rejected this node or removed it.
    #[error("{0}")]
    Rejected(String),
    /// Another node rejected this node's certificate as revoked.
    #[error(
        "node {by} reports that node {node} was removed from the cluster and its certificate \
         revoked: empty the data directory and join with a new node id"
    )]
    Revoked {
        node: NodeId,
        /// The node that reported the revocation.
        by: NodeId,
    },
    /// Raft stopped with a fatal error.
    #[error(
        "{0}. The node exits so that another node can take over. After an I/O error, check the disk in the system log before you restart it"
    )]
    Stopped(RaftStopped),
    /// Another component failed.
    #[error("{0}")]
    Failed(String),
}

/// Formats an error and its causes as one line.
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

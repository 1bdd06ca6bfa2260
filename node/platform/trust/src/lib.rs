//! Certificates, cluster keys and mutual TLS between nodes.
//!
//! | module | purpose |
//! |---|---|
//! | `name` | encodes the cluster and node in a certificate's names |
//! | `authority` | the operator's CA (`holdline ca`) |
//! | `derived_ca` | certificates derived from the cluster key |
//! | `secrets` | secrets derived from the cluster key |
//! | [`store_keys`] | the keys that open the store |
//! | `ring` | the key rotation protocol, without I/O |
//! | `keyring` | this node's keys, in memory and on disk |
//! | `revocations` | the revocation list of removed nodes |
//! | `accept` | incoming connections |
//! | `dial` | outgoing connections |
//! | `guarded` | a connection that closes when its peer is revoked |
//! | `join` | join tokens, and the connection over which a new node gets the cluster key |
//!
//! A certificate names the cluster and the node. Both sides present one, signed by the operator's
//! CA if certificates are configured, and otherwise by a CA derived from the cluster key.
//! Certificate files are reloaded when they change (`holdline_transport::Tls`) and apply to new
//! connections. Removing a member revokes its certificate, which closes its connections and rejects
//! new ones.
//!
//! Gossip does not use TLS. Its datagrams are encrypted and authenticated with the cluster key.
//!
//! Invariant: nothing but the TLS handshake is read from a peer without a certificate of this
//! cluster, except for one request with a join token.

mod accept;
pub mod authority;
mod derived_ca;
mod dial;
mod guarded;
mod join;
mod keyring;
pub mod name;
mod revocations;
mod ring;
mod secrets;
pub mod store_keys;
#[cfg(test)]
mod tests;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use holdline_config::NameHash;
use holdline_transport::Tls;
use parking_lot::Mutex;
use tokio::time::Instant;

pub use accept::{ConnectionInspector, secure};
pub use derived_ca::admin_identity;
pub use join::{JoinEndpoint, JoinHandler, JoinToken, MalformedJoinToken};
pub use keyring::{ClusterKeyring, ClusterKeyringError};
pub use revocations::Revocations;
pub use ring::{ClusterKeys, KeyringStatus};
pub use secrets::derive_secret;

/// The TLS state for connections between nodes. Clones share it.
#[derive(Clone, Debug)]
pub struct NodeTls {
    /// The cluster that an operator-issued certificate must name. `None` with derived certificates,
    /// where possession of the key suffices.
    cluster: Option<NameHash>,
    pub tls: Tls,
    pub revocations: Revocations,
    /// Serves new nodes, which have no certificate yet.
    pub joins: Option<JoinEndpoint>,
    /// When a rejected peer was last logged.
    last_logged: Arc<Mutex<Option<Instant>>>,
    /// Whether outgoing connections offer [`BULK_PROTOCOL`].
    is_bulk: bool,
}

/// The ALPN name that marks a connection of [`NodeTls::connect_bulk`]. It is offered, but never selected.
const BULK_PROTOCOL: &[u8] = b"holdline-bulk";

/// The reason why a peer is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
enum PeerRejection {
    /// The handshake failed, typically because the peer has another key or CA.
    #[error("it could not authenticate as a cluster member: {0}")]
    Handshake(String),
    /// The peer disconnected without sending data, as a round-trip probe does.
    #[error("it sent no data")]
    Silent,
    /// The certificate names no node.
    #[error("its certificate contains no node id")]
    NoIdentity,
    /// The certificate belongs to another cluster.
    #[error("its certificate belongs to another cluster")]
    OtherCluster,
    /// The node was removed from the cluster.
    #[error("node {0} was removed from the cluster")]
    Removed(holdline_model::NodeId),
    /// The handshake rejected the certificate of a removed node.
    #[error("it was removed from the cluster: its certificate is revoked")]
    Revoked,
}

impl PeerRejection {
    const fn as_str(&self) -> &'static str {
        match self {
            Self::Handshake(_) | Self::Silent => "certificate",
            Self::NoIdentity => "no_identity",
            Self::OtherCluster => "cluster",
            Self::Removed(_) | Self::Revoked => "removed",
        }
    }
}

impl NodeTls {
    /// Wraps `tls`, which is not loaded yet, so that handshakes with removed nodes fail.
    pub fn new(cluster: Option<NameHash>, tls: Tls) -> Self {
        let revocations = Revocations::default();
        let removed = revocations.clone();
        let is_revoked = move |certificate: &[u8]| {
            let named = name::of_certificate(certificate);
            let named =
                named.filter(|named| cluster.is_none_or(|cluster| named.cluster == cluster));
            named.is_some_and(|named| removed.is_removed(named.node))
        };
        Self {
            cluster,
            tls: tls.with_revocation(Arc::new(is_revoked)),
            revocations,
            joins: None,
            last_logged: Arc::default(),
            is_bulk: false,
        }
    }

    /// Counts a rejected peer and logs it, at most once a second because any host can connect
    /// repeatedly.
    fn report_rejection(&self, rejection: &PeerRejection, peer: Option<SocketAddr>) {
        let reason = rejection.as_str();
        holdline_metrics::peer_connections_rejected_total(reason).increment(1);
        let now = Instant::now();
        let mut last_logged = self.last_logged.lock();
        if last_logged.is_some_and(|at| now < at + Duration::from_secs(1)) {
            return;
        }
        *last_logged = Some(now);
        let peer = peer.map_or_else(|| "unknown".to_owned(), |peer| peer.to_string());
        tracing::warn!(event = "peer.rejected", %peer, reason, "unauthenticated peer rejected: {rejection}");
    }

    /// Returns the name that a server's certificate must contain.
    fn server_name(&self) -> String {
        self.cluster.map_or_else(|| derived_ca::SHARED_NAME.to_owned(), name::of_cluster)
    }

    /// Returns the node that a certificate names, if that node may connect.
    fn authorize(
        &self,
        certificate: Option<&[u8]>,
    ) -> Result<holdline_model::NodeId, PeerRejection> {
        let named = certificate.and_then(name::of_certificate).ok_or(PeerRejection::NoIdentity)?;
        if self.cluster.is_some_and(|cluster| named.cluster != cluster) {
            return Err(PeerRejection::OtherCluster);
        }
        if self.revocations.is_removed(named.node) {
            return Err(PeerRejection::Removed(named.node));
        }
        Ok(named.node)
    }
}

//! Who may speak to this node, and to whom it speaks: nodes that show each other certificates.
//!
//! | file | what |
//! |---|---|
//! | `name` | which node of which cluster a certificate is for; PURE |
//! | `authority` | makes the cluster's authority and certificates by hand (`holdline ca`) |
//! | `kin` | certificates that nodes make for themselves out of the cluster's key |
//! | `ring` | which of the cluster's keys count: how one is exchanged; PURE |
//! | `keyring` | the same in force, and on the disk |
//! | `revocations` | what ends connections: who was removed |
//! | `accept` | connections from other nodes |
//! | `dial` | connections to other nodes |
//! | `guarded` | a connection that ends when its peer is removed |
//!
//! A certificate names the cluster and the node. Both sides show one, signed by an authority that follows from the
//! cluster's key or, if certificates are configured, by the operator's; their files are read again when they change
//! (`holdline_transport::Tls`), for connections that are opened then. Removing a member revokes its certificate: its
//! connections end, and new ones are refused.
//!
//! Gossip is not here: its datagrams are encrypted and authenticated with the cluster's key.
//!
//! Invariant: nothing but the TLS handshake is read from a peer that has no certificate of this cluster.

mod accept;
pub mod authority;
mod dial;
mod guarded;
mod keyring;
mod derived_ca;
pub mod name;
mod revocations;
mod ring;
#[cfg(test)]
mod tests;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use holdline_model::ClusterId;
use holdline_transport::Tls;
use parking_lot::Mutex;
use tokio::time::Instant;

pub(crate) use accept::{ConnectionInspector, secure};
pub(crate) use keyring::ClusterKeyring;
pub use keyring::ClusterKeyringError;
pub(crate) use derived_ca::admin_identity;
pub(crate) use revocations::Revocations;
pub(crate) use ring::{ClusterKeys, KeyringStatus};

/// What connections between nodes are secured with. Clones are the same.
#[derive(Clone, Debug)]
pub(crate) struct NodeTls {
    /// Whose certificates count, if they are an operator's; else everybody's who has the key.
    cluster: Option<ClusterId>,
    pub(crate) tls: Tls,
    pub(crate) revocations: Revocations,
    /// When it was last said who was refused.
    last_logged: Arc<Mutex<Option<Instant>>>,
}

/// Why a peer is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
enum PeerRejection {
    /// It shows no certificate of the cluster's: it has another key, or another authority's.
    #[error("it could not authenticate as a cluster member: {0}")]
    Handshake(String),
    /// It went before it said anything, as somebody does who measures how far away we are.
    #[error("it sent no data")]
    Silent,
    /// The certificate names no node of a cluster.
    #[error("its certificate contains no node id")]
    NoIdentity,
    /// The certificate is of another cluster.
    #[error("its certificate belongs to another cluster")]
    OtherCluster,
    /// The node was removed.
    #[error("node {0} was removed from the cluster")]
    Removed(holdline_model::NodeId),
    /// The same, seen in its handshake.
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
    /// `tls`, not loaded yet, with which nothing that was removed gets through a handshake.
    pub(crate) fn new(cluster: Option<ClusterId>, tls: Tls) -> Self {
        let revocations = Revocations::default();
        let removed = revocations.clone();
        let is_revoked = move |certificate: &[u8]| {
            let named = name::of_certificate(certificate);
            let named =
                named.filter(|named| cluster.is_none_or(|cluster| named.cluster == cluster));
            named.is_some_and(|named| removed.is_removed(named.node))
        };
        Self { cluster, tls: tls.with_revocation(Arc::new(is_revoked)), revocations, last_logged: Arc::default() }
    }

    /// Counts who was refused, and says it, but not more than once a second: anybody can come as often as
    /// he likes.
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

    /// What the certificate of whoever is connected to must be for.
    fn server_name(&self) -> String {
        self.cluster.map_or_else(|| derived_ca::COMMON_NAME.to_owned(), name::of_cluster)
    }

    /// Which node a certificate is for, if it may speak to this one.
    fn authorize(&self, certificate: Option<&[u8]>) -> Result<holdline_model::NodeId, PeerRejection> {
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

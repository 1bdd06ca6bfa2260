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
mod kin;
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
pub(crate) use kin::admin_identity;
pub(crate) use revocations::Revocations;
pub(crate) use ring::{ClusterKeys, RingFacts};

/// What connections between nodes are secured with. Clones are the same.
#[derive(Clone, Debug)]
pub(crate) struct NodeTls {
    /// Whose certificates count, if they are an operator's; else everybody's who has the key.
    cluster: Option<ClusterId>,
    pub(crate) tls: Tls,
    pub(crate) book: Revocations,
    /// When it was last said who was refused.
    told: Arc<Mutex<Option<Instant>>>,
}

/// Why a peer is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
enum PeerRefusal {
    /// It shows no certificate of the cluster's: it has another key, or another authority's.
    #[error("it could not authenticate as a cluster member: {0}")]
    Handshake(String),
    /// It went before it said anything, as somebody does who measures how far away we are.
    #[error("it sent no data")]
    Silent,
    /// The certificate names no node of a cluster.
    #[error("its certificate contains no node id")]
    Nameless,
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

impl PeerRefusal {
    const fn as_str(&self) -> &'static str {
        match self {
            Self::Handshake(_) | Self::Silent => "certificate",
            Self::Nameless => "no_identity",
            Self::OtherCluster => "cluster",
            Self::Removed(_) | Self::Revoked => "removed",
        }
    }
}

impl NodeTls {
    /// `tls`, not loaded yet, with which nothing that was removed gets through a handshake.
    pub(crate) fn new(cluster: Option<ClusterId>, tls: Tls) -> Self {
        let book = Revocations::default();
        let removed = book.clone();
        let is_revoked = move |certificate: &[u8]| {
            let named = name::of_certificate(certificate);
            let named =
                named.filter(|named| cluster.is_none_or(|cluster| named.cluster == cluster));
            named.is_some_and(|named| removed.is_removed(named.node))
        };
        Self { cluster, tls: tls.with_revocation(Arc::new(is_revoked)), book, told: Arc::default() }
    }

    /// Counts who was refused, and says it, but not more than once a second: anybody can come as often as
    /// he likes.
    fn tell(&self, stranger: &PeerRefusal, peer: Option<SocketAddr>) {
        let reason = stranger.as_str();
        holdline_metrics::peer_connections_rejected_total(reason).increment(1);
        let now = Instant::now();
        let mut told = self.told.lock();
        if told.is_some_and(|at| now < at + Duration::from_secs(1)) {
            return;
        }
        *told = Some(now);
        let peer = peer.map_or_else(|| "unknown".to_owned(), |peer| peer.to_string());
        tracing::warn!(event = "peer.rejected", %peer, reason, "unauthenticated peer rejected: {stranger}");
    }

    /// What the certificate of whoever is connected to must be for.
    fn asked_for(&self) -> String {
        self.cluster.map_or_else(|| kin::KIN.to_owned(), name::of_cluster)
    }

    /// Which node a certificate is for, if it may speak to this one.
    fn judge(&self, certificate: Option<&[u8]>) -> Result<holdline_model::NodeId, PeerRefusal> {
        let named = certificate.and_then(name::of_certificate).ok_or(PeerRefusal::Nameless)?;
        if self.cluster.is_some_and(|cluster| named.cluster != cluster) {
            return Err(PeerRefusal::OtherCluster);
        }
        if self.book.is_removed(named.node) {
            return Err(PeerRefusal::Removed(named.node));
        }
        Ok(named.node)
    }
}

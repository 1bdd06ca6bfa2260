//! The exit notice: a datagram which states that a node's process has exited.
//!
//! The node encrypts it in advance, like any gossip, and gives it to a process that outlives it. That
//! process needs no key. The statement stays true for ever, so a replay is harmless.

use std::net::{IpAddr, SocketAddr};

use holdline_model::{Incarnation, NodeId};
use serde::{Deserialize, Serialize};

use super::GossipKeyring;

/// A run of a node that has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExitedRun {
    pub node: NodeId,
    pub incarnation: Incarnation,
}

/// What to send when a node's process has exited, and never before.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExitNotice {
    pub datagram: Vec<u8>,
    /// The node's gossip address, which firewalls know. It may be a wildcard address.
    pub from: IpAddr,
    /// The gossip addresses of the other members.
    pub to: Vec<SocketAddr>,
}

impl ExitedRun {
    /// Returns the datagram that reports this exit, or `None` if the node is in no cluster yet.
    #[must_use]
    pub fn encrypt(self, keyring: &GossipKeyring) -> Option<Vec<u8>> {
        let node = self.node.0.to_be_bytes();
        keyring.encrypt(&[PREFIX, &node, &self.incarnation.0.to_be_bytes()].concat())
    }

    /// Returns `None` if the decrypted datagram is not an exit notice.
    pub(super) fn parse(plain: &[u8]) -> Option<Self> {
        let (node, incarnation) = plain.strip_prefix(PREFIX)?.split_first_chunk()?;
        let incarnation = Incarnation(u64::from_be_bytes(incarnation.try_into().ok()?));
        Some(Self { node: NodeId(u64::from_be_bytes(*node)), incarnation })
    }
}

/// Differs from the magic number that starts each message of `chitchat`.
const PREFIX: &[u8] = b"exit";

//! Gossip: discovers nodes and distributes their addresses and load. No other module uses
//! `chitchat`.
//!
//! Gossip's failure detection plays no part in declaring a node dead, because it takes seconds and
//! involves no consensus. Its view serves discovery, operators, and ending reconnection backoffs
//! early. Its socket also receives the notices that a member's process has exited (`exit`).
//!
//! Every datagram is encrypted and authenticated with XChaCha20-Poly1305 (`cipher`), using a key
//! derived from the cluster key. Recent duplicates are dropped (`replays`). An older replay is
//! harmless, because chitchat never lets an old digest or delta replace a newer one.
//!
//! `chitchat` starts one task of its own, and has an unbounded command queue that this module does
//! not use. Both end with the task of [`Gossip`].

mod broadcast;
mod cipher;
mod exit;
mod key;
mod options;
mod replays;
mod service;
mod socket;
mod status;
mod transport;
mod view;

pub use broadcast::{GossipBroadcast, NodeTexts, TOPIC_BYTES};
pub use cipher::GossipKeyring;
pub use exit::{ExitNotice, ExitedRun};
pub use key::{GossipKey, InvalidKey};
pub use options::GossipOptions;
pub use service::{Gossip, GossipError};
pub use socket::{GossipNetwork, GossipSocket, OpenGossip};
pub use status::{GossipStatus, MAX_TRUNK_BYTES, MAX_TRUNKS, NodeLoad};
pub use view::{ClusterView, GossipMember};

#[cfg(test)]
mod tests;

//! Sends requests larger than 1,300 bytes over TCP instead of UDP (RFC 3261 section 18.1.1), and
//! falls back to UDP if the connection fails.
//!
//! For an initial INVITE, TCP and UDP are two consecutive targets, so a new owner resumes at the
//! right one. Parallel targets stay on UDP, since a fallback would make one of them ring alone or
//! twice.
//!
//! A relayed in-dialog request changes only its Via. Its Contact, and thus the dialog's transport,
//! stays the same. After a takeover its sender retransmits it to the new owner.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use holdline_model::{Flow, Millis, Transport};
use holdline_routing::Listeners;

/// Peers to which TCP recently failed, with the expiry of each entry. When full, the entry that
/// expires first is evicted.
#[derive(Debug, Default)]
pub struct WithoutTcp(BTreeMap<SocketAddr, Millis>);

impl WithoutTcp {
    fn has(&self, now: Millis, peer: SocketAddr) -> bool {
        self.0.get(&peer).is_some_and(|until| now < *until)
    }

    /// Records that TCP to a peer has failed.
    pub fn add(&mut self, now: Millis, peer: SocketAddr) {
        if self.0.len() >= MAX_PEERS && !self.0.contains_key(&peer) {
            let first = self.0.iter().min_by_key(|(_, until)| **until).map(|(peer, _)| *peer);
            if let Some(first) = first {
                self.0.remove(&first);
            }
        }
        self.0.insert(peer, now.plus_ms(FORGET_AFTER_MS));
    }
}

/// The policy for requests that are too large for UDP.
#[derive(Clone, Copy, Debug)]
pub struct LargeRequests<'a> {
    /// Whether large requests are moved at all.
    pub is_on: bool,
    pub listeners: &'a Listeners,
    pub without_tcp: &'a WithoutTcp,
}

impl LargeRequests<'_> {
    /// Returns the TCP flow to use if `length` is too large for the UDP flow, we have a TCP
    /// listener, and TCP to the peer has not recently failed.
    pub fn instead(&self, now: Millis, flow: Flow, length: usize) -> Option<Flow> {
        let is_too_large = self.is_on && length > MAX_DATAGRAM_BYTES;
        let may_move = is_too_large && !self.without_tcp.has(now, flow.peer);
        may_move.then(|| self.known_over_tcp(flow)).flatten()
    }

    /// Returns the TCP equivalent of a UDP flow, ignoring recent TCP failures.
    pub fn known_over_tcp(&self, flow: Flow) -> Option<Flow> {
        if flow.transport != Transport::Udp {
            return None;
        }
        let local = self.listeners.over_tcp(flow)?;
        Some(Flow { transport: Transport::Tcp, local, ..flow })
    }
}

/// The largest request sent over UDP: 200 bytes below a typical path MTU.
pub const MAX_DATAGRAM_BYTES: usize = 1_300;

/// How long TCP is not tried again after a failure.
const FORGET_AFTER_MS: u64 = 600_000;

/// The maximum number of entries in [`WithoutTcp`].
const MAX_PEERS: usize = 1_024;

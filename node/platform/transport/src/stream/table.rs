//! The table of listeners and connections.
//!
//! Invariant: every connection, inbound or outbound, belongs to a listener and is closed with it.
//! The node that holds an address therefore has all of its connections. While a listener is
//! suspended, its connections stay open but nothing is sent on them.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use holdline_types::{Flow, Transport, TrunkKey};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::identity::PresentedChain;
use crate::ConnectionPermit;

/// All listeners and connections of a node.
#[derive(Default)]
pub(super) struct ConnectionTable {
    pub(super) listeners: HashMap<(Transport, SocketAddr), ListenerHandle>,
    /// The tokens that close the connections of suspended listeners.
    pub(super) suspended: HashMap<(Transport, SocketAddr), CancellationToken>,
    connections: HashMap<Flow, ConnectionHandle>,
    last_id: u64,
}

/// The cancellation tokens of a listener.
#[derive(Clone)]
pub(super) struct ListenerHandle {
    /// Closes the listener and its connections.
    pub(super) all: CancellationToken,
    /// Closes only the listener.
    pub(super) accepting: CancellationToken,
}

/// A handle to a connection's task.
#[derive(Clone)]
pub(super) struct ConnectionHandle {
    pub(super) id: u64,
    pub(super) queue: mpsc::Sender<Bytes>,
    pub(super) queued_bytes: Arc<AtomicUsize>,
    pub(super) stop: CancellationToken,
    pub(super) permit: Arc<ConnectionPermit>,
    /// Whether the peer opened the connection.
    is_inbound: bool,
    /// The peer's certificate. Set when the handshake completes.
    pub(super) certificate: Arc<OnceLock<PresentedChain>>,
    /// The port in the top Via of the first message, if that was a request. It tells the SIP agents
    /// on one host apart (RFC 5923 section 5).
    pub(super) via_port: Arc<OnceLock<Option<u16>>>,
}

impl ConnectionTable {
    /// Returns a connection, unless its listener is suspended. One that we opened serves only its own
    /// trunk, whereas one that the peer opened is identified by its addresses.
    pub(super) fn get(&self, flow: &Flow) -> Option<&ConnectionHandle> {
        let accepted = || {
            self.connections
                .get(&Flow { trunk: None, ..*flow })
                .filter(|connection| connection.is_inbound)
        };
        let handle = self.connections.get(flow).or_else(accepted)?;
        self.listeners.contains_key(&(flow.transport, flow.local)).then_some(handle)
    }

    pub(super) fn only_one_from(&self, flow: Flow, via_port: Option<u16>) -> Option<Flow> {
        let is_alike = |known: &&Flow| {
            known.transport == flow.transport
                && known.local == flow.local
                && known.peer.ip() == flow.peer.ip()
        };
        let inbound = self.connections.iter().filter(|(_, handle)| {
            handle.is_inbound && (via_port.is_none() || handle.via_port.get() == Some(&via_port))
        });
        let mut alike = inbound.map(|(known, _)| known).filter(is_alike);
        alike.next().copied().filter(|_| alike.next().is_none())
    }

    /// Closes the connections that we opened for these trunks.
    pub(super) fn close_trunks(&self, is_closed: impl Fn(TrunkKey) -> bool) {
        let closed = self.connections.iter().filter(|(flow, _)| flow.trunk.is_some_and(&is_closed));
        closed.for_each(|(_, handle)| handle.stop.cancel());
    }

    pub(super) fn len(&self) -> usize {
        self.connections.len()
    }

    pub(super) fn count_by_transport(&self) -> [usize; Transport::ALL.len()] {
        let of = |transport| self.connections.keys().filter(|h| h.transport == transport).count();
        Transport::ALL.map(of)
    }

    /// Adds a connection. An existing connection with the same addresses must be dead, and is
    /// cancelled.
    pub(super) fn insert(
        &mut self,
        flow: Flow,
        queue: mpsc::Sender<Bytes>,
        stop: CancellationToken,
        permit: Arc<ConnectionPermit>,
        is_inbound: bool,
    ) -> ConnectionHandle {
        self.last_id += 1;
        let queued_bytes = Arc::new(AtomicUsize::new(0));
        let handle = ConnectionHandle {
            id: self.last_id,
            queue,
            queued_bytes,
            stop,
            permit,
            is_inbound,
            certificate: Arc::default(),
            via_port: Arc::default(),
        };
        if let Some(old) = self.connections.insert(flow, handle.clone()) {
            old.stop.cancel();
        }
        handle
    }

    /// Removes a connection, unless a newer one has replaced it.
    pub(super) fn remove(&mut self, flow: &Flow, id: u64) {
        if self.connections.get(flow).is_some_and(|handle| handle.id == id) {
            self.connections.remove(flow);
        }
    }
}

impl ConnectionHandle {
    /// Queues a message for writing. Returns false if the queue is full.
    pub(super) fn enqueue(&self, bytes: Bytes, max_bytes: usize) -> bool {
        let length = bytes.len();
        let max_bytes = if self.permit.is_trusted() { max_bytes } else { max_bytes / 16 };
        let before = self.queued_bytes.fetch_add(length, Ordering::Relaxed);
        if before.saturating_add(length) > max_bytes || self.queue.try_send(bytes).is_err() {
            self.queued_bytes.fetch_sub(length, Ordering::Relaxed);
            return false;
        }
        true
    }
}

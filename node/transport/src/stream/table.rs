//! Which listeners and connections there are.
//!
//! Invariant: a connection belongs to a listener, whoever opened it, and ends with it. So the node
//! that holds an address has all connections of that address. A listener may rest for a moment, in which nobody
//! is answered; its connections wait for it.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use holdline_model::{Hop, Transport};
use rustls::pki_types::CertificateDer;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::CertificateFacts;
use crate::ConnectionPlace;

/// All of them.
#[derive(Default)]
pub(super) struct ConnectionTable {
    pub(super) listeners: HashMap<(Transport, SocketAddr), ListenerHandle>,
    /// What ends the connections of listeners that rest.
    pub(super) resting: HashMap<(Transport, SocketAddr), CancellationToken>,
    connections: HashMap<Hop, ConnectionHandle>,
    last_id: u64,
}

/// What ends a listener.
#[derive(Clone)]
pub(super) struct ListenerHandle {
    /// Ends it and its connections.
    pub(super) all: CancellationToken,
    /// Ends it alone.
    pub(super) accepting: CancellationToken,
}

/// The way to a connection's task.
#[derive(Clone)]
pub(super) struct ConnectionHandle {
    pub(super) id: u64,
    pub(super) queue: mpsc::Sender<Bytes>,
    pub(super) queued_bytes: Arc<AtomicUsize>,
    pub(super) stop: CancellationToken,
    pub(super) place: Arc<ConnectionPlace>,
    /// Who the peer is, by its certificate; not known before the handshake is over.
    pub(super) identities: Arc<OnceLock<Arc<[String]>>>,
}

impl ConnectionTable {
    /// A connection whose listener does not rest.
    pub(super) fn get(&self, hop: &Hop) -> Option<&ConnectionHandle> {
        let handle = self.connections.get(hop)?;
        self.listeners.contains_key(&(hop.transport, hop.local)).then_some(handle)
    }

    pub(super) fn only_one_from(&self, hop: Hop) -> Option<Hop> {
        let is_alike = |known: &&Hop| {
            known.transport == hop.transport
                && known.local == hop.local
                && known.peer.ip() == hop.peer.ip()
        };
        let mut alike = self.connections.keys().filter(is_alike);
        alike.next().copied().filter(|_| alike.next().is_none())
    }

    pub(super) fn len(&self) -> usize {
        self.connections.len()
    }

    pub(super) fn count_by_transport(&self) -> [usize; Transport::ALL.len()] {
        let of = |transport| self.connections.keys().filter(|h| h.transport == transport).count();
        Transport::ALL.map(of)
    }

    /// Adds a connection; one that is there under the same name is dead, and is told to end.
    pub(super) fn insert(
        &mut self,
        hop: Hop,
        queue: mpsc::Sender<Bytes>,
        stop: CancellationToken,
        place: Arc<ConnectionPlace>,
    ) -> ConnectionHandle {
        self.last_id += 1;
        let queued_bytes = Arc::new(AtomicUsize::new(0));
        let identities = Arc::default();
        let handle =
            ConnectionHandle { id: self.last_id, queue, queued_bytes, stop, place, identities };
        if let Some(old) = self.connections.insert(hop, handle.clone()) {
            old.stop.cancel();
        }
        handle
    }

    /// Removes a connection, unless another has taken its name.
    pub(super) fn remove(&mut self, hop: &Hop, id: u64) {
        if self.connections.get(hop).is_some_and(|handle| handle.id == id) {
            self.connections.remove(hop);
        }
    }
}

impl ConnectionHandle {
    /// The peer has shown these certificates, its own first, and the handshake has checked them.
    pub(super) fn certify(&self, chain: Option<&[CertificateDer<'_>]>) {
        let own = chain.and_then(<[_]>::first);
        if let Some(facts) = own.and_then(|der| CertificateFacts::read(der)) {
            // Said once: a connection has one handshake.
            let _known = self.identities.set(facts.identities().into());
        }
    }

    /// Puts a message in line; false if the line is too long.
    pub(super) fn enqueue(&self, bytes: Bytes, max_bytes: usize) -> bool {
        let length = bytes.len();
        let max_bytes = if self.place.is_kept() { max_bytes } else { max_bytes / 16 };
        let before = self.queued_bytes.fetch_add(length, Ordering::Relaxed);
        if before.saturating_add(length) > max_bytes || self.queue.try_send(bytes).is_err() {
            self.queued_bytes.fetch_sub(length, Ordering::Relaxed);
            return false;
        }
        true
    }
}

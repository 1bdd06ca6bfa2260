//! Inbound and outbound TCP, TLS and WebSocket connections.
//!
//! | Module | Contents |
//! |---|---|
//! | `options` | limits and timeouts |
//! | `table` | the table of listeners and connections |
//! | `accept`, `dial` | establishing connections |
//! | `connection` | reading and writing |
//! | `tls`, `chains`, `certificate` | loading, reloading and parsing certificates |
//! | `revocation`, `pinned` | client certificate verification |
//! | `identity` | verification of SIP peers' certificates |
//! | `known_peers` | lookups in the configuration |
//! | `origin` | the WebSocket origin check |
//!
//! A connection is identified by its [`Flow`]: the transport, the local listener address, the peer
//! address and, if we opened it over TLS, the trunk. [`Streams::send`] uses an existing connection,
//! and [`Streams::dial`] opens one if necessary.
//!
//! Invariant: the number of connections and the read and write buffers of each are bounded, and any
//! excess is counted. A peer that stops reading or never completes a message is disconnected.

mod accept;
mod certificate;
mod chains;
mod connection;
mod dial;
mod identity;
mod known_peers;
mod options;
mod origin;
mod pinned;
mod revocation;
mod table;
mod tls;

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::ArcSwap;
use bytes::Bytes;
use holdline_sip::message::is_rejection;
use holdline_types::{Flow, PeerCertificate, Transport, TrunkKey};
use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};
use rustls::pki_types::CertificateDer;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{debug, info};

use connection::{Connection, ConnectionEnd};
use identity::PresentedChain;
use table::{ConnectionHandle, ConnectionTable, ListenerHandle};

use crate::{ConnectionPermit, ConnectionQuota, QuotaOptions};

pub use certificate::CertificateInfo;
pub use identity::TlsPeer;
pub use known_peers::KnownPeers;
pub use options::StreamOptions;
pub use revocation::IsRevoked;
pub use tls::{ClientCertificates, Tls, TlsError, TlsFiles, TlsIdentity, read_authorities};

/// A message received on a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Packet {
    pub flow: Flow,
    /// The message, in its own allocation.
    pub bytes: Bytes,
    /// When the message was read from the connection.
    pub arrived: std::time::Instant,
}

/// A message that was not sent because its connection could not be opened, was closed or had a full
/// write queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnsentMessage {
    pub flow: Flow,
    pub bytes: Bytes,
    /// Whether the peer accepts no connection. False after a failed handshake or a local limit.
    pub is_unreachable: bool,
}

/// The result of sending a message on a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamOutcome {
    /// The message is queued. It can still be lost if the connection fails.
    Queued,
    /// There is no such connection.
    NoConnection,
    /// The write queue is full. The message is returned through [`StreamEvents::unsent`].
    Slow,
    /// No connection can be opened: the quota is exceeded, the local address is not held, or the
    /// transport does not support outbound connections.
    Rejected,
}

/// All listeners and connections of a node. Clones share the same state.
#[derive(Clone)]
pub struct Streams {
    inner: Arc<StreamsShared>,
}

struct StreamsShared {
    options: Arc<StreamOptions>,
    quota: ConnectionQuota,
    peers: RwLock<Option<Arc<dyn KnownPeers>>>,
    tls: Tls,
    trunks: ArcSwap<identity::TlsPeers>,
    /// Incremented after `trunks` has gained, lost or replaced a CA file.
    ca_version: AtomicU64,
    /// Never held across an await.
    table: RwLock<ConnectionTable>,
    packets: mpsc::Sender<Packet>,
    unsent: mpsc::Sender<UnsentMessage>,
    tasks: TaskTracker,
    stop: CancellationToken,
}

/// The queues through which connections report to the consumer.
#[derive(Debug)]
pub struct StreamEvents {
    /// Received messages.
    pub packets: mpsc::Receiver<Packet>,
    /// Messages that could not be sent, so that their transactions can fail without waiting for a
    /// timeout.
    pub unsent: mpsc::Receiver<UnsentMessage>,
}

impl Streams {
    /// Creates an empty set of listeners. Tasks run on `tasks` until `stop` is cancelled.
    #[must_use]
    pub fn new(
        options: StreamOptions,
        tls: Tls,
        tasks: TaskTracker,
        stop: CancellationToken,
    ) -> (Self, StreamEvents) {
        let (packets, received) = mpsc::channel(options.queue_messages.max(1));
        let (unsent, lost) = mpsc::channel(options.queue_messages.max(1));
        let quota = QuotaOptions {
            name: "sip",
            total: options.max_connections,
            per_source: options.max_connections_per_source,
            unauthenticated_timeout: options.unauthenticated_timeout,
        };
        let inner = StreamsShared {
            quota: ConnectionQuota::new(quota, options.known.clone()),
            peers: RwLock::default(),
            options: Arc::new(options),
            tls,
            trunks: ArcSwap::default(),
            ca_version: AtomicU64::new(0),
            table: RwLock::default(),
            packets,
            unsent,
            tasks,
            stop,
        };
        let events = StreamEvents { packets: received, unsent: lost };
        (Self { inner: Arc::new(inner) }, events)
    }

    /// Replaces the configured peers. A connection that we opened under another TLS identity is closed.
    pub fn set_peers(&self, peers: Arc<dyn KnownPeers>) {
        self.inner.quota.set_trusted(Arc::<dyn KnownPeers>::clone(&peers));
        let old = self.inner.peers.write().replace(Arc::clone(&peers));
        if let Some(old) = old.filter(|old| old.tls_changes() != peers.tls_changes()) {
            self.inner.read().close_trunks(|key| {
                peers.tls_peer(key).is_some_and(|trunk| old.tls_peer(key) != Some(trunk))
            });
        }
    }

    /// Returns the limits at which connections were recently refused.
    #[must_use]
    pub fn refusals(&self) -> crate::Refusals {
        self.inner.quota.refusals()
    }

    /// Sets the TLS identity of the trunks that may have their own certificate and CAs. A connection
    /// that we opened under another is closed.
    pub fn set_trunks(&self, trunks: BTreeMap<TrunkKey, TlsPeer>) {
        let new = Arc::new(trunks);
        let old = self.inner.trunks.swap(Arc::clone(&new));
        if identity::authorities(&old) != identity::authorities(&new) {
            self.inner.ca_version.fetch_add(1, Ordering::SeqCst);
        }
        self.inner
            .read()
            .close_trunks(|key| new.get(&key).is_some_and(|trunk| old.get(&key) != Some(trunk)));
    }

    /// Listens on `addr` and returns the bound address, which differs only if the port is 0. Does
    /// nothing if already listening. Must be called within a tokio runtime. Does not block.
    ///
    /// # Errors
    /// Fails if the address cannot be bound, or if the transport uses TLS and no certificate is
    /// loaded.
    pub fn listen(&self, transport: Transport, addr: SocketAddr) -> io::Result<SocketAddr> {
        if self.is_listening(transport, addr) {
            return Ok(addr);
        }
        if transport.is_secure() && self.inner.tls.current().is_none() {
            return Err(io::Error::other("no TLS certificate is loaded"));
        }
        let listener = accept::open(addr)?;
        let local = listener.local_addr()?;
        let mut table = self.inner.write();
        let all = table.suspended.remove(&(transport, local));
        let all = all.unwrap_or_else(|| self.inner.stop.child_token());
        let accepting = all.child_token();
        let handle = ListenerHandle { all, accepting };
        table.listeners.insert((transport, local), handle.clone());
        drop(table);
        let accept = accept::run(Arc::clone(&self.inner), transport, local, listener, handle);
        self.inner.tasks.spawn(accept);
        info!(event = "listener.opened", %local, transport = transport.param(), "listening");
        Ok(local)
    }

    /// Stops listening on `addr` and closes its connections. Returns false if there was no
    /// listener.
    pub fn close(&self, transport: Transport, addr: SocketAddr) -> bool {
        let mut table = self.inner.write();
        let listening = table.listeners.remove(&(transport, addr)).map(|listening| listening.all);
        let all = listening.or_else(|| table.suspended.remove(&(transport, addr)));
        drop(table);
        let Some(all) = all else { return false };
        all.cancel();
        info!(
            event = "listener.closed", local = %addr, transport = transport.param(),
            "stopped listening"
        );
        true
    }

    /// Stops listening on `addr` but keeps its connections open. Nothing is sent on them until
    /// [`Streams::listen`] resumes them or [`Streams::close`] closes them.
    pub fn suspend(&self, transport: Transport, addr: SocketAddr) -> bool {
        let mut table = self.inner.write();
        let Some(listening) = table.listeners.remove(&(transport, addr)) else { return false };
        listening.accepting.cancel();
        table.suspended.insert((transport, addr), listening.all);
        true
    }

    /// Returns the addresses of suspended listeners.
    #[must_use]
    pub fn suspended(&self) -> Vec<SocketAddr> {
        self.inner.read().suspended.keys().map(|(_, addr)| *addr).collect()
    }

    /// Returns whether there is an active listener on `addr`.
    #[must_use]
    pub fn is_listening(&self, transport: Transport, addr: SocketAddr) -> bool {
        self.inner.read().listeners.contains_key(&(transport, addr))
    }

    /// Returns the number of connections per transport, in the order of [`Transport::ALL`].
    #[must_use]
    pub fn connections(&self) -> [usize; Transport::ALL.len()] {
        self.inner.read().count_by_transport()
    }

    /// Returns whether all connections are closed and all received messages have been consumed.
    #[must_use]
    pub fn is_drained(&self) -> bool {
        let packets = &self.inner.packets;
        self.inner.read().len() == 0 && packets.capacity() == packets.max_capacity()
    }

    /// Returns the inbound connection with the same transport, listener and peer IP address, ignoring
    /// the peer's port. Returns `None` unless there is exactly one. A connection that we opened to
    /// another port leads to another SIP agent on that host, which would respond with 481. If the
    /// flow's trunk is authenticated by its certificate, the connection must have presented that.
    ///
    /// With `via_port`, a connection counts only if it began with a request whose Via named that port.
    #[must_use]
    pub fn only_one_from(&self, flow: Flow, via_port: Option<u16>) -> Option<Flow> {
        let found = self.inner.read().only_one_from(flow, via_port)?;
        let policy = self.inner.tls_peer(flow).and_then(|trunk| trunk.client);
        let shown = self.certificate(&found);
        policy
            .is_none_or(|policy| shown.is_some_and(|certificate| policy.accepts(&certificate)))
            .then_some(found)
    }

    /// Returns the peer's certificate, or `None` if the connection is not open or the peer presented
    /// none.
    #[must_use]
    pub fn certificate(&self, flow: &Flow) -> Option<Arc<PeerCertificate>> {
        let presented = Arc::clone(&self.inner.read().get(flow)?.certificate);
        self.inner.examine(presented.get()?)
    }

    /// Returns whether this connection is open.
    #[must_use]
    pub fn is_connected(&self, flow: &Flow) -> bool {
        self.inner.read().get(flow).is_some()
    }

    /// Returns the TLS configuration.
    #[must_use]
    pub fn tls(&self) -> &Tls {
        &self.inner.tls
    }

    /// Queues a message on an existing connection. Never waits.
    pub fn send(&self, flow: Flow, bytes: Bytes) -> StreamOutcome {
        let handle = self.inner.read().get(&flow).cloned();
        match handle {
            Some(handle) => {
                // Anything other than a rejection is only ever sent to an authenticated peer.
                if !is_rejection(&bytes) {
                    handle.permit.mark_trusted();
                }
                self.inner.enqueue(flow, &handle, bytes)
            }
            None => StreamOutcome::NoConnection,
        }
    }

    /// Like [`Streams::send`], but opens the connection if there is none. `host` is the one that the
    /// request is addressed to. If the connection cannot be established, the message is returned
    /// through [`StreamEvents::unsent`].
    pub fn dial(&self, flow: Flow, host: Option<&str>, bytes: Bytes) -> StreamOutcome {
        match self.send(flow, bytes.clone()) {
            StreamOutcome::NoConnection => dial::start(&self.inner, flow, host, bytes),
            outcome @ (StreamOutcome::Queued | StreamOutcome::Slow | StreamOutcome::Rejected) => {
                outcome
            }
        }
    }
}

impl StreamsShared {
    fn read(&self) -> RwLockReadGuard<'_, ConnectionTable> {
        self.table.read()
    }

    fn write(&self) -> RwLockWriteGuard<'_, ConnectionTable> {
        self.table.write()
    }

    fn peers(&self) -> Option<Arc<dyn KnownPeers>> {
        self.peers.read().clone()
    }

    /// Returns the TLS identity of a flow's trunk.
    fn tls_peer(&self, flow: Flow) -> Option<TlsPeer> {
        let key = flow.trunk?;
        let listed = self.trunks.load().get(&key).cloned();
        listed.or_else(|| self.peers()?.tls_peer(key))
    }

    /// Records the certificate that a peer has presented. Returns whether a CA of the node or of a
    /// trunk has issued it, or a trunk has pinned it.
    fn certify(&self, connection: &Connection, chain: Option<&[CertificateDer<'_>]>) -> bool {
        let Some(chain) = chain else { return false };
        let presented = connection.handle.certificate.get_or_init(|| PresentedChain::new(chain));
        let Some(shown) = self.examine(presented) else { return false };
        let trunks = self.trunks.load();
        let is_trusted = !shown.valid_under.is_empty()
            || trunks.values().any(|trunk| trunk.server.fingerprints.contains(&shown.fingerprint))
            || self.peers().is_some_and(|peers| peers.is_pinned(&shown.fingerprint));
        if !is_trusted {
            debug!(flow = %connection.flow, names = ?shown.names, "untrusted client certificate");
        }
        is_trusted
    }

    fn examine(&self, presented: &PresentedChain) -> Option<Arc<PeerCertificate>> {
        // The version is read first, so that a result never has a newer one than its CAs.
        let ca_version = self.ca_version.load(Ordering::SeqCst) + Tls::loads();
        presented.certificate(&self.tls, &self.trunks.load(), ca_version)
    }

    fn enqueue(&self, flow: Flow, handle: &ConnectionHandle, bytes: Bytes) -> StreamOutcome {
        if handle.stop.is_cancelled() {
            return StreamOutcome::NoConnection;
        }
        if handle.enqueue(bytes.clone(), self.options.write_queue_bytes) {
            return StreamOutcome::Queued;
        }
        self.report_unsent("slow", UnsentMessage { flow, bytes, is_unreachable: false });
        StreamOutcome::Slow
    }

    fn report_unsent(&self, reason: &'static str, message: UnsentMessage) {
        holdline_metrics::sip_send_dropped_total(reason).increment(1);
        // If this queue is also full, the sender's transaction times out instead.
        let _full = self.unsent.try_send(message);
    }

    /// Registers a connection. It is cancelled together with its listener, which may already be
    /// closed.
    fn admit(
        &self,
        flow: Flow,
        permit: Arc<ConnectionPermit>,
        listener: &ListenerHandle,
        is_inbound: bool,
    ) -> (ConnectionHandle, mpsc::Receiver<Bytes>) {
        let mut table = self.write();
        let messages = self.options.write_queue_bytes / SMALL_MESSAGE_BYTES;
        let (queue, queued) = mpsc::channel(messages.max(1));
        let handle = table.insert(flow, queue, listener.all.child_token(), permit, is_inbound);
        holdline_metrics::stream_connections().set(u32::try_from(table.len()).unwrap_or(u32::MAX));
        (handle, queued)
    }

    fn connection(&self, flow: Flow, handle: ConnectionHandle) -> Connection {
        Connection {
            flow,
            options: Arc::clone(&self.options),
            handle,
            packets: self.packets.clone(),
            active_ms: std::sync::atomic::AtomicU64::new(0),
            created_at: Instant::now(),
        }
    }

    /// Unregisters a connection and reports its queued messages as unsent. If the local address was
    /// released they are discarded instead, because the new owner resends them.
    fn ended(&self, flow: Flow, id: u64, end: ConnectionEnd, queue: &mut mpsc::Receiver<Bytes>) {
        let mut table = self.write();
        table.remove(&flow, id);
        holdline_metrics::stream_connections().set(u32::try_from(table.len()).unwrap_or(u32::MAX));
        drop(table);
        holdline_metrics::stream_closed_total(end.as_str()).increment(1);
        debug!(%flow, reason = end.as_str(), "connection closed");
        queue.close();
        let is_unreachable = end == ConnectionEnd::Unreachable;
        while end != ConnectionEnd::Unbound
            && let Ok(bytes) = queue.try_recv()
        {
            self.report_unsent(end.as_str(), UnsentMessage { flow, bytes, is_unreachable });
        }
    }
}

impl fmt::Debug for Streams {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Streams")
            .field("connections", &self.inner.read().len())
            .finish_non_exhaustive()
    }
}

/// A lower bound on the size of a SIP message. It sizes the write channel so that the byte limit is
/// reached first.
const SMALL_MESSAGE_BYTES: usize = 256;

//! Connections: TCP, TLS and WebSocket, accepted and opened, used again for as long as they live.
//!
//! | file | what |
//! |---|---|
//! | `options`, `counters` | limits and times; metrics |
//! | `table` | which listeners and connections there are |
//! | `accept`, `dial` | how a connection begins |
//! | `connection` | reading and writing one |
//! | `tls`, `certificate` | certificates, read again when they change |
//! | `revoking` | refuses clients whose certificates were revoked |
//! | `identity` | whether a server is the one that we meant |
//! | `origin` | which web pages may connect |
//!
//! A connection is named by its [`Hop`]: how, our listener's address, and the peer's. What is sent
//! on a hop goes over that connection if it lives; [`Streams::dial`] opens one.
//!
//! Invariant: the number of connections, what waits to be written to each, and what is read of each
//! are bounded. What is more than that is counted; a peer that does not read, or sends no end, is cut.

mod accept;
mod certificate;
mod connection;
mod counters;
mod dial;
mod identity;
mod options;
mod origin;
mod pinned;
mod revoking;
mod table;
mod tls;

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use holdline_model::{Cidr, Hop, Transport};
use holdline_sip::message::is_refusal;
use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{debug, info};

use connection::{Connection, ConnectionEnd};
use counters::StreamCounters;
use table::{ConnectionHandle, ConnectionTable, ListenerHandle};

use crate::{ConnectionPlace, ConnectionPlaces, PlaceOptions};

pub use certificate::CertificateFacts;
pub use options::StreamOptions;
pub use revoking::IsRevoked;
pub use tls::{ClientCertificates, Tls, TlsError, TlsFiles, TlsIdentity};

/// A message that came over a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Packet {
    /// Over which.
    pub hop: Hop,
    /// The message; it owns exactly its own bytes.
    pub bytes: Bytes,
}

/// A message that did not leave: its connection could not be opened, has ended, or was full.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnsentMessage {
    /// Over which.
    pub hop: Hop,
    /// The message.
    pub bytes: Bytes,
}

/// What became of a message that was to be sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamOutcome {
    /// It is in line; it is lost if the connection breaks.
    Queued,
    /// There is no such connection.
    NoConnection,
    /// Too much waits for the peer already. The message comes back in [`StreamEvents::unsent`].
    Slow,
    /// No connection may be opened: a limit is reached, our address is not held, or the transport
    /// cannot be dialled.
    Refused,
}

/// All listeners and connections of a node. Cloning gives another handle.
#[derive(Clone)]
pub struct Streams {
    inner: Arc<StreamsShared>,
}

struct StreamsShared {
    options: Arc<StreamOptions>,
    places: ConnectionPlaces,
    /// Whose pages may connect if the options name none.
    domains: RwLock<Vec<String>>,
    tls: Tls,
    /// Guards the table alone; nothing waits while it is held.
    table: RwLock<ConnectionTable>,
    packets: mpsc::Sender<Packet>,
    unsent: mpsc::Sender<UnsentMessage>,
    tasks: TaskTracker,
    stop: CancellationToken,
    counters: Arc<StreamCounters>,
}

/// What connections bring.
#[derive(Debug)]
pub struct StreamEvents {
    /// Messages.
    pub packets: mpsc::Receiver<Packet>,
    /// Messages that did not leave, so that whoever sent them need not wait for an answer.
    pub unsent: mpsc::Receiver<UnsentMessage>,
}

impl Streams {
    /// Makes an empty set. Tasks run on `tasks` until `stop` is cancelled.
    #[must_use]
    pub fn new(
        options: StreamOptions,
        tls: Tls,
        tasks: TaskTracker,
        stop: CancellationToken,
    ) -> (Self, StreamEvents) {
        let (packets, received) = mpsc::channel(options.queue_messages.max(1));
        let (unsent, lost) = mpsc::channel(options.queue_messages.max(1));
        let places = PlaceOptions {
            name: "sip",
            total: options.max_connections,
            per_source: options.max_connections_per_source,
            patience: options.stranger_timeout,
        };
        let inner = StreamsShared {
            places: ConnectionPlaces::new(places, options.known.clone()),
            domains: RwLock::default(),
            options: Arc::new(options),
            tls,
            table: RwLock::default(),
            packets,
            unsent,
            tasks,
            stop,
            counters: Arc::new(StreamCounters::new()),
        };
        let events = StreamEvents { packets: received, unsent: lost };
        (Self { inner: Arc::new(inner) }, events)
    }

    /// Other addresses are no strangers from now on, in place of [`StreamOptions::known`].
    pub fn set_known(&self, known: Vec<Cidr>) {
        self.inner.places.set_known(known);
    }

    /// Pages of these domains may open WebSockets from now on, unless there are [`StreamOptions::web_origins`].
    pub fn set_domains(&self, domains: Vec<String>) {
        *self.inner.domains.write() = domains;
    }

    /// Listens at `addr`; returns the address, which differs only if its port is 0. Listening twice
    /// does nothing. Must be called within a tokio runtime; does not block.
    ///
    /// # Errors
    /// The operating system refuses, or TLS is asked for and there is no certificate.
    pub fn listen(&self, transport: Transport, addr: SocketAddr) -> io::Result<SocketAddr> {
        if self.is_listening(transport, addr) {
            return Ok(addr);
        }
        if transport.is_secure() && self.inner.tls.current().is_none() {
            return Err(io::Error::other("there is no certificate"));
        }
        let listener = accept::open(addr)?;
        let local = listener.local_addr()?;
        let mut table = self.inner.write();
        let all = table.resting.remove(&(transport, local));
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

    /// Stops listening at `addr` and closes its connections; false if nothing listened.
    pub fn close(&self, transport: Transport, addr: SocketAddr) -> bool {
        let mut table = self.inner.write();
        let listening = table.listeners.remove(&(transport, addr)).map(|listening| listening.all);
        let all = listening.or_else(|| table.resting.remove(&(transport, addr)));
        drop(table);
        let Some(all) = all else { return false };
        all.cancel();
        info!(
            event = "listener.closed", local = %addr, transport = transport.param(),
            "not listening any more"
        );
        true
    }

    /// Stops listening at `addr` for a while: its connections stay, and nothing is sent over them until
    /// [`Streams::listen`]. [`Streams::close`] ends them.
    pub fn rest(&self, transport: Transport, addr: SocketAddr) -> bool {
        let mut table = self.inner.write();
        let Some(listening) = table.listeners.remove(&(transport, addr)) else { return false };
        listening.accepting.cancel();
        table.resting.insert((transport, addr), listening.all);
        true
    }

    /// Where listeners rest.
    #[must_use]
    pub fn resting(&self) -> Vec<SocketAddr> {
        self.inner.read().resting.keys().map(|(_, addr)| *addr).collect()
    }

    /// True if something listens at `addr`.
    #[must_use]
    pub fn is_listening(&self, transport: Transport, addr: SocketAddr) -> bool {
        self.inner.read().listeners.contains_key(&(transport, addr))
    }

    /// Connections by transport, in the order of [`Transport::ALL`].
    #[must_use]
    pub fn connections(&self) -> [usize; Transport::ALL.len()] {
        self.inner.read().count_by_transport()
    }

    /// Whether no connection is left, and all that they brought was taken.
    #[must_use]
    pub fn is_drained(&self) -> bool {
        let packets = &self.inner.packets;
        self.inner.read().len() == 0 && packets.capacity() == packets.max_capacity()
    }

    /// The one connection of the same kind and listener from the same host as a hop's peer; `None` if
    /// there is none, or if it cannot be told which.
    #[must_use]
    pub fn only_one_from(&self, hop: Hop) -> Option<Hop> {
        self.inner.read().only_one_from(hop)
    }

    /// Who the peer of a connection is by the certificate that it has shown (RFC 5922 section 7.1), if it has
    /// shown one and the connection is open.
    #[must_use]
    pub fn identities(&self, hop: &Hop) -> Option<Arc<[String]>> {
        self.inner.read().get(hop)?.identities.get().cloned()
    }

    /// The certificates.
    #[must_use]
    pub fn tls(&self) -> &Tls {
        &self.inner.tls
    }

    /// Sends over the connection of this name, if there is one. Never waits.
    pub fn send(&self, hop: Hop, bytes: Bytes) -> StreamOutcome {
        let handle = self.inner.read().get(&hop).cloned();
        match handle {
            Some(handle) => {
                // Everything else is sent to those alone that the cluster knows.
                if !is_refusal(&bytes) {
                    handle.place.keep();
                }
                self.inner.enqueue(hop, &handle, bytes)
            }
            None => StreamOutcome::NoConnection,
        }
    }

    /// The same, opening the connection to the hop's peer if there is none. `name`: whose
    /// certificate is expected; by default the peer's address. What cannot be sent because the
    /// connection cannot be opened comes back in [`StreamEvents::unsent`].
    pub fn dial(&self, hop: Hop, name: Option<&str>, bytes: Bytes) -> StreamOutcome {
        self.dial_as(hop, name, None, bytes)
    }

    /// The same, showing another certificate than ours, if the peer asks for one.
    pub fn dial_as(
        &self,
        hop: Hop,
        name: Option<&str>,
        identity: Option<Tls>,
        bytes: Bytes,
    ) -> StreamOutcome {
        match self.send(hop, bytes.clone()) {
            StreamOutcome::NoConnection => dial::start(&self.inner, hop, name, identity, bytes),
            outcome @ (StreamOutcome::Queued | StreamOutcome::Slow | StreamOutcome::Refused) => {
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

    fn enqueue(&self, hop: Hop, handle: &ConnectionHandle, bytes: Bytes) -> StreamOutcome {
        if handle.stop.is_cancelled() {
            return StreamOutcome::NoConnection;
        }
        if handle.enqueue(bytes.clone(), self.options.write_queue_bytes) {
            return StreamOutcome::Queued;
        }
        self.give_back("slow", hop, bytes);
        StreamOutcome::Slow
    }

    fn give_back(&self, reason: &'static str, hop: Hop, bytes: Bytes) {
        StreamCounters::unsent(reason);
        // Whoever sent it finds out by its own timer if even this is full.
        let _full = self.unsent.try_send(UnsentMessage { hop, bytes });
    }

    /// Writes a connection in. It ends with its listener, which may have ended already.
    fn admit(
        &self,
        hop: Hop,
        place: Arc<ConnectionPlace>,
        listener: &ListenerHandle,
    ) -> (ConnectionHandle, mpsc::Receiver<Bytes>) {
        let mut table = self.write();
        let messages = self.options.write_queue_bytes / SMALL_MESSAGE_BYTES;
        let (queue, queued) = mpsc::channel(messages.max(1));
        let handle = table.insert(hop, queue, listener.all.child_token(), place);
        self.counters.connections.set(u32::try_from(table.len()).unwrap_or(u32::MAX));
        (handle, queued)
    }

    fn connection(&self, hop: Hop, handle: ConnectionHandle) -> Connection {
        Connection {
            hop,
            options: Arc::clone(&self.options),
            handle,
            packets: self.packets.clone(),
            counters: Arc::clone(&self.counters),
            active_ms: std::sync::atomic::AtomicU64::new(0),
            born: Instant::now(),
        }
    }

    /// Strikes a connection out, and gives back what it had not written yet. If its address is another node's
    /// by now, that says all of it again.
    fn ended(&self, hop: Hop, id: u64, end: ConnectionEnd, queue: &mut mpsc::Receiver<Bytes>) {
        let mut table = self.write();
        table.remove(&hop, id);
        self.counters.connections.set(u32::try_from(table.len()).unwrap_or(u32::MAX));
        drop(table);
        StreamCounters::closed(end.as_str());
        debug!(%hop, reason = end.as_str(), "connection closed");
        queue.close();
        while end != ConnectionEnd::Unbound
            && let Ok(bytes) = queue.try_recv()
        {
            self.give_back(end.as_str(), hop, bytes);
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

/// No message of SIP is much smaller, so that the bytes that wait are what is bounded.
const SMALL_MESSAGE_BYTES: usize = 256;

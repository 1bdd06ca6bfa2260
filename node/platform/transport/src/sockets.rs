//! The UDP sockets of a node: one per address, bound and unbound at run time.
//!
//! A node can bind an address that a paused process on the same host still has bound, because both
//! set `SO_REUSEADDR`. Linux delivers unicast datagrams to the socket that was bound last, and to
//! the earlier socket again once that one is closed.
//!
//! Invariant: a response is sent from the address that received the request. Wildcard addresses
//! therefore cannot be bound, and [`Sockets::send`] never chooses a source address itself.

use std::collections::HashMap;
use std::fmt;
use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use nix::errno::Errno;
use parking_lot::Mutex;
use socket2::{Domain, Protocol, SockAddr, SockRef, Socket, Type};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{info, warn};

use crate::counters::DatagramCounters;
use crate::host_routes::HostRoutes;
use crate::icmp::{enable_error_queue, may_be_deferred};
use crate::kernel_queue::{KernelQueues, SocketBacklog, enable_timestamps};
use crate::receive::Receiver;
use crate::send_many::send_many;
use crate::{Datagram, SocketOptions, Wire};

/// All UDP sockets of a node. Clones share the same sockets.
#[derive(Clone)]
pub struct Sockets {
    inner: Arc<SocketsShared>,
}

struct SocketsShared {
    options: SocketOptions,
    /// Read without a lock for every datagram sent. `bind` and `unbind` replace the whole table.
    table: ArcSwap<HashMap<SocketAddr, BoundAddress>>,
    /// Serializes updates of `table`.
    change: Mutex<()>,
    batches: mpsc::Sender<Vec<Datagram>>,
    tasks: TaskTracker,
    stop: CancellationToken,
    counters: Arc<DatagramCounters>,
    /// The subscriber to datagrams that ICMP reported as undeliverable.
    undelivered: Arc<OnceLock<mpsc::Sender<Datagram>>>,
    /// The simulated network, if one replaces the kernel's.
    wire: Option<Arc<dyn Wire>>,
    routes: HostRoutes,
}

#[derive(Clone)]
struct BoundAddress {
    port: BoundPort,
    stop: CancellationToken,
}

/// A real or simulated socket.
#[derive(Clone)]
enum BoundPort {
    Kernel(Arc<AsyncFd<UdpSocket>>, Arc<SocketBacklog>),
    Wire(Arc<dyn Wire>),
}

/// The result of sending a datagram. In every case except `Sent` the datagram was dropped and
/// counted, and the transaction layer is expected to retransmit it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SendOutcome {
    /// The kernel accepted the datagram.
    Sent,
    /// The source address is not bound, typically because it moved to another node.
    UnknownFrom,
    BufferFull,
    /// The datagram is too large.
    TooLong,
    /// There is no route, or the source address is no longer on this host.
    Unreachable,
    /// Any other error. It is logged at debug level.
    Failed,
}

/// An address could not be bound.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    /// A wildcard address cannot be used, because it does not determine the source address of
    /// responses.
    #[error("cannot bind the wildcard address {addr}; specify the address that peers send to")]
    Wildcard { addr: SocketAddr },
    /// The operating system returned an error.
    #[error("cannot bind UDP {addr}")]
    Io {
        addr: SocketAddr,
        #[source]
        source: io::Error,
    },
    /// The node is shutting down.
    #[error("cannot bind UDP {addr}: the node is shutting down")]
    Stopping { addr: SocketAddr },
}

impl Sockets {
    /// Creates an empty set of sockets and the queue on which they deliver received datagrams.
    ///
    /// Receive tasks run on `tasks` until their address is unbound or `stop` is cancelled.
    #[must_use]
    pub fn new(
        options: SocketOptions,
        tasks: TaskTracker,
        stop: CancellationToken,
    ) -> (Self, mpsc::Receiver<Vec<Datagram>>) {
        Self::build(options, None, tasks, stop)
    }

    /// Like [`Sockets::new`], but on a simulated network.
    #[must_use]
    pub fn on_wire(
        wire: Arc<dyn Wire>,
        options: SocketOptions,
        tasks: TaskTracker,
        stop: CancellationToken,
    ) -> (Self, mpsc::Receiver<Vec<Datagram>>) {
        Self::build(options, Some(wire), tasks, stop)
    }

    fn build(
        options: SocketOptions,
        wire: Option<Arc<dyn Wire>>,
        tasks: TaskTracker,
        stop: CancellationToken,
    ) -> (Self, mpsc::Receiver<Vec<Datagram>>) {
        let (batches, receiver) = mpsc::channel(options.queue_batches.max(1));
        let inner = SocketsShared {
            options,
            table: ArcSwap::default(),
            change: Mutex::new(()),
            batches,
            tasks,
            stop,
            counters: Arc::new(DatagramCounters::new()),
            undelivered: Arc::default(),
            wire,
            routes: HostRoutes::default(),
        };
        (Self { inner: Arc::new(inner) }, receiver)
    }

    /// Subscribes to datagrams that ICMP reports as undeliverable. Each holds only the prefix that
    /// the ICMP error quoted. Reports are dropped while the queue is full. Only the first caller
    /// receives any.
    #[must_use]
    pub fn undelivered(&self) -> mpsc::Receiver<Datagram> {
        let (subscriber, undelivered) = mpsc::channel(UNDELIVERED_QUEUE);
        // For later callers the sender is dropped, which closes their channel.
        let _second = self.inner.undelivered.set(subscriber);
        undelivered
    }

    /// Binds `addr` and starts receiving on it. Returns the bound address, which differs from
    /// `addr` only if its port is 0. Does nothing if the address is already bound.
    ///
    /// Must be called within a tokio runtime. Does not block.
    ///
    /// # Errors
    /// See [`BindError`].
    pub fn bind(&self, addr: SocketAddr) -> Result<SocketAddr, BindError> {
        if addr.ip().is_unspecified() {
            return Err(BindError::Wildcard { addr });
        }
        let _ordered = self.inner.change.lock();
        let table = self.inner.table.load();
        if table.contains_key(&addr) {
            return Ok(addr);
        }
        if self.inner.stop.is_cancelled() {
            return Err(BindError::Stopping { addr });
        }
        let stop = self.inner.stop.child_token();
        let (local, port) = match &self.inner.wire {
            Some(wire) => {
                let bound = wire.bind(addr, self.inner.batches.clone());
                bound.map_err(|source| BindError::Io { addr, source })?;
                (addr, BoundPort::Wire(Arc::clone(wire)))
            }
            None => self.listen(addr, &stop)?,
        };
        let mut table = HashMap::clone(&table);
        table.insert(local, BoundAddress { port, stop });
        self.inner.table.store(Arc::new(table));
        info!(event = "socket.bound", %local, "SIP socket bound");
        Ok(local)
    }

    /// Opens a kernel socket and receives on it until `stop` is cancelled.
    fn listen(
        &self,
        addr: SocketAddr,
        stop: &CancellationToken,
    ) -> Result<(SocketAddr, BoundPort), BindError> {
        let failed = |source| BindError::Io { addr, source };
        let opened_at = tokio::time::Instant::now();
        let socket = open(addr, self.inner.options).map_err(failed)?;
        let local = socket.local_addr().map_err(failed)?;
        let socket = Arc::new(readable(socket).map_err(failed)?);
        let backlog = Arc::new(SocketBacklog::default());
        let receiver = Receiver {
            local,
            socket: Arc::clone(&socket),
            opened_at,
            options: self.inner.options,
            batches: self.inner.batches.clone(),
            counters: Arc::clone(&self.inner.counters),
            backlog: Arc::clone(&backlog),
            undelivered: Arc::clone(&self.inner.undelivered),
            stop: stop.clone(),
        };
        self.inner.tasks.spawn(receiver.run());
        Ok((local, BoundPort::Kernel(socket, backlog)))
    }

    /// Stops receiving and sending on `addr`. Returns false if it was not bound. Once this returns,
    /// [`Sockets::send`] rejects the address, but a batch that was already read may still be
    /// delivered.
    pub fn unbind(&self, addr: SocketAddr) -> bool {
        let _ordered = self.inner.change.lock();
        let mut table = HashMap::clone(&self.inner.table.load());
        let Some(bound) = table.remove(&addr) else { return false };
        self.inner.table.store(Arc::new(table));
        bound.stop.cancel();
        if let BoundPort::Wire(wire) = &bound.port {
            wire.unbind(addr);
        }
        info!(event = "socket.unbound", local = %addr, "unbound");
        true
    }

    /// Returns the bound addresses, sorted.
    #[must_use]
    pub fn bound(&self) -> Vec<SocketAddr> {
        let mut bound: Vec<_> = self.inner.table.load().keys().copied().collect();
        bound.sort_unstable();
        bound
    }

    /// Returns whether the kernel routes to `peer` through the interface of `local`, or `None` if that
    /// is unknown. Does not block.
    #[must_use]
    pub fn leads_to(&self, local: IpAddr, peer: IpAddr) -> Option<bool> {
        self.inner.wire.is_none().then(|| self.inner.routes.leads_to(local, peer))?
    }

    /// Returns whether `addr` is bound.
    #[must_use]
    pub fn is_bound(&self, addr: SocketAddr) -> bool {
        self.inner.table.load().contains_key(&addr)
    }

    /// Returns the queuing delay and the drops of all kernel receive queues since the last call.
    #[must_use]
    pub fn kernel_queues(&self) -> KernelQueues {
        let table = self.inner.table.load();
        let backlog = table.values().filter_map(|bound| match &bound.port {
            BoundPort::Kernel(_, backlog) => Some(backlog.take()),
            BoundPort::Wire(_) => None,
        });
        backlog.fold(KernelQueues::default(), KernelQueues::merge)
    }

    /// Sends one datagram from the bound address `from`. Never blocks.
    pub fn send(&self, from: SocketAddr, to: SocketAddr, bytes: &[u8]) -> SendOutcome {
        self.send_on(&self.inner.table.load(), from, to, bytes)
    }

    /// Sends a batch with as few system calls as possible, preserving the order for each source
    /// address. Datagrams whose source address is not bound remain in `batch`. Those that the
    /// kernel rejects are dropped and counted. Never blocks.
    pub fn send_batch(&self, batch: &mut Vec<Datagram>) {
        let table = self.inner.table.load();
        for run in batch.chunk_by(|one, next| one.local == next.local) {
            let Some(bound) = run.first().and_then(|first| table.get(&first.local)) else {
                continue;
            };
            match (&bound.port, run) {
                (BoundPort::Kernel(socket, _), [_, _, ..]) => self.send_run(socket.get_ref(), run),
                (BoundPort::Kernel(..) | BoundPort::Wire(_), run) => {
                    for Datagram { local, peer, bytes, .. } in run {
                        self.send_on(&table, *local, *peer, bytes);
                    }
                }
            }
        }
        batch.retain(|datagram| !table.contains_key(&datagram.local));
    }

    /// Sends consecutive datagrams that share a socket.
    fn send_run(&self, socket: &UdpSocket, run: &[Datagram]) {
        send_many(socket, run, |Datagram { local, peer, bytes, .. }, result| {
            let result = match result {
                Err(error) if may_be_deferred(&error) => self.send_by_kernel(socket, *peer, bytes),
                result => result,
            };
            self.sent(*local, result);
        });
    }

    fn send_on(
        &self,
        table: &HashMap<SocketAddr, BoundAddress>,
        from: SocketAddr,
        to: SocketAddr,
        bytes: &[u8],
    ) -> SendOutcome {
        let counters = &self.inner.counters;
        let Some(bound) = table.get(&from) else {
            counters.unsent_unknown_from.increment(1);
            return SendOutcome::UnknownFrom;
        };
        let result = match &bound.port {
            BoundPort::Kernel(socket, _) => self.send_by_kernel(socket.get_ref(), to, bytes),
            BoundPort::Wire(wire) => wire.send(from, to, bytes),
        };
        self.sent(from, result)
    }

    fn sent(&self, from: SocketAddr, result: io::Result<()>) -> SendOutcome {
        match result {
            Ok(()) => {
                self.inner.counters.sent.increment(1);
                SendOutcome::Sent
            }
            Err(error) => self.unsent(from, &error),
        }
    }

    fn send_by_kernel(&self, socket: &UdpSocket, to: SocketAddr, bytes: &[u8]) -> io::Result<()> {
        let socket = SockRef::from(socket);
        let to = SockAddr::from(to);
        let mut result = socket.send_to(bytes, &to);
        if result.as_ref().is_err_and(may_be_deferred) {
            // The error may belong to an earlier datagram. Reporting it has cleared it, so retry
            // once.
            result = socket.send_to(bytes, &to);
        }
        result.map(drop)
    }

    fn unsent(&self, from: SocketAddr, error: &io::Error) -> SendOutcome {
        let counters = &self.inner.counters;
        let errno = error.raw_os_error().map(Errno::from_raw);
        let (counter, outcome) = match errno {
            Some(Errno::EAGAIN | Errno::ENOBUFS) => {
                (&counters.unsent_buffer_full, SendOutcome::BufferFull)
            }
            Some(Errno::EMSGSIZE) => (&counters.unsent_too_long, SendOutcome::TooLong),
            Some(
                Errno::ENETUNREACH
                | Errno::EHOSTUNREACH
                | Errno::ENETDOWN
                | Errno::EHOSTDOWN
                | Errno::EADDRNOTAVAIL,
            ) => (&counters.unsent_unreachable, SendOutcome::Unreachable),
            _ => {
                tracing::debug!(local = %from, %error, "cannot send a UDP datagram");
                (&counters.unsent_failed, SendOutcome::Failed)
            }
        };
        counter.increment(1);
        outcome
    }
}

impl fmt::Debug for Sockets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sockets").field("bound", &self.bound()).finish_non_exhaustive()
    }
}

/// The capacity of the queue of undeliverable datagrams.
const UNDELIVERED_QUEUE: usize = 256;

/// Registers a socket for read and error readiness only. Sends never wait, and write readiness
/// would cause a wake-up for every datagram sent.
#[expect(
    deprecated,
    reason = "the replacement is unsafe because it supports types whose file descriptor can change"
)]
pub(crate) fn readable(socket: UdpSocket) -> io::Result<AsyncFd<UdpSocket>> {
    AsyncFd::with_interest(socket, Interest::READABLE | Interest::ERROR)
}

fn open(addr: SocketAddr, options: SocketOptions) -> io::Result<UdpSocket> {
    let socket = Socket::new(Domain::for_address(addr), Type::DGRAM, Some(Protocol::UDP))?;
    socket.set_nonblocking(true)?;
    socket.set_reuse_address(options.reuse_address)?;
    if addr.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    if options.free_bind {
        match addr {
            SocketAddr::V4(_) => socket.set_freebind_v4(true)?,
            SocketAddr::V6(_) => socket.set_freebind_v6(true)?,
        }
    }
    if let Err(error) = enable_timestamps(&socket) {
        warn!(
            event = "socket.no_timestamps",
            local = %addr,
            %error,
            "kernel receive timestamps are unavailable; overload detection will ignore socket queuing delay"
        );
    }
    enable_error_queue(&socket, addr)?;
    socket.set_recv_buffer_size(options.receive_buffer_bytes)?;
    socket.set_send_buffer_size(options.send_buffer_bytes)?;
    // Linux silently caps the requested size, then doubles it to allow for its own overhead.
    let granted_bytes = socket.recv_buffer_size()? / 2;
    if granted_bytes < options.receive_buffer_bytes {
        warn!(
            event = "socket.small_buffer",
            local = %addr,
            requested_bytes = options.receive_buffer_bytes,
            granted_bytes,
            "the UDP receive buffer is smaller than requested; raise net.core.rmem_max"
        );
    }
    socket.bind(&addr.into())?;
    Ok(socket.into())
}

//! Runs an [`Endpoint`] on a UDP socket or on TCP or TLS connections.
//!
//! One task owns the endpoint and the socket. Orders arrive over a bounded channel and are
//! acknowledged after their datagrams are sent, so the test's next step (such as killing a node) is
//! ordered after them. All methods are cancel-safe.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use socket2::{Domain, Protocol, Socket, Type};
use tokio::io::Interest;
use tokio::net::UdpSocket;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::stream::{Over, UaStreams};
use super::{Endpoint, Ledger, Order};

/// Requested socket buffer size in bytes. The kernel may grant less.
const SOCKET_BUFFER: usize = 4 << 20;
/// Capacity of the order queue. When it is full, senders wait.
const ORDER_QUEUE: usize = 64;
/// Datagrams read between checks for timers and orders.
const READ_BATCH: usize = 256;
/// Largest UDP payload.
const DATAGRAM_BYTES: usize = 65_535;
/// Maximum sleep time of an idle agent.
const IDLE: Duration = Duration::from_secs(3600);

/// A running user agent.
#[derive(Debug)]
pub struct Agent {
    local: SocketAddr,
    orders: mpsc::Sender<Batch>,
    ledger: Arc<Mutex<Ledger>>,
    changed: watch::Receiver<u64>,
    stop: CancellationToken,
    streams: Option<UaStreams>,
}

#[derive(thiserror::Error)]
pub enum AgentError {
    #[error("cannot listen on {address}: {cause}")]
    Socket { address: SocketAddr, cause: io::Error },
    #[error("the user agent on {0} has stopped")]
    Stopped(SocketAddr),
    #[error("user agent on {address}: timed out after {limit:?} waiting for: {what}")]
    Late { address: SocketAddr, what: String, limit: Duration },
}

debug_as_display!(AgentError);

#[derive(Debug)]
struct Batch {
    orders: Vec<Order>,
    done: oneshot::Sender<()>,
}

impl Agent {
    /// Starts a UDP agent, which stops on drop. Must be called within a Tokio runtime.
    pub fn start(local: SocketAddr, seed: u64) -> Result<Self, AgentError> {
        Self::start_over(Over::Udp, local, seed)
    }

    /// Starts an agent on the given transport.
    pub fn start_over(over: Over, local: SocketAddr, seed: u64) -> Result<Self, AgentError> {
        let fault = |cause| AgentError::Socket { address: local, cause };
        let socket = open(local).map_err(fault)?;
        let direct = socket.try_clone().map_err(fault)?;
        let socket = UdpSocket::from_std(socket).map_err(fault)?;
        let local = socket.local_addr().map_err(fault)?;
        let (orders, inbox) = mpsc::channel(ORDER_QUEUE);
        let (version, changed) = watch::channel(0);
        let ledger = Arc::new(Mutex::new(Ledger::default()));
        let stop = CancellationToken::new();
        let streams = match over {
            Over::Udp => None,
            Over::Tcp | Over::Tls(_) => {
                Some(UaStreams::listen(local, over, stop.clone()).map_err(fault)?)
            }
        };
        let connections = streams.as_ref().map(|(streams, _)| streams.clone());
        let run = Run {
            endpoint: Endpoint::new(local, seed),
            ledger: Arc::clone(&ledger),
            version,
            socket,
            direct,
            streams,
            buffer: vec![0; DATAGRAM_BYTES],
        };
        TaskTracker::new().spawn(run.until(stop.clone(), inbox));
        Ok(Self { local, orders, ledger, changed, stop, streams: connections })
    }

    #[must_use]
    pub const fn local(&self) -> SocketAddr {
        self.local
    }

    /// Disables retransmission of requests over connections, even after a connection breaks.
    pub fn never_retransmit(&self) {
        if let Some(streams) = &self.streams {
            streams.never_retransmit();
        }
    }

    /// Returns the number of connections that the peers have closed or reset. The agent closes none.
    #[must_use]
    pub fn closed_connections(&self) -> u64 {
        self.streams.as_ref().map_or(0, UaStreams::closed)
    }

    /// Executes orders. Returns once their datagrams are sent and all earlier datagrams are in the
    /// ledger.
    pub async fn order(&self, orders: Vec<Order>) -> Result<(), AgentError> {
        let (done, wait) = oneshot::channel();
        let stopped = || AgentError::Stopped(self.local);
        self.orders.send(Batch { orders, done }).await.map_err(|_| stopped())?;
        wait.await.map_err(|_| stopped())
    }

    /// Waits until all datagrams received so far are in the ledger.
    pub async fn sync(&self) -> Result<(), AgentError> {
        self.order(Vec::new()).await
    }

    /// Locks the ledger. Do not hold the guard across an await.
    pub fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock()
    }

    /// Waits up to `limit` until the ledger satisfies `met`. `what` describes the condition in the
    /// error.
    pub async fn wait(
        &self,
        limit: Duration,
        what: &str,
        met: impl Fn(&Ledger) -> bool,
    ) -> Result<(), AgentError> {
        let mut changed = self.changed.clone();
        let deadline = Instant::now() + limit;
        loop {
            changed.borrow_and_update();
            if met(&self.ledger()) {
                return Ok(());
            }
            match tokio::time::timeout_at(deadline, changed.changed()).await {
                Ok(Ok(())) => {}
                Ok(Err(_)) => return Err(AgentError::Stopped(self.local)),
                Err(_) => {
                    let address = self.local;
                    let what = what.to_owned();
                    return Err(AgentError::Late { address, what, limit });
                }
            }
        }
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

#[derive(Debug)]
struct Run {
    endpoint: Endpoint,
    ledger: Arc<Mutex<Ledger>>,
    version: watch::Sender<u64>,
    socket: UdpSocket,
    /// The same socket, for reads that must bypass Tokio's cached readiness.
    direct: std::net::UdpSocket,
    /// The connections that replace the UDP socket, and their incoming messages.
    streams: Option<(UaStreams, mpsc::Receiver<(SocketAddr, Bytes)>)>,
    buffer: Vec<u8>,
}

impl Run {
    async fn until(mut self, stop: CancellationToken, mut inbox: mpsc::Receiver<Batch>) {
        loop {
            let timer = self.endpoint.next_deadline().unwrap_or_else(|| Instant::now() + IDLE);
            tokio::select! {
                () = stop.cancelled() => return,
                () = tokio::time::sleep_until(timer) => self.tick(),
                batch = inbox.recv() => {
                    let Some(batch) = batch else { return };
                    self.execute(batch.orders);
                    self.flush().await;
                    // The sender may have stopped waiting.
                    let _gone = batch.done.send(());
                }
                Some((from, message)) = next(&mut self.streams) => self.give(from, &message),
                ready = self.socket.readable() => {
                    if ready.is_ok() {
                        self.read_ready();
                    }
                }
            }
            self.flush().await;
            self.version.send_modify(|version| *version += 1);
        }
    }

    fn tick(&mut self) {
        let mut ledger = self.ledger.lock();
        self.endpoint.tick(Instant::now(), &mut ledger);
    }

    fn execute(&mut self, orders: Vec<Order>) {
        while let Ok((length, from)) = self.direct.recv_from(&mut self.buffer) {
            self.take(length, from);
        }
        while let Some((_, inbox)) = &mut self.streams
            && let Ok((from, message)) = inbox.try_recv()
        {
            self.give(from, &message);
        }
        let mut ledger = self.ledger.lock();
        for order in orders {
            self.endpoint.order(Instant::now(), &mut ledger, order);
        }
    }

    fn read_ready(&mut self) {
        for _ in 0..READ_BATCH {
            let direct = &self.direct;
            let buffer = &mut self.buffer;
            let read = self.socket.try_io(Interest::READABLE, || direct.recv_from(buffer));
            let Ok((length, from)) = read else { return };
            self.take(length, from);
        }
    }

    fn take(&mut self, length: usize, from: SocketAddr) {
        let Some(datagram) = self.buffer.get(..length) else { return };
        let datagram = Bytes::copy_from_slice(datagram);
        self.give(from, &datagram);
    }

    fn give(&mut self, from: SocketAddr, datagram: &Bytes) {
        let mut ledger = self.ledger.lock();
        self.endpoint.receive(Instant::now(), &mut ledger, from, datagram);
    }

    async fn flush(&mut self) {
        while let Some(datagram) = self.endpoint.poll() {
            if let Some((streams, _)) = &self.streams {
                streams.send(datagram.to, &datagram.bytes);
                continue;
            }
            // A send error counts as packet loss, which retransmission covers.
            let _lost = self.socket.send_to(&datagram.bytes, datagram.to).await;
        }
    }
}

async fn next(
    streams: &mut Option<(UaStreams, mpsc::Receiver<(SocketAddr, Bytes)>)>,
) -> Option<(SocketAddr, Bytes)> {
    match streams {
        Some((_, inbox)) => inbox.recv().await,
        None => None,
    }
}

fn open(local: SocketAddr) -> io::Result<std::net::UdpSocket> {
    let socket = Socket::new(Domain::for_address(local), Type::DGRAM, Some(Protocol::UDP))?;
    socket.set_recv_buffer_size(SOCKET_BUFFER)?;
    socket.set_send_buffer_size(SOCKET_BUFFER)?;
    socket.set_nonblocking(true)?;
    socket.bind(&local.into())?;
    Ok(socket.into())
}

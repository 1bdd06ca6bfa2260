//! TCP and TLS connections for a user agent, with reconnection.
//!
//! The endpoint handles only datagrams. An inbound connection is therefore identified by its source
//! IP address and the agent's own port, on which all nodes listen too, and the transport in
//! outgoing messages is rewritten here.
//!
//! The endpoint retransmits requests as if over UDP. A retransmission is sent only over a new
//! connection, because a strict client never retransmits over a reliable transport (RFC 3261
//! section 17).

use std::collections::{HashMap, HashSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use socket2::{Domain, Protocol, Socket, Type};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::tls::UaCertificates;

/// The transport of an agent.
#[derive(Clone, Debug, Default)]
pub enum Over {
    #[default]
    Udp,
    Tcp,
    Tls(UaCertificates),
}

impl Over {
    /// Returns the value of the `transport` URI parameter.
    #[must_use]
    pub const fn param(&self) -> &'static str {
        match self {
            Self::Udp => "udp",
            Self::Tcp => "tcp",
            Self::Tls(_) => "tls",
        }
    }
}

/// The connections of one agent.
#[derive(Clone, Debug)]
pub(super) struct UaStreams {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    local: SocketAddr,
    over: Over,
    table: Mutex<HashMap<SocketAddr, Known>>,
    inbox: mpsc::Sender<(SocketAddr, Bytes)>,
    tasks: TaskTracker,
    stop: CancellationToken,
    /// Hashes of all requests ever written. `Some` only if retransmission is disabled.
    sent: Mutex<Option<HashSet<u64>>>,
    /// The number of established connections that have ended.
    closed: AtomicU64,
}

#[derive(Debug)]
struct Known {
    queue: mpsc::Sender<Bytes>,
    /// Hashes of the requests that were sent over it.
    sent: HashSet<u64>,
}

impl Known {
    const fn new(queue: mpsc::Sender<Bytes>, sent: HashSet<u64>) -> Self {
        Self { queue, sent }
    }
}

/// A TCP or TLS stream.
trait UaWire: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> UaWire for T {}

impl UaStreams {
    /// Starts listening. Incoming messages arrive on the returned receiver.
    pub(super) fn listen(
        local: SocketAddr,
        over: Over,
        stop: CancellationToken,
    ) -> io::Result<(Self, mpsc::Receiver<(SocketAddr, Bytes)>)> {
        let socket = Socket::new(Domain::for_address(local), Type::STREAM, Some(Protocol::TCP))?;
        socket.set_nonblocking(true)?;
        socket.set_reuse_address(true)?;
        socket.bind(&local.into())?;
        socket.listen(QUEUE)?;
        let listener = TcpListener::from_std(socket.into())?;
        let (inbox, received) = mpsc::channel(MESSAGES);
        let table = Mutex::default();
        let tasks = TaskTracker::new();
        let sent = Mutex::default();
        let closed = AtomicU64::new(0);
        let inner =
            Arc::new(Inner { local, over, table, inbox, tasks: tasks.clone(), stop, sent, closed });
        tasks.spawn(accept(Arc::clone(&inner), listener));
        Ok((Self { inner }, received))
    }

    /// Disables retransmission of requests, even after a connection breaks.
    pub(super) fn never_retransmit(&self) {
        self.inner.sent.lock().get_or_insert_default();
    }

    pub(super) fn closed(&self) -> u64 {
        self.inner.closed.load(Ordering::Relaxed)
    }

    /// Sends a message to `to`, connecting first if necessary. A message that cannot be sent is
    /// dropped.
    pub(super) fn send(&self, to: SocketAddr, datagram: &Bytes) {
        let bytes = self.inner.written_for(datagram);
        let mut table = self.inner.table.lock();
        let sent = request_hash(&bytes);
        if let Some(known) = table.get_mut(&to).filter(|known| !known.queue.is_closed()) {
            if sent.is_some_and(|sent| !known.sent.insert(sent)) {
                return;
            }
            if known.queue.try_send(bytes.clone()).is_ok() {
                return;
            }
        }
        let (queue, queued) = mpsc::channel(MESSAGES);
        let _fits = queue.try_send(bytes);
        table.insert(to, Known::new(queue.clone(), sent.into_iter().collect()));
        drop(table);
        let inner = Arc::clone(&self.inner);
        self.inner.tasks.spawn(async move {
            // After a failure, the next message triggers a new connection attempt.
            if let Ok(wire) = inner.connect(to).await {
                inner.run(wire, to, queue.clone(), queued).await;
            }
            inner.forget(to, &queue);
        });
    }
}

impl Inner {
    /// Replaces UDP with the actual transport in Via and Contact.
    fn written_for(&self, datagram: &Bytes) -> Bytes {
        let text = String::from_utf8_lossy(datagram);
        let local = self.local;
        let name = self.over.param();
        let via = format!("SIP/2.0/{} {local};", name.to_uppercase());
        text.replace(&format!("SIP/2.0/UDP {local};"), &via)
            .replace(&format!("@{local}>"), &format!("@{local};transport={name}>"))
            .into()
    }

    async fn connect(&self, to: SocketAddr) -> io::Result<Box<dyn UaWire>> {
        let socket = if to.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        socket.bind(SocketAddr::new(self.local.ip(), 0))?;
        let stream = socket.connect(to).await?;
        stream.set_nodelay(true)?;
        match &self.over {
            Over::Udp | Over::Tcp => Ok(Box::new(stream)),
            Over::Tls(certificates) => Ok(Box::new(certificates.connect(to.ip(), stream).await?)),
        }
    }

    async fn accepted(&self, stream: TcpStream) -> io::Result<Box<dyn UaWire>> {
        stream.set_nodelay(true)?;
        match &self.over {
            Over::Udp | Over::Tcp => Ok(Box::new(stream)),
            Over::Tls(certificates) => Ok(Box::new(certificates.accept(stream).await?)),
        }
    }

    /// Reads and writes until either side closes. `name` is the peer's address.
    async fn run(
        &self,
        wire: Box<dyn UaWire>,
        name: SocketAddr,
        queue: mpsc::Sender<Bytes>,
        queued: mpsc::Receiver<Bytes>,
    ) {
        let (reader, writer) = tokio::io::split(wire);
        // Read first, so that nothing is written to a connection that is known to be closed.
        tokio::select! {
            biased;
            () = self.stop.cancelled() => {}
            () = self.read(reader, name, queue) => {}
            () = self.write(writer, queued) => {}
        }
        self.closed.fetch_add(1, Ordering::Relaxed);
    }

    async fn read(
        &self,
        mut reader: impl AsyncRead + Unpin,
        name: SocketAddr,
        queue: mpsc::Sender<Bytes>,
    ) {
        let mut buffer = Vec::new();
        loop {
            while let Some(end) = end_of_message(&buffer) {
                let rest = buffer.split_off(end);
                let message = Bytes::from(std::mem::replace(&mut buffer, rest));
                if self.inbox.send((name, message)).await.is_err() {
                    return;
                }
            }
            if !matches!(reader.read_buf(&mut buffer).await, Ok(1..)) {
                self.forget(name, &queue);
                return;
            }
        }
    }

    async fn write(&self, mut writer: impl AsyncWrite + Unpin, mut queued: mpsc::Receiver<Bytes>) {
        while let Some(bytes) = queued.recv().await {
            if self.may_send(&bytes)
                && (writer.write_all(&bytes).await.is_err() || writer.flush().await.is_err())
            {
                return;
            }
        }
    }

    /// Returns whether a request may be written. A request that was only queued for a failed
    /// connection does not count as sent.
    fn may_send(&self, bytes: &Bytes) -> bool {
        let mut ever = self.sent.lock();
        ever.as_mut().zip(request_hash(bytes)).is_none_or(|(ever, sent)| ever.insert(sent))
    }

    fn forget(&self, name: SocketAddr, queue: &mpsc::Sender<Bytes>) {
        let mut table = self.table.lock();
        if table.get(&name).is_some_and(|known| known.queue.same_channel(queue)) {
            table.remove(&name);
        }
    }
}

async fn accept(inner: Arc<Inner>, listener: TcpListener) {
    loop {
        let accepted = tokio::select! {
            () = inner.stop.cancelled() => return,
            accepted = listener.accept() => accepted,
        };
        let Ok((stream, remote)) = accepted else { continue };
        let name = SocketAddr::new(remote.ip(), inner.local.port());
        let this = Arc::clone(&inner);
        inner.tasks.spawn(async move {
            if let Ok(wire) = this.accepted(stream).await {
                let (queue, queued) = mpsc::channel(MESSAGES);
                this.table.lock().insert(name, Known::new(queue.clone(), HashSet::new()));
                this.run(wire, name, queue, queued).await;
            }
        });
    }
}

/// Hashes a request. Returns `None` for responses and ACKs, because a 2xx and its ACK are
/// retransmitted over any transport (RFC 3261 sections 13.3.1.4 and 13.2.2.4).
fn request_hash(bytes: &Bytes) -> Option<u64> {
    if bytes.starts_with(b"SIP/2.0 ") || bytes.starts_with(b"ACK ") {
        return None;
    }
    let mut hasher = DefaultHasher::new();
    bytes.hash(&mut hasher);
    Some(hasher.finish())
}

/// Returns the length of the first message in the buffer, if it is complete.
fn end_of_message(buffer: &[u8]) -> Option<usize> {
    let head = buffer.windows(4).position(|window| window == b"\r\n\r\n")? + 4;
    let text = String::from_utf8_lossy(&buffer[..head]).to_lowercase();
    let length = text.lines().find_map(|line| {
        let (name, value) = line.split_once(':')?;
        matches!(name.trim(), "content-length" | "l").then(|| value.trim().parse().ok())?
    });
    let end = head + length.unwrap_or(0_usize);
    (buffer.len() >= end).then_some(end)
}

/// Capacity of each message queue.
const MESSAGES: usize = 4_096;
/// The listen backlog.
const QUEUE: i32 = 1_024;

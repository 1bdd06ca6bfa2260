//! Simulated TCP: ordered byte streams with a bounded window. A connection can fail to open, be
//! closed or reset, or stall while a link is cut.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use bytes::{Buf as _, Bytes};
use futures::Stream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::transport::server::Connected;

use super::link::RESEND_US;
use super::{HostId, Interface, Later, Net, NetState};

/// All connections and listeners.
#[derive(Debug, Default)]
pub(super) struct SimStreams {
    listeners: BTreeMap<SocketAddr, SimListener>,
    connections: BTreeMap<u64, SimConnection>,
}

#[derive(Debug)]
struct SimListener {
    host: HostId,
    run: u64,
    waiting: VecDeque<u64>,
    waker: Option<Waker>,
}

/// Index 0 is the client and index 1 is the server.
#[derive(Debug)]
struct SimConnection {
    ends: [SimStreamEnd; 2],
    /// The segments in flight, indexed by the sending end.
    ways: [Way; 2],
}

#[derive(Debug)]
struct SimStreamEnd {
    host: HostId,
    run: u64,
    state: StreamEndState,
    received: VecDeque<Bytes>,
    /// The peer has closed the connection. Buffered data can still be read.
    ended: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
    /// A [`SimStream`] exists for this end.
    open: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StreamEndState {
    Connecting,
    Open,
    ConnectionRefused,
    Reset,
}

#[derive(Debug, Default)]
struct Way {
    segments: VecDeque<Segment>,
    /// Bytes sent but not yet read.
    bytes: usize,
    last_at_us: u64,
}

#[derive(Debug)]
struct Segment {
    at_us: u64,
    kind: SegmentKind,
}

#[derive(Debug)]
enum SegmentKind {
    Syn(SocketAddr),
    SynAck,
    Data(Bytes),
    Fin,
    Reset,
}

/// A segment sent by end `from` is due.
#[derive(Clone, Copy, Debug)]
pub(super) struct StreamEvent {
    connection: u64,
    from: usize,
}

/// One end of a connection.
#[derive(Debug)]
pub struct SimStream {
    interface: Interface,
    connection: u64,
    end: usize,
    shut: bool,
}

/// The incoming connections of a listener.
#[derive(Debug)]
pub struct Acceptor {
    interface: Interface,
    address: SocketAddr,
}

impl NetState {
    /// Sends a segment from one end to the other.
    fn put(&mut self, connection: u64, from: usize, kind: SegmentKind) {
        let Some(current) = self.streams.connections.get_mut(&connection) else { return };
        let hosts = [current.ends[0].host, current.ends[1].host];
        let link = self.link(hosts[from], hosts[1 - from]);
        let takes = link.segment(kind.bytes(), &mut self.rng);
        let Some(stream) = self.streams.connections.get_mut(&connection) else { return };
        let is_late = |way: &Way| way.last_at_us > self.now_us + LATE_US;
        if let Some(pong) = kind.pong().filter(|_| from == 1 && is_late(&stream.ways[0])) {
            // The server would close the connection after 2 s and never read the late segments, so
            // respond to its keepalive as a proxy does.
            stream.ways[0].bytes += pong.len();
            return self.segment_arrives(connection, 1, SegmentKind::Data(pong));
        }
        let way = &mut stream.ways[from];
        // Late segments are paced, so that the server handles a request before its cancellation.
        let pace_us = if is_late(way) { 5_000 } else { 0 };
        let at_us = (self.now_us + takes).max(way.last_at_us + pace_us);
        way.last_at_us = at_us;
        if let SegmentKind::Data(bytes) = &kind {
            way.bytes += bytes.len();
        }
        way.segments.push_back(Segment { at_us, kind });
        self.push(at_us, super::NetEvent::Stream(StreamEvent { connection, from }));
    }

    /// Delivers the segments that are due, or retries later if the link is cut.
    pub(super) fn stream_event(&mut self, event: StreamEvent) {
        let StreamEvent { connection, from } = event;
        loop {
            let Some(current) = self.streams.connections.get_mut(&connection) else { return };
            let Some(segment) = current.ways[from].segments.front_mut() else { return };
            if segment.at_us > self.now_us {
                return;
            }
            let bytes = segment.kind.bytes();
            let hosts = [current.ends[0].host, current.ends[1].host];
            let to_is_off = !self.runs.contains_key(&hosts[1 - from]) && !current.dead(1 - from);
            if self.link(hosts[from], hosts[1 - from]).drops(bytes) || to_is_off {
                let again = self.now_us + RESEND_US;
                self.push(again, super::NetEvent::Stream(event));
                return;
            }
            let Some(stream) = self.streams.connections.get_mut(&connection) else { return };
            let Some(Segment { kind, .. }) = stream.ways[from].segments.pop_front() else { return };
            self.trace.note(
                self.now_us,
                format_args!(
                    "{} > {} tcp {connection}: {}",
                    hosts[from],
                    hosts[1 - from],
                    kind.describe(bytes)
                ),
            );
            self.segment_arrives(connection, 1 - from, kind);
        }
    }

    fn segment_arrives(&mut self, connection: u64, to: usize, kind: SegmentKind) {
        match kind {
            SegmentKind::Syn(address) => self.syn_arrives(connection, address),
            SegmentKind::SynAck => self.set(connection, to, StreamEndState::Open),
            SegmentKind::Reset => {
                let before = self.end(connection, to).map(|end| end.state);
                let state = match before {
                    Some(StreamEndState::Connecting) => StreamEndState::ConnectionRefused,
                    _ => StreamEndState::Reset,
                };
                self.set(connection, to, state);
            }
            SegmentKind::Fin => {
                let Some(end) = self.end(connection, to) else { return };
                end.ended = true;
                let wakers = end.wakers();
                self.later.extend(wakers);
            }
            SegmentKind::Data(bytes) => {
                let up = self.runs.clone();
                let Some(end) = self.end(connection, to) else { return };
                // The reader has closed the stream or crashed, so its host responds with a reset.
                if !end.open || up.get(&end.host) != Some(&end.run) {
                    return self.put(connection, to, SegmentKind::Reset);
                }
                end.received.push_back(bytes);
                let wakers = end.wakers();
                self.later.extend(wakers);
            }
        }
    }

    fn syn_arrives(&mut self, connection: u64, address: SocketAddr) {
        let runs = &self.runs;
        let listener = self.streams.listeners.get_mut(&address);
        let listener = listener.filter(|listener| runs.get(&listener.host) == Some(&listener.run));
        let Some(listener) = listener else {
            return self.put(connection, 1, SegmentKind::Reset);
        };
        listener.waiting.push_back(connection);
        let run = listener.run;
        let waker = listener.waker.take();
        self.later.extend(waker.map(Later::Wake));
        if let Some(end) = self.end(connection, 1) {
            end.run = run;
            end.state = StreamEndState::Open;
        }
        self.put(connection, 1, SegmentKind::SynAck);
    }

    fn set(&mut self, connection: u64, end: usize, state: StreamEndState) {
        let Some(end) = self.end(connection, end) else { return };
        end.state = state;
        let wakers = end.wakers();
        self.later.extend(wakers);
    }

    fn end(&mut self, connection: u64, end: usize) -> Option<&mut SimStreamEnd> {
        self.streams.connections.get_mut(&connection)?.ends.get_mut(end)
    }

    /// Closes the listeners and connections of a host whose process has ended.
    pub(super) fn end_streams(&mut self, host: HostId, resets: bool) {
        self.streams.listeners.retain(|_, listener| listener.host != host);
        let mut ended = Vec::new();
        for (number, connection) in &mut self.streams.connections {
            for (end, socket) in
                connection.ends.iter_mut().enumerate().filter(|(_, socket)| socket.host == host)
            {
                socket.open = false;
                connection.ways[end].segments.clear();
                if socket.state != StreamEndState::Reset {
                    ended.push((*number, end));
                }
            }
        }
        if resets {
            for (connection, end) in ended {
                self.put(connection, end, SegmentKind::Reset);
            }
        }
    }
}

impl SimConnection {
    /// Returns whether an end can no longer receive.
    fn dead(&self, end: usize) -> bool {
        matches!(self.ends[end].state, StreamEndState::Reset | StreamEndState::ConnectionRefused)
    }
}

impl SimStreamEnd {
    fn new(host: HostId, run: u64, state: StreamEndState) -> Self {
        Self {
            host,
            run,
            state,
            received: VecDeque::new(),
            ended: false,
            reader: None,
            writer: None,
            open: true,
        }
    }

    fn wakers(&mut self) -> impl Iterator<Item = Later> + use<> {
        [self.reader.take(), self.writer.take()].into_iter().flatten().map(Later::Wake)
    }
}

impl SegmentKind {
    /// Returns the response if this is an HTTP/2 PING frame (RFC 9113 section 6.7).
    fn pong(&self) -> Option<Bytes> {
        let Self::Data(bytes) = self else { return None };
        let payload = bytes
            .strip_prefix(&[0, 0, 8, 6, 0, 0, 0, 0, 0])
            .filter(|payload| payload.len() == 8)?;
        Some([&[0, 0, 8, 6, 1, 0, 0, 0, 0], payload].concat().into())
    }

    fn bytes(&self) -> usize {
        if let Self::Data(bytes) = self { bytes.len() } else { 0 }
    }

    fn describe(&self, bytes: usize) -> String {
        match self {
            Self::Syn(_) => "syn".to_owned(),
            Self::SynAck => "accepted".to_owned(),
            Self::Data(_) => format!("{bytes} bytes"),
            Self::Fin => "fin".to_owned(),
            Self::Reset => "reset".to_owned(),
        }
    }
}

impl Interface {
    /// Listens on an address.
    #[must_use]
    pub fn listen(&self, address: SocketAddr) -> Acceptor {
        let listener =
            SimListener { host: self.host, run: self.run, waiting: VecDeque::new(), waker: None };
        self.net.lock().streams.listeners.insert(address, listener);
        Acceptor { interface: self.clone(), address }
    }

    /// Connects to an address, waiting for as long as the link is cut.
    ///
    /// # Errors
    /// Fails if there is no listener.
    pub async fn connect(self, to: SocketAddr, to_host: HostId) -> io::Result<SimStream> {
        let connection = self.open(to, to_host);
        let stream = SimStream { interface: self, connection, end: 0, shut: false };
        std::future::poll_fn(|context| stream.poll_connected(context)).await?;
        Ok(stream)
    }
}

impl Interface {
    fn open(&self, to: SocketAddr, to_host: HostId) -> u64 {
        let mut state = self.net.lock();
        let connection = state.sequence;
        state.sequence += 1;
        let client = SimStreamEnd::new(self.host, self.run, StreamEndState::Connecting);
        let server = SimStreamEnd::new(to_host, u64::MAX, StreamEndState::Connecting);
        let stream =
            SimConnection { ends: [client, server], ways: [Way::default(), Way::default()] };
        state.streams.connections.insert(connection, stream);
        state.put(connection, 0, SegmentKind::Syn(to));
        connection
    }
}

impl SimStream {
    fn poll_connected(&self, context: &Context<'_>) -> Poll<io::Result<()>> {
        let mut state = self.interface.net.lock();
        let Some(end) = state.end(self.connection, self.end) else {
            return Poll::Ready(Err(io::ErrorKind::NotConnected.into()));
        };
        match end.state {
            StreamEndState::Connecting => {
                end.reader = Some(context.waker().clone());
                Poll::Pending
            }
            StreamEndState::Open => Poll::Ready(Ok(())),
            StreamEndState::ConnectionRefused => {
                Poll::Ready(Err(io::ErrorKind::ConnectionRefused.into()))
            }
            StreamEndState::Reset => Poll::Ready(Err(io::ErrorKind::ConnectionReset.into())),
        }
    }
}

impl AsyncRead for SimStream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        to: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let net: &Net = &self.interface.net;
        let mut state = net.lock();
        let Some(connection) = state.streams.connections.get_mut(&self.connection) else {
            return Poll::Ready(Err(io::ErrorKind::NotConnected.into()));
        };
        let [client, server] = &mut connection.ends;
        let (end, other) = if self.end == 0 { (client, server) } else { (server, client) };
        if end.state == StreamEndState::Reset {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        let Some(first) = end.received.front_mut() else {
            if end.ended {
                return Poll::Ready(Ok(()));
            }
            end.reader = Some(context.waker().clone());
            return Poll::Pending;
        };
        let length = first.len().min(to.remaining());
        to.put_slice(&first.split_to(length));
        if !first.has_remaining() {
            end.received.pop_front();
        }
        connection.ways[1 - self.end].bytes -= length;
        let waker = other.writer.take();
        state.later.extend(waker.map(Later::Wake));
        net.release(state);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for SimStream {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let mut state = self.interface.net.lock();
        let Some(connection) = state.streams.connections.get_mut(&self.connection) else {
            return Poll::Ready(Err(io::ErrorKind::NotConnected.into()));
        };
        let window = WINDOW_BYTES.saturating_sub(connection.ways[self.end].bytes);
        let Some(end) = connection.ends.get_mut(self.end) else {
            return Poll::Ready(Err(io::ErrorKind::NotConnected.into()));
        };
        if end.state == StreamEndState::Reset || self.shut {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        let length = bytes.len().min(window);
        if length == 0 && !bytes.is_empty() {
            end.writer = Some(context.waker().clone());
            return Poll::Pending;
        }
        let data = Bytes::copy_from_slice(bytes.get(..length).unwrap_or(bytes));
        state.put(self.connection, self.end, SegmentKind::Data(data));
        Poll::Ready(Ok(length))
    }

    fn poll_flush(self: Pin<&mut Self>, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !std::mem::replace(&mut self.shut, true) {
            let connection = self.connection;
            let end = self.end;
            self.interface.net.lock().put(connection, end, SegmentKind::Fin);
        }
        Poll::Ready(Ok(()))
    }
}

impl Drop for SimStream {
    fn drop(&mut self) {
        let mut state = self.interface.net.lock();
        let is_up = state.is_up(self.interface.host, self.interface.run);
        if let Some(end) = state.end(self.connection, self.end) {
            end.open = false;
        }
        if is_up && !self.shut {
            state.put(self.connection, self.end, SegmentKind::Fin);
        }
        let all = state.streams.connections.get(&self.connection);
        if all.is_some_and(|connection| connection.ends.iter().all(|end| !end.open)) {
            state.streams.connections.remove(&self.connection);
        }
    }
}

impl Connected for SimStream {
    type ConnectInfo = ();

    fn connect_info(&self) {}
}

impl Stream for Acceptor {
    type Item = io::Result<SimStream>;

    fn poll_next(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<io::Result<SimStream>>> {
        let mut state = self.interface.net.lock();
        let Some(listener) = state.streams.listeners.get_mut(&self.address) else {
            return Poll::Ready(None);
        };
        match listener.waiting.pop_front() {
            Some(connection) => {
                let interface = self.interface.clone();
                Poll::Ready(Some(Ok(SimStream { interface, connection, end: 1, shut: false })))
            }
            None => {
                listener.waker = Some(context.waker().clone());
                Poll::Pending
            }
        }
    }
}

impl Drop for Acceptor {
    fn drop(&mut self) {
        let mut state = self.interface.net.lock();
        if state.is_up(self.interface.host, self.interface.run) {
            state.streams.listeners.remove(&self.address);
        }
    }
}

/// Only `Link::late_us` delays a segment by more than this.
const LATE_US: u64 = 1_000_000;

/// The maximum number of unread bytes in each direction.
const WINDOW_BYTES: usize = 1 << 20;

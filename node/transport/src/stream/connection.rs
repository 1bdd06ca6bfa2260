//! One connection: a task that reads messages and writes messages, both at once.
//!
//! Invariant: it holds at most one message that is being read, and the bounded line of those that
//! are to be written. A peer that does not take what it is sent is cut.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::{Sink, SinkExt, Stream, StreamExt};
use holdline_model::{Hop, Millis};
use holdline_sip::framing::{Framer, FramingError, StreamFrame};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::{Error as WsError, Message as WsMessage};

use super::counters::StreamCounters;
use super::table::ConnectionHandle;
use super::{Packet, StreamOptions};

/// Why a connection ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ConnectionEnd {
    /// The peer closed it.
    Peer,
    /// It broke.
    Broken,
    /// Nothing went over it for too long.
    Idle,
    /// The peer does not take what is written.
    Slow,
    /// A message began and did not end in time.
    Stalled,
    /// What came is not SIP, or its framing is in doubt.
    Framing(FramingError),
    /// The handshake failed or took too long.
    Handshake,
    /// It could not be opened.
    Unreachable,
    /// Its address is held no longer, or the node stops.
    Unbound,
}

impl ConnectionEnd {
    pub(super) const fn as_str(self) -> &'static str {
        match self {
            Self::Peer => "peer",
            Self::Broken => "broken",
            Self::Idle => "idle",
            Self::Slow => "slow",
            Self::Stalled => "stalled",
            Self::Framing(error) => error.as_str(),
            Self::Handshake => "handshake",
            Self::Unreachable => "unreachable",
            Self::Unbound => "unbound",
        }
    }
}

/// What a connection's task works with.
pub(super) struct Connection {
    pub(super) hop: Hop,
    pub(super) options: Arc<StreamOptions>,
    pub(super) handle: ConnectionHandle,
    pub(super) packets: mpsc::Sender<Packet>,
    pub(super) counters: Arc<StreamCounters>,
    /// When something last went either way, in milliseconds after `born`.
    pub(super) active_ms: AtomicU64,
    pub(super) born: Instant,
}

impl Connection {
    /// Serves a stream of bytes (TCP, TLS) until it ends.
    pub(super) async fn run_bytes<S>(
        &self,
        stream: S,
        queue: &mut mpsc::Receiver<Bytes>,
    ) -> ConnectionEnd
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let (reader, writer) = tokio::io::split(stream);
        let end = tokio::select! {
            end = self.read(reader) => end,
            end = self.write(writer, queue) => end,
        };
        self.why(end)
    }

    /// Serves a WebSocket: each of its messages is one of SIP (RFC 7118 section 5).
    pub(super) async fn run_web_socket<S>(
        &self,
        socket: WebSocketStream<S>,
        queue: &mut mpsc::Receiver<Bytes>,
    ) -> ConnectionEnd
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let (sink, stream) = socket.split();
        let end = tokio::select! {
            end = self.read_frames(stream) => end,
            end = self.write_frames(sink, queue) => end,
        };
        self.why(end)
    }

    fn why(&self, end: ConnectionEnd) -> ConnectionEnd {
        if self.handle.stop.is_cancelled() { ConnectionEnd::Unbound } else { end }
    }

    /// The address is given up. The peer is told, and read until it closes: what it has said it says once, and a socket
    /// that is closed with something unread takes back what was written, too.
    async fn linger(&self, tell: impl Future) -> ConnectionEnd {
        let told = async {
            tell.await;
            self.packets.closed().await;
        };
        let _late = timeout(LINGER, told).await;
        ConnectionEnd::Unbound
    }

    async fn read(&self, mut reader: impl AsyncRead + Unpin) -> ConnectionEnd {
        let mut framer = Framer::default();
        let mut begun = None;
        loop {
            loop {
                match framer.next_frame() {
                    Ok(Some(frame)) => {
                        begun = None;
                        if !self.frame(frame).await {
                            return ConnectionEnd::Unbound;
                        }
                    }
                    Ok(None) => break,
                    Err(error) => return ConnectionEnd::Framing(error),
                }
            }
            if framer.is_within_message() {
                begun.get_or_insert_with(Instant::now);
            }
            let deadline = match begun {
                Some(at) => at + self.options.message_timeout,
                None => self.idle_deadline(),
            };
            framer.buffer().reserve(READ_BYTES);
            match timeout_at(deadline, reader.read_buf(framer.buffer())).await {
                Ok(Ok(0)) => return ConnectionEnd::Peer,
                Ok(Ok(_)) => self.touch(),
                Ok(Err(_)) => return ConnectionEnd::Broken,
                Err(_) if begun.is_some() => return ConnectionEnd::Stalled,
                Err(_) if self.idle_deadline() <= Instant::now() => return ConnectionEnd::Idle,
                Err(_) => {}
            }
        }
    }

    /// False if nobody takes messages any more.
    async fn frame(&self, frame: StreamFrame) -> bool {
        match frame {
            StreamFrame::Message(bytes) => self.deliver(bytes).await,
            StreamFrame::Ping => {
                self.counters.keepalives.increment(1);
                self.handle.enqueue(Bytes::from_static(b"\r\n"), self.options.write_queue_bytes);
                true
            }
        }
    }

    /// Waits for the consumer: nothing repeats what is lost here, and the peer's window holds it back.
    async fn deliver(&self, bytes: Bytes) -> bool {
        self.counters.received.increment(1);
        self.counters.received_bytes.increment(bytes.len() as u64);
        self.packets.send(Packet { hop: self.hop, bytes }).await.is_ok()
    }

    async fn write(
        &self,
        mut writer: impl AsyncWrite + Unpin,
        queue: &mut mpsc::Receiver<Bytes>,
    ) -> ConnectionEnd {
        while let Some(first) = self.next(queue).await {
            let mut batch = Vec::from(first);
            let mut messages = 1;
            while batch.len() < BATCH_BYTES
                && let Ok(next) = queue.try_recv()
            {
                batch.extend_from_slice(&next);
                messages += 1;
            }
            let write = async {
                writer.write_all(&batch).await?;
                writer.flush().await
            };
            let written: Result<io::Result<()>, _> =
                timeout(self.options.write_timeout, write).await;
            self.wrote(batch.len(), messages);
            match written {
                Ok(Ok(())) => self.touch(),
                Ok(Err(_)) => return ConnectionEnd::Broken,
                Err(_) => return ConnectionEnd::Slow,
            }
        }
        self.linger(writer.shutdown()).await
    }

    /// What is to be written next; nothing more when the address is given up: who has it now says it.
    async fn next(&self, queue: &mut mpsc::Receiver<Bytes>) -> Option<Bytes> {
        tokio::select! {
            biased;
            () = self.handle.stop.cancelled() => None,
            next = queue.recv() => next,
        }
    }

    async fn read_frames<S>(&self, mut stream: S) -> ConnectionEnd
    where
        S: Stream<Item = Result<WsMessage, WsError>> + Unpin,
    {
        loop {
            let message = match timeout_at(self.idle_deadline(), stream.next()).await {
                Ok(Some(Ok(message))) => message,
                Ok(Some(Err(_))) => return ConnectionEnd::Broken,
                Ok(None) => return ConnectionEnd::Peer,
                Err(_) if self.idle_deadline() <= Instant::now() => return ConnectionEnd::Idle,
                Err(_) => continue,
            };
            self.touch();
            let bytes = match message {
                WsMessage::Text(text) => Bytes::copy_from_slice(text.as_bytes()),
                WsMessage::Binary(bytes) => Bytes::copy_from_slice(&bytes),
                WsMessage::Close(_) => return ConnectionEnd::Peer,
                // A ping is answered by the library.
                WsMessage::Ping(_) | WsMessage::Pong(_) | WsMessage::Frame(_) => continue,
            };
            if bytes.iter().all(|byte| matches!(byte, b'\r' | b'\n')) {
                if !self.frame(StreamFrame::Ping).await {
                    return ConnectionEnd::Unbound;
                }
            } else if !self.deliver(bytes).await {
                return ConnectionEnd::Unbound;
            }
        }
    }

    async fn write_frames<S>(&self, mut sink: S, queue: &mut mpsc::Receiver<Bytes>) -> ConnectionEnd
    where
        S: Sink<WsMessage, Error = WsError> + Unpin,
    {
        while let Some(bytes) = self.next(queue).await {
            let length = bytes.len();
            let message = match std::str::from_utf8(&bytes) {
                Ok(text) => WsMessage::text(text),
                Err(_) => WsMessage::Binary(bytes),
            };
            let written = timeout(self.options.write_timeout, sink.send(message)).await;
            self.wrote(length, 1);
            match written {
                Ok(Ok(())) => self.touch(),
                Ok(Err(_)) => return ConnectionEnd::Broken,
                Err(_) => return ConnectionEnd::Slow,
            }
        }
        self.linger(sink.close()).await
    }

    fn wrote(&self, bytes: usize, messages: u64) {
        self.handle.queued_bytes.fetch_sub(bytes, Ordering::Relaxed);
        self.counters.sent.increment(messages);
        self.counters.sent_bytes.increment(bytes as u64);
    }

    fn touch(&self) {
        let ms = Millis::from(self.born.elapsed()).0;
        self.active_ms.store(ms, Ordering::Relaxed);
    }

    fn idle_deadline(&self) -> Instant {
        let active = Duration::from_millis(self.active_ms.load(Ordering::Relaxed));
        self.born + active + self.options.idle_timeout
    }
}

/// Room made for each read. An idle connection keeps this much.
const READ_BYTES: usize = 2_048;

/// Messages that wait are written together up to about this much.
const BATCH_BYTES: usize = 16_384;

/// How long a connection is read when its address is given up, if its peer does not close it.
const LINGER: Duration = Duration::from_secs(5);

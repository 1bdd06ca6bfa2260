//! The task that serves one connection, reading and writing concurrently.
//!
//! Invariant: a connection holds at most one partly read message and a bounded write queue. A peer
//! that stops reading is disconnected.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::{Sink, SinkExt, Stream, StreamExt};
use holdline_sip::framing::{Framer, FramingError, StreamFrame};
use holdline_sip::message::Message;
use holdline_types::{Flow, Millis};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::{Error as WsError, Message as WsMessage};

use super::table::ConnectionHandle;
use super::{Packet, StreamOptions};

/// The reason why a connection ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ConnectionEnd {
    /// The peer closed the connection.
    Peer,
    /// A read or write failed.
    Broken,
    /// The idle timeout expired.
    Idle,
    /// A write timed out because the peer is not reading.
    Slow,
    /// A partly received message was not completed in time.
    Stalled,
    /// The input is not SIP, or its framing is ambiguous.
    Framing(FramingError),
    /// The TLS or WebSocket handshake failed or timed out.
    Handshake,
    /// The outbound connection could not be established.
    Unreachable,
    /// The local address was released, or the node is shutting down.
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

/// The state of a connection's task.
pub(super) struct Connection {
    pub(super) flow: Flow,
    pub(super) options: Arc<StreamOptions>,
    pub(super) handle: ConnectionHandle,
    pub(super) packets: mpsc::Sender<Packet>,
    /// The time of the last read or write, in milliseconds since `created_at`.
    pub(super) active_ms: AtomicU64,
    pub(super) created_at: Instant,
}

impl Connection {
    /// Serves a TCP or TLS connection until it ends.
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
        self.end_reason(end)
    }

    /// Serves a WebSocket until it ends. Each WebSocket message carries one SIP message (RFC 7118
    /// section 5).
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
        self.end_reason(end)
    }

    fn end_reason(&self, end: ConnectionEnd) -> ConnectionEnd {
        if self.handle.stop.is_cancelled() { ConnectionEnd::Unbound } else { end }
    }

    /// Closes the write side after the local address was released, and lets the read side continue
    /// until the peer closes or [`LINGER`] expires. The peer does not retransmit what it has sent,
    /// and closing a socket with unread data resets the connection, which also discards data
    /// already written.
    async fn linger(&self, close: impl Future) -> ConnectionEnd {
        let closed = async {
            close.await;
            self.packets.closed().await;
        };
        let _late = timeout(LINGER, closed).await;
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

    /// Handles one frame. Returns false if the consumer was dropped.
    async fn frame(&self, frame: StreamFrame) -> bool {
        match frame {
            StreamFrame::Message(bytes) => self.deliver(bytes).await,
            StreamFrame::Ping => {
                self.handle.enqueue(Bytes::from_static(b"\r\n"), self.options.write_queue_bytes);
                true
            }
        }
    }

    /// Passes a message to the consumer, waiting if its queue is full. A dropped message would not
    /// be retransmitted, so this relies on TCP flow control instead.
    async fn deliver(&self, bytes: Bytes) -> bool {
        self.handle.via_port.get_or_init(|| {
            let request = Message::parse(bytes.clone()).ok().filter(Message::is_request)?;
            Some(request.top_via().port.unwrap_or(self.flow.transport.default_port()))
        });
        let arrived = Instant::now().into_std();
        self.packets.send(Packet { flow: self.flow, bytes, arrived }).await.is_ok()
    }

    async fn write(
        &self,
        mut writer: impl AsyncWrite + Unpin,
        queue: &mut mpsc::Receiver<Bytes>,
    ) -> ConnectionEnd {
        while let Some(first) = self.next(queue).await {
            let mut batch = Vec::from(first);
            while batch.len() < BATCH_BYTES
                && let Ok(next) = queue.try_recv()
            {
                batch.extend_from_slice(&next);
            }
            let write = async {
                writer.write_all(&batch).await?;
                writer.flush().await
            };
            let written: Result<io::Result<()>, _> =
                timeout(self.options.write_timeout, write).await;
            self.handle.queued_bytes.fetch_sub(batch.len(), Ordering::Relaxed);
            match written {
                Ok(Ok(())) => self.touch(),
                Ok(Err(_)) => return ConnectionEnd::Broken,
                Err(_) => return ConnectionEnd::Slow,
            }
        }
        self.linger(writer.shutdown()).await
    }

    /// Returns the next message to write, or `None` once the local address is released. The new
    /// owner resends whatever is still queued.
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
                // The library responds to pings.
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
            self.handle.queued_bytes.fetch_sub(length, Ordering::Relaxed);
            match written {
                Ok(Ok(())) => self.touch(),
                Ok(Err(_)) => return ConnectionEnd::Broken,
                Err(_) => return ConnectionEnd::Slow,
            }
        }
        self.linger(sink.close()).await
    }

    fn touch(&self) {
        let ms = Millis::from(self.created_at.elapsed()).0;
        self.active_ms.store(ms, Ordering::Relaxed);
    }

    fn idle_deadline(&self) -> Instant {
        let active = Duration::from_millis(self.active_ms.load(Ordering::Relaxed));
        self.created_at + active + self.options.idle_timeout
    }
}

/// The buffer space reserved for each read. An idle connection keeps this much allocated.
const READ_BYTES: usize = 2_048;

/// Queued messages are coalesced into writes of about this size.
const BATCH_BYTES: usize = 16_384;

/// How long to keep reading after the local address is released, if the peer does not close the
/// connection.
const LINGER: Duration = Duration::from_secs(5);

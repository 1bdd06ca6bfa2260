//! The task that maintains the stream to one peer. It opens the stream when there is something to
//! send, and reopens it after a failure with exponential backoff. The backoff, or a connection
//! attempt that began while the path was broken, ends early when the peer responds to probes again.
//!
//! Datagrams that the stream had accepted when it failed are lost. They count as sent, as with UDP.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use holdline_metrics::Counter;
use holdline_model::{NodeAddress, NodeId};
use holdline_rpc::{Connect, RpcCredentials};
use holdline_types::Backoff;
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Status, Streaming};
use tracing::{debug, info, warn};

use super::generated::forward_client::ForwardClient;
use super::wire::{
    AudioDatagram, ConferenceMessage, DatagramBatch, SenderAndReceiver, StreamHello,
};
use super::{Direction, ForwardOptions, ForwardPeer, ForwardedDatagram};

/// A gRPC client for one peer.
pub(super) type PeerClient = ForwardClient<InterceptedService<Channel, RpcCredentials>>;

/// A datagram in a peer's queue.
pub(super) struct QueuedDatagram {
    pub(super) payload: Payload,
    pub(super) since: Instant,
}

pub(super) enum Payload {
    Sip {
        datagram: ForwardedDatagram,
        /// The final receiver, if the peer is only a relay.
        relay_to: Option<NodeId>,
    },
    Audio(AudioDatagram),
}

/// The channel to one peer, shared by the stream and unary requests. It connects on first use, and
/// reconnects on the first use after a failure.
pub(super) struct PeerChannels {
    options: ForwardOptions,
    current: Mutex<Option<(NodeAddress, Channel)>>,
    /// When each SIP address was last declared dead, if queued datagrams can be that old.
    dead: Mutex<BTreeMap<SocketAddr, Instant>>,
}

/// Runs the stream to one peer.
pub(super) struct PeerStream {
    route: SenderAndReceiver,
    queue: mpsc::Receiver<QueuedDatagram>,
    channels: Arc<PeerChannels>,
    /// The datagram that caused the stream to be opened.
    first: Option<QueuedDatagram>,
    failures: u32,
    sent: Counter,
    stale: Counter,
}

/// The reason why a stream ended.
enum StreamEnd {
    /// This node closed it.
    Stopped,
    /// The peer's address changed, or the path to it was repaired during the connection attempt.
    Moved,
    /// The peer or the network closed it.
    Broken(Status),
}

impl PeerChannels {
    pub(super) fn new(options: ForwardOptions) -> Self {
        Self { options, current: Mutex::default(), dead: Mutex::default() }
    }

    /// Makes the queued datagrams that would leave from `address` stale.
    pub(super) fn discard_from(&self, address: SocketAddr) {
        let mut dead = self.dead.lock();
        dead.retain(|_, since| since.elapsed() <= self.options.stale_after);
        dead.insert(address, Instant::now());
    }

    fn is_discarded(&self, queued: &QueuedDatagram) -> bool {
        let Payload::Sip { datagram, .. } = &queued.payload else { return false };
        let ForwardedDatagram { direction, flow, .. } = datagram;
        *direction == Direction::Egress
            && self.dead.lock().get(&flow.local).is_some_and(|since| queued.since <= *since)
    }

    /// Returns a client for the peer at `rpc`, without connecting.
    pub(super) fn client(&self, rpc: &NodeAddress) -> PeerClient {
        let mut current = self.current.lock();
        let channel = match &*current {
            Some((addr, channel)) if addr == rpc => channel.clone(),
            Some(_) | None => {
                let channel = self.channel(rpc);
                *current = Some((rpc.clone(), channel.clone()));
                channel
            }
        };
        ForwardClient::with_interceptor(
            channel,
            RpcCredentials::new(
                &self.options.secret,
                self.options.cluster.clone(),
                self.options.active_format.clone(),
            ),
        )
        .max_decoding_message_size(MESSAGE_LIMIT_BYTES)
    }

    fn channel(&self, rpc: &NodeAddress) -> Channel {
        let endpoint = Connect::endpoint()
            .connect_timeout(self.options.connect_timeout)
            .tcp_nodelay(true)
            .http2_keep_alive_interval(self.options.keepalive / 4)
            .keep_alive_timeout(self.options.keepalive)
            .keep_alive_while_idle(true);
        self.options.connect.channel(rpc, &endpoint)
    }
}

impl PeerStream {
    pub(super) fn new(
        route: SenderAndReceiver,
        queue: mpsc::Receiver<QueuedDatagram>,
        channels: Arc<PeerChannels>,
    ) -> Self {
        let sent = holdline_metrics::forward_sent_total();
        let stale = dropped("stale");
        Self { route, queue, channels, first: None, failures: 0, sent, stale }
    }

    /// Runs until it is dropped or the queue is closed.
    pub(super) async fn run(mut self, mut peer: watch::Receiver<ForwardPeer>) {
        while let Some(first) = self.next().await {
            self.first = Some(first);
            match self.stream(&mut peer).await {
                StreamEnd::Stopped => return,
                StreamEnd::Moved => {}
                StreamEnd::Broken(status) => self.pause_after(&status, &mut peer).await,
            }
        }
    }

    /// Waits for the next datagram. Cancel-safe.
    async fn next(&mut self) -> Option<QueuedDatagram> {
        match self.first.take() {
            Some(first) => Some(first),
            None => self.queue.recv().await,
        }
    }

    /// Opens a stream and sends on it until it ends.
    async fn stream(&mut self, peer: &mut watch::Receiver<ForwardPeer>) -> StreamEnd {
        let rpc = peer.borrow_and_update().rpc.clone();
        let (batches, outgoing) = mpsc::channel(BATCHES_IN_FLIGHT);
        let mut incoming = tokio::select! {
            opened = self.open(&rpc, outgoing) => match opened {
                Ok(incoming) => incoming,
                Err(status) => return StreamEnd::Broken(status),
            },
            () = reported_alive(peer) => {
                // The kernel would retransmit a lost SYN only after a second.
                *self.channels.current.lock() = None;
                return StreamEnd::Moved;
            }
        };
        info!(event = "forward.opened", node = %self.route.to, %rpc, "opened the forwarding stream");
        self.failures = 0;
        tokio::select! {
            biased;
            ended = watch_stream(&mut incoming) => ended,
            () = moved(peer, &rpc) => StreamEnd::Moved,
            ended = self.send_all(&batches) => ended,
        }
    }

    /// Opens a stream, and checks in the peer's hello that it is the intended node.
    async fn open(
        &self,
        rpc: &NodeAddress,
        outgoing: mpsc::Receiver<DatagramBatch>,
    ) -> Result<Streaming<StreamHello>, Status> {
        let mut client = self.channels.client(rpc);
        let limit = self.channels.options.connect_timeout.saturating_mul(2);
        let opened = timeout(limit, client.datagrams(ReceiverStream::new(outgoing))).await;
        let opened =
            opened.map_err(|_| Status::deadline_exceeded("timed out opening the stream"))?;
        let mut incoming = opened?.into_inner();
        let hello = timeout(limit, incoming.message()).await;
        match hello.map_err(|_| Status::deadline_exceeded("timed out waiting for the hello"))?? {
            Some(hello) if hello.node == self.route.to => Ok(incoming),
            Some(StreamHello { node }) => {
                Err(Status::failed_precondition(format!("the address belongs to node {node}")))
            }
            None => Err(Status::unavailable("the peer closed the stream")),
        }
    }

    async fn pause_after(&mut self, status: &Status, peer: &mut watch::Receiver<ForwardPeer>) {
        let options = &self.channels.options;
        let backoff = Backoff::new(options.retry_pause, options.retry_pause_max);
        let pause = backoff.delay(self.failures.saturating_add(1));
        // Warn about the first failure only. Later ones are logged at debug level.
        if self.failures == 0 {
            warn!(
                event = "forward.broken", node = %self.route.to, reason = %status.message(),
                "the forwarding stream failed"
            );
        } else {
            debug!(node = %self.route.to, reason = %status.message(), ?pause, "failed to reopen the forwarding stream");
        }
        self.failures = self.failures.saturating_add(1);
        if timeout(pause, reported_alive(peer)).await.is_ok() {
            self.failures = 0;
        }
        self.first = self.first.take().and_then(|first| self.unless_stale(first));
    }

    /// Moves datagrams from the queue to the stream, in batches.
    async fn send_all(&mut self, batches: &mpsc::Sender<DatagramBatch>) -> StreamEnd {
        loop {
            // Reserve capacity before dequeuing, so that queued datagrams survive if the stream
            // fails meanwhile.
            let Ok(permit) = batches.reserve().await else {
                return StreamEnd::Broken(Status::unavailable("the stream ended"));
            };
            let Some(mut next) = self.next().await else { return StreamEnd::Stopped };
            let mut batch = DatagramBatch {
                route: self.route,
                datagrams: Vec::new(),
                relayed: Vec::new(),
                audio: Vec::new(),
            };
            let mut count = 0;
            let mut bytes = 0;
            loop {
                match self.unless_stale(next).map(|queued| queued.payload) {
                    Some(Payload::Sip { datagram, relay_to }) => {
                        bytes += datagram.bytes.len();
                        count += 1;
                        match relay_to {
                            Some(node) => batch.relayed.push((node, datagram)),
                            None => batch.datagrams.push(datagram),
                        }
                    }
                    Some(Payload::Audio(datagram)) => {
                        bytes += datagram.messages.iter().map(size_of_message).sum::<usize>();
                        batch.audio.push(datagram);
                    }
                    None => {}
                }
                if count >= BATCH_DATAGRAMS || bytes >= BATCH_BYTES {
                    break;
                }
                let Ok(queued) = self.queue.try_recv() else { break };
                next = queued;
            }
            if count > 0 || !batch.audio.is_empty() {
                self.sent.increment(count as u64);
                permit.send(batch);
            }
        }
    }

    /// Drops and counts a datagram that its sender has retransmitted or given up by now.
    fn unless_stale(&self, queued: QueuedDatagram) -> Option<QueuedDatagram> {
        if queued.since.elapsed() > self.channels.options.stale_after
            || self.channels.is_discarded(&queued)
        {
            match &queued.payload {
                Payload::Sip { .. } => self.stale.increment(1),
                Payload::Audio(datagram) => count_dropped_audio(datagram),
            }
            return None;
        }
        Some(queued)
    }
}

/// Waits until the stream ends.
async fn watch_stream(incoming: &mut Streaming<StreamHello>) -> StreamEnd {
    loop {
        match incoming.message().await {
            Ok(Some(_)) => {}
            Ok(None) => {
                return StreamEnd::Broken(Status::unavailable("the peer closed the stream"));
            }
            Err(status) => return StreamEnd::Broken(status),
        }
    }
}

/// Waits until the peer's address changes.
async fn moved(peer: &mut watch::Receiver<ForwardPeer>, rpc: &NodeAddress) {
    if peer.wait_for(|peer| peer.rpc != *rpc).await.is_err() {
        // The forwarder was dropped. Its stop token or the closed queue will end the task.
        std::future::pending::<()>().await;
    }
}

/// Waits for an update that reports the peer as alive.
async fn reported_alive(peer: &mut watch::Receiver<ForwardPeer>) {
    loop {
        if peer.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
        if peer.borrow_and_update().alive {
            return;
        }
    }
}

/// Returns the counter of datagrams dropped for `reason`.
pub(super) fn dropped(reason: &'static str) -> Counter {
    holdline_metrics::forward_dropped_total(reason)
}

pub(super) fn count_dropped_audio(datagram: &AudioDatagram) {
    holdline_metrics::conference_frames_dropped_total().increment(datagram.messages.len() as u64);
}

/// Estimates the size of a message on the wire.
fn size_of_message(message: &ConferenceMessage) -> usize {
    const ID_BYTES: usize = 16;
    let content = match message {
        ConferenceMessage::Subscribe { calls, .. } => calls.len() * ID_BYTES,
        ConferenceMessage::Voice(voice) => ID_BYTES + voice.frame.len(),
        ConferenceMessage::Mix { common, own, .. } => {
            common.len() + own.iter().map(|(_, frame)| ID_BYTES + frame.len()).sum::<usize>()
        }
    };
    ID_BYTES + content
}

/// The maximum number of SIP messages in a batch.
const BATCH_DATAGRAMS: usize = 64;

/// A batch is closed once it reaches this size. Its last datagram may exceed it.
const BATCH_BYTES: usize = 256 << 10;

/// The number of batches that the stream buffers.
const BATCHES_IN_FLIGHT: usize = 4;

/// The size limit for messages from a peer, in bytes.
pub(super) const MESSAGE_LIMIT_BYTES: usize = 4 << 20;

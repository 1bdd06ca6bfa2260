//! The task that maintains the stream to one peer. It opens the stream when there is something to
//! send, and reopens it after a failure with exponential backoff. The backoff ends early when
//! gossip reports the peer as alive.
//!
//! Datagrams that the stream had accepted when it failed are lost. They count as sent, as with UDP.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use holdline_metrics::Counter;
use holdline_rpc::RpcCredentials;
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, Endpoint};
use tonic::{Status, Streaming};
use tracing::{debug, info, warn};

use super::generated::forward_client::ForwardClient;
use super::wire::{DatagramBatch, SenderAndReceiver, StreamHello};
use super::{ForwardOptions, ForwardPeer, ForwardedDatagram};

/// A gRPC client for one peer.
pub(super) type PeerClient = ForwardClient<InterceptedService<Channel, RpcCredentials>>;

/// A datagram in a peer's queue.
pub(super) struct QueuedDatagram {
    pub(super) datagram: ForwardedDatagram,
    pub(super) since: Instant,
}

/// The channel to one peer, shared by the stream and unary requests. It connects on first use, and
/// reconnects on the first use after a failure.
pub(super) struct PeerChannels {
    options: ForwardOptions,
    current: Mutex<Option<(SocketAddr, Channel)>>,
}

/// Runs the stream to one peer.
pub(super) struct PeerStream {
    route: SenderAndReceiver,
    options: ForwardOptions,
    queue: mpsc::Receiver<QueuedDatagram>,
    peer: watch::Receiver<ForwardPeer>,
    channels: Arc<PeerChannels>,
    stop: CancellationToken,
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
    /// The peer's address changed.
    Moved,
    /// The peer or the network closed it.
    Broken(Status),
}

impl PeerChannels {
    pub(super) fn new(options: ForwardOptions) -> Self {
        Self { options, current: Mutex::default() }
    }

    /// Returns a client for the peer at `rpc`, without connecting.
    pub(super) fn client(&self, rpc: SocketAddr) -> PeerClient {
        let mut current = self.current.lock();
        let channel = match &*current {
            Some((addr, channel)) if *addr == rpc => channel.clone(),
            Some(_) | None => {
                let channel = self.channel(rpc);
                *current = Some((rpc, channel.clone()));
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

    fn channel(&self, rpc: SocketAddr) -> Channel {
        let endpoint = Endpoint::from_shared(format!("http://{rpc}"))
            .expect("a socket address is a valid URI authority")
            .connect_timeout(self.options.connect_timeout)
            .tcp_nodelay(true)
            .http2_keep_alive_interval(self.options.keepalive)
            .keep_alive_timeout(self.options.keepalive)
            .keep_alive_while_idle(true);
        self.options.connect.channel(endpoint)
    }
}

impl PeerStream {
    pub(super) fn new(
        route: SenderAndReceiver,
        options: ForwardOptions,
        queue: mpsc::Receiver<QueuedDatagram>,
        peer: watch::Receiver<ForwardPeer>,
        channels: Arc<PeerChannels>,
        stop: CancellationToken,
    ) -> Self {
        Self {
            route,
            options,
            queue,
            peer,
            channels,
            stop,
            first: None,
            failures: 0,
            sent: holdline_metrics::forward_sent_total(),
            stale: dropped("stale"),
        }
    }

    /// Runs until `stop` is cancelled.
    pub(super) async fn run(mut self) {
        let stop = self.stop.clone();
        loop {
            if self.first.is_none() {
                self.first = tokio::select! {
                    biased;
                    () = stop.cancelled() => return,
                    queued = self.queue.recv() => queued,
                };
                if self.first.is_none() {
                    return;
                }
            }
            let ended = tokio::select! {
                biased;
                () = stop.cancelled() => return,
                ended = self.stream() => ended,
            };
            match ended {
                StreamEnd::Stopped => return,
                StreamEnd::Moved => {}
                StreamEnd::Broken(status) => self.pause_after(&status).await,
            }
        }
    }

    /// Opens a stream and sends on it until it ends.
    async fn stream(&mut self) -> StreamEnd {
        let rpc = self.peer.borrow_and_update().rpc;
        let (batches, outgoing) = mpsc::channel(BATCHES_IN_FLIGHT);
        let mut client = self.channels.client(rpc);
        let opening = client.datagrams(ReceiverStream::new(outgoing));
        let limit = self.options.connect_timeout.saturating_mul(2);
        let mut incoming = match tokio::time::timeout(limit, opening).await {
            Ok(Ok(response)) => response.into_inner(),
            Ok(Err(status)) => return StreamEnd::Broken(status),
            Err(_) => {
                return StreamEnd::Broken(Status::deadline_exceeded(
                    "timed out opening the stream",
                ));
            }
        };
        match tokio::time::timeout(limit, incoming.message()).await {
            Ok(Ok(Some(hello))) if hello.node == self.route.to => {}
            Ok(Ok(Some(hello))) => {
                let reason = format!("the address belongs to node {}", hello.node);
                return StreamEnd::Broken(Status::failed_precondition(reason));
            }
            Ok(Ok(None)) => {
                return StreamEnd::Broken(Status::unavailable("the peer closed the stream"));
            }
            Ok(Err(status)) => return StreamEnd::Broken(status),
            Err(_) => {
                return StreamEnd::Broken(Status::deadline_exceeded(
                    "timed out waiting for the peer's hello",
                ));
            }
        }
        info!(event = "forward.opened", node = %self.route.to, %rpc, "opened the forwarding stream");
        holdline_metrics::forward_streams_total("opened").increment(1);
        self.failures = 0;
        self.pump(rpc, &batches, &mut incoming).await
    }

    async fn pump(
        &mut self,
        rpc: SocketAddr,
        batches: &mpsc::Sender<DatagramBatch>,
        incoming: &mut Streaming<StreamHello>,
    ) -> StreamEnd {
        tokio::select! {
            biased;
            ended = watch_stream(incoming) => ended,
            () = moved(&mut self.peer, rpc) => StreamEnd::Moved,
            ended = send_all(
                &mut self.queue, &mut self.first, batches, self.route, &self.options,
                &self.sent, &self.stale,
            ) => ended,
        }
    }

    async fn pause_after(&mut self, status: &Status) {
        holdline_metrics::forward_streams_total("broken").increment(1);
        let factor = 1u32 << self.failures.min(16);
        let pause = self.options.retry_pause.saturating_mul(factor);
        let pause = pause.min(self.options.retry_pause_max);
        // Warn about the first failure only. Later ones are counted and logged at debug level.
        if self.failures == 0 {
            warn!(
                event = "forward.broken", node = %self.route.to, reason = %status.message(),
                "the forwarding stream failed"
            );
        } else {
            debug!(node = %self.route.to, reason = %status.message(), ?pause, "failed to reopen the forwarding stream");
        }
        self.failures = self.failures.saturating_add(1);
        let stop = self.stop.clone();
        tokio::select! {
            () = stop.cancelled() => {}
            () = tokio::time::sleep(pause) => {}
            () = reported_alive(&mut self.peer) => self.failures = 0,
        }
        self.drop_stale();
    }

    /// Drops the pending datagram if it became stale during the backoff.
    fn drop_stale(&mut self) {
        if self.first.as_ref().is_some_and(|queued| is_stale(queued, self.options.stale_after)) {
            self.stale.increment(1);
            self.first = None;
        }
    }
}

/// Moves datagrams from the queue to the stream, in batches.
async fn send_all(
    queue: &mut mpsc::Receiver<QueuedDatagram>,
    first: &mut Option<QueuedDatagram>,
    batches: &mpsc::Sender<DatagramBatch>,
    route: SenderAndReceiver,
    options: &ForwardOptions,
    sent: &Counter,
    stale: &Counter,
) -> StreamEnd {
    loop {
        // Reserve capacity before dequeuing, so that queued datagrams survive if the stream fails
        // meanwhile.
        let Ok(permit) = batches.reserve().await else {
            return StreamEnd::Broken(Status::unavailable("the stream ended"));
        };
        if first.is_none() {
            *first = queue.recv().await;
        }
        let Some(mut next) = first.take() else { return StreamEnd::Stopped };
        let mut batch = DatagramBatch { route, datagrams: Vec::new() };
        let mut bytes = 0;
        loop {
            if is_stale(&next, options.stale_after) {
                stale.increment(1);
            } else {
                bytes += next.datagram.bytes.len();
                batch.datagrams.push(next.datagram);
            }
            if batch.datagrams.len() >= BATCH_DATAGRAMS || bytes >= BATCH_BYTES {
                break;
            }
            let Ok(queued) = queue.try_recv() else { break };
            next = queued;
        }
        if !batch.datagrams.is_empty() {
            sent.increment(batch.datagrams.len() as u64);
            permit.send(batch);
        }
    }
}

fn is_stale(queued: &QueuedDatagram, limit: Duration) -> bool {
    queued.since.elapsed() > limit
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
async fn moved(peer: &mut watch::Receiver<ForwardPeer>, rpc: SocketAddr) {
    if peer.wait_for(|peer| peer.rpc != rpc).await.is_err() {
        // The forwarder was dropped. `stop` or the closed queue will end the task.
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

/// The maximum number of datagrams in a batch.
const BATCH_DATAGRAMS: usize = 64;

/// A batch is closed once it reaches this size. Its last datagram may exceed it.
const BATCH_BYTES: usize = 256 << 10;

/// The number of batches that the stream buffers.
const BATCHES_IN_FLIGHT: usize = 4;

/// The size limit for messages from a peer, in bytes.
pub(super) const MESSAGE_LIMIT_BYTES: usize = 4 << 20;

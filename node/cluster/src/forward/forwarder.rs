//! The client side of forwarding.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use holdline_metrics::Counter;
use holdline_model::{CallId, Flow, NodeId};
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::{Code, Request, Status};

use super::link::{PeerChannels, PeerStream, QueuedDatagram, dropped};
use super::wire::{HangUp, PeerQuery, SenderAndReceiver};
use super::{Direction, ForwardOptions, ForwardedDatagram, HangUpOutcome, MAX_HOPS};

/// Sends SIP messages and requests to other nodes. Clones share state.
#[derive(Clone)]
pub struct Forwarder {
    inner: Arc<ForwarderShared>,
}

struct ForwarderShared {
    options: ForwardOptions,
    /// Read without a lock for every forwarded datagram, and replaced as a whole.
    links: ArcSwap<BTreeMap<NodeId, PeerLink>>,
    change: Mutex<()>,
    tasks: TaskTracker,
    stop: CancellationToken,
    unknown_node: Counter,
}

/// A peer's address and presumed liveness.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ForwardPeer {
    /// The peer's RPC address.
    pub rpc: SocketAddr,
    /// Whether gossip reports the peer as alive. Connections are attempted either way; this only
    /// ends a backoff early.
    pub alive: bool,
}

/// The sending side of the link to one peer.
#[derive(Clone)]
pub struct PeerLink {
    queue: mpsc::Sender<QueuedDatagram>,
    peer: watch::Sender<ForwardPeer>,
    channels: Arc<PeerChannels>,
    stop: CancellationToken,
    queue_full: Counter,
    too_many_hops: Counter,
}

/// The result of forwarding a datagram. Anything but `Queued` means that it was dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ForwardOutcome {
    /// The datagram was queued. It may still be lost.
    Queued,
    /// The queue for the peer is full.
    QueueFull,
    /// The datagram has already been forwarded [`MAX_HOPS`] times.
    TooManyHops,
    /// The peer is unknown, or this node is stopping.
    UnknownNode,
}

/// A request to another node failed.
#[derive(Debug, thiserror::Error)]
pub enum PeerRequestError {
    /// The node's address is unknown.
    #[error("node {node} is not a known peer")]
    UnknownNode { node: NodeId },
    /// The node is unreachable or timed out. The request may have been executed.
    #[error("node {node} at {rpc} did not respond: {reason}")]
    Unreachable { node: NodeId, rpc: SocketAddr, reason: String },
    /// The node rejected the request.
    #[error("node {node} at {rpc} rejected the request: {reason}")]
    Rejected { node: NodeId, rpc: SocketAddr, reason: String },
}

impl Forwarder {
    /// Returns a forwarder without peers. Its streams run on `tasks` until `stop` is cancelled.
    #[must_use]
    pub fn new(options: ForwardOptions, tasks: TaskTracker, stop: CancellationToken) -> Self {
        let inner = ForwarderShared {
            options,
            links: ArcSwap::default(),
            change: Mutex::new(()),
            tasks,
            stop,
            unknown_node: dropped("unknown_node"),
        };
        Self { inner: Arc::new(inner) }
    }

    /// Replaces the set of peers, ignoring this node itself. Streams to removed peers are closed,
    /// and streams to peers with a new address are reopened. Must be called within a tokio runtime.
    pub fn set_peers(&self, peers: &BTreeMap<NodeId, ForwardPeer>) {
        let _ordered = self.inner.change.lock();
        let old = self.inner.links.load();
        let mut links = BTreeMap::new();
        for (node, peer) in peers {
            if *node == self.inner.options.node {
                continue;
            }
            let link = old.get(node).cloned().unwrap_or_else(|| self.open(*node, *peer));
            link.peer.send_if_modified(|known| {
                let changed = known != peer;
                *known = *peer;
                changed
            });
            links.insert(*node, link);
        }
        for (_, gone) in old.iter().filter(|(node, _)| !links.contains_key(node)) {
            gone.stop.cancel();
        }
        self.inner.links.store(Arc::new(links));
    }

    /// Returns the link to `node`. If the node is unknown, counts a dropped datagram and returns
    /// `None`.
    #[must_use]
    pub fn to(&self, node: NodeId) -> Option<PeerLink> {
        let link = self.inner.links.load().get(&node).cloned();
        if link.is_none() {
            self.inner.unknown_node.increment(1);
        }
        link
    }

    /// Forwards a received datagram to the node that owns its slot. `hops` is the number of times
    /// that it has already been forwarded, which is 0 if it came directly from the network.
    pub fn ingress(&self, node: NodeId, flow: Flow, bytes: Bytes, hops: u8) -> ForwardOutcome {
        self.forward(node, Direction::Ingress, flow, bytes, hops)
    }

    /// Forwards an outgoing message to the node that holds the flow's local address. `hops` is as
    /// for [`Self::ingress`].
    pub fn egress(&self, node: NodeId, flow: Flow, bytes: Bytes, hops: u8) -> ForwardOutcome {
        self.forward(node, Direction::Egress, flow, bytes, hops)
    }

    fn forward(
        &self,
        node: NodeId,
        direction: Direction,
        flow: Flow,
        bytes: Bytes,
        hops: u8,
    ) -> ForwardOutcome {
        let Some(link) = self.to(node) else { return ForwardOutcome::UnknownNode };
        link.forward(ForwardedDatagram { direction, flow, bytes, hops: hops.saturating_add(1) })
    }

    /// Requests that `node` hang up one of its calls.
    ///
    /// The call may still be hung up if the future is dropped.
    ///
    /// # Errors
    /// See [`PeerRequestError`].
    pub async fn hang_up(
        &self,
        node: NodeId,
        call: CallId,
    ) -> Result<HangUpOutcome, PeerRequestError> {
        let (link, route) = self.route(node)?;
        let rpc = link.peer.borrow().rpc;
        let mut client = link.channels.client(rpc);
        let mut request = Request::new(HangUp { route, call });
        request.set_timeout(self.inner.options.request_timeout);
        let response = within(self.inner.options.request_timeout, client.hang_up(request)).await;
        let response =
            response.map_err(|status| PeerRequestError::from_status(node, rpc, &status))?;
        Ok(response.into_inner().outcome)
    }

    /// Sends an opaque query to `node` and returns the response.
    ///
    /// # Errors
    /// See [`PeerRequestError`].
    pub async fn query(&self, node: NodeId, query: Bytes) -> Result<Bytes, PeerRequestError> {
        let (link, route) = self.route(node)?;
        let rpc = link.peer.borrow().rpc;
        let mut client = link.channels.client(rpc);
        let mut request = Request::new(PeerQuery { route, query });
        request.set_timeout(self.inner.options.request_timeout);
        let response = within(self.inner.options.request_timeout, client.query(request)).await;
        let response =
            response.map_err(|status| PeerRequestError::from_status(node, rpc, &status))?;
        Ok(response.into_inner().response)
    }

    fn route(&self, node: NodeId) -> Result<(PeerLink, SenderAndReceiver), PeerRequestError> {
        let link = self.inner.links.load().get(&node).cloned();
        let link = link.ok_or(PeerRequestError::UnknownNode { node })?;
        let options = &self.inner.options;
        Ok((link, SenderAndReceiver { from: options.node, to: node }))
    }

    fn open(&self, node: NodeId, peer: ForwardPeer) -> PeerLink {
        let options = &self.inner.options;
        let (queue, queued) = mpsc::channel(options.queue_datagrams.max(1));
        let (peer, watch) = watch::channel(peer);
        let channels = Arc::new(PeerChannels::new(options.clone()));
        let stop = self.inner.stop.child_token();
        let route = SenderAndReceiver { from: options.node, to: node };
        let link = PeerStream::new(
            route,
            options.clone(),
            queued,
            watch,
            Arc::clone(&channels),
            stop.clone(),
        );
        self.inner.tasks.spawn(link.run());
        let (queue_full, too_many_hops) = (dropped("queue_full"), dropped("hops"));
        PeerLink { queue, peer, channels, stop, queue_full, too_many_hops }
    }
}

impl PeerLink {
    /// Returns the number of datagrams queued for this peer.
    #[must_use]
    pub fn backlog(&self) -> usize {
        self.queue.max_capacity().saturating_sub(self.queue.capacity())
    }

    /// Queues a datagram without waiting. Its `hops` must already include this hop.
    pub fn forward(&self, datagram: ForwardedDatagram) -> ForwardOutcome {
        if datagram.hops > MAX_HOPS {
            self.too_many_hops.increment(1);
            return ForwardOutcome::TooManyHops;
        }
        let queued = QueuedDatagram { datagram, since: Instant::now() };
        match self.queue.try_send(queued) {
            Ok(()) => ForwardOutcome::Queued,
            Err(mpsc::error::TrySendError::Full(_)) => {
                self.queue_full.increment(1);
                ForwardOutcome::QueueFull
            }
            Err(mpsc::error::TrySendError::Closed(_)) => ForwardOutcome::UnknownNode,
        }
    }
}

impl PeerRequestError {
    fn from_status(node: NodeId, rpc: SocketAddr, status: &Status) -> Self {
        let reason = status.message().to_owned();
        match status.code() {
            Code::Unauthenticated | Code::InvalidArgument | Code::FailedPrecondition => {
                Self::Rejected { node, rpc, reason }
            }
            _ => Self::Unreachable { node, rpc, reason },
        }
    }
}

async fn within<T>(
    limit: Duration,
    call: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    match tokio::time::timeout(limit, call).await {
        Ok(response) => response,
        Err(_) => Err(Status::deadline_exceeded(format!("no response within {limit:?}"))),
    }
}

impl fmt::Debug for Forwarder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let links = self.inner.links.load();
        f.debug_struct("Forwarder").field("peers", &links.keys()).finish_non_exhaustive()
    }
}

impl fmt::Debug for PeerLink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PeerLink").field("peer", &*self.peer.borrow()).finish_non_exhaustive()
    }
}

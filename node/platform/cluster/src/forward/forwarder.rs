//! The client side of forwarding.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

use arc_swap::ArcSwap;
use bytes::Bytes;
use holdline_metrics::Counter;
use holdline_model::{Flow, Millis, NodeAddress, NodeId};
use parking_lot::{Mutex, RwLock};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::link::{
    Payload, PeerChannels, PeerClient, PeerStream, QueuedDatagram, count_dropped_audio, dropped,
};
use super::options::AUDIO_DATAGRAMS;
use super::query::Handler;
use super::wire::{AudioDatagram, ConferenceMessage, SenderAndReceiver};
use super::{Direction, ForwardOptions, ForwardedDatagram, MAX_HOPS};

type AudioInbox = mpsc::Sender<(NodeId, Vec<ConferenceMessage>)>;

/// The maximum number of messages in one datagram of audio.
const MAX_AUDIO_MESSAGES: usize = 128;

/// Sends SIP messages, audio and queries to other nodes. Clones share state.
#[derive(Clone)]
pub struct Forwarder {
    pub(super) inner: Arc<ForwarderShared>,
}

pub(super) struct ForwarderShared {
    pub(super) options: ForwardOptions,
    /// Read without a lock for every forwarded datagram, and replaced as a whole.
    pub(super) links: ArcSwap<BTreeMap<NodeId, PeerLink>>,
    change: Mutex<()>,
    /// By [`super::Query::NAME`].
    pub(super) handlers: RwLock<BTreeMap<&'static str, Handler>>,
    /// Where received audio goes, with its sender.
    audio_inbox: RwLock<Option<AudioInbox>>,
    pub(super) tasks: TaskTracker,
    pub(super) stop: CancellationToken,
    unknown_node: Counter,
    queue_full: Counter,
    too_many_hops: Counter,
}

/// A peer's address and presumed liveness.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForwardPeer {
    /// The peer's RPC address.
    pub rpc: NodeAddress,
    /// Whether the peer responds to probes. Connections are attempted either way, but a change to
    /// `true` starts a new attempt at once.
    pub alive: bool,
    /// The node through which datagrams are sent, because the direct path is broken.
    pub relay: Option<NodeId>,
}

/// The sending side of the link to one peer.
#[derive(Clone)]
pub(super) struct PeerLink {
    pub(super) queue: mpsc::Sender<QueuedDatagram>,
    audio: mpsc::Sender<QueuedDatagram>,
    peer: watch::Sender<ForwardPeer>,
    /// A copy of [`ForwardPeer::relay`] that is read without a lock.
    relay: Option<NodeId>,
    channels: Arc<PeerChannels>,
    stop: CancellationToken,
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

impl Forwarder {
    /// Returns a forwarder without peers. Its streams run on `tasks` until `stop` is cancelled.
    #[must_use]
    pub fn new(options: ForwardOptions, tasks: TaskTracker, stop: CancellationToken) -> Self {
        let inner = ForwarderShared {
            options,
            links: ArcSwap::default(),
            change: Mutex::new(()),
            handlers: RwLock::default(),
            audio_inbox: RwLock::default(),
            tasks,
            stop,
            unknown_node: dropped("unknown_node"),
            queue_full: dropped("queue_full"),
            too_many_hops: dropped("hops"),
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
            let link = old.get(node).cloned().unwrap_or_else(|| self.open(*node, peer.clone()));
            link.peer.send_if_modified(|known| {
                let changed = known != peer;
                known.clone_from(peer);
                changed
            });
            links.insert(*node, PeerLink { relay: peer.relay, ..link });
        }
        for (_, gone) in old.iter().filter(|(node, _)| !links.contains_key(node)) {
            gone.stop.cancel();
        }
        self.inner.links.store(Arc::new(links));
    }

    /// Forwards a received datagram to the node that owns its slot. `hops` is the number of times
    /// that it has already been forwarded, which is 0 if it came directly from the network.
    /// See also [`ForwardedDatagram::arrived`].
    pub fn ingress(
        &self,
        node: NodeId,
        flow: Flow,
        bytes: Bytes,
        hops: u8,
        arrived: Option<Millis>,
    ) -> ForwardOutcome {
        self.forward(node, Direction::Ingress, flow, bytes, hops, arrived)
    }

    /// Forwards an outgoing message to the node that holds the flow's local address. `hops` is as
    /// for [`Self::ingress`].
    pub fn egress(&self, node: NodeId, flow: Flow, bytes: Bytes, hops: u8) -> ForwardOutcome {
        self.forward(node, Direction::Egress, flow, bytes, hops, None)
    }

    /// Drops the queued messages that were to leave from an address that is now dead. If its node
    /// returned, they would arrive after the CANCEL or re-INVITE that has superseded them.
    pub fn discard_from(&self, address: SocketAddr) {
        for link in self.inner.links.load().values() {
            link.channels.discard_from(address);
        }
    }

    /// Returns a request that could not be sent to the node that owns its call.
    pub fn unsent(&self, node: NodeId, flow: Flow, bytes: Bytes) -> ForwardOutcome {
        self.forward(node, Direction::Unsent, flow, bytes, 0, None)
    }

    /// Notifies all peers that this node redelivers a message that one of them has read from a
    /// connection. If the notice is lost, that peer forwards the message again.
    pub fn adopted(&self, flow: Flow, bytes: &Bytes) {
        for node in self.inner.links.load().keys() {
            self.forward(*node, Direction::Adopted, flow, bytes.clone(), 0, None);
        }
    }

    fn forward(
        &self,
        node: NodeId,
        direction: Direction,
        flow: Flow,
        bytes: Bytes,
        hops: u8,
        arrived: Option<Millis>,
    ) -> ForwardOutcome {
        let hops = hops.saturating_add(1);
        let datagram = ForwardedDatagram { direction, flow, bytes, hops, arrived };
        match self.inner.links.load().get(&node).and_then(|link| link.relay) {
            Some(relay) => self.enqueue(relay, Some(node), datagram),
            None => self.enqueue(node, None, datagram),
        }
    }

    /// Queues a datagram on the direct stream to `node`, which passes it on to `relay_to`, if any.
    pub(super) fn enqueue(
        &self,
        node: NodeId,
        relay_to: Option<NodeId>,
        datagram: ForwardedDatagram,
    ) -> ForwardOutcome {
        let links = self.inner.links.load();
        let Some(link) = links.get(&node) else {
            self.inner.unknown_node.increment(1);
            return ForwardOutcome::UnknownNode;
        };
        if datagram.hops > MAX_HOPS {
            self.inner.too_many_hops.increment(1);
            return ForwardOutcome::TooManyHops;
        }
        let payload = Payload::Sip { datagram, relay_to };
        match link.queue.try_send(QueuedDatagram { payload, since: Instant::now() }) {
            Ok(()) => ForwardOutcome::Queued,
            Err(mpsc::error::TrySendError::Full(_)) => {
                self.inner.queue_full.increment(1);
                ForwardOutcome::QueueFull
            }
            Err(mpsc::error::TrySendError::Closed(_)) => ForwardOutcome::UnknownNode,
        }
    }

    /// Sends messages about conferences to another node. They may be lost.
    pub fn send_audio(&self, node: NodeId, messages: Vec<ConferenceMessage>) {
        let relay = self.inner.links.load().get(&node).and_then(|link| link.relay);
        let route = SenderAndReceiver { from: self.inner.options.node, to: node };
        let mut messages = messages.into_iter().peekable();
        while messages.peek().is_some() {
            let messages = messages.by_ref().take(MAX_AUDIO_MESSAGES).collect();
            self.enqueue_audio(relay.unwrap_or(node), AudioDatagram { route, messages });
        }
    }

    /// Opens the streams for audio to all live peers, so that a first message need not wait for that.
    pub fn prepare_audio(&self) {
        let links = self.inner.links.load();
        for (node, link) in links.iter() {
            if link.relay.is_none() && link.peer.borrow().alive {
                let route = SenderAndReceiver { from: self.inner.options.node, to: *node };
                self.enqueue_audio(*node, AudioDatagram { route, messages: Vec::new() });
            }
        }
    }

    /// Returns the queue on which messages about conferences arrive from now on, with their sender.
    #[must_use]
    pub fn receive_audio(&self) -> mpsc::Receiver<(NodeId, Vec<ConferenceMessage>)> {
        let (deliver, received) = mpsc::channel(AUDIO_DATAGRAMS);
        *self.inner.audio_inbox.write() = Some(deliver);
        received
    }

    /// Delivers a datagram that has come from the node `from`, or passes it on if this node is its relay.
    pub(super) fn take_audio(&self, from: NodeId, datagram: AudioDatagram) {
        let route = datagram.route;
        if route.to != self.inner.options.node {
            // Only a first hop is relayed, so that no datagram can circulate.
            if route.from == from {
                self.enqueue_audio(route.to, datagram);
            }
        } else if !datagram.messages.is_empty() {
            let inbox = self.inner.audio_inbox.read().clone();
            let permit = inbox.as_ref().and_then(|inbox| inbox.try_reserve().ok());
            match permit {
                Some(permit) => permit.send((route.from, datagram.messages)),
                None => count_dropped_audio(&datagram),
            }
        }
    }

    fn enqueue_audio(&self, node: NodeId, datagram: AudioDatagram) {
        let links = self.inner.links.load();
        let permit = links.get(&node).and_then(|link| link.audio.try_reserve().ok());
        let Some(permit) = permit else { return count_dropped_audio(&datagram) };
        permit.send(QueuedDatagram { payload: Payload::Audio(datagram), since: Instant::now() });
    }

    /// Returns a peer's address and a client for it.
    pub(super) fn client(&self, node: NodeId) -> Option<(NodeAddress, PeerClient)> {
        let links = self.inner.links.load();
        let link = links.get(&node)?;
        let rpc = link.peer.borrow().rpc.clone();
        let client = link.channels.client(&rpc);
        Some((rpc, client))
    }

    fn open(&self, node: NodeId, peer: ForwardPeer) -> PeerLink {
        let options = &self.inner.options;
        let peer = watch::Sender::new(peer);
        let stop = self.inner.stop.child_token();
        let route = SenderAndReceiver { from: options.node, to: node };
        let start = |options: ForwardOptions| {
            let (queue, queued) = mpsc::channel(options.queue_datagrams.max(1));
            let channels = Arc::new(PeerChannels::new(options));
            let stream = PeerStream::new(route, queued, Arc::clone(&channels));
            let run = stream.run(peer.subscribe());
            self.inner.tasks.spawn(stop.clone().run_until_cancelled_owned(run));
            (queue, channels)
        };
        let (queue, channels) = start(options.clone());
        let (audio, _) = start(options.for_audio());
        PeerLink { queue, audio, peer, relay: None, channels, stop }
    }
}

impl fmt::Debug for Forwarder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let links = self.inner.links.load();
        f.debug_struct("Forwarder").field("peers", &links.keys()).finish_non_exhaustive()
    }
}

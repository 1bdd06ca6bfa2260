//! Sends a message from the address that the peer knows: directly if this node holds the address,
//! otherwise through the node that does.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use holdline_cluster::forward::{Forwarder, MAX_HOPS};
use holdline_leg::TrunkHosts;
use holdline_model::{Flow, Millis, NodeId, Transport};
use holdline_routing::{Listeners, Trunk, TrunkRole};
use holdline_runtime::Replica;
use holdline_runtime::active_config::ActiveConfig;
use holdline_runtime::names::KnownNames;
use holdline_runtime::table::SharedTable;
use holdline_sip::message::Message;
use holdline_transport::{Datagram, Ports, SendOutcome, StreamOutcome, Streams};
use tokio::sync::watch;

use crate::deferred_sends::{DeferredSends, Stranded};
use crate::flows::{FlowLookup, KnownFlow};
use crate::parked_sends::{Listener, ParkedSends};
use crate::unanswered::UnansweredRequests;
use crate::{network, next_hop};

/// The path of outgoing messages. Clones share their state.
#[derive(Clone, Debug)]
pub(crate) struct Egress {
    pub(crate) me: NodeId,
    pub(crate) ports: Ports,
    pub(crate) forwarder: Forwarder,
    pub(crate) table: SharedTable,
    pub(crate) flows: FlowLookup,
    pub(crate) config: watch::Receiver<Arc<ActiveConfig>>,
    pub(crate) names: KnownNames,
    pub(crate) deferred: DeferredSends,
    /// Requests from this node's connections that have no response yet.
    pub(crate) unanswered: UnansweredRequests,
    pub(crate) parked: ParkedSends,
}

impl Egress {
    /// Returns the time since startup, which does not depend on the cluster's time.
    pub(crate) fn uptime(&self) -> Millis {
        Millis(self.flows.clock.elapsed_ms())
    }

    /// Returns whether this node has bound every address that belongs to its slots.
    pub(crate) fn holds_all_addresses(&self) -> bool {
        let addresses = self.table.load().addresses_of(self.me);
        addresses.into_iter().all(|address| self.ports.is_bound(address))
    }

    /// Returns the listeners of all nodes, with the routes of this host.
    pub(crate) fn listeners(&self) -> Listeners {
        network::listeners(&self.table.load(), &self.ports)
    }

    /// Returns whether a message for `flow` may go to another port of the peer's host. See
    /// [`TrunkHosts::may_switch_port`].
    pub(crate) fn may_switch_port(&self, flow: Flow, port: u16) -> bool {
        let named = SocketAddr::new(flow.peer.ip(), port);
        port == flow.peer.port() || self.with_hosts(|hosts| hosts.may_switch_port(flow.peer, named))
    }

    fn with_hosts(&self, check: impl FnOnce(TrunkHosts<'_>) -> bool) -> bool {
        let config = Arc::clone(&self.config.borrow());
        let listeners = self.listeners();
        check(TrunkHosts { routing: &config.routing, names: &self.names, listeners: &listeners })
    }

    /// Sends a message without blocking. If that is impossible, it is dropped and counted, or left
    /// to [`ParkedSends`]. `hops` is the number of times that it has been forwarded: 0 for this
    /// node's own messages.
    pub(crate) fn send(&self, flow: Flow, bytes: Bytes, hops: u8) {
        if self.is_paused() && self.is_withheld(flow.peer, &bytes) {
            return;
        }
        // The address may move between the check and the send. Other failures are counted where
        // they are detected.
        let is_here = self.ports.is_open(flow.transport, flow.local);
        if is_here && flow.transport.is_reliable() {
            self.flush((flow.transport, flow.local));
        }
        if !is_here || !self.send_from_here(flow, &bytes, hops) {
            self.forward(flow, bytes, hops);
        }
    }

    /// Forwards a received message to the owner of its slot. The forwarder counts its failures.
    pub(crate) fn to_owner(&self, owner: NodeId, flow: Flow, message: &Message, hops: u8) {
        self.forwarder.ingress(owner, flow, message.bytes().clone(), hops, message.arrived());
    }

    /// Sends the parked messages of addresses that are open again.
    pub(crate) fn send_parked(&self) {
        let is_ours = |address| self.table.load().holder_of(address) == Some(self.me);
        let listeners = self.parked.expire(self.uptime(), is_ours).into_iter();
        listeners
            .filter(|(over, at)| self.ports.is_open(*over, *at))
            .for_each(|listener| self.flush(listener));
    }

    fn flush(&self, listener: Listener) {
        self.parked.flush(listener, |flow, bytes| self.send_from_here(flow, bytes, 0));
    }

    /// Sends this node's own datagrams in order, with as few system calls as possible. Otherwise
    /// like [`Egress::send`].
    pub(crate) fn send_all(&self, outbox: &mut Vec<Datagram>) {
        if self.is_paused() {
            outbox.retain(|datagram| !self.is_withheld(datagram.peer, &datagram.bytes));
        }
        self.ports.sockets().send_batch(outbox);
        for Datagram { local, peer, bytes, .. } in outbox.drain(..) {
            self.forward(Flow::udp(local, peer), bytes, 0);
        }
    }

    fn is_paused(&self) -> bool {
        self.config.borrow().shared.is_paused
    }

    /// Returns whether a paused cluster drops a message: all but responses, and test calls to itself.
    fn is_withheld(&self, peer: SocketAddr, bytes: &[u8]) -> bool {
        !bytes.starts_with(b"SIP/2.0 ") && self.table.load().holder_of(peer).is_none()
    }

    /// Returns false if this node no longer holds the address.
    fn send_from_here(&self, flow: Flow, bytes: &Bytes, hops: u8) -> bool {
        if flow.transport == Transport::Udp {
            let sockets = self.ports.sockets();
            return sockets.send(flow.local, flow.peer, bytes) != SendOutcome::UnknownFrom;
        }
        let Some(streams) = self.ports.streams() else { return false };
        self.unanswered.answered(bytes);
        if streams.send(flow, bytes.clone()) != StreamOutcome::NoConnection {
            return true;
        }
        let is_here = streams.is_listening(flow.transport, flow.local);
        if is_here && let Ok(message) = Message::parse(bytes.clone()) {
            self.without_connection(streams, &Stranded { flow, message, hops }, false);
        }
        is_here
    }

    /// Sends the deferred messages, each after its read barrier. Runs until it is dropped.
    pub(crate) async fn run_deferred(self, replica: Replica) {
        self.deferred.run(&replica, |stranded| self.send_deferred(stranded)).await;
    }

    fn send_deferred(&self, stranded: &Stranded) {
        let flow = stranded.flow;
        match self.ports.streams().filter(|_| self.ports.is_open(flow.transport, flow.local)) {
            Some(streams) => self.without_connection(streams, stranded, true),
            None => self.forward(flow, stranded.message.bytes().clone(), 0),
        }
    }

    /// Sends a message whose connection is gone: over another connection of the peer if there is
    /// one, otherwise by connecting to the address in the message. If that fails too, the transport
    /// reports it as unsent. `is_current` means that a read barrier has already refreshed the
    /// bindings.
    fn without_connection(&self, streams: &Streams, stranded: &Stranded, is_current: bool) {
        let flow = stranded.flow;
        let message = &stranded.message;
        let hops = stranded.hops;
        let bytes = message.bytes();
        let found = self.flows.find(message, flow, self.table.load().lost());
        if let KnownFlow::Flow(known) = found {
            if self.ports.is_open(known.transport, known.local) {
                if streams.send(known, bytes.clone()) != StreamOutcome::NoConnection {
                    return;
                }
            } else if hops < MAX_HOPS {
                // Bindings outlive their connections. Without the hop count, two nodes that each
                // had one from this device would pass the message back and forth forever.
                return self.forward(known, bytes.clone(), hops);
            }
        }
        if found != KnownFlow::NoDevice && !is_current && self.deferred.defer(flow, message, hops) {
            return;
        }
        if let Some(port) = next_hop::port_on_host(message, flow)
            && self.may_switch_port(flow, port)
            && let Some(known) = streams.only_one_from(flow, Some(port))
            && streams.send(known, bytes.clone()) != StreamOutcome::NoConnection
        {
            return;
        }
        // A trunk listens at its configured address, but its Contact may name a source port.
        let named = flow.to(next_hop::find(message, flow));
        let is_configured = named != flow && message.is_request() && self.is_trunk_at(flow.peer);
        let is_allowed = !is_configured && self.may_switch_port(flow, named.peer.port());
        let next = if is_allowed { named } else { flow };
        let host = next_hop::target(message).map(|(host, _)| host);
        // The transport counts the outcome.
        let _outcome = streams.dial(next, host.as_deref(), bytes.clone());
    }

    fn is_trunk_at(&self, peer: SocketAddr) -> bool {
        let is_there =
            |trunk: &Trunk| trunk.servers(&self.names).iter().any(|server| server.address == peer);
        let routing = Arc::clone(&self.config.borrow().routing);
        [TrunkRole::Carrier, TrunkRole::Customer]
            .into_iter()
            .any(|role| routing.trunks_listening_at(role, peer, &self.names).any(is_there))
    }

    /// Sends an in-dialog request whose target is unreachable over the only connection from that
    /// host, and returns whether there is one. A client that does not listen has a new port after it
    /// reconnects. This comes last, because the connection may be another SIP agent's. It must not be a
    /// carrier's.
    pub(crate) fn send_to_same_host(&self, dialed: Flow, bytes: &Bytes) -> bool {
        let Some(streams) = self.ports.streams() else { return false };
        let Ok(message) = Message::parse(bytes.clone()) else { return false };
        next_hop::port_on_host(&message, dialed)
            .and_then(|_| streams.only_one_from(dialed, None))
            .filter(|other| !self.with_hosts(|hosts| hosts.is_shared(other.peer.ip())))
            .is_some_and(|other| streams.send(other, bytes.clone()) != StreamOutcome::NoConnection)
    }

    fn forward(&self, flow: Flow, bytes: Bytes, hops: u8) {
        match self.table.load().holder_of(flow.local) {
            Some(holder) if holder != self.me => {
                self.forwarder.egress(holder, flow, bytes, hops);
            }
            Some(_)
                if flow.transport.is_reliable() && self.parked.park(self.uptime(), flow, bytes) => {
            }
            Some(_) | None => {
                holdline_metrics::sip_send_dropped_total("no_source_address").increment(1)
            }
        }
    }
}

//! Receives messages from the sockets and from other nodes, parses each once, and passes it to the
//! shard or node that owns its slot.
//!
//! The dispatcher keeps no call state, and responds only for a node that cannot serve: with 503 (see
//! `cut_off`), or to a trunk's OPTIONS ping while it has no lease or slots. A datagram is dropped
//! and counted if its slot's owner is unreachable or its shard's queue is full, and the peer
//! retransmits it.
//!
//! A message from a connection is not retransmitted, so it waits here if its shard's queue is full.
//! Until it is delivered, nothing more is read from connections or other nodes, and TCP flow
//! control slows the peers down.
//!
//! Invariant: a message from a connection is never dropped because a shard's queue is full. At most
//! one batch is waiting.
//!
//! Invariant: a call's recent message is never dropped for having used up its hops ([`must_wait`]).

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use holdline_call::{Input, Keepalives, rejected_invite};
use holdline_cluster::forward::{Direction, ForwardedDatagram, Forwarder, MAX_HOPS};
use holdline_cluster::ownership::SlotTable;
use holdline_leg::reply::{self, reply_flow};
use holdline_model::{CallIdentifier, Flow, Millis, NodeId, SlotId};
use holdline_protect::Protection;
use holdline_protect::pressure::{Pressure, QueueWatch};
use holdline_raft::{Lease, RaftHandle};
use holdline_routing::registration_slot;
use holdline_routing::{NoNames, ProbeId};
use holdline_runtime::active_config::ActiveConfig;
use holdline_runtime::pulse::Pulse;
use holdline_runtime::table::SharedTable;
use holdline_sip::message::{
    HeaderName, Message, Method, ParseErrorKind, ReceivedRequest, Via, quoted_branch,
};
use holdline_transport::{Datagram, Packet, StreamEvents, UnsentMessage};
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;

use crate::backpressure::BackpressureQueue;
use crate::cut_off::{InviteAction, RecentInvites};
use crate::destination::{self, Destination};
use crate::egress::Egress;
use crate::report::dropped;
use crate::shard::ToShard;
use crate::shard_of::shard_of;
use crate::trunks::{ToTrunks, TrunkSender};
use crate::{isolated, report, unanswered};

/// The dispatcher task.
#[derive(Debug)]
pub(crate) struct Dispatcher {
    pub(crate) me: NodeId,
    pub(crate) table: SharedTable,
    pub(crate) shards: Vec<mpsc::Sender<ToShard>>,
    pub(crate) forwarder: Forwarder,
    pub(crate) egress: Egress,
    pub(crate) protection: Arc<Protection>,
    pub(crate) to_trunks: TrunkSender,
    pub(crate) to_registrations: mpsc::Sender<crate::registrations::ToRegistrations>,
    /// Used to check whether any trunk is authenticated by its TLS certificate.
    pub(crate) config: watch::Receiver<Arc<ActiveConfig>>,
    /// Inputs that are waiting for capacity in a shard's queue.
    pub(crate) backlog: BackpressureQueue,
    pub(crate) pulse: Pulse,
    pub(crate) raft: RaftHandle,
    pub(crate) lease: Lease,
    pub(crate) invites: Mutex<RecentInvites>,
    pub(crate) isolated: isolated::Entrance,
    pub(crate) rejected: Arc<holdline_history::stats::rejected::RejectedCalls>,
}

/// The dispatcher's inputs.
#[derive(Debug)]
pub struct Sources {
    pub sockets: mpsc::Receiver<Vec<Datagram>>,
    /// The leading bytes of our datagrams, as quoted by ICMP errors.
    pub undelivered: mpsc::Receiver<Datagram>,
    /// `None` on a machine without connection-oriented transports.
    pub streams: Option<StreamEvents>,
    pub nodes: mpsc::Receiver<Vec<ForwardedDatagram>>,
}

/// Runs until `stop` is cancelled.
pub(crate) async fn run(dispatcher: Dispatcher, mut sources: Sources, stop: CancellationToken) {
    let mut watch = Pressure::dispatcher();
    let mut redelivery = tokio::time::interval(unanswered::POLL_INTERVAL);
    redelivery.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut stopped = pin!(stop.cancelled());
    // The messages and events since the sockets' queue was empty, or since the last yield.
    let mut handled = 0;
    loop {
        if sources.sockets.is_empty() {
            watch.idle();
            handled = 0;
        }
        let mut has_drained_others = false;
        tokio::select! {
            biased;
            () = &mut stopped => return,
            _ = redelivery.tick() => {
                dispatcher.pulse.beat();
                dispatcher.redeliver();
            }
            Some(mut batch) = sources.sockets.recv(), if handled < TURN => {
                handled += batch.len();
                dispatcher.screen_batch(&mut batch, &mut watch, !sources.sockets.is_empty());
                let table = dispatcher.table.load();
                let clock = &dispatcher.protection.clock;
                for Datagram { local, peer, bytes, arrived } in batch {
                    let arrived = clock.at(arrived.unwrap_or_else(|| clock.monotonic()));
                    dispatcher.receive(&table, Flow::udp(local, peer), bytes, 0, arrived);
                }
            }
            reserved = dispatcher.backlog.reserve(&dispatcher.shards), if !dispatcher.backlog.is_empty() => {
                let Some(permit) = reserved else { return };
                dispatcher.backlog.deliver(permit);
            }
            Some(batch) = sources.nodes.recv(), if dispatcher.backlog.is_empty() => {
                dispatcher.forwarded(batch);
            }
            Some(undelivered) = sources.undelivered.recv() => dispatcher.undelivered(&undelivered),
            Some(event) = next(&mut sources.streams), if dispatcher.backlog.is_empty() => {
                dispatcher.stream_event(event);
            }
            () = std::future::ready(()), if handled >= TURN => has_drained_others = true,
        }
        handled += 1;
        if has_drained_others || handled > 2 * TURN {
            // Yield, so that a flood cannot starve other tasks.
            tokio::task::yield_now().await;
            handled = 0;
        }
    }
}

/// An event from a connection.
enum FromStream {
    Packet(Packet),
    Unsent(UnsentMessage),
}

async fn next(streams: &mut Option<StreamEvents>) -> Option<FromStream> {
    let streams = streams.as_mut()?;
    tokio::select! {
        packet = streams.packets.recv() => packet.map(FromStream::Packet),
        unsent = streams.unsent.recv() => unsent.map(FromStream::Unsent),
    }
}

impl Dispatcher {
    /// Drops datagrams that are banned or over their rate limit. Forwarded datagrams were screened
    /// by the node that received them.
    fn screen_batch(&self, batch: &mut Vec<Datagram>, watch: &mut QueueWatch, left: bool) {
        let protection = &self.protection;
        watch.taken(&protection.pressure, protection.clock.monotonic(), left);
        let mut screen = protection.screen();
        // Hundreds of phones may share an address, so their responses to our keepalives must not count
        // against its rate limit.
        let received = batch.len();
        batch.retain(|datagram| !Keepalives::is_response(&datagram.bytes));
        if let responses @ 1.. = received - batch.len() {
            holdline_metrics::registrar_keepalives_total("response").increment(responses as u64);
        }
        batch.retain(|datagram| screen.passes_datagram(datagram));
    }

    /// Redelivers unanswered requests from connections, sends parked messages, and reports the
    /// queues that all shards share.
    fn redeliver(&self) {
        let Egress { parked, deferred, unanswered, .. } = &self.egress;
        report::queue(self.backlog.0.lock().report());
        report::queue(parked.queue.lock().report());
        report::queue(deferred.queue.lock().report());
        report::queue(unanswered.queue.lock().report());
        self.egress.send_parked();
        let due = unanswered.due(self.egress.uptime());
        if due.is_empty() {
            return;
        }
        let table = self.table.load();
        for (flow, bytes, arrived) in due {
            self.receive(&table, flow, bytes, 0, arrived);
        }
    }

    fn stream_event(&self, event: FromStream) {
        let table = self.table.load();
        match event {
            FromStream::Packet(Packet { bytes, .. }) if Keepalives::is_response(&bytes) => {
                holdline_metrics::registrar_keepalives_total("response").increment(1);
            }
            FromStream::Packet(Packet { flow, bytes, arrived }) => {
                if self.protection.screen().passes(flow.transport, flow.peer, &bytes) {
                    let arrived = self.protection.clock.at(self.earliest_arrival(&bytes, arrived));
                    self.receive(&table, flow, bytes, 0, arrived);
                }
            }
            FromStream::Unsent(UnsentMessage { flow, bytes, is_unreachable }) => {
                if !(is_unreachable && self.egress.send_to_same_host(flow, &bytes)) {
                    self.unsent(&table, flow, bytes, 0);
                }
            }
        }
    }

    /// Dates a message that was read from a connection just after a stall to the start of that stall.
    /// It must not look more recent than what its sender has since sent elsewhere. A BYE is dated
    /// to the middle of the stall instead, because the call may have lasted until its end.
    fn earliest_arrival(&self, bytes: &Bytes, read_at: Instant) -> Instant {
        let stalled = self.raft.stalls(READ_AFTER_STALL).total;
        let is_bye = bytes.starts_with(b"BYE ");
        let waited = if is_bye { (stalled / 2).min(MAX_BYE_WAIT) } else { stalled };
        read_at.checked_sub(waited).unwrap_or(read_at)
    }

    /// Notifies a call that its request could not be sent. The call may belong to another node: a
    /// request to a phone leaves from the node that has the phone's connection.
    fn unsent(&self, table: &SlotTable, flow: Flow, bytes: Bytes, hops: u8) {
        let Ok(message) = Message::parse(bytes.clone()) else { return };
        if let Some(slot) = registration_slot(&message).filter(|_| message.is_request()) {
            return self.to_registration(table, slot, flow, message, hops);
        }
        let branch = message.top_via().branch.filter(|_| message.is_request());
        let Some(call) = branch.and_then(|branch| CallIdentifier::from_branch(branch.as_bytes()))
        else {
            return;
        };
        let slot = call.call.slot;
        if slot == isolated::SLOT {
            return self.isolated.pass(Input::Unsent { message });
        }
        match table.ownership(slot).map(|ownership| ownership.owner) {
            Some(owner) if owner == self.me => {
                self.to_shard(shard_of(slot, self.shards.len()), Input::Unsent { message });
            }
            Some(owner) if hops == 0 => {
                // The forwarder counts its own failures.
                let _outcome = self.forwarder.unsent(owner, flow, bytes);
            }
            // The slot has moved, and its new owner resends the request.
            Some(_) | None => {}
        }
    }

    /// Handles an ICMP error for an INVITE or OPTIONS of ours. A forged error has no effect, because
    /// only the recipient knows its branch.
    fn undelivered(&self, undelivered: &Datagram) {
        let Some(branch) = quoted_branch(&undelivered.bytes) else { return };
        let call = CallIdentifier::from_branch(branch.as_bytes());
        if call.is_some_and(|call| call.call.slot == isolated::SLOT) {
            self.isolated.pass(Input::Unreachable { branch: branch.to_owned() });
        } else if let Some(shard) = self.shard_for(&self.table.load(), branch) {
            self.to_shard(shard, Input::Unreachable { branch: branch.to_owned() });
        }
    }

    /// Returns the shard for the branch of one of our requests, if this node owns the call.
    fn shard_for(&self, table: &SlotTable, branch: &str) -> Option<usize> {
        let slot = CallIdentifier::from_branch(branch.as_bytes())?.call.slot;
        let is_ours = table.ownership(slot)?.owner == self.me;
        is_ours.then(|| shard_of(slot, self.shards.len()))
    }

    fn forwarded(&self, batch: Vec<ForwardedDatagram>) {
        let table = self.table.load();
        for ForwardedDatagram { direction, flow, bytes, hops, arrived } in batch {
            match direction {
                Direction::Ingress => self.receive(&table, flow, bytes, hops, arrived),
                Direction::Egress => self.egress.send(flow, bytes, hops),
                Direction::Unsent => self.unsent(&table, flow, bytes, hops),
                // The address has come back meanwhile, so the sender may be returning the message.
                Direction::Adopted if table.holder_of(flow.local) == Some(self.me) => {}
                Direction::Adopted => self.egress.unanswered.forget(bytes),
            }
        }
    }

    fn receive(
        &self,
        table: &SlotTable,
        flow: Flow,
        bytes: Bytes,
        hops: u8,
        arrived: Option<Millis>,
    ) {
        let parsed = Message::parse(bytes);
        let via = match &parsed {
            Ok(message) => message.is_request().then(|| message.top_via()),
            Err(error) => {
                let top = error.response_fields.as_ref().and_then(|known| known.vias.first());
                top.and_then(|top| Via::parse(top).ok())
            }
        };
        // Every response follows the Via, which must not name another party on the sender's host.
        let port = via.map(|via| reply::via_flow(&via, flow).peer.port());
        if port.is_some_and(|port| !self.egress.may_switch_port(flow, port)) {
            return dropped("foreign_port");
        }
        match parsed {
            Ok(message) => self.message(table, flow, message.with_arrival(arrived), hops),
            Err(error) if error.kind == ParseErrorKind::KeepAlive => {}
            Err(error) => {
                let reason = error.kind.as_str();
                holdline_metrics::sip_malformed_total(reason).increment(1);
                self.to_shard(0, Input::Malformed { flow, error });
            }
        }
    }

    fn message(&self, table: &SlotTable, flow: Flow, message: Message, hops: u8) {
        let key = self.protection.identifier_key.get();
        let slot = match destination::find(&message, flow.local, table, key) {
            Destination::Slot(slot) => slot,
            Destination::Anywhere => {
                let is_ping = hops == 0 && is_initial(&message, &Method::Options);
                if is_ping && self.is_cut_off(table, flow) {
                    self.reject(flow, message, "no_quorum");
                } else if is_ping && table.rejects_new_calls(flow.local) {
                    self.reject(flow, message, "out_of_service");
                } else if is_ping && self.lacks_shard(table, flow) && self.is_from_trunk(flow) {
                    self.respond_to_ping(flow, message);
                } else {
                    self.stateless(table, flow, message, hops);
                }
                return;
            }
            Destination::Probe(probe) => {
                self.probe_response(probe, flow, &message);
                return;
            }
            Destination::Registration(slot) => {
                return self.to_registration(table, slot, flow, message, hops);
            }
            Destination::UnknownAddress => {
                dropped("unknown_address");
                return;
            }
            Destination::Forged => {
                dropped("forged");
                return;
            }
        };
        if slot == isolated::SLOT || (hops == 0 && self.is_isolated(table, flow, &message)) {
            return self.isolated.pass(Input::Sip { flow, message, slot: isolated::SLOT });
        }
        let owner = table.ownership(slot).map(|ownership| ownership.owner);
        let next = self.track(table, flow, &message, hops).or(owner);
        if hops == 0 && is_initial(&message, &Method::Invite) {
            let is_cut_off = !self.lease.is_valid(self.protection.clock.monotonic())
                && self.is_cut_off(table, flow);
            let action = self.invites.lock().decide(self.egress.uptime(), &message, is_cut_off);
            match action {
                InviteAction::Pass => {}
                InviteAction::Drop => return dropped("no_lease"),
                InviteAction::Reject => return self.reject(flow, message, "no_quorum"),
            }
        }
        let clock = &self.protection.clock;
        match next {
            Some(node) if node == self.me || must_wait(hops, message.arrived(), clock.now()) => {
                let shard = shard_of(slot, self.shards.len());
                self.to_shard(shard, Input::Sip { flow, message, slot });
            }
            Some(_) if hops == 0 && self.is_authenticated_here(&message, flow) => {
                // The slot and its address have just moved. The new owner cannot see this
                // connection's certificate and would reject the call as an unknown source. The
                // connection is about to close, and the caller retries on a new one.
                dropped("slot_moved");
            }
            Some(node) => self.egress.to_owner(node, flow, &message, hops),
            None => dropped("unknown_slot"),
        }
    }

    /// Returns whether a message starts or cancels an emergency call that this node connects by itself.
    fn is_isolated(&self, table: &SlotTable, flow: Flow, message: &Message) -> bool {
        if !is_initial(message, &Method::Invite) && !is_initial(message, &Method::Cancel) {
            return false;
        }
        let now = self.egress.uptime();
        self.isolated.claim(now, message, || {
            if self.lease.is_valid(self.protection.clock.monotonic())
                || !self.is_cut_off(table, flow)
            {
                return false;
            }
            // Another call would get 503 there, which one that may have been admitted must not.
            let is_new = !self.invites.lock().may_be_admitted(now, message);
            let routing = self.protection.routing.load();
            let mut uris = message.request_uri().into_iter().chain([message.to().uri]);
            uris.any(|uri| {
                routing.is_emergency_number(uri) || (is_new && routing.may_become_emergency(uri))
            })
        })
    }

    /// Tracks a message for redelivery if this node has read it from a connection, or holds that
    /// connection's address. Returns the node that must adopt it, if the address has moved away.
    fn track(&self, table: &SlotTable, flow: Flow, message: &Message, hops: u8) -> Option<NodeId> {
        if !flow.transport.is_reliable() {
            return None;
        }
        let holder = table.holder_of(flow.local);
        let unanswered = &self.egress.unanswered;
        let uptime = self.egress.uptime();
        let is_tracked = if hops == 0 {
            unanswered.track(uptime, flow, message)
        } else {
            let age_ms = message.arrived().map_or(0, |at| self.protection.clock.now().since(at));
            holder == Some(self.me) && unanswered.adopt(uptime, age_ms, flow, message)
        };
        if is_tracked && hops > 0 {
            self.forwarder.adopted(flow, message.bytes());
        }
        holder.filter(|holder| is_tracked && *holder != self.me)
    }

    /// Returns whether new requests on this flow must get 503. At an address that can move, another
    /// node may be serving them.
    fn is_cut_off(&self, table: &SlotTable, flow: Flow) -> bool {
        table.is_fixed(flow.local) && self.raft.is_cut_off()
    }

    /// Returns whether this node still holds a flow's address, but its shards cannot respond.
    fn lacks_shard(&self, table: &SlotTable, flow: Flow) -> bool {
        if table.owned_by(self.me).next().is_none() {
            // A fixed address is back in service before its slots return, and their current owner
            // may be unreachable from here. Before its first lease, a node could only respond with 503.
            return self.lease.valid_until().is_some()
                && table.is_fixed(flow.local)
                && table.slot_for(flow.local, &[]).is_some();
        }
        let now = self.protection.clock.monotonic();
        !self.lease.is_valid(now)
            && (table.is_fixed(flow.local) || self.lease.may_hold_addresses(now))
    }

    /// Responds to a ping in place of a shard, because a trunk takes silence for a dead
    /// host. An election or a brief lapse of the lease is no reason to avoid this node.
    fn respond_to_ping(&self, flow: Flow, message: Message) {
        let now = self.protection.clock.monotonic();
        let is_brief = self.lease.valid_until().is_some_and(|end| now < end + BRIEF_LAPSE);
        if is_brief || self.lease.may_hold_addresses(now) {
            self.egress.send(reply_flow(&message, flow), reply::options(&message, flow), 0);
        } else {
            self.reject(flow, message, "no_quorum");
        }
    }

    /// Returns whether a flow's peer is in the configured `sources` of a trunk.
    fn is_from_trunk(&self, flow: Flow) -> bool {
        self.config.borrow().routing.source(&flow.peer.ip().into(), &NoNames).is_some()
    }

    /// Responds with 503. Retry-After is short, because peers avoid this node for that long.
    fn reject(&self, flow: Flow, message: Message, reason: &'static str) {
        holdline_metrics::sip_requests_rejected_total(reason).increment(1);
        let sender = flow.peer.ip().into();
        let uri = message.request_uri().unwrap_or_default();
        if *message.method() == Method::Invite
            && let Some(trunk) = self.config.borrow().routing.source_of(&sender, &NoNames, uri)
        {
            let call = rejected_invite(&message, &trunk.tenant, &trunk.name, reason, 503);
            self.rejected.count(&call);
        }
        let request = ReceivedRequest { flow, message };
        let response = request.stateless_response(503, "").header(HeaderName::RetryAfter, "1");
        self.egress.send(reply_flow(&request.message, flow), response.finish(), 0);
    }

    /// Delivers a message that belongs to no call. Any slot will do, preferably a local one. A node
    /// without slots forwards it, unless that would make a draining address look healthy.
    fn stateless(&self, table: &SlotTable, flow: Flow, message: Message, hops: u8) {
        // A slot that was taken over can fail back at any time. Its shard may learn that from a
        // rejected proposal before the table shows it, and would drop the message.
        let owned = || table.iter().filter(|(_, ownership)| ownership.owner == self.me);
        let preferred = owned().find(|(_, ownership)| ownership.preferred_owner == self.me);
        if let Some((slot, _)) = preferred.or_else(|| owned().next()) {
            self.to_shard(shard_of(slot, self.shards.len()), Input::Sip { flow, message, slot });
            return;
        }
        let slot = table.slot_for(flow.local, message.call_id().as_bytes());
        match slot.and_then(|slot| table.ownership(slot)) {
            Some(ownership) if hops == 0 && !table.rejects_new_calls(flow.local) => {
                self.egress.to_owner(ownership.owner, flow, &message, hops);
            }
            Some(_) | None => dropped("unknown_slot"),
        }
    }

    /// Returns whether a message starts a call whose caller is identified by its connection's
    /// certificate, which only this node can see.
    fn is_authenticated_here(&self, message: &Message, flow: Flow) -> bool {
        let methods = [Method::Invite, Method::Message, Method::Notify, Method::Subscribe];
        flow.transport.is_secure()
            && methods.iter().any(|method| is_initial(message, method))
            && self
                .egress
                .ports
                .certificate(&flow)
                .is_some_and(|certificate| self.config.borrow().knows(&certificate))
    }

    /// Handles a response to a trunk probe. A response to another node's probe is stale, because
    /// that node's address has since moved here.
    fn probe_response(&self, probe: ProbeId, flow: Flow, message: &Message) {
        match message.status().filter(|_| probe.matches_response(message)) {
            Some(status) if probe.node == self.me => {
                let number = probe.number;
                let from = flow.peer.ip();
                self.to_trunks.send(ToTrunks::ProbeResponse { number, status, from });
            }
            Some(_) | None => dropped("stray_probe"),
        }
    }

    /// Delivers a response to one of our REGISTERs, or such a request that could not be sent.
    fn to_registration(
        &self,
        table: &SlotTable,
        slot: SlotId,
        flow: Flow,
        message: Message,
        hops: u8,
    ) {
        let bytes = message.bytes().clone();
        // The forwarder counts its own failures.
        match table.ownership(slot).map(|ownership| ownership.owner) {
            Some(owner) if owner == self.me => {
                if self.to_registrations.try_send((flow, message)).is_err() {
                    dropped("shard_queue_full");
                }
            }
            Some(owner) if !message.is_request() => {
                self.egress.to_owner(owner, flow, &message, hops)
            }
            Some(owner) if hops == 0 => _ = self.forwarder.unsent(owner, flow, bytes),
            Some(_) | None => dropped("unknown_slot"),
        }
    }

    fn to_shard(&self, shard: usize, input: Input) {
        if !self.backlog.offer(&self.shards, shard, input) {
            dropped("shard_queue_full");
        }
    }
}

/// While datagrams are waiting, this many alternate with as many events from the other sources. A
/// message from a connection or from another node therefore does not wait for a flood to end.
const TURN: usize = 256;

/// How long it may take to read the connections after a stall.
const READ_AFTER_STALL: Duration = Duration::from_millis(200);

/// How far a BYE is dated back at most. This is the most talk time that a stall can leave unbilled.
const MAX_BYE_WAIT: Duration = Duration::from_millis(500);

/// For how long after the end of the lease a ping still gets 200.
const BRIEF_LAPSE: Duration = Duration::from_millis(1_500);

/// Up to this age, a message may wait for the nodes to agree about its slot's owner. The limit ends
/// its circulation if they never do. It is the longest interval between retransmissions (timer T2).
const MAX_CIRCULATION_MS: u64 = 4_000;

/// Returns whether a message for another node's slot must go to a shard here, because the forwarder
/// would drop it. Until both have applied a move, the old and the new owner each name the other, and
/// use up the hops within a millisecond. The shard holds the message, and then handles it or forwards
/// it anew. A retransmission is no substitute, because a call is billed until its BYE arrived.
fn must_wait(hops: u8, arrived: Option<Millis>, now: Millis) -> bool {
    hops >= MAX_HOPS && arrived.is_some_and(|at| now.since(at) < MAX_CIRCULATION_MS)
}

/// Returns whether a message is an out-of-dialog request with this method.
fn is_initial(message: &Message, method: &Method) -> bool {
    message.is_request() && message.method() == method && message.to().tag.is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    const ARRIVED: Millis = Millis(10_000);

    /// Passes a message back and forth between two nodes that each take the other for the owner.
    /// Returns after how many hops a shard holds it, or `None` if the forwarder drops it.
    fn held_after(arrived: Option<Millis>, now: Millis) -> Option<u8> {
        (0..=MAX_HOPS).find(|hops| must_wait(*hops, arrived, now))
    }

    #[test]
    fn a_message_that_overtakes_the_move_of_its_slot_waits_after_its_last_hop() {
        for age_ms in [0, 150, 3_999] {
            assert_eq!(held_after(Some(ARRIVED), ARRIVED.plus_ms(age_ms)), Some(MAX_HOPS));
        }
    }

    #[test]
    fn a_message_does_not_circulate_forever() {
        assert_eq!(held_after(Some(ARRIVED), ARRIVED.plus_ms(4_000)), None);
        assert_eq!(held_after(None, ARRIVED), None);
    }
}

//! Three nodes, the peers and a network on virtual time. A run is fully determined by its
//! [`Point`].

mod addresses;
mod faults;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use holdline_call::{Addresses, Event as EngineEvent, Input, Output, Undecided};
use holdline_kit::consensus::Consensus;
use holdline_model::limits::LIMIT_TICK_MS;
use holdline_model::{
    Aor, CallCommand, CallId, CallIdentifier, Cdr, Command, Flow, LimitTick, Millis, NodeId, Reply,
    SlotId, Step, TransferKind,
};
use holdline_peer::check::{CommitFirst, CommitViolation, Relay, RelayViolation, Topology};
use holdline_peer::{Order, UaMessage, UaMethod, UaRole};
use holdline_sip::message::Message;

use super::application;
use super::limit::Limit;
use super::network::LossyNetwork;
use super::node::{self, Counts, DOMAIN, ModelNode, Stimulus, address};
use super::party::{Party, source};
use super::point::{Fault, Mutant, Point};
use super::relocation::has_late_reinvite;
use super::script::{Injection, NUMBER, Script};
use super::trace::TraceEntry;

/// Number of slots. The preferred owner of slot `n` is node `n % 3 + 1`.
const SLOTS: u16 = 6;
/// Start time of every run.
pub(crate) const START: u64 = 1_000_000;
/// Time after which a run is considered stuck.
const HORIZON_MS: u64 = 300_000;
const EXPIRE_EVERY_MS: u64 = 5_000;
/// Delay from applying a proposal to delivering its result.
const REPLY_MS: u64 = 1;
/// A delay shorter than T1.
const BEFORE_RESEND_MS: u64 = 400;
const MAX_TICKS_AT_ONCE: u32 = 100;

/// A scheduled event.
#[derive(Debug)]
enum Due {
    /// The caller with this index sends its INVITE.
    Call(usize),
    ToSwitch(SocketAddr, SocketAddr, Bytes),
    ToPeer(SocketAddr, SocketAddr, Box<UaMessage>),
    Apply(NodeId, Box<CallCommand>, Option<Fault>),
    Decided(NodeId, CallId, Step, Result<Reply, Undecided>),
    Fetched(NodeId, Box<Input>),
    Kill(NodeId),
    Takeover(NodeId),
    Gained(NodeId, Box<Input>),
    Reorder(usize),
    Deposed(NodeId, SlotId),
    Lease(NodeId),
    Inject(Injection),
    Expiry,
    LimitTick,
    InService,
    /// A node has been silent for so long that its address counts as lost.
    Failed(NodeId),
    /// A partitioned node's address works again.
    Returns(NodeId),
}

/// The state of the simulation.
#[derive(Debug)]
pub(crate) struct World {
    point: Point,
    now: u64,
    order: u64,
    due: BTreeMap<(u64, u64), Due>,
    nodes: Vec<ModelNode>,
    pub(crate) consensus: Consensus,
    /// What the relay did just before the call ended.
    pub(crate) session: Option<holdline_model::media::Session>,
    /// The node that holds the call's address, or `None` between a crash and the takeover.
    holder: Option<NodeId>,
    /// The addresses that calls must leave.
    addresses: Addresses,
    /// The addresses that do not work, whether or not the owner knows, and when each stopped working.
    down: BTreeSet<SocketAddr>,
    pub(crate) losses: Vec<Duration>,
    network: LossyNetwork,
    pub(crate) parties: Vec<Party>,
    pub(crate) trace: Vec<TraceEntry>,
    pub(crate) violations: Vec<String>,
    topology: Topology,
    commit_first: CommitFirst,
    relay: Relay,
    pub(crate) takeovers: u32,
    /// When the last owner took over, or learned of the loss if that was later.
    pub(crate) taken_over_at: Duration,
    /// The most retransmissions that were reordered at one takeover.
    pub(crate) retransmissions: usize,
}

impl World {
    pub(crate) fn new(point: &Point) -> Self {
        let script = point.script;
        let addresses = [1, 2, 3].map(NodeId).map(address);
        let mut consensus = Consensus::new(Millis(START), &addresses, SLOTS);
        script.limit.set(&mut consensus, Millis(START));
        if !script.bindings.is_empty() {
            let user = Aor::new(NUMBER, DOMAIN).expect("constant");
            let callees = (0..).map(|index| source(UaRole::Callee, index));
            let devices: Vec<_> = callees.zip(script.bindings.iter().copied()).collect();
            consensus.put_user(user.clone(), "acme", "unused");
            consensus.bind(user, addresses[0], &devices);
        }
        if let Some(targets) = script.targets {
            consensus.put_numbers(&format!("{NUMBER},acme,{targets}"));
        }
        let routing = node::routing(script);
        let node = |id| ModelNode::new(NodeId(id), script, &routing, &consensus);
        let mut nodes: Vec<ModelNode> = (1..=3).map(node).collect();
        for (node, fault) in nodes.iter_mut().zip(&point.faults) {
            node.fault = Some(*fault);
        }
        Self {
            point: point.clone(),
            now: START,
            order: 0,
            due: BTreeMap::new(),
            nodes,
            consensus,
            holder: Some(NodeId(1)),
            addresses: Addresses::default(),
            down: BTreeSet::new(),
            losses: Vec::new(),
            network: LossyNetwork::new(point.seed, point.loss),
            parties: Party::all(script, point.flavor),
            trace: Vec::new(),
            violations: Vec::new(),
            topology: Topology::default(),
            commit_first: CommitFirst::strict(),
            relay: Relay::default(),
            takeovers: 0,
            session: None,
            taken_over_at: Duration::ZERO,
            retransmissions: 0,
        }
    }

    /// Runs until the call has ended and its tombstone has expired, or until the run is stuck.
    pub(crate) fn run(&mut self) {
        for id in (1..=3).map(NodeId) {
            for slot in self.consensus.slots_of(id) {
                self.feed(id, self.consensus.gained(slot));
            }
        }
        self.at(EXPIRE_EVERY_MS, Due::Expiry);
        if self.point.script.limit != Limit::Free {
            self.at(LIMIT_TICK_MS, Due::LimitTick);
        }
        let script = self.point.script;
        if script.moves.is_some() {
            self.separate_pops();
        }
        script
            .injections
            .iter()
            .for_each(|injection| self.at(injection.after_ms, Due::Inject(*injection)));
        for (index, (after_ms, _)) in script.callers.iter().enumerate() {
            self.at(*after_ms, Due::Call(index));
        }
        while !self.is_over() {
            if !self.step() || self.now > START + HORIZON_MS {
                self.flag("the run did not terminate");
                return;
            }
        }
    }

    pub(crate) const fn script(&self) -> &'static Script {
        self.point.script
    }

    pub(crate) const fn commit_delay(&self) -> Duration {
        Duration::from_millis(self.point.commit_ms)
    }

    pub(crate) const fn takeover_delay(&self) -> Duration {
        Duration::from_millis(self.point.takeover_ms)
    }

    pub(crate) const fn silent_delay(&self) -> Duration {
        Duration::from_millis(self.point.silent_ms)
    }

    /// Returns the CDRs of the calls and their parties, without those of surplus answers.
    pub(crate) fn cdrs(&self) -> impl Iterator<Item = &Cdr> {
        self.consensus.cdrs.iter().filter(|cdr| cdr.details.kind != Some(TransferKind::Surplus))
    }

    /// Returns whether the run drops datagrams.
    pub(crate) fn is_lossy(&self) -> bool {
        self.point.loss > 0
            || self.point.faults.iter().any(|fault| matches!(fault, Fault::LostSend(_)))
    }

    /// Returns whether all datagrams arrive, in order. A nonzero seed adds jitter.
    pub(crate) fn is_in_order(&self) -> bool {
        !self.is_lossy() && self.point.seed == 0
    }

    /// Returns the counters of the first owner.
    pub(crate) fn counts(&self) -> Counts {
        self.nodes.first().map(|node| node.counts).unwrap_or_default()
    }

    /// Returns the counters of the second owner.
    pub(crate) fn second_counts(&self) -> Counts {
        self.nodes.get(1).map(|node| node.counts).unwrap_or_default()
    }

    fn is_over(&self) -> bool {
        let is_periodic = |due: &Due| {
            matches!(due, Due::Expiry | Due::LimitTick | Due::InService | Due::Inject(_))
        };
        (self.point.script.limit.may_reject()
            || !self.losses.is_empty()
            || !self.consensus.cdrs.is_empty())
            && self.consensus.calls.is_empty()
            && self.parties.iter().all(|party| {
                party.endpoint.is_idle() || (party.is_firewalled() && self.has_lost_address())
            })
            && self.nodes.iter().all(ModelNode::is_empty)
            && self.due.values().all(is_periodic)
    }

    /// Processes the next event or timer. Returns false if there is none.
    fn step(&mut self) -> bool {
        let deadlines = self.parties.iter().filter_map(|party| party.endpoint.next_deadline());
        let peers =
            deadlines.map(|at| START + at.as_secs() * 1_000 + u64::from(at.subsec_millis()));
        let engines = self.nodes.iter().filter_map(ModelNode::next_timer);
        let queued = self.due.keys().next().map(|(at, _)| *at);
        let Some(next) = peers.chain(engines).chain(queued).min() else { return false };
        self.now = self.now.max(next);
        if queued == Some(next) {
            if let Some((_, due)) = self.due.pop_first() {
                self.happen(due);
            }
            return true;
        }
        for index in 0..self.parties.len() {
            self.with_party(index, |party, now| party.endpoint.tick(now, &mut party.ledger));
        }
        for index in 0..self.nodes.len() {
            self.tick_node(index);
        }
        true
    }

    fn tick_node(&mut self, index: usize) {
        let Some(node) = self.nodes.get_mut(index) else { return };
        if node.next_timer().is_none_or(|at| at > self.now) {
            return;
        }
        let id = node.id;
        let (at, times) = node.spinning;
        node.spinning = if at == self.now { (at, times + 1) } else { (self.now, 1) };
        if node.spinning.1 > MAX_TICKS_AT_ONCE {
            node.alive = false;
            self.flag(format!("timer busy loop on node {id}"));
            return;
        }
        self.stimulate(id, Input::Tick);
    }

    fn happen(&mut self, due: Due) {
        match due {
            Due::Call(index) => {
                let order = Order::Place(self.point.script.callers[index].1.clone());
                self.with_party(index, |party, now| {
                    party.endpoint.order(now, &mut party.ledger, order)
                });
            }
            Due::ToSwitch(from, to, bytes) => self.arrive_at_switch(from, to, bytes),
            Due::ToPeer(from, to, message) => self.arrive_at_peer(from, to, *message),
            Due::Apply(node, command, fault) => self.apply(node, &command, fault),
            Due::Decided(node, call, step, outcome) => {
                self.feed(node, Input::Decided { call, step, outcome });
            }
            Due::Fetched(node, result) => self.stimulate(node, *result),
            Due::Kill(node) => self.kill(node),
            Due::Takeover(dead) => self.take_over(dead),
            Due::Gained(node, gained) => {
                self.holder = Some(node);
                self.taken_over_at = Duration::from_millis(self.now - START);
                self.parties.iter_mut().for_each(|party| party.reached_owner = false);
                self.publish_addresses();
                self.feed(node, *gained);
            }
            Due::Reorder(order) => self.reorder(order),
            Due::Deposed(node, slot) => self.feed(node, Input::Lost { slot }),
            Due::Lease(node) => self.feed(node, Input::Suspended(false)),
            Due::Inject(injection) => {
                let Some(input) = (injection.input)(&self.consensus) else { return };
                self.at(1_000, Due::Inject(injection));
                if let Some(node) = self.holder {
                    self.stimulate(node, input);
                }
            }
            Due::LimitTick => {
                // Node 3 leads because it is the last to fail.
                let tick = LimitTick { node: NodeId(3), at: Millis(self.now) };
                self.consensus.apply(&Command::LimitTick(tick));
                self.at(LIMIT_TICK_MS, Due::LimitTick);
            }
            Due::InService => self.in_service(),
            Due::Failed(node) => self.declare_failed(node),
            Due::Returns(node) => self.restore_address(node),
            Due::Expiry => {
                self.consensus.expire(Millis(self.now));
                self.at(EXPIRE_EVERY_MS, Due::Expiry);
            }
        }
    }

    fn arrive_at_switch(&mut self, from: SocketAddr, to: SocketAddr, bytes: Bytes) {
        let (Some(party), true) = (self.party(from), self.is_ours(to)) else {
            return self.flag(format!("a peer sent a message to the unknown address {to}"));
        };
        self.topology.record_received(&self.parties[party].name, &to.ip().to_string(), &bytes);
        let Some(node) = self.holder.filter(|_| !self.down.contains(&to)) else { return };
        let message = Message::parse(bytes).expect("the switch can parse a peer's message");
        let slot = slot_of(&message);
        let is_response = !message.is_request();
        self.stimulate(node, Input::Sip { flow: Flow::udp(to, from), message, slot });
        // The input may have triggered a crash or suspension.
        let is_active = self.node(node).is_some_and(|node| node.alive && !node.suspended);
        self.parties[party].reached_owner |= is_response && is_active;
    }

    fn arrive_at_peer(&mut self, from: SocketAddr, to: SocketAddr, message: UaMessage) {
        let receives = |index: &usize| self.parties[*index].receives(from, &message);
        let is_frozen = self.script().freezes_at_ms.is_some_and(|at| self.now >= START + at)
            && to.ip() == source(UaRole::Callee, 0).ip()
            && self.parties[1].invite().is_some_and(|invite| invite.is_acked)
            && self.parties.last().is_some_and(|second| second.invite().is_none());
        if let Some(index) = self.party(to).filter(receives).filter(|_| !is_frozen) {
            self.with_party(index, |party, now| {
                party.endpoint.receive_at(now, &mut party.ledger, from, to, message);
            });
        }
    }

    /// Lets a peer act, and transmits what it sends.
    fn with_party(&mut self, index: usize, act: impl FnOnce(&mut Party, Duration)) {
        act(&mut self.parties[index], Duration::from_millis(self.now - START));
        while let Some(datagram) = self.parties[index].endpoint.poll() {
            let from = self.parties[index].endpoint.path.source;
            let to = datagram.to;
            let bytes = datagram.bytes;
            self.parties[index].opened.insert(to);
            self.relay.peer_sent(UaMessage::parse(&bytes).expect("a peer's message is valid"));
            let arrives = self.transmit(|| Due::ToSwitch(from, to, bytes.clone()));
            self.trace.push(TraceEntry::Peer { at: self.now, from, to, bytes, arrives });
        }
    }

    /// Feeds an input to an engine and processes its outputs in order, stopping if the node
    /// crashes.
    fn feed(&mut self, id: NodeId, input: impl Into<Stimulus>) {
        let now = Millis(self.now);
        let script = self.point.script;
        let Some(node) = self.node(id).filter(|node| node.alive) else { return };
        node.handle(now, script, input.into());
        loop {
            let Some(node) = self.node(id).filter(|node| node.alive) else { return };
            let Some(output) = node.engine.poll() else { return };
            match output {
                Output::Send { flow, bytes } => self.send(id, flow.local, flow.peer, bytes),
                Output::Propose(command) => self.propose(id, command),
                Output::Event(event) => self.notice(id, &event),
                Output::Fetch(fetch) => {
                    let result = Box::new(application::respond(script, &fetch));
                    self.at(application::RESPONSE_MS, Due::Fetched(id, result));
                }
                Output::OrphanedBye { flow, message, .. } => {
                    self.at(1, Due::ToSwitch(flow.peer, flow.local, message.bytes().clone()));
                }
                Output::Register { .. }
                | Output::Push(_)
                | Output::Standalone { .. }
                | Output::CatchUp { .. }
                | Output::Query { .. } => {
                    self.violations.push("unexpected request to the node".to_owned())
                }
            }
        }
    }

    fn send(&mut self, id: NodeId, from: SocketAddr, to: SocketAddr, bytes: Bytes) {
        let Some(bytes) = self.mutate(id, bytes) else { return };
        self.trace.push(TraceEntry::Sent {
            at: self.now,
            node: id,
            from,
            to,
            bytes: bytes.clone(),
        });
        let is_complete = |message: &UaMessage| {
            message.header("content-length").is_some() && !message.branch().is_empty()
        };
        let (Some(message), Some(party)) =
            (UaMessage::parse(&bytes).ok().filter(is_complete), self.party(to))
        else {
            return self
                .flag(format!("node {id} sent to {to}: {}", String::from_utf8_lossy(&bytes)));
        };
        let early = self.commit_first.sent(&self.at_first_address(&message));
        // A re-INVITE was acknowledged blindly, in case its 2xx had gone to the lost address. It had not.
        let may_follow_blind_ack = !self.losses.is_empty()
            && has_late_reinvite(self)
            && message.cseq().1 == UaMethod::Ack
            && message.has_sdp();
        let early = early
            .filter(|violation| !(may_follow_blind_ack && *violation == CommitViolation::Altered));
        let relayed = self.relay.node_sent(id, to, &message).filter(|violation| match violation {
            // A rescue repeats the caller's headers, but not its offer.
            RelayViolation::ChangedBody if message.header("x-holdline-rescue").is_some() => false,
            // The relay writes its own SDP. The verdict follows the audio instead.
            RelayViolation::ChangedSdp | RelayViolation::ChangedBody => {
                !(self.script().relays && message.has_sdp())
            }
            // The response to a relayed request may have gone to the lost address.
            _ => self.losses.is_empty() || message.status() != Some(500),
        });
        let found = [
            self.topology.find_leak(&self.parties[party].name, &bytes),
            early.map(|violation| format!("{violation}: {}", message.brief())),
            (!self.may_send_from(from)).then(|| format!("sent from {from}: {}", message.brief())),
            relayed.map(|violation| format!("{violation}: {}", message.brief())),
            (message.status() == Some(481)).then(|| message.brief()),
        ];
        self.violations
            .extend(found.into_iter().flatten().map(|violation| format!("node {id}: {violation}")));
        let Some(node) = self.node(id) else { return };
        node.counts.sends += 1;
        let fault = node.fault;
        let k = node.counts.sends;
        if fault == Some(Fault::LostSend(k)) {
            return self.at(BEFORE_RESEND_MS, Due::Kill(id));
        }
        if !self.down.contains(&from) {
            self.transmit(|| Due::ToPeer(from, to, Box::new(message.clone())));
        }
        if fault == Some(Fault::AfterSend(k)) {
            self.kill(id);
        }
    }

    /// Returns the index of the party at `address`.
    fn party(&self, address: SocketAddr) -> Option<usize> {
        self.parties.iter().position(|party| party.endpoint.path.owns(address))
    }

    fn propose(&mut self, id: NodeId, command: CallCommand) {
        let mutant = self.point.mutant;
        let Some(node) = self.node(id) else { return };
        node.counts.decisions += 1;
        let k = node.counts.decisions;
        let fault = node.fault.filter(|fault| {
            [Fault::BeforeDecision(k), Fault::UnknownCommitted(k), Fault::UnknownLost(k)]
                .contains(fault)
        });
        let call = command.call;
        let step = command.step;
        self.at(self.point.commit_ms, Due::Apply(id, Box::new(command), fault));
        if mutant == Mutant::SendsEarly {
            self.at(0, Due::Decided(id, call, step, Ok(Reply::Done)));
        }
    }

    fn apply(&mut self, id: NodeId, command: &CallCommand, fault: Option<Fault>) {
        let call = command.call;
        let step = command.step;
        if matches!(fault, Some(Fault::UnknownLost(_))) {
            self.at(REPLY_MS, Due::Decided(id, call, step, Err(Undecided)));
            return;
        }
        let reply = self.commit(command.clone());
        self.commit_first.commit(command, &reply);
        let command = Box::new(command.clone());
        self.trace.push(TraceEntry::Applied {
            at: self.now,
            node: id,
            command,
            reply: reply.clone(),
        });
        match fault {
            Some(Fault::BeforeDecision(_)) => self.kill(id),
            Some(Fault::UnknownCommitted(_)) => {
                self.at(REPLY_MS, Due::Decided(id, call, step, Err(Undecided)));
            }
            Some(_) | None if self.point.mutant == Mutant::SendsEarly => {}
            Some(_) | None => self.at(REPLY_MS, Due::Decided(id, call, step, Ok(reply))),
        }
    }

    fn notice(&mut self, id: NodeId, event: &EngineEvent) {
        let mutated = self.point.mutant != Mutant::None;
        if let (EngineEvent::ProposalRejected { call, reason }, false) = (event, mutated) {
            self.flag(format!("node {id}: call {call}: rejected: {reason}"));
        }
        if let EngineEvent::Recovered { .. } | EngineEvent::Dropped { .. } = event {
            self.note(format!("node {id}: {event:?}"));
        }
    }

    /// Schedules the arrival of each copy of a datagram. Returns false if it is lost.
    fn transmit(&mut self, arrival: impl Fn() -> Due) -> bool {
        let delays_ms = self.network.delays_ms();
        for delay_ms in &delays_ms {
            self.at(*delay_ms, arrival());
        }
        !delays_ms.is_empty()
    }

    fn at(&mut self, wait_ms: u64, due: Due) {
        self.order += 1;
        self.due.insert((self.now + wait_ms, self.order), due);
    }

    fn node(&mut self, id: NodeId) -> Option<&mut ModelNode> {
        self.nodes.iter_mut().find(|node| node.id == id)
    }

    fn note(&mut self, what: String) {
        self.trace.push(TraceEntry::Note { at: self.now, what });
    }

    fn flag(&mut self, what: impl Into<String>) {
        self.violations.push(what.into());
    }
}

/// Returns the slot of a message sent to node 1's address, as the dispatcher would: by our call
/// identifier if there is one, or else by hashing the Call-ID over the slots that prefer node 1.
fn slot_of(message: &Message) -> SlotId {
    let by_tag = || message.to().tag.and_then(|tag| CallIdentifier::from_tag(tag.as_bytes()));
    let by_call_id = || CallIdentifier::from_tag(message.call_id().as_bytes());
    let by_branch =
        || message.top_via().branch.and_then(|b| CallIdentifier::from_branch(b.as_bytes()));
    let identifier = if message.is_request() { by_tag().or_else(by_call_id) } else { by_branch() };
    if let Some(identifier) = identifier {
        return identifier.call.slot;
    }
    let hash = message
        .call_id()
        .bytes()
        .fold(0_u16, |hash, byte| hash.wrapping_mul(31).wrapping_add(u16::from(byte)));
    SlotId((hash % (SLOTS / 3)) * 3)
}

//! Three nodes, the peers and a network on virtual time. A run is fully determined by its
//! [`Point`].

mod faults;

use std::collections::BTreeMap;
use std::net::SocketAddr;

use bytes::Bytes;
use holdline_call::{Event as EngineEvent, Input, Output, Undecided};
use holdline_model::{
    CallCommand, CallId, CallIdentifier, CallRecord, Epoch, Flow, Millis, NodeId, Reply, SlotId,
    Step,
};
use holdline_sip::message::Message;

use super::callee::ScriptedCallee;
use super::caller::ScriptedCaller;
use super::consensus::{Consensus, SLOTS};
use super::directory::Bindings;
use super::limit::Limit;
use super::network::LossyNetwork;
use super::node::{self, Counts, ModelNode, address};
use super::point::{Fault, Mutant, Point};
use super::retransmit::{PeerOutput, SentDatagram};
use super::text::Text;
use super::topology::Topology;
use super::trace::TraceEntry;

/// Start time of every run.
pub(crate) const START: u64 = 1_000_000;
/// Time after which a run is considered stuck.
const HORIZON_MS: u64 = 300_000;
const SWEEP_EVERY_MS: u64 = 5_000;
/// Delay from applying a proposal to delivering its result.
const REPLY_MS: u64 = 1;
/// A delay shorter than T1.
const BEFORE_RESEND_MS: u64 = 400;
const MAX_TICKS_AT_ONCE: u32 = 100;

/// A scheduled event.
#[derive(Debug)]
enum Due {
    Arrive(SocketAddr, SocketAddr, Bytes),
    Apply(NodeId, Box<CallCommand>, Option<Fault>),
    Decided(NodeId, CallId, Step, Result<Reply, Undecided>),
    Kill(NodeId),
    Takeover(NodeId),
    Gained(NodeId, SlotId, Epoch, Vec<CallRecord>),
    Deposed(NodeId, SlotId),
    Lease(NodeId),
    Admin,
    Sweep,
    LimitTick,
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
    /// The node that holds the call's address, or `None` between a crash and the takeover.
    holder: Option<NodeId>,
    network: LossyNetwork,
    pub(crate) caller: ScriptedCaller,
    pub(crate) callees: Vec<ScriptedCallee>,
    pub(crate) trace: Vec<TraceEntry>,
    pub(crate) violations: Vec<String>,
    topology: Topology,
    pub(crate) takeovers: u32,
}

impl World {
    pub(crate) fn new(point: &Point) -> Self {
        let switch = address(NodeId(1));
        let caller = ScriptedCaller::new(point.script.caller, point.flavor, switch);
        let plans = point.script.callees.iter().enumerate();
        let callees: Vec<ScriptedCallee> =
            plans.map(|(index, plan)| ScriptedCallee::new(*plan, point.flavor, index)).collect();
        let targets: Vec<SocketAddr> = callees.iter().map(ScriptedCallee::address).collect();
        let bindings = point.script.bindings;
        let users = (!bindings.is_empty()).then(|| Bindings::new(&targets, bindings));
        let trunks = if users.is_some() { &[][..] } else { &targets[..] };
        let caller_at = super::dialog::Path::caller(point.flavor).source();
        let routing = node::routing(point.script, caller_at, trunks);
        let node = |id| ModelNode::new(NodeId(id), point.script, &routing, users.as_ref());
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
            consensus: Consensus::new(Millis(START), point.mutant, point.script.limit),
            holder: Some(NodeId(1)),
            network: LossyNetwork::new(point.seed, point.loss),
            caller,
            callees,
            trace: Vec::new(),
            violations: Vec::new(),
            topology: Topology::default(),
            takeovers: 0,
        }
    }

    /// Runs until the call has ended and its state is swept, or until the run is stuck.
    pub(crate) fn run(&mut self) {
        for id in (1..=3).map(NodeId) {
            for slot in self.consensus.slots_of(id) {
                let (slot, epoch, calls) = self.consensus.ownership(slot);
                self.feed(id, Input::Gained { slot, epoch, calls });
            }
        }
        self.at(SWEEP_EVERY_MS, Due::Sweep);
        if self.point.script.limit != Limit::Free {
            self.at(holdline_model::limits::LIMIT_TICK_MS, Due::LimitTick);
        }
        if let Some(wait_ms) = self.point.script.admin_after_ms {
            self.at(wait_ms, Due::Admin);
        }
        let mut out = PeerOutput::default();
        self.caller.call(self.now, &mut out);
        self.carry_out(out);
        while !self.is_over() {
            if !self.step() || self.now > START + HORIZON_MS {
                self.flag("the run did not terminate");
                return;
            }
        }
    }

    /// Returns whether the run drops datagrams.
    pub(crate) fn is_lossy(&self) -> bool {
        self.point.loss > 0 || self.point.faults.iter().any(|it| matches!(it, Fault::LostSend(_)))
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
        let rejected = self.point.script.limit.may_reject() && self.caller.status.is_some();
        (rejected || !self.consensus.tables.cdrs.is_empty())
            && self.consensus.tables.calls.is_empty()
            && self.caller.is_idle()
            && self.callees.iter().all(ScriptedCallee::is_idle)
            && self.nodes.iter().all(ModelNode::is_empty)
            && !self
                .due
                .values()
                .any(|due| !matches!(due, Due::Sweep | Due::LimitTick | Due::Admin))
    }

    /// Processes the next event or timer. Returns false if there is none.
    fn step(&mut self) -> bool {
        let ends = self
            .caller
            .next()
            .into_iter()
            .chain(self.callees.iter().filter_map(ScriptedCallee::next));
        let engines = self.nodes.iter().filter_map(ModelNode::next_timer);
        let queued = self.due.keys().next().map(|(at, _)| *at);
        let Some(next) = ends.chain(engines).chain(queued).min() else { return false };
        self.now = self.now.max(next);
        if queued == Some(next) {
            if let Some((_, due)) = self.due.pop_first() {
                self.happen(due);
            }
            return true;
        }
        let mut out = PeerOutput::default();
        self.caller.tick(self.now, &mut out);
        for callee in &mut self.callees {
            callee.tick(self.now, &mut out);
        }
        self.carry_out(out);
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
            Due::Arrive(from, to, bytes) => self.arrive(from, to, bytes),
            Due::Apply(node, command, fault) => self.apply(node, &command, fault),
            Due::Decided(node, call, step, outcome) => {
                self.feed(node, Input::Decided { call, step, outcome });
            }
            Due::Kill(node) => self.kill(node),
            Due::Takeover(dead) => self.take_over(dead),
            Due::Gained(node, slot, epoch, calls) => {
                self.holder = Some(node);
                for callee in &mut self.callees {
                    callee.reached_owner = false;
                }
                self.feed(node, Input::Gained { slot, epoch, calls });
            }
            Due::Deposed(node, slot) => self.feed(node, Input::Lost { slot }),
            Due::Lease(node) => self.feed(node, Input::Suspended(false)),
            Due::Admin => self.admin(),
            Due::LimitTick => {
                self.consensus.tick(Millis(self.now));
                self.at(holdline_model::limits::LIMIT_TICK_MS, Due::LimitTick);
            }
            Due::Sweep => {
                self.consensus.sweep(Millis(self.now));
                self.at(SWEEP_EVERY_MS, Due::Sweep);
            }
        }
    }

    /// Sends an administrative hang-up and retries until the call ends, because a crashed node may
    /// lose the request.
    fn admin(&mut self) {
        if let (Some(call), Some(node)) = (self.consensus.live_call(), self.holder) {
            self.stimulate(node, Input::HangUp { call });
        }
        if self.consensus.tables.cdrs.is_empty() {
            self.at(1_000, Due::Admin);
        }
    }

    fn arrive(&mut self, from: SocketAddr, to: SocketAddr, bytes: Bytes) {
        if to == address(NodeId(1)) {
            let ours = to.ip().to_string();
            self.topology.record_received(&self.party(from), &ours, &bytes);
            let Some(node) = self.holder else { return };
            match Message::parse(bytes) {
                Ok(message) => {
                    let (slot, answers) = (slot_of(&message), !message.is_request());
                    self.stimulate(node, Input::Sip { flow: Flow::udp(to, from), message, slot });
                    if answers {
                        self.record_response(node, from);
                    }
                }
                Err(error) => {
                    self.flag(format!("the switch cannot parse a peer's message: {error}"))
                }
            }
            return;
        }
        let Some(text) = Text::parse(&bytes) else {
            self.flag(format!("unparsable message: {}", String::from_utf8_lossy(&bytes)));
            return;
        };
        let mut out = PeerOutput::default();
        if text.status() == Some(481) {
            out.flag("wire", format!("481 to {to}: {}", text.brief()));
        }
        if self.caller.owns(to) {
            let whole = String::from_utf8_lossy(&bytes);
            self.caller.receive(self.now, (from, to), &text, &whole, &mut out);
        } else if let Some(callee) = self.callees.iter_mut().find(|callee| callee.owns(to)) {
            let whole = String::from_utf8_lossy(&bytes);
            callee.receive(self.now, from, to, &text, &whole, &mut out);
        } else {
            self.flag(format!("message sent to unknown address {to}: {}", text.brief()));
        }
        self.carry_out(out);
    }

    /// Records that the owner received a callee's response, unless that input triggered a crash or
    /// suspension.
    fn record_response(&mut self, node: NodeId, from: SocketAddr) {
        let is_active = self.node(node).is_some_and(|node| node.alive && !node.suspended);
        if is_active && let Some(callee) = self.callees.iter_mut().find(|callee| callee.owns(from))
        {
            callee.reached_owner = true;
        }
    }

    /// Feeds an input to an engine and processes its outputs in order, stopping if the node
    /// crashes.
    fn feed(&mut self, id: NodeId, input: Input) {
        let now = Millis(self.now);
        let Some(node) = self.node(id).filter(|node| node.alive) else { return };
        if let Input::Suspended(suspended) = &input {
            node.suspended = *suspended;
        }
        node.engine.handle(now, input);
        loop {
            let Some(node) = self.node(id).filter(|node| node.alive) else { return };
            let Some(output) = node.engine.poll() else { return };
            match output {
                Output::Send { flow, bytes } => self.send(id, flow.local, flow.peer, bytes),
                Output::Propose(command) => self.propose(id, command),
                Output::Event(event) => self.notice(id, &event),
                Output::Register { .. } | Output::CatchUp { .. } => {
                    self.violations.push("unexpected registrar output".to_owned())
                }
            }
        }
    }

    fn send(&mut self, id: NodeId, from: SocketAddr, to: SocketAddr, bytes: Bytes) {
        let bytes = self.mutate(id, bytes);
        let traced = TraceEntry::Sent { at: self.now, node: id, from, to, bytes: bytes.clone() };
        self.trace.push(traced);
        if let Some(leak) = self.topology.find_leak(&self.party(to), &bytes) {
            self.flag(leak);
        }
        let Some(node) = self.node(id) else { return };
        node.counts.sends += 1;
        let (fault, k) = (node.fault, node.counts.sends);
        if fault == Some(Fault::LostSend(k)) {
            return self.at(BEFORE_RESEND_MS, Due::Kill(id));
        }
        self.transmit(from, to, bytes);
        if fault == Some(Fault::AfterSend(k)) {
            self.kill(id);
        }
    }

    /// Returns the name of the party at `address`.
    fn party(&self, address: SocketAddr) -> String {
        let callee = self.callees.iter().position(|callee| callee.owns(address));
        callee.map_or_else(|| "caller".to_owned(), |index| format!("callee {index}"))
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
        let (call, step) = (command.call, command.step);
        self.at(self.point.commit_ms, Due::Apply(id, Box::new(command), fault));
        if mutant == Mutant::SendsEarly {
            self.at(0, Due::Decided(id, call, step, Ok(Reply::Done)));
        }
    }

    fn apply(&mut self, id: NodeId, command: &CallCommand, fault: Option<Fault>) {
        let (call, step) = (command.call, command.step);
        if matches!(fault, Some(Fault::UnknownLost(_))) {
            self.at(REPLY_MS, Due::Decided(id, call, step, Err(Undecided)));
            return;
        }
        let reply = self.consensus.call(command);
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

    fn carry_out(&mut self, out: PeerOutput) {
        self.violations.extend(out.violations);
        for SentDatagram { from, to, text } in out.sends {
            let brief = Text::parse(text.as_bytes()).map_or_else(String::new, |text| text.brief());
            let arrives = self.transmit(from, to, text.into());
            self.trace.push(TraceEntry::Peer { at: self.now, from, to, brief, arrives });
        }
    }

    fn transmit(&mut self, from: SocketAddr, to: SocketAddr, bytes: Bytes) -> bool {
        let delays_ms = self.network.delays_ms();
        for delay_ms in &delays_ms {
            self.at(*delay_ms, Due::Arrive(from, to, bytes.clone()));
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

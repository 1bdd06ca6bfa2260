//! A driver for one engine on virtual time. A test delivers one message at a time and asserts the
//! exact outputs. The driver commits proposals with the real `apply`, or withholds them.

mod fixture;

use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdline_apply::Action;
use holdline_call::{
    CallEngine, CallOptions, Event, Input, NoUsers, Output, RegistrarOptions, Undecided,
};
use holdline_model::{
    CallCommand, CallId, CallRecord, Cdr, Command, Epoch, Flow, Millis, NodeId, Rejection, Reply,
    ServiceHistory, SlotId, State as _, TransferReason, Transport,
};
use holdline_peer::check::Topology;
use holdline_routing::Routing;
use holdline_sip::digest::NonceKey;
use holdline_sip::message::Message;

use crate::consensus::{Consensus, IDENTIFIER_KEY};
pub use fixture::*;

pub const SLOT: SlotId = SlotId(0);
pub const START: Millis = Millis(1_000_000);
pub const NONCE_KEY: [u8; 32] = [7; 32];

/// A datagram that the engine sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sent {
    pub flow: Flow,
    pub to: SocketAddr,
    pub bytes: Bytes,
}

impl Sent {
    pub fn message(&self) -> Message {
        Message::parse(self.bytes.clone()).unwrap()
    }

    /// Returns a summary such as `INVITE > target0` or `200 INVITE > caller`.
    pub fn summary(&self) -> String {
        let message = self.message();
        let who = if self.to == caller() {
            "caller".to_owned()
        } else if self.to == target(0) {
            "target0".to_owned()
        } else if self.to == target(1) {
            "target1".to_owned()
        } else {
            self.to.to_string()
        };
        match message.status() {
            Some(status) => format!("{status} {} > {who}", message.method()),
            None => format!("{} > {who}", message.method()),
        }
    }
}

/// How the driver handles proposals.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decide {
    /// Applies them and reports the result immediately.
    Commit,
    /// Keeps them in `held`.
    Withhold,
}

/// Creates the engine that owns the slot in an epoch.
type Build = Box<dyn Fn(&Consensus, Epoch) -> CallEngine>;

/// The engine that owns [`SLOT`] in a cluster of two nodes.
#[allow(missing_debug_implementations, reason = "it holds a closure")]
pub struct World {
    pub now: Millis,
    pub engine: CallEngine,
    pub state: Consensus,
    pub decide: Decide,
    pub held: Vec<CallCommand>,
    pub proposed: usize,
    pub events: Vec<Event>,
    pub epoch: Epoch,
    /// Whether a call's address is served when a copy of its INVITE arrives, or `None` if its owner
    /// is not notified.
    pub is_served: Option<bool>,
    /// The REGISTER proposals, read barriers and queries, which the test must complete.
    pub requests: Vec<Output>,
    /// Whether the peers are the fixture's. The driver then checks each message and each commit.
    is_checked: bool,
    owner: NodeId,
    suspended: bool,
    sent: Vec<Sent>,
    /// Checks every message for topology leaks between legs.
    topology: Topology,
    build: Build,
}

/// Applies one of the engine's builder methods in place.
pub fn extend(engine: &mut CallEngine, change: impl FnOnce(CallEngine) -> CallEngine) {
    let placeholder = CallEngine::new(CallOptions::default(), routing(), [0; 32]);
    *engine = change(std::mem::replace(engine, placeholder));
}

/// Returns the depth of one of the engine's queues.
pub fn waiting(engine: &mut CallEngine, queue: &str) -> usize {
    engine.wait_reports().into_iter().find(|report| report.reason == queue).unwrap().len
}

impl Default for World {
    fn default() -> Self {
        Self::new()
    }
}

impl World {
    pub fn new() -> Self {
        Self::with(|_| {})
    }

    pub fn with(change: impl FnOnce(&mut CallOptions)) -> Self {
        // Without lazy commits, the record is always current. They and the probes are tested separately.
        let mut options = CallOptions {
            max_calls: NonZeroUsize::new(100).unwrap(),
            lazy_commit_interval: Duration::ZERO,
            peer_probe_interval: Duration::ZERO,
            ..CallOptions::default()
        };
        change(&mut options);
        options.validate().unwrap();
        let world = Self::of(move |_, _| {
            let no_users = Arc::new(NoUsers { identifier_key: IDENTIFIER_KEY });
            let engine = CallEngine::new(options.clone(), routing(), [7; 32]);
            engine.with_registrar(RegistrarOptions::default(), NonceKey::new(NONCE_KEY), no_users)
        });
        Self { is_checked: true, ..world }
    }

    /// Creates a world for other engines and peers than the fixture's.
    pub fn of(build: impl Fn(&Consensus, Epoch) -> CallEngine + 'static) -> Self {
        let state = Consensus::new(START, &[switch(); 2], 2);
        let epoch = state.slots[&SLOT].epoch;
        let mut world = Self {
            now: START,
            engine: build(&state, epoch),
            state,
            decide: Decide::Commit,
            held: Vec::new(),
            proposed: 0,
            events: Vec::new(),
            epoch,
            is_served: Some(true),
            requests: Vec::new(),
            is_checked: false,
            owner: NodeId(1),
            suspended: false,
            sent: Vec::new(),
            // Both targets may use the same tag.
            topology: Topology::sharing(&["callee", "other"]),
            build: Box::new(build),
        };
        world.input(world.state.gained(SLOT));
        world
    }

    /// Creates a world whose targets are reached over `transport`.
    pub fn to_targets_over(transport: Transport) -> Self {
        let mut world = Self::new();
        world.engine.set_routing(routing_over(transport));
        world
    }

    /// Notifies the engine of the applied actions, as the node does.
    pub fn notify(&mut self) {
        for action in std::mem::take(&mut self.state.actions) {
            if let (Action::InviteCopied { call, copy, arrived }, Some(is_served)) =
                (action.clone(), self.is_served)
            {
                self.input(Input::InviteCopied { call, copy, arrived, is_served });
            } else if let Action::CallsChanged(user) = action {
                self.input(Input::CallsChanged(Some(user)));
            } else if action == Action::OutageRecorded {
                self.load_outages();
            } else if action == Action::ReservationsRevoked {
                self.load_revocations();
            }
        }
    }

    fn load_revocations(&mut self) {
        self.input(Input::Revoked(Arc::new(self.state.limits.accounts().revocations())));
    }

    fn load_outages(&mut self) {
        let history = self.state.keyed::<ServiceHistory>(&[]).unwrap();
        self.input(Input::Outages(history.unwrap_or_default().outages.into()));
    }

    /// Records that the cluster is in service, as the leader does every second.
    pub fn in_service(&mut self) {
        self.state.apply(&Command::InService(self.now));
        self.notify();
    }

    /// Feeds an input to the engine and processes its outputs.
    pub fn input(&mut self, input: Input) {
        if let Input::Suspended(suspended) = &input {
            self.suspended = *suspended;
        }
        self.engine.handle(self.now, input);
        self.pump();
    }

    /// Processes the outputs after a direct call to the engine.
    pub fn pump(&mut self) {
        while let Some(output) = self.engine.poll() {
            match output {
                Output::Send { flow, bytes } => {
                    if self.is_checked {
                        self.check(flow, &bytes);
                    }
                    self.sent.push(Sent { flow, to: flow.peer, bytes });
                }
                Output::Event(event) => self.events.push(event),
                Output::CatchUp { ticket } if self.is_checked => {
                    self.engine.handle(self.now, Input::CaughtUp { ticket, is_current: true });
                }
                Output::Register { .. } | Output::CatchUp { .. } => {
                    assert!(!self.is_checked, "this engine has no registrar");
                    self.requests.push(output);
                }
                Output::Query { .. }
                | Output::Standalone { .. }
                | Output::Push(_)
                | Output::OrphanedBye { .. }
                | Output::Fetch(_) => self.requests.push(output),
                Output::Propose(command) => {
                    self.proposed += 1;
                    self.held.push(command);
                }
            }
        }
        if self.decide == Decide::Commit && !self.held.is_empty() {
            self.commit_held();
        }
    }

    fn check(&self, flow: Flow, bytes: &Bytes) {
        let is_ours = [switch(), second_address()].contains(&flow.local);
        assert!(is_ours, "messages must be sent from the call's address");
        // Any other address belongs to one of these parties after a move.
        let known = [caller(), target(0), target(1)].contains(&flow.peer);
        let leak = self.topology.find_leak(&flow.peer.ip().to_string(), bytes);
        assert_eq!(leak.filter(|_| known), None, "{}", String::from_utf8_lossy(bytes));
    }

    /// Applies the withheld proposals and reports the results to the engine. Asserts that the
    /// engine's record matches the replicated one.
    pub fn commit_held(&mut self) {
        for command in std::mem::take(&mut self.held) {
            let reply = self.state.apply(&command.clone().into());
            let call = command.call;
            let step = command.step;
            // A duplicate proposal may be applied after the call has advanced.
            let committed = self.state.calls.get(&call).map(|record| record.step);
            let late = committed.is_some_and(|committed| step < committed);
            let rejected = matches!(reply, Reply::Rejected(_));
            let is_copy = matches!(
                reply,
                Reply::Rejected(Rejection::Merged { .. } | Rejection::MergePending { .. })
            );
            assert!(
                !rejected || late || is_copy || !self.is_checked,
                "{command:?} returned {reply:?}"
            );
            self.input(Input::Decided { call, step, outcome: Ok(reply) });
            if let Some(record) = self.engine.record(call)
                && self.held.is_empty()
                && !self.suspended
                && self.is_checked
            {
                assert_eq!(
                    Some(&*record),
                    self.state.calls.get(&call),
                    "the engine's record must match the replicated one"
                );
            }
        }
        self.notify();
    }

    /// Applies the withheld proposals without notifying the engine, as if the node crashed right
    /// after the commit.
    pub fn commit_held_unnotified(&mut self) {
        for command in std::mem::take(&mut self.held) {
            self.state.apply(&command.into());
        }
    }

    /// Reports the outcome of the withheld proposals as unknown.
    pub fn leave_held_undecided(&mut self) {
        for command in std::mem::take(&mut self.held) {
            let call = command.call;
            let step = command.step;
            self.input(Input::Decided { call, step, outcome: Err(Undecided) });
        }
    }

    /// Moves the slot to a new engine that has only the replicated state. Returns the old engine,
    /// which is not notified.
    pub fn take_over(&mut self) -> CallEngine {
        self.replace_engine(|_| {})
    }

    /// Like `take_over`, but the new owner uses `routing`.
    pub fn take_over_with(&mut self, routing: Arc<Routing>) {
        self.replace_engine(|engine| engine.set_routing(routing));
    }

    /// Like `take_over`, but configures the new engine before it gains the slot.
    pub fn replace_engine(&mut self, configure: impl FnOnce(&mut CallEngine)) -> CallEngine {
        let successor = NodeId(3 - self.owner.0);
        self.state.transfer(self.now, self.owner, successor, TransferReason::Failure);
        self.owner = successor;
        self.epoch = self.state.slots[&SLOT].epoch;
        let old = std::mem::replace(&mut self.engine, (self.build)(&self.state, self.epoch));
        configure(&mut self.engine);
        self.suspended = false;
        self.decide = Decide::Commit;
        self.held.clear();
        self.sent.clear();
        self.load_outages();
        self.load_revocations();
        self.input(self.state.gained(SLOT));
        let records = self.state.scan_keyed(&[], usize::MAX).unwrap().into_iter();
        self.input(Input::Standalone { slot: SLOT, records: records.map(|pair| pair.1).collect() });
        old
    }

    /// Delivers a message over UDP.
    pub fn receive(&mut self, peer: SocketAddr, bytes: impl Into<Bytes>) {
        self.receive_over(Flow::udp(switch(), peer), bytes);
    }

    /// Delivers a message over `flow`.
    pub fn receive_over(&mut self, flow: Flow, bytes: impl Into<Bytes>) {
        self.receive_queued(flow, bytes, self.now);
    }

    /// Delivers a message that reached the first node at `arrived`.
    pub fn receive_queued(&mut self, flow: Flow, bytes: impl Into<Bytes>, arrived: Millis) {
        let bytes = bytes.into();
        let whose = flow.peer.ip().to_string();
        let ours = flow.local.ip().to_string();
        self.topology.record_received(&whose, &ours, &bytes);
        let message = Message::parse(bytes).unwrap().with_arrival(Some(arrived));
        self.input(Input::Sip { flow, message, slot: SLOT });
    }

    /// Delivers a message while the node is shedding load.
    pub fn shed(&mut self, peer: SocketAddr, bytes: impl Into<Bytes>, after: Duration) {
        let message = Message::parse(bytes.into()).unwrap();
        let input = Input::Sip { flow: Flow::udp(switch(), peer), message, slot: SLOT };
        self.engine.shed(self.now, input, after);
        self.pump();
    }

    /// Returns whether the message would start a new call.
    pub fn begins_call(&self, peer: SocketAddr, bytes: impl Into<Bytes>) -> bool {
        let message = Message::parse(bytes.into()).unwrap();
        let input = Input::Sip { flow: Flow::udp(switch(), peer), message, slot: SLOT };
        self.engine.new_call(self.now, &input).is_some()
    }

    /// Advances the clock by `ms`, firing each timer that falls due.
    pub fn pass(&mut self, ms: u64) {
        let end = self.now.plus_ms(ms);
        let mut wakes = 0;
        while let Some(at) = self.engine.next_timer().filter(|at| *at <= end) {
            self.now = self.now.max(at);
            self.input(Input::Tick);
            wakes += 1;
            assert!(wakes < 10_000, "timer busy loop at {}", self.now);
        }
        self.now = end;
    }

    /// Advances the clock by `ms` without firing timers.
    pub fn skip(&mut self, ms: u64) {
        self.now = self.now.plus_ms(ms);
    }

    /// Takes the messages sent since the last call.
    pub fn sent(&mut self) -> Vec<Sent> {
        std::mem::take(&mut self.sent)
    }

    /// Like `sent`, but returns summaries.
    pub fn summaries(&mut self) -> Vec<String> {
        self.sent().iter().map(Sent::summary).collect()
    }

    /// Takes the sent messages and returns the one with this summary. Panics unless there is
    /// exactly one.
    pub fn expect_sent(&mut self, summary: &str) -> Sent {
        let sent = self.sent();
        let mut found = sent.iter().filter(|sent| sent.summary() == summary);
        match (found.next(), found.next()) {
            (Some(one), None) => one.clone(),
            _ => panic!("{summary}: {:?}", sent.iter().map(Sent::summary).collect::<Vec<_>>()),
        }
    }

    /// Takes the sent messages. Panics unless they have exactly these summaries.
    #[track_caller]
    pub fn expect<const N: usize>(&mut self, summaries: [&str; N]) -> [Sent; N] {
        assert_eq!(self.sent.iter().map(Sent::summary).collect::<Vec<_>>(), summaries);
        self.sent().try_into().unwrap()
    }

    /// Delivers the response of the peer to which a request was sent.
    pub fn respond(&mut self, request: &Sent, status: u16, sdp: &str) {
        let text = String::from_utf8(response(&request.message(), status, sdp).into()).unwrap();
        let contact = |peer: SocketAddr| format!("Contact: <sip:bob@{peer}>");
        self.receive(request.to, text.replace(&contact(target(0)), &contact(request.to)));
    }

    pub fn call(&self) -> CallId {
        *self.state.calls.keys().next().unwrap()
    }

    pub fn record(&self) -> &CallRecord {
        self.state.calls.values().next().unwrap()
    }

    /// Returns the committed dialogs of the caller and the callee.
    pub fn dialogs(&self) -> [&holdline_model::Dialog; 2] {
        self.record().ends.map(|leg| self.record().dialog(leg.unwrap()).unwrap())
    }

    pub fn cdr(&self) -> &Cdr {
        assert_eq!(self.state.cdrs.len(), 1, "expected exactly one CDR");
        self.state.cdrs.first().unwrap()
    }

    /// Starts a call and returns the INVITE sent to target 0.
    pub fn inviting(&mut self) -> Message {
        self.receive(caller(), invite("1"));
        self.expect_sent("INVITE > target0").message()
    }

    /// Like `inviting`, and target 0 responds with 180.
    pub fn ringing(&mut self) -> Message {
        let invite = self.inviting();
        self.receive(target(0), response(&invite, 180, ""));
        assert_eq!(self.summaries(), ["180 INVITE > caller"]);
        invite
    }

    /// Sets up an answered call that awaits the caller's ACK. Returns the outgoing INVITE and the
    /// 200 sent to the caller.
    pub fn answered(&mut self) -> (Message, Message) {
        let invite = self.ringing();
        self.receive(target(0), response(&invite, 200, SDP));
        let sent = self.sent();
        assert_eq!(sent[0].summary(), "200 INVITE > caller");
        assert_eq!(sent[1].summary(), "ACK > target0");
        (invite, sent[0].message())
    }

    /// Like `answered`, and the caller sends its ACK.
    pub fn up(&mut self) -> (Message, Message) {
        let (invite, ok) = self.answered();
        self.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
        assert_eq!(self.summaries(), Vec::<String>::new());
        (invite, ok)
    }
}

/// Sets up a call and relays a re-INVITE from the caller. Returns the call's 200 and the relayed
/// re-INVITE.
pub fn reinviting(world: &mut World) -> (Message, Message) {
    let (_, ok) = world.up();
    world.receive(caller(), request_from_caller("INVITE", 2, &ok, SDP));
    (ok, world.expect_sent("INVITE > target0").message())
}

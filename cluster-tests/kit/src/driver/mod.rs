//! Test driver for one engine, with a caller, two targets, a virtual clock and replicated state.

use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdline_apply::{Action, LogPosition, apply};
use holdline_model::{
    CallCommand, CallId, CallRecord, Cdr, ClusterId, Command, Epoch, Flow, FormCluster,
    IdentifierKey, Incarnation, Millis, NodeId, NodeUp, Rejection, Reply, ServiceHistory, SlotId,
    SlotMove, TransferReason, TransferSlots, Transport,
};
use holdline_sip::digest::NonceKey;
use holdline_sip::message::{Builder, HeaderName, Message};

use super::topology::Topology;
use holdline_apply::testing::MapState;
use holdline_call::{
    CallEngine, CallOptions, Event, Input, NoUsers, Output, RegistrarOptions, Undecided,
};
use holdline_routing::{Route, Routing, Trunk};

pub(super) const SLOT: SlotId = SlotId(0);
pub(super) const START: Millis = Millis(1_000_000);
pub(super) const SDP: &str = "v=0\r\no=- 1 1 IN IP4 192.0.2.10\r\ns=-\r\n";

pub(super) fn caller() -> SocketAddr {
    "192.0.2.10:5060".parse().unwrap()
}

pub(super) fn switch() -> SocketAddr {
    "192.0.2.1:5060".parse().unwrap()
}

/// Returns another address of the cluster.
pub(super) fn second_address() -> SocketAddr {
    "192.0.2.2:5060".parse().unwrap()
}

pub(super) fn target(index: u8) -> SocketAddr {
    format!("198.51.100.{}:5060", index + 1).parse().unwrap()
}

/// A datagram that the engine sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Sent {
    pub(super) flow: Flow,
    pub(super) to: SocketAddr,
    pub(super) bytes: Bytes,
}

impl Sent {
    pub(super) fn message(&self) -> Message {
        Message::parse(self.bytes.clone()).unwrap()
    }

    /// Returns a summary such as `INVITE > target0` or `200 INVITE > caller`.
    pub(super) fn summary(&self) -> String {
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
pub(super) enum Decide {
    /// Applies them and reports the result immediately.
    Commit,
    /// Keeps them in `held`.
    Withhold,
}

pub(super) struct World {
    pub(super) now: Millis,
    pub(super) engine: CallEngine,
    pub(super) state: MapState,
    pub(super) decide: Decide,
    pub(super) held: Vec<CallCommand>,
    pub(super) proposed: usize,
    pub(super) events: Vec<Event>,
    pub(super) epoch: Epoch,
    /// Whether a call's address is served when a copy of its INVITE arrives, or `None` if its owner
    /// is not notified.
    pub(super) is_served: Option<bool>,
    actions: Vec<Action>,
    owner: NodeId,
    suspended: bool,
    sent: Vec<Sent>,
    /// Checks every message for topology leaks between legs.
    topology: Topology,
    index: u64,
    options: CallOptions,
}

pub(super) fn routing() -> Arc<Routing> {
    routing_over(Transport::Udp)
}

/// Returns routing that reaches the targets over `transport`.
pub(super) fn routing_over(transport: Transport) -> Arc<Routing> {
    let trunk = |name: &str, address: SocketAddr| Trunk {
        name: name.into(),
        tenant: "acme".into(),
        address: address.into(),
        transport,
        proxy: None,
        sources: vec![],
        policy: Default::default(),
    };
    let trunks =
        vec![trunk("pbx", caller()), trunk("carrier-a", target(0)), trunk("carrier-b", target(1))];
    Arc::new(Routing::new(trunks, routes()).unwrap())
}

pub(super) fn routes() -> Vec<Route> {
    let route = |prefix: &str, trunks: &[&str]| Route {
        prefix: prefix.to_owned(),
        trunks: trunks.iter().map(|name| (*name).into()).collect(),
        ..Route::default()
    };
    vec![route("+1", &["carrier-a"]), route("+49", &["carrier-a", "carrier-b"])]
}

/// Creates an engine that signs its call identifiers.
fn engine(options: CallOptions, routing: Arc<Routing>) -> CallEngine {
    let no_users = NoUsers { identifier_key: IdentifierKey::new([7; 16]) };
    let (registrar, key) = (RegistrarOptions::default(), NonceKey::new([7; 32]));
    CallEngine::new(options, routing, [7; 32]).with_registrar(registrar, key, Arc::new(no_users))
}

/// Applies one of the engine's builder methods in place.
pub(super) fn extend(engine: &mut CallEngine, change: impl FnOnce(CallEngine) -> CallEngine) {
    let placeholder = CallEngine::new(CallOptions::default(), routing(), [0; 32]);
    *engine = change(std::mem::replace(engine, placeholder));
}

/// Returns the depth of one of the engine's queues.
pub(super) fn waiting(engine: &CallEngine, queue: &str) -> usize {
    engine.waiting().into_iter().find(|(name, _)| *name == queue).unwrap().1
}

impl World {
    pub(super) fn new() -> Self {
        Self::with(|_| {})
    }

    pub(super) fn with(change: impl FnOnce(&mut CallOptions)) -> Self {
        // Disable lazy commits so that the record is always current. They are tested separately.
        let mut options = CallOptions {
            max_calls: NonZeroUsize::new(100).unwrap(),
            lazy_commit_interval: std::time::Duration::ZERO,
            ..CallOptions::default()
        };
        change(&mut options);
        options.validate().unwrap();
        let engine = engine(options.clone(), routing());
        let mut world = Self {
            now: START,
            engine,
            state: MapState::default(),
            decide: Decide::Commit,
            held: Vec::new(),
            proposed: 0,
            events: Vec::new(),
            epoch: Epoch(1),
            is_served: Some(true),
            actions: Vec::new(),
            owner: NodeId(1),
            suspended: false,
            sent: Vec::new(),
            topology: Topology::default(),
            index: 0,
            options,
        };
        for node in [NodeId(1), NodeId(2)] {
            world.command(Command::NodeUp(Box::new(NodeUp {
                node,
                incarnation: Incarnation(node.0),
                pop: "pop".into(),
                sip: vec![switch()],
                rpc: switch(),
                admin: switch(),
                version: "test".to_owned(),
                at: START,
                listeners: Vec::new(),
                gossip: switch(),
                role: holdline_model::NodeRole::Full,
            })));
        }
        world.command(Command::FormCluster(FormCluster {
            identifier_key: holdline_model::IdentifierKey::new([7; 16]),
            cluster: ClusterId(1),
            slots: 2,
            members: vec![NodeId(1), NodeId(2)],
            at: START,
        }));
        world.epoch = holdline_model::State::slot(&world.state, SLOT).unwrap().unwrap().epoch;
        let epoch = world.epoch;
        world.input(Input::Gained { slot: SLOT, epoch, calls: vec![] });
        world
    }

    /// Creates a world whose targets are reached over `transport`.
    pub(super) fn to_targets_over(transport: Transport) -> Self {
        let mut world = Self::new();
        world.engine.set_routing(routing_over(transport));
        world
    }

    fn command(&mut self, command: Command) -> Reply {
        self.index += 1;
        let position = LogPosition { index: self.index, position: 0 };
        apply(&mut self.state, position, &command, &mut self.actions).unwrap()
    }

    /// Notifies the engine of the applied actions, as the node does.
    fn notify(&mut self) {
        for action in std::mem::take(&mut self.actions) {
            if let (Action::InviteCopied { call, copy }, Some(is_served)) = (action, self.is_served)
            {
                self.input(Input::InviteCopied { call, copy, is_served });
            } else if action == Action::OutageRecorded {
                self.load_outages();
            }
        }
    }

    fn load_outages(&mut self) {
        let history = holdline_model::State::keyed::<ServiceHistory>(&self.state, &[]).unwrap();
        self.input(Input::Outages(history.unwrap_or_default().outages.into()));
    }

    /// Records that the cluster is in service, as the leader does every second.
    pub(super) fn in_service(&mut self) {
        self.command(Command::InService(self.now));
        self.notify();
    }

    /// Feeds an input to the engine and processes its outputs.
    pub(super) fn input(&mut self, input: Input) {
        if let Input::Suspended(suspended) = &input {
            self.suspended = *suspended;
        }
        self.engine.handle(self.now, input);
        self.pump();
    }

    fn pump(&mut self) {
        while let Some(output) = self.engine.poll() {
            match output {
                Output::Send { flow, bytes } => {
                    assert!(
                        [switch(), second_address()].contains(&flow.local),
                        "messages must be sent from the call's address"
                    );
                    // Any other address belongs to one of these parties after a move.
                    let known = [caller(), target(0), target(1)].contains(&flow.peer);
                    // Both targets may use the same tag.
                    let is_shared = |leak: &String| {
                        leak.starts_with("tag callee ") || leak.starts_with("tag other ")
                    };
                    let leak = self.topology.find_leak(&flow.peer.ip().to_string(), &bytes);
                    let leak = leak.filter(|leak| known && !is_shared(leak));
                    assert_eq!(leak, None, "{}", String::from_utf8_lossy(&bytes));
                    self.sent.push(Sent { flow, to: flow.peer, bytes });
                }
                Output::Event(event) => self.events.push(event),
                Output::Register { .. } | Output::CatchUp { .. } => {
                    panic!("this driver has no registrar")
                }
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

    /// Applies the withheld proposals and reports the results to the engine. Asserts that the
    /// engine's record matches the replicated one.
    pub(super) fn commit_held(&mut self) {
        for command in std::mem::take(&mut self.held) {
            let reply = self.command(Command::Call(command.clone()));
            let (call, step) = (command.call, command.step);
            // A duplicate proposal may be applied after the call has advanced.
            let committed = self.state.calls.get(&call).map(|record| record.step);
            let late = committed.is_some_and(|committed| step < committed);
            let rejected = matches!(reply, Reply::Rejected(_));
            let is_copy = matches!(
                reply,
                Reply::Rejected(Rejection::Merged { .. } | Rejection::MergePending { .. })
            );
            assert!(!rejected || late || is_copy, "{command:?} returned {reply:?}");
            self.input(Input::Decided { call, step, outcome: Ok(reply) });
            if let Some(record) = self.engine.record(call)
                && self.held.is_empty()
                && !self.suspended
            {
                assert_eq!(
                    Some(record),
                    self.state.calls.get(&call),
                    "the engine's record must match the replicated one"
                );
            }
        }
        self.notify();
    }

    /// Applies the withheld proposals without notifying the engine, as if the node crashed right
    /// after the commit.
    pub(super) fn commit_held_unnotified(&mut self) {
        for command in std::mem::take(&mut self.held) {
            self.command(Command::Call(command));
        }
    }

    /// Reports the outcome of the withheld proposals as unknown.
    pub(super) fn leave_held_undecided(&mut self) {
        for command in std::mem::take(&mut self.held) {
            let (call, step) = (command.call, command.step);
            self.input(Input::Decided { call, step, outcome: Err(Undecided) });
        }
    }

    /// Moves the slot to a new engine that has only the replicated state.
    pub(super) fn take_over(&mut self) {
        self.take_over_with(routing());
    }

    /// Like `take_over`, but the new owner uses `routing`.
    pub(super) fn take_over_with(&mut self, routing: Arc<Routing>) {
        let before = self.epoch;
        self.owner = NodeId(3 - self.owner.0);
        let moves = vec![SlotMove { slot: SLOT, expected: before, to: self.owner }];
        let reason = TransferReason::Failure;
        self.command(Command::TransferSlots(TransferSlots { moves, reason, at: self.now }));
        self.epoch = holdline_model::State::slot(&self.state, SLOT).unwrap().unwrap().epoch;
        assert_eq!(self.epoch, before.next(), "the slot has moved");
        self.suspended = false;
        self.engine = engine(self.options.clone(), routing);
        self.held.clear();
        self.sent.clear();
        self.decide = Decide::Commit;
        self.load_outages();
        let calls: Vec<CallRecord> = self.state.calls.values().cloned().collect();
        let epoch = self.epoch;
        self.input(Input::Gained { slot: SLOT, epoch, calls });
    }

    /// Delivers a message over UDP.
    pub(super) fn receive(&mut self, peer: SocketAddr, bytes: impl Into<Bytes>) {
        self.receive_over(Flow::udp(switch(), peer), bytes);
    }

    /// Delivers a message over `flow`.
    pub(super) fn receive_over(&mut self, flow: Flow, bytes: impl Into<Bytes>) {
        let bytes = bytes.into();
        let (whose, ours) = (flow.peer.ip().to_string(), flow.local.ip().to_string());
        self.topology.record_received(&whose, &ours, &bytes);
        let message = Message::parse(bytes).unwrap();
        self.input(Input::Sip { flow, message, slot: SLOT });
    }

    /// Delivers a message while the node is shedding load.
    pub(super) fn shed(&mut self, peer: SocketAddr, bytes: impl Into<Bytes>, after: Duration) {
        let message = Message::parse(bytes.into()).unwrap();
        let input = Input::Sip { flow: Flow::udp(switch(), peer), message, slot: SLOT };
        self.engine.shed(self.now, input, after);
        self.pump();
    }

    /// Returns whether the message would start a new call.
    pub(super) fn begins_call(&self, peer: SocketAddr, bytes: impl Into<Bytes>) -> bool {
        let message = Message::parse(bytes.into()).unwrap();
        let input = Input::Sip { flow: Flow::udp(switch(), peer), message, slot: SLOT };
        self.engine.new_call(self.now, &input).is_some()
    }

    /// Advances the clock by `ms`, firing each timer that falls due.
    pub(super) fn pass(&mut self, ms: u64) {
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

    /// Takes the messages sent since the last call.
    pub(super) fn sent(&mut self) -> Vec<Sent> {
        std::mem::take(&mut self.sent)
    }

    /// Like `sent`, but returns summaries.
    pub(super) fn summaries(&mut self) -> Vec<String> {
        self.sent().iter().map(Sent::summary).collect()
    }

    /// Takes the sent messages and returns the one with this summary. Panics unless there is
    /// exactly one.
    pub(super) fn expect_sent(&mut self, summary: &str) -> Sent {
        let sent = self.sent();
        let mut found = sent.iter().filter(|sent| sent.summary() == summary);
        match (found.next(), found.next()) {
            (Some(one), None) => one.clone(),
            _ => panic!("{summary}: {:?}", sent.iter().map(Sent::summary).collect::<Vec<_>>()),
        }
    }

    pub(super) fn call(&self) -> CallId {
        *self.state.calls.keys().next().unwrap()
    }

    pub(super) fn record(&self) -> &CallRecord {
        self.state.calls.values().next().unwrap()
    }

    pub(super) fn cdr(&self) -> &Cdr {
        assert_eq!(self.state.cdrs.len(), 1, "expected exactly one CDR");
        self.state.cdrs.first().unwrap()
    }

    /// Starts a call and returns the INVITE sent to target 0.
    pub(super) fn inviting(&mut self) -> Message {
        self.receive(caller(), invite("1"));
        self.expect_sent("INVITE > target0").message()
    }

    /// Like `inviting`, and target 0 responds with 180.
    pub(super) fn ringing(&mut self) -> Message {
        let invite = self.inviting();
        self.receive(target(0), response(&invite, 180, ""));
        assert_eq!(self.summaries(), ["180 INVITE > caller"]);
        invite
    }

    /// Sets up an answered call that awaits the caller's ACK. Returns the outgoing INVITE and the
    /// 200 sent to the caller.
    pub(super) fn answered(&mut self) -> (Message, Message) {
        let invite = self.ringing();
        self.receive(target(0), response(&invite, 200, SDP));
        let sent = self.sent();
        assert_eq!(sent[0].summary(), "200 INVITE > caller");
        assert_eq!(sent[1].summary(), "ACK > target0");
        (invite, sent[0].message())
    }

    /// Like `answered`, and the caller sends its ACK.
    pub(super) fn up(&mut self) -> (Message, Message) {
        let (invite, ok) = self.answered();
        self.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
        assert_eq!(self.summaries(), Vec::<String>::new());
        (invite, ok)
    }
}

/// Sets up a call and relays a re-INVITE from the caller. Returns the call's 200 and the relayed
/// re-INVITE.
pub(super) fn reinviting(world: &mut World) -> (Message, Message) {
    let (_, ok) = world.up();
    world.receive(caller(), request_from_caller("INVITE", 2, &ok, SDP));
    (ok, world.expect_sent("INVITE > target0").message())
}

/// Returns the caller's INVITE to +1555.
pub(super) fn invite(id: &str) -> String {
    invite_to(id, "+1555", SDP)
}

pub(super) fn invite_to(id: &str, number: &str, sdp: &str) -> String {
    let content = if sdp.is_empty() { "" } else { "Content-Type: application/sdp\r\n" };
    format!(
        "INVITE sip:{number}@192.0.2.1 SIP/2.0\r\n\
         Via: SIP/2.0/UDP 192.0.2.10:5060;branch=z9hG4bKcaller{id}\r\n\
         Record-Route: <sip:192.0.2.10;lr>\r\n\
         From: \"Alice\" <sip:alice@192.0.2.10>;tag=from{id}\r\n\
         To: <sip:{number}@192.0.2.1>\r\n\
         Call-ID: call{id}@192.0.2.10\r\n\
         CSeq: 1 INVITE\r\n\
         Contact: <sip:alice@192.0.2.10:5060>\r\n\
         Max-Forwards: 70\r\n\
         Supported: 100rel, timer, histinfo\r\n\
         X-Custom: kept, as \"it is\"\r\n\
         {content}Content-Length: {}\r\n\r\n{sdp}",
        sdp.len()
    )
}

/// Returns the CANCEL for `invite(id)`.
pub(super) fn cancel(id: &str) -> String {
    format!(
        "CANCEL sip:+1555@192.0.2.1 SIP/2.0\r\n\
         Via: SIP/2.0/UDP 192.0.2.10:5060;branch=z9hG4bKcaller{id}\r\n\
         From: \"Alice\" <sip:alice@192.0.2.10>;tag=from{id}\r\n\
         To: <sip:+1555@192.0.2.1>\r\n\
         Call-ID: call{id}@192.0.2.10\r\nCSeq: 1 CANCEL\r\nContent-Length: 0\r\n\r\n"
    )
}

/// Returns a peer's response to `request`, with To tag `callee`.
pub(super) fn response(request: &Message, status: u16, sdp: &str) -> Bytes {
    response_tagged(request, status, sdp, "callee")
}

pub(super) fn response_tagged(request: &Message, status: u16, sdp: &str, tag: &str) -> Bytes {
    let mut builder = Builder::response_to(request, status, "");
    let is_second = request.request_uri().is_some_and(|uri| uri.contains("198.51.100.2"));
    let peer = target(u8::from(is_second));
    if status > 100 {
        builder = builder
            .to_tag(tag)
            .header(HeaderName::Contact, format!("<sip:bob@{peer}>"))
            .header_named("X-Callee", "kept");
    }
    if !sdp.is_empty() {
        builder = builder.header(HeaderName::ContentType, "application/sdp");
    }
    builder.body(sdp.as_bytes())
}

/// Returns a request from the caller in the dialog that our response created.
pub(super) fn request_from_caller(method: &str, cseq: u32, answer: &Message, sdp: &str) -> String {
    let (from, to) = (answer.from().text(), answer.to().text());
    let call_id = answer.call_id();
    in_dialog(method, cseq, "192.0.2.10", (&from, &to, call_id), sdp)
}

/// Returns a request from the callee in the dialog that `invite` created.
pub(super) fn request_from_callee(method: &str, cseq: u32, invite: &Message) -> String {
    let from = format!("{};tag=callee", invite.to().text());
    let to = invite.from().text();
    in_dialog(method, cseq, "198.51.100.1", (&from, &to, invite.call_id()), "")
}

fn in_dialog(
    method: &str,
    cseq: u32,
    host: &str,
    (from, to, call_id): (&str, &str, &str),
    sdp: &str,
) -> String {
    let content = if sdp.is_empty() { "" } else { "Content-Type: application/sdp\r\n" };
    format!(
        "{method} sip:anyone@ignored.example SIP/2.0\r\n\
         Via: SIP/2.0/UDP {host}:5060;branch=z9hG4bK{method}{cseq}\r\n\
         From: {from}\r\nTo: {to}\r\nCall-ID: {call_id}\r\nCSeq: {cseq} {method}\r\n\
         Max-Forwards: 70\r\n{content}Content-Length: {}\r\n\r\n{sdp}",
        sdp.len()
    )
}

/// Returns the values of all header fields named `name`.
pub(super) fn values(message: &Message, name: &str) -> Vec<String> {
    message
        .headers()
        .filter(|header| header.raw_name.eq_ignore_ascii_case(name))
        .map(|header| String::from_utf8_lossy(header.value).into_owned())
        .collect()
}

//! An engine, the replicated tables and misbehaving peers.

use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdline_apply::{LogPosition, apply};
use holdline_call::{CallEngine, CallOptions, Input, Output, Undecided};
use holdline_model::{
    CallCommand, CallRecord, ClusterId, Command, Epoch, Flow, FormCluster, Incarnation, Millis,
    Name, NodeId, NodeUp, SlotId, SlotMove, State as _, TransferReason, TransferSlots, Transport,
};
use holdline_routing::{
    HeaderAction, Hosts, NumberEdit, NumberRule, Replacement, Route, Routing, Rules, Trunk,
    TrunkPolicy,
};
use holdline_sip::message::{Builder, Message, Method};

use super::rng::FuzzRng;
use super::{grammar, mutation};
use holdline_apply::testing::MapState;

/// The engine's concurrent call limit.
pub(crate) const MAX_CALLS: usize = 20;

const SLOT: SlotId = SlotId(0);
/// Maximum outputs for one input. This is far more than a correct engine produces.
const MAX_OUTPUTS: usize = 500;
/// Longer than any call can exist: 180 s of ringing, 60 s of talk time and 32 s as a tombstone.
const LONG_MS: u64 = 900_000;
const REMEMBERED: usize = 40;

pub(crate) struct World {
    engine: CallEngine,
    tables: MapState,
    index: u64,
    owner: NodeId,
    epoch: Epoch,
    now: Millis,
    rng: FuzzRng,
    /// Proposals to decide later.
    held: Vec<CallCommand>,
    /// Messages that the engine sent recently, with their destinations.
    sent: Vec<(SocketAddr, Bytes)>,
}

fn local() -> SocketAddr {
    "10.1.0.1:5060".parse().unwrap()
}

fn peer(index: usize) -> SocketAddr {
    ([10, 2, 0, u8::try_from(index + 1).unwrap()], 5060).into()
}

/// Returns one rule of each kind, so that rules run on fuzzed identities and headers.
fn rules() -> Rules {
    let edit = NumberEdit::Replace(Replacement::new(".(.*)", "+$1").unwrap());
    let (numbers, host) =
        (vec![NumberRule { prefix: String::new(), edit }], || Some("sbc.example".to_owned()));
    Rules {
        callee: numbers.clone(),
        caller: numbers,
        hosts: Hosts { from: host(), to: host(), asserted: host() },
        headers: vec![
            HeaderAction::Copy { from: "From".into(), to: "Subject".into() },
            HeaderAction::Remove("C*".into()),
        ],
        ..Rules::default()
    }
}

fn engine(seed: u64) -> CallEngine {
    let trunk = |index: usize| Trunk {
        name: Name::from(format!("trunk-{index}")),
        tenant: "acme".into(),
        address: peer(index).into(),
        transport: Transport::Udp,
        proxy: None,
        sources: vec![],
        policy: TrunkPolicy::default(),
    };
    let trunks: Vec<Trunk> = (0..3).map(trunk).collect();
    let names = vec!["trunk-1".into(), "trunk-2".into()];
    let rules = if seed.is_multiple_of(2) { rules() } else { Rules::default() };
    let route = Route { trunks: names, rules, ..Route::default() };
    let routing = Arc::new(Routing::new(trunks, vec![route]).unwrap());
    let options = CallOptions {
        max_calls: NonZeroUsize::new(MAX_CALLS).unwrap(),
        max_call_duration: Some(Duration::from_secs(60)),
        ..CallOptions::default()
    };
    let seed = std::array::from_fn(|at| seed.to_le_bytes()[at % 8]);
    CallEngine::new(options, routing, seed)
}

impl World {
    pub(crate) fn new(seed: u64) -> Self {
        let mut world = Self {
            engine: engine(seed),
            tables: MapState::default(),
            index: 0,
            owner: NodeId(1),
            epoch: Epoch(0),
            now: Millis(1_000_000),
            rng: FuzzRng::new(seed),
            held: Vec::new(),
            sent: Vec::new(),
        };
        for node in [NodeId(1), NodeId(2)] {
            world.run(&Command::NodeUp(Box::new(NodeUp {
                node,
                incarnation: Incarnation(node.0),
                pop: "pop".into(),
                sip: vec![local()],
                rpc: local(),
                admin: local(),
                version: "test".to_owned(),
                at: Millis(1),
                listeners: Vec::new(),
                gossip: local(),
                role: holdline_model::NodeRole::Full,
            })));
        }
        let members = vec![NodeId(1), NodeId(2)];
        let form = FormCluster {
            identifier_key: holdline_model::IdentifierKey::new([7; 16]),
            cluster: ClusterId(1),
            slots: 2,
            members,
            at: Millis(1),
        };
        world.run(&Command::FormCluster(form));
        world.gain();
        world
    }

    pub(crate) fn live_calls(&self) -> usize {
        self.engine.live_calls()
    }

    fn run(&mut self, command: &Command) -> holdline_model::Reply {
        self.index += 1;
        let position = LogPosition { index: self.index, position: 0 };
        apply(&mut self.tables, position, command, &mut Vec::new()).unwrap()
    }

    fn gain(&mut self) {
        self.epoch = self.tables.slot(SLOT).unwrap().unwrap().epoch;
        let calls: Vec<CallRecord> = self.tables.calls.values().cloned().collect();
        self.input(Input::Gained { slot: SLOT, epoch: self.epoch, calls });
    }

    /// Feeds an input to the engine and decides most of the resulting proposals immediately.
    fn input(&mut self, input: Input) {
        let is_malformed = matches!(input, Input::Malformed { .. });
        let mut inputs = vec![input];
        let mut outputs = 0;
        while let Some(input) = inputs.pop() {
            self.engine.handle(self.now, input);
            while let Some(output) = self.engine.poll() {
                outputs += 1;
                assert!(outputs < MAX_OUTPUTS, "too many outputs for one input: {output:?}");
                match output {
                    Output::Propose(command) if self.rng.once_in(8) => self.held.push(command),
                    Output::Propose(command) => inputs.push(self.decide(command)),
                    Output::Send { flow, bytes } => {
                        // The rejection of a malformed request echoes parts of it and may itself be
                        // malformed.
                        let read = Message::parse(bytes.clone());
                        assert!(is_malformed || read.is_ok(), "{read:?}: {}", bytes.escape_ascii());
                        self.remember(flow.peer, bytes);
                    }
                    // This engine has no registrar, so it rejects REGISTER.
                    Output::Register { .. } | Output::CatchUp { .. } | Output::Event(_) => {}
                }
            }
        }
        assert!(self.engine.live_calls() <= MAX_CALLS);
    }

    fn decide(&mut self, command: CallCommand) -> Input {
        let (call, step) = (command.call, command.step);
        let outcome = Ok(self.run(&Command::Call(command)));
        Input::Decided { call, step, outcome }
    }

    fn remember(&mut self, to: SocketAddr, bytes: Bytes) {
        if self.sent.len() == REMEMBERED {
            self.sent.remove(0);
        }
        self.sent.push((to, bytes));
    }

    /// Delivers a datagram.
    fn receive(&mut self, peer: SocketAddr, bytes: Vec<u8>) {
        let flow = Flow { transport: Transport::Udp, local: local(), peer };
        match Message::parse(Bytes::from(bytes)) {
            Ok(message) => self.input(Input::Sip { flow, message, slot: SLOT }),
            Err(error) => self.input(Input::Malformed { flow, error }),
        }
    }

    /// Sends a valid INVITE, which the engine admits if it has capacity.
    pub(crate) fn invite(&mut self, rng: &mut FuzzRng) {
        let id = rng.draw();
        let text = format!(
            "INVITE sip:+49{id}@10.1.0.1 SIP/2.0\r\nVia: SIP/2.0/UDP 10.2.0.1;branch=z9hG4bK{id};rport\r\n\
             From: <sip:a@10.2.0.1>;tag={id}\r\nTo: <sip:+49@10.1.0.1>\r\nCall-ID: {id}\r\n\
             CSeq: 1 INVITE\r\nContact: <sip:a@10.2.0.1>\r\nMax-Forwards: 70\r\n\r\n"
        );
        self.receive(peer(0), text.into_bytes());
    }

    /// Performs one random step.
    pub(crate) fn step(&mut self) {
        let mut rng = self.rng.clone();
        match rng.below(12) {
            0 | 1 => self.invite(&mut rng),
            2 => {
                let made = grammar::message(&mut rng).text;
                self.receive(peer(rng.below(4)), made.into_bytes());
            }
            3 | 4 => self.answer(&mut rng),
            5 | 6 => self.request(&mut rng),
            7 => self.echo(&mut rng),
            8 => self.decide_held(&mut rng),
            9 if rng.once_in(4) => self.take_over(),
            9 if rng.once_in(4) => {
                self.input(Input::Suspended(true));
                self.pass(rng.below(2_000));
                self.input(Input::Suspended(false));
            }
            _ => self.pass(rng.below(40_000)),
        }
        self.rng = FuzzRng::new(rng.draw());
    }

    /// Sends a possibly mutated response to one of the engine's requests.
    fn answer(&mut self, rng: &mut FuzzRng) {
        let Some((to, request)) = self.pick_sent(rng, Message::is_request) else { return };
        let status = [100, 180, 183, 200, 202, 302, 404, 486, 487, 491, 503, 603][rng.below(12)];
        let mut answer = Builder::response_to(&request, status, "").to_tag("far");
        if rng.once_in(2) {
            answer = answer.header_named("Contact", "<sip:b@10.2.0.2>");
        }
        if rng.once_in(4) {
            answer = answer.header_named("Require", "100rel").header_named("RSeq", "7");
        }
        let body: &[u8] = if rng.once_in(2) { b"v=0\r\n" } else { b"" };
        let answer = if body.is_empty() {
            answer.finish()
        } else {
            answer.header_named("Content-Type", "application/sdp").body(body)
        };
        self.send(rng, to, answer.to_vec());
    }

    /// Sends a possibly mutated request in a dialog taken from the engine's output.
    fn request(&mut self, rng: &mut FuzzRng) {
        let Some((from, message)) = self.pick_sent(rng, |_| true) else { return };
        let methods = grammar::METHODS;
        let method = Method::from_bytes(methods[rng.below(methods.len())].as_bytes()).unwrap();
        // Our side is the From of a request that the engine sent, and the To of a response.
        let (ours, theirs) = if message.is_request() {
            (message.from().text().into_owned(), message.to().text().into_owned())
        } else {
            (message.to().text().into_owned(), message.from().text().into_owned())
        };
        let theirs = if theirs.contains("tag=") { theirs } else { format!("{theirs};tag=far") };
        let branch = rng.text("abc", 1, 4);
        let request = Builder::request(&method, "sip:x@10.1.0.1")
            .header_named("Via", format!("SIP/2.0/UDP {from};branch=z9hG4bK{branch}"))
            .header_named("From", theirs)
            .header_named("To", ours)
            .header_named("Call-ID", message.call_id())
            .header_named("CSeq", format!("{} {method}", rng.below(6)))
            .header_named("Max-Forwards", rng.below(80).to_string())
            .header_named("Contact", "<sip:x@10.2.0.1>")
            .finish();
        self.send(rng, from, request.to_vec());
    }

    /// Sends one of the engine's messages back to it.
    fn echo(&mut self, rng: &mut FuzzRng) {
        let Some((to, message)) = self.pick_sent(rng, |_| true) else { return };
        self.send(rng, to, message.bytes().to_vec());
    }

    /// Delivers a message, mutating one in four.
    fn send(&mut self, rng: &mut FuzzRng, from: SocketAddr, mut bytes: Vec<u8>) {
        if rng.once_in(4) {
            mutation::mutate(rng, &mut bytes, &[]);
        }
        self.receive(from, bytes);
    }

    fn pick_sent(
        &self,
        rng: &mut FuzzRng,
        of: impl Fn(&Message) -> bool,
    ) -> Option<(SocketAddr, Message)> {
        let sent = self
            .sent
            .iter()
            .filter_map(|(to, bytes)| Some((*to, Message::parse(bytes.clone()).ok().filter(&of)?)));
        let sent: Vec<_> = sent.collect();
        sent.get(rng.below(sent.len())).cloned()
    }

    fn decide_held(&mut self, rng: &mut FuzzRng) {
        for command in std::mem::take(&mut self.held) {
            let (call, step) = (command.call, command.step);
            let decided = match rng.below(3) {
                // The proposal is lost and its outcome is unknown.
                0 => Input::Decided { call, step, outcome: Err(Undecided) },
                // The proposal commits but its outcome is unknown.
                1 => {
                    let _committed = self.decide(command);
                    Input::Decided { call, step, outcome: Err(Undecided) }
                }
                _ => self.decide(command),
            };
            self.input(decided);
        }
    }

    fn take_over(&mut self) {
        let to = NodeId(3 - self.owner.0);
        self.owner = to;
        let moves = vec![SlotMove { slot: SLOT, expected: self.epoch, to }];
        let reason = TransferReason::Failure;
        self.run(&Command::TransferSlots(TransferSlots { moves, reason, at: self.now }));
        self.engine = engine(self.rng.draw());
        self.held.clear();
        self.gain();
    }

    /// Advances the clock by `ms`, firing each timer that falls due.
    fn pass(&mut self, ms: usize) {
        let end = self.now.plus_ms(u64::try_from(ms).unwrap());
        let mut spins = 0;
        while let Some(due) = self.engine.next_timer().filter(|due| *due <= end) {
            spins = if due <= self.now { spins + 1 } else { 0 };
            assert!(spins < 100, "timer busy loop");
            self.now = due.max(self.now);
            self.input(Input::Tick);
        }
        self.now = end;
        self.input(Input::Tick);
    }

    /// Decides all proposals, lets all calls end and asserts that no state remains.
    pub(crate) fn drain(&mut self) {
        let mut rng = FuzzRng::new(0);
        for _ in 0..20 {
            while !self.held.is_empty() {
                self.decide_held(&mut rng);
            }
            self.pass(usize::try_from(LONG_MS / 20).unwrap());
        }
        assert_eq!(self.engine.live_calls(), 0, "a call never ended");
        assert_eq!(self.engine.tombstones(), 0, "a tombstone never expired");
        assert_eq!(self.engine.next_timer(), None);
    }
}

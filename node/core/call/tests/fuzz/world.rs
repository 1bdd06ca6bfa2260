//! An engine, the replicated tables and misbehaving peers.

use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdline_call::{CallEngine, CallOptions, Input, Undecided};
use holdline_fuzz::{FuzzRng, mutate};
use holdline_kit::driver::{self, Decide, SLOT, switch, trunk};
use holdline_model::{CallCommand, Flow};
use holdline_routing::{
    HeaderAction, Hosts, NumberEdit, NumberRule, Replacement, Route, Routing, Rules,
};
use holdline_sip::message::{Builder, Message, Method};

use super::grammar;

/// The engine's concurrent call limit.
pub(crate) const MAX_CALLS: usize = 20;

/// Maximum outputs for one input. This is far more than a correct engine produces.
const MAX_OUTPUTS: usize = 500;
/// Longer than any call can exist: 180 s of ringing, 60 s of talk time and 32 s as a tombstone.
const LONG_MS: u64 = 900_000;
const REMEMBERED: usize = 40;

pub(crate) struct World {
    driver: driver::World,
    rng: FuzzRng,
    /// Proposals to decide later.
    held: Vec<CallCommand>,
    /// Messages that the engine sent recently, with their destinations.
    sent: Vec<(SocketAddr, Bytes)>,
}

fn peer(index: usize) -> SocketAddr {
    ([10, 2, 0, u8::try_from(index + 1).unwrap()], 5060).into()
}

/// Returns one rule of each kind, so that rules run on fuzzed identities and headers.
fn rules() -> Rules {
    let edit = NumberEdit::Replace(Replacement::new(".(.*)", "+$1").unwrap());
    let numbers = vec![NumberRule { prefix: String::new(), edit }];
    let host = || Some("sbc.example".to_owned());
    Rules {
        callee: numbers.clone(),
        caller: numbers,
        hosts: Hosts { from: host(), to: host(), asserted: host() },
        user_phone: true,
        headers: vec![
            HeaderAction::Copy { from: "From".into(), to: "Subject".into() },
            HeaderAction::Remove("C*".into()),
        ],
        ..Rules::default()
    }
}

fn engine(seed: u64) -> CallEngine {
    let trunks = (0..3).map(|index| trunk(&format!("trunk-{index}"), peer(index))).collect();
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
        let driver =
            driver::World::of(move |_, epoch| engine(FuzzRng::new(seed ^ (epoch.0 << 48)).draw()));
        Self { driver, rng: FuzzRng::new(seed), held: Vec::new(), sent: Vec::new() }
    }

    pub(crate) fn live_calls(&self) -> usize {
        self.driver.engine.live_calls()
    }

    /// Feeds an input to the engine and decides most of the resulting proposals immediately.
    fn input(&mut self, input: Input) {
        let is_malformed = matches!(input, Input::Malformed { .. });
        let mut inputs = vec![input];
        let mut outputs = 0;
        self.driver.decide = Decide::Withhold;
        while let Some(input) = inputs.pop() {
            self.driver.input(input);
            let sent = self.driver.sent();
            let proposals = std::mem::take(&mut self.driver.held);
            outputs += sent.len() + proposals.len() + self.driver.events.drain(..).count();
            assert!(outputs < MAX_OUTPUTS, "too many outputs for one input");
            for driver::Sent { to, bytes, .. } in sent {
                // The rejection of a malformed request echoes parts of it and may itself be malformed.
                let read = Message::parse(bytes.clone());
                assert!(is_malformed || read.is_ok(), "{read:?}: {}", bytes.escape_ascii());
                self.remember(to, bytes);
            }
            for command in proposals {
                if self.rng.once_in(8) {
                    self.held.push(command);
                } else {
                    inputs.push(self.decide(command));
                }
            }
        }
        assert!(self.live_calls() <= MAX_CALLS);
    }

    fn decide(&mut self, command: CallCommand) -> Input {
        let call = command.call;
        let step = command.step;
        Input::Decided { call, step, outcome: Ok(self.driver.state.apply(&command.into())) }
    }

    fn remember(&mut self, to: SocketAddr, bytes: Bytes) {
        if self.sent.len() == REMEMBERED {
            self.sent.remove(0);
        }
        self.sent.push((to, bytes));
    }

    /// Delivers a datagram.
    fn receive(&mut self, peer: SocketAddr, bytes: Vec<u8>) {
        let flow = Flow::udp(switch(), peer);
        match Message::parse(Bytes::from(bytes)) {
            Ok(message) => self.input(Input::Sip { flow, message, slot: SLOT }),
            Err(error) => self.input(Input::Malformed { flow, error }),
        }
    }

    /// Sends a valid INVITE, which the engine admits if it has capacity.
    pub(crate) fn invite(&mut self, rng: &mut FuzzRng) {
        let id = rng.draw();
        let text = format!(
            "INVITE sip:+49{id}@192.0.2.1 SIP/2.0\r\nVia: SIP/2.0/UDP 10.2.0.1;branch=z9hG4bK{id};rport\r\n\
             From: <sip:a@10.2.0.1>;tag={id}\r\nTo: <sip:+49@192.0.2.1>\r\nCall-ID: {id}\r\n\
             CSeq: 1 INVITE\r\nContact: <sip:a@10.2.0.1>\r\nMax-Forwards: 70\r\n\r\n"
        );
        self.receive(peer(0), text.into_bytes());
    }

    /// Sets up a call, so that later steps find established and idle calls.
    fn establish(&mut self, rng: &mut FuzzRng) {
        self.invite(rng);
        let Some((to, invite)) = self.last_of_invite(None) else { return };
        let answer = Builder::response_to(&invite, 200, "").to_tag("far");
        self.receive(to, answer.header_named("Contact", "<sip:b@10.2.0.2>").finish().to_vec());
        let Some((to, ok)) = self.last_of_invite(Some(200)) else { return };
        self.receive(to, driver::request_from_caller("ACK", 1, &ok, "").into_bytes());
    }

    /// Returns the last message that the engine sent if it is an INVITE, or this response to one.
    fn last_of_invite(&self, status: Option<u16>) -> Option<(SocketAddr, Message)> {
        let (to, bytes) = self.sent.last()?;
        let message = Message::parse(bytes.clone()).ok()?;
        let is_it = message.method().as_str() == "INVITE" && message.status() == status;
        is_it.then_some((*to, message))
    }

    pub(crate) fn idle_calls(&self) -> usize {
        self.driver.engine.idle_calls()
    }

    /// Performs one random step.
    pub(crate) fn step(&mut self) {
        let mut rng = self.rng.clone();
        match rng.below(13) {
            0 | 1 => self.invite(&mut rng),
            12 => self.establish(&mut rng),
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
        let request = Builder::request(&method, "sip:x@192.0.2.1")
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
            mutate(rng, &mut bytes, &[]);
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
            let call = command.call;
            let step = command.step;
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
        self.held.clear();
        self.driver.take_over();
        self.input(Input::Tick);
    }

    /// Advances the clock by `ms`, firing each timer that falls due.
    fn pass(&mut self, ms: usize) {
        let end = self.driver.now.plus_ms(u64::try_from(ms).unwrap());
        let mut spins = 0;
        while let Some(due) = self.driver.engine.next_timer().filter(|due| *due <= end) {
            spins = if due <= self.driver.now { spins + 1 } else { 0 };
            assert!(spins < 100, "timer busy loop");
            self.driver.now = due.max(self.driver.now);
            self.input(Input::Tick);
        }
        self.driver.now = end;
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
        assert_eq!(self.driver.engine.live_calls(), 0, "a call never ended");
        assert_eq!(self.driver.engine.tombstones(), 0, "a tombstone never expired");
        assert_eq!(self.driver.engine.next_timer(), None);
    }
}

//! The driver with a registrar, and a device that registers with it.

use std::net::SocketAddr;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdline_call::{CallEngine, CallOptions, Input, Output, RegistrarOptions, Undecided};
use holdline_kit::consensus::IDENTIFIER_KEY;
use holdline_model::{Aor, Command, Flow, Register, RegisterBounds};
use holdline_routing::{Route, Routing};
use holdline_sip::digest::{Challenge, ClientCredentials, NonceKey, ha1};
use holdline_sip::message::{HeaderName, Message};

use super::driver::{self, NONCE_KEY, SLOT};

pub(super) const DOMAIN: &str = "example.com";
pub(super) const PASSWORD: &str = "correct horse battery";
pub(super) const PHONE: &str = "203.0.113.5:5062";
pub(super) const OURS: &str = "192.0.2.1:5060";
pub(super) const CARRIER: &str = "198.51.100.1:5060";

/// How the driver handles REGISTER proposals.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Decide {
    Commit,
    /// Commits them, but reports the outcome as unknown.
    CommitUnnotified,
    /// Discards them and reports the outcome as unknown.
    Lose,
    /// Holds proposals until [`World::decide_held`] and read barriers until [`World::catch_up`].
    Hold,
}

pub(super) struct World {
    driver: driver::World,
    pub(super) sent: Vec<(Flow, Message)>,
    pub(super) held: Vec<(u64, Box<Register>)>,
    /// The tickets of pending read barriers.
    pub(super) behind: Vec<u64>,
    pub(super) decide: Decide,
    pub(super) commits: usize,
}

impl Deref for World {
    type Target = driver::World;

    fn deref(&self) -> &driver::World {
        &self.driver
    }
}

impl DerefMut for World {
    fn deref_mut(&mut self) -> &mut driver::World {
        &mut self.driver
    }
}

pub(super) fn aor(user: &str) -> Aor {
    Aor::new(user, DOMAIN).unwrap()
}

pub(super) fn addr(text: &str) -> SocketAddr {
    text.parse().unwrap()
}

pub(super) fn routing() -> Arc<Routing> {
    let route = Route { trunks: vec!["carrier".into()], ..Route::default() };
    Arc::new(Routing::new(vec![driver::trunk("carrier", addr(CARRIER))], vec![route]).unwrap())
}

/// Returns a request from the carrier to a user.
pub(super) fn from_carrier(method: &str, to: &str, id: &str) -> String {
    format!(
        "{method} sip:{to}@example.com SIP/2.0\r\nVia: SIP/2.0/UDP {CARRIER};branch=z9hG4bK{id}\r\n\
         From: <sip:1@c>;tag=1\r\nTo: <sip:{to}@example.com>\r\nCall-ID: {id}\r\nCSeq: 1 {method}\r\n\
         Contact: <sip:1@198.51.100.1>\r\nContent-Length: 0\r\n\r\n"
    )
}

impl World {
    pub(super) fn new() -> Self {
        Self::with(|_| {})
    }

    pub(super) fn with(change: impl Fn(&mut RegistrarOptions)) -> Self {
        Self::of(change, |_| {})
    }

    /// Like `with`, and calls `prepare` on each owner's engine.
    pub(super) fn of(change: impl Fn(&mut RegistrarOptions), prepare: fn(&mut CallEngine)) -> Self {
        let mut options = RegistrarOptions {
            domains: vec![DOMAIN.to_owned()],
            nonce_life: Duration::from_secs(100),
            bounds: RegisterBounds { per_aor: 2, replace_oldest: true, total: 100 },
            ..RegistrarOptions::default()
        };
        change(&mut options);
        let mut driver = driver::World::of(move |state, epoch| {
            let seed = [epoch.0.to_le_bytes()[0]; 32];
            let key = NonceKey::new(NONCE_KEY);
            let directory = state.directory(IDENTIFIER_KEY);
            let mut engine = CallEngine::new(CallOptions::default(), routing(), seed);
            prepare(&mut engine);
            engine.with_registrar(options.clone(), key, directory)
        });
        for user in ["alice", "bob"] {
            driver.state.put_user(aor(user), "acme", PASSWORD);
        }
        let (sent, held, behind) = Default::default();
        Self { driver, sent, held, behind, decide: Decide::Commit, commits: 0 }
    }

    pub(super) fn input(&mut self, input: Input) {
        self.driver.input(input);
        self.collect();
    }

    /// Takes the engine's outputs from the driver, and completes its requests unless they are held.
    pub(super) fn collect(&mut self) {
        self.sent.extend(self.driver.sent().iter().map(|sent| (sent.flow, sent.message())));
        for request in std::mem::take(&mut self.driver.requests) {
            match request {
                Output::Register { ticket, command } => self.held.push((ticket, command)),
                Output::CatchUp { ticket } => self.behind.push(ticket),
                other => panic!("not a request: {other:?}"),
            }
        }
        if self.decide != Decide::Hold {
            self.decide_held();
            self.catch_up(true);
        }
    }

    /// Completes all pending read barriers. They fail unless `is_current` is true.
    pub(super) fn catch_up(&mut self, is_current: bool) {
        for ticket in std::mem::take(&mut self.behind) {
            self.input(Input::CaughtUp { ticket, is_current });
        }
    }

    pub(super) fn decide_held(&mut self) {
        for (ticket, command) in std::mem::take(&mut self.held) {
            let commits = self.decide != Decide::Lose;
            self.commits += usize::from(commits);
            let reply = commits.then(|| self.state.apply(&Command::Register(command)));
            let outcome = reply.filter(|_| self.decide != Decide::CommitUnnotified);
            self.input(Input::Registered { ticket, outcome: outcome.ok_or(Undecided) });
        }
    }

    /// Delivers a message and leaves the resulting ones in `sent`.
    pub(super) fn deliver(&mut self, peer: &str, bytes: impl Into<Bytes>) {
        self.sent.clear();
        let message = Message::parse(bytes.into()).unwrap();
        self.input(Input::Sip { flow: Flow::udp(addr(OURS), addr(peer)), message, slot: SLOT });
    }

    pub(super) fn receive(&mut self, text: &str) -> Vec<Message> {
        self.receive_from(PHONE, text)
    }

    pub(super) fn receive_from(&mut self, peer: &str, text: &str) -> Vec<Message> {
        self.deliver(peer, text.to_owned());
        std::mem::take(&mut self.sent).into_iter().map(|(_, message)| message).collect()
    }

    /// Delivers a request and returns its only response.
    pub(super) fn answer(&mut self, text: &str) -> Message {
        let mut responses = self.receive(text);
        assert_eq!(responses.len(), 1, "{responses:?}");
        responses.remove(0)
    }

    pub(super) fn contacts(&self) -> Vec<String> {
        let bindings =
            self.state.locations.get(&aor("alice")).map(|location| location.bindings.clone());
        bindings.unwrap_or_default().into_iter().map(|binding| binding.contact).collect()
    }
}

/// A device that registers and places calls.
#[derive(Clone, Debug)]
pub(super) struct Device {
    pub(super) user: &'static str,
    pub(super) password: &'static str,
    pub(super) call_id: &'static str,
    pub(super) cseq: u32,
    pub(super) branch: u32,
    pub(super) challenge: Option<Challenge>,
    pub(super) nc: u32,
    /// Additional header fields for its requests.
    pub(super) fields: String,
}

impl Device {
    pub(super) fn new() -> Self {
        Self {
            user: "alice",
            password: PASSWORD,
            call_id: "reg-1",
            cseq: 0,
            branch: 0,
            challenge: None,
            nc: 0,
            fields: "Contact: <sip:alice@203.0.113.5:5062>\r\nExpires: 600\r\n".to_owned(),
        }
    }

    pub(super) fn with(fields: &str) -> Self {
        Self { fields: fields.to_owned(), ..Self::new() }
    }

    pub(super) fn register(&mut self) -> String {
        self.request("REGISTER", "sip:example.com", "Authorization")
    }

    pub(super) fn invite(&mut self, uri: &str) -> String {
        self.request("INVITE", uri, "Proxy-Authorization")
    }

    pub(super) fn request(&mut self, method: &str, uri: &str, field: &str) -> String {
        self.cseq += 1;
        self.branch += 1;
        let Self { user, call_id, cseq, branch, fields, .. } = &self;
        let to = if method == "REGISTER" { "sip:alice@example.com" } else { uri };
        let mut text = format!(
            "{method} {uri} SIP/2.0\r\nVia: SIP/2.0/UDP 203.0.113.5:5062;branch=z9hG4bK{call_id}{branch};rport\r\n\
             Max-Forwards: 70\r\nFrom: <sip:{user}@example.com>;tag=f1\r\nTo: <{to}>\r\n\
             Call-ID: {call_id}\r\nCSeq: {cseq} {method}\r\n{fields}"
        );
        if let Some(challenge) = &self.challenge {
            self.nc += 1;
            let ha1 = ha1(self.user, &challenge.realm, self.password);
            let answer = ClientCredentials {
                username: self.user,
                ha1: &ha1,
                method,
                uri,
                nc: self.nc,
                cnonce: "c",
            };
            text.push_str(&format!("{field}: {}\r\n", answer.to(challenge)));
        }
        text.push_str("Content-Length: 0\r\n\r\n");
        text
    }

    /// Stores the challenge in a 401 or 407 for use in later requests.
    pub(super) fn challenged(&mut self, answer: &Message) -> &Challenge {
        let values = answer
            .header_values(HeaderName::WwwAuthenticate)
            .chain(answer.header_values(HeaderName::ProxyAuthenticate));
        self.challenge = Challenge::best(values);
        self.nc = 0;
        self.challenge.as_ref().unwrap()
    }

    /// Gets a challenge for a first REGISTER, and returns the next one, which has credentials.
    pub(super) fn authenticated(&mut self, world: &mut World) -> String {
        let answer = world.answer(&self.register());
        assert_eq!(answer.status(), Some(401));
        self.challenged(&answer);
        self.register()
    }

    /// Registers as a real device does: first without credentials, then with them.
    pub(super) fn sign_in(&mut self, world: &mut World) -> Message {
        let text = self.authenticated(world);
        world.answer(&text)
    }
}

//! The driver for requests outside a call, with peers that respond and retransmit, and an owner that
//! can die between any two steps.

use std::net::SocketAddr;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use holdline_call::{CallEngine, CallOptions, Input, Output, RegistrarOptions, Undecided};
use holdline_kit::consensus::IDENTIFIER_KEY;
use holdline_model::{
    Aor, CallIdentifier, Command, StandaloneRecord, State as _, SubscriptionBounds,
};
use holdline_routing::{Barring, Route, Routing, Trunk, TrunkCredentials, TrunkSecret, Trust};
use holdline_sip::digest::{Challenge, ClientCredentials, NonceKey, ha1};
use holdline_sip::message::{Builder, HeaderName, Message, Method};

use super::driver::{self, NONCE_KEY, Sent, switch};
use super::registrar_world::{DOMAIN, PASSWORD, addr, aor};

pub(super) const ALICE: &str = "203.0.113.5:5062";
pub(super) const BOB: &str = "203.0.113.6:5060";
pub(super) const BOB_MOBILE: &str = "203.0.113.7:5060";
/// A user of another tenant.
pub(super) const EVE: &str = "203.0.113.8:5060";
pub(super) const CARRIER: &str = "198.51.100.1:5060";
pub(super) const BACKUP: &str = "198.51.100.2:5060";
pub(super) const VOICEMAIL: &str = "198.51.100.3:5060";
/// A trunk of another tenant.
pub(super) const FOREIGN: &str = "198.51.100.4:5060";

/// The number of subscriptions that a user may hold. A tenant may hold one more.
pub(super) const PER_USER: u32 = 3;

pub(super) fn routing(has_voicemail: bool) -> Arc<Routing> {
    routing_with(has_voicemail, false)
}

/// With `is_shared`, the foreign trunk is a trusted server for all tenants.
pub(super) fn routing_with(has_voicemail: bool, is_shared: bool) -> Arc<Routing> {
    let peers =
        [("carrier", CARRIER), ("backup", BACKUP), ("voicemail", VOICEMAIL), ("foreign", FOREIGN)];
    let mut trunks: Vec<Trunk> = peers.map(|(name, at)| driver::trunk(name, addr(at))).into();
    trunks[0].policy.accepts_messages = true;
    let secret = TrunkSecret::Password(PASSWORD.to_owned());
    trunks[2].policy.credentials = Some(TrunkCredentials::new("us", secret));
    trunks[2].policy.is_voicemail = has_voicemail;
    trunks[2].policy.trust = Trust::Internal;
    trunks[3].tenant = "other".into();
    if is_shared {
        trunks[3].role = holdline_routing::TrunkRole::Carrier;
        trunks[3].tenant = "default".into();
        trunks[3].policy.trust = Trust::Internal;
    }
    let route = Route {
        prefix: "+".to_owned(),
        trunks: vec!["carrier".into(), "backup".into()],
        ..Route::default()
    };
    let premium = Barring {
        name: "premium".into(),
        callees: super::rules::numbers("+49900*"),
        status: 603,
        ..Barring::default()
    };
    Arc::new(Routing::new(trunks, vec![route]).unwrap().with_barrings(vec![premium]))
}

pub(super) struct World {
    driver: driver::World,
    /// Every message that has reached a peer.
    pub(super) received: Vec<Sent>,
    /// The status with which a peer responds to a request other than INVITE, or `None` for silence.
    pub(super) status: fn(&str, &Message) -> Option<u16>,
    /// The number of steps so far. A step is a commit, its report, or the delivery of a message.
    pub(super) steps: usize,
    /// The steps before which the owner dies.
    pub(super) deaths: Vec<usize>,
    /// Whether some proposals are lost, and the outcome of some others is unknown.
    pub(super) is_unreliable: bool,
    /// The last request that was given to [`World::transact`].
    pub(super) last_request: String,
    branches: u32,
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

/// One end of a dialog, or the sender of a single request.
#[derive(Clone, Debug)]
pub(super) struct Agent {
    pub(super) at: &'static str,
    pub(super) user: &'static str,
    uri: String,
    from: String,
    to: String,
    call_id: String,
    pub(super) cseq: u32,
}

impl Agent {
    fn credentials(&self, method: &str, challenge: &Challenge) -> String {
        let username = self.user;
        let ha1 = &ha1(self.user, DOMAIN, PASSWORD);
        let answer =
            ClientCredentials { username, ha1, method, uri: &self.uri, nc: 1, cnonce: "c" };
        format!("Proxy-Authorization: {}\r\n", answer.to(challenge))
    }

    /// Returns the notifier's end of the dialog that a SUBSCRIBE creates.
    pub(super) fn notifier(at: &'static str, subscribe: &Message) -> Self {
        let from = format!("{};tag={}", subscribe.to().text(), tag(at));
        let to = subscribe.from().text().into_owned();
        let uri = subscribe.contact_uri().unwrap().to_owned();
        let call_id = subscribe.call_id().to_owned();
        Self { at, user: "peer", uri, from, to, call_id, cseq: 100 }
    }
}

fn tag(at: &str) -> String {
    format!("t{}", at.replace(':', "-"))
}

impl World {
    pub(super) fn new() -> Self {
        let subscriptions = SubscriptionBounds { per_user: PER_USER, per_tenant: PER_USER + 1 };
        let options = RegistrarOptions {
            domains: vec![DOMAIN.to_owned()],
            subscriptions,
            ..RegistrarOptions::default()
        };
        let mut driver = driver::World::of(move |state, epoch| {
            let engine = CallEngine::new(
                CallOptions::default(),
                routing(true),
                [epoch.0.to_le_bytes()[0]; 32],
            );
            engine.with_registrar(
                options.clone(),
                NonceKey::new(NONCE_KEY),
                state.directory(IDENTIFIER_KEY),
            )
        });
        for (user, tenant) in
            [("alice", "acme"), ("bob", "acme"), ("carol", "acme"), ("eve", "other")]
        {
            driver.state.put_user(aor(user), tenant, PASSWORD);
        }
        driver.state.bind(aor("alice"), switch(), &[(addr(ALICE), 1_000)]);
        driver.state.bind(aor("bob"), switch(), &[(addr(BOB), 1_000), (addr(BOB_MOBILE), 1_000)]);
        driver.state.bind(aor("eve"), switch(), &[(addr(EVE), 1_000)]);
        Self {
            driver,
            received: Vec::new(),
            status: |_, _| Some(200),
            steps: 0,
            deaths: Vec::new(),
            is_unreliable: false,
            last_request: String::new(),
            branches: 0,
        }
    }

    /// Returns a peer that sends as `user` to `to`: a user's name or a number.
    pub(super) fn agent(&mut self, at: &'static str, user: &'static str, to: &str) -> Agent {
        self.branches += 1;
        let domain = if at.starts_with("203.") { DOMAIN } else { "peer.example" };
        let uri = format!("sip:{to}@{DOMAIN}");
        let from = format!("<sip:{user}@{domain}>;tag={}", tag(at));
        Agent {
            at,
            user,
            to: format!("<{uri}>"),
            uri,
            from,
            call_id: format!("call-{}", self.branches),
            cseq: 0,
        }
    }

    /// Returns an agent's next request.
    pub(super) fn compose(
        &mut self,
        agent: &mut Agent,
        method: &str,
        fields: &str,
        body: &str,
    ) -> String {
        agent.cseq += 1;
        self.branches += 1;
        let Agent { at, user, uri, from, to, call_id, cseq } = agent;
        format!(
            "{method} {uri} SIP/2.0\r\nVia: SIP/2.0/UDP {at};branch=z9hG4bK{};rport\r\nMax-Forwards: 70\r\n\
             From: {from}\r\nTo: {to}\r\nCall-ID: {call_id}\r\nCSeq: {cseq} {method}\r\n\
             Contact: <sip:{user}@{at}>\r\n{fields}Content-Length: {}\r\n\r\n{body}",
            self.branches,
            body.len()
        )
    }

    /// Sends a request as a real peer does, with retransmissions and credentials. Returns its final
    /// response.
    pub(super) fn request(
        &mut self,
        agent: &mut Agent,
        method: &str,
        fields: &str,
        body: &str,
    ) -> Message {
        let mut credentials = String::new();
        for _ in 0..5 {
            let text = self.compose(agent, method, &format!("{fields}{credentials}"), body);
            let response = self.transact(agent.at, &text);
            let Some(challenge) =
                Challenge::best(response.header_values(HeaderName::ProxyAuthenticate))
            else {
                if method == "SUBSCRIBE" && response.status() < Some(300) {
                    agent.to = response.to().text().into_owned();
                }
                return response;
            };
            credentials = agent.credentials(method, &challenge);
        }
        panic!("the challenges do not end");
    }

    /// Retransmits a request until it has a final response.
    pub(super) fn transact(&mut self, at: &str, text: &str) -> Message {
        let request = Message::parse(text.to_owned().into()).unwrap();
        let known = self.received.len();
        text.clone_into(&mut self.last_request);
        for _ in 0..64 {
            self.deliver(at, text);
            let mut responses = self.received[known..].iter().map(Sent::message);
            let is_final = |response: &Message| {
                response.status() >= Some(200)
                    && response.top_via().branch == request.top_via().branch
            };
            if let Some(response) = responses.find(is_final) {
                return response;
            }
            self.wait(500);
        }
        panic!("no response to {text}");
    }

    pub(super) fn deliver(&mut self, at: &str, text: &str) {
        self.driver.receive(addr(at), text.to_owned());
        self.settle();
    }

    /// Lets time pass.
    pub(super) fn wait(&mut self, ms: u64) {
        let end = self.now.plus_ms(ms);
        for _ in 0..10_000 {
            let Some(at) = self.engine.next_timer().filter(|at| *at <= end) else {
                self.now = end;
                return;
            };
            self.now = self.now.max(at);
            self.driver.input(Input::Tick);
            self.settle();
        }
        panic!("timer busy loop at {}", self.now);
    }

    /// Counts a step, and returns whether the owner has died before it.
    fn dies(&mut self) -> bool {
        self.steps += 1;
        let dies = self.deaths.contains(&self.steps);
        if dies {
            self.fail_over();
        }
        dies
    }

    pub(super) fn fail_over(&mut self) {
        self.driver.requests.clear();
        self.driver.take_over();
    }

    /// Delivers the engine's messages and commits its proposals until it is idle.
    pub(super) fn settle(&mut self) {
        loop {
            let sent = self.driver.sent();
            let requests = std::mem::take(&mut self.driver.requests);
            if sent.is_empty() && requests.is_empty() {
                return;
            }
            sent.iter().for_each(|sent| self.assert_committed(&sent.message()));
            let is_alive = sent.into_iter().all(|sent| !self.dies() && self.reach(sent));
            let _is_alive = is_alive && requests.into_iter().all(|request| self.complete(request));
        }
    }

    /// Returns `false` if the owner died meanwhile.
    fn complete(&mut self, request: Output) -> bool {
        let input = match request {
            Output::Standalone { step, command } => {
                if self.dies() {
                    return false;
                }
                let call = command.id;
                let fate = if self.is_unreliable { self.steps % 5 } else { 4 };
                let reply = (fate > 0).then(|| self.state.apply(&Command::Standalone(command)));
                Input::Decided { call, step, outcome: reply.filter(|_| fate > 1).ok_or(Undecided) }
            }
            Output::CatchUp { ticket } => Input::CaughtUp { ticket, is_current: true },
            other => panic!("unexpected: {other:?}"),
        };
        if self.dies() {
            return false;
        }
        self.driver.input(input);
        self.driver.notify();
        true
    }

    /// Checks "commit before you speak" against the replicated records.
    fn assert_committed(&self, message: &Message) {
        let is_ours =
            matches!(message.method(), Method::Message | Method::Notify | Method::Subscribe);
        let ours = if message.is_request() { message.from().tag } else { message.to().tag };
        let id = ours
            .and_then(|tag| CallIdentifier::from_tag(tag.as_bytes()))
            .filter(|identifier| identifier.is_signed());
        let Some(id) = id.filter(|_| is_ours && message.status() < Some(300)) else { return };
        let record = self.state.keyed::<StandaloneRecord>(&StandaloneRecord::key(id.call)).unwrap();
        let record = record.unwrap_or_else(|| panic!("no record for {message:?}"));
        let cseq = message.cseq().number;
        match (message.is_request(), record.watch()) {
            (true, Some(watch)) => assert!(cseq <= watch.sent, "NOTIFY {cseq} is not committed"),
            (true, None) if message.to().tag.is_none() => {
                assert!(
                    cseq <= u32::from(record.call.round().end),
                    "target {cseq} is not committed"
                );
            }
            (true, None) => {
                assert!(record.call.legs.iter().filter(|leg| leg.dialog.is_some()).count() == 2)
            }
            (false, _) => {
                let granted = u64::from(message.expires().unwrap_or(0)) * 1_000;
                let left = record.expires.plus_ms(40_000).since(self.now);
                assert!(granted <= left, "{granted} ms are granted, but not committed");
            }
        }
    }

    /// Hands a message to its peer, which responds to a request. Returns `true`.
    fn reach(&mut self, sent: Sent) -> bool {
        let message = sent.message();
        let at = sent.to.to_string();
        self.received.push(sent.clone());
        let is_for_test = matches!(message.method(), Method::Invite | Method::Ack);
        if let Some(status) =
            (self.status)(&at, &message).filter(|_| message.is_request() && !is_for_test)
        {
            self.respond_to(&sent, status);
        }
        true
    }

    /// Delivers a peer's response. Call [`World::settle`] afterwards.
    pub(super) fn respond_to(&mut self, request: &Sent, status: u16) {
        let message = request.message();
        let at = request.to;
        let mut response = Builder::response_to(&message, status, "")
            .to_tag(&tag(&at.to_string()))
            .header(HeaderName::Contact, format!("<sip:peer@{at}>"));
        if status == 401 {
            response = response
                .header(HeaderName::WwwAuthenticate, r#"Digest realm="vm", nonce="n", qop="auth""#);
        } else if status == 503 {
            response = response.header(HeaderName::RetryAfter, "600");
        } else if let Some(expires) = message.expires() {
            response = response.header_display(HeaderName::Expires, expires);
        }
        self.driver.receive(at, response.finish());
    }

    /// Returns the distinct requests of a method that a peer has received, in order. Panics if two
    /// with the same Call-ID and CSeq number differ.
    pub(super) fn requests_at(&self, at: &str, method: &str) -> Vec<Sent> {
        let at: SocketAddr = addr(at);
        let mut distinct: Vec<Sent> = Vec::new();
        for sent in self
            .received
            .iter()
            .filter(|sent| sent.to == at && sent.bytes.starts_with(method.as_bytes()))
        {
            let key =
                |sent: &Sent| (sent.message().call_id().to_owned(), sent.message().cseq().number);
            match distinct.iter().find(|earlier| key(earlier) == key(sent)) {
                Some(first) => assert_eq!(first.bytes, sent.bytes, "not a true retransmission"),
                None => distinct.push(sent.clone()),
            }
        }
        distinct
    }

    /// Returns the states in each NOTIFY of a busy lamp, such as `early+confirmed`, followed by `.`
    /// in a final one. Panics unless the CSeq numbers and versions increase.
    pub(super) fn lamps(&self, at: &str) -> Vec<String> {
        let mut before = None;
        let states = self.requests_at(at, "NOTIFY").into_iter().map(|sent| {
            let message = sent.message();
            let body = std::str::from_utf8(message.body()).unwrap();
            let version: u32 = body
                .split(" version=\"")
                .nth(2)
                .unwrap()
                .split('"')
                .next()
                .unwrap()
                .parse()
                .unwrap();
            let numbers = (message.cseq().number, version);
            assert!(
                before
                    .replace(numbers)
                    .is_none_or(|previous| previous.0 < numbers.0 && previous.1 < numbers.1),
                "{numbers:?}"
            );
            let states: Vec<_> =
                body.split("<state>").skip(1).map(|part| part.split('<').next().unwrap()).collect();
            let is_final =
                driver::values(&message, "Subscription-State")[0].starts_with("terminated");
            states.join("+") + if is_final { "." } else { "" }
        });
        states.collect()
    }

    pub(super) fn records(&self) -> Vec<StandaloneRecord> {
        self.state.scan_keyed(&[], usize::MAX).unwrap().into_iter().map(|entry| entry.1).collect()
    }

    /// Waits until everything has expired, and checks that nothing is left.
    pub(super) fn assert_ends_within(&mut self, seconds: u64) {
        self.wait(seconds * 1_000);
        assert_eq!(self.records(), []);
        assert_eq!(self.state.limits.users().subscriptions(), 0);
    }

    /// Starts a call from the carrier to a user, and returns its INVITE.
    pub(super) fn call_to(&mut self, user: &Aor) -> (Agent, String) {
        let mut caller = self.agent(CARRIER, "+1555", user.user());
        let invite = self.invite(&mut caller);
        (caller, invite)
    }

    /// Sends an INVITE, again with credentials if it is challenged, and returns it.
    pub(super) fn invite(&mut self, caller: &mut Agent) -> String {
        let mut invite = self.compose(caller, "INVITE", "", "");
        self.deliver(caller.at, &invite);
        let last = self.received.last().map(Sent::message);
        if let Some(challenge) = last.and_then(|response| {
            Challenge::best(response.header_values(HeaderName::ProxyAuthenticate))
        }) {
            let credentials = caller.credentials("INVITE", &challenge);
            invite = self.compose(caller, "INVITE", &credentials, "");
            self.deliver(caller.at, &invite);
        }
        self.wait(1_000);
        invite
    }

    /// Makes a device answer the last INVITE that it received, and the caller acknowledge that.
    pub(super) fn answer_at(&mut self, device: &str, caller: &mut Agent, invite: &str) {
        let ringing = self.requests_at(device, "INVITE").pop().unwrap();
        self.respond_to(&ringing, 200);
        self.settle();
        self.wait(1_000);
        let is_ok = |response: &Message| {
            response.status() == Some(200) && invite.contains(response.call_id())
        };
        caller.to =
            self.received.iter().map(Sent::message).find(is_ok).unwrap().to().text().into_owned();
        caller.cseq -= 1;
        let ack = self.compose(caller, "ACK", "", "");
        self.deliver(caller.at, &ack);
    }
}

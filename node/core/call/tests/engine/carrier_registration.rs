//! The cluster's registration with a carrier, against a model of a strict registrar. The owner is
//! killed between any two steps, with and without the loss of its address.

use std::assert_matches;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use holdline_call::{CallEngine, CallOptions, RegistrarOptions};
use holdline_kit::consensus::{Consensus, IDENTIFIER_KEY};
use holdline_model::{
    Command, Flow, Incarnation, Listener, Millis, NodeId, Reply, TransferReason, Transport,
    TrunkRegistration,
};
use holdline_routing::{
    AccountHeader, Listeners, Names, NoNames, RegistrationOutput, Registrations, Route, Routing,
    Site, Surroundings, Trunk, TrunkAccount, TrunkCredentials, TrunkProxy, TrunkSecret,
};
use holdline_sip::digest::{Credentials, NonceKey, ha1};
use holdline_sip::locate::{LocateRequest, LocatedServer, Location};
use holdline_sip::message::{Address, Builder, HeaderName, Message};
use holdline_sip::transaction::TimerConfig;

use super::driver::{self, NONCE_KEY, START, caller, second_address, switch, target};

const PASSWORD: &str = "carrier-secret";

fn account(name: &str, user: &str) -> Trunk {
    let mut trunk = driver::trunk(name, target(0));
    let secret = TrunkSecret::Password(PASSWORD.to_owned());
    trunk.policy.credentials = Some(TrunkCredentials::new(user, secret));
    let account = TrunkAccount::new(user.to_owned(), "carrier.test".to_owned(), &trunk.address);
    trunk.policy.account = Some(account);
    trunk
}

fn listeners() -> Listeners {
    let of = |address| {
        [Transport::Udp, Transport::Tcp].map(|transport| Listener::new(transport, address)).into()
    };
    Listeners::new(vec![of(switch()), of(second_address())])
}

/// A registrar behind an authenticating proxy.
#[derive(Debug, Default)]
struct Carrier {
    bindings: BTreeMap<String, Millis>,
    requests: Vec<(Millis, Flow, Message)>,
    min_expires_s: u32,
    /// The status and the header with which authenticated requests are rejected.
    rejection: Option<(u16, &'static str, &'static str)>,
    silent: Vec<SocketAddr>,
}

impl Carrier {
    const GRANTED_S: u32 = 120;

    fn receive(&mut self, now: Millis, flow: Flow, bytes: Bytes) -> Option<Message> {
        let request = Message::parse(bytes).unwrap();
        if let Some((.., last)) =
            self.requests.iter().rfind(|earlier| earlier.2.call_id() == request.call_id())
        {
            assert!(request.cseq().number > last.cseq().number || request == *last, "{request:?}");
        }
        self.requests.push((now, flow, request.clone()));
        let response = |status| Builder::response_to(&request, status, "").to_tag("c");
        let lacks = |header| {
            let given = request.header(header).and_then(|header| Credentials::parse(header).ok());
            let uri = request.request_uri().unwrap();
            !given.is_some_and(|credentials| {
                credentials.verify(&ha1(&credentials.username, "c", PASSWORD), "REGISTER", uri)
            })
        };
        let challenge = "Digest realm=\"c\", nonce=\"n\", qop=\"auth\"";
        let response = if self.silent.contains(&flow.peer) {
            return None;
        } else if lacks(HeaderName::ProxyAuthorization) {
            response(407).header(HeaderName::ProxyAuthenticate, challenge)
        } else if lacks(HeaderName::Authorization) {
            response(401).header(HeaderName::WwwAuthenticate, challenge)
        } else if let Some((status, name, value)) = self.rejection {
            response(status).header_named(name, value)
        } else if (1..self.min_expires_s).contains(&request.expires().unwrap()) {
            response(423).header_display(HeaderName::MinExpires, self.min_expires_s)
        } else {
            for contact in request.list(HeaderName::Contact) {
                let contact = Address::parse(contact.as_bytes()).unwrap();
                let life_s = if contact.param("expires").is_some() { 0 } else { Self::GRANTED_S };
                self.bindings
                    .insert(contact.uri.to_owned(), now.plus_ms(u64::from(life_s) * 1_000));
            }
            self.bindings.retain(|_, until| *until > now);
            let ok =
                response(200).header(HeaderName::Contact, "<sip:other@203.0.113.9>;expires=3000");
            self.bindings.iter().fold(ok, |ok, (uri, until)| {
                ok.header(
                    HeaderName::Contact,
                    format!("<{uri}>;expires={}", until.since(now) / 1_000),
                )
            })
        };
        Some(Message::parse(response.finish()).unwrap())
    }
}

/// A cluster of two nodes in the PoPs `a` and `b`, of which one owns all slots.
struct Cluster {
    now: Millis,
    state: Consensus,
    owner: NodeId,
    core: Registrations,
    env: Surroundings,
    carrier: Carrier,
    /// The number of steps so far, and the one before which the owner dies.
    steps: usize,
    crash_at: Option<usize>,
    /// Whether the owner's address is lost with it.
    loses_address: bool,
}

impl Cluster {
    fn new(trunks: Vec<Trunk>) -> Self {
        let site =
            |address, pop: &str, run| Site { address, pop: pop.into(), holder: Incarnation(run) };
        let env = Surroundings {
            routing: Arc::new(Routing::new(trunks, Vec::new()).unwrap()),
            names: Arc::new(NoNames),
            listeners: listeners(),
            sites: vec![site(switch(), "a", 1), site(second_address(), "b", 2)],
            slots: Vec::new(),
            timers: TimerConfig::default(),
        };
        Self {
            now: START,
            state: Consensus::new(START, &[switch(), second_address()], 1),
            owner: NodeId(1),
            core: Registrations::new(env.clone(), [1; 32]),
            env,
            carrier: Carrier::default(),
            steps: 0,
            crash_at: None,
            loses_address: false,
        }
    }

    fn configure(&mut self, trunks: Vec<Trunk>) {
        self.env.routing = Arc::new(Routing::new(trunks, Vec::new()).unwrap());
    }

    /// Replaces the owner by a node that has only the configuration and the replicated state.
    fn crash(&mut self) {
        let successor = NodeId(3 - self.owner.0);
        self.state.transfer(self.now, self.owner, successor, TransferReason::Failure);
        self.env.sites[0].holder = Incarnation(successor.0);
        if self.loses_address {
            self.env.sites.remove(0);
        }
        self.owner = successor;
        self.core = Registrations::new(self.env.clone(), [2; 32]);
    }

    /// Counts a step, and returns whether the owner has survived to take it.
    fn survives(&mut self) -> bool {
        self.steps += 1;
        let dies = self.crash_at == Some(self.steps);
        if dies {
            self.crash();
        }
        !dies
    }

    fn pass(&mut self, ms: u64) {
        for _ in 0..ms / 250 {
            self.now = self.now.plus_ms(250);
            self.env.slots =
                self.state.slots.values().map(|slot| (slot.slot, Some(slot.epoch))).collect();
            self.core.reconcile(self.now, self.env.clone(), self.state.trunk_registrations());
            while let Some(output) = self.core.poll() {
                self.execute(output);
            }
        }
    }

    fn execute(&mut self, output: RegistrationOutput) {
        match output {
            RegistrationOutput::Ended { .. } => {}
            _ if !self.survives() => {}
            RegistrationOutput::Propose(command) => {
                let reply = self.state.apply(&Command::TrunkRegistration(command.clone()));
                assert_matches!(reply, Reply::At(_));
                if self.survives() {
                    self.core.decided(self.now, &command, true);
                }
            }
            RegistrationOutput::Send { flow, bytes } => {
                let stored = self.state.trunk_registrations();
                assert!(
                    stored.iter().any(|registration| registration.request == bytes),
                    "sent before its commit"
                );
                assert!(self.env.sites.iter().any(|site| site.address == flow.local), "{flow}");
                let response = self.carrier.receive(self.now, flow, bytes);
                if let Some(response) = response.filter(|_| self.survives()) {
                    self.core.response(self.now, flow, &response);
                }
            }
        }
    }

    /// Returns the hosts of the carrier's current bindings.
    fn bound(&self) -> Vec<&str> {
        let live = self.carrier.bindings.iter().filter(|(_, until)| **until > self.now);
        live.map(|(uri, _)| uri.split(['@', ':']).nth(2).unwrap()).collect()
    }

    /// Returns the seconds at which exchanges started.
    fn exchanges(&self) -> Vec<u64> {
        let all = self.carrier.requests.iter();
        let first =
            all.filter(|(.., request)| request.header(HeaderName::ProxyAuthorization).is_none());
        first.map(|(at, ..)| at.since(START) / 1_000).collect()
    }

    fn record(&self) -> TrunkRegistration {
        let [record] = self.state.trunk_registrations().try_into().unwrap();
        record
    }
}

#[test]
fn the_binding_survives_a_crash_between_any_two_steps() {
    for (transport, loses_address) in [Transport::Udp, Transport::Tcp]
        .into_iter()
        .flat_map(|transport| [(transport, false), (transport, true)])
    {
        for crash_at in 1.. {
            let mut cluster = Cluster::new(vec![Trunk { transport, ..account("carrier", "acme") }]);
            cluster.crash_at = Some(crash_at);
            cluster.loses_address = loses_address;
            cluster.carrier.min_expires_s = 900;
            // The first exchange has two challenges and a 423, and two refreshes follow.
            for _ in 0..130 {
                cluster.pass(1_000);
                let address = cluster.env.sites[0].address.ip().to_string();
                assert_eq!(cluster.bound(), [address], "step {crash_at} over {transport}");
                assert_eq!(cluster.record().failure, None);
            }
            let call_id = cluster.carrier.requests[0].2.call_id();
            assert!(
                cluster.carrier.requests.iter().all(|(.., request)| request.call_id() == call_id)
            );
            if cluster.steps < crash_at {
                assert_eq!((cluster.exchanges(), cluster.steps), (vec![0, 60, 120], 46));
                break;
            }
        }
    }
}

#[test]
fn an_idle_registration_is_renewed_at_once_only_if_its_flow_is_gone() {
    for (transport, loses_address, exchanges) in
        [(Transport::Udp, false, 1), (Transport::Udp, true, 2), (Transport::Tcp, false, 2)]
    {
        let mut cluster = Cluster::new(vec![Trunk { transport, ..account("carrier", "acme") }]);
        cluster.pass(5_000);
        cluster.loses_address = loses_address;
        cluster.crash();
        cluster.pass(5_000);
        assert_eq!((cluster.exchanges().len(), cluster.bound().len()), (exchanges, 1));
    }
}

#[test]
fn a_deposed_owner_cannot_commit_a_request() {
    let mut cluster = Cluster::new(vec![account("carrier", "acme")]);
    cluster.pass(1_000);
    let env = cluster.env.clone();
    let stored = cluster.state.trunk_registrations();
    cluster.core.reconcile(START.plus_ms(61_000), env, stored);
    let Some(RegistrationOutput::Propose(mut refresh)) = cluster.core.poll() else { panic!() };
    cluster.crash();
    let stale = cluster.state.apply(&Command::TrunkRegistration(refresh.clone()));
    refresh.epoch = cluster.state.slots[&refresh.slot].epoch;
    let [first, again] =
        [(); 2].map(|()| cluster.state.apply(&Command::TrunkRegistration(refresh.clone())));
    let replies = (stale, first, again);
    assert_matches!(replies, (Reply::Rejected(_), Reply::At(_), Reply::Rejected(_)));
}

#[test]
fn a_removed_trunk_is_unregistered_and_a_renamed_one_is_not() {
    let mut cluster = Cluster::new(vec![account("carrier", "acme")]);
    cluster.pass(1_000);
    cluster.configure(vec![account("renamed", "acme")]);
    cluster.pass(1_000);
    assert!(cluster.carrier.requests.iter().all(|(.., request)| request.expires() == Some(600)));
    assert_eq!(cluster.record().trunk.as_str(), "renamed");
    cluster.configure(Vec::new());
    cluster.pass(1_000);
    assert_eq!((cluster.bound().len(), cluster.state.trunk_registrations()), (0, Vec::new()));
}

#[test]
fn each_pop_registers_its_own_address_and_that_of_a_lost_pop_is_removed_despite_a_crash() {
    for crash_at in 1..=15 {
        let mut trunk = account("carrier", "acme");
        trunk.policy.account.as_mut().unwrap().is_per_pop = true;
        let mut cluster = Cluster::new(vec![trunk]);
        cluster.pass(1_000);
        assert_eq!(cluster.bound(), ["192.0.2.1", "192.0.2.2"]);
        cluster.env.sites.remove(0);
        cluster.crash_at = Some(cluster.steps + crash_at);
        cluster.pass(1_000);
        assert_eq!(cluster.bound(), ["192.0.2.2"]);
        assert_eq!(cluster.record().id.pop.as_deref(), Some("b"));
    }
}

#[test]
fn a_rejection_is_recorded_and_retried_with_backoff_until_the_trunk_is_fixed() {
    let mut wrong = account("carrier", "acme");
    wrong.policy.credentials.as_mut().unwrap().secret = TrunkSecret::Password("wrong".to_owned());
    let mut cluster = Cluster::new(vec![wrong]);
    cluster.pass(100_000);
    cluster.crash();
    cluster.pass(900_000);
    let failure = "407 Proxy Authentication Required (the credentials were rejected)";
    assert_eq!(cluster.record().failure.as_deref(), Some(failure));
    let starts = cluster.exchanges();
    assert_eq!((starts.len(), cluster.carrier.requests.len()), (9, 18), "{starts:?}");
    for (pair, longest) in starts.windows(2).zip([5, 10, 20, 40, 80, 160, 300, 300]) {
        assert!((longest * 4 / 5..=longest + 1).contains(&(pair[1] - pair[0])), "{starts:?}");
    }
    cluster.configure(vec![account("carrier", "acme")]);
    cluster.pass(250);
    assert_eq!((cluster.record().failure, cluster.bound().len()), (None, 1));
}

#[test]
fn retry_after_is_honored_and_an_endless_423_is_a_failure() {
    let mut cluster = Cluster::new(vec![account("carrier", "acme")]);
    cluster.carrier.rejection = Some((503, "Retry-After", "45 (maintenance)"));
    cluster.pass(44_000);
    assert_eq!(cluster.record().failure.as_deref(), Some("503 Service Unavailable"));
    cluster.carrier.rejection = Some((423, "Min-Expires", "60"));
    cluster.pass(2_000);
    assert_eq!((cluster.exchanges(), cluster.carrier.requests.len()), (vec![0, 45], 6));
    assert_eq!(cluster.record().failure.as_deref(), Some("423 Interval Too Brief"));
}

#[derive(Debug)]
struct TwoServers;

impl Names for TwoServers {
    fn location(&self, _: &LocateRequest) -> Option<Arc<Location>> {
        let server = |index| LocatedServer {
            name: "edge.test".to_owned(),
            transport: Transport::Udp,
            addresses: vec![target(index).ip()],
            port: 5060,
            weight: 1,
        };
        Some(Arc::new(Location { groups: vec![vec![server(0)], vec![server(1)]] }))
    }

    fn hosts_at(&self, _: std::net::IpAddr) -> Vec<LocateRequest> {
        vec![LocateRequest::name("edge.test", None).unwrap()]
    }
}

#[test]
fn a_silent_server_of_the_proxy_is_left_for_the_next_one() {
    let proxy = TrunkProxy { address: "edge.test".parse().unwrap(), transport: Transport::Udp };
    let mut cluster =
        Cluster::new(vec![Trunk { proxy: Some(proxy), ..account("carrier", "acme") }]);
    cluster.pass(1_000);
    assert!(cluster.carrier.requests.is_empty(), "the name is not resolved");
    cluster.env.names = Arc::new(TwoServers);
    cluster.carrier.silent = vec![target(0)];
    cluster.pass(33_000);
    assert_eq!(cluster.carrier.requests.len(), 11, "retransmissions until Timer F");
    assert_eq!(cluster.record().failure.as_deref(), Some("no response from 198.51.100.1:5060"));
    cluster.pass(100_000);
    assert_eq!(cluster.bound().len(), 1);
    for (_, flow, request) in &cluster.carrier.requests[11..] {
        assert_eq!((flow.peer, request.routes()), (target(1), vec!["<sip:edge.test;lr>"]));
        assert_eq!(
            (request.request_uri(), request.to().uri),
            (Some("sip:carrier.test"), "sip:acme@carrier.test")
        );
    }
}

/// Returns an engine at the first address, in a cluster that has registered `accounts` at the second.
/// Also returns their contacts.
fn registered(accounts: &[Trunk]) -> (driver::World, Vec<String>) {
    let mut cluster = Cluster::new(accounts.to_vec());
    cluster.env.sites.remove(0);
    cluster.pass(1_000);
    let route = |prefix: &str, trunk: &str| Route {
        prefix: prefix.to_owned(),
        trunks: vec![trunk.into()],
        ..Route::default()
    };
    let trunks = [accounts, &[driver::trunk("pbx", caller())]].concat();
    let routing = Routing::new(trunks, vec![route("+1", "carrier"), route("+49", "pbx")]);
    let routing = Arc::new(routing.unwrap());
    let mut world = driver::World::of(move |state, _| {
        let key = NonceKey::new(NONCE_KEY);
        let directory = state.directory(IDENTIFIER_KEY);
        let mut engine = CallEngine::new(CallOptions::default(), Arc::clone(&routing), [7; 32]);
        engine.set_listeners(Arc::new(listeners()));
        engine.with_registrar(RegistrarOptions::default(), key, directory)
    });
    for record in cluster.state.trunk_registrations() {
        let record = TrunkRegistration { version: 1, ..record };
        let slot = driver::SLOT;
        let epoch = world.epoch;
        let command = holdline_model::SetTrunkRegistration { slot, epoch, record, is_over: false };
        world.state.apply(&Command::TrunkRegistration(Box::new(command)));
    }
    (world, cluster.carrier.bindings.into_keys().collect())
}

#[test]
fn calls_leave_from_the_registered_address_and_name_the_account_where_configured() {
    let ours = "sip:acme@carrier.test";
    let alice = "sip:alice@192.0.2.1";
    for (header, from, asserted) in [
        (None, alice, None),
        (Some(AccountHeader::From), ours, Some(format!("\"Alice\" <{alice}>"))),
        (Some(AccountHeader::AssertedIdentity), alice, Some(format!("<{ours}>"))),
    ] {
        let mut trunk = account("carrier", "acme");
        trunk.policy.account.as_mut().unwrap().header = header;
        let (mut world, _) = registered(&[trunk]);
        world.receive(caller(), driver::invite("1"));
        let sent = world.expect_sent("INVITE > target0");
        let invite = sent.message();
        assert_eq!((sent.flow.local, invite.from().uri), (second_address(), from));
        let found = invite.header_named("P-Asserted-Identity");
        assert_eq!(found, asserted.as_ref().map(String::as_bytes));
    }
}

#[test]
fn a_call_from_a_carrier_with_two_accounts_belongs_to_the_one_that_it_names() {
    let other = Trunk { tenant: "beta".into(), ..account("other", "beta") };
    let accounts = [account("carrier", "acme"), other];
    let (_, contacts) = registered(&accounts);
    let number = "sip:+49305550100@192.0.2.2";
    let by_line = contacts[0].replace("acme", "+49305550100");
    for (uri, to, trunk) in [
        (contacts[0].as_str(), number, Some("carrier")),
        (&contacts[1], number, Some("other")),
        (&by_line, "sip:beta@carrier.test", Some("carrier")),
        ("sip:acme@192.0.2.2", number, Some("carrier")),
        (number, "sip:beta@carrier.test", Some("other")),
        (number, number, None),
    ] {
        let (mut world, _) = registered(&accounts);
        let invite = format!(
            "INVITE {uri} SIP/2.0\r\nVia: SIP/2.0/UDP 198.51.100.1;branch=z9hG4bK1\r\n\
             From: <sip:1@c>;tag=1\r\nTo: <{to}>\r\nCall-ID: in\r\nCSeq: 1 INVITE\r\n\
             Contact: <sip:1@198.51.100.1>\r\nContent-Length: 0\r\n\r\n"
        );
        world.receive(target(0), invite);
        let Some(trunk) = trunk else {
            world.expect(["403 INVITE > target0"]);
            continue;
        };
        let invite = world.expect_sent("INVITE > caller").message();
        assert_eq!(invite.request_uri(), Some("sip:+49305550100@192.0.2.10:5060"), "{uri}");
        assert_eq!(world.record().admission.trunk.as_str(), trunk, "{uri}");
    }
}

#[test]
fn naming_an_account_does_not_outweigh_a_more_specific_source() {
    let sources = vec!["198.51.100.0/24".parse().unwrap()];
    let carrier = Trunk { sources, ..account("carrier", "acme") };
    let customer = "198.51.100.77:5060".parse().unwrap();
    let (mut world, _) = registered(&[carrier, driver::trunk("customer", customer)]);
    let invite = "INVITE sip:+49305550100@192.0.2.2 SIP/2.0\r\n\
                  Via: SIP/2.0/UDP 198.51.100.77;branch=z9hG4bK1\r\nFrom: <sip:1@c>;tag=1\r\n\
                  To: <sip:acme@carrier.test>\r\nCall-ID: in\r\nCSeq: 1 INVITE\r\n\
                  Contact: <sip:1@198.51.100.77>\r\nContent-Length: 0\r\n\r\n";
    world.receive(customer, invite.to_owned());
    assert_eq!(world.record().admission.trunk.as_str(), "customer");
}

//! Starts a cluster, and brings it into the states that tests need.

use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::ops::Deref;
use std::time::Duration;

use holdline_admin::{AdminLimits, AdminOptions};
use holdline_config::{Config, NewConfig, files};
use holdline_control::ConfigChange;
use holdline_control::health::rules::AlarmKind;
use holdline_guard::BanScope;
use holdline_model::access::{AccessCommand, AccessRole, ApiToken};
use holdline_model::alarm::{AlarmCommand, AlarmReview, AlarmTable, Silence};
use holdline_model::{
    CallId, CallRecord, Cdr, CdrCursor, CdrRetention, Command, LocationRecord, Phase,
    StandaloneChange, StandaloneCommand, StandaloneRecord, State as _, Subscription,
    SubscriptionBounds, SubscriptionState, UserRecord,
};
use holdline_protect::BanEvent;
use holdline_storage::MemoryEngine;
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};
use tempfile::TempDir;
use tokio::sync::oneshot;

use crate::node::{TOKEN, TestNode, write_tables};
use crate::peers::Peers;
use crate::records::{self, DAY_MS, START};

/// A configuration with one resource of each kind. `NET` and `PORT` stand for the cluster's own.
/// The trunk `carrier-a`, which has the name of the examples, places the calls and so is a customer.
/// Alarms and overload control do not react to a busy test machine.
pub const CONFIG: &str = "[[trunk]]\nname = \"a\"\naddress = \"NET.31:PORT\"\n\
    [[trunk]]\nname = \"carrier-a\"\naddress = \"NET.32:PORT\"\n\
    role = \"customer\"\ninbound.caller_ids = [\"*\"]\n\
    [[deck]]\nname = \"carrier-a\"\n\
    [[trunk_group]]\nname = \"carriers\"\nmembers = [{ trunk = \"a\" }]\n\
    [[route]]\nprefix = \"\"\ntrunks = [\"a\"]\n\
    [[barring]]\nname = \"premium\"\nprefixes = [\"+49137\"]\n\
    [[tenant]]\nname = \"acme\"\n[[domain]]\nname = \"example.com\"\n\
    [alarms]\nraise_after_ms = 3600000\nclear_after_ms = 3600000\n\
    [protection]\noverload = false\n";

/// How a cluster starts.
#[derive(Clone, Debug)]
pub struct Setup {
    pub nodes: u8,
    /// Version 1 of the configuration, or `None` for a cluster that has none yet.
    pub config: Option<String>,
    pub cdrs: Vec<Cdr>,
    pub retention: CdrRetention,
}

impl Default for Setup {
    /// One node with three CDRs, of which the consumer `billing` has committed the first.
    fn default() -> Self {
        let name = "billing".into();
        let position = records::cdr(0).id;
        let consumer = CdrCursor { name, position, at: START, ..CdrCursor::default() };
        Self {
            nodes: 1,
            config: Some(CONFIG.to_owned()),
            cdrs: (0..3).map(records::cdr).collect(),
            retention: CdrRetention { cursors: vec![consumer], ..CdrRetention::default() },
        }
    }
}

impl Setup {
    /// Starts the cluster, and waits until its nodes accept calls.
    pub fn start(&self) -> TestCluster {
        let network = Network::random();
        let directory = tempfile::tempdir().unwrap();
        let identity = rcgen::generate_simple_self_signed(["sip.example.com".to_owned()]).unwrap();
        let pem = identity.cert.pem() + &identity.signing_key.serialize_pem();
        files::replace(&directory.path().join("sip.pem"), &pem, 0o600).unwrap();
        // These records contain the current time, and must be equal on all nodes.
        let alice = records::alice();
        let start_node = |id| {
            let text = network.node_file(id, self.nodes);
            let path = directory.path().join("node");
            TestNode::start(Config::from_toml(&text, &path).unwrap(), self.populated_engine(&alice))
        };
        let nodes: Vec<_> = (1..=self.nodes).map(start_node).collect();
        for node in &nodes {
            wait_until("the admin port is open", || TcpStream::connect(node.admin).is_ok());
        }
        let peers = Mutex::new(Peers::new(network.address(31)));
        let url = format!("http://{}", nodes[0].admin);
        let cluster = TestCluster { url, nodes, peers, network, _directory: directory };
        cluster.block_on(cluster.control.membership.init(false)).unwrap();
        wait_until("every node serves its slots", || {
            let mut all = cluster.nodes.iter().map(|node| node.control.node.status());
            all.all(|status| {
                status.formed && status.sip_open && status.safe && status.slots_away == 0
            })
        });
        if let Some(text) = &self.config {
            cluster.configure(&network.fill_in(text), "ops");
        }
        cluster.grant("grafana", AccessRole::Viewer, None);
        cluster.ban("198.51.100.7");
        cluster
    }

    fn populated_engine(&self, alice: &(UserRecord, LocationRecord)) -> MemoryEngine {
        let engine = MemoryEngine::new();
        let (user, location) = alice.clone();
        write_tables(&engine, |tables| {
            self.cdrs.iter().for_each(|cdr| tables.put_cdr(cdr).unwrap());
            tables.put_cdr_retention(&self.retention).unwrap();
            tables.put_keyed(user.tenant.as_bytes(), &holdline_model::UserCount(1)).unwrap();
            tables.put_user(user).unwrap();
            tables.put_location(location).unwrap();
        });
        engine
    }
}

/// A running cluster. It dereferences to node 1.
#[derive(Debug)]
pub struct TestCluster {
    /// The URL of node 1's admin port.
    pub url: String,
    nodes: Vec<TestNode>,
    peers: Mutex<Peers>,
    network: Network,
    _directory: TempDir,
}

impl Deref for TestCluster {
    type Target = TestNode;

    fn deref(&self) -> &TestNode {
        &self.nodes[0]
    }
}

impl TestCluster {
    /// Starts a cluster of `nodes` nodes with the default setup.
    pub fn of(nodes: u8) -> Self {
        Setup { nodes, ..Setup::default() }.start()
    }

    /// Returns the node with this ID.
    pub fn node(&self, id: usize) -> &TestNode {
        &self.nodes[id - 1]
    }

    /// Starts two nodes and kills the second.
    pub fn without_quorum() -> Self {
        let mut cluster = Self::of(2);
        cluster.lose_quorum();
        cluster
    }

    /// Kills all nodes but the first, and waits until that one has lost its lease.
    pub fn lose_quorum(&mut self) {
        self.nodes.truncate(1);
        wait_until("the lease has expired", || !self.control.node.status().lease_held);
    }

    /// Kills the last node, and waits until the others have taken over its slots.
    pub fn kill_last_node(&mut self) {
        self.nodes.pop();
        wait_until("the node is down and owns no slots", || {
            let members = self.control.cluster.status_without_calls().members;
            members.last().is_some_and(|member| !member.alive && member.slots_owned == 0)
        });
    }

    /// Waits until the health verdict has no reasons.
    pub fn wait_until_green(&self) {
        wait_until("the cluster is green", || {
            self.block_on(self.control.health.verdict())
                .is_ok_and(|verdict| verdict.reasons.is_empty())
        });
    }

    /// Replaces `NET` and `PORT` with the cluster's /24 network and its SIP port. Node n is at
    /// `NET.1n`.
    pub fn fill_in(&self, text: &str) -> String {
        self.network.fill_in(text)
    }

    /// Returns the options of node 1's admin API, for a router or a server of the test's own.
    pub fn options(&self) -> AdminOptions {
        AdminOptions {
            control: self.control.clone(),
            audience: holdline_admin::Audience::Operators,
            token: TOKEN.try_into().unwrap(),
            metrics_are_open: false,
            limits: AdminLimits::default(),
        }
    }

    /// Commits a configuration version.
    pub fn configure(&self, text: &str, author: &str) {
        let change = ConfigChange::new(NewConfig::Text(text.to_owned()));
        let change = ConfigChange { author: author.to_owned(), ..change };
        self.block_on(self.control.configuration.change(change)).unwrap();
    }

    /// Returns the number and the text of the active configuration version.
    pub fn config(&self) -> (u64, String) {
        let active = self.raft.state().config().unwrap();
        (active.version, active.text.clone())
    }

    /// Creates a token and returns its secret, which is `hlt_` followed by the name.
    pub fn grant(&self, name: &str, role: AccessRole, tenant: Option<&str>) -> String {
        let secret = format!("hlt_{name}");
        let token = ApiToken {
            name: name.into(),
            role,
            tenant: tenant.map(Into::into),
            digest: Sha256::digest(&secret).into(),
            is_certificate: false,
            created_at: START,
            created_by: ApiToken::ROOT.into(),
            expires_at: None,
        };
        let put = AccessCommand::PutToken { token, replaces: None };
        self.block_on(self.control.access.change(put)).unwrap();
        secret
    }

    /// Bans an address for a day.
    fn ban(&self, address: &str) {
        let block = address.parse().unwrap();
        let until = self.control.replica.clock.now().plus_ms(DAY_MS);
        let (reply, outcome) = oneshot::channel();
        let ban = BanEvent::Add { block, until, scope: BanScope::New, reply };
        self.control.services.protection.submit(ban);
        self.block_on(outcome).unwrap().unwrap();
    }

    /// Commits active alarm 1, ended alarm 2 and silence 1.
    pub fn raise_alarms(&self) {
        let begin = vec![
            AlarmKind::TrunkDown.finding("backup", "trunk backup is down", "contact the carrier"),
            AlarmKind::NodeDown.finding("node-3", "node 3 is down", "start it"),
        ];
        let end = vec![begin[1].key.clone()];
        let at = self.control.replica.clock.utc();
        let matcher = AlarmKind::Flood.matcher(None);
        let until = at.plus_ms(DAY_MS);
        for command in [
            AlarmCommand::Review(AlarmReview { at, begin, ..AlarmReview::default() }),
            AlarmCommand::Review(AlarmReview { at, revision: 1, end, ..AlarmReview::default() }),
            AlarmCommand::Silence(Silence { matcher, until, ..Silence::default() }),
        ] {
            self.block_on(self.control.replica.committed(&Command::Alarm(Box::new(command))))
                .unwrap();
        }
    }

    /// Commits two open alerts of the tenant `acme`, one of `globex`, and one that has ended.
    pub fn raise_alerts(&self) {
        let alert = |kind: AlarmKind, tenant: &str| kind.alert(&tenant.into(), "cause", "step");
        let ended = alert(AlarmKind::TenantSuspended, "acme");
        let end = vec![ended.key.clone()];
        let begin = vec![
            alert(AlarmKind::BalanceLow, "acme"),
            alert(AlarmKind::FraudSuspected, "acme"),
            alert(AlarmKind::BalanceLow, "globex"),
            ended,
        ];
        let replica = &self.control.replica;
        let revision = self.block_on(replica.singleton::<AlarmTable>()).unwrap().revision;
        let at = replica.clock.utc();
        for review in [
            AlarmReview { at, revision, begin, ..AlarmReview::default() },
            AlarmReview { at, revision: revision + 1, end, ..AlarmReview::default() },
        ] {
            let command = Command::Alarm(Box::new(AlarmCommand::Review(review)));
            self.block_on(replica.committed(&command)).unwrap();
        }
    }

    /// Stores a relayed subscription between the parties of an established call.
    pub fn subscribe_like(&self, call: CallId) {
        let state = self.raft.state();
        let id = CallId { nonce: !call.nonce, ..call };
        let subscription = Subscription {
            event: "message-summary".to_owned(),
            state: SubscriptionState::Active,
            watch: None,
        };
        let record = StandaloneRecord {
            call: CallRecord { call: id, ..state.call(call).unwrap().unwrap() },
            subscription: Some(subscription),
            expires: self.control.replica.clock.now().plus_ms(DAY_MS),
        };
        let change =
            StandaloneChange::Create(record, SubscriptionBounds { per_user: 1, per_tenant: 1 });
        let command = StandaloneCommand { id, epoch: state.slot(id.slot).unwrap().epoch, change };
        let command = Command::Standalone(Box::new(command));
        assert_eq!(
            self.block_on(self.raft.propose(&command)).unwrap(),
            holdline_model::Reply::Done
        );
    }

    /// Places a call from trunk `carrier-a` to trunk `a`, which responds with `status`: 180 leaves
    /// the call ringing, 200 confirms it, and an error ends it. Each call needs its own `number`.
    pub fn call(&self, number: &str, status: u16) -> CallId {
        self.call_from(32, number, status)
    }

    /// Sends a request for `number` from `NET.host`, and waits for its final response. Trunk `a`
    /// redirects it to `forward` if that is set, and is busy otherwise.
    pub fn request_from(&self, host: u8, method: &str, number: &str, forward: Option<&str>) {
        let mut peers = self.peers.lock();
        peers.send(self.network.address(host).ip(), self.network.address(11), method, number);
        let forward = forward.map_or(["\n", ""], |to| [number, to]);
        wait_until("the request has a final response", || peers.reject_all(forward));
    }

    /// Waits until no call is active. Trunk `a` is busy meanwhile.
    pub fn wait_until_idle(&self) {
        wait_until("all calls have ended", || {
            self.peers.lock().reject_all(["\n", ""]);
            let calls = self.raft.state().calls(None, usize::MAX).unwrap().calls;
            calls.iter().all(|call| call.phase == Phase::Finished)
        });
    }

    /// Like [`TestCluster::call`], but from the trunk at `NET.host`.
    pub fn call_from(&self, host: u8, number: &str, status: u16) -> CallId {
        self.call_between(host, 1, number, status)
    }

    /// Like [`TestCluster::call_from`], but sent to the address of `node`.
    pub fn call_between(&self, host: u8, node: u8, number: &str, status: u16) -> CallId {
        let source = self.network.address(host).ip();
        let switch = self.network.address(10 + node);
        self.peers.lock().call(source, switch, number, status);
        let phase = match status {
            180 => Phase::Inviting,
            200 => Phase::Confirmed,
            _ => Phase::Finished,
        };
        let number = Some(number.parse().unwrap());
        let criteria = holdline_model::CallCriteria { number, ..Default::default() };
        let state = self.raft.state();
        let is_wanted = |call: &CallRecord| {
            call.phase == phase && criteria.matches(call) && !state.is_erased(call).unwrap()
        };
        let mut found = None;
        wait_until("the call is committed", || {
            found = state.calls(None, usize::MAX).unwrap().calls.into_iter().find(is_wanted);
            found.is_some()
        });
        found.unwrap().call
    }
}

/// Waits for a condition, and fails the test if it does not hold within about 20 seconds.
#[track_caller]
#[expect(clippy::disallowed_methods, reason = "polls a condition with a deadline")]
pub fn wait_until(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = std::time::Instant::now() + Duration::from_secs(20);
    while !holds() {
        assert!(std::time::Instant::now() < deadline, "timed out waiting until {what}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// A /24 and four ports, one of two million such choices. The networks are above those of
/// `cluster-tests/harness`, and the ports are below the ephemeral ones.
#[derive(Clone, Copy, Debug)]
struct Network {
    prefix: [u8; 3],
    port: u16,
}

impl Network {
    fn random() -> Self {
        let [second, third, high, low] = getrandom::u32().unwrap().to_be_bytes();
        let port = 20_000 + u16::from_be_bytes([high, low]) % 2_048 * 4;
        Self { prefix: [127, 251 + second % 4, third], port }
    }

    fn address(self, host: u8) -> SocketAddr {
        let [a, b, c] = self.prefix;
        (Ipv4Addr::new(a, b, c, host), self.port).into()
    }

    fn fill_in(self, text: &str) -> String {
        let [a, b, c] = self.prefix;
        text.replace("NET", &format!("{a}.{b}.{c}")).replace("PORT", &self.port.to_string())
    }

    /// Returns the node file of node `id`.
    fn node_file(self, id: u8, nodes: u8) -> String {
        let [tls, rpc, admin] = [1, 2, 3].map(|offset| self.port + offset);
        let member = |id| format!("{{ id = {id}, rpc = 'NET.1{id}:{rpc}', pop = 'fra' }}, ");
        let members = (1..=nodes).map(member).collect::<String>();
        let key = "5e".repeat(32);
        self.fill_in(&format!(
            "[node]\nid = {id}\ndata_dir = 'data-{id}'\nthreads = 1\n\
             [cluster]\nname = 'test'\nkey = '{key}'\nmembers = [{members}]\nslots = 6\n\
             failback_delay_ms = 50\nround_trip_ms = 0\n\
             [sip]\naddresses = ['NET.1{id}:PORT']\n\
             listener = [{{ transport = 'tls', address = 'NET.1{id}:{tls}' }}]\n\
             tls = {{ certificate = 'sip.pem', key = 'sip.pem' }}\n\
             [admin]\nlisten = 'NET.1{id}:{admin}'\ntoken = '{TOKEN}'\n\
             [storage]\nmin_free_bytes = 0\nreserve_bytes = 0\ntrace_bytes = 1048576\n\
             warn_percent = 99\nreject_percent = 100\n"
        ))
    }
}

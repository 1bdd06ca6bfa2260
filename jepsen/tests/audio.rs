//! Measures the gaps in relayed audio under faults, and checks audio across NAT and address families.
//!
//! The tests need an idle machine, and must run one at a time because they share the namespaces' names.

#![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]
#![allow(clippy::print_stdout, reason = "make chaos shows the measured gaps")]

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::time::Duration;

use holdline_api as api;
use holdline_cluster_tests::audio::{
    AudioClock, AudioOptions, AudioPhone, Conversation, Tick, trunk_config,
};
use holdline_cluster_tests::cluster::{Cluster, ClusterOptions, SIP_PORT, Site};
use holdline_cluster_tests::reconcile::percentile;
use jepsen::world::{Lan, run};

const LIMIT: Duration = Duration::from_secs(60);
const SECOND: Tick = 50;
const CALLS_PER_NODE: u64 = 7;
const ROUNDS: usize = 5;
const RELAY: &str = "media = \"relay\"";

/// A row of the table: its title, the percentile that is limited, and the limit in milliseconds.
type Row = (&'static str, usize, u128);
const FOLLOWER: Row = ("holder killed, not the leader", 99, 500);
const LEADER: Row = ("holder killed, the leader", 99, 1000);
const DRAIN: Row = ("drain and undrain", 100, 60);
const ELECTION: Row = ("other nodes, at the leader's death", 100, 0);
const NO_QUORUM: Row = ("other nodes, without quorum", 100, 0);
const CRASH: Row = ("the relay's process crashes", 100, 300);

/// Three nodes and two phones. Numbers that start with 32 go to the callee.
struct Rig {
    cluster: Cluster,
    clock: AudioClock,
    caller: AudioPhone,
    callee: AudioPhone,
}

impl Rig {
    /// Writes the configuration. In namespaces, the nodes talk to each other on a network of their own.
    fn prepare(lan: Option<&Lan>, more: &str) -> Self {
        Self::with_scope(lan, ClusterOptions::default().address_scope, more)
    }

    fn with_scope(lan: Option<&Lan>, address_scope: Option<&'static str>, more: &str) -> Self {
        let (data, control) = Lan::networks();
        let site = match lan {
            Some(_) => Site::made(data, control).with_nodes_apart(),
            None => Site::claim(3).unwrap(),
        };
        let caller = site.address(105, SIP_PORT);
        let callee = site.unknown_source();
        let options = ClusterOptions {
            interface: lan.map(|_| "eth0".into()),
            address_scope,
            more: trunk_config("31", caller, RELAY) + &trunk_config("32", callee, "") + more,
            ..ClusterOptions::default()
        };
        let mut cluster = Cluster::prepare_at(site, &options).unwrap();
        for id in 1..=3 {
            cluster.node(id).unwrap().wrapper = lan.map(|lan| lan.wrapper(id)).unwrap_or_default();
        }
        let clock = AudioClock::start().unwrap();
        let [caller, callee] = [caller, callee].map(|at| AudioPhone::bind(&clock, at).unwrap());
        Self { cluster, clock, caller, callee }
    }

    async fn call(&self, node: u64) -> Conversation {
        Conversation::start(&self.caller, &self.callee, "32001", self.cluster.sip(node))
            .await
            .unwrap()
    }

    /// Waits until all calls have audio a second from now. Returns the gaps of those that `select`
    /// accepts by the node at whose address they arrived.
    async fn gaps(
        &self,
        calls: &[(u64, Conversation)],
        since: Tick,
        select: impl Fn(u64) -> bool,
    ) -> Vec<Duration> {
        let end = self.clock.now() + SECOND;
        let mut gaps = Vec::new();
        for (_, call) in calls.iter().filter(|(node, _)| select(*node)) {
            call.audio_from(end).await.unwrap();
            gaps.extend(call.gaps(since));
        }
        gaps
    }

    async fn wait_taken_over(&mut self, id: u64) {
        let is_empty = |health: &api::ClusterHealthView| {
            health.members.iter().any(|member| member.id == id && member.slots_owned == 0)
        };
        let moved =
            self.cluster.wait(LIMIT, "the slots have moved", |all| all.iter().all(is_empty));
        moved.await.unwrap();
    }

    /// Restarts the dead nodes, waits until all calls have audio, and returns the leader.
    async fn recover(&mut self, calls: &[(u64, Conversation)]) -> u64 {
        self.cluster.start_all().await.unwrap();
        self.gaps(calls, self.clock.now(), |_| true).await;
        self.cluster.leader().await.unwrap()
    }

    /// Kills node 1, and checks that the call's audio resumes.
    async fn survives_a_kill(mut self, call: &Conversation) {
        call.audio_from(self.clock.now() + SECOND).await.unwrap();
        self.cluster.kill(1).unwrap();
        call.audio_from(self.clock.now() + SECOND).await.unwrap();
        assert_eq!(call.foreign_packets(), 0);
        self.cluster.pass().unwrap();
    }
}

/// Creates the hosts, and runs `test` on that of the user agents.
fn in_namespaces(hosts: u64, test: impl AsyncFnOnce(&Lan)) {
    let lan = Lan::build(hosts).expect("network namespaces need root");
    // Enter the namespace before the runtime's threads are spawned, so that they inherit it.
    lan.enter("client").unwrap();
    tokio::runtime::Runtime::new().unwrap().block_on(test(&lan));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an idle machine; run by make chaos"]
async fn gaps_are_within_their_limits_on_loopback() {
    gap_table(None).await;
}

#[test]
#[ignore = "needs an idle machine; run by make chaos"]
fn gaps_are_within_their_limits_with_virtual_ips() {
    in_namespaces(3, async |lan| gap_table(Some(lan)).await);
}

async fn gap_table(lan: Option<&Lan>) {
    let mut rig = Rig::prepare(lan, "");
    rig.cluster.start_all().await.unwrap();
    let mut calls = Vec::new();
    for node in (0..3 * CALLS_PER_NODE).map(|place| place % 3 + 1) {
        calls.push((node, rig.call(node).await));
    }
    let mut table: BTreeMap<Row, Vec<Duration>> = BTreeMap::new();
    for _ in 0..ROUNDS {
        for (row, gaps) in round(&mut rig, &calls).await {
            table.entry(row).or_default().extend(gaps);
        }
    }
    let network = if lan.is_some() { "netlink" } else { "bind" };
    println!("\ngap in ms, {network:<25} streams median    p99    max  limit");
    let mut exceeded = Vec::new();
    for ((title, limited, limit), mut gaps) in table {
        gaps.sort_unstable();
        let ms = |percent| percentile(&gaps, percent).unwrap().as_millis();
        let count = gaps.len();
        let median = ms(50);
        let p99 = ms(99);
        let max = ms(100);
        println!("gap: {title:<36} {count:>2} {median:>6} {p99:>6} {max:>6} {limit:>6}");
        exceeded.extend((ms(limited) > limit).then_some(title));
    }
    assert!(exceeded.is_empty(), "the limit is exceeded for {exceeded:?}");
    // The last round has left no quorum.
    rig.recover(&calls).await;
    for (_, call) in &calls {
        assert_eq!(call.foreign_packets(), 0);
        call.hang_up().await.unwrap();
    }
    rig.cluster.pass().unwrap();
}

/// Injects each fault once.
async fn round(rig: &mut Rig, calls: &[(u64, Conversation)]) -> Vec<(Row, Vec<Duration>)> {
    let mut rows = Vec::new();
    for row in [FOLLOWER, LEADER] {
        let leader = rig.recover(calls).await;
        let victim = if row == LEADER { leader } else { leader % 3 + 1 };
        let since = rig.clock.now();
        rig.cluster.kill(victim).unwrap();
        rig.wait_taken_over(victim).await;
        rows.push((row, rig.gaps(calls, since, |node| node == victim).await));
        if row == LEADER {
            rows.push((ELECTION, rig.gaps(calls, since, |node| node != victim).await));
        }
    }

    let leader = rig.recover(calls).await;
    let victim = leader % 3 + 1;
    let admin = rig.cluster.admin(leader);
    let since = rig.clock.now();
    admin.send(api::drain_node(victim)).await.unwrap();
    rig.wait_taken_over(victim).await;
    rig.gaps(calls, since, |node| node == victim).await;
    admin.send(api::undrain_node(victim)).await.unwrap();
    rig.cluster.wait_healthy(LIMIT).await.unwrap();
    rows.push((DRAIN, rig.gaps(calls, since, |node| node == victim).await));

    let since = rig.clock.now();
    rig.cluster.node(victim).unwrap().kill_relay().unwrap();
    rows.push((CRASH, rig.gaps(calls, since, |node| node == victim).await));

    let survivor = rig.recover(calls).await % 3 + 1;
    let since = rig.clock.now();
    for id in (1..=3).filter(|id| *id != survivor) {
        rig.cluster.kill(id).unwrap();
    }
    let (_, call) = calls.iter().find(|(node, _)| *node == survivor).unwrap();
    call.audio_from(since + 5 * SECOND).await.unwrap();
    rows.push((NO_QUORUM, rig.gaps(calls, since, |node| node == survivor).await));
    rows
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an idle machine; run by make chaos"]
async fn a_drain_of_a_fixed_address_costs_at_most_100_ms() {
    let mut rig = Rig::with_scope(None, Some("node"), "");
    rig.cluster.start_all().await.unwrap();
    let mut calls = Vec::new();
    for _ in 0..CALLS_PER_NODE {
        calls.push((1, rig.call(1).await));
    }
    rig.gaps(&calls, rig.clock.now(), |_| true).await;
    let since = rig.clock.now();
    // A shutdown drains the node, and waits until no call needs its relay.
    rig.cluster.node(1).unwrap().terminate(LIMIT).await.unwrap();
    let gaps = rig.gaps(&calls, since, |_| true).await;
    println!("gap: drain of a fixed address: {:?}", gaps.iter().max());
    assert!(gaps.iter().all(|gap| gap.as_millis() <= 100), "{gaps:?}");
    for (_, call) in &calls {
        assert_ne!(call.caller.remote().unwrap().ip(), rig.cluster.sip(1).ip());
        assert_eq!(call.foreign_packets(), 0);
        call.hang_up().await.unwrap();
    }
    rig.cluster.pass().unwrap();
}

#[test]
#[ignore = "needs an idle machine; run by make chaos"]
fn audio_resumes_within_the_promised_time_after_a_power_loss() {
    const LIMIT_MS: u128 = 2500;
    for role in ["follower", "leader"] {
        // A node that fails repeatedly is given more time, so each case has new hosts.
        in_namespaces(3, async |lan| {
            let mut rig = Rig::prepare(Some(lan), "");
            rig.cluster.start_all().await.unwrap();
            let leader = rig.cluster.leader().await.unwrap();
            let victim = if role == "leader" { leader } else { leader % 3 + 1 };
            let call = rig.call(victim).await;
            let since = rig.clock.now();
            rig.cluster.power_off(victim).unwrap();
            let host = Lan::host_name(victim);
            lan.separate(&host, &lan.others(victim, true)).unwrap();
            lan.ip(&host, "link set eth1 down").unwrap();
            call.audio_from(rig.clock.now() + SECOND).await.unwrap();
            let gaps = call.gaps(since);
            println!("gap: audio, the holder is the {role} and loses power: {gaps:?}");
            assert!(gaps.iter().all(|gap| gap.as_millis() <= LIMIT_MS), "{gaps:?}");
            call.hang_up().await.unwrap();
            rig.cluster.pass().unwrap();
        });
    }
}

#[test]
#[ignore = "run by make chaos"]
fn a_successor_takes_the_audio_from_a_holder_that_is_cut_off_from_the_cluster() {
    in_namespaces(3, async |lan| {
        let mut rig = Rig::prepare(Some(lan), "");
        rig.cluster.start_all().await.unwrap();
        let call = rig.call(1).await;
        let since = rig.clock.now();
        let address = format!(" {}/", rig.cluster.sip(1).ip());
        let holds = |host| lan.ip(host, "address show eth0").unwrap().contains(&address);
        lan.ip("n1", "link set eth1 down").unwrap();
        while holds("n1") || !(holds("n2") || holds("n3")) {
            assert!(rig.clock.now() < since + 20 * SECOND, "the address has not moved");
            call.audio_from(rig.clock.now() + SECOND / 5).await.unwrap();
        }
        call.audio_from(rig.clock.now() + SECOND).await.unwrap();
        let gaps = call.gaps(since);
        println!("gap: holder cut off from the cluster: {gaps:?}");
        assert!(gaps.iter().all(|gap| gap.as_millis() <= LEADER.2), "{gaps:?}");
        // The old holder no longer matters.
        let since = rig.clock.now();
        rig.cluster.kill(1).unwrap();
        call.audio_from(since + SECOND).await.unwrap();
        assert_eq!(call.gaps(since), [Duration::ZERO; 2]);
        call.hang_up().await.unwrap();
        rig.cluster.pass().unwrap();
    });
}

#[test]
#[ignore = "run by make chaos"]
fn a_phone_behind_nat_has_two_way_audio() {
    // Host 4 is the NAT router, and host 5 the phone.
    in_namespaces(5, async |lan| {
        let link =
            format!("link add inside type veth peer name inside netns {}", lan.namespace("n5"));
        for (host, command) in [
            ("n5", "link delete eth0"),
            ("n4", &link),
            ("n4", "address add 192.168.7.1/24 dev inside"),
            ("n4", "link set inside up"),
            ("n5", "address add 192.168.7.2/24 dev inside"),
            ("n5", "link set inside up"),
            ("n5", "route add default via 192.168.7.1"),
        ] {
            lan.ip(host, command).unwrap();
        }
        lan.enter("n4").unwrap();
        fs::write("/proc/sys/net/ipv4/ip_forward", "1").unwrap();
        run("nft add table ip nat").unwrap();
        run("nft add chain ip nat out { type nat hook postrouting priority 100 ; }").unwrap();
        run("nft add rule ip nat out oifname eth0 masquerade random").unwrap();
        lan.enter("client").unwrap();

        let [a, b, c] = Lan::networks().0;
        let router = SocketAddr::from(([a, b, c, 14], SIP_PORT));
        let mut rig = Rig::prepare(Some(lan), &trunk_config("33", router, ""));
        rig.cluster.start_all().await.unwrap();
        lan.enter("n5").unwrap();
        let phone = AudioPhone::bind(&rig.clock, ([192, 168, 7, 2], SIP_PORT).into()).unwrap();
        let caller = phone.dial("32001", rig.cluster.sip(1), AudioOptions::default()).unwrap();
        lan.enter("client").unwrap();
        let call =
            Conversation::answer(caller, &rig.callee, AudioOptions::default()).await.unwrap();
        assert_eq!(call.callee.remote().unwrap().ip(), rig.cluster.sip(1).ip());
        rig.survives_a_kill(&call).await;
    });
}

#[test]
#[ignore = "run by make chaos"]
fn an_ipv6_phone_talks_to_an_ipv4_phone() {
    in_namespaces(3, async |lan| {
        let at = |host: u64| format!("[fd77::{host}]:{SIP_PORT}").parse::<SocketAddr>().unwrap();
        lan.ip("client", "address add fd77::100/64 dev eth0 nodad").unwrap();
        let mut rig = Rig::prepare(Some(lan), &trunk_config("33", at(100), ""));
        for id in 1..=3 {
            let own = format!("address add fd77::{}/64 dev eth0 nodad", 10 + id);
            lan.ip(&Lan::host_name(id), &own).unwrap();
            let path = &rig.cluster.node(id).unwrap().config;
            let listener = format!("[[sip.listener]]\naddress = \"{}\"\n", at(20 + id));
            fs::write(path, fs::read_to_string(path).unwrap() + &listener).unwrap();
        }
        rig.cluster.start_all().await.unwrap();
        let phone = AudioPhone::bind(&rig.clock, at(100)).unwrap();
        let call = Conversation::start(&phone, &rig.callee, "32001", at(21)).await.unwrap();
        assert_eq!(call.caller.remote().unwrap().ip(), at(21).ip());
        assert_eq!(call.callee.remote().unwrap().ip(), rig.cluster.sip(1).ip());
        rig.survives_a_kill(&call).await;
    });
}

//! Gossip over real sockets on the loopback interface.

use std::net::SocketAddr;
use std::time::Duration;

use holdline_model::{ClusterId, Incarnation, Name, NodeId};
use metrics_util::debugging::{DebugValue, DebuggingRecorder, Snapshotter};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::*;

const KEY: &str = "the key of the tests' cluster";
const CLUSTER: ClusterId = ClusterId(77);

/// Returns an address whose port is currently free.
fn free() -> SocketAddr {
    std::net::UdpSocket::bind("127.0.0.1:0").unwrap().local_addr().unwrap()
}

fn status(node: u64) -> GossipStatus {
    GossipStatus {
        trunks: std::collections::BTreeMap::new(),
        incarnation: Incarnation(node * 100),
        pop: Name::from("fra1"),
        sip: vec![SocketAddr::from(([127, 0, 3, 1], 5060))],
        rpc: ([127, 0, 0, 1], 7000).into(),
        admin: SocketAddr::from(([127, 0, 0, 1], 8000)),
        version: "0.1.0".to_owned(),
        reads: holdline_model::Format(3),
        load: NodeLoad::default(),
    }
}

fn options(node: u64, listen: SocketAddr, seed: SocketAddr) -> GossipOptions {
    let keyring = keyring(CLUSTER, KEY);
    let mut options = GossipOptions::new(NodeId(node), 1, keyring, listen);
    options.interval = Duration::from_millis(50);
    options.seeds = vec![seed.to_string()];
    options
}

fn keyring(cluster: ClusterId, key: &str) -> GossipKeyring {
    GossipKeyring::new(cluster.into(), &[key.parse().unwrap()])
}

struct GossipingNode {
    gossip: Gossip,
    tasks: TaskTracker,
    stop: CancellationToken,
}

async fn start(options: GossipOptions) -> GossipingNode {
    let tasks = TaskTracker::new();
    let stop = CancellationToken::new();
    let status = status(options.node.0);
    let gossip = Gossip::start(options, status, &tasks, stop.clone()).await.unwrap();
    GossipingNode { gossip, tasks, stop }
}

impl GossipingNode {
    async fn sees(&self, what: &str, expected: impl FnMut(&ClusterView) -> bool) {
        let mut view = self.gossip.view();
        let limit = Duration::from_secs(20);
        if tokio::time::timeout(limit, view.wait_for(expected)).await.is_err() {
            panic!("{what}: {:?}", self.gossip.view().borrow());
        }
    }

    fn live(&self) -> Vec<u64> {
        self.gossip.view().borrow().live.keys().map(|node| node.0).collect()
    }

    async fn stop(self) {
        self.stop.cancel();
        self.tasks.close();
        let ended = tokio::time::timeout(Duration::from_secs(5), self.tasks.wait()).await;
        ended.expect("gossip ends");
    }
}

fn live(view: &ClusterView) -> Vec<u64> {
    view.live.keys().map(|node| node.0).collect()
}

#[tokio::test]
async fn three_nodes_find_each_other_from_one_seed() {
    let seed = free();
    let nodes = [
        start(options(1, seed, seed)).await,
        start(options(2, free(), seed)).await,
        start(options(3, free(), seed)).await,
    ];
    for node in &nodes {
        node.sees("all three", |view| live(view) == [1, 2, 3]).await;
        let view = node.gossip.view().borrow().clone();
        assert_eq!(view.live[&NodeId(3)].status, status(3));
        assert!(view.dead.is_empty());
    }
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test]
async fn a_restarted_node_wins_even_if_its_last_run_had_a_higher_generation() {
    let seed = free();
    let listener = start(options(1, seed, seed)).await;
    let mut remote = listener.gossip.broadcast().remote();
    for (generation, text) in [(7_200_000, "old"), (2, "new")] {
        let run = start(GossipOptions { generation, ..options(2, free(), seed) }).await;
        assert!(run.gossip.broadcast().publish("bans", text.to_owned()));
        let update = remote
            .wait_for(|remote| remote.get(&NodeId(2)).is_some_and(|state| state["bans"] == text));
        tokio::time::timeout(Duration::from_secs(40), update).await.expect(text).unwrap();
        run.stop().await;
    }
    listener.stop().await;
}

#[tokio::test]
async fn a_broadcast_is_received_and_outlives_its_sender() {
    let seed = free();
    let first = start(options(1, seed, seed)).await;
    let second = start(options(2, free(), seed)).await;
    let mut remote = second.gossip.broadcast().remote();
    assert!(first.gossip.broadcast().publish("bans", "10.0.0.1 for ever".to_owned()));
    let has_text = |text: &'static str| {
        move |remote: &std::sync::Arc<NodeTexts>| {
            remote.get(&NodeId(1)).and_then(|topics| topics.get("bans")).map(String::as_str)
                == Some(text)
        }
    };
    let limit = Duration::from_secs(20);
    let update = tokio::time::timeout(limit, remote.wait_for(has_text("10.0.0.1 for ever"))).await;
    update.expect("the second node receives it").unwrap();
    assert!(
        first.gossip.broadcast().remote().borrow().is_empty(),
        "a node does not receive its own texts"
    );
    first.stop().await;
    // The first node's new run has published nothing yet, so the texts of its earlier run remain.
    let again = start(GossipOptions { generation: 2, ..options(1, free(), seed) }).await;
    let third = start(options(3, free(), second_address(&second).await)).await;
    let mut remote = third.gossip.broadcast().remote();
    let update = tokio::time::timeout(limit, remote.wait_for(has_text("10.0.0.1 for ever"))).await;
    update.expect("a new node receives it too").unwrap();
    for node in [second, again, third] {
        node.stop().await;
    }
}

async fn second_address(node: &GossipingNode) -> SocketAddr {
    let mut view = node.gossip.view();
    let seen = view.wait_for(|view| view.live.contains_key(&NodeId(2))).await.unwrap();
    seen.live[&NodeId(2)].gossip
}

#[tokio::test]
async fn a_changed_load_reaches_the_others() {
    let seed = free();
    let first = start(options(1, seed, seed)).await;
    let second = start(options(2, free(), seed)).await;
    second.sees("the first", |view| live(view) == [1, 2]).await;
    let load = NodeLoad {
        calls: 4711,
        cpu_percent: Some(35),
        safe: true,
        full: true,
        settled: true,
        media_overloaded: true,
        ..NodeLoad::default()
    };
    first.gossip.set_load(load.clone());
    let busy = |view: &ClusterView| {
        view.live.get(&NodeId(1)).is_some_and(|member| member.status.load == load)
    };
    second.sees("the load", busy).await;
    first.gossip.set_load(NodeLoad::default());
    second.sees("no load", |view| !busy(view)).await;
}

#[tokio::test]
async fn a_stopped_node_is_shown_dead_and_live_again_after_a_restart() {
    let seed = free();
    let first = start(options(1, seed, seed)).await;
    let listen = free();
    let second = start(options(2, listen, seed)).await;
    first.sees("both", |view| live(view) == [1, 2]).await;
    second.stop().await;
    let dead = |view: &ClusterView| live(view) == [1] && view.dead.contains_key(&NodeId(2));
    first.sees("the death", dead).await;
    let _again = start(GossipOptions { generation: 2, ..options(2, listen, seed) }).await;
    let back = |view: &ClusterView| live(view) == [1, 2] && view.dead.is_empty();
    first.sees("the return", back).await;
}

#[tokio::test]
async fn nodes_with_another_key_or_cluster_id_are_ignored_and_counted() {
    let recorder = DebuggingRecorder::new();
    let snapshotter = recorder.snapshotter();
    let _counting = metrics::set_default_local_recorder(&recorder);
    let seed = free();
    let first = start(options(1, seed, seed)).await;
    let second = start(options(2, free(), seed)).await;
    first.sees("both", |view| live(view) == [1, 2]).await;
    assert_eq!(foreign(&snapshotter), 0);
    let mut other_key = options(8, free(), seed);
    other_key.keyring = keyring(CLUSTER, "another key, as long");
    let mut other_cluster = options(9, free(), seed);
    other_cluster.keyring = keyring(ClusterId(78), KEY);
    let mut seen = 0;
    for outsider in [other_key, other_cluster] {
        let node = outsider.node.0;
        let outsider = start(outsider).await;
        // Three gossip rounds are enough to show that it has no effect.
        let before = seen;
        let counted = async {
            while seen < before + 3 {
                tokio::time::sleep(Duration::from_millis(10)).await;
                seen += foreign(&snapshotter);
            }
        };
        tokio::time::timeout(Duration::from_secs(10), counted).await.expect("counted");
        outsider.sees("itself", |view| live(view) == [node]).await;
        assert_eq!(first.live(), [1, 2]);
        assert_eq!(second.live(), [1, 2]);
        assert!(first.gossip.view().borrow().dead.is_empty());
        outsider.stop().await;
    }
}

#[tokio::test]
async fn random_datagrams_are_harmless() {
    let seed = free();
    let first = start(options(1, seed, seed)).await;
    let noise = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    for length in [0, 1, 2, 24, 25, 41, 1500, 65_507] {
        noise.send_to(&vec![1; length], seed).unwrap();
    }
    let second = start(options(2, free(), seed)).await;
    first.sees("both, after the noise", |view| live(view) == [1, 2]).await;
    second.stop().await;
}

/// Replaying a captured datagram from a spoofed address must not amplify traffic.
#[tokio::test]
async fn a_replayed_datagram_gets_only_one_response() {
    let seed = free();
    let first = start(options(1, seed, seed)).await;
    let sniffer = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let second = start(options(2, free(), sniffer.local_addr().unwrap())).await;
    let mut buffer = vec![0; 65_536];
    let (length, _) = sniffer.recv_from(&mut buffer).await.unwrap();
    let captured = buffer[..length].to_vec();
    second.stop().await;
    while sniffer.try_recv_from(&mut buffer).is_ok() {}
    for _ in 0..50 {
        sniffer.send_to(&captured, seed).await.unwrap();
    }
    let responses = async {
        for _ in 0..2 {
            sniffer.recv_from(&mut buffer).await.unwrap();
        }
    };
    let more = tokio::time::timeout(Duration::from_millis(500), responses).await;
    assert!(more.is_err(), "a replay got a response");
    first.stop().await;
}

#[tokio::test]
async fn the_bind_error_names_the_address() {
    let taken = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let listen = taken.local_addr().unwrap();
    let tasks = TaskTracker::new();
    let stop = CancellationToken::new();
    let error = Gossip::start(options(1, listen, listen), status(1), &tasks, stop).await;
    let text = error.unwrap_err().to_string();
    assert!(text.contains(&listen.to_string()) && text.contains("in use"), "{text}");
}

/// Returns the number of foreign datagrams since the last call.
fn foreign(snapshotter: &Snapshotter) -> u64 {
    let entries = snapshotter.snapshot().into_vec();
    let is_foreign = |key: &metrics::Key| {
        key.name() == "holdline_gossip_dropped_total"
            && key.labels().any(|label| label.value() == "foreign")
    };
    let counts = entries.into_iter().filter_map(|(key, _, _, value)| match value {
        DebugValue::Counter(count) if is_foreign(key.key()) => Some(count),
        _ => None,
    });
    counts.sum()
}

#[tokio::test]
async fn an_exit_notice_counts_only_if_it_is_encrypted_with_the_key_of_this_cluster() {
    let sender = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let listen = std::net::UdpSocket::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let (exits, mut received) = tokio::sync::mpsc::channel(4);
    let _node = start(GossipOptions { exits: Some(exits), ..options(1, listen, listen) }).await;
    let exit =
        |node| super::ExitedRun { node: NodeId(node), incarnation: holdline_model::Incarnation(7) };
    for (node, keyring) in [
        (2, keyring(CLUSTER, "another key that is long enough")),
        (3, keyring(ClusterId(CLUSTER.0 + 1), KEY)),
        (4, keyring(CLUSTER, KEY)),
    ] {
        sender.send_to(&exit(node).encrypt(&keyring).unwrap(), listen).await.unwrap();
    }
    assert_eq!(received.recv().await, Some(exit(4)));
}

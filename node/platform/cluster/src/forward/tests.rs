//! Two or more nodes with real gRPC servers on the loopback interface.

use std::assert_matches;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdline_model::{ClusterId, Flow, Millis, NodeId, Transport};
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio_stream::wrappers::TcpListenerStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::transport::Server;

use super::*;

const CLUSTER: ClusterId = ClusterId(5);
const SECRET: &str = "000102030405060708090a0b0c0d0e0f";
const LIMIT: Duration = Duration::from_secs(10);

fn options(node: u64) -> ForwardOptions {
    ForwardOptions::new(CLUSTER.into(), NodeId(node), SECRET.parse().unwrap())
}

/// Divides a number by the ID of the node, and fails if there is a remainder.
#[derive(Serialize, Deserialize)]
struct Divide(u64);

impl Query for Divide {
    const NAME: &'static str = "Divide";
    type Response = u64;
}

/// Serves [`Divide`] until the returned value is dropped.
fn serve_queries(forwarder: &Forwarder) -> Arc<u64> {
    let node = Arc::new(forwarder.inner.options.node.0);
    forwarder.serve(&node, |node, _, Divide(number)| async move {
        if number % *node == 0 { Ok(number / *node) } else { Err("a remainder".to_owned()) }
    });
    node
}

/// A node that serves the forwarding service.
struct ForwardingNode {
    rpc: SocketAddr,
    forwarder: Forwarder,
    received: mpsc::Receiver<Vec<ForwardedDatagram>>,
    tasks: TaskTracker,
    stop: CancellationToken,
}

async fn serve(options: &ForwardOptions) -> ForwardingNode {
    serve_at(options, "127.0.0.1:0".parse().unwrap()).await
}

async fn serve_at(options: &ForwardOptions, at: SocketAddr) -> ForwardingNode {
    let (forwarder, tasks, stop) = forwarder(options.clone());
    let listener = TcpListener::bind(at).await.unwrap();
    let rpc = listener.local_addr().unwrap();
    let (service, received) = service(&forwarder);
    let server = Server::builder().add_service(service);
    let stopped = stop.clone();
    tasks.spawn(async move {
        let incoming = TcpListenerStream::new(listener);
        server.serve_with_incoming_shutdown(incoming, stopped.cancelled()).await.unwrap();
    });
    ForwardingNode { rpc, forwarder, received, tasks, stop }
}

impl ForwardingNode {
    async fn next(&mut self) -> Vec<ForwardedDatagram> {
        let batch = tokio::time::timeout(LIMIT, self.received.recv()).await;
        batch.expect("a batch in time").expect("an open queue")
    }

    /// Returns the payloads of at least the next `count` datagrams.
    async fn payloads(&mut self, count: usize) -> Vec<Bytes> {
        let mut payloads = Vec::new();
        while payloads.len() < count {
            payloads.extend(self.next().await.into_iter().map(|received| received.bytes));
        }
        payloads
    }

    async fn stop(self) {
        self.stop.cancel();
        self.tasks.close();
        tokio::time::timeout(LIMIT, self.tasks.wait()).await.expect("the server ends");
    }
}

fn forwarder(options: ForwardOptions) -> (Forwarder, TaskTracker, CancellationToken) {
    let tasks = TaskTracker::new();
    let stop = CancellationToken::new();
    (Forwarder::new(options, tasks.clone(), stop.clone()), tasks, stop)
}

fn set_peer(forwarder: &Forwarder, node: u64, rpc: SocketAddr, alive: bool) {
    forwarder
        .set_peers(&[(NodeId(node), ForwardPeer { rpc: rpc.into(), alive, relay: None })].into());
}

fn local() -> SocketAddr {
    "127.0.0.11:5060".parse().unwrap()
}

fn flow() -> Flow {
    let peer = "[2001:db8::1]:5062".parse().unwrap();
    Flow::new(Transport::Tls, local(), peer)
}

fn ingress(forwarder: &Forwarder, payload: &str) -> ForwardOutcome {
    let bytes = Bytes::copy_from_slice(payload.as_bytes());
    forwarder.ingress(NodeId(2), flow(), bytes, 0, Some(Millis(7)))
}

#[tokio::test]
async fn audio_arrives_directly_or_through_a_relay_and_never_displaces_sip() {
    use holdline_model::conference::ConferenceId;
    use holdline_model::{CallId, SlotId};

    let mut two = serve(&options(2)).await;
    let three = serve(&options(3)).await;
    set_peer(&three.forwarder, 2, two.rpc, true);
    let mut audio = two.forwarder.receive_audio();
    let (one, ..) = forwarder(ForwardOptions { queue_datagrams: 1, ..options(1) });
    for (number, relay) in [(1, None), (2, Some(NodeId(3)))] {
        let peer = |rpc: SocketAddr, relay| ForwardPeer { rpc: rpc.into(), alive: true, relay };
        let peers = [(NodeId(2), peer(two.rpc, relay)), (NodeId(3), peer(three.rpc, None))];
        one.set_peers(&peers.into());
        let conference = ConferenceId { call: CallId { slot: SlotId(1), nonce: 1 }, number };
        let messages = vec![ConferenceMessage::Subscribe { conference, calls: Vec::new() }];
        (0..1_000).for_each(|_| one.send_audio(NodeId(2), messages.clone()));
        assert_eq!(ingress(&one, "INVITE"), ForwardOutcome::Queued);
        assert_eq!(two.payloads(1).await, ["INVITE"]);
        // Audio that has waited for the connection may have become stale.
        let expected = Some((NodeId(1), messages.clone()));
        let arrival = async {
            loop {
                one.send_audio(NodeId(2), messages.clone());
                let received = tokio::time::timeout(Duration::from_millis(20), audio.recv()).await;
                if received.is_ok_and(|received| received == expected) {
                    return;
                }
            }
        };
        tokio::time::timeout(LIMIT, arrival).await.unwrap();
    }
}

#[tokio::test]
async fn a_relay_carries_datagrams_around_a_broken_path_without_using_up_a_hop() {
    let mut two = serve(&options(2)).await;
    let mut three = serve(&options(3)).await;
    let (one, ..) = forwarder(options(1));
    let peer = |rpc: SocketAddr, relay: Option<u64>| ForwardPeer {
        rpc: rpc.into(),
        alive: true,
        relay: relay.map(NodeId),
    };
    let broken = "127.0.0.1:1".parse().unwrap();
    one.set_peers(&[(NodeId(2), peer(broken, Some(3))), (NodeId(3), peer(three.rpc, None))].into());
    // The relay ignores its own detour, which would send the datagram back.
    let peers = [(NodeId(1), peer(broken, None)), (NodeId(2), peer(two.rpc, Some(1)))];
    three.forwarder.set_peers(&peers.into());
    one.egress(NodeId(2), flow(), "far".into(), MAX_HOPS - 1);
    one.egress(NodeId(3), flow(), "near".into(), 0);
    let direction = Direction::Egress;
    let bytes = "far".into();
    assert_eq!(
        two.next().await,
        [ForwardedDatagram { direction, flow: flow(), bytes, hops: MAX_HOPS, arrived: None }]
    );
    assert_eq!(three.payloads(1).await, ["near"]);
}

#[tokio::test]
async fn ingress_and_egress_datagrams_arrive_intact_and_in_order() {
    let mut two = serve(&options(2)).await;
    let (one, ..) = forwarder(options(1));
    set_peer(&one, 2, two.rpc, true);
    assert_eq!(ingress(&one, "INVITE"), ForwardOutcome::Queued);
    let big = Bytes::from(vec![7; 65_507]);
    assert_eq!(one.egress(NodeId(2), flow(), big.clone(), 1), ForwardOutcome::Queued);
    let mut got = two.next().await;
    while got.len() < 2 {
        got.extend(two.next().await);
    }
    let datagram = |direction, bytes, hops, arrived| ForwardedDatagram {
        direction,
        flow: flow(),
        bytes,
        hops,
        arrived,
    };
    let expected = [
        datagram(Direction::Ingress, Bytes::from_static(b"INVITE"), 1, Some(Millis(7))),
        datagram(Direction::Egress, big, 2, None),
    ];
    assert_eq!(got, expected);
}

#[tokio::test]
async fn many_datagrams_travel_in_batches() {
    let mut two = serve(&options(2)).await;
    let (one, ..) = forwarder(options(1));
    set_peer(&one, 2, two.rpc, true);
    let sent: Vec<_> = (0..5000).map(|number| format!("datagram {number}")).collect();
    for payload in &sent {
        assert_eq!(ingress(&one, payload), ForwardOutcome::Queued);
    }
    let mut batches = 0;
    let mut got = Vec::new();
    while got.len() < sent.len() {
        got.extend(two.next().await.into_iter().map(|received| received.bytes));
        batches += 1;
    }
    assert_eq!(got, sent);
    assert!(batches < 500, "{batches} batches for 5000 datagrams");
}

#[tokio::test]
async fn a_datagram_is_forwarded_twice_at_most() {
    let mut two = serve(&options(2)).await;
    let (one, ..) = forwarder(options(1));
    set_peer(&one, 2, two.rpc, true);
    let send = |hops| one.ingress(NodeId(2), flow(), Bytes::from_static(b"x"), hops, None);
    assert_eq!(send(0), ForwardOutcome::Queued);
    assert_eq!(send(1), ForwardOutcome::Queued);
    assert_eq!(send(2), ForwardOutcome::TooManyHops);
    assert_eq!(send(255), ForwardOutcome::TooManyHops);
    assert_eq!(two.payloads(2).await.len(), 2);
}

#[tokio::test]
async fn nothing_is_forwarded_to_an_unknown_node_or_to_itself() {
    let (one, ..) = forwarder(options(1));
    assert_eq!(ingress(&one, "x"), ForwardOutcome::UnknownNode);
    set_peer(&one, 1, local(), true);
    assert_eq!(one.ingress(NodeId(1), flow(), "x".into(), 0, None), ForwardOutcome::UnknownNode);
    let error = one.query(NodeId(2), &Divide(6)).await.unwrap_err();
    assert_matches!(error, QueryError::UnknownNode { node: NodeId(2) });
}

#[tokio::test]
async fn a_full_queue_drops_the_newest() {
    let (one, ..) = forwarder(ForwardOptions { queue_datagrams: 3, ..options(1) });
    // The peer is down. The task may hold one datagram in addition to the queue.
    set_peer(&one, 2, "127.0.0.1:1".parse().unwrap(), false);
    let outcomes: Vec<_> = (0..10).map(|_| ingress(&one, "x")).collect();
    assert_eq!(outcomes[..3], [ForwardOutcome::Queued; 3]);
    assert_eq!(outcomes[4..], [ForwardOutcome::QueueFull; 6]);
}

#[tokio::test]
async fn a_slow_consumer_does_not_block_the_stream() {
    let mut two = serve(&ForwardOptions { inbox_batches: 1, ..options(2) }).await;
    let (one, ..) = forwarder(options(1));
    set_peer(&one, 2, two.rpc, true);
    ingress(&one, "first");
    // While the first batch is not consumed, the rest is dropped instead of piling up.
    let queue = one.inner.links.load()[&NodeId(2)].queue.clone();
    let drained = || queue.reserve_many(queue.max_capacity());
    tokio::time::timeout(LIMIT, drained()).await.expect("the first is sent").map(drop).unwrap();
    tokio::time::sleep(Duration::from_millis(100)).await;
    for number in 0..2000 {
        ingress(&one, &number.to_string());
    }
    tokio::time::timeout(LIMIT, drained()).await.expect("the stream flows").map(drop).unwrap();
    assert_eq!(two.payloads(1).await, ["first"]);
}

#[tokio::test]
async fn the_backoff_ends_when_the_peer_is_reported_alive() {
    let mut two = serve(&options(2)).await;
    let rpc = two.rpc;
    let pause = Duration::from_secs(600);
    let stale_after = Duration::from_secs(600);
    let long_backoff =
        ForwardOptions { retry_pause: pause, retry_pause_max: pause, stale_after, ..options(1) };
    let (one, ..) = forwarder(long_backoff);
    set_peer(&one, 2, rpc, true);
    ingress(&one, "before");
    assert_eq!(two.payloads(1).await, ["before"]);
    two.stop().await;
    set_peer(&one, 2, rpc, false);
    // Some datagrams are lost with the stream, and the task then backs off for ten minutes.
    for _ in 0..20 {
        ingress(&one, "meanwhile");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let mut two = serve_at(&options(2), rpc).await;
    set_peer(&one, 2, rpc, true);
    ingress(&one, "after");
    let reached = async { while !two.payloads(1).await.contains(&Bytes::from_static(b"after")) {} };
    tokio::time::timeout(LIMIT, reached).await.expect("delivery long before the backoff ends");
}

#[tokio::test]
async fn stale_datagrams_are_not_sent() {
    let stale_after = Duration::from_millis(200);
    let (one, ..) = forwarder(ForwardOptions { stale_after, ..options(1) });
    let rpc = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    set_peer(&one, 2, rpc, false);
    ingress(&one, "old");
    ingress(&one, "old, too");
    tokio::time::sleep(stale_after * 2).await;
    let mut two = serve_at(&options(2), rpc).await;
    ingress(&one, "new");
    set_peer(&one, 2, rpc, true);
    assert_eq!(two.payloads(1).await, ["new"]);
}

#[tokio::test]
async fn queued_messages_from_an_address_that_is_declared_dead_are_not_sent() {
    let stale_after = Duration::from_secs(600);
    let (one, ..) = forwarder(ForwardOptions { stale_after, ..options(1) });
    let rpc = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    set_peer(&one, 2, rpc, false);
    one.egress(NodeId(2), flow(), Bytes::from_static(b"superseded"), 0);
    ingress(&one, "received");
    one.discard_from(local());
    let mut two = serve_at(&options(2), rpc).await;
    one.egress(NodeId(2), flow(), Bytes::from_static(b"later"), 0);
    set_peer(&one, 2, rpc, true);
    assert_eq!(two.payloads(2).await, ["received", "later"]);
}

#[tokio::test]
async fn the_stream_follows_a_change_of_address() {
    let mut first = serve(&options(2)).await;
    let mut second = serve(&options(2)).await;
    let (one, ..) = forwarder(options(1));
    set_peer(&one, 2, first.rpc, true);
    ingress(&one, "here");
    assert_eq!(first.payloads(1).await, ["here"]);
    set_peer(&one, 2, second.rpc, true);
    let moved = async {
        loop {
            ingress(&one, "there");
            if tokio::time::timeout(Duration::from_millis(50), second.next()).await.is_ok() {
                return;
            }
        }
    };
    tokio::time::timeout(LIMIT, moved).await.expect("the new address is used");
}

#[tokio::test]
async fn a_wrong_secret_cluster_or_recipient_is_rejected() {
    let mut two = serve(&options(2)).await;
    let (secret, ..) = forwarder(ForwardOptions {
        secret: "ff0102030405060708090a0b0c0d0e0f".parse().unwrap(),
        ..options(1)
    });
    let (cluster, ..) = forwarder(ForwardOptions { cluster: ClusterId(6).into(), ..options(1) });
    for outsider in [&secret, &cluster] {
        set_peer(outsider, 2, two.rpc, true);
        let error = outsider.query(NodeId(2), &Divide(6)).await.unwrap_err();
        assert_matches!(error, QueryError::Rejected { .. });
        ingress(outsider, "foreign");
    }
    // A node also rejects datagrams that are addressed to another node.
    let (one, ..) = forwarder(options(1));
    set_peer(&one, 3, two.rpc, true);
    one.ingress(NodeId(3), flow(), Bytes::from_static(b"misdirected"), 0, None);
    tokio::time::sleep(Duration::from_millis(300)).await;
    set_peer(&one, 2, two.rpc, true);
    ingress(&one, "ours");
    assert_eq!(two.payloads(1).await, ["ours"]);
}

#[tokio::test]
async fn a_query_gets_a_response_only_while_its_handler_exists() {
    let two = serve(&options(2)).await;
    let (one, ..) = forwarder(options(1));
    set_peer(&one, 2, two.rpc, true);
    let error = async |number| one.query(NodeId(2), &Divide(number)).await.unwrap_err().to_string();
    assert!(error(6).await.contains("incompatible versions"));
    let server = serve_queries(&two.forwarder);
    assert_eq!(one.query(NodeId(2), &Divide(6)).await.unwrap(), 3);
    assert_eq!(error(7).await, "node 2 cannot serve the request: a remainder");
    drop(server);
    assert!(error(6).await.contains("stopping"));
}

#[tokio::test]
async fn a_query_to_all_nodes_includes_this_one_and_names_those_without_a_response() {
    let two = serve(&options(2)).await;
    let four = serve(&options(4)).await;
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let (one, ..) = forwarder(ForwardOptions { request_timeout: LIMIT * 2, ..options(1) });
    let _servers = [&one, &two.forwarder, &four.forwarder].map(serve_queries);
    let peers = [(2, two.rpc), (3, silent.local_addr().unwrap()), (4, four.rpc)];
    one.set_peers(
        &peers
            .map(|(node, rpc)| {
                (NodeId(node), ForwardPeer { rpc: rpc.into(), alive: true, relay: None })
            })
            .into(),
    );
    let deadline = |node| tokio::time::sleep(if node == NodeId(3) { LIMIT / 100 } else { LIMIT });
    let all = one.query_all((1..=5).map(NodeId), &Divide(6), deadline);
    let responses = tokio::time::timeout(LIMIT, all).await.expect("the deadline ends the wait");
    assert_eq!(Vec::from_iter(responses.by_node), [(NodeId(1), 6), (NodeId(2), 3)]);
    assert_eq!(responses.missing, [3, 4, 5].map(NodeId), "silent, failing and unknown");
}

#[tokio::test]
async fn a_request_to_an_unresponsive_node_times_out_with_its_address() {
    // Accepts connections but never responds.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let rpc = silent.local_addr().unwrap();
    let request_timeout = Duration::from_millis(300);
    let (one, ..) = forwarder(ForwardOptions { request_timeout, ..options(1) });
    set_peer(&one, 2, rpc, true);
    let result = tokio::time::timeout(LIMIT, one.query(NodeId(2), &Divide(6))).await;
    let error = result.expect("the request times out").unwrap_err();
    assert_matches!(error, QueryError::Unreachable { .. });
    assert!(error.to_string().contains(&rpc.to_string()), "{error}");
}

#[tokio::test]
#[expect(clippy::disallowed_methods, reason = "the test stalls a runtime")]
async fn the_connection_to_a_node_outlasts_its_stall() {
    let (started, address) = tokio::sync::oneshot::channel();
    let done = CancellationToken::new();
    let stopped = done.clone();
    let stalling = std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let two = serve(&options(2)).await;
            let stall = Arc::new(Duration::from_millis(1_600));
            two.forwarder.serve(&stall, |stall, _, Divide(number)| async move {
                std::thread::sleep(*stall);
                Ok(number)
            });
            started.send(two.rpc).unwrap();
            stopped.cancelled().await;
        });
    });
    let (one, ..) = forwarder(ForwardOptions { request_timeout: LIMIT, ..options(1) });
    set_peer(&one, 2, address.await.unwrap(), true);
    assert_eq!(one.query(NodeId(2), &Divide(6)).await.unwrap(), 6);
    done.cancel();
    stalling.join().unwrap();
}

#[tokio::test]
async fn stopping_ends_all_tasks() {
    let mut two = serve(&options(2)).await;
    let (one, tasks, stop) = forwarder(options(1));
    set_peer(&one, 2, two.rpc, true);
    ingress(&one, "x");
    two.payloads(1).await;
    stop.cancel();
    tasks.close();
    tokio::time::timeout(LIMIT, tasks.wait()).await.expect("the link ends");
    assert_eq!(ingress(&one, "x"), ForwardOutcome::UnknownNode);
    two.stop().await;
}

#[test]
fn golden_file_is_current() {
    let mut golden = holdline_golden::Golden::new("forwarding");
    golden.binary::<wire::DatagramBatch>("datagrams/request");
    golden.binary::<wire::StreamHello>("datagrams/response");
    golden.binary::<wire::PeerQuery>("query/request");
    golden.binary::<wire::PeerQueryResponse>("query/response");
    golden.check();
}

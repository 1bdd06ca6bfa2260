//! Kills the owner of calls in every call phase, over TCP and TLS. The peers must reconnect to the
//! node that takes over the address, and their calls must continue.

use std::net::SocketAddr;
use std::time::Duration;

use holdline_cluster_tests::cluster::{ClusterOptions, SipTransport};
use holdline_cluster_tests::stage::{Scene, Stage, StagePhase, Victim};
use holdline_cluster_tests::ua::{CalleeScript, Entry, Trigger};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::time::Instant;

const LIMIT: Duration = Duration::from_secs(15);

const PHASES: [StagePhase; 7] = [
    StagePhase::Received,
    StagePhase::Committed,
    StagePhase::Ringing,
    StagePhase::Answered,
    StagePhase::Talking,
    StagePhase::HangingUp,
    StagePhase::Canceling,
];

/// Kills the owner in each of `phases` and verifies the calls.
async fn kill_in(
    caller: SipTransport,
    callee: SipTransport,
    phases: &[StagePhase],
    victims: &[Victim],
) {
    let options =
        ClusterOptions { caller_over: caller, callee_over: callee, ..ClusterOptions::default() };
    let mut stage = Stage::open(&options, 1).await.unwrap();
    for (phase, victim) in phases.iter().flat_map(|p| victims.iter().map(move |v| (*p, *v))) {
        let scene = Scene { phase, victim, calls: CALLS };
        let (node, batch) = scene.play(&mut stage, &mut |_: &str| {}).await.unwrap();
        Scene::bring_back(&mut stage, node).await.unwrap();
        let verdict = stage.verify(&batch).await.unwrap();
        assert!(verdict.clean(), "{caller:?} to {callee:?}, {phase:?}, {victim:?}: {verdict:#?}");
        assert_eq!(verdict.cdrs_found, CALLS);
    }
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn during_the_call_over_tcp() {
    let phases = [StagePhase::Talking, StagePhase::HangingUp];
    kill_in(SipTransport::Tcp, SipTransport::Tcp, &phases, &[Victim::Follower]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn between_200_and_ack_from_udp_to_tls() {
    let phases = [StagePhase::Answered];
    kill_in(SipTransport::Udp, SipTransport::Tls, &phases, &[Victim::Leader]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn while_ringing_from_tls_to_udp() {
    kill_in(SipTransport::Tls, SipTransport::Udp, &[StagePhase::Ringing], &[Victim::Follower])
        .await;
}

/// Connects from the caller's address to a node's SIP address, retrying until some node holds it.
async fn connect(stage: &Stage, node: u64) -> TcpStream {
    let caller = stage.cluster.site().caller().ip();
    let deadline = tokio::time::Instant::now() + Duration::from_secs(20);
    loop {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(SocketAddr::new(caller, 0)).unwrap();
        match socket.connect(stage.cluster.sip(node)).await {
            Ok(connection) => return connection,
            Err(error) => assert!(tokio::time::Instant::now() < deadline, "{error}"),
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Sends `text`, then reads until a line starts with `until`. Returns what it has read.
async fn send_until(connection: &mut TcpStream, text: &str, until: &str) -> String {
    connection.write_all(text.as_bytes()).await.unwrap();
    let mut received = String::new();
    while !received.lines().any(|line| line.starts_with(until)) {
        let mut buffer = [0; 4_096];
        let read = tokio::time::timeout(Duration::from_secs(15), connection.read(&mut buffer));
        let length = read.await.unwrap_or_else(|_| panic!("no {until}: {received}")).unwrap();
        assert!(length > 0, "closed before {until}: {received}");
        received.push_str(&String::from_utf8_lossy(&buffer[..length]));
    }
    received
}

/// After reconnecting, most stacks start a new transaction and ignore responses to the first.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn caller_can_restart_its_invite_after_its_connection_dies_with_the_owner() {
    let options = ClusterOptions { caller_over: SipTransport::Tcp, ..ClusterOptions::default() };
    let mut stage = Stage::open(&options, 1).await.unwrap();
    let node = stage.choose(Victim::Follower).await.unwrap();
    let numbers = stage.numbers(1, CalleeScript::answer_after_ms(4_000)).await.unwrap();
    let to = stage.cluster.sip(node);
    let invite = |from: SocketAddr, branch: &str| {
        format!(
            "INVITE sip:{number}@{to} SIP/2.0\r\nVia: SIP/2.0/TCP {from};branch=z9hG4bK{branch}\r\n\
             From: <sip:a@{host}>;tag=a\r\nTo: <sip:{number}@{to}>\r\nCall-ID: anew@{host}\r\n\
             CSeq: 1 INVITE\r\nContact: <sip:a@{from};transport=tcp>\r\nMax-Forwards: 70\r\n\
             Content-Length: 0\r\n\r\n",
            number = numbers[0],
            host = from.ip(),
        )
    };
    let mut first = connect(&stage, node).await;
    let text = invite(first.local_addr().unwrap(), "first");
    send_until(&mut first, &text, "SIP/2.0 180").await;
    stage.kill(node).await.unwrap();
    let mut second = connect(&stage, node).await;
    let text = invite(second.local_addr().unwrap(), "second");
    send_until(&mut second, &text, "SIP/2.0 200").await;
    assert_eq!(
        stage.callee.ledger().calls(&numbers[0]).count(),
        1,
        "the callee must be called once"
    );
    stage.cluster.set_quiet(true);
}

/// Establishes a call from an agent at `contact`, and closes its connection. Returns the number.
async fn call_and_disconnect(stage: &mut Stage, contact: SocketAddr) -> Vec<String> {
    let numbers = stage.numbers(1, CalleeScript::answer_after_ms(20)).await.unwrap();
    let uri = format!("sip:{}@{}", numbers[0], stage.cluster.sip(1));
    let request = |method: &str, uri: &str, to: &str| {
        format!(
            "{method} {uri} SIP/2.0\r\nVia: SIP/2.0/TCP {contact};branch=z9hG4bK{method}{id}\r\n\
             From: <sip:a@{contact}>;tag=a\r\nTo: {to}\r\nCall-ID: {id}\r\nCSeq: 1 {method}\r\n\
             Contact: <sip:a@{contact};transport=tcp>\r\nMax-Forwards: 70\r\nl: 0\r\n\r\n",
            id = numbers[0],
        )
    };
    let mut connection = connect(stage, 1).await;
    let invite = request("INVITE", &uri, &format!("<{uri}>"));
    let responses = send_until(&mut connection, &invite, "SIP/2.0 200").await;
    let last = |name| responses.lines().rev().find_map(|line| line.strip_prefix(name)).unwrap();
    let target = last("Contact: <").split('>').next().unwrap();
    connection.write_all(request("ACK", target, last("To: ")).as_bytes()).await.unwrap();
    connection.shutdown().await.unwrap();
    connection.read_to_end(&mut Vec::new()).await.unwrap();
    Stage::all(&stage.callee, &numbers, LIMIT, "the call established", Entry::up).await.unwrap();
    numbers
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bye_uses_another_connection_from_the_host_only_if_the_contact_is_unreachable() {
    let options = ClusterOptions { caller_over: SipTransport::Tcp, ..ClusterOptions::default() };
    let mut stage = Stage::open(&options, 1).await.unwrap();
    let listener = TcpListener::bind((stage.cluster.site().caller().ip(), 0)).await.unwrap();
    let contact = listener.local_addr().unwrap();
    let mut other = connect(&stage, 1).await;
    let from = other.local_addr().unwrap();
    assert!(ping(&mut other, from, 1).await.unwrap().starts_with("SIP/2.0 "));

    let call = call_and_disconnect(&mut stage, contact).await;
    Stage::trigger_each(&stage.callee, &call, Trigger::HangUp, Duration::ZERO).await.unwrap();
    let accepted = tokio::time::timeout(LIMIT, listener.accept()).await;
    let (mut opened, _) = accepted.expect("the BYE must go to the Contact").unwrap();
    send_until(&mut opened, "", "BYE ").await;

    drop((opened, listener));
    let call = call_and_disconnect(&mut stage, contact).await;
    Stage::trigger_each(&stage.callee, &call, Trigger::HangUp, Duration::ZERO).await.unwrap();
    let bye = send_until(&mut other, "", "BYE ").await;
    assert!(bye.contains(&format!("Call-ID: {}", call[0])), "{bye}");
    stage.cluster.set_quiet(true);
}

/// Sends OPTIONS over a connection and returns the response.
async fn ping(
    connection: &mut TcpStream,
    from: SocketAddr,
    number: u32,
) -> std::io::Result<String> {
    let to = connection.peer_addr()?;
    let request = format!(
        "OPTIONS sip:{to} SIP/2.0\r\nVia: SIP/2.0/TCP {from};branch=z9hG4bKstay{number}\r\n\
         From: <sip:o@{from}>;tag=o\r\nTo: <sip:{to}>\r\nCall-ID: stay@{from}\r\n\
         CSeq: {number} OPTIONS\r\nMax-Forwards: 70\r\nContent-Length: 0\r\n\r\n"
    );
    connection.write_all(request.as_bytes()).await?;
    let mut buffer = [0; 2_048];
    let length = connection.read(&mut buffer).await?;
    Ok(String::from_utf8_lossy(&buffer[..length]).into_owned())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_failure_closes_no_connection_on_other_nodes() {
    let options = ClusterOptions { caller_over: SipTransport::Tcp, ..ClusterOptions::default() };
    let mut stage = Stage::open(&options, 1).await.unwrap();
    let leader = stage.cluster.leader().await.unwrap();
    let mut kept = Vec::new();
    for node in (1..=3).filter(|node| *node != leader) {
        let mut connection = connect(&stage, node).await;
        let from = connection.local_addr().unwrap();
        let response = ping(&mut connection, from, 1).await.unwrap();
        assert!(response.starts_with("SIP/2.0 200"), "{response}");
        kept.push((node, from, connection));
    }
    stage.cluster.kill(leader).unwrap();
    tokio::time::sleep(Duration::from_secs(3)).await;
    for (node, from, mut connection) in kept {
        let pending = tokio::time::timeout(Duration::from_secs(5), ping(&mut connection, from, 2));
        let response = pending.await.expect("a response").unwrap();
        assert!(response.starts_with("SIP/2.0 200"), "node {node}: {response:?}");
    }
    Scene::bring_back(&mut stage, leader).await.unwrap();
    stage.cluster.pass().unwrap();
}

/// A peer waits for the response to its request for as long as the connection is open.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_is_cut_off_closes_its_connections_within_two_leases() {
    let options = ClusterOptions { caller_over: SipTransport::Tcp, ..ClusterOptions::default() };
    let mut stage = Stage::open(&options, 1).await.unwrap();
    let mut connection = connect(&stage, 1).await;
    let from = connection.local_addr().unwrap();
    ping(&mut connection, from, 1).await.unwrap();
    for id in [2, 3] {
        stage.cluster.node(id).unwrap().pause().await.unwrap();
    }
    let cut_at = Instant::now();
    let _closed = tokio::time::timeout(LIMIT, connection.read_to_end(&mut Vec::new())).await;
    let open_for = cut_at.elapsed();
    for id in [2, 3] {
        stage.cluster.node(id).unwrap().resume().unwrap();
    }
    assert!((2_000..3_500).contains(&open_for.as_millis()), "open for {open_for:?}");
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes minutes; run with make chaos"]
async fn in_every_phase_over_every_transport() {
    for transport in [SipTransport::Udp, SipTransport::Tcp, SipTransport::Tls] {
        kill_in(transport, transport, &PHASES, &[Victim::Follower, Victim::Leader]).await;
    }
}

const CALLS: usize = 20;

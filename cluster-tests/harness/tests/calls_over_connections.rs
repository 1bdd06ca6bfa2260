//! Calls between peers on different transports, through every node.

use std::net::SocketAddr;
use std::time::Duration;

use holdline_cluster_tests::cluster::{ClusterOptions, SipTransport};
use holdline_cluster_tests::stage::Stage;
use holdline_cluster_tests::ua::{
    CalleeScript, CallerPlan, DOMAIN, Entry, Kind, Trigger, UaMethod,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpSocket;
use tokio::time::sleep;

use crate::until;

async fn calls(caller_over: SipTransport, callee_over: SipTransport) {
    let options = ClusterOptions { caller_over, callee_over, ..ClusterOptions::default() };
    let mut stage = Stage::open(&options, 1).await.unwrap();
    for node in 1..=3 {
        let numbers = stage.bring_up(20, node).await.unwrap();
        stage.hang_up(&numbers).await.unwrap();
        let verdict = stage.verify_answered(numbers).await.unwrap();
        assert!(verdict.clean(), "{caller_over:?} to {callee_over:?}, node {node}: {verdict:#?}");
    }
    assert!(stage.strays().is_empty(), "{:#?}", stage.strays());
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn from_tcp_to_udp() {
    calls(SipTransport::Tcp, SipTransport::Udp).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn from_udp_to_tcp() {
    calls(SipTransport::Udp, SipTransport::Tcp).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn from_tls_to_udp() {
    calls(SipTransport::Tls, SipTransport::Udp).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn from_tls_to_tls() {
    calls(SipTransport::Tls, SipTransport::Tls).await;
}

fn over_tcp(options: ClusterOptions) -> ClusterOptions {
    ClusterOptions { caller_over: SipTransport::Tcp, callee_over: SipTransport::Tcp, ..options }
}

/// The lease expires during a loss of quorum, but the node keeps its slots, so no takeover
/// redelivers the response.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn response_received_without_a_lease_is_processed_later() {
    const LIMIT: Duration = Duration::from_secs(10);
    let mut stage = Stage::open(&over_tcp(ClusterOptions::default()), 1).await.unwrap();
    let owner = stage.cluster.leader().await.unwrap();
    let numbers = stage.numbers(1, CalleeScript::wait()).await.unwrap();
    stage.place(vec![CallerPlan::hold(&numbers[0], stage.cluster.sip(owner))]).await.unwrap();
    Stage::all(&stage.callee, &numbers, LIMIT, "the callee receives the INVITE", |_| true)
        .await
        .unwrap();
    let others = [owner % 3 + 1, (owner + 1) % 3 + 1];
    for id in others {
        stage.cluster.node(id).unwrap().pause().await.unwrap();
    }
    let admin = stage.cluster.admin(owner);
    let sum = async |name, labels: &[&str]| admin.metrics().await.unwrap().sum(name, labels);
    until("the lease expires", async || sum("holdline_lease_held", &[]).await < 0.5).await;
    Stage::trigger_each(&stage.callee, &numbers, Trigger::Ring, Duration::ZERO).await.unwrap();
    let waits = async || sum("holdline_sip_queued_messages", &["reason=\"slot\""]).await > 0.5;
    let is_dropped =
        async || sum("holdline_sip_dropped_total", &["reason=\"no_lease\""]).await > 0.5;
    until("the node reads the 180", async || waits().await || is_dropped().await).await;
    for id in others {
        stage.cluster.node(id).unwrap().resume().unwrap();
    }
    let rings = |call: &Entry| call.received(Kind::Response(180, UaMethod::Invite)).is_some();
    Stage::all(&stage.caller, &numbers, LIMIT, "the caller receives the 180", rings).await.unwrap();
    stage.cluster.pass().unwrap();
}

/// The node is paused for longer than a lease while it is processing a burst of calls. The lease is
/// that of dedicated hardware, so that there is time for many pauses.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_committed_as_the_lease_expires_are_still_sent() {
    let raft = vec![("lease_ms".into(), 300)];
    let alone = ClusterOptions { nodes: 1, raft, overload: false, ..ClusterOptions::default() };
    let mut stage = Stage::open(&over_tcp(alone), 1).await.unwrap();
    let numbers = stage.numbers(400, CalleeScript::answer_after_ms(20)).await.unwrap();
    let to = stage.cluster.sip(1);
    for some in numbers.chunks(50) {
        stage
            .place(some.iter().map(|number| CallerPlan::hold(number, to)).collect())
            .await
            .unwrap();
        let first = &some[..1];
        Stage::all(&stage.callee, first, Duration::from_secs(20), "called", |_| true)
            .await
            .unwrap();
        let node = stage.cluster.node(1).unwrap();
        node.pause().await.unwrap();
        sleep(Duration::from_millis(400)).await;
        node.resume().unwrap();
    }
    Stage::all(
        &stage.caller,
        &numbers,
        Duration::from_secs(20),
        "all calls established",
        Entry::up,
    )
    .await
    .unwrap();
    stage.cluster.pass().unwrap();
}

fn by_certificate(domain: &str) -> ClusterOptions {
    ClusterOptions {
        caller_over: SipTransport::Tls,
        caller_certificate: Some(domain.to_owned()),
        ..ClusterOptions::default()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn trunk_is_authenticated_by_its_certificate() {
    let mut stage = Stage::open(&by_certificate(DOMAIN), 1).await.unwrap();
    let numbers = stage.bring_up(5, 2).await.unwrap();
    stage.hang_up(&numbers).await.unwrap();
    assert!(
        stage.cdrs_of(&numbers).await.unwrap().iter().all(|cdr| cdr.trunk_in.as_str() == "caller")
    );
    stage.expect_unharmed(numbers).await.unwrap();
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn trunk_with_the_wrong_certificate_is_rejected() {
    let mut stage = Stage::open(&by_certificate("other.test"), 1).await.unwrap();
    stage.place(vec![CallerPlan::hold("1001", stage.cluster.sip(2))]).await.unwrap();
    let status = || stage.caller.ledger().call("1001")?.final_status();
    until("the caller receives 403", async || status() == Some(403)).await;
    let metrics = stage.cluster.admin(2).metrics().await.unwrap();
    let rejected =
        metrics.sum("holdline_sip_requests_rejected_total", &["reason=\"unknown_source\""]);
    assert!(rejected > 0.0, "{rejected}");
    stage.cluster.set_quiet(true);
}

/// This happens in every rolling upgrade: a distant peer sends a request before it sees the
/// connection close, and does not retransmit it over TCP.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn request_in_flight_to_a_stopping_node_is_processed() {
    const LIMIT: Duration = Duration::from_secs(10);
    let mut stage = Stage::open(&over_tcp(ClusterOptions::default()), 1).await.unwrap();
    let numbers = stage.numbers(1, CalleeScript::wait()).await.unwrap();
    let number = &numbers[0];
    let local = stage.cluster.site().caller();
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(SocketAddr::new(local.ip(), 0)).unwrap();
    let mut stream = socket.connect(stage.cluster.sip(2)).await.unwrap();
    let invite = format!(
        "INVITE sip:{number}@{DOMAIN} SIP/2.0\r\nVia: SIP/2.0/TCP {local};branch=z9hG4bK1\r\n\
         From: <sip:a@{local}>;tag=1\r\nTo: <sip:{number}@{DOMAIN}>\r\nCall-ID: late\r\nCSeq: 1 INVITE\r\n\
         Contact: <sip:a@{local};transport=tcp>\r\nMax-Forwards: 70\r\nContent-Length: 0\r\n\r\n"
    );
    let late = async move {
        stream.read_to_end(&mut Vec::new()).await.unwrap();
        sleep(Duration::from_millis(200)).await;
        stream.write_all(invite.as_bytes()).await.unwrap();
    };
    let (stopped, ()) = tokio::join!(stage.cluster.node(2).unwrap().terminate(LIMIT), late);
    assert!(stopped.unwrap().success());
    Stage::all(&stage.callee, &numbers, LIMIT, "the callee receives the INVITE", |_| true)
        .await
        .unwrap();
    stage.cluster.forget(2);
    stage.cluster.pass().unwrap();
}

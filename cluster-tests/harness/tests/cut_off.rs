//! A living node stays on the air: while it is cut off from the others, and during an election.

use std::net::SocketAddr;
use std::time::Duration;

use holdline_cluster_tests::cluster::ClusterOptions;
use holdline_cluster_tests::stage::Stage;
use holdline_cluster_tests::ua::CalleeScript;
use tokio::net::UdpSocket;
use tokio::time::{Instant, timeout};

use crate::until;

/// A trunk that sends single requests, so that the test controls every retransmission.
struct Trunk {
    socket: UdpSocket,
    to: SocketAddr,
}

impl Trunk {
    /// Sends a request once, and returns the first response to it within 300 ms. The same number
    /// gives the same request.
    async fn send(&self, method: &str, number: &str) -> Option<String> {
        let from = self.socket.local_addr().unwrap();
        let to = self.to;
        let id = number.trim_start_matches('+');
        let call_id = format!("Call-ID: {id}@trunk\r\n");
        let request = format!(
            "{method} sip:{number}@{to} SIP/2.0\r\nVia: SIP/2.0/UDP {from};branch=z9hG4bK{id}\r\n\
             From: <sip:100@{from}>;tag=t\r\nTo: <sip:{number}@{to}>\r\n{call_id}\
             CSeq: 1 {method}\r\nContact: <sip:100@{from}>\r\nMax-Forwards: 70\r\n\
             Content-Length: 0\r\n\r\n"
        );
        self.socket.send_to(request.as_bytes(), to).await.unwrap();
        let response = async {
            let mut buffer = [0; 2_048];
            loop {
                let length = self.socket.recv(&mut buffer).await.unwrap();
                let text = String::from_utf8_lossy(&buffer[..length]);
                if text.contains(&call_id) {
                    return text.into_owned();
                }
            }
        };
        timeout(Duration::from_millis(300), response).await.ok()
    }

    /// Retransmits a request until its response starts with `status`.
    async fn until(&self, method: &str, number: &str, status: &str) {
        let start = format!("SIP/2.0 {status}");
        let responds = async || {
            self.send(method, number).await.is_some_and(|response| response.starts_with(&start))
        };
        until(&format!("{status} to {method} {number}"), responds).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_a_quorum_rejects_only_calls_that_it_never_admitted() {
    let pops = ["fra", "ams", "lon"].map(str::to_owned).into();
    let options = ClusterOptions { pops, failback_delay_ms: 600_000, ..ClusterOptions::default() };
    let mut stage = Stage::open(&options, 1).await.unwrap();
    let numbers = stage.numbers(3, CalleeScript::ring_only()).await.unwrap();
    let [before, during, after] = &numbers[..] else { panic!("{numbers:?}") };
    let socket = UdpSocket::bind((stage.cluster.site().caller().ip(), 0)).await.unwrap();
    let trunk = Trunk { socket, to: stage.cluster.sip(1) };
    trunk.until("INVITE", before, "180").await;

    for id in [2, 3] {
        stage.cluster.node(id).unwrap().pause().await.unwrap();
    }
    let cut = Instant::now();
    trunk.until("OPTIONS", "1", "503").await;
    let rejection = trunk.send("INVITE", during).await.unwrap();
    assert!(cut.elapsed() < Duration::from_millis(3_500), "{:?}", cut.elapsed());
    assert!(rejection.starts_with("SIP/2.0 503") && rejection.contains("Retry-After: 1\r\n"));
    assert_eq!(trunk.send("INVITE", before).await, None, "its callee is ringing");

    for id in [2, 3] {
        stage.cluster.node(id).unwrap().resume().unwrap();
    }
    trunk.until("OPTIONS", "1", "200").await;
    trunk.until("INVITE", after, "180").await;
    assert_eq!(trunk.send("INVITE", during).await, Some(rejection), "it was retried elsewhere");
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn survivors_release_no_address_during_an_election() {
    let mut stage = Stage::open(&ClusterOptions::default(), 1).await.unwrap();
    let leader = stage.cluster.leader().await.unwrap();
    let survivors = [leader % 3 + 1, (leader + 1) % 3 + 1].map(|id| stage.cluster.admin(id));
    let releases = async || {
        let mut counts = Vec::new();
        for admin in &survivors {
            let metrics = admin.metrics().await.unwrap();
            counts.push(metrics.sum("holdline_virtual_ip_operations_total", &["\"release\""]));
        }
        counts
    };
    let before = releases().await;
    stage.cluster.kill(leader).unwrap();
    let numbers = stage.bring_up(5, leader).await.unwrap();
    assert_eq!(releases().await, before);
    stage.hang_up(&numbers).await.unwrap();
    stage.cluster.pass().unwrap();
}

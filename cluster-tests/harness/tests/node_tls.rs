//! Certificates between nodes. Unauthenticated peers and removed nodes are rejected.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use holdline_api as api;
use holdline_api::{ExpectQuery, MemberKind};
use holdline_cluster_tests::cluster::{ClusterOptions, Joiner, RPC_PORT};
use holdline_cluster_tests::stage::Stage;
use tokio::time::Instant;

const LIMIT: Duration = Duration::from_secs(30);

async fn traffic(stage: &mut Stage, node: u64, count: usize) -> Vec<String> {
    crate::short_calls(stage, &[node], count, 700, Duration::from_millis(15)).await
}

/// Waits until a node's metric with the given label is at least `least`.
async fn counted(stage: &Stage, node: u64, name: &str, label: &str, least: f64) {
    let deadline = Instant::now() + LIMIT;
    loop {
        let seen =
            stage.cluster.admin(node).metrics().await.map(|metrics| metrics.sum(name, &[label]));
        match seen {
            Ok(value) if value >= least => return,
            seen => assert!(Instant::now() < deadline, "{name} {label}: {seen:?}"),
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_fail_over_with_node_certificates_and_unauthenticated_peers_are_rejected() {
    let options = ClusterOptions { node_tls: true, ..ClusterOptions::default() };
    let mut stage = Stage::open(&options, 1).await.unwrap();
    let held = stage.bring_up(40, 2).await.unwrap();
    let mut all = traffic(&mut stage, 1, 40).await;
    // A plaintext client is disconnected.
    let mut outsider = TcpStream::connect(stage.cluster.site().node(1, RPC_PORT)).unwrap();
    outsider.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
    outsider.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").unwrap();
    let mut log_text = Vec::new();
    // At most a TLS alert, never an HTTP/2 frame.
    let _closed = outsider.read_to_end(&mut log_text);
    assert!(log_text.len() < 16, "{log_text:?}");
    counted(&stage, 1, "holdline_peer_connections_rejected_total", "reason=\"certificate\"", 1.0)
        .await;
    // Rotate the certificates while the nodes run. A node that restarts later must work with the
    // new ones.
    for id in 1..=3 {
        stage.cluster.issue(id).unwrap();
    }
    counted(&stage, 1, "holdline_tls_reloads_total", "outcome=\"ok\"", 1.0).await;
    stage.cluster.kill(2).unwrap();
    all.extend(traffic(&mut stage, 2, 40).await);
    stage.cluster.restart(2).unwrap();
    stage.cluster.wait_healthy(LIMIT).await.unwrap();
    // A node joins with a certificate for its reserved ID.
    let rpc = stage.cluster.site().node(4, RPC_PORT);
    let request = api::add_member(&ExpectQuery { rpc: rpc.to_string(), ..Default::default() });
    let promised = stage.cluster.admin(1).change_members(request).await.unwrap();
    assert_eq!(promised.node, 4);
    stage.cluster.issue(4).unwrap();
    let seed = stage.cluster.site().node(1, RPC_PORT);
    let joiner = Joiner { name: Some(options.name.clone()), ..Joiner::by(seed) };
    stage.cluster.join(4, &joiner).unwrap();
    let deadline = Instant::now() + LIMIT;
    while stage.cluster.admin(1).members().await.unwrap().state(4) != Some(MemberKind::Voter) {
        assert!(Instant::now() < deadline, "{}", stage.cluster.node(4).unwrap().log_tail(20));
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    // Removing the node revokes its certificate.
    stage.cluster.admin(1).remove_member(4).await.unwrap();
    let status = stage.cluster.node(4).unwrap().wait_exit(LIMIT).await.unwrap();
    assert!(!status.success());
    // After the grace period, the certificate is no longer accepted.
    tokio::time::sleep(Duration::from_secs(11)).await;
    stage.cluster.restart(4).unwrap();
    counted(&stage, 1, "holdline_peer_connections_rejected_total", "reason=\"removed\"", 1.0).await;
    let node = stage.cluster.node(4).unwrap();
    assert!(!node.wait_exit(LIMIT).await.unwrap().success());
    let log_text = node.log_tail(10);
    assert!(log_text.contains("reports that node 4 was removed from the cluster"), "{log_text}");
    stage.wait_over(&all).await.unwrap();
    stage.hang_up(&held).await.unwrap();
    stage.expect_unharmed([all, held].concat()).await.unwrap();
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_nodes_certificate_is_rejected_at_startup() {
    let options = ClusterOptions { node_tls: true, ..ClusterOptions::default() };
    let mut cluster = holdline_cluster_tests::cluster::Cluster::prepare(&options).unwrap();
    let path = cluster.node(1).unwrap().config.clone();
    let text = std::fs::read_to_string(&path).unwrap();
    std::fs::write(
        &path,
        text.replace("node-1.pem", "node-2.pem").replace("node-1.key", "node-2.key"),
    )
    .unwrap();
    cluster.restart(1).unwrap();
    let node = cluster.node(1).unwrap();
    assert!(!node.wait_exit(LIMIT).await.unwrap().success());
    let log_text = node.log_tail(10);
    assert!(
        log_text.contains("is not the certificate of node 1 of cluster \"test\""),
        "{log_text}"
    );
    cluster.pass().unwrap();
}

//! Attacks on the cluster key: by an eavesdropper between nodes, and by a removed node.

#![allow(
    clippy::disallowed_methods,
    reason = "tests have no supervisor; their tasks end with the runtime"
)]

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use holdline_api as api;
use holdline_api::MemberKind;
use holdline_cluster_tests::cluster::{Cluster, ClusterOptions, Joiner, RPC_PORT, Site};
use holdline_cluster_tests::stage::Stage;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::Instant;

use crate::until;

const LIMIT: Duration = Duration::from_secs(60);

/// Captured bytes by connection, destination and direction (`true` for client to server).
type Capture = Arc<Mutex<BTreeMap<(usize, SocketAddr, bool), Vec<u8>>>>;

/// Forwards connections from `front` to `node` and captures every byte.
async fn eavesdrop(front: SocketAddr, node: SocketAddr, captured: Capture) {
    let listener = TcpListener::bind(front).await.unwrap();
    for connection in 0..usize::MAX {
        let (near, _) = listener.accept().await.unwrap();
        let Ok(far) = TcpStream::connect(node).await else { continue };
        let (near_in, near_out) = near.into_split();
        let (far_in, far_out) = far.into_split();
        for (mut from, mut to, is_client) in [(near_in, far_out, true), (far_in, near_out, false)] {
            let captured = Arc::clone(&captured);
            tokio::spawn(async move {
                let mut buffer = vec![0; 64 << 10];
                while let Ok(length @ 1..) = from.read(&mut buffer).await {
                    let bytes = &buffer[..length];
                    let key = (connection, node, is_client);
                    captured.lock().entry(key).or_default().extend_from_slice(bytes);
                    if to.write_all(bytes).await.is_err() {
                        return;
                    }
                }
            });
        }
    }
}

async fn rejected(cluster: &Cluster) -> f64 {
    let mut count = 0.0;
    for id in cluster.running() {
        count += cluster
            .admin(id)
            .metrics()
            .await
            .unwrap()
            .sum("holdline_peer_connections_rejected_total", &[]);
    }
    count
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn traffic_between_nodes_cannot_be_read_or_replayed() {
    let site = Site::claim(3).unwrap();
    let captured = Capture::default();
    let ways: Vec<_> = (1..=3).map(|id| (site.front(id), site.node(id, RPC_PORT))).collect();
    for (front, node) in ways {
        tokio::spawn(eavesdrop(front, node, Arc::clone(&captured)));
    }
    let options = ClusterOptions { fronts: true, ..ClusterOptions::default() };
    let mut stage = Stage::open_at(site, &options, 1).unwrap();
    stage.cluster.start_all().await.unwrap();
    let mut calls = stage.bring_up(10, 1).await.unwrap();
    calls.extend(stage.bring_up(10, 2).await.unwrap());
    let all = captured.lock().clone();
    assert!(all.values().map(Vec::len).sum::<usize>() > 30_000, "too little traffic was captured");
    for ((_, node, _), bytes) in &all {
        for word in ["Bearer", "PRI * HTTP", "INVITE", "SIP/2.0", "holdline-format", &calls[0]] {
            let found = bytes.windows(word.len()).any(|part| part == word.as_bytes());
            assert!(!found, "{word} appears in plaintext in traffic to {node}");
        }
    }
    // Replay everything that was sent to each node.
    let before = rejected(&stage.cluster).await;
    let mut replays = 0_u32;
    for ((_, node, _), bytes) in all.iter().filter(|((.., is_client), _)| *is_client) {
        let mut again = TcpStream::connect(node).await.unwrap();
        // The node may close the connection before the write completes.
        let _closed = again.write_all(bytes).await;
        let ended = tokio::time::timeout(LIMIT, again.read_to_end(&mut Vec::new())).await;
        assert!(ended.is_ok(), "the node at {node} kept a replayed connection open");
        replays += 1;
    }
    until("all replays are counted as rejected", async || {
        rejected(&stage.cluster).await >= before + f64::from(replays)
    })
    .await;
    stage.hang_up(&calls).await.unwrap();
    stage.expect_unharmed(calls).await.unwrap();
    stage.cluster.pass().unwrap();
}

/// Returns the names of the keys that a node accepts.
async fn accepted_keys(cluster: &Cluster, id: u64) -> Vec<String> {
    cluster.admin(id).fetch(api::show_key()).await.unwrap().accepted
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn key_rotation_survives_kills_and_locks_out_a_removed_node() {
    let mut stage = Stage::open(&ClusterOptions::default(), 1).await.unwrap();
    let seed = stage.cluster.site().node(1, RPC_PORT);
    stage.cluster.join(4, &Joiner::by(seed)).unwrap();
    let deadline = Instant::now() + LIMIT;
    while stage.cluster.admin(1).members().await.unwrap().state(4) != Some(MemberKind::Voter) {
        assert!(Instant::now() < deadline);
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    stage.cluster.admin(1).remove_member(4).await.unwrap();
    stage.cluster.node(4).unwrap().wait_exit(LIMIT).await.unwrap();
    stage.cluster.forget(4);
    stage.cluster.wait_healthy(LIMIT).await.unwrap();
    let mut calls = stage.bring_up(20, 1).await.unwrap();
    let old = accepted_keys(&stage.cluster, 1).await;
    // Each node is killed at a different point of a rotation and misses part of it.
    for victim in [1, 2, 3] {
        let before = accepted_keys(&stage.cluster, 1).await;
        let mut rotate = stage.cluster.operator(&["key", "rotate", "--cluster"]);
        let rotated = tokio::task::spawn_blocking(move || rotate.output().unwrap());
        tokio::time::sleep(Duration::from_millis(150 * victim)).await;
        stage.cluster.kill(victim).unwrap();
        calls.extend(stage.bring_up(4, victim % 3 + 1).await.unwrap());
        stage.cluster.restart(victim).unwrap();
        stage.cluster.wait_healthy(LIMIT).await.unwrap();
        let output = rotated.await.unwrap();
        let printed = String::from_utf8_lossy(&output.stderr).into_owned();
        // The command may have been connected to the killed node.
        assert!(output.status.success() || printed.contains("no node is reachable"), "{printed}");
        loop {
            let keys = [1, 2, 3].map(|id| accepted_keys(&stage.cluster, id));
            let keys = futures::future::join_all(keys).await;
            if keys.iter().all(|accepted_keys| {
                accepted_keys.len() == 1 && *accepted_keys == keys[0] && *accepted_keys != before
            }) {
                break;
            }
            assert!(Instant::now() < deadline + LIMIT * 2, "{keys:?}");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
    assert_ne!(accepted_keys(&stage.cluster, 2).await, old);
    // The removed node's host has the old key, and tries to join as a new node.
    stage.cluster.join(5, &Joiner::by(seed)).unwrap();
    let outsider = stage.cluster.node(5).unwrap();
    assert!(!outsider.wait_exit(LIMIT).await.unwrap().success());
    let printed = outsider.log_tail(10);
    assert!(printed.contains("the cluster key does not match"), "{printed}");
    stage.cluster.forget(5);
    // A host with the new key can join, although all members restart with the old key in their
    // configuration.
    for id in 1..=3 {
        stage.cluster.kill(id).unwrap();
    }
    stage.cluster.start_all().await.unwrap();
    let key = fs::read_to_string(stage.cluster.dir().join("node-2/cluster.key")).unwrap();
    let joiner = Joiner { key: Some(key.trim().to_owned()), ..Joiner::by(seed) };
    // It cannot reuse the removed node's ID: it exits with the reason instead of waiting.
    stage.cluster.join(5, &Joiner { id: Some(4), ..joiner.clone() }).unwrap();
    let removed = stage.cluster.node(5).unwrap();
    assert!(!removed.wait_exit(LIMIT).await.unwrap().success());
    let printed = removed.log_tail(10);
    assert!(printed.contains("node 4 was removed from the cluster"), "{printed}");
    stage.cluster.forget(5);
    stage.cluster.join(5, &joiner).unwrap();
    let deadline = Instant::now() + LIMIT;
    while stage.cluster.admin(1).members().await.unwrap().state(5) != Some(MemberKind::Voter) {
        assert!(Instant::now() < deadline, "{}", stage.cluster.node(5).unwrap().log_tail(20));
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    stage.hang_up(&calls).await.unwrap();
    stage.expect_unharmed(calls).await.unwrap();
    stage.cluster.pass().unwrap();
}

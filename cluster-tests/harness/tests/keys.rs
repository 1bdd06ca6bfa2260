//! What the cluster's key protects, attacked: by somebody between the nodes, and by a node that was removed.

#![allow(clippy::disallowed_methods, reason = "a test has no supervisor, and its end is theirs")]

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use holdline_cluster_tests::cluster::{Cluster, ClusterOptions, Joiner, RPC_PORT, Site};
use holdline_cluster_tests::stage::Stage;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::Instant;

use crate::until;

const LIMIT: Duration = Duration::from_secs(60);

/// What was heard on each connection, by where it led and who spoke (`true`: who opened it).
type Heard = Arc<Mutex<BTreeMap<(usize, SocketAddr, bool), Vec<u8>>>>;

/// Passes connections on from a front to a node, and writes down every byte.
async fn eavesdrop(front: SocketAddr, node: SocketAddr, heard: Heard) {
    let listener = TcpListener::bind(front).await.unwrap();
    for connection in 0.. {
        let (near, _) = listener.accept().await.unwrap();
        let Ok(far) = TcpStream::connect(node).await else { continue };
        let ((near_in, near_out), (far_in, far_out)) = (near.into_split(), far.into_split());
        for (mut from, mut to, asks) in [(near_in, far_out, true), (far_in, near_out, false)] {
            let heard = Arc::clone(&heard);
            tokio::spawn(async move {
                let mut buffer = vec![0; 64 << 10];
                while let Ok(length @ 1..) = from.read(&mut buffer).await {
                    let bytes = &buffer[..length];
                    let key = (connection, node, asks);
                    heard.lock().entry(key).or_default().extend_from_slice(bytes);
                    if to.write_all(bytes).await.is_err() {
                        return;
                    }
                }
            });
        }
    }
}

async fn refused(cluster: &Cluster) -> f64 {
    let mut count = 0.0;
    for id in cluster.running() {
        count += cluster.admin(id).metrics().await.unwrap().sum("holdline_peer_connections_rejected_total", &[]);
    }
    count
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_listens_between_nodes_hears_nothing_and_can_repeat_nothing() {
    let site = Site::claim(3).unwrap();
    let heard = Heard::default();
    let ways: Vec<_> = (1..=3).map(|id| (site.front(id), site.node(id, RPC_PORT))).collect();
    for (front, node) in ways {
        tokio::spawn(eavesdrop(front, node, Arc::clone(&heard)));
    }
    let options = ClusterOptions { fronts: true, ..ClusterOptions::default() };
    let mut stage = Stage::open_at(site, &options, 1).unwrap();
    stage.cluster.start_all().await.unwrap();
    let mut calls = stage.bring_up(10, 1).await.unwrap();
    calls.extend(stage.bring_up(10, 2).await.unwrap());
    let all = heard.lock().clone();
    assert!(all.values().map(Vec::len).sum::<usize>() > 30_000, "nothing was overheard");
    for ((_, node, _), bytes) in &all {
        for word in ["Bearer", "PRI * HTTP", "INVITE", "SIP/2.0", "holdline-format", &calls[0]] {
            let found = bytes.windows(word.len()).any(|part| part == word.as_bytes());
            assert!(!found, "{word} on the way to {node}");
        }
    }
    // Everything that was said to a node is said again.
    let before = refused(&stage.cluster).await;
    let mut said = 0_u32;
    for ((_, node, _), bytes) in all.iter().filter(|((.., asks), _)| *asks) {
        let mut again = TcpStream::connect(node).await.unwrap();
        // It may be closed before all is said.
        let _closed = again.write_all(bytes).await;
        let ended = tokio::time::timeout(LIMIT, again.read_to_end(&mut Vec::new())).await;
        assert!(ended.is_ok(), "node at {node} goes on listening to a stranger");
        said += 1;
    }
    until("all are counted", async || refused(&stage.cluster).await >= before + f64::from(said))
        .await;
    stage.hang_up(&calls).await.unwrap();
    let verdict = stage.verify_answered(calls).await.unwrap();
    assert!(verdict.clean(), "{verdict:#?}");
    stage.cluster.pass().unwrap();
}

/// The names of the keys that are good at a node.
async fn good(cluster: &Cluster, id: u64) -> Vec<Value> {
    let key = cluster.admin(id).document("/v1/key").await.unwrap();
    key["accepted"].as_array().unwrap().clone()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_key_is_exchanged_under_kills_and_a_removed_node_s_is_good_for_nothing() {
    let mut stage = Stage::open(&ClusterOptions::default(), 1).await.unwrap();
    let seed = stage.cluster.site().node(1, RPC_PORT);
    stage.cluster.join(4, &Joiner::by(seed)).unwrap();
    let deadline = Instant::now() + LIMIT;
    while stage.cluster.admin(1).members().await.unwrap().state(4) != "voter" {
        assert!(Instant::now() < deadline);
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    stage.cluster.admin(1).change_members("DELETE", "members/4").await.unwrap();
    stage.cluster.node(4).unwrap().wait_exit(LIMIT).await.unwrap();
    stage.cluster.forget(4);
    stage.cluster.wait_healthy(LIMIT).await.unwrap();
    let mut calls = stage.bring_up(20, 1).await.unwrap();
    let old = good(&stage.cluster, 1).await;
    // Each node dies in the middle of an exchange, and one is away for a while of it.
    for victim in [1, 2, 3] {
        let before = good(&stage.cluster, 1).await;
        let mut rotate = stage.cluster.operator(&["key", "rotate", "--cluster"]);
        let rotated = tokio::task::spawn_blocking(move || rotate.output().unwrap());
        tokio::time::sleep(Duration::from_millis(150 * victim)).await;
        stage.cluster.kill(victim).unwrap();
        calls.extend(stage.bring_up(4, victim % 3 + 1).await.unwrap());
        stage.cluster.restart(victim).unwrap();
        stage.cluster.wait_healthy(LIMIT).await.unwrap();
        let output = rotated.await.unwrap();
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        // The command may have asked the node that died.
        assert!(output.status.success() || said.contains("no node is reachable"), "{said}");
        loop {
            let keys = [1, 2, 3].map(|id| good(&stage.cluster, id));
            let keys = futures::future::join_all(keys).await;
            if keys.iter().all(|good| good.len() == 1 && *good == keys[0] && *good != before) {
                break;
            }
            assert!(Instant::now() < deadline + LIMIT * 2, "{keys:?}");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
    assert_ne!(good(&stage.cluster, 2).await, old);
    // The removed node's machine has the old key, and tries as a new node.
    stage.cluster.join(5, &Joiner::by(seed)).unwrap();
    let stranger = stage.cluster.node(5).unwrap();
    assert!(!stranger.wait_exit(LIMIT).await.unwrap().success());
    let said = stranger.log_tail(10);
    assert!(said.contains("the cluster key does not match"), "{said}");
    stage.cluster.forget(5);
    // A machine that was given the new one is let in. All nodes start with the old one in their configuration.
    for id in 1..=3 {
        stage.cluster.kill(id).unwrap();
    }
    stage.cluster.start_all().await.unwrap();
    let key = fs::read_to_string(stage.cluster.dir().join("node-2/cluster.key")).unwrap();
    let joiner = Joiner { key: Some(key.trim().to_owned()), ..Joiner::by(seed) };
    // But not under the number of the removed one: it hears why, and does not wait.
    stage.cluster.join(5, &Joiner { id: Some(4), ..joiner.clone() }).unwrap();
    let removed = stage.cluster.node(5).unwrap();
    assert!(!removed.wait_exit(LIMIT).await.unwrap().success());
    let said = removed.log_tail(10);
    assert!(said.contains("node 4 was removed from the cluster"), "{said}");
    stage.cluster.forget(5);
    stage.cluster.join(5, &joiner).unwrap();
    let deadline = Instant::now() + LIMIT;
    while stage.cluster.admin(1).members().await.unwrap().state(5) != "voter" {
        assert!(Instant::now() < deadline, "{}", stage.cluster.node(5).unwrap().log_tail(20));
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    stage.hang_up(&calls).await.unwrap();
    let verdict = stage.verify_answered(calls).await.unwrap();
    assert!(verdict.clean(), "{verdict:#?}");
    stage.cluster.pass().unwrap();
}

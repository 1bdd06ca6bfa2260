//! Nodes that restart with an older copy of their disk.

use holdline_model::NodeId;
use holdline_storage::{LogOptions, LogStore, MemoryEngine};
use tokio::time::timeout;

use super::calls;
use super::cluster::{Cluster, GROUP, Kind, TIMEOUT, eventually, test_tuning};
use crate::Eviction;

/// Returns a cluster with 20 calls, a follower, and a copy of that follower's disk from after the
/// first call.
async fn twenty_calls_later() -> (Cluster, NodeId, MemoryEngine) {
    let mut cluster = Cluster::formed(Kind::Memory, 3, test_tuning()).await;
    let node = cluster.follower().await;
    let leader = cluster.leader().await;
    cluster.handle(leader).propose(&calls::admit(1)).await.unwrap();
    cluster.has_call(node, 1).await;
    cluster.kill(node);
    let copy = cluster.copy_disk(node);
    cluster.boot(node);
    let leader = cluster.leader().await;
    for number in 2..=20 {
        cluster.handle(leader).propose(&calls::admit(number)).await.unwrap();
    }
    cluster.has_call(node, 20).await;
    is_remembered(&cluster, node, &copy).await;
    (cluster, node, copy)
}

/// Waits until the other nodes have seen a higher sync count than the copy has.
async fn is_remembered(cluster: &Cluster, node: NodeId, copy: &MemoryEngine) {
    let log = LogStore::open(std::sync::Arc::new(copy.clone()), GROUP, LogOptions::default());
    let had = log.unwrap().synced().count;
    for other in cluster.running().into_iter().filter(|other| *other != node) {
        let sync_history = &cluster.handle(other).shared.sync_history;
        eventually("a sync count report", || (sync_history.count(node) > had).then_some(())).await;
    }
}

async fn eviction(cluster: &Cluster, node: NodeId) -> Eviction {
    timeout(TIMEOUT, cluster.handle(node).evicted()).await.unwrap()
}

async fn comes_back_without_its_data(cluster: &mut Cluster, node: NodeId) {
    let Eviction::RolledBack(why) = eviction(cluster, node).await else {
        panic!("unexpected eviction reason")
    };
    assert!(why.contains("is older than node"), "{why}");
    assert!(!cluster.handle(node).participates());
    // The status is published only after the change, so poll for it.
    let leader = cluster.handle(cluster.leader_of_the_others(node).await);
    eventually("the demotion", || (!leader.status().voters.contains(&node)).then_some(())).await;
    // Simulate the quarantine of its store.
    cluster.kill(node);
    cluster.put_disk(node, &MemoryEngine::new());
    cluster.boot(node);
    cluster.has_call(node, 20).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rolled_back_node_is_demoted_and_recovers_all_data() {
    let (mut cluster, node, copy) = twenty_calls_later().await;
    let leader = cluster.leader().await;
    cluster.kill(node);
    cluster.put_disk(node, &copy);
    cluster.boot(node);
    comes_back_without_its_data(&mut cluster, node).await;
    assert_eq!(cluster.leader().await, leader, "the leader is unaffected");
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_lost_if_the_leader_dies_at_the_same_moment() {
    let (mut cluster, node, copy) = twenty_calls_later().await;
    let leader = cluster.leader().await;
    cluster.kill(node);
    // Some entries may exist only on the leader and on the node that is about to lose them.
    let other = cluster.running().into_iter().find(|id| *id != leader).unwrap();
    cluster.kill(leader);
    cluster.put_disk(node, &copy);
    cluster.boot(node);
    let handle = cluster.handle(node).clone();
    // Only the third node can detect the rollback.
    let history = &cluster.handle(other).shared.sync_history;
    eventually("a rollback check", || (history.count(node) > 0).then_some(())).await;
    assert!(
        timeout(TIMEOUT / 20, handle.evicted()).await.is_err(),
        "there is no leader to readmit it"
    );
    assert!(!handle.participates() && !cluster.handle(other).leadership().borrow().is_me);
    cluster.boot(leader);
    comes_back_without_its_data(&mut cluster, node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_without_a_record_of_the_node_trusts_its_had_store_flag() {
    let (mut cluster, node, copy) = twenty_calls_later().await;
    let leader = cluster.handle(cluster.leader().await).clone();
    cluster.kill(node);
    leader.shared.peers.cut(node, true);
    leader.shared.sync_history.forget(node);
    cluster.put_disk(node, &copy);
    cluster.boot(node);
    eviction(&cluster, node).await;
    leader.shared.peers.cut(node, false);
    comes_back_without_its_data(&mut cluster, node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_that_are_rolled_back_together_continue_with_their_data() {
    let mut cluster = Cluster::formed(Kind::Memory, 3, test_tuning()).await;
    let leader = cluster.leader().await;
    cluster.handle(leader).propose(&calls::admit(1)).await.unwrap();
    let all = cluster.running();
    for id in &all {
        cluster.has_call(*id, 1).await;
    }
    all.iter().for_each(|id| cluster.kill(*id));
    let copies: Vec<_> = all.iter().map(|id| cluster.copy_disk(*id)).collect();
    all.iter().for_each(|id| cluster.boot(*id));
    let leader = cluster.leader().await;
    cluster.handle(leader).propose(&calls::admit(2)).await.unwrap();
    for (id, copy) in all.iter().zip(&copies) {
        cluster.has_call(*id, 2).await;
        is_remembered(&cluster, *id, copy).await;
    }
    all.iter().for_each(|id| cluster.kill(*id));
    for (id, copy) in all.iter().zip(&copies) {
        cluster.put_disk(*id, copy);
        cluster.boot(*id);
    }
    let leader = cluster.leader().await;
    cluster.handle(leader).propose(&calls::admit(3)).await.unwrap();
    let state = cluster.handle(leader).state();
    assert!(state.call(calls::call(1)).unwrap().is_some());
    assert!(
        state.call(calls::call(2)).unwrap().is_none(),
        "it was committed after the copies were taken"
    );
}

/// A rollback goes undetected if no peer has a report from after the copy.
#[tokio::test(flavor = "multi_thread")]
async fn the_leader_survives_an_undetected_rollback_of_a_follower() {
    let (mut cluster, node, copy) = twenty_calls_later().await;
    let leader = cluster.leader().await;
    cluster.kill(node);
    cluster.put_disk(node, &copy);
    for other in cluster.running() {
        cluster.handle(other).shared.sync_history.forget(node);
    }
    cluster.boot(node);
    cluster.has_call(node, 20).await;
    cluster.handle(leader).propose(&calls::admit(21)).await.unwrap();
    cluster.has_call(node, 21).await;
    assert_eq!(cluster.leader().await, leader);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_restarts_with_all_its_data_participates_immediately() {
    let (mut cluster, node, _) = twenty_calls_later().await;
    cluster.kill(node);
    cluster.boot(node);
    eventually("participation", || cluster.handle(node).participates().then_some(())).await;
    let leader = cluster.leader().await;
    cluster.handle(leader).propose(&calls::admit(21)).await.unwrap();
    cluster.has_call(node, 21).await;
    assert!(cluster.handle(leader).status().voters.contains(&node));
}

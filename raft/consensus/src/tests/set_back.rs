//! Nodes whose disks come back older than they were.

use holdline_model::NodeId;
use holdline_storage::{LogOptions, LogStore, MemoryEngine};
use tokio::time::timeout;

use super::calls;
use super::cluster::{Cluster, GROUP, Kind, PATIENCE, eventually, patient};
use crate::Dismissal;

/// A cluster with a copy of a follower's disk, twenty calls later.
async fn twenty_calls_later() -> (Cluster, NodeId, MemoryEngine) {
    let mut cluster = Cluster::formed(Kind::Memory, 3, patient()).await;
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

/// Waits until the others have heard of more than there is in the copy.
async fn is_remembered(cluster: &Cluster, node: NodeId, copy: &MemoryEngine) {
    let log = LogStore::open(std::sync::Arc::new(copy.clone()), GROUP, LogOptions::default());
    let had = log.unwrap().synced().count;
    for other in cluster.running().into_iter().filter(|other| *other != node) {
        let memory = &cluster.handle(other).shared.memory;
        eventually("word of a store", || (memory.count(node) > had).then_some(())).await;
    }
}

async fn dismissal(cluster: &Cluster, node: NodeId) -> Dismissal {
    timeout(PATIENCE, cluster.handle(node).dismissed()).await.unwrap()
}

async fn comes_back_without_its_data(cluster: &mut Cluster, node: NodeId) {
    let Dismissal::SetBack(why) = dismissal(cluster, node).await else { panic!("another reason") };
    assert!(why.contains("is older than node"), "{why}");
    assert!(!cluster.handle(node).takes_part());
    // A status is published after the change that it tells of.
    let leader = cluster.handle(cluster.leader_of_the_others(node).await);
    eventually("the loss of its vote", || (!leader.status().voters.contains(&node)).then_some(()))
        .await;
    // Its store is set aside.
    cluster.kill(node);
    cluster.put_disk(node, &MemoryEngine::new());
    cluster.boot(node);
    cluster.has_call(node, 20).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_was_set_back_loses_its_vote_and_comes_back_with_everything() {
    let (mut cluster, node, copy) = twenty_calls_later().await;
    let leader = cluster.leader().await;
    cluster.kill(node);
    cluster.put_disk(node, &copy);
    cluster.boot(node);
    comes_back_without_its_data(&mut cluster, node).await;
    assert_eq!(cluster.leader().await, leader, "the leader lived through it");
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_lost_if_the_leader_dies_at_the_same_moment() {
    let (mut cluster, node, copy) = twenty_calls_later().await;
    let leader = cluster.leader().await;
    cluster.kill(node);
    // Known to the leader alone, and to the node that forgets it.
    let other = cluster.running().into_iter().find(|id| *id != leader).unwrap();
    cluster.kill(leader);
    cluster.put_disk(node, &copy);
    cluster.boot(node);
    let handle = cluster.handle(node).clone();
    // The third one alone remembers.
    let asked = &cluster.handle(other).shared.memory;
    eventually("a question", || (asked.count(node) > 0).then_some(())).await;
    assert!(timeout(PATIENCE / 20, handle.dismissed()).await.is_err(), "who would let it in?");
    assert!(!handle.takes_part() && !cluster.handle(other).leadership().borrow().is_me);
    cluster.boot(leader);
    comes_back_without_its_data(&mut cluster, node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_remembers_nothing_takes_the_node_s_word() {
    let (mut cluster, node, copy) = twenty_calls_later().await;
    let leader = cluster.handle(cluster.leader().await).clone();
    cluster.kill(node);
    leader.shared.peers.cut(node, true);
    leader.shared.memory.forget(node);
    cluster.put_disk(node, &copy);
    cluster.boot(node);
    dismissal(&cluster, node).await;
    leader.shared.peers.cut(node, false);
    comes_back_without_its_data(&mut cluster, node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_that_were_set_back_together_go_on_with_what_they_have() {
    let mut cluster = Cluster::formed(Kind::Memory, 3, patient()).await;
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
    assert!(state.call(calls::call(2)).unwrap().is_none(), "it was after the copies");
}

/// It slips through if it had told nobody what came after the copy.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_lives_through_a_follower_that_is_set_back_and_not_noticed() {
    let (mut cluster, node, copy) = twenty_calls_later().await;
    let leader = cluster.leader().await;
    cluster.kill(node);
    cluster.put_disk(node, &copy);
    for other in cluster.running() {
        cluster.handle(other).shared.memory.forget(node);
    }
    cluster.boot(node);
    cluster.has_call(node, 20).await;
    cluster.handle(leader).propose(&calls::admit(21)).await.unwrap();
    cluster.has_call(node, 21).await;
    assert_eq!(cluster.leader().await, leader);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_restarts_with_all_it_had_takes_part_at_once() {
    let (mut cluster, node, _) = twenty_calls_later().await;
    cluster.kill(node);
    cluster.boot(node);
    eventually("its part", || cluster.handle(node).takes_part().then_some(())).await;
    let leader = cluster.leader().await;
    cluster.handle(leader).propose(&calls::admit(21)).await.unwrap();
    cluster.has_call(node, 21).await;
    assert!(cluster.handle(leader).status().voters.contains(&node));
}

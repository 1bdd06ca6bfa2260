//! Membership changes are serialised.

use futures::future::join_all;
use holdline_model::NodeRole;
use tokio_util::sync::CancellationToken;

use super::cluster::{Cluster, Kind, eventually, test_tuning};
use crate::lease::Liveness;
use crate::{ChangeError, MemberChange};

#[tokio::test(flavor = "multi_thread")]
async fn a_change_waits_for_the_one_before_it() {
    let cluster = Cluster::formed(Kind::Memory, 3, test_tuning()).await;
    let handle = cluster.handle(cluster.leader().await);
    let expect = |port| {
        let rpc = ([127, 0, 0, 1], port).into();
        let change = MemberChange::Expect { rpc, pop: "test".into(), role: NodeRole::Full };
        async move { handle.change_members(change, &CancellationToken::new()).await }
    };
    let made = join_all((1..=8).map(expect)).await;
    let mut nodes: Vec<_> = made.into_iter().map(|outcome| outcome.unwrap().node.0).collect();
    nodes.sort_unstable();
    assert_eq!(nodes, (4..=11).collect::<Vec<_>>());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_abandoned_change_is_not_started() {
    let cluster = Cluster::formed(Kind::Memory, 3, test_tuning()).await;
    let handle = cluster.handle(cluster.leader().await);
    let lead = handle.lead();
    let guard = lead.try_lock().unwrap();
    let abandoned = CancellationToken::new();
    let rpc = holdline_model::NodeAddress::from(([127, 0, 0, 1], 1));
    let change =
        MemberChange::Expect { rpc: rpc.clone(), pop: "test".into(), role: NodeRole::Full };
    let pending = handle.change_members(change, &abandoned);
    let given_up = async {
        tokio::task::yield_now().await;
        abandoned.cancel();
        drop(guard);
    };
    let (outcome, ()) = tokio::join!(pending, given_up);
    assert_eq!(outcome, Err(ChangeError::NotLeader));
    let roster = handle.state().cluster().unwrap().roster;
    assert!(roster.entries.iter().all(|entry| entry.rpc != rpc), "{roster:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leadership_transfer_on_a_single_node_returns_immediately() {
    let cluster = Cluster::formed(Kind::Memory, 1, test_tuning()).await;
    let leader = cluster.leader().await;
    let change = MemberChange::Transfer { to: None };
    let changed = cluster.handle(leader).change_members_now(change).await.unwrap();
    assert_eq!(changed.node, leader);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_immediate_change_fails_instead_of_waiting_for_another() {
    let cluster = Cluster::formed(Kind::Memory, 3, test_tuning()).await;
    let handle = cluster.handle(cluster.leader().await);
    let lead = handle.lead();
    let guard = lead.try_lock().unwrap();
    let change = MemberChange::Transfer { to: None };
    assert_eq!(handle.change_members_now(change.clone()).await, Err(ChangeError::Busy));
    drop(guard);
    handle.change_members_now(change).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_membership_change_counts_as_a_reconfiguration_until_the_next_term() {
    let cluster = Cluster::formed(Kind::Memory, 3, test_tuning()).await;
    let old = cluster.leader().await;
    let next = cluster.follower().await;
    let demoted = cluster.running().into_iter().find(|id| ![old, next].contains(id)).unwrap();
    let is_reconfigured = |id| cluster.handle(id).shared.observer.is_reconfigured();
    assert!(!is_reconfigured(old), "the first membership precedes every term");

    let handle = cluster.handle(old);
    eventually("a live follower", || {
        (handle.contacts().nodes.get(&next)?.verdict == Liveness::Alive).then_some(())
    })
    .await;
    handle.lead().demote_for_rejoin(demoted).await.unwrap();
    eventually("two voters", || (handle.status().voters.len() == 2).then_some(())).await;
    assert!(handle.status().changing.is_empty(), "the membership is not joint");
    assert!(is_reconfigured(old));

    let term = handle.status().term;
    handle.transfer_leader(next).await.unwrap();
    eventually("a new term", || (cluster.handle(next).status().term > term).then_some(())).await;
    assert!(!is_reconfigured(next));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_node_does_not_retry_a_change_until_its_deadline() {
    let mut cluster = Cluster::formed(Kind::Memory, 3, test_tuning()).await;
    let node = cluster.follower().await;
    let handle = cluster.handle(node).clone();
    cluster.kill(node);
    cluster.running().into_iter().for_each(|other| cluster.kill(other));
    let began = crate::clock::now();
    let abandoned = CancellationToken::new();
    let outcome = handle.change_members(MemberChange::Demote { node }, &abandoned).await;
    assert!((crate::clock::now() - began).as_secs() < 29, "the deadline is 30 s");
    assert_eq!(outcome, Err(ChangeError::NotLeader));
}

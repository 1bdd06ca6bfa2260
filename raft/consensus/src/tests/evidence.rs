//! Proof of death acts at once, and silence waits.

use std::time::Duration;

use holdline_model::{Incarnation, NodeId};

use super::calls;
use super::cluster::{Cluster, eventually};
use super::connectivity::leased;
use crate::{Impairment, Liveness, clock};

/// Announces a run of `node`, and waits until every node has applied that.
async fn announce(cluster: &Cluster, node: NodeId, incarnation: Incarnation) {
    cluster.handle(node).propose(&calls::node_up(node, incarnation)).await.unwrap();
    for id in cluster.running() {
        let known = || cluster.handle(id).state().node(node).map(|record| record.incarnation);
        eventually("the announcement", || (known() == Some(incarnation)).then_some(())).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stall_of_a_second_costs_neither_a_lease_nor_an_election() {
    let cluster = leased(3).await;
    let leader = cluster.leader().await;
    let term = cluster.handle(leader).status().term;
    let nodes = cluster.running();
    for stalled in [&[leader][..], &nodes[..1], &nodes[1..], &nodes] {
        let stalls = stalled.iter().map(|node| cluster.stall(*node, Duration::from_secs(1)));
        let end = clock::now() + Duration::from_secs(2);
        let watch = eventually("the end of the stall", || {
            for node in &nodes {
                let handle = cluster.handle(*node);
                assert!(handle.lease().is_valid(clock::now()), "node {node} of {stalled:?}");
                assert_eq!(handle.status().term, term, "{stalled:?}");
            }
            (clock::now() > end).then_some(())
        });
        tokio::join!(futures::future::join_all(stalls), watch);
    }
    assert!(cluster.handle(leader).stalls(Duration::from_secs(60)).count >= 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn proof_that_the_leader_has_exited_ends_its_lease_and_its_term_at_once() {
    let mut cluster = leased(3).await;
    let old = cluster.leader().await;
    announce(&cluster, old, Incarnation(7)).await;
    let lease = cluster.handle(old).lease();
    cluster.kill(old);
    for node in cluster.running() {
        cluster.handle(node).record_exit(old, Incarnation(7));
    }
    let new = cluster.handle(cluster.leader_of_the_others(old).await);
    let _fence = eventually("a fence", || new.fence(old)).await;
    let left = lease.valid_until().unwrap().saturating_duration_since(clock::now());
    assert!(left > cluster.tuning.lease / 3, "only {left:?} of the lease were left");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_exit_of_an_earlier_run_proves_nothing() {
    let cluster = leased(3).await;
    let leader = cluster.handle(cluster.leader().await);
    let node = cluster.follower().await;
    announce(&cluster, node, Incarnation(7)).await;
    leader.record_exit(node, Incarnation(7));
    eventually("the verdict", || leader.fence(node).map(drop)).await;
    announce(&cluster, node, Incarnation(8)).await;
    leader.record_exit(node, Incarnation(7));
    assert!(leader.fence(node).is_none());
    assert_ne!(leader.contacts().nodes[&node].verdict, Liveness::Dead);
    leader.record_exit(node, Incarnation(8));
    leader.record_exit(node, Incarnation(7));
    assert!(leader.has_exited(node), "a replay has displaced the proof");
}

/// Killing a node closes its port, so the leader's probes fail at once.
#[tokio::test(flavor = "multi_thread")]
async fn a_closed_port_is_no_proof() {
    let mut cluster = leased(3).await;
    let node = cluster.follower().await;
    announce(&cluster, node, Incarnation(7)).await;
    let lease = cluster.handle(node).lease();
    cluster.kill(node);
    let leader = cluster.handle(cluster.leader().await);
    let _fence = eventually("a fence", || leader.fence(node)).await;
    assert!(!lease.is_valid(clock::now()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_whose_calls_are_stuck_resigns_and_loses_its_lease() {
    let cluster = leased(3).await;
    let old = cluster.leader().await;
    cluster.handle(old).lease().set_loop_stalled(true);
    let new = cluster.handle(cluster.leader_of_the_others(old).await);
    let _fence = eventually("a fence", || new.fence(old)).await;
    assert!(!cluster.handle(old).lease().may_hold_addresses(clock::now()));
    assert_eq!(new.impairments().get(&old), Some(&Impairment::LoopStalled));
}

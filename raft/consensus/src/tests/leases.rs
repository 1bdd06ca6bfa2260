//! Leases between real nodes: they are renewed, and they expire before the holder is declared dead.

use std::time::Duration;

use super::calls;
use super::cluster::{Cluster, Kind, eventually, test_tuning};
use crate::{Impairment, Liveness, clock};

#[tokio::test(flavor = "multi_thread")]
async fn every_node_of_a_healthy_cluster_holds_its_lease() {
    let cluster = Cluster::formed(Kind::Memory, 3, test_tuning()).await;
    for id in cluster.running() {
        let lease = cluster.handle(id).lease();
        let first = eventually("a lease", || lease.valid_until()).await;
        eventually("its renewal", || lease.valid_until().filter(|end| *end > first)).await;
    }
    let leader = cluster.leader().await;
    eventually("all nodes to be alive", || {
        let contacts = cluster.handle(leader).contacts();
        let alive = contacts.nodes.values().filter(|node| node.verdict == Liveness::Alive).count();
        (contacts.leader_since.is_some() && alive == 2).then_some(())
    })
    .await;
    let follower = cluster.follower().await;
    assert!(cluster.handle(follower).contacts().nodes.is_empty());
    let status = eventually("all voters to be reachable", || {
        let status = cluster.handle(leader).status();
        (status.failures_tolerated == Some(1)).then_some(status)
    })
    .await;
    assert_eq!((status.voters.len(), status.lag.len()), (3, 2));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partitioned_follower_loses_its_lease_before_it_is_declared_dead() {
    let cluster = Cluster::formed(Kind::Memory, 3, test_tuning()).await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    let lease = cluster.handle(follower).lease();
    eventually("a lease", || lease.is_valid(clock::now()).then_some(())).await;
    assert!(cluster.handle(leader).fence(follower).is_none());
    cluster.isolate(follower, true);
    let handle = cluster.handle(leader);
    eventually("the verdict", || {
        let dead = handle.contacts().nodes[&follower].verdict == Liveness::Dead;
        // A node must never be dead while it holds a lease. Both are read with the same clock here.
        assert!(!dead || !lease.is_valid(clock::now()));
        dead.then_some(())
    })
    .await;
    let fence = eventually("a fence", || handle.fence(follower)).await;
    let fenced_until = lease.valid_until();
    cluster.isolate(follower, false);
    // The follower is reachable again and catches up, but still gets no lease.
    handle.propose(&calls::admit(1)).await.unwrap();
    cluster.has_call(follower, 1).await;
    eventually("contact", || {
        (handle.contacts().nodes[&follower].verdict == Liveness::Alive).then_some(())
    })
    .await;
    assert_eq!(lease.valid_until(), fenced_until);
    drop(fence);
    eventually("the lease again", || lease.is_valid(clock::now()).then_some(())).await;
}

/// The follower restarts with timeouts scaled for a longer round trip, so it would renew its
/// lease only after the leader has begun to suspect it.
#[tokio::test(flavor = "multi_thread")]
async fn a_follower_with_longer_timeouts_is_not_considered_silent() {
    let mut cluster = Cluster::formed(Kind::Memory, 3, test_tuning()).await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    cluster.kill(follower);
    cluster.tuning = test_tuning().scaled_to(test_tuning().longest_round_trip() * 16);
    cluster.boot(follower);
    let handle = cluster.handle(leader);
    let verdict = || handle.contacts().nodes.get(&follower).map(|contact| contact.verdict);
    eventually("contact", || (verdict() == Some(Liveness::Alive)).then_some(())).await;
    let mut silent = 0_u32;
    for _ in 0..300 {
        tokio::time::sleep(Duration::from_millis(10)).await;
        silent += u32::from(verdict() != Some(Liveness::Alive));
    }
    // Allow for other tests occupying the CPU briefly.
    assert!(silent < 90, "considered silent in {silent} of 300 samples");
    assert_eq!(cluster.handle(follower).lease_duration(), test_tuning().lease, "the leader's");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partitioned_leader_loses_its_lease_and_declares_no_node_dead() {
    let cluster = Cluster::formed(Kind::Memory, 3, test_tuning()).await;
    let old = cluster.leader().await;
    let lease = cluster.handle(old).lease();
    eventually("a lease", || lease.is_valid(clock::now()).then_some(())).await;
    cluster.isolate(old, true);
    let rest: Vec<_> = cluster.running().into_iter().filter(|id| *id != old).collect();
    let new = eventually("another leader", || {
        rest.iter().copied().find(|id| cluster.handle(*id).leadership().borrow().is_me)
    })
    .await;
    eventually("the verdict", || {
        let nodes = cluster.handle(new).contacts().nodes;
        let dead = nodes.get(&old).map(|node| node.verdict) == Some(Liveness::Dead);
        assert!(!dead || !lease.is_valid(clock::now()));
        dead.then_some(())
    })
    .await;
    let verdicts = cluster.handle(old).contacts().nodes;
    assert!(verdicts.values().all(|node| node.verdict != Liveness::Dead), "{verdicts:?}");
    cluster.isolate(old, false);
    eventually("the old leader to follow", || {
        let seen = cluster.handle(old).leadership().borrow().clone();
        (!seen.is_me && seen.leader.is_some()).then_some(())
    })
    .await;
    eventually("a lease again", || lease.is_valid(clock::now()).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_does_not_apply_committed_entries_becomes_stuck() {
    let cluster = Cluster::formed(Kind::Memory, 3, test_tuning()).await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    let lease = cluster.handle(follower).lease();
    eventually("a lease", || lease.is_valid(clock::now()).then_some(())).await;
    let handle = cluster.handle(leader);
    let verdict = || handle.contacts().nodes[&follower].verdict;
    // Simulate a stalled disk: pretend that entries are committed which the follower has not
    // applied.
    let far = handle.status().applied.map(|applied| applied + 1_000);
    handle.shared.failure_detector.committed(far, clock::now());
    eventually("the verdict", || {
        let stuck = verdict() == Liveness::Stuck;
        assert!(!stuck || !lease.is_valid(clock::now()));
        stuck.then_some(())
    })
    .await;
    assert!(handle.fence(follower).is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_leader_reports_why_a_node_declines_its_lease() {
    let cluster = Cluster::formed(Kind::Memory, 3, test_tuning()).await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    let handle = cluster.handle(leader);
    let lease = cluster.handle(follower).lease();
    let mut previous = None;
    for cause in [Some(Impairment::ConfigUnreadable), Some(Impairment::InterfaceDown), None] {
        assert_eq!(lease.decline(cause), previous);
        eventually("the reported cause", || {
            (handle.impairments().get(&follower).copied() == cause).then_some(())
        })
        .await;
        previous = cause;
    }
    let unreadable = Impairment::ConfigUnreadable;
    assert_eq!(unreadable.to_string(), "cannot parse the cluster configuration");
    assert_eq!(unreadable.next_step(), "upgrade its binary");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fenced_live_node_gets_a_lease_again_when_the_fence_is_lifted() {
    let cluster = Cluster::formed(Kind::Memory, 3, test_tuning()).await;
    let leader = cluster.leader().await;
    for node in cluster.running() {
        let lease = cluster.handle(node).lease();
        eventually("a lease", || lease.is_valid(clock::now()).then_some(())).await;
        let fence = cluster.handle(leader).fence_alive(node).unwrap();
        eventually("the lease to expire", || (!lease.is_valid(clock::now())).then_some(())).await;
        drop(fence);
        eventually("the lease again", || lease.is_valid(clock::now()).then_some(())).await;
    }
    assert!(cluster.handle(cluster.follower().await).fence_alive(leader).is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_does_not_search_the_log_of_a_voter() {
    let mut cluster = Cluster::formed(Kind::Memory, 3, test_tuning()).await;
    let old = cluster.leader().await;
    for number in 0..400 {
        cluster.handle(old).propose(&calls::admit(number)).await.unwrap();
    }
    for node in cluster.running() {
        cluster.has_call(node, 399).await;
    }
    cluster.kill(old);
    let new = cluster.handle(cluster.leader_of_the_others(old).await);
    new.propose(&calls::admit(400)).await.unwrap();
    let sent = new.shared.peers.entries_sent().load(std::sync::atomic::Ordering::Relaxed);
    // Each step of a search sends eight entries, and the last 16 are not searched.
    assert!(sent < 24, "{sent} entries were sent");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_does_not_search_the_log_of_a_voter_that_missed_its_election() {
    let cluster = Cluster::formed(Kind::Memory, 3, test_tuning()).await;
    let old = cluster.leader().await;
    for number in 0..400 {
        cluster.handle(old).propose(&calls::admit(number)).await.unwrap();
    }
    for node in cluster.running() {
        cluster.has_call(node, 399).await;
    }
    cluster.isolate(old, true);
    let new = cluster.handle(cluster.leader_of_the_others(old).await);
    new.propose(&calls::admit(400)).await.unwrap();
    cluster.isolate(old, false);
    cluster.has_call(old, 400).await;
    let sent = new.shared.peers.entries_sent().load(std::sync::atomic::Ordering::Relaxed);
    assert!(sent < 24, "{sent} entries were sent");
}

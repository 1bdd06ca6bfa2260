//! Snapshots are built periodically, sent to a lagging follower and installed there.

use std::num::{NonZeroU64, NonZeroUsize};
use std::time::Duration;

use holdline_model::{Cdr, NodeId};
use holdline_storage::{CdrQuery, CdrReadError};
use tokio::time::timeout;

use super::calls;
use super::cluster::{Cluster, Kind, eventually, test_tuning};
use crate::{AppliedEffect, RaftTuning};

async fn a_lagging_follower_gets_a_snapshot(kind: Kind) {
    let tuning = RaftTuning {
        snapshot_threshold: 50,
        trailing_logs: 5,
        snapshot_chunk_bytes: std::num::NonZeroUsize::new(1_000).unwrap(),
        ..test_tuning()
    };
    let mut cluster = Cluster::formed(kind, 3, tuning).await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    cluster.kill(follower);
    for number in 1..=150 {
        cluster.handle(leader).propose(&calls::admit(number)).await.unwrap();
    }
    let purged = eventually("a purge", || cluster.handle(leader).status().purged).await;
    cluster.boot(follower);
    let reset =
        |one: &AppliedEffect| matches!(one, AppliedEffect::Replaced { index } if *index >= purged);
    eventually("the installation", || cluster.applied(follower).iter().any(reset).then_some(()))
        .await;
    for number in [1, 75, 150] {
        cluster.has_call(follower, number).await;
    }
    let state = cluster.handle(follower).state();
    assert_eq!(state.cluster().unwrap().cluster, calls::CLUSTER);
    assert_eq!(state.slots().len(), usize::from(calls::SLOTS));
    // A reader would keep the database open.
    drop(state);
    // The follower continues from the snapshot, and survives a crash.
    cluster.handle(follower).propose(&calls::admit(200)).await.unwrap();
    cluster.kill(follower);
    cluster.boot(follower);
    for number in [1, 150, 200] {
        cluster.has_call(follower, number).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lagging_follower_gets_a_snapshot_in_memory() {
    a_lagging_follower_gets_a_snapshot(Kind::Memory).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lagging_follower_gets_a_snapshot_on_rocksdb() {
    a_lagging_follower_gets_a_snapshot(Kind::Rocks).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_of_few_but_large_entries_is_purged_also_after_a_restart() {
    let tuning = RaftTuning { max_log_bytes: 40_000, ..test_tuning() };
    let mut cluster = Cluster::formed(Kind::Memory, 3, tuning).await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    // Each half is within the bound.
    for number in 1..=80 {
        cluster.handle(leader).propose(&calls::admit(number)).await.unwrap();
        if number == 40 {
            cluster.has_call(follower, number).await;
            assert_eq!(cluster.handle(follower).status().purged, None);
            cluster.kill(follower);
            cluster.boot(follower);
        }
    }
    for node in cluster.running() {
        eventually("a purge", || cluster.handle(node).status().purged).await;
        cluster.has_call(node, 1).await;
    }
}

/// The leader can commit nothing meanwhile, but no other node could either.
async fn a_leader_stays_while_the_quorum_waits_for_a_snapshot(size: u64) {
    let tuning = RaftTuning {
        snapshot_threshold: 50,
        trailing_logs: 5,
        snapshot_chunk_bytes: NonZeroUsize::new(100).unwrap(),
        snapshot_bytes_per_s: NonZeroU64::new(1_000).unwrap(),
        ..test_tuning()
    };
    let mut cluster = Cluster::formed(Kind::Memory, size, tuning).await;
    let leader = cluster.leader().await;
    let lagging = cluster.follower().await;
    cluster.kill(lagging);
    for number in 1..=150 {
        cluster.handle(leader).propose(&calls::admit(number)).await.unwrap();
    }
    eventually("a purge", || cluster.handle(leader).status().purged).await;
    let others = cluster.running().into_iter().filter(|node| *node != leader);
    cluster.boot(lagging);
    let follows = || (cluster.handle(lagging).status().leader == Some(leader)).then_some(());
    eventually("a heartbeat", follows).await;
    let term = cluster.handle(leader).status().term;
    others.step_by(2).for_each(|node| cluster.kill(node));
    let command = calls::admit(200);
    let proposal = timeout(Duration::from_secs(5), cluster.handle(leader).propose(&command));
    assert!(proposal.await.is_err(), "the transfer should outlast the proposal");
    assert_eq!(cluster.handle(leader).status().term, term);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_of_three_stays_while_the_quorum_waits_for_a_snapshot() {
    a_leader_stays_while_the_quorum_waits_for_a_snapshot(3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_of_five_stays_while_the_quorum_waits_for_a_snapshot() {
    a_leader_stays_while_the_quorum_waits_for_a_snapshot(5).await;
}

/// Returns all CDRs of a node.
fn records(cluster: &Cluster, node: NodeId) -> Result<Vec<Cdr>, CdrReadError> {
    let all = CdrQuery { limit: usize::MAX, scan_limit: usize::MAX, ..CdrQuery::default() };
    cluster.handle(node).state().cdrs(&all).map(|page| page.cdrs)
}

/// A node that was down for a long time gets a snapshot without CDRs and participates immediately.
/// It fetches the CDRs in the background, and resumes after a crash.
async fn a_node_fetches_the_records_that_it_lacks(kind: Kind) {
    let tuning = RaftTuning {
        snapshot_threshold: 50,
        trailing_logs: 5,
        snapshot_chunk_bytes: NonZeroUsize::new(1_000).unwrap(),
        snapshot_bytes_per_s: NonZeroU64::new(60_000).unwrap(),
        cdr_fetch_bytes_per_s: NonZeroU64::new(30_000).unwrap(),
        ..test_tuning()
    };
    let mut cluster = Cluster::formed(kind, 3, tuning).await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    let call = async |cluster: &Cluster, number| {
        cluster.handle(leader).propose(&calls::admit(number)).await.unwrap();
        cluster.handle(leader).propose(&calls::fail(number)).await.unwrap();
    };
    for number in 1..=20 {
        call(&cluster, number).await;
    }
    cluster.kill(follower);
    for number in 21..=100 {
        call(&cluster, number).await;
    }
    eventually("a purge", || cluster.handle(leader).status().purged).await;
    cluster.boot(follower);
    let gaps = |cluster: &Cluster| cluster.handle(follower).state().cdr_gaps();
    let first = eventually("a gap", || gaps(&cluster).first().copied()).await;
    let rejected = records(&cluster, follower);
    assert!(
        matches!(rejected, Ok(ref some) if some.len() < 30) || rejected.is_err(),
        "{rejected:?}"
    );
    let is_shorter = || gaps(&cluster).first().is_some_and(|gap| gap.from > first.from);
    eventually("some records", || is_shorter().then_some(())).await;
    // It participates while it fetches.
    cluster.handle(follower).propose(&calls::admit(300)).await.unwrap();
    cluster.kill(follower);
    cluster.boot(follower);
    eventually("all records", || gaps(&cluster).is_empty().then_some(())).await;
    let wanted = records(&cluster, leader).unwrap();
    assert_eq!(wanted.len(), 100);
    // The restarted node may install another snapshot, during which it lists nothing.
    let has_all = || records(&cluster, follower).is_ok_and(|all| all == wanted);
    eventually("the newest records", || has_all().then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_fetches_the_records_that_it_lacks_in_memory() {
    a_node_fetches_the_records_that_it_lacks(Kind::Memory).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_fetches_the_records_that_it_lacks_on_rocksdb() {
    a_node_fetches_the_records_that_it_lacks(Kind::Rocks).await;
}

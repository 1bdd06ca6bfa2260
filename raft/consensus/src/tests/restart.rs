//! Committed entries survive a restart, whether or not the state was flushed.

use std::sync::Arc;

use holdline_storage::engine::DiskFault;
use holdline_storage::{SnapshotStore, StateReader, StateStore};

use super::calls;
use super::cluster::{Cluster, GROUP, Kind, eventually, test_tuning};

fn has(state: &StateReader, number: u64) -> bool {
    state.call(calls::call(number)).unwrap().is_some()
}

async fn the_whole_cluster_dies_and_comes_back(kind: Kind) {
    let mut cluster = Cluster::formed(kind, 3, test_tuning()).await;
    let leader = cluster.leader().await;
    for number in 1..=20 {
        cluster.handle(leader).propose(&calls::admit(number)).await.unwrap();
    }
    let cdr = cluster.handle(leader).propose(&calls::fail(20)).await.unwrap();
    for id in cluster.running() {
        cluster.kill(id);
    }
    for id in cluster.members.keys().copied().collect::<Vec<_>>() {
        cluster.boot(id);
    }
    let leader = cluster.leader().await;
    // Nothing is lost, and nothing is applied twice.
    assert_eq!(cluster.handle(leader).propose(&calls::fail(20)).await.unwrap(), cdr);
    for id in cluster.running() {
        let state = cluster.handle(id).state();
        eventually("all calls", || (1..=20).all(|number| has(&state, number)).then_some(())).await;
    }
}

/// The memory engine loses all unflushed state, so it must be replayed from the log.
#[tokio::test(flavor = "multi_thread")]
async fn an_unflushed_state_is_rebuilt_from_the_log() {
    the_whole_cluster_dies_and_comes_back(Kind::Memory).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_on_rocksdb_survives_a_restart() {
    the_whole_cluster_dies_and_comes_back(Kind::Rocks).await;
}

/// A clean shutdown writes a checkpoint.
#[tokio::test(flavor = "multi_thread")]
async fn a_single_node_on_rocksdb_survives_a_restart() {
    let mut cluster = Cluster::formed(Kind::Rocks, 1, test_tuning()).await;
    let node = cluster.leader().await;
    cluster.handle(node).propose(&calls::admit(1)).await.unwrap();
    cluster.stop(node).await;
    cluster.boot(node);
    cluster.has_call(node, 1).await;
    cluster.leader().await;
    cluster.handle(node).propose(&calls::admit(2)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_clean_shutdown_leaves_nothing_to_replay() {
    let mut cluster = Cluster::formed(Kind::Memory, 1, test_tuning()).await;
    let node = cluster.leader().await;
    cluster.handle(node).propose(&calls::admit(1)).await.unwrap();
    cluster.stop(node).await;
    let directory = tempfile::TempDir::new().unwrap();
    let snapshots = SnapshotStore::open(directory.path()).unwrap();
    let state = StateStore::open(Arc::new(cluster.copy_disk(node)), GROUP, &snapshots).unwrap();
    assert!(has(&state.reader(), 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_failure_stops_raft_with_the_cause() {
    let cluster = Cluster::formed(Kind::Memory, 3, test_tuning()).await;
    let follower = cluster.follower().await;
    let leader = cluster.leader().await;
    cluster.fail_disk(follower, DiskFault::DiskFull);
    cluster.handle(leader).propose(&calls::admit(1)).await.unwrap();
    let stopped = tokio::time::timeout(super::cluster::TIMEOUT, cluster.handle(follower).fatal());
    let stopped = stopped.await.unwrap();
    // The error names the database, whichever write failed first.
    assert!(stopped.cause.contains("(memory)"), "{stopped}");
    // The other nodes keep committing.
    cluster.handle(leader).propose(&calls::admit(2)).await.unwrap();
}

/// Nothing is proposed, so no append and no commit would notice the failure.
#[tokio::test(flavor = "multi_thread")]
async fn a_failed_background_checkpoint_stops_an_idle_node_with_the_cause() {
    let cluster = Cluster::formed(Kind::Memory, 1, test_tuning()).await;
    let node = cluster.leader().await;
    let handle = cluster.handle(node);
    let checkpoints = &handle.shared.checkpoints;
    cluster.fail_disk(node, DiskFault::Io);
    checkpoints.make_due();
    tokio::time::timeout(super::cluster::TIMEOUT, checkpoints.failed()).await.unwrap();
    let stopped = tokio::time::timeout(super::cluster::TIMEOUT, handle.fatal()).await.unwrap();
    assert!(stopped.cause.contains("(memory)"), "{stopped}");
}

//! No acknowledged data is lost when all nodes are killed or lose power at once. The nodes restart
//! from a checkpoint and replay the rest, which must charge no call twice.

use std::io::Read as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use holdline_cluster_tests::cluster::{Cluster, ClusterOptions, Volume};
use holdline_cluster_tests::stage::Stage;
use holdline_config::Config;
use holdline_model::GroupId;
use holdline_storage::{CdrQuery, SnapshotStore, StateStore};

use crate::balance::{assert_reconciles, make_prepaid};
use crate::configuration::cli;

const LIMIT: Duration = Duration::from_secs(40);
const VOLUME_BYTES: u64 = 256 << 20;
const PAID: &str = "10000";
/// A round is repeated if its strike happened to follow a checkpoint.
const MAX_ROUNDS: usize = 5;

/// Returns options with several checkpoints a round. Their interval follows that of the snapshots.
fn options() -> ClusterOptions {
    let raft = vec![("snapshot_threshold".to_owned(), 600), ("trailing_logs".to_owned(), 100)];
    ClusterOptions { raft, ..ClusterOptions::default() }
}

/// Returns whether a stopped node has a checkpoint with active calls and with some CDRs, but fewer
/// than `cdrs`. It then has to replay the end of a call on top of an earlier charge.
fn must_replay_charges(node_file: &Path, cdrs: usize) -> bool {
    let config = Config::load(node_file).unwrap();
    let engine = holdline_trust::store_keys::open_engine_read_only(&config).unwrap();
    let snapshots = SnapshotStore::open(&config.node.data_dir.join("snapshots")).unwrap();
    let state = StateStore::open(engine, GroupId(0), &snapshots).unwrap().reader();
    let has_calls = state.count_calls().unwrap().values().any(|counts| counts.active() > 0);
    let stored = state.cdrs(&CdrQuery { limit: 1_000, ..CdrQuery::default() });
    has_calls && stored.is_ok_and(|page| (1..cdrs).contains(&page.cdrs.len()))
}

/// Places `count` half-second calls, one every 15 ms.
async fn traffic(stage: &mut Stage, count: usize) -> Vec<String> {
    crate::short_calls(stage, &[1, 2, 3], count, 500, Duration::from_millis(15)).await
}

/// Stops all nodes at once with `strike` while calls are starting, active and ending, and then
/// restarts them.
async fn all_gone_at_once(mut stage: Stage, mut strike: impl FnMut(&mut Cluster)) -> Stage {
    make_prepaid(&stage.cluster);
    cli(&stage.cluster, &format!("tenant top-up caller {PAID}"));
    let mut has_replayed = false;
    for round in 1..=MAX_ROUNDS {
        let held = stage.bring_up(40, 2).await.unwrap();
        let over = traffic(&mut stage, 60).await;
        // Do not wait, so that the last calls are in different phases when the nodes stop.
        let before = stage.cdrs().await.unwrap();
        strike(&mut stage.cluster);
        // Only this node's database is opened, so the others recover on their own.
        let node_file = &stage.cluster.node(1).unwrap().config;
        has_replayed |= must_replay_charges(node_file, before.len());
        for id in 1..=3 {
            stage.cluster.restart(id).unwrap();
        }
        stage.cluster.wait_healthy(LIMIT).await.unwrap();
        // Every CDR that was readable before is unchanged.
        let after = stage.cdrs().await.unwrap();
        for cdr in &before {
            let same = after.iter().find(|other| other.id == cdr.id).unwrap_or_else(|| {
                panic!("CDR {} of call {} is lost", cdr.id, cdr.call);
            });
            assert_eq!((&same.call, &same.ended_at), (&cdr.call, &cdr.ended_at));
        }
        // No call is lost, and each has exactly one CDR.
        stage.wait_over(&over).await.unwrap();
        stage.hang_up(&held).await.unwrap();
        stage.expect_unharmed([over, held].concat()).await.unwrap();
        assert_reconciles(&stage.cluster, PAID).await;
        if has_replayed && round >= 2 {
            break;
        }
    }
    assert!(has_replayed, "no strike fell between a checkpoint and a later CDR");
    stage
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_nodes_killed_at_once_lose_nothing() {
    let stage = Stage::open(&options(), 1).await.unwrap();
    let kill = |cluster: &mut Cluster| {
        for id in 1..=3 {
            cluster.kill(id).unwrap();
        }
    };
    let stage = all_gone_at_once(stage, kill).await;
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_power_cut_of_all_nodes_loses_nothing_that_was_acknowledged() {
    let site = holdline_cluster_tests::cluster::Site::claim(3).unwrap();
    let mut stage = Stage::open_at(site, &options(), 1).unwrap();
    let dir = stage.cluster.dir().to_owned();
    let mut volumes = Vec::new();
    for id in 1..=3 {
        let at = stage.cluster.node(id).unwrap().data_dir.clone();
        let image = dir.join(format!("disk-{id}.img"));
        volumes.push(Volume::make(&image, &at, VOLUME_BYTES).unwrap());
    }
    stage.cluster.start_all().await.unwrap();
    let cut = |cluster: &mut Cluster| {
        for volume in &volumes {
            volume.cut_power().unwrap();
        }
        for id in 1..=3 {
            // The node may already have exited because of the I/O errors.
            let _killed = cluster.power_off(id);
        }
        for volume in &volumes {
            volume.restore_power().unwrap();
        }
    };
    let mut stage = all_gone_at_once(stage, cut).await;
    for id in 1..=3 {
        stage.cluster.kill(id).unwrap();
    }
    drop(volumes);
    stage.cluster.pass().unwrap();
}

#[test]
fn a_volume_recovers_although_another_mount_namespace_has_a_copy() {
    let dir = tempfile::tempdir().unwrap();
    let volume = Volume::make(&dir.path().join("img"), &dir.path().join("data"), 16 << 20).unwrap();
    let mut other = Command::new("unshare")
        .args(["--mount", "sh", "-c", "echo && cat"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    other.stdout.take().unwrap().read_exact(&mut [0]).unwrap();
    let write = || std::fs::write(volume.path().join("file"), "x");

    volume.cut_power().unwrap();
    write().unwrap_err();
    volume.restore_power().unwrap();
    write().unwrap();
    other.wait().unwrap();
}

//! Corrupts one bit of a write-ahead log, SST file or snapshot, or rolls back a whole data
//! directory. The node must detect and report the damage, and recover from its peers.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use holdline_api::{CdrView, MemberKind};
use holdline_cluster_tests::cluster::{Cluster, ClusterOptions};
use holdline_cluster_tests::stage::Stage;
use tokio::time::Instant;

const LIMIT: Duration = Duration::from_secs(40);

/// Returns the files in `dir` with the given extension, or none if `dir` does not exist.
fn files(dir: &Path, ending: &str) -> impl Iterator<Item = PathBuf> {
    let files = fs::read_dir(dir).into_iter().flatten().map(|entry| entry.unwrap().path());
    files.filter(move |path| path.extension().is_some_and(|extension| extension == ending))
}

/// Returns the file with the given extension that holds the most data, and the length of that data.
fn fullest(dir: &Path, ending: &str) -> (PathBuf, usize) {
    let full = |path: PathBuf| {
        // Preallocated space is filled with zeros.
        let bytes = fs::read(&path).unwrap();
        let length = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |at| at + 1);
        (path, length)
    };
    let (path, length) = files(dir, ending).map(full).max_by_key(|(_, length)| *length).unwrap();
    assert!(length > 1_000, "{} has {length} bytes", path.display());
    (path, length)
}

/// Flips one bit at `percent` of the largest such file, and returns the file's name.
fn flip(dir: &Path, ending: &str, percent: usize) -> String {
    let (path, length) = fullest(dir, ending);
    let mut bytes = fs::read(&path).unwrap();
    bytes[length * percent / 100] ^= 0x10;
    fs::write(&path, bytes).unwrap();
    path.file_name().unwrap().to_str().unwrap().to_owned()
}

fn note(cluster: &mut Cluster, id: u64) -> String {
    let data = cluster.node(id).unwrap().data_dir.clone();
    fs::read_to_string(data.join("quarantine/CORRUPT")).unwrap()
}

/// Waits until a node is a voter again and has its slots and CDRs, and compares the CDRs with
/// another node's.
async fn wait_recovered(stage: &mut Stage, id: u64, numbers: &[String]) {
    stage.cluster.wait_healthy(LIMIT).await.unwrap();
    let deadline = Instant::now() + LIMIT;
    let admin = stage.cluster.admin(id);
    // The node votes while it backfills CDRs, but does not list them until it has them all.
    while admin.members().await.unwrap().state(id) != Some(MemberKind::Voter)
        || admin.cdrs().await.is_err()
    {
        assert!(Instant::now() < deadline, "{}", stage.cluster.node(id).unwrap().log_tail(30));
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    stage.cluster.wait_cdrs(numbers.len(), LIMIT).await.unwrap();
    let of = |cdrs: Vec<CdrView>| {
        cdrs.into_iter().map(|cdr| (cdr.id, cdr.call, cdr.ended_at)).collect::<Vec<_>>()
    };
    let other = id % 3 + 1;
    let here = of(admin.cdrs().await.unwrap());
    assert_eq!(here, of(stage.cluster.admin(other).cdrs().await.unwrap()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn corrupt_write_ahead_log_is_detected_and_the_node_rejoins_as_a_learner() {
    let mut stage = Stage::open(&ClusterOptions::default(), 1).await.unwrap();
    let over = stage.bring_up(40, 1).await.unwrap();
    stage.hang_up(&over).await.unwrap();
    let held = stage.bring_up(20, 2).await.unwrap();
    stage.cluster.kill(2).unwrap();
    let data = stage.cluster.node(2).unwrap().data_dir.clone();
    let log = flip(&data.join("db"), "log", 50);
    stage.cluster.restart(2).unwrap();
    wait_recovered(&mut stage, 2, &over).await;
    let note = note(&mut stage.cluster, 2);
    assert!(note.contains(&log) && note.contains("write-ahead log is corrupt"), "{note}");
    let log_text = fs::read_to_string(&stage.cluster.node(2).unwrap().log).unwrap();
    assert!(
        log_text.contains("was quarantined") && log_text.contains("requesting to rejoin"),
        "{log_text}"
    );
    stage.hang_up(&held).await.unwrap();
    stage.expect_unharmed([over, held].concat()).await.unwrap();
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rolled_back_disk_is_detected_and_the_node_rejoins_as_a_learner() {
    let mut stage = Stage::open(&ClusterOptions::default(), 1).await.unwrap();
    stage.cluster.kill(2).unwrap();
    let data = stage.cluster.node(2).unwrap().data_dir.clone();
    let snapshot = data.with_extension("snapshot");
    let copy = |from: &Path, to: &Path| {
        let copied = std::process::Command::new("cp").arg("-a").args([from, to]).status();
        assert!(copied.unwrap().success());
    };
    copy(&data, &snapshot);
    stage.cluster.restart(2).unwrap();
    stage.cluster.wait_healthy(LIMIT).await.unwrap();
    let over = stage.bring_up(40, 1).await.unwrap();
    stage.hang_up(&over).await.unwrap();
    let held = stage.bring_up(20, 2).await.unwrap();
    // A node reports its log position to its peers once per second.
    tokio::time::sleep(Duration::from_millis(1_200)).await;
    stage.cluster.kill(2).unwrap();
    fs::remove_dir_all(&data).unwrap();
    copy(&snapshot, &data);
    stage.cluster.restart(2).unwrap();
    let status = stage.cluster.node(2).unwrap().wait_exit(LIMIT).await.unwrap();
    assert!(!status.success(), "the node must exit with an error");
    let log_text = stage.cluster.node(2).unwrap().log_tail(5);
    assert!(log_text.contains("restart the node, and it will fetch the state"), "{log_text}");
    stage.cluster.restart(2).unwrap();
    wait_recovered(&mut stage, 2, &over).await;
    let note = note(&mut stage.cluster, 2);
    assert!(note.contains("reverted to a snapshot"), "{note}");
    stage.hang_up(&held).await.unwrap();
    stage.expect_unharmed([over, held].concat()).await.unwrap();
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn corrupt_sst_file_is_found_by_the_scrub_and_the_node_rejoins_as_a_learner() {
    let storage = vec![("scrub_interval_s".to_owned(), 1), ("reject_percent".to_owned(), 100)];
    let raft = vec![("snapshot_threshold".to_owned(), 60), ("trailing_logs".to_owned(), 10)];
    let options = ClusterOptions { storage, raft, ..ClusterOptions::default() };
    let mut stage = Stage::open(&options, 1).await.unwrap();
    let over = stage.bring_up(60, 1).await.unwrap();
    stage.hang_up(&over).await.unwrap();
    // A graceful shutdown flushes the memtables to SST files.
    stage.cluster.node(3).unwrap().terminate(LIMIT).await.unwrap();
    let end = stage.cluster.node(3).unwrap().log_tail(5);
    assert!(!end.contains("node.tasks_abandoned"), "{end}");
    let data = stage.cluster.node(3).unwrap().data_dir.clone();
    let table = flip(&data.join("db"), "sst", 10);
    stage.cluster.restart(3).unwrap();
    let status = stage.cluster.node(3).unwrap().wait_exit(LIMIT).await.unwrap();
    assert!(!status.success(), "the node must exit with an error");
    stage.cluster.restart(3).unwrap();
    wait_recovered(&mut stage, 3, &over).await;
    let note = note(&mut stage.cluster, 3);
    assert!(note.contains(&table), "{table} is not named: {note}");
    stage.expect_unharmed(over).await.unwrap();
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn corrupt_snapshot_is_detected_and_rebuilt() {
    let raft = vec![("snapshot_threshold".to_owned(), 60), ("trailing_logs".to_owned(), 10)];
    let options = ClusterOptions { raft, ..ClusterOptions::default() };
    let mut stage = Stage::open(&options, 1).await.unwrap();
    let snapshots = stage.cluster.node(1).unwrap().data_dir.join("snapshots");
    let mut over = Vec::new();
    // One log entry can carry many calls, so the number of calls that triggers a snapshot is not
    // known in advance.
    while files(&snapshots, "snap").next().is_none() {
        assert!(over.len() < 2_000, "{} calls, and no snapshot", over.len());
        let some = stage.bring_up(20, 1).await.unwrap();
        stage.hang_up(&some).await.unwrap();
        over.extend(some);
    }
    stage.cluster.kill(1).unwrap();
    let damaged = flip(&snapshots, "snap", 50);
    stage.cluster.restart(1).unwrap();
    stage.cluster.wait_healthy(LIMIT).await.unwrap();
    let log_text = fs::read_to_string(&stage.cluster.node(1).unwrap().log).unwrap();
    assert!(log_text.contains(&damaged) && log_text.contains("checksum mismatch"), "{log_text}");
    assert!(log_text.contains("building a new one"), "{log_text}");
    assert!(!snapshots.join(&damaged).exists(), "the damaged snapshot must be deleted");
    stage.expect_unharmed(over).await.unwrap();
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn single_node_keeps_its_damaged_data() {
    let options = ClusterOptions { nodes: 1, ..ClusterOptions::default() };
    let mut stage = Stage::open(&options, 1).await.unwrap();
    let over = stage.bring_up(20, 1).await.unwrap();
    stage.hang_up(&over).await.unwrap();
    stage.cluster.kill(1).unwrap();
    let data = stage.cluster.node(1).unwrap().data_dir.clone();
    flip(&data.join("db"), "log", 50);
    for _ in 0..2 {
        stage.cluster.restart(1).unwrap();
        let node = stage.cluster.node(1).unwrap();
        assert!(!node.wait_exit(LIMIT).await.unwrap().success());
        let log_text = node.log_tail(3);
        assert!(log_text.contains("no other node has a copy: restore a backup"), "{log_text}");
    }
    assert!(data.join("db").exists() && !data.join("quarantine").exists());
    stage.cluster.set_quiet(true);
}

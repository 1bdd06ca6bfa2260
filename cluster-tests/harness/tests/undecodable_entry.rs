//! A node exits with an error when its log holds an entry that it cannot decode.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use holdline_cluster_tests::cluster::ClusterOptions;
use holdline_cluster_tests::stage::Stage;
use holdline_codec::{decode_message, encode_message};
use holdline_model::GroupId;
use holdline_storage::{LogOptions, LogStore, RocksEngine, RocksOptions, SyncMark};

#[derive(Clone, Copy, Debug)]
enum Defect {
    /// The only command has an unknown format version.
    Command,
    /// The entry lacks its last byte.
    Truncated,
}

/// Appends an entry with a defect to the log of a stopped node, and returns its index.
fn append_undecodable_entry(data_dir: &Path, defect: Defect) -> u64 {
    let engine = RocksEngine::open(&data_dir.join("db"), &RocksOptions::default()).unwrap();
    let mark = SyncMark::open(&data_dir.join("SYNCED")).unwrap();
    let log =
        LogStore::open_marked(Arc::new(engine), GroupId(0), LogOptions::default(), mark).unwrap();
    // These tuples mirror openraft's vote and entry.
    let (term, leader, _committed): (u64, u64, bool) =
        decode_message(&log.vote().unwrap()).unwrap();
    let index = log.last_index().unwrap() + 1;
    let normal_payload = 1_u32;
    let seen = index - 1;
    let horizon = 0_u64;
    let now = 0_u64;
    let batch = (seen, horizon, now, vec![(1_u64, vec![250_u8, 1, 2, 3])]);
    let mut entry = encode_message(&(term, leader, index, normal_payload, batch)).unwrap();
    if matches!(defect, Defect::Truncated) {
        entry.pop();
    }
    // Dropping the log waits for this write.
    log.append(vec![(index, entry.into())], Box::new(|durable| durable.unwrap())).unwrap();
    index
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_exits_at_an_undecodable_entry_and_does_not_skip_it_after_a_restart() {
    exits_at(Defect::Command, "command 0").await;
    exits_at(Defect::Truncated, "the encoded value is malformed").await;
}

async fn exits_at(defect: Defect, cause: &str) {
    let options = ClusterOptions { nodes: 1, ..ClusterOptions::default() };
    let mut stage = Stage::open(&options, 1).await.unwrap();
    stage.cluster.kill(1).unwrap();
    let index = append_undecodable_entry(&stage.cluster.node(1).unwrap().data_dir, defect);
    for _ in 0..2 {
        stage.cluster.restart(1).unwrap();
        let node = stage.cluster.node(1).unwrap();
        let status = node.wait_exit(Duration::from_secs(40)).await.unwrap();
        let log = node.log_tail(3);
        // A panic aborts the process, which leaves no exit code.
        assert!(status.code().is_some_and(|code| code != 0), "{status}: {log}");
        assert!(log.contains(&format!("cannot decode Raft log entry {index}: {cause}")), "{log}");
    }
    stage.cluster.set_quiet(true);
}

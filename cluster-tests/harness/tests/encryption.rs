//! Encryption at rest: an encrypted data directory must reveal nothing about calls.

use std::fs;
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use holdline_cluster_tests::cluster::{Cluster, ClusterOptions};
use holdline_cluster_tests::stage::Stage;
use tokio::time::Instant;

const KEYS: [&str; 2] = ["11", "22"];

/// Writes the key files. They need their own directory, because the cluster's does not exist yet.
fn keys(dir: &Path) -> Vec<PathBuf> {
    let write = |(name, byte): (usize, &str)| {
        let path = dir.join(format!("storage-{name}.key"));
        let open = fs::File::options().create_new(true).write(true).mode(0o600).open(&path);
        open.unwrap().write_all(byte.repeat(32).as_bytes()).unwrap();
        path
    };
    KEYS.into_iter().enumerate().map(write).collect()
}

fn encryption(keys: &[&PathBuf]) -> String {
    format!("[storage.encryption]\nkey_files = {keys:?}\n")
}

/// Returns all files under a directory, with their contents.
pub(crate) fn files(dir: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let mut all = Vec::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            all.extend(files(&path));
        } else if let Ok(bytes) = fs::read(&path) {
            // A running node may have just deleted the file.
            all.push((path, bytes));
        }
    }
    all
}

/// Returns the files that contain `text`.
pub(crate) fn with(dir: &Path, text: &str) -> Vec<PathBuf> {
    let files = files(dir).into_iter();
    let holds = |bytes: &[u8]| bytes.windows(text.len()).any(|window| window == text.as_bytes());
    files.filter(|(_, bytes)| holds(bytes)).map(|(path, _)| path).collect()
}

pub(crate) fn rewrite(config: &Path, from: &str, to: &str) {
    let text = fs::read_to_string(config).unwrap();
    assert!(text.contains(from), "{text}");
    fs::write(config, text.replace(from, to)).unwrap();
}

/// Waits until a log file contains `text`.
pub(crate) async fn wait_logged(log: &Path, text: &str) {
    let end = Instant::now() + Duration::from_secs(30);
    while !fs::read_to_string(log).unwrap_or_default().contains(text) {
        assert!(Instant::now() < end, "{} does not contain: {text}", log.display());
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Commits entries until every node has a snapshot and, after the resulting log purge, SST files.
pub(crate) async fn fill_log(cluster: &Cluster) {
    let admin = cluster.admin(1);
    for _ in 0..60 {
        let resumed = admin.request("POST", "/v1/cdrs/retention/resume").await.unwrap();
        assert_eq!(resumed.status, 200, "{}", resumed.body);
    }
    let end = Instant::now() + Duration::from_secs(20);
    let has = |id: u64, ending: &str| {
        let data = cluster.dir().join(format!("node-{id}"));
        let dirs = ["db", "snapshots"].into_iter().flat_map(|dir| data.join(dir).read_dir());
        dirs.flatten().flatten().any(|file| file.path().to_string_lossy().ends_with(ending))
    };
    while !(1..=3).all(|id| has(id, ".snap") && has(id, ".sst")) {
        assert!(Instant::now() < end, "no snapshot or SST file was written");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn encrypted_directory_contains_no_number_or_call_id() {
    let secrets = tempfile::tempdir().unwrap();
    let keys = keys(secrets.path());
    let first = &keys[0];
    let second = &keys[1];
    let options = ClusterOptions {
        raft: vec![("snapshot_threshold".into(), 40), ("trailing_logs".into(), 10)],
        more_per_node: encryption(&[first]),
        ..ClusterOptions::default()
    };
    let mut stage = Stage::open(&options, 1).await.unwrap();
    let finished = stage.bring_up(15, 1).await.unwrap();
    stage.hang_up(&finished).await.unwrap();
    let up = stage.bring_up(5, 2).await.unwrap();
    fill_log(&stage.cluster).await;
    let cdrs = stage.cdrs_of(&finished).await.unwrap();
    let number = finished[0].clone();
    let call_id = cdrs[0].caller_call_id.clone();
    for id in 1..=3 {
        stage.cluster.kill(id).unwrap();
    }
    let dir = stage.cluster.dir().to_owned();
    for id in 1..=3 {
        let data = dir.join(format!("node-{id}"));
        let names: Vec<_> = files(&data).into_iter().map(|(path, _)| path).collect();
        let has = |ending: &str| names.iter().any(|path| path.to_string_lossy().ends_with(ending));
        assert!(has(".log") && has(".sst") && has(".snap") && has("LOG"), "{names:?}");
        for text in [number.as_str(), up[0].as_str(), call_id.as_str(), "INVITE sip", "Call-ID"] {
            assert_eq!(with(&data, text), [] as [PathBuf; 0], "{text} at node {id}");
        }
    }

    // With the wrong key or no key, the node fails to start and names the key that it needs.
    let config = dir.join("node-1.toml");
    let one = encryption(&[first]);
    let two = encryption(&[second]);
    for (keys, what) in
        [(two.clone(), "the configured keys are"), (String::new(), "no key is configured")]
    {
        rewrite(&config, &one, &keys_or_mark(&keys));
        stage.cluster.restart(1).unwrap();
        wait_logged(&dir.join("node-1.log"), what).await;
        stage.cluster.kill(1).unwrap();
        rewrite(&config, &keys_or_mark(&keys), &one);
    }

    // Rotate the key: list the new key first, wait for re-encryption, then remove the old key.
    let both = encryption(&[second, first]);
    for id in 1..=3 {
        rewrite(&dir.join(format!("node-{id}.toml")), &one, &both);
    }
    stage.cluster.start_all().await.unwrap();
    for id in 1..=3 {
        wait_logged(
            &dir.join(format!("node-{id}.log")),
            "the store no longer needs the older keys",
        )
        .await;
    }
    for id in 1..=3 {
        stage.cluster.kill(id).unwrap();
        rewrite(&dir.join(format!("node-{id}.toml")), &both, &two);
    }
    stage.cluster.start_all().await.unwrap();
    let after = stage.cdrs_of(&finished).await.unwrap();
    assert_eq!(after.len(), cdrs.len());
    rotate(&mut stage, second).await;
    let after = stage.cdrs_of(&finished).await.unwrap();
    assert_eq!(after.len(), cdrs.len());
    stage.hang_up(&up).await.unwrap();
    stage.expect_unharmed(up).await.unwrap();
    stage.cluster.pass().unwrap();
}

/// Rotates the key as an operator does, with one file: `holdline key rotate`, a restart, then
/// `holdline key prune`.
async fn rotate(stage: &mut Stage, file: &Path) {
    let dir = stage.cluster.dir().to_owned();
    let program = stage.cluster.program().to_owned();
    let key = |what: &str| {
        let output = std::process::Command::new(&program).args(["key", what]).arg(file).output();
        let output = output.unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    };
    let log = dir.join("node-1.log");
    let count_before = fs::read_to_string(&log).unwrap().matches(NO_OLDER).count();
    key("rotate");
    stage.cluster.kill(1).unwrap();
    stage.cluster.restart(1).unwrap();
    let end = Instant::now() + Duration::from_secs(30);
    while fs::read_to_string(&log).unwrap().matches(NO_OLDER).count() == count_before {
        assert!(Instant::now() < end, "not logged again: {NO_OLDER}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    stage.cluster.kill(1).unwrap();
    key("prune");
    stage.cluster.restart(1).unwrap();
    // Only node 1 has reloaded the file. The other nodes still use the previous keys, now in
    // FILE.old.
    stage.cluster.wait_healthy(Duration::from_secs(30)).await.unwrap();
}

const NO_OLDER: &str = "the store no longer needs the older keys";

/// Substitutes a placeholder for an empty section, so that it can be replaced again later.
fn keys_or_mark(keys: &str) -> String {
    if keys.is_empty() { "# no keys\n".to_owned() } else { keys.to_owned() }
}

/// Control test: the same search finds the tenant in an unencrypted directory. Compression hides the number.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn plaintext_directory_contains_names() {
    let mut stage = Stage::open(&ClusterOptions::default(), 1).await.unwrap();
    let numbers = stage.bring_up(3, 1).await.unwrap();
    stage.hang_up(&numbers).await.unwrap();
    stage.cdrs_of(&numbers).await.unwrap();
    for id in 1..=3 {
        // The log is encrypted, so the CDRs must be flushed.
        stage.cluster.node(id).unwrap().terminate(Duration::from_secs(60)).await.unwrap();
    }
    let data = stage.cluster.dir().join("node-1");
    assert_ne!(with(&data, "caller"), [] as [PathBuf; 0]);
    stage.cluster.pass().unwrap();
}

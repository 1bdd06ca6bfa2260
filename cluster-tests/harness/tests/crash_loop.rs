//! An entry that crashes apply stops the cluster, and an offline backup saves everything before it.

use std::fs;
use std::path::PathBuf;
use std::process::Stdio;

use holdline_api as api;
use holdline_cluster_tests::cluster::{Cluster, ClusterOptions, Site, built_binary};
use holdline_cluster_tests::stage::Stage;

use crate::backup::{holdline, secret, stdout};
use crate::encryption::files;

fn mutant() -> PathBuf {
    built_binary("holdline-mutant").unwrap()
}

/// Runs `snapshot save --offline` with the faulty binary. Returns its success and standard error.
fn save_offline(cluster: &mut Cluster, id: u64, file: &str, key: &str) -> (bool, String) {
    let mut command = std::process::Command::new(mutant());
    command.args(["snapshot", "save", file, "--offline", "--key-file", key, "--config"]);
    command.arg(&cluster.node(id).unwrap().config).env("HOLDLINE_MUTANT", "crash-in-apply");
    let output = command.output().unwrap();
    (output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned())
}

/// Commits the entry that crashes the mutant, and stops the node that is left without a quorum.
/// Returns a node that crashed, and the index that it logged.
async fn crash(cluster: &mut Cluster) -> (u64, u64) {
    let mut command = cluster.operator(&["trunk", "enable", "backup"]);
    let mut enable = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    let mut crashed = Vec::new();
    crate::until("a majority has crashed", async || {
        crashed = (1..=3).filter(|id| cluster.node(*id).unwrap().exited().is_some()).collect();
        crashed.len() >= 2
    })
    .await;
    enable.kill().and_then(|()| enable.wait()).unwrap();
    for id in 1..=3 {
        cluster.kill(id).unwrap();
    }
    let log = fs::read_to_string(&cluster.node(crashed[0]).unwrap().log).unwrap();
    let (_, rest) = log.split_once("panic while applying Raft log entry ").expect(&log);
    assert!(rest.contains("docs/how-to/recover-from-a-crash-loop.md"), "{rest}");
    (crashed[0], rest.split(':').next().unwrap().parse().unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_offline_backup_has_everything_before_the_entry_that_crashes_apply() {
    let secrets = tempfile::tempdir().unwrap();
    let key = secret(secrets.path(), "backup.key", &"3c".repeat(32));
    let storage_key = secret(secrets.path(), "storage.key", &"4d".repeat(32));
    let more_per_node = format!("[storage.encryption]\nkey_files = [{storage_key:?}]\n");
    let options = ClusterOptions { more_per_node, ..ClusterOptions::default() };
    let mut stage = Stage::open_at(Site::claim(3).unwrap(), &options, 1).unwrap();
    for id in 1..=3 {
        let node = stage.cluster.node(id).unwrap();
        node.program = Some(mutant());
        node.env.push(("HOLDLINE_MUTANT".to_owned(), "crash-in-apply".to_owned()));
    }
    stage.cluster.start_all().await.unwrap();
    let ended = stage.bring_up(4, 1).await.unwrap();
    stage.hang_up(&ended).await.unwrap();
    stage.expect_unharmed(ended).await.unwrap();
    stage.bring_up(2, 2).await.unwrap();
    let cluster = &mut stage.cluster;
    let billed = cluster.admin(1).cdrs().await.unwrap();
    let file = cluster.dir().join("rescue.backup").to_str().unwrap().to_owned();
    let (is_saved, printed) = save_offline(cluster, 1, &file, &key);
    assert!(!is_saved && printed.contains("is in use by another process"), "{printed}");
    stdout(&holdline(cluster, &["trunk", "disable", "backup"]));

    let (id, index) = crash(cluster).await;
    let data_dir = cluster.node(id).unwrap().data_dir.clone();
    let before = files(&data_dir);
    let (is_saved, printed) = save_offline(cluster, id, &file, &key);
    assert!(is_saved && printed.contains(&format!("up to entry {} of", index - 1)), "{printed}");
    assert!(printed.contains(&format!("entry {index} fails: it crashes apply")), "{printed}");
    assert!(files(&data_dir) == before, "the data directory was changed");

    for id in 1..=3 {
        cluster.wipe(id).unwrap();
    }
    let config = cluster.node(1).unwrap().config.to_str().unwrap().to_owned();
    let restore = ["snapshot", "restore", &file, "--config", &config, "--key-file", &key];
    let restored = stdout(&holdline(cluster, &restore));
    assert!(restored.contains("2 calls ended"), "{restored}");
    for id in 1..=3 {
        cluster.restart(id).unwrap();
    }
    cluster.init().await.unwrap();
    crate::until("the nodes are ready", async || cluster.admin(1).ready().await).await;
    stdout(&holdline(cluster, &["snapshot", "load-cdrs", &file, "--key-file", &key]));
    let admin = cluster.admin(1);
    crate::until("all CDRs are listed", async || {
        admin.cdrs().await.is_ok_and(|cdrs| cdrs.len() == 6)
    })
    .await;
    let after = admin.cdrs().await.unwrap();
    assert_eq!(format!("{:?}", &after[..4]), format!("{billed:?}"));
    let trunk = admin.fetch(api::get_trunk("backup")).await.unwrap().trunk;
    assert!(trunk.disabled_since.is_some(), "the last change before the crash is lost");
    cluster.set_quiet(true);
}

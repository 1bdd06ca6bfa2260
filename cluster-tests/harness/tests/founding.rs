//! Founding is explicit, and nodes with different histories never form one cluster.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use holdline_api::HealthStatus;
use holdline_cluster_tests::cluster::{Cluster, ClusterOptions, Joiner, RPC_PORT};
use holdline_cluster_tests::stage::Stage;

use crate::until;

/// Runs a CLI command against one node. Returns its exit code and all its output.
fn cli(cluster: &Cluster, node: u64, line: &str) -> (i32, String) {
    let mut command = cluster.command();
    command.current_dir(cluster.dir()).args(line.split(' '));
    let output = command.args(["--url", cluster.admin(node).url()]).output().unwrap();
    let text = String::from_utf8_lossy_owned([output.stdout, output.stderr].concat());
    (output.status.code().unwrap(), text)
}

fn assert_cli(cluster: &Cluster, node: u64, line: &str, succeeds: bool, words: &str) {
    let (code, text) = cli(cluster, node, line);
    assert!((code == 0) == succeeds && text.contains(words), "{line}: {code}: {text}");
}

async fn status_shows(cluster: &Cluster, node: u64, words: &str) {
    let what = format!("the status of node {node} shows: {words}");
    until(&what, async || cli(cluster, node, "status").1.contains(words)).await;
}

async fn cluster_id(cluster: &Cluster, node: u64) -> String {
    cluster.admin(node).health().await.unwrap().cluster_id.unwrap()
}

/// Kills a node and moves its data directory away. Returns the new path.
fn unmount(cluster: &mut Cluster, node: u64) -> PathBuf {
    cluster.kill(node).unwrap();
    let volume = cluster.dir().join(format!("volume-{node}"));
    fs::rename(&cluster.node(node).unwrap().data_dir, &volume).unwrap();
    volume
}

/// Restarts a node with another data directory.
fn mount(cluster: &mut Cluster, node: u64, volume: &Path) {
    cluster.kill(node).unwrap();
    let data = cluster.node(node).unwrap().data_dir.clone();
    // A node that is waiting to join has not created its directory yet.
    if data.exists() {
        fs::remove_dir_all(&data).unwrap();
    }
    fs::rename(volume, data).unwrap();
    cluster.restart(node).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn empty_nodes_wait_for_cluster_init() {
    let mut cluster = Cluster::prepare(&ClusterOptions::default()).unwrap();
    for node in [1, 2] {
        cluster.restart(node).unwrap();
        status_shows(&cluster, node, "run holdline cluster init").await;
    }
    let ready = cluster.admin(1).request("GET", "/readyz").await.unwrap();
    assert!(ready.status == 503 && ready.body.contains("volume is mounted"), "{ready:?}");
    let node = cluster.node(1).unwrap();
    until("a log line", async || node.log_tail(50).contains("run holdline cluster init")).await;
    assert_cli(&cluster, 1, "cluster init", false, "not all members are reachable: node 3 at");
    assert_cli(&cluster, 1, "cluster init --force", true, "The cluster accepts calls");
    assert!(cluster.admin(1).ready().await);
    let id = cluster_id(&cluster, 1).await;
    cluster.start_all().await.unwrap();
    assert_cli(&cluster, 3, "cluster init", true, &format!("already initialized with ID {id}"));
    assert_cli(&cluster, 2, "status", true, &format!("cluster ID {id}"));
    cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_empty_majority_stays_down_until_its_volumes_are_mounted() {
    let mut stage = Stage::open(&ClusterOptions::default(), 1).await.unwrap();
    let calls = stage.bring_up(5, 1).await.unwrap();
    stage.hang_up(&calls).await.unwrap();
    stage.cdrs_of(&calls).await.unwrap();
    let cluster = &mut stage.cluster;
    cluster.kill(3).unwrap();
    let volumes = [1, 2].map(|node| (node, unmount(cluster, node)));
    for node in [1, 2] {
        cluster.restart(node).unwrap();
        until("the node responds", async || cluster.admin(node).health().await.is_ok()).await;
    }
    // Many election timeouts.
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert_eq!(cluster.admin(1).health().await.unwrap().leader, None, "a second history");

    cluster.restart(3).unwrap();
    status_shows(cluster, 1, "node 3 holds an existing cluster").await;
    status_shows(cluster, 3, "these members have no data: node 1, node 2").await;
    for node in [1, 3] {
        assert_cli(cluster, node, "cluster init --force", false, "node 3 already belongs to");
    }
    volumes.iter().for_each(|(node, volume)| mount(cluster, *node, volume));
    cluster.start_all().await.unwrap();
    stage.expect_unharmed(calls).await.unwrap();
    stage.cluster.pass().unwrap();
}

async fn until_redundant(cluster: &Cluster) {
    let admin = cluster.admin(1);
    let is_redundant =
        async || admin.health().await.is_ok_and(|health| health.failure_tolerance == 1);
    until("the failure tolerance is 1", is_redundant).await;
}

/// Starts a cluster as `holdline init` does: node 1 lists only itself, and the others join it.
async fn joined_cluster() -> Cluster {
    let options = ClusterOptions { nodes: 1, ..ClusterOptions::default() };
    let mut cluster = Cluster::start(&options).await.unwrap();
    for node in [2, 3] {
        cluster.join(node, &Joiner::by(cluster.site().node(1, RPC_PORT))).unwrap();
        until("the node is ready", async || cluster.admin(node).ready().await).await;
    }
    until_redundant(&cluster).await;
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_first_node_that_was_initialized_again_reports_its_old_cluster() {
    let mut cluster = joined_cluster().await;
    let old_id = cluster_id(&cluster, 1).await;
    for node in [2, 3] {
        cluster.kill(node).unwrap();
    }
    unmount(&mut cluster, 1);
    cluster.restart(1).unwrap();
    status_shows(&cluster, 1, "check that its volume is mounted").await;
    assert_cli(&cluster, 1, "cluster init", true, "");
    cluster.restart(3).unwrap();
    status_shows(&cluster, 1, &format!("different clusters: node 3 has cluster ID {old_id}")).await;
    status_shows(&cluster, 3, "cdr list --stale").await;
    assert_cli(&cluster, 3, "cdr list --stale", true, "");
    cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_that_joined_and_lost_their_volumes_are_reported_as_empty() {
    let mut cluster = joined_cluster().await;
    let volumes = [2, 3].map(|node| (node, unmount(&mut cluster, node)));
    cluster.kill(1).unwrap();
    (1..=3).for_each(|node| cluster.restart(node).unwrap());
    status_shows(&cluster, 1, "these members have no data: node 2, node 3").await;
    let reasons = cluster.admin(1).health().await.unwrap().reasons;
    assert!(reasons.iter().all(|reason| reason.code != "node_down"), "{reasons:?}");

    volumes.iter().for_each(|(node, volume)| mount(&mut cluster, *node, volume));
    until_redundant(&cluster).await;
    cluster.pass().unwrap();
}

/// The procedure of docs/how-to/recover-from-data-loss.md. Afterwards, the survivor's old data
/// directory is that of another cluster with the same name and key.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_is_rebuilt_from_its_last_node_and_rejects_that_nodes_old_data() {
    let mut stage = Stage::open(&ClusterOptions::default(), 1).await.unwrap();
    let calls = stage.bring_up(5, 1).await.unwrap();
    stage.hang_up(&calls).await.unwrap();
    stage.cdrs_of(&calls).await.unwrap();
    let cluster = &mut stage.cluster;
    cluster.settle().await.unwrap();
    let old_id = cluster_id(cluster, 3).await;
    for node in [1, 2] {
        unmount(cluster, node);
    }
    let key = cluster.dir().join("key");
    fs::write(&key, "07".repeat(32)).unwrap();
    fs::set_permissions(&key, fs::Permissions::from_mode(0o600)).unwrap();
    assert_cli(cluster, 3, "snapshot save backup --key-file key --stale", true, "");
    let old = unmount(cluster, 3);
    let restore = "snapshot restore backup --key-file key --config node-2.toml";
    assert_cli(cluster, 2, restore, true, "holdline cluster init");
    (1..=3).for_each(|node| cluster.restart(node).unwrap());
    for node in 1..=3 {
        status_shows(cluster, node, "node 2 holds a restored backup").await;
    }
    assert_cli(cluster, 1, "cluster init", false, "node 2 holds a restored backup");
    assert_cli(cluster, 2, "cluster init", true, "The cluster accepts calls");
    cluster.start_all().await.unwrap();
    assert_ne!(cluster_id(cluster, 3).await, old_id);
    assert_cli(cluster, 2, "snapshot load-cdrs backup --key-file key", true, " loaded");
    until("node 1 has the CDRs", async || {
        cluster.admin(1).cdrs().await.is_ok_and(|cdrs| cdrs.len() == calls.len())
    })
    .await;

    mount(cluster, 3, &old);
    let mismatch = format!("different clusters: node 3 has cluster ID {old_id}");
    status_shows(cluster, 1, &mismatch).await;
    status_shows(cluster, 3, "different clusters: node 1 has cluster ID").await;
    assert_eq!(cluster.admin(3).health().await.unwrap().status, HealthStatus::Red);
    let metrics = cluster.admin(1).metrics().await.unwrap();
    assert!(metrics.sum("holdline_rpc_rejected_total", &["reason=\"cluster\""]) > 0.0);
    assert!(cluster.node(1).unwrap().log_tail(500).contains("peer.cluster_mismatch"));
    stage.cluster.pass().unwrap();
}

#[tokio::test]
async fn a_single_node_without_its_volume_does_not_start_over() {
    let options = ClusterOptions { nodes: 1, ..ClusterOptions::default() };
    let mut cluster = Cluster::start(&options).await.unwrap();
    let id = cluster_id(&cluster, 1).await;
    let volume = unmount(&mut cluster, 1);
    cluster.restart(1).unwrap();
    status_shows(&cluster, 1, "check that its volume is mounted").await;
    mount(&mut cluster, 1, &volume);
    cluster.start_all().await.unwrap();
    assert_eq!(cluster_id(&cluster, 1).await, id);
    cluster.pass().unwrap();
}

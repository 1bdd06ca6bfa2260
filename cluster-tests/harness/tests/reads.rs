//! Read consistency: reads are linearizable, and a node without a quorum serves only explicitly
//! stale reads.

use std::time::Duration;

use holdline_api as api;
use holdline_cluster_tests::cluster::{Cluster, ClusterOptions};
use holdline_cluster_tests::stage::Stage;
use tokio::time::Instant;

use crate::trunks::disable_path;

const READS: [&str; 6] =
    ["/v1/calls", "/v1/cdrs", "/v1/users", "/v1/registrations", "/v1/limits", "/v1/trunks"];

/// Returns the age of a stale read.
async fn age_ms(cluster: &Cluster, node: u64, path: &str) -> u64 {
    let response = cluster.admin(node).request("GET", &format!("{path}?consistency=stale")).await;
    let response = response.unwrap();
    assert_eq!(response.status, 200);
    response.headers["holdline-state-age-ms"].to_str().unwrap().parse().unwrap()
}

/// A write acknowledged by one node is immediately visible on every node.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_write_is_visible_on_every_node() {
    let cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
    for (round, writer) in [1, 2, 3, 1, 2, 3].into_iter().enumerate() {
        let method = if round % 2 == 0 { "POST" } else { "DELETE" };
        let changed = cluster.admin(writer).request(method, &disable_path(method, "callee")).await;
        assert_eq!(changed.unwrap().status, 202);
        for reader in [1, 2, 3] {
            let trunk = cluster.admin(reader).fetch(api::get_trunk("callee")).await.unwrap();
            assert_eq!(
                trunk.trunk.disabled_since.is_none(),
                round % 2 == 1,
                "node {reader}: {trunk:?}"
            );
        }
    }
    cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn isolated_node_rejects_reads_or_reports_their_age() {
    let mut stage = Stage::open(&ClusterOptions::default(), 1).await.unwrap();
    let numbers = stage.bring_up(4, 1).await.unwrap();
    for node in 1..=3 {
        // The age is unknown until the node has contacted the leader once.
        stage.cluster.admin(node).calls().await.unwrap();
        assert!(
            age_ms(&stage.cluster, node, "/v1/calls").await < 2_000,
            "state must be fresh in a healthy cluster"
        );
    }
    stage.cluster.kill(2).unwrap();
    stage.cluster.kill(3).unwrap();
    let admin = stage.cluster.admin(1);
    let pending = READS.map(async |path| (path, admin.request("GET", path).await.unwrap()));
    for (path, rejected) in futures::future::join_all(pending).await {
        assert_eq!(rejected.status, 503, "{path}: {}", rejected.body);
        assert!(rejected.body.contains("consistency=stale"), "{}", rejected.body);
    }
    let first = age_ms(&stage.cluster, 1, "/v1/calls").await;
    let waited = Instant::now();
    let mut ages = vec![first];
    while waited.elapsed() < Duration::from_secs(2) {
        tokio::time::sleep(Duration::from_millis(250)).await;
        ages.push(age_ms(&stage.cluster, 1, "/v1/cdrs").await);
    }
    assert!(
        ages.is_sorted() && ages.last() >= Some(&(first + 1_900)),
        "the age must grow: {ages:?}"
    );
    let url = stage.cluster.admin(1).url().to_owned();
    let list = |more: &[&str]| {
        let mut command = stage.cluster.command();
        command.args(["call", "list", "--url", &url]).args(more).output().unwrap()
    };
    assert!(!list(&[]).status.success());
    let shown = String::from_utf8(list(&["--stale", "-o", "json"]).stdout).unwrap();
    assert_eq!(shown.matches("\"state\"").count(), 4, "{shown}");
    stage.cluster.start_all().await.unwrap();
    stage.hang_up(&numbers).await.unwrap();
    assert_eq!(stage.cluster.admin(2).calls().await.unwrap().len(), 0);
    stage.expect_unharmed(numbers).await.unwrap();
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn request_retried_on_another_node_after_a_failure_is_applied_once() {
    let mut cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
    let path = "/v1/trunks/backup/disable";
    let first = cluster.admin(1).post_once(path, "k").await.unwrap();
    assert_eq!(cluster.admin(2).request("DELETE", path).await.unwrap().status, first.status);
    cluster.kill(1).unwrap();
    let deadline = Instant::now() + Duration::from_secs(30);
    let again = loop {
        match cluster.admin(3).post_once(path, "k").await {
            Ok(response) if response.status < 500 => break response,
            response => assert!(Instant::now() < deadline, "{response:?}"),
        }
    };
    assert_eq!((again.status, again.body), (first.status, first.body));
    let trunk = cluster.admin(3).fetch(api::get_trunk("backup")).await.unwrap();
    assert!(trunk.trunk.disabled_since.is_none(), "{trunk:?}");
    cluster.pass().unwrap();
}

//! Cluster configuration that depends on the node: files and listeners.

use std::fs;
use std::time::Duration;

use holdline_api as api;
use holdline_api::TrunkState;
use holdline_cluster_tests::cluster::{Cluster, ClusterOptions, SipTransport};
use holdline_cluster_tests::stage::Stage;

use crate::configuration::{assert_rejected, cli};
use crate::trunks::disable_path;
use crate::trunks::trunk;
use crate::until;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_trunk_whose_certificate_vanished_is_skipped_after_a_full_restart_until_it_returns() {
    let more = "[alarms]\nraise_after_ms = 200\nclear_after_ms = 200\n".to_owned();
    let options =
        ClusterOptions { callee_over: SipTransport::Tls, more, ..ClusterOptions::default() };
    let mut stage = Stage::open(&options, 1).await.unwrap();
    let cluster = &mut stage.cluster;
    let [certificate, key] = ["trunk.pem", "trunk.key"].map(|name| cluster.dir().join(name));
    let set = format!(
        "trunk set callee tls_certificate={} tls_key={}",
        certificate.display(),
        key.display()
    );
    assert_rejected(cluster, &set, "node 3 could not use trunk \"callee\": cannot read");
    assert_rejected(cluster, "trunk add six address=[2001:db8::1]:5060", "no IPv6 listener");
    assert_rejected(cluster, "trunk set backup auth=certificate", "no client certificates");
    let issued = rcgen::generate_simple_self_signed(["holdline.test".to_owned()]).unwrap();
    fs::write(&certificate, issued.cert.pem()).unwrap();
    fs::write(&key, issued.signing_key.serialize_pem()).unwrap();
    cli(cluster, &set);

    fs::remove_file(&certificate).unwrap();
    for id in 1..=3 {
        cluster.kill(id).unwrap();
    }
    for id in 1..=3 {
        cluster.restart(id).unwrap();
    }
    for id in 1..=3 {
        until("the node is ready", async || cluster.admin(id).ready().await).await;
        until("unusable", async || {
            trunk(cluster, id, "callee").await.state == TrunkState::Unusable
        })
        .await;
    }
    assert!(cli(cluster, "trunk list").contains("trunk.pem"));
    let route = cli(cluster, "route test 2000 --trunk caller");
    assert!(route.contains("is unusable on this node"), "{route}");
    let alarms = async |cluster: &Cluster| {
        format!("{:?}", crate::stats::once(&cluster.admin(1), api::list_alarms(), |_| true).await)
    };
    until("the alarm", async || alarms(cluster).await.contains("node 2 cannot use trunk")).await;

    // The problem blocks no other change, and a node that is down is named.
    cluster.kill(3).unwrap();
    cluster.leader().await.unwrap();
    let changed = cluster.operator(&["trunk", "set", "backup", "trusted=true"]).output().unwrap();
    let warnings = String::from_utf8_lossy(&changed.stderr);
    assert!(changed.status.success() && warnings.contains("node 3 is unreachable"), "{warnings}");
    cluster.restart(3).unwrap();

    fs::write(&certificate, issued.cert.pem()).unwrap();
    for id in 1..=3 {
        until("up", async || trunk(cluster, id, "callee").await.state == TrunkState::Up).await;
    }
    until("no alarm", async || !alarms(cluster).await.contains("cannot use trunk")).await;
    cluster.wait_healthy(Duration::from_secs(30)).await.unwrap();
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_renamed_trunk_keeps_its_calls_and_stays_disabled() {
    let more =
        "[[limits.concurrent]]\nname = \"lines\"\nby = \"trunk_out\"\ncalls = 9\n".to_owned();
    let options = ClusterOptions { more, ..ClusterOptions::default() };
    let mut stage = Stage::open(&options, 1).await.unwrap();
    let numbers = stage.bring_up(3, 1).await.unwrap();
    let cluster = &stage.cluster;
    for (method, state) in [("POST", "disabled"), ("DELETE", "up"), ("POST", "disabled")] {
        let response =
            cluster.admin(1).request(method, &disable_path(method, "callee")).await.unwrap();
        assert_eq!(response.status, 202);
        for id in 1..=3 {
            // The gauge shows the state that routing uses.
            let metrics = cluster.admin(id).metrics().await.unwrap();
            let labels = ["trunk=\"callee\"", &format!("state=\"{state}\"")];
            assert_eq!(
                metrics.sum("holdline_trunk_state", &labels) as u64,
                1,
                "node {id}, {state}"
            );
        }
    }
    let renamed = cluster.initial_config().replace("\"callee\"", "\"carrier\"")
        + "[[tenant]]\nname = 'carrier'\n";
    crate::configuration::write(cluster, "renamed.toml", &renamed);
    cli(cluster, "config apply renamed.toml");
    assert_eq!(trunk(cluster, 2, "carrier").await.state, TrunkState::Disabled);
    let limits = crate::stats::once(&cluster.admin(1), api::get_limits(), |_| true).await;
    let limits = format!("{:?}", limits.concurrent);
    assert!(limits.contains("carrier") && !limits.contains("callee"), "{limits}");
    until("the count", async || trunk(cluster, 1, "carrier").await.calls == 3).await;
    stage.hang_up(&numbers).await.unwrap();
    stage.cluster.pass().unwrap();
}

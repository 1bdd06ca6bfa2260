//! The health verdict and readiness.

use std::time::Duration;

use holdline_api::HealthStatus;
use holdline_cluster_tests::cluster::{Cluster, ClusterOptions};
use tokio::time::Instant;

use crate::console::wait_for_text;
use crate::manual::Phone;
use crate::until;

/// Runs a command, and returns its exit code and output.
fn run(cluster: &Cluster, command: &str) -> (i32, String) {
    let output = cluster.operator(&command.split(' ').collect::<Vec<_>>()).output().unwrap();
    (output.status.code().unwrap(), String::from_utf8(output.stdout).unwrap())
}

/// Waits until all running nodes report `status`, then checks that every other view agrees.
async fn all_show(cluster: &mut Cluster, status: &str, level: f64) {
    let limit = Duration::from_secs(30);
    cluster
        .wait(limit, status, |all| all.iter().all(|health| health.status.as_str() == status))
        .await
        .unwrap();
    let heading = format!(">{}{}: ", status[..1].to_uppercase(), &status[1..]);
    for id in cluster.running().collect::<Vec<_>>() {
        until("the metric agrees", async || {
            let metrics = cluster.admin(id).metrics().await.unwrap();
            (metrics.sum("holdline_health_status", &[]) - level).abs() < 0.5
        })
        .await;
        wait_for_text(&cluster.admin(id), "overview", &heading).await;
    }
    for (command, fails) in [("status", status == "red"), ("doctor", status != "green")] {
        // On a busy machine a lease can lapse for a moment, which the verdict rightly shows.
        until(&format!("{command} agrees"), async || {
            let (code, printed) = run(cluster, command);
            let agrees = printed.contains(&format!(" is {status}\n"));
            agrees && code == if fails { 5 } else { 0 }
        })
        .await;
    }
}

#[tokio::test]
async fn every_view_shows_the_same_verdict_and_an_alarm_is_never_green() {
    let mut cluster = Cluster::prepare(&ClusterOptions::default()).unwrap();
    let unused = cluster.site().address(60, 5060);
    let more = "[probe]\ninterval_ms = 1000\nsuspect_interval_ms = 200\ntimeout_ms = 500\n\
                down_after = 2\n[alarms]\nraise_after_ms = 200\nclear_after_ms = 200\n";
    cluster.seed(more).unwrap();
    cluster.start_all().await.unwrap();
    all_show(&mut cluster, "green", 0.0).await;

    assert_eq!(run(&cluster, &format!("trunk add silent address={unused} probe=true")).0, 0);
    until("the alarm is raised", async || run(&cluster, "alarm list").1.contains("trunk_down"))
        .await;
    let silence = cluster.admin(1).request("POST", "/v1/silences?kind=trunk_down").await;
    assert_eq!(silence.unwrap().status, 201);
    all_show(&mut cluster, "red", 2.0).await;
    assert_eq!(run(&cluster, "status").1.matches("trunk silent").count(), 1);

    assert_eq!(run(&cluster, "trunk disable silent").0, 0);
    all_show(&mut cluster, "green", 0.0).await;

    // From the moment of a kill, no survivor is green or contradicts itself.
    let leader = cluster.leader().await.unwrap();
    cluster.kill(leader).unwrap();
    let taken_over = cluster.wait(Duration::from_secs(30), "the takeover", |all| {
        for health in all {
            assert_ne!(health.status, HealthStatus::Green);
            assert!(
                !health.members.iter().any(|member| member.id == leader && member.alive),
                "{health:?}"
            );
        }
        all.iter().all(|health| health.status == HealthStatus::Yellow)
    });
    taken_over.await.unwrap();
    all_show(&mut cluster, "yellow", 1.0).await;
    cluster.pass().unwrap();
}

/// Sends one INVITE, without retransmission, the moment that the node first reports ready.
async fn call_when_ready(cluster: &Cluster, node: u64, round: u8) {
    let caller = Phone::new("caller", (cluster.site().caller().ip(), 6_000 + node as u16).into());
    let caller = caller.await;
    let admin = cluster.admin(node);
    let sip = cluster.sip(node);
    let deadline = Instant::now() + Duration::from_secs(60);
    while !admin.ready().await {
        assert!(Instant::now() < deadline, "node {node} is not ready");
    }
    let id = format!("ready-{node}-{round}");
    caller.send(sip, &caller.invite(&format!("sip:1000{node}{round}@{sip}"), &id, "")).await;
    // 100 Trying follows the commit of the admission.
    while !caller.receive("SIP/2.0 100").await.0.contains(&id) {}
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_is_accepted_the_moment_a_node_is_ready() {
    let mut cluster = Cluster::prepare(&ClusterOptions::default()).unwrap();
    let _callee = Phone::new("callee", cluster.site().callee()).await;
    // A new cluster, then a restart of all nodes.
    for round in 0..2 {
        (1..=3).for_each(|id| cluster.restart(id).unwrap());
        let call = |node| call_when_ready(&cluster, node, round);
        let init = async {
            let admin = cluster.admin(1);
            until("the cluster is initialized", async || admin.init(false).await.is_ok()).await;
        };
        tokio::join!(init, call(1), call(2), call(3));
        if round == 0 {
            for id in 1..=3 {
                cluster.kill(id).unwrap();
            }
        }
    }
    // A restart after a takeover, which ends with a failback.
    cluster.kill(2).unwrap();
    let taken_over = cluster.wait(Duration::from_secs(30), "the takeover", |all| {
        all.iter().all(|health| health.members[1].slots_owned == 0)
    });
    taken_over.await.unwrap();
    cluster.restart(2).unwrap();
    call_when_ready(&cluster, 2, 2).await;
    cluster.pass().unwrap();
}

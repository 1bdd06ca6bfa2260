//! Kills the owner of calls in every call phase, both as leader and as follower.

use std::time::Duration;

use holdline_cluster_tests::cluster::ClusterOptions;
use holdline_cluster_tests::stage::{Scene, Stage, StagePhase, Victim};

const CALLS: usize = 20;

/// Kills and restarts a follower and then the leader, and verifies both batches.
async fn kill_in(phase: StagePhase) {
    let mut stage = Stage::open(&ClusterOptions::default(), 1).await.unwrap();
    let mut batches = Vec::new();
    for victim in [Victim::Follower, Victim::Leader] {
        let scene = Scene { phase, victim, calls: CALLS };
        let (node, batch) = scene.play(&mut stage, &mut |_: &str| {}).await.unwrap();
        Scene::bring_back(&mut stage, node).await.unwrap();
        batches.push((victim, batch));
    }
    for (victim, batch) in batches {
        let verdict = stage.verify(&batch).await.unwrap();
        assert!(verdict.clean(), "{phase:?}, {victim:?} killed: {verdict:#?}");
        assert_eq!(verdict.cdrs_found, CALLS);
    }
    assert!(stage.strays().is_empty(), "{:#?}", stage.strays());
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invite_received_but_not_committed() {
    kill_in(StagePhase::Received).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invite_committed() {
    kill_in(StagePhase::Committed).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ringing() {
    kill_in(StagePhase::Ringing).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn between_200_and_ack() {
    kill_in(StagePhase::Answered).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn during_the_call() {
    kill_in(StagePhase::Talking).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bye_in_flight() {
    kill_in(StagePhase::HangingUp).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cancel_in_flight() {
    kill_in(StagePhase::Canceling).await;
}

/// Returns the CPU seconds used by a node so far.
async fn cpu_s(stage: &Stage, node: u64) -> f64 {
    let metrics = stage.cluster.admin(node).metrics().await.unwrap();
    metrics.sum("process_cpu_seconds_total", &[])
}

/// CPU spent on a dead member is not available for the calls that a survivor has just taken over.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_member_causes_no_busy_loop() {
    let mut stage = Stage::open(&ClusterOptions::default(), 1).await.unwrap();
    for leads in [false, true] {
        let leader = stage.cluster.leader().await.unwrap();
        let victim = if leads { leader } else { leader % 3 + 1 };
        stage.cluster.kill(victim).unwrap();
        let survivors: Vec<u64> = stage.cluster.running().collect();
        let mut spent = Vec::new();
        for node in &survivors {
            spent.push(-cpu_s(&stage, *node).await);
        }
        tokio::time::sleep(Duration::from_secs(2)).await;
        for (node, spent) in survivors.iter().zip(&mut spent) {
            *spent += cpu_s(&stage, *node).await;
        }
        // A node that retried without backoff would use the full 2 s.
        assert!(
            spent.iter().all(|spent| *spent < 0.6),
            "CPU seconds used by nodes {survivors:?} in 2 s: {spent:?}"
        );
        Scene::bring_back(&mut stage, victim).await.unwrap();
    }
    stage.cluster.pass().unwrap();
}

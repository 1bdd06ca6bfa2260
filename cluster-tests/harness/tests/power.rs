//! No acknowledged data is lost when all nodes are killed or lose power at once.

use std::time::Duration;

use holdline_cluster_tests::cluster::{Cluster, ClusterOptions, Volume};
use holdline_cluster_tests::report_skip;
use holdline_cluster_tests::stage::Stage;

const LIMIT: Duration = Duration::from_secs(40);
const VOLUME_BYTES: u64 = 256 << 20;

/// Places `count` half-second calls, one every 15 ms.
async fn traffic(stage: &mut Stage, count: usize) -> Vec<String> {
    crate::short_calls(stage, &[1, 2, 3], count, 500, Duration::from_millis(15)).await
}

/// Stops all nodes at once with `strike` while calls are starting, active and ending, and then
/// restarts them.
async fn all_gone_at_once(
    mut stage: Stage,
    mut strike: impl FnMut(&mut Cluster),
    rounds: usize,
) -> Stage {
    for _ in 0..rounds {
        let held = stage.bring_up(40, 2).await.unwrap();
        let over = traffic(&mut stage, 60).await;
        // Do not wait, so that the last calls are in different phases when the nodes stop.
        let before = stage.cdrs().await.unwrap();
        strike(&mut stage.cluster);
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
    }
    stage
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_nodes_killed_at_once_lose_nothing() {
    let stage = Stage::open(&ClusterOptions::default(), 1).await.unwrap();
    let kill = |cluster: &mut Cluster| {
        for id in 1..=3 {
            cluster.kill(id).unwrap();
        }
    };
    let stage = all_gone_at_once(stage, kill, 2).await;
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_power_cut_of_all_nodes_loses_nothing_that_was_acknowledged() {
    if let Some(why) = Volume::unavailable() {
        report_skip("power loss on all nodes", &why).unwrap();
        return;
    }
    let site = holdline_cluster_tests::cluster::Site::claim(3).unwrap();
    let mut stage = Stage::open_at(site, &ClusterOptions::default(), 1).unwrap();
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
        for volume in &mut volumes {
            volume.unmount().unwrap();
            volume.mount().unwrap();
        }
    };
    let mut stage = all_gone_at_once(stage, cut, 2).await;
    for id in 1..=3 {
        stage.cluster.kill(id).unwrap();
    }
    drop(volumes);
    stage.cluster.pass().unwrap();
}

//! CDR retention: every node purges up to the same position and keeps newer records,
//! whatever the system clocks show. A shorter retention and a restore delay purging.

use std::time::Duration;

use holdline_api as api;
use holdline_api::CdrRetentionView;
use holdline_cluster_tests::cluster::{ClusterOptions, FakeClocks};
use holdline_cluster_tests::stage::Stage;
use tokio::time::Instant;

use crate::configuration::cli;

/// The shortest allowed retention. The leader checks for expired CDRs every ten seconds.
const KEEP: Duration = Duration::from_secs(60);
const LOOKS_WITHIN: Duration = Duration::from_secs(15);

/// Starts a cluster whose initial configuration, which needs no grace period, has the shortest
/// retention.
async fn open() -> (Stage, Vec<FakeClocks>) {
    crate::clocks::open_with(&ClusterOptions::default(), "[retention]\ncdrs = \"1min\"\n", 0).await
}

async fn retention(stage: &Stage) -> CdrRetentionView {
    stage.cluster.any_admin().unwrap().fetch(api::get_cdr_retention()).await.unwrap()
}

async fn finish_calls(stage: &mut Stage, count: usize) {
    let calls = stage.bring_up(count, 1).await.unwrap();
    stage.hang_up(&calls).await.unwrap();
    stage.cdrs_of(&calls).await.unwrap();
}

async fn wait_purged(stage: &Stage, count: u64, within: Duration) {
    let deadline = Instant::now() + within;
    loop {
        // The read fails during the election that may follow a suspension of all nodes.
        match stage.cluster.any_admin().unwrap().fetch(api::get_cdr_retention()).await {
            Ok(shown) if shown.purged == count => return,
            other => assert!(Instant::now() < deadline, "{other:?}"),
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

async fn wait_alarm(stage: &Stage, kind: &str) {
    let admin = stage.cluster.any_admin().unwrap();
    let deadline = Instant::now() + 2 * KEEP;
    while !admin
        .fetch(api::list_alarms())
        .await
        .unwrap()
        .items
        .iter()
        .any(|alarm| alarm.kind == kind)
    {
        assert!(Instant::now() < deadline, "{kind} was not raised");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_and_new_cdrs_are_purged_after_a_long_shutdown_and_after_dates_in_the_future() {
    let (mut stage, clocks) = open().await;
    finish_calls(&mut stage, 2).await;
    for days in [3_653, 100] {
        crate::clocks::restart_all(&mut stage, &clocks, days * 86_400_000).await;
        finish_calls(&mut stage, 2).await;
    }
    wait_purged(&stage, 6, KEEP + LOOKS_WITHIN).await;
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shorter_retention_waits_for_a_day_that_wrong_clocks_cannot_shorten() {
    let (mut stage, clocks) = crate::clocks::open_with(&ClusterOptions::default(), "", 0).await;
    finish_calls(&mut stage, 3).await;
    let ended = Instant::now();
    cli(&stage.cluster, "cdr retention set 1min");
    clocks.iter().for_each(|clocks| clocks.set_ahead(2 * 86_400_000).unwrap());
    tokio::time::sleep_until(ended + KEEP + LOOKS_WITHIN).await;
    let shown = retention(&stage).await;
    assert_eq!((shown.purged, shown.pending.map(|change| change.retention_s)), (0, Some(60)));
    wait_alarm(&stage, "retention_pending").await;
    assert!(cli(&stage.cluster, "cdr retention show").contains("will purge the CDRs"));

    // The clocks that count elapsed time advance by a day, as after a suspend.
    for id in 1..=3 {
        stage.cluster.node(id).unwrap().pause().await.unwrap();
    }
    for (id, clocks) in (1..=3).zip(&clocks) {
        clocks.skip(86_400_000).unwrap();
        stage.cluster.node(id).unwrap().resume().unwrap();
    }
    wait_purged(&stage, 3, 3 * LOOKS_WITHIN).await;
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restored_cluster_purges_nothing_until_it_is_told_to() {
    let (mut stage, _clocks) = open().await;
    finish_calls(&mut stage, 3).await;
    let ended = Instant::now();
    crate::configuration::write(&stage.cluster, "backup.key", &"07".repeat(32));
    cli(&stage.cluster, "snapshot save saved.backup --key-file backup.key");
    for id in 1..=3 {
        stage.cluster.kill(id).unwrap();
        std::fs::remove_dir_all(&stage.cluster.node(id).unwrap().data_dir).unwrap();
    }
    let restore = "snapshot restore saved.backup --key-file backup.key --config node-1.toml";
    let next_steps = cli(&stage.cluster, restore);
    assert!(next_steps.contains("holdline cdr retention resume"), "{next_steps}");
    stage.cluster.start_all().await.unwrap();
    let load = next_steps.lines().find_map(|line| line.split_once("Load the CDRs: holdline "));
    cli(&stage.cluster, load.expect(&next_steps).1);
    wait_alarm(&stage, "retention_paused").await;
    tokio::time::sleep_until(ended + KEEP + LOOKS_WITHIN).await;
    assert_eq!(retention(&stage).await.purged, 0);
    assert!(cli(&stage.cluster, "cdr retention show").contains("\npaused "));
    cli(&stage.cluster, "cdr retention resume");
    wait_purged(&stage, 3, LOOKS_WITHIN).await;
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn expired_cdrs_are_purged_identically_on_every_node() {
    let (mut stage, _clocks) = open().await;
    let old = stage.bring_up(12, 1).await.unwrap();
    // Taken before the first call ends, so no CDR may be purged within a minute of this instant.
    let ended = Instant::now();
    stage.hang_up(&old).await.unwrap();
    stage.expect_unharmed(old.clone()).await.unwrap();
    tokio::time::sleep_until(ended + KEEP / 2).await;
    let young = stage.bring_up(5, 2).await.unwrap();
    stage.hang_up(&young).await.unwrap();
    assert_eq!(stage.cdrs_of(&young).await.unwrap().len(), 17, "no CDR has expired yet");
    let purged = |id| {
        let admin = stage.cluster.admin(id);
        async move { admin.fetch(api::get_cdr_retention()).await.unwrap() }
    };
    let deadline = ended + KEEP + LOOKS_WITHIN;
    for id in 1..=3 {
        while purged(id).await.purged != 12 {
            assert!(Instant::now() < deadline, "node {id}: {:?}", purged(id).await);
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        let left = stage.cluster.admin(id).cdrs().await.unwrap();
        assert_eq!(left.len(), 5, "{left:?}");
        assert!(young.iter().all(|number| left.iter().any(|cdr| cdr.number() == number)));
    }
    let floors = [purged(1).await, purged(2).await, purged(3).await];
    assert!(
        floors.iter().all(|floor| floor.purged_before == floors[0].purged_before),
        "{floors:?}"
    );
    assert!(Instant::now() > ended + KEEP, "CDRs were purged before the retention had passed");
    stage.cluster.pass().unwrap();
}

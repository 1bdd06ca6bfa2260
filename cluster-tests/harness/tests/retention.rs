//! CDR retention: every node purges up to the same position and keeps newer records.

use std::time::Duration;

use holdline_cluster_tests::cluster::ClusterOptions;
use holdline_cluster_tests::stage::Stage;
use tokio::time::Instant;

/// The shortest allowed retention. The leader checks for expired CDRs every ten seconds.
const KEEP: Duration = Duration::from_secs(60);
const LOOKS_WITHIN: Duration = Duration::from_secs(15);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn expired_cdrs_are_purged_identically_on_every_node() {
    let mut stage = Stage::open(&ClusterOptions::default(), 1).await.unwrap();
    let minute = serde_json::json!({ "cdrs": "1min" });
    let set = stage.cluster.admin(2).put("/v1/cdrs/retention?force=true", &minute).await.unwrap();
    assert_eq!(set.status, 200, "{}", set.body);
    let old = stage.bring_up(12, 1).await.unwrap();
    // Taken before the first call ends, so no CDR may be purged within a minute of this instant.
    let ended = Instant::now();
    stage.hang_up(&old).await.unwrap();
    let verdict = stage.verify_answered(old.clone()).await.unwrap();
    assert!(verdict.clean(), "{verdict:#?}");
    tokio::time::sleep_until(ended + KEEP / 2).await;
    let young = stage.bring_up(5, 2).await.unwrap();
    stage.hang_up(&young).await.unwrap();
    assert_eq!(stage.cdrs_of(&young).await.unwrap().len(), 17, "no CDR has expired yet");
    let purged = |id| {
        let admin = stage.cluster.admin(id);
        async move { admin.document("/v1/cdrs/retention").await.unwrap() }
    };
    let deadline = ended + KEEP + LOOKS_WITHIN;
    for id in 1..=3 {
        while purged(id).await["purged"] != 12 {
            assert!(Instant::now() < deadline, "node {id}: {}", purged(id).await);
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        let left = stage.cluster.admin(id).cdrs().await.unwrap();
        assert_eq!(left.len(), 5, "{left:?}");
        assert!(young.iter().all(|number| left.iter().any(|cdr| cdr.number() == number)));
    }
    let floors = [purged(1).await, purged(2).await, purged(3).await];
    assert!(
        floors.iter().all(|it| it["purged_before"] == floors[0]["purged_before"]),
        "{floors:?}"
    );
    assert!(Instant::now() > ended + KEEP, "CDRs were purged before the retention had passed");
    stage.cluster.pass().unwrap();
}

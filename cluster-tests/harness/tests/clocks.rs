//! Machines whose clocks are wrong, or have stood still: what two nodes stamp comes from one clock, and nobody acts by a
//! lease of before.

use std::time::Duration;

use holdline_cluster_tests::cluster::{ClusterOptions, FakeClocks, Site};
use holdline_cluster_tests::phone::Phone;
use holdline_cluster_tests::stage::Stage;
use serde_json::Value;
use tokio::time::Instant;

const LIMIT: Duration = Duration::from_secs(30);
const DAY_MS: i64 = 86_400_000;

/// How far a bill may be from the truth: a BYE may have to wait for a leader on a busy machine.
const BILLED_WITHIN: Duration = Duration::from_secs(10);

/// For how long a machine stands still: much longer than that.
const STILL: Duration = Duration::from_secs(20);

/// Three nodes, each with clocks of its own; `None` without a C compiler.
async fn open(options: &ClusterOptions) -> (Stage, Vec<FakeClocks>) {
    let mut stage = Stage::open_at(Site::claim(3).unwrap(), options, 1).unwrap();
    let mut all = Vec::new();
    for id in 1..=3 {
        let clocks = FakeClocks::make(stage.cluster.dir(), id).unwrap();
        stage.cluster.node(id).unwrap().env = clocks.env().into();
        all.push(clocks);
    }
    stage.cluster.start_all().await.unwrap();
    (stage, all)
}

/// Ends calls, and looks that each is billed, for as long as it lasted.
async fn end(stage: &Stage, numbers: Vec<String>) {
    stage.hang_up(&numbers).await.unwrap();
    let verdict = stage.verify_answered(numbers).await.unwrap();
    assert!(verdict.clean(), "{verdict:#?}");
    assert!(verdict.duration_error < BILLED_WITHIN, "{verdict:#?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_restarts_with_a_wrong_clock_bills_right_and_deletes_nothing_as_leader() {
    let options = ClusterOptions { registrar: true, ..ClusterOptions::default() };
    let (mut stage, clocks) = open(&options).await;
    let file = stage.cluster.dir().join("users.csv");
    std::fs::write(&file, "alice@users.test,correct horse,acme\n").unwrap();
    let import = ["user", "import", file.to_str().unwrap()];
    assert!(stage.cluster.operator(&import).status().unwrap().success());
    stage.cluster.settle().await.unwrap();
    let local = stage.cluster.site().phones();
    let mut phone = Phone::new(local, "alice", "users.test", "correct horse", local).await.unwrap();
    assert_eq!(phone.register(stage.cluster.sip(2), 3_600).await.unwrap().status, 200);
    let old = stage.bring_up(5, 2).await.unwrap();
    end(&stage, old.clone()).await;

    let off = stage.cluster.leader().await.unwrap() % 3 + 1;
    let held = stage.bring_up(10, off).await.unwrap();
    stage.cluster.kill(off).unwrap();
    clocks[usize::try_from(off).unwrap() - 1].set_ahead(91 * DAY_MS).unwrap();
    stage.cluster.restart(off).unwrap();
    stage.cluster.wait_healthy(LIMIT).await.unwrap();
    let begun = Instant::now();
    while stage.cluster.leader().await.unwrap() != off {
        assert!(begun.elapsed() < LIMIT, "node {off} does not lead");
        let to = ["leader", "transfer", &off.to_string()].map(str::to_owned);
        let to: Vec<&str> = to.iter().map(String::as_str).collect();
        let _may_be_busy = stage.cluster.operator(&to).output().unwrap();
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    let during = stage.bring_up(5, off).await.unwrap();
    // The leader looks every ten seconds for records that are old.
    tokio::time::sleep(Duration::from_secs(12)).await;
    end(&stage, during).await;
    end(&stage, held).await;
    assert_eq!(stage.cdrs_of(&old).await.unwrap().len(), 20, "no record is deleted");
    let page = stage.cluster.admin(1).document("/v1/registrations").await.unwrap();
    assert_eq!(page["items"].as_array().map(Vec::len), Some(1), "{page}");
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_wrong_clock_of_three_that_start_again_decides_nothing() {
    let (mut stage, clocks) = open(&ClusterOptions::default()).await;
    let held = stage.bring_up(6, 1).await.unwrap();
    for id in 1..=3 {
        stage.cluster.kill(id).unwrap();
    }
    clocks[0].set_ahead(DAY_MS).unwrap();
    for id in 1..=3 {
        stage.cluster.restart(id).unwrap();
    }
    stage.cluster.wait_healthy(LIMIT).await.unwrap();
    end(&stage, held).await;
    for node in 1..=3 {
        let numbers = stage.bring_up(3, node).await.unwrap();
        end(&stage, numbers).await;
    }
    let cdrs = stage.cluster.admin(1).document("/v1/cdrs").await.unwrap();
    let year = |cdr: &Value| cdr["started_at"].as_str().unwrap()[..10].to_owned();
    let days: std::collections::BTreeSet<_> =
        cdrs["items"].as_array().unwrap().iter().map(year).collect();
    assert!(days.len() <= 2, "they began at the same time: {days:?}");
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn when_all_clocks_leap_no_record_is_deleted() {
    let (mut stage, clocks) = open(&ClusterOptions::default()).await;
    let old = stage.bring_up(6, 1).await.unwrap();
    end(&stage, old.clone()).await;
    for id in 1..=3 {
        stage.cluster.kill(id).unwrap();
    }
    clocks.iter().for_each(|clocks| clocks.set_ahead(91 * DAY_MS).unwrap());
    for id in 1..=3 {
        stage.cluster.restart(id).unwrap();
    }
    stage.cluster.wait_healthy(LIMIT).await.unwrap();
    // The leader looks every ten seconds for records that are old.
    tokio::time::sleep(Duration::from_secs(12)).await;
    assert_eq!(stage.cdrs_of(&old).await.unwrap().len(), 6);
    stage.cluster.pass().unwrap();
}

/// The machine of a node that owns calls stands still for seconds, and its clocks do, too.
async fn stand_still(leads: bool) {
    let options = ClusterOptions { failback_delay_ms: 4_000, ..ClusterOptions::default() };
    let (mut stage, clocks) = open(&options).await;
    let leader = stage.cluster.leader().await.unwrap();
    let still = if leads { leader } else { leader % 3 + 1 };
    let held = stage.bring_up(20, still).await.unwrap();
    let since = Instant::now();
    stage.cluster.node(still).unwrap().pause().await.unwrap();
    tokio::time::sleep(STILL).await;
    // Calls that the node has never heard of, in slots that it believes to be its own.
    let new = stage.bring_up(10, still).await.unwrap();
    let ms = u64::try_from(since.elapsed().as_millis()).unwrap();
    clocks[usize::try_from(still).unwrap() - 1].stand_still(ms).unwrap();
    stage.cluster.node(still).unwrap().resume().unwrap();
    end(&stage, new).await;
    end(&stage, held).await;
    stage.cluster.wait_healthy(LIMIT).await.unwrap();
    let after = stage.bring_up(5, still).await.unwrap();
    end(&stage, after).await;
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_machine_that_stood_still_says_nothing_of_calls_that_are_another_s_and_bills_right() {
    stand_still(false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_s_machine_that_stood_still_does_neither() {
    stand_still(true).await;
}

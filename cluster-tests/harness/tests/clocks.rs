//! Nodes with wrong clocks or on suspended machines. Timestamps from different nodes must be
//! consistent, and no node may act on an expired lease.

use std::time::Duration;

use holdline_api as api;
use holdline_api::CdrsQuery;
use holdline_check::Condition;
use holdline_cluster_tests::cluster::{ClusterOptions, FakeClocks, Site};
use holdline_cluster_tests::phone::Phone;
use holdline_cluster_tests::stage::Stage;
use tokio::time::Instant;

use crate::configuration::{cli, write};

const LIMIT: Duration = Duration::from_secs(30);
const DAY_MS: i64 = 86_400_000;

/// How long a machine is suspended.
const STILL: Duration = Duration::from_secs(20);

/// Starts three nodes, each with its own fake clocks.
async fn open(options: &ClusterOptions) -> (Stage, Vec<FakeClocks>) {
    open_with(options, "", 0).await
}

/// Like [`open`], with `config` added to the initial configuration and all clocks `ahead_ms` ahead.
pub(crate) async fn open_with(
    options: &ClusterOptions,
    config: &str,
    ahead_ms: i64,
) -> (Stage, Vec<FakeClocks>) {
    let mut stage = Stage::open_at(Site::claim(3).unwrap(), options, 1).unwrap();
    stage.cluster.seed(config).unwrap();
    let mut all = Vec::new();
    for id in 1..=3 {
        let clocks = FakeClocks::make(stage.cluster.dir(), id).unwrap();
        stage.cluster.node(id).unwrap().env = clocks.env().into();
        clocks.set_ahead(ahead_ms).unwrap();
        all.push(clocks);
    }
    stage.cluster.start_all().await.unwrap();
    (stage, all)
}

/// Kills all nodes, and restarts them with their clocks `ahead_ms` ahead.
pub(crate) async fn restart_all(stage: &mut Stage, clocks: &[FakeClocks], ahead_ms: i64) {
    let from = Instant::now();
    for id in 1..=3 {
        stage.cluster.kill(id).unwrap();
    }
    clocks.iter().for_each(|clocks| clocks.set_ahead(ahead_ms).unwrap());
    for id in 1..=3 {
        stage.cluster.restart(id).unwrap();
    }
    stage.cluster.wait_healthy(LIMIT).await.unwrap();
    stage.declare_since(Condition::ClocksReset, from);
}

/// Ends the calls and checks that each has one CDR with the correct duration.
async fn end(stage: &Stage, numbers: Vec<String>) {
    stage.hang_up(&numbers).await.unwrap();
    stage.expect_unharmed(numbers).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_restarted_with_a_wrong_clock_bills_correctly_and_deletes_nothing_as_leader() {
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
        assert!(begun.elapsed() < LIMIT, "node {off} did not become leader");
        let to = ["leader", "transfer", &off.to_string()].map(str::to_owned);
        let to: Vec<&str> = to.iter().map(String::as_str).collect();
        let _may_be_busy = stage.cluster.operator(&to).output().unwrap();
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    let during = stage.bring_up(5, off).await.unwrap();
    // The leader checks for expired records every ten seconds.
    tokio::time::sleep(Duration::from_secs(12)).await;
    end(&stage, during).await;
    end(&stage, held).await;
    assert_eq!(stage.cdrs_of(&old).await.unwrap().len(), 20, "no CDR may be deleted");
    let page = stage.cluster.admin(1).registrations().await.unwrap();
    assert_eq!(page.len(), 1, "{page:?}");
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_wrong_clock_does_not_set_cluster_time_after_a_full_restart() {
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
    let cdrs = stage.cluster.admin(1).cdrs().await.unwrap();
    let days: std::collections::BTreeSet<_> =
        cdrs.iter().map(|cdr| &cdr.started_at[..10]).collect();
    assert!(days.len() <= 2, "the calls must have similar start dates: {days:?}");
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_cdr_is_deleted_when_all_clocks_step_forward() {
    let (mut stage, clocks) = open(&ClusterOptions::default()).await;
    let old = stage.bring_up(6, 1).await.unwrap();
    end(&stage, old.clone()).await;
    restart_all(&mut stage, &clocks, 91 * DAY_MS).await;
    // The leader checks for expired records every ten seconds.
    tokio::time::sleep(Duration::from_secs(12)).await;
    assert_eq!(stage.cdrs_of(&old).await.unwrap().len(), 6);
    stage.cluster.pass().unwrap();
}

/// What happens to the nodes when their clocks are corrected.
#[derive(Clone, Copy, PartialEq)]
enum Restart {
    None,
    Rolling,
    All,
}

/// Founds a cluster whose clocks are `ahead_ms` ahead, and corrects them during calls.
async fn correct_clocks(ahead_ms: i64, restart: Restart) {
    let options = ClusterOptions { registrar: true, ..ClusterOptions::default() };
    let (mut stage, clocks) = open_with(&options, "", ahead_ms).await;
    write(&stage.cluster, "users.csv", "alice@users.test,correct horse,acme\n");
    cli(&stage.cluster, "user import users.csv");
    stage.cluster.settle().await.unwrap();
    let local = stage.cluster.site().phones();
    let mut phone = Phone::new(local, "alice", "users.test", "correct horse", local).await.unwrap();
    assert_eq!(phone.register(stage.cluster.sip(2), 600).await.unwrap().status, 200);
    let old = stage.bring_up(2, 2).await.unwrap();
    end(&stage, old.clone()).await;
    let held = stage.bring_up(4, 1).await.unwrap();

    if restart == Restart::All {
        restart_all(&mut stage, &clocks, 0).await;
    }
    clocks.iter().for_each(|clocks| clocks.set_ahead(0).unwrap());
    for id in (1..=3).filter(|_| restart == Restart::Rolling) {
        stage.cluster.kill(id).unwrap();
        stage.cluster.restart(id).unwrap();
        stage.cluster.wait_healthy(LIMIT).await.unwrap();
    }
    // The leader checks for expired records every ten seconds.
    tokio::time::sleep(Duration::from_secs(12)).await;
    end(&stage, held).await;
    let from = unix_ms() - 2_000;
    for node in 1..=3 {
        let numbers = stage.bring_up(1, node).await.unwrap();
        end(&stage, numbers).await;
    }
    let admin = stage.cluster.admin(1);
    let from = Some(from.to_string());
    let to = Some((unix_ms() + 2_000).to_string());
    let new = admin.fetch(api::list_cdrs(&CdrsQuery { from, to, ..Default::default() })).await;
    assert_eq!(new.as_ref().unwrap().items.len(), 3, "new CDRs have the right time: {new:?}");
    assert_eq!(stage.cdrs_of(&old).await.unwrap().len(), 9, "no CDR may be deleted");
    let page = admin.registrations().await.unwrap();
    assert_eq!(page.len(), 1, "{page:?}");
    stage.cluster.pass().unwrap();
}

#[expect(clippy::disallowed_methods, reason = "the test's own clock is the correct one")]
fn unix_ms() -> u128 {
    std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap().as_millis()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn corrected_clocks_date_new_cdrs_without_a_restart() {
    correct_clocks(-3_653 * DAY_MS, Restart::None).await;
    correct_clocks(3_600_000, Restart::None).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn corrected_clocks_date_new_cdrs_after_a_rolling_restart() {
    correct_clocks(3_653 * DAY_MS, Restart::Rolling).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn corrected_clocks_date_new_cdrs_after_a_full_restart() {
    correct_clocks(-3_600_000, Restart::All).await;
    correct_clocks(3_653 * DAY_MS, Restart::All).await;
}

/// Suspends the machine of a node that owns calls, including its clocks.
async fn stand_still(leads: bool) {
    let options = ClusterOptions { failback_delay_ms: 4_000, ..ClusterOptions::default() };
    let (mut stage, clocks) = open(&options).await;
    let leader = stage.cluster.leader().await.unwrap();
    let still = if leads { leader } else { leader % 3 + 1 };
    let held = stage.bring_up(20, still).await.unwrap();
    let since = Instant::now();
    stage.cluster.node(still).unwrap().pause().await.unwrap();
    tokio::time::sleep(STILL).await;
    // These calls are unknown to the suspended node, but are in slots that it still believes it
    // owns.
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
async fn suspended_follower_ignores_calls_that_moved_and_bills_correctly() {
    stand_still(false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn suspended_leader_ignores_calls_that_moved_and_bills_correctly() {
    stand_still(true).await;
}

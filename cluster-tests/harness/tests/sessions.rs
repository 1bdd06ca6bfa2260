//! SIPp modifies its calls with every method that the switch relays: PRACK, re-INVITE for hold and
//! resume, UPDATE, INFO, and REFER with NOTIFY. The owner is killed while there are calls at every
//! step.
//!
//! Digest registration is tested in `registrations`, because SIPp 3.6 supports only MD5 and cannot
//! choose among several challenges.

use std::time::Duration;

use holdline_api::ClusterHealthView;
use holdline_cluster_tests::cluster::{Cluster, ClusterOptions};
use holdline_cluster_tests::sipp::{Scenario, SippPlan};

const LIMIT: Duration = Duration::from_secs(45);

/// Kills the owner during the calls. All calls must complete and be billed once.
async fn change_calls(leads: bool) {
    let calls = 90;
    let rate = 20;
    let options = ClusterOptions { only_pbxs: true, ..ClusterOptions::default() };
    let mut cluster = Cluster::start(&options).await.unwrap();
    let dir = cluster.dir().to_owned();
    let leading = cluster.leader().await.unwrap();
    let owner = if leads { leading } else { leading % 3 + 1 };
    let site = cluster.site();
    let mut callee = SippPlan::callee(Scenario::Ours("uas_session.xml"), site.sipp_callee());
    // The callee exits after its last BYE, which is later than the callers' last 200.
    callee.lenient = true;
    callee.calls = Some(calls);
    callee.rate = rate;
    let callee = callee.start(&dir, "callee").unwrap();
    let scenario = Scenario::Ours("uac_session.xml");
    let from = site.sipp_caller();
    let to = cluster.sip(owner);
    let mut plan = SippPlan::caller(scenario, from, to, calls, rate);
    plan.lenient = true;
    let caller = plan.start(&dir, "caller").unwrap();
    // By then the first calls are at their last step and the newest at their first.
    let up = |all: &[ClusterHealthView]| all.iter().map(|node| node.calls).max() >= Some(65);
    cluster.wait(LIMIT, "calls are active", up).await.unwrap();
    tokio::time::sleep(Duration::from_millis(600)).await;
    cluster.kill(owner).unwrap();
    let report = caller.wait(LIMIT).await.unwrap();
    assert_eq!((report.failed, report.successful), (0, u64::from(calls)), "{}", report.errors);
    let report = callee.wait(LIMIT).await.unwrap();
    assert_eq!((report.failed, report.unfinished), (0, 0), "{}", report.errors);
    let expected = usize::try_from(calls).unwrap();
    let cdrs = cluster.wait_cdrs(expected, Duration::from_secs(5)).await.unwrap();
    assert_eq!(cdrs.len(), expected);
    assert!(cdrs.iter().all(|cdr| cdr.disposition.as_str() == "ANSWERED" && cdr.hangup_by.as_str() == "caller"));
    let taken_over = cdrs.iter().filter(|cdr| cdr.takeovers > 0).count();
    assert!(taken_over >= 20, "the kill hit {taken_over} calls");
    cluster.pass().unwrap();
}

#[tokio::test]
#[ignore = "needs an idle machine, and the leader variant is the harder case; run with make chaos"]
async fn in_dialog_requests_survive_a_follower_kill() {
    change_calls(false).await;
}

#[tokio::test]
async fn in_dialog_requests_survive_a_leader_kill() {
    change_calls(true).await;
}

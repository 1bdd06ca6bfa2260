//! Calls with SIPp, an independent SIP implementation, as caller and callee.

use std::time::Duration;

use holdline_api::ClusterHealthView;
use holdline_cluster_tests::cluster::{Cluster, ClusterOptions, Site};
use holdline_cluster_tests::sipp::{Scenario, SippPlan, SippReport};

const CALLS: u32 = 100;
const RATE: u32 = 50;
const LIMIT: Duration = Duration::from_secs(45);

/// The result of running a pair of scenarios.
struct Outcome {
    cluster: Cluster,
    caller: SippReport,
    callee: SippReport,
}

async fn run(options: &ClusterOptions, caller: Scenario, callee: Scenario) -> Outcome {
    let cluster = Cluster::start(options).await.unwrap();
    let dir = cluster.dir().to_owned();
    let site = cluster.site();
    let callee = SippPlan::callee(callee, site.sipp_callee()).start(&dir, "callee").unwrap();
    let plan = SippPlan::caller(caller, site.sipp_caller(), cluster.sip(1), CALLS, RATE);
    let caller = plan.start(&dir, "caller").unwrap().wait(LIMIT).await.unwrap();
    let callee = callee.end().await.unwrap();
    Outcome { cluster, caller, callee }
}

impl Outcome {
    /// Checks that every call followed both scenarios and has one CDR with the given outcome.
    async fn assert_all(self, disposition: &str, hangup_by: &str) {
        assert_eq!(self.caller.failed, 0, "caller: {}", self.caller.errors);
        assert_eq!(self.callee.failed, 0, "callee: {}", self.callee.errors);
        assert_eq!(self.callee.unfinished, 0, "callee: {}", self.callee.errors);
        assert_eq!(self.caller.successful, u64::from(CALLS));
        assert_eq!(self.callee.successful, u64::from(CALLS));
        let expected = usize::try_from(CALLS).unwrap();
        let cdrs = self.cluster.wait_cdrs(expected, Duration::from_secs(5)).await.unwrap();
        assert_eq!(cdrs.len(), expected);
        for cdr in cdrs {
            assert_eq!(
                (cdr.disposition.as_str(), cdr.hangup_by.as_str()),
                (disposition, hangup_by)
            );
        }
        self.cluster.pass().unwrap();
    }
}

#[tokio::test]
async fn built_in_scenarios_which_ignore_contact_and_record_route() {
    let options = ClusterOptions::default();
    let outcome = run(&options, Scenario::BuiltIn("uac"), Scenario::BuiltIn("uas")).await;
    outcome.assert_all("ANSWERED", "caller").await;
}

#[tokio::test]
async fn the_caller_hangs_up() {
    let options = ClusterOptions::default();
    let outcome = run(&options, Scenario::Ours("uac.xml"), Scenario::Ours("uas.xml")).await;
    outcome.assert_all("ANSWERED", "caller").await;
}

#[tokio::test]
async fn the_callee_hangs_up() {
    let caller = Scenario::Ours("uac_waits.xml");
    let callee = Scenario::Ours("uas_hangs_up.xml");
    let outcome = run(&ClusterOptions::default(), caller, callee).await;
    outcome.assert_all("ANSWERED", "callee").await;
}

#[tokio::test]
async fn the_callee_is_busy() {
    let caller = Scenario::Ours("uac_busy.xml");
    let callee = Scenario::Ours("uas_busy.xml");
    let outcome = run(&ClusterOptions::default(), caller, callee).await;
    outcome.assert_all("BUSY", "callee").await;
}

#[tokio::test]
async fn the_callee_does_not_answer() {
    let options = ClusterOptions { no_answer_timeout_ms: Some(3000), ..ClusterOptions::default() };
    let caller = Scenario::Ours("uac_no_answer.xml");
    let callee = Scenario::Ours("uas_rings.xml");
    run(&options, caller, callee).await.assert_all("NO ANSWER", "timer").await;
}

#[tokio::test]
async fn the_caller_cancels() {
    let caller = Scenario::Ours("uac_cancel.xml");
    let callee = Scenario::Ours("uas_rings.xml");
    let outcome = run(&ClusterOptions::default(), caller, callee).await;
    outcome.assert_all("CANCELED", "caller").await;
}

/// The benchmarks use this scenario, so it must not fail calls on reordered responses.
#[tokio::test]
async fn caller_scenario_accepts_a_180_after_the_200() {
    let site = Site::claim(1).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let to = site.sipp_callee();
    let callee = tokio::net::UdpSocket::bind(to).await.unwrap();
    let plan = SippPlan::caller(Scenario::Ours("uac.xml"), site.sipp_caller(), to, 5, RATE);
    let caller = plan.start(dir.path(), "caller").unwrap();
    let answering = async {
        let mut buffer = [0; 2048];
        while let Ok((length, from)) = callee.recv_from(&mut buffer).await {
            let request = str::from_utf8(&buffer[..length]).unwrap();
            let (line, rest) = request.split_once("\r\n").unwrap();
            let responses = match line.split(' ').next() {
                Some("INVITE") => &["200 OK", "180 Ringing"][..],
                Some("BYE") => &["200 OK"],
                _ => &[],
            };
            for status in responses {
                let response = format!("SIP/2.0 {status}\r\n{rest}");
                callee.send_to(response.as_bytes(), from).await.unwrap();
            }
        }
    };
    let report = tokio::select! {
        report = caller.wait(LIMIT) => report.unwrap(),
        () = answering => panic!("the callee's socket failed"),
    };
    assert_eq!((report.successful, report.failed), (5, 0), "{}", report.errors);
}

/// The owner is killed while calls are starting, active and ending.
#[tokio::test]
async fn the_owner_is_killed_mid_call() {
    const MANY: u32 = 200;
    for leader in [false, true] {
        let mut cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
        let dir = cluster.dir().to_owned();
        let leading = cluster.leader().await.unwrap();
        let victim = if leader { leading } else { leading % 3 + 1 };
        let site = cluster.site();
        let callee = SippPlan::callee(Scenario::Ours("uas.xml"), site.sipp_callee());
        let callee = callee.start(&dir, "callee").unwrap();
        let scenario = Scenario::Ours("uac.xml");
        let to = cluster.sip(victim);
        let mut plan = SippPlan::caller(scenario, site.sipp_caller(), to, MANY, RATE);
        plan.hold_ms = 1500;
        let caller = plan.start(&dir, "caller").unwrap();
        let up = |calls: u64| move |all: &[_]| active_calls(all) >= calls;
        cluster.wait(LIMIT, "calls are active", up(60)).await.unwrap();
        cluster.kill(victim).unwrap();
        let report = caller.wait(LIMIT).await.unwrap();
        assert_eq!((report.failed, report.successful), (0, u64::from(MANY)), "{}", report.errors);
        let report = callee.end().await.unwrap();
        assert_eq!((report.failed, report.unfinished), (0, 0), "{}", report.errors);
        let expected = usize::try_from(MANY).unwrap();
        let cdrs = cluster.wait_cdrs(expected, Duration::from_secs(5)).await.unwrap();
        assert_eq!(cdrs.len(), expected);
        assert!(cdrs.iter().all(|cdr| cdr.disposition.as_str() == "ANSWERED"));
        let taken_over = cdrs.iter().filter(|cdr| cdr.takeovers > 0).count();
        assert!(taken_over >= 30, "the kill hit {taken_over} calls");
        cluster.pass().unwrap();
    }
}

fn active_calls(all: &[ClusterHealthView]) -> u64 {
    all.iter().map(|health| health.calls).max().unwrap_or_default() as u64
}

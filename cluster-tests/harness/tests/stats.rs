//! Checks that the call statistics match SIPp's counts exactly, on every node and across a node
//! kill.

use std::time::Duration;

use holdline_api as api;
use holdline_api::{CallStatsView, Request, StatsParams, StatsView};
use holdline_cluster_tests::cluster::{Admin, Cluster, ClusterOptions, Site};
use holdline_cluster_tests::sipp::{Scenario, Sipp, SippPlan};
use serde_json::json;
use tokio::time::Instant;

const LIMIT: Duration = Duration::from_secs(60);

/// Each kind of call: its prefix, the trunks of its route, and how many there are.
const CALLS: [(&str, &str, u32); 3] =
    [("+33", "'down', 'good'", 61), ("+49", "'busy'", 23), ("+44", "'down'", 13)];

/// Each trunk, and the status code that it responds with.
const TRUNKS: [(&str, u16); 3] = [("good", 200), ("busy", 486), ("down", 503)];

/// Repeats a request until its response meets a condition, and returns that response.
pub(super) async fn once<T: Clone + std::fmt::Debug + serde::de::DeserializeOwned + 'static>(
    admin: &Admin,
    request: Request<T>,
    is_met: impl Fn(&T) -> bool,
) -> T {
    let deadline = Instant::now() + LIMIT;
    loop {
        match admin.fetch(request.clone()).await {
            Ok(response) if is_met(&response) => return response,
            other => assert!(Instant::now() < deadline, "{request:?}: {other:?}"),
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

async fn cluster() -> Cluster {
    let site = Site::claim(3).unwrap();
    let mut more = "[circuit_breaker]\nenabled = false\n".to_owned();
    for (((name, _), (prefix, trunks, _)), host) in TRUNKS.into_iter().zip(CALLS).zip(61..) {
        let address = site.address(host, 5060);
        more += &format!("[[trunk]]\nname = '{name}'\naddress = '{address}'\n");
        more += &format!("[[route]]\nprefix = '{prefix}'\ntrunks = [{trunks}]\n");
    }
    let options =
        ClusterOptions { more, target_timeout_ms: Some(30_000), ..ClusterOptions::default() };
    let mut cluster = Cluster::prepare_at(site, &options).unwrap();
    cluster.start_all().await.unwrap();
    cluster
}

/// Starts the callees and callers. Each caller fails a call that ends with an unexpected status
/// code.
fn start_sipp(cluster: &Cluster, to: u64) -> [Vec<Sipp>; 2] {
    let site = cluster.site();
    let directory = cluster.dir();
    let callees = ["uas.xml", "uas_busy.xml", "uas_unavailable.xml"].into_iter().zip(61..);
    let callees = callees.map(|(file, host)| {
        let plan = SippPlan::callee(Scenario::Ours(file), site.address(host, 5060));
        SippPlan { lenient: true, ..plan }.start(directory, file).unwrap()
    });
    let callers =
        ["uac.xml", "uac_busy.xml", "uac_unavailable.xml"].into_iter().zip(CALLS).zip(5070..);
    let callers = callers.map(|((file, (prefix, _, calls)), port)| {
        let from = (site.sipp_caller().ip(), port).into();
        let plan = SippPlan::caller(Scenario::Ours(file), from, cluster.sip(to), calls, calls / 3);
        let number = format!("{prefix}123456");
        SippPlan { number, hold_ms: 2_000, lenient: true, ..plan }.start(directory, file).unwrap()
    });
    [callees.collect(), callers.collect()]
}

/// Checks statistics against the expected numbers of calls with status 200, 486 and 503. A caller
/// receives that 503 as 500.
#[track_caller]
fn assert_stats((name, stats): &(String, CallStatsView), counted: [u64; 3]) {
    let [answered, busy, unavailable] = counted;
    let all = answered + busy + unavailable;
    let percent =
        |part: u64| format!("{:.2}", 100.0 * part as f64 / all as f64).parse::<f64>().unwrap();
    let statuses = TRUNKS.iter().zip(counted).filter(|(_, count)| *count > 0);
    let seen = |status| if status == 503 && name != "down" { 500 } else { status };
    let statuses =
        statuses.map(|((_, status), count)| json!({"status": seen(*status), "count": count}));
    let expected = json!({
        "attempts": all, "pending": 0, "answered": answered, "sdc": answered,
        "asr_percent": percent(answered), "ner_percent": percent(answered + busy),
        "seer_percent": percent(answered + busy), "isa_percent": percent(unavailable),
        "statuses": statuses.collect::<Vec<_>>(),
    });
    for (key, value) in expected.as_object().unwrap() {
        assert_eq!(&json!(stats)[key], value, "{key} of {name}: {stats:?}");
    }
}

/// Waits until the node has counted all calls, and returns its statistics.
pub(super) async fn complete(admin: &Admin, by: Option<&str>) -> StatsView {
    let query = StatsParams { by: by.map(str::to_owned), ..Default::default() };
    once(admin, api::show_stats(&query), |view| view.incomplete.is_none()).await
}

/// Returns the total followed by the rows, without the values that depend on the current time.
async fn rows(admin: &Admin, by: &str) -> Vec<(String, CallStatsView)> {
    let StatsView { total, rows, .. } = complete(admin, Some(by)).await;
    [total].into_iter().chain(rows).map(|row| (row.subject.name, row.stats)).collect()
}

#[tokio::test]
async fn statistics_match_sipp_on_every_node_across_a_kill_and_outlive_the_cdrs() {
    let mut cluster = cluster().await;
    let victim = cluster.leader().await.unwrap();
    let admin = cluster.admin(victim % 3 + 1);
    let [callees, callers] = start_sipp(&cluster, victim);
    // Active calls count before they have a CDR.
    let has_active = |view: &StatsView| view.total.stats.answered >= view.total.stats.sdc + 15;
    once(&admin, api::show_stats(&Default::default()), has_active).await;
    cluster.kill(victim).unwrap();
    let mut placed = [0; 3];
    let mut taken = [0; 3];
    let mut slowest = Duration::ZERO;
    for (count, caller) in placed.iter_mut().zip(callers) {
        let report = caller.wait(LIMIT).await.unwrap();
        slowest = slowest.max(*report.response_times["invite"].last().unwrap());
        *count = report.successful;
    }
    assert_eq!(placed, CALLS.map(|calls| u64::from(calls.2)));
    cluster.restart(victim).unwrap();
    for (count, callee) in taken.iter_mut().zip(callees) {
        *count = callee.end().await.unwrap().successful;
    }

    let by_trunk = rows(&admin, "trunk").await;
    assert_stats(&by_trunk[0], placed);
    let by_destination = rows(&admin, "destination").await;
    for kind in 0..3 {
        let only =
            |all: [u64; 3]| std::array::from_fn(|index| if index == kind { all[index] } else { 0 });
        assert_stats(by_trunk.iter().find(|row| row.0 == TRUNKS[kind].0).unwrap(), only(taken));
        assert_stats(
            by_destination.iter().find(|row| row.0 == CALLS[kind].0).unwrap(),
            only(placed),
        );
    }
    let cdrs = admin.cdrs().await.unwrap();
    let total = &by_trunk[0].1;
    assert!(cdrs.iter().any(|cdr| cdr.takeovers > 0), "the kill hit no call");
    let billed: u64 = cdrs.iter().map(|cdr| cdr.duration_ms).sum();
    assert_eq!((total.duration_ms, total.acd_ms), (billed, Some(billed / placed[0])));
    assert!((1..=slowest.as_millis() as u64).contains(&total.pdd_p50_ms.unwrap()), "{total:?}");
    let labels = ["dimension=\"trunk\"", "name=\"down\"", "status=\"503\""];
    assert_eq!(
        admin.metrics().await.unwrap().sum("holdline_stats_attempts_total", &labels),
        taken[2] as f64
    );
    for by in ["trunk", "tenant", "pop", "trunk_in", "destination,trunk"] {
        let expected = rows(&admin, by).await;
        for id in 1..=3 {
            assert_eq!(rows(&cluster.admin(id), by).await, expected, "node {id} by {by}");
        }
    }

    let purged =
        admin.request("POST", "/v1/cdrs/purge?before=2100-01-01T00:00:00Z&yes=true").await.unwrap();
    assert!(admin.cdrs().await.unwrap().is_empty(), "{purged:?}");
    assert_eq!(rows(&cluster.admin(victim), "trunk").await, by_trunk);
    cluster.kill(victim).unwrap();
    cluster.restart(victim).unwrap();
    assert_eq!(rows(&cluster.admin(victim), "trunk").await, by_trunk, "from its checkpoint");
    cluster.pass().unwrap();
}

//! Call limits under load and node failures: no window admits more than rate × time + burst or much
//! less, and one tenant's overload does not affect another.

use std::time::Duration;

use holdline_api::CdrView;
use holdline_check::cluster::{Span, excess};
use holdline_cluster_tests::cluster::{Cluster, ClusterOptions};
use holdline_cluster_tests::limited::{ms_since, one_class, set_limits};
use holdline_cluster_tests::sipp::{Scenario, Sipp, SippPlan};
use holdline_cluster_tests::stage::Stage;
use holdline_cluster_tests::ua::{CalleeScript, CallerPlan, Kind, Order, UaMethod, When};
use tokio::time::Instant;

/// Allowed skew between two nodes' limit clocks, caused by the latency of their first log entries.
const NODES_APART_MS: u64 = 250;

/// Allowed skew between SIPp clocks, each of which starts when its process has started.
const PROGRAMS_APART_MS: u64 = 100;

/// Converts an API timestamp to milliseconds since the start of its month.
fn ms(time: &str) -> u64 {
    let number = |from: usize, to: usize| time[from..to].parse::<u64>().unwrap();
    let day = number(8, 10);
    let hour = number(11, 13);
    let minute = number(14, 16);
    (((day * 24 + hour) * 60 + minute) * 60 + number(17, 19)) * 1_000 + number(20, 23)
}

/// Returns the sorted admission times.
fn admitted(cdrs: &[CdrView]) -> Vec<Span> {
    let mut times: Vec<u64> = cdrs.iter().map(|cdr| ms(&cdr.admitted_at)).collect();
    times.sort_unstable();
    times.into_iter().map(|at| (at, at)).collect()
}

/// Starts one SIPp caller per node, each at `rate` CPS.
fn storm(cluster: &Cluster, rate: u32, seconds: u32) -> Vec<Sipp> {
    let start = |node: u64| {
        let mut local = cluster.site().sipp_caller();
        local.set_port(local.port() + u16::try_from(node).unwrap() * 10);
        let scenario = Scenario::Ours("uac_limited.xml");
        let plan = SippPlan::caller(scenario, local, cluster.sip(node), rate * seconds, rate);
        plan.start(cluster.dir(), &format!("caller-{node}")).unwrap()
    };
    (1..=3).map(start).collect()
}

/// Offers three times the limit across all nodes while the leader is killed twice.
async fn storm_with_kills(rate: u32, seconds: u32) {
    let burst = 3 * rate;
    let mut cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
    set_limits(&cluster, &one_class(rate, burst));
    let callee = SippPlan::callee(Scenario::Ours("uas.xml"), cluster.site().sipp_callee());
    let callee = callee.start(cluster.dir(), "callee").unwrap();
    let begun = Instant::now();
    let callers = storm(&cluster, rate, seconds);
    for third in [1, 2] {
        let at = Duration::from_secs(u64::from(seconds * third / 3));
        tokio::time::sleep(at.saturating_sub(begun.elapsed())).await;
        let leader = cluster.leader().await.unwrap();
        cluster.kill(leader).unwrap();
        tokio::time::sleep(Duration::from_millis(1_500)).await;
        cluster.restart(leader).unwrap();
    }
    let mut reports = Vec::new();
    for caller in callers {
        reports.push(caller.wait(Duration::from_secs(u64::from(seconds) + 30)).await.unwrap());
    }
    let spans = |name: &str| -> Vec<Span> {
        let of = reports.iter().filter_map(|report| report.measured.get(name));
        of.flatten().map(|(from, to)| (ms_since(begun, *from), ms_since(begun, *to))).collect()
    };
    let answered = spans("invite");
    let rejected = spans("rejected");
    let failed: u64 = reports.iter().map(|report| report.failed).sum();
    let errors: Vec<&str> = reports.iter().map(|report| report.errors.as_str()).collect();
    let offered = usize::try_from(3 * rate * seconds).unwrap();
    assert_eq!((failed, answered.len() + rejected.len()), (0, offered), "{errors:?}");
    drop(callee);
    let cdrs = cluster.wait_cdrs(answered.len(), Duration::from_secs(10)).await.unwrap();
    assert_eq!(
        cdrs.len(),
        answered.len(),
        "the number of CDRs differs from the number of answered calls"
    );
    assert!(cdrs.iter().all(|cdr| cdr.disposition.as_str() == "ANSWERED"));
    let admitted = admitted(&cdrs);
    let rate = u64::from(rate);
    let burst = u64::from(burst);
    assert_eq!(excess(&admitted, rate, burst, NODES_APART_MS), None, "according to the CDRs");
    assert_eq!(excess(&answered, rate, burst, PROGRAMS_APART_MS), None, "according to the callers");
    let span_ms = admitted.last().unwrap().1 - admitted[0].0;
    let due = rate * span_ms / 1_000 + burst;
    let used = admitted.len() as u64 * 1_000 / due;
    eprintln!(
        "{offered} offered, {} admitted of {due} allowed in {span_ms} ms ({used} per mille)",
        admitted.len()
    );
    assert!(used >= 980, "only {used} per mille of the {due} allowed calls were admitted");
    let taken_over = cdrs.iter().filter(|cdr| cdr.takeovers > 0).count();
    eprintln!("{taken_over} calls changed owner");
    cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn limit_holds_at_triple_load_with_two_leader_kills() {
    storm_with_kills(15, 18).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes minutes; run with make chaos"]
async fn limit_holds_for_minutes_at_a_higher_rate() {
    storm_with_kills(40, 150).await;
}

/// The outcome of one tenant's calls.
#[derive(Debug)]
struct Share {
    answered: usize,
    /// Mean time from INVITE to 180.
    #[expect(dead_code, reason = "it is only printed")]
    delay_us: u128,
}

const RING_AFTER_MS: u64 = 500;

/// Places the well-behaved tenant's calls at intervals of `apart`.
async fn well_behaved_calls(stage: &mut Stage, count: usize, apart: Duration) -> Share {
    let ring = Some(When::ms(RING_AFTER_MS));
    let script = CalleeScript { ring, ..CalleeScript::answer_after_ms(100) };
    let numbers = stage.numbers(count, script).await.unwrap();
    let begun = tokio::time::Instant::now();
    for (place, number) in (0_u32..).zip(&numbers) {
        tokio::time::sleep_until(begun + apart * place).await;
        let to = stage.cluster.sip(u64::from(place % 3) + 1);
        let plan = CallerPlan::hold(number.clone(), to).hang_up_after_ms(100);
        stage.caller.order(vec![Order::Place(plan)]).await.unwrap();
    }
    let over = |call: &holdline_cluster_tests::ua::Entry| call.over;
    let limit = Duration::from_secs(20);
    Stage::all(&stage.caller, &numbers, limit, "all calls ended", over).await.unwrap();
    let ledger = stage.caller.ledger();
    let mut delays = Vec::new();
    for number in &numbers {
        let call = ledger.call(number).unwrap();
        let sent = call.sent(Kind::Request(UaMethod::Invite)).unwrap();
        if let Some(rang) = call.received(Kind::Response(180, UaMethod::Invite)) {
            delays.push(rang.duration_since(sent).as_micros());
        }
    }
    let status = |number: &&String| ledger.call(number).and_then(|call| call.final_status());
    let answered = numbers.iter().filter(|number| status(number) == Some(200)).count();
    Share { answered, delay_us: delays.iter().sum::<u128>() / delays.len().max(1) as u128 }
}

/// One tenant offers ten times its share, while the other stays within its own.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes minutes; run with make chaos or make bench"]
async fn tenant_is_unaffected_by_another_at_ten_times_its_share() {
    let count = 200;
    let limits = "
        [[class]]\nname = \"all\"\nassured = \"6/s\"\nburst = 12
        [[class]]\nname = \"good\"\nparent = \"all\"\nmatch = { tenant = [\"caller\"] }\nassured = \"50%\"\nburst = 3
        [[class]]\nname = \"bad\"\nparent = \"all\"\nmatch = { tenant = [\"sipp-caller\"] }\nassured = \"50%\"\nburst = 3";
    let mut stage = Stage::open(&ClusterOptions::default(), 7).await.unwrap();
    set_limits(&stage.cluster, limits);
    let apart = Duration::from_millis(400);
    let alone = well_behaved_calls(&mut stage, count, apart).await;
    let callee = SippPlan::callee(Scenario::Ours("uas.xml"), stage.cluster.site().sipp_callee());
    let callee = callee.start(stage.cluster.dir(), "callee").unwrap();
    let seconds = u32::try_from(count * 2 / 5 + 3).unwrap();
    // 10 CPS per node is ten times the tenant's share. At 100 CPS, debug builds on two cores are
    // CPU-bound, and the test would measure that instead.
    let storm = storm(&stage.cluster, 10, seconds);
    tokio::time::sleep(Duration::from_secs(1)).await;
    let beside = well_behaved_calls(&mut stage, count, apart).await;
    let mut answered = 0;
    let mut rejected = 0;
    for caller in storm {
        let report = caller.wait(Duration::from_secs(60)).await.unwrap();
        let count = |name: &str| report.measured.get(name).map_or(0, Vec::len);
        answered += count("invite");
        rejected += count("rejected");
    }
    drop(callee);
    eprintln!(
        "alone: {alone:?}; under load: {beside:?}; other tenant: {answered} answered, {rejected} rejected"
    );
    assert!(
        rejected > 3 * answered,
        "the offered load was too low: {answered} answered, {rejected} rejected"
    );
    assert_eq!(alone.answered, count);
    assert!(beside.answered * 100 >= alone.answered * 95, "{beside:?}, alone {alone:?}");
    stage.cluster.pass().unwrap();
}

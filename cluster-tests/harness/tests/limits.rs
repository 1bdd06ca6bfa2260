//! Limits on real processes: whatever comes, from wherever, and whoever dies meanwhile, no more is admitted
//! than rate × time + burst over any window, and hardly less; and a neighbour's storm is not felt.

use std::time::Duration;

use holdline_cluster_tests::cluster::{CdrView, Cluster, ClusterOptions};
use holdline_cluster_tests::limited::{Span, excess, ms_since, one_class, set_limits};
use holdline_cluster_tests::sipp::{Scenario, Sipp, SippPlan};
use holdline_cluster_tests::stage::Stage;
use holdline_cluster_tests::ua::{CalleeScript, CallerPlan, Kind, Order, UaMethod, When};
use tokio::time::Instant;

/// So far two nodes may be apart on the limits' clock, by the way that their first entries took.
const NODES_APART_MS: u64 = 250;

/// So long a program may take to start: its clock begins then.
const PROGRAMS_APART_MS: u64 = 100;

/// A time of the API in milliseconds since the first of its month.
fn ms(time: &str) -> u64 {
    let number = |from: usize, to: usize| time[from..to].parse::<u64>().unwrap();
    let (day, hour, minute) = (number(8, 10), number(11, 13), number(14, 16));
    (((day * 24 + hour) * 60 + minute) * 60 + number(17, 19)) * 1_000 + number(20, 23)
}

/// When the calls were admitted, sorted.
fn admitted(cdrs: &[CdrView]) -> Vec<Span> {
    let mut times: Vec<u64> = cdrs.iter().map(|cdr| ms(&cdr.admitted_at)).collect();
    times.sort_unstable();
    times.into_iter().map(|at| (at, at)).collect()
}

/// SIPp callers, one at each node, each with the whole rate.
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

/// Three times the rate, from callers at all nodes, while the leader is killed twice.
async fn storm_with_kills(rate: u32, seconds: u32) {
    let burst = 3 * rate;
    let mut cluster = Cluster::start(&ClusterOptions::shipped()).await.unwrap();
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
    let (answered, refused) = (spans("invite"), spans("refused"));
    let failed: u64 = reports.iter().map(|report| report.failed).sum();
    let errors: Vec<&str> = reports.iter().map(|report| report.errors.as_str()).collect();
    let offered = usize::try_from(3 * rate * seconds).unwrap();
    assert_eq!((failed, answered.len() + refused.len()), (0, offered), "{errors:?}");
    drop(callee);
    let cdrs = cluster.wait_cdrs(answered.len(), Duration::from_secs(10)).await.unwrap();
    assert_eq!(cdrs.len(), answered.len(), "a call was billed that its caller knows nothing of");
    assert!(cdrs.iter().all(|cdr| cdr.disposition == "ANSWERED"));
    let admitted = admitted(&cdrs);
    let (rate, burst) = (u64::from(rate), u64::from(burst));
    let worst = excess(&admitted, rate, burst, NODES_APART_MS);
    let heard = excess(&answered, rate, burst, PROGRAMS_APART_MS);
    let span_ms = admitted.last().unwrap().1 - admitted[0].0;
    let due = rate * span_ms / 1_000 + burst;
    let used = admitted.len() as u64 * 1_000 / due;
    eprintln!(
        "{offered} offered, {} admitted of {due} due in {span_ms} ms ({used} thousandths); \
         worst windows {worst} by the records, {heard} by the callers",
        admitted.len()
    );
    assert!(worst <= 0, "{worst} more than rate x time + burst, by the records");
    assert!(heard <= 0, "{heard} more than rate x time + burst, by the callers");
    assert!(used >= 980, "under-use: {used} thousandths of {due}");
    let taken_over = cdrs.iter().filter(|cdr| cdr.takeovers > 0).count();
    eprintln!("{taken_over} calls changed owner");
    cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn at_three_times_the_limit_no_window_admits_more_though_the_leader_dies_twice() {
    storm_with_kills(15, 18).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes minutes; .ci/chaos runs it"]
async fn the_same_for_minutes_at_a_higher_rate() {
    storm_with_kills(40, 150).await;
}

/// What a tenant's calls came to.
#[derive(Debug)]
struct Share {
    answered: usize,
    /// From the INVITE to the ringing, in microseconds, the mean.
    delay_us: u128,
}

const RING_AFTER_MS: u64 = 500;

/// A tenant's calls, one every so often, each answered after it rang for a moment.
async fn calls_of_the_good(stage: &mut Stage, count: usize, apart: Duration) -> Share {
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
    Stage::all(&stage.caller, &numbers, limit, "every call over", over).await.unwrap();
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

/// One tenant calls at ten times its share, the other within its own.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes minutes, and judges delays to 5 %; .ci/chaos runs it"]
async fn a_tenant_does_not_feel_another_at_ten_times_its_share() {
    let count = 200;
    let limits = "
        [[class]]\nname = \"all\"\nassured = \"6/s\"\nburst = 12
        [[class]]\nname = \"good\"\nparent = \"all\"\nmatch = { tenant = [\"caller\"] }\nassured = \"50%\"\nburst = 3
        [[class]]\nname = \"bad\"\nparent = \"all\"\nmatch = { tenant = [\"sipp-caller\"] }\nassured = \"50%\"\nburst = 3";
    let mut stage = Stage::open(&ClusterOptions::default(), 7).await.unwrap();
    set_limits(&stage.cluster, limits);
    let apart = Duration::from_millis(400);
    let alone = calls_of_the_good(&mut stage, count, apart).await;
    let callee = SippPlan::callee(Scenario::Ours("uas.xml"), stage.cluster.site().sipp_callee());
    let callee = callee.start(stage.cluster.dir(), "callee").unwrap();
    let seconds = u32::try_from(count * 2 / 5 + 3).unwrap();
    // Ten a second at each node: ten times its share. With a hundred, unoptimised nodes wait for the machine's two
    // cores, and that would be measured.
    let storm = storm(&stage.cluster, 10, seconds);
    tokio::time::sleep(Duration::from_secs(1)).await;
    let beside = calls_of_the_good(&mut stage, count, apart).await;
    let (mut answered, mut refused) = (0, 0);
    for caller in storm {
        let report = caller.wait(Duration::from_secs(60)).await.unwrap();
        let count = |name: &str| report.measured.get(name).map_or(0, Vec::len);
        answered += count("invite");
        refused += count("refused");
    }
    drop(callee);
    eprintln!(
        "alone {alone:?}; beside it {beside:?}; the other: {answered} answered, {refused} refused"
    );
    assert!(refused > 3 * answered, "it was no storm: {answered} answered, {refused} refused");
    assert_eq!(alone.answered, count);
    assert!(beside.answered * 100 >= alone.answered * 95, "{beside:?}, alone {alone:?}");
    assert!(beside.delay_us * 100 <= alone.delay_us * 105, "{beside:?}, alone {alone:?}");
    stage.cluster.pass().unwrap();
}

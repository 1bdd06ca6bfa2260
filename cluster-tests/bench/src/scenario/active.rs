//! The `active` scenario: one node owns many calls, serves new ones, and is then killed.
//!
//! SIPp holds the calls. To observe the takeover, the probe adds sample calls and ends them one by
//! one, starting at the kill. A base load continues throughout, so that the successor's burst of
//! messages can be compared with the normal message rate. The last sample calls end after the
//! failback.
//!
//! The calls count as served once the successor reports them all as recovered, and no later BYE is
//! dropped or held. The sample calls are spread over the same slots as SIPp's.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use holdline_cluster_tests::cluster::{ClusterOptions, Metrics};
use holdline_cluster_tests::ua::{
    Agent, CallerPlan, Entry, Kind, Ledger, Order, Trigger, UaMethod, Way,
};
use serde_json::json;
use tokio::time::{Instant, sleep, sleep_until};

use super::Recorder;
use crate::args::Args;
use crate::probe::Probe;
use crate::procfs;
use crate::report::{Sample, Target};
use crate::rig::{Load, Rig};
use crate::stats::{ms, total};
use crate::system::{System, SystemKind};

const SLOTS_GAINED: &str = "holdline_slots_gained_total";
const ALL_SERVED: &str = "kill_to_all_served";
const SETUP_CPS: u32 = 800;
/// Long enough for all timers of a call's set-up to expire, and for its trace to become idle too.
const IDLE_TIME: Duration = Duration::from_secs(33);
/// A BYE whose response takes longer has waited for the recovery, and not only for its commit.
const SLOW_RESPONSE: Duration = Duration::from_millis(250);
/// Sample calls that are ended before the kill, to measure the normal message rate.
const CALLS_BEFORE_KILL: u32 = 800;
/// Their BYEs cover the first five seconds after the kill.
const CALLS_AFTER_KILL: u32 = 1000;
const CALLS_AFTER_FAILBACK: u32 = 100;
const BYE_INTERVAL: Duration = Duration::from_millis(5);
/// The resolution of all times that are derived from metrics.
const SCRAPE_INTERVAL: Duration = Duration::from_millis(50);
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(30);
const RESTART_TIMEOUT: Duration = Duration::from_secs(120);
/// The window over which a burst is averaged. Network queues absorb shorter bursts.
const BURST_WINDOW: Duration = Duration::from_millis(200);

pub(super) async fn run(args: &Args, recorder: &mut Recorder<'_>) -> Result<()> {
    for _ in 0..args.value(args.runs, 1, 1) {
        for calls in args.list(&args.active_calls, &[100_000], &[1000]) {
            Box::pin(measure(args, calls, recorder)).await?;
        }
    }
    Ok(())
}

async fn measure(args: &Args, calls: u32, recorder: &mut Recorder<'_>) -> Result<()> {
    let load = args.load(6, 4);
    let mut rig = Rig::start(SystemKind::Holdline3, &options(args, calls), load).await?;
    let owner = rig.system.ingress_node()?;
    let empty_mib = resident_mib(&mut rig.system, owner)?;
    recorder.progress(&format!("setting up {calls} calls"));
    let _caller = rig.hold_calls(calls, SETUP_CPS).await?;
    if !args.quick {
        sleep(IDLE_TIME).await;
    }
    let idle_cores = rig.idle_cores().await;
    let owner_mib = resident_mib(&mut rig.system, owner)?;
    let mut replica_mib = 0.0_f64;
    for replica in (1..=3).filter(|id| *id != owner) {
        replica_mib = replica_mib.max(resident_mib(&mut rig.system, replica)?);
    }

    let run = rig.run(load).await?;
    let mut sample = run.summary;
    let per_gib = |mib: f64| (mib > 0.0).then(|| f64::from(calls) * 1024.0 / mib);
    let density = per_gib(owner_mib - empty_mib);
    sample.add("memory_empty", "MiB", empty_mib);
    sample.add("memory_owner", "MiB", owner_mib);
    sample.add("memory_replica", "MiB", replica_mib);
    sample.add("per_added_memory", "calls/GiB", density);
    sample.add("per_total_memory", "calls/GiB", per_gib(owner_mib));
    sample.add("idle_cpu", "cores", idle_cores);
    let probe = Probe::udp(rig.system.site(), 510).await?;
    let kept = place(&probe.caller, rig.system.ingress[0], 18, CALLS_AFTER_FAILBACK).await?;
    let lost = kill(&mut rig, &probe, owner, calls, load, &mut sample).await?;
    sample.add("restart", "ms", ms(restart(&mut rig.system, owner).await?));
    rig.system.cluster()?.wait_healthy(RESTART_TIMEOUT).await?;
    let lost_later = end_calls(&probe, &kept).await?;
    rig.system.stop()?;

    let parameters = load.parameters(json!({ "active_calls": calls }));
    recorder.record(&parameters, &sample);
    recorder.expect_none(&parameters, lost, "calls were lost in the takeover");
    recorder.expect_none(&parameters, lost_later, "calls were lost after the failback");
    recorder.expect_none(&parameters, run.failed, "new calls failed");
    let name = format!("Established calls per GiB on the owner of {calls}");
    recorder.goal(&name, Target::AtLeast(350_000.0), density);
    let name = format!("Seconds from a kill until the last of {calls} calls is served");
    recorder.goal(&name, Target::AtMost(1.0), sample.get(ALL_SERVED).map(|ms| ms / 1e3));
    Ok(())
}

fn resident_mib(system: &mut System, node: u64) -> Result<f64> {
    let pid = system.cluster()?.node(node)?.pid();
    pid.and_then(procfs::resident_mib).with_context(|| format!("node {node} is not running"))
}

/// Returns cluster options whose limits on calls and on their memory leave ample capacity above `calls`.
/// Overload control is off, because a rejected call is not placed again.
pub(super) fn options(args: &Args, calls: u32) -> ClusterOptions {
    let max_calls = u64::from(calls) * 2 + 50_000;
    // 16 KiB for each, so that they fit even if none is idle.
    let max_call_memory_mib = Some(max_calls / 64);
    ClusterOptions {
        max_calls: Some(max_calls),
        max_call_memory_mib,
        overload: false,
        ..args.cluster()
    }
}

/// Kills the owner of `held` calls under load, and measures the takeover. Returns the number of lost calls.
async fn kill(
    rig: &mut Rig,
    probe: &Probe,
    owner: u64,
    held: u32,
    load: Load,
    sample: &mut Sample,
) -> Result<u64> {
    let to = rig.system.ingress[0];
    let early = place(&probe.caller, to, 16, CALLS_BEFORE_KILL).await?;
    let late = place(&probe.caller, to, 17, CALLS_AFTER_KILL).await?;
    let all_active = |ledger: &Ledger| {
        early.iter().chain(&late).all(|number| ledger.call(number).is_some_and(Entry::up))
    };
    probe
        .caller
        .wait(Duration::from_secs(10), "all sample calls to be answered", all_active)
        .await?;

    let _base_load = rig.start_callers(Load { seconds: 20, ..load })?;
    sleep(Duration::from_secs(2)).await;
    let metrics = rig.system.metrics().await?;
    let before = Progress::of(&metrics);
    let of_owner = metrics.get(usize::try_from(owner - 1)?).context("the owner was not scraped")?;
    let slots = of_owner.sum("holdline_slots_owned", &[]);
    let gained_before = total(&metrics, SLOTS_GAINED) - of_owner.sum(SLOTS_GAINED, &[]);
    hang_up(&probe.caller, &early, Instant::now()).await?;
    let normal_rate = Progress::of(&rig.system.metrics().await?).message_rate_since(&before);

    let killed_at = rig.system.cluster()?.kill(owner)?;
    probe.caller.sync().await?;
    let hanging_up = async {
        hang_up(&probe.caller, &late, killed_at).await?;
        let ended = |ledger: &Ledger| {
            late.iter().all(|number| ledger.call(number).is_some_and(|call| call.over))
        };
        // A call that does not end is counted as lost below.
        let _ = probe.caller.wait(TAKEOVER_TIMEOUT, "the sample calls to end", ended).await;
        anyhow::Ok(())
    };
    let ((), history) = tokio::try_join!(hanging_up, watch_recovery(&rig.system, held))?;

    let last = history.last().context("the surviving nodes were not scraped")?;
    let gained = total(&rig.system.metrics().await?, SLOTS_GAINED) - gained_before;
    ensure!(gained <= slots, "{gained} slots moved, but the killed node had only {slots}");
    let recovered = history.iter().find(|progress| progress.recovered >= last.recovered);
    sample.add("recovered", "calls", last.recovered);
    let recovered_at = recovered.map(|progress| progress.at);
    sample.add("kill_to_all_recovered", "ms", recovered_at.map(|at| ms(at - killed_at)));
    let served_at = recovered_at.max(last_unserved(&probe.caller, &late));
    sample.add(ALL_SERVED, "ms", served_at.map(|at| ms(at - killed_at)));
    let lost = last.lost as u64 + add_bye_times(&probe.caller, &late, killed_at, sample);
    sample.add("lost", "calls", lost as f64);
    let bursts = history.iter().filter_map(|first| {
        let later = history.iter().find(|later| later.at >= first.at + BURST_WINDOW)?;
        Some(later.message_rate_since(first))
    });
    sample.add("sent_before_kill", "messages/s", normal_rate);
    sample.add("sent_peak_after_kill", "messages/s", bursts.reduce(f64::max));
    Ok(lost)
}

/// Places sample calls and returns the called numbers.
async fn place(caller: &Agent, to: SocketAddr, prefix: u32, count: u32) -> Result<Vec<String>> {
    let numbers: Vec<String> = (0..count).map(|index| format!("{prefix}{index:05}")).collect();
    for number in &numbers {
        caller.order(vec![Order::Place(CallerPlan::hold(number.clone(), to))]).await?;
        sleep(Duration::from_millis(2)).await;
    }
    Ok(numbers)
}

/// Ends one call every [`BYE_INTERVAL`], starting at `at`.
async fn hang_up(caller: &Agent, numbers: &[String], mut at: Instant) -> Result<()> {
    for number in numbers {
        caller.order(vec![Order::Trigger(number.clone(), Trigger::HangUp)]).await?;
        at += BYE_INTERVAL;
        sleep_until(at).await;
    }
    Ok(())
}

/// Ends the probe's last calls. Returns how many did not end correctly.
async fn end_calls(probe: &Probe, numbers: &[String]) -> Result<u64> {
    hang_up(&probe.caller, numbers, Instant::now()).await?;
    probe.wait_ended(TAKEOVER_TIMEOUT).await;
    let ledger = probe.caller.ledger();
    let has_ended = |call: &Entry| {
        call.received(Kind::Response(200, UaMethod::Bye)).is_some() && call.anomalies.is_empty()
    };
    let lost = numbers.iter().filter(|number| !ledger.call(number).is_some_and(has_ended)).count();
    Ok(lost as u64)
}

/// Returns the last moment at which one of these calls is known not to have been served. That is
/// when a BYE was sent that had to be retransmitted, or when a slow response arrived. The response to
/// a retransmission would show the peer's timer instead.
fn last_unserved(caller: &Agent, numbers: &[String]) -> Option<Instant> {
    let ledger = caller.ledger();
    let bye = Kind::Request(UaMethod::Bye);
    let unserved = |call: &Entry| {
        let received = call.received(Kind::Response(200, UaMethod::Bye))?;
        let byes = call.events.iter().filter(|event| event.way == Way::Sent && event.kind == bye);
        let mut sent = byes.map(|event| event.at).rev();
        if received - sent.next()? > SLOW_RESPONSE { Some(received) } else { sent.next() }
    };
    numbers.iter().flat_map(|number| ledger.calls(number)).filter_map(unserved).max()
}

/// Adds the response times of the BYEs sent after the kill. Returns how many of these calls did
/// not end correctly.
fn add_bye_times(caller: &Agent, numbers: &[String], kill: Instant, sample: &mut Sample) -> u64 {
    let ledger = caller.ledger();
    let bye = Kind::Request(UaMethod::Bye);
    let mut responses = vec![];
    let mut retransmitted = vec![];
    let mut waits = vec![];
    let mut lost = 0;
    for call in numbers.iter().flat_map(|number| ledger.calls(number)) {
        match (call.sent(bye), call.received(Kind::Response(200, UaMethod::Bye))) {
            (Some(sent), Some(received)) if call.over && call.anomalies.is_empty() => {
                responses.push(received - kill);
                waits.push(received - sent);
                if call.count(Way::Sent, bye) > 1 {
                    retransmitted.push(received - kill);
                }
            }
            _ => lost += 1,
        }
    }
    sample.add("kill_to_first_response", "ms", responses.into_iter().min().map(ms));
    // After this time, every BYE got its response without a retransmission.
    sample.add("kill_to_last_delayed_response", "ms", retransmitted.into_iter().max().map(ms));
    sample.add_latency("takeover_bye_to_200", &waits);
    lost
}

/// Scrapes the surviving nodes until they have recovered at least the `held` calls, and the count
/// has stopped growing.
async fn watch_recovery(system: &System, held: u32) -> Result<Vec<Progress>> {
    let mut history = Vec::<Progress>::new();
    let start = Instant::now();
    let mut last_growth = start;
    loop {
        let now = Progress::of(&system.metrics().await?);
        if history.last().is_none_or(|last| now.recovered > last.recovered) {
            last_growth = now.at;
        }
        history.push(now);
        let settled = now.at - last_growth > Duration::from_secs(2);
        if settled && now.recovered >= f64::from(held) {
            return Ok(history);
        }
        ensure!(
            start.elapsed() < TAKEOVER_TIMEOUT,
            "the takeover of {held} calls has not settled after {} recoveries",
            now.recovered
        );
        sleep(SCRAPE_INTERVAL).await;
    }
}

/// Restarts the killed node and returns the time until it is ready, which includes the failback.
async fn restart(system: &mut System, node: u64) -> Result<Duration> {
    let cluster = system.cluster()?;
    let start = Instant::now();
    cluster.restart(node)?;
    while !cluster.admin(node).ready().await {
        ensure!(start.elapsed() < RESTART_TIMEOUT, "node {node} did not become ready");
        sleep(SCRAPE_INTERVAL).await;
    }
    Ok(start.elapsed())
}

/// The counters of the running nodes at one moment.
#[derive(Clone, Copy, Debug)]
struct Progress {
    at: Instant,
    sent: f64,
    recovered: f64,
    lost: f64,
}

impl Progress {
    fn of(nodes: &[Metrics]) -> Self {
        Self {
            at: Instant::now(),
            sent: total(nodes, "holdline_udp_sent_total"),
            recovered: total(nodes, "holdline_calls_recovered_total"),
            lost: total(nodes, "holdline_calls_lost_total"),
        }
    }

    fn message_rate_since(&self, earlier: &Self) -> f64 {
        (self.sent - earlier.sent) / (self.at - earlier.at).as_secs_f64()
    }
}

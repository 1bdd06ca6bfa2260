//! The `load` and `latency` scenarios, which offer the same calls to Holdline and to Kamailio.
//!
//! Overload control is off, because Kamailio has none, and a rejected call would look cheap.

use anyhow::{Context as _, Result, ensure};
use holdline_cluster_tests::cluster::{ClusterOptions, Metrics};
use serde_json::json;

use super::Recorder;
use crate::args::Args;
use crate::probe::Probe;
use crate::procfs::Usage;
use crate::report::{Sample, Target};
use crate::system::{System, SystemKind};
use crate::traffic::{Traffic, TrafficResult};

/// Holdline keeps an ended call for 32 s. After this time, it deletes calls nearly as fast as they
/// arrive.
const WARM_UP_SECONDS: u32 = 45;
const TASK_CPU: &str = "holdline_task_cpu_seconds_total";
const BUSIEST_NODE: &str = "cpu_busiest_node";
const MEDIAN_DELAY: &str = "invite_to_200_p50";
const CEILING: &str = "ceiling";

/// Measures the CPU time per call at each rate.
pub(super) async fn cpu(args: &Args, recorder: &mut Recorder<'_>) -> Result<()> {
    let systems = installed(args, recorder);
    for run in 0..args.value(args.runs, 1, 1) {
        for cps in args.list(&args.rates, &[500], &[200]) {
            let traffic = args.traffic(cps, WARM_UP_SECONDS, 15, run);
            let pair = compare(args, &systems, traffic, recorder).await;
            let name = format!("Busiest node's CPU per call at {cps} CPS, relative to Kamailio");
            recorder.goal(&name, Target::AtMost(0.6), pair.ratio(BUSIEST_NODE));
            let name = format!("Ceiling in CPS, from the busiest serial task at {cps} CPS");
            let ceiling = pair.holdline.and_then(|sample| sample.get(CEILING));
            recorder.goal(&name, Target::AtLeast(10_000.0), ceiling);
        }
    }
    Ok(())
}

/// Measures the delay at a low rate. At that rate, old calls make no queue, so the warm-up is short.
pub(super) async fn latency(args: &Args, recorder: &mut Recorder<'_>) -> Result<()> {
    let systems = installed(args, recorder);
    let cps = args.rate.unwrap_or(100);
    for run in 0..args.value(args.runs, 1, 1) {
        let pair = compare(args, &systems, args.traffic(cps, 6, 10, run), recorder).await;
        let name = format!("INVITE to 200 on a LAN at {cps} CPS, relative to Kamailio");
        recorder.goal(&name, Target::AtMost(2.5), pair.ratio(MEDIAN_DELAY));
    }
    Ok(())
}

/// The samples of three Holdline nodes and of one Kamailio, if each served the calls.
#[derive(Default)]
struct Pair {
    holdline: Option<Sample>,
    kamailio: Option<Sample>,
}

impl Pair {
    fn ratio(&self, name: &str) -> Option<f64> {
        Some(self.holdline.as_ref()?.get(name)? / self.kamailio.as_ref()?.get(name)?)
    }
}

/// Measures the systems one after the other.
async fn compare(
    args: &Args,
    systems: &[SystemKind],
    traffic: Traffic,
    recorder: &mut Recorder<'_>,
) -> Pair {
    let mut pair = Pair::default();
    for &kind in systems {
        let outcome = Box::pin(measure(args, kind, traffic, recorder)).await;
        let sample = recorder.ok(outcome.with_context(|| format!("{kind:?}"))).flatten();
        if kind == SystemKind::Holdline3 {
            pair.holdline = sample;
        } else if kind == SystemKind::Kamailio1 {
            pair.kamailio = sample;
        }
    }
    if pair.holdline.is_some() && pair.kamailio.is_some() {
        let mut ratios = Sample::default();
        for name in ["cpu", BUSIEST_NODE, MEDIAN_DELAY] {
            ratios.add(name, "x", pair.ratio(name));
        }
        recorder.record(&traffic.parameters(json!({ "ratio": "holdline3 / kamailio1" })), &ratios);
    }
    pair
}

/// Records one run on a new system. Returns its sample, unless more than 0.1 % of the calls failed.
async fn measure(
    args: &Args,
    kind: SystemKind,
    traffic: Traffic,
    recorder: &mut Recorder<'_>,
) -> Result<Option<Sample>> {
    let options = ClusterOptions { overload: false, ..args.cluster() };
    let mut system = System::start(kind, &options).await?;
    let probe = Probe::udp(system.site(), 0).await?;
    let result = traffic.run(&system, &probe).await?;
    system.check_alive()?;
    let calls = result.calls as f64;
    let mut sample = result.summary();
    add_nodes(&result, &mut sample);
    if kind.is_holdline() {
        add_serial_tasks(&result, &mut sample, recorder);
    }
    result.after.add_details(&result.before, calls, Usage::default(), &mut sample);
    sample.add("memory_per_node", "MiB", system.memory_mib().into_iter().reduce(f64::max));
    let parameters = traffic.parameters(json!({ "system": kind, "overload_control": "off" }));
    recorder.record(&parameters, &sample);

    let is_sustained = result.failed * 1_000 <= result.ended;
    if kind.is_holdline() {
        recorder.expect_none(&parameters, result.failed, "calls failed");
    } else if !is_sustained {
        recorder.note(&format!("{kind:?} did not sustain {} CPS", traffic.cps));
    }
    // Every node writes every CDR, but a follower may lag behind.
    let written = |node: &Metrics| node.sum("holdline_cdrs_written_total", &[]) as u64;
    let cdrs = system.metrics().await?.iter().map(written).max();
    if let Some(cdrs) = cdrs.filter(|_| result.failed == 0) {
        let mismatch = cdrs.abs_diff(result.ended);
        recorder.expect_none(&parameters, mismatch, "CDRs are missing or duplicated");
    }
    if let Some(stored) = system.stored_calls()?.filter(|_| is_sustained) {
        // Kamailio writes after it has responded, so the last rows may be pending.
        let ended = result.ended;
        ensure!(stored >= ended * 99 / 100, "PostgreSQL has {stored} of {ended} calls");
    }
    system.stop()?;
    Ok(is_sustained.then_some(sample))
}

/// Adds the CPU time of all servers, of the busiest one, and of each role in a Holdline cluster.
fn add_nodes(result: &TrafficResult, sample: &mut Sample) {
    let TrafficResult { before, after, calls, .. } = result;
    let per_call = |usage: Usage| usage.cpu_s() * 1e3 / *calls as f64;
    let usages = after.nodes.iter().zip(&before.nodes);
    let nodes: Vec<f64> = usages.map(|(new, old)| per_call(*new - *old)).collect();
    sample.add("cpu", "ms/call", per_call(after.servers_since(before)));
    sample.add(BUSIEST_NODE, "ms/call", nodes.iter().copied().reduce(f64::max));

    let highest = |name: &str| {
        let values = after.metrics.iter().map(|node| node.sum(name, &[])).enumerate();
        values.max_by(|(_, a), (_, b)| a.total_cmp(b)).map(|(index, _)| index)
    };
    let owner = highest("holdline_calls_admitted_total");
    let leader = highest("holdline_raft_is_leader");
    let third = (0..after.metrics.len()).find(|index| ![owner, leader].contains(&Some(*index)));
    for (name, index) in [("cpu_owner", owner), ("cpu_leader", leader), ("cpu_third", third)] {
        sample.add(name, "ms/call", index.and_then(|index| nodes.get(index).copied()));
    }
}

/// Adds the CPU time of each serial task on the node where it is highest, and the rate at which the
/// busier one would use a whole core.
fn add_serial_tasks(result: &TrafficResult, sample: &mut Sample, recorder: &mut Recorder<'_>) {
    let per_call = |name: &str, labels: &[&str]| {
        let nodes = result.after.metrics.iter().zip(&result.before.metrics);
        let seconds = nodes.map(|(new, old)| new.sum(name, labels) - old.sum(name, labels));
        seconds.fold(0.0, f64::max) * 1e3 / result.calls as f64
    };
    let wall = per_call("holdline_apply_duration_seconds_sum", &[]);
    sample.add("apply_wall_time", "ms/call", wall);
    let busiest = if result.after.metrics.iter().all(|node| node.names().contains(&TASK_CPU)) {
        let apply = per_call(TASK_CPU, &["task=\"apply\""]);
        let dispatcher = per_call(TASK_CPU, &["task=\"dispatcher\""]);
        sample.add("cpu_apply", "ms/call", apply);
        sample.add("cpu_dispatcher", "ms/call", dispatcher);
        apply.max(dispatcher)
    } else {
        recorder.note(&format!(
            "the binary lacks {TASK_CPU}, so the ceiling follows from the wall time of apply, \
             which includes waiting for a core"
        ));
        wall
    };
    sample.add("busiest_serial_task", "ms/call", busiest);
    sample.add(CEILING, "CPS", 1e3 / busiest);
}

/// Returns the selected systems, without those that are not installed.
fn installed(args: &Args, recorder: &mut Recorder<'_>) -> Vec<SystemKind> {
    let mut systems = args.systems.clone();
    systems.retain(|system| {
        let installed = system.check_installed();
        installed.map_err(|error| recorder.skip(&format!("{system:?}: {error}"))).is_ok()
    });
    systems
}

//! The `overload` scenario: the rate is doubled until the cluster is saturated, and then set to twice
//! the peak goodput. Goodput should stay near the peak, and established calls must be unaffected.
//!
//! SIPp is pinned to the last core and the nodes to the others. Otherwise a higher offered rate would
//! take CPU time away from the nodes.

use std::time::Duration;

use anyhow::{Context as _, Result};
use holdline_cluster_tests::cluster::ClusterOptions;
use holdline_cluster_tests::sipp::{Scenario, SippPlan, SippReport};
use holdline_cluster_tests::stage::{Stage, Victim};
use serde_json::json;

use super::Recorder;
use crate::args::Args;
use crate::report::Sample;
use crate::rig::Load;

/// More than SIPp can generate.
const MAX_CPS: u32 = 12_800;
/// The cluster is saturated if it completes less than this share of the offered calls.
const SATURATION: f64 = 0.95;
/// Attempts at twice the peak. An attempt is repeated if it reveals a higher peak.
const MAX_ATTEMPTS: usize = 4;
/// Calls that are established before the load starts, and ended halfway through it.
const ESTABLISHED_CALLS: usize = 20;
/// Time allowed for the last calls to end.
const GRACE: Duration = Duration::from_secs(40);

struct Step {
    /// Calls per second that were answered and ended correctly.
    goodput: f64,
    saturated: bool,
}

pub(super) async fn run(args: &Args, recorder: &mut Recorder<'_>) -> Result<()> {
    let mut cps = args.rate.unwrap_or(200);
    let mut peak = 0.0_f64;
    while cps <= MAX_CPS {
        let step = step(args, cps, recorder).await.with_context(|| format!("at {cps} CPS"))?;
        peak = peak.max(step.goodput);
        if step.saturated {
            break;
        }
        cps *= 2;
    }
    let mut share = None;
    for _ in 0..MAX_ATTEMPTS {
        let cps = (2.0 * peak).round().max(1.0) as u32;
        let step = step(args, cps, recorder).await.with_context(|| format!("at {cps} CPS"))?;
        share = step.saturated.then_some(step.goodput / peak);
        peak = peak.max(step.goodput);
        if share.is_none_or(|share| share <= 1.0) {
            break;
        }
    }
    let mut sample = Sample::default();
    sample.add("peak_goodput", "CPS", peak);
    sample.add("goodput_at_twice_the_peak", "% of peak", share.map(|share| share * 100.0));
    let (nodes, sipp) = cores().unzip();
    recorder.record(&json!({ "node_cores": nodes, "sipp_cores": sipp }), &sample);
    Ok(())
}

/// Returns the `taskset` lists for the nodes and for SIPp, or `None` on a single core.
fn cores() -> Option<(String, String)> {
    let last = std::thread::available_parallelism().map_or(1, usize::from) - 1;
    (last > 0).then(|| (format!("0-{}", last - 1), last.to_string()))
}

/// Offers one rate to a new cluster.
async fn step(args: &Args, cps: u32, recorder: &mut Recorder<'_>) -> Result<Step> {
    // Overload control needs several seconds to converge, also in a quick run.
    let load = Load { cps, ..args.load(15, 15) };
    let (node_cores, sipp_cores) = cores().unzip();
    let options = ClusterOptions { processors: node_cores, ..args.cluster() };
    let mut stage = Stage::open(&options, 1).await?;
    let node = stage.choose(Victim::Follower).await?;
    let mut callee =
        SippPlan::callee(Scenario::Ours("uas.xml"), stage.cluster.site().sipp_callee());
    callee.processors.clone_from(&sipp_cores);
    let callee = callee.start(stage.cluster.dir(), "callee")?;
    let established = stage.bring_up(ESTABLISHED_CALLS, node).await?;

    let scenario = Scenario::Ours("uac_limited.xml");
    let local = stage.cluster.site().sipp_caller();
    let to = stage.cluster.sip(node);
    let mut caller = SippPlan::caller(scenario, local, to, cps * load.seconds, cps);
    caller.hold_ms = load.hold_ms;
    caller.processors = sipp_cores;
    let caller = caller.start(stage.cluster.dir(), "caller")?;
    tokio::time::sleep(load.span() / 2).await;
    let hung_up = stage.hang_up(&established).await;
    let report = caller.wait_or_end(2 * load.span() + GRACE).await?;
    drop(callee);
    let verdict = stage.verify_answered(established).await?;
    let lost = if hung_up.is_ok() && verdict.clean() { 0 } else { verdict.lost.len().max(1) };
    stage.cluster.pass()?;

    let (step, mut sample) = evaluate(&report);
    sample.add("established_lost", "calls", lost as f64);
    let parameters = load.parameters(json!({}));
    recorder.record(&parameters, &sample);
    recorder.expect_none(&parameters, lost as u64, "established calls were lost");
    recorder.expect_none(&parameters, report.failed + report.unfinished, "accepted calls failed");
    Ok(step)
}

fn evaluate(report: &SippReport) -> (Step, Sample) {
    let times = |name: &str| report.response_times.get(name).map_or(&[][..], Vec::as_slice);
    let placed = report.successful + report.failed + report.unfinished;
    let seconds = placed.max(1) as f64 / report.placed_per_s.max(1.0);
    let goodput = (times("invite").len() as u64).saturating_sub(report.failed) as f64 / seconds;
    let mut sample = Sample::default();
    sample.add("offered", "CPS", report.placed_per_s);
    sample.add("goodput", "CPS", goodput);
    sample.add("rejected", "CPS", times("rejected").len() as f64 / seconds);
    sample.add("failed", "calls", (report.failed + report.unfinished) as f64);
    // These times come from SIPp, and have a resolution of about 4 ms.
    sample.add_latency("invite_to_200", times("invite"));
    (Step { goodput, saturated: goodput < SATURATION * report.placed_per_s }, sample)
}

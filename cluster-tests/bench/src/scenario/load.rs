//! The `load` and `ramp` scenarios, which offer the same calls to Holdline and to Kamailio.

use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::ValueEnum as _;
use serde_json::json;

use super::Recorder;
use crate::args::Args;
use crate::report::Sample;
use crate::rig::{Load, Rig};
use crate::system::SystemKind;

/// Slightly longer than Holdline keeps the tombstone of a finished call.
const CLEANUP_WINDOW: Duration = Duration::from_secs(36);
/// Attempts at each rate, so that one disturbance of the machine does not end a ramp.
const RAMP_ATTEMPTS: u32 = 2;

/// Measures every system repeatedly at one rate. A system that fails is not tried again.
pub(super) async fn fixed_rate(args: &Args, recorder: &mut Recorder<'_>) -> Result<()> {
    let mut systems = installed(args, SystemKind::value_variants(), recorder);
    for round in 0..args.value(args.runs, 5, 2) {
        for system in std::mem::take(&mut systems) {
            // Measuring the cleanup takes half a minute, so it is done only once.
            let outcome = measure(args, system, round == 0 && !args.quick, recorder).await;
            if recorder.ok(outcome.with_context(|| format!("{system:?}"))).is_some() {
                systems.push(system);
            }
        }
    }
    Ok(())
}

async fn measure(
    args: &Args,
    system: SystemKind,
    with_cleanup: bool,
    recorder: &mut Recorder<'_>,
) -> Result<()> {
    let load = args.load(8, 5);
    let mut rig = Rig::start(system, &args.cluster(), load).await?;
    let idle_cores = rig.idle_cores().await;
    let mut run = rig.run(load).await?;
    run.details.add("idle_cpu", "cores", idle_cores);
    if with_cleanup {
        let before = rig.system.usage();
        tokio::time::sleep(CLEANUP_WINDOW).await;
        let idle_s = idle_cores * CLEANUP_WINDOW.as_secs_f64();
        let cleanup_s = (rig.system.usage() - before).cpu_s() - idle_s;
        run.details.add("cleanup_cpu", "ms/call", cleanup_s * 1e3 / run.calls as f64);
    }
    let failed_at_callee = rig.finish().await?;
    run.details.add("failed_at_callee", "calls", failed_at_callee as f64);
    let parameters = load.parameters(json!({ "system": system }));
    recorder.record(&parameters, &run.details);
    if system.is_holdline() {
        recorder.expect_none(&parameters, run.failed, "calls failed at the caller");
        recorder.expect_none(&parameters, failed_at_callee, "calls failed at the callee");
        let mismatch = run.calls.abs_diff(run.cdrs.unwrap_or(0));
        recorder.expect_none(&parameters, mismatch, "CDRs are missing or duplicated");
    }
    Ok(())
}

/// Raises the rate until no system sustains it, or the rates are exhausted.
pub(super) async fn ramp(args: &Args, recorder: &mut Recorder<'_>) -> Result<()> {
    use SystemKind::{Holdline1, Holdline3, Kamailio1, Kamailio3, KamailioPostgres};
    let defaults = [Holdline3, Holdline1, Kamailio1, Kamailio3, KamailioPostgres];
    let systems = installed(args, &defaults, recorder);
    let mut ramps: Vec<_> = systems.into_iter().map(|system| (system, Ramp::default())).collect();
    let rates: Vec<u32> = (250..=20_000).step_by(250).collect();
    for cps in args.list(&args.rates, &rates, &rates[..3]) {
        let load = Load { cps, ..args.load(6, 4) };
        for (system, ramp) in ramps.iter_mut().filter(|(_, ramp)| ramp.failed_at.is_none()) {
            let outcome = sustains(args, *system, load, recorder).await;
            let outcome = outcome.with_context(|| format!("{system:?} at {cps} CPS"));
            ramp.update(cps, recorder.ok(outcome) == Some(true));
        }
    }
    for (system, ramp) in ramps {
        recorder.record(&json!({ "system": system }), &ramp.to_sample());
    }
    Ok(())
}

async fn sustains(
    args: &Args,
    system: SystemKind,
    load: Load,
    recorder: &mut Recorder<'_>,
) -> Result<bool> {
    for attempt in 1..=RAMP_ATTEMPTS {
        let mut rig = Rig::start(system, &args.cluster(), load).await?;
        let run = rig.run(load).await?;
        rig.system.stop()?;
        let parameters = load.parameters(json!({ "system": system, "attempt": attempt }));
        recorder.record(&parameters, &run.summary);
        if run.sustained {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The progress of one system through increasing rates.
#[derive(Debug, Default)]
pub(super) struct Ramp {
    highest: u32,
    failed_at: Option<u32>,
}

impl Ramp {
    pub(super) fn update(&mut self, cps: u32, sustained: bool) {
        if sustained {
            self.highest = cps;
        } else {
            self.failed_at = Some(cps);
        }
    }

    pub(super) fn to_sample(&self) -> Sample {
        let mut sample = Sample::default();
        sample.add("highest_sustained", "CPS", f64::from(self.highest));
        sample.add("not_sustained", "CPS", self.failed_at.map(f64::from));
        sample
    }
}

/// Returns the selected systems, or else `defaults`, without those that are not installed.
fn installed(args: &Args, defaults: &[SystemKind], recorder: &mut Recorder<'_>) -> Vec<SystemKind> {
    let mut systems = if args.systems.is_empty() { defaults } else { &args.systems }.to_vec();
    systems.retain(|system| {
        let installed = system.check_installed();
        installed.map_err(|error| recorder.skip(&format!("{system:?}: {error}"))).is_ok()
    });
    systems
}

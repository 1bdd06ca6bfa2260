//! A system under test between SIPp callers and a SIPp callee, and the measurement of one run.
//!
//! A run is short, and its calls are answered at once, so it serves to compare variants. For absolute
//! costs, see [`crate::traffic`].

use std::time::Duration;

use anyhow::{Result, ensure};
use holdline_cluster_tests::cluster::ClusterOptions;
use holdline_cluster_tests::sipp::{Scenario, Sipp, SippPlan, SippReport};
use serde_json::Value;
use tokio::time::{Instant, sleep};

use crate::counters::Counters;
use crate::probe::{Probe, ProbeResult};
use crate::procfs::Usage;
use crate::report::Sample;
use crate::stats::total;
use crate::system::{System, SystemKind};

const ACTIVE_CALLS: &str = "holdline_calls_active";

/// Length of the unmeasured load that fills caches and opens connections.
pub(crate) const WARM_UP_SECONDS: u32 = 2;
const IDLE_WINDOW: Duration = Duration::from_secs(2);
/// Time after which SIPp is stopped and its unfinished calls count as failed.
pub(crate) const SIPP_GRACE: Duration = Duration::from_secs(12);

/// The calls to offer in one run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Load {
    /// SIPp's call rate, summed over all ingress addresses.
    pub(crate) cps: u32,
    pub(crate) seconds: u32,
    /// The duration of each call.
    pub(crate) hold_ms: u32,
    /// The latency probe's additional call rate.
    pub(crate) probe_cps: u32,
}

impl Load {
    pub(crate) fn span(&self) -> Duration {
        Duration::from_secs(self.seconds.into())
    }

    /// Adds this load to the JSON object with a scenario's own parameters.
    pub(crate) fn parameters(&self, mut others: Value) -> Value {
        others["cps"] = self.cps.into();
        others["seconds"] = self.seconds.into();
        others["hold_ms"] = self.hold_ms.into();
        others
    }
}

/// The outcome of one run.
#[derive(Debug)]
pub(crate) struct Run {
    /// Calls placed by SIPp and the probe.
    pub(crate) calls: u64,
    /// Calls that failed from the caller's point of view.
    pub(crate) failed: u64,
    /// The main measurements: calls, CPU time and latency.
    pub(crate) summary: Sample,
    /// The summary, followed by resource usage and Raft statistics.
    pub(crate) details: Sample,
}

/// A warmed-up system with a SIPp callee behind it.
#[derive(Debug)]
pub(crate) struct Rig {
    pub(crate) system: System,
    callee: Sipp,
    /// The number of times that callers were started, which keeps file names and Call-IDs unique.
    runs: u32,
}

impl Rig {
    /// Starts a system and warms it up at the rate of `load`.
    pub(crate) async fn start(
        kind: SystemKind,
        options: &ClusterOptions,
        load: Load,
    ) -> Result<Self> {
        Self::around(System::start(kind, options).await?, load).await
    }

    /// Starts the callee for a running system and warms the system up at the rate of `load`.
    pub(crate) async fn around(system: System, load: Load) -> Result<Self> {
        let callee = SippPlan::callee(Scenario::Ours("uas.xml"), system.site().sipp_callee());
        let callee = callee.start(system.directory(), "callee")?;
        let mut rig = Self { system, callee, runs: 0 };
        for caller in rig.start_callers(Load { seconds: WARM_UP_SECONDS, hold_ms: 100, ..load })? {
            caller.wait_or_end(SIPP_GRACE).await?;
        }
        Ok(rig)
    }

    /// Measures how many cores the servers use while no call is set up or ended.
    pub(crate) async fn idle_cores(&self) -> f64 {
        let start = Instant::now();
        let before = self.system.usage();
        sleep(IDLE_WINDOW).await;
        (self.system.usage() - before).cpu_s() / start.elapsed().as_secs_f64()
    }

    /// Offers a load and measures it until its last call has ended.
    pub(crate) async fn run(&mut self, load: Load) -> Result<Run> {
        let before = Counters::read(&self.system).await?;
        let callee_before = Usage::of(&[self.callee.pid()]);
        let callers = self.start_callers(load)?;
        let sipp_pids: Vec<u32> =
            callers.iter().map(Sipp::pid).chain([self.callee.pid()]).collect();
        let probe = Probe::udp(self.system.site(), self.runs.into()).await?;
        let at_end_of_load = async {
            sleep(load.span()).await;
            // SIPp's usage can only be read while it is running.
            let memory_mib = self.system.memory_mib().into_iter().reduce(f64::max);
            (memory_mib, Usage::of(&sipp_pids) - callee_before)
        };
        let probing = probe.run(&self.system.ingress, load.probe_cps, load.span());
        let (probe, (memory_mib, sipp)) = tokio::join!(probing, at_end_of_load);
        let mut reports = Vec::new();
        for caller in callers {
            let grace = Duration::from_millis(load.hold_ms.into()) + SIPP_GRACE;
            reports.push(caller.wait_or_end(grace).await?);
        }
        let after = Counters::read(&self.system).await?;
        self.system.check_alive()?;
        let mut run = Run::new(&reports, &probe?, after.servers_since(&before));
        after.add_details(&before, run.calls as f64, sipp, &mut run.details);
        run.details.add("memory_per_node", "MiB", memory_mib);
        Ok(run)
    }

    /// Starts one SIPp caller for each ingress address.
    pub(crate) fn start_callers(&mut self, load: Load) -> Result<Vec<Sipp>> {
        self.runs += 1;
        let cps = load.cps / u32::try_from(self.system.ingress.len())?;
        let mut callers = Vec::new();
        for (to, number) in self.system.ingress.iter().zip(0..) {
            let mut local = self.system.site().sipp_caller();
            local.set_port(local.port() + number);
            let scenario = Scenario::Ours("uac.xml");
            let mut sipp = SippPlan::caller(scenario, local, *to, cps * load.seconds, cps);
            sipp.hold_ms = load.hold_ms;
            sipp.numbers.clone_from(&self.system.numbers);
            let name = format!("caller-{}-{number}", self.runs);
            callers.push(sipp.start(self.system.directory(), &name)?);
        }
        Ok(callers)
    }

    /// Sets up calls that last an hour, and waits until all are active. Returns their caller.
    pub(crate) async fn hold_calls(&self, calls: u32, cps: u32) -> Result<Sipp> {
        let mut local = self.system.site().sipp_caller();
        local.set_port(local.port() + 100);
        let to = self.system.ingress[0];
        let mut plan = SippPlan::caller(Scenario::Ours("uac.xml"), local, to, calls, cps);
        plan.hold_ms = 3_600_000;
        let caller = plan.start(self.system.directory(), "held")?;
        let deadline = Instant::now() + Duration::from_secs(u64::from(calls / cps) + 60);
        loop {
            let active = total(&self.system.metrics().await?, ACTIVE_CALLS);
            if active >= f64::from(calls) {
                return Ok(caller);
            }
            ensure!(Instant::now() < deadline, "timed out with {active} of {calls} calls active");
            sleep(Duration::from_millis(200)).await;
        }
    }
}

impl Run {
    fn new(callers: &[SippReport], probe: &ProbeResult, servers: Usage) -> Self {
        let sum = |count: fn(&SippReport) -> u64| callers.iter().map(count).sum::<u64>();
        let failed = sum(|sipp| sipp.failed + sipp.unfinished) + probe.failed;
        let calls = sum(|sipp| sipp.failed + sipp.unfinished + sipp.successful) + probe.calls;
        let achieved: f64 = callers.iter().map(|sipp| sipp.placed_per_s).sum();
        if failed > 0 {
            let errors = callers.iter().flat_map(|sipp| sipp.errors.lines());
            errors.take(8).for_each(|line| eprintln!("SIPp: {line}"));
        }
        let mut summary = Sample::default();
        summary.add("achieved", "CPS", achieved);
        summary.add("placed", "calls", calls as f64);
        summary.add("failed", "calls", failed as f64);
        summary.add("cpu", "ms/call", servers.cpu_s() * 1e3 / calls as f64);
        let mut details = summary.clone();
        summary.add_latency("invite_to_200", &probe.answer);
        details.add("cpu_user", "ms/call", servers.user_s * 1e3 / calls as f64);
        details.add("cpu_system", "ms/call", servers.system_s * 1e3 / calls as f64);
        probe.add_latencies_to(&mut details);
        details.add("retransmissions", "messages", sum(|sipp| sipp.retransmissions) as f64);
        Self { calls, failed, summary, details }
    }
}

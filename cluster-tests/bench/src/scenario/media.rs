//! The scenarios that measure what the media relay costs: `media`, `sizing` and `workers`.
//!
//! The CPU time is that of the relay's processes. It is divided by the packets that arrived.

use std::thread::available_parallelism;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use holdline_cluster_tests::cluster::{ClusterOptions, Site};
use holdline_cluster_tests::ua::Agent;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::Recorder;
use crate::args::Args;
use crate::phones::{self, Phones};
use crate::procfs::{self, Usage};
use crate::report::{Sample, Target};
use crate::rig::WARM_UP_SECONDS;
use crate::rtpengine::{self, Rtpengine};
use crate::stats::{median, total};
use crate::system::{System, SystemKind};

/// The packets that the relay forwards for one call in a second.
const PACKETS_PER_CALL: f64 = 100.0;

/// How many times as much two workers should relay as one.
const MIN_SPEEDUP: f64 = 1.7;
/// With fewer CPUs, two workers compete with the node and the load generator, or may be two threads of
/// one core.
const ENOUGH_CPUS: usize = 4;

/// The audio in one backlog. It fits in a socket's buffer, and all backlogs of a run together stay
/// within the relay's limit on bursts.
const BACKLOG_SECONDS: u32 = 2;
const BACKLOGS: u32 = 4;
const BACKLOG_LIMIT: Duration = Duration::from_secs(10);
/// A worker reports its counters once a second.
const STATUS_DELAY: Duration = Duration::from_millis(1_200);

/// The `media` scenario: the relay should need less CPU time per packet than rtpengine.
pub(super) async fn compare(args: &Args, recorder: &mut Recorder<'_>) -> Result<()> {
    let calls = args.calls.unwrap_or(200);
    let seconds = args.value(args.seconds, 10, 3);
    let parameters = json!({ "calls": calls, "seconds": seconds });
    let has_rtpengine = rtpengine::is_installed();
    if !has_rtpengine {
        recorder.skip("rtpengine is not installed: install the package rtpengine-daemon");
    }
    for _ in 0..args.value(args.runs, 3, 1) {
        let mut sample = Sample::default();
        let mut theirs = None;
        if has_rtpengine {
            theirs = recorder.ok(through_rtpengine(calls, seconds).await);
        }
        let relay = Relay { calls, workers: None, srtp_legs: 0 };
        let ours = recorder.ok(relay.measure(args, seconds).await);
        for (name, outcome) in [("holdline", ours), ("rtpengine", theirs)] {
            let Some(outcome) = outcome else { continue };
            sample.add(&format!("{name}_cpu"), "µs/packet", outcome.us_per_packet());
            sample.add(&format!("{name}_sent"), "packets", f64::from(outcome.sent));
            sample.add(&format!("{name}_received"), "packets", f64::from(outcome.received));
        }
        let ratio = ours.zip(theirs).map(|(a, b)| a.us_per_packet() / b.us_per_packet());
        sample.add("ratio", "holdline/rtpengine", ratio);
        recorder.goal("CPU time per packet, relative to rtpengine", Target::AtMost(1.0), ratio);
        recorder.record(&parameters, &sample);
    }
    Ok(())
}

/// The `sizing` scenario: the calls that would fill a core, extrapolated from the CPU time of one
/// worker. A busier worker reads more packets per wake-up, so the real number is higher.
pub(super) async fn sizing(args: &Args, recorder: &mut Recorder<'_>) -> Result<()> {
    let calls = args.calls.unwrap_or(300);
    let seconds = args.value(args.seconds, 6, 3);
    for _ in 0..args.value(args.runs, 2, 1) {
        for srtp_legs in 0..=2 {
            let relay = Relay { calls, workers: Some(1), srtp_legs };
            let Some(outcome) = recorder.ok(relay.measure(args, seconds).await) else { continue };
            let mut sample = Sample::default();
            sample.add("cpu", "µs/packet", outcome.us_per_packet());
            sample.add("capacity", "calls/core", 1e6 / outcome.us_per_packet() / PACKETS_PER_CALL);
            let parameters = json!({ "srtp_legs": srtp_legs, "calls": calls, "seconds": seconds });
            recorder.record(&parameters, &sample);
        }
    }
    Ok(())
}

/// The `workers` scenario: two workers against one, in two ways.
///
/// The *measured* speedup compares how fast they forward a backlog, while the load generator is idle.
/// The *projected* one compares the CPU time of the busiest worker at the same steady load. It is 2 if
/// the calls are split evenly and the workers share nothing, and counts only on a small machine.
pub(super) async fn workers(args: &Args, recorder: &mut Recorder<'_>) -> Result<()> {
    let calls = args.calls.unwrap_or(300);
    let seconds = args.value(args.seconds, 6, 3);
    let mut measured = Vec::new();
    let mut projected = Vec::new();
    for _ in 0..args.value(args.runs, 3, 1) {
        let mut throughputs = Vec::new();
        let mut busiest = Vec::new();
        for workers in [1, 2] {
            let mut node =
                Relay { calls, workers: Some(workers), srtp_legs: 0 }.start(args).await?;
            let steady = measure(&mut node.phones, &node.workers, seconds).await?;
            let throughput = node.throughput().await?;
            node.system.stop()?;
            let mut sample = Sample::default();
            sample.add("throughput", "packets/s", throughput);
            sample.add("cpu", "µs/packet", steady.us_per_packet());
            sample.add("busiest_worker", "%", 100.0 * steady.busiest_s / steady.cpu_s);
            recorder.record(&json!({ "workers": workers, "calls": calls }), &sample);
            throughputs.push(throughput);
            busiest.push(steady.busiest_s);
        }
        measured.push(throughputs[1] / throughputs[0]);
        projected.push(busiest[0] / busiest[1]);
    }
    let measured = median(&measured);
    let projected = median(&projected);
    let is_projected = measured < MIN_SPEEDUP && available_parallelism()?.get() < ENOUGH_CPUS;
    let basis = if is_projected { "projected" } else { "measured" };
    let mut sample = Sample::default();
    sample.add("measured_speedup", "times", measured);
    sample.add("projected_speedup", "times", projected);
    recorder.record(&json!({ "checked": basis, "calls": calls }), &sample);
    let speedup = if is_projected { projected } else { measured };
    let goal = format!("{basis} speedup of two relay workers");
    recorder.goal(&goal, Target::AtLeast(MIN_SPEEDUP), Some(speedup));
    Ok(())
}

async fn through_rtpengine(calls: u32, seconds: u32) -> Result<Outcome> {
    let site = Site::claim(1)?;
    let mut phones = Phones::bind(&site)?;
    let relay = Rtpengine::start(&site).await?;
    for call in 0..calls {
        phones.calls.push(relay.connect(call, phones::addresses(&site)).await?);
    }
    measure(&mut phones, &[relay.pid()], seconds).await.context("rtpengine")
}

/// The settings and the load of Holdline's relay.
#[derive(Clone, Copy)]
struct Relay {
    calls: u32,
    /// `media.workers`, unless it has its default.
    workers: Option<usize>,
    /// The number of legs of each call that use SRTP.
    srtp_legs: usize,
}

/// A single node with its calls.
struct Node {
    system: System,
    phones: Phones,
    /// The process IDs of the relay.
    workers: Vec<u32>,
    _agents: [Agent; 2],
}

impl Relay {
    async fn start(self, args: &Args) -> Result<Node> {
        let media = self.workers.map(|workers| format!("[media]\nworkers = {workers}\n"));
        let options = ClusterOptions {
            relays_media: true,
            overload: false,
            more_per_node: media.unwrap_or_default(),
            ..args.cluster()
        };
        let mut system = System::start(SystemKind::Holdline1, &options).await?;
        if self.srtp_legs > 0 {
            let srtp = if self.srtp_legs == 2 { "srtp=required" } else { "srtp=off" };
            let set = system.cluster()?.operator(&["trunk", "set", "callee", srtp]).output()?;
            ensure!(set.status.success(), "{srtp}: {}", String::from_utf8_lossy(&set.stderr));
        }
        let mut phones = Phones::bind(system.site())?;
        phones.encrypt(self.srtp_legs);
        let agents = phones::start_agents(system.site())?;
        phones.connect(&agents, &phones::numbers(self.calls), &system.ingress).await?;
        let workers = system.cluster()?.node(1)?.relay_pids();
        let count = workers.len();
        ensure!(count == self.workers.unwrap_or(count.max(1)), "the relay has {count} workers");
        Ok(Node { system, phones, workers, _agents: agents })
    }

    async fn measure(self, args: &Args, seconds: u32) -> Result<Outcome> {
        let mut node = self.start(args).await?;
        let outcome =
            measure(&mut node.phones, &node.workers, seconds).await.context("Holdline")?;
        node.system.stop()?;
        Ok(outcome)
    }
}

impl Node {
    /// Returns the packets per second that the workers forward when they never wait for one. They are
    /// paused while their sockets are filled, and timed until they are idle again.
    async fn throughput(&mut self) -> Result<f64> {
        let before = self.forwarded().await?;
        let mut busy = Duration::ZERO;
        for _ in 0..BACKLOGS {
            self.signal(Signal::STOP)?;
            let filled = self.phones.burst(BACKLOG_SECONDS);
            let start = Instant::now();
            self.signal(Signal::CONT)?;
            filled?;
            while self.workers.iter().copied().any(procfs::is_runnable) {
                ensure!(start.elapsed() < BACKLOG_LIMIT, "the workers do not become idle");
                sleep(Duration::from_millis(2)).await;
            }
            busy += start.elapsed();
        }
        let packets = self.forwarded().await? - before;
        let sent = self.phones.calls.len() as f64 * PACKETS_PER_CALL;
        let sent = sent * f64::from(BACKLOGS * BACKLOG_SECONDS);
        ensure!(packets >= 0.99 * sent, "only {packets} of {sent} queued packets were forwarded");
        Ok(packets / busy.as_secs_f64())
    }

    async fn forwarded(&self) -> Result<f64> {
        sleep(STATUS_DELAY).await;
        Ok(total(&self.system.metrics().await?, "holdline_media_packets_total"))
    }

    fn signal(&self, signal: Signal) -> Result<()> {
        for pid in &self.workers {
            kill_process(Pid::from_raw(i32::try_from(*pid)?).context("no process ID")?, signal)?;
        }
        Ok(())
    }
}

#[derive(Clone, Copy)]
struct Outcome {
    sent: u32,
    received: u32,
    /// The CPU time of all processes, and that of the busiest one.
    cpu_s: f64,
    busiest_s: f64,
}

impl Outcome {
    fn us_per_packet(self) -> f64 {
        self.cpu_s * 1e6 / f64::from(self.received)
    }
}

/// Measures the processes `pids` at a steady load. Fails if over 1 % of the packets are lost.
async fn measure(phones: &mut Phones, pids: &[u32], seconds: u32) -> Result<Outcome> {
    let usage = |pid: &u32| Usage::of(&[*pid]).cpu_s();
    phones.talk(WARM_UP_SECONDS).await?;
    let before: Vec<f64> = pids.iter().map(usage).collect();
    let (sent, received) = phones.talk(seconds).await?;
    let used: Vec<f64> = pids.iter().zip(before).map(|(pid, before)| usage(pid) - before).collect();
    ensure!(received >= sent - sent / 100, "only {received} of {sent} packets arrived");
    let busiest_s = used.iter().copied().fold(0.0, f64::max);
    Ok(Outcome { sent, received, cpu_s: used.iter().sum(), busiest_s })
}

//! The `soak` scenario: a long, steady load on three nodes, with rating, an event stream, a webhook
//! and the media relay. SIPp's calls are relayed but silent, and a few additional calls carry RTP.
//!
//! The first third of the run is the warm-up. A resource is flat if its mean over the last third is
//! close to its mean over the second. Means smooth out the cycles of flushes and compactions.
//!
//! [`options`] lowers the limits that would take hours or months to reach. The event ring has a
//! fixed size, and is full after about 25,000 calls, so a run with a shorter warm-up fails. The
//! statistics still grow by one rollup per minute, which the tolerance must absorb.

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use holdline_cluster_tests::cluster::{Cluster, ClusterOptions};
use holdline_cluster_tests::ua::{Agent, Order, Trigger};
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::{Recorder, billing, events};
use crate::args::Args;
use crate::phones::{Phones, start_agents};
use crate::procfs;
use crate::report::Sample;
use crate::rig::{Load, Rig, SIPP_GRACE};
use crate::stats::total;
use crate::system::{System, SystemKind};

/// The duration of the calls with RTP, and thus the time between samples.
const ROUND_SECONDS: u32 = 10;
/// Time allowed for the last events to arrive.
const EVENT_GRACE: Duration = Duration::from_secs(3);
/// The share by which a flat resource may grow.
const TOLERANCE: f64 = 0.05;
/// The name and unit of each resource, and a growth that is tolerated however small the resource is.
const RESOURCES: [(&str, &str, f64); 5] = [
    ("node_memory", "MiB", 2.0),
    ("relay_memory", "MiB", 2.0),
    ("node_descriptors", "descriptors", 8.0),
    ("relay_descriptors", "descriptors", 8.0),
    ("disk", "MiB", 4.0),
];

/// The samples of [`RESOURCES`] by node ID, oldest first.
type History = BTreeMap<u64, Vec<[f64; 5]>>;

pub(super) async fn run(args: &Args, recorder: &mut Recorder<'_>) -> Result<()> {
    let load = Load { cps: args.rate.unwrap_or(200), ..args.load(3600, 900) };
    let (to_webhook, posted) = mpsc::channel(events::MAX_EVENTS);
    let (to_stream, streamed) = mpsc::channel(events::MAX_EVENTS);
    let mut tasks = JoinSet::new();
    let webhook = events::start_webhook(&mut tasks, to_webhook).await?;
    let mut system = System::start(SystemKind::Holdline3Spread, &options(args, &webhook)).await?;
    billing::configure(system.cluster()?)?;
    let admin = system.cluster()?.any_admin()?;
    tasks.spawn(events::follow(events::connect(&admin).await?, to_stream));
    let mut rig = Rig::around(system, load).await?;
    let mut phones = Phones::bind(rig.system.site())?;
    let agents = start_agents(rig.system.site())?;
    let mut listeners = [("webhook", posted, 0), ("stream", streamed, 0)];
    let mut count_events = || {
        listeners.each_mut().map(|(name, arrived, completed)| {
            while let Ok((kind, _)) = arrived.try_recv() {
                *completed += u64::from(kind == "call.completed");
            }
            (*name, *completed)
        })
    };

    let callers = rig.start_callers(load)?;
    let start = Instant::now();
    let mut history = History::new();
    let mut sent = 0.0;
    let mut received = 0.0;
    // No sample is taken after the load has ended, because it would hide growth.
    while start.elapsed().as_secs() + u64::from(ROUND_SECONDS) + 1 < load.seconds.into() {
        let round = talk(&mut phones, &agents, &rig.system, args.calls.unwrap_or(20)).await;
        let packets = recorder.ok(round).unwrap_or_default();
        sent += f64::from(packets.0);
        received += f64::from(packets.1);
        rig.system.check_alive()?;
        recorder.ok(take_samples(rig.system.cluster()?, start, &mut history));
        count_events();
        if let Some(ended) = tasks.try_join_next() {
            recorder.ok(ended?);
        }
    }
    let parameters = load.parameters(json!({}));
    check_flat(&history, &parameters, recorder)?;

    let mut failed = 0;
    for caller in callers {
        let left = load.span().saturating_sub(start.elapsed()) + SIPP_GRACE;
        let report = caller.wait_or_end(left + Duration::from_millis(load.hold_ms.into())).await?;
        failed += report.failed + report.unfinished;
    }
    sleep(EVENT_GRACE).await;
    let metrics = rig.system.metrics().await?;
    let cdrs = metrics[0].sum("holdline_cdrs_written_total", &[]);
    let mut sample = Sample::default();
    sample.add("failed", "calls", failed as f64);
    sample.add("written", "CDRs", cdrs);
    let purged =
        metrics.iter().map(|node| node.sum("holdline_cdrs_processed_total", &["task=\"purge\""]));
    sample.add("purged", "CDRs", purged.sum::<f64>());
    sample.add("rtp_sent", "packets", sent);
    sample.add("rtp_received", "packets", received);
    for (name, completed) in count_events() {
        sample.add(&format!("{name}_completed"), "events", completed as f64);
        let missing = (cdrs as u64).saturating_sub(completed);
        recorder.expect_none(&parameters, missing, &format!("calls are missing from the {name}"));
    }
    recorder.record(&parameters, &sample);
    recorder.expect_none(&parameters, failed, "calls failed");
    ensure!(received >= 0.99 * sent, "only {received} of {sent} packets arrived");
    let query = holdline_api::SummaryParams::default();
    let totals = admin.fetch(holdline_api::summarize_cdrs(&query)).await?.totals;
    ensure!(totals.iter().any(|row| row.price > holdline_api::Money::ZERO), "no call was charged");
    // A restart would reset the relay's usage.
    ensure!(total(&metrics, "holdline_media_relay_restarts_total") == 0.0, "a relay restarted");
    rig.system.stop()
}

/// Returns options with which CDRs, traces, the Raft log, memtables and the block cache reach
/// their limits within minutes.
fn options(args: &Args, webhook: &str) -> ClusterOptions {
    let owned = |(key, value): (&str, u64)| (key.to_owned(), value);
    let storage = [
        ("reject_percent", 100),
        ("reserve_bytes", 0),
        ("trace_bytes", 4 << 20),
        ("rocksdb.block_cache_bytes", 8 << 20),
        ("rocksdb.write_buffer_bytes", 32 << 20),
    ];
    let mut raft =
        BTreeMap::from([("snapshot_threshold", 20_000), ("trailing_logs", 5_000)].map(owned));
    raft.extend(args.raft.iter().cloned());
    ClusterOptions {
        raft: raft.into_iter().collect(),
        storage: storage.map(owned).into(),
        more: format!("[retention]\ncdrs = '1min'\n{webhook}"),
        relays_media: true,
        overload: false,
        ..args.cluster()
    }
}

/// Places calls, sends RTP for one round, and hangs up. Returns the packets sent and received.
async fn talk(
    phones: &mut Phones,
    agents: &[Agent; 2],
    system: &System,
    calls: u32,
) -> Result<(u32, u32)> {
    let placed = agents[0].ledger().entries().len();
    let numbers: Vec<_> =
        (placed..).take(calls as usize).map(|index| format!("1{index:06}")).collect();
    let packets = match phones.connect(agents, &numbers, &system.ingress).await {
        Ok(()) => phones.talk(ROUND_SECONDS).await,
        Err(error) => Err(error),
    };
    let orders = numbers.into_iter().map(|number| Order::Trigger(number, Trigger::HangUp));
    agents[0].order(orders.collect()).await?;
    packets
}

/// Samples every node, and prints the values.
fn take_samples(cluster: &Cluster, start: Instant, history: &mut History) -> Result<()> {
    let memory = |pid: u32| {
        let kib = procfs::field(&format!("/proc/{pid}/status"), "VmRSS:");
        kib.map(|kib| kib / 1024.0).context("a process has exited")
    };
    let files =
        |pid: u32| fs::read_dir(format!("/proc/{pid}/fd")).map(|entries| entries.count() as f64);
    for node in cluster.nodes() {
        let pid = node.pid().context("a node is not running")?;
        let workers = node.relay_pids();
        ensure!(!workers.is_empty(), "a relay is not running");
        let relay_memory = workers.iter().copied().map(memory).sum::<Result<f64>>()?;
        let relay_files = workers.iter().copied().map(files).sum::<std::io::Result<f64>>()?;
        let du = procfs::first_line("du", &["-sk", &node.data_dir.to_string_lossy()]);
        let kib: f64 = du.split_whitespace().next().context("cannot run du")?.parse()?;
        let values = [memory(pid)?, relay_memory, files(pid)?, relay_files, kib / 1024.0];
        let mut sample = Sample::default();
        for ((name, unit, _), value) in RESOURCES.into_iter().zip(values) {
            sample.add(name, unit, value);
        }
        eprintln!("soak: {} s, node {}: {}", start.elapsed().as_secs(), node.id, sample.to_line());
        history.entry(node.id).or_default().push(values);
    }
    Ok(())
}

/// Records the final level and the growth of each resource, and an error for each that is not flat.
fn check_flat(history: &History, parameters: &Value, recorder: &mut Recorder<'_>) -> Result<()> {
    let third = history.values().map(Vec::len).min().unwrap_or(0) / 3;
    ensure!(third > 0, "the run was too short for three samples: raise --seconds");
    for (id, samples) in history {
        let mut sample = Sample::default();
        let mut parameters = parameters.clone();
        parameters["node"] = (*id).into();
        for (column, (name, unit, noise)) in RESOURCES.into_iter().enumerate() {
            let [early, late] = [third, 0].map(|skipped| {
                let window = samples.iter().rev().skip(skipped).take(third);
                window.map(|values| values[column]).sum::<f64>() / third as f64
            });
            sample.add(name, unit, late);
            sample.add(&format!("{name}_growth"), unit, late - early);
            if late - early > noise.max(TOLERANCE * early) {
                recorder.error(&format!("node {id}: {name} grew from {early:.1} to {late:.1}"));
            }
        }
        recorder.record(&parameters, &sample);
    }
    Ok(())
}

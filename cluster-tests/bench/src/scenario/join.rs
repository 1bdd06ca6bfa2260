//! The `join` scenario: an empty node joins a loaded cluster with many CDRs and active calls.
//!
//! The cluster is restored from a backup, so that its log is truncated and the new node needs a
//! snapshot. The CDRs are written directly into the data directories before the nodes start.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, Result, ensure};
use holdline_api::MemberKind;
use holdline_cluster_tests::cluster::{Cluster, ClusterOptions, Joiner, Metrics, RPC_PORT};
use holdline_model::hash::mix;
use holdline_model::{
    CallId, Cdr, CdrId, Disposition, EndReason, Epoch, GroupId, HangupBy, Millis, NodeId,
    OwnerSpan, Relocation, SlotId, State as _, TransferReason,
};
use holdline_raft::applied_index;
use holdline_storage::{RocksEngine, RocksOptions, SnapshotStore, StateStore};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::{Recorder, active, traces};
use crate::args::Args;
use crate::counters::COMMIT_DURATION;
use crate::report::Sample;
use crate::rig::{Load, Rig};
use crate::stats::Histogram;
use crate::system::{Ingress, System};

const NEW_NODE: u64 = 4;
const SETUP_CPS: u32 = 500;
/// The time for which commit latency is measured before the join.
const BASELINE: Duration = Duration::from_secs(20);
/// Time allowed for indexing the CDRs, and again for the join.
const TIMEOUT: Duration = Duration::from_secs(180);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// CDRs that are attributed to one log entry. A CDR's ID is an entry's index and a position in it.
const CDRS_PER_ENTRY: u64 = 60_000;
const CDRS_PER_BATCH: usize = 1_000;
/// The CDRs are spread evenly over this period before the present.
const HISTORY_MS: u64 = 60 * 24 * 3_600_000;

pub(super) async fn run(args: &Args, recorder: &mut Recorder<'_>) -> Result<()> {
    let cdrs = u64::from(args.value(args.cdrs, 1_000_000, 20_000));
    let seconds = u32::try_from((BASELINE * 2 + TIMEOUT).as_secs())?;
    let load = Load { cps: args.rate.unwrap_or(200), seconds, ..args.load(6, 4) };
    for _ in 0..args.value(args.runs, 1, 1) {
        for calls in args.list(&args.active_calls, &[100_000], &[1000]) {
            let cluster = prepare(&active::options(args, calls), cdrs).await?;
            let system = System::holdline(cluster, Ingress::Follower).await?;
            let mut rig = Rig::around(system, load).await?;
            wait_indexed(&rig.system, cdrs).await?;
            let _caller = rig.hold_calls(calls, SETUP_CPS).await?;
            let callers = rig.start_callers(load)?;
            sleep(BASELINE / 2).await;
            let mut sample = join(&mut rig.system).await?;
            let mut failed = 0;
            for caller in callers {
                // Calls that are still in progress are not failures.
                failed += caller.end().await?.failed;
            }
            rig.system.stop()?;
            sample.add("failed", "calls", failed as f64);
            let parameters = json!({ "cdrs": cdrs, "active_calls": calls, "cps": load.cps });
            recorder.record(&parameters, &sample);
            recorder.expect_none(&parameters, failed, "calls failed");
        }
    }
    Ok(())
}

/// Adds the node, and measures until it is a voter to which calls can fail over.
async fn join(system: &mut System) -> Result<Sample> {
    let baseline_start = system.metrics().await?;
    sleep(BASELINE).await;
    let join_start = system.metrics().await?;
    let cluster = system.cluster()?;
    let start = Instant::now();
    let seed = cluster.site().node(1, RPC_PORT);
    cluster.join(NEW_NODE, &Joiner::by(seed))?;
    loop {
        let members = cluster.admin(1).members().await?;
        let caught_up =
            members.members.iter().any(|member| member.id == NEW_NODE && member.failover_ready);
        if caught_up && members.state(NEW_NODE) == Some(MemberKind::Voter) {
            break;
        }
        ensure!(start.elapsed() < TIMEOUT, "node {NEW_NODE} did not catch up within {TIMEOUT:?}");
        sleep(POLL_INTERVAL).await;
    }
    let mut sample = Sample::default();
    sample.add("join", "s", start.elapsed().as_secs_f64());
    let snapshots = cluster.node(NEW_NODE)?.data_dir.join("snapshots");
    sample.add("snapshot", "B", traces::size(&snapshots) as f64);
    // The new node has the highest ID, so this leaves it out.
    let mut join_end = system.metrics().await?;
    join_end.truncate(join_start.len());
    for (phase, from, to) in
        [("before", &baseline_start, &join_start), ("during", &join_start, &join_end)]
    {
        let commits = Histogram::between(COMMIT_DURATION, from, to);
        sample.add(&format!("commit_p50_{phase}"), "ms", commits.quantile_ms(0.5));
        sample.add(&format!("commit_p99_{phase}"), "ms", commits.quantile_ms(0.99));
    }
    Ok(sample)
}

/// Waits until every node has indexed the CDRs, which it does in the background.
async fn wait_indexed(system: &System, cdrs: u64) -> Result<()> {
    let start = Instant::now();
    let indexed = |node: &Metrics| {
        node.sum("holdline_cdrs_processed_total", &["task=\"index\""]) >= cdrs as f64
    };
    while !system.metrics().await?.iter().all(indexed) {
        ensure!(start.elapsed() < TIMEOUT, "the CDRs were not indexed within {TIMEOUT:?}");
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Returns a stopped cluster whose first node was restored from a backup and holds `cdrs` CDRs.
/// The others copy them when they start.
async fn prepare(options: &ClusterOptions, cdrs: u64) -> Result<Cluster> {
    let mut cluster = Cluster::start(options).await?;
    let path = |name: &str| cluster.dir().join(name).display().to_string();
    let backup = path("backup");
    let key = path("backup.key");
    fs::write(&key, "5e".repeat(32))?;
    fs::set_permissions(&key, Permissions::from_mode(0o600))?;
    // Create enough log entries for the IDs of the CDRs. Each command must change the value.
    for entry in 0..cdrs.div_ceil(CDRS_PER_ENTRY) {
        execute(cluster.operator(&["cdr", "retention", "set", &format!("{}d", 91 + entry)]))?;
    }
    execute(cluster.operator(&["snapshot", "save", &backup, "--key-file", &key]))?;
    let ids: Vec<u64> = cluster.running().collect();
    for id in &ids {
        cluster.kill(*id)?;
    }
    let now = Millis(u64::try_from(SystemTime::UNIX_EPOCH.elapsed()?.as_millis())?);
    for id in ids {
        fs::remove_dir_all(&cluster.node(id)?.data_dir)?;
    }
    let node = cluster.node(1)?;
    let data_dir = node.data_dir.clone();
    let config = node.config.clone();
    let mut restore = Command::new(cluster.program());
    restore.args(["snapshot", "restore", &backup, "--key-file", &key, "--config"]).arg(config);
    execute(restore)?;
    write_cdrs(&data_dir, cdrs, now).context("cannot write the CDRs")?;
    Ok(cluster)
}

fn execute(mut command: Command) -> Result<()> {
    let output = command.output()?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{command:?} failed: {stderr}");
    Ok(())
}

/// Writes CDRs into a stopped node's state, as if entries that it has applied had created them.
fn write_cdrs(data_dir: &Path, count: u64, now: Millis) -> Result<()> {
    let engine = Arc::new(RocksEngine::open(&data_dir.join("db"), &RocksOptions::default())?);
    let snapshots = SnapshotStore::open(&data_dir.join("snapshots"))?;
    let store = StateStore::open(engine, GroupId(0), &snapshots)?;
    let mark = store.applied().context("the node has applied no entries")?;
    let applied = applied_index(&mark)?;
    ensure!(count.div_ceil(CDRS_PER_ENTRY) < applied, "only {applied} entries were applied");
    for first in (0..count).step_by(CDRS_PER_BATCH) {
        let mut batch = store.batch();
        for n in (first..count).take(CDRS_PER_BATCH) {
            batch.put_cdr(&cdr(n, count, now))?;
        }
        batch.commit(&mark)?;
    }
    store.flush()?;
    Ok(())
}

/// Returns CDR `n` of `count`. There are 50 tenants, 200,000 callers and two million callees.
fn cdr(n: u64, count: u64, now: Millis) -> Cdr {
    let hash = mix(n) >> 20;
    let since = Millis(now.0 - HISTORY_MS);
    let started_at = since.plus_ms(HISTORY_MS / count * n);
    let duration_ms = hash % 300_000;
    let answered_at = started_at.plus_ms(4_000 + hash % 9_000);
    let owner =
        OwnerSpan { node: NodeId(1), epoch: Epoch(1), since, reason: TransferReason::Formed };
    Cdr {
        id: CdrId { index: 1 + n / CDRS_PER_ENTRY, position: (n % CDRS_PER_ENTRY) as u32 },
        call: CallId { slot: SlotId(0), nonce: hash },
        tenant: format!("tenant-{}", hash % 50).as_str().into(),
        trunk_in: "in".into(),
        trunk_out: Some("out".into()),
        from: format!("sip:+49{:09}@192.0.2.17:5060", 100_000_000 + hash % 200_000 * 4_001),
        to: format!("sip:+44{:010}@198.51.100.3", 2_000_000_000 + hash / 7 % 2_000_000 * 49),
        caller_call_id: format!("{:016x}@192.0.2.17", mix(hash)),
        callee_call_id: format!("hl0000{hash:016x}c"),
        details: holdline_model::CdrDetails::default(),
        rating: holdline_model::Rating::default(),
        started_at,
        admitted_at: started_at,
        answered_at: Some(answered_at),
        ended_at: answered_at.plus_ms(duration_ms),
        duration_ms,
        disposition: Disposition::Answered,
        cause: EndReason::CallerHangup.cause(200),
        hangup_by: HangupBy::Caller,
        owners: vec![owner],
        takeovers: 0,
        relocation: Relocation::None,
        decision: None,
        pop: "fra".into(),
        attempts: [].into(),
        utc_offset: holdline_model::UtcOffset(0),
    }
}

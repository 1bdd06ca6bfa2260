//! The `history` scenario: three nodes are restored from a backup with many CDRs. While they serve a
//! light load, the CDRs are loaded and searched, a node is rebuilt, backups are taken, and half of the
//! CDRs are purged.
//!
//! With `--recordings`, the state is large too.
//!
//! The full backup comes from the rebuilt node, and must have every CDR that was loaded, byte for byte.

mod archive;
mod recordings;
mod searches;

use std::fs::{self, Permissions};
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use holdline_api::{self as api, CdrsQuery};
use holdline_cluster_tests::cluster::{Admin, Cluster, SipTransport};
use holdline_cluster_tests::ua::{CallerPlan, Order};
use serde_json::json;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, sleep, timeout};

use self::archive::{Archive, Digest, KEY_BYTE};
use super::{Recorder, traces};
use crate::args::Args;
use crate::probe::{Probe, ProbeResult};
use crate::report::{Sample, Target};

const NODES: [u64; 3] = [1, 2, 3];
/// The longest time from the start of a restore to the first answered call.
const FIRST_CALL_LIMIT: Duration = Duration::from_secs(60);
/// Time limit for a step whose duration does not depend on the number of CDRs.
const SHORT_LIMIT: Duration = Duration::from_secs(300);
/// A step that handles fewer CDRs per second than this times out.
const SLOWEST_RATE: u64 = 2_000;
/// The free space that is required per CDR: three copies, their compactions and one backup.
const BYTES_PER_CDR: u64 = 1_500;
/// The same per recording, which each node also has in its snapshots.
const BYTES_PER_RECORDING: u64 = 4_000;
/// The fewest CDRs that make the searches and the purge meaningful.
const MIN_CDRS: u64 = 10_000;
/// With fewer CDRs, the Raft log hides the space that a purge frees.
const MIN_CDRS_FOR_SPACE: u64 = 2_000_000;
const POLL: Duration = Duration::from_millis(250);
const MIB: f64 = (1 << 20) as f64;

/// The cluster, and where the results go.
struct Bench<'a, 'b> {
    cluster: Cluster,
    cdrs: u64,
    recordings: u32,
    recorder: &'a mut Recorder<'b>,
}

pub(super) async fn run(args: &Args, recorder: &mut Recorder<'_>) -> Result<()> {
    let cdrs = u64::from(args.value(args.cdrs, 20_000_000, 20_000));
    ensure!(cdrs >= MIN_CDRS, "--cdrs must be at least {MIN_CDRS}");
    let recordings = args.recordings;
    let needed = cdrs * BYTES_PER_CDR + u64::from(recordings) * BYTES_PER_RECORDING;
    let disk = rustix::fs::statvfs(std::env::temp_dir())?;
    let [free, needed] = [disk.f_bavail * disk.f_frsize, needed].map(|bytes| bytes >> 20);
    ensure!(
        free >= needed,
        "$TMPDIR has {free} MiB free, and {needed} are needed: lower --cdrs or --recordings"
    );
    let mut bench =
        Bench { cluster: Cluster::start(&args.cluster()).await?, cdrs, recordings, recorder };
    Box::pin(bench.measure(args.rate.unwrap_or(10))).await?;
    bench.cluster.check_alive()?;
    bench.cluster.set_quiet(true);
    Ok(())
}

impl Bench<'_, '_> {
    async fn measure(&mut self, cps: u32) -> Result<()> {
        let (archive, digest) = self.synthesize().await?;
        let probe = Probe::over(&self.cluster, SipTransport::Udp, 1).await?;
        self.restore(&probe).await?;
        let (stop, is_stopped) = watch::channel(false);
        let mut load = JoinSet::new();
        load.spawn(call(probe, NODES.map(|id| self.cluster.sip(id)), cps, is_stopped));
        self.load().await?;
        // A wrong result does not spoil the later steps.
        let searched = searches::run(&self.cluster.admin(2), &archive, self.recorder).await;
        self.recorder.ok(searched);
        let rebuilt = self.rebuild().await?;
        let saved = self.back_up(rebuilt, &archive, digest).await;
        self.recorder.ok(saved);
        let purged = self.purge(&archive).await;
        self.recorder.ok(purged);

        stop.send_replace(true);
        let calls = load.join_next().await.context("the calls were not started")???;
        let mut sample = Sample::default();
        sample.add("placed", "calls", calls.calls as f64);
        sample.add("failed", "calls", calls.failed as f64);
        sample.add_latency("invite_to_200", &calls.answer);
        self.record("calls", &sample);
        self.recorder.expect_none(&json!({ "cps": cps }), calls.failed, "calls failed");
        Ok(())
    }

    /// Writes `source.backup`, with the state of this cluster and CDRs like those of its rated calls.
    async fn synthesize(&mut self) -> Result<(Archive, Digest)> {
        self.recorder.progress("writing a backup with synthetic CDRs");
        let key = self.path("backup.key");
        fs::write(&key, format!("{KEY_BYTE:02x}").repeat(32))?;
        fs::set_permissions(&key, Permissions::from_mode(0o600))?;
        let deck = self.path("retail.csv");
        fs::write(&deck, "prefix,rate,connect fee,duration,increment\n1,0.012,0,60,6\n")?;
        self.execute(self.cluster.operator(&[
            "deck",
            "apply",
            "retail",
            &deck,
            "--currency",
            "EUR",
        ]))
        .await?;
        self.execute(self.cluster.operator(&["tenant", "set", "caller", "sell_deck=retail"]))
            .await?;
        let probe = Probe::udp(self.cluster.site(), 0).await?;
        let calls = probe.run(&[self.cluster.sip(1)], 5, Duration::from_secs(2)).await?;
        ensure!(calls.failed == 0, "the first calls failed");
        self.cluster.wait_cdrs(1, SHORT_LIMIT).await?;
        let seed = self.path("seed.backup");
        self.execute(self.snapshot(1, &["save", &seed])).await?;
        let archive = Archive::like(Path::new(&seed), self.cdrs)?;
        for id in NODES {
            self.cluster.wipe(id)?;
        }
        let [seed, state, source] = ["seed", "state", "source"]
            .map(|name| self.cluster.dir().join(format!("{name}.backup")));
        recordings::write(&seed, self.recordings, &state)?;
        let digest = archive.write(&seed, &state, &source)?;
        fs::remove_file(state)?;
        Ok((archive, digest))
    }

    /// Restores the state, starts the nodes, and calls until a call is answered.
    async fn restore(&mut self, probe: &Probe) -> Result<()> {
        let start = Instant::now();
        let mut restore = self.cluster.command();
        restore.args(["snapshot", "restore", &self.path("source.backup")]);
        restore.args(["--key-file", &self.path("backup.key"), "--config"]);
        restore.arg(&self.cluster.node(1)?.config);
        let command_s = self.execute(restore).await?;
        for id in NODES {
            self.cluster.restart(id)?;
        }
        self.cluster.init().await?;
        for number in 0_u32.. {
            if probe.caller.ledger().entries().iter().any(|call| call.final_status() == Some(200)) {
                break;
            }
            ensure!(
                start.elapsed() < SHORT_LIMIT,
                "no call was answered within {SHORT_LIMIT:?} of the restore"
            );
            let plan = CallerPlan::hold(format!("10{number:07}"), self.cluster.sip(1));
            probe.caller.order(vec![Order::Place(plan.hang_up_after_ms(100))]).await?;
            sleep(POLL).await;
        }
        let first_call = start.elapsed();
        let mut sample = Sample::default();
        sample.add("command", "s", command_s);
        sample.add("first_call", "s", first_call.as_secs_f64());
        sample.add("file", "MiB", fs::metadata(self.path("source.backup"))?.len() as f64 / MIB);
        self.record("restore", &sample);
        let limit = Target::AtMost(FIRST_CALL_LIMIT.as_secs_f64());
        self.recorder.goal(
            "Seconds from a restore to the first call",
            limit,
            Some(first_call.as_secs_f64()),
        );
        for id in NODES {
            self.wait(SHORT_LIMIT, "each node to serve calls", async |cluster: &Cluster| {
                serves(cluster, id).await
            })
            .await?;
        }
        Ok(())
    }

    /// Loads the CDRs into the first node, and waits for the others and for the indexes.
    async fn load(&mut self) -> Result<()> {
        self.recorder.progress("loading the CDRs");
        let start = Instant::now();
        let source = self.path("source.backup");
        let command_s = self.execute(self.snapshot(1, &["load-cdrs", &source])).await?;
        fs::remove_file(source)?;
        self.record_time("load", command_s);
        self.wait_processed(&NODES[1..], "backfill").await?;
        self.record_time("load, until all nodes hold them", start.elapsed().as_secs_f64());
        self.wait_processed(&NODES, "index").await?;
        self.record_time("load, until all nodes have indexed them", start.elapsed().as_secs_f64());
        Ok(())
    }

    /// Empties the disk of a follower, and returns its ID once it has everything again.
    async fn rebuild(&mut self) -> Result<u64> {
        let id = if self.cluster.leader().await? == 3 { 2 } else { 3 };
        self.recorder.progress(&format!("rebuilding node {id}"));
        self.cluster.wipe(id)?;
        let has_no_slots =
            async |cluster: &Cluster| slots_of(&cluster.admin(1), id).await == Some(0);
        self.wait(SHORT_LIMIT, "the takeover", has_no_slots).await?;
        let start = Instant::now();
        self.cluster.restart(id)?;
        self.wait(SHORT_LIMIT, "the rebuilt node to serve calls", async |cluster: &Cluster| {
            serves(cluster, id).await
        })
        .await?;
        let mut sample = Sample::default();
        sample.add("time", "s", start.elapsed().as_secs_f64());
        let snapshots = self.cluster.node(id)?.data_dir.join("snapshots");
        sample.add("snapshot", "KiB", traces::size(&snapshots) as f64 / 1024.0);
        self.record("rebuild, until it serves calls", &sample);
        self.wait_processed(&[id], "backfill").await?;
        let limit = self.limit();
        self.wait(limit, "the rebuilt node to have all CDRs", async |cluster: &Cluster| {
            cluster.admin(id).ready().await
        })
        .await?;
        self.record_time("rebuild, until it holds all CDRs", start.elapsed().as_secs_f64());
        self.wait_processed(&[id], "index").await?;
        self.record_time("rebuild, until it has indexed them", start.elapsed().as_secs_f64());
        Ok(id)
    }

    /// Takes each kind of backup from a node, and verifies its CDRs.
    async fn back_up(&mut self, id: u64, archive: &Archive, all: Digest) -> Result<()> {
        let full = self.path("full.backup");
        let small = self.path("small.backup");
        let kinds: [(&str, &str, &[&str], Digest, bool); 3] = [
            ("full backup", &full, &[], all, true),
            ("incremental backup", &small, &["--incremental-from", &full], Digest::default(), true),
            ("backup without CDRs", &small, &["--without-cdrs"], Digest::default(), false),
        ];
        for (name, file, options, expected, has_new_calls) in kinds {
            self.recorder.progress(name);
            // Calls end meanwhile, so an incremental backup has CDRs.
            sleep(Duration::from_secs(2)).await;
            let seconds =
                self.execute(self.snapshot(id, &[&["save", file][..], options].concat())).await?;
            let (found, later) = archive.find_in(Path::new(file))?;
            let mut sample = Sample::default();
            sample.add("time", "s", seconds);
            sample.add("file", "MiB", fs::metadata(file)?.len() as f64 / MIB);
            sample.add("new", "CDRs", later as f64);
            self.record(name, &sample);
            ensure!(
                found == expected,
                "the {name} has the loaded CDRs {found:?}, not {expected:?}"
            );
            ensure!((later > 0) == has_new_calls, "the {name} has {later} CDRs of new calls");
            let _absent = fs::remove_file(&small);
        }
        Ok(fs::remove_file(full)?)
    }

    /// Purges the older half. The command returns when every node has freed the space.
    async fn purge(&mut self, archive: &Archive) -> Result<()> {
        self.recorder.progress("purging half of the CDRs");
        let half = self.cdrs / 2;
        let before = self.stored_mib();
        let time = api::time::format(archive.ended_at(half)).to_string();
        let seconds =
            self.execute(self.cluster.operator(&["cdr", "purge", "--before", &time])).await?;
        let after = self.stored_mib();
        let mut sample = Sample::default();
        sample.add("time", "s", seconds);
        sample.add("disk_before", "MiB", before);
        sample.add("disk_after", "MiB", after);
        self.record("purge", &sample);
        let query = CdrsQuery { limit: Some(1), ..CdrsQuery::default() };
        for id in NODES {
            let page = self
                .cluster
                .admin(id)
                .with_timeout(SHORT_LIMIT)
                .fetch(api::list_cdrs(&query))
                .await?;
            let oldest = page.items.first().context("the purge has left no CDR")?.id;
            let expected = Archive::id(half - half / 100)..=Archive::id(half);
            ensure!(
                expected.contains(&oldest),
                "the oldest CDR of node {id} is {oldest}, not {}",
                expected.end()
            );
        }
        let has_shrunk = after < 0.75 * before || self.cdrs < MIN_CDRS_FOR_SPACE;
        ensure!(has_shrunk, "after the purge, a node still has {after:.0} of {before:.0} MiB");
        Ok(())
    }

    /// Returns the size of the largest database.
    fn stored_mib(&self) -> f64 {
        let sizes = self.cluster.nodes().map(|node| traces::size(&node.data_dir.join("db")));
        sizes.max().unwrap_or(0) as f64 / MIB
    }

    fn path(&self, name: &str) -> String {
        self.cluster.dir().join(name).display().to_string()
    }

    /// Returns a `holdline snapshot` command for one node.
    fn snapshot(&self, id: u64, arguments: &[&str]) -> Command {
        let mut command = self.cluster.command();
        command.arg("snapshot").args(arguments).args(["--key-file", &self.path("backup.key")]);
        command.args(["--url", self.cluster.admin(id).url()]);
        command
    }

    /// Returns the time limit for a step that handles every CDR.
    fn limit(&self) -> Duration {
        SHORT_LIMIT + Duration::from_secs(self.cdrs / SLOWEST_RATE)
    }

    /// Runs a command, and returns the seconds that it took.
    async fn execute(&self, command: Command) -> Result<f64> {
        let name = format!("holdline {:?}", command.get_args().take(2).collect::<Vec<_>>());
        let start = Instant::now();
        let limit = self.limit();
        let mut command = tokio::process::Command::from(command);
        let output = timeout(limit, command.kill_on_drop(true).output()).await;
        let output = output.with_context(|| format!("{name} has not ended after {limit:?}"))??;
        ensure!(
            output.status.success(),
            "{name} failed: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(start.elapsed().as_secs_f64())
    }

    async fn wait(
        &mut self,
        limit: Duration,
        what: &str,
        holds: impl AsyncFn(&Cluster) -> bool,
    ) -> Result<()> {
        let start = Instant::now();
        while !holds(&self.cluster).await {
            self.cluster.check_alive()?;
            ensure!(start.elapsed() < limit, "timed out after {limit:?} waiting for {what}");
            sleep(POLL).await;
        }
        Ok(())
    }

    /// Waits until a background task of these nodes has processed all CDRs, and reports its progress.
    async fn wait_processed(&mut self, ids: &[u64], task: &str) -> Result<()> {
        let label = format!("task=\"{task}\"");
        let all = self.cdrs as f64;
        let limit = self.limit();
        for &id in ids {
            let shown = std::cell::Cell::new(Instant::now());
            let is_done = async |cluster: &Cluster| {
                let Ok(metrics) = cluster.admin(id).metrics().await else { return false };
                let done = metrics.sum("holdline_cdrs_processed_total", &[label.as_str()]);
                if shown.get().elapsed() >= Duration::from_secs(30) {
                    shown.set(Instant::now());
                    eprintln!("history: {task} of node {id}: {done} of {all} CDRs");
                }
                done >= all
            };
            self.wait(limit, &format!("the {task} of node {id}"), is_done).await?;
        }
        Ok(())
    }

    fn record(&mut self, step: &str, sample: &Sample) {
        self.recorder.record(&json!({ "cdrs": self.cdrs, "step": step }), sample);
    }

    fn record_time(&mut self, step: &str, seconds: f64) {
        let mut sample = Sample::default();
        sample.add("time", "s", seconds);
        self.record(step, &sample);
    }
}

/// The cluster's directory stays after a failure, for its logs. Its large files must not.
impl Drop for Bench<'_, '_> {
    fn drop(&mut self) {
        for id in NODES {
            let _already_gone = self.cluster.wipe(id);
        }
        for name in ["state.backup", "source.backup", "full.backup"] {
            let _absent = fs::remove_file(self.path(name));
        }
    }
}

async fn slots_of(admin: &Admin, id: u64) -> Option<usize> {
    Some(admin.slots().await.ok()?.iter().filter(|slot| slot.owner == id).count())
}

/// Returns whether a node is ready and owns slots, so that calls to its address are its own.
async fn serves(cluster: &Cluster, id: u64) -> bool {
    let admin = cluster.admin(id);
    let is_ready = admin.send(api::readyz(&Default::default())).await.is_ok();
    is_ready && slots_of(&admin, id).await.is_some_and(|slots| slots > 0)
}

/// Calls each address in turn until `is_stopped` is true.
async fn call(
    probe: Probe,
    to: [SocketAddr; 3],
    cps: u32,
    is_stopped: watch::Receiver<bool>,
) -> Result<ProbeResult> {
    const PREFIX: &str = "11";
    let mut result = ProbeResult::default();
    let mut ticks = tokio::time::interval(Duration::from_secs(1) / cps);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    for to in to.into_iter().cycle() {
        ticks.tick().await;
        if *is_stopped.borrow() {
            break;
        }
        let plan = CallerPlan::hold(format!("{PREFIX}{:07}", result.calls), to);
        probe.caller.order(vec![Order::Place(plan.hang_up_after_ms(700))]).await?;
        result.calls += 1;
    }
    probe.wait_ended(Duration::from_secs(40)).await;
    let caller = probe.caller.ledger();
    let callee = probe.callee.ledger();
    for call in caller.entries().iter().filter(|call| call.number.starts_with(PREFIX)) {
        result.add(call, callee.calls(&call.number).count() == 1);
    }
    Ok(result)
}

//! Observers that sample leases, slot ownership, resource usage and the final state.

use std::fs;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::Duration;

use anyhow::Context as _;
use holdline_api::{CallState, CdrView, ClusterHealthView};
use holdline_cluster_tests::cluster::{Admin, Metrics, NodeProcess};
use holdline_cluster_tests::ua::Agent;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::fact::{
    Acting, Disturbance, Final, Overloaded, Replicas, Resources, SITES, Slots, Usage,
};
use crate::history::Recorder;
use crate::world::World;

/// The sampling interval.
const PAUSE: Duration = Duration::from_millis(120);
/// Slot ownership is included in one of this many samples.
const SLOTS_EVERY: u64 = 3;
/// The timeout for reading the final state. No node is paused by then, and an unoptimized node on a
/// busy host can take seconds to list its records.
const FINAL_READ_TIMEOUT: Duration = Duration::from_secs(20);
/// Time limit for a replica check that compares every node.
const COMPARE_LIMIT: Duration = Duration::from_secs(45);

/// Samples one node.
#[derive(Debug)]
pub struct ProbeWorkload {
    node: u64,
    admin: Admin,
    recorder: Recorder,
}

impl ProbeWorkload {
    /// Creates an observer for `node`.
    #[must_use]
    pub const fn new(node: u64, admin: Admin, recorder: Recorder) -> Self {
        Self { node, admin, recorder }
    }

    /// Records samples until dropped: often enough to follow a takeover, if the run has any.
    pub async fn watch(self, has_takeovers: bool) {
        let mut seen = None;
        for round in 0..u64::MAX {
            let requested_at = self.recorder.nanos(Instant::now());
            if let Ok(scrape) = self.admin.send(holdline_api::metrics()).await {
                let lease = gauge(&scrape.body, "holdline_lease_held") > 0;
                let slots = gauge(&scrape.body, "holdline_slots_owned");
                let acting = Acting { node: self.node, lease, slots, requested_at };
                self.recorder.fact("probe", "acting", &acting);
                if gauge(&scrape.body, "holdline_overload_active") > 0 {
                    self.recorder.fact("probe", "overloaded", &Overloaded { node: self.node });
                }
            }
            if round % SLOTS_EVERY == 0
                && let Ok(slots) = self.admin.slots().await
            {
                let slots: Vec<_> =
                    slots.iter().map(|s| (s.slot.into(), s.owner, s.epoch)).collect();
                if seen.as_ref() != Some(&slots) {
                    let fact = Slots { node: self.node, slots: slots.clone() };
                    self.recorder.fact("probe", "slots", &fact);
                    seen = Some(slots);
                }
            }
            tokio::time::sleep(if has_takeovers { PAUSE } else { PAUSE * 6 }).await;
        }
    }
}

/// Returns the value of a gauge, or 0 before the node has set it. Parsing the whole scrape for each
/// sample would take CPU time from the nodes.
fn gauge(scrape: &str, name: &str) -> u64 {
    let lines: Vec<&str> = scrape.lines().filter(|line| line.starts_with(name)).collect();
    Metrics::parse(&lines.join("\n")).sum(name, &[]) as u64
}

/// The totals since the start of the run from which a [`Disturbance`] is computed.
#[derive(Clone, Copy, Debug)]
pub struct Tally {
    leases_lost: u64,
    epochs: u64,
    term: u64,
    connections_closed: u64,
}

impl Tally {
    /// Reads the totals of a converged cluster.
    ///
    /// # Errors
    /// Fails if the leader does not respond, or a log cannot be read.
    pub async fn read(world: &World) -> anyhow::Result<Self> {
        let admin = world.cluster.admin(world.leader().await?).with_timeout(FINAL_READ_TIMEOUT);
        // A lapse can be too short for the samples of the metrics.
        let mut leases_lost = 0;
        for node in world.cluster.nodes() {
            let log = fs::read(&node.log)?;
            leases_lost += String::from_utf8_lossy(&log).matches("lease.lost").count() as u64;
        }
        let agents = world.agents.callers().chain(world.agents.callees());
        let connections_closed = agents.map(Agent::closed_connections).sum();
        let epochs = admin.slots().await?.iter().map(|slot| slot.epoch).sum();
        Ok(Self { leases_lost, epochs, term: admin.health().await?.term, connections_closed })
    }

    /// Returns what has happened since `before`, during fault `id`.
    #[must_use]
    pub const fn since(self, before: Self, id: u64) -> Disturbance {
        Disturbance {
            id,
            leases_lost: self.leases_lost.saturating_sub(before.leases_lost),
            slots_moved: self.epochs.saturating_sub(before.epochs),
            elections: self.term.saturating_sub(before.term),
            connections_closed: self.connections_closed.saturating_sub(before.connections_closed),
        }
    }
}

/// Counts the descriptors of a process.
fn descriptors(pid: u32) -> u64 {
    // RocksDB's table files come and go with flushes and compactions, and it bounds their number.
    let is_table = |fd: &fs::DirEntry| {
        fs::read_link(fd.path())
            .is_ok_and(|file| file.extension().is_some_and(|extension| extension == "sst"))
    };
    let all = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    all.filter(|fd| !is_table(fd)).count() as u64
}

/// Samples each running node, together with its child processes.
#[must_use]
pub fn usage(world: &World) -> Vec<Usage> {
    let status = |pid: u32, key: &str| {
        let text = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
        let line = text.lines().find_map(|line| line.strip_prefix(key))?;
        line.split_whitespace().next()?.parse::<u64>().ok()
    };
    let sample = |node: &NodeProcess| {
        let pid = node.pid()?;
        let pids = [vec![pid], node.children()].concat();
        let total = |key: &str| pids.iter().filter_map(|pid| status(*pid, key)).sum::<u64>();
        let files = fs::read_dir(node.data_dir.join("snapshots")).into_iter().flatten().flatten();
        let snapshots = files
            .map(|file| file.path())
            .filter(|path| path.extension().is_some_and(|extension| extension == "snap"));
        let newest = snapshots.max().and_then(|path| fs::metadata(path).ok());
        Some(Usage {
            node: node.id,
            pid,
            rss_kib: total("VmRSS:"),
            fds: pids.iter().copied().map(descriptors).sum(),
            threads: total("Threads:"),
            snapshot_kib: newest.map_or(0, |file| file.len().div_ceil(1024)),
        })
    };
    world.cluster.nodes().filter_map(sample).collect()
}

/// Records the resource usage of each node.
pub async fn resources(world: &mut World, when: &str) {
    for (id, admin) in world.admins() {
        let Ok(node) = world.cluster.node(id) else { continue };
        let usage = node.usage();
        let fds = node.pid().map_or(0, descriptors);
        let calls = admin.calls().await.map_or(0, |calls| calls.len() as u64);
        let fact =
            Resources { node: id, when: when.into(), rss_kib: usage.rss_bytes / 1024, fds, calls };
        world.recorder.fact("probe", "resources", &fact);
    }
}

/// Records each node's final state and the CDRs. Polls until all nodes agree and have no active
/// calls, or until `limit` expires, and records the last sample either way.
///
/// # Errors
/// Fails if a node does not respond.
pub async fn final_states(world: &World, limit: Duration) -> anyhow::Result<()> {
    let deadline = Instant::now() + limit;
    // Between sites the reads take so long that they never see one log index while tombstones expire.
    let is_exact = world.network() != SITES;
    loop {
        // Tombstones expire every second, and reading CDRs takes longer than that. They are counted
        // separately, or the nodes would be compared only when none is left.
        let mut counts = count_calls(world).await?;
        while is_exact && !are_comparable(&counts) && Instant::now() < deadline {
            tokio::time::sleep(PAUSE).await;
            counts = count_calls(world).await?;
        }
        let mut finals = Vec::new();
        let mut records = Vec::new();
        for (count, (_, admin)) in counts.into_iter().zip(world.admins()) {
            let admin = admin.with_timeout(FINAL_READ_TIMEOUT);
            let (fact, cdrs) = read_state(count, &admin, world.last_cdr.as_deref()).await?;
            finals.push(fact);
            if records.is_empty() {
                records = cdrs;
            }
        }
        let same = finals.windows(2).all(|pair| match pair {
            [a, b] => {
                (a.applied == b.applied || !is_exact) && a.digest == b.digest && a.slots == b.slots
            }
            _ => true,
        });
        let up = finals.iter().any(|last| last.active_calls > 0);
        if (same && !up) || Instant::now() >= deadline {
            for fact in finals {
                world.recorder.fact("probe", "final", &fact);
            }
            for cdr in records {
                world.recorder.fact("cdrs", "cdr", &cdr);
            }
            compare_replicas(world).await;
            return Ok(());
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Has the cluster compare the digests of its replicas, and records the result. A check that leaves a
/// node out is repeated.
pub async fn compare_replicas(world: &World) {
    let admin = world.cluster.admin(1).with_timeout(FINAL_READ_TIMEOUT);
    let mut fact = Replicas { agreed: false, detail: "no check finished".to_owned() };
    let checks = async {
        loop {
            match check_replicas(&admin).await {
                Ok((result, is_final)) => {
                    fact = result;
                    if is_final {
                        return;
                    }
                }
                Err(error) => fact.detail = format!("{error:#}"),
            }
            tokio::time::sleep(PAUSE).await;
        }
    };
    let _timed_out = tokio::time::timeout(COMPARE_LIMIT, checks).await;
    world.recorder.fact("probe", "replicas", &fact);
}

/// Runs one check. Returns its result, and whether it found an agreement or a difference.
async fn check_replicas(admin: &Admin) -> anyhow::Result<(Replicas, bool)> {
    let (index, health) = admin.check_replicas().await?;
    let view = health.replicas.context("the health has no replica check")?;
    let agreed = view.agreed_index >= Some(index);
    let causes = health.reasons.into_iter().filter(|found| found.code == "replicas_diverged");
    let lines: Vec<_> = causes.map(|found| found.detail).chain(view.summary()).collect();
    Ok((Replicas { agreed, detail: lines.join("; ") }, agreed || !view.diverged.is_empty()))
}

/// A node's number of active calls and tombstones.
struct CallCount {
    node: u64,
    records: u64,
    /// The applied index before the calls were read.
    applied_before: u64,
    /// The health after the calls were read.
    health: ClusterHealthView,
}

/// Counts the calls on all nodes at the same time.
async fn count_calls(world: &World) -> anyhow::Result<Vec<CallCount>> {
    let reads = world.admins().into_iter().map(|(node, admin)| async move {
        let admin = admin.with_timeout(FINAL_READ_TIMEOUT);
        let applied_before = admin.health().await?.applied_index;
        let records = admin.calls_in(CallState::Any).await?.len() as u64;
        anyhow::Ok(CallCount { node, records, applied_before, health: admin.health().await? })
    });
    let counts = reads.collect::<JoinSet<_>>().join_all().await;
    let mut counts = counts.into_iter().collect::<anyhow::Result<Vec<_>>>()?;
    counts.sort_by_key(|count| count.node);
    Ok(counts)
}

/// Waits until no node has a call or a tombstone. Returns how many there were at first.
///
/// # Errors
/// Fails if a node does not respond, or if some are left after `limit`.
pub async fn wait_for_tombstones_to_expire(world: &World, limit: Duration) -> anyhow::Result<u64> {
    let deadline = Instant::now() + limit;
    let mut first = None;
    loop {
        let left = count_calls(world).await?.iter().map(|count| count.records).max().unwrap_or(0);
        let at_first = *first.get_or_insert(left);
        if left == 0 {
            return Ok(at_first);
        }
        anyhow::ensure!(Instant::now() < deadline, "{left} calls or tombstones remain");
        tokio::time::sleep(PAUSE).await;
    }
}

/// Returns whether all nodes were read at one log index, at which no call was active. Their CDRs no
/// longer change then.
fn are_comparable(counts: &[CallCount]) -> bool {
    let indexes =
        counts.iter().flat_map(|count| [count.applied_before, count.health.applied_index]);
    indexes.clone().min() == indexes.max() && counts.iter().all(|count| count.health.calls == 0)
}

async fn read_state(
    count: CallCount,
    admin: &Admin,
    after: Option<&str>,
) -> anyhow::Result<(Final, Vec<CdrView>)> {
    let CallCount { node, records, health, .. } = count;
    let slots = admin.slots().await?;
    let cdrs = admin.cdrs_after(after).await?;
    let mut digest = DefaultHasher::new();
    for cdr in &cdrs {
        serde_json::to_string(cdr)?.hash(&mut digest);
    }

    let fact = Final {
        node,
        applied: health.applied_index,
        active_calls: health.calls as u64,
        call_records: records,
        slots: slots.iter().map(|slot| (slot.slot.into(), slot.owner, slot.epoch)).collect(),
        cdrs: cdrs.iter().map(|cdr| cdr.id.to_string()).collect(),
        digest: format!("{:016x}", digest.finish()),
        drained: health.members.iter().filter(|m| m.draining).map(|m| m.id).collect(),
    };
    Ok((fact, cdrs))
}

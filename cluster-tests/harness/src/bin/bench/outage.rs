//! A long outage of one node of a cluster with many call detail records; halfway an empty node joins and fetches them.
//!
//! A machine changes within an hour. So a healthy cluster without records takes the same load at the same time, as the
//! control.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use holdline_cluster_tests::cluster::{Cluster, ClusterOptions, Joiner, Metrics, RPC_PORT};
use serde::Serialize;
use tempfile::TempDir;
use tokio::time::Instant;

use super::figures::{Quantiles, round, short};
use super::join::{self, JOINER};
use super::run::{Plan, Stand};
use super::system::{Ingress, Kind, System};
use super::{process, say};

/// What one stretch of the run showed.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct OutagePhase {
    /// What was going on.
    pub(crate) name: &'static str,
    /// For how long.
    pub(crate) seconds: f64,
    /// From a command's submission to its reply.
    pub(crate) commit: Quantiles,
    /// The same in the control.
    pub(crate) control: Quantiles,
    /// What the leader read from files, cached or not, in MB a second.
    pub(crate) leader_read_mb_s: f64,
}

/// The counters at the beginning of a phase.
struct Reading {
    at: Instant,
    metrics: [Metrics; 2],
    leader_read: f64,
}

/// Both clusters, and their leaders, which take the calls.
struct Twins {
    stands: [Stand; 2],
    leaders: [u64; 2],
}

/// Measures it. `plan.seconds`: how long the node is dead, at least.
pub(crate) async fn measure(
    records: u64,
    is_apart: bool,
    options: &ClusterOptions,
    plan: &Plan,
) -> Result<Vec<OutagePhase>> {
    ensure!(!is_apart || rustix::process::geteuid().is_root(), "--joiner-apart needs root");
    // The two share their machine: neither is to refuse calls because of the other.
    let options = ClusterOptions { overload: false, ..options.clone() };
    let mut twins = Twins::start(records, &options).await?;
    let outage = Duration::from_secs(plan.seconds.into());
    let seconds = u32::try_from((outage * 2 + FETCH_LIMIT * 2).as_secs())?;
    let mut callers = Vec::new();
    for stand in &mut twins.stands {
        stand.warm_up(plan).await?;
        callers.extend(stand.start_callers(&Plan { seconds, ..*plan })?);
    }
    let mut from = twins.read().await?;
    let sample = (outage / 20).max(SHORTEST_PHASE);
    twins.wait(sample).await?;
    let mut phases = vec![twins.phase("all are up", &mut from).await?];

    let leader = twins.leaders[0];
    let dead = (2..=3).find(|id| *id != leader).context("no follower")?;
    twins.cluster(0)?.kill(dead)?;
    let end = Instant::now() + outage;
    twins.wait(outage / 2).await?;
    phases.push(twins.phase("one is dead", &mut from).await?);

    let seed = twins.cluster(0)?.site().node(leader, RPC_PORT);
    let mut joined = twins.read().await?;
    let own_disk = start_joiner(twins.cluster(0)?, &Joiner::by(seed), is_apart)?;
    let joiner = twins.cluster(0)?.admin(JOINER);
    let count = async |name| joiner.metrics().await.map_or(0.0, |all| all.sum(name, &[]));
    while count("holdline_cdrs_fetched_total").await < records as f64 {
        ensure!(from.at.elapsed() < FETCH_LIMIT, "records are missing after {FETCH_LIMIT:?}");
        twins.wait(LOOK_EVERY).await?;
    }
    phases.push(twins.phase("another fetches", &mut from).await?);
    let votes = async || joiner.members().await.is_ok_and(|it| it.standing(JOINER) == "voter");
    twins.wait(LOOK_EVERY).await?;
    while !votes().await {
        ensure!(from.at.elapsed() < FETCH_LIMIT, "no vote after {FETCH_LIMIT:?}");
        twins.wait(LOOK_EVERY).await?;
    }
    if is_apart {
        let pid =
            twins.cluster(0)?.node(JOINER)?.pid().context("the joiner has ended")?.to_string();
        let chrt =
            Command::new("chrt").args(["--all-tasks", "--other", "-p", "0", &pid]).status()?;
        ensure!(chrt.success(), "the joiner did not get its share of the processors back");
    }
    phases.push(twins.phase("it indexes and counts", &mut from).await?);
    twins.wait(sample.max(end.saturating_duration_since(Instant::now()))).await?;
    phases.push(twins.phase("it votes", &mut from).await?);
    phases.push(twins.phase("since it joined", &mut joined).await?);

    for caller in callers {
        let ended = caller.end().await?;
        say(&format!("outage: {} calls went well, {} failed", ended.successful, ended.failed));
        ensure!(ended.failed == 0, "calls failed");
    }
    twins.stands.into_iter().try_for_each(Stand::end_now)?;
    drop(own_disk);
    Ok(phases)
}

/// Gives the folder in memory that a node apart has for its disk.
fn start_joiner(cluster: &mut Cluster, joiner: &Joiner, is_apart: bool) -> Result<Option<TempDir>> {
    cluster.prepare_join(JOINER, joiner)?;
    let node = cluster.node(JOINER)?;
    let own_disk = is_apart.then(|| TempDir::new_in("/dev/shm")).transpose()?;
    if let Some(folder) = &own_disk {
        std::os::unix::fs::symlink(folder, &node.data_dir)?;
        node.wrapper.extend(["chrt", "--idle", "0"].map(String::from));
    }
    cluster.restart(JOINER)?;
    Ok(own_disk)
}

impl Twins {
    async fn start(records: u64, options: &ClusterOptions) -> Result<Self> {
        let cluster = join::with_records(options, records, &["--unindexed"]).await?;
        let system = System::holdline(cluster, Ingress::Leader).await?;
        let kind = Kind::Holdline3Leader;
        let stands = [Stand::beside(kind, system)?, Stand::open(kind, options).await?];
        let mut twins = Self { stands, leaders: [0; 2] };
        for which in 0..2 {
            twins.stands[which].system.call(Ingress::Leader).await?;
            twins.leaders[which] = twins.cluster(which)?.leader().await?;
        }
        Ok(twins)
    }

    fn cluster(&mut self, which: usize) -> Result<&mut Cluster> {
        self.stands[which].system.cluster().context("not a cluster")
    }

    /// Lets time pass, and hands leadership back after an election: calls at a follower have a longer way.
    async fn wait(&mut self, time: Duration) -> Result<()> {
        let end = Instant::now() + time;
        while Instant::now() < end {
            tokio::time::sleep(LOOK_EVERY).await;
            for (which, first) in self.leaders.into_iter().enumerate() {
                let admin = self.cluster(which)?.admin(first);
                if admin.health().await.is_ok_and(|health| health.leader != Some(first)) {
                    let path = format!("leader/transfer?to={first}");
                    let back = admin.change_members("POST", &path).await.is_ok();
                    say(&format!("outage: an election in cluster {which}; handed back: {back}"));
                }
            }
        }
        Ok(())
    }

    async fn read(&mut self) -> Result<Reading> {
        let [leader, other] = self.leaders;
        let metrics = [
            self.cluster(0)?.admin(leader).metrics().await?,
            self.cluster(1)?.admin(other).metrics().await?,
        ];
        let pid = self.cluster(0)?.node(leader)?.pid();
        let leader_read = pid.and_then(process::bytes_read).context("the leader has ended")?;
        Ok(Reading { at: Instant::now(), metrics, leader_read })
    }

    /// Ends a phase, and begins the next.
    async fn phase(&mut self, name: &'static str, from: &mut Reading) -> Result<OutagePhase> {
        let to = self.read().await?;
        let commits = |which: usize| {
            let (from, to) = (&from.metrics[which..=which], &to.metrics[which..=which]);
            Quantiles::between("holdline_commit_duration_seconds", from, to).context("nothing was committed")
        };
        let (commit, control) = (commits(0)?, commits(1)?);
        let seconds = round((to.at - from.at).as_secs_f64());
        let leader_read_mb_s = round((to.leader_read - from.leader_read) / seconds / 1e6);
        let phase = OutagePhase { name, seconds, commit, control, leader_read_mb_s };
        say(&format!("outage: {}", phase.row().join(" | ")));
        *from = to;
        Ok(phase)
    }
}

impl OutagePhase {
    /// What stands above [`Self::row`].
    pub(crate) const HEAD: [&str; 5] =
        ["nodes", "s", "commits\np50 / p99 ms", "control\np50 / p99 ms", "leader reads\nMB/s"];

    pub(crate) fn row(&self) -> Vec<String> {
        let times = |it: Quantiles| format!("{} / {}", short(it.p50_ms), short(it.p99_ms));
        let (seconds, read) = (short(self.seconds), short(self.leader_read_mb_s));
        vec![self.name.to_owned(), seconds, times(self.commit), times(self.control), read]
    }
}

const LOOK_EVERY: Duration = Duration::from_secs(2);
const SHORTEST_PHASE: Duration = Duration::from_secs(30);

/// How long the node that joins may take to have all records, and then to get its vote.
const FETCH_LIMIT: Duration = Duration::from_secs(1_800);

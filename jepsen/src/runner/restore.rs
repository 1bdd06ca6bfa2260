//! Repeatedly destroys all disks and restores the cluster from its last backup, while calls
//! continue and a billing system reads CDRs from its cursor.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use holdline_cluster_tests::cluster::SipTransport;
use holdline_cluster_tests::cluster::{Admin, Cluster};
use holdline_cluster_tests::ua::{Kind as MessageKind, UaMethod};
use rand::SeedableRng as _;
use rand_xoshiro::SplitMix64;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::plan::{commit, now};
use super::{CONVERGE_LIMIT, END_LIMIT, FRESH, Progress, background};
use crate::fact::{
    Aborted, AnsweredFact, BilledFact, Converged, Effect, Heal, Inject, RestoreFact, Run,
};
use crate::history::{History, OpType, Recorder};
use crate::workload::{Calls, Ingress, Kind, compare_replicas, watch_health};
use crate::world::{NODES, Network, World};

/// How long traffic runs before a backup, and between the backup and the loss of the disks.
const TRAFFIC: Duration = Duration::from_secs(4);
/// Polling interval of the billing system.
const PAUSE: Duration = Duration::from_millis(300);

/// Destroys and restores the cluster `restores` times.
///
/// # Errors
/// Fails if the run cannot be completed.
pub async fn run_restore(
    network: Network,
    restores: u64,
    seed: u64,
    progress: Progress<'_>,
) -> anyhow::Result<History> {
    let recorder = Recorder::default();
    recorder.fact("run", "run", &fact(restores, seed, network.word()));
    let mut world = World::open(network, &[], SipTransport::Udp, seed, recorder.clone()).await?;
    // A restore is expected to drop calls, so call operations go to a throwaway recorder. Only
    // `answered` and `billed` facts are checked.
    let calls = Arc::new(Calls::new(Arc::clone(&world.agents), Recorder::default()).await?);
    let addresses: Vec<_> = world.ids().map(|id| Ingress::of(&world, id)).collect();
    let mut rng = SplitMix64::seed_from_u64(seed);
    let (no_more, last) = watch::channel(false);
    let mut billing = JoinSet::new();
    billing.spawn(bill(world.admins(), recorder.clone(), last));
    let mut traffic = JoinSet::new();
    traffic.spawn(background(Arc::clone(&calls), addresses.clone(), RATE, false, rng.fork()));
    let key = key_file(world.cluster.dir())?;
    let mut probes = watch_health(&world);
    for number in 1..=restores {
        tokio::time::sleep(TRAFFIC).await;
        let file = world.cluster.dir().join(format!("{number}.hlb"));
        let saving = recorder.nanos(Instant::now());
        operator(&world.cluster, &["snapshot", "save"], &file, &key, None)?;
        tokio::time::sleep(TRAFFIC).await;
        let inject = Inject { id: number, fault: FAULT.into(), targets: vec![], leader: None };
        recorder.fact("nemesis", "inject", &inject);
        recorder.invoke(OPERATOR, "restore", &number);
        probes.shutdown().await;
        let evidence = lose_and_restore(&mut world, &file, &key).await?;
        probes = watch_health(&world);
        let took_effect = evidence.contains(" ended, ");
        recorder.fact("nemesis", "effect", &Effect { id: number, took_effect, evidence });
        let back = world.converge(CONVERGE_LIMIT).await;
        if !back.ok {
            // The switch has failed. The run is also incomplete, so no other checker applies.
            let ms = u64::try_from(back.took.as_millis())?;
            let stuck = Converged { after: Some(number), ok: false, ms, missing: back.missing };
            recorder.fact("nemesis", "converged", &stuck);
            recorder.fact("run", "aborted", &Aborted { error: "the cluster is down".into() });
            return Ok(recorder.history());
        }
        let restored = recorder.nanos(Instant::now());
        // Calls are served by now, and the billing system must wait for these CDRs.
        operator(&world.cluster, &["snapshot", "load-cdrs"], &file, &key, None)?;
        recorder.end(OPERATOR, OpType::Ok, "restore", &number, None);
        recorder.fact("nemesis", "healed", &Heal { id: number });
        recorder.fact("nemesis", "restore", &RestoreFact { saving, restored });
        progress(&format!("restore {number} of {restores}: converged after {:?}", back.took));
    }
    tokio::time::sleep(TRAFFIC).await;
    traffic.abort_all();
    for via in addresses {
        calls.place(Kind::FRESH, via, FRESH / 3, None).await?;
    }
    let deadline = Instant::now() + END_LIMIT;
    while open_since(&world, &recorder) > 0 && Instant::now() < deadline {
        tokio::time::sleep(PAUSE).await;
    }
    no_more.send_replace(true);
    tokio::time::timeout(END_LIMIT, billing.join_next())
        .await
        .context("the billing system did not finish in time")?;
    compare_replicas(&world).await;
    record_ledgers(&world, &recorder);
    world.cluster.set_quiet(true);
    Ok(recorder.history())
}

/// The background call rate, in CPS.
const RATE: u64 = 12;
const FAULT: &str = "disks-lost";
/// The client process number of the operator.
const OPERATOR: u64 = 1;

fn fact(restores: u64, seed: u64, world: &str) -> Run {
    Run {
        system: "holdline".into(),
        workloads: vec!["calls".into(), "billing".into()],
        planned: (0..restores).map(|_| FAULT.to_owned()).collect(),
        seed,
        command: format!("cargo run --bin jepsen -- restore --restores {restores} --seed {seed}"),
        commit: commit(),
        started: now(),
        world: world.into(),
        transport: "udp".into(),
        nodes: NODES,
        checkers: vec!["restored".into(), "tolerance".into(), "converge".into()],
        ..Run::default()
    }
}

pub(super) fn key_file(dir: &Path) -> anyhow::Result<PathBuf> {
    use std::io::Write as _;
    use std::os::unix::fs::OpenOptionsExt as _;
    let path = dir.join("backup.key");
    let mut file = std::fs::File::options().create_new(true).write(true).mode(0o600).open(&path)?;
    writeln!(file, "{}", "07".repeat(32))?;
    Ok(path)
}

/// Runs a `holdline snapshot` command and returns its output on one line.
fn operator(
    cluster: &Cluster,
    command: &[&str],
    file: &Path,
    key: &Path,
    config: Option<&Path>,
) -> anyhow::Result<String> {
    let mut operator = match config {
        Some(config) => {
            let mut operator = cluster.command();
            operator.args(command).arg("--config").arg(config);
            operator
        }
        None => cluster.operator(command),
    };
    let output = operator.arg(file).arg("--key-file").arg(key).output()?;
    let text = String::from_utf8_lossy(&output.stderr);
    anyhow::ensure!(output.status.success(), "{command:?}: {text}");
    Ok(String::from_utf8_lossy(&output.stdout).trim().replace('\n', "; "))
}

/// Kills all nodes, deletes their data, restores node 1 from the backup and initializes the new
/// cluster. Returns the output of the restore.
async fn lose_and_restore(world: &mut World, file: &Path, key: &Path) -> anyhow::Result<String> {
    for id in 1..=NODES {
        world.cluster.kill(id)?;
    }
    for id in 1..=NODES {
        std::fs::remove_dir_all(&world.cluster.node(id)?.data_dir)?;
    }
    let config = world.cluster.node(1)?.config.clone();
    let text = operator(&world.cluster, &["snapshot", "restore"], file, key, Some(&config))?;
    for id in 1..=NODES {
        world.cluster.restart(id)?;
    }
    world.cluster.init().await?;
    Ok(text)
}

/// Simulates a billing system that reads CDRs from its cursor, from each node in turn, and
/// deduplicates by call id.
async fn bill(admins: Vec<(u64, Admin)>, recorder: Recorder, last: watch::Receiver<bool>) {
    let mut after: Option<String> = None;
    let mut billed = BTreeSet::new();
    let mut nothing_new = 0;
    for (_, admin) in admins.iter().cycle() {
        let no_more = *last.borrow();
        let Ok(cdrs) = admin.cdrs_after(after.as_deref()).await else {
            tokio::time::sleep(PAUSE).await;
            continue;
        };
        nothing_new = if no_more && cdrs.is_empty() { nothing_new + 1 } else { 0 };
        for cdr in cdrs {
            let is_new = billed.insert(cdr.call);
            let id = cdr.id.to_string();
            let call = cdr.call.to_string();
            let number = cdr.number().to_owned();
            recorder.fact("billing", "billed", &BilledFact { id, call, number, is_new });
            after = Some(cdr.id.to_string());
        }
        if nothing_new >= admins.len() {
            return;
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Counts the calls placed since the last restore that have not ended.
fn open_since(world: &World, recorder: &Recorder) -> usize {
    let restored = recorder
        .history()
        .facts::<RestoreFact>("restore")
        .map(|(_, restore)| restore.restored)
        .max();
    let ledger = world.agents.caller.ledger();
    let is_open = |entry: &&holdline_cluster_tests::ua::Entry| {
        let placed = entry.sent(MessageKind::Request(UaMethod::Invite));
        !entry.over && placed.is_some_and(|at| Some(recorder.nanos(at)) > restored)
    };
    ledger.entries().iter().filter(is_open).count()
}

/// Records the answered calls from the caller's ledger.
fn record_ledgers(world: &World, recorder: &Recorder) {
    for entry in world.agents.caller.ledger().entries() {
        let placed = entry.sent(MessageKind::Request(UaMethod::Invite));
        let answered = entry.received(MessageKind::Response(200, UaMethod::Invite));
        if let (Some(placed), Some(answered)) = (placed, answered) {
            let placed = recorder.nanos(placed);
            let answered = recorder.nanos(answered);
            let number = entry.number.clone();
            recorder.fact("caller", "answered", &AnsweredFact { number, placed, answered });
        }
    }
}

//! A busy cluster of the previous release is upgraded to this version. `make upgrade-test` builds
//! that release, and names its binary in `HOLDLINE_OLD_BIN`.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use holdline_cluster_tests::cluster::{Cluster, ClusterOptions, Site};
use holdline_cluster_tests::stage::Stage;
use holdline_cluster_tests::ua::{CalleeScript, CallerPlan, Order};
use holdline_model::Format;
use tokio::runtime::Handle;

use crate::backup::{holdline, secret, stdout};
use crate::balance::{assert_reconciles, make_prepaid};
use crate::configuration::cli;
use crate::derived::{self, Derived};
use crate::format::{add_user, assert_start_fails, format_of, register, upgrade_with};
use crate::golden::has_snapshot;
use crate::until;

const LIMIT: Duration = Duration::from_secs(60);
const CALL_INTERVAL: Duration = Duration::from_millis(100);
const PAID: &str = "100000";

/// A binary, and the version that it reports.
struct Release {
    program: PathBuf,
    version: String,
}

impl Release {
    fn of(program: &Path) -> Self {
        let printed = stdout(&Command::new(program).arg("--version").output().unwrap());
        let version = printed.split_whitespace().nth(1).unwrap().to_owned();
        Self { program: program.to_owned(), version }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the previous release; run by make upgrade-test"]
async fn a_busy_cluster_of_the_previous_release_rolls_forward_back_and_forward_and_is_finalized() {
    let site = Site::claim(3).unwrap();
    let options = ClusterOptions {
        registrar: true,
        // A rebuilt node then needs a snapshot.
        raft: vec![("snapshot_threshold".into(), 1_000), ("trailing_logs".into(), 100)],
        // On a slow machine, unoptimized nodes would otherwise limit the rate, and delay the upgrade.
        overload: false,
        more: derived::config(&site),
        ..ClusterOptions::default()
    };
    let mut stage = Stage::open_at(site, &options, 1).unwrap();
    let new = Release::of(stage.cluster.program());
    let old = Release::of(std::env::var_os("HOLDLINE_OLD_BIN").unwrap().as_ref());
    assert_ne!(old.version, new.version, "`holdline upgrade` would restart no node");
    stage.cluster.set_program(&old.program);
    stage.cluster.start_all().await.unwrap();
    let derived = Derived::store(&stage.cluster).await;
    add_user(&stage.cluster, "8001");
    make_prepaid(&stage.cluster);
    cli(&stage.cluster, &format!("tenant top-up caller {PAID}"));
    let mut held = Vec::new();
    for id in 1..=3 {
        held.extend(stage.bring_up(10, id).await.unwrap());
    }

    let short = under_load(&mut stage, async |cluster| {
        rolls(cluster, &old, &new, &derived).await;
    });
    let short = short.await;
    derived.assert_delivered(&stage.cluster).await;
    stage.wait_over(&short).await.unwrap();
    stage.hang_up(&held).await.unwrap();
    println!("{} calls lasted throughout, and {} came and went", held.len(), short.len());
    stage.expect_unharmed([held, short].concat()).await.unwrap();
    assert_reconciles(&stage.cluster, PAID).await;
    assert_replicas_agree(&stage.cluster).await;
    only_a_backup_leads_back(stage.cluster, &old).await;
}

/// Runs `work` while calls of two seconds arrive at all addresses in turn, and returns their numbers.
async fn under_load(stage: &mut Stage, work: impl AsyncFnOnce(&mut Cluster)) -> Vec<String> {
    let mut numbers = stage.numbers(50_000, CalleeScript::answer_after_ms(200)).await.unwrap();
    let addresses = [1, 2, 3].map(|id| stage.cluster.sip(id));
    let Stage { cluster, caller, .. } = stage;
    let runtime = &Handle::current();
    let (running, ended) = mpsc::sync_channel::<()>(0);
    // The CLI's commands block the test, so the calls come from another thread.
    let place_calls = move || {
        let mut placed = 0;
        while ended.recv_timeout(CALL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            let plan = CallerPlan::hold(&numbers[placed], addresses[placed % addresses.len()]);
            runtime
                .block_on(caller.order(vec![Order::Place(plan.hang_up_after_ms(2_000))]))
                .unwrap();
            placed += 1;
        }
        numbers.truncate(placed);
        numbers
    };
    tokio::task::block_in_place(|| {
        thread::scope(move |scope| {
            let calls = scope.spawn(place_calls);
            runtime.block_on(work(cluster));
            drop(running);
            calls.join().unwrap()
        })
    })
}

async fn rolls(cluster: &mut Cluster, old: &Release, new: &Release, derived: &Derived) {
    let first_format = format_of(cluster, 1).await;
    for (round, (from, to)) in [(old, new), (new, old), (old, new)].into_iter().enumerate() {
        eprintln!("from {} to {}", from.version, to.version);
        if round < 2 {
            rebuild_node_3(cluster, to).await;
            administer_mixed_versions(cluster, [from, to], round).await;
        }
        cluster.set_program(&to.program);
        let (_, restarted) =
            upgrade_with(cluster, &[&to.version], 0, |_| Some(to.program.clone())).await;
        assert_eq!(restarted.len(), if round < 2 { 2 } else { 3 }, "{restarted:?}");
        assert_eq!(format_of(cluster, 1).await, first_format);
        assert_replicas_agree(cluster).await;
        derived.assert_usable(cluster).await;
        register(cluster, "8001", 2).await;
    }
    secret(cluster.dir(), "backup.key", &"07".repeat(32));
    cli(cluster, "snapshot save before.hlb --key-file backup.key");
    cli(cluster, "upgrade finalize");
    for id in 1..=3 {
        let file = cluster.node(id).unwrap().data_dir.join("IDENTITY");
        let first_line = format!("format {}\n", Format::newest());
        until("the new format", async || {
            std::fs::read_to_string(&file).unwrap().starts_with(&first_line)
        })
        .await;
    }
    derived.assert_usable(cluster).await;
    register(cluster, "8001", 3).await;
}

/// Restarts node 3 with another version and without its data, so that it installs a snapshot of the
/// version that the others run.
async fn rebuild_node_3(cluster: &mut Cluster, release: &Release) {
    for id in [1, 2] {
        let data_dir = &cluster.node(id).unwrap().data_dir;
        until("a snapshot", async || has_snapshot(data_dir)).await;
    }
    cli(cluster, "node drain 3 --wait");
    cluster.node(3).unwrap().terminate(LIMIT).await.unwrap();
    cluster.wipe(3).unwrap();
    let log = cluster.node(3).unwrap().log.clone();
    let installs = || std::fs::read_to_string(&log).unwrap().matches("snapshot.installed").count();
    let before = installs();
    cluster.node(3).unwrap().program = Some(release.program.clone());
    cluster.restart(3).unwrap();
    cluster.wait_healthy(LIMIT).await.unwrap();
    assert!(installs() > before, "node 3 has installed no snapshot");
}

/// Changes and reads the cluster through every node, with the CLI of each version.
async fn administer_mixed_versions(cluster: &mut Cluster, releases: [&Release; 2], round: usize) {
    for (client, release) in releases.into_iter().enumerate() {
        for id in 1..=3 {
            let name = format!("mixed-{round}-{client}-{id}");
            for line in [
                &format!("tenant add {name}"),
                &format!("token create {name} --role viewer"),
                &format!("tenant set callee description={name}"),
                "member list",
                "call list",
                "cdr list",
            ] {
                let mut command = Command::new(&release.program);
                command.envs(
                    cluster.command().get_envs().filter_map(|(name, value)| Some((name, value?))),
                );
                command.args(line.split(' ')).args(["--url", cluster.admin(id).url()]);
                stdout(&command.output().unwrap());
            }
        }
    }
    assert_replicas_agree(cluster).await;
}

async fn assert_replicas_agree(cluster: &Cluster) {
    let (index, health) = cluster.admin(1).check_replicas().await.unwrap();
    let replicas = health.replicas.as_ref().unwrap();
    assert!(replicas.agreed_index >= Some(index), "{replicas:?}: {:?}", health.reasons);
}

/// After the finalization, the previous release rejects the data, and restores an earlier backup.
async fn only_a_backup_leads_back(mut cluster: Cluster, old: &Release) {
    cluster.set_program(&old.program);
    for id in 1..=3 {
        cluster.kill(id).unwrap();
        cluster.node(id).unwrap().program = None;
    }
    assert_start_fails(&mut cluster, 1, &format!("has format {}, but", Format::newest())).await;
    for id in 1..=3 {
        cluster.wipe(id).unwrap();
    }
    let path = |name: &str| cluster.dir().join(name).display().to_string();
    let [file, key, config] = ["before.hlb", "backup.key", "node-1.toml"].map(path);
    stdout(&holdline(
        &cluster,
        &["snapshot", "restore", &file, "--key-file", &key, "--config", &config],
    ));
    cluster.start_all().await.unwrap();
    cli(&cluster, "snapshot load-cdrs before.hlb --key-file backup.key");
    assert!(cli(&cluster, "tenant list").contains("mixed-1-1-3"));
    register(&cluster, "8001", 1).await;
    cluster.pass().unwrap();
}

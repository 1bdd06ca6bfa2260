//! Rolling upgrades. `holdline` supports formats 1 and 2. `holdline-next` also supports the test-only
//! format 3, which changes the layout of user records.

use std::assert_matches;
use std::fs;
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use holdline_cluster_tests::cluster::{Cluster, ClusterOptions, built_binary};
use holdline_cluster_tests::phone::Phone;
use holdline_cluster_tests::stage::Stage;
use holdline_cluster_tests::ua::InDialog;
use holdline_storage::engine::{KeyRange, Read as _, ScanOrder, Table};
use holdline_storage::{RocksEngine, RocksOptions};
use tokio::time::{Instant, sleep};

const OLD: &str = env!("CARGO_PKG_VERSION");
const PASSWORD: &str = "correct horse battery";
const LIMIT: Duration = Duration::from_secs(30);

fn next_binary() -> PathBuf {
    built_binary("holdline-next").unwrap()
}

/// Restarts a node with `holdline-next`, or with `holdline`.
async fn switch_binary(cluster: &mut Cluster, id: u64, is_next: bool) {
    cluster.kill(id).unwrap();
    cluster.node(id).unwrap().program = is_next.then(next_binary);
    cluster.restart(id).unwrap();
    cluster.wait_healthy(LIMIT).await.unwrap();
}

pub(crate) async fn format_of(cluster: &Cluster, id: u64) -> u8 {
    cluster.admin(id).health().await.unwrap().format
}

/// Waits until every running node reports format 3 and has recorded it in its data directory.
async fn wait_upgraded(cluster: &Cluster) {
    let deadline = Instant::now() + LIMIT;
    for node in cluster.nodes().filter(|node| node.started()) {
        let identity = || fs::read_to_string(node.data_dir.join("IDENTITY")).unwrap();
        while format_of(cluster, node.id).await != 3 || !identity().starts_with("format 3\n") {
            assert!(Instant::now() < deadline, "node {}: {}", node.id, identity());
            sleep(Duration::from_millis(50)).await;
        }
    }
}

/// Runs a command without a terminal, and returns whether it succeeded and what it printed.
fn run(cluster: &Cluster, args: &[&str]) -> (bool, String) {
    let output = cluster.unconfirmed(args).stdin(Stdio::null()).output().unwrap();
    let printed = [output.stdout, output.stderr].concat();
    (output.status.success(), String::from_utf8_lossy(&printed).into_owned())
}

/// Waits until `holdline upgrade finalize` without `--yes` fails with `reason`.
async fn wait_not_finalized(cluster: &Cluster, reason: &str) {
    crate::until(reason, async || {
        let (is_done, printed) = run(cluster, &["upgrade", "finalize"]);
        !is_done && printed.contains(reason)
    })
    .await;
}

/// Starts a stopped node, and checks that it exits with an error that contains `reason`.
pub(crate) async fn assert_start_fails(cluster: &mut Cluster, id: u64, reason: &str) {
    cluster.restart(id).unwrap();
    let node = cluster.node(id).unwrap();
    assert!(!node.wait_exit(LIMIT).await.unwrap().success());
    let log = fs::read_to_string(&node.log).unwrap();
    assert!(log.contains(reason), "{log}");
}

pub(crate) fn add_user(cluster: &Cluster, user: &str) {
    let file = cluster.dir().join("users.csv");
    fs::write(&file, format!("{user}@{},{PASSWORD},acme\n", cluster.sip(1).ip())).unwrap();
    let output = cluster.operator(&["user", "import", file.to_str().unwrap()]).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

/// Registers a user, which succeeds only if its record is decoded correctly.
pub(crate) async fn register(cluster: &Cluster, user: &str, node: u64) {
    let local = cluster.site().backup();
    let domain = cluster.sip(1).ip().to_string();
    let mut phone = Phone::new(local, user, &domain, PASSWORD, local).await.unwrap();
    assert_eq!(phone.register(cluster.sip(node), 600).await.unwrap().status, 200, "{user}");
}

/// Stops a node, and returns the version of each user record on its disk, ordered by user.
async fn stop_and_read_user_versions(cluster: &mut Cluster, id: u64) -> Vec<u8> {
    let node = cluster.node(id).unwrap();
    node.terminate(LIMIT).await.unwrap();
    let engine = RocksEngine::open(&node.data_dir.join("db"), &RocksOptions::default()).unwrap();
    let mut versions = Vec::new();
    let all = KeyRange { from: &[], to: &[0xff] };
    engine
        .scan(Table::Users, all, ScanOrder::Forward, &mut |_, value| {
            versions.extend(value.first());
            ControlFlow::Continue(())
        })
        .unwrap();
    versions
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_is_upgraded_node_by_node_and_can_roll_back_until_it_is_finalized() {
    let options = ClusterOptions { registrar: true, ..ClusterOptions::default() };
    let mut stage = Stage::open(&options, 1).await.unwrap();
    let mut calls = stage.bring_up(6, 1).await.unwrap();
    for id in [1, 2] {
        switch_binary(&mut stage.cluster, id, true).await;
        calls.extend(stage.bring_up(2, id).await.unwrap());
    }

    wait_not_finalized(&stage.cluster, "node 3 runs an older version").await;
    switch_binary(&mut stage.cluster, 3, true).await;
    calls.extend(stage.bring_up(2, 3).await.unwrap());
    wait_not_finalized(&stage.cluster, "add --yes").await;
    let (is_healthy, status) = run(&stage.cluster, &["status"]);
    assert!(is_healthy && status.contains("format 3 is not finalized"), "{status}");
    let (_, doctor) = run(&stage.cluster, &["doctor"]);
    assert!(doctor.contains("advisory: upgrade"), "{doctor}");

    // The cluster stays at format 2, so the old binary reads what the new one has written.
    add_user(&stage.cluster, "8001");
    for id in 1..=3 {
        assert_eq!(format_of(&stage.cluster, id).await, 2, "node {id}");
    }
    assert_eq!(stop_and_read_user_versions(&mut stage.cluster, 1).await, [1]);
    wait_not_finalized(&stage.cluster, "node 1 is down").await;
    stage.cluster.node(1).unwrap().program = None;
    stage.cluster.restart(1).unwrap();
    stage.cluster.wait_healthy(LIMIT).await.unwrap();
    register(&stage.cluster, "8001", 1).await;

    switch_binary(&mut stage.cluster, 1, true).await;
    calls.extend(stage.bring_up(2, 1).await.unwrap());
    wait_not_finalized(&stage.cluster, "add --yes").await;
    for result in ["now uses format 3", "already uses format 3"] {
        let (is_done, printed) = run(&stage.cluster, &["upgrade", "finalize", "--yes"]);
        assert!(is_done && printed.contains(result), "{printed}");
    }
    wait_upgraded(&stage.cluster).await;

    // New records have version 3, and those of version 1 are still read.
    add_user(&stage.cluster, "8002");
    register(&stage.cluster, "8002", 2).await;
    let users = stage.cluster.admin(2).users().await.unwrap();
    assert_eq!(users.len(), 2, "{users:?}");
    assert_eq!(stop_and_read_user_versions(&mut stage.cluster, 2).await, [1, 3]);

    // There is no rollback after the finalization.
    stage.cluster.node(2).unwrap().program = None;
    assert_start_fails(&mut stage.cluster, 2, "has format 3, but").await;
    stage.cluster.node(2).unwrap().program = Some(next_binary());
    stage.cluster.restart(2).unwrap();
    stage.cluster.wait_healthy(LIMIT).await.unwrap();
    register(&stage.cluster, "8001", 2).await;

    stage.hang_up(&calls).await.unwrap();
    stage.expect_unharmed(calls).await.unwrap();
    stage.cluster.pass().unwrap();
}

/// Runs `holdline upgrade`, with `holdline` for the old version and `holdline-next` for any other.
async fn upgrade(cluster: &mut Cluster, args: &[&str], status: i32) -> (String, Vec<u64>) {
    upgrade_with(cluster, args, status, |version| (version != OLD).then(next_binary)).await
}

/// Runs `holdline upgrade` with a hook that has this test restart each node, with the `program` for
/// the requested version. Returns the output and the restarted nodes.
pub(crate) async fn upgrade_with(
    cluster: &mut Cluster,
    args: &[&str],
    status: i32,
    program: impl Fn(&str) -> Option<PathBuf>,
) -> (String, Vec<u64>) {
    let order = cluster.dir().join("order");
    let log = cluster.dir().join("upgrade.log");
    let hook = "echo $UPGRADE_NODE $UPGRADE_VERSION > order.tmp && mv order.tmp order";
    let mut command = cluster.unconfirmed(&[&["upgrade", "--timeout", "60s"], args].concat());
    if !args.contains(&"--exec") {
        command.args(["--exec", hook]);
    }
    let file = fs::File::create(&log).unwrap();
    command.current_dir(cluster.dir()).stdout(file.try_clone().unwrap()).stderr(file);
    let mut child = command.stdin(Stdio::null()).spawn().unwrap();
    let mut restarted = Vec::new();
    while child.try_wait().unwrap().is_none() {
        if let Ok(text) = fs::read_to_string(&order) {
            fs::remove_file(&order).unwrap();
            let (id, version) = text.trim().split_once(' ').unwrap();
            let id = id.parse().unwrap();
            let health = cluster.any_admin().unwrap().health().await.unwrap();
            let node = health.members.iter().find(|member| member.id == id).unwrap();
            assert!(node.draining && node.slots_owned == 0, "{health:#?}");
            cluster.node(id).unwrap().terminate(LIMIT).await.unwrap();
            cluster.node(id).unwrap().program = program(version);
            cluster.restart(id).unwrap();
            restarted.push(id);
        }
        sleep(Duration::from_millis(20)).await;
    }
    let output = fs::read_to_string(log).unwrap();
    assert_eq!(child.wait().unwrap().code(), Some(status), "{output}");
    (output, restarted)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_upgrade_command_goes_back_resumes_and_keeps_all_calls() {
    let mut stage = Stage::open(&ClusterOptions::default(), 1).await.unwrap();
    let mut calls = Vec::new();
    for id in 1..=3 {
        calls.extend(stage.bring_up(2, id).await.unwrap());
    }
    let cluster = &mut stage.cluster;
    let new = format!("{OLD}+next");

    let (output, _) = upgrade(cluster, &[&format!("{OLD}-2")], 2).await;
    assert!(output.contains("the version of a package"), "{output}");
    let (output, _) = upgrade(cluster, &[OLD], 0).await;
    assert!(output.contains("none was restarted"), "{output}");

    let (output, _) = upgrade(cluster, &[&new, "--exec", "exit 9"], 1).await;
    assert!(output.contains("failed (exit status: 9); it is back in service"), "{output}");
    cluster.wait_healthy(LIMIT).await.unwrap();

    let (output, restarted) = upgrade(cluster, &["9.9.9"], 1).await;
    assert!(
        output.contains(&format!("version {new}; it is back in service with {OLD}")),
        "{output}"
    );
    assert_matches!(restarted[..], [there, back] if there == back, "{restarted:?}");

    // An interrupted run has left the leader drained. It goes first, although it would be last.
    let leader = cluster.leader().await.unwrap();
    cluster.admin(leader).send(holdline_api::drain_node(leader)).await.unwrap();
    let (output, restarted) = upgrade(cluster, &[&new], 0).await;
    assert_eq!((restarted.len(), restarted[0], format_of(cluster, 1).await), (3, leader, 2));
    assert_eq!(output.matches("passed a test call").count(), 3, "{output}");
    let pending = "format 3 is not finalized, so a rollback is still possible";
    assert!(output.contains(&format!("all 3 nodes run {new}\n{pending}")), "{output}");
    assert!(output.ends_with("holdline upgrade finalize\n"), "{output}");

    stage.hang_up(&calls).await.unwrap();
    stage.expect_unharmed(calls).await.unwrap();
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_upgrade_command_restarts_no_fixed_address_that_a_call_still_uses() {
    let options = ClusterOptions { address_scope: Some("node"), ..ClusterOptions::default() };
    let mut stage = Stage::open(&options, 1).await.unwrap();
    let new = format!("{OLD}+next");
    let rejects = InDialog { status: 488, ..InDialog::ACCEPTS };
    let mut calls = Vec::new();
    for id in 1..=3 {
        calls.extend(stage.bring_up_with(1, id, Some(rejects)).await.unwrap());
    }
    let args = ["upgrade", &new, "--timeout", "8s", "--exec", "exit 9"];
    let output = stage.cluster.operator(&args).output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    for words in ["timed out", "is still used by", "(rejected)", "it is back in service"] {
        assert!(errors.contains(words), "{words}: {output:?}");
    }
    stage.cluster.wait_healthy(LIMIT).await.unwrap();

    // No command calls such a node drained.
    let printed = |args: &[&str]| {
        String::from_utf8(stage.cluster.operator(args).output().unwrap().stdout).unwrap()
    };
    printed(&["node", "drain", "2"]);
    crate::until("status names the call", async || printed(&["status"]).contains("(rejected)"))
        .await;
    for args in [&["status"][..], &["doctor"], &["node", "drain", "2"]] {
        let text = printed(args);
        assert!(text.contains(" in call ") && !text.contains("is drained"), "{args:?}: {text}");
    }
    printed(&["node", "undrain", "2"]);
    stage.cluster.wait_healthy(LIMIT).await.unwrap();
    stage.hang_up(&calls).await.unwrap();

    let mut moving = Vec::new();
    for id in 1..=3 {
        moving.extend(stage.bring_up_with(2, id, Some(InDialog::ACCEPTS)).await.unwrap());
    }
    let (output, restarted) = upgrade(&mut stage.cluster, &[&new], 0).await;
    assert_eq!(restarted.len(), 3, "{output}");
    stage.hang_up(&moving).await.unwrap();
    calls.extend(moving);
    let verdict = stage.verify_answered(calls).await.unwrap();
    assert!(verdict.clean(), "{verdict:#?}");
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_upgrade_command_touches_no_node_while_another_is_down() {
    let mut cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
    switch_binary(&mut cluster, 3, true).await;
    cluster.kill(3).unwrap();
    let admin = cluster.admin(1);
    let new = format!("{OLD}+next");
    crate::until("node 3 is down", async || {
        admin.health().await.is_ok_and(|health| health.has_quorum() && health.voters_alive == 2)
    })
    .await;
    let output = cluster.operator(&["upgrade", &new, "--timeout", "1s"]).output().unwrap();
    assert_eq!((output.status.code(), &output.stdout[..]), (Some(7), &b""[..]), "{output:?}");
    assert!(admin.health().await.unwrap().members.iter().all(|member| !member.draining));

    // The node that is down can itself be rolled back.
    let output = cluster.operator(&["upgrade", OLD, "--timeout", "3s"]).output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(printed.contains(&format!("node 3: changing from {new} to {OLD}")), "{output:?}");
    assert!(printed.contains("run: systemctl restart holdline"), "{output:?}");
    cluster.set_quiet(true);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_cluster_has_the_newest_format_and_an_empty_old_binary_cannot_join_it() {
    let mut cluster = Cluster::prepare(&ClusterOptions::default()).unwrap();
    for id in 1..=3 {
        cluster.node(id).unwrap().program = Some(next_binary());
    }
    cluster.start_all().await.unwrap();
    wait_upgraded(&cluster).await;
    cluster.kill(3).unwrap();
    let node = cluster.node(3).unwrap();
    fs::remove_dir_all(&node.data_dir).unwrap();
    node.program = None;
    assert_start_fails(&mut cluster, 3, "up to 2").await;
    cluster.set_quiet(true);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_data_directory_of_a_newer_format_is_rejected_and_left_unchanged() {
    let options = ClusterOptions { nodes: 1, ..ClusterOptions::default() };
    let mut cluster = Cluster::prepare(&options).unwrap();
    let data = cluster.dir().join("node-1");
    fs::create_dir(&data).unwrap();
    let identity = format!("format 3\nnode 1\ncluster {}\n", options.name);
    fs::write(data.join("IDENTITY"), &identity).unwrap();
    assert_start_fails(&mut cluster, 1, "has format 3, but").await;
    assert_eq!(fs::read_to_string(data.join("IDENTITY")).unwrap(), identity);
    assert_eq!(fs::read_dir(&data).unwrap().count(), 1, "no file may be added");
    cluster.set_quiet(true);
}

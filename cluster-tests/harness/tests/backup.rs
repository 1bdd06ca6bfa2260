//! Backup and restore: a cluster is backed up during calls, loses all its disks and is restored.

use std::fs;
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Output;
use std::time::Duration;

use holdline_api as api;
use holdline_api::{ClientError, MemberKind};
use holdline_cluster_tests::cluster::{Admin, Cluster, ClusterOptions};
use holdline_cluster_tests::phone::Phone;
use holdline_cluster_tests::stage::Stage;
use holdline_storage::backup::{CdrUpload, FrameReader, verify_state};
use holdline_storage::encryption::EncryptionKey;
use serde_json::Value;
use tokio::time::Instant;

use crate::configuration::{assert_needs_confirmation, assert_rejected, cli};
use crate::until;

const PASSWORD: &str = "correct horse battery";
const TOP_UP: [&str; 6] = ["tenant", "top-up", "caller", "900", "--key", "before-the-backup"];
const LOAD_ALL: &str = "snapshot load-cdrs second.hlb cluster.hlb first.hlb --key-file backup.key";
const LIMITS: &str = r#"
status = 429
[[class]]
name = "all"
assured = "500/s"
burst = 500
"#;

/// Runs a CLI command against the running nodes, if any.
pub(crate) fn holdline(cluster: &Cluster, args: &[&str]) -> Output {
    let urls: Vec<_> = cluster.running().map(|id| cluster.admin(id).url().to_owned()).collect();
    let mut command = cluster.command();
    if !urls.is_empty() {
        command.arg("--url").arg(urls.join(","));
    }
    command.args(args).output().unwrap()
}

pub(crate) fn stdout(output: &Output) -> String {
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Returns the standard error of a command that must fail.
fn stderr(output: &Output) -> String {
    assert!(!output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
    String::from_utf8_lossy(&output.stderr).into_owned()
}

pub(crate) fn secret(dir: &Path, name: &str, text: &str) -> String {
    let path = dir.join(name);
    let open = fs::File::options().create(true).truncate(true).write(true).mode(0o600).open(&path);
    open.unwrap().write_all(text.as_bytes()).unwrap();
    path.to_str().unwrap().to_owned()
}

/// Waits until a list has `count` items on every running node.
async fn wait_listed<T: std::fmt::Debug>(
    cluster: &Cluster,
    count: usize,
    list: impl AsyncFn(&Admin) -> Result<Vec<T>, ClientError>,
) {
    let end = Instant::now() + Duration::from_secs(10);
    for node in cluster.running() {
        loop {
            // After a restore, a node rejects requests for CDRs until it has copied them.
            let seen = list(&cluster.admin(node)).await;
            if seen.as_ref().is_ok_and(|items| items.len() == count) {
                break;
            }
            assert!(Instant::now() < end, "node {node} does not list {count}: {seen:?}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}

/// Returns the state that a restore must preserve.
async fn documents(cluster: &Cluster) -> Value {
    let admin = cluster.any_admin().unwrap();
    let mut retention = admin.fetch(api::get_cdr_retention()).await.unwrap();
    // A restore pauses purging, and a grace period does not run while the cluster is down.
    retention.paused = false;
    let pending = retention.pending.take().map(|change| change.retention_s);
    serde_json::json!({
        "users": admin.users().await.unwrap(),
        "registrations": admin.registrations().await.unwrap(),
        "retention": (retention, pending),
        "disabled": admin.fetch(api::get_trunk("backup")).await.unwrap().trunk.disabled_since,
        "limits": admin.fetch(api::get_limits()).await.unwrap().config,
    })
}

/// Returns the IDs of the CDRs exported after `after`.
fn exported(cluster: &Cluster, after: Option<&String>) -> Vec<String> {
    let after = after.map(|id| ["--after", id.as_str()]);
    let args: Vec<&str> =
        ["cdr", "export"].into_iter().chain(after.into_iter().flatten()).collect();
    let output = holdline(cluster, &args);
    assert_eq!(output.status.code(), Some(if after.is_some() { 6 } else { 0 }), "{output:?}");
    let text = String::from_utf8_lossy(&output.stdout);
    let records = text.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    records.map(|record| record["id"].as_str().unwrap().to_owned()).collect()
}

async fn prepare(stage: &mut Stage, dir: &Path) {
    let cluster = &stage.cluster;
    let users = dir.join("users.csv");
    fs::write(&users, format!("8001@users.test,{PASSWORD},acme\n8002@users.test,{PASSWORD}\n"))
        .unwrap();
    stdout(&holdline(cluster, &["user", "import", users.to_str().unwrap()]));
    let limits = dir.join("limits.toml");
    fs::write(&limits, LIMITS).unwrap();
    stdout(&holdline(cluster, &["limit", "set", limits.to_str().unwrap()]));
    stdout(&holdline(cluster, &["cdr", "retention", "set", "30d", "--yes"]));
    stdout(&holdline(cluster, &["trunk", "disable", "backup"]));
    crate::balance::make_prepaid(cluster);
    stdout(&holdline(cluster, &TOP_UP));
    wait_listed(cluster, 2, Admin::users).await;
    let local = cluster.site().backup();
    let mut phone = Phone::new(local, "8001", "users.test", PASSWORD, local).await.unwrap();
    assert_eq!(phone.register(cluster.sip(1), 3_600).await.unwrap().status, 200);
    wait_listed(cluster, 1, Admin::registrations).await;
}

/// Ends 20 calls, and returns their numbers. A full backup has the first ten, and an incremental one
/// the next five.
async fn save_chain(stage: &mut Stage) -> Vec<String> {
    let mut finished = Vec::new();
    for (count, file) in
        [(10, Some("first.hlb")), (5, Some("second.hlb --incremental-from first.hlb")), (5, None)]
    {
        let calls = stage.bring_up(count, 1).await.unwrap();
        stage.hang_up(&calls).await.unwrap();
        stage.cdrs_of(&calls).await.unwrap();
        finished.extend(calls);
        if let Some(file) = file {
            cli(&stage.cluster, &format!("snapshot save {file} --key-file backup.key"));
        }
    }
    finished
}

async fn is_awaiting(admin: &Admin) -> bool {
    let reasons = admin.health().await.unwrap().reasons;
    reasons.iter().any(|reason| reason.code == "cdrs_awaited" && !reason.resolved)
}

/// Kills node 1 in the middle of an upload, repeats the load without it, and starts it again.
async fn load_through_a_crash(cluster: &mut Cluster) {
    const LIMIT: Duration = Duration::from_secs(30);
    let file = fs::File::open(cluster.dir().join("first.hlb")).unwrap();
    let mut reader = FrameReader::begin(file).unwrap();
    reader.unlock(Some(&EncryptionKey::new([7; 32]))).unwrap();
    verify_state(&mut reader).unwrap();
    let query = api::LoadCdrsQuery { cluster_id: reader.header().cluster.to_string() };
    let (body, mut sender) = std::io::pipe().unwrap();
    sender.write_all(&CdrUpload::encode(&reader.next_cdrs().unwrap().unwrap()).unwrap()).unwrap();
    let admin = cluster.admin(1).with_timeout(LIMIT);
    let all = api::AwaitedQuery::default();
    let awaited = async || admin.fetch(api::get_awaited_cdrs(&all)).await.unwrap();
    let before = awaited().await;
    let crash = async {
        until("node 1 has stored the batch", async || awaited().await != before).await;
        cluster.kill(1).unwrap();
        drop(sender);
    };
    let (uploaded, ()) = tokio::join!(admin.upload(api::load_cdrs(&query), body), crash);
    assert!(uploaded.is_err(), "{uploaded:?}");

    cluster.leader().await.unwrap();
    let is_silent = |health: &api::ClusterHealthView| {
        health.members.iter().any(|member| member.id == 1 && member.has_all_cdrs.is_none())
    };
    let what = "node 1 no longer counts as a copy";
    cluster.wait(LIMIT, what, |reports| reports.iter().all(is_silent)).await.unwrap();
    assert_rejected(cluster, "cdr accept-loss", "node 1 does not respond");
    assert!(cli(cluster, LOAD_ALL).contains("The members are copying them"));
    let survivor = cluster.admin(2);
    until("both survivors have the CDRs", async || !is_awaiting(&survivor).await).await;
    cluster.start_all().await.unwrap();
    let is_complete = |health: &api::ClusterHealthView| {
        health.members.iter().all(|member| member.has_all_cdrs == Some(true))
    };
    let what = "node 1 has fetched the rest";
    cluster.wait(LIMIT, what, |reports| reports.iter().all(is_complete)).await.unwrap();
}

/// Loads the CDRs into a cluster that is ready without them, at first without the middle backup.
async fn load_chain(cluster: &Cluster) {
    let admin = cluster.admin(1);
    assert!(is_awaiting(&admin).await);
    assert_rejected(cluster, "cdr list", "snapshot load-cdrs");
    for action in ["save", "inspect"] {
        let command = ["snapshot", action, "early.hlb", "--key-file", "backup.key"];
        let output = cluster.operator(&command).current_dir(cluster.dir()).output().unwrap();
        let printed = format!("{output:?}");
        assert_eq!(output.status.code(), Some(6), "{printed}");
        assert!(printed.contains("(incomplete)") && !printed.contains("(full)"), "{printed}");
    }
    let newest = admin.request("GET", "/v1/cdrs?reverse=true").await.unwrap().body;
    let newest: Value = serde_json::from_str(&newest).unwrap();
    assert_eq!(newest["items"].as_array().unwrap().len(), 10, "the calls that the restore ended");
    let counted = async || admin.request("GET", "/v1/stats").await.unwrap().body;
    assert!(counted().await.contains("from before the restore"));

    let purge = "cdr purge --before 2126-01-01 --force";
    assert_needs_confirmation(cluster, purge, "also gives up the awaited CDRs from 0.0");

    let load = ["snapshot", "load-cdrs", "first.hlb", "cluster.hlb", "--key-file", "backup.key"];
    let output = cluster.operator(&load).current_dir(cluster.dir()).output().unwrap();
    assert_eq!(output.status.code(), Some(6), "{output:?}");
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(printed.contains("15 CDRs loaded"), "{printed}");
    assert!(printed.contains("a backup between first.hlb ("), "{printed}");
    let second = fs::read(cluster.dir().join("second.hlb")).unwrap();
    fs::write(cluster.dir().join("cut.hlb"), &second[..second.len() - 100]).unwrap();
    let load = ["snapshot", "load-cdrs", "cut.hlb", "--key-file", "backup.key"];
    let output = cluster.operator(&load).current_dir(cluster.dir()).output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(printed.contains("use another copy of cut.hlb ("), "{output:?}");
    assert!(cli(cluster, LOAD_ALL).contains("5 CDRs loaded"));
    assert!(cli(cluster, LOAD_ALL).contains("nothing to load"));
    until("most members have the CDRs", async || !is_awaiting(&admin).await).await;
    let is_complete = async || !counted().await.contains("from before the restore");
    until("the statistics include the loaded CDRs", is_complete).await;
}

/// Checks that a truncated, damaged, foreign or missing backup, or a wrong key, is rejected with a
/// specific error and creates nothing.
fn assert_bad_backups_are_rejected(cluster: &Cluster, file: &Path, key: &str, other: &str) {
    let dir = cluster.dir();
    let whole = fs::read(file).unwrap();
    let write_variant = |name: &str, bytes: &[u8]| -> PathBuf {
        let path = dir.join(name);
        fs::write(&path, bytes).unwrap();
        path
    };
    let mut damaged = whole.clone();
    // A restore reads only the state, which follows the header.
    let in_state = 1_000;
    damaged[in_state] ^= 1;
    let config = dir.join("node-1.toml");
    let restore = |file: &Path, key: &str| {
        let file = file.to_str().unwrap();
        let config = config.to_str().unwrap();
        stderr(&holdline(
            cluster,
            &["snapshot", "restore", file, "--config", config, "--key-file", key],
        ))
    };
    for (text, what) in [
        (restore(&write_variant("cut", &whole[..in_state]), key), "is truncated at byte"),
        (restore(&write_variant("flipped", &damaged), key), "is corrupt at byte"),
        (
            restore(&write_variant("alien", b"PK\x03\x04 something else"), key),
            "not a Holdline backup",
        ),
        (restore(file, other), "is encrypted with key"),
        (restore(&dir.join("missing"), key), "missing: No such file"),
    ] {
        assert!(text.contains(what), "{what}: {text}");
        assert!(!dir.join("node-1").exists(), "{what}: no data directory may be created");
    }
    let file = file.display();
    let config = config.display();
    let line = format!("snapshot restore {file} --config {config} --key-file {key}");
    let line = format!("{line} --old-cluster-key-file missing");
    let text = stderr(&holdline(cluster, &line.split(' ').collect::<Vec<_>>()));
    assert!(text.contains("nothing was changed") && !dir.join("node-1").exists(), "{text}");
}

/// A restore bills the active calls up to the time of the backup.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_time_of_a_stale_backup_stops_when_the_quorum_is_lost() {
    let mut stage = Stage::open(&ClusterOptions::default(), 1).await.unwrap();
    stage.bring_up(1, 1).await.unwrap();
    let cluster = &mut stage.cluster;
    secret(cluster.dir(), "backup.key", &"07".repeat(32));
    for id in [2, 3] {
        cluster.kill(id).unwrap();
    }
    until("node 1 has no quorum", async || !cluster.admin(1).ready().await).await;
    let time_of = |file: &str| {
        cli(cluster, &format!("snapshot save {file} --key-file backup.key --stale"));
        let file = fs::File::open(cluster.dir().join(file)).unwrap();
        FrameReader::begin(file).unwrap().header().metadata.at.now
    };
    assert_eq!(time_of("first.hlb"), time_of("second.hlb"));
    cluster.set_quiet(true);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_is_restored_from_a_backup_after_losing_all_disks() {
    let options = ClusterOptions { registrar: true, ..ClusterOptions::default() };
    let mut stage = Stage::open(&options, 1).await.unwrap();
    let dir = stage.cluster.dir().to_owned();
    prepare(&mut stage, &dir).await;
    let key = secret(&dir, "backup.key", &"07".repeat(32));
    let finished = save_chain(&mut stage).await;
    let billed = stage.cdrs_of(&finished).await.unwrap();
    let last = billed.iter().map(|cdr| cdr.id.to_string()).next_back().unwrap();
    stdout(&holdline(&stage.cluster, &["cdr", "consumer", "create", "billing", "--start", &last]));
    let up = stage.bring_up(10, 2).await.unwrap();

    let other = secret(&dir, "other.key", &"08".repeat(32));
    let file = dir.join("cluster.hlb");
    let path = file.to_str().unwrap();
    let before = documents(&stage.cluster).await;
    let earlier = dir.join("second.hlb");
    let save = [
        "snapshot",
        "save",
        path,
        "--key-file",
        &key,
        "--incremental-from",
        earlier.to_str().unwrap(),
    ];
    let output = holdline(&stage.cluster, &save);
    stdout(&output);
    let printed = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(
        printed.contains("encrypted with key") && printed.contains("at log index"),
        "{printed}"
    );
    assert!(stderr(&holdline(&stage.cluster, &save)).contains("exists"));
    let bytes = fs::read(&file).unwrap();
    assert!(
        !bytes.windows(11).any(|window| window == b"@users.test"),
        "the backup must be encrypted"
    );
    let piped = holdline(&stage.cluster, &["snapshot", "save", "-", "--key-file", &key]);
    assert!(piped.stdout.starts_with(b"HLBKUP\0"), "a backup on standard output");
    let text =
        stdout(&holdline(&stage.cluster, &["snapshot", "inspect", path, "--key-file", &key]));
    assert!(text.contains("cdrs       5\n") && text.contains("users      2\n"), "{text}");
    assert!(text.contains("(incremental)"), "{text}");
    assert!(
        stdout(&holdline(&stage.cluster, &["snapshot", "inspect", path]))
            .contains("checksums verified")
    );

    // The restore ends the calls that were active at backup time. These later CDRs are not in the
    // backup.
    stage.hang_up(&up).await.unwrap();
    stage.cluster.wait_cdrs(30, Duration::from_secs(10)).await.unwrap();
    let seen = exported(&stage.cluster, None);
    for id in 1..=3 {
        stage.cluster.kill(id).unwrap();
    }
    let config = dir.join("node-1.toml");
    let restore = ["snapshot", "restore", path, "--key-file", &key, "--config"];
    let rejected = holdline(&stage.cluster, &[&restore[..], &[config.to_str().unwrap()]].concat());
    assert!(
        stderr(&rejected).contains("is not empty"),
        "an existing data directory must not be overwritten"
    );
    for id in 1..=3 {
        fs::rename(dir.join(format!("node-{id}")), dir.join(format!("lost-{id}"))).unwrap();
    }
    assert_bad_backups_are_rejected(&stage.cluster, &file, &key, &other);
    let restore = [&restore[..], &[config.to_str().unwrap()]].concat();
    let output = holdline(&stage.cluster, &restore);
    assert!(stdout(&output).contains("10 calls ended"), "{output:?}");
    stage.cluster.start_all().await.unwrap();
    load_chain(&stage.cluster).await;

    wait_listed(&stage.cluster, 30, Admin::cdrs).await;
    assert_eq!(documents(&stage.cluster).await, before);
    stdout(&holdline(&stage.cluster, &TOP_UP));
    crate::balance::assert_reconciles(&stage.cluster, "900").await;
    let after = stage.cluster.any_admin().unwrap().cdrs().await.unwrap();
    let kept = after.iter().filter(|cdr| finished.iter().any(|n| n == cdr.number()));
    let kept: Vec<_> = kept.map(|cdr| format!("{cdr:?}")).collect();
    let billed: Vec<_> = billed.iter().map(|cdr| format!("{cdr:?}")).collect();
    assert_eq!(kept, billed, "CDRs of calls that ended before the backup");
    let ended: Vec<_> = after.iter().filter(|cdr| up.iter().any(|n| n == cdr.number())).collect();
    assert_eq!(ended.len(), 10, "each active call is billed once, up to the time of the backup");
    assert!(ended.iter().all(|cdr| cdr.hangup_by.as_str() == "switch"), "{ended:?}");
    assert_eq!(stage.cluster.any_admin().unwrap().calls().await.unwrap().len(), 0);
    let fresh = stage.bring_up(5, 3).await.unwrap();
    stage.hang_up(&fresh).await.unwrap();
    stage.expect_unharmed(fresh).await.unwrap();
    let new = exported(&stage.cluster, seen.last());
    assert!(new.len() == 15 && !new.iter().any(|id| seen.contains(id)), "{new:?} after {seen:?}");
    restore_again(stage, &restore, &new).await;
}

/// Restores the same backup again. The CDRs in `seen` were exported between the two restores.
async fn restore_again(mut stage: Stage, restore: &[&str], seen: &[String]) {
    let before = stage.cluster.admin(1).health().await.unwrap().cluster_id;
    cli(
        &stage.cluster,
        "snapshot save sibling.hlb --incremental-from cluster.hlb --key-file backup.key",
    );
    for id in 1..=3 {
        stage.cluster.kill(id).unwrap();
        fs::remove_dir_all(&stage.cluster.node(id).unwrap().data_dir).unwrap();
    }
    stdout(&holdline(&stage.cluster, restore));
    stage.cluster.start_all().await.unwrap();
    assert_ne!(stage.cluster.admin(1).health().await.unwrap().cluster_id, before);
    let foreign = "snapshot load-cdrs first.hlb sibling.hlb --key-file backup.key";
    assert_rejected(&stage.cluster, foreign, "neither this cluster nor one from which");
    load_through_a_crash(&mut stage.cluster).await;
    wait_listed(&stage.cluster, 30, Admin::cdrs).await;
    let fresh = stage.bring_up(5, 3).await.unwrap();
    stage.hang_up(&fresh).await.unwrap();
    let new = exported(&stage.cluster, seen.last());
    assert!(new.len() == 15 && !new.iter().any(|id| seen.contains(id)), "{new:?} after {seen:?}");
    for (after, words) in [
        (seen[0].as_str(), "was restored from a backup since your cursor"),
        ("280000000000000.0", "is from this cluster"),
    ] {
        let output = holdline(&stage.cluster, &["cdr", "export", "--after", after]);
        let printed = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(6) && printed.contains(words), "{output:?}");
    }
    stdout(&holdline(&stage.cluster, &["cdr", "consumer", "create", "has-seen-nothing"]));
    stdout(&holdline(&stage.cluster, &["cdr", "export", "--consumer", "has-seen-nothing"]));
    let none = ["cdr", "export", "--after", &seen[0], "--tenant", "no-such-tenant"];
    let output = holdline(&stage.cluster, &none);
    assert_eq!(
        (output.status.code(), output.stdout.len()),
        (Some(6), 0),
        "the restore is reported even if no CDR matches"
    );
    // A cursor from after the restore crosses none.
    stdout(&holdline(&stage.cluster, &["cdr", "export", "--after", &new[0]]));
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_removed_before_the_backup_can_be_a_member_of_the_restored_cluster() {
    const LIMIT: Duration = Duration::from_secs(30);
    let mut stage = Stage::open(&ClusterOptions::default(), 1).await.unwrap();
    let dir = stage.cluster.dir().to_owned();
    stage.cluster.admin(1).remove_member(3).await.unwrap();
    stage.cluster.node(3).unwrap().wait_exit(LIMIT).await.unwrap();
    let key = secret(&dir, "backup.key", &"07".repeat(32));
    let file = dir.join("cluster.hlb");
    let path = file.to_str().unwrap();
    stdout(&holdline(&stage.cluster, &["snapshot", "save", path, "--key-file", &key]));
    for id in 1..=3 {
        if id != 3 {
            stage.cluster.kill(id).unwrap();
        }
        fs::rename(dir.join(format!("node-{id}")), dir.join(format!("lost-{id}"))).unwrap();
    }
    let config = dir.join("node-1.toml");
    let args =
        ["snapshot", "restore", path, "--key-file", &key, "--config", config.to_str().unwrap()];
    stdout(&holdline(&stage.cluster, &args));
    stage.cluster.start_all().await.unwrap();
    stage.cluster.wait_healthy(LIMIT).await.unwrap();
    let members = stage.cluster.admin(1).members().await.unwrap();
    assert_eq!(members.state(3), Some(MemberKind::Voter), "{members:?}");
    // Its slots must fail over like those of any other member.
    let mut calls = stage.bring_up(20, 3).await.unwrap();
    stage.cluster.kill(3).unwrap();
    calls.extend(stage.bring_up(20, 1).await.unwrap());
    stage.hang_up(&calls).await.unwrap();
    stage.expect_unharmed(calls).await.unwrap();
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_under_another_name_contacts_no_trunk_or_sink_until_it_is_resumed() {
    let carrier = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let sink = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let more = format!(
        "[[trunk]]\nname = 'real'\nrole = 'carrier'\naddress = '{}'\nprobe = true\n\
         [[sink]]\nname = 'billing'\ntype = 'https'\nurl = 'https://{}/cdrs'\n",
        carrier.local_addr().unwrap(),
        sink.local_addr().unwrap()
    );
    let options = ClusterOptions { nodes: 1, more, ..ClusterOptions::default() };
    let mut stage = Stage::open(&options, 1).await.unwrap();
    let calls = stage.bring_up(1, 1).await.unwrap();
    stage.hang_up(&calls).await.unwrap();
    let cluster = &mut stage.cluster;
    let dir = cluster.dir().to_owned();
    let key = secret(&dir, "backup.key", &"07".repeat(32));
    let [file, config, resumed] = ["cluster.hlb", "node-1.toml", "resumed.toml"]
        .map(|name| dir.join(name).to_str().unwrap().to_owned());
    stdout(&holdline(cluster, &["snapshot", "save", &file, "--key-file", &key]));
    fs::write(&resumed, stdout(&holdline(cluster, &["config", "show"]))).unwrap();
    cluster.wipe(1).unwrap();
    let name = format!("name = \"{}\"", options.name);
    let text = fs::read_to_string(&config).unwrap();
    assert!(text.contains(&name), "{text}");
    fs::write(&config, text.replace(&name, "name = \"rehearsal\"")).unwrap();
    let restore = ["snapshot", "restore", &file, "--key-file", &key, "--config", &config];
    assert!(stdout(&holdline(cluster, &restore)).contains("outbound traffic is paused"));

    let mut datagram = [0; 2_000];
    let moment = Duration::from_millis(10);
    while carrier.try_recv(&mut datagram).is_ok() {}
    while tokio::time::timeout(moment, sink.accept()).await.is_ok() {}
    cluster.restart(1).unwrap();
    cluster.init().await.unwrap();
    until("the node is ready", async || cluster.admin(1).ready().await).await;
    stdout(&holdline(cluster, &["snapshot", "load-cdrs", &file, "--key-file", &key]));
    // The trunk is down once its probes have gone unanswered.
    until("the trunk is down", async || {
        let trunks = stdout(&holdline(cluster, &["trunk", "list"]));
        trunks.lines().any(|line| line.starts_with("real") && line.contains("down"))
    })
    .await;
    let reasons = cluster.admin(1).health().await.unwrap().reasons;
    let has = |code: &str| reasons.iter().any(|reason| reason.code == code);
    assert!(has("outbound_paused") && !has("trunk_down"), "{reasons:?}");
    assert!(carrier.try_recv(&mut datagram).is_err(), "the carrier was contacted");
    assert!(tokio::time::timeout(moment, sink.accept()).await.is_err(), "the sink was contacted");

    stdout(&holdline(cluster, &["config", "apply", &resumed, "--yes"]));
    let limit = Duration::from_secs(60);
    tokio::time::timeout(limit, sink.accept()).await.unwrap().unwrap();
    tokio::time::timeout(limit, carrier.recv(&mut datagram)).await.unwrap().unwrap();
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_under_another_name_takes_no_address_of_the_original() {
    let mut cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
    let dir = cluster.dir().to_owned();
    let key = secret(&dir, "backup.key", &"07".repeat(32));
    let [file, config] =
        ["cluster.hlb", "node-1.toml"].map(|name| dir.join(name).to_str().unwrap().to_owned());
    stdout(&holdline(&cluster, &["snapshot", "save", &file, "--key-file", &key]));
    (1..=3).for_each(|id| cluster.wipe(id).unwrap());
    let mut node: toml::Table = fs::read_to_string(&config).unwrap().parse().unwrap();
    node["cluster"]["name"] = "rehearsal".into();
    for key in ["members", "seeds"] {
        node["cluster"][key].as_array_mut().unwrap().truncate(1);
    }
    fs::write(&config, node.to_string()).unwrap();
    stdout(&holdline(
        &cluster,
        &["snapshot", "restore", &file, "--key-file", &key, "--config", &config],
    ));
    let others = [2, 3].map(|id| cluster.sip(id).ip().to_string());
    let before = cluster.node(1).unwrap().log_tail(usize::MAX).len();
    cluster.restart(1).unwrap();
    cluster.init().await.unwrap();
    until("the node is ready", async || cluster.admin(1).ready().await).await;
    let log = cluster.node(1).unwrap().log_tail(usize::MAX).split_off(before);
    assert!(others.iter().all(|ip| !log.contains(&format!("{ip}:"))), "{log}");
    cluster.pass().unwrap();
}

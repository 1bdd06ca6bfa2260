//! The copies of the CDRs while disks are replaced and members removed, with a slow backfill.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Output;
use std::time::Duration;

use holdline_api as api;
use holdline_api::{AuditQuery, CdrView, CdrsQuery, ClientError, Reason};
use holdline_cluster_tests::cluster::{Admin, Cluster};

use crate::records::{cluster, commits, total};
use crate::until;

const LIMIT: Duration = Duration::from_secs(90);

/// Starts a cluster whose log no longer contains its CDRs.
async fn start(bytes_per_s: u64) -> Cluster {
    let cluster = cluster(bytes_per_s).await;
    commits(&cluster.admin(1), 200).await;
    cluster
}

fn run(cluster: &Cluster, args: &[&str]) -> (Option<i32>, String, String) {
    let Output { status, stdout, stderr } = cluster.operator(args).output().unwrap();
    (status.code(), String::from_utf8(stdout).unwrap(), String::from_utf8(stderr).unwrap())
}

async fn has_reason(admin: &Admin, code: &str) -> bool {
    // A resolved problem stays listed until its alarm has cleared.
    let is_it = |reason: &Reason| reason.code == code && !reason.resolved;
    admin.health().await.is_ok_and(|health| health.reasons.iter().any(is_it))
}

/// Empties a node, and waits only until it votes again.
async fn rebuild(cluster: &mut Cluster, id: u64) {
    cluster.wipe(id).unwrap();
    cluster.restart(id).unwrap();
    let admin = cluster.admin(id);
    until("the node votes again", async || {
        let checks = admin.request("GET", "/readyz?verbose").await;
        checks.is_ok_and(|response| {
            response.body.contains("[+] failover") && response.body.contains("[+] formed")
        })
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wiping_each_node_in_turn_when_it_is_ready_loses_no_cdr() {
    let mut cluster = start(1_500_000).await;
    for id in 1..=3 {
        rebuild(&mut cluster, id).await;
        cluster.wait_healthy(LIMIT).await.unwrap();
        let metrics = cluster.admin(id).metrics().await.unwrap();
        let fetched = metrics.sum("holdline_cdrs_processed_total", &["task=\"backfill\""]);
        assert!(fetched >= 0.9 * total() as f64, "node {id} is ready with {fetched} CDRs");
    }
    let (code, lines, errors) = run(&cluster, &["cdr", "export"]);
    assert_eq!((code, lines.lines().count() as u64), (Some(0), total()), "{errors}");
    cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_only_copy_is_removed_only_by_force_and_its_loss_blocks_nothing() {
    let mut cluster = start(20_000).await;
    for id in 1..=2 {
        rebuild(&mut cluster, id).await;
    }
    let admin = cluster.admin(1);
    let rejection = async || match admin.remove_member(3).await {
        Err(ClientError::Rejected(problem)) if problem.status == 409 => problem.detail,
        other => panic!("the removal was not rejected: {other:?}"),
    };
    assert!(rejection().await.contains("node 3 has the only copy of CDRs from "));
    cluster.kill(3).unwrap();
    until("node 3 is down", async || {
        admin.members().await.is_ok_and(|members| members.votes.alive == 2)
    })
    .await;
    assert!(rejection().await.contains("node 3 may have the only copy of CDRs from "));
    until("the CDRs are unavailable", async || has_reason(&admin, "cdrs_unavailable").await).await;
    until("a stopped holder keeps no other node from being ready", async || admin.ready().await)
        .await;

    // Nothing was given up: the backfill continues when the holder is back.
    cluster.restart(3).unwrap();
    until("one copy is left", async || has_reason(&admin, "cdr_copies_low").await).await;
    until("node 3 is ready", async || cluster.admin(3).ready().await).await;
    let has_counted =
        async || admin.health().await.is_ok_and(|health| health.cdr_copies == Some(1));
    until("node 1 has heard from node 3", has_counted).await;
    assert_eq!(admin.health().await.unwrap().failure_tolerance, 0);
    assert!(!admin.ready().await);
    until("a node that is fetching CDRs serves calls", async || {
        admin.request("GET", "/readyz").await.is_ok_and(|response| response.status == 200)
    })
    .await;
    // The call of CDR 3.1, which only node 3 has.
    let call_id = format!("{:032x}@192.0.2.1", 300_001);
    // The first page can end where node 1's own CDRs do.
    let query = |cursor| CdrsQuery { call_id: Some(call_id.clone()), cursor, ..Default::default() };
    let found: Vec<CdrView> =
        admin.pages(None, |cursor| api::list_cdrs(&query(cursor)).reading()).await.unwrap();
    assert!(found.iter().any(|cdr| cdr.caller_call_id == call_id), "{found:?}");

    let (code, _, errors) = run(&cluster, &["member", "remove", "3", "--force", "--yes"]);
    assert_eq!(code, Some(0), "{errors}");
    cluster.node(3).unwrap().wait_exit(LIMIT).await.unwrap();
    cluster.forget(3);
    loss_blocks_nothing(&mut cluster).await;
    cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_cdrs_come_back_from_a_backup_or_a_quarantined_store() {
    for is_backup in [true, false] {
        let mut cluster = start(20_000).await;
        let [key, file, store] =
            ["key", "backup", "quarantine"].map(|name| cluster.dir().join(name));
        std::fs::write(&key, "ab".repeat(32)).unwrap();
        std::fs::set_permissions(&key, Permissions::from_mode(0o600)).unwrap();
        let config = cluster.node(3).unwrap().config.clone();
        let [key, file, store, config] =
            [&key, &file, &store, &config].map(|path| path.to_str().unwrap());
        assert_eq!(run(&cluster, &["snapshot", "save", file, "--key-file", key]).0, Some(0));
        for id in 1..=2 {
            rebuild(&mut cluster, id).await;
        }
        cluster.kill(3).unwrap();
        std::fs::create_dir(store).unwrap();
        let database = cluster.node(3).unwrap().data_dir.join("db");
        std::fs::rename(database, format!("{store}/db")).unwrap();
        rebuild(&mut cluster, 3).await;
        let admin = cluster.admin(1);
        until("the CDRs are lost", async || has_reason(&admin, "cdrs_lost").await).await;
        let call_id = format!("{:032x}@192.0.2.1", 300_001);
        until("the index has passed the loss", async || admin.ready().await).await;

        let source =
            if is_backup { [file, "--key-file", key] } else { [store, "--config", config] };
        let (code, lines, errors) =
            run(&cluster, &[&["snapshot", "load-cdrs"], &source[..]].concat());
        assert_eq!(code, Some(0), "{lines}{errors}");
        until("the loss is over", async || !has_reason(&admin, "cdrs_lost").await).await;
        cluster.kill(1).unwrap();
        cluster.restart(1).unwrap();
        until("the node has all CDRs after a restart", async || {
            admin.cdrs().await.is_ok_and(|cdrs| cdrs.len() as u64 == total())
        })
        .await;
        let query =
            |cursor| CdrsQuery { call_id: Some(call_id.clone()), cursor, ..Default::default() };
        let found: Vec<CdrView> =
            admin.pages(None, |cursor| api::list_cdrs(&query(cursor)).reading()).await.unwrap();
        assert!(found.iter().any(|cdr| cdr.caller_call_id == call_id), "{found:?}");
        cluster.pass().unwrap();
    }
}

async fn loss_blocks_nothing(cluster: &mut Cluster) {
    let admin = cluster.admin(1);
    let has_alarm = async || run(cluster, &["alarm", "list"]).1.contains("cdrs_lost");
    until("the alarm is raised", &has_alarm).await;
    for id in 1..=2 {
        // Each node fetches what only the other one had received.
        let admin = cluster.admin(id);
        until("the node is ready", async || admin.ready().await).await;
        crate::stats::complete(&admin, None).await;
    }
    let (code, lines, errors) = run(cluster, &["cdr", "export"]);
    assert!(code == Some(6) && errors.contains("are lost"), "{code:?}: {errors}");
    let kept = lines.lines().count();
    assert!((1..total()).contains(&(kept as u64)), "{kept}");
    assert_eq!(cluster.admin(2).cdrs().await.unwrap().len(), kept);

    let [key, file] = ["backup.key", "backup"].map(|name| cluster.dir().join(name));
    std::fs::write(&key, "ab".repeat(32)).unwrap();
    std::fs::set_permissions(&key, Permissions::from_mode(0o600)).unwrap();
    let [key, file] = [&key, &file].map(|path| path.to_str().unwrap());
    let (code, _, errors) = run(cluster, &["snapshot", "save", file, "--key-file", key]);
    assert!(code == Some(0) && errors.contains("the backup lacks CDRs from "), "{errors}");

    let (code, accepted, errors) = run(cluster, &["cdr", "accept-loss", "--yes"]);
    assert!(code == Some(0) && accepted.contains("accepted the loss of CDRs from "), "{errors}");
    until("the loss is no reason any more", async || !has_reason(&admin, "cdrs_lost").await).await;
    until("the acceptance is audited", async || {
        let newest = api::list_audit(&AuditQuery { reverse: true, ..Default::default() });
        admin.send(newest).await.unwrap().body.contains("accepted the loss of CDRs")
    })
    .await;
    let purged = admin.request("POST", "/v1/cdrs/purge?before=2100-01-01&yes=true").await.unwrap();
    assert!(purged.body.contains(&format!(":{kept}}}")), "{}", purged.body);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restarted_survivor_that_is_still_backfilling_is_saved_and_restored() {
    let mut cluster = start(20_000).await;
    rebuild(&mut cluster, 1).await;
    let [key, file, config] = ["key", "backup", "node-1.toml"].map(|name| cluster.dir().join(name));
    std::fs::write(&key, "ab".repeat(32)).unwrap();
    std::fs::set_permissions(&key, Permissions::from_mode(0o600)).unwrap();
    let [key, file, config] = [&key, &file, &config].map(|path| path.to_str().unwrap());
    let time_file = cluster.node(1).unwrap().data_dir.join("TIME");
    until("node 1 has saved the time", async || time_file.exists()).await;
    for id in [2, 3] {
        cluster.wipe(id).unwrap();
    }
    cluster.kill(1).unwrap();
    cluster.restart(1).unwrap();
    let admin = cluster.admin(1);
    until("node 1 responds", async || admin.health().await.is_ok()).await;
    let (code, _, errors) =
        run(&cluster, &["snapshot", "save", file, "--key-file", key, "--stale"]);
    assert!(code == Some(6) && errors.contains("the backup lacks CDRs from "), "{errors}");

    cluster.wipe(1).unwrap();
    let restore = ["snapshot", "restore", file, "--key-file", key, "--config", config];
    let output = cluster.command().args(restore).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    for id in 1..=3 {
        cluster.restart(id).unwrap();
    }
    cluster.init().await.unwrap();
    until("the CDRs are awaited", async || has_reason(&admin, "cdrs_awaited").await).await;
    for id in 1..=3 {
        until("the node is ready", async || cluster.admin(id).ready().await).await;
    }
    let (code, lines, errors) = run(&cluster, &["snapshot", "load-cdrs", file, "--key-file", key]);
    assert!(code == Some(6) && lines.contains("are still awaited"), "{lines}{errors}");
    let (code, lines, errors) = run(&cluster, &["cdr", "accept-loss"]);
    assert!(code == Some(0) && lines.contains("accepted the loss of CDRs from "), "{errors}");
    let (code, _, errors) = run(&cluster, &["cdr", "export"]);
    assert!(code == Some(6) && errors.contains("are lost"), "{code:?}: {errors}");
    cluster.pass().unwrap();
}

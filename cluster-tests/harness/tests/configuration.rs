//! The cluster configuration: seeded from a file, then changed while calls are active and leaders fail.

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Output};
use std::time::Duration;

use holdline_api as api;
use holdline_cluster_tests::cluster::{Cluster, ClusterOptions};
use holdline_cluster_tests::phone::Phone;
use holdline_cluster_tests::sipp::{Scenario, SippPlan};
use holdline_cluster_tests::stage::Stage;
use serde_json::{Value, json};
use tokio::time::Instant;

const LIMIT: Duration = Duration::from_secs(20);

/// Runs a command that must succeed, and returns its output.
pub(crate) fn run_ok(command: &mut Command) -> String {
    let Output { status, stdout, stderr } = command.output().unwrap();
    let printed = String::from_utf8(stdout).unwrap();
    let errors = String::from_utf8_lossy(&stderr);
    assert!(status.success(), "{command:?}: {printed}{errors}");
    printed
}

/// Runs a CLI command line that must succeed, and returns its output.
pub(crate) fn cli(cluster: &Cluster, line: &str) -> String {
    run_ok(cluster.operator(&line.split(' ').collect::<Vec<_>>()).current_dir(cluster.dir()))
}

/// Checks that a CLI command fails with an error that contains `why`.
pub(crate) fn assert_rejected(cluster: &Cluster, line: &str, why: &str) {
    assert_fails(cluster, cluster.operator(&line.split(' ').collect::<Vec<_>>()), why);
}

/// Checks that a CLI command needs `--yes` because of this effect.
pub(crate) fn assert_needs_confirmation(cluster: &Cluster, line: &str, effect: &str) {
    assert_fails(cluster, cluster.unconfirmed(&line.split(' ').collect::<Vec<_>>()), effect);
}

fn assert_fails(cluster: &Cluster, mut command: Command, why: &str) {
    let output = command.current_dir(cluster.dir()).output().unwrap();
    let printed = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && printed.contains(why), "{command:?}: {printed}");
}

pub(crate) fn write(cluster: &Cluster, name: &str, text: &str) {
    let path = cluster.dir().join(name);
    std::fs::write(&path, text).unwrap();
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o600)).unwrap();
}

/// Waits until all nodes use the same configuration version, at least `version`, and returns it.
async fn wait_active(cluster: &Cluster, version: u64) -> u64 {
    let until = Instant::now() + LIMIT;
    loop {
        let mut versions = BTreeSet::new();
        for id in cluster.running() {
            // A starting node has no metrics yet.
            let metrics = cluster.admin(id).metrics().await;
            let found = metrics.map_or(0.0, |metrics| metrics.sum("holdline_config_version", &[]));
            versions.insert(found as u64);
        }
        match versions.first() {
            Some(found) if versions.len() == 1 && *found >= version => return *found,
            _ => assert!(
                Instant::now() < until,
                "active versions are {versions:?}, expected {version}"
            ),
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Calls a number through a node, and returns whether the call succeeded.
async fn call(cluster: &Cluster, through: u64, number: &str, name: &str) -> bool {
    let site = cluster.site();
    let scenario = Scenario::Ours("uac.xml");
    let mut plan = SippPlan::caller(scenario, site.sipp_caller(), cluster.sip(through), 1, 1);
    plan.number = number.to_owned();
    let report = plan.start(cluster.dir(), name).unwrap().wait(LIMIT).await.unwrap();
    report.failed == 0 && report.successful == 1
}

#[tokio::test]
async fn one_command_adds_a_carrier_on_all_nodes_and_can_be_rolled_back() {
    let mut cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
    let file = cluster.dir().join("cluster.toml");
    let text = cluster.initial_config();
    let path = file.to_str().unwrap().to_owned();
    let dir = cluster.dir().to_owned();
    let carrier = cluster.site().address(61, 5060);
    let callee = SippPlan::callee(Scenario::Ours("uas.xml"), carrier);
    let callee = callee.start(&dir, "carrier").unwrap();
    // Applying the initial configuration again creates no version.
    let taken = run_ok(&mut cluster.operator(&["config", "apply", &path]));
    assert_eq!(taken, "version 1 is active\n");
    assert_eq!(wait_active(&cluster, 1).await, 1);
    let more = format!(
        "[[trunk]]\nname = \"carrier-c\"\naddress = \"{carrier}\"\nsources = []\n\
         [[route]]\nprefix = \"77\"\ntrunks = [\"carrier-c\"]\n"
    );
    std::fs::write(&file, format!("{text}{more}")).unwrap();
    let planned = run_ok(&mut cluster.operator(&["config", "plan", &path]));
    assert!(planned.contains("added: route \"77\": trunks carrier-c\n"), "{planned}");
    assert!(planned.ends_with("dry run, nothing was changed; version 1 is active\n"), "{planned}");
    assert!(!call(&cluster, 2, "771", "too-early").await, "a plan must not change anything");
    let applied =
        run_ok(&mut cluster.operator(&["config", "apply", &path, "--comment", "carrier C"]));
    assert!(applied.ends_with("version 2 is active\n"), "{applied}");
    for through in 1..=3 {
        assert!(call(&cluster, through, "771", &format!("through-{through}")).await);
    }
    // A second administrator's stale change fails and shows the first one's change.
    let late = cluster.operator(&["config", "apply", &path, "--if-version", "1"]).output().unwrap();
    let printed = String::from_utf8_lossy(&late.stderr).into_owned();
    assert!(!late.status.success() && printed.contains("version 2"), "{printed}");
    assert!(printed.contains("added: trunk \"carrier-c\""), "{printed}");
    // An invalid file is rejected with a suggestion, and changes nothing.
    std::fs::write(
        &file,
        format!("{text}{more}[[route]]\nprefix = \"78\"\ntrunks = [\"carier-c\"]\n"),
    )
    .unwrap();
    let faulty = cluster.operator(&["config", "apply", &path]).output().unwrap();
    let printed = String::from_utf8_lossy(&faulty.stderr).into_owned();
    assert!(
        !faulty.status.success() && printed.contains("did you mean \"carrier-c\"?"),
        "{printed}"
    );
    // The configuration survives a restart of all nodes.
    for id in 1..=3 {
        cluster.kill(id).unwrap();
    }
    for id in 1..=3 {
        cluster.restart(id).unwrap();
    }
    cluster.wait_healthy(LIMIT).await.unwrap();
    wait_active(&cluster, 2).await;
    assert!(call(&cluster, 3, "771", "after-all").await);
    let back = run_ok(&mut cluster.operator(&["config", "rollback"]));
    assert!(back.contains("removed: trunk \"carrier-c\""), "{back}");
    wait_active(&cluster, 3).await;
    assert!(!call(&cluster, 1, "771", "rolled-back").await);
    let history = run_ok(&mut cluster.operator(&["config", "history"]));
    assert!(history.contains("carrier C\n  added: route \"77\""), "{history}");
    callee.end().await.unwrap();
    cluster.pass().unwrap();
}

#[tokio::test]
async fn unconfirmed_change_is_rolled_back_even_if_the_leader_dies() {
    let mut cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
    let text = cluster.initial_config();
    let change = |text: &str, within: u64| json!({"text": text, "confirm_within_s": within});
    let admin = cluster.admin(1);
    for (version, within) in [(2, 60), (3, 3)] {
        let text = format!("{text}[retention]\ncdrs = \"{version}00d\"\n# {version}\n");
        let set = admin.put("/v1/config", &change(&text, within)).await.unwrap();
        assert_eq!(set.status, 200, "{}", set.body);
        if version == 2 {
            run_ok(&mut cluster.operator(&["config", "confirm"]));
        }
    }
    let leader = cluster.leader().await.unwrap();
    cluster.kill(leader).unwrap();
    assert_eq!(wait_active(&cluster, 4).await, 4);
    let other = cluster.running().next().unwrap();
    let now = cluster.admin(other).fetch(api::get_config()).await.unwrap();
    assert!(now.text.ends_with("# 2\n"), "{now:?}");
    assert_eq!(now.comment, "version 3 was not confirmed");
    let kept = cluster.admin(other).fetch(api::get_cdr_retention()).await.unwrap();
    assert_eq!(kept.pending.map(|change| change.retention_s), Some(200 * 86_400));
    cluster.restart(leader).unwrap();
    wait_active(&cluster, 4).await;
    let history = cli(&cluster, "config history");
    assert_eq!(history.matches("never confirmed, and rolled back").count(), 1, "{history}");
    cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_call_is_lost_during_changes_and_each_version_is_stored_once() {
    changes_beside_calls(10, 12).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an optimized build and an idle machine; run with make chaos"]
async fn no_call_is_lost_at_300_cps_with_a_change_per_second_and_two_leader_kills() {
    changes_beside_calls(100, 60).await;
}

/// Sends `rate` CPS to each node, applies a new version every second and kills two leaders. Each
/// version renames the caller's tenant and the callee's trunk, so a CDR shows which version made
/// each decision.
async fn changes_beside_calls(rate: u32, seconds: u32) {
    // At 300 CPS, three nodes and SIPp leave two cores no capacity for a takeover, and 503 is correct.
    let options = ClusterOptions { overload: rate < 100, ..ClusterOptions::default() };
    let mut cluster = Cluster::start(&options).await.unwrap();
    // The calls of a removed tenant would be ended, so every version has all of them.
    let tenants = (0..=seconds).map(|mark| format!("[[tenant]]\nname = 'v{mark}'\n"));
    let text = cluster.initial_config() + &tenants.collect::<String>();
    let marked = |mark: u32| {
        let text = text.replace("tenant = \"sipp-caller\"", &format!("tenant = \"v{mark}\""));
        text.replace("\"sipp-callee\"", &format!("\"v{mark}\""))
            + &format!("[[limits.concurrent]]\nname = \"all\"\ncalls = {}\n", 90_000 + mark)
    };
    let mut accepted = vec![(apply(&cluster, 0, &marked(0)).await.unwrap(), 0)];
    let dir = cluster.dir().to_owned();
    let site = cluster.site();
    let callee = SippPlan::callee(Scenario::Ours("uas.xml"), site.sipp_callee());
    let callee = callee.start(&dir, "callee").unwrap();
    let callers = [1_u16, 2, 3].map(|node| {
        let local = (site.sipp_caller().ip(), 5070 + node).into();
        let to = cluster.sip(node.into());
        let plan = SippPlan::caller(Scenario::Ours("uac.xml"), local, to, seconds * rate, rate);
        SippPlan { hold_ms: 1_500, ..plan }.start(&dir, &format!("caller-{node}")).unwrap()
    });
    let mut each_second = tokio::time::interval(Duration::from_secs(1));
    let mut dead = None;
    for mark in 1..=seconds {
        each_second.tick().await;
        if mark % (seconds / 2) == seconds / 6 {
            cluster.wait_healthy(LIMIT).await.unwrap();
            let leader = cluster.leader().await.unwrap();
            cluster.kill(leader).unwrap();
            dead = Some((leader, mark + 2));
        } else if let Some((node, _)) = dead.take_if(|(_, back)| *back == mark) {
            cluster.restart(node).unwrap();
        }
        accepted.extend(apply(&cluster, mark, &marked(mark)).await.map(|version| (version, mark)));
    }
    assert!(accepted.len() > seconds as usize / 2, "{accepted:?}");
    for caller in callers {
        let report = caller.wait(LIMIT * 2).await.unwrap();
        assert_eq!(
            (report.failed, report.successful),
            (0, u64::from(seconds * rate)),
            "{}",
            report.errors
        );
    }
    let newest = wait_active(&cluster, accepted.last().unwrap().0).await;
    for id in 1..=3 {
        let kept = cluster.admin(id).fetch(api::list_config_versions()).await.unwrap().items;
        assert!(kept.iter().map(|config| config.version).eq((1..=newest).rev()));
        for (version, mark) in &accepted {
            let found = kept.iter().find(|config| config.version == *version).unwrap();
            assert_eq!(found.text, marked(*mark), "version {version} at node {id}");
        }
    }
    let deciders = deciders(&cluster, 3 * seconds * rate, &accepted);
    assert!(deciders > 2, "{deciders}");
    let report = callee.end().await.unwrap();
    assert_eq!((report.failed, report.unfinished), (0, 0), "{}", report.errors);
    eprintln!(
        "{} CPS for {seconds} s, 2 leaders killed, no call lost; {newest} versions, of which \
         {deciders} routed calls",
        3 * rate
    );
    cluster.pass().unwrap();
}

/// Applies a configuration and returns its version, if known. Checks that it is already active on
/// every node that the response does not list as behind.
async fn apply(cluster: &Cluster, turn: u32, text: &str) -> Option<u64> {
    let running: Vec<u64> = cluster.running().collect();
    let admin = cluster.admin(running[turn as usize % running.len()]);
    let set = admin.set_config(text, None).await.ok()?;
    let version = set.version;
    let behind = &set.nodes_behind;
    assert!(turn > 0 || behind.is_empty(), "{set:?}");
    for id in (1..=3).filter(|id| !behind.contains(id)) {
        assert!(running.contains(&id), "{set:?}");
        // A starting node may have no metrics yet.
        if let Ok(metrics) = cluster.admin(id).metrics().await {
            assert_eq!(metrics.sum("holdline_config_version", &[]) as u64, version, "node {id}");
        }
    }
    Some(version)
}

/// Checks that each call has one CDR and was routed entirely by one version. Returns the number of
/// versions used.
fn deciders(cluster: &Cluster, calls: u32, accepted: &[(u64, u32)]) -> usize {
    let records = cli(cluster, "cdr export");
    assert_eq!(records.lines().count(), calls as usize);
    let marks = records.lines().map(|line| {
        let record: Value = serde_json::from_str(line).unwrap();
        assert_eq!(record["tenant"], record["trunk_out"], "{record}");
        if let Some((version, _)) =
            accepted.iter().find(|write| record["tenant"] == format!("v{}", write.1))
        {
            assert_eq!(record["config_version"], *version, "{record}");
        }
        record["tenant"].as_str().unwrap().to_owned()
    });
    marks.collect::<BTreeSet<_>>().len()
}

const PASSWORD: &str = "correct-horse-battery";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn domains_timers_protection_and_limits_change_without_a_restart() {
    let mut stage =
        Stage::open(&ClusterOptions { nodes: 1, ..Default::default() }, 1).await.unwrap();
    let before = stage.bring_up(1, 1).await.unwrap();
    let cluster = &stage.cluster;
    let admin = stage.cluster.admin(1);
    let local = cluster.site().address(62, 5060);
    let mut phone = Phone::new(local, "8001", "users.test", PASSWORD, local).await.unwrap();
    assert_ne!(phone.register(cluster.sip(1), 600).await.unwrap().status, 200);
    cli(cluster, "domain add users.test tenant=caller");
    write(cluster, "users.csv", &format!("8001@users.test,{PASSWORD}\n"));
    cli(cluster, "user import users.csv");
    assert!(cli(cluster, "user list").contains("caller"));
    assert_eq!(phone.register(cluster.sip(1), 600).await.unwrap().status, 200);
    // The limit and retention commands edit the configuration document.
    write(
        cluster,
        "limits.toml",
        "emergency = [\"112\"]\n[[concurrent]]\nname = \"lines\"\ncalls = 7\n",
    );
    cli(cluster, "limit set limits.toml");
    cli(cluster, "cdr retention set forever");
    let text = cli(cluster, "config show").replace("calls = 7", "calls = 8");
    assert!(
        text.contains("[emergency]\nnumbers = [\"112\"]") && text.contains("\"forever\""),
        "{text}"
    );
    let text = text.replace("[protection]", "[protection]\nsource_limit = false")
        + "[sip]\nmax_call_duration_ms = 1000\n[registrar]\nmin_expires_s = 900\n";
    write(cluster, "c.toml", &text);
    assert_ne!(admin.fetch(api::show_protection()).await.unwrap().max_sources, 0);
    cli(cluster, "config apply c.toml");
    assert_eq!(admin.fetch(api::show_protection()).await.unwrap().max_sources, 0);
    assert_eq!(admin.fetch(api::get_limits()).await.unwrap().config.concurrent[0].calls, 8);
    assert_eq!(phone.register(cluster.sip(1), 600).await.unwrap().status, 423);
    let starved = "[[limits.class]]\nname = \"x\"\nassured = \"1/h\"\nburst = 1\nmatch.operation = [\"api\"]\n";
    write(cluster, "c.toml", &(text + starved));
    assert_needs_confirmation(cluster, "config apply c.toml", "locks you out");
    cli(cluster, "config apply c.toml --confirm 5m");
    cli(cluster, "config rollback");
    let after = stage.bring_up(1, 1).await.unwrap();
    stage.wait_over(&after).await.unwrap();
    assert_eq!(stage.cdrs_of(&after).await.unwrap()[0].hangup_by.as_str(), "timer");
    stage.hang_up(&before).await.unwrap();
    assert_ne!(stage.cdrs_of(&before).await.unwrap()[1].hangup_by.as_str(), "timer");
    stage.cluster.pass().unwrap();
}

/// Returns whether a file, or any file under a directory, contains `words`.
pub(crate) fn holds(path: &Path, words: &str) -> bool {
    match std::fs::read_dir(path) {
        Ok(mut files) => files.any(|file| holds(&file.unwrap().path(), words)),
        Err(_) => String::from_utf8_lossy(&std::fs::read(path).unwrap()).contains(words),
    }
}

#[tokio::test]
async fn initial_secrets_are_encrypted_and_survive_key_rotation_and_restore() {
    let mut cluster = Cluster::prepare(&ClusterOptions { nodes: 1, ..Default::default() }).unwrap();
    let trunk = format!(
        "[[trunk]]\nname = \"c\"\naddress = \"127.0.0.1:9\"\ncredentials = {{ username = \"its-user\", password = \"{PASSWORD}\" }}\n"
    );
    cluster.seed(&trunk).unwrap();
    cluster.start_all().await.unwrap();
    wait_active(&cluster, 1).await;
    let account = cli(&cluster, "tenant auth-token default");
    let token = account.split_whitespace().find(|word| word.len() == 32).expect(&account);
    cli(&cluster, "key rotate --cluster");
    write(&cluster, "backup.key", &"07".repeat(32));
    cli(&cluster, "snapshot save c.hlb --key-file backup.key");
    cluster.node(1).unwrap().terminate(Duration::from_secs(30)).await.unwrap();
    let data = cluster.dir().join("node-1");
    let lost = cluster.dir().join("lost");
    assert!(holds(&data, "encrypted:") && !holds(&data, PASSWORD) && !holds(&data, token));
    std::fs::rename(&data, lost).unwrap();
    let file = std::fs::read_to_string(&cluster.node(1).unwrap().config).unwrap();
    write(&cluster, "node-1.toml", &file.replace(&"5e".repeat(32), &"6f".repeat(32)));
    let restore = "snapshot restore c.hlb --key-file backup.key --config node-1.toml";
    assert_rejected(&cluster, restore, "--old-cluster-key-file");
    write(&cluster, "password", PASSWORD);
    for (how, is_lost) in
        [("--old-cluster-key-file lost/cluster.key", false), ("--without-secrets", true)]
    {
        cli(&cluster, &format!("{restore} {how}"));
        cluster.start_all().await.unwrap();
        let printed = cli(&cluster, "trunk set c credentials.password=@password");
        assert_eq!(printed.contains("is replaced"), is_lost, "{printed}");
        assert_eq!(cli(&cluster, "tenant auth-token default").contains(token), !is_lost);
        cluster.kill(1).unwrap();
        std::fs::remove_dir_all(&data).unwrap();
    }
    assert!(!holds(&cluster.dir().join("node-1.log"), PASSWORD));
    cluster.pass().unwrap();
}

#[tokio::test]
async fn the_initial_configuration_is_committed_once_and_then_ignored() {
    let mut cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
    cli(&cluster, "profile add added-later");
    for id in 1..=3 {
        cluster.kill(id).unwrap();
    }
    cluster.seed("[[tenant]]\nname = \"ignored\"\n").unwrap();
    cluster.start_all().await.unwrap();
    std::fs::remove_file(cluster.dir().join("cluster.toml")).unwrap();
    cluster.kill(1).unwrap();
    cluster.start_all().await.unwrap();
    let versions = cluster.admin(1).fetch(api::list_config_versions()).await.unwrap();
    let [second, first] = &versions.items[..] else { panic!("{versions:?}") };
    assert_eq!((&*first.author, &first.text), ("holdline", &cluster.initial_config()));
    assert!(second.text.contains("added-later"), "{second:?}");
    cluster.pass().unwrap();
}

#[tokio::test]
async fn an_invalid_initial_configuration_stops_the_node() {
    let mut cluster = Cluster::prepare(&ClusterOptions { nodes: 1, ..Default::default() }).unwrap();
    cluster.seed("[[route]]\nprefix = \"7\"\ntrunks = [\"missing\"]\n").unwrap();
    cluster.restart(1).unwrap();
    // The node may exit before it responds.
    let _exited = cluster.init().await;
    let node = cluster.node(1).unwrap();
    assert!(!node.wait_exit(LIMIT).await.unwrap().success());
    let log = node.log_tail(40);
    assert!(log.contains("cluster.toml:") && log.contains("\"missing\""), "{log}");
    cluster.pass().unwrap();
}

#[tokio::test]
async fn a_node_is_not_ready_and_processes_no_sip_until_the_cluster_is_configured() {
    let mut cluster = Cluster::prepare(&ClusterOptions { nodes: 1, ..Default::default() }).unwrap();
    let file = std::fs::read_to_string(&cluster.node(1).unwrap().config).unwrap();
    write(&cluster, "node-1.toml", &file.replace("initial_config", "# initial_config"));
    cluster.restart(1).unwrap();
    cluster.init().await.unwrap();
    let admin = cluster.admin(1);
    let deadline = Instant::now() + LIMIT;
    loop {
        let checks = admin
            .request("GET", "/readyz?verbose")
            .await
            .map(|response| response.body)
            .unwrap_or_default();
        let failed: Vec<_> = checks.lines().filter(|line| line.starts_with("[-]")).collect();
        if matches!(failed[..], [only] if only.starts_with("[-] configuration")) {
            break;
        }
        assert!(Instant::now() < deadline, "{checks}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let from = cluster.site().caller();
    let to = cluster.sip(1);
    let caller = tokio::net::UdpSocket::bind(from).await.unwrap();
    let invite = format!(
        "INVITE sip:1001@{to} SIP/2.0\r\nVia: SIP/2.0/UDP {from};branch=z9hG4bKearly\r\nMax-Forwards: 70\r\n\
         From: <sip:a@{from}>;tag=a\r\nTo: <sip:1001@{to}>\r\nCall-ID: early\r\nCSeq: 1 INVITE\r\n\
         Contact: <sip:a@{from}>\r\nContent-Length: 0\r\n\r\n"
    );
    let response = async |within| {
        caller.send_to(invite.as_bytes(), to).await.unwrap();
        let mut buffer = Vec::with_capacity(2_048);
        tokio::time::timeout(within, caller.recv_buf(&mut buffer)).await.ok()?.unwrap();
        String::from_utf8(buffer).ok()
    };
    assert_eq!(response(Duration::from_millis(500)).await, None);
    assert_rejected(&cluster, "tenant add acme", "has no configuration yet");
    cli(&cluster, "config apply cluster.toml");
    // The caller's retransmission is now accepted.
    let trying = loop {
        if let Some(text) = response(Duration::from_millis(500)).await {
            break text;
        }
        assert!(Instant::now() < deadline + LIMIT, "no response");
    };
    assert!(trying.starts_with("SIP/2.0 100"), "{trying}");
    cluster.wait_healthy(LIMIT).await.unwrap();
    cluster.pass().unwrap();
}

#[tokio::test]
async fn limit_and_retention_commands_create_versions_that_can_be_rolled_back() {
    let cluster = Cluster::start(&ClusterOptions { nodes: 1, ..Default::default() }).await.unwrap();
    let admin = cluster.admin(1);
    let enforced = async || {
        let limits = admin.fetch(api::get_limits()).await.unwrap();
        let retention = admin.fetch(api::get_cdr_retention()).await.unwrap();
        (limits.config, retention)
    };
    let initial = enforced().await;
    assert_needs_confirmation(&cluster, "cdr retention set 30d", "from 90d to 30d");
    write(&cluster, "limits.toml", "[[class]]\nname = \"all\"\nassured = \"10/s\"\nburst = 10\n");
    for (command, change, version) in [
        ("limit set limits.toml", "limits.class \"all\"", 2),
        ("limit concurrent add lines calls=7", "\"lines\": calls 7", 4),
        ("cdr retention set 30d", "[retention]", 6),
    ] {
        cli(&cluster, &format!("{command} --comment why --if-version {}", version - 1));
        assert_ne!(enforced().await, initial, "{command}");
        let newest = &admin.fetch(api::list_config_versions()).await.unwrap().items[0];
        assert_eq!((newest.version, &*newest.comment), (version, "why"));
        assert!(newest.changes[0].contains(change), "{newest:?}");
        cli(&cluster, "config rollback");
        assert_eq!(enforced().await, initial, "{command}");
    }
    cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slip_in_a_script_destroys_nothing() {
    let mut stage =
        Stage::open(&ClusterOptions { nodes: 1, ..Default::default() }, 1).await.unwrap();
    let calls = stage.bring_up(2, 1).await.unwrap();
    stage.hang_up(&calls).await.unwrap();
    stage.cdrs_of(&calls).await.unwrap();
    let cluster = &stage.cluster;
    let deck = |rows: u32| {
        (0..rows).fold("prefix,rate\n".to_owned(), |all, row| format!("{all}49{row:02},0.01\n"))
    };
    write(cluster, "all.csv", &deck(100));
    write(cluster, "two.csv", &deck(2));
    write(cluster, "users.csv", &format!("8001@users.test,{PASSWORD}\n"));
    write(cluster, "part.toml", "[[tenant]]\nname = \"new\"\n");
    for line in [
        "domain add users.test tenant=caller",
        "user import users.csv --replace",
        "cdr consumer create billing",
        "deck apply callee all.csv --currency EUR --yes",
    ] {
        let words: Vec<_> = line.split(' ').collect();
        run_ok(cluster.unconfirmed(&words).current_dir(cluster.dir()));
    }
    let before = cli(cluster, "config show");
    write(cluster, "users.csv", &format!("8001@users.test,{PASSWORD}2\n"));
    for (line, effect) in [
        ("config apply part.toml", "trunks: \""),
        ("config apply part.toml --confirm 5m", "resets [protection]"),
        ("deck apply callee two.csv", "removes 98 of 100 prefixes"),
        ("config rollback 2", "removes 100 of 100 prefixes"),
        ("domain remove users.test", "its 1 user can no longer register"),
        ("cdr retention set 60s --confirm 5m", "from 90d to 1min: about 2 CDRs"),
        ("cdr purge --before 2126-01-01 --force", "deletes 2 CDRs"),
        ("cdr consumer remove billing", "removes consumer"),
        ("user import users.csv --replace", "replaces the passwords of 1 existing user"),
    ] {
        assert_needs_confirmation(cluster, line, effect);
    }
    let misspelled = "limit concurrent add x calls=1 match.trunk=caler";
    assert_rejected(cluster, misspelled, "did you mean \"caller\"?");
    assert_eq!(cli(cluster, "config show"), before);
    assert_eq!(cli(cluster, "cdr export").lines().count(), 2);
    assert!(cli(cluster, "deck apply callee two.csv").contains("confirmed: removes 98 of 100"));
    stage.cluster.pass().unwrap();
}

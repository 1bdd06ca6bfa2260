//! Registrations and calls to registered users, including node failures.

use std::net::SocketAddr;
use std::process::Output;
use std::time::Duration;

use holdline_cluster_tests::cluster::{Admin, Cluster, ClusterOptions};
use holdline_cluster_tests::phone::Phone;
use holdline_cluster_tests::stage::Stage;
use holdline_cluster_tests::ua::{Agent, CalleeScript, CallerPlan, Order};
use serde_json::json;
use tokio::time::Instant;

use crate::backup::stdout;

const USERS: usize = 24;
const PASSWORD: &str = "correct horse battery";

fn options() -> ClusterOptions {
    ClusterOptions { registrar: true, ..ClusterOptions::default() }
}

/// Starts a stage whose callee is at the address for registered phones.
async fn open(options: &ClusterOptions) -> Stage {
    let mut stage = Stage::open(options, 1).await.unwrap();
    stage.callee = Agent::start(stage.cluster.site().phones(), 3).unwrap();
    stage
}

/// Runs a CLI command.
fn holdline(cluster: &Cluster, args: &[&str]) -> Output {
    cluster.operator(args).output().unwrap()
}

async fn import(cluster: &Cluster, users: &[String], domain: &str) {
    let lines = users.iter().map(|user| format!("{user}@{domain},{PASSWORD},acme\n"));
    let file = cluster.dir().join("users.csv");
    std::fs::write(&file, lines.collect::<String>()).unwrap();
    let output = holdline(cluster, &["user", "import", file.to_str().unwrap()]);
    assert!(stdout(&output).ends_with(&format!("\n{} users imported\n", users.len())));
    wait_users(cluster, users.len()).await;
}

/// Waits until `count` returns `expected` on every running node.
async fn wait_count(
    cluster: &Cluster,
    expected: usize,
    what: &str,
    count: impl AsyncFn(Admin) -> usize,
) {
    let end = Instant::now() + Duration::from_secs(5);
    for node in cluster.running() {
        while count(cluster.admin(node)).await != expected {
            assert!(Instant::now() < end, "node {node} does not have {expected} {what}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}

async fn wait_users(cluster: &Cluster, users: usize) {
    wait_count(cluster, users, "users", async |admin| admin.users().await.unwrap().len()).await;
}

async fn wait_bindings(cluster: &Cluster, bindings: usize) {
    let count = async |admin: Admin| {
        admin
            .registrations()
            .await
            .unwrap()
            .iter()
            .map(|registration| registration.bindings.len())
            .sum::<usize>()
    };
    wait_count(cluster, bindings, "bindings", count).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn users_stay_registered_and_callable_when_a_node_dies() {
    let mut stage = open(&options()).await;
    let domain = stage.cluster.sip(1).ip().to_string();
    let users: Vec<String> = (0..USERS).map(|n| format!("80{n:02}")).collect();
    import(&stage.cluster, &users, &domain).await;
    let script = CalleeScript::answer_after_ms(20);
    stage.callee.order(vec![Order::Script("80".into(), script)]).await.unwrap();
    let callee = stage.cluster.site().phones();
    let mut phones = Vec::new();
    for (user, node) in users.iter().zip([1, 2, 3].into_iter().cycle()) {
        let mut phone = Phone::new(callee, user, &domain, PASSWORD, callee).await.unwrap();
        let response = phone.register(stage.cluster.sip(node), 600).await.unwrap();
        assert_eq!(
            (response.status, response.challenges, response.stale),
            (200, 1, false),
            "{response:?}"
        );
        assert_eq!(response.contacts, [format!("<sip:{user}@{callee}>;expires=600")]);
        phones.push((phone, node));
    }
    wait_bindings(&stage.cluster, USERS).await;
    let first = stage.cluster.sip(1);
    call_all(&mut stage, &users[..USERS / 2], first).await;

    stage.cluster.kill(1).unwrap();
    let mut stale = 0;
    for (phone, node) in &mut phones {
        let response = phone.register(stage.cluster.sip(*node), 600).await.unwrap();
        assert_eq!((response.status, response.contacts.len()), (200, 1), "{response:?}");
        stale += u32::from(response.stale);
        assert_eq!(
            response.challenges,
            u32::from(response.stale),
            "only stale challenges are expected"
        );
    }
    assert!(stale > 0, "the killed node must have owned some users");
    wait_bindings(&stage.cluster, USERS).await;
    call_all(&mut stage, &users[USERS / 2..], first).await;
    assert!(stdout(&holdline(&stage.cluster, &["registration", "list"])).contains("8000@"));
    stage.cluster.pass().unwrap();
}

/// A follower applies a committed registration 90 ms late here. A call that reaches it in that
/// window must not be rejected as unregistered.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn user_registered_on_one_node_is_immediately_callable_on_another() {
    let raft = vec![("non_quorum_delay_ms".to_owned(), 90)];
    let stage = open(&ClusterOptions { raft, ..options() }).await;
    let users: Vec<String> = (0..USERS).map(|n| format!("80{n:02}")).collect();
    // A user who is called at a node's address must belong to that domain.
    let pairs = [(1, 2), (2, 3), (3, 1), (1, 3), (3, 2), (2, 1)];
    let domain = |node| stage.cluster.sip(node).ip().to_string();
    let places: Vec<_> = users.iter().zip(pairs.into_iter().cycle()).collect();
    let lines = places
        .iter()
        .map(|(user, (_, there))| format!("{user}@{},{PASSWORD},acme\n", domain(*there)));
    let file = stage.cluster.dir().join("users.csv");
    std::fs::write(&file, lines.collect::<String>()).unwrap();
    stdout(&holdline(&stage.cluster, &["user", "import", file.to_str().unwrap()]));
    wait_users(&stage.cluster, USERS).await;
    let script = CalleeScript::answer_after_ms(20);
    stage.callee.order(vec![Order::Script("80".into(), script)]).await.unwrap();
    let callee = stage.cluster.site().phones();
    for (user, (here, there)) in places {
        let domain = domain(there);
        let mut phone = Phone::new(callee, user, &domain, PASSWORD, callee).await.unwrap();
        let response = phone.register(stage.cluster.sip(here), 600).await.unwrap();
        assert_eq!(response.status, 200);
        let plan = CallerPlan::hold(user.clone(), stage.cluster.sip(there));
        stage.place(vec![plan.hang_up_after_ms(100)]).await.unwrap();
    }
    stage.wait_over(&users).await.unwrap();
    stage.expect_unharmed(users).await.unwrap();
    assert!(
        read_barriers(&stage).await > 0.0,
        "no call arrived before its REGISTER was applied, so the race was not tested"
    );
    stage.cluster.pass().unwrap();
}

/// A new user is committed by a quorum, and its REGISTER reaches a node that has not applied it
/// yet. That node must not reject the password.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_user_can_immediately_register_on_every_node() {
    let raft = vec![("non_quorum_delay_ms".to_owned(), 90)];
    let mut stage = Stage::open(&ClusterOptions { raft, ..options() }, 1).await.unwrap();
    let domain = stage.cluster.sip(1).ip().to_string();
    let callee = stage.cluster.site().phones();
    // The leader applies a write before it responds, while the non-quorum follower lags.
    let leader = stage.cluster.leader().await.unwrap();
    let admin = stage.cluster.admin(leader);
    let written = json!({ "tenant": "caller", "password": PASSWORD });
    for (n, node) in (0..USERS).zip([1, 2, 3].into_iter().cycle()) {
        let user = format!("80{n:02}");
        let mut phone = Phone::new(callee, &user, &domain, PASSWORD, callee).await.unwrap();
        let response = admin.put(&format!("/v1/users/{user}@{domain}"), &written).await.unwrap();
        assert_eq!(response.status, 200, "{}", response.body);
        let response = phone.register(stage.cluster.sip(node), 600).await.unwrap();
        assert_eq!(
            (response.status, response.challenges, response.stale),
            (200, 1, false),
            "{response:?}"
        );
    }
    assert!(
        read_barriers(&stage).await > 0.0,
        "every node already had every user, so the race was not tested"
    );
    stage.cluster.pass().unwrap();
}

/// Returns the number of read barriers that nodes issued before rejecting a request.
async fn read_barriers(stage: &Stage) -> f64 {
    let mut count = 0.0;
    for node in stage.cluster.running() {
        let metrics = stage.cluster.admin(node).metrics().await.unwrap();
        count += metrics.sum("holdline_read_barriers_total", &[]);
    }
    count
}

async fn call_all(stage: &mut Stage, users: &[String], to: SocketAddr) {
    let plan = |user: &String| CallerPlan::hold(user.clone(), to).hang_up_after_ms(200);
    stage.place(users.iter().map(plan).collect()).await.unwrap();
    stage.wait_over(users).await.unwrap();
    stage.expect_unharmed(users.to_vec()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn credentials_accepted_by_one_node_cannot_be_replayed_on_any_node() {
    let mut cluster = Cluster::start(&options()).await.unwrap();
    let users: Vec<String> = (0..9).map(|n| format!("user{n}")).collect();
    import(&cluster, &users, "users.test").await;
    let local = cluster.site().backup();
    let mut phones = Vec::new();
    for user in &users {
        let mut phone = Phone::new(local, user, "users.test", PASSWORD, local).await.unwrap();
        assert_eq!(phone.register(cluster.sip(1), 600).await.unwrap().status, 200);
        phones.push(phone);
    }
    for phone in &mut phones {
        for node in [1, 2, 3] {
            assert_eq!(phone.replay(cluster.sip(node)).await.unwrap(), 401, "at node {node}");
        }
    }
    cluster.kill(2).unwrap();
    for phone in &mut phones {
        for node in [1, 2, 3] {
            let status = phone.replay(cluster.sip(node)).await.unwrap();
            assert_eq!(status, 401, "at the address of node {node} after a takeover");
        }
    }
    let page = cluster.any_admin().unwrap().registrations().await.unwrap();
    assert!(!format!("{page:?}").contains("thief"), "{page:?}");
    cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn users_are_managed_by_the_command_line() {
    let mut cluster = Cluster::start(&options()).await.unwrap();
    let made = stdout(&holdline(&cluster, &["user", "add", "ursula@users.test", "--generate"]));
    wait_users(&cluster, 1).await;
    let local = cluster.site().backup();
    let mut phone = Phone::new(local, "ursula", "users.test", made.trim(), local).await.unwrap();
    assert_eq!(phone.register(cluster.sip(2), 120).await.unwrap().status, 200);
    assert!(stdout(&holdline(&cluster, &["user", "list"])).contains("ursula@users.test"));
    assert!(
        stdout(&holdline(&cluster, &["user", "show", "ursula@users.test"])).contains("default")
    );
    wait_bindings(&cluster, 1).await;
    let shown = stdout(&holdline(&cluster, &["registration", "show", "ursula@users.test"]));
    assert!(shown.contains(&local.to_string()) && shown.contains("120 s granted"), "{shown}");
    stdout(&holdline(&cluster, &["registration", "remove", "ursula@users.test"]));
    wait_bindings(&cluster, 0).await;
    assert_eq!(phone.query(cluster.sip(3)).await.unwrap().contacts.len(), 0);
    stdout(&holdline(&cluster, &["user", "remove", "ursula@users.test"]));
    wait_users(&cluster, 0).await;
    let rejected = phone.register(cluster.sip(1), 120).await.unwrap();
    assert_eq!((rejected.status, rejected.stale), (401, false));
    let gone = holdline(&cluster, &["user", "show", "ursula@users.test"]);
    assert_eq!(gone.status.code(), Some(4));
    for node in cluster.nodes() {
        let log = node.log_tail(10_000);
        assert!(!log.contains(made.trim()), "a password in a log: {log}");
        // Only a failed REGISTER names its user.
        for line in log.lines().filter(|line| line.contains("ursula")) {
            assert!(line.contains("registration.failed"), "personal data in a log: {line}");
        }
    }
    cluster.check_alive().unwrap();
    cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_erased_number_is_gone_from_every_node_including_one_that_was_down() {
    let mut stage = open(&options()).await;
    let domain = stage.cluster.sip(1).ip().to_string();
    let users = ["8030123456", "8030654321"].map(str::to_owned);
    import(&stage.cluster, &users, &domain).await;
    let script = CalleeScript::answer_after_ms(20);
    stage.callee.order(vec![Order::Script("80".into(), script)]).await.unwrap();
    let callee = stage.cluster.site().phones();
    let first = stage.cluster.sip(1);
    for user in &users {
        let mut phone = Phone::new(callee, user, &domain, PASSWORD, callee).await.unwrap();
        assert_eq!(phone.register(stage.cluster.sip(1), 600).await.unwrap().status, 200);
    }
    wait_bindings(&stage.cluster, 2).await;
    call_all(&mut stage, &users, first).await;
    let cluster = &mut stage.cluster;
    let found = |cluster: &Cluster, number: &str| {
        let export = stdout(&holdline(cluster, &["privacy", "export", number]));
        let export: serde_json::Value = export.parse().unwrap();
        ["cdrs", "traces", "registrations"].map(|key| export[key].as_array().unwrap().len())
    };
    assert_eq!(found(cluster, &users[0]), [1, 1, 1]);

    let cdrs = cluster.admin(1).cdrs().await.unwrap();
    let owner = cdrs.iter().find(|cdr| cdr.to.contains(&users[0])).unwrap().owners[0].node;
    cluster.kill(owner).unwrap();
    let unconfirmed = cluster.unconfirmed(&["privacy", "erase", &users[0]]).output().unwrap();
    assert!(!unconfirmed.status.success());
    let erased = holdline(cluster, &["privacy", "erase", &users[0]]);
    assert!(stdout(&erased).contains("from 1 CDR, 0 interim records, 1 binding"), "{erased:?}");
    assert!(
        String::from_utf8_lossy(&erased.stderr).contains(&format!("node {owner} did not respond"))
    );
    cluster.restart(owner).unwrap();
    cluster.wait_healthy(Duration::from_secs(60)).await.unwrap();
    for node in 1..=3 {
        for path in ["/v1/cdrs", "/v1/traces", "/v1/registrations"] {
            let body = cluster.admin(node).request("GET", path).await.unwrap().body;
            assert!(!body.contains(&users[0]), "node {node}, {path}: {body}");
            assert!(
                path == "/v1/traces" || body.contains(&users[1]),
                "node {node}, {path}: {body}"
            );
        }
    }
    assert_eq!(found(cluster, &users[0]), [0, 0, 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn imported_users_register_with_their_old_passwords_and_hashes() {
    let cluster = Cluster::start(&ClusterOptions { nodes: 1, ..options() }).await.unwrap();
    let domain = cluster.sip(1).ip().to_string();
    let hash = holdline_sip::digest::ha1("carl", &domain, "only-a-hash").md5;
    let hash: String =
        hash.iter().flat_map(|byte| format!("{byte:02x}").into_bytes()).map(char::from).collect();
    let file = format!(
        "id,username,domain,password,ha1,ha1b\n1,anna,{domain},\"a\"\"b,c\",,\n2,bert,{domain},0815,,\n3,carl,{domain},,{hash},\n"
    );
    crate::configuration::write(&cluster, "subscriber.csv", &file);
    let imported = crate::configuration::cli(&cluster, "user import subscriber.csv");
    assert!(imported.contains("2 with a weak password, 1 with only a hash"), "{imported}");
    let at = cluster.site().phones();
    for (user, password, status) in [
        ("anna", "a\"b,c", 200),
        ("bert", "0815", 200),
        ("carl", "only-a-hash", 200),
        ("carl", "", 401),
    ] {
        let mut phone = Phone::new(at, user, &domain, password, at).await.unwrap();
        assert_eq!(phone.register(cluster.sip(1), 600).await.unwrap().status, status, "{user}");
    }
    cluster.pass().unwrap();
}

//! Sinks against real destinations. jepsen's workload `sinks` adds S3, and faults between a write
//! and its commit.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;
use std::time::Duration;

use holdline_api::{self as api, CdrView, ClusterHealthView, SinkState, SinkView};
use holdline_cluster_tests::cluster::ClusterOptions;
use holdline_cluster_tests::peers::{PostgresServer, Program, STORE_SECRET};
use holdline_cluster_tests::stage::Stage;
use holdline_cluster_tests::ua::{AUTHORITY, UaCertificates};
use holdline_cluster_tests::webhook::WebhookSink;
use serde_json::Value;

use crate::backup::{secret, stdout};
use crate::configuration::cli;
use crate::until;

async fn open() -> Stage {
    let more = "[alarms]\nraise_after_ms = 200\nclear_after_ms = 200".to_owned();
    Stage::open(&ClusterOptions { more, ..ClusterOptions::default() }, 1).await.unwrap()
}

async fn add(stage: &Stage, sinks: &str) {
    let admin = stage.cluster.any_admin().unwrap();
    let text = admin.fetch(api::get_config()).await.unwrap().text;
    admin.set_config(&format!("{text}\n{sinks}"), None).await.unwrap();
}

/// Completes `count` calls through a node, and returns their CDRs in log order.
async fn calls(stage: &mut Stage, count: usize, node: u64) -> Vec<CdrView> {
    let numbers = stage.bring_up(count, node).await.unwrap();
    stage.hang_up(&numbers).await.unwrap();
    let all = stage.cdrs_of(&numbers).await.unwrap().into_iter();
    all.filter(|cdr| numbers.iter().any(|number| number == cdr.number())).collect()
}

async fn wait_sink(stage: &Stage, name: &str, holds: impl Fn(&SinkView) -> bool) -> SinkView {
    let admin = stage.cluster.any_admin().unwrap();
    let mut last = None;
    until(&format!("the state of sink {name}"), async || {
        let view = admin.fetch(api::get_sink(name)).await.ok();
        if view != last {
            eprintln!("{view:?}");
        }
        last = view;
        last.as_ref().is_some_and(&holds)
    })
    .await;
    last.unwrap()
}

async fn caught_up(stage: &Stage, name: &str) {
    wait_sink(stage, name, |sink| sink.state == SinkState::Ok && sink.pending == Some(0)).await;
}

async fn failure(stage: &Stage, name: &str, part: &str) -> String {
    let has_part = |sink: &SinkView| sink.error.as_ref().is_some_and(|error| error.contains(part));
    wait_sink(stage, name, has_part).await.error.unwrap()
}

fn ids(cdrs: &[CdrView]) -> Vec<String> {
    Vec::from_iter(BTreeSet::from_iter(cdrs.iter().map(|cdr| cdr.id.to_string())))
}

fn stored(database: &PostgresServer, table: &str) -> Vec<String> {
    database.query(&format!("SELECT id FROM {table} ORDER BY id")).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes half a minute; run by make interop"]
async fn postgres_gets_each_cdr_once_through_an_outage_a_rejected_row_and_its_own_restore() {
    let mut stage = open().await;
    let at = stage.cluster.site().address(61, 5432);
    let mut database = PostgresServer::start(at).await.unwrap();
    let deck = "prefix,rate,increment\n1,0.123457,60/60\n";
    fs::write(stage.cluster.dir().join("deck.csv"), deck).unwrap();
    cli(&stage.cluster, "deck apply retail deck.csv --currency=EUR");
    cli(&stage.cluster, "tenant set caller sell_deck=retail");
    add(&stage, &format!("{}max_lag_s = 1", database.sink("db", at))).await;
    caught_up(&stage, "db").await;
    database.record_attempts().unwrap();
    let mut all = calls(&mut stage, 3, 1).await;
    caught_up(&stage, "db").await;
    let sum = "SELECT sum(price) = 0.370371, pg_typeof(sum(price)), max(ended_at) > now() - '1h'::interval, \
               min(jsonb_array_length(attempts)) FROM holdline_cdrs";
    assert_eq!(database.query(sum).unwrap(), ["t|numeric|t|1"]);

    database.crash();
    let early = all[0].id;
    all.extend(calls(&mut stage, 6, 2).await);
    let is_raised = |list: &str| ["sink_failing", "sink_lagging"].map(|kind| list.contains(kind));
    until("the alarms", async || is_raised(&cli(&stage.cluster, "alarm list")) == [true; 2]).await;
    let admin = stage.cluster.admin(3);
    let lag = async || admin.metrics().await.unwrap().sum("holdline_sink_lag_seconds", &[]) >= 1.0;
    until("the lag metric", lag).await;
    let purge = "cdr purge --before 2126-01-01 --dry-run";
    assert_eq!(cli(&stage.cluster, purge), "3 CDRs would be purged\n");
    let shown = ["sink list", "sink show db", "config show", "alarm list"];
    assert!(!shown.iter().any(|line| cli(&stage.cluster, line).contains(STORE_SECRET)));

    // The constraint must be in place before the sink connects, so the user is wrong meanwhile.
    let set_user = async |from: &str, to: &str| {
        let text = admin.fetch(api::get_config()).await.unwrap().text;
        let text = text.replace(&format!("username = '{from}'"), &format!("username = '{to}'"));
        admin.set_config(&text, None).await.unwrap();
    };
    set_user("holdline", "unknown").await;
    database.resume().await.unwrap();
    let poison = all.remove(6).id;
    database.query(&format!("ALTER TABLE holdline_cdrs ADD CHECK (id <> '{poison}')")).unwrap();
    failure(&stage, "db", "28P01").await;
    set_user("unknown", "holdline").await;
    wait_sink(&stage, "db", |sink| sink.quarantined == [poison.to_string()]).await;
    caught_up(&stage, "db").await;
    assert_eq!(stored(&database, "holdline_cdrs"), ids(&all));
    assert_eq!(stored(&database, "attempts"), ids(&all));

    // The database returns to an earlier state, and has lost a column as if Holdline had gained one.
    let back = format!(
        "DROP TRIGGER attempt ON holdline_cdrs; DELETE FROM holdline_cdrs WHERE id <> '{early}'; \
         ALTER TABLE holdline_cdrs DROP CONSTRAINT holdline_cdrs_id_check, DROP COLUMN cause; \
         UPDATE holdline_cursors SET last_id = '{early}'"
    );
    database.query(&back).unwrap();
    calls(&mut stage, 1, 3).await;
    caught_up(&stage, "db").await;
    assert_eq!(stored(&database, "holdline_cdrs"), ids(&stage.cdrs().await.unwrap()));
    wait_sink(&stage, "db", |sink| sink.quarantined.is_empty()).await;
    until("no alarm", async || is_raised(&cli(&stage.cluster, "alarm list")) == [false; 2]).await;

    // A unique index of the operator's own must stop the sink, and not swallow the CDR.
    let own = "DELETE FROM holdline_cdrs; CREATE UNIQUE INDEX one ON holdline_cdrs (tenant)";
    database.query(own).unwrap();
    calls(&mut stage, 2, 1).await;
    failure(&stage, "db", "23505").await;

    let untrusted = database.sink("untrusted", at).replace("tls_ca", "# tls_ca");
    add(&stage, &untrusted).await;
    failure(&stage, "untrusted", "set tls_ca").await;
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_leader_posts_the_backlog_and_each_sink_has_its_own_filter() {
    let mut stage = open().await;
    let at = stage.cluster.site().address(61, 8443);
    let dir = stage.cluster.dir().join("hook");
    fs::create_dir(&dir).unwrap();
    UaCertificates::make(&dir, &[at.ip()]).unwrap();
    let hook = WebhookSink::start(at, Some(UaCertificates::read(&dir).unwrap())).await.unwrap();
    hook.reject(true);
    let keys = format!(
        "type = 'https'\nurl = 'https://{at}/'\ntls_ca = '{}'\nbatch_size = 2\ninterval_ms = 100\n\
         secret = 'c2VjcmV0IG9mIHRoZSB0ZXN0J3Mgd2ViaG9vaw=='",
        dir.join(AUTHORITY).display()
    );
    let all = calls(&mut stage, 5, 1).await;
    let sinks = [("all", ""), ("none", "exclude_tenants = ['caller']"), ("later", "start = 'now'")];
    let sinks = sinks.map(|(name, more)| format!("[[sink]]\nname = '{name}'\n{keys}\n{more}\n"));
    add(&stage, &sinks.concat()).await;
    failure(&stage, "all", "HTTP status 503").await;
    caught_up(&stage, "none").await;
    caught_up(&stage, "later").await;
    let leader = stage.cluster.leader().await.unwrap();
    stage.cluster.kill(leader).unwrap();
    hook.reject(false);
    caught_up(&stage, "all").await;
    let mut received = Vec::<CdrView>::new();
    let posts = hook.posts();
    for post in posts.iter().filter(|post| post.taken) {
        let mut body: Value = serde_json::from_str(&post.body).unwrap();
        assert!(body["sink"] == "all" && post.signature.starts_with("v1,"), "{post:?}");
        received.extend(serde_json::from_value::<Vec<CdrView>>(body["data"].take()).unwrap());
    }
    assert_eq!(received, all);
    assert_eq!(posts.iter().find(|post| post.taken).unwrap().id, posts[0].id);
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "restores a cluster; run by make interop"]
async fn a_restored_cluster_adds_its_cdrs_to_those_that_postgres_has() {
    let mut stage = open().await;
    let at = stage.cluster.site().address(61, 5432);
    let dir = stage.cluster.dir().to_owned();
    let database = PostgresServer::start(at).await.unwrap();
    let mut all = calls(&mut stage, 3, 1).await;
    add(&stage, &database.sink("db", at).replace("= 100", "= 5000")).await;
    caught_up(&stage, "db").await;
    // These are in the backup, and are delivered only after it.
    all.extend(calls(&mut stage, 3, 2).await);
    let key = secret(&dir, "backup.key", &"07".repeat(32));
    cli(&stage.cluster, &format!("snapshot save cluster.hlb --key-file {key}"));
    all.extend(calls(&mut stage, 3, 3).await);
    caught_up(&stage, "db").await;
    for id in 1..=3 {
        stage.cluster.kill(id).unwrap();
        fs::rename(dir.join(format!("node-{id}")), dir.join(format!("lost-{id}"))).unwrap();
    }
    let restore =
        ["snapshot", "restore", "cluster.hlb", "--key-file", &key, "--config", "node-1.toml"];
    stdout(&stage.cluster.command().args(restore).current_dir(&dir).output().unwrap());
    for id in 1..=3 {
        stage.cluster.restart(id).unwrap();
    }
    let blames_the_restore = |all: &[ClusterHealthView]| {
        let mut reasons = all.iter().flat_map(|health| &health.reasons);
        reasons.any(|it| it.code == "sink_failing" && it.next_step.contains("load-cdrs"))
    };
    let limit = Duration::from_secs(30);
    stage.cluster.wait(limit, "the sink waits for the CDRs", blames_the_restore).await.unwrap();
    cli(&stage.cluster, &format!("snapshot load-cdrs cluster.hlb --key-file {key}"));
    stage.cluster.wait_healthy(limit).await.unwrap();
    all.extend(calls(&mut stage, 3, 1).await);
    caught_up(&stage, "db").await;
    assert_eq!(stored(&database, "holdline_cdrs"), ids(&all));
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs confluent-kafka from PyPI; run by make interop"]
async fn kafka_gets_every_cdr_under_its_key_across_a_change_of_leader() {
    let mut stage = open().await;
    let python = std::env::var("KAFKA_PYTHON").expect("KAFKA_PYTHON has confluent-kafka");
    let mut command = Command::new(python);
    command.args(["-c", include_str!("mock_kafka.py")]);
    let log = stage.cluster.dir().join("kafka.log");
    let kafka = Program::start("python3", "python3", &mut command, &log).unwrap();
    let printed = |word: &str| -> Vec<String> {
        let all = kafka.all_printed();
        let lines = all.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n'));
        lines.filter_map(|line| line.strip_prefix(word)).map(str::to_owned).collect()
    };
    until("the mock cluster", async || !printed("brokers ").is_empty()).await;
    let keys = format!("type = 'kafka'\nbrokers = {}\ntls = false", printed("brokers ")[0]);
    let sink = |name| format!("[[sink]]\nname = '{name}'\ntopic = '{name}'\n{keys}\n");
    add(&stage, &(sink("cdrs") + &sink("misspelled"))).await;
    failure(&stage, "misspelled", "does not exist").await;
    let mut all = calls(&mut stage, 20, 1).await;
    let leader = stage.cluster.leader().await.unwrap();
    stage.cluster.kill(leader).unwrap();
    all.extend(calls(&mut stage, 20, leader % 3 + 1).await);
    caught_up(&stage, "cdrs").await;
    let line =
        |cdr: &CdrView| format!("{}-{} {}", cdr.id, cdr.call, serde_json::to_string(cdr).unwrap());
    let expected: BTreeSet<_> = all.iter().map(line).collect();
    until("all messages", async || BTreeSet::from_iter(printed("message ")) == expected).await;
    stage.cluster.pass().unwrap();
}

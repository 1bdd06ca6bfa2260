//! Alarms: detection on any node, delivery across leader changes, and display without a quorum.

use std::net::UdpSocket;
use std::process::Command;
use std::time::{Duration, SystemTime};

use holdline_api as api;
use holdline_api::{AlarmView, PageView, Request};
use holdline_cluster_tests::cluster::{Admin, Cluster, ClusterOptions, FakeClocks};
use holdline_cluster_tests::peers::Program;
use holdline_cluster_tests::sipp::{Scenario, SippPlan};
use holdline_cluster_tests::ua::{AUTHORITY, UaCertificates};
use holdline_cluster_tests::webhook::WebhookSink;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::configuration::{assert_rejected, cli, write};

const LIMIT: Duration = Duration::from_secs(100);
const QUICK: &str = "[alarms]\nraise_after_ms = 200\nclear_after_ms = 200\n";
const SECRET: &str = "c2VjcmV0IG9mIHRoZSB0ZXN0J3Mgd2ViaG9vaw==";

async fn until<T>(what: &str, found: impl AsyncFn() -> Option<T>) -> T {
    let end = Instant::now() + LIMIT;
    loop {
        if let Some(found) = found().await {
            return found;
        }
        assert!(Instant::now() < end, "timed out waiting for: {what}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Finds a committed alarm in a list.
async fn find(
    cluster: &Cluster,
    list: Request<PageView<AlarmView>>,
    kind: &str,
    subject: &str,
) -> Option<AlarmView> {
    let mut all = cluster.any_admin().ok()?.fetch(list).await.ok()?.items.into_iter();
    all.find(|alarm| alarm.kind == kind && alarm.subject == subject && alarm.id.is_some())
}

async fn raised(cluster: &Cluster, kind: &str, subject: &str) -> AlarmView {
    let found = async || find(cluster, api::list_alarms().reading(), kind, subject).await;
    until(&format!("{kind} is raised"), found).await
}

async fn cleared(cluster: &Cluster, kind: &str, subject: &str) -> AlarmView {
    let ended = api::list_ended_alarms(&Default::default());
    until(&format!("{kind} is cleared"), async || find(cluster, ended.clone(), kind, subject).await)
        .await
}

/// Starts the nodes with an alarm receiver and a trunk `silent` that never responds.
async fn start(cluster: &mut Cluster, receiver: &str) {
    let unused = cluster.site().address(60, 5060);
    let more = format!(
        "[[trunk]]\nname = \"silent\"\naddress = \"{unused}\"\nsources = []\nprobe = true\n\
         [probe]\ninterval_ms = 1000\nsuspect_interval_ms = 200\ntimeout_ms = 500\ndown_after = 2\n\
         {QUICK}[[alarms.receiver]]\nname = \"pager\"\n{receiver}\n"
    );
    cluster.seed(&more).unwrap();
    cluster.start_all().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_leader_delivers_pending_alarms_and_the_last_node_reports_no_quorum() {
    let mut cluster = Cluster::prepare(&ClusterOptions::default()).unwrap();
    let at = cluster.site().address(61, 8443);
    let dir = cluster.dir().to_owned();
    UaCertificates::make(&dir, &[at.ip()]).unwrap();
    let sink = WebhookSink::start(at, Some(UaCertificates::read(&dir).unwrap())).await.unwrap();
    sink.reject(true);
    let ca = dir.join(AUTHORITY);
    start(
        &mut cluster,
        &format!("url = \"https://{at}/\"\ntls_ca = {ca:?}\nsecret = \"{SECRET}\""),
    )
    .await;
    let id = raised(&cluster, "trunk_down", "silent").await.id.unwrap();
    let failing = raised(&cluster, "receiver_failing", "pager").await;
    assert!(failing.cause.contains("HTTP status 503"), "{failing:?}");
    cli(&cluster, &format!("alarm ack {id} --comment ticket-7"));
    assert!(!cli(&cluster, "config show").contains(SECRET));

    let leader = cluster.leader().await.unwrap();
    cluster.kill(leader).unwrap();
    sink.reject(false);
    raised(&cluster, "node_down", &format!("node-{leader}")).await;
    raised(&cluster, "quorum_at_risk", "cluster").await;
    cleared(&cluster, "receiver_failing", "pager").await;
    assert_eq!(raised(&cluster, "trunk_down", "silent").await.id, Some(id));
    assert!(cli(&cluster, "alarm list").contains("by root: ticket-7"));
    cli(&cluster, "trunk disable silent");
    assert_eq!(cleared(&cluster, "trunk_down", "silent").await.id, Some(id));
    assert!(cli(&cluster, "alarm history").contains("OPTIONS pings timed out"));
    let admin = cluster.any_admin().unwrap();
    let ledger = until("no delivery is pending", async || sink.ledger(&admin).await).await;
    assert_eq!(ledger.faults(), [""; 0]);
    assert!(ledger.posts.iter().all(|post| post.signature.starts_with("v1,")));

    let id = raised(&cluster, "quorum_at_risk", "cluster").await.id.unwrap();
    cli(&cluster, &format!("alarm ack {id} --comment poison"));
    let ledger =
        until("the rejected event leaves the queue", async || sink.ledger(&admin).await).await;
    assert!(ledger.faults().iter().any(|fault| fault.contains("never delivered")));
    let printed = cli(&cluster, &format!("alarm silence {id} --for 2h"));
    assert!(printed.starts_with("silence 1: quorum_at_risk for cluster until "), "{printed}");
    assert!(cli(&cluster, "alarm list").contains("silenced until"));
    cli(&cluster, "alarm unsilence 1");
    assert_rejected(&cluster, "alarm silence 999", "alarm 999 is not active");
    let audit = admin.send(api::list_audit(&Default::default())).await.unwrap().body;
    assert!(audit.contains("acknowledged alarm") && audit.contains("DELETE /v1/silences/1"));

    let leader = cluster.leader().await.unwrap();
    cluster.kill(leader).unwrap();
    let printed = cli(&cluster, "alarm list");
    assert!(
        printed.contains("-    CRITICAL no_quorum") && printed.contains("quorum_at_risk"),
        "{printed}"
    );
    cluster.pass().unwrap();
}

/// Writes an admin certificate that expires in `days` days.
#[expect(clippy::disallowed_methods, reason = "certificate validity uses wall-clock time")]
fn certify(cluster: &Cluster, key: &rcgen::KeyPair, days: u64) {
    let mut params = rcgen::CertificateParams::new(["localhost".to_owned()]).unwrap();
    params.not_after = (SystemTime::now() + Duration::from_secs(days * 86_400)).into();
    write(cluster, "admin.key", &key.serialize_pem());
    write(cluster, "admin.pem", &params.self_signed(key).unwrap().pem());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_conditions_raise_alarms_that_outlast_the_follower() {
    let storage = vec![("warn_percent".into(), 1), ("reject_percent".into(), 100)];
    let protection = vec![("transactions_per_second".into(), "10".into())];
    let options = ClusterOptions { storage, protection, ..ClusterOptions::default() };
    let mut cluster = Cluster::prepare(&options).unwrap();
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let dir = cluster.dir().to_owned();
    certify(&cluster, &key, 9);
    let clocks = FakeClocks::make(&dir, 2).unwrap();
    let node = cluster.node(2).unwrap();
    node.env = clocks.env().into();
    let [certificate, file] = ["admin.pem", "admin.key"].map(|name| dir.join(name));
    let text = std::fs::read_to_string(&node.config).unwrap();
    let text = format!("{text}\n[admin.tls]\ncertificate = {certificate:?}\nkey = {file:?}\n");
    std::fs::write(&node.config, text).unwrap();
    cluster.seed(QUICK).unwrap();
    cluster.start_all().await.unwrap();
    if cluster.leader().await.unwrap() == 2 {
        cli(&cluster, "leader transfer 1");
    }
    let disk = raised(&cluster, "disk_space_low", "node-2").await;
    raised(&cluster, "certificate_expiring", "node-2").await;
    certify(&cluster, &key, 15);
    let outsider = UdpSocket::bind(cluster.site().unknown_source()).unwrap();
    let flood = async || {
        for _ in 0..200 {
            outsider.send_to(b"OPTIONS sip:a SIP/2.0\r\n\r\n", cluster.sip(2)).unwrap();
        }
        find(&cluster, api::list_alarms().reading(), "flood", "node-2").await
    };
    until("flood is raised", flood).await;
    clocks.set_ahead(-5_000).unwrap();
    assert!(raised(&cluster, "clock_skew", "node-2").await.cause.contains("ms behind"));
    clocks.set_ahead(0).unwrap();
    for kind in ["flood", "clock_skew", "certificate_expiring"] {
        cleared(&cluster, kind, "node-2").await;
    }
    cluster.kill(2).unwrap();
    raised(&cluster, "node_down", "node-2").await;
    assert_eq!(raised(&cluster, "disk_space_low", "node-2").await, disk);
    cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stall_of_one_second_shows_in_the_metric_an_alarm_and_the_doctor_of_a_green_cluster() {
    let mut cluster = Cluster::prepare(&ClusterOptions::default()).unwrap();
    cluster.seed(QUICK).unwrap();
    cluster.start_all().await.unwrap();
    let admin = cluster.admin(2);
    let metrics = async || admin.metrics().await.unwrap();
    let before = metrics().await.sum("holdline_process_stall_seconds_sum", &[]);

    cluster.node(2).unwrap().pause().await.unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    cluster.node(2).unwrap().resume().unwrap();

    // The node measures how late a timer is, so it misses the part of the stall before that timer.
    until("the metric counts the stall", async || {
        let stalled = metrics().await.sum("holdline_process_stall_seconds_sum", &[]) - before;
        (stalled >= 0.8).then_some(())
    })
    .await;
    assert!(metrics().await.has("holdline_process_throttled_seconds_total"));
    let alarm = raised(&cluster, "node_stalling", "node-2").await;

    // On a busy machine, the node can have other problems for a moment.
    let printed = until("the doctor finds no problem", async || {
        let output = cluster.operator(&["doctor"]).output().unwrap();
        output.status.success().then(|| String::from_utf8(output.stdout).unwrap())
    })
    .await;
    assert!(printed.contains(" is green\n"), "{printed}");
    let (_, advisory) =
        printed.split_once("advisory: node_stalling (reported by node 2)").expect(&printed);
    let (_, longest) = advisory.split_once("node 2 stalled for up to ").expect(&printed);
    let longest_ms: u64 = longest.split_once(" ms").unwrap().0.parse().unwrap();
    assert!(longest_ms >= 800 && advisory.contains("→ "), "{printed}");
    assert_eq!(raised(&cluster, "node_stalling", "node-2").await.id, alarm.id);
    cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Alertmanager; run with make interop"]
async fn alertmanager_alert_fires_is_resent_after_a_restart_and_resolves() {
    let mut cluster = Cluster::prepare(&ClusterOptions::default()).unwrap();
    let at = cluster.site().address(61, 9093);
    let dir = cluster.dir().to_owned();
    write(&cluster, "am.yml", "route: {receiver: a}\nreceivers: [{name: a}]\n");
    let run = || {
        let name = "prometheus-alertmanager";
        let listen = format!("--web.listen-address={at}");
        let args =
            ["--config.file=am.yml", "--storage.path=am", "--cluster.listen-address=", &listen];
        Program::start(
            name,
            name,
            Command::new(name).args(args).current_dir(&dir),
            &dir.join("am.log"),
        )
        .unwrap()
    };
    let alerts = async || {
        let response =
            Admin::new(at).request("GET", "/api/v2/alerts?filter=kind%3Dtrunk_down").await;
        serde_json::from_str::<Value>(&response.ok()?.body).ok()
    };
    let first = run();
    start(&mut cluster, &format!("url = \"http://{at}\"\nformat = \"alertmanager\"")).await;
    let alarm = raised(&cluster, "trunk_down", "silent").await;
    let alert = until("the alert fires", async || alerts().await?.get(0).cloned()).await;
    assert_eq!(alert["startsAt"], json!(alarm.started_at));
    assert_eq!(alert["annotations"]["summary"], alarm.cause);
    assert_eq!(alert["labels"]["severity"], "critical");
    drop(first);
    let _second = run();
    until("the alert fires again", async || alerts().await?.get(0).cloned()).await;
    cli(&cluster, "trunk disable silent");
    until("the alert is resolved", async || alerts().await.filter(|all| *all == json!([]))).await;
    cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "statistics use one-minute buckets; run with make chaos"]
#[expect(clippy::disallowed_methods, reason = "statistics buckets use wall-clock time")]
async fn a_carrier_that_turns_busy_is_an_anomaly() {
    let mut cluster = Cluster::prepare(&ClusterOptions::default()).unwrap();
    let from = cluster.site().sipp_caller();
    let carrier = cluster.site().address(61, 5060);
    let route = "[[route]]\nprefix = '+33'\ntrunks = ['b']\n";
    cluster.seed(&format!("[[trunk]]\nname = 'b'\naddress = '{carrier}'\n{route}{QUICK}")).unwrap();
    cluster.start_all().await.unwrap();
    let call = async |uac: &'static str, uas: &'static str| {
        let callee = SippPlan::callee(Scenario::Ours(uas), carrier).start(cluster.dir(), uas);
        let plan = SippPlan::caller(Scenario::Ours(uac), from, cluster.sip(1), 40, 20);
        let caller = SippPlan { number: "+33123456".into(), ..plan }.start(cluster.dir(), uac);
        caller.unwrap().wait(LIMIT).await.unwrap();
        callee.unwrap().end().await.unwrap();
    };
    call("uac.xml", "uas.xml").await;
    let minute =
        || SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs() / 60;
    let good = minute();
    until("the next minute", async || (minute() > good).then_some(())).await;
    call("uac_busy.xml", "uas_busy.xml").await;
    let alarm = raised(&cluster, "anomaly", "+33 via b").await;
    let text = alarm.cause;
    assert!(text.contains("to 0% since") && text.contains("more 486 responses"), "{text}");
    let reasons = cluster.admin(1).health().await.unwrap().reasons;
    assert!(reasons.iter().all(|reason| reason.code != "anomaly"), "{reasons:?}");
    cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejected_calls_count_in_the_statistics_of_every_node_and_raise_an_alarm() {
    let mut cluster = Cluster::prepare(&ClusterOptions::default()).unwrap();
    cluster.seed(QUICK).unwrap();
    cluster.start_all().await.unwrap();
    cli(&cluster, "trunk set sipp-caller channels=4");
    let site = cluster.site();
    let dir = cluster.dir();
    let callee = SippPlan::callee(Scenario::Ours("uas.xml"), site.sipp_callee());
    let callee = callee.start(dir, "callee").unwrap();
    // Each node must have read the counts once, because it exports only what is added later.
    for id in 1..=3 {
        crate::stats::complete(&cluster.admin(id), None).await;
    }
    let scenario = Scenario::Ours("uac_limited.xml");
    let plan = SippPlan::caller(scenario, site.sipp_caller(), cluster.sip(1), 53, 53);
    let caller = SippPlan { hold_ms: 500, ..plan }.start(dir, "caller").unwrap();
    let report = caller.wait(LIMIT).await.unwrap();
    callee.end().await.unwrap();
    let [answered, rejected] =
        ["invite", "rejected"].map(|name| report.measured[name].len() as u64);
    assert!(rejected >= 20 && answered + rejected == 53, "{answered} and {rejected}");

    for id in 1..=3 {
        let admin = cluster.admin(id);
        let query = api::show_stats(&Default::default());
        let stats = crate::stats::once(&admin, query, |view| view.total.stats.attempts >= 53).await;
        let total = &stats.total.stats;
        assert_eq!((total.attempts, total.answered, total.rejected), (53, answered, rejected));
        let [only] = &stats.rejections[..] else { panic!("{:?}", stats.rejections) };
        assert_eq!(
            (&*only.trunk_in, &*only.reason, only.count),
            ("sipp-caller", "limited", rejected)
        );
        let metrics = admin.metrics().await.unwrap();
        let exported = metrics.sum("holdline_stats_rejected_calls_total", &["reason=\"limited\""]);
        let attempts = metrics.sum("holdline_stats_attempts_total", &["dimension=\"pop\""]);
        assert_eq!((exported, attempts), (rejected as f64, 53.0), "node {id}");
    }
    let shown = cli(&cluster, "stats");
    assert!(shown.contains("sipp-caller    limited"), "{shown}");
    let tenant = crate::stats::complete(&cluster.admin(1), None).await.rejections.remove(0).tenant;
    let subject = format!("{tenant}/sipp-caller");
    until("the alert", async || {
        let request = api::list_alerts(&Default::default());
        let alerts = cluster.admin(1).fetch(request).await.unwrap().items;
        alerts
            .into_iter()
            .find(|alert| alert.subject == subject && alert.cause.contains("503 (limited)"))
    })
    .await;
    assert!(!cli(&cluster, "alarm list").contains("calls_rejected"));
    cluster.pass().unwrap();
}

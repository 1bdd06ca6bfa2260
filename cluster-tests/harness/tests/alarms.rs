//! Alarms on real processes: found at any node, kept and delivered through a leader's death, shown without a majority.

use std::net::UdpSocket;
use std::process::Command;
use std::time::{Duration, SystemTime};

use holdline_cluster_tests::cluster::{Admin, Cluster, ClusterOptions, FakeClocks};
use holdline_cluster_tests::peers::Program;
use holdline_cluster_tests::sipp::{Scenario, SippPlan};
use holdline_cluster_tests::ua::{AUTHORITY, UaCertificates};
use holdline_cluster_tests::webhook::WebhookSink;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::configuration::{refused, say, write};

const LIMIT: Duration = Duration::from_secs(100);
const QUICK: &str = "[alarms]\nraise_after_ms = 200\nclear_after_ms = 200\n";
const SECRET: &str = "c2VjcmV0IG9mIHRoZSB0ZXN0J3Mgd2ViaG9vaw==";

async fn until<T>(what: &str, found: impl AsyncFn() -> Option<T>) -> T {
    let end = Instant::now() + LIMIT;
    loop {
        if let Some(found) = found().await {
            return found;
        }
        assert!(Instant::now() < end, "not in time: {what}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// A committed alarm in `/v1/alarms` or beneath it.
async fn find(cluster: &Cluster, beneath: &str, kind: &str, subject: &str) -> Option<Value> {
    let page = cluster.any_admin().ok()?.document(&format!("/v1/alarms{beneath}")).await.ok()?;
    let mut all = page["items"].as_array()?.iter();
    all.find(|it| it["kind"] == kind && it["subject"] == subject && it["id"].is_u64()).cloned()
}

async fn began(cluster: &Cluster, kind: &str, subject: &str) -> Value {
    until(&format!("{kind} begins"), async || find(cluster, "", kind, subject).await).await
}

async fn ended(cluster: &Cluster, kind: &str, subject: &str) -> Value {
    until(&format!("{kind} ends"), async || find(cluster, "/history", kind, subject).await).await
}

/// Starts the nodes with a receiver, and with a trunk `nobody` that does not answer.
async fn start(cluster: &mut Cluster, receiver: &str) {
    let nobody = cluster.site().address(60, 5060);
    let more = format!(
        "[[trunk]]\nname = \"nobody\"\naddress = \"{nobody}\"\nsources = []\nprobe = true\n\
         [probe]\ninterval_ms = 1000\nsuspect_interval_ms = 200\ntimeout_ms = 500\ndown_after = 2\n\
         {QUICK}[[alarms.receiver]]\nname = \"pager\"\n{receiver}\n"
    );
    cluster.seed(&more).unwrap();
    cluster.start_all().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_next_leader_sends_what_is_owed_and_the_last_node_tells_the_truth() {
    let mut cluster = Cluster::prepare(&ClusterOptions::default()).unwrap();
    let (at, dir) = (cluster.site().address(61, 8443), cluster.dir().to_owned());
    UaCertificates::make(&dir, &[at.ip()]).unwrap();
    let sink = WebhookSink::start(at, Some(UaCertificates::read(&dir).unwrap())).await.unwrap();
    sink.reject(true);
    let ca = dir.join(AUTHORITY);
    start(
        &mut cluster,
        &format!("url = \"https://{at}/\"\ntls_ca = {ca:?}\nsecret = \"{SECRET}\""),
    )
    .await;
    let id = began(&cluster, "trunk_down", "nobody").await["id"].clone();
    let failing = began(&cluster, "receiver_failing", "pager").await;
    assert!(failing.to_string().contains("HTTP status 503"), "{failing}");
    say(&cluster, &format!("alarm ack {id} --comment ticket-7"));
    assert!(!say(&cluster, "config show").contains(SECRET));

    let leader = cluster.leader().await.unwrap();
    cluster.kill(leader).unwrap();
    sink.reject(false);
    began(&cluster, "node_down", &format!("node-{leader}")).await;
    began(&cluster, "quorum_at_risk", "cluster").await;
    ended(&cluster, "receiver_failing", "pager").await;
    assert_eq!(began(&cluster, "trunk_down", "nobody").await["id"], id);
    assert!(say(&cluster, "alarm list").contains("by root: ticket-7"));
    say(&cluster, "trunk disable nobody");
    assert_eq!(ended(&cluster, "trunk_down", "nobody").await["id"], id);
    assert!(say(&cluster, "alarm history").contains("OPTIONS ping timed out"));
    let admin = cluster.any_admin().unwrap();
    let ledger = until("nothing is owed", async || sink.ledger(&admin).await).await;
    assert_eq!(ledger.faults(), [""; 0]);
    assert!(ledger.posts.iter().all(|post| post.signature.starts_with("v1,")));

    let id = &began(&cluster, "quorum_at_risk", "cluster").await["id"];
    say(&cluster, &format!("alarm ack {id} --comment poison"));
    let ledger = until("it blocks nothing", async || sink.ledger(&admin).await).await;
    assert!(ledger.faults().iter().any(|it| it.contains("never delivered")));
    let said = say(&cluster, &format!("alarm silence {id} --for 2h"));
    assert!(said.starts_with("silence 1: quorum_at_risk for cluster until "), "{said}");
    assert!(say(&cluster, "alarm list").contains("silenced until"));
    say(&cluster, "alarm unsilence 1");
    refused(&cluster, "alarm silence 999", "alarm 999 is not active");
    let audit = admin.document("/v1/audit").await.unwrap().to_string();
    assert!(audit.contains("acknowledged alarm") && audit.contains("DELETE /v1/silences/1"));

    let leader = cluster.leader().await.unwrap();
    cluster.kill(leader).unwrap();
    let said = say(&cluster, "alarm list");
    assert!(said.contains("-    CRITICAL no_quorum") && said.contains("quorum_at_risk"), "{said}");
    cluster.pass().unwrap();
}

/// Gives an admin port a certificate that is good for so many days.
#[expect(clippy::disallowed_methods, reason = "certificates go by the time of day")]
fn certify(cluster: &Cluster, key: &rcgen::KeyPair, days: u64) {
    let mut params = rcgen::CertificateParams::new(["localhost".to_owned()]).unwrap();
    params.not_after = (SystemTime::now() + Duration::from_secs(days * 86_400)).into();
    write(cluster, "admin.key", &key.serialize_pem());
    write(cluster, "admin.pem", &params.self_signed(key).unwrap().pem());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_only_a_follower_sees_becomes_an_alarm_and_outlasts_its_silence() {
    let storage = vec![("warn_percent".into(), 1), ("reject_percent".into(), 100)];
    let protection =
        ["transactions_per_second", "transactions_burst"].map(|it| (it.into(), "10".into())).into();
    let options = ClusterOptions { storage, protection, ..ClusterOptions::default() };
    let mut cluster = Cluster::prepare(&options).unwrap();
    let (key, dir) = (rcgen::KeyPair::generate().unwrap(), cluster.dir().to_owned());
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
        say(&cluster, "leader transfer 1");
    }
    let disk = began(&cluster, "disk_space_low", "node-2").await;
    began(&cluster, "certificate_expiring", "node-2").await;
    certify(&cluster, &key, 11);
    let stranger = UdpSocket::bind(cluster.site().unknown_source()).unwrap();
    let flood = async || {
        for _ in 0..200 {
            stranger.send_to(b"OPTIONS sip:a SIP/2.0\r\n\r\n", cluster.sip(2)).unwrap();
        }
        find(&cluster, "", "flood", "node-2").await
    };
    until("flood begins", flood).await;
    clocks.set_ahead(-5_000).unwrap();
    assert!(began(&cluster, "clock_skew", "node-2").await.to_string().contains("ms behind"));
    clocks.set_ahead(0).unwrap();
    for kind in ["flood", "clock_skew", "certificate_expiring"] {
        ended(&cluster, kind, "node-2").await;
    }
    cluster.kill(2).unwrap();
    began(&cluster, "node_down", "node-2").await;
    assert_eq!(began(&cluster, "disk_space_low", "node-2").await, disk);
    cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Alertmanager: make chaos"]
async fn alertmanager_fires_hears_again_after_its_restart_and_resolves() {
    let mut cluster = Cluster::prepare(&ClusterOptions::default()).unwrap();
    let (at, dir) = (cluster.site().address(61, 9093), cluster.dir().to_owned());
    write(&cluster, "am.yml", "route: {receiver: a}\nreceivers: [{name: a}]\n");
    let run = || {
        let (name, listen) = ("prometheus-alertmanager", format!("--web.listen-address={at}"));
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
    let alerts =
        async || Admin::new(at).document("/api/v2/alerts?filter=kind%3Dtrunk_down").await.ok();
    let first = run();
    start(&mut cluster, &format!("url = \"http://{at}\"\nformat = \"alertmanager\"")).await;
    let alarm = began(&cluster, "trunk_down", "nobody").await;
    let alert = until("it fires", async || alerts().await?.get(0).cloned()).await;
    assert_eq!(alert["startsAt"], alarm["started_at"]);
    assert_eq!(alert["annotations"]["summary"], alarm["cause"]);
    assert_eq!(alert["labels"]["severity"], "critical");
    drop(first);
    let _second = run();
    until("it fires again", async || alerts().await?.get(0).cloned()).await;
    say(&cluster, "trunk disable nobody");
    until("it is resolved", async || alerts().await.filter(|all| *all == json!([]))).await;
    cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "figures go by minutes: make chaos"]
#[expect(clippy::disallowed_methods, reason = "minutes go by the time of day")]
async fn a_carrier_that_turns_busy_is_an_anomaly() {
    let mut cluster = Cluster::prepare(&ClusterOptions::default()).unwrap();
    let (from, carrier) = (cluster.site().sipp_caller(), cluster.site().address(61, 5060));
    let route = "[[route]]\nprefix = '+33'\ntrunks = ['b']\n";
    cluster
        .seed(&format!("[[trunk]]\nname = 'b'\naddress = '{carrier}'\n{route}{QUICK}"))
        .unwrap();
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
    let alarm = began(&cluster, "anomaly", "+33 via b").await;
    assert!(alarm.to_string().contains("→ 0 %, 486 since"), "{alarm}");
    cluster.pass().unwrap();
}

//! Two clusters that are 150 ms apart, with the configuration of the guide to several clusters. They
//! have the same name, and share one sink.

use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use holdline_api::{CdrView, ClusterHealthView};
use holdline_cluster_tests::cluster::{Cluster, ClusterOptions, SipTransport, unsettled};
use holdline_cluster_tests::relay::Relay;
use holdline_cluster_tests::ua::{AUTHORITY, DOMAIN, UaCertificates};
use holdline_cluster_tests::webhook::WebhookSink;
use serde_json::Value;

use crate::configuration::cli;
use crate::manual::{ManualDialog, Phone, call, field, fields};
use crate::until;

const GUIDE: &str = include_str!("../../../docs/how-to/run-several-clusters.md");
const ONE_WAY: Duration = Duration::from_millis(75);
const EU_OFFICE: &str = "+4930555100";
const US_OFFICE: &str = "+12025550100";

/// The keepalive interval, the timeout of one probe, and a margin.
const DEAD_CALL_LIMIT: Duration = Duration::from_secs(10 + 32 + 10);

/// A cluster, with the PBX of its tenant `acme` and its carrier.
struct Region {
    name: &'static str,
    cluster: Cluster,
    office: Phone,
    carrier: Phone,
    /// Where the other cluster connects.
    front: SocketAddr,
    _relay: Relay,
}

/// Returns the guide's code blocks that start with this file name as a comment.
fn from_guide(file: &str) -> String {
    let start = format!("toml\n# {file}\n");
    let (_, guide) = GUIDE.split_once("## Connect the clusters").unwrap();
    let blocks: Vec<_> = guide.split("```").filter_map(|code| code.strip_prefix(&start)).collect();
    assert!(!blocks.is_empty(), "the guide has no {file}");
    blocks.concat()
}

impl Region {
    async fn start(name: &'static str, number: &'static str, nodes: u8) -> Self {
        let options =
            ClusterOptions { nodes, callee_over: SipTransport::Tls, ..ClusterOptions::default() };
        let mut cluster = Cluster::prepare(&options).unwrap();
        for node in cluster.nodes() {
            let text = fs::read_to_string(&node.config).unwrap();
            let text = text.replace("[sip.tls]", "[sip.tls]\nverify_client = 'optional'");
            fs::write(&node.config, text).unwrap();
        }
        fs::write(cluster.dir().join("cluster.toml"), "[[tenant]]\nname = 'acme'\n").unwrap();
        UaCertificates::make_signer(cluster.dir()).unwrap();
        cluster.start_all().await.unwrap();
        let front = cluster.site().address(50, 5061);
        let relay = Relay::start(&[(front, cluster.sip(1))], ONE_WAY).await.unwrap();
        let office = Phone::new(number, cluster.site().caller()).await;
        let carrier = Phone::new("carrier", cluster.site().callee()).await;
        Self { name, cluster, office, carrier, front, _relay: relay }
    }

    /// Returns the guide's configuration with the addresses and files of this test, and a customer.
    fn configuration(&self, other: &Self, sink: SocketAddr, sink_ca: &Path) -> String {
        let guide =
            from_guide("cluster.toml") + &from_guide(&format!("cluster.{}.toml", self.name));
        let host = format!("sip.{}.example.com", other.name);
        let other_ca = other.cluster.dir().join(AUTHORITY).display().to_string();
        let url = format!("'https://{sink}/'\ntls_ca = '{}'", sink_ca.display());
        let text = guide
            .replace(&format!("{host}:5061"), &other.front.to_string())
            .replace(&host, DOMAIN)
            .replace(&format!("/etc/holdline/{}-ca.pem", other.name), &other_ca)
            .replace("/etc/holdline", &self.cluster.dir().display().to_string())
            .replace("198.51.100.1", &self.carrier.local.to_string())
            .replace("203.0.113.1", &self.carrier.local.to_string())
            .replace("\"https://billing.example.com/cdrs\"", &url)
            .replace("interval_s = 30, failures = 2", "interval_s = 10, failures = 1");
        let office = self.office.local;
        format!(
            "{text}[[tenant]]\nname = 'acme'\n\
             [[trunk]]\nname = 'office'\ntenant = 'acme'\naddress = '{office}'\n"
        )
    }

    fn uri(&self, number: &str) -> String {
        format!("sip:{number}@{}", self.cluster.sip(1))
    }

    /// Lets the office call a number that `callee` answers. Returns its dialog and the callee's INVITE.
    async fn call(&self, callee: &Phone, number: &str, id: &str) -> (ManualDialog, String) {
        let via = self.cluster.sip(1);
        let (dialog, _, invite) = call(&self.office, callee, &self.uri(number), via, id, "").await;
        (dialog, invite)
    }

    async fn hang_up(&self, dialog: &ManualDialog, callee: &Phone) {
        self.office.send_in_dialog(dialog, "BYE", 2, "").await;
        let (bye, from) = callee.receive("BYE ").await;
        callee.respond(&bye, from, "200 OK", "").await;
        self.office.receive("SIP/2.0 200").await;
    }

    /// Lets the office call a number, and waits for a failure with this status.
    async fn fail(&self, number: &str, status: u16) {
        let invite = self.office.invite(&self.uri(number), &status.to_string(), "");
        self.office.send(self.cluster.sip(1), &invite).await;
        self.office.receive(&format!("SIP/2.0 {status}")).await;
    }

    async fn cdrs(&self, count: usize) -> Vec<CdrView> {
        self.cluster.wait_cdrs(count, Duration::from_secs(10)).await.unwrap()
    }
}

async fn open(nodes: u8) -> (Region, Region, WebhookSink) {
    let (eu, us) =
        tokio::join!(Region::start("eu", EU_OFFICE, nodes), Region::start("us", US_OFFICE, nodes));
    let at = eu.cluster.site().address(61, 8443);
    let dir = eu.cluster.dir().join("sink");
    fs::create_dir(&dir).unwrap();
    UaCertificates::make(&dir, &[at.ip()]).unwrap();
    let sink = WebhookSink::start(at, Some(UaCertificates::read(&dir).unwrap())).await.unwrap();
    // A ping would fail while only one cluster knows the other.
    for probe in ["probe = false", "probe = true"] {
        for (region, other) in [(&eu, &us), (&us, &eu)] {
            let text = region.configuration(other, at, &dir.join(AUTHORITY));
            let admin = region.cluster.admin(1);
            admin.set_config(&text.replace("probe = true", probe), None).await.unwrap();
            region.cluster.settle().await.unwrap();
        }
    }
    for region in [&eu, &us] {
        let deck = "prefix,rate,increment\n1,0.10,60/60\n49,0.10,60/60\n";
        fs::write(region.cluster.dir().join("deck.csv"), deck).unwrap();
        cli(&region.cluster, "deck apply retail deck.csv --currency=EUR");
        cli(&region.cluster, "tenant set acme sell_deck=retail");
        cli(&region.cluster, &format!("number add {} trunk:office", region.office.name));
        region.cluster.settle().await.unwrap();
    }
    (eu, us, sink)
}

/// Returns the claims of an INVITE's only signature.
fn claims(invite: &str) -> Value {
    assert_eq!(fields(invite, "Identity").lines().count(), 1, "{invite}");
    let encoded = field(invite, "Identity").split('.').nth(1).unwrap();
    serde_json::from_slice(&BASE64.decode(encoded).unwrap()).unwrap()
}

/// Waits until the sink has exactly these CDRs, if it ignores a request whose ID it has seen.
async fn wait_delivered(sink: &WebhookSink, cdrs: &[CdrView]) {
    let key = |cdr: &CdrView| (cdr.id, cdr.call);
    let expected: BTreeSet<_> = cdrs.iter().map(key).collect();
    until("all CDRs are in the sink", async || {
        let mut seen = BTreeSet::new();
        let mut received = BTreeSet::new();
        for post in sink.posts().into_iter().filter(|post| seen.insert(post.id.clone())) {
            let mut body: Value = serde_json::from_str(&post.body).unwrap();
            let batch: Vec<CdrView> = serde_json::from_value(body["data"].take()).unwrap();
            received.extend(batch.iter().map(key));
        }
        received == expected
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_cross_with_their_attestation_are_charged_at_home_and_do_not_loop() {
    let (eu, us, sink) = open(1).await;
    let mut origids = Vec::new();
    for (callee, number) in [(&us.office, US_OFFICE), (&us.carrier, "+13125550199")] {
        let (dialog, invite) = eu.call(callee, number, number).await;
        let signed = claims(&invite);
        assert!(field(&invite, "From").contains(EU_OFFICE) && signed["attest"] == "A", "{invite}");
        origids.push(signed["origid"].clone());
        eu.hang_up(&dialog, callee).await;
    }
    let at_home = eu.cdrs(2).await;
    let abroad = us.cdrs(2).await;
    for ((home, far), origid) in at_home.iter().zip(&abroad).zip(origids) {
        assert_eq!(origid, home.call.origid());
        assert_eq!(home.callee_call_id, far.caller_call_id);
        assert_eq!((home.price, far.price), ("0.10".parse().ok(), None));
    }
    let trunks: Vec<_> = abroad.iter().map(|cdr| cdr.trunk_in.as_str()).collect();
    assert_eq!(trunks, ["eu", "eu-transit"]);

    cli(&eu.cluster, "number add +4930555400 number:+12025550400 --tenant acme");
    cli(&us.cluster, "number add +12025550400 number:+4930555400 --tenant acme");
    eu.fail("+12025550999", 404).await;
    eu.fail("+4930555400", 482).await;
    let all = [eu.cdrs(6).await, us.cdrs(5).await].concat();
    assert_eq!(all.iter().filter(|cdr| cdr.status == 482).count(), 5, "{all:?}");
    wait_delivered(&sink, &all).await;
    eu.cluster.pass().unwrap();
    us.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "waits for a keepalive to time out; run by make chaos"]
async fn a_cluster_outlives_the_other_and_ends_the_calls_to_it() {
    let (mut eu, mut us, sink) = open(3).await;
    let (crossing, _) = eu.call(&us.office, US_OFFICE, "before").await;
    eu.hang_up(&crossing, &us.office).await;
    let abroad = us.cdrs(1).await;
    wait_delivered(&sink, &[eu.cdrs(1).await, abroad.clone()].concat()).await;
    let (local, _) = eu.call(&eu.carrier, "+4989555100", "local").await;
    let (crossing, _) = eu.call(&us.office, US_OFFICE, "crossing").await;
    let term = eu.cluster.admin(1).health().await.unwrap().term;

    for id in 1..=3 {
        us.cluster.power_off(id).unwrap();
    }
    let died = tokio::time::Instant::now();
    // The second call fails over to the carrier.
    for (number, id) in [("+4989555101", "new"), (US_OFFICE, "failover")] {
        let (dialog, invite) = eu.call(&eu.carrier, number, id).await;
        assert!(invite.starts_with(&format!("INVITE sip:{number}@")), "{invite}");
        eu.hang_up(&dialog, &eu.carrier).await;
    }
    let left = DEAD_CALL_LIMIT.saturating_sub(died.elapsed());
    let cdrs = eu.cluster.wait_cdrs(4, left).await.unwrap();
    let ended = cdrs.iter().find(|cdr| cdr.caller_call_id == crossing.call_id).unwrap();
    assert_eq!(ended.price, "0.10".parse().ok());
    let (bye, from) = eu.office.receive("BYE ").await;
    assert_eq!(field(&bye, "Call-ID"), crossing.call_id);
    eu.office.respond(&bye, from, "200 OK", "").await;

    eu.hang_up(&local, &eu.carrier).await;
    wait_delivered(&sink, &[eu.cdrs(5).await, abroad].concat()).await;
    let is_down = |all: &[ClusterHealthView]| {
        let mut reasons = all.iter().flat_map(|health| &health.reasons);
        reasons.any(|reason| reason.code == "trunk_down" && reason.subject.starts_with("us"))
    };
    eu.cluster.wait(Duration::from_secs(60), "the trunk is down", is_down).await.unwrap();
    let health = eu.cluster.admin(1).health().await.unwrap();
    assert!(unsettled(&health).is_none(), "{health:?}");
    assert_eq!((health.term, health.failure_tolerance), (term, 1));
    eu.cluster.pass().unwrap();
    us.cluster.pass().unwrap();
}

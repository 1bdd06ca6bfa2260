//! With default settings, emergency calls go through, nobody is somebody else, and secrets stay secret.

use std::net::SocketAddr;
use std::time::Duration;

use holdline_cluster_tests::cluster::{Cluster, ClusterOptions, Site};
use holdline_cluster_tests::peers::NameServer;
use holdline_cluster_tests::stage::Stage;
use holdline_cluster_tests::ua::{CalleeScript, Order};
use serde_json::{Value, json};
use tokio::net::UdpSocket;
use tokio::time::timeout;

use crate::configuration::{assert_needs_confirmation, assert_rejected, cli, holds, write};
use crate::encryption::with;
use crate::tenants::call;
use crate::until;

const ACME: &str = "+4969555100";
const GLOBEX: &str = "+4940555100";

/// A PBX or a carrier that sends and reads single messages.
struct Peer(UdpSocket);

impl Peer {
    async fn at(site: &Site, host: u8) -> Self {
        Self(UdpSocket::bind(site.address(host, 5060)).await.unwrap())
    }

    fn address(&self) -> SocketAddr {
        self.0.local_addr().unwrap()
    }

    async fn invite(&self, node: SocketAddr, from: &str, to: &str, fields: &str) {
        let own = self.address();
        let id = rand::random::<u64>();
        let request = format!(
            "INVITE sip:{to}@{node} SIP/2.0\r\nVia: SIP/2.0/UDP {own};branch=z9hG4bK{id}\r\n\
             From: <sip:{from}@{own}>;tag=t\r\nTo: <sip:{to}@{node}>\r\nCall-ID: {id}\r\n\
             CSeq: 1 INVITE\r\nContact: <sip:{own}>\r\nMax-Forwards: 70\r\n{fields}Content-Length: 0\r\n\r\n"
        );
        self.0.send_to(request.as_bytes(), node).await.unwrap();
    }

    /// Returns the next message that starts with `start`, and its sender.
    async fn receive(&self, start: &str) -> (String, SocketAddr) {
        let mut buffer = [0; 4_096];
        loop {
            let (length, from) = self.0.recv_from(&mut buffer).await.unwrap();
            let text = String::from_utf8_lossy(&buffer[..length]);
            if text.starts_with(start) {
                return (text.into_owned(), from);
            }
        }
    }

    /// Responds to the next INVITE, and returns it.
    async fn respond(&self, status: u16, fields: &str) -> String {
        let (invite, node) = self.receive("INVITE").await;
        let copied =
            ["Via", "From", "Call-ID", "CSeq"].map(|name| line(&invite, name)).join("\r\n");
        let response = format!(
            "SIP/2.0 {status} X\r\n{copied}\r\n{};tag=c\r\nContact: <sip:{}>\r\n{fields}Content-Length: 0\r\n\r\n",
            line(&invite, "To"),
            self.address()
        );
        self.0.send_to(response.as_bytes(), node).await.unwrap();
        invite
    }

    /// Returns the next final response, which it acknowledges if it is an error.
    async fn outcome(&self) -> String {
        loop {
            let (response, node) = self.receive("SIP/2.0 ").await;
            if response.starts_with("SIP/2.0 1") {
                continue;
            }
            if !response.starts_with("SIP/2.0 2") {
                let copied = ["Via", "From", "To", "Call-ID"].map(|name| line(&response, name));
                let ack = format!(
                    "ACK sip:{node} SIP/2.0\r\n{}\r\nCSeq: 1 ACK\r\nMax-Forwards: 70\r\nContent-Length: 0\r\n\r\n",
                    copied.join("\r\n")
                );
                self.0.send_to(ack.as_bytes(), node).await.unwrap();
            }
            return response;
        }
    }
}

fn line<'a>(message: &'a str, name: &str) -> &'a str {
    let is_named = |line: &&str| line.split(':').next() == Some(name);
    message.lines().find(is_named).unwrap_or_default()
}

fn user_in(line: &str) -> &str {
    line.split("sip:").nth(1).unwrap().split(['@', ';']).next().unwrap()
}

/// One node with a carrier, the route `+`, and the PBX of the tenant `acme`.
struct Exchange {
    cluster: Cluster,
    carrier: Peer,
    pbx: Peer,
}

impl Exchange {
    /// `top` comes before the first table, and `tenant` are keys of `acme`.
    async fn open(top: &str, tenant: &str) -> Self {
        let options = ClusterOptions { nodes: 1, ..ClusterOptions::default() };
        let cluster = Cluster::start(&options).await.unwrap();
        let carrier = Peer::at(cluster.site(), 70).await;
        let pbx = Peer::at(cluster.site(), 71).await;
        let text = format!(
            "{top}\n[protection]\noverload = false\n[[tenant]]\nname = 'acme'\n{tenant}\n[[tenant]]\nname = 'globex'\n\
             [[trunk]]\nname = 'carrier'\naddress = '{}'\n\
             [[trunk]]\nname = 'pbx'\ntenant = 'acme'\naddress = '{}'\n\
             [[trunk]]\nname = 'other'\ntenant = 'globex'\naddress = '{}'\n\
             [[route]]\nprefix = '+'\ntrunks = ['carrier']\n",
            carrier.address(),
            pbx.address(),
            cluster.site().address(72, 5060)
        );
        write(&cluster, "exchange.toml", &text);
        cli(&cluster, "config apply exchange.toml");
        let numbers =
            format!("number,tenant,target\n{ACME},acme,trunk:pbx\n{GLOBEX},globex,trunk:other\n");
        write(&cluster, "numbers.csv", &numbers);
        cli(&cluster, "number import numbers.csv");
        Self { cluster, carrier, pbx }
    }

    fn sell(&self, rates: &str) {
        write(&self.cluster, "deck.csv", &format!("prefix,rate\n{rates}"));
        cli(&self.cluster, "deck apply retail deck.csv --currency=EUR");
        cli(&self.cluster, "tenant set acme sell_deck=retail");
    }

    /// Lets the PBX call. Returns `CALLER -> CALLEE` as the carrier sees them, or else the status.
    async fn dial(&self, from: &str, to: &str, fields: &str) -> String {
        self.pbx.invite(self.cluster.sip(1), from, to, fields).await;
        let seen = async {
            tokio::select! {
                invite = self.carrier.respond(486, "") => {
                    self.pbx.outcome().await;
                    format!("{} -> {}", user_in(line(&invite, "From")), user_in(&invite))
                }
                response = self.pbx.outcome() => response[8..11].to_owned(),
            }
        };
        timeout(Duration::from_secs(20), seen).await.unwrap()
    }

    async fn get_as(&self, secret: &str, path: &str) -> Value {
        let response = self.cluster.admin(1).with_token(secret).request("GET", path).await.unwrap();
        assert_eq!(response.status, 200, "{path}: {}", response.body);
        serde_json::from_str(&response.body).unwrap()
    }

    fn token(&self, words: &str) -> String {
        let created = cli(&self.cluster, &format!("token create {words} -o json"));
        serde_json::from_str::<Value>(&created).unwrap()["secret"].as_str().unwrap().to_owned()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_country_gives_the_number_that_is_sent_and_priced() {
    let exchange = Exchange::open("country = 'US'", "").await;
    exchange.sell("1,0.01\n212,0.90\n44,0.02\n");
    for (dialed, sent) in [
        ("2125550123", "+12125550123"),
        ("12125550123", "+12125550123"),
        ("011442079460000", "+442079460000"),
        ("%2B442079460000", "+442079460000"),
    ] {
        assert_eq!(exchange.dial(ACME, dialed, "").await, format!("{ACME} -> {sent}"));
    }
    let steps =
        cli(&exchange.cluster, &format!("route test 2125550123 --trunk pbx --caller {ACME}"));
    assert!(steps.contains("0.0100 EUR"), "{steps}");
    let shown = cli(&exchange.cluster, "config show");
    write(&exchange.cluster, "older.toml", &shown.replace("country = 'US'", ""));
    assert_needs_confirmation(&exchange.cluster, "config apply older.toml", "dialed in US");
    assert!(cli(&exchange.cluster, "config apply older.toml").contains("country US → (not set)"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_number_with_two_prices_is_rejected_until_there_is_a_country() {
    let exchange = Exchange::open("", "").await;
    exchange.sell("1,0.01\n212,0.90\n");
    cli(&exchange.cluster, "route add rest prefix=2 trunks=carrier");
    assert_eq!(exchange.dial(ACME, "2125550123", "").await, "484");
    let named = async || cli(&exchange.cluster, "cdr list -o json").contains("`country`");
    until("a CDR that names the key", named).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_rules_of_a_tenant_hold_for_its_pbx() {
    let exchange = Exchange::open("", "inbound.callee = [{ format = 'e164', country = 49 }]").await;
    cli(&exchange.cluster, "route add national prefix=0 trunks=carrier");
    cli(&exchange.cluster, "barring add premium prefixes=+49900");
    for spelling in ["0900123456", "+490900123456", "00490900123456"] {
        assert_eq!(exchange.dial(ACME, spelling, "").await, "403", "{spelling}");
    }
    assert_eq!(exchange.dial(ACME, "030123456", "").await, format!("{ACME} -> +4930123456"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn satellite_and_foreign_premium_numbers_need_a_permission() {
    let exchange = Exchange::open("", "").await;
    let costly = ["+881612345678", "+870773111632", "+449098790123"];
    for number in costly {
        assert_eq!(exchange.dial(ACME, number, "").await, "403", "{number}");
    }
    assert_eq!(exchange.dial(ACME, "+4409098790123", "").await, "403");
    cli(&exchange.cluster, "tenant set acme allow_premium=true");
    for number in costly {
        assert_eq!(exchange.dial(ACME, number, "").await, format!("{ACME} -> {number}"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_emergency_call_needs_no_route_and_no_price() {
    let exchange = Exchange::open("", "").await;
    exchange.sell("49,0.01\n");
    for number in ["112", "911", "110", "999", "000"] {
        assert_eq!(exchange.dial(ACME, number, "").await, format!("{ACME} -> {number}"));
    }
    for spelling in ["+49112", "0049112", "+112", "0112", "112%23"] {
        assert_eq!(exchange.dial(ACME, spelling, "").await, format!("{ACME} -> 112"), "{spelling}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_trunk_for_emergency_calls_is_disabled_only_when_confirmed() {
    let exchange = Exchange::open("", "").await;
    assert_needs_confirmation(&exchange.cluster, "trunk disable carrier", "emergency calls to 112");
    assert!(
        exchange.cluster.unconfirmed(&["trunk", "disable", "other"]).status().unwrap().success()
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pbx_presents_no_number_of_somebody_else() {
    let exchange = Exchange::open("", "").await;
    cli(&exchange.cluster, "route add sos prefix=112 trunks=carrier emergency=true");
    for from in [GLOBEX, "201"] {
        assert_eq!(exchange.dial(from, "112", "").await, format!("{ACME} -> 112"), "{from}");
    }
    for header in ["Diversion", "P-Asserted-Identity"] {
        let claim = format!("{header}: <sip:{ACME}@pbx>\r\n");
        let seen = exchange.dial("+12025550199", "+4930123456", &claim).await;
        assert_eq!(seen, format!("{ACME} -> +4930123456"), "{header}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_private_headers_of_a_carrier_do_not_reach_a_customer() {
    let Exchange { cluster, carrier, pbx } = &Exchange::open("", "").await;
    pbx.invite(cluster.sip(1), ACME, "+4930123456", "").await;
    carrier.respond(200, "X-Vendor-Cost: 0.004\r\n").await;
    let answer = pbx.outcome().await;
    assert!(answer.starts_with("SIP/2.0 200") && !answer.contains("0.004"), "{answer}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_received_call_is_that_of_the_numbers_owner() {
    let exchange = Exchange::open("", "").await;
    let Exchange { cluster, carrier, pbx } = &exchange;
    let [acme, default] = ["acme", "default"]
        .map(|name| exchange.token(&format!("boss --role admin --tenant {name}")));
    let count = async |secret: &str, path: &str| {
        exchange.get_as(secret, path).await["items"].as_array().unwrap().len()
    };
    carrier.invite(cluster.sip(1), "+33155550199", ACME, "").await;
    pbx.respond(180, "").await;
    assert_eq!([count(&acme, "/v1/calls").await, count(&default, "/v1/calls").await], [1, 0]);

    carrier.invite(cluster.sip(1), "+33155550198", ACME, "").await;
    pbx.respond(486, "").await;
    for path in ["/v1/cdrs", "/v1/traces"] {
        until(path, async || count(&acme, path).await > 0).await;
        assert_eq!(count(&default, path).await, 0, "{path}");
    }

    let other = Peer::at(cluster.site(), 72).await;
    let globex = exchange.token("boss --role admin --tenant globex");
    pbx.invite(cluster.sip(1), ACME, GLOBEX, "").await;
    other.respond(486, "").await;
    until("the CDR of a call from another customer", async || {
        count(&globex, "/v1/cdrs").await == 1
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_extension_is_erased_in_one_tenant() {
    let exchange = Exchange::open("", "").await;
    cli(&exchange.cluster, "route add own prefix=1001 trunks=carrier");
    exchange.dial(ACME, "1001", "").await;
    let is_listed = || cli(&exchange.cluster, "cdr list -o json").contains(":1001@");
    until("the CDR", async || is_listed()).await;
    assert_rejected(&exchange.cluster, "privacy erase 1001", "--tenant");
    cli(&exchange.cluster, "privacy erase 1001 --tenant globex");
    assert!(is_listed());
    cli(&exchange.cluster, "privacy erase 1001 --tenant acme");
    assert!(!is_listed());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slip_is_refused_or_needs_confirmation() {
    let exchange = Exchange::open("", "").await;
    let cluster = &exchange.cluster;
    assert_rejected(cluster, "tenant set acne cps=1", "did you mean \"acme\"");
    assert_rejected(
        cluster,
        &format!("tenant set acme inbound.default_caller_id={GLOBEX}"),
        "globex",
    );
    assert_needs_confirmation(cluster, "tenant set acme prepaid=true", "no `sell_deck`");
    assert_needs_confirmation(cluster, "trunk set carrier codecs=OPSU", "OPUS");
    exchange.sell("49,0.01\n");
    assert_rejected(cluster, "tenant set acme prepaid=true credit_limit=5", "remove one");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn prepaid_wins_over_the_credit_limit_of_a_profile() {
    let exchange = Exchange::open("", "").await;
    exchange.sell("49,0.01\n");
    cli(&exchange.cluster, "profile add business credit_limit=500");
    cli(&exchange.cluster, "tenant set acme profile=business prepaid=true");
    assert_eq!(exchange.dial(ACME, "+4930123456", "").await, "402");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_url_is_stored_as_a_secret_and_shows_its_origin() {
    let exchange = Exchange::open("", "").await;
    let cluster = &exchange.cluster;
    let origin = format!("http://{}", cluster.site().address(73, 8080));
    let added =
        cli(cluster, &format!("application add ivr tenant=acme url={origin}/hunter2?k=hunter3"));
    cli(cluster, "application set ivr method=GET");
    write(cluster, "shown.toml", &cli(cluster, "config show"));
    cli(cluster, "config apply shown.toml");
    let viewer = exchange.token("looker --role viewer");
    let shown = exchange.get_as(&viewer, "/v1/applications").await.to_string();
    assert!(shown.contains(&origin), "{shown}");
    let all =
        [added, shown, cli(cluster, "config show"), cli(cluster, "audit list -o json")].concat();
    assert!(!all.contains("hunter"), "{all}");
    assert_eq!(
        with(&cluster.nodes().next().unwrap().data_dir, "hunter"),
        [] as [std::path::PathBuf; 0]
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_log_on_disk_has_nothing_of_a_call_in_plaintext() {
    let exchange = Exchange::open("", "").await;
    cli(&exchange.cluster, "tenant add initech description=in-plaintext");
    exchange.dial(ACME, "+4930123456", "Subject: 4111111111111111\r\n").await;
    let data = &exchange.cluster.nodes().next().unwrap().data_dir;
    let mut found = with(data, "4111111111111111");
    // Traces have the headers of a message, but no digits that were collected.
    found.retain(|path| !path.starts_with(data.join("traces")));
    assert!(found.is_empty(), "{found:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_token_outlives_the_one_that_created_it() {
    let exchange = Exchange::open("", "").await;
    let admin = exchange.cluster.admin(1);
    let create = async |secret: &str, name: &str| {
        let body = json!({"name": name, "role": "admin", "ttl_s": 0});
        let made = admin.clone().with_token(secret).post("/v1/tokens", None, &body).await.unwrap();
        serde_json::from_str::<Value>(&made.body).unwrap()
    };
    let child = create(&exchange.token("visitor --role admin --ttl 1h"), "child").await;
    assert!(child["expires_at"].is_string(), "{child}");
    let grandchild = create(child["secret"].as_str().unwrap(), "grandchild").await;
    let stranger = exchange.token("stranger --role admin");
    exchange.token("rotated --role admin");
    let path = "/v1/tokens/rotated/renew?rotate=true&yes=true";
    let as_child = admin.clone().with_token(child["secret"].as_str().unwrap());
    assert_eq!(as_child.request("POST", path).await.unwrap().status, 200);
    assert_needs_confirmation(&exchange.cluster, "token revoke visitor", "\"grandchild\"");
    cli(&exchange.cluster, "token revoke visitor");
    let revoked = admin.clone().with_token(grandchild["secret"].as_str().unwrap());
    assert_eq!(revoked.request("GET", "/v1/tokens").await.unwrap().status, 401);
    assert_eq!(
        exchange.get_as(&stranger, "/v1/tokens").await["items"].as_array().unwrap().len(),
        1
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn whoever_had_an_address_first_keeps_it_across_a_restart() {
    let site = Site::claim(1).unwrap();
    let server = NameServer::start(site.address(53, 5353), 1).await.unwrap();
    let pbx = Peer::at(&site, 71).await;
    server.host("z.test", &[pbx.address().ip()]);
    server.host("a.test", &[site.address(72, 5060).ip()]);
    let customer = |name: &str| {
        format!(
            "[[tenant]]\nname = '{name}'\n[[trunk]]\nname = '{name}'\ntenant = '{name}'\naddress = '{name}.test:5060'\ninbound.caller_ids = ['*']\n"
        )
    };
    let options = ClusterOptions {
        nodes: 1,
        more_per_node: format!("[dns]\nservers = ['{}']\nmin_ttl_ms = 1000\n", server.address()),
        more: format!("{}{}[alarms]\nraise_after_ms = 500\n", customer("a"), customer("z")),
        ..ClusterOptions::default()
    };
    let callee = Peer(UdpSocket::bind(site.callee()).await.unwrap());
    let mut cluster = Cluster::prepare_at(site, &options).unwrap();
    cluster.start_all().await.unwrap();
    let address = pbx.address().ip().to_string();
    until("the first lookup", async || cli(&cluster, "trunk show z").contains(&address)).await;
    server.host("a.test", &[pbx.address().ip()]);
    let alerts = async || cli(&cluster, "alert list").matches("address_contested").count() >= 2;
    until("an alert for both", alerts).await;
    for count in 1..=2 {
        pbx.invite(cluster.sip(1), ACME, "1000", "").await;
        timeout(Duration::from_secs(20), callee.respond(486, "")).await.unwrap();
        pbx.outcome().await;
        let admin = cluster.admin(1);
        until("the CDR", async || admin.cdrs().await.unwrap().len() == count).await;
        assert!(admin.cdrs().await.unwrap().iter().all(|cdr| cdr.tenant.as_str() == "z"));
        cluster.kill(1).unwrap();
        cluster.start_all().await.unwrap();
        for name in ["a", "z"] {
            until("a lookup", async || {
                cli(&cluster, &format!("trunk show {name}")).contains(&address)
            })
            .await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_a_quorum_connects_an_emergency_call_and_commits_its_cdr_later() {
    let pops = ["fra", "ams", "lon"].map(str::to_owned).into();
    let mut stage =
        Stage::open(&ClusterOptions { pops, ..ClusterOptions::default() }, 1).await.unwrap();
    cli(&stage.cluster, "route add sos prefix=911 trunks=callee emergency=true");
    cli(&stage.cluster, "trunk set caller inbound.callee={prefix=\"7701\",strip=4}");
    for id in [2, 3] {
        stage.cluster.kill(id).unwrap();
    }
    let admin = stage.cluster.admin(1);
    until("the node is cut off", async || !admin.ready().await).await;
    assert_eq!(call(&mut stage, 1, Some("112")).await, 200);
    assert_eq!(call(&mut stage, 1, None).await, 503);
    stage.hang_up(&["112".to_owned()]).await.unwrap();
    let script = Order::Script("911".into(), CalleeScript::answer_after_ms(20));
    stage.callee.order(vec![script]).await.unwrap();
    assert_eq!(call(&mut stage, 1, Some("7701911")).await, 200);
    let numbers = ["112", "7701911"].map(str::to_owned);

    // The spool is on disk, and gets the CDR of the call that is still up as well.
    stage.cluster.node(1).unwrap().terminate(Duration::from_secs(60)).await.unwrap();
    stage.cluster.start_all().await.unwrap();
    let cdrs = stage.cdrs_of(&numbers).await.unwrap();
    assert!(cdrs.len() == 2 && cdrs.iter().all(|cdr| cdr.tenant.as_str() == "caller"), "{cdrs:?}");
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rule_for_an_outside_line_does_not_mangle_an_emergency_number() {
    let rule = "inbound.callee = [{ prefix = '9', strip = 1 }]";
    let exchange = Exchange::open("country = 'US'", rule).await;
    for (dialed, sent) in [("911", "911"), ("9911", "911"), ("95302763344", "+15302763344")] {
        assert_eq!(exchange.dial(ACME, dialed, "").await, format!("{ACME} -> {sent}"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_country_has_its_own_prefixes() {
    let exchange = Exchange::open("", "").await;
    for (country, dialed, sent) in [
        ("IT", "0809995106", "+390809995106"),
        ("IN", "00919262175513", "+919262175513"),
        ("RU", "84951234567", "+74951234567"),
        ("JP", "0312345634", "+81312345634"),
        ("JP", "0104930123456", "+4930123456"),
        ("GB", "07520694441", "+447520694441"),
        ("ES", "34912345678", "+34912345678"),
    ] {
        cli(&exchange.cluster, &format!("tenant set acme country={country}"));
        assert_eq!(exchange.dial(ACME, dialed, "").await, format!("{ACME} -> {sent}"), "{country}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_cdr_of_a_call_without_a_quorum_is_committed_once_wherever_its_node_crashes() {
    let pops = ["fra", "ams", "lon"].map(str::to_owned).into();
    let mut stage =
        Stage::open(&ClusterOptions { pops, ..ClusterOptions::default() }, 1).await.unwrap();
    let numbers = ["911", "912", "913"].map(str::to_owned);
    // The node is killed while the CDR is spooled, as the quorum returns, and once it has.
    for (number, delay_ms) in numbers.iter().zip([None, Some(700), Some(2_000)]) {
        cli(
            &stage.cluster,
            &format!("route add sos{number} prefix={number} trunks=callee emergency=true"),
        );
        [2, 3].into_iter().for_each(|id| _ = stage.cluster.kill(id).unwrap());
        let admin = stage.cluster.admin(1);
        until("the node is cut off", async || !admin.ready().await).await;
        assert_eq!(call(&mut stage, 1, Some(number)).await, 200);
        stage.hang_up(std::slice::from_ref(number)).await.unwrap();
        tokio::time::sleep(Duration::from_secs(1)).await;
        if let Some(delay_ms) = delay_ms {
            stage.cluster.restart(2).unwrap();
            tokio::time::sleep(Duration::from_millis(delay_ms)).await;
        }
        stage.cluster.running().for_each(|id| _ = stage.cluster.kill(id).unwrap());
        stage.cluster.start_all().await.unwrap();
    }
    assert_eq!(stage.cdrs_of(&numbers).await.unwrap().len(), 3);
    let listed = cli(&stage.cluster, "cdr list --limit 100");
    assert!(
        numbers.iter().all(|number| listed.matches(&format!(" {number} ")).count() == 1),
        "{listed}"
    );
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_revives_no_revoked_token_and_no_erased_number() {
    let mut exchange = Exchange::open("", "").await;
    let number = "+4930123456";
    exchange.dial(ACME, number, "").await;
    until("the CDR", async || cli(&exchange.cluster, "cdr list -o json").contains(number)).await;
    let [kept, revoked] =
        ["kept", "revoked"].map(|name| exchange.token(&format!("{name} --role admin")));
    let cluster = &mut exchange.cluster;
    cli(cluster, "tenant auth-token acme");
    write(cluster, "backup.key", &"07".repeat(32));
    cli(cluster, "snapshot save c.backup --key-file backup.key");
    cli(cluster, "token revoke revoked");
    cli(cluster, "tenant auth-token acme --rotate");
    let rotated = cli(cluster, "tenant auth-token acme");
    cli(cluster, &format!("privacy erase {number}"));
    let (data, old) = (cluster.dir().join("node-1"), cluster.dir().join("node-1.old"));
    let restore = "snapshot restore c.backup --key-file backup.key --config node-1.toml";
    let status = async |cluster: &Cluster, secret: &str| {
        cluster.admin(1).with_token(secret).request("GET", "/v1/tokens").await.unwrap().status
    };

    cluster.kill(1).unwrap();
    std::fs::rename(&data, &old).unwrap();
    cli(cluster, restore);
    cluster.start_all().await.unwrap();
    assert_eq!((status(cluster, &kept).await, status(cluster, &revoked).await), (200, 401));
    assert_eq!(cli(cluster, "tenant auth-token acme"), rotated);
    cli(cluster, "snapshot load-cdrs c.backup --key-file backup.key");
    let cdrs = cli(cluster, "cdr list -o json");
    assert!(cdrs.contains(ACME) && !cdrs.contains(number), "{cdrs}");

    // Without the old store, any token may have been revoked.
    cluster.kill(1).unwrap();
    [data, old].iter().for_each(|path| std::fs::remove_dir_all(path).unwrap());
    let printed = cli(cluster, restore);
    assert!(printed.contains("2 API tokens expired"), "{printed}");
    cluster.start_all().await.unwrap();
    assert_eq!((status(cluster, &kept).await, status(cluster, &revoked).await), (401, 401));
    cli(cluster, "token renew kept");
    assert_eq!(status(cluster, &kept).await, 200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_rotation_the_old_cluster_key_opens_no_stored_secret() {
    let mut exchange = Exchange::open("", "").await;
    let cluster = &mut exchange.cluster;
    cli(cluster, "trunk set carrier credentials.username=ursula credentials.password=sesame");
    let account = cli(cluster, "tenant auth-token acme");
    write(cluster, "backup.key", &"07".repeat(32));
    let data = cluster.dir().join("node-1");
    let path = cluster.node(1).unwrap().config.clone();
    let file = std::fs::read_to_string(&path).unwrap();
    let mut old_file = file.clone();
    for round in 0..2 {
        cli(cluster, "key rotate --cluster");
        let key = std::fs::read_to_string(data.join("cluster.key")).unwrap();
        let new_file = file.replace(&"5e".repeat(32), key.trim());
        std::fs::write(&path, &new_file).unwrap();
        cluster.kill(1).unwrap();
        cluster.start_all().await.unwrap();
        assert_eq!(cli(cluster, "tenant auth-token acme"), account);
        assert!(cli(cluster, "config show").contains("ursula"));
        cluster.node(1).unwrap().terminate(Duration::from_secs(30)).await.unwrap();
        for secret in ["encrypted:", "ursula", &"5e".repeat(32)] {
            assert!(!holds(&data, secret), "the data directory has {secret}");
        }
        write(cluster, "old.toml", &std::mem::replace(&mut old_file, new_file));
        let save = format!("snapshot save {round}.backup --offline --key-file backup.key --config");
        assert_rejected(cluster, &format!("{save} old.toml"), "another cluster key");
        cli(cluster, &format!("{save} node-1.toml"));
        cluster.start_all().await.unwrap();
    }
}

//! Trunks addressed by host name, resolved through the test's own DNS server.

use std::net::SocketAddr;
use std::time::Duration;

use holdline_api as api;
use holdline_api::{TrunkState, TrunkView};
use holdline_cluster_tests::cluster::{Cluster, ClusterOptions, SipTransport, Site};
use holdline_cluster_tests::peers::NameServer;
use holdline_cluster_tests::ua::{
    Agent, CalleeScript, CallerPlan, DOMAIN, Entry, Ledger, Order, UaCertificates,
};
use tokio::net::UdpSocket;
use tokio::time::{Instant, timeout};

const LIMIT: Duration = Duration::from_secs(20);

/// Starts a cluster that routes numbers starting with 7 to the trunk `named` at `carrier.test`.
async fn open(server: &NameServer, site: Site, more: &str) -> Cluster {
    let options = ClusterOptions {
        target_timeout_ms: Some(1_000),
        more_per_node: format!(
            "[dns]\nservers = [\"{}\"]\ntimeout_ms = 300\nretries = 0\nmin_ttl_ms = 1000\n",
            server.address()
        ),
        more: format!(
            "[[trunk]]\nname = \"named\"\naddress = \"carrier.test\"\ntransport = \"udp\"\n{more}\
             [[route]]\nprefix = \"7\"\ntrunks = [\"named\"]\n"
        ),
        ..ClusterOptions::default()
    };
    let mut cluster = Cluster::prepare_at(site, &options).unwrap();
    cluster.start_all().await.unwrap();
    cluster
}

/// Waits until the trunk's status on every node satisfies `met`.
async fn wait(cluster: &Cluster, what: &str, met: impl Fn(&TrunkView) -> bool) {
    let until = Instant::now() + LIMIT;
    let nodes: Vec<u64> = cluster.running().collect();
    loop {
        let mut all = Vec::new();
        for node in &nodes {
            all.push(cluster.admin(*node).fetch(api::get_trunk("named")).await.unwrap().trunk);
        }
        if all.iter().all(&met) {
            return;
        }
        assert!(Instant::now() < until, "the trunk is not {what}: {all:?}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

fn resolves_to(trunk: &TrunkView, address: SocketAddr) -> bool {
    trunk.resolves_to.iter().any(|server| server.addresses.first() == Some(&address))
}

/// Publishes two SRV targets. The first is silent while the returned socket is open; a closed port
/// would fail over immediately.
fn two_servers(server: &NameServer, site: &Site) -> std::net::UdpSocket {
    let unused = site.address(60, 5060);
    server.srv(
        "_sip._udp.carrier.test",
        &[(1, 0, unused.port(), "a.test"), (2, 0, site.callee().port(), "b.test")],
    );
    server.host("a.test", &[unused.ip()]);
    server.host("b.test", &[site.callee().ip()]);
    std::net::UdpSocket::bind(unused).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn call_fails_over_to_the_next_srv_target_and_later_calls_skip_the_dead_one() {
    let site = Site::claim(3).unwrap();
    let server = NameServer::start(site.address(53, 5353), 1).await.unwrap();
    let _silent = two_servers(&server, &site);
    let caller_at = site.caller();
    let callee_at = site.callee();
    let cluster = open(&server, site, "").await;
    wait(&cluster, "resolved", |trunk| resolves_to(trunk, callee_at)).await;
    let caller = Agent::start(caller_at, 1).unwrap();
    let callee = Agent::start(callee_at, 2).unwrap();
    let script = CalleeScript::answer_after_ms(20);
    callee.order(vec![Order::Script("7".to_owned(), script)]).await.unwrap();
    let mut setups = Vec::new();
    for number in ["7001", "7002"] {
        let plan = CallerPlan::hold(number, cluster.sip(1)).hang_up_after_ms(100);
        let began = Instant::now();
        caller.order(vec![Order::Place(plan)]).await.unwrap();
        let answered = |call: &Entry| call.final_status().is_some();
        let met = |ledger: &Ledger| ledger.call(number).is_some_and(answered);
        caller.wait(LIMIT, "a final response", met).await.unwrap();
        setups.push(began.elapsed());
        let over = |ledger: &Ledger| ledger.call(number).is_some_and(|call| call.over);
        caller.wait(LIMIT, "the call has ended", over).await.unwrap();
        assert_eq!(caller.ledger().call(number).unwrap().final_status(), Some(200));
    }
    assert!(
        setups[0] >= Duration::from_millis(1_000),
        "the first server was not tried: {setups:?}"
    );
    assert!(
        setups[1] < Duration::from_millis(1_000),
        "the dead server was tried again: {setups:?}"
    );
    // The trunk stays up while one of its two servers works.
    wait(&cluster, "up", |trunk| trunk.state == TrunkState::Up).await;
    let metrics = cluster.admin(1).metrics().await.unwrap();
    let labels = ["trunk=\"named\"", "reason=\"address\""];
    assert!(metrics.sum("holdline_trunk_failures_total", &labels) > 0.0);
    assert!(metrics.sum("holdline_dns_queries_total", &["outcome=\"ok\""]) > 0.0);
    let cdrs = cluster.wait_cdrs(2, LIMIT).await.unwrap();
    assert!(cdrs.iter().all(|cdr| cdr.disposition.as_str() == "ANSWERED"));
    cluster.pass().unwrap();
}

/// The DNS server stops responding, then the name resolves to another address, then it does not
/// resolve.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stale_records_are_used_during_a_dns_outage_and_changes_are_followed() {
    let site = Site::claim(3).unwrap();
    let server = NameServer::start(site.address(53, 5353), 1).await.unwrap();
    two_servers(&server, &site);
    let callee = site.callee();
    let elsewhere = site.address(61, 5070);
    let cluster = open(&server, site, "").await;
    wait(&cluster, "resolved", |trunk| resolves_to(trunk, callee)).await;
    server.drop_queries(true);
    let metrics = |cluster: &Cluster| {
        let admin = cluster.admin(1);
        async move {
            let metrics = admin.metrics().await.unwrap();
            metrics.sum("holdline_dns_queries_total", &["outcome=\"failed\""])
        }
    };
    let until = Instant::now() + LIMIT;
    while metrics(&cluster).await < 1.0 {
        assert!(Instant::now() < until, "no DNS query failed");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    wait(&cluster, "resolved from stale records", |trunk| resolves_to(trunk, callee)).await;
    server.srv("_sip._udp.carrier.test", &[(1, 0, elsewhere.port(), "c.test")]);
    server.host("c.test", &[elsewhere.ip()]);
    server.drop_queries(false);
    wait(&cluster, "elsewhere", |trunk| resolves_to(trunk, elsewhere)).await;
    server.srv("_sip._udp.carrier.test", &[]);
    let why = "carrier.test: no DNS records found (queried SRV _sip._udp.carrier.test, A/AAAA carrier.test)";
    wait(&cluster, "nowhere", |trunk| trunk.lookup_error.as_deref() == Some(&*why)).await;
    wait(&cluster, "down", |trunk| trunk.state == TrunkState::Down).await;
    cluster.pass().unwrap();
}

/// The owner dies after sending the INVITE to the second server, and the DNS records then change.
/// The new owner must send the same INVITE to the server that was committed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_owner_keeps_the_committed_server() {
    let site = Site::claim(3).unwrap();
    let server = NameServer::start(site.address(53, 5353), 1).await.unwrap();
    two_servers(&server, &site);
    let caller_at = site.caller();
    let callee_at = site.callee();
    let elsewhere = site.address(61, 5070);
    // Bound so that any misdirected message is detected.
    let other = UdpSocket::bind(elsewhere).await.unwrap();
    let callee = UdpSocket::bind(callee_at).await.unwrap();
    let more = "sources = []\n";
    let mut cluster = open(&server, site, more).await;
    wait(&cluster, "resolved", |trunk| resolves_to(trunk, callee_at)).await;
    let caller = Agent::start(caller_at, 1).unwrap();
    let to = cluster.sip(1);
    caller.order(vec![Order::Place(CallerPlan::hold("7001", to))]).await.unwrap();
    let (first, from) = invite(&callee).await;
    // Send a provisional response, so that the target does not time out.
    callee.send_to(&response(&first, "100 Trying"), from).await.unwrap();
    cluster.kill(1).unwrap();
    server.srv("_sip._udp.carrier.test", &[(1, 0, elsewhere.port(), "c.test")]);
    server.host("c.test", &[elsewhere.ip()]);
    // The next INVITE comes from the successor, at the dead node's address.
    let mut again = invite(&callee).await;
    assert_eq!(again.0, first, "the retransmitted INVITE differs");
    assert_eq!(again.1, from);
    callee.send_to(&response(&first, "100 Trying"), from).await.unwrap();
    wait(&cluster, "elsewhere", |trunk| resolves_to(trunk, elsewhere)).await;
    callee.send_to(&response(&first, "486 Busy Here"), from).await.unwrap();
    let mut buffer = vec![0; 65_536];
    while !again.0.starts_with("ACK ") {
        let (length, peer) = timeout(LIMIT, callee.recv_from(&mut buffer)).await.unwrap().unwrap();
        again = (String::from_utf8_lossy(&buffer[..length]).into_owned(), peer);
    }
    let met = |ledger: &Ledger| ledger.call("7001").and_then(Entry::final_status) == Some(486);
    caller.wait(LIMIT, "486", met).await.unwrap();
    let strayed = other.try_recv_from(&mut buffer).map(|(length, _)| length);
    assert!(strayed.is_err(), "{}", String::from_utf8_lossy(&buffer[..strayed.unwrap_or(0)]));
    cluster.restart(1).unwrap();
    cluster.wait_healthy(LIMIT).await.unwrap();
    cluster.pass().unwrap();
}

async fn invite(socket: &UdpSocket) -> (String, SocketAddr) {
    let mut buffer = vec![0; 65_536];
    loop {
        let (length, peer) = timeout(LIMIT, socket.recv_from(&mut buffer)).await.unwrap().unwrap();
        let text = String::from_utf8_lossy(&buffer[..length]).into_owned();
        if text.starts_with("INVITE ") {
            return (text, peer);
        }
    }
}

fn response(invite: &str, status: &str) -> Vec<u8> {
    let kept = invite.lines().filter(|line| {
        ["via:", "from:", "to:", "call-id:", "cseq:"]
            .iter()
            .any(|name| line.to_ascii_lowercase().starts_with(name))
    });
    let mut lines: Vec<String> = kept.map(str::to_owned).collect();
    for line in &mut lines {
        if line.to_ascii_lowercase().starts_with("to:") {
            line.push_str(";tag=callee");
        }
    }
    format!("SIP/2.0 {status}\r\n{}\r\nContent-Length: 0\r\n\r\n", lines.join("\r\n")).into_bytes()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_contact_over_tls_has_a_name_of_the_certificate_that_reaches_the_listener() {
    let site = Site::claim(3).unwrap();
    let server = NameServer::start(site.address(53, 5353), 1).await.unwrap();
    let [named, certified, _unknown] = [1, 2, 3].map(|id| site.node(id, 0).ip());
    server.host(DOMAIN, &[named, certified]);
    let options = ClusterOptions {
        caller_over: SipTransport::Tls,
        more_per_node: format!("[dns]\nservers = [\"{}\"]\n", server.address()),
        ..ClusterOptions::default()
    };
    let mut cluster = Cluster::prepare_at(site, &options).unwrap();
    UaCertificates::make(cluster.dir(), &[certified]).unwrap();
    cluster.start_all().await.unwrap();
    let listeners = cluster.admin(1).fetch(api::list_listeners()).await.unwrap().items;
    let hosts = listeners.iter().filter_map(|it| Some((it.address, it.contact_host.clone()?)));
    let address = cluster.sip(1);
    assert_eq!(hosts.collect::<Vec<_>>(), [(address, format!("{DOMAIN}:{}", address.port()))]);
    let has_warned = |id| {
        let log = std::fs::read_to_string(&cluster.node(id).unwrap().log).unwrap();
        log.contains("set sip.listener.contact_host")
    };
    assert_eq!([1, 2, 3].map(has_warned), [false, false, true]);
}

//! Token leases, which rate-limit operations that are not committed through Raft. Each node spends
//! tokens that it has leased. No window may exceed rate × time + burst, even if a node dies with
//! unspent tokens.

#![allow(clippy::disallowed_methods, reason = "tests have no supervisor and await their own tasks")]

use std::net::SocketAddr;
use std::time::Duration;

use holdline_api as api;
use holdline_check::cluster::{Span, excess};
use holdline_cluster_tests::cluster::{Admin, Cluster, ClusterOptions};
use holdline_cluster_tests::limited::{ms_since, one_class, set_limits};
use holdline_cluster_tests::phone::Phone;
use tokio::net::UdpSocket;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

/// The combined result of a request storm.
struct Storm {
    passed: Vec<Span>,
    rejected: usize,
}

/// The start and end of each accepted request, and the number of rejected requests.
type Outcomes = (Vec<(Instant, Instant)>, usize);

impl Storm {
    /// Waits for all clients and combines their results.
    async fn end(begun: Instant, probers: Vec<JoinHandle<Outcomes>>) -> Self {
        let mut storm = Self { passed: Vec::new(), rejected: 0 };
        for prober in probers {
            let (passed, rejected) = prober.await.unwrap();
            let since = |(from, to)| (ms_since(begun, from), ms_since(begun, to));
            storm.passed.extend(passed.into_iter().map(since));
            storm.rejected += rejected;
        }
        storm
    }

    /// Checks that no window exceeded the limit, and that at least `least_per_cent` of the
    /// allowance was used.
    fn verify(&self, rate: u32, burst: u32, least_per_cent: u64) {
        let worst = excess(&self.passed, rate.into(), burst.into(), 0);
        let ends = || self.passed.iter().map(|(_, end)| *end);
        let span_ms = ends().max().unwrap() - ends().min().unwrap();
        let due = u64::from(rate) * span_ms / 1_000 + u64::from(burst);
        let passed = self.passed.len();
        let rejected = self.rejected;
        eprintln!("{passed} of {due} allowed in {span_ms} ms, {rejected} rejected");
        assert_eq!(worst, None, "rate x time + burst was exceeded");
        assert!(
            passed as u64 * 100 >= due * least_per_cent,
            "only {passed} of the {due} allowed requests passed"
        );
        assert!(rejected > passed, "the offered load was too low");
    }
}

/// Starts a cluster with a rate limit on one operation.
async fn limited(operation: &str, rate: u32, burst: u32, options: ClusterOptions) -> Cluster {
    let cluster = Cluster::start(&options).await.unwrap();
    let matches = format!("match = {{ operation = [\"{operation}\"] }}\nstatus = 429\n");
    set_limits(&cluster, &format!("{}{matches}", one_class(rate, burst)));
    // A node enforces the limits only after it has applied them.
    cluster.settle().await.unwrap();
    cluster
}

/// Kills a follower and returns its ID.
async fn kill_a_follower(cluster: &mut Cluster) -> u64 {
    let victim = cluster.leader().await.unwrap() % 3 + 1;
    cluster.kill(victim).unwrap();
    victim
}

async fn bring_back(mut cluster: Cluster, victim: u64) {
    cluster.restart(victim).unwrap();
    cluster.wait_healthy(Duration::from_secs(20)).await.unwrap();
    cluster.pass().unwrap();
}

/// Sends OPTIONS at a constant rate from the trunk's address.
async fn options(from: SocketAddr, to: SocketAddr, rate: u32, seconds: u32) -> Outcomes {
    let socket = UdpSocket::bind(from).await.unwrap();
    let mut answered = Vec::new();
    let mut rejected = 0;
    let mut buffer = [0_u8; 2_048];
    let begun = Instant::now();
    let mut sent_at = Vec::new();
    // Allow one more second for the last responses.
    while begun.elapsed() < Duration::from_secs(u64::from(seconds) + 1) {
        let due = begun.elapsed().as_millis() * u128::from(rate) / 1_000;
        while (sent_at.len() as u128) < due.min(u128::from(rate * seconds)) {
            let sent = sent_at.len();
            let request = format!(
                "OPTIONS sip:{to} SIP/2.0\r\nVia: SIP/2.0/UDP {from};branch=z9hG4bK{sent};rport\r\n\
                 From: <sip:o@{from}>;tag=o\r\nTo: <sip:{to}>\r\nCall-ID: {sent}@{from}\r\n\
                 CSeq: 1 OPTIONS\r\nMax-Forwards: 70\r\nContent-Length: 0\r\n\r\n"
            );
            // The address is briefly unbound after a kill.
            let _lost = socket.send_to(request.as_bytes(), to).await;
            sent_at.push(Instant::now());
        }
        let received = timeout(Duration::from_millis(5), socket.recv(&mut buffer));
        if let Ok(Ok(length)) = received.await {
            let text = String::from_utf8_lossy(&buffer[..length]);
            if text.starts_with("SIP/2.0 200") {
                let id = text.split("\r\nCall-ID: ").nth(1).unwrap().split('@').next().unwrap();
                answered.push((sent_at[id.parse::<usize>().unwrap()], Instant::now()));
            } else {
                assert!(
                    text.starts_with("SIP/2.0 429") && text.contains("Retry-After: "),
                    "{text}"
                );
                rejected += 1;
            }
        }
    }
    (answered, rejected)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn options_stay_within_the_limit_when_a_node_dies() {
    const RATE: u32 = 60;
    const SECONDS: u32 = 8;
    let mut cluster = limited("options", RATE, RATE, ClusterOptions::default()).await;
    let begun = Instant::now();
    let prober = |node| {
        let mut from = cluster.site().caller();
        from.set_port(from.port() + u16::try_from(node).unwrap());
        let to = cluster.sip(node);
        tokio::spawn(options(from, to, RATE, SECONDS))
    };
    let probers: Vec<_> = (1..=3).map(prober).collect();
    tokio::time::sleep(Duration::from_secs(3)).await;
    let victim = kill_a_follower(&mut cluster).await;
    Storm::end(begun, probers).await.verify(RATE, RATE, 93);
    let leader = cluster.leader().await.unwrap();
    let admin = cluster.admin(leader);
    let state = admin.fetch(api::show_protection()).await.unwrap();
    assert_eq!(state.leases[0].class.as_str(), "all", "{state:?}");
    assert_ne!(state.leases[0].spent, "0", "{state:?}");
    let metrics = admin.metrics().await.unwrap();
    assert!(
        metrics.sum("holdline_limit_requests_rejected_total", &["operation=\"options\""]) > 0.0
    );
    bring_back(cluster, victim).await;
}

/// Registers repeatedly at one node until `end`.
async fn register(mut phone: Phone, to: SocketAddr, end: Instant) -> Outcomes {
    let mut accepted = Vec::new();
    let mut rejected = 0;
    while Instant::now() < end {
        let begun = Instant::now();
        let response = phone.register(to, 600).await.unwrap();
        match response.status {
            200 => accepted.push((begun, Instant::now())),
            429 => rejected += 1,
            other => panic!("unexpected response to REGISTER: {other}"),
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    (accepted, rejected)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn registrations_stay_within_the_limit_when_a_node_dies() {
    const RATE: u32 = 20;
    const PHONES: usize = 12;
    let with_users = ClusterOptions { registrar: true, ..ClusterOptions::default() };
    let mut cluster = limited("register", RATE, RATE, with_users).await;
    let users: String =
        (0..PHONES).map(|n| format!("user{n}@users.test,correct horse,acme\n")).collect();
    let file = cluster.dir().join("users.csv");
    std::fs::write(&file, users).unwrap();
    let import = ["user", "import", file.to_str().unwrap()];
    let import = cluster.operator(&import).output().unwrap();
    assert!(import.status.success(), "{}", String::from_utf8_lossy(&import.stderr));
    cluster.settle().await.unwrap();
    let local = cluster.site().callee();
    let begun = Instant::now();
    let end = begun + Duration::from_secs(8);
    let mut phones = Vec::new();
    for (n, node) in (0..PHONES).zip([1, 2, 3].into_iter().cycle()) {
        let user = format!("user{n}");
        let phone = Phone::new(local, &user, "users.test", "correct horse", local).await.unwrap();
        phones.push(tokio::spawn(register(phone, cluster.sip(node), end)));
    }
    tokio::time::sleep(Duration::from_secs(3)).await;
    let victim = kill_a_follower(&mut cluster).await;
    Storm::end(begun, phones).await.verify(RATE, RATE, 80);
    bring_back(cluster, victim).await;
}

/// Requests `/v1/nodes` repeatedly until `end` or until the node is down.
async fn query_nodes(admin: Admin, end: Instant) -> Outcomes {
    let mut answered = Vec::new();
    let mut rejected = 0;
    while Instant::now() < end {
        let begun = Instant::now();
        let Ok(response) = admin.request("GET", "/v1/nodes").await else { break };
        match response.status {
            200 => answered.push((begun, Instant::now())),
            429 => {
                assert!(response.body.contains("rate limit \\\"all\\\""), "{}", response.body);
                rejected += 1;
            }
            other => panic!("unexpected response to GET /v1/nodes: {other}: {}", response.body),
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    (answered, rejected)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn api_requests_stay_within_the_limit_when_a_node_dies() {
    const RATE: u32 = 20;
    let mut cluster = limited("api", RATE, RATE, ClusterOptions::default()).await;
    let begun = Instant::now();
    let end = begun + Duration::from_secs(8);
    let probers: Vec<_> = (1..=3)
        .flat_map(|node| [cluster.admin(node), cluster.admin(node)])
        .map(|admin| tokio::spawn(query_nodes(admin, end)))
        .collect();
    tokio::time::sleep(Duration::from_secs(3)).await;
    // Finding the leader would need an API request, and the API has no tokens left.
    let victim = 2;
    cluster.kill(victim).unwrap();
    // The limits endpoints are exempt, so that operators cannot lock themselves out.
    let limits = cluster.admin(1).request("GET", "/v1/limits").await.unwrap();
    assert_eq!(limits.status, 200, "{}", limits.body);
    Storm::end(begun, probers).await.verify(RATE, RATE, 80);
    set_limits(&cluster, "class = []");
    bring_back(cluster, victim).await;
}

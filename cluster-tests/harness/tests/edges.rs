//! Spoofed datagrams and idle connections from unknown sources must not affect legitimate traffic.

#![allow(clippy::disallowed_methods, reason = "tests have no supervisor and abort their own tasks")]

use std::collections::VecDeque;
use std::io::Write as _;
use std::net::{SocketAddr, UdpSocket};
use std::process::Stdio;
use std::time::Duration;

use holdline_api as api;
use holdline_cluster_tests::cluster::{
    ADMIN_PORT, Cluster, ClusterOptions, RPC_PORT, SIP_PORT, SipTransport, Site,
};
use holdline_cluster_tests::phone::Phone;
use holdline_cluster_tests::stage::Stage;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::net::TcpSocket;
use tokio::time::{Instant, timeout};

const LIMIT: Duration = Duration::from_secs(30);
const PASSWORD: &str = "correct horse battery";

fn register(user: &str, domain: &str, number: u32, nonce: Option<&str>) -> String {
    let credentials = nonce.map(|nonce| {
        format!(
            "Authorization: Digest username=\"{user}\", realm=\"{domain}\", nonce=\"{nonce}\", \
             uri=\"sip:{domain}\", response=\"00112233445566778899aabbccddeeff\", algorithm=MD5, \
             cnonce=\"c0ffee\", qop=auth, nc={number:08x}\r\n"
        )
    });
    format!(
        "REGISTER sip:{domain} SIP/2.0\r\nVia: SIP/2.0/UDP 192.0.2.66;branch=z9hG4bKf{number};rport\r\n\
         Max-Forwards: 70\r\nFrom: <sip:{user}@{domain}>;tag=f\r\nTo: <sip:{user}@{domain}>\r\n\
         Call-ID: forged-{number}\r\nCSeq: 1 REGISTER\r\n{}Content-Length: 0\r\n\r\n",
        credentials.unwrap_or_default()
    )
}

fn add_user(cluster: &Cluster, address: &str) {
    let mut command = cluster.operator(&["user", "add", address]);
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap();
    writeln!(child.stdin.take().unwrap(), "{PASSWORD}").unwrap();
    assert!(child.wait().unwrap().success());
}

/// Spoofing a customer's address must not get that customer banned or block its registration,
/// whether by wrong responses to the attacker's own challenge or by a flood.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn spoofed_datagrams_do_not_get_the_victim_banned() {
    let options = ClusterOptions { registrar: true, ..ClusterOptions::default() };
    let cluster = Cluster::start(&options).await.unwrap();
    let node = cluster.sip(1);
    let site = cluster.site();
    let victim = site.address(130, 0);
    let outsider = site.address(131, 0);
    let domain = node.ip().to_string();
    add_user(&cluster, &format!("8001@{domain}"));
    // Guesses at the victim's own account would meet the limit per account, which is not about addresses.
    add_user(&cluster, &format!("8002@{domain}"));
    let own = UdpSocket::bind(outsider).unwrap();
    own.set_read_timeout(Some(LIMIT)).unwrap();
    own.send_to(register("8001", &domain, 1, None).as_bytes(), node).unwrap();
    let mut buffer = vec![0; 65_535];
    let length = own.recv(&mut buffer).unwrap();
    let challenge = String::from_utf8_lossy(&buffer[..length]).into_owned();
    let nonce = challenge.split("nonce=\"").nth(1).unwrap().split('"').next().unwrap();
    // On a single host, binding the victim's address is enough to spoof it.
    let forged = UdpSocket::bind(victim).unwrap();
    for number in 2..100 {
        let guess = register("8002", &domain, number, Some(nonce));
        forged.send_to(guess.as_bytes(), node).unwrap();
    }
    for number in 100..4_000 {
        forged.send_to(register("8001", &domain, number, None).as_bytes(), node).unwrap();
    }
    let contact = site.address(130, SIP_PORT);
    let mut phone = Phone::new(victim, "8001", &domain, PASSWORD, contact).await.unwrap();
    assert_eq!(phone.register(node, 600).await.unwrap().status, 200);
    let metrics = cluster.admin(1).metrics().await.unwrap();
    let dropped = metrics.sum("holdline_source_limit_dropped_total", &[]);
    assert!(dropped > 1_000.0, "only {dropped} were dropped: the flood must still be rate-limited");
    // Failed attempts count against the address that received the nonce.
    let started = Instant::now();
    let expected = format!("{}/32", outsider.ip());
    for number in 4_000.. {
        let guess = register("8002", &domain, number, Some(nonce));
        forged.send_to(guess.as_bytes(), node).unwrap();
        let bans = cluster.admin(1).fetch(api::list_bans()).await.unwrap().items;
        assert!(bans.iter().all(|ban| ban.cidr.to_string() == expected), "{bans:?}");
        if !bans.is_empty() {
            break;
        }
        assert!(started.elapsed() < LIMIT, "the attacker was not banned");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    cluster.pass().unwrap();
}

/// Opens thousands of idle connections to every port of nodes that have the usual open-file limit.
/// TCP calls, health checks and a node restart must still work.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_connections_do_not_lock_out_other_clients() {
    let limits = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limits.maximum, ..limits }).unwrap();
    let options = ClusterOptions { caller_over: SipTransport::Tcp, ..ClusterOptions::default() };
    let mut stage = Stage::open_at(Site::claim(3).unwrap(), &options, 1).unwrap();
    for id in 1..=3 {
        let node = stage.cluster.node(id).unwrap();
        node.wrapper = ["prlimit", "--nofile=1024:4096"].map(Into::into).into();
    }
    stage.cluster.start_all().await.unwrap();
    let held = stage.bring_up(5, 1).await.unwrap();
    let site = stage.cluster.site();
    let ports = [SIP_PORT, RPC_PORT, ADMIN_PORT];
    let targets = (1..=3).flat_map(|id| ports.map(|port| site.node(id, port))).collect();
    let crowd = tokio::spawn(hold_idle_connections(targets, site.address(131, 0)));
    let started = Instant::now();
    while started.elapsed() < Duration::from_secs(5) {
        for id in 1..=3 {
            let response = stage.cluster.admin(id).request("GET", "/livez").await.unwrap();
            assert_eq!(response.status, 200, "node {id}");
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    let during = stage.bring_up(20, 1).await.unwrap();
    stage.cluster.kill(2).unwrap();
    stage.cluster.restart(2).unwrap();
    stage.cluster.wait_healthy(LIMIT).await.unwrap();
    assert!(!crowd.is_finished());
    for numbers in [held, during] {
        stage.hang_up(&numbers).await.unwrap();
        stage.expect_unharmed(numbers).await.unwrap();
    }
    crowd.abort();
    let metrics = stage.cluster.admin(1).metrics().await.unwrap();
    let silent = metrics.sum("holdline_connections_rejected_total", &["port=\"admin\""]);
    let peers = metrics.sum("holdline_peer_connections_rejected_total", &[]);
    assert!(
        silent > 50.0 && peers > 50.0,
        "only {silent} admin and {peers} cluster connections were rejected"
    );
    stage.cluster.pass().unwrap();
}

/// Keeps connecting to all targets and holds the most recent connections open.
async fn hold_idle_connections(targets: Vec<SocketAddr>, from: SocketAddr) {
    let mut held = VecDeque::new();
    loop {
        for to in &targets {
            let socket = TcpSocket::new_v4().unwrap();
            socket.bind(from).unwrap();
            if let Ok(Ok(stream)) = timeout(Duration::from_millis(200), socket.connect(*to)).await {
                held.push_back(stream);
            }
        }
        while held.len() > HELD {
            held.pop_front();
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// More than 1,000 connections per node.
const HELD: usize = 3_600;

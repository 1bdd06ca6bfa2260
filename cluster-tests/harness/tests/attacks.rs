//! Runs four attackers at once (an unknown source, a malicious user, another tenant and a hostile
//! carrier) and checks that normal calls are unaffected. The individual defenses are tested in
//! `unknown_sources`, `protection`, `registrations` and `web_sockets`.

#![allow(clippy::disallowed_methods, reason = "tests have no supervisor and abort their own tasks")]

use std::net::SocketAddr;
use std::time::Duration;

use crate::manual::{ManualDialog, Phone, SDP, field};
use holdline_cluster_tests::cluster::{ADMIN_PORT, ClusterOptions, RPC_PORT, SIP_PORT, Site};
use holdline_cluster_tests::phone::Phone as Registering;
use holdline_cluster_tests::stage::Stage;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

const PAUSE: Duration = Duration::from_millis(5);

/// Sends forged responses, forged in-dialog requests, emergency calls and garbage, and opens idle
/// connections.
async fn outsider(local: SocketAddr, nodes: Vec<SocketAddr>, ports: Vec<SocketAddr>) {
    let thief = Phone::new("thief", local).await;
    let mut silent = Vec::new();
    for n in 0..u64::MAX {
        let at = nodes[usize::try_from(n).unwrap() % nodes.len()];
        let call = format!("hl{:04x}{:016x}", n % 64, n.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        let from = format!("<sip:a@h>;tag={call}b");
        let to = format!("<sip:b@h>;tag={call}a");
        let dialog = ManualDialog { from, to, call_id: format!("{call}c"), peer: at };
        match n % 6 {
            0 => thief.send_in_dialog(&dialog, "BYE", 9, "").await,
            1 => thief.send(at, &thief.invite("urn:service:sos", &n.to_string(), "")).await,
            2 => thief.send(at, &thief.invite(&format!("sip:1001@{at}"), &n.to_string(), "")).await,
            3 => thief.send(at, &"\r\n\0INVITE ".repeat(100)).await,
            4 => {
                let via = format!("Via: SIP/2.0/UDP {at};branch=z9hG4bK{call}.i0");
                let invite = thief.invite("sip:1@h", "1", "");
                let first = invite.lines().nth(1).unwrap();
                thief.respond(&invite.replace(first, &via), at, "200 OK", SDP).await;
            }
            _ => {
                let port = ports[usize::try_from(n / 6).unwrap() % ports.len()];
                if let Ok(Ok(stream)) = timeout(PAUSE, TcpStream::connect(port)).await {
                    silent.push(stream);
                    silent.truncate(800);
                }
            }
        }
        sleep(PAUSE).await;
    }
}

/// Registers contacts and Path headers that point at a carrier or a node.
async fn user(local: SocketAddr, password: String, at: SocketAddr, carrier: SocketAddr) {
    let mut phone = Registering::new(local, "eve", "users.test", &password, local).await.unwrap();
    for n in 0..u64::MAX {
        let host = if n % 2 == 0 { carrier } else { at };
        let path = format!("Path: <sip:{carrier};lr>\r\n");
        phone.set_contact(&format!("sip:+1900{n}@{host}"), if n % 3 == 0 { &path } else { "" });
        // Whether these registrations are rejected is tested elsewhere.
        let _answered = phone.register(at, 60).await;
        sleep(PAUSE).await;
    }
}

/// A trunk that keeps calling the hostile carrier, asserts a false identity and tries to replace
/// other tenants' calls.
async fn tenant(local: SocketAddr, at: SocketAddr) {
    let mallory = Phone::new("mallory", local).await;
    for n in 0..u64::MAX {
        let call = format!("hl{:04x}{:016x}", n % 64, n);
        let names = format!(
            "Replaces: {call}c;to-tag={call}b;from-tag=x\r\nP-Asserted-Identity: <sip:+1911@h>\r\n"
        );
        let more = if n % 4 == 0 { names.as_str() } else { "" };
        mallory.send(at, &mallory.invite(&format!("sip:66{n}@{at}"), &n.to_string(), more)).await;
        sleep(PAUSE * 10).await;
    }
}

/// A carrier that sends redirects, responses for other calls, contradictory responses and oversized
/// bodies.
async fn carrier(local: SocketAddr, victim: SocketAddr) {
    let carrier = Phone::new("hostile", local).await;
    let mut buffer = vec![0; 65_535];
    let long = "a=x\r\n".repeat(4_000);
    for n in 0..u64::MAX {
        let Ok((length, from)) = carrier.socket.recv_from(&mut buffer).await else { continue };
        let request = String::from_utf8_lossy(&buffer[..length]).into_owned();
        if !request.starts_with("INVITE ") {
            carrier.respond(&request, from, "200 OK", "").await;
            continue;
        }
        let moved = format!("302 Moved\r\nContact: <sip:+1900@{victim}>");
        let (status, sdp) = match n % 5 {
            0 => (moved.as_str(), ""),
            1 => ("200 OK", long.as_str()),
            2 => ("183 Progress", SDP),
            3 => ("999 Whatever", SDP),
            _ => ("200 OK", SDP),
        };
        carrier.respond(&request, from, status, sdp).await;
        // This transaction's branch, with another call's Call-ID.
        let other = request.replace(field(&request, "Call-ID"), "hl00010000000000000001c");
        carrier.respond(&other, from, "200 OK", SDP).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes minutes; run with make chaos"]
async fn calls_are_unaffected_by_attacks() {
    let seconds = std::env::var("HOLDLINE_ATTACK_SECONDS").ok();
    let seconds = seconds.and_then(|text| text.parse().ok()).unwrap_or(60);
    let site = Site::claim(3).unwrap();
    let hostile = site.address(60, 5060);
    let options = ClusterOptions {
        registrar: true,
        more: format!(
            "[[trunk]]\nname = \"hostile\"\naddress = \"{hostile}\"\n[[route]]\nprefix = \"66\"\ntrunks = [\"hostile\"]\n"
        ),
        ..ClusterOptions::default()
    };
    let mut stage = Stage::open_at(site, &options, 1).unwrap();
    stage.cluster.start_all().await.unwrap();
    let added = stage.cluster.operator(&["user", "add", "eve@users.test", "--generate"]).output();
    let password = String::from_utf8(added.unwrap().stdout).unwrap().trim().to_owned();
    let site = stage.cluster.site();
    let nodes: Vec<SocketAddr> = (1..=3).map(|id| stage.cluster.sip(id)).collect();
    let ports =
        (1..=3).flat_map(|id| [SIP_PORT, RPC_PORT, ADMIN_PORT].map(|port| site.node(id, port)));
    let attacks = [
        tokio::spawn(outsider(site.unknown_source(), nodes.clone(), ports.collect())),
        tokio::spawn(user(site.phones(), password, nodes[1], site.callee())),
        tokio::spawn(tenant(site.sipp_caller(), nodes[0])),
        tokio::spawn(carrier(hostile, site.callee())),
    ];
    let end = Instant::now() + Duration::from_secs(seconds);
    let mut calls = 0;
    for node in (1..=3).cycle() {
        let numbers = stage.bring_up(20, node).await.unwrap();
        sleep(Duration::from_secs(1)).await;
        stage.hang_up(&numbers).await.unwrap();
        calls += numbers.len();
        stage.expect_unharmed(numbers).await.unwrap();
        assert!(attacks.iter().all(|attack| !attack.is_finished()), "an attacker task has exited");
        if Instant::now() > end {
            break;
        }
    }
    println!("{calls} calls were unaffected by four attackers");
    attacks.iter().for_each(tokio::task::JoinHandle::abort);
    stage.cluster.pass().unwrap();
}

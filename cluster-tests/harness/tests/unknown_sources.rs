//! An attacker outside a call tries to answer, redirect, reject, end or take over the call, or to
//! impersonate a carrier. It knows the identifiers of its own call, and in the worst case all of
//! the victim's. All its messages must be ignored.

use std::net::SocketAddr;
use std::time::Duration;

use holdline_api as api;
use holdline_api::TrunkState;
use holdline_cluster_tests::cluster::{Cluster, ClusterOptions, Site};
use holdline_cluster_tests::limited::set_limits;
use holdline_model::EndReason;
use tokio::time::{Instant, timeout};

use crate::manual::{LIMIT, ManualDialog, Phone, SDP, call, field, fields};

/// Builds a forged response from the callee.
fn forged_response(invite: &str, status: &str, whose: SocketAddr) -> String {
    let to = field(invite, "To");
    format!(
        "SIP/2.0 {status}\r\n{}From: {}\r\nTo: {to};tag=forged\r\nCall-ID: {}\r\nCSeq: {}\r\n\
         Contact: <sip:thief@{whose}>\r\nContent-Type: application/sdp\r\nContent-Length: {}\r\n\r\n{SDP}",
        fields(invite, "Via"),
        field(invite, "From"),
        field(invite, "Call-ID"),
        field(invite, "CSeq"),
        SDP.len()
    )
}

/// Splits a call identifier after the call ID.
fn split_identifier(token: &str) -> (&str, &str) {
    let at = token.find("hl").unwrap() + 2;
    token.split_at(at + 20)
}

async fn dropped(cluster: &Cluster, reason: &str) -> f64 {
    let mut all = 0.0;
    for id in 1..=3 {
        let metrics = cluster.admin(id).metrics().await.unwrap();
        all += metrics.sum("holdline_sip_dropped_total", &[&format!("reason=\"{reason}\"")]);
    }
    all
}

async fn wait_dropped(cluster: &Cluster, reason: &str, least: f64) {
    let until = Instant::now() + LIMIT;
    while dropped(cluster, reason).await < least {
        let found = dropped(cluster, reason).await;
        assert!(
            Instant::now() < until,
            "{found} messages were dropped as {reason}, expected {least}"
        );
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Checks that the phone receives nothing for 300 ms.
async fn assert_silent(phone: &Phone) {
    let mut buffer = [0; 4096];
    let received = timeout(Duration::from_millis(300), phone.socket.recv_from(&mut buffer)).await;
    if let Ok(Ok((length, _))) = received {
        panic!("{} received {}", phone.name, String::from_utf8_lossy(&buffer[..length]));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unknown_source_cannot_affect_another_call() {
    let cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
    let at = cluster.sip(1);
    let site = cluster.site();
    let alice = Phone::new("alice", site.caller()).await;
    let bob = Phone::new("bob", site.callee()).await;
    let thief = Phone::new("thief", site.unknown_source()).await;
    // Bob's IP address: an attacker who can spoof it but has not seen the request.
    let spoof = Phone::new("spoof", SocketAddr::new(site.callee().ip(), 5999)).await;
    // One established call and one ringing call.
    let (up, at_bob, _) = call(&alice, &bob, &format!("sip:1001@{at}"), at, "100", "").await;
    assert!(
        split_identifier(ManualDialog::tag(&up.to)).1.starts_with('-'),
        "unsigned tag: {}",
        up.to
    );
    alice.send(at, &alice.invite(&format!("sip:1002@{at}"), "2", "")).await;
    let (invite, peer) = bob.receive("INVITE ").await;
    bob.respond(&invite, peer, "180 Ringing", "").await;
    alice.receive("SIP/2.0 180").await;
    // Responses from an attacker who has seen the request but uses another address.
    let statuses =
        ["200 OK", "302 Moved", "503 Service Unavailable", "603 Decline", "183 Progress"];
    for status in statuses {
        for node in 1..=3 {
            thief.send(cluster.sip(node), &forged_response(&invite, status, thief.local)).await;
        }
    }
    wait_dropped(&cluster, "unexpected_source", 15.0).await;
    // Responses from Bob's address, with the right call ID but no signature or another call's
    // signature.
    let (_, signature) = split_identifier(ManualDialog::tag(&up.to));
    let signature = &signature[..17];
    let (head, rest) = split_identifier(field(&invite, "Via"));
    let name = rest.split_once('.').unwrap().1;
    for stem in [format!("{head}.{name}"), format!("{head}{signature}.{name}")] {
        let via = format!("Via: {stem}\r\n");
        let forged = forged_response(&invite, "200 OK", thief.local);
        spoof.send(at, &forged.replace(&fields(&invite, "Via"), &via)).await;
        spoof.send(cluster.sip(2), &forged.replace(&fields(&invite, "Via"), &via)).await;
    }
    wait_dropped(&cluster, "forged", 4.0).await;
    // Knowing one identifier of the established call is not enough to end it.
    for to in
        [up.to.clone(), up.to.replace(ManualDialog::tag(&up.to), ManualDialog::tag(&at_bob.to))]
    {
        let from = "<sip:alice@h>;tag=guessed".to_owned();
        let guessed = ManualDialog { from, to, call_id: "guessed".to_owned(), peer: at };
        thief.send_in_dialog(&guessed, "BYE", 9, "").await;
        let bobs = ManualDialog { call_id: at_bob.call_id.clone(), ..guessed };
        thief.send_in_dialog(&bobs, "BYE", 10, "").await;
    }
    thief
        .send(at, &alice.invite(&format!("sip:1002@{at}"), "2", "").replace("INVITE", "CANCEL"))
        .await;
    for phone in [&alice, &bob] {
        assert_silent(phone).await;
    }
    // Bob's own answer is still accepted.
    bob.respond(&invite, peer, "200 OK", SDP).await;
    let (ok, _) = alice.receive("SIP/2.0 200").await;
    assert!(!ok.contains("thief"), "{ok}");
    let second = ManualDialog::from_response(&ok, at);
    alice.send_in_dialog(&second, "ACK", 1, "").await;
    bob.receive("ACK ").await;
    for dialog in [&up, &second] {
        alice.send_in_dialog(dialog, "BYE", 3, "").await;
        let (bye, peer) = bob.receive("BYE ").await;
        bob.respond(&bye, peer, "200 OK", "").await;
        alice.receive("SIP/2.0 200").await;
    }
    let trunk = cluster.admin(1).fetch(api::get_trunk("callee")).await.unwrap();
    assert_eq!(trunk.trunk.state, TrunkState::Up, "{trunk:?}");
    cluster.pass().unwrap();
}

/// Each trunk in the harness has its own tenant. A caller on another trunk cannot replace a dialog,
/// even if it knows its identifiers.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_tenant_cannot_replace_a_dialog() {
    let cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
    let at = cluster.sip(1);
    let site = cluster.site();
    let alice = Phone::new("alice", site.caller()).await;
    let bob = Phone::new("bob", site.callee()).await;
    let mallory = Phone::new("mallory", site.sipp_caller()).await;
    let (up, at_bob, _) = call(&alice, &bob, &format!("sip:1001@{at}"), at, "1", "").await;
    for end in [&up, &at_bob] {
        let to = ManualDialog::tag(&end.to);
        let from = ManualDialog::tag(&end.from);
        let name = format!("Replaces: {};to-tag={to};from-tag={from}\r\n", end.call_id);
        let id = if std::ptr::eq(end, &up) { "1" } else { "2" };
        mallory.send(at, &mallory.invite(&format!("sip:1009@{at}"), id, &name)).await;
        let (rejected, _) = mallory.receive("SIP/2.0 4").await;
        assert!(rejected.starts_with("SIP/2.0 481"), "{rejected}");
        mallory.send_in_dialog(&ManualDialog::from_response(&rejected, at), "ACK", 1, "").await;
    }
    for phone in [&alice, &bob] {
        assert_silent(phone).await;
    }
    alice.send_in_dialog(&up, "BYE", 2, "").await;
    let (bye, peer) = bob.receive("BYE ").await;
    bob.respond(&bye, peer, "200 OK", "").await;
    alice.receive("SIP/2.0 200").await;
    cluster.pass().unwrap();
}

/// A forged response to an OPTIONS ping does not keep a dead trunk up.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forged_ping_responses_are_ignored() {
    let site = Site::claim(3).unwrap();
    let carrier = site.address(60, 5060);
    let options = ClusterOptions {
        more: format!(
            "[[trunk]]\nname = \"probed\"\naddress = \"{carrier}\"\nprobe = true\n\
             [probe]\ninterval_ms = 1000\nsuspect_interval_ms = 200\ntimeout_ms = 500\ndown_after = 2\n"
        ),
        ..ClusterOptions::default()
    };
    let mut cluster = Cluster::prepare_at(site, &options).unwrap();
    cluster.start_all().await.unwrap();
    let thief = Phone::new("thief", cluster.site().unknown_source()).await;
    let probed = Phone::new("probed", carrier).await;
    // The trunk stays silent, while an attacker who sees each ping responds in its place.
    let until = Instant::now() + LIMIT;
    loop {
        let (options, node) = probed.receive("OPTIONS ").await;
        thief.respond(&options, node, "200 OK", "").await;
        let trunk = cluster.admin(1).fetch(api::get_trunk("probed")).await.unwrap();
        if trunk.trunk.state == TrunkState::Down {
            break;
        }
        assert!(Instant::now() < until, "the trunk is still considered up: {trunk:?}");
    }
    cluster.pass().unwrap();
}

/// A followed redirect is a new call, as if the caller had dialed the number, with its own limits
/// and CDR.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn redirected_call_is_subject_to_the_callers_limits() {
    let site = Site::claim(3).unwrap();
    let hostile = site.address(60, 5060);
    let options = ClusterOptions {
        more: format!(
            "[[trunk]]\nname = \"hostile\"\naddress = \"{hostile}\"\nredirect = \"follow\"\n\
             [[route]]\nprefix = \"66\"\ntrunks = [\"hostile\"]\n"
        ),
        ..ClusterOptions::default()
    };
    let mut cluster = Cluster::prepare_at(site, &options).unwrap();
    cluster.start_all().await.unwrap();
    let at = cluster.sip(1);
    let alice = Phone::new("alice", cluster.site().caller()).await;
    let bob = Phone::new("bob", cluster.site().callee()).await;
    let carrier = Phone::new("hostile", hostile).await;
    let moved = "302 Moved\r\nContact: <tel:1900>";
    let redirected = async |id: &str| {
        alice.send(at, &alice.invite(&format!("sip:661@{at}"), id, "")).await;
        let (invite, peer) = carrier.receive("INVITE ").await;
        carrier.respond(&invite, peer, moved, "").await;
        carrier.receive("ACK ").await;
    };
    redirected("1").await;
    let (invite, peer) = bob.receive("INVITE sip:1900@").await;
    bob.respond(&invite, peer, "200 OK", SDP).await;
    let (ok, _) = alice.receive("SIP/2.0 200").await;
    let dialog = ManualDialog::from_response(&ok, at);
    alice.send_in_dialog(&dialog, "ACK", 1, "").await;
    bob.receive("ACK ").await;
    alice.send_in_dialog(&dialog, "BYE", 2, "").await;
    let (bye, peer) = bob.receive("BYE ").await;
    bob.respond(&bye, peer, "200 OK", "").await;
    alice.receive("SIP/2.0 200").await;
    let mut bills = cluster.admin(1).cdrs().await.unwrap();
    bills.sort_by_key(|cdr| cdr.ended_at.clone());
    assert!(
        bills[0].to.contains("661@") && bills[0].end_reason == EndReason::Redirected,
        "{bills:#?}"
    );
    assert!(
        bills[1].to.contains("1900") && bills[1].disposition.as_str() == "ANSWERED",
        "{bills:#?}"
    );
    // Block the number with a concurrent call limit of zero.
    let limit = "[[concurrent]]\nname = \"premium\"\nmatch = { callee = [\"1900\"] }\ncalls = 0\n";
    set_limits(&cluster, limit);
    cluster.settle().await.unwrap();
    redirected("2").await;
    let (rejected, _) = alice.receive("SIP/2.0 503").await;
    alice.send_in_dialog(&ManualDialog::from_response(&rejected, at), "ACK", 1, "").await;
    assert_silent(&bob).await;
    cluster.pass().unwrap();
}

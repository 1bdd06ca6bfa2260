//! Somebody who is in no call, or in another one, tries to answer, redirect, refuse, end and take over a call,
//! and to speak for a carrier. He has seen what a stranger and a caller get to see: challenges, and the tokens of
//! his own call; in the worst case all of the victim's. Nothing that he says is heard.

use std::net::SocketAddr;
use std::time::Duration;

use crate::manual::{LIMIT, ManualDialog, Phone, SDP, call, field, fields};
use holdline_cluster_tests::cluster::{Cluster, ClusterOptions, Site};
use holdline_cluster_tests::limited::set_limits;
use tokio::time::{Instant, timeout};

/// What somebody says who wants to be taken for the callee.
fn answer(invite: &str, status: &str, whose: SocketAddr) -> String {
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

/// The id of the call in a token of ours, and the rest.
fn taken_apart(token: &str) -> (&str, &str) {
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
        assert!(Instant::now() < until, "{found} were dropped as {reason}, not {least}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Nobody has heard anything.
async fn hears_nothing(phone: &Phone) {
    let mut buffer = [0; 4096];
    let heard = timeout(Duration::from_millis(300), phone.socket.recv_from(&mut buffer)).await;
    if let Ok(Ok((length, _))) = heard {
        panic!("{} hears {}", phone.name, String::from_utf8_lossy(&buffer[..length]));
    }
}

/// Calls of a cluster whose tokens have seals, which it has a moment after it was formed.
async fn sealed(
    caller: &Phone,
    callee: &Phone,
    at: SocketAddr,
) -> (ManualDialog, ManualDialog, String) {
    let until = Instant::now() + LIMIT;
    for id in 100.. {
        let uri = format!("sip:1001@{at}");
        let ends = call((caller, callee), (&uri, at), &id.to_string(), "").await;
        if taken_apart(ManualDialog::tag(&ends.0.to)).1.starts_with('-') {
            return ends;
        }
        caller.ask(&ends.0, "BYE", 2, "").await;
        let (bye, peer) = callee.receive("BYE ").await;
        callee.answer(&bye, peer, "200 OK", "").await;
        caller.receive("SIP/2.0 200").await;
        assert!(Instant::now() < until, "no token has a seal");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    unreachable!()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stranger_has_no_say_in_somebody_elses_call() {
    let cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
    let (at, site) = (cluster.sip(1), cluster.site());
    let alice = Phone::new("alice", site.caller()).await;
    let bob = Phone::new("bob", site.callee()).await;
    let thief = Phone::new("thief", site.unknown_source()).await;
    // The same address as bob's: whoever can write his source, but has not seen the request.
    let spoof = Phone::new("spoof", SocketAddr::new(site.callee().ip(), 5999)).await;
    // A call that is up, and one that rings.
    let (up, at_bob, _) = sealed(&alice, &bob, at).await;
    alice.say(at, &alice.invite(&format!("sip:1002@{at}"), "2", "")).await;
    let (invite, peer) = bob.receive("INVITE ").await;
    bob.answer(&invite, peer, "180 Ringing", "").await;
    alice.receive("SIP/2.0 180").await;
    // Answers of somebody who has seen everything, from where the request did not go.
    let statuses =
        ["200 OK", "302 Moved", "503 Service Unavailable", "603 Decline", "183 Progress"];
    for status in statuses {
        for node in 1..=3 {
            thief.say(cluster.sip(node), &answer(&invite, status, thief.local)).await;
        }
    }
    wait_dropped(&cluster, "unexpected_source", 15.0).await;
    // And from bob's address, by somebody who knows the call's id and the tokens of another call.
    let (_, seal) = taken_apart(ManualDialog::tag(&up.to));
    let seal = &seal[..17];
    let (head, rest) = taken_apart(field(&invite, "Via"));
    let name = rest.split_once('.').unwrap().1;
    for stem in [format!("{head}.{name}"), format!("{head}{seal}.{name}")] {
        let via = format!("Via: {stem}\r\n");
        let forged = answer(&invite, "200 OK", thief.local);
        spoof.say(at, &forged.replace(&fields(&invite, "Via"), &via)).await;
        spoof.say(cluster.sip(2), &forged.replace(&fields(&invite, "Via"), &via)).await;
    }
    wait_dropped(&cluster, "forged", 4.0).await;
    // The call that is up is not ended by who knows one token of it.
    for to in
        [up.to.clone(), up.to.replace(ManualDialog::tag(&up.to), ManualDialog::tag(&at_bob.to))]
    {
        let from = "<sip:alice@h>;tag=guessed".to_owned();
        let guessed = ManualDialog { from, to, call_id: "guessed".to_owned(), peer: at };
        thief.ask(&guessed, "BYE", 9, "").await;
        let bobs = ManualDialog { call_id: at_bob.call_id.clone(), ..guessed };
        thief.ask(&bobs, "BYE", 10, "").await;
    }
    thief
        .say(at, &alice.invite(&format!("sip:1002@{at}"), "2", "").replace("INVITE", "CANCEL"))
        .await;
    for phone in [&alice, &bob] {
        hears_nothing(phone).await;
    }
    // Bob answers, and the call is his.
    bob.answer(&invite, peer, "200 OK", SDP).await;
    let (ok, _) = alice.receive("SIP/2.0 200").await;
    assert!(!ok.contains("thief"), "{ok}");
    let second = ManualDialog::of_answer(&ok, at);
    alice.ask(&second, "ACK", 1, "").await;
    bob.receive("ACK ").await;
    for dialog in [&up, &second] {
        alice.ask(dialog, "BYE", 3, "").await;
        let (bye, peer) = bob.receive("BYE ").await;
        bob.answer(&bye, peer, "200 OK", "").await;
        alice.receive("SIP/2.0 200").await;
    }
    let trunk = cluster.admin(1).document("/v1/trunks/callee").await.unwrap();
    assert_eq!(trunk["state"], "up", "{trunk}");
    cluster.pass().unwrap();
}

/// The tenants of the harness's trunks differ: whoever calls through another one may know the name of the dialog,
/// and gets nobody to hand it over.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_tenant_takes_nobodys_place() {
    let cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
    let (at, site) = (cluster.sip(1), cluster.site());
    let alice = Phone::new("alice", site.caller()).await;
    let bob = Phone::new("bob", site.callee()).await;
    let mallory = Phone::new("mallory", site.sipp_caller()).await;
    let (up, at_bob, _) = call((&alice, &bob), (&format!("sip:1001@{at}"), at), "1", "").await;
    for end in [&up, &at_bob] {
        let (to, from) = (ManualDialog::tag(&end.to), ManualDialog::tag(&end.from));
        let name = format!("Replaces: {};to-tag={to};from-tag={from}\r\n", end.call_id);
        let id = if std::ptr::eq(end, &up) { "1" } else { "2" };
        mallory.say(at, &mallory.invite(&format!("sip:1009@{at}"), id, &name)).await;
        let (refused, _) = mallory.receive("SIP/2.0 4").await;
        assert!(refused.starts_with("SIP/2.0 481"), "{refused}");
        mallory.ask(&ManualDialog::of_answer(&refused, at), "ACK", 1, "").await;
    }
    for phone in [&alice, &bob] {
        hears_nothing(phone).await;
    }
    alice.ask(&up, "BYE", 2, "").await;
    let (bye, peer) = bob.receive("BYE ").await;
    bob.answer(&bye, peer, "200 OK", "").await;
    alice.receive("SIP/2.0 200").await;
    cluster.pass().unwrap();
}

/// A carrier that is down does not come up because somebody answers its probes, nor is one that is up shut.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nobody_speaks_for_a_trunk() {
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
    // It says nothing; somebody who has seen each probe answers in its place.
    let until = Instant::now() + LIMIT;
    loop {
        let (options, node) = probed.receive("OPTIONS ").await;
        thief.answer(&options, node, "200 OK", "").await;
        let trunk = cluster.admin(1).document("/v1/trunks/probed").await.unwrap();
        if trunk["state"] == "down" {
            break;
        }
        assert!(Instant::now() < until, "it is held to be there: {trunk}");
    }
    cluster.pass().unwrap();
}

/// A carrier whose redirections are followed sends a call on to a number of its choice: that is a call as if the caller
/// had dialled it, with its own limits and its own record.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_redirects_a_call_does_so_within_its_callers_limits() {
    let site = Site::claim(3).unwrap();
    let hostile = site.address(60, 5060);
    let options = ClusterOptions {
        more: format!(
            "[[trunk]]\nname = \"hostile\"\ntenant = \"caller\"\naddress = \"{hostile}\"\nredirect = \"follow\"\n\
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
        alice.say(at, &alice.invite(&format!("sip:661@{at}"), id, "")).await;
        let (invite, peer) = carrier.receive("INVITE ").await;
        carrier.answer(&invite, peer, moved, "").await;
        carrier.receive("ACK ").await;
    };
    redirected("1").await;
    let (invite, peer) = bob.receive("INVITE sip:1900@").await;
    bob.answer(&invite, peer, "200 OK", SDP).await;
    let (ok, _) = alice.receive("SIP/2.0 200").await;
    let dialog = ManualDialog::of_answer(&ok, at);
    alice.ask(&dialog, "ACK", 1, "").await;
    bob.receive("ACK ").await;
    alice.ask(&dialog, "BYE", 2, "").await;
    let (bye, peer) = bob.receive("BYE ").await;
    bob.answer(&bye, peer, "200 OK", "").await;
    alice.receive("SIP/2.0 200").await;
    let records = cluster.admin(1).document("/v1/cdrs").await.unwrap();
    let mut bills: Vec<_> = records["items"].as_array().unwrap().iter().collect();
    bills.sort_by_key(|cdr| cdr["ended_at"].as_str());
    let said = |at: usize| ["to", "cause", "disposition"].map(|field| bills[at][field].to_string());
    assert!(said(0)[0].contains("661@") && said(0)[1].contains("redirected to 1900"), "{bills:#?}");
    assert!(said(1)[0].contains("1900") && said(1)[2].contains("ANSWERED"), "{bills:#?}");
    // The number is barred.
    let cap = "[[concurrent]]\nname = \"premium\"\nmatch = { callee = [\"1900\"] }\ncalls = 0\n";
    set_limits(&cluster, cap);
    cluster.settle().await.unwrap();
    redirected("2").await;
    let (refused, _) = alice.receive("SIP/2.0 503").await;
    alice.ask(&ManualDialog::of_answer(&refused, at), "ACK", 1, "").await;
    hears_nothing(&bob).await;
    cluster.pass().unwrap();
}

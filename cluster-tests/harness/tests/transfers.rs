//! Transfers between three phones, through nodes that own one call each: what a phone knows of its own dialog
//! leads to the other side of the call, at whichever node.

use std::time::Duration;

use crate::manual::{ManualDialog, Phone, call, field};
use holdline_cluster_tests::cluster::{Cluster, ClusterOptions};
use tokio::time::timeout;

/// A dialog as the value of a Replaces field in a URI.
fn escaped(dialog: &ManualDialog) -> String {
    let (to_tag, from_tag) = (ManualDialog::tag(&dialog.to), ManualDialog::tag(&dialog.from));
    let name = format!("{};to-tag={to_tag};from-tag={from_tag}", dialog.call_id);
    name.replace('@', "%40").replace(';', "%3B").replace('=', "%3D")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn attended_and_blind_transfers_go_through_also_when_an_owner_dies() {
    let mut cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
    let (first, second) = (cluster.sip(1), cluster.sip(2));
    let site = cluster.site();
    let alice = Phone::new("alice", site.caller()).await;
    let bob = Phone::new("bob", site.callee()).await;
    let carol = Phone::new("carol", site.sipp_callee()).await;
    // Alice talks to bob through one node, and asks carol through another one.
    let (to_bob, at_bob, _) =
        call((&alice, &bob), (&format!("sip:1001@{first}"), first), "1", "").await;
    let (to_carol, at_carol, _) =
        call((&alice, &carol), (&format!("sip:9002@{second}"), second), "2", "").await;
    let escaped = escaped(&to_carol);
    let refer_to = format!("Refer-To: <sip:9002@{first}?Replaces={escaped}>\r\n");
    alice.ask(&to_bob, "REFER", 2, &refer_to).await;
    let (refer, peer) = bob.receive("REFER ").await;
    let secrets = [to_carol.call_id.as_str(), ManualDialog::tag(&to_carol.from)];
    assert!(!secrets.iter().any(|secret| refer.contains(secret)), "it tells bob too much: {refer}");
    bob.answer(&refer, peer, "202 Accepted", "").await;
    alice.receive("SIP/2.0 202").await;
    // Another node looks the call up that is to be replaced. People take longer to transfer a call.
    cluster.settle().await.unwrap();
    // The node that owns alice's call to carol dies; that call is what bob's INVITE is to replace.
    cluster.kill(2).unwrap();
    cluster.leader().await.unwrap();
    let referred =
        field(&refer, "Refer-To").trim_start_matches('<').trim_end_matches('>').to_owned();
    let (uri, name) = referred.split_once("?Replaces=").unwrap();
    let name = name.replace("%40", "@").replace("%3B", ";").replace("%3D", "=");
    let more = format!("Replaces: {name}\r\nRequire: replaces\r\n");
    let (bobs, _, invite) = call((&bob, &carol), (uri, first), "3", &more).await;
    let replaced = field(&invite, "Replaces");
    assert_eq!(
        replaced,
        format!("{};to-tag=carol;from-tag={}", at_carol.call_id, ManualDialog::tag(&at_carol.to))
    );
    // Carol ends the dialog that is replaced: at the dead node's address, which another one has now.
    // Nobody is there for a moment, so it is repeated, as RFC 3261 section 17.1.2.1 says.
    let mut tries = 0..20;
    loop {
        assert!(tries.next().is_some(), "nobody answers at the address of the node that died");
        carol.ask(&at_carol, "BYE", 1, "").await;
        if timeout(Duration::from_millis(500), carol.receive("SIP/2.0 200")).await.is_ok() {
            break;
        }
    }
    // Whoever owns the call now may not know that she has acknowledged it: then it says the answer again,
    // and her BYE waits for the ACK (section 15).
    let (bye, peer) = loop {
        match alice.receive("").await {
            (text, peer) if text.starts_with("BYE ") => break (text, peer),
            (text, _) if text.starts_with("SIP/2.0 200") => {
                alice.ask(&to_carol, "ACK", 1, "").await;
            }
            (text, _) => panic!("alice hears {text}"),
        }
    };
    alice.answer(&bye, peer, "200 OK", "").await;
    // Alice ends her call to bob, who goes on talking to carol, and then transfers her without asking.
    alice.ask(&to_bob, "BYE", 3, "").await;
    alice.receive("SIP/2.0 200").await;
    let (bye, peer) = bob.receive("BYE ").await;
    bob.answer(&bye, peer, "200 OK", "").await;
    let _known = at_bob;
    bob.ask(&bobs, "REFER", 2, &format!("Refer-To: <sip:9003@{first}>\r\n")).await;
    let (refer, peer) = carol.receive("REFER ").await;
    carol.answer(&refer, peer, "202 Accepted", "").await;
    bob.receive("SIP/2.0 202").await;
    bob.ask(&bobs, "BYE", 3, "").await;
    bob.receive("SIP/2.0 200").await;
    let (bye, peer) = carol.receive("BYE ").await;
    carol.answer(&bye, peer, "200 OK", "").await;
    let cdrs = cluster.wait_cdrs(3, Duration::from_secs(5)).await.unwrap();
    assert_eq!(cdrs.len(), 3);
    assert!(cdrs.iter().all(|cdr| cdr.disposition == "ANSWERED"), "{cdrs:?}");
    cluster.pass().unwrap();
}

//! Transfers between three phones whose calls are owned by different nodes. A Replaces header that
//! names one leg must be translated to the other leg, on any node.

use std::time::Duration;

use crate::manual::{ManualDialog, Phone, call, field};
use holdline_cluster_tests::cluster::{Cluster, ClusterOptions};
use tokio::time::timeout;

/// Returns a dialog as an escaped Replaces value for a URI.
fn escaped(dialog: &ManualDialog) -> String {
    let to_tag = ManualDialog::tag(&dialog.to);
    let from_tag = ManualDialog::tag(&dialog.from);
    let name = format!("{};to-tag={to_tag};from-tag={from_tag}", dialog.call_id);
    name.replace('@', "%40").replace(';', "%3B").replace('=', "%3D")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn attended_and_blind_transfers_work_across_a_takeover() {
    let options = ClusterOptions { only_pbxs: true, ..ClusterOptions::default() };
    let mut cluster = Cluster::start(&options).await.unwrap();
    let first = cluster.sip(1);
    let second = cluster.sip(2);
    let site = cluster.site();
    let alice = Phone::new("alice", site.caller()).await;
    let bob = Phone::new("bob", site.callee()).await;
    let carol = Phone::new("carol", site.sipp_callee()).await;
    // Alice calls Bob through one node, and consults Carol through another.
    let (to_bob, at_bob, _) =
        call(&alice, &bob, &format!("sip:1001@{first}"), first, "1", "").await;
    let (to_carol, at_carol, _) =
        call(&alice, &carol, &format!("sip:9002@{second}"), second, "2", "").await;
    let escaped = escaped(&to_carol);
    let refer_to = format!("Refer-To: <sip:9002@{first}?Replaces={escaped}>\r\n");
    alice.send_in_dialog(&to_bob, "REFER", 2, &refer_to).await;
    let (refer, peer) = bob.receive("REFER ").await;
    let secrets = [to_carol.call_id.as_str(), ManualDialog::tag(&to_carol.from)];
    assert!(
        !secrets.iter().any(|secret| refer.contains(secret)),
        "the REFER leaks Alice's identifiers to Bob: {refer}"
    );
    bob.respond(&refer, peer, "202 Accepted", "").await;
    alice.receive("SIP/2.0 202").await;
    // Another node looks up the call to be replaced, so it must have applied it. A real user would
    // take longer than this.
    cluster.settle().await.unwrap();
    // Kill the owner of Alice's call to Carol, which Bob's INVITE will replace.
    cluster.kill(2).unwrap();
    cluster.leader().await.unwrap();
    let referred =
        field(&refer, "Refer-To").trim_start_matches('<').trim_end_matches('>').to_owned();
    let (uri, name) = referred.split_once("?Replaces=").unwrap();
    let name = name.replace("%40", "@").replace("%3B", ";").replace("%3D", "=");
    let more = format!("Replaces: {name}\r\nRequire: replaces\r\n");
    let (bobs, _, invite) = call(&bob, &carol, uri, first, "3", &more).await;
    let replaced = field(&invite, "Replaces");
    assert_eq!(
        replaced,
        format!("{};to-tag=carol;from-tag={}", at_carol.call_id, ManualDialog::tag(&at_carol.to))
    );
    // Carol ends the replaced dialog at the dead node's address. The address is briefly unbound, so
    // she retransmits (RFC 3261 section 17.1.2.1).
    let mut tries = 0..20;
    loop {
        assert!(tries.next().is_some(), "no response from the dead node's address");
        carol.send_in_dialog(&at_carol, "BYE", 1, "").await;
        if timeout(Duration::from_millis(500), carol.receive("SIP/2.0 200")).await.is_ok() {
            break;
        }
    }
    // The new owner may not know that Alice sent the ACK. It then retransmits the 200 and holds the
    // BYE until the ACK arrives (section 15).
    let (bye, peer) = loop {
        match alice.receive("").await {
            (text, peer) if text.starts_with("BYE ") => break (text, peer),
            (text, _) if text.starts_with("SIP/2.0 200") => {
                alice.send_in_dialog(&to_carol, "ACK", 1, "").await;
            }
            (text, _) => panic!("alice received {text}"),
        }
    };
    alice.respond(&bye, peer, "200 OK", "").await;
    // Alice hangs up on Bob, who stays connected to Carol and then blind-transfers her.
    alice.send_in_dialog(&to_bob, "BYE", 3, "").await;
    alice.receive("SIP/2.0 200").await;
    let (bye, peer) = bob.receive("BYE ").await;
    bob.respond(&bye, peer, "200 OK", "").await;
    let _known = at_bob;
    bob.send_in_dialog(&bobs, "REFER", 2, &format!("Refer-To: <sip:9003@{first}>\r\n")).await;
    let (refer, peer) = carol.receive("REFER ").await;
    carol.respond(&refer, peer, "202 Accepted", "").await;
    bob.receive("SIP/2.0 202").await;
    bob.send_in_dialog(&bobs, "BYE", 3, "").await;
    bob.receive("SIP/2.0 200").await;
    let (bye, peer) = carol.receive("BYE ").await;
    carol.respond(&bye, peer, "200 OK", "").await;
    let cdrs = cluster.wait_cdrs(3, Duration::from_secs(5)).await.unwrap();
    assert_eq!(cdrs.len(), 3);
    assert!(cdrs.iter().all(|cdr| cdr.disposition.as_str() == "ANSWERED"), "{cdrs:?}");
    cluster.pass().unwrap();
}

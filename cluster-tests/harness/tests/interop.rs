//! Interoperability with sipsak and two baresip phones. Kamailio is tested in `carriers.rs`.

use std::time::Duration;

use holdline_cluster_tests::cluster::{Cluster, ClusterOptions};
use holdline_cluster_tests::peers::{Baresip, PhonePlan, ping};

const LIMIT: Duration = Duration::from_secs(10);

/// The address that sipsak sends from.
const SIPSAK: &str = "[[trunk]]\nname = \"sipsak\"\naddress = \"127.0.0.1:5099\"\n";

#[tokio::test]
async fn every_node_responds_to_options_from_sipsak() {
    let options = ClusterOptions { more: SIPSAK.to_owned(), ..ClusterOptions::default() };
    let cluster = Cluster::start(&options).await.unwrap();
    for id in 1..=3 {
        assert_eq!(ping(cluster.sip(id)).await.unwrap(), "SIP/2.0 200 OK", "node {id}");
    }
    cluster.pass().unwrap();
}

#[tokio::test]
async fn two_phones_talk_and_either_hangs_up() {
    let cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
    let dir = cluster.dir().to_owned();
    let site = cluster.site();
    let plan =
        |user: &str, address| PhonePlan { user: user.to_owned(), address, proxy: cluster.sip(1) };
    // The switch forwards the called number, so it must be the callee's user name.
    let mut callee = Baresip::start(&plan("19", site.callee()), &dir).await.unwrap();
    let mut caller = Baresip::start(&plan("alice", site.caller()), &dir).await.unwrap();
    for hangs_up in ["caller", "callee"] {
        let number = format!("sip:19@{}", cluster.sip(1));
        caller.send_command("dial", &number).await.unwrap();
        caller.wait("CALL_ESTABLISHED", LIMIT).await.unwrap();
        callee.wait("CALL_ESTABLISHED", LIMIT).await.unwrap();
        for change in ["hold", "resume"] {
            caller.send_command(change, "").await.unwrap();
            callee.wait_for("CALL_REMOTE_SDP", "offer", LIMIT).await.unwrap();
            caller.wait_for("CALL_REMOTE_SDP", "answer", LIMIT).await.unwrap();
        }
        let phone = if hangs_up == "caller" { &mut caller } else { &mut callee };
        phone.send_command("hangup", "").await.unwrap();
        caller.wait("CALL_CLOSED", LIMIT).await.unwrap();
        callee.wait("CALL_CLOSED", LIMIT).await.unwrap();
    }
    let cdrs = cluster.wait_cdrs(2, LIMIT).await.unwrap();
    let billed: Vec<_> =
        cdrs.iter().map(|cdr| (cdr.disposition.as_str(), cdr.hangup_by.as_str())).collect();
    assert_eq!(billed, [("ANSWERED", "caller"), ("ANSWERED", "callee")]);
    drop((caller, callee));
    cluster.pass().unwrap();
}

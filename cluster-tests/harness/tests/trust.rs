//! A user, a hostile peer or another tenant's trunk must not be able to abuse the trust that others
//! place in the switch.

use std::net::SocketAddr;
use std::time::Duration;

use holdline_cluster_tests::cluster::{ClusterOptions, Site};
use holdline_cluster_tests::phone::Phone;
use holdline_cluster_tests::stage::Stage;
use holdline_cluster_tests::ua::{CallerPlan, Order, Trigger};
use tokio::net::UdpSocket;
use tokio::time::timeout;

const LIMIT: Duration = Duration::from_secs(10);
const PASSWORD: &str = "correct horse battery";

/// A raw UDP socket that sends arbitrary messages or checks that none arrive.
struct Peer(UdpSocket);

impl Peer {
    async fn at(address: SocketAddr) -> Self {
        Self(UdpSocket::bind(address).await.unwrap())
    }

    async fn receive(&self) -> (String, SocketAddr) {
        let mut buffer = vec![0; 65_535];
        let received = timeout(LIMIT, self.0.recv_from(&mut buffer)).await;
        let (length, from) = received.expect("a message").unwrap();
        (String::from_utf8(buffer[..length].to_vec()).unwrap(), from)
    }

    fn assert_silence(&self, what: &str) {
        let mut buffer = vec![0; 65_535];
        if let Ok(length) = self.0.try_recv(&mut buffer) {
            panic!("{what}: {}", String::from_utf8_lossy(&buffer[..length]));
        }
    }

    /// Sends an INVITE and returns the status of the first response.
    async fn call(&self, to: SocketAddr, uri: &str, id: &str, more: &str) -> u16 {
        let from = self.0.local_addr().unwrap();
        let text = invite(from, &format!("+4930555@{from}"), uri, id, more);
        self.0.send_to(text.as_bytes(), to).await.unwrap();
        let (reply, _) = self.receive().await;
        reply[8..11].parse().unwrap()
    }
}

fn invite(from: SocketAddr, who: &str, uri: &str, id: &str, more: &str) -> String {
    format!(
        "INVITE {uri} SIP/2.0\r\nVia: SIP/2.0/UDP {from};rport;branch=z9hG4bK{id}\r\n\
         From: <sip:{who}>;tag={id}\r\nTo: <{uri}>\r\nCall-ID: {id}@{from}\r\nCSeq: 1 INVITE\r\n\
         Contact: <sip:{from}>\r\nMax-Forwards: 70\r\n{more}Content-Length: 0\r\n\r\n"
    )
}

/// Builds a 200 whose Contact tries to direct the ACK and BYE elsewhere.
fn reply(invite: &str, contact: &str) -> String {
    let fields = ["Via", "From", "To", "Call-ID", "CSeq"].map(|name| {
        let line = invite.lines().find(|line| line.starts_with(&format!("{name}:"))).unwrap();
        let tag = if name == "To" { ";tag=callee" } else { "" };
        format!("{line}{tag}\r\n")
    });
    let sdp = "v=0\r\no=- 1 1 IN IP4 127.0.0.1\r\ns=-\r\n";
    format!(
        "SIP/2.0 200 OK\r\n{}Contact: <{contact}>\r\nContent-Type: application/sdp\r\n\
         Content-Length: {}\r\n\r\n{sdp}",
        fields.concat(),
        sdp.len()
    )
}

fn operate(stage: &Stage, args: &[&str]) {
    let output = stage.cluster.operator(args).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn user_cannot_redirect_calls_by_registering_or_learn_a_withheld_number() {
    let options = ClusterOptions { registrar: true, ..ClusterOptions::default() };
    let stage = Stage::open(&options, 1).await.unwrap();
    let site = stage.cluster.site();
    let first = stage.cluster.sip(1);
    let domain = first.ip().to_string();
    let lines = (1..=4).map(|n| format!("800{n}@{domain},{PASSWORD},acme\n")).collect::<String>();
    let file = stage.cluster.dir().join("users.csv");
    std::fs::write(&file, lines).unwrap();
    operate(&stage, &["user", "import", file.to_str().unwrap()]);
    stage.cluster.settle().await.unwrap();
    let carrier = Peer::at(site.backup()).await;
    let inside = Peer::at(site.address(66, 6379)).await;
    let carriers = site.backup();
    let insides = site.address(66, 6379);
    let mut phones = Vec::new();
    for (user, contact, more) in [
        ("8001", format!("sip:+1900@{carriers}"), format!("Path: <sip:{carriers};lr>\r\n")),
        ("8002", format!("sip:+1900@{carriers}"), String::new()),
        ("8003", format!("sip:x@{insides}"), format!("Path: <sip:{insides};lr>\r\n")),
    ] {
        let mut phone =
            Phone::new(site.phones(), user, &domain, PASSWORD, site.phones()).await.unwrap();
        phone.set_contact(&contact, &more);
        assert_eq!(phone.register(first, 600).await.unwrap().status, 200);
        stage.cluster.settle().await.unwrap();
        stage.caller.order(vec![Order::Place(CallerPlan::hold(user, first))]).await.unwrap();
        let incoming = phone.receive(None, LIMIT).await.unwrap();
        assert!(incoming.starts_with(&format!("INVITE {contact} ")), "{incoming}");
        phones.push(phone);
    }
    carrier.assert_silence("a premium number was called");
    inside.assert_silence("a user reached an internal service");

    let mut phone =
        Phone::new(site.phones(), "8004", &domain, PASSWORD, site.phones()).await.unwrap();
    phone.set_contact(&format!("sip:8004@{}", phone.address().unwrap()), "");
    assert_eq!(phone.register(first, 600).await.unwrap().status, 200);
    stage.cluster.settle().await.unwrap();
    let trunk = Peer::at(site.sipp_caller()).await;
    let withheld = "P-Asserted-Identity: <tel:+4930555>\r\nPrivacy: id\r\n";
    assert_eq!(trunk.call(first, &format!("sip:8004@{domain}"), "w", withheld).await, 100);
    let incoming = phone.receive(None, LIMIT).await.unwrap();
    assert!(incoming.starts_with("INVITE ") && !incoming.contains("4930555"), "{incoming}");

    // A banned user's emergency call is still challenged, but an unknown source gets no response.
    let own = site.phones();
    let outsider = site.unknown_source();
    for address in [own, outsider] {
        operate(&stage, &["ban", "add", &address.ip().to_string()]);
    }
    tokio::time::sleep(Duration::from_secs(2)).await;
    let who = format!("8004@{domain}");
    let help = |from, id| invite(from, &who, "urn:service:sos", id, "");
    let mut incoming =
        phone.receive(Some((first, &help(phone.address().unwrap(), "s1"))), LIMIT).await;
    // Skip retransmissions of the previous call's INVITE.
    while incoming.as_ref().is_ok_and(|incoming| incoming.starts_with("INVITE ")) {
        incoming = phone.receive(None, LIMIT).await;
    }
    assert!(incoming.as_ref().unwrap().starts_with("SIP/2.0 407"), "{incoming:?}");
    let outsider = Phone::new(outsider, "8004", &domain, PASSWORD, outsider).await.unwrap();
    let request = help(outsider.address().unwrap(), "s2");
    let incoming = outsider.receive(Some((first, &request)), Duration::from_secs(1)).await;
    assert!(incoming.is_err(), "{incoming:?}");
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn trunk_cannot_redirect_requests_or_present_a_foreign_number() {
    let site = Site::claim(3).unwrap();
    let evil = site.address(67, 5060);
    let options = ClusterOptions {
        more: format!(
            "[[tenant]]\nname = 'evil'\n[[trunk]]\nname = \"evil\"\ntenant = \"evil\"\naddress = \"{evil}\"\n"
        ),
        ..ClusterOptions::default()
    };
    let mut stage = Stage::open_at(site, &options, 1).unwrap();
    stage.cluster.start_all().await.unwrap();
    let site = stage.cluster.site();
    let first = stage.cluster.sip(1);
    let inside = Peer::at(site.address(66, 6379)).await;
    let callee = Peer::at(site.sipp_callee()).await;
    let number = "9001".to_owned();
    stage.caller.order(vec![Order::Place(CallerPlan::hold(&number, first))]).await.unwrap();
    let (invite, from) = callee.receive().await;
    let contact = format!("sip:x@{}", site.address(66, 6379));
    callee.0.send_to(reply(&invite, &contact).as_bytes(), from).await.unwrap();
    while !callee.receive().await.0.starts_with(&format!("ACK {contact} ")) {}
    stage.caller.order(vec![Order::Trigger(number, Trigger::HangUp)]).await.unwrap();
    while !callee.receive().await.0.starts_with(&format!("BYE {contact} ")) {}
    inside.assert_silence("a remote peer reached an internal service");

    let evil = Peer::at(evil).await;
    assert_eq!(evil.call(first, &format!("sip:1001@{first}"), "t", "").await, 403);
    stage.cluster.pass().unwrap();
}

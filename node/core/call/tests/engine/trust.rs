//! Trust boundaries against malicious users and trunks: call destinations, caller identity and
//! tenant isolation.

use std::sync::Arc;

use holdline_model::Flow;
use holdline_sip::message::Message;

use super::driver::{SDP, values};
use super::registrar_world::*;
use holdline_routing::{Routing, TrunkRole, Trust};

/// The caller's number, which must stay private.
const NUMBER: &str = "4930555";

fn receive(world: &mut World, peer: &str, text: &str) -> Vec<(Flow, Message)> {
    world.deliver(peer, text.to_owned());
    std::mem::take(&mut world.sent)
}

/// Returns an INVITE from the carrier.
fn call(to: &str, id: &str, fields: &str) -> String {
    format!(
        "INVITE sip:{to}@example.com SIP/2.0\r\nVia: SIP/2.0/UDP {CARRIER};branch=z9hG4bK{id}\r\n\
         From: \"Eve\" <sip:+{NUMBER}@{CARRIER}>;tag=1\r\nTo: <sip:{to}@example.com>\r\nCall-ID: {id}\r\n\
         CSeq: 1 INVITE\r\nContact: <sip:1@{CARRIER}>\r\nMax-Forwards: 70\r\n{fields}Content-Length: 0\r\n\r\n"
    )
}

/// Calls alice. Returns the destination, Request-URI and number of Route headers of the INVITE, or
/// the rejection status.
fn rings(world: &mut World, id: &str) -> String {
    let sent = receive(world, CARRIER, &call("alice", id, ""));
    let (flow, last) = sent.last().unwrap();
    match last.status() {
        Some(status) => status.to_string(),
        None => format!("{} {} {}", flow.peer, last.request_uri().unwrap(), last.routes().len()),
    }
}

/// Modifies the only trunk.
fn set_policy(world: &mut World, change: impl Fn(&mut holdline_routing::Trunk)) {
    let routing = routing();
    let mut trunks = routing.trunks().to_vec();
    trunks.iter_mut().for_each(change);
    let route = holdline_routing::Route {
        trunks: vec!["carrier".into()],
        ..holdline_routing::Route::default()
    };
    world.engine.set_routing(Arc::new(Routing::new(trunks, vec![route]).unwrap()));
}

#[test]
fn calls_go_to_the_registering_address_regardless_of_contact_and_path() {
    for (fields, uri) in [
        (
            "Contact: <sip:+1900@203.0.113.5:5062>\r\nPath: <sip:198.51.100.1;lr>\r\n",
            "+1900@203.0.113.5:5062",
        ),
        ("Contact: <sip:+1900@198.51.100.1:5060>\r\n", "+1900@198.51.100.1:5060"),
        (
            "Contact: <sip:+1900@carrier.test;maddr=198.51.100.1>\r\n",
            "+1900@carrier.test;maddr=198.51.100.1",
        ),
        ("Contact: <sip:a@10.0.0.5:6379;transport=tcp>\r\n", "a@10.0.0.5:6379;transport=tcp"),
        ("Contact: <sip:a@192.0.2.1:5060>\r\n", "a@192.0.2.1:5060"),
    ] {
        let mut world = World::new();
        assert_eq!(Device::with(fields).sign_in(&mut world).status(), Some(200));
        assert_eq!(rings(&mut world, "c1"), format!("{PHONE} sip:{uri} 0"), "{fields}");
    }
}

/// The edge proxy forwards the phone's headers unchanged.
#[test]
fn a_phone_behind_an_edge_proxy_cannot_divert_calls_with_path_or_contact() {
    let behind = |fields: &str| {
        let edges = vec!["203.0.113.5".parse().unwrap()];
        let mut world = World::with(|options| options.edge_proxies.clone_from(&edges));
        assert_eq!(Device::with(fields).sign_in(&mut world).status(), Some(200));
        rings(&mut world, "c1")
    };
    let path = "Path: <sip:203.0.113.5:5070;lr>\r\n";
    let stolen = "Path: <sip:198.51.100.1;lr>\r\n";
    let own = "Contact: <sip:a@10.0.0.5>\r\n";
    let carriers = "Contact: <sip:+1900@198.51.100.1>\r\n";
    assert_eq!(behind(&format!("{own}{path}")), "203.0.113.5:5070 sip:a@10.0.0.5 1");
    assert_eq!(behind(&format!("{own}{path}{stolen}")), "203.0.113.5:5070 sip:a@10.0.0.5 1");
    assert_eq!(behind(&format!("{own}{stolen}")), format!("{PHONE} sip:a@10.0.0.5 0"));
    assert_eq!(behind(&format!("{carriers}{path}")), "480");
}

#[test]
fn a_proxy_that_adds_itself_to_path_receives_the_calls() {
    let mut world = World::new();
    let path = "<sip:token=@203.0.113.5:5070;lr;ob>";
    let fields =
        format!("Contact: <sip:a@10.0.0.5;line=z9>\r\nPath: {path}\r\nPath: <sip:10.0.0.1;lr>\r\n");
    let ok = Device::with(&fields).sign_in(&mut world);
    assert_eq!(values(&ok, "Path"), [path]);
    assert_eq!(rings(&mut world, "c1"), "203.0.113.5:5070 sip:a@10.0.0.5;line=z9 1");
}

/// Returns the response of alice's phone to `invite`.
fn answer(invite: &Message, status: &str, fields: &str) -> String {
    let field = |name: &str| values(invite, name)[0].clone();
    format!(
        "SIP/2.0 {status}\r\nVia: {}\r\nFrom: {}\r\nTo: {};tag=2\r\nCall-ID: {}\r\nCSeq: 1 INVITE\r\n\
         Contact: <sip:alice@{PHONE}>\r\n{fields}Content-Type: application/sdp\r\nContent-Length: {}\r\n\r\n{SDP}",
        field("Via"),
        field("From"),
        field("To"),
        field("Call-ID"),
        SDP.len()
    )
}

/// Returns an in-dialog request.
fn within(peer: &str, cseq: &str, from: &str, to: &str, call_id: &str, fields: &str) -> String {
    let (number, method) = cseq.split_once(' ').unwrap();
    format!(
        "{method} sip:{OURS} SIP/2.0\r\nVia: SIP/2.0/UDP {peer};branch=z9hG4bK{method}{number}\r\nFrom: {from}\r\n\
         To: {to}\r\nCall-ID: {call_id}\r\nCSeq: {cseq}\r\nContact: <sip:x@{peer}>\r\nMax-Forwards: 70\r\n\
         {fields}Content-Length: 0\r\n\r\n"
    )
}

#[test]
fn a_carrier_cannot_control_a_phone_and_privacy_lasts_for_the_whole_call() {
    for (trust, passed) in [(Trust::Trusted, false), (Trust::Internal, true)] {
        let mut world = World::new();
        set_policy(&mut world, |trunk| trunk.policy.trust = trust);
        Device::new().sign_in(&mut world);
        let text = call("alice", "c1", "Privacy: id\r\n");
        let invite = receive(&mut world, CARRIER, &text)[1].1.clone();
        let sent = receive(&mut world, PHONE, &answer(&invite, "200 OK", ""));
        let ok = sent.iter().find(|(flow, _)| flow.peer == addr(CARRIER)).unwrap().1.clone();
        let from = values(&ok, "From")[0].clone();
        let to = values(&ok, "To")[0].clone();
        let mut phone_receives = |cseq: &str, fields: &str| {
            let sent =
                receive(&mut world, CARRIER, &within(CARRIER, cseq, &from, &to, "c1", fields));
            sent.into_iter().find(|(flow, _)| flow.peer == addr(PHONE)).map(|(_, message)| message)
        };
        assert_eq!(
            phone_receives("2 REFER", "Refer-To: <sip:+1900@example.com>\r\n").is_some(),
            passed
        );
        assert_eq!(phone_receives("3 NOTIFY", "Event: talk\r\n").is_some(), passed);
        assert!(phone_receives("4 NOTIFY", "Event: refer;id=2\r\n").is_some());
        let identity = format!("P-Asserted-Identity: <tel:+{NUMBER}>\r\n");
        let update = phone_receives("5 UPDATE", &identity).unwrap();
        assert!(values(&update, "P-Asserted-Identity").is_empty(), "the INVITE requested privacy");
        assert!(phone_receives("4294967295 INFO", "").is_none(), "no CSeq would be left for a BYE");
        assert!(phone_receives("6 INFO", "").is_some());
    }
}

/// Returns the URIs that the carrier receives for a phone's 302, blind transfer and attended
/// transfer.
fn directed(role: TrunkRole, trust: Trust) -> [Option<String>; 3] {
    let mut world = World::new();
    Device::new().sign_in(&mut world);
    set_policy(&mut world, |trunk| {
        trunk.role = role;
        trunk.policy.trust = trust;
        trunk.policy.refer = holdline_routing::ReferPolicy::Relay;
    });
    let invite = receive(&mut world, CARRIER, &call("alice", "c1", ""))[1].1.clone();
    let moved = answer(&invite, "302 Moved", "").replace("sip:alice@", "sip:+1900@");
    let sent = receive(&mut world, PHONE, &moved);
    let at_carrier = |sent: &[(Flow, Message)], name: &str| {
        let mut sent = sent.iter().filter(|(flow, _)| flow.peer == addr(CARRIER));
        sent.find_map(|(_, message)| values(message, name).pop())
    };
    let moved = at_carrier(&sent, "Contact");
    let invite = receive(&mut world, CARRIER, &call("alice", "c2", ""))[1].1.clone();
    receive(&mut world, PHONE, &answer(&invite, "200 OK", ""));
    let field = |name: &str| values(&invite, name)[0].clone();
    let ours = field("From");
    let call_id = field("Call-ID");
    let tag = ours.split_once("tag=").unwrap().1.to_owned();
    let from = format!("{};tag=2", field("To"));
    let mut refer = |number: u8, uri: &str| {
        let text = within(
            PHONE,
            &format!("{number} REFER"),
            &from,
            &ours,
            &call_id,
            &format!("Refer-To: {uri}\r\n"),
        );
        at_carrier(&receive(&mut world, PHONE, &text), "Refer-To")
    };
    let blind = refer(1, "<sip:+1900@example.com>");
    let name = format!("{call_id}%3Bto-tag%3D{tag}%3Bfrom-tag%3D2");
    [moved, blind, refer(2, &format!("<sip:+1900@example.com?Route=x&Replaces={name}>"))]
}

#[test]
fn a_phone_can_refer_only_internal_trunks_to_a_number() {
    let [moved, blind, attended] = directed(TrunkRole::Carrier, Trust::Internal);
    assert_eq!(blind, None);
    assert_eq!(directed(TrunkRole::Customer, Trust::Trusted)[1], None);
    assert_eq!(moved, Some(format!("<sip:{OURS}>")), "the switch forwards the call itself");
    let attended = attended.unwrap();
    assert!(attended.starts_with(&format!("<sip:{OURS}?Replaces=")), "{attended}");
    let [_, referred @ ..] = directed(TrunkRole::Customer, Trust::Internal);
    for at_carrier in referred {
        assert!(
            at_carrier.as_ref().is_some_and(|at_carrier| at_carrier.contains("sip:+1900@")),
            "{at_carrier:?}"
        );
    }
}

/// Headers that only a network may assert.
const CLAIMS: &str = "P-Asserted-Identity: <sip:+1900@x>\r\nP-Preferred-Identity: <sip:+1900@x>\r\n\
    Remote-Party-ID: <sip:+1900@x>\r\nDiversion: <sip:+1900@x>\r\nHistory-Info: <sip:+1900@x>;index=1\r\n\
    y: +1900\r\nResource-Priority: +1900\r\nP-Charging-Vector: icid-value=+1900\r\nAlert-Info: <http://+1900>\r\n\
    Call-Info: <http://+1900>;purpose=icon\r\nPriority: psap-callback\r\nAnswer-Mode: +1900\r\n";

#[test]
fn network_asserted_headers_from_a_phone_are_removed() {
    let mut world = World::new();
    set_policy(&mut world, |trunk| trunk.policy.trust = Trust::Internal);
    let fields = format!("Contact: <sip:alice@{PHONE}>\r\n{CLAIMS}X-Own: kept\r\n");
    let mut device = Device { call_id: "call-1", ..Device::with(&fields) };
    let text = device.invite("sip:+4930;rn=+1900@example.com");
    let challenge = world.answer(&text);
    device.challenged(&challenge);
    let text = device.invite("sip:+4930;rn=+1900@example.com");
    let text = text.replace("From: <", "From: \"+1 900\" <");
    let sent = receive(&mut world, PHONE, &text);
    let invite = &sent[1].1;
    assert!(values(invite, "From")[0].starts_with("<sip:alice@"), "{invite:?}");
    assert_eq!(invite.request_uri(), Some("sip:+4930@198.51.100.1:5060"));
    let received =
        String::from_utf8_lossy(invite.bytes()).replace("<sip:+4930;rn=+1900@example.com>", "");
    assert!(!received.contains("1900") && !received.contains("psap"), "{received}");
    assert_eq!(values(invite, "X-Own"), ["kept"]);
    // The switch asserts the authenticated identity to trunks in the trust domain.
    assert_eq!(values(invite, "P-Asserted-Identity"), ["<sip:alice@example.com>"]);
}

#[test]
fn a_phone_may_change_networks_but_its_carrier_cannot_speak_for_it() {
    let mut world = World::new();
    let mut device = Device { call_id: "call-1", ..Device::new() };
    let challenge = world.answer(&device.invite("sip:+4930@example.com"));
    device.challenged(&challenge);
    let text = device.invite("sip:+4930@example.com");
    let text = text.replace("From: <", "From: \"Police +49 30 4664\" <");
    let invite = receive(&mut world, PHONE, &text).remove(1).1;
    assert!(values(&invite, "From")[0].starts_with("<sip:alice@"), "{invite:?}");
    let answer = String::from_utf8(super::driver::response(&invite, 200, "").to_vec()).unwrap();
    let ok = receive(&mut world, "198.51.100.1:5060", &answer).remove(0).1;
    let from_phone = |method, cseq| super::driver::request_from_caller(method, cseq, &ok, "");
    receive(&mut world, PHONE, &from_phone("ACK", ok.cseq().number));
    for (peer, status) in
        [("198.51.100.1:5060", 403), ("198.51.100.1:999", 403), ("203.0.113.99:1", 200)]
    {
        let sent = receive(&mut world, peer, &from_phone("BYE", 99));
        assert!(sent.iter().any(|sent| sent.1.status() == Some(status)), "{peer}: {sent:?}");
    }
}

#[test]
fn a_withheld_number_never_reaches_a_phone() {
    let mut world = World::new();
    Device::new().sign_in(&mut world);
    let identity = format!(
        "P-Asserted-Identity: <tel:+{NUMBER}>\r\nRemote-Party-ID: <sip:+{NUMBER}@x>;privacy=full\r\n\
         Diversion: <sip:+{NUMBER}@x>\r\nReferred-By: <sip:+{NUMBER}@x>\r\nCall-Info: <sip:+{NUMBER}@x>\r\n\
         Geolocation: <https://x/{NUMBER}>\r\n"
    );
    let text = call("alice", "c1", &format!("{identity}Privacy: id\r\nX-Own: kept\r\n"));
    let sent = receive(&mut world, CARRIER, &text);
    let invite = sent[1].1.clone();
    let shows = |message: &Message| String::from_utf8_lossy(message.bytes()).contains(NUMBER);
    assert!(!shows(&invite), "{}", String::from_utf8_lossy(invite.bytes()));
    assert_eq!([values(&invite, "Privacy"), values(&invite, "X-Own")], [["id"], ["kept"]]);
    // The phone answers and asserts a false identity.
    let sent = receive(&mut world, PHONE, &answer(&invite, "200 OK", CLAIMS));
    let ok = sent.iter().find(|(flow, _)| flow.peer == addr(CARRIER)).unwrap().1.clone();
    assert!(!String::from_utf8_lossy(ok.bytes()).contains("1900"), "{ok:?}");
    // The carrier repeats the identity without a Privacy header.
    let update = format!(
        "UPDATE sip:{OURS} SIP/2.0\r\nVia: SIP/2.0/UDP {CARRIER};branch=z9hG4bKu\r\nFrom: {}\r\nTo: {}\r\n\
         Call-ID: c1\r\nCSeq: 2 UPDATE\r\nContact: <sip:1@{CARRIER}>\r\nMax-Forwards: 70\r\n{identity}\
         Content-Length: 0\r\n\r\n",
        values(&ok, "From")[0],
        values(&ok, "To")[0]
    );
    let sent = receive(&mut world, CARRIER, &update);
    let (flow, update) = &sent[0];
    assert_eq!((flow.peer, update.method().as_str()), (addr(PHONE), "UPDATE"));
    assert!(!shows(update), "{}", String::from_utf8_lossy(update.bytes()));
}

#[test]
fn a_withheld_identity_is_sent_only_to_trunks_in_the_trust_domain() {
    let relayed = |trust: Trust| {
        let mut world = World::new();
        set_policy(&mut world, |trunk| {
            trunk.role = TrunkRole::Customer;
            trunk.policy.trust = trust;
        });
        let fields = "P-Asserted-Identity: <tel:+1>\r\nPrivacy: id\r\n";
        let sent = receive(&mut world, CARRIER, &call("+49", "c1", fields));
        values(&sent[1].1, "P-Asserted-Identity").len()
    };
    assert_eq!([Trust::Untrusted, Trust::Trusted, Trust::Internal].map(relayed), [0, 1, 1]);
}

/// Alice calls bob, who belongs to `tenant`. Returns whether the target of his 302 and of his REFER
/// reaches her phone.
fn bob_can_redirect(tenant: &str) -> [bool; 2] {
    let mut world = World::new();
    world.state.put_user(aor("bob"), tenant, PASSWORD);
    let mut bob = Device { user: "bob", call_id: "reg-b", ..Device::new() };
    for _ in 0..2 {
        let text = bob.register().replace("sip:alice@", "sip:bob@");
        let answer = world.answer(&text);
        if answer.status() == Some(401) {
            bob.challenged(&answer);
        }
    }
    let mut called = |call_id: &'static str| {
        let fields = format!("Contact: <sip:alice@{PHONE}>\r\n");
        let mut alice = Device { call_id, ..Device::with(&fields) };
        let text = alice.invite("sip:bob@example.com");
        let challenge = world.answer(&text);
        alice.challenged(&challenge);
        let text = alice.invite("sip:bob@example.com");
        let sent = receive(&mut world, PHONE, &text);
        sent.into_iter().find(|(_, message)| message.is_request()).unwrap().1
    };
    let [invite, second] = ["c1", "c2"].map(&mut called);
    let moved = answer(&invite, "302 Moved", "").replace("sip:alice@", "sip:+1900@");
    let names_it = |sent: &[(Flow, Message)]| {
        let mut at_phone = sent.iter().filter(|(flow, _)| flow.peer == addr(PHONE));
        at_phone.any(|(_, message)| String::from_utf8_lossy(message.bytes()).contains("sip:+1900@"))
    };
    let moved = names_it(&receive(&mut world, PHONE, &moved));
    receive(&mut world, PHONE, &answer(&second, "200 OK", ""));
    let field = |name: &str| values(&second, name)[0].clone();
    let from = format!("{};tag=2", field("To"));
    let fields = "Refer-To: <sip:+1900@example.com>\r\n";
    let refer = within(PHONE, "1 REFER", &from, &field("From"), &field("Call-ID"), fields);
    [moved, names_it(&receive(&mut world, PHONE, &refer))]
}

/// The phone that follows a REFER pays for the new call. The switch follows a redirect itself.
#[test]
fn a_phone_cannot_redirect_or_refer_another_tenants_phone() {
    assert_eq!(bob_can_redirect("acme"), [false, true]);
    assert_eq!(bob_can_redirect("other"), [false, false]);
}

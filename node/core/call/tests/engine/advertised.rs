//! Listeners whose advertised address differs from their bound address.

use std::net::SocketAddr;
use std::sync::Arc;

use holdline_model::{Listener, Transport};

use super::driver::*;
use holdline_routing::Listeners;

const PUBLIC: &str = "203.0.113.99:5070";

fn world() -> World {
    let mut world = World::new();
    world.engine.set_listeners(listeners(Some(PUBLIC.parse().unwrap())));
    world
}

fn listeners(advertised: Option<SocketAddr>) -> Arc<Listeners> {
    let listener = Listener { advertised, ..Listener::new(Transport::Udp, switch()) };
    Arc::new(Listeners::new(vec![vec![listener]]))
}

/// Asserts that every message is sent from the bound address but does not contain it.
fn hidden(sent: &[Sent]) {
    let bound = switch().to_string();
    for sent in sent {
        let text = String::from_utf8_lossy(&sent.bytes).into_owned();
        let ours =
            text.lines().filter(|line| !line.starts_with("To:") && !line.starts_with("From:"));
        for line in ours.skip(1) {
            assert!(!line.contains(&bound), "{}: {line}", sent.summary());
        }
        assert_eq!(sent.flow.local, switch());
    }
}

#[test]
fn via_and_contact_use_the_advertised_address_on_both_legs_and_after_takeover() {
    let mut world = world();
    world.receive(caller(), invite("1"));
    let sent = world.sent();
    hidden(&sent);
    let out = sent.iter().find(|sent| sent.summary() == "INVITE > target0").unwrap().message();
    assert_eq!(out.contact_uri(), Some(format!("sip:{PUBLIC}").as_str()));
    assert!(values(&out, "Via")[0].starts_with(&format!("SIP/2.0/UDP {PUBLIC};branch=")));
    world.receive(target(0), response(&out, 200, SDP));
    let sent = world.sent();
    hidden(&sent);
    let ok = sent.iter().find(|sent| sent.summary() == "200 INVITE > caller").unwrap().message();
    assert_eq!(ok.contact_uri(), Some(format!("sip:{PUBLIC}").as_str()));

    // The new owner has no advertised address configured, but retransmits the same bytes.
    world.take_over();
    world.engine.set_listeners(listeners(None));
    world.pass(5);
    let again = world.sent();
    let again = again.iter().find(|sent| sent.summary() == "200 INVITE > caller").unwrap();
    assert_eq!(again.bytes, *ok.bytes());
    world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
    world.receive(caller(), request_from_caller("INFO", 2, &ok, ""));
    world.receive(caller(), request_from_caller("BYE", 3, &ok, ""));
    let sent = world.sent();
    hidden(&sent);
    assert!(sent.iter().any(|sent| sent.summary() == "INFO > target0"));
    assert!(sent.iter().any(|sent| sent.summary() == "BYE > target0"));
}

#[test]
fn the_bound_address_is_used_when_none_is_advertised() {
    let mut world = World::new();
    world.engine.set_listeners(listeners(None));
    world.receive(caller(), invite("1"));
    let out = world.expect_sent("INVITE > target0").message();
    assert_eq!(out.contact_uri(), Some(format!("sip:{}", switch()).as_str()));
}

#[test]
fn contact_has_the_listeners_host_name_on_both_legs_and_after_takeover() {
    let mut world = World::new();
    let contact_host = Some("fra.example.com".into());
    let named = Listener { contact_host, ..Listener::new(Transport::Udp, switch()) };
    world.engine.set_listeners(Arc::new(Listeners::new(vec![vec![named]])));
    let find =
        |sent: Vec<Sent>, what| sent.iter().find(|sent| sent.summary() == what).unwrap().message();
    world.receive(caller(), invite("1"));
    let out = find(world.sent(), "INVITE > target0");
    assert_eq!(out.contact_uri(), Some("sip:fra.example.com"));
    assert!(values(&out, "Via")[0].contains(&switch().to_string()), "responses need no DNS");
    world.receive(target(0), response(&out, 200, SDP));
    let ok = find(world.sent(), "200 INVITE > caller");
    assert_eq!(ok.contact_uri(), Some("sip:fra.example.com"));

    world.take_over();
    world.engine.set_listeners(listeners(None));
    world.pass(5);
    assert_eq!(find(world.sent(), "200 INVITE > caller").bytes(), ok.bytes());
}

//! Calls that continue elsewhere: followed redirects, spirals through a proxy, answers from another
//! host, and SIPS URIs.

use std::sync::Arc;

use holdline_model::Transport;
use holdline_routing::{RedirectPolicy, Routing};
use holdline_sip::message::Message;

use super::driver::*;
use super::was_rejected;
use holdline_call::RejectReason;

/// Returns a peer's response with `fields` in place of its Contact.
fn answer(request: &Message, status: u16, fields: &str) -> String {
    let text = String::from_utf8(response(request, status, "").to_vec()).unwrap();
    let (before, rest) = text.split_once("Contact: ").unwrap();
    let (_, after) = rest.split_once("\r\n").unwrap();
    format!("{before}{fields}{after}")
}

/// Returns the INVITE sent after the first carrier redirects a call with `fields`.
fn followed(fields: &str) -> Message {
    let mut world = World::new();
    let mut trunks = routing().trunks().to_vec();
    trunks[1].policy.redirect = RedirectPolicy::Follow;
    world.engine.set_routing(Arc::new(Routing::new(trunks, routes()).unwrap()));
    let invite = world.inviting();
    world.receive(target(0), answer(&invite, 302, fields));
    world.expect_sent("INVITE > target0").message()
}

#[test]
fn a_followed_redirect_carries_diversion_and_user_to_user_headers() {
    let own = "Diversion: <sip:1555@x>;reason=unconditional\r\n";
    let next = followed(&format!(
        "Contact: <sip:+49177@192.0.2.1?Diversion=%3Csip%3A1%40x%3E&User-to-User=56;encoding%3Dhex&Route=%3Csip%3Ax%3E>\r\n\
         {own}"
    ));
    assert_eq!(next.request_uri(), Some("sip:+49177@198.51.100.1:5060"));
    assert_eq!(values(&next, "Diversion"), ["<sip:1@x>"]);
    assert_eq!(values(&next, "User-to-User"), ["56;encoding=hex"]);
    assert!(values(&next, "Route").is_empty());
    let next = followed(&format!("Contact: <tel:+49177>\r\n{own}"));
    assert_eq!(values(&next, "Diversion"), ["<sip:1555@x>;reason=unconditional"]);
    let next = followed("Contact: <sip:+49177@192.0.2.1?Diversion=a%0D%0AX-Evil:%20b>\r\n");
    assert!(values(&next, "X-Evil").is_empty());
}

#[test]
fn a_call_to_a_sips_uri_requires_tls() {
    let text = invite("1").replacen("sip:", "sips:", 1);
    let mut world = World::new();
    world.receive(caller(), text.clone());
    let rejected = world.expect_sent("480 INVITE > caller").message();
    assert_eq!(values(&rejected, "Warning"), ["380 holdline \"SIPS Not Allowed\""]);
    assert!(was_rejected(&world.events, RejectReason::NotSecure));
    let mut world = World::to_targets_over(Transport::Tls);
    world.receive(caller(), text);
    let out = world.expect_sent("INVITE > target0").message();
    assert_eq!(out.request_uri(), Some("sips:+1555@198.51.100.1:5060"));
    assert_eq!(values(&out, "Contact"), ["<sips:192.0.2.1:5060>"]);
}

#[test]
fn in_dialog_requests_follow_a_contact_at_another_trunk_of_the_tenant() {
    let mut world = World::new();
    let invite = world.inviting();
    world.receive(target(0), answer(&invite, 200, "Contact: <sip:media@198.51.100.2:5070>\r\n"));
    let sent = world.summaries();
    assert_eq!(sent, ["200 INVITE > caller", "ACK > 198.51.100.2:5070"]);
}

/// A proxy sends our call back to us with a different number and does not record-route.
#[test]
fn ack_and_bye_traverse_both_calls_of_a_spiral() {
    let mut world = World::new();
    let mut routes = routes();
    routes[1].when.trunks = vec!["carrier-a".into()];
    world.engine.set_routing(Arc::new(Routing::new(routing().trunks().to_vec(), routes).unwrap()));
    let first = world.inviting();
    let via = "Via: SIP/2.0/UDP 198.51.100.1:5060;branch=z9hG4bKproxy";
    let text = |message: &Message| String::from_utf8(message.bytes().to_vec()).unwrap();
    let back = text(&first).replacen("Via: ", &format!("{via}\r\nVia: "), 1);
    world.receive(target(0), back.replacen("sip:+1555@", "sip:+49@", 1));
    let second = world.expect_sent("INVITE > target0").message();
    world.receive(target(0), response(&second, 200, SDP));
    let ok = text(&world.expect_sent("200 INVITE > target0").message());
    let top = ok.lines().find(|line| line.starts_with("Via: ")).unwrap();
    world.receive(target(0), ok.replacen(&format!("{top}\r\n"), "", 1));
    let sent = world.sent();
    assert_eq!(sent[0].summary(), "200 INVITE > caller");
    let answered = sent[0].message();
    let ack = sent[1].clone();
    assert_eq!(ack.summary(), format!("ACK > {}", switch()));
    world.receive(switch(), ack.bytes);
    assert!(world.summaries().is_empty(), "the second callee already has its ACK");
    world.receive(caller(), request_from_caller("ACK", 1, &answered, ""));
    world.receive(caller(), request_from_caller("BYE", 2, &answered, ""));
    let bye = world.expect_sent(&format!("BYE > {}", switch()));
    world.receive(switch(), bye.bytes);
    let sent = world.summaries();
    assert_eq!(sent, [format!("200 BYE > {}", switch()), "BYE > target0".to_owned()]);
}

/// RFC 2543 peers may omit tags and the Contact.
#[test]
fn calls_work_without_tags_or_a_contact_in_responses() {
    let mut world = World::new();
    world.receive(caller(), invite("1").replace(";tag=from1", ""));
    let out = world.expect_sent("INVITE > target0").message();
    let plain = |status: u16| {
        let text = answer(&out, status, "");
        text.replace(";tag=callee", "")
    };
    world.receive(target(0), plain(180));
    assert_eq!(world.summaries(), ["180 INVITE > caller"]);
    world.receive(target(0), plain(200));
    let sent = world.sent();
    assert_eq!(sent[0].summary(), "200 INVITE > caller");
    assert_eq!(sent[1].summary(), "ACK > target0");
    assert_eq!(
        sent[1].message().request_uri(),
        out.request_uri(),
        "falls back to the original Request-URI"
    );
    let ok = sent[0].message();
    world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
    let bye = request_from_callee("BYE", 1, &out).replace(";tag=callee", "");
    world.receive(target(0), bye);
    assert_eq!(world.summaries(), ["200 BYE > target0", "BYE > caller"]);
}

#[test]
fn an_emergency_call_to_a_sips_uri_does_not_require_tls() {
    let mut world = World::new();
    let trunks = routing().trunks().to_vec();
    let mut routes = routes();
    routes[0].prefix = "+1555".into();
    routes[0].emergency = true;
    world.engine.set_routing(Arc::new(Routing::new(trunks, routes).unwrap()));
    world.receive(caller(), invite("1").replacen("sip:", "sips:", 1));
    world.expect_sent("INVITE > target0");
}

#[test]
fn a_bye_to_a_late_fork_is_retried_after_a_connection_failure() {
    let mut world = World::to_targets_over(Transport::Tcp);
    let out = world.inviting();
    let flow = holdline_model::Flow::new(Transport::Tcp, switch(), target(0));
    world.receive_over(flow, response_tagged(&out, 200, SDP, "one"));
    world.sent();
    world.receive_over(flow, response_tagged(&out, 200, SDP, "two"));
    let bye = world.expect_sent("BYE > target0");
    world.input(holdline_call::Input::Unsent { message: bye.message() });
    world.pass(600);
    assert!(world.sent().contains(&bye), "the BYE must be retried");
}

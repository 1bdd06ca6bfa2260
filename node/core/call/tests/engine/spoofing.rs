//! Spoofed messages from parties outside a call. Each is valid except for one detail.

use std::net::SocketAddr;

use holdline_model::{Flow, Phase, Transport};
use holdline_sip::message::Message;

use super::driver::*;
use holdline_call::{DropReason, Event};

fn attacker() -> SocketAddr {
    "203.0.113.66:5060".parse().unwrap()
}

fn text(message: &[u8]) -> String {
    String::from_utf8(message.to_vec()).unwrap()
}

/// Delivers a message and asserts that it is dropped for `reason` and has no effect.
fn ignores(world: &mut World, peer: SocketAddr, text: &str, reason: DropReason) {
    let before = (world.record().clone(), world.state.cdrs.len());
    world.events.clear();
    world.receive(peer, text.to_owned());
    assert_eq!(world.summaries(), Vec::<String>::new(), "{text}");
    assert_eq!(world.events, [Event::Dropped { reason }], "{text}");
    assert_eq!((world.record().clone(), world.state.cdrs.len()), before, "{text}");
}

#[test]
fn a_response_is_accepted_only_from_the_peer_that_got_the_request() {
    let mut world = World::new();
    let invite = world.inviting();
    for status in [180, 183, 200, 302, 401, 486, 503, 603] {
        let answer = text(&response(&invite, status, SDP));
        ignores(&mut world, attacker(), &answer, DropReason::UnexpectedSource);
        // The other carrier is a known peer, but is not part of this call.
        ignores(&mut world, target(1), &answer, DropReason::UnexpectedSource);
    }
    world.receive(target(0), response(&invite, 200, SDP));
    assert_eq!(world.summaries(), ["200 INVITE > caller", "ACK > target0"]);
}

#[test]
fn a_response_must_match_the_call_id_tag_and_cseq_of_its_request() {
    let mut world = World::new();
    let invite = world.inviting();
    let ok = text(&response(&invite, 200, SDP));
    let call_id = invite.call_id();
    let tag = invite.from().tag.unwrap();
    for (right, wrong) in [
        (format!("Call-ID: {call_id}"), "Call-ID: x".to_owned()),
        (format!("tag={tag}"), "tag=x".to_owned()),
        ("CSeq: 1 INVITE".to_owned(), "CSeq: 2 INVITE".to_owned()),
    ] {
        let forged = ok.replace(&right, &wrong);
        assert_ne!(forged, ok);
        ignores(&mut world, target(0), &forged, DropReason::StrayResponse);
    }
}

#[test]
fn one_call_identifier_cannot_be_derived_from_another() {
    let mut world = World::new();
    let (invite, ok) = world.answered();
    // Each side tries to derive the other side's identifier from its own tag.
    let callers = ok.to().tag.unwrap();
    let callees = invite.from().tag.unwrap();
    let stem = |tag: &str| {
        let tag = tag.trim_end_matches(|digit: char| digit.is_ascii_digit());
        tag[..tag.len() - 1].to_owned()
    };
    let forged = text(&response(&invite, 503, ""))
        .replace(invite.top_via().branch.unwrap(), &format!("z9hG4bK{}.i0", stem(callers)));
    ignores(&mut world, target(0), &forged, DropReason::Forged);
    for tag in [format!("{}a", stem(callees)), callers.split_once('-').unwrap().0.to_owned() + "a"]
    {
        let bye = request_from_caller("BYE", 2, &ok, "").replace(callers, &tag);
        world.events.clear();
        world.receive(caller(), bye);
        assert_eq!(world.summaries(), Vec::<String>::new());
        assert!(world.events.contains(&Event::Dropped { reason: DropReason::Forged }));
    }
    assert_eq!(world.record().phase, Phase::Answered);
}

#[test]
fn cancel_and_invite_retransmissions_must_come_from_the_original_source() {
    let mut world = World::new();
    world.inviting();
    world.receive(attacker(), cancel("1"));
    assert_eq!(world.expect_sent("481 CANCEL > 203.0.113.66:5060").to, attacker());
    // If this were accepted as a retransmission, the attacker would receive the response on its
    // connection.
    let over = Flow::new(Transport::Tcp, switch(), attacker());
    world.receive_over(over, invite("1"));
    assert_eq!(world.summaries(), ["482 INVITE > 203.0.113.66:5060"]);
    assert_eq!(world.record().cancel, None);
}

#[test]
fn a_response_may_come_from_another_port_or_any_source_address_of_the_trunk() {
    let mut world = World::new();
    let mut trunks = routing().trunks().to_vec();
    trunks[1].sources = vec!["198.51.100.1".parse().unwrap(), "192.0.2.64/28".parse().unwrap()];
    world.engine.set_routing(std::sync::Arc::new(
        holdline_routing::Routing::new(trunks, routes()).unwrap(),
    ));
    let invite = world.inviting();
    let other_port = SocketAddr::new(target(0).ip(), 40_000);
    world.receive(other_port, response(&invite, 180, ""));
    assert_eq!(world.summaries(), ["180 INVITE > caller"]);
    world.receive("192.0.2.70:5060".parse().unwrap(), response(&invite, 200, SDP));
    assert_eq!(world.summaries(), ["200 INVITE > caller", "ACK > target0"]);
}

#[test]
fn a_udp_response_to_a_request_sent_over_a_connection_is_dropped() {
    let mut world = World::new();
    world.engine.set_routing(routing_over(Transport::Tls));
    world.receive(caller(), invite("1"));
    let sent = world.sent();
    let invite: Message = sent.last().unwrap().message();
    let answer = text(&response(&invite, 503, ""));
    if sent.last().unwrap().flow.transport == Transport::Tls {
        ignores(&mut world, target(0), &answer, DropReason::UnexpectedSource);
    }
}

#[test]
fn a_failed_target_cannot_send_requests_in_the_next_targets_early_dialog() {
    let mut world = World::new();
    world.receive(caller(), invite_to("1", "+4930", SDP));
    let first = world.expect_sent("INVITE > target0").message();
    world.receive(target(0), response(&first, 503, ""));
    let second = world.sent().last().unwrap().message();
    let reliable = "Require: 100rel\r\nRSeq: 7\r\nX-Callee";
    let early = text(&response(&second, 183, SDP)).replace("X-Callee", reliable);
    world.receive(target(1), early);
    world.sent();
    let info = request_from_callee("INFO", 5, &second);
    world.receive(target(0), info.clone());
    assert_eq!(world.summaries(), ["481 INFO > target0"]);
    world.receive(target(1), info.replace("198.51.100.1", "198.51.100.2"));
    assert_eq!(world.summaries(), ["INFO > caller"]);
}

fn change_trunks(world: &mut World, change: impl FnOnce(&mut Vec<holdline_routing::Trunk>)) {
    let mut trunks = routing().trunks().to_vec();
    change(&mut trunks);
    let routing = holdline_routing::Routing::new(trunks, routes()).unwrap();
    world.engine.set_routing(std::sync::Arc::new(routing));
}

/// Delivers a request and asserts that it gets 403 and has no effect.
fn rejects(world: &mut World, flow: Flow, request: &str) {
    let before = (world.record().clone(), world.state.cdrs.len());
    world.receive_over(flow, request.to_owned());
    let statuses: Vec<_> = world.sent().iter().map(|sent| sent.message().status()).collect();
    assert_eq!(statuses, [Some(403)], "{flow}: {request}");
    assert_eq!((world.record().clone(), world.state.cdrs.len()), before, "{flow}: {request}");
}

fn udp(peer: SocketAddr) -> Flow {
    Flow::udp(switch(), peer)
}

#[test]
fn a_customer_that_knows_the_carriers_dialog_cannot_send_requests_in_it() {
    let mut world = World::new();
    let (invite, ok) = world.up();
    for has_moved in [false, true] {
        if has_moved {
            world.take_over();
            world.sent();
        }
        for method in ["BYE", "INVITE", "UPDATE", "INFO", "REFER"] {
            for peer in [caller(), attacker(), target(1)] {
                rejects(&mut world, udp(peer), &request_from_callee(method, 7, &invite));
            }
            for peer in [target(0), attacker()] {
                rejects(&mut world, udp(peer), &request_from_caller(method, 7, &ok, ""));
            }
        }
    }
    world.receive(target(0), request_from_callee("BYE", 2, &invite));
    assert_eq!(world.state.cdrs.len(), 1);
}

#[test]
fn a_forged_ack_does_not_confirm_a_call() {
    let mut world = World::new();
    let (_, ok) = world.answered();
    world.receive(attacker(), request_from_caller("ACK", 1, &ok, ""));
    assert!(world.events.contains(&Event::Dropped { reason: DropReason::UnexpectedSource }));
    assert_eq!(world.record().phase, Phase::Answered);
}

#[test]
fn a_trunk_may_send_from_any_port_source_or_host_that_it_has_named() {
    for (peer, transport) in [
        ("198.51.100.1:40000", Transport::Udp),
        ("198.51.100.1:40000", Transport::Tcp),
        ("192.0.2.70:5060", Transport::Udp),
        ("203.0.113.20:5060", Transport::Udp),
        ("203.0.113.21:5060", Transport::Udp),
    ] {
        let mut world = World::new();
        change_trunks(&mut world, |trunks| {
            trunks[1].sources = vec!["192.0.2.64/28".parse().unwrap()]
        });
        let invite = world.inviting();
        let named = "Record-Route: <sip:203.0.113.21;lr>, <sip:198.51.100.1;lr>\r\n\
                     Contact: <sip:bob@203.0.113.20>";
        let ok = text(&response(&invite, 200, SDP));
        world.receive(target(0), ok.replace("Contact: <sip:bob@198.51.100.1:5060>", named));
        let ok = world.sent()[0].message();
        world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
        let bye = request_from_callee("BYE", 2, &invite);
        rejects(&mut world, udp(attacker()), &bye);
        world.receive_over(Flow::new(transport, switch(), peer.parse().unwrap()), bye);
        assert_eq!(world.state.cdrs.len(), 1, "{peer}");
    }
}

#[test]
fn another_trunk_at_the_carriers_host_is_not_the_carrier() {
    let neighbor = SocketAddr::new(target(0).ip(), 5070);
    let mut world = World::new();
    change_trunks(&mut world, |trunks| {
        trunks[2].sources = vec!["198.51.100.1".parse().unwrap()];
        trunks[2].policy.source_ports = vec![neighbor];
    });
    let (invite, _) = world.up();
    rejects(&mut world, udp(neighbor), &request_from_callee("BYE", 2, &invite));
}

#[test]
fn a_plaintext_request_cannot_end_an_encrypted_leg() {
    let mut world = World::new();
    change_trunks(&mut world, |trunks| trunks[1].transport = Transport::Tls);
    world.receive(caller(), invite("1"));
    let sent = world.sent().pop().unwrap();
    world.receive_over(sent.flow, response(&sent.message(), 200, SDP));
    let ok = world.sent()[0].message();
    world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
    let bye = request_from_callee("BYE", 2, &sent.message());
    rejects(&mut world, udp(target(0)), &bye);
    world.receive_over(sent.flow, bye);
    assert_eq!(world.state.cdrs.len(), 1);
}

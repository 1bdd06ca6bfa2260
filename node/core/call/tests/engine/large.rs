//! Requests that are too large for UDP.

use std::sync::Arc;

use holdline_model::{Listener, Transport};

use super::driver::*;
use holdline_call::{CallEngine, Input};
use holdline_routing::Listeners;

fn world() -> World {
    let mut world = World::new();
    listen(&mut world.engine);
    world
}

fn listen(engine: &mut CallEngine) {
    let listener = |transport| Listener::new(transport, switch());
    let home = vec![listener(Transport::Udp), listener(Transport::Tcp)];
    engine.set_listeners(Arc::new(Listeners::new(vec![home])));
}

fn large() -> String {
    format!("{SDP}{}", "a=candidate:1 1 UDP 1 192.0.2.10 9 typ host\r\n".repeat(30))
}

fn over(sent: &Sent) -> Transport {
    sent.flow.transport
}

#[test]
fn a_large_invite_uses_tcp_with_a_matching_via() {
    let mut world = world();
    world.receive(caller(), invite_to("1", "+1", &large()));
    let sent = world.expect_sent("INVITE > target0");
    assert_eq!(over(&sent), Transport::Tcp);
    assert_eq!(sent.message().top_via().transport, "TCP");
    let transports: Vec<_> =
        world.record().targets.iter().map(|target| target.flow.transport).collect();
    assert_eq!(transports, [Transport::Tcp, Transport::Udp], "both transports are committed");
}

#[test]
fn a_failover_target_uses_tcp_only_above_1300_bytes() {
    let mut sizes = Vec::new();
    for padding in 400..900 {
        let mut world = world();
        world.receive(caller(), invite_to("1", "+49", &format!("{SDP}a={:0padding$}\r\n", 0)));
        let first = world.expect_sent("INVITE > target0");
        world.receive_over(first.flow, response(&first.message(), 503, ""));
        let second = world.expect_sent("INVITE > target1");
        sizes.extend((over(&second) == Transport::Udp).then(|| second.message().bytes().len()));
    }
    assert_eq!(sizes.last(), Some(&1_300));
}

#[test]
fn a_small_invite_uses_udp() {
    let mut world = world();
    world.receive(caller(), invite_to("1", "+1", SDP));
    assert_eq!(over(&world.expect_sent("INVITE > target0")), Transport::Udp);
}

#[test]
fn a_tcp_failure_falls_back_to_udp_and_is_remembered_for_the_next_call() {
    let mut world = world();
    world.receive(caller(), invite_to("1", "+1", &large()));
    let message = world.expect_sent("INVITE > target0").message();
    world.input(Input::Unsent { message });
    let again = world.expect_sent("INVITE > target0");
    assert_eq!(over(&again), Transport::Udp);
    assert_eq!(again.message().cseq().number, 2);
    world.receive(caller(), invite_to("2", "+1", &large()));
    assert_eq!(over(&world.expect_sent("INVITE > target0")), Transport::Udp);
}

#[test]
fn switching_to_tcp_can_be_disabled() {
    let mut world = World::with(|options| options.large_over_tcp = false);
    let listener = |transport| Listener::new(transport, switch());
    let home = vec![listener(Transport::Udp), listener(Transport::Tcp)];
    world.engine.set_listeners(Arc::new(Listeners::new(vec![home])));
    world.receive(caller(), invite_to("1", "+1", &large()));
    assert_eq!(over(&world.expect_sent("INVITE > target0")), Transport::Udp);
}

#[test]
fn a_target_that_responded_over_tcp_is_not_retried_over_udp() {
    for status in [486, 503] {
        let mut world = world();
        world.receive(caller(), invite_to("1", "+49", &large()));
        let invite = world.expect_sent("INVITE > target0");
        world.receive_over(invite.flow, response(&invite.message(), status, ""));
        let next = if status == 503 { "INVITE > target1" } else { "486 INVITE > caller" };
        assert_eq!(world.summaries(), ["ACK > target0", next], "{status}");
    }
}

/// Sets up a confirmed call over UDP.
fn up() -> (World, holdline_sip::message::Message, holdline_sip::message::Message) {
    let mut world = world();
    let (invite, ok) = world.up();
    (world, invite, ok)
}

#[test]
fn a_large_in_dialog_request_uses_tcp_while_the_dialog_stays_on_udp() {
    let (mut world, _, ok) = up();
    for (cseq, method) in [(2, "UPDATE"), (3, "INVITE")] {
        world.receive(caller(), request_from_caller(method, cseq, &ok, &large()));
        let sent = world.expect_sent(&format!("{method} > target0"));
        assert_eq!(over(&sent), Transport::Tcp);
        let message = sent.message();
        assert_eq!(message.top_via().transport, "TCP");
        assert!(message.contact_uri().is_none_or(|uri| !uri.contains("transport")));
        world.pass(1_000);
        assert!(
            !world.summaries().contains(&format!("{method} > target0")),
            "no retransmission over TCP"
        );
        world.receive(target(0), response(&message, 200, SDP));
        world.sent();
        if method == "INVITE" {
            world.receive(caller(), request_from_caller("ACK", cseq, &ok, ""));
        }
    }
    world.receive(caller(), request_from_caller("INFO", 4, &ok, ""));
    assert_eq!(over(&world.expect_sent("INFO > target0")), Transport::Udp);
}

#[test]
fn a_large_in_dialog_request_falls_back_to_udp_when_tcp_fails() {
    for method in ["UPDATE", "INVITE"] {
        let (mut world, _, ok) = up();
        world.receive(caller(), request_from_caller(method, 2, &ok, &large()));
        let first = world.expect_sent(&format!("{method} > target0")).message();
        world.input(Input::Unsent { message: first.clone() });
        let again = world.expect_sent(&format!("{method} > target0"));
        assert_eq!(over(&again), Transport::Udp);
        let again = again.message();
        assert_eq!(again.top_via().branch, first.top_via().branch);
        assert_eq!(again.cseq().number, first.cseq().number);
        // The TCP failure is remembered for later requests.
        world.receive(target(0), response(&again, 488, ""));
        let ack = world.sent().into_iter().find(|sent| sent.summary() == "ACK > target0");
        assert_eq!(ack.map(|ack| over(&ack)), (method == "INVITE").then_some(Transport::Udp));
        world.receive(caller(), request_from_caller("ACK", 2, &ok, ""));
        world.receive(caller(), request_from_caller("INFO", 3, &ok, &large()));
        assert_eq!(over(&world.expect_sent("INFO > target0")), Transport::Udp);
    }
}

#[test]
fn the_ack_for_a_failure_uses_the_transport_of_its_invite() {
    let (mut world, _, ok) = up();
    world.receive(caller(), request_from_caller("INVITE", 2, &ok, &large()));
    let invite = world.expect_sent("INVITE > target0").message();
    world.receive(target(0), response(&invite, 488, ""));
    let sent = world.sent();
    let ack = sent.iter().find(|sent| sent.summary() == "ACK > target0").unwrap();
    assert_eq!(over(ack), Transport::Tcp);
    assert_eq!(ack.message().top_via().branch, invite.top_via().branch);
}

#[test]
fn the_ack_for_a_failure_uses_the_transport_of_its_invite_after_takeover() {
    for large_one in [true, false] {
        let (mut world, _, ok) = up();
        let body = if large_one { large() } else { String::new() };
        world.receive(caller(), request_from_caller("INVITE", 2, &ok, &body));
        let invite = world.expect_sent("INVITE > target0").message();
        world.receive(target(0), response(&invite, 488, ""));
        let first = acks(&mut world);
        world.replace_engine(listen);
        world.pass(5_000);
        let again = acks(&mut world);
        let way = if large_one { Transport::Tcp } else { Transport::Udp };
        assert_eq!(first.iter().map(over).collect::<Vec<_>>(), [way]);
        assert_eq!(again.iter().map(over).collect::<Vec<_>>(), [way], "large: {large_one}");
        assert_eq!(again[0].bytes, first[0].bytes, "the bytes are identical");
        // The same holds when the failure response is retransmitted to the new owner.
        world.receive(target(0), response(&invite, 488, ""));
        assert_eq!(acks(&mut world).iter().map(over).collect::<Vec<_>>(), [way]);
    }
}

/// Takes the ACKs sent to the callee.
fn acks(world: &mut World) -> Vec<Sent> {
    let sent = world.sent().into_iter();
    sent.filter(|sent| sent.summary() == "ACK > target0").collect()
}

//! Transport-specific behavior: reliable transports need no retransmission, responses use the
//! request's connection, and our Via and Contact name the transport.

use holdline_model::{EndReason, Flow, Millis, Transport};
use holdline_sip::message::HeaderName;

use super::driver::{
    SDP, World, caller, cancel, invite, invite_to, request_from_caller, response, switch, target,
};

/// The caller's end of a connection that it opened.
const FLOW: &str = "192.0.2.10:49152";

fn flow_over(transport: Transport) -> Flow {
    Flow::new(transport, switch(), FLOW.parse().unwrap())
}

fn over(transport: Transport, text: &str) -> String {
    text.replace("SIP/2.0/UDP", &format!("SIP/2.0/{transport}"))
}

/// Starts a call that arrives over `from` and goes to target 0 over `to`. Returns the outgoing
/// INVITE.
fn inviting(from: Transport, to: Transport) -> (World, holdline_sip::message::Message) {
    let mut world = World::to_targets_over(to);
    world.receive_over(flow_over(from), over(from, &invite("1")));
    let sent = world.sent();
    assert_eq!(sent.len(), 2, "expected a 100 and an INVITE");
    assert_eq!(
        sent[0].flow,
        flow_over(from).of_trunk("pbx"),
        "responses use the caller's connection"
    );
    assert_eq!(sent[1].flow, Flow::new(to, switch(), target(0)).of_trunk("carrier-a"));
    let invite = sent[1].message();
    (world, invite)
}

#[test]
fn an_invite_is_retransmitted_only_over_udp() {
    for (to, again) in [(Transport::Udp, 3), (Transport::Tcp, 0), (Transport::Wss, 0)] {
        let (mut world, _) = inviting(Transport::Tcp, to);
        world.pass(4_000);
        let sent = world.sent();
        assert_eq!(sent.len(), again, "{to}");
        assert!(sent.iter().all(|sent| sent.flow.transport == to));
    }
}

#[test]
fn our_via_and_contact_name_the_transport() {
    for (to, uri, contact) in [
        (Transport::Udp, "sip:+1555@198.51.100.1:5060", "<sip:192.0.2.1:5060>"),
        (
            Transport::Tcp,
            "sip:+1555@198.51.100.1:5060;transport=tcp",
            "<sip:192.0.2.1:5060;transport=tcp>",
        ),
        (
            Transport::Tls,
            "sip:+1555@198.51.100.1:5060;transport=tls",
            "<sip:192.0.2.1:5060;transport=tls>",
        ),
    ] {
        let (_, invite) = inviting(Transport::Tcp, to);
        assert_eq!(invite.request_uri(), Some(uri));
        assert_eq!(invite.top_via().transport, to.as_str());
        assert_eq!(invite.header(HeaderName::Contact), Some(contact.as_bytes()));
    }
}

#[test]
fn requests_to_the_caller_reuse_its_connection_and_are_not_retransmitted() {
    let (mut world, invite) = inviting(Transport::Tls, Transport::Udp);
    world.receive(target(0), response(&invite, 200, SDP));
    let ok = world.sent().remove(0);
    assert_eq!(ok.flow, flow_over(Transport::Tls).of_trunk("pbx"));
    let contact = ok.message().header(HeaderName::Contact).unwrap().to_vec();
    assert_eq!(contact, b"<sip:192.0.2.1:5060;transport=tls>");
    let ack = request_from_caller("ACK", 1, &ok.message(), "");
    world.receive_over(flow_over(Transport::Tls), over(Transport::Tls, &ack));
    let hang_up = holdline_call::Input::HangUp { call: world.call() };
    world.input(hang_up);
    let bye = world.sent().into_iter().find(|sent| sent.flow.transport == Transport::Tls).unwrap();
    assert_eq!(bye.flow, flow_over(Transport::Tls).of_trunk("pbx"));
    assert_eq!(bye.message().top_via().transport, "TLS");
    world.pass(8_000);
    assert!(world.sent().iter().all(|sent| sent.flow.transport == Transport::Udp));
}

#[test]
fn a_2xx_is_retransmitted_until_acknowledged_even_over_a_connection() {
    let (mut world, invite) = inviting(Transport::Tcp, Transport::Udp);
    world.receive(target(0), response(&invite, 200, SDP));
    world.sent();
    world.pass(2_000);
    let again = world.summaries();
    assert!(again.iter().filter(|sent| sent.starts_with("200 INVITE")).count() >= 2, "{again:?}");
}

#[test]
fn a_connection_failure_causes_immediate_failover() {
    let mut world = World::to_targets_over(Transport::Tcp);
    world.receive(caller(), invite_to("1", "+4969", SDP));
    let first = world.expect_sent("INVITE > target0").message();
    world.input(holdline_call::Input::Unsent { message: first });
    assert_eq!(world.summaries(), ["INVITE > target1"]);
    assert_eq!(world.record().attempt, 1);
    assert_eq!(world.record().attempts[0].end_reason, Some(EndReason::Unreachable));
}

#[test]
fn requests_use_the_new_connection_of_a_peer_that_reconnects() {
    let (mut world, invite) = inviting(Transport::Tcp, Transport::Udp);
    world.receive(target(0), response(&invite, 200, SDP));
    let ok = world.sent().remove(0).message();
    world.take_over();
    let again = Flow { peer: "192.0.2.10:50001".parse().unwrap(), ..flow_over(Transport::Tcp) };
    let ack = request_from_caller("ACK", 1, &ok, "");
    world.receive_over(again, over(Transport::Tcp, &ack));
    world.sent();
    let hang_up = holdline_call::Input::HangUp { call: world.call() };
    world.input(hang_up);
    let sent = world.sent();
    let bye = sent.iter().find(|sent| sent.flow.transport == Transport::Tcp).unwrap();
    assert_eq!(bye.flow, again);
}

#[test]
fn a_late_delivery_from_an_earlier_connection_does_not_replace_the_current_one() {
    let earlier = Flow { peer: "192.0.2.10:50001".parse().unwrap(), ..flow_over(Transport::Tcp) };
    let copy = over(Transport::Tcp, &invite("1"));
    let first_attempt = copy.replace("z9hG4bKcaller1", "z9hG4bKfirst");
    for late in [copy, first_attempt] {
        let (mut world, out) = inviting(Transport::Tcp, Transport::Udp);
        world.receive_queued(earlier, late, Millis(world.now.0 - 1));
        world.sent();
        world.receive(target(0), response(&out, 200, SDP));
        let ok = world.sent().remove(0);
        assert_eq!(ok.flow.peer.to_string(), FLOW);
        assert_eq!(ok.message().top_via().branch, Some("z9hG4bKcaller1"));

        let ack = over(Transport::Tcp, &request_from_caller("ACK", 1, &ok.message(), ""));
        let arrived = world.now;
        world.pass(100);
        world.receive_over(flow_over(Transport::Tcp), ack.clone());
        world.receive_queued(earlier, ack, arrived);
        world.sent();
        world.input(holdline_call::Input::HangUp { call: world.call() });
        let bye = world.sent().into_iter().find(|sent| sent.flow.transport == Transport::Tcp);
        assert_eq!(bye.unwrap().flow.peer.to_string(), FLOW);
    }
}

#[test]
fn our_bye_is_retried_after_a_connection_failure_until_it_gets_a_response() {
    let (mut world, invite) = inviting(Transport::Tcp, Transport::Udp);
    world.receive(target(0), response(&invite, 200, SDP));
    let ok = world.sent().remove(0).message();
    let ack = request_from_caller("ACK", 1, &ok, "");
    world.receive_over(flow_over(Transport::Tcp), over(Transport::Tcp, &ack));
    world.sent();
    world.input(holdline_call::Input::HangUp { call: world.call() });
    let sent = world.sent();
    let bye = sent.iter().find(|sent| sent.flow.transport == Transport::Tcp).unwrap().clone();
    let sent_within = |world: &mut World, ms| {
        world.pass(ms);
        world.sent().iter().filter(|sent| **sent == bye).count()
    };
    assert_eq!(sent_within(&mut world, 5_000), 0, "no retransmission over a working connection");
    world.input(holdline_call::Input::Unsent { message: bye.message() });
    assert_eq!(sent_within(&mut world, 1_500), 2);
    world.input(holdline_call::Input::Unsent { message: bye.message() });
    assert_eq!(sent_within(&mut world, 2_000), 1, "the backoff continues");
    world.receive_over(bye.flow, response(&bye.message(), 200, ""));
    assert_eq!(sent_within(&mut world, 20_000), 0);
}

/// Most stacks start a new transaction and ignore responses to the first one.
#[test]
fn a_caller_may_restart_its_invite_on_a_new_connection_in_any_phase() {
    let anew = Flow { peer: "192.0.2.10:50001".parse().unwrap(), ..flow_over(Transport::Tcp) };
    let again = over(Transport::Tcp, &invite("1")).replace("z9hG4bKcaller1", "z9hG4bKanew");
    let assert_responses = |world: &mut World, statuses: &[&str]| {
        let sent = world.sent();
        let sent: Vec<_> = sent.into_iter().filter(|sent| sent.flow == anew).collect();
        assert!(sent.iter().all(|sent| sent.message().top_via().branch == Some("z9hG4bKanew")));
        let received: Vec<_> = sent.iter().map(|sent| sent.message().status().unwrap()).collect();
        assert_eq!(received.iter().map(u16::to_string).collect::<Vec<_>>(), statuses);
    };
    // While ringing, followed by the answer.
    let (mut world, out) = inviting(Transport::Tcp, Transport::Udp);
    world.receive(target(0), response(&out, 180, ""));
    world.sent();
    world.receive_over(anew, again.clone());
    assert_responses(&mut world, &["100", "180"]);
    world.receive(target(0), response(&out, 200, SDP));
    assert_responses(&mut world, &["200"]);
    // After the answer.
    let (mut world, out) = inviting(Transport::Tcp, Transport::Udp);
    world.receive(target(0), response(&out, 200, SDP));
    world.take_over();
    world.receive_over(anew, again.clone());
    assert_responses(&mut world, &["200"]);
    // After a rejection.
    let (mut world, out) = inviting(Transport::Tcp, Transport::Udp);
    world.receive(target(0), response(&out, 486, ""));
    world.sent();
    world.receive_over(anew, again.clone());
    assert_responses(&mut world, &["486"]);
    // Followed by a CANCEL.
    let (mut world, _) = inviting(Transport::Tcp, Transport::Udp);
    world.receive_over(anew, again.clone());
    world.sent();
    let cancel = cancel("1").replace("z9hG4bKcaller1", "z9hG4bKanew");
    world.receive_over(anew, over(Transport::Tcp, &cancel));
    assert_responses(&mut world, &["200", "487"]);
    // On the same connection or over another transport, it is a merged request.
    for flow in [flow_over(Transport::Tcp), Flow::udp(switch(), caller())] {
        let (mut world, _) = inviting(Transport::Tcp, Transport::Udp);
        world.receive_over(flow, again.clone());
        let received = world.sent();
        assert_eq!(
            received.iter().map(|sent| sent.message().status()).collect::<Vec<_>>(),
            [Some(482)]
        );
    }
}

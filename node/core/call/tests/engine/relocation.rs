//! Moving calls away from a lost address.

use std::net::SocketAddr;
use std::num::{NonZeroU16, NonZeroU32};
use std::sync::Arc;
use std::time::Duration;

use holdline_call::{Addresses, Input};
use holdline_model::{EndReason, Flow, LegId, Outage, Relocation, Transport};
use holdline_routing::{DialogKeepalive, Routing};
use holdline_sip::message::Message;

use super::drain::{drain, reply};
use super::driver::*;
use super::media;
use super::registrar_world::{self, CARRIER, addr, aor, from_carrier};

const FORGER: &str = "198.51.100.66:5060";
const LEGS: [LegId; 2] = [LegId::Inbound, LegId::Outbound(0)];

fn lost_address(is_draining: bool) -> Input {
    let draining = is_draining.then(switch).into_iter().collect();
    let home = Some(second_address());
    let addresses = Addresses { lost: [switch()].into(), draining, home, ..Addresses::default() };
    Input::Addresses(Arc::new(addresses))
}

pub(super) fn lose_address(world: &mut World, is_draining: bool) {
    world.input(lost_address(is_draining));
}

/// Loses the address of a call that is ringing, and waits until that has an effect.
fn lose_address_while_ringing(world: &mut World) {
    lose_address(world, false);
    world.pass(200);
}

/// Returns the re-INVITEs to the caller and the callee of an established call whose address is lost.
fn moving(world: &mut World) -> [Message; 2] {
    world.up();
    world.pass(1_000);
    world.take_over();
    lose_address(world, false);
    let sent = world.sent();
    assert!(sent.iter().all(|sent| sent.flow.local == second_address()));
    let summaries: Vec<_> = sent.iter().map(Sent::summary).collect();
    assert_eq!(summaries, ["INVITE > caller", "INVITE > target0"]);
    [sent[0].message(), sent[1].message()]
}

/// Delivers the response of the caller (0) or the callee (1) at the new address.
fn respond(world: &mut World, side: usize, request: &Message, status: u16, sdp: &str) {
    let flow = Flow::udp(second_address(), [caller(), target(0)][side]);
    let contact = format!("Contact: <sip:{}>\r\n", flow.peer);
    let text = String::from_utf8(response(request, status, sdp).to_vec()).unwrap();
    let lines = text
        .split_inclusive("\r\n")
        .map(|line| if line.starts_with("Contact:") { &contact } else { line });
    world.receive_over(flow, lines.collect::<String>());
}

pub(super) fn states(world: &World) -> [Relocation; 2] {
    LEGS.map(|leg| world.record().relocation_of(leg))
}

/// Takes the sent messages, and returns whether one is an ACK for `invite`.
pub(super) fn is_acked(world: &mut World, invite: &Message) -> bool {
    world.sent().iter().filter(|sent| sent.summary().starts_with("ACK")).any(|sent| {
        let ack = sent.message();
        ack.call_id() == invite.call_id() && ack.cseq().number == invite.cseq().number
    })
}

#[test]
fn each_side_gets_one_reinvite_with_the_new_contact_and_the_same_sdp() {
    let mut world = World::new();
    for (side, invite) in moving(&mut world).iter().enumerate() {
        assert!(invite.contact_uri().unwrap().contains(&second_address().to_string()));
        assert_eq!(invite.body(), SDP.as_bytes());
        respond(&mut world, side, invite, 200, SDP);
    }
    world.pass(100_000);
    assert_eq!(world.summaries(), ["ACK > caller", "ACK > target0"]);
    assert_eq!(states(&world), [Relocation::Moved; 2]);
}

#[test]
fn an_answer_that_changes_the_media_is_offered_to_the_other_side() {
    let mut world = World::new();
    let [to_caller, to_callee] = moving(&mut world);
    respond(&mut world, 0, &to_caller, 200, &format!("{SDP}m=audio 4002 RTP/AVP 8\r\n"));
    world.sent();
    respond(&mut world, 1, &to_callee, 200, SDP);
    let offer = world.sent().pop().unwrap();
    assert_eq!(offer.summary(), "INVITE > target0");
    assert!(offer.message().body().ends_with(b"m=audio 4002 RTP/AVP 8\r\n"));
}

#[test]
fn a_peer_that_hung_up_during_the_outage_ends_the_call() {
    let mut world = World::new();
    let [to_caller, _] = moving(&mut world);
    respond(&mut world, 0, &to_caller, 481, "");
    assert_eq!(world.summaries(), ["ACK > caller", "BYE > target0"]);
    world.cdr();
}

#[test]
fn a_call_that_cannot_be_moved_stays_until_both_sides_are_silent() {
    for (status, state) in [
        (Some(488), Relocation::Rejected),
        (Some(491), Relocation::Rejected),
        (Some(501), Relocation::Rejected),
        (None, Relocation::Unreachable),
    ] {
        let mut world = World::new();
        let [to_caller, to_callee] = moving(&mut world);
        respond(&mut world, 1, &to_callee, 200, SDP);
        status.inspect(|status| respond(&mut world, 0, &to_caller, *status, ""));
        for _ in 0..300 {
            world.pass(1_000);
            for sent in world.sent() {
                match (sent.summary().as_str(), status) {
                    ("OPTIONS > target0", _) => respond(&mut world, 1, &sent.message(), 200, ""),
                    ("INVITE > caller", Some(status)) => {
                        respond(&mut world, 0, &sent.message(), status, "")
                    }
                    _ => {}
                }
            }
        }
        assert_eq!(states(&world), [state, Relocation::Moved]);
        assert!(world.state.cdrs.is_empty(), "{status:?}");
        world.pass(200_000);
        assert_eq!(world.cdr().relocation, state, "the CDR has the worse of the two ends");
    }
}

#[test]
fn a_request_at_another_address_moves_its_leg_unless_it_is_forged() {
    let mut world = World::new();
    let (_, ok) = world.up();
    world.pass(1_000);
    lose_address(&mut world, false);
    let moved = SocketAddr::new(caller().ip(), 5070);
    for (cseq, from, offers) in [(2, FORGER.parse().unwrap(), 0), (3, moved, 1)] {
        world.sent();
        let flow = Flow { transport: Transport::Tcp, ..Flow::udp(second_address(), from) };
        world.receive_over(flow, request_from_caller("OPTIONS", cseq, &ok, ""));
        let invites = world
            .sent()
            .into_iter()
            .filter(|sent| sent.message().is_request() && sent.flow == flow);
        assert_eq!(invites.filter(|sent| sent.summary().starts_with("INVITE")).count(), offers);
        assert_eq!(world.dialogs()[0].flow == flow, offers == 1);
    }
}

#[test]
fn an_abandoned_reinvite_is_acknowledged_unprompted_only_until_its_rejection_arrives() {
    let mut world = World::new();
    let (_, ok) = world.up();
    lose_address(&mut world, false);
    let abandoned = world.expect_sent("INVITE > caller").message();
    let moved = SocketAddr::new(caller().ip(), 5070);
    let flow = Flow { transport: Transport::Tcp, ..Flow::udp(second_address(), moved) };
    world.receive_over(flow, request_from_caller("OPTIONS", 2, &ok, ""));
    assert!(is_acked(&mut world, &abandoned), "its 2xx may have been lost");
    world.receive_over(flow, response(&abandoned, 488, ""));
    assert!(is_acked(&mut world, &abandoned));
    world.pass(10_000);
    assert!(!is_acked(&mut world, &abandoned));
}

#[test]
fn a_forged_reinvite_does_not_move_a_trunks_leg() {
    let mut world = World::new();
    let (_, ok) = world.up();
    let before = world.dialogs()[0].clone();
    let forged = request_from_caller("INVITE", 2, &ok, SDP).replace("192.0.2.10:5060", FORGER);
    world.receive(FORGER.parse().unwrap(), forged);
    world.expect_sent(&format!("403 INVITE > {FORGER}"));
    let after = world.dialogs()[0];
    assert_eq!((after.flow, &after.remote_target), (before.flow, &before.remote_target));
}

/// Returns three established calls, which are moved at 10 legs per second by default.
fn three_calls() -> World {
    let mut world = World::with(|options| options.relocation_rate = NonZeroU32::new(10).unwrap());
    for id in ["1", "2", "3"] {
        world.receive(caller(), invite(id));
        let ours = world.sent().pop().unwrap().message();
        world.receive(target(0), response(&ours, 200, SDP));
        let ok = world.sent().remove(0).message();
        world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
    }
    world.pass(1_000);
    world
}

#[test]
fn a_trunks_own_rate_overrides_the_default() {
    let mut world = three_calls();
    let mut trunks = routing().trunks().to_vec();
    let carrier = trunks.iter_mut().find(|trunk| &*trunk.name == "carrier-a").unwrap();
    carrier.policy.relocation_rate = NonZeroU32::new(5);
    world.engine.set_routing(Arc::new(Routing::new(trunks, routes()).unwrap()));
    lose_address(&mut world, false);
    for expected in [(1, 1), (1, 0), (1, 1), (0, 0), (0, 1)] {
        let sent = world.summaries();
        let count = |summary: &str| sent.iter().filter(|line| *line == summary).count();
        assert_eq!((count("INVITE > caller"), count("INVITE > target0")), expected);
        world.pass(100);
    }
}

#[test]
fn reinvites_are_paced_per_trunk() {
    let mut world = three_calls();
    lose_address(&mut world, false);
    for _ in 0..3 {
        let mut sent = world.summaries();
        sent.sort();
        assert_eq!(sent, ["INVITE > caller", "INVITE > target0"]);
        world.pass(100);
    }
}

#[test]
fn a_ringing_callee_is_released_and_dialed_again() {
    let mut world = World::new();
    let first = world.ringing();
    world.pass(1_000);
    lose_address_while_ringing(&mut world);
    let sent = world.sent();
    let summaries: Vec<_> = sent.iter().map(Sent::summary).collect();
    assert_eq!(summaries, ["CANCEL > target0", "BYE > target0", "INVITE > target0"]);
    assert_eq!(values(&sent[0].message(), "Via"), values(&first, "Via"));
    assert_ne!(sent[2].message().call_id(), first.call_id());
    respond(&mut world, 1, &sent[2].message(), 200, SDP);
    let ok = world.sent().remove(0);
    assert_eq!((ok.summary().as_str(), ok.flow.local), ("200 INVITE > caller", second_address()));
    assert!(ok.message().contact_uri().unwrap().contains(&second_address().to_string()));
}

#[test]
fn an_invite_from_a_lost_address_is_not_retransmitted_from_another() {
    let mut world = World::new();
    world.receive(caller(), invite("1"));
    let first = world.sent().pop().unwrap().message();
    // Timer A fires between the loss and the second INVITE.
    world.pass(400);
    lose_address_while_ringing(&mut world);
    let sent = world.sent();
    let invites = sent.iter().filter(|sent| sent.summary() == "INVITE > target0");
    let is_first: Vec<_> =
        invites.map(|sent| sent.message().call_id() == first.call_id()).collect();
    assert_eq!(is_first, [false]);
}

#[test]
fn a_ringing_call_whose_caller_had_a_connection_ends_unbilled() {
    let mut world = World::new();
    world.receive_over(
        Flow { transport: Transport::Tcp, ..Flow::udp(switch(), caller()) },
        invite("1"),
    );
    let ours = world.sent().pop().unwrap().message();
    world.receive(target(0), response(&ours, 180, ""));
    world.pass(1_000);
    world.sent();
    lose_address_while_ringing(&mut world);
    assert_eq!(world.summaries(), ["CANCEL > target0", "BYE > target0", "503 INVITE > caller"]);
    assert_eq!(world.cdr().duration_ms, 0);
}

#[test]
fn a_call_rings_on_at_a_draining_address_and_moves_after_the_answer() {
    let mut world = World::new();
    let ours = world.ringing();
    lose_address(&mut world, true);
    world.receive(target(0), response(&ours, 200, SDP));
    let sent = world.sent();
    assert_eq!(sent.iter().map(|sent| sent.flow.local).collect::<Vec<_>>(), [switch(); 2]);
    world.receive(caller(), request_from_caller("ACK", 1, &sent[0].message(), ""));
    assert_eq!(world.summaries(), ["OPTIONS > caller", "OPTIONS > target0"]);
}

#[test]
fn a_request_that_cannot_be_delivered_gets_a_retryable_error_and_the_call_stays() {
    let mut world = World::new();
    let (ok, passed) = reinviting(&mut world);
    world.input(Input::Unsent { message: passed });
    let failure = world.sent().remove(0);
    assert_eq!(failure.summary(), "500 INVITE > caller");
    assert_eq!(values(&failure.message(), "Retry-After"), ["1"]);
    world.receive(caller(), request_from_caller("ACK", 2, &ok, ""));
    world.pass(100_000);
    assert!(world.state.cdrs.is_empty());
}

#[test]
fn a_silent_leg_returns_to_its_first_address_once_that_is_back() {
    // Before and after the re-INVITE is given up.
    for away_ms in [2_000, 40_000] {
        let mut world = World::new();
        let [_, to_callee] = moving(&mut world);
        respond(&mut world, 1, &to_callee, 200, SDP);
        world.pass(away_ms);
        let home = Some(second_address());
        world.input(Input::Addresses(Arc::new(Addresses { home, ..Addresses::default() })));
        world.pass(4_000);
        let is_back =
            |sent: &Sent| sent.summary() == "INVITE > caller" && sent.flow.local == switch();
        let invite = world.sent().into_iter().find(is_back).expect("a re-INVITE");
        world.respond(&invite, 200, SDP);
        assert_eq!(states(&world), [Relocation::Moved; 2]);
        assert_eq!(world.dialogs().map(|dialog| dialog.flow.local), [switch(), second_address()]);
    }
}

#[test]
fn a_phone_behind_a_nat_is_moved_when_it_registers_again() {
    let mut world = registrar_world::World::new();
    let [phone, other, mapped] =
        ["203.0.113.5:1000", "203.0.113.5:2000", "203.0.113.5:3000"].map(addr);
    world.state.bind(aor("bob"), switch(), &[(phone, 1_000), (other, 500)]);
    let world: &mut World = &mut world;
    world.receive(addr(CARRIER), from_carrier("INVITE", "bob", "1"));
    let invite = world.sent().pop().unwrap();
    world.respond(&invite, 200, SDP);
    let ok = world.sent().remove(0).message();
    let ack = from_carrier("ACK", "bob", "1")
        .replace("To: <sip:bob@example.com>", &format!("To: {}", values(&ok, "To")[0]));
    world.receive(addr(CARRIER), ack);
    lose_address(world, false);
    let mut register = |index: usize, flow: Flow| {
        world.state.locations.get_mut(&aor("bob")).unwrap().bindings[index].flow = flow;
        world.in_service();
        world.pass(4_000);
        let sent = world.sent();
        sent.iter().any(|sent| sent.flow == flow && sent.summary().starts_with("INVITE"))
    };
    assert!(!register(1, Flow::udp(second_address(), other)), "that is another device");
    assert!(register(0, Flow::udp(second_address(), mapped)));
}

#[test]
fn a_trunk_that_called_over_tcp_is_reconnected_at_its_listening_port() {
    for (route, port) in [("pbx.example.com:5070", 5070), ("pbx.example.com", 5060)] {
        let mut world = World::new();
        let source = SocketAddr::new(caller().ip(), 49_152);
        let flow = Flow { transport: Transport::Tcp, ..Flow::udp(switch(), source) };
        world.receive_over(flow, invite("1").replace("192.0.2.10;lr", &format!("{route};lr")));
        let ours = world.sent().pop().unwrap().message();
        world.receive(target(0), response(&ours, 200, SDP));
        let ok = world.sent().remove(0).message();
        world.receive_over(flow, request_from_caller("ACK", 1, &ok, ""));
        lose_address(&mut world, false);
        let sent = world.sent().remove(0);
        assert_eq!(sent.to, SocketAddr::new(caller().ip(), port));
    }
}

#[test]
fn a_keepalive_continues_after_a_move_has_interrupted_its_probe() {
    let mut world = World::new();
    let alive = DialogKeepalive { interval: Duration::from_secs(60), failures: NonZeroU16::MIN };
    world.engine.set_routing(super::keepalive::routing_with_keepalive(alive));
    world.up();
    world.pass(60_000);
    world.expect(["OPTIONS > target0"]);
    lose_address(&mut world, false);
    for (side, invite) in world.expect(["INVITE > caller", "INVITE > target0"]).iter().enumerate() {
        respond(&mut world, side, &invite.message(), 200, SDP);
    }
    world.pass(60_000);
    world.expect_sent("OPTIONS > target0");
}

#[test]
fn a_side_with_a_keepalive_is_not_probed_for_the_outage_once_it_has_accepted_the_move() {
    let mut world = World::new();
    let alive = DialogKeepalive { interval: Duration::from_secs(900), failures: NonZeroU16::MIN };
    world.engine.set_routing(super::keepalive::routing_with_keepalive(alive));
    world.up();
    world.skip(60_000);
    lose_address(&mut world, false);
    world.in_service();
    for (side, invite) in world.expect(["INVITE > caller", "INVITE > target0"]).iter().enumerate() {
        respond(&mut world, side, &invite.message(), 200, SDP);
    }
    world.pass(890_000);
    world.expect(["ACK > caller", "ACK > target0"]);
    world.pass(20_000);
    assert!(world.summaries().contains(&"OPTIONS > target0".to_owned()), "the keepalive goes on");
}

#[test]
fn after_an_outage_both_sides_of_a_call_that_cannot_be_moved_are_probed() {
    let mut world = World::new();
    world.up();
    world.skip(60_000);
    world.in_service();
    lose_address(&mut world, false);
    for _ in 0..100 {
        for sent in world.sent().iter().filter(|sent| sent.to == target(0)) {
            if !sent.summary().starts_with("ACK") {
                respond(&mut world, 1, &sent.message(), 200, SDP);
            }
        }
        world.pass(1_000);
    }
    assert_eq!(states(&world), [Relocation::Unreachable, Relocation::Moved]);
    world.pass(200_000);
    world.cdr();
}

#[test]
fn a_caller_that_gave_up_while_ringing_is_billed_only_until_its_481() {
    let mut world = World::new();
    world.ringing();
    lose_address_while_ringing(&mut world);
    let again = world.expect_sent("INVITE > target0").message();
    respond(&mut world, 1, &again, 200, SDP);
    world.pass(1_000);
    let invite = world.expect_sent("INVITE > caller").message();
    respond(&mut world, 0, &invite, 481, "");
    world.expect_sent("BYE > target0");
    assert_eq!((world.cdr().duration_ms, world.cdr().rating.is_ack_missing), (1_000, true));
}

#[test]
fn a_forged_request_moves_no_leg_that_is_moving_or_unreachable() {
    for (wait_ms, state) in [(0, Relocation::Pending), (33_000, Relocation::Unreachable)] {
        for method in ["OPTIONS", "INFO", "UPDATE", "INVITE"] {
            let mut world = World::new();
            let (_, ok) = world.up();
            lose_address(&mut world, false);
            let to_callee = world.expect_sent("INVITE > target0").message();
            respond(&mut world, 1, &to_callee, 200, SDP);
            world.pass(wait_ms);
            world.sent();
            let before = world.dialogs()[0].clone();
            let contact = format!("Contact: <sip:{FORGER}>\r\nMax-Forwards");
            let forged = request_from_caller(method, 2, &ok, "").replace("Max-Forwards", &contact);
            world.receive_over(Flow::udp(second_address(), FORGER.parse().unwrap()), forged);
            for relayed in world.sent().iter().filter(|sent| sent.to == target(0)) {
                respond(&mut world, 1, &relayed.message(), 200, SDP);
            }
            let after = world.dialogs()[0];
            assert_eq!((after.flow, &after.remote_target), (before.flow, &before.remote_target));
            assert_eq!(states(&world)[0], state, "{method}");
        }
    }
}

#[test]
fn the_ack_for_a_released_callee_matches_the_response_that_it_must_have_sent() {
    // Without a dialog, the callee has sent 487. Otherwise it had answered.
    for (to_bye, is_in_transaction) in [(481, true), (200, false)] {
        let mut world = World::new();
        let first = world.ringing();
        lose_address_while_ringing(&mut world);
        let bye = world.expect_sent("BYE > target0").message();
        respond(&mut world, 1, &bye, to_bye, "");
        let ack = world.expect_sent("ACK > target0").message();
        assert_eq!(values(&ack, "Via") == values(&first, "Via"), is_in_transaction);
        assert_eq!((ack.cseq().number, ack.to().tag), (first.cseq().number, Some("callee")));
    }
}

/// Returns a call with a session timer of 90 s that the caller refreshes. The callee's leg is at `local`.
fn timed_call(local: SocketAddr) -> World {
    let mut world = World::new();
    let (invite, _) = world.up();
    let fields = format!("Contact: <sip:{}>\r\nSupported: timer\r\nMax-Forwards", target(0));
    let update = request_from_callee("UPDATE", 5, &invite).replace("Max-Forwards", &fields);
    world.receive_over(Flow::udp(local, target(0)), update);
    let relayed = world.expect_sent("UPDATE > caller");
    accept_with_timer(&mut world, &relayed, 90);
    world.expect_sent("200 UPDATE > target0");
    assert_eq!(world.dialogs().map(|dialog| dialog.flow.local), [switch(), local]);
    world
}

fn accept_with_timer(world: &mut World, request: &Sent, seconds: u32) {
    let message = request.message();
    let sdp = if message.has_sdp() { SDP } else { "" };
    let text = String::from_utf8(response(&message, 200, sdp).to_vec()).unwrap();
    let text = text.replace(&format!("bob@{}", target(0)), &request.to.to_string());
    let timer = format!("Session-Expires: {seconds};refresher=uas\r\nX-Callee");
    world.receive_over(request.flow, text.replace("X-Callee", &timer));
}

#[test]
fn both_peers_get_the_new_session_interval_once_even_if_only_one_leg_moves() {
    for callee_at in [second_address(), switch()] {
        let mut world = timed_call(callee_at);
        lose_address(&mut world, false);
        let mut refreshed = Vec::new();
        for _ in 0..10 {
            for sent in world.sent().iter().filter(|sent| sent.summary().starts_with("INVITE")) {
                assert_eq!(values(&sent.message(), "Session-Expires"), ["1800;refresher=uas"]);
                assert_eq!(sent.message().body(), SDP.as_bytes());
                refreshed.push(sent.to);
                accept_with_timer(&mut world, sent, 1_800);
            }
            world.pass(400);
        }
        assert_eq!(refreshed, [caller(), target(0)]);
        world.pass(100_000);
        assert!(world.state.cdrs.is_empty());
    }
}

#[test]
fn the_switch_refreshes_the_session_of_a_peer_that_rejected_the_move() {
    let mut world = timed_call(switch());
    let [to_caller, to_callee] = drain(&mut world);
    accept_with_timer(&mut world, &to_caller, 1_800);
    respond(&mut world, 1, &to_callee.message(), 488, "");
    for _ in 0..2 {
        world.sent();
        world.pass(30_000);
        let update = world.expect_sent("UPDATE > target0").message();
        assert_eq!(values(&update, "Session-Expires"), ["1800;refresher=uac"]);
        respond(&mut world, 1, &update, 200, "");
    }
}

#[test]
fn a_rejected_move_brings_a_slow_keepalive_forward() {
    let mut world = World::new();
    let alive = DialogKeepalive { interval: Duration::from_secs(900), failures: NonZeroU16::MIN };
    world.engine.set_routing(super::keepalive::routing_with_keepalive(alive));
    world.up();
    let [to_caller, to_callee] = drain(&mut world);
    respond(&mut world, 0, &to_caller.message(), 200, SDP);
    respond(&mut world, 1, &to_callee.message(), 488, "");
    world.pass(30_000);
    world.expect_sent("OPTIONS > target0");
}

#[test]
fn a_released_callee_is_not_released_again_when_the_second_call_ends() {
    let mut world = World::new();
    world.ringing();
    lose_address_while_ringing(&mut world);
    let sent = world.expect(["CANCEL > target0", "BYE > target0", "INVITE > target0"]);
    for (request, status) in sent.iter().zip([200, 200, 180]) {
        respond(&mut world, 1, &request.message(), status, "");
    }
    world.pass(10_000);
    world.sent();
    respond(&mut world, 1, &sent[2].message(), 486, "");
    let mut summaries = world.summaries();
    summaries.sort();
    assert_eq!(summaries, ["486 INVITE > caller", "ACK > target0"]);
}

#[test]
fn the_bye_to_a_caller_does_not_wait_for_an_ack_that_went_to_the_lost_address() {
    let mut world = World::new();
    let (invite, _) = world.answered();
    world.take_over();
    lose_address(&mut world, false);
    world.sent();
    let flow = Flow::udp(second_address(), target(0));
    world.receive_over(flow, request_from_callee("BYE", 1, &invite));
    let sent = world.summaries();
    assert!(sent.contains(&"BYE > caller".to_owned()), "{sent:?}");
}

/// Returns our 200 and our re-INVITE to a caller whose SDP answer went to the lost address in an ACK.
fn late_offer_without_ack(world: &mut World) -> [Message; 2] {
    world.receive(caller(), invite_to("1", "+1555", ""));
    let invite = world.expect_sent("INVITE > target0").message();
    world.receive(target(0), response(&invite, 200, SDP));
    let ok = world.expect_sent("200 INVITE > caller").message();
    world.skip(20_000);
    world.take_over();
    world.in_service();
    lose_address(world, false);
    world.pass(1_000);
    let mut sent = world.sent();
    sent.retain(|sent| sent.summary() != "200 INVITE > caller");
    assert_eq!(sent.iter().map(Sent::summary).collect::<Vec<_>>(), ["INVITE > caller"]);
    assert_eq!(sent[0].message().body(), ok.body());
    [ok, sent[0].message()]
}

#[test]
fn the_callers_2xx_replaces_the_sdp_answer_in_a_lost_ack() {
    let mut world = World::new();
    let [_, reinvite] = late_offer_without_ack(&mut world);
    let answer = format!("{SDP}a=ptime:30\r\n");
    respond(&mut world, 0, &reinvite, 200, &answer);
    let mut sent = world.sent();
    sent.dedup();
    let summaries: Vec<_> = sent.iter().map(Sent::summary).collect();
    assert_eq!(summaries[..3], ["ACK > caller", "ACK > target0", "INVITE > target0"]);
    assert_eq!(sent[1].message().body(), answer.as_bytes());
    // A callee that has missed the ACK cannot accept a re-INVITE yet.
    respond(&mut world, 1, &sent[2].message(), 500, "");
    world.sent();
    world.pass(4_000);
    let again: Vec<_> = world.sent().into_iter().filter(|sent| sent.to == target(0)).collect();
    assert_eq!(again[0], sent[1]);
    respond(&mut world, 1, &again[1].message(), 200, SDP);
    world.pass(60_000);
    assert_eq!(states(&world), [Relocation::Moved; 2]);
    assert!(world.record().end.is_none());
    let is_verified =
        world.record().answer.as_ref().is_some_and(|answer| answer.verified_at > answer.at);
    assert!(is_verified, "a later timeout must not date the end back to the outage");
}

#[test]
fn a_late_offer_caller_that_hung_up_is_not_billed_for_the_outage() {
    let mut world = World::new();
    let [_, reinvite] = late_offer_without_ack(&mut world);
    respond(&mut world, 0, &reinvite, 481, "");
    assert_eq!(world.summaries(), ["ACK > caller", "ACK > target0", "BYE > target0"]);
    assert_eq!(world.cdr().duration_ms, 0);
}

#[test]
fn an_ack_that_overtakes_the_move_supplies_the_sdp_answer() {
    let mut world = World::new();
    let [ok, reinvite] = late_offer_without_ack(&mut world);
    let flow = Flow::udp(second_address(), caller());
    world.receive_over(flow, request_from_caller("ACK", 1, &ok, SDP));
    assert_eq!(world.summaries(), ["ACK > target0", "ACK > target0", "INVITE > target0"]);
    respond(&mut world, 0, &reinvite, 200, SDP);
    assert_eq!(world.summaries(), ["ACK > caller"]);
}

#[test]
fn a_late_offer_call_ends_if_its_move_brings_no_sdp_answer() {
    for status in [488, 200] {
        let mut world = World::new();
        let [_, reinvite] = late_offer_without_ack(&mut world);
        respond(&mut world, 0, &reinvite, status, "");
        assert_eq!(world.summaries(), ["ACK > caller"]);
        world.pass(32_000);
        assert!(world.cdr().rating.is_ack_missing);
    }
}

#[test]
fn an_answer_that_arrives_just_after_the_loss_is_kept() {
    let mut world = World::new();
    let ours = world.ringing();
    lose_address(&mut world, false);
    world.pass(150);
    world.receive(target(0), response(&ours, 200, SDP));
    world.pass(1_000);
    let sent = world.summaries();
    assert_eq!(sent[..2], ["200 INVITE > caller", "ACK > target0"]);
    assert!(
        !sent.iter().any(|summary| summary.starts_with("CANCEL") || summary.starts_with("BYE")),
        "{sent:?}"
    );
    assert_eq!(world.record().targets.len(), 1);
}

#[test]
fn a_device_that_rings_at_a_live_address_is_not_dialed_again() {
    for has_successor in [false, true] {
        let mut world = registrar_world::World::new();
        let [cut, live] = ["203.0.113.5:1000", "203.0.113.6:2000"].map(addr);
        world.state.bind(aor("bob"), switch(), &[(cut, 1_000), (live, 1_000)]);
        let binding = &mut world.state.locations.get_mut(&aor("bob")).unwrap().bindings[1];
        binding.flow.local = second_address();
        "sip:bob@192.168.1.7".clone_into(&mut binding.contact);
        world.state.put_user(aor("bob"), "acme", "replicates the change");
        let world: &mut World = &mut world;
        world.receive(addr(CARRIER), from_carrier("INVITE", "bob", "1"));
        let invites = world.sent().split_off(1);
        invites.iter().for_each(|invite| reply(world, invite, 180, ""));
        world.pass(1_000);
        world.sent();
        world.decide = if has_successor { Decide::Withhold } else { Decide::Commit };
        lose_address_while_ringing(world);
        if has_successor {
            world.expect([]);
            world.commit_held_unnotified();
            world.replace_engine(|engine| engine.handle(START, lost_address(false)));
            world.pass(100);
        }
        world.expect(["CANCEL > 203.0.113.5:1000", "BYE > 203.0.113.5:1000"]);
        reply(world, invites.iter().find(|invite| invite.to == live).unwrap(), 200, SDP);
        world.expect(["200 INVITE > target0"]);
    }
}

#[test]
fn a_trunk_whose_contact_names_a_source_port_is_reached_at_its_configured_address() {
    let mut world = World::new();
    let source = SocketAddr::new(caller().ip(), 49_152);
    let flow = Flow { transport: Transport::Tcp, ..Flow::udp(switch(), source) };
    let invite = invite("1").replace("Record-Route: <sip:192.0.2.10;lr>\r\n", "");
    world.receive_over(flow, invite.replace("alice@192.0.2.10:5060", "alice@192.0.2.10:49152"));
    let ours = world.sent().pop().unwrap().message();
    world.receive(target(0), response(&ours, 200, SDP));
    let ok = world.sent().remove(0).message();
    world.receive_over(flow, request_from_caller("ACK", 1, &ok, ""));
    lose_address(&mut world, false);
    let first = world.expect_sent("INVITE > 192.0.2.10:49152");
    world.input(Input::Unsent { message: first.message() });
    world.pass(10);
    let again = world.expect_sent("INVITE > caller");
    assert_eq!((again.flow.transport, again.flow.local), (Transport::Tcp, second_address()));
    reply(&mut world, &again, 200, SDP);
    assert_eq!(states(&world)[0], Relocation::Moved);
}

#[test]
fn a_relayed_call_whose_peer_does_not_follow_ends_and_its_silence_is_not_billed() {
    for (status, within_ms) in [(None, 25_000), (Some(488), 0)] {
        let mut world = media::world(&media::relay(), 8);
        media::connect(&mut world);
        for _ in 0..10 {
            world.pass(1_000);
            world.in_service();
        }
        world.skip(5_500);
        lose_address(&mut world, false);
        let [to_caller, to_callee] = world.expect(["INVITE > caller", "INVITE > target0"]);
        world.in_service();
        reply(&mut world, &to_callee, 200, &media::sdp("198.51.100.1"));
        status.inspect(|status| reply(&mut world, &to_caller, *status, ""));
        world.pass(within_ms);
        assert!(world.summaries().contains(&"BYE > target0".to_owned()), "{status:?}");
        assert_eq!(world.cdr().cause.reason, EndReason::MediaLost);
        assert_eq!(world.cdr().duration_ms, 10_000);
    }
}

#[test]
fn a_peer_that_rejected_the_move_is_found_to_have_left_within_seconds() {
    let mut world = World::new();
    let [to_caller, to_callee] = moving(&mut world);
    respond(&mut world, 1, &to_callee, 200, SDP);
    respond(&mut world, 0, &to_caller, 488, "");
    for status in [200, 200, 481] {
        world.pass(2_500);
        let probe = world.expect_sent("OPTIONS > caller");
        reply(&mut world, &probe, status, "");
    }
    world.expect(["BYE > target0"]);
}

#[test]
fn a_move_outlasts_a_reinvite_that_the_peer_has_sent_to_the_lost_address() {
    let mut world = World::new();
    let [to_caller, to_callee] = moving(&mut world);
    let timed_out_at = world.now.plus_ms(32_000);
    respond(&mut world, 0, &to_caller, 200, SDP);
    respond(&mut world, 1, &to_callee, 491, "");
    for _ in 0..400 {
        for invite in world.sent().iter().filter(|sent| sent.summary() == "INVITE > target0") {
            let (status, sdp) = if world.now < timed_out_at { (491, "") } else { (200, SDP) };
            reply(&mut world, invite, status, sdp);
        }
        world.pass(100);
    }
    assert_eq!(states(&world), [Relocation::Moved; 2]);
}

#[test]
fn a_peer_cannot_prolong_a_move_in_which_it_declines_the_relay() {
    for changes_port in [false, true] {
        let mut world = media::world(&media::relay(), 8);
        let ok = media::connect(&mut world);
        lose_address(&mut world, false);
        let mut statuses = [491, 408].into_iter().cycle();
        for second in 0..70 {
            for invite in world.sent().iter().filter(|sent| sent.summary().starts_with("INVITE")) {
                match invite.to == target(0) {
                    true => reply(&mut world, invite, 200, &media::sdp("198.51.100.1")),
                    false => reply(&mut world, invite, statuses.next().unwrap(), ""),
                }
            }
            if changes_port && world.state.cdrs.is_empty() {
                let from = SocketAddr::new(caller().ip(), 6_000 + second);
                let flow = Flow { transport: Transport::Tcp, ..Flow::udp(second_address(), from) };
                let options = request_from_caller("OPTIONS", 2 + u32::from(second), &ok, "");
                world.receive_over(flow, options);
            }
            world.pass(1_000);
        }
        assert_eq!(world.cdr().cause.reason, EndReason::MediaLost, "{changes_port}");
    }
}

#[test]
fn a_leg_at_a_live_address_is_offered_the_new_relay_again_after_a_503() {
    let mut world = media::world(&media::relay(), 8);
    let ok = media::connect(&mut world);
    let contact = format!("Contact: <sip:{}>\r\nMax-Forwards", caller());
    let update = request_from_caller("UPDATE", 2, &ok, "").replace("Max-Forwards", &contact);
    world.receive_over(Flow::udp(second_address(), caller()), update);
    let relayed = world.expect_sent("UPDATE > target0");
    reply(&mut world, &relayed, 200, "");
    lose_address(&mut world, false);
    let mut rejections = 0;
    for _ in 0..300 {
        for invite in world.sent().iter().filter(|sent| sent.summary().starts_with("INVITE")) {
            if invite.to == caller() && rejections < 6 {
                rejections += 1;
                reply(&mut world, invite, 503, "");
            } else {
                reply(&mut world, invite, 200, &media::sdp(&invite.to.ip().to_string()));
            }
        }
        world.pass(100);
    }
    let relay = world.record().media.as_deref().unwrap();
    assert_eq!((rejections, relay.anchor, relay.outdated.len()), (6, second_address(), 0));
    assert!(world.state.cdrs.is_empty());
}

#[test]
fn the_probes_of_legs_that_were_not_moved_are_paced() {
    let mut world = three_calls();
    lose_address(&mut world, false);
    world.pass(300);
    for invite in world.sent() {
        let (status, sdp) = if invite.to == caller() { (488, "") } else { (200, SDP) };
        reply(&mut world, &invite, status, sdp);
    }
    world.pass(2_400);
    world.sent();
    for _ in 0..3 {
        world.pass(100);
        world.expect(["OPTIONS > caller"]);
    }
}

#[test]
fn a_peer_is_not_given_up_while_another_flow_waits_for_its_turn() {
    let mut world = World::with(|options| options.relocation_rate = NonZeroU32::MIN);
    for id in 0..40 {
        let source = SocketAddr::new(caller().ip(), 49_152);
        let flow = Flow { transport: Transport::Tcp, ..Flow::udp(switch(), source) };
        let invite = invite(&id.to_string()).replace("192.0.2.10;lr", "192.0.2.10:49152;lr");
        world.receive_over(flow, invite);
        let ours = world.sent().pop().unwrap().message();
        world.receive(target(0), response(&ours, 200, SDP));
        let ok = world.sent().remove(0).message();
        world.receive_over(flow, request_from_caller("ACK", 1, &ok, ""));
    }
    lose_address(&mut world, false);
    for _ in 0..100 {
        for invite in world.sent().iter().filter(|sent| sent.summary().starts_with("INVITE")) {
            if invite.to.port() == 5060 {
                reply(&mut world, invite, 200, SDP);
            }
        }
        assert!(world.state.calls.values().all(|call| !call.relocation().has_failed()));
        world.pass(1_000);
    }
    assert!(world.state.calls.values().all(|call| call.relocation() == Relocation::Moved));
}

#[test]
fn an_outage_of_another_address_does_not_affect_a_call_that_is_being_moved() {
    let mut world = World::new();
    moving(&mut world);
    let outage = |address| Outage {
        since: START,
        until: world.now,
        slots: Some(Vec::new()),
        addresses: vec![address],
    };
    assert!(outage(switch()).affects(world.record()));
    assert!(!outage(addr("192.0.2.3:5060")).affects(world.record()));
}

#[test]
fn an_answer_that_went_through_a_silent_node_is_repeated_before_the_move() {
    let mut world = World::new();
    world.answered();
    world.take_over();
    world.pass(3_700);
    world.sent();
    lose_address(&mut world, false);
    world.pass(10);
    let ok = world.expect_sent("200 INVITE > caller");
    assert_eq!(ok.flow.local, second_address());
    assert!(ok.message().contact_uri().unwrap().contains(&second_address().to_string()));
}

/// Returns the INVITE of a call that reaches its ring timeout after a takeover, while its address is
/// silent but not yet dead. `status` is the callee's provisional response.
fn timed_out_in_silence(status: u16) -> (World, Message) {
    let mut world = World::with(|options| options.answer_timeout = Duration::from_secs(5));
    let ours = world.inviting();
    world.receive(target(0), response(&ours, status, ""));
    world.pass(4_000);
    world.take_over();
    world.pass(3_700);
    assert_eq!(world.cdr().cause.status, 408);
    world.sent();
    (world, ours)
}

#[test]
fn a_callee_that_was_given_up_before_it_rang_is_canceled_once_its_address_is_dead() {
    let (mut world, ours) = timed_out_in_silence(100);
    lose_address(&mut world, false);
    let [cancel] = world.expect(["CANCEL > target0"]);
    assert_eq!(cancel.flow.local, second_address());
    assert_eq!(values(&cancel.message(), "Via"), values(&ours, "Via"));
    world.pass(30_000);
    assert!(!world.summaries().contains(&"INVITE > target0".to_owned()));
}

#[test]
fn a_callee_that_was_canceled_through_a_silent_node_is_released_once() {
    let (mut world, _) = timed_out_in_silence(180);
    lose_address(&mut world, false);
    world.expect(["CANCEL > target0", "BYE > target0"]);
    lose_address(&mut world, false);
    world.expect([]);
}

#[test]
fn the_cancels_of_calls_that_ended_before_the_loss_are_not_sent_in_a_burst() {
    let mut world = World::new();
    let ours = world.ringing();
    world.receive(caller(), cancel("1"));
    world.receive(target(0), response(&ours, 487, ""));
    world.pass(10_000);
    world.take_over();
    world.pass(3_700);
    world.sent();
    lose_address(&mut world, false);
    world.expect([]);
}

#[test]
fn the_silence_of_our_own_address_is_not_taken_for_that_of_a_trunk() {
    for is_lost in [true, false] {
        let mut world = World::new();
        world.receive(caller(), invite_to("1", "+4930123", SDP));
        let ours = world.expect_sent("INVITE > target0").message();
        world.receive(target(0), response(&ours, 100, ""));
        world.pass(9_000);
        let forwarded = [switch()].into();
        let home = Some(second_address());
        let silent =
            Input::Addresses(Arc::new(Addresses { forwarded, home, ..Addresses::default() }));
        world.replace_engine(|engine| engine.handle(START, silent));
        world.pass(5_000);
        assert!(world.sent().iter().all(|sent| sent.to != target(1)));
        if is_lost {
            lose_address_while_ringing(&mut world);
            world.expect(["CANCEL > target0", "INVITE > target0"]);
        } else {
            world.pass(5_500);
            assert!(world.summaries().contains(&"INVITE > target1".to_owned()));
        }
    }
}

#[test]
fn a_481_shortens_the_bill_only_within_32_s_of_an_ignored_move() {
    for (after_ms, is_dated_back) in [(30_000, true), (37_000, false)] {
        let mut world = World::new();
        world.up();
        world.pass(1_000);
        world.in_service();
        world.skip(5_500);
        lose_address(&mut world, false);
        let [_, to_callee] = world.expect(["INVITE > caller", "INVITE > target0"]);
        world.in_service();
        reply(&mut world, &to_callee, 200, SDP);
        for _ in 0..after_ms / 1_000 {
            world.pass(1_000);
            world.in_service();
        }
        let probe = world.sent().into_iter().rfind(|sent| sent.summary() == "OPTIONS > caller");
        reply(&mut world, &probe.unwrap(), 481, "");
        let expected = if is_dated_back { 1_000 } else { 6_500 + after_ms };
        assert_eq!(world.cdr().duration_ms, expected);
    }
}

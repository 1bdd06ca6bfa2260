//! Moving calls away from a draining address, which works until they have left.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use holdline_call::{Addresses, Input, RegistrarOptions};
use holdline_kit::consensus::IDENTIFIER_KEY;
use holdline_model::media::{CallMedia, Latch, MediaReport, MediaReports, Observed};
use holdline_model::{Command, Flow, LegId, Relocation};
use holdline_sip::digest::NonceKey;
use holdline_sip::message::Message;

use super::driver::*;
use super::media::{self, body};
use super::relocation::{is_acked, lose_address, states};

const OLD_RELAY: &str = "c=IN IP4 192.0.2.1\r\n";
const NEW_RELAY: &str = "c=IN IP4 192.0.2.2\r\n";

/// Delivers a response on the flow of its request.
pub(super) fn reply(world: &mut World, request: &Sent, status: u16, sdp: &str) {
    let text = String::from_utf8(response(&request.message(), status, sdp).to_vec()).unwrap();
    let text = text.replace(&format!("bob@{}", target(0)), &request.to.to_string());
    world.receive_over(request.flow, text);
}

fn accept(world: &mut World, invite: &Sent) {
    reply(world, invite, 200, &media::sdp(&invite.to.ip().to_string()));
}

/// Drains the address of an established call whose peers respond to the probes. Returns the re-INVITEs.
pub(super) fn drain(world: &mut World) -> [Sent; 2] {
    lose_address(world, true);
    for probe in world.expect(["OPTIONS > caller", "OPTIONS > target0"]) {
        assert_eq!(probe.flow.local, second_address());
        reply(world, &probe, 200, "");
    }
    world.expect(["INVITE > caller", "INVITE > target0"])
}

/// Returns a relayed call, and the 200 to its caller.
fn relayed() -> (World, Message) {
    let mut world = media::world(&media::relay(), 8);
    let ok = media::connect(&mut world);
    (world, ok)
}

/// Returns where the relay is, without the descriptions, which each re-INVITE changes.
fn relay_of(world: &World) -> CallMedia {
    CallMedia { negotiations: Vec::new(), ..world.record().media.as_deref().unwrap().clone() }
}

/// Accepts the first round of re-INVITEs, and returns the second.
fn accept_new_contact(world: &mut World, invites: &[Sent]) -> [Sent; 2] {
    for invite in invites {
        assert!(body(invite).contains(OLD_RELAY) && relay_of(world).anchor == switch());
        assert!(invite.message().contact_uri().unwrap().contains(&second_address().to_string()));
        accept(world, invite);
    }
    let mut sent = world.sent();
    sent.retain(|sent| sent.summary().starts_with("INVITE"));
    assert!(sent.iter().all(|invite| body(invite).contains(NEW_RELAY)));
    sent.try_into().unwrap()
}

#[test]
fn the_relay_moves_once_both_peers_have_followed_and_both_are_told_at_once() {
    let (mut world, _) = relayed();
    let first = drain(&mut world);
    for invite in accept_new_contact(&mut world, &first) {
        assert!(relay_of(&world).former.is_some(), "the old ports are kept");
        accept(&mut world, &invite);
    }
    world.pass(100_000);
    world.expect(["ACK > caller", "ACK > target0"]);
    assert_eq!((relay_of(&world).anchor, relay_of(&world).former), (second_address(), None));
    assert_eq!(states(&world), [Relocation::Moved; 2]);
}

/// Returns a call whose peers have both just accepted the new relay.
fn accepted() -> World {
    let (mut world, _) = relayed();
    let directory = world.state.directory(IDENTIFIER_KEY);
    extend(&mut world.engine, |engine| {
        engine.with_registrar(RegistrarOptions::default(), NonceKey::new(NONCE_KEY), directory)
    });
    let first = drain(&mut world);
    for invite in accept_new_contact(&mut world, &first) {
        accept(&mut world, &invite);
    }
    world
}

/// Commits that the caller's packets come from this port, for a path that the relay no longer has.
fn latch_caller(world: &mut World, port: u16) {
    let rtp = Some(SocketAddr::new(caller().ip(), port));
    let latch = Latch { path: 0, rtp, rtcp: None, shows_nat: port != 4_000 };
    let observed = Observed::Latched { leg: LegId::Inbound, stream: 0, latch };
    let report = MediaReport { call: world.record().call, moves: relay_of(world).moves, observed };
    world.state.apply(&Command::Media(MediaReports { at: world.now, reports: vec![report] }));
}

#[test]
fn the_former_relay_stays_for_two_seconds_or_ten_if_a_peer_behind_nat_is_silent() {
    for (port, kept_ms) in [(4_000, 2_000), (50_000, 10_000)] {
        let mut world = accepted();
        latch_caller(&mut world, port);
        world.pass(kept_ms - 1);
        assert!(relay_of(&world).former.is_some(), "{port}");
        world.pass(1);
        assert_eq!(relay_of(&world).former, None, "{port}");
    }
}

#[test]
fn a_former_relay_that_has_died_is_released_at_once() {
    let mut world = accepted();
    lose_address(&mut world, false);
    assert_eq!((relay_of(&world).anchor, relay_of(&world).former), (second_address(), None));
}

#[test]
fn a_trunk_that_no_other_address_reaches_stays_with_its_audio() {
    let (mut world, ok) = relayed();
    let before = relay_of(&world);
    lose_address(&mut world, true);
    let [to_caller, _] = world.expect(["OPTIONS > caller", "OPTIONS > target0"]);
    reply(&mut world, &to_caller, 200, "");
    let invite = world.expect_sent("INVITE > caller");
    accept(&mut world, &invite);
    world.sent();
    world.pass(200_000);
    assert!(world.summaries().iter().all(|summary| summary == "OPTIONS > target0"));
    assert_eq!((relay_of(&world), states(&world)), (before, [Relocation::Moved, Relocation::None]));
    world.receive_over(invite.flow, request_from_caller("BYE", 2, &ok, ""));
    assert_eq!(world.expect_sent("BYE > target0").flow.local, switch());
}

#[test]
fn a_peer_that_does_not_accept_the_move_stays_with_its_audio() {
    for status in [Some(488), Some(481), None] {
        let (mut world, _) = relayed();
        let before = relay_of(&world);
        let [to_caller, to_callee] = drain(&mut world);
        accept(&mut world, &to_caller);
        status.inspect(|status| reply(&mut world, &to_callee, *status, ""));
        world.pass(25_000);
        assert_eq!(states(&world), [Relocation::Moved, Relocation::Rejected], "{status:?}");
        assert_eq!(world.dialogs().map(|dialog| dialog.flow.local), [second_address(), switch()]);
        assert_eq!(relay_of(&world), before);
        assert!(world.state.cdrs.is_empty());
    }
}

#[test]
fn after_a_loss_the_reinvite_of_a_drain_is_acknowledged_again_unless_it_was_rejected() {
    for has_ended in [false, true] {
        for status in [Some(488), None] {
            let mut world = World::new();
            let (_, ok) = world.up();
            let [to_caller, to_callee] = drain(&mut world);
            reply(&mut world, &to_caller, 200, SDP);
            status.inspect(|status| reply(&mut world, &to_callee, *status, ""));
            world.pass(25_000);
            assert_eq!(states(&world), [Relocation::Moved, Relocation::Rejected]);
            if has_ended {
                world.receive_over(to_caller.flow, request_from_caller("BYE", 2, &ok, ""));
            }
            world.take_over();
            lose_address(&mut world, false);
            let is_acked = is_acked(&mut world, &to_callee.message());
            assert_eq!(is_acked, status.is_none(), "{status:?}, ended: {has_ended}");
        }
    }
}

#[test]
fn a_successor_does_not_acknowledge_a_2xx_to_a_reinvite_whose_rejection_it_has_received() {
    let mut world = World::new();
    world.up();
    let [to_caller, to_callee] = drain(&mut world);
    reply(&mut world, &to_caller, 200, SDP);
    world.take_over();
    reply(&mut world, &to_callee, 488, "");
    assert!(is_acked(&mut world, &to_callee.message()));
    lose_address(&mut world, false);
    assert!(!is_acked(&mut world, &to_callee.message()));
}

#[test]
fn a_retransmitted_rejection_is_acknowledged_in_its_transaction_after_the_leg_has_returned() {
    let mut world = World::new();
    world.up();
    let [_, to_callee] = drain(&mut world);
    for _ in 0..2 {
        reply(&mut world, &to_callee, 488, "");
        let ack = world.expect_sent("ACK > target0");
        assert_eq!(ack.flow.local, second_address());
        assert_eq!(values(&ack.message(), "Via"), values(&to_callee.message(), "Via"));
        assert_eq!(world.dialogs()[1].flow.local, switch());
    }
}

/// Drains a relayed call whose callee responds to the relay's new address with `status`, or not at all,
/// until the relay is back. Returns that re-INVITE.
fn returned(status: Option<u16>) -> (World, Sent) {
    let (mut world, _) = relayed();
    let before = relay_of(&world);
    let first = drain(&mut world);
    let [to_caller, to_callee] = accept_new_contact(&mut world, &first);
    status.inspect(|status| reply(&mut world, &to_callee, *status, ""));
    accept(&mut world, &to_caller);
    world.pass(if matches!(status, Some(481 | 488)) { 0 } else { 2_000 });
    let back = world.expect_sent("INVITE > caller");
    assert!(body(&back).contains(OLD_RELAY));
    accept(&mut world, &back);
    world.expect(["ACK > caller"]);
    let former = relay_of(&world).former;
    assert_eq!(former.as_ref().map(|former| former.anchor), Some(second_address()));
    assert_eq!(relay_of(&world), CallMedia { moves: 2, is_pinned: true, former, ..before });
    (world, to_callee)
}

#[test]
fn the_relay_returns_to_its_ports_within_two_seconds_if_a_peer_declines_the_new_ones() {
    for status in [Some(488), Some(481), Some(491), Some(408), None] {
        let (mut world, _) = returned(status);
        world.pass(25_000);
        world.expect([]);
        assert!(world.state.cdrs.is_empty() && relay_of(&world).former.is_none(), "{status:?}");
    }
}

#[test]
fn a_peer_that_accepts_the_new_ports_too_late_is_given_the_old_ones_again() {
    let (mut world, to_callee) = returned(None);
    world.decide = Decide::Withhold;
    reply(&mut world, &to_callee, 200, &media::sdp("198.51.100.1").replace("4000", "5000"));
    world.expect([]);
    world.decide = Decide::Commit;
    world.commit_held();
    assert_eq!(super::negotiation::ports(&world), [4_000, 5_000]);
    let [_, back] = world.expect(["ACK > target0", "INVITE > target0"]);
    assert!(body(&back).contains(OLD_RELAY));
    accept(&mut world, &back);
    assert!(relay_of(&world).outdated.is_empty());
}

#[test]
fn a_relayed_reinvite_that_has_crossed_ours_completes_the_move_of_the_relay() {
    let (mut world, ok) = relayed();
    let first = drain(&mut world);
    for invite in accept_new_contact(&mut world, &first) {
        reply(&mut world, &invite, 491, "");
    }
    let flow = Flow::udp(second_address(), caller());
    world.receive_over(flow, request_from_caller("INVITE", 2, &ok, &media::sdp("192.0.2.10")));
    let theirs = world.expect_sent("INVITE > target0");
    accept(&mut world, &theirs);
    assert!(body(&world.expect_sent("200 INVITE > caller")).contains(NEW_RELAY));
    world.receive_over(flow, request_from_caller("ACK", 2, &ok, ""));
    world.pass(25_000);
    world.expect([]);
    assert_eq!((relay_of(&world).anchor, relay_of(&world).former), (second_address(), None));
}

/// Drains a relayed call whose caller is behind a NAT, until nothing more can be moved. Returns the 200
/// to the caller, and our first INVITE to the callee.
fn drained_behind_nat() -> (World, Message, Message) {
    let mut world = media::world(&media::relay(), 8);
    let invite = invite_to("1", "+1555", &media::sdp("192.0.2.10"))
        .replace("Record-Route: <sip:192.0.2.10;lr>\r\n", "")
        .replace("alice@192.0.2.10:5060", "alice@192.168.1.7:5060");
    world.receive(caller(), invite);
    let ours = world.expect_sent("INVITE > target0");
    accept(&mut world, &ours);
    let ok = world.expect_sent("200 INVITE > caller").message();
    world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));

    lose_address(&mut world, true);
    let [_, probe] = world.expect(["OPTIONS > caller", "OPTIONS > target0"]);
    reply(&mut world, &probe, 200, "");
    let to_callee = world.expect_sent("INVITE > target0");
    accept(&mut world, &to_callee);
    world.pass(2_000);
    let to_caller = world.expect_sent("INVITE > caller");
    assert_eq!(to_caller.flow.local, switch());
    let second = accept_new_contact(&mut world, &[to_caller]);
    assert_eq!(second.each_ref().map(|sent| sent.flow.local), [switch(), second_address()]);
    second.iter().for_each(|invite| accept(&mut world, invite));
    world.pass(100_000);
    world.sent();
    assert_eq!(states(&world), [Relocation::Announced, Relocation::Moved]);
    assert_eq!(relay_of(&world).anchor, second_address());
    (world, ok, ours.message())
}

#[test]
fn a_peer_behind_nat_gets_its_bye_over_the_old_flow() {
    let (mut world, _, invite) = drained_behind_nat();
    let flow = Flow::udp(second_address(), target(0));
    world.receive_over(flow, request_from_callee("BYE", 1, &invite));
    assert_eq!(world.expect_sent("BYE > caller").flow.local, switch());
}

#[test]
fn a_peer_behind_nat_has_left_once_it_has_sent_to_the_new_address() {
    let (mut world, ok, _) = drained_behind_nat();
    let flow = Flow::udp(second_address(), caller());
    world.receive_over(flow, request_from_caller("OPTIONS", 2, &ok, ""));
    world.expect(["200 OPTIONS > caller"]);
    assert_eq!((states(&world), world.dialogs()[0].flow), ([Relocation::Moved; 2], flow));
    let left: Vec<SocketAddr> = world.record().legs[0].local_addresses().collect();
    assert_eq!(left, [second_address(); 2]);
}

#[test]
fn a_peer_behind_nat_keeps_its_call_if_the_draining_node_stops() {
    let (mut world, ok, _) = drained_behind_nat();
    lose_address(&mut world, false);
    world.pass(200_000);
    assert!(world.summaries().iter().all(|summary| summary == "OPTIONS > caller"));
    assert_eq!(relay_of(&world).watched, [LegId::Inbound], "its BYE may go to the old address");
    let flow = Flow::udp(second_address(), caller());
    world.receive_over(flow, request_from_caller("BYE", 2, &ok, ""));
    world.expect(["200 BYE > caller", "BYE > target0"]);
}

#[test]
fn a_peer_behind_nat_is_called_back_if_its_new_address_is_drained_next() {
    let (mut world, ..) = drained_behind_nat();
    let lost = BTreeSet::from([second_address()]);
    let home = Some(switch());
    let addresses = Addresses { draining: lost.clone(), lost, home, ..Addresses::default() };
    world.input(Input::Addresses(Arc::new(addresses)));
    let invite = world.expect_sent("INVITE > caller");
    assert!(invite.message().contact_uri().unwrap().contains(&switch().to_string()));
    accept(&mut world, &invite);
    assert!(world.record().legs[0].local_addresses().all(|local| local == switch()));
}

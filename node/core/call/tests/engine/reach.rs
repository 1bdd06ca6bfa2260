//! A customer cannot direct our requests to a carrier or to any other third party.

use std::net::SocketAddr;
use std::sync::Arc;

use holdline_leg::is_leg_of_user;
use holdline_model::{Flow, Transport};
use holdline_routing::{Route, Routing, Trunk};
use holdline_sip::message::Message;

use super::driver::*;
use super::registrar_world::{self, CARRIER, Device, PHONE, addr, aor, from_carrier};
use super::relocation::lose_address;

const RECORD_ROUTE: &str = "Record-Route: <sip:192.0.2.10;lr>\r\n";

fn text(bytes: &[u8]) -> String {
    String::from_utf8(bytes.to_vec()).unwrap()
}

/// Sets up a call from the PBX with this INVITE. Returns the INVITE that the carrier received.
fn connect(world: &mut World, flow: Flow, invite: String) -> Message {
    world.receive_over(flow, invite);
    let out = world.expect_sent("INVITE > target0").message();
    world.receive(target(0), response(&out, 200, SDP));
    let ok = world.sent().remove(0).message();
    world.receive_over(flow, request_from_caller("ACK", 1, &ok, ""));
    out
}

/// Returns a world in which a carrier has called the PBX, and the INVITE that the PBX received. The
/// fixture's responses to it have a Contact at that carrier.
fn calling_the_pbx() -> (World, Message) {
    let mut world = World::new();
    let route = Route { prefix: "+7".to_owned(), trunks: vec!["pbx".into()], ..Route::default() };
    let trunks = routing().trunks().to_vec();
    world.engine.set_routing(Arc::new(Routing::new(trunks, vec![route]).unwrap()));
    world.receive(target(0), invite_to("1", "+7", SDP).replace("192.0.2.10", "198.51.100.1"));
    let out = world.expect_sent("INVITE > caller").message();
    (world, out)
}

/// Returns a carrier that listens at `address`, and sends its calls from another host.
fn carrier_at(address: SocketAddr) -> Trunk {
    Trunk { sources: vec!["203.0.113.99".parse().unwrap()], ..trunk("carrier-c", address) }
}

#[test]
fn a_reinvite_to_a_caller_without_a_tag_stays_in_its_dialog_and_at_its_host() {
    for (contact, record_route) in [
        ("+1900@198.51.100.2:5060", ""),
        ("+1900@203.0.113.66:5060", ""),
        ("+1900@192.0.2.1:5060", ""),
        ("+1900@192.0.2.10:5060", "Record-Route: <sip:198.51.100.2;lr>\r\n"),
    ] {
        let mut world = World::new();
        let hostile = invite("1")
            .replace(";tag=from1", "")
            .replace(RECORD_ROUTE, record_route)
            .replace("alice@192.0.2.10:5060", contact);
        let out = connect(&mut world, Flow::udp(switch(), caller()), hostile);
        world.receive(target(0), request_from_callee("INVITE", 1, &out));
        let reinvite = world.expect_sent("INVITE > caller").message();
        assert!(reinvite.to().tag.is_some(), "{contact}");
        // The response echoes that tag, and its Contact is at a carrier too.
        world.receive(caller(), response(&reinvite, 200, SDP));
        world.expect_sent("200 INVITE > target0");
        assert_eq!(world.dialogs()[0].flow.peer, caller(), "{contact}");
    }
}

#[test]
fn a_callee_without_a_tag_gets_its_ack_and_the_bye_of_a_losing_fork_itself() {
    let (mut world, out) = calling_the_pbx();
    world.receive(caller(), text(&response(&out, 200, SDP)).replace(";tag=callee", ""));
    assert!(world.expect_sent("ACK > caller").message().to().tag.is_some());
    world.receive(caller(), response_tagged(&out, 200, SDP, "two"));
    world.expect_sent("BYE > caller");
}

#[test]
fn a_prack_stays_at_the_customers_host() {
    let (mut world, out) = calling_the_pbx();
    let reliable = "Require: 100rel\r\nRSeq: 7\r\nX-Callee: ";
    world.receive(caller(), text(&response(&out, 183, SDP)).replace("X-Callee: ", reliable));
    let early = world.expect_sent("183 INVITE > target0").message();
    let prack = request_from_caller("PRACK", 2, &early, "")
        .replace("192.0.2.10", "198.51.100.1")
        .replace("Max-Forwards", "RAck: 1 1 INVITE\r\nMax-Forwards");
    world.receive(target(0), prack);
    world.expect_sent("PRACK > caller");
}

#[test]
fn a_carrier_without_a_tag_gets_an_ack_that_it_can_match_but_no_untagged_reinvite() {
    let mut world = World::new();
    let out = world.inviting();
    world.receive(target(0), text(&response(&out, 200, SDP)).replace(";tag=callee", ""));
    let [ok, ack] = world.expect(["200 INVITE > caller", "ACK > target0"]);
    assert_eq!(ack.message().to().tag, None);
    world.receive(caller(), request_from_caller("ACK", 1, &ok.message(), ""));
    world.receive(caller(), request_from_caller("INVITE", 2, &ok.message(), SDP));
    assert!(world.expect_sent("INVITE > target0").message().to().tag.is_some());
}

#[test]
fn a_leg_is_not_moved_to_a_carriers_port_on_the_customers_host() {
    let mut world = World::new();
    let mut trunks = routing().trunks().to_vec();
    trunks.push(carrier_at(SocketAddr::new(caller().ip(), 5070)));
    world.engine.set_routing(Arc::new(Routing::new(trunks, routes()).unwrap()));
    let source = SocketAddr::new(caller().ip(), 49_152);
    let hostile = invite("1").replace("192.0.2.10;lr", "192.0.2.10:5070;lr");
    connect(&mut world, Flow::new(Transport::Tcp, switch(), source), hostile);
    lose_address(&mut world, false);
    assert_eq!(world.sent().remove(0).to, source);
}

#[test]
fn the_also_header_is_not_relayed() {
    let mut world = World::new();
    world.receive(caller(), invite("1").replace("X-Custom", "Also: <sip:+1900@h>\r\nX-Custom"));
    assert!(values(&world.expect_sent("INVITE > target0").message(), "Also").is_empty());
}

#[test]
fn a_path_cannot_name_a_carriers_port_on_the_phones_host() {
    let mut world = registrar_world::World::new();
    let mut trunks = registrar_world::routing().trunks().to_vec();
    trunks.push(carrier_at(addr("203.0.113.5:5070")));
    let route = Route { trunks: vec!["carrier".into()], ..Route::default() };
    world.engine.set_routing(Arc::new(Routing::new(trunks, vec![route]).unwrap()));
    let fields = "Contact: <sip:+1900@carrier.test>\r\nPath: <sip:203.0.113.5:5070;lr>\r\n";
    assert_eq!(Device::with(fields).sign_in(&mut world).status(), Some(200));
    world.deliver(CARRIER, from_carrier("INVITE", "alice", "c1"));
    assert_eq!(world.sent.last().unwrap().0.peer, addr(PHONE));
}

#[test]
fn a_trunk_that_names_a_user_in_from_does_not_make_its_leg_that_users() {
    let mut world = registrar_world::World::new();
    Device::new().sign_in(&mut world);
    let invite = from_carrier("INVITE", "alice", "c1").replace("sip:1@c", "sip:bob@example.com");
    world.deliver(CARRIER, invite);
    let out = &world.sent.last().unwrap().1;
    assert!(is_leg_of_user(world.record(), out.call_id(), &aor("alice")));
    assert!(!is_leg_of_user(world.record(), out.call_id(), &aor("bob")));
    assert!(!is_leg_of_user(world.record(), "c1", &aor("bob")));
}

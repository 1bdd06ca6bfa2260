//! Our side of a trunk: its local address, the name that it knows us by, and its TLS identity.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use holdline_call::{Addresses, CallEngine, Input};
use holdline_model::{Flow, Listener, Transport, TrunkKey};
use holdline_routing::{HostRoutes, Listeners, LocalAddress, Routing, TrunkLocal};

use super::driver::*;
use super::registrar_world::addr;

/// The outside addresses of the nodes whose inside ones are [`switch`] and [`second_address`].
const OUTSIDE: [&str; 2] = ["203.0.113.1:5060", "203.0.113.2:5060"];

/// The carriers are behind the outside interface, and all other peers behind the inside one.
#[derive(Debug)]
struct TwoInterfaces;

impl HostRoutes for TwoInterfaces {
    fn leads_to(&self, local: IpAddr, peer: IpAddr) -> Option<bool> {
        Some(local.to_string().starts_with("203.") == peer.to_string().starts_with("198."))
    }
}

fn two_nodes() -> Listeners {
    let node = |inside, outside| {
        [inside, addr(outside)].map(|address| Listener::new(Transport::Udp, address))
    };
    Listeners::new(vec![
        node(switch(), OUTSIDE[0]).into(),
        node(second_address(), OUTSIDE[1]).into(),
    ])
}

fn routing_with(transport: Transport, local: TrunkLocal) -> Arc<Routing> {
    let mut carrier = trunk("carrier-a", target(0));
    carrier.transport = transport;
    carrier.policy.local = local;
    let trunks = vec![trunk("pbx", caller()), carrier, trunk("carrier-b", target(1))];
    Arc::new(Routing::new(trunks, routes()).unwrap().with_version(1))
}

fn world(routing: Arc<Routing>, listeners: Listeners) -> World {
    World::of(move |_, _| {
        let mut engine = World::new().engine;
        engine.set_routing(Arc::clone(&routing));
        engine.set_listeners(Arc::new(listeners.clone()));
        engine
    })
}

fn find(sent: &[Sent], summary: &str) -> Sent {
    sent.iter()
        .find(|sent| sent.summary() == summary)
        .unwrap_or_else(|| panic!("no {summary}"))
        .clone()
}

/// Sets up a call. Returns our INVITE and our 200.
fn call(world: &mut World) -> (Sent, Sent) {
    world.receive(caller(), invite("1"));
    let out = find(&world.sent(), "INVITE > target0");
    world.receive_over(out.flow, response(&out.message(), 200, SDP));
    let ok = find(&world.sent(), "200 INVITE > caller");
    world.receive(caller(), request_from_caller("ACK", 1, &ok.message(), ""));
    world.sent();
    (out, ok)
}

/// Asserts that a request leaves from `local`, and has `shown` in Via and in any Contact.
fn assert_from(sent: &Sent, local: SocketAddr, shown: &str) {
    let message = sent.message();
    assert_eq!(sent.flow.local, local, "{}", sent.summary());
    assert!(values(&message, "Via")[0].contains(&format!(" {shown};")), "{message:?}");
    assert!(message.contact_uri().is_none_or(|uri| uri.contains(shown)), "{message:?}");
}

#[test]
fn a_leg_uses_the_address_toward_its_trunk_also_after_takeover_and_relocation() {
    let addresses = vec![LocalAddress { network: "203.0.113.0/24".parse().unwrap(), port: None }];
    let by_trunk = (TrunkLocal { addresses, advertise: None }, two_nodes());
    let by_routes = (TrunkLocal::default(), two_nodes().with_routes(Arc::new(TwoInterfaces)));
    for (local, listeners) in [by_trunk, by_routes] {
        let mut world = world(routing_with(Transport::Udp, local), listeners);
        let (out, ok) = call(&mut world);
        assert_from(&out, addr(OUTSIDE[0]), OUTSIDE[0]);
        assert_eq!(ok.flow.local, switch());

        world.pass(1_000);
        world.take_over();
        world.receive(caller(), request_from_caller("INFO", 2, &ok.message(), ""));
        let info = find(&world.sent(), "INFO > target0");
        assert_from(&info, addr(OUTSIDE[0]), OUTSIDE[0]);

        world.take_over();
        let lost = [switch(), addr(OUTSIDE[0])].into();
        let home = Some(second_address());
        world.input(Input::Addresses(Arc::new(Addresses { lost, home, ..Addresses::default() })));
        world.pass(100);
        let sent = world.sent();
        assert_from(&find(&sent, "INVITE > target0"), addr(OUTSIDE[1]), OUTSIDE[1]);
        assert_eq!(find(&sent, "INVITE > caller").flow.local, second_address());
    }
}

#[test]
fn peers_inside_the_nat_see_the_private_address_and_others_the_public_one() {
    let listener = Listener {
        advertised: Some(addr(OUTSIDE[0])),
        local_networks: Some(vec!["192.0.2.0/24".parse().unwrap()]),
        ..Listener::new(Transport::Udp, switch())
    };
    let (out, ok) = call(&mut world(routing(), Listeners::new(vec![vec![listener]])));
    assert_from(&out, switch(), OUTSIDE[0]);
    assert_eq!(ok.message().contact_uri(), Some("sip:192.0.2.1:5060"));

    let private = Listener::new(Transport::Udp, addr("10.0.0.1:5060"));
    let by_default = Listener { advertised: Some(addr(OUTSIDE[0])), ..private.clone() };
    assert!(by_default.is_inside([172, 16, 0, 9].into()) && !by_default.is_inside(caller().ip()));
    let nested = Listener { advertised: Some(addr("172.16.0.1:5060")), ..private };
    assert!(!nested.is_inside([172, 16, 0, 9].into()), "a NAT between private networks");
}

#[test]
fn a_successor_with_another_configuration_retransmits_the_trunks_host_name() {
    let local = TrunkLocal { addresses: Vec::new(), advertise: Some("sbc.example.com".into()) };
    let mut world = world(routing_with(Transport::Udp, local), Listeners::default());
    world.receive(caller(), invite("1"));
    let out = find(&world.sent(), "INVITE > target0");
    assert_from(&out, switch(), "sbc.example.com:5060");
    world.replace_engine(|engine: &mut CallEngine| engine.set_routing(routing()));
    world.pass(1_000);
    assert_eq!(find(&world.sent(), "INVITE > target0").bytes, out.bytes);
}

#[test]
fn every_message_of_a_tls_leg_has_the_identity_of_its_trunk_also_after_takeover() {
    let tls = |peer| Flow::new(Transport::Tls, switch(), peer);
    let mut world = world(routing_over(Transport::Tls), Listeners::default());
    world.receive_over(tls(caller()), invite("1"));
    let mut sent = world.sent();
    let out = find(&sent, "INVITE > target0").message();
    // The response arrives on a connection that the carrier has opened.
    world.receive_over(tls(target(0)), response(&out, 200, SDP));
    sent.extend(world.sent());
    let ok = find(&sent, "200 INVITE > caller").message();
    world.receive_over(tls(caller()), request_from_caller("ACK", 1, &ok, ""));
    world.take_over();
    world.receive_over(tls(caller()), request_from_caller("BYE", 2, &ok, ""));
    sent.extend(world.sent());
    for summary in ["ACK > target0", "BYE > target0", "200 BYE > caller"] {
        find(&sent, summary);
    }
    for sent in sent {
        let trunk = if sent.to == caller() { "pbx" } else { "carrier-a" };
        assert_eq!(sent.flow.trunk, Some(TrunkKey::of(trunk)), "{}", sent.summary());
    }
}

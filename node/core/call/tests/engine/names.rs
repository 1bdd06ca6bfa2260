//! Trunks addressed by DNS name. The name is resolved before the call, and the addresses are stored
//! in the admission. A name in a peer's Contact or Record-Route is resolved by a query.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use holdline_model::Transport;
use holdline_sip::locate::{LocateRequest, LocatedServer, Location};

use super::driver::*;
use holdline_call::{Event, Input, Output, Query};
use holdline_routing::{
    CallOutcome, InviteOutcome, Names, Route, Routing, Trunk, TrunkAddress, TrunkProxy, TrunksView,
};

/// A fixed table of DNS results.
#[derive(Clone, Debug, Default)]
struct FakeDns(BTreeMap<LocateRequest, Arc<Location>>);

impl Names for FakeDns {
    fn location(&self, locate_request: &LocateRequest) -> Option<Arc<Location>> {
        self.0.get(locate_request).cloned()
    }

    fn hosts_at(&self, ip: std::net::IpAddr) -> Vec<LocateRequest> {
        self.0.iter().filter(|(_, found)| found.has(ip)).map(|(host, _)| host.clone()).collect()
    }
}

fn locate_request(text: &str) -> LocateRequest {
    LocateRequest::name(text, None).unwrap()
}

fn location(addresses: &[SocketAddr]) -> Arc<Location> {
    let server = |address: &SocketAddr| LocatedServer {
        name: "s".to_owned(),
        transport: Transport::Udp,
        port: address.port(),
        weight: 0,
        addresses: vec![address.ip()],
    };
    Arc::new(Location { groups: addresses.iter().map(|address| vec![server(address)]).collect() })
}

/// Creates a world whose first outbound trunk has a DNS name and whose second has an IP address.
fn world(names: FakeDns, proxy: Option<TrunkProxy>) -> World {
    let address = TrunkAddress::Name(locate_request("carrier.test"));
    let trunks = vec![
        trunk("pbx", caller()),
        Trunk { address, proxy, ..trunk("named", target(0)) },
        trunk("other", target(8)),
    ];
    let trunk_names = vec!["named".into(), "other".into()];
    let route = Route { prefix: "+49".to_owned(), trunks: trunk_names, ..Route::default() };
    let routing = Arc::new(Routing::new(trunks, vec![route]).unwrap());
    let mut world = World::new();
    world.engine.set_routing(routing);
    extend(&mut world.engine, |engine| engine.with_names(Arc::new(names)));
    world
}

fn two_addresses() -> FakeDns {
    FakeDns([(locate_request("carrier.test"), location(&[target(0), target(1)]))].into())
}

fn outcomes(world: &World) -> Vec<(SocketAddr, InviteOutcome)> {
    let outcomes = world.events.iter().filter_map(|event| {
        let Event::Trunk(CallOutcome { peer, result, .. }) = event else { return None };
        Some((*peer, *result))
    });
    outcomes.collect()
}

#[test]
fn a_503_fails_over_to_the_next_address_before_the_next_trunk() {
    let mut world = world(two_addresses(), None);
    world.receive(caller(), invite_to("1", "+49", SDP));
    let first = world.expect_sent("INVITE > target0").message();
    assert_eq!(first.request_uri(), Some("sip:+49@carrier.test"));
    world.receive(target(0), response(&first, 503, ""));
    assert_eq!(world.sent()[1].summary(), "INVITE > target1");
    assert!(
        outcomes(&world).contains(&(target(0), InviteOutcome::AddressFailed)),
        "{:?}",
        outcomes(&world)
    );
    let targets: Vec<String> =
        world.record().targets.iter().map(|target| target.flow.peer.to_string()).collect();
    assert_eq!(targets, ["198.51.100.1:5060", "198.51.100.2:5060", "198.51.100.9:5060"]);
    world.receive(target(1), response(&first, 100, ""));
}

#[test]
fn other_failures_skip_directly_to_the_next_trunk() {
    let mut world = world(two_addresses(), None);
    world.receive(caller(), invite_to("1", "+49", SDP));
    let first = world.expect_sent("INVITE > target0").message();
    world.receive(target(0), response(&first, 500, ""));
    assert_eq!(world.sent()[1].summary(), "INVITE > 198.51.100.9:5060");
    assert!(!outcomes(&world).iter().any(|(_, result)| *result == InviteOutcome::AddressFailed));
}

#[test]
fn a_recently_failed_address_is_tried_last() {
    let mut world = world(two_addresses(), None);
    let view = TrunksView { avoid: [target(0)].into(), ..TrunksView::default() };
    world.input(Input::Trunks(Arc::new(view)));
    world.receive(caller(), invite_to("1", "+49", SDP));
    world.expect_sent("INVITE > target1");
}

#[test]
fn a_trunk_whose_name_does_not_resolve_is_skipped() {
    let mut world = world(FakeDns::default(), None);
    world.receive(caller(), invite_to("1", "+49", SDP));
    world.expect_sent("INVITE > 198.51.100.9:5060");
}

#[test]
fn calls_through_a_proxy_keep_their_request_uri_and_have_a_route() {
    let proxy = TrunkProxy {
        address: TrunkAddress::Name(locate_request("proxy.test:5070")),
        transport: Transport::Udp,
    };
    let names = FakeDns([(locate_request("proxy.test:5070"), location(&[target(0)]))].into());
    let mut world = world(names, Some(proxy));
    world.receive(caller(), invite_to("1", "+49", SDP));
    let invite = world.expect_sent("INVITE > target0").message();
    assert_eq!(invite.request_uri(), Some("sip:+49@carrier.test"));
    assert_eq!(invite.routes(), ["<sip:proxy.test:5070;lr>"]);
}

#[test]
fn a_call_from_a_resolved_address_is_attributed_to_its_trunk() {
    let mut world = world(two_addresses(), None);
    world.receive(target(1), invite_to("1", "+49", SDP));
    assert_eq!(world.record().admission.trunk.as_str(), "named");
}

#[test]
fn a_customers_name_that_resolves_to_a_carrier_sends_no_call_there() {
    let mut world = world(two_addresses(), None);
    let address = TrunkAddress::Name(locate_request("carrier.test"));
    let role = holdline_routing::TrunkRole::Customer;
    let trunks = vec![
        trunk("pbx", caller()),
        Trunk { address, role, ..trunk("named", target(0)) },
        trunk("carrier-b", target(1)),
    ];
    let route = Route { trunks: vec!["named".into()], ..Route::default() };
    world.engine.set_routing(Arc::new(Routing::new(trunks, vec![route]).unwrap()));
    world.receive(caller(), invite_to("1", "+49", SDP));
    let targets = world.record().targets.iter().map(|target| target.flow.peer);
    assert_eq!(targets.collect::<Vec<_>>(), [target(0)]);
}

/// A DNS cache that the test fills.
#[derive(Debug, Default)]
struct Cache(Mutex<FakeDns>);

impl Names for Cache {
    fn location(&self, host: &LocateRequest) -> Option<Arc<Location>> {
        self.0.lock().unwrap().location(host)
    }

    fn hosts_at(&self, ip: std::net::IpAddr) -> Vec<LocateRequest> {
        self.0.lock().unwrap().hosts_at(ip)
    }

    fn is_fresh(&self, host: &LocateRequest) -> bool {
        self.location(host).is_some()
    }
}

/// Returns a world with an empty cache and a ringing call, and a 200 whose Contact is a host name.
fn answering_by_name() -> (World, Arc<Cache>, String) {
    let mut world = World::new();
    let cache = Arc::new(Cache::default());
    extend(&mut world.engine, |engine| engine.with_names(cache.clone()));
    let ok = String::from_utf8(response(&world.ringing(), 200, SDP).into()).unwrap();
    (world, cache, ok.replace(&format!("bob@{}", target(0)), "bob@media.test"))
}

#[test]
fn a_2xx_waits_for_its_next_hop_without_blocking_other_calls() {
    let (mut world, cache, ok) = answering_by_name();
    world.receive(target(0), ok.clone());
    world.receive(target(0), ok);
    world.receive(caller(), invite("2"));
    world.expect(["100 INVITE > caller", "INVITE > target0"]);
    let [Output::Query { call, query: Query::Dns(name, peer) }] = &world.requests.clone()[..]
    else {
        panic!("{:?}", world.requests);
    };
    world.input(Input::Queried {
        call: *call,
        query: Query::Dns(locate_request("other.test"), peer.clone()),
    });
    world.expect([]);
    cache.0.lock().unwrap().0.insert(name.clone(), location(&[target(6)]));
    world.input(Input::Queried { call: *call, query: Query::Dns(name.clone(), peer.clone()) });
    world.expect(["200 INVITE > caller", "ACK > 198.51.100.7:5060"]);
}

#[test]
fn a_query_without_a_result_times_out_and_later_events_follow_in_order() {
    let (mut world, _, ok) = answering_by_name();
    world.receive(target(0), ok);
    world.receive(caller(), cancel("1"));
    world.pass(2_999);
    world.expect([]);
    world.pass(1);
    world.expect(["200 INVITE > caller", "ACK > target0", "200 CANCEL > caller"]);
    assert_eq!(waiting(&mut world.engine, "dns"), 0);
}

#[test]
fn the_wait_of_a_bye_for_a_peers_slow_name_server_is_billed() {
    let mut world = World::new();
    let cache = Arc::new(Cache::default());
    extend(&mut world.engine, |engine| engine.with_names(cache));
    let (ok, reinvite) = reinviting(&mut world);
    let accepted = String::from_utf8(response(&reinvite, 200, SDP).into()).unwrap();
    world.receive(target(0), accepted.replace(&format!("bob@{}", target(0)), "bob@media.test"));
    world.receive(caller(), request_from_caller("BYE", 3, &ok, ""));
    world.pass(3_000);
    assert_eq!(world.cdr().duration_ms, 3_000);
}

#[test]
fn only_a_known_source_triggers_a_query() {
    let (mut world, _, ok) = answering_by_name();
    let invite = invite("2").replace("<sip:192.0.2.10;lr>", "<sip:proxy.test;lr>");
    world.receive(target(7), ok);
    world.receive(target(7), invite.clone());
    assert_eq!(world.requests, []);
    world.receive(caller(), invite);
    assert_eq!(world.requests.len(), 1);
    world.expect_sent("INVITE > target0");
}

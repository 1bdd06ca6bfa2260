//! Calls from and to the trunks and domains of a tenant's row.

use std::sync::Arc;

use holdline_routing::{
    Barring, Route, Routing, SellPolicy, TenantDomain, TenantRoutes, Trunk, UnpricedPolicy,
};
use holdline_sip::digest::{Algorithm, Algorithms};
use holdline_sip::message::{HeaderName, Message};

use super::driver;
use super::registrar_world::*;

const OFFICE: &str = "198.51.100.9:5060";

/// Returns a document with a carrier, and a route to the trunk `office`, which it does not define.
fn document() -> Routing {
    let carrier = Trunk { tenant: "default".into(), ..driver::trunk("carrier", addr(CARRIER)) };
    let route = |prefix: &str, trunk: &str| Route {
        prefix: prefix.to_owned(),
        trunks: vec![trunk.into()],
        ..Route::default()
    };
    let routes = vec![route("", "carrier"), route("+4969", "office")];
    Routing::with_row_trunks(vec![carrier], Vec::new(), routes, &|_| true).unwrap().with_version(1)
}

fn acme() -> TenantRoutes {
    TenantRoutes {
        tenant: "acme".into(),
        trunks: vec![driver::trunk("office", addr(OFFICE))],
        domains: vec![TenantDomain { name: DOMAIN.to_owned(), ..TenantDomain::default() }],
        ..TenantRoutes::default()
    }
}

/// Returns a world whose only domain and customer are those of a row.
fn world_with(row: TenantRoutes) -> World {
    let mut world = World::with(|options| options.domains.clear());
    let mut routing = document();
    routing.put_tenant(row);
    world.engine.set_routing(Arc::new(routing));
    world.state.put_numbers("+4930300,acme,trunk:office\n+4930500,acme,number:+33123");
    world
}

/// Places a call. Returns the Request-URI of the outgoing INVITE, or else the status of the response.
fn call(world: &mut World, from: &str, number: &str) -> String {
    let id = format!("{}-{}", &number[1..], from.replace(['.', ':'], "-"));
    let invite = from_carrier("INVITE", number, &id).replace(DOMAIN, OURS).replace(CARRIER, from);
    let sent = world.receive_from(from, &invite);
    let uri = sent.iter().find_map(Message::request_uri).map(str::to_owned);
    uri.unwrap_or_else(|| sent.last().unwrap().status().unwrap().to_string())
}

#[test]
fn the_trunk_of_a_row_places_calls_and_receives_them_by_number_and_by_route() {
    for (from, number, to) in
        [(OFFICE, "+33123", CARRIER), (CARRIER, "+4930300", OFFICE), (CARRIER, "+49691", OFFICE)]
    {
        assert_eq!(call(&mut world_with(acme()), from, number), format!("sip:{number}@{to}"));
    }
}

#[test]
fn the_trunk_of_a_removed_row_is_unknown_and_its_route_is_skipped() {
    let mut world = world_with(acme());
    let mut routing = document();
    routing.put_tenant(acme());
    routing.remove_tenant("acme");
    world.engine.set_routing(Arc::new(routing));
    assert_eq!(call(&mut world, OFFICE, "+33123"), "403");
    assert_eq!(call(&mut world, CARRIER, "+4930300"), "404");
    assert_eq!(call(&mut world, CARRIER, "+49691"), "404");
}

#[test]
fn users_register_at_the_domain_of_a_row_with_its_algorithms() {
    let mut row = acme();
    row.domains[0].algorithms = Some(Algorithms(vec![Algorithm::Sha256]));
    let mut world = world_with(row);
    let challenge = world.answer(&Device::new().register());
    assert_eq!(challenge.header_values(HeaderName::WwwAuthenticate).count(), 1);
    assert_eq!(Device::new().sign_in(&mut world).status(), Some(200));
    let sent = world.receive_from(CARRIER, &from_carrier("INVITE", "alice", "1"));
    assert_eq!(sent.iter().find_map(Message::request_uri), Some("sip:alice@203.0.113.5:5062"));
}

#[test]
fn a_row_bars_the_calls_that_its_tenant_pays_for() {
    let callees = Some(["+33*", "+49*"].into_iter().collect());
    let barring = Barring { name: "all@acme".into(), callees, status: 403, ..Barring::default() };
    let mut world = world_with(TenantRoutes { barrings: vec![barring], ..acme() });
    assert_eq!(call(&mut world, OFFICE, "+33123"), "403");
    assert_eq!(call(&mut world, CARRIER, "+4930500"), "403");
    assert_eq!(call(&mut world, CARRIER, "+4930300"), format!("sip:+4930300@{OFFICE}"));
}

#[test]
fn a_missing_sell_deck_or_an_unusable_row_rejects_calls() {
    let deck = Some("gone".into());
    let sell = SellPolicy { deck, unpriced: UnpricedPolicy::Pass, ..SellPolicy::default() };
    let mut world = world_with(TenantRoutes { sell, ..acme() });
    assert_eq!(call(&mut world, OFFICE, "+33123"), "403");
    assert_eq!(call(&mut world, OFFICE, "911"), format!("sip:911@{CARRIER}"));
    let mut world = world_with(TenantRoutes::unusable("acme".into()));
    assert_eq!(call(&mut world, CARRIER, "+4930500"), "403");
}

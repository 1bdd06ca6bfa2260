//! The quotas of tenants. The tenant `acme` may cause one metered commit per second.

use std::num::{NonZeroU32, NonZeroUsize};
use std::sync::Arc;

use holdline_call::{RegistrarOptions, RejectReason};
use holdline_guard::{TenantQuotas, WorkKind};
use holdline_kit::consensus::IDENTIFIER_KEY;
use holdline_routing::{Route, Routing};
use holdline_sip::digest::NonceKey;
use holdline_sip::message::Message;

use super::driver::*;
use super::registrar_world::{self, Device};
use super::standalone_world::{self, ALICE};
use super::{rejected_calls, was_rejected};

/// Gives `acme` its rate, and returns the node's quotas.
pub(super) fn meter(world: &mut World) -> Arc<TenantQuotas> {
    let quotas = Arc::new(TenantQuotas::default());
    quotas.set_rates([("acme".into(), NonZeroU32::MIN)].into_iter().collect());
    extend(&mut world.engine, |engine| engine.with_quotas(Arc::clone(&quotas)));
    quotas
}

/// Sets up a call to a carrier, and returns the 200 to its caller.
fn connect(world: &mut World, id: usize) -> Message {
    world.receive(caller(), invite(&id.to_string()));
    let invite = world.expect_sent("INVITE > target0").message();
    world.receive(target(0), response(&invite, 200, SDP));
    let ok = world.expect_sent("200 INVITE > caller").message();
    world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
    ok
}

#[test]
fn ordinary_calls_to_a_carrier_are_not_metered() {
    let mut world = World::new();
    let quotas = meter(&mut world);
    for id in 0..20 {
        let ok = connect(&mut world, id);
        world.receive(caller(), request_from_caller("BYE", 2, &ok, ""));
        world.expect_sent("200 BYE > caller");
    }
    assert_eq!(quotas.of(&"acme".into()).wait(world.now, WorkKind::Background), None);
}

#[test]
fn calls_that_a_carrier_rejects_are_metered() {
    let mut world = World::new();
    meter(&mut world);
    for id in 0..20 {
        world.receive(caller(), invite(&id.to_string()));
        for sent in world.sent().iter().filter(|sent| sent.summary() == "INVITE > target0") {
            world.receive(target(0), response(&sent.message(), 603, ""));
        }
    }
    assert_eq!(world.state.cdrs.len(), 5);
    assert!(was_rejected(&world.events, RejectReason::OverQuota));
}

#[test]
fn calls_that_another_tenant_forwards_are_metered_for_their_caller() {
    let mut world = World::new();
    let quotas = meter(&mut world);
    let directory = world.state.directory(IDENTIFIER_KEY);
    extend(&mut world.engine, |engine| {
        engine.with_registrar(RegistrarOptions::default(), NonceKey::new(NONCE_KEY), directory)
    });
    world.state.put_numbers("+4930500,beta,number:+1555");
    for id in 0..20 {
        world.receive(caller(), invite_to(&id.to_string(), "+4930500", SDP));
        for sent in world.sent().iter().filter(|sent| sent.summary() == "INVITE > target0") {
            let admission = &world.record().admission;
            assert_eq!(admission.tenant.as_str(), "beta");
            assert_eq!(admission.demand.foreign_caller.as_ref().unwrap().called, "+4930500");
            world.receive(target(0), response(&sent.message(), 603, ""));
        }
    }
    assert_eq!(world.state.cdrs.len(), 5);
    assert!(was_rejected(&world.events, RejectReason::OverQuota));
    assert_eq!(quotas.limited(world.now), [holdline_model::Name::from("acme")]);
}

#[test]
fn a_flood_of_failed_calls_is_rejected_without_commits_and_stops_nothing_else() {
    let mut world = World::new();
    let quotas = meter(&mut world);
    let trunks = vec!["carrier-a".into()];
    let emergency = Route { prefix: "112".into(), trunks, emergency: true, ..Route::default() };
    let all_routes = [routes(), vec![emergency]].concat();
    let mut trunks = routing().trunks().to_vec();
    world.engine.set_routing(Arc::new(Routing::new(trunks.clone(), all_routes).unwrap()));
    let ok = connect(&mut world, 0);
    let before = world.proposed;
    for id in 1..50 {
        world.receive(caller(), invite_to(&id.to_string(), "+9555", SDP));
    }
    assert_eq!((world.proposed - before, world.state.cdrs.len()), (10, 5));
    let last = world.sent().pop().unwrap().message();
    assert_eq!((last.status(), values(&last, "Retry-After")), (Some(503), vec!["1".to_owned()]));
    assert_eq!(rejected_calls(&world.events).pop().unwrap(), "pbx over_quota 503");
    assert_eq!(quotas.limited(world.now), [holdline_model::Name::from("acme")]);

    world.receive(caller(), invite_to("sos", "112", SDP));
    world.expect_sent("INVITE > target0");
    world.receive(caller(), request_from_caller("UPDATE", 2, &ok, SDP));
    let update = world.expect_sent("UPDATE > target0").message();
    world.receive(target(0), response(&update, 200, ""));
    world.receive(caller(), request_from_caller("BYE", 3, &ok, ""));
    world.expect_sent("200 BYE > caller");

    trunks.iter_mut().for_each(|trunk| trunk.tenant = "default".into());
    world.engine.set_routing(Arc::new(Routing::new(trunks, routes()).unwrap()));
    world.receive(caller(), invite("other"));
    world.expect_sent("INVITE > target0");
}

#[test]
fn changes_spread_over_many_calls_count_together() {
    const CALLS: usize = 10;
    let mut world = World::new();
    meter(&mut world);
    let answers: Vec<_> = (0..CALLS).map(|id| connect(&mut world, id)).collect();
    // Each call stays within the burst of its own rate limit.
    for cseq in 2..30 {
        for ok in &answers {
            world.receive(caller(), request_from_caller("UPDATE", cseq, ok, SDP));
            for sent in world.sent().iter().filter(|sent| sent.summary() == "UPDATE > target0") {
                world.receive(target(0), response(&sent.message(), 200, ""));
            }
        }
    }
    assert_eq!(world.proposed, CALLS * 16 + 15, "the allowances, and the burst");
    world.sent();
    world.receive(caller(), request_from_caller("BYE", 30, &answers[0], ""));
    world.expect_sent("200 BYE > caller");
}

#[test]
fn a_tenant_leaves_a_ninth_of_the_calls_to_others() {
    let mut world = World::with(|options| options.max_calls = NonZeroUsize::new(300).unwrap());
    for id in 0..280 {
        world.receive(caller(), invite(&id.to_string()));
    }
    assert_eq!(world.engine.live_calls(), 267);
    assert!(was_rejected(&world.events, RejectReason::OverQuota));
}

#[test]
fn registrations_count_only_beyond_the_routine_rate_of_their_user() {
    let mut world = registrar_world::World::new();
    let quotas = meter(&mut world);
    let mut phone = Device::new();
    assert_eq!(phone.sign_in(&mut world).status(), Some(200));
    for n in 0..20 {
        phone.fields = format!("Contact: <sip:alice{n}@203.0.113.5:5062>\r\nExpires: 600\r\n");
        let text = phone.register();
        world.answer(&text);
    }
    assert_eq!(world.commits, 2 + 8);
    assert_eq!(quotas.of(&"acme".into()).wait(world.now, WorkKind::New), None);
    assert!(was_rejected(&world.events, RejectReason::OverQuota));
    let mut other = Device { user: "bob", call_id: "reg-2", ..Device::new() };
    let text = other.register().replace("sip:alice@", "sip:bob@");
    let challenge = world.answer(&text);
    other.challenged(&challenge);
    let text = other.register().replace("sip:alice@", "sip:bob@");
    assert_eq!(world.answer(&text).status(), Some(200));
}

#[test]
fn a_flood_of_messages_is_rejected_before_it_affects_the_calls_of_its_tenant() {
    let mut world = standalone_world::World::new();
    let quotas = meter(&mut world);
    let mut statuses = Vec::new();
    for _ in 0..8 {
        let mut alice = world.agent(ALICE, "alice", "bob");
        let response = world.request(&mut alice, "MESSAGE", "Content-Type: text/plain\r\n", "hi");
        statuses.extend(response.status());
    }
    assert_eq!((statuses[0], statuses[7]), (200, 503));
    assert!(was_rejected(&world.events, RejectReason::OverQuota));
    assert_eq!(quotas.of(&"acme".into()).wait(world.now, WorkKind::New), None);

    let copy = world.last_request.clone();
    world.wait(10_000);
    assert_eq!(world.transact(ALICE, &copy).status(), Some(503), "a retransmission");
}

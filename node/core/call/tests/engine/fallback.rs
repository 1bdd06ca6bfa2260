//! Numbers with several targets, and what their owners and callers pay.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use holdline_call::Input;
use holdline_kit::driver::*;
use holdline_kit::money::cents;
use holdline_model::limit::{Dimension, LimitConfig};
use holdline_model::{Cdr, EndReason, Flow, Money, Pricing, TransferKind};
use holdline_routing::{
    Barring, Conditions, InboundDecks, Reachability, Routing, SellTerms, TestedCall, Trunk,
    TrunkHealth, TrunkState, TrunksView, UnpricedPolicy,
};

use super::limits::concurrent_limit;
use super::rating::deck;
use super::registrar_world::{self, addr, aor};

const NUMBER: &str = "+4930555100";
const MAIN: &str = "203.0.113.1:5060";
const BACKUP: &str = "203.0.113.2:5060";
const PHONE: &str = "203.0.113.5:5060";
const CARRIER: &str = "198.51.100.1:5060";
const ALL: &str = "trunk:main trunk:backup +15550100";

/// One cent for each second.
const RETAIL: &str = "prefix,rate,increment\n1,0.60,1/1\n49,0.60,1/1\n";
/// Two cents for each second. The numbers in Hamburg have no rate.
const INBOUND: &str = "prefix,rate,increment\n4930,1.20,1/1\n";
/// One cent for ten seconds.
const COST: &str = "prefix,rate,increment\n1,0.06,1/1\n49,0.06,1/1\n";

/// The caller is the trunk `from`, which belongs to `beta` or is a carrier. `acme` owns the numbers.
fn routing_with(from: &str, is_inbound_rated: bool) -> Arc<Routing> {
    let of = |tenant: &str, trunk: Trunk| Trunk { tenant: tenant.into(), ..trunk };
    let trunks = vec![
        of(if from == "pbx" { "beta" } else { "telco" }, trunk(from, caller())),
        of("telco", trunk("carrier-a", target(0))),
        of("telco", trunk("carrier-b", target(1))),
        trunk("main", addr(MAIN)),
        trunk("backup", addr(BACKUP)),
    ];
    let premium = Barring {
        name: "premium".into(),
        callees: Some(["+1900*"].into_iter().collect()),
        when: Conditions { tenants: vec!["acme".into()], ..Conditions::default() },
        status: 403,
        ..Barring::default()
    };
    let retail = deck("retail", RETAIL);
    let currency = retail.currency;
    let terms = SellTerms { deck: Some(retail), currency, unpriced: UnpricedPolicy::Reject };
    let mut inbound = InboundDecks::default();
    if is_inbound_rated {
        let terms = SellTerms { deck: Some(deck("inbound", INBOUND)), ..terms };
        inbound.of_tenants.insert("acme".into(), terms);
        inbound.of_carriers.insert(from.into(), deck("origination", COST));
    }
    let routing = Routing::new(trunks, routes()).unwrap().with_version(1);
    let routing = routing
        .with_barrings(vec![premium])
        .with_decks([("carrier-a".into(), deck("carrier-a", COST))].into())
        .with_sell_terms(["acme", "beta"].map(|name| (name.to_owned(), terms.clone())).into());
    Arc::new(routing.with_inbound_decks(inbound))
}

fn world_with(targets: &str, routing: Arc<Routing>) -> registrar_world::World {
    let mut world = registrar_world::World::new();
    world.engine.set_routing(routing);
    world.state.put_numbers(&format!("{NUMBER},acme,{targets}\n+4940555100,acme,trunk:main"));
    world.state.bind(aor("bob"), switch(), &[(addr(PHONE), 1_000)]);
    world
}

fn listing(targets: &str) -> registrar_world::World {
    world_with(targets, routing_with("carrier-in", false))
}

fn dial(world: &mut World, number: &str) {
    world.receive(caller(), invite_to("1", number, SDP).replace("sip:alice@", "sip:+33155500@"));
}

/// Returns the only INVITE that has been sent since the last look, which must go to `peer`.
#[track_caller]
fn invited(world: &mut World, peer: &str) -> Sent {
    let mut invites = world.sent();
    invites.retain(|sent| sent.summary().starts_with("INVITE"));
    let peers: Vec<SocketAddr> = invites.iter().map(|sent| sent.to).collect();
    assert_eq!(peers, [addr(peer)]);
    invites.remove(0)
}

#[track_caller]
fn fails(world: &mut World, peer: &str, status: u16) {
    let invite = invited(world, peer);
    world.respond(&invite, status, "");
}

/// Lets `peer` answer, and the caller hang up after ten seconds. Returns the INVITE.
#[track_caller]
fn talks(world: &mut World, peer: &str) -> Sent {
    let invite = invited(world, peer);
    world.respond(&invite, 200, SDP);
    let ok = world.expect_sent("200 INVITE > caller").message();
    world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
    world.pass(10_000);
    world.receive(caller(), request_from_caller("BYE", 2, &ok, ""));
    invite
}

#[track_caller]
fn assert_rejected(world: &mut World, status: u16) {
    let sent = world.summaries();
    assert!(sent.contains(&format!("{status} INVITE > caller")), "{sent:?}");
    assert!(!sent.iter().any(|summary| summary.starts_with("INVITE")), "{sent:?}");
}

/// Returns the kind, tenant, price and cost of the CDRs that have an amount, sorted.
fn bills(world: &World) -> Vec<String> {
    let in_cents = |amount: Option<Money>| amount.unwrap_or_default().0 / cents(1).0;
    let amounts = |cdr: &Cdr| [cdr.rating.price, cdr.rating.cost].map(in_cents);
    let billed = world.state.cdrs.iter().filter(|cdr| amounts(cdr) != [0, 0]);
    let kind = |cdr: &Cdr| cdr.details.kind.map_or("call", TransferKind::as_str);
    let mut bills: Vec<_> =
        billed.map(|cdr| format!("{} {} {:?}", kind(cdr), cdr.tenant, amounts(cdr))).collect();
    bills.sort();
    bills
}

fn prepay(world: &mut World, amount: i128) {
    world.state.set_credit_limit("acme", cents(amount));
    world.notify();
}

#[test]
fn the_owner_pays_for_the_forward_only_if_it_is_used() {
    let world: &mut World = &mut listing(ALL);
    dial(world, NUMBER);
    fails(world, MAIN, 503);
    talks(world, BACKUP);
    assert_eq!((bills(world), world.state.cdrs.len()), (vec![], 1));

    let world: &mut World = &mut listing(ALL);
    dial(world, NUMBER);
    fails(world, MAIN, 503);
    fails(world, BACKUP, 500);
    let invite = talks(world, CARRIER).message();
    assert_eq!(Routing::number(invite.request_uri().unwrap()), "+15550100");
    assert_eq!(Routing::number(invite.from().uri), "+33155500");
    let diversion = values(&invite, "Diversion").concat();
    assert!(diversion.contains(NUMBER) && diversion.contains("unavailable"), "{diversion}");
    assert_eq!(bills(world), ["forward acme [10, 1]"]);
}

#[test]
fn a_forward_costs_the_presented_origin_and_sells_for_the_dearer_one() {
    let retail = deck("retail", "prefix,EEA,non-EEA,increment\n1,0.60,1.20,1/1\n");
    let cost = deck("carrier-a", "prefix,EEA,non-EEA,increment\n1,0.06,0.30,1/1\n");
    let terms = SellTerms {
        currency: retail.currency,
        deck: Some(retail),
        unpriced: UnpricedPolicy::Reject,
    };
    let routing = Arc::unwrap_or_clone(routing_with("carrier-in", false))
        .with_decks([("carrier-a".into(), cost)].into())
        .with_sell_terms([("acme".to_owned(), terms)].into());
    for (from, expected) in [("+33155500", "[10, 1]"), ("+12125550100", "[20, 5]")] {
        let world: &mut World = &mut world_with("trunk:main +15550100", Arc::new(routing.clone()));
        let invite = invite_to("1", NUMBER, SDP).replace("sip:alice@", &format!("sip:{from}@"));
        world.receive(caller(), invite);
        fails(world, MAIN, 503);
        talks(world, CARRIER);
        assert_eq!(bills(world), [format!("forward acme {expected}")]);
    }
}

#[test]
fn a_target_that_is_busy_or_declines_ends_the_search() {
    for (first, peer) in [("trunk:main", MAIN), ("user:bob@example.com", PHONE)] {
        for rest in ["trunk:backup", "+15550100"] {
            for status in [486, 603, 404] {
                let world: &mut World = &mut listing(&format!("{first} {rest}"));
                dial(world, NUMBER);
                fails(world, peer, status);
                assert_rejected(world, status);
            }
        }
    }
}

#[test]
fn a_full_trunk_is_skipped_but_causes_no_forward() {
    let world: &mut World = &mut listing(ALL);
    let concurrent = vec![concurrent_limit(Dimension::TrunkOut, 1)];
    world.state.limits.set(&LimitConfig { concurrent, ..LimitConfig::default() }, START).unwrap();
    for (call, peer) in [("1", MAIN), ("2", BACKUP)] {
        world.receive(caller(), invite_to(call, NUMBER, SDP));
        invited(world, peer);
    }
    world.receive(caller(), invite_to("3", NUMBER, SDP));
    assert_rejected(world, 503);
}

#[test]
fn a_silent_target_is_given_up_before_its_transaction_times_out() {
    for (first, peer) in [("trunk:main", MAIN), ("user:bob@example.com", PHONE)] {
        let world: &mut World = &mut listing(&format!("{first} +15550100"));
        dial(world, NUMBER);
        invited(world, peer);
        world.pass(15_000);
        assert!(world.summaries().contains(&"INVITE > target0".to_owned()), "{first}");
    }
}

#[test]
fn targets_that_are_unregistered_missing_down_or_disabled_are_skipped() {
    let targets = "pbx:alice@example.com trunk:gone trunk:main trunk:backup +15550100";
    let world: &mut World = &mut listing(targets);
    let health = |state| TrunkHealth {
        state,
        reachability: Reachability::Reachable,
        prober: None,
        latency_ms: None,
        quality: None,
        calls: 0,
    };
    let states = [("main", TrunkState::Down { until: None }), ("backup", TrunkState::Disabled)];
    let trunks = states.into_iter().map(|(name, state)| (name.into(), health(state))).collect();
    world.input(Input::Trunks(Arc::new(TrunksView { trunks, ..TrunksView::default() })));
    dial(world, NUMBER);
    talks(world, CARRIER);
    assert_eq!(bills(world), ["call acme [10, 1]"]);
}

#[test]
fn an_owner_that_cannot_pay_or_is_barred_still_gets_calls_on_the_earlier_targets() {
    for (targets, credit) in [("trunk:main +15550100", 0), ("trunk:main +19005550", 100)] {
        for is_up in [true, false] {
            let world: &mut World = &mut listing(targets);
            prepay(world, credit);
            dial(world, NUMBER);
            if is_up {
                talks(world, MAIN);
            } else {
                fails(world, MAIN, 503);
                assert!(!world.summaries().contains(&"INVITE > target0".to_owned()));
            }
            assert_eq!((bills(world), world.state.cdrs.len()), (vec![], 1), "{targets}");
        }
    }
}

#[test]
fn of_two_forwards_only_the_one_that_answers_is_paid() {
    let world: &mut World = &mut listing("+15550100 +15550101");
    prepay(world, 100);
    dial(world, NUMBER);
    fails(world, CARRIER, 503);
    talks(world, CARRIER);
    assert_eq!(bills(world), ["forward acme [10, 1]"]);
    let account = world.state.account("acme");
    assert_eq!((account.charged, account.reserved), (cents(10), Money::ZERO));
}

#[test]
fn a_call_that_keeps_coming_back_is_not_forwarded_again() {
    let hop = format!("Diversion: <sip:{NUMBER}@192.0.2.1>;reason=unavailable\r\n");
    let looped = invite_to("1", NUMBER, SDP).replace("X-Custom", &format!("{hop}{hop}X-Custom"));
    let world: &mut World = &mut listing("+15550100");
    world.receive(caller(), looped.clone());
    assert_rejected(world, 482);

    let world: &mut World = &mut listing("trunk:main +15550100");
    world.receive(caller(), looped);
    fails(world, MAIN, 503);
    assert!(!world.summaries().contains(&"INVITE > target0".to_owned()));
    assert_eq!(world.state.cdrs.len(), 1);
}

#[test]
fn an_inbound_call_has_its_price_and_the_carriers_cost_wherever_it_ends_up() {
    let inbound = "inbound acme [20, 1]";
    for (targets, number, peer, expected) in [
        ("trunk:main", NUMBER, MAIN, vec![inbound]),
        ("trunk:main", "+4940555100", MAIN, vec!["inbound acme [0, 1]"]),
        ("+15550100", NUMBER, CARRIER, vec!["call acme [10, 1]", inbound]),
        ("trunk:backup +15550100", NUMBER, CARRIER, vec!["forward acme [10, 1]", inbound]),
    ] {
        let world: &mut World = &mut world_with(targets, routing_with("carrier-in", true));
        prepay(world, 10_000);
        dial(world, number);
        if targets.contains("backup") {
            fails(world, BACKUP, 503);
        }
        talks(world, peer);
        assert_eq!(bills(world), expected, "{targets}");
        let prices = world.state.cdrs.iter().filter_map(|cdr| cdr.rating.price);
        let account = world.state.account("acme");
        assert_eq!((account.charged, account.reserved), (prices.sum(), Money::ZERO), "{targets}");
        let ids: BTreeMap<_, _> = world.state.cdrs.iter().map(|cdr| (cdr.id, cdr)).collect();
        assert_eq!(ids.len(), world.state.cdrs.len());
    }
}

#[test]
fn an_inbound_deck_without_rates_follows_the_unpriced_policy() {
    let without_rates = |unpriced| {
        let terms = SellTerms { deck: None, currency: None, unpriced };
        let of_tenants = [("acme".into(), terms)].into();
        let decks = InboundDecks { of_tenants, ..InboundDecks::default() };
        let routing = Arc::unwrap_or_clone(routing_with("carrier-in", false));
        world_with("trunk:main", Arc::new(routing.with_inbound_decks(decks)))
    };
    let world: &mut World = &mut without_rates(UnpricedPolicy::Reject);
    dial(world, NUMBER);
    assert_rejected(world, 403);

    let world: &mut World = &mut without_rates(UnpricedPolicy::Pass);
    dial(world, NUMBER);
    talks(world, MAIN);
    let cdr = world.state.cdrs.iter().find(|cdr| cdr.tenant.as_str() == "acme").unwrap();
    assert_eq!(
        (cdr.details.kind, cdr.pricing()),
        (Some(TransferKind::Inbound), &Pricing::Unpriced)
    );
}

#[test]
fn a_number_whose_row_is_not_loaded_gets_no_free_calls() {
    let routing = Arc::unwrap_or_clone(routing_with("carrier-in", false));
    let routing = routing.with_document_tenants(["telco".into(), "default".into()].into());
    let world: &mut World = &mut world_with("user:bob@example.com", Arc::new(routing));
    dial(world, NUMBER);
    assert_rejected(world, 403);
}

#[test]
fn a_rated_inbound_call_needs_money_and_ends_with_it() {
    // The minimum is two cents, and one more for the forward.
    for (targets, credit) in [("trunk:main", 1), ("+15550100", 2)] {
        let world: &mut World = &mut world_with(targets, routing_with("carrier-in", true));
        prepay(world, credit);
        dial(world, NUMBER);
        assert_rejected(world, 402);
    }
    let world: &mut World = &mut world_with("trunk:main", routing_with("carrier-in", true));
    prepay(world, 10);
    dial(world, NUMBER);
    talks(world, MAIN);
    let is_inbound = |cdr: &&Cdr| cdr.details.kind == Some(TransferKind::Inbound);
    let cdr = world.state.cdrs.iter().find(is_inbound).unwrap();
    assert_eq!(cdr.cause.reason, EndReason::BalanceExhausted);
    assert_eq!((cdr.rating.price, cdr.rating.overrun), (Some(cents(10)), Money::ZERO));
    assert_eq!(world.state.account("acme").reserved, Money::ZERO);
}

#[test]
fn a_customer_pays_for_calling_a_forwarded_number_and_does_not_learn_its_destination() {
    let world: &mut World = &mut world_with("+15550100", routing_with("pbx", false));
    dial(world, NUMBER);
    talks(world, CARRIER);
    assert_eq!(bills(world), ["call acme [10, 1]", "caller beta [10, 0]"]);
    let cdr = world.state.cdrs.iter().find(|cdr| cdr.tenant.as_str() == "beta").unwrap();
    assert_eq!((cdr.callee(), &cdr.details.sent_callee, &cdr.trunk_out), (NUMBER, &None, &None));
}

#[test]
fn a_customer_pays_for_reaching_the_forward_of_another_through_its_own_number() {
    let world: &mut World = &mut world_with("+15550100", routing_with("pbx", false));
    let rows = format!("{NUMBER},acme,+15550100\n+4940555200,beta,trunk:pbx {NUMBER}");
    world.state.put_numbers(&rows);
    dial(world, "+4940555200");
    fails(world, &caller().to_string(), 503);
    talks(world, CARRIER);
    assert_eq!(bills(world), ["call beta [10, 0]", "forward acme [10, 1]"]);
}

#[test]
fn a_route_test_lists_the_targets_and_the_forward() {
    let mut world = listing(ALL);
    let now = world.now;
    let engine = world.take_over();
    let from = "sip:+33155500@c".to_owned();
    let to = format!("tel:{NUMBER}");
    let call = TestedCall { from, to, trunk: Some("carrier-in".into()), ..TestedCall::default() };
    let found = engine.explain(&call, now, Flow::udp(switch(), caller()), &TrunksView::default());
    let trunks: Vec<_> = found.targets.iter().map(|(target, _)| target.trunk.as_str()).collect();
    assert_eq!(trunks, ["main", "backup"]);
    let steps = found.steps.join("\n");
    assert!(steps.contains("forwards the call to +15550100, and tenant acme pays"), "{steps}");
}

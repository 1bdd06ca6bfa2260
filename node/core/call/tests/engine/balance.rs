//! Calls of tenants with spend limits. Every second costs one cent.

use std::assert_matches;

use holdline_call::{Input, RejectReason};
use holdline_kit::driver::*;
use holdline_kit::money::{cents, priced};
use holdline_model::{CallChange, EndReason, Money};
use holdline_routing::{RedirectPolicy, ReferPolicy, Routing};

use super::was_rejected;

const BYES: [&str; 2] = ["BYE > caller", "BYE > target0"];

fn with_credit(limit: i128) -> World {
    let mut world = World::new();
    world.engine.set_routing(priced(&routing(), &["acme"]));
    world.state.set_credit_limit("acme", cents(limit));
    world.notify();
    world
}

/// Lets time pass while the cluster is in service.
fn serve(world: &mut World, seconds: u64) {
    for _ in 0..seconds {
        world.pass(1_000);
        world.in_service();
    }
}

fn sorted_summaries(world: &mut World) -> Vec<String> {
    let mut sent = world.summaries();
    sent.sort();
    sent.dedup();
    sent
}

fn assert_ran_out(world: &World, seconds: u64) {
    let cdr = world.cdr();
    assert_eq!(cdr.cause, EndReason::BalanceExhausted.cause(402));
    assert_eq!((cdr.rating.billed_seconds, cdr.rating.overrun), (Some(seconds), Money::ZERO));
    assert_eq!(world.state.account("acme").reserved, Money::ZERO);
}

#[test]
fn a_call_without_money_is_rejected_with_402() {
    let mut world = with_credit(0);
    world.receive(caller(), invite("1"));
    let [rejection] = world.expect(["402 INVITE > caller"]);
    assert_eq!(values(&rejection.message(), "Retry-After"), Vec::<String>::new());
    assert!(was_rejected(&world.events, RejectReason::NoBalance));
    assert!(world.state.calls.is_empty());
}

#[test]
fn a_call_within_its_first_reservation_needs_no_further_commit() {
    let commits = [World::new(), with_credit(100_000)].map(|mut world| {
        let (_, ok) = world.up();
        world.pass(290_000);
        world.receive(caller(), request_from_caller("BYE", 2, &ok, ""));
        assert_eq!(world.cdr().duration_ms, 290_000);
        world.proposed
    });
    assert_eq!(commits[0], commits[1]);
}

#[test]
fn a_call_is_hung_up_just_before_its_money_ends_and_only_after_the_commit() {
    let mut world = with_credit(20);
    world.up();
    world.pass(19_600);
    world.decide = Decide::Withhold;
    world.pass(100);
    assert_matches!(world.held[0].change, CallChange::Reserve);
    world.commit_held();
    assert_eq!(world.summaries(), Vec::<String>::new());
    world.commit_held();
    assert_eq!(sorted_summaries(&mut world), BYES);
    assert_ran_out(&world, 20);
}

#[test]
fn a_caller_that_never_acknowledges_gets_no_more_time() {
    let mut world = with_credit(5);
    world.answered();
    world.pass(5_000);
    assert!(world.summaries().contains(&"BYE > target0".to_owned()));
    assert_ran_out(&world, 5);
}

#[test]
fn a_successor_enforces_the_limit_and_does_not_bill_the_takeover() {
    let mut world = with_credit(20);
    world.up();
    serve(&mut world, 19);
    world.skip(2_500);
    world.take_over();
    world.pass(0);
    assert_eq!(sorted_summaries(&mut world), BYES);
    assert_ran_out(&world, 20);
}

#[test]
fn a_top_up_prolongs_an_active_call() {
    let mut world = with_credit(10);
    world.up();
    world.pass(9_000);
    world.state.top_up("acme", cents(15));
    world.pass(20_000);
    assert_ran_out(&world, 25);
}

#[test]
fn a_new_or_lower_limit_applies_to_an_active_call_at_once() {
    let mut unlimited = World::new();
    unlimited.engine.set_routing(priced(&routing(), &["acme"]));
    for mut world in [unlimited, with_credit(100_000)] {
        world.up();
        world.pass(5_000);
        world.state.set_credit_limit("acme", cents(12));
        world.notify();
        world.pass(7_000);
        assert_ran_out(&world, 12);
    }
}

/// Returns a world in which the money ran out 10 s into the call, during an outage that ended at 40 s.
fn after_outage() -> (World, [Sent; 2]) {
    let mut world = with_credit(10);
    world.up();
    serve(&mut world, 4);
    world.input(Input::Suspended(true));
    world.pass(36_000);
    world.input(Input::Suspended(false));
    world.pass(0);
    let probes = world.expect(["OPTIONS > caller", "OPTIONS > target0"]);
    (world, probes)
}

#[test]
fn talk_time_during_an_outage_is_billed_and_flagged() {
    let (mut world, [_, callee]) = after_outage();
    world.respond(&callee, 200, "");
    assert_eq!(sorted_summaries(&mut world), BYES);
    let rating = &world.cdr().rating;
    assert_eq!((rating.price, rating.overrun), (Some(cents(40)), cents(30)));
    assert_eq!(world.state.account("acme").balance(), cents(-40));
}

#[test]
fn a_call_whose_money_ran_out_just_before_the_outage_ended_is_verified_too() {
    let mut world = with_credit(10);
    world.up();
    serve(&mut world, 4);
    world.skip(7_000);
    world.in_service();
    world.pass(0);
    let callee = world.expect_sent("OPTIONS > target0");
    world.respond(&callee, 200, "");
    assert_eq!(sorted_summaries(&mut world), BYES);
    // A peer also responds while it retransmits a BYE that it has sent during the outage.
    assert_eq!((world.cdr().duration_ms, world.cdr().details.is_end_estimated), (4_000, true));
}

#[test]
fn a_call_that_did_not_survive_the_outage_is_billed_to_its_start() {
    for status in [Some(481), None] {
        let (mut world, [caller, _]) = after_outage();
        status.into_iter().for_each(|status| world.respond(&caller, status, ""));
        world.pass(4_000);
        let rating = &world.cdr().rating;
        assert_eq!((rating.price, rating.overrun), (Some(cents(4)), Money::ZERO));
    }
}

/// Returns a world in which the first target belongs to a tenant with this credit limit, and may
/// forward and transfer calls to +49 at its own expense.
fn with_paying_callee(limit: i128) -> World {
    let mut trunks = routing().trunks().to_vec();
    for trunk in &mut trunks {
        trunk.policy.refer = ReferPolicy::Handle;
    }
    let callee = trunks.iter_mut().find(|trunk| trunk.name.as_str() == "carrier-a").unwrap();
    callee.tenant = "bobs".into();
    callee.role = holdline_routing::TrunkRole::Customer;
    callee.policy.redirect = RedirectPolicy::Forward;
    let mut routes = routes();
    routes[1].trunks.remove(0);
    let mut world = World::new();
    world.engine.set_routing(priced(&Routing::new(trunks, routes).unwrap(), &["acme", "bobs"]));
    world.state.set_credit_limit("bobs", cents(limit));
    world.notify();
    world
}

fn forward(world: &mut World) {
    let invite = world.inviting();
    let text = String::from_utf8(response(&invite, 302, "").into()).unwrap();
    world.receive(target(0), text.replace("sip:bob@198.51.100.1:5060", "sip:+4930123@192.0.2.1"));
}

#[test]
fn a_forwarded_call_ends_when_the_forwarders_money_does() {
    let mut world = with_paying_callee(6);
    forward(&mut world);
    let invite = world.expect_sent("INVITE > target1");
    assert_eq!(world.state.account("bobs").reserved, cents(1));
    world.respond(&invite, 200, SDP);
    world.pass(6_000);
    assert!(world.summaries().contains(&"BYE > target1".to_owned()));
    let [acme, bobs] = ["acme", "bobs"].map(|tenant| world.state.account(tenant));
    assert_eq!((acme.charged, bobs.charged, bobs.reserved), (cents(6), cents(6), Money::ZERO));
}

#[test]
fn a_tenant_without_money_can_neither_forward_nor_transfer() {
    let mut world = with_paying_callee(0);
    forward(&mut world);
    assert_eq!(sorted_summaries(&mut world), ["480 INVITE > caller", "ACK > target0"]);

    let mut world = with_paying_callee(0);
    let (invite, _) = world.up();
    let refer = request_from_callee("REFER", 2, &invite);
    let fields =
        "Refer-To: <sip:+4930123@192.0.2.1>\r\nContact: <sip:bob@198.51.100.1>\r\nMax-Forwards";
    world.receive(target(0), refer.replace("Max-Forwards", fields));
    world.expect(["402 REFER > target0"]);
}

//! Probing after an outage, and the billing of calls that did not survive it.

use std::num::NonZeroU16;
use std::sync::Arc;
use std::time::Duration;

use holdline_routing::{DialogKeepalive, Routing};
use holdline_sip::message::Message;

use super::driver::*;
use holdline_call::Input;

/// How long the calls are up before the outage.
const TALK_MS: u64 = 600_000;

/// The default keepalive, on the callee's trunk only.
fn with_keepalive() -> Arc<Routing> {
    let failures = NonZeroU16::new(3).unwrap();
    super::keepalive::routing_with_keepalive(DialogKeepalive {
        interval: Duration::from_secs(900),
        failures,
    })
}

/// Lets time pass while the cluster is in service.
fn serve(world: &mut World, ms: u64) {
    for _ in 0..ms / 1_000 {
        world.pass(1_000);
        world.in_service();
    }
}

fn outage(world: &mut World, ms: u64) {
    world.input(Input::Suspended(true));
    world.pass(ms);
    world.input(Input::Suspended(false));
    world.input(Input::Tick);
    world.in_service();
}

/// Returns a world with one call that has just come out of an outage of a minute.
fn after_outage(routing: Arc<Routing>) -> World {
    let mut world = World::new();
    world.engine.set_routing(routing);
    world.up();
    serve(&mut world, TALK_MS);
    outage(&mut world, 60_000);
    world
}

/// Expects a probe to each side, and sends these responses of the caller and the callee.
fn respond(world: &mut World, statuses: [Option<u16>; 2]) {
    world.pass(1);
    let probes = world.sent();
    let summaries: Vec<String> = probes.iter().map(Sent::summary).collect();
    assert_eq!(summaries, ["OPTIONS > caller", "OPTIONS > target0"]);
    for (probe, status) in probes.iter().zip(statuses) {
        if let Some(status) = status {
            world.receive(probe.to, response(&probe.message(), status, ""));
        }
    }
}

fn assert_billed_to_the_outage(world: &World, cause: &str) {
    let cdr = world.cdr();
    assert_eq!((cdr.duration_ms, cdr.ended_at), (TALK_MS, START.plus_ms(TALK_MS)));
    assert_eq!(*cdr.cause.text, format!("end time estimated after an outage: {cause}"));
    assert_eq!((cdr.cause.reason.text(), cdr.details.is_end_estimated), (cause, true));
}

#[test]
fn a_call_that_was_hung_up_during_an_outage_is_billed_to_its_start() {
    for (statuses, bye, side) in
        [([481, 200], "BYE > target0", "caller"), ([200, 481], "BYE > caller", "callee")]
    {
        let mut world = after_outage(routing());
        respond(&mut world, statuses.map(Some));
        assert_eq!(world.summaries(), [bye]);
        assert_billed_to_the_outage(&world, &format!("the {side}'s dialog no longer exists"));
    }
}

#[test]
fn a_takeover_or_an_election_is_no_outage() {
    let mut world = World::new();
    world.up();
    serve(&mut world, 10_000);
    outage(&mut world, 2_000);
    world.take_over();
    serve(&mut world, 60_000);
    assert_eq!(world.summaries(), Vec::<String>::new());
}

#[test]
fn a_lease_that_is_lost_again_and_again_causes_probes() {
    let mut world = World::new();
    world.up();
    for _ in 0..4 {
        serve(&mut world, 1_000);
        assert_eq!(world.summaries(), Vec::<String>::new());
        outage(&mut world, 2_000);
    }
    respond(&mut world, [Some(200), Some(481)]);
    assert_eq!(&*world.cdr().cause.text, "the callee's dialog no longer exists");
}

#[test]
fn an_election_soon_after_a_restart_causes_no_probes() {
    let mut world = World::new();
    world.up();
    let saved = world.now;
    serve(&mut world, 7_000);
    // A node starts with the time that it last saved, and gets its slots back after its lease.
    let now = world.now;
    world.replace_engine(|engine| {
        engine.handle(saved, Input::Suspended(true));
        engine.handle(now, Input::Suspended(false));
    });
    outage(&mut world, 1_000);
    serve(&mut world, 1_000);
    let sent = world.summaries();
    assert!(!sent.iter().any(|summary| summary.starts_with("OPTIONS")), "{sent:?}");
}

#[test]
fn a_call_that_survives_is_not_probed_again_and_is_billed_in_full() {
    for caller in [Some(200), Some(405), Some(408), None] {
        let mut world = after_outage(routing());
        respond(&mut world, [caller, Some(501)]);
        serve(&mut world, 40_000);
        world.take_over();
        serve(&mut world, 60_000);
        assert_eq!(world.summaries(), Vec::<String>::new(), "{caller:?}");
        serve(&mut world, 4 * 3_600_000);
        assert_eq!(&*world.cdr().cause.text, "maximum duration reached");
        assert_eq!(world.cdr().duration_ms, 4 * 3_600_000);
    }
}

#[test]
fn one_silent_side_is_left_to_its_keepalive_and_is_billed_in_full() {
    let mut world = after_outage(with_keepalive());
    respond(&mut world, [Some(200), None]);
    serve(&mut world, 3 * 900_000);
    assert!(world.state.cdrs.is_empty(), "the probe after the outage is no keepalive failure");
    serve(&mut world, 200_000);
    assert_eq!(&*world.cdr().cause.text, "the callee's dialog no longer exists");
    assert!(world.cdr().duration_ms > TALK_MS + 3 * 900_000);
}

/// Returns a call of at most `max_s` that is 15 s old and has just come out of an outage, and its
/// 200.
fn short_call(max_s: u64) -> (World, Message) {
    let mut world =
        World::with(|options| options.max_call_duration = Some(Duration::from_secs(max_s)));
    let (_, ok) = world.up();
    serve(&mut world, 5_000);
    outage(&mut world, 10_000);
    (world, ok)
}

#[test]
fn a_deadline_that_passes_while_one_side_ignores_the_probe_is_billed_in_full() {
    for statuses in [[None, Some(200)], [Some(200), None]] {
        let (mut world, _) = short_call(40);
        respond(&mut world, statuses);
        serve(&mut world, 30_000);
        assert_eq!(&*world.cdr().cause.text, "maximum duration reached");
        assert_eq!(world.cdr().duration_ms, 40_000);
    }
}

#[test]
fn a_relayed_exchange_verifies_the_call_although_both_sides_ignore_the_probe() {
    for (method, sdp) in [("INVITE", SDP), ("UPDATE", ""), ("INFO", "")] {
        let (mut world, ok) = short_call(40);
        respond(&mut world, [None, None]);
        world.receive(caller(), request_from_caller(method, 2, &ok, sdp));
        let relayed = world.expect_sent(&format!("{method} > target0")).message();
        world.receive(target(0), response(&relayed, 200, sdp));
        serve(&mut world, 1_000);
        world.take_over();
        serve(&mut world, 30_000);
        assert_eq!(world.cdr().duration_ms, 40_000, "{method}");
    }
}

#[test]
fn a_481_does_not_shorten_the_bill_of_a_side_that_was_active_after_the_outage() {
    let (mut world, ok) = short_call(3_600);
    world.pass(1);
    let probe = world.expect_sent("OPTIONS > caller").message();
    serve(&mut world, 20_000);
    world.receive(caller(), request_from_caller("OPTIONS", 2, &ok, ""));
    world.receive(caller(), response(&probe, 481, ""));
    assert_eq!(&*world.cdr().cause.text, "the caller's dialog no longer exists");
    assert_eq!(world.cdr().duration_ms, 35_001);
}

#[test]
fn two_silent_sides_end_the_call_only_if_one_has_a_keepalive() {
    let mut world = after_outage(with_keepalive());
    serve(&mut world, 95_000);
    assert!(world.state.cdrs.is_empty());
    serve(&mut world, 2_000);
    assert_billed_to_the_outage(&world, "the callee's dialog no longer exists");
    let mut world = after_outage(routing());
    serve(&mut world, 3_600_000);
    assert!(world.state.cdrs.is_empty());
}

#[test]
fn a_successor_repeats_an_incomplete_verification_even_after_another_outage() {
    for commits in 0..=2 {
        let mut world = after_outage(routing());
        world.decide = Decide::Withhold;
        world.pass(1);
        assert_eq!(world.summaries(), Vec::<String>::new(), "the CSeq is committed first");
        for _ in 0..commits {
            world.commit_held();
        }
        world.take_over();
        respond(&mut world, [Some(200), None]);
        serve(&mut world, 5_000);
        world.sent();
        outage(&mut world, 60_000);
        respond(&mut world, [Some(200), Some(481)]);
        assert_billed_to_the_outage(&world, "the callee's dialog no longer exists");
    }
}

#[test]
fn a_deadline_that_passed_during_an_outage_does_not_bill_the_outage() {
    let mut world = World::new();
    world.up();
    serve(&mut world, TALK_MS);
    outage(&mut world, 10 * 3_600_000);
    assert_billed_to_the_outage(&world, "maximum duration reached");
}

#[test]
fn probes_are_paced() {
    let mut world = World::new();
    for id in 0..60 {
        world.receive(caller(), invite(&id.to_string()));
        let outbound = world.expect_sent("INVITE > target0").message();
        world.receive(target(0), response(&outbound, 200, SDP));
        let ok = world.expect_sent("200 INVITE > caller").message();
        world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
    }
    serve(&mut world, 5_000);
    outage(&mut world, 60_000);
    let before = world.proposed;
    world.pass(1_000);
    assert_eq!(world.proposed - before, 2 * 25);
    world.pass(1_500);
    assert_eq!(world.proposed - before, 2 * 60);
}

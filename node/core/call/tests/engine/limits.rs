//! Calls that replicated limits reject, delay, mark or route around a full trunk. The driver uses
//! the real `apply`, so these tests cover the engine and the limits together.

use std::time::Duration;

use holdline_kit::consensus::one_cps_class;
use holdline_limit::LimitTable;
use holdline_model::limit::{
    ClassConfig, ConcurrentConfig, Dimension, LimitAction, LimitConfig, LimitReason, Match,
};
use holdline_model::{HangupBy, Phase};

use super::driver::*;
use super::was_rejected;
use holdline_call::{Event, RejectReason};

pub(super) fn concurrent_limit(by: Dimension, calls: u32) -> ConcurrentConfig {
    let name = "lines".into();
    ConcurrentConfig { name, matches: Match::default(), by: Some(by), calls, status: None }
}

fn limited(config: &LimitConfig) -> World {
    let mut world = World::new();
    world.state.limits.set(config, START).unwrap();
    world
}

fn by_class(class: ClassConfig) -> World {
    limited(&LimitConfig { class: vec![class], ..LimitConfig::default() })
}

/// Returns a world in which the only token has been spent.
fn spent(class: ClassConfig) -> World {
    let mut world = by_class(class);
    world.receive(caller(), invite("first"));
    world.expect_sent("INVITE > target0");
    world
}

fn active_calls(table: &LimitTable) -> u64 {
    table.view().active_calls
}

#[test]
fn a_call_over_the_rate_limit_is_rejected_with_retry_after_and_leaves_no_record() {
    for (status, text) in [(None, "503 INVITE > caller"), (Some(429), "429 INVITE > caller")] {
        let mut world = spent(ClassConfig { status, ..one_cps_class() });
        world.receive(caller(), invite("1"));
        let rejection = world.expect_sent(text).message();
        assert_eq!(values(&rejection, "Retry-After"), ["1"]);
        assert_eq!((world.state.calls.len(), world.state.cdrs.len()), (1, 0));
        assert_eq!(world.engine.live_calls(), 1, "no state is kept for the rejected call");
        let event = Event::Limited {
            class: "all".into(),
            shortage: LimitReason::Tokens,
            status: status.unwrap_or(503),
        };
        assert!(world.events.contains(&event), "{:?}", world.events);
        assert!(was_rejected(&world.events, RejectReason::Limited));
        world.receive(caller(), invite("1"));
        let counted = format!("pbx limited {}", status.unwrap_or(503));
        assert_eq!(super::rejected_calls(&world.events), [counted]);
    }
}

#[test]
fn nothing_is_sent_before_the_rejection_is_committed() {
    let mut world = spent(one_cps_class());
    world.decide = Decide::Withhold;
    world.receive(caller(), invite("1"));
    assert_eq!(world.summaries(), Vec::<String>::new());
    world.commit_held();
    world.expect_sent("503 INVITE > caller");
}

#[test]
fn a_retransmission_of_a_rejected_invite_is_rejected_even_when_tokens_are_available() {
    let mut world = spent(one_cps_class());
    world.receive(caller(), invite("1"));
    let first = world.expect_sent("503 INVITE > caller");
    world.pass(3_000);
    world.sent();
    world.receive(caller(), invite("1"));
    assert_eq!(world.expect_sent("503 INVITE > caller"), first, "same owner");
    world.shed(caller(), invite("1"), Duration::from_secs(7));
    assert_eq!(world.expect_sent("503 INVITE > caller"), first, "under overload");
    world.take_over();
    world.sent();
    world.receive(caller(), invite("1"));
    assert_eq!(world.expect_sent("503 INVITE > caller"), first, "new owner");
    world.receive(caller(), invite("2"));
    world.expect_sent("INVITE > target0");
}

#[test]
fn the_ack_for_a_rejection_is_absorbed() {
    let mut world = spent(one_cps_class());
    world.receive(caller(), invite("1"));
    let rejection = world.expect_sent("503 INVITE > caller").message();
    let ack = request_from_caller("ACK", 1, &rejection, "");
    world.receive(caller(), ack);
    assert_eq!(world.summaries(), Vec::<String>::new());
}

#[test]
fn an_emergency_call_bypasses_rate_and_concurrent_call_limits() {
    let config = LimitConfig {
        class: vec![one_cps_class()],
        concurrent: vec![concurrent_limit(Dimension::Trunk, 1)],
        ..LimitConfig::default()
    };
    let mut world = limited(&config);
    let routing = routing().as_ref().clone();
    world.engine.set_routing(routing.with_emergency_numbers(vec!["+1112".into()]).into());
    world.receive(caller(), invite("first"));
    world.expect_sent("INVITE > target0");
    world.receive(caller(), invite("1"));
    world.expect_sent("503 INVITE > caller");
    for n in 0..5 {
        world.receive(caller(), invite_to(&format!("e{n}"), "+1112", SDP));
        world.expect_sent("INVITE > target0");
    }
}

/// Limits both carriers to 0 calls, and adds an emergency route for 110.
fn with_emergency_route(mut world: World) -> World {
    use holdline_routing::{Route, Routing};
    let concurrent = vec![concurrent_limit(Dimension::TrunkOut, 0)];
    world.state.limits.set(&LimitConfig { concurrent, ..LimitConfig::default() }, START).unwrap();
    let any = Route { trunks: vec!["carrier-a".into(), "carrier-b".into()], ..Route::default() };
    let police = Route { prefix: "110".into(), emergency: true, ..any.clone() };
    let routing = Routing::new(routing().trunks().to_vec(), vec![any, police]);
    world.engine.set_routing(routing.unwrap().with_version(1).into());
    world
}

#[test]
fn an_emergency_route_bypasses_full_limits_on_every_attempt_and_is_recorded() {
    let mut world = with_emergency_route(World::new());
    for ordinary in ["111", "110123456789"] {
        world.receive(caller(), invite_to(ordinary, ordinary, SDP));
        world.expect_sent("503 INVITE > caller");
    }
    world.receive(caller(), invite_to("1", "110", SDP));
    let first = world.expect_sent("INVITE > target0").message();
    world.receive(target(0), response(&first, 503, ""));
    let second = world.expect_sent("INVITE > target1").message();
    world.receive(target(1), response(&second, 486, ""));
    assert!(world.cdr().decision.as_ref().unwrap().is_emergency);
}

#[test]
fn an_emergency_call_carries_no_routing_parameter_in_to() {
    for (uri, to) in [
        ("sip:110;rn=+49900123;npdi@192.0.2.1", "sip:110@192.0.2.1"),
        ("sip:110@192.0.2.1;rn=+49900123;user=phone", "sip:110@192.0.2.1;user=phone"),
        ("tel:110;RN=+49900123", "tel:110"),
        ("urn:service:sos.fire;rn=+49900123", "urn:service:sos.fire"),
    ] {
        let mut world = with_emergency_route(World::new());
        world.receive(caller(), invite_to("1", "110", SDP).replacen("sip:110@192.0.2.1", uri, 1));
        assert_eq!(world.expect_sent("INVITE > target0").message().to().uri, to);
    }
}

#[test]
fn emergency_calls_have_a_bounded_reserve_above_max_calls() {
    let mut world = with_emergency_route(World::with(|options| {
        options.max_calls = std::num::NonZeroUsize::MIN
    }));
    for (id, sent) in
        [("1", "INVITE > target0"), ("2", "INVITE > target0"), ("3", "503 INVITE > caller")]
    {
        world.receive(caller(), invite_to(id, "110", SDP));
        world.expect_sent(sent);
    }
}

fn delaying() -> ClassConfig {
    ClassConfig { action: LimitAction::Delay, max_wait_ms: 2_500, ..one_cps_class() }
}

#[test]
fn delayed_calls_get_100_and_are_released_at_the_configured_rate() {
    let mut world = by_class(delaying());
    // A 180 stops retransmission of the INVITE.
    let ring = |world: &mut World| {
        let invite = world.expect_sent("INVITE > target0").message();
        world.receive(target(0), response(&invite, 180, ""));
        world.sent();
    };
    world.receive(caller(), invite("first"));
    ring(&mut world);
    for id in ["1", "2"] {
        world.receive(caller(), invite(id));
        assert_eq!(world.summaries(), ["100 INVITE > caller"], "{id}");
    }
    for _ in 0..2 {
        world.pass(990);
        assert_eq!(world.summaries(), Vec::<String>::new(), "at {}", world.now);
        world.pass(10);
        ring(&mut world);
    }
}

#[test]
fn a_call_that_would_exceed_the_maximum_delay_is_rejected() {
    let mut world = spent(delaying());
    for n in 1..=2 {
        world.receive(caller(), invite(&n.to_string()));
        assert_eq!(world.summaries(), ["100 INVITE > caller"]);
    }
    world.receive(caller(), invite("3"));
    let rejection = world.expect_sent("503 INVITE > caller").message();
    assert_eq!(values(&rejection, "Retry-After"), ["1"]);
}

#[test]
fn a_new_owner_keeps_a_delayed_call_waiting() {
    let mut world = spent(delaying());
    world.receive(caller(), invite("1"));
    world.sent();
    world.pass(400);
    world.take_over();
    let ours = |world: &mut World| {
        let sent = world.sent();
        sent.iter().filter(|sent| sent.summary() == "INVITE > target0").count()
    };
    let resent = ours(&mut world);
    assert!(resent <= 1, "only the first call's INVITE may be retransmitted");
    // The target already has the first call, so only the delayed call adds a Call-ID.
    world.pass(590);
    let ids = |sent: Vec<Sent>| -> std::collections::BTreeSet<String> {
        let invites = sent.iter().filter(|sent| sent.summary() == "INVITE > target0");
        invites.map(|sent| sent.message().call_id().to_owned()).collect()
    };
    let before = ids(world.sent());
    assert!(before.len() <= 1, "{before:?}");
    world.pass(30);
    world.pass(600);
    assert_eq!(ids(world.sent()).union(&before).count(), 2, "both calls have reached the target");
}

#[test]
fn a_delayed_call_that_is_canceled_never_reaches_its_target() {
    let mut world = spent(delaying());
    world.receive(caller(), invite("1"));
    world.sent();
    world.receive(caller(), cancel("1"));
    let summaries = world.summaries();
    assert!(summaries.contains(&"200 CANCEL > caller".to_owned()), "{summaries:?}");
    assert!(summaries.contains(&"487 INVITE > caller".to_owned()), "{summaries:?}");
    world.pass(5_000);
    let sent = world.sent();
    let ids: std::collections::BTreeSet<String> = sent
        .iter()
        .filter(|sent| sent.to == target(0))
        .map(|sent| sent.message().call_id().to_owned())
        .collect();
    assert!(ids.len() <= 1, "only the first call may reach the target: {ids:?}");
}

#[test]
fn a_marked_call_keeps_its_header_after_takeover() {
    let mark = Some("X-Load: over".into());
    let mut world = spent(ClassConfig { action: LimitAction::Mark, mark, ..one_cps_class() });
    world.receive(caller(), invite("1"));
    let sent = world.expect_sent("INVITE > target0").message();
    assert_eq!(values(&sent, "X-Load"), ["over"]);
    assert!(world.events.iter().any(|event| matches!(event, Event::Marked { .. })));
    world.take_over();
    world.pass(2_000);
    let resent = world.sent();
    let same = |message: &holdline_sip::message::Message| message.call_id() == sent.call_id();
    let again: Vec<_> = resent.iter().map(Sent::message).filter(same).collect();
    assert!(!again.is_empty(), "the INVITE is retransmitted");
    assert!(again.iter().all(|message| values(message, "X-Load") == ["over"]));
}

#[test]
fn ending_a_call_releases_its_concurrent_call_count_exactly_once() {
    let mut world = limited(&LimitConfig {
        concurrent: vec![concurrent_limit(Dimension::Trunk, 1)],
        ..LimitConfig::default()
    });
    let (_, ok) = world.up();
    assert_eq!(active_calls(&world.state.limits), 1);
    world.receive(caller(), invite("2"));
    world.expect_sent("503 INVITE > caller");
    let bye = request_from_caller("BYE", 2, &ok, "");
    world.receive(caller(), bye.clone());
    world.receive(caller(), bye);
    assert_eq!(active_calls(&world.state.limits), 0);
    world.sent();
    world.receive(caller(), invite("3"));
    world.expect_sent("INVITE > target0");
}

#[test]
fn concurrent_call_counts_are_exact_after_takeover() {
    let mut world = limited(&LimitConfig {
        concurrent: vec![concurrent_limit(Dimension::Trunk, 1)],
        ..LimitConfig::default()
    });
    let (_, ok) = world.up();
    world.take_over();
    world.sent();
    assert_eq!(active_calls(&world.state.limits), 1);
    world.receive(caller(), invite("2"));
    world.expect_sent("503 INVITE > caller");
    world.receive(caller(), request_from_caller("BYE", 2, &ok, ""));
    assert_eq!(active_calls(&world.state.limits), 0);
}

#[test]
fn hunting_skips_a_full_trunk() {
    let mut world = limited(&LimitConfig {
        concurrent: vec![ConcurrentConfig {
            matches: Match { trunk_out: vec!["carrier-a".into()], ..Match::default() },
            ..concurrent_limit(Dimension::TrunkOut, 1)
        }],
        ..LimitConfig::default()
    });
    world.receive(caller(), invite("1"));
    world.expect_sent("INVITE > target0");
    world.receive(caller(), invite_to("2", "+4969", SDP));
    let sent = world.expect_sent("INVITE > target1").message();
    // The only other target is full, so the call fails.
    world.receive(target(1), response(&sent, 503, ""));
    let summaries = world.summaries();
    assert!(
        summaries.iter().any(|summaries| summaries.ends_with("INVITE > caller") && summaries.starts_with("500")),
        "{summaries:?}"
    );
    let failed = world.state.calls.values().find(|call| call.phase == Phase::Finished).unwrap();
    assert_eq!(failed.end.as_ref().unwrap().by, HangupBy::Callee);
    assert_eq!(active_calls(&world.state.limits), 1);
}

#[test]
fn failover_to_a_full_trunk_fails_the_call_with_a_cdr() {
    let mut world = limited(&LimitConfig {
        concurrent: vec![ConcurrentConfig {
            matches: Match { trunk_out: vec!["carrier-b".into()], ..Match::default() },
            ..concurrent_limit(Dimension::TrunkOut, 0)
        }],
        ..LimitConfig::default()
    });
    world.receive(caller(), invite_to("1", "+4969", SDP));
    let sent = world.expect_sent("INVITE > target0").message();
    world.receive(target(0), response(&sent, 503, ""));
    let summaries = world.summaries();
    assert!(summaries.contains(&"503 INVITE > caller".to_owned()), "{summaries:?}");
    let cdr = world.cdr();
    assert_eq!((cdr.hangup_by, cdr.cause.status), (HangupBy::Switch, 503));
    assert_eq!(active_calls(&world.state.limits), 0);
}

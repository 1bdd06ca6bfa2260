//! How the engine uses trunk health, and which trunk outcomes it reports.

use std::sync::Arc;

use holdline_call::{Event, Input, RejectReason};
use holdline_model::limit::EmergencyRate;
use holdline_model::{Millis, Name};
use holdline_routing::{
    CallOutcome, GroupMember, InviteOutcome, Policy, Reachability, TrunkHealth, TrunkState,
    TrunksView,
};
use holdline_routing::{Route, Routing, TrunkGroup, WhenDown};

use super::driver::*;
use super::was_rejected;

fn view(states: [(&str, TrunkState); 2]) -> Input {
    let health = |state| TrunkHealth {
        state,
        reachability: Reachability::Reachable,
        prober: None,
        latency_ms: None,
        quality: None,
        calls: 0,
    };
    let trunks = states.into_iter().map(|(name, state)| (Name::from(name), health(state)));
    Input::Trunks(Arc::new(TrunksView { trunks: trunks.collect(), ..TrunksView::default() }))
}

const DOWN: TrunkState = TrunkState::Down { until: Some(Millis(u64::MAX)) };

fn outcomes(world: &World) -> Vec<(String, InviteOutcome)> {
    let reported = world.events.iter().filter_map(|event| {
        let Event::Trunk(CallOutcome { trunk, result, .. }) = event else { return None };
        Some((trunk.to_string(), *result))
    });
    reported.collect()
}

#[test]
fn the_order_of_targets_is_written_into_the_admission() {
    let mut world = World::new();
    world.input(view([("carrier-a", DOWN), ("carrier-b", TrunkState::Up)]));
    world.receive(caller(), invite_to("1", "+49", SDP));
    world.expect_sent("INVITE > target1");
    let targets: Vec<_> = world.record().targets.iter().map(|t| t.trunk.to_string()).collect();
    assert_eq!(targets, ["carrier-b"]);
}

#[test]
fn a_new_owner_keeps_the_committed_target_order_regardless_of_trunk_health() {
    let mut world = World::new();
    world.receive(caller(), invite_to("1", "+49", SDP));
    let first = world.expect_sent("INVITE > target0").message();
    world.take_over();
    world.input(view([("carrier-a", TrunkState::Up), ("carrier-b", DOWN)]));
    world.pass(1_000);
    assert!(
        world.summaries().contains(&"INVITE > target0".to_owned()),
        "the same INVITE is retransmitted"
    );
    world.receive(target(0), response(&first, 503, ""));
    assert_eq!(world.summaries(), ["ACK > target0", "INVITE > target1"]);
}

/// Routes calls to a group that rejects calls when no member is usable, and marks both members
/// down.
pub(super) fn down_group(world: &mut World) {
    let trunks = routing().trunks().to_vec();
    let members = ["carrier-a", "carrier-b"].map(|trunk| GroupMember {
        cost: None,
        trunk: trunk.into(),
        weight: std::num::NonZeroU16::MIN,
        priority: 1,
    });
    let group = TrunkGroup {
        name: "out".into(),
        policy: Policy::RoundRobin,
        members: members.into(),
        when_down: WhenDown::Reject,
        ..TrunkGroup::default()
    };
    let route = Route { group: Some("out".into()), ..Route::default() };
    let routing = Routing::with_groups(trunks, vec![group], vec![route]).unwrap();
    world.engine.set_routing(Arc::new(routing));
    let until = TrunkState::Down { until: Some(world.now.plus_ms(7_000)) };
    world.input(view([("carrier-a", until), ("carrier-b", DOWN)]));
}

#[test]
fn a_call_is_rejected_with_retry_after_when_all_trunks_are_down() {
    let mut world = World::new();
    down_group(&mut world);
    world.receive(caller(), invite_to("1", "+49", SDP));
    let answer = world.expect_sent("503 INVITE > caller").message();
    assert_eq!(values(&answer, "Retry-After"), ["7"]);
    assert!(was_rejected(&world.events, RejectReason::TrunksDown));
    assert_eq!(super::rejected_calls(&world.events), ["pbx trunks_down 503"]);
    assert_eq!((world.proposed, world.engine.live_calls()), (0, 0), "no state is created");
}

/// Lets no emergency call bypass limits.
#[derive(Debug)]
struct Exhausted;

impl EmergencyRate for Exhausted {
    fn passes_limits(&self, _tenant: &Name, _source: std::net::IpAddr) -> bool {
        false
    }
}

#[test]
fn an_emergency_call_tries_trunks_that_are_down_but_not_disabled_ones() {
    let mut world = World::new();
    down_group(&mut world);
    world.receive(caller(), invite_to("1", "113", SDP));
    assert_eq!(world.summaries(), ["503 INVITE > caller"]);
    world.receive(caller(), invite_to("2", "112", SDP));
    let sent = world.summaries();
    assert_eq!(sent[0], "100 INVITE > caller");
    assert!(sent[1].starts_with("INVITE > target"), "{sent:?}");
    assert_eq!(world.record().targets.len(), 2);
    world.input(view([("carrier-a", TrunkState::Disabled), ("carrier-b", TrunkState::Disabled)]));
    world.receive(caller(), invite_to("3", "112", SDP));
    assert_eq!(world.summaries(), ["503 INVITE > caller"]);
}

/// Limits match on the decoded number, so percent-encoding must not evade emergency throttling.
#[test]
fn a_percent_encoded_emergency_number_is_still_throttled() {
    let mut world = World::new();
    extend(&mut world.engine, |engine| engine.with_emergency_rate(Arc::new(Exhausted)));
    world.receive(caller(), invite_to("1", "%31%31%32", SDP));
    let admission = &world.record().admission;
    assert_eq!(admission.demand.called, "112");
    assert!(admission.demand.emergency_throttled);
    assert!(admission.to.starts_with("sip:112@"), "{}", admission.to);
}

#[test]
fn the_first_response_reports_latency_and_the_first_non_100_reports_progress() {
    let mut world = World::new();
    let invite = world.inviting();
    world.pass(40);
    world.receive(target(0), response(&invite, 100, ""));
    assert_eq!(outcomes(&world), [("carrier-a".to_owned(), InviteOutcome::First { after_ms: 40 })]);
    world.receive(target(0), response(&invite, 180, ""));
    world.receive(target(0), response(&invite, 180, ""));
    world.receive(target(0), response(&invite, 200, SDP));
    assert_eq!(outcomes(&world)[1..], [("carrier-a".to_owned(), InviteOutcome::Progress)]);
}

#[test]
fn a_503_reports_its_retry_after_even_after_ringing() {
    let mut world = World::new();
    let invite = world.inviting();
    world.receive(target(0), response(&invite, 180, ""));
    let busy = response(&invite, 503, "");
    let text = String::from_utf8(busy.to_vec()).unwrap();
    let text = text.replacen("\r\n", "\r\nRetry-After: 18 (overloaded);duration=60\r\n", 1);
    world.receive(target(0), text);
    let failed = InviteOutcome::Failed { status: 503, retry_after_s: Some(18) };
    assert_eq!(outcomes(&world).last(), Some(&("carrier-a".to_owned(), failed)));
}

#[test]
fn timeouts_are_reported_and_latency_is_not_measured_after_takeover() {
    let mut world = World::new();
    world.receive(caller(), invite_to("1", "+49", SDP));
    world.pass(4_000);
    assert_eq!(outcomes(&world), [("carrier-a".to_owned(), InviteOutcome::TimedOut)]);
    let second = world.expect_sent("INVITE > target1").message();
    world.take_over();
    world.events.clear();
    world.receive(target(1), response(&second, 180, ""));
    assert_eq!(outcomes(&world), [("carrier-b".to_owned(), InviteOutcome::Progress)]);
}

#[test]
fn calls_are_counted_per_current_trunk_and_counts_survive_takeover() {
    let mut world = World::new();
    world.receive(caller(), invite_to("1", "+49", SDP));
    let counts = |world: &mut World| {
        let counts = world.engine.take_trunk_calls().cloned();
        counts.map(|counts| counts.into_iter().map(|(k, n)| (k.to_string(), n)).collect::<Vec<_>>())
    };
    assert_eq!(counts(&mut world), Some(vec![("carrier-a".to_owned(), 1)]));
    assert_eq!(counts(&mut world), None, "the counts are unchanged");
    let first = world.expect_sent("INVITE > target0").message();
    world.receive(target(0), response(&first, 503, ""));
    assert_eq!(counts(&mut world), Some(vec![("carrier-b".to_owned(), 1)]));
    let second = world.expect_sent("INVITE > target1").message();
    world.take_over();
    assert_eq!(counts(&mut world), Some(vec![("carrier-b".to_owned(), 1)]));
    world.receive(target(1), response(&second, 486, ""));
    assert_eq!(counts(&mut world), Some(vec![]), "a tombstone is not counted");
}

#[test]
fn a_recovering_backup_trunk_uses_its_trial_only_when_it_gets_an_invite() {
    let mut world = World::new();
    let trials = holdline_routing::TrunkTrials::new(1);
    let recovering = TrunkState::Recovering(trials.clone());
    world.input(view([("carrier-a", TrunkState::Up), ("carrier-b", recovering)]));
    world.receive(caller(), invite_to("1", "+49", SDP));
    let invite = world.expect_sent("INVITE > target0").message();
    assert!(trials.has_any());
    world.receive(target(0), response(&invite, 503, ""));
    assert_eq!(world.summaries(), ["ACK > target0", "INVITE > target1"]);
    assert!(!trials.has_any());
}

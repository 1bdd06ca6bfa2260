//! The price of a call whose BYE may have fallen into a gap in the service.

use holdline_call::{Gap, Input};
use holdline_model::{Flow, Format, Millis, Transport};
use holdline_sip::message::Message;

use super::driver::*;

/// How long the calls are up before the gap.
const TALK_MS: u64 = 10_000;

/// Returns a call whose address has just come out of gaps, each given by its start and its end after
/// `TALK_MS`.
fn after_gaps(gaps: &[(u64, u64)]) -> (World, Message) {
    let mut world = World::new();
    let (_, ok) = world.up();
    let at = |ms| START.plus_ms(TALK_MS + ms);
    let gap = |&(since, until): &(u64, u64)| Gap {
        address: switch(),
        since: at(since),
        noticed_at: at(since),
        until: Some(at(until)),
    };
    world.pass(TALK_MS + gaps.last().unwrap().1);
    world.input(Input::Gaps(gaps.iter().map(gap).collect()));
    (world, ok)
}

/// Returns the duration after `TALK_MS`, and whether it is estimated.
fn billed(world: &World) -> (u64, bool) {
    (world.cdr().duration_ms - TALK_MS, world.cdr().details.is_end_estimated)
}

fn hang_up(world: &mut World, ok: &Message, after_ms: u64) -> (u64, bool) {
    world.pass(after_ms);
    world.receive(caller(), request_from_caller("BYE", 3, ok, ""));
    billed(world)
}

#[test]
fn a_bye_that_may_be_a_retransmission_is_priced_to_the_start_of_the_gap() {
    for (gap_ms, after_ms, expected) in [
        (35, 470, (0, true)),
        (35, 900, (935, false)),
        (1_200, 300, (0, true)),
        (1_600, 1_900, (0, true)),
        (1_600, 2_500, (4_100, false)),
        (20_000, 4_000, (0, true)),
        (20_000, 4_500, (24_500, false)),
    ] {
        let (mut world, ok) = after_gaps(&[(0, gap_ms)]);
        assert_eq!(hang_up(&mut world, &ok, after_ms), expected, "{gap_ms} {after_ms}");
    }
}

#[test]
fn the_cost_runs_until_our_own_bye() {
    let (mut world, ok) = after_gaps(&[(0, 1_200)]);
    hang_up(&mut world, &ok, 300);
    assert_eq!(world.cdr().ended_at, START.plus_ms(TALK_MS));
    let carrier = world.cdr().rating.cost_period.clone().unwrap();
    assert_eq!(carrier.end, START.plus_ms(TALK_MS + 1_500));
}

#[test]
fn the_retransmissions_of_a_bye_may_all_fall_into_gaps() {
    let (mut world, ok) = after_gaps(&[(0, 100), (450, 600)]);
    assert_eq!(hang_up(&mut world, &ok, 800), (0, true));
    let (mut world, ok) = after_gaps(&[(0, 100), (5_000, 5_100)]);
    assert_eq!(hang_up(&mut world, &ok, 400), (5_000, true));
}

#[test]
fn a_short_gap_may_swallow_a_late_copy_whose_successor_comes_much_later() {
    let restart_and_failback = [(0, 3_000), (3_450, 3_650)];
    for (after_ms, expected) in [(3_850, (0, true)), (4_500, (8_150, false))] {
        let (mut world, ok) = after_gaps(&restart_and_failback);
        assert_eq!(hang_up(&mut world, &ok, after_ms), expected);
    }
}

#[test]
fn a_later_sign_of_life_of_the_same_party_is_billed() {
    let (mut world, ok) = after_gaps(&[(0, 5_000)]);
    world.pass(1_000);
    world.receive(caller(), request_from_caller("OPTIONS", 2, &ok, ""));
    assert_eq!(hang_up(&mut world, &ok, 1_000), (6_000, true));
}

#[test]
fn a_call_that_the_switch_ends_in_the_window_may_have_a_bye_on_its_way() {
    for (after_ms, expected) in [(300, (0, true)), (3_000, (4_200, false))] {
        let (mut world, _) = after_gaps(&[(0, 1_200)]);
        world.pass(after_ms);
        let call = world.call();
        world.input(Input::HangUp { call });
        assert_eq!(billed(&world), expected);
    }
}

#[test]
fn a_connection_retransmits_for_longer_than_t2() {
    let (mut world, ok) = after_gaps(&[(0, 13_000)]);
    world.pass(12_000);
    let flow = Flow { transport: Transport::Tcp, ..world.record().admission.flow };
    world.receive_over(flow, request_from_caller("BYE", 2, &ok, ""));
    assert_eq!(billed(&world), (0, true));
}

#[test]
fn a_gap_elsewhere_or_before_the_answer_does_not_lower_the_price() {
    let (mut world, ok) = after_gaps(&[(0, 1_200)]);
    let elsewhere = Gap { address: second_address(), since: START, noticed_at: START, until: None };
    let earlier =
        Gap { address: switch(), since: Millis(0), noticed_at: Millis(0), until: Some(START) };
    world.input(Input::Gaps([elsewhere, earlier].into()));
    assert_eq!(hang_up(&mut world, &ok, 300), (1_500, false));
}

#[test]
fn format_1_has_no_command_for_the_estimate() {
    let (mut world, ok) = after_gaps(&[(0, 1_200)]);
    world.engine.set_format(Format::OLDEST);
    assert_eq!(hang_up(&mut world, &ok, 300), (1_500, false));
}

#[test]
fn a_call_that_is_answered_before_the_end_of_a_gap_is_noticed_is_billed_in_full() {
    let mut world = World::new();
    let (_, ok) = world.up();
    let [since, noticed_at] = [9_000, 8_000].map(|ms| Millis(START.0 - ms));
    let until = Some(START.plus_ms(800));
    world.input(Input::Gaps([Gap { address: switch(), since, noticed_at, until }].into()));
    world.pass(1_000);
    world.receive(caller(), request_from_caller("BYE", 2, &ok, ""));
    assert_eq!((world.cdr().duration_ms, world.cdr().details.is_end_estimated), (1_000, false));
}

#[test]
fn a_call_that_is_answered_before_the_end_of_an_outage_is_recorded_is_billed_in_full() {
    let mut world = World::new();
    let (_, ok) = world.up();
    let (since, until) = (Millis(START.0 - 6_000), START.plus_ms(800));
    let outage = holdline_model::Outage { since, until, slots: None, addresses: Vec::new() };
    world.pass(800);
    world.input(Input::Outages([outage].into()));
    world.pass(700);
    world.receive(caller(), request_from_caller("BYE", 2, &ok, ""));
    assert_eq!((world.cdr().duration_ms, world.cdr().details.is_end_estimated), (1_500, false));
}

#[test]
fn the_first_call_of_an_idle_cluster_is_not_billed_for_a_restart() {
    let mut world = World::new();
    let (_, ok) = world.up();
    let (since, until) = (Millis(START.0 - 60_000), START.plus_ms(800));
    let slots = Some(vec![world.record().call.slot]);
    let outage = holdline_model::Outage { since, until, slots, addresses: Vec::new() };
    world.pass(800);
    world.input(Input::Outages([outage].into()));
    world.pass(700);
    world.receive(caller(), request_from_caller("BYE", 2, &ok, ""));
    assert_eq!((world.cdr().duration_ms, world.cdr().details.is_end_estimated), (1, true));
}

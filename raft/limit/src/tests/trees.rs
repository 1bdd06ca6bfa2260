//! Token flow within class trees, and per-key limits.

use holdline_model::limit::{
    Borrow, ClassConfig, Dimension, LimitAction, LimitConfig, LimitPermit, LimitReason,
    LimitVerdict, Rate, Tokens,
};
use holdline_model::{Millis, NodeId};

use super::{START, World, class, config, invite, is_admitted, per_key, tenant};

#[test]
fn a_single_bucket_holds_its_burst_and_refills_at_its_rate() {
    let mut world = World::new(&config(vec![class("all", None, 10, 5)]));
    assert_eq!(world.admitted("acme", 9), 5);
    let rejection = world.rejection("acme");
    assert_eq!((rejection.class.as_str(), rejection.shortage), ("all", LimitReason::Tokens));
    assert_eq!((rejection.status, rejection.retry_after_ms), (503, 100));
    world.pass(99);
    assert_eq!(world.admitted("acme", 1), 0);
    world.pass(1);
    assert_eq!(world.admitted("acme", 2), 1, "admitted after exactly the Retry-After time");
    world.pass(3_600);
    assert_eq!(world.admitted("acme", 9), 5, "no more than the burst");
}

#[test]
fn an_assured_quarter_is_kept_regardless_of_other_classes() {
    let assured = Rate::Share(2_500);
    let borrow = Borrow::Never;
    let paying = ClassConfig { assured, borrow, ..tenant("paying", "all", 0, 5) };
    let rest = class("rest", Some("all"), 0, 0);
    let mut world = World::new(&config(vec![class("all", None, 100, 20), paying, rest]));
    world.admitted("rest", 100);
    let mut paid = 0;
    let mut others = 0;
    for _ in 0..100 {
        world.pass(100);
        others += world.admitted("rest", 200);
        paid += world.admitted("paying", 9);
    }
    assert_eq!(paid, 5 + 247, "its burst, plus 25 per second from its first request");
    assert_eq!(others, 750 + 2, "the remainder, plus the overflow of the other bucket");
}

#[test]
fn unused_capacity_goes_to_siblings() {
    let classes =
        vec![class("all", None, 100, 30), tenant("a", "all", 50, 10), tenant("b", "all", 50, 10)];
    let mut world = World::new(&config(classes));
    world.admitted("a", 100);
    let mut admitted = 0;
    for _ in 0..10 {
        world.pass(100);
        admitted += world.admitted("a", 100);
    }
    assert_eq!(admitted, 100, "a gets the full rate while b is idle");
    assert_eq!(world.admitted("b", 100), 10, "the burst of b is untouched");
}

#[test]
fn siblings_that_borrow_share_by_weight_and_priority() {
    let heavy = ClassConfig { weight: 3, ..tenant("heavy", "all", 0, 0) };
    let light = tenant("light", "all", 0, 0);
    let last = ClassConfig { priority: 1, ..tenant("last", "all", 0, 0) };
    let mut world = World::new(&config(vec![class("all", None, 100, 40), heavy, light, last]));
    for name in ["heavy", "light", "last"] {
        world.admitted(name, 100);
    }
    let mut heavy = 0;
    let mut light = 0;
    let mut last = 0;
    for _ in 0..100 {
        world.pass(100);
        last += world.admitted("last", 20);
        light += world.admitted("light", 20);
        heavy += world.admitted("heavy", 20);
    }
    assert!((740..=760).contains(&heavy) && (240..=260).contains(&light), "{heavy} {light}");
    assert_eq!(last, 0, "classes with a higher priority take all tokens");
    for _ in 0..50 {
        world.pass(100);
        last += world.admitted("last", 20);
    }
    assert!(last >= 390, "after the others are idle for a second it gets the full rate: {last}");
}

#[test]
fn a_ceiling_applies_even_when_the_parent_has_spare_tokens() {
    let low = ClassConfig {
        ceiling: Some(Rate::per_second(20)),
        ceiling_burst: Some(Tokens::whole(7)),
        status: Some(429),
        ..tenant("low", "all", 10, 5)
    };
    let mut world = World::new(&config(vec![class("all", None, 1_000, 100), low]));
    assert_eq!(world.table.view().classes[1].ceiling, Some(Rate::per_second(20)));
    assert_eq!(world.admitted("low", 10), 7);
    let rejection = world.rejection("low");
    assert_eq!(
        (rejection.shortage, rejection.status, rejection.retry_after_ms),
        (LimitReason::Ceiling, 429, 100)
    );
    world.pass(1_000);
    assert_eq!(world.admitted("low", 100), 7, "the ceiling burst");
}

#[test]
fn the_borrow_setting_limits_which_ancestors_lend() {
    let never = ClassConfig { borrow: Borrow::Never, ..tenant("never", "mid", 1, 1) };
    let sibling = ClassConfig { borrow: Borrow::Sibling, ..tenant("sibling", "mid", 1, 1) };
    let parent = tenant("parent", "mid", 1, 1);
    let mid = class("mid", Some("all"), 10, 8);
    let classes = || {
        vec![
            class("all", None, 100, 50),
            mid.clone(),
            never.clone(),
            sibling.clone(),
            parent.clone(),
        ]
    };
    let mut world = World::new(&config(classes()));
    assert_eq!(world.admitted("never", 100), 1);
    assert_eq!(world.admitted("sibling", 100), 1 + 5, "its own token and those of its parent");
    assert_eq!(world.admitted("parent", 100), 1 + 42, "its own token and those of the root");
}

#[test]
fn debt_allows_one_overdraft_that_must_be_repaid() {
    let indebted = ClassConfig { debt: Tokens::whole(3), ..class("all", None, 1, 1) };
    let mut world = World::new(&config(vec![indebted]));
    assert_eq!(world.admitted("acme", 9), 4);
    world.pass(999);
    assert_eq!(world.admitted("acme", 1), 0);
    world.pass(1);
    assert_eq!(world.admitted("acme", 2), 1);
}

#[test]
fn an_operation_uses_its_configured_cost() {
    let cost = [(holdline_model::limit::Operation::Invite, "2.5".parse().unwrap())].into();
    let mut world = World::new(&LimitConfig { cost, ..config(vec![class("all", None, 10, 10)]) });
    assert_eq!(world.admitted("acme", 9), 4);
    assert_eq!(world.rejection("acme").retry_after_ms, 250);
}

#[test]
fn a_marking_class_admits_excess_requests_with_a_header() {
    let mark = ClassConfig { action: LimitAction::Mark, ..class("all", None, 1, 2) };
    let mut world = World::new(&config(vec![mark]));
    assert_eq!(world.send("acme"), LimitVerdict::Admitted(LimitPermit::default()));
    world.send("acme");
    let permit = LimitPermit { marks: vec!["X-Limit: all".into()], ..LimitPermit::default() };
    assert_eq!(world.send("acme"), LimitVerdict::Admitted(permit));
    world.pass(1_000);
    assert_eq!(
        world.send("acme"),
        LimitVerdict::Admitted(LimitPermit::default()),
        "marked requests consumed no tokens"
    );
    let view = world.table.view();
    assert_eq!((view.classes[0].admitted, view.classes[0].marked), (4, 1));
}

#[test]
fn a_delaying_class_spaces_requests_evenly_and_rejects_above_the_maximum_wait() {
    let shaped =
        ClassConfig { action: LimitAction::Delay, max_wait_ms: 300, ..class("all", None, 10, 1) };
    let mut world = World::new(&config(vec![shaped]));
    let holds: Vec<Option<u64>> = (0..5)
        .map(|_| match world.send("acme") {
            LimitVerdict::Admitted(permit) => Some(permit.hold_ms),
            LimitVerdict::Rejected(rejection) => {
                assert_eq!(
                    (rejection.shortage, rejection.retry_after_ms),
                    (LimitReason::Queue, 100)
                );
                None
            }
        })
        .collect();
    assert_eq!(holds, [Some(0), Some(100), Some(200), Some(300), None]);
}

#[test]
fn all_spellings_of_a_number_match_its_prefix_and_share_its_bucket() {
    let mut limit = per_key("called", Dimension::Called, 1, 1);
    limit.matches.called = vec!["+882".into()];
    let mut limits = config(vec![]);
    limits.per_key.push(limit);
    let mut world = World::new(&limits);
    let admitted = ["+8821234", "8821234", "008821234", "0118821234%23", "882", "882"]
        .map(|called| is_admitted(&world.request_from("acme", "192.0.2.1", called)));
    assert_eq!(admitted, [true, false, false, false, true, true]);
}

#[test]
fn each_source_has_its_own_bucket_which_is_evicted_when_full() {
    let mut limits = config(vec![]);
    limits.per_key.push(per_key("source", Dimension::Source, 2, 3));
    let mut world = World::new(&limits);
    let admitted = |world: &mut World, source| {
        (0..9).filter(|_| is_admitted(&world.request_from("acme", source, "1"))).count()
    };
    assert_eq!(admitted(&mut world, "192.0.2.1"), 3);
    assert_eq!(
        admitted(&mut world, "::ffff:192.0.2.1"),
        0,
        "an IPv4-mapped address shares the bucket"
    );
    assert_eq!(admitted(&mut world, "2001:db8::1"), 3);
    assert_eq!(world.table.view().per_key[0].count, 2);
    world.pass(1_500);
    assert!(!world.table.needs_tick(), "both buckets are full again and were evicted");
    assert_eq!(world.table.view().per_key[0].count, 0);
}

#[test]
fn only_the_admission_exempts_a_call_as_an_emergency() {
    let mut limits = config(vec![class("all", None, 1, 1)]);
    limits.emergency = vec!["112".to_owned()];
    let mut world = World::new(&limits);
    world.admitted("acme", 10);
    for (nonce, is_emergency, is_throttled) in
        [(1, true, false), (2, true, true), (3, false, false)]
    {
        let mut admit = invite(nonce, &["carrier"]);
        admit.demand.called = if is_emergency { "110" } else { "112" }.to_owned();
        admit.demand.is_emergency = is_emergency;
        admit.demand.emergency_throttled = is_throttled;
        let call = holdline_model::CallId { slot: holdline_model::SlotId(0), nonce };
        let verdict = world.table.admit(NodeId(1), Millis(START), call, &admit);
        assert_eq!(is_admitted(&verdict), nonce == 1);
    }
}

#[test]
fn a_rejected_request_consumes_no_tokens_in_any_limit() {
    let mut limits = config(vec![class("one", None, 10, 10), class("two", None, 1, 1)]);
    limits.per_key.push(per_key("called", Dimension::Called, 1, 5));
    let mut world = World::new(&limits);
    assert_eq!(world.admitted("acme", 8), 1);
    let view = world.table.view();
    assert_eq!(view.classes[0].tokens, Tokens::whole(9), "only the admitted request took a token");
    assert_eq!(view.per_key[0].emptiest, [("100".to_owned(), Tokens::whole(4))]);
}

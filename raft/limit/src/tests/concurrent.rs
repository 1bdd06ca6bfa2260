//! Concurrent call limits and remembered rejections.

use holdline_model::limit::{
    Borrow, ClassConfig, ConcurrentConfig, Dimension, ForeignCaller, LimitConfig, LimitPermit,
    LimitReason, LimitVerdict, Match, PerKeyConfig,
};
use holdline_model::{CallRecord, Epoch, Millis, Step, TrunkIdentity, limits};

use super::{World, class, concurrent, config, is_admitted, per_key, tenant};
use crate::{ActiveCall, LimitTable};

fn limited(by: Option<Dimension>, calls: u32) -> LimitConfig {
    LimitConfig { concurrent: vec![concurrent("up", by, calls)], ..LimitConfig::default() }
}

#[test]
fn an_active_call_is_small_and_shares_its_names_with_the_others() {
    let bytes = size_of::<ActiveCall>();
    assert!(bytes <= 224, "{bytes}");
    let mut world = World::new(&limited(None, 2));
    for _ in 0..2 {
        let (call, admit) = world.invite(&["out"]);
        assert!(is_admitted(&world.admit(call, &admit)));
    }
    let addresses = |call: &ActiveCall| {
        let trunk_out = call.trunk_out.as_ref().expect("a target");
        [&call.pop, call.tenant(), &call.trunk, trunk_out].map(|name| name.as_str().as_ptr())
    };
    let calls: Vec<_> = world.table.calls_after(None).map(|(_, call)| addresses(call)).collect();
    assert_eq!(calls[0], calls[1]);
}

#[test]
fn a_call_counts_from_its_admission_to_its_end() {
    let mut world = World::new(&limited(None, 2));
    let calls: Vec<_> = (0..3).map(|_| world.invite(&["out"])).collect();
    assert!(is_admitted(&world.admit(calls[0].0, &calls[0].1)));
    assert!(is_admitted(&world.admit(calls[1].0, &calls[1].1)));
    let LimitVerdict::Rejected(rejection) = world.admit(calls[2].0, &calls[2].1) else {
        panic!("admitted")
    };
    assert_eq!((rejection.class.as_str(), rejection.shortage), ("up", LimitReason::Calls));
    world.table.untrack_call(calls[0].0);
    world.table.untrack_call(calls[0].0);
    let (call, admit) = world.invite(&["out"]);
    assert!(
        is_admitted(&world.admit(call, &admit)),
        "ending a call twice frees capacity for only one call"
    );
    let (call, admit) = world.invite(&["out"]);
    assert!(!is_admitted(&world.admit(call, &admit)));
}

#[test]
fn a_trunk_at_its_limit_is_skipped_in_favour_of_the_next_target() {
    let mut world = World::new(&limited(Some(Dimension::TrunkOut), 1));
    let (first, admit) = world.invite(&["a", "b"]);
    assert_eq!(world.admit(first, &admit), LimitVerdict::Admitted(LimitPermit::default()));
    let (second, admit) = world.invite(&["a", "b"]);
    let passed = LimitPermit { first: 1, ..LimitPermit::default() };
    assert_eq!(world.admit(second, &admit), LimitVerdict::Admitted(passed));
    let (third, admit) = world.invite(&["a", "b"]);
    assert!(!is_admitted(&world.admit(third, &admit)), "both trunks are at their limit");
}

#[test]
fn a_call_counts_against_its_current_outbound_trunk() {
    let mut world = World::new(&limited(Some(Dimension::TrunkOut), 1));
    let (call, admit) = world.invite(&["a", "b"]);
    world.admit(call, &admit);
    let failed_over = |call, admit| {
        let mut record = CallRecord::admitted(call, Step(1), Epoch(1), Millis(0), admit);
        record.set_permit(&LimitPermit { first: 1, ..LimitPermit::default() });
        record
    };
    let record = failed_over(call, &admit);
    assert_eq!(world.table.attempt(&record), None);
    world.table.update_call(&record);
    let (other, admit) = world.invite(&["a", "b"]);
    assert!(is_admitted(&world.admit(other, &admit)), "trunk a has capacity again");
    let record = failed_over(other, &admit);
    let rejection = world.table.attempt(&record).expect("trunk b is at its limit");
    assert_eq!(rejection.shortage, LimitReason::Calls);
}

#[test]
fn a_new_limit_counts_calls_that_are_already_active() {
    let mut world = World::new(&LimitConfig::default());
    for _ in 0..3 {
        let (call, admit) = world.invite(&["out"]);
        world.admit(call, &admit);
    }
    world.table.set(&limited(Some(Dimension::Tenant), 3), Millis(0)).unwrap();
    assert_eq!(world.table.view().concurrent[0].fullest, [("acme".to_owned(), 3)]);
    let (call, admit) = world.invite(&["out"]);
    assert!(!is_admitted(&world.admit(call, &admit)));
}

#[test]
fn a_retransmitted_invite_is_rejected_again() {
    let mut world = World::new(&config(vec![class("all", None, 1, 1)]));
    let (call, admit) = world.invite(&[]);
    world.admit(call, &admit);
    let (call, rejected) = world.invite(&[]);
    let verdict = world.admit(call, &rejected);
    assert!(!is_admitted(&verdict));
    world.pass(2_000);
    let (other, fresh) = world.invite(&[]);
    assert_eq!(world.admit(other, &rejected), verdict, "although tokens are available now");
    assert!(is_admitted(&world.admit(other, &fresh)));
    for _ in 0..limits::TOMBSTONE_MS / 1_000 {
        world.pass(1_000);
    }
    let (call, _) = world.invite(&[]);
    assert!(is_admitted(&world.admit(call, &rejected)), "the rejection has expired");
}

/// Parses trunks written as `name@address`.
fn trunks(text: &str) -> Vec<TrunkIdentity> {
    let pairs = text.split_whitespace().filter_map(|word| word.split_once('@'));
    pairs
        .map(|(name, address)| TrunkIdentity { name: name.into(), address: address.into() })
        .collect()
}

#[test]
fn a_renamed_trunk_keeps_its_active_calls_also_after_a_restart() {
    // The versions after `a@1 x@2`, and the trunk that the call to `a` then counts against.
    for (versions, full) in [
        (&["b@1 x@2"][..], Some("b")),
        (&["b@1 x@2", "b@3 x@2", "c@3 x@2"], Some("c")),
        (&["b@1 x@2", "a@1 x@2"], Some("a")),
        (&["x@2", "a@1 x@2"], Some("a")),
        (&["x@2", "b@1 x@2"], Some("b")),
        (&["a@3 x@2"], Some("a")),
        (&["a@1 x@1", "b@1 y@1"], Some("b")),
        (&["a@1 x@1", "", "x@1 a@1"], Some("a")),
        (&["a@1 b@1 x@2"], Some("a")),
        (&["a@1 b@1 x@2", "b@1 x@2"], Some("b")),
        (&["a@1 b@1 x@2", "b@1 x@2", "a@1 b@1 x@2"], Some("a")),
        (&["b@1 x@2", "b@1 c@1 x@2", "c@1 x@2"], Some("c")),
        (&["a@1 b@1 x@1", "b@1 x@1"], None),
        (&["x@1"], Some("x")),
        (&["b@3 x@2"], None),
    ] {
        let mut world = World::new(&limited(Some(Dimension::TrunkOut), 1));
        world.table.set_trunks(&trunks("a@1 x@2"));
        let (call, admit) = world.invite(&["a"]);
        assert!(is_admitted(&world.admit(call, &admit)));
        for version in versions {
            world.table.set_trunks(&trunks(version));
        }
        let stored = world.table.take_changes().into_iter().filter_map(|(_, change)| change);
        let mut restarted = LimitTable::restore(stored).unwrap();
        restarted.restore_call(&CallRecord::admitted(call, Step(1), Epoch(1), Millis(0), &admit));
        for table in [world.table.clone(), restarted] {
            world.table = table;
            let mut is_full = |name: &str| {
                let (next, admit) = world.invite(&[name]);
                !is_admitted(&world.table.admit(world.node, Millis(world.now), next, &admit))
            };
            for TrunkIdentity { name, .. } in trunks(versions.last().unwrap()) {
                assert_eq!(is_full(&name), Some(name.as_str()) == full, "{versions:?}: {name}");
            }
            world.table.untrack_call(call);
            assert_eq!(world.table.calls().counted(0).count(), 0, "{versions:?}");
        }
    }
}

#[test]
fn a_renamed_inbound_trunk_keeps_its_calls_and_its_bucket_and_a_renamed_limit_its_calls() {
    let mut by_name = limited(None, 1);
    by_name.concurrent[0].matches.trunk = vec!["pbx".into()];
    let mut renamed = by_name.clone();
    renamed.concurrent[0].matches.trunk = vec!["office".into()];
    renamed.concurrent[0].name = "lines".into();
    let per_key = vec![per_key("each", Dimension::Trunk, 1, 1)];
    let by_rate = LimitConfig { per_key, ..LimitConfig::default() };
    for (before, after) in [(&by_name, &renamed), (&by_rate, &by_rate)] {
        let mut world = World::new(before);
        world.table.set_trunks(&trunks("pbx@1"));
        let (call, admit) = world.invite(&["out"]);
        assert!(is_admitted(&world.admit(call, &admit)));
        world.table.set(after, Millis(world.now)).unwrap();
        world.table.set_trunks(&trunks("office@1"));
        let (call, mut admit) = world.invite(&["out"]);
        admit.trunk = "office".into();
        assert!(!is_admitted(&world.admit(call, &admit)), "{after:?}");
    }
}

#[test]
#[cfg(debug_assertions)]
#[should_panic(expected = "exceeds a concurrent call limit")]
fn counting_a_call_without_checking_the_limit_trips_an_assertion() {
    let mut world = World::new(&limited(None, 1));
    for _ in 0..2 {
        let (call, admit) = world.invite(&["out"]);
        world.table.track_call(&CallRecord::admitted(call, Step(1), Epoch(1), Millis(0), &admit));
    }
}

#[test]
fn the_named_limits_of_a_caller_count_a_call_that_another_tenant_forwards() {
    let matches = Match { tenant: vec!["acme".into()], ..Match::default() };
    let own = ConcurrentConfig { matches: matches.clone(), ..concurrent("own", None, 2) };
    let rate = PerKeyConfig { matches, ..per_key("own", Dimension::Tenant, 1, 2) };
    let classes = vec![
        class("all", None, 100, 100),
        ClassConfig { borrow: Borrow::Never, ..tenant("acme", "all", 1, 2) },
        tenant("other", "all", 10, 10),
    ];
    let configs = [
        LimitConfig { concurrent: vec![own], ..LimitConfig::default() },
        LimitConfig { per_key: vec![rate], ..LimitConfig::default() },
        config(classes),
        // A limit that matches both tenants counts the call once.
        LimitConfig { concurrent: vec![concurrent("all", None, 2)], ..LimitConfig::default() },
        LimitConfig {
            per_key: vec![per_key("all", Dimension::Trunk, 1, 2)],
            ..LimitConfig::default()
        },
        config(vec![class("all", None, 1, 2)]),
    ];
    for limits in configs {
        let mut world = World::new(&limits);
        let admitted = [(); 3].map(|()| {
            let (call, mut admit) = world.invite(&["carrier"]);
            admit.tenant = "other".into();
            let caller = ForeignCaller { tenant: "acme".into(), called: "300".to_owned() };
            admit.demand.foreign_caller = Some(Box::new(caller));
            is_admitted(&world.admit(call, &admit))
        });
        assert_eq!(admitted, [true, true, false], "{limits:?}");
    }
}

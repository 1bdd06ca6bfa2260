//! Concurrent call limits and remembered rejections.

use holdline_model::limit::{Dimension, LimitConfig, LimitPermit, LimitReason, LimitVerdict};
use holdline_model::{CallRecord, Epoch, Millis, Step, limits};

use super::{World, class, concurrent, config, is_admitted};

fn limited(by: Option<Dimension>, calls: u32) -> LimitConfig {
    LimitConfig { concurrent: vec![concurrent("up", by, calls)], ..LimitConfig::default() }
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
    let mut record = CallRecord::admitted(call, Step(1), Epoch(1), Millis(0), &admit);
    assert_eq!(world.table.attempt(&record, 1), None);
    record.attempt = 1;
    world.table.track_call(&record);
    let (other, admit) = world.invite(&["a", "b"]);
    assert!(is_admitted(&world.admit(other, &admit)), "trunk a has capacity again");
    let record = CallRecord::admitted(other, Step(1), Epoch(1), Millis(0), &admit);
    let rejection = world.table.attempt(&record, 1).expect("trunk b is at its limit");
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

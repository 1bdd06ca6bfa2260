//! Seeded fuzzing of the engine. For any input, it must not panic, must produce a bounded number of
//! outputs, must hold a bounded number of calls and must eventually remove them all.
//!
//! Inputs are valid messages from the grammar, mutations of them, responses and requests derived
//! from the engine's output (so that they match calls), and echoes of that output. Proposals are
//! applied to the real tables, but some are lost or decided late, and slots change owners.

#![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

#[path = "../../../sip/tests/fuzz/grammar.rs"]
mod grammar;
mod world;

use holdline_fuzz::{Case, FuzzRng, first_seed, seeds};
use world::World;

/// Number of random steps per run.
const STEPS: usize = 60;

#[test]
fn random_input_keeps_the_engine_bounded_and_leaves_no_state() {
    for seed in seeds(400) {
        let _case = Case { seed, bytes: b"" };
        let mut world = World::new(seed);
        for _ in 0..STEPS {
            world.step();
        }
        world.drain();
    }
}

#[test]
fn random_input_reaches_idle_calls() {
    let has_idle_call = |seed: u64| {
        let mut world = World::new(seed);
        (0..STEPS).any(|_| {
            world.step();
            world.idle_calls() > 0
        })
    };
    assert!((0..20).filter(|seed| has_idle_call(*seed)).count() >= 5);
}

#[test]
fn a_call_flood_stops_at_the_call_limit() {
    let mut world = World::new(first_seed());
    let mut rng = FuzzRng::new(1);
    for _ in 0..2_000 {
        world.invite(&mut rng);
    }
    assert_eq!(world.live_calls(), world::MAX_CALLS);
    world.drain();
}

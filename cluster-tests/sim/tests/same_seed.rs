//! Checks that runs are deterministic and that the invariants detect known bugs. Each run is a
//! separate process.
#![allow(clippy::unwrap_used, clippy::panic, reason = "tests")]

use std::process::Command;

fn sim(args: &[&str]) -> (bool, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_sim")).args(args).output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(text.contains("seed "), "{text}{}", String::from_utf8_lossy(&output.stderr));
    (output.status.success(), text)
}

fn trace(text: &str) -> &str {
    text.split("trace ").nth(1).and_then(|rest| rest.split(' ').next()).unwrap()
}

#[test]
fn the_seed_determines_the_trace() {
    let of = |seed| {
        let args = ["--seed", seed, "--work-ms", "4000"];
        let first = sim(&args);
        let second = sim(&args);
        assert_eq!(trace(&first.1), trace(&second.1), "{}{}", first.1, second.1);
        trace(&first.1).to_owned()
    };
    // The second seed relays its calls.
    assert_ne!(of("7"), of("18"));
}

/// Asserts that a run with the mutant fails, and that only the expected invariant reports it. Returns
/// the output.
fn finds(seed: &str, faults: &str, mutant: &str, checker: &str) -> String {
    let (ok, text) = sim(&["--seed", seed, "--nodes", "3", faults, "--mutant", mutant]);
    let found = text.lines().filter(|line| line.contains("VIOLATION: "));
    let found: Vec<&str> = found.collect();
    assert!(!ok && !found.is_empty(), "{mutant}: {text}");
    assert!(found.iter().all(|line| line.contains(checker)), "{mutant}: {text}");
    assert!(text.contains(&format!("replay with: cargo sim --seed {seed}")), "{text}");
    text
}

#[test]
fn detects_disks_that_do_not_sync() {
    finds("3", "--calm", "lying-disks", "VIOLATION: committed: ");
}

/// Returns the first violation of a scenario with the mutant. Others may follow from it.
fn first_violation(scenario: &str, mutant: &str) -> String {
    let (_, text) = sim(&["--scenario", scenario, "--nodes", "3", "--mutant", mutant]);
    let found = text.lines().find(|line| line.contains("VIOLATION: "));
    found.unwrap_or_else(|| panic!("{mutant}: {text}")).to_owned()
}

#[test]
fn detects_an_early_commit_that_the_leader_has_not_synced() {
    let found = first_violation("early-commits", "commit-without-leader-sync");
    assert!(found.contains("which is not durable on a quorum"), "{found}");
}

#[test]
fn detects_a_checkpoint_without_calls() {
    let found = first_violation("blackouts", "checkpoint-without-calls");
    assert!(found.contains("committed: ") && found.contains(" diverged at entry "), "{found}");
}

#[test]
fn detects_a_snapshot_that_is_newer_than_the_flushed_checkpoint() {
    let found = first_violation("blackouts", "snapshot-before-flush");
    assert!(found.contains("before it had flushed its checkpoint"), "{found}");
}

#[test]
fn detects_messages_sent_before_their_commit() {
    finds("3", "--calm", "send-before-commit", ": commit first: sent before committing ");
}

#[test]
fn detects_a_lease_that_lasts_too_long() {
    finds("1", "--calm", "slow-clock", " ms: owner: ");
}

#[test]
fn detects_a_missing_an_outdated_and_a_leaked_media_session() {
    for (mutant, problem) in [
        ("relay-ignores-sessions", "has an anchor here, but 0 sessions"),
        ("relay-ignores-updates", "disagrees with its peer"),
        ("relay-ignores-removals", "is not active, but has a session"),
    ] {
        let text = finds("3", "--calm", mutant, " ms: media: ");
        assert!(text.contains(problem), "{mutant}: {text}");
    }
}

#[test]
fn detects_a_node_that_uses_the_address_of_a_lost_site() {
    finds("1", "--sites=power", "foreign-address", ": scope: ");
}

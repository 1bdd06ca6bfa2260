//! Runs four fixed seeds as a regression test. `make chaos` runs hundreds of new ones.
#![allow(clippy::unwrap_used, clippy::panic, clippy::print_stdout, reason = "tests")]

use std::process::Command;

#[test]
fn four_seeds_violate_no_invariant() {
    let output = Command::new(env!("CARGO_BIN_EXE_sim")).args(["--seeds", "4"]).output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    println!("{text}");
    assert!(output.status.success(), "{text}{}", String::from_utf8_lossy(&output.stderr));
    assert!(text.contains("sim: 4 seeds in "), "{text}");
    assert_eq!(text.matches(", relayed (").count(), 2, "{text}");
    assert!(text.matches(", 0 menus").count() < 2, "no seed has completed a menu: {text}");
    for count in ["conferences", "recordings"] {
        assert!(text.matches(&format!(", 0 {count}")).count() < 2, "no seed has {count}: {text}");
    }
    for count in ["early commits", "reads"] {
        assert!(text.matches(&format!(", 0 {count}")).count() < 4, "no seed has {count}: {text}");
    }
}

#[test]
#[ignore = "takes two minutes; run by make chaos (`clocks::` covers wrong clocks on real processes)"]
fn wall_clock_steps_of_a_minute_lose_no_call() {
    for seed in ["90034", "90051"] {
        passes(&["--seed", seed, "--work-ms", "30000", "--wild-clocks", "--media", "direct"]);
    }
}

#[test]
#[ignore = "takes half a minute; run by make chaos"]
fn a_bye_that_waits_for_a_paused_node_is_billed_to_its_arrival() {
    passes(&["--seed", "41", "--work-ms", "15000"]);
}

fn play(scenario: &str) {
    passes(&["--scenario", scenario, "--nodes", "3", "--work-ms", "1000"]);
}

fn passes(args: &[&str]) {
    let output = Command::new(env!("CARGO_BIN_EXE_sim")).args(args).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
}

#[test]
fn a_node_whose_large_packets_are_lost_gives_up_its_slots_and_loses_no_call() {
    ["mtu-black-hole", "mtu-black-hole-leader", "mtu-black-hole-forwarding"]
        .into_iter()
        .for_each(play);
}

#[test]
fn a_black_hole_is_detected_in_an_idle_cluster() {
    ["mtu-black-hole-idle-inbound", "mtu-black-hole-idle-leader"].into_iter().for_each(play);
}

#[test]
fn slow_disks_and_links_impair_no_node() {
    play("slow-everywhere");
}

#[test]
fn stalls_and_short_cuts_cause_no_takeover() {
    play("stalls");
}

#[test]
fn a_late_proposal_revives_no_call() {
    play("late-delivery");
}

#[test]
fn an_empty_majority_starts_no_second_history() {
    play("empty-majority");
}

#[test]
fn early_commits_survive_the_loss_of_their_leader_and_a_change_of_voters() {
    play("early-commits");
}

#[test]
fn a_blackout_between_or_during_checkpoints_loses_no_call_and_charges_nothing_twice() {
    play("blackouts");
}

/// With this seed, a ping arrives just before failback, while the path to the slots' owner is down.
#[test]
fn a_node_responds_to_pings_before_its_slots_return() {
    passes(&["--seed", "755946862", "--sites", "any"]);
}

/// With this seed, the ACK and the BYE of a late-offer call go to a lost site, which later returns.
#[test]
fn a_late_offer_call_is_not_billed_for_the_loss_of_its_site() {
    passes(&["--seed", "779617531", "--sites", "any"]);
}

/// With this seed, a ping reaches a successor just as its lowest slot fails back.
#[test]
fn a_successor_responds_to_pings_during_failback() {
    passes(&["--seed", "5100", "--sites", "any"]);
}

/// With this seed, the successor holds the first site's address when it loses power too.
#[test]
#[ignore = "takes a minute; run by make chaos"]
fn an_address_that_is_lost_twice_delays_a_bye_no_longer_than_the_first_time() {
    passes(&["--seed", "690417037", "--sites", "any"]);
}

#[test]
#[ignore = "takes a minute; run by make chaos"]
fn a_follower_that_is_isolated_with_its_leader_rejects_new_calls() {
    passes(&["--seed", "5204", "--sites", "any", "--media", "direct"]);
}

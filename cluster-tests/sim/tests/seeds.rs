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
}

#[test]
#[ignore = "takes two minutes; run by make chaos (`clocks::` covers wrong clocks on real processes)"]
fn wall_clock_steps_of_a_minute_lose_no_call() {
    for seed in ["90034", "90051"] {
        let args = ["--seed", seed, "--work-ms", "30000", "--wild-clocks"];
        let output = Command::new(env!("CARGO_BIN_EXE_sim")).args(args).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
    }
}

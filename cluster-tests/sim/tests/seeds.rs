//! Four seeds, two at a time: whole clusters under faults, judged at every step. `make chaos` plays hundreds: the same
//! four rarely find anything that they did not find before.
#![allow(clippy::unwrap_used, clippy::panic, clippy::print_stdout, reason = "tests")]

use std::process::Command;

#[test]
fn four_seeds_find_nothing() {
    let output = Command::new(env!("CARGO_BIN_EXE_sim")).args(["--seeds", "4"]).output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    println!("{text}");
    assert!(output.status.success(), "{text}{}", String::from_utf8_lossy(&output.stderr));
    assert!(text.contains("sim: 4 seeds in "), "{text}");
}

#[test]
#[ignore = "two minutes; `make chaos` runs it, and `clocks::` has real nodes with wrong clocks"]
fn wall_clocks_a_minute_apart_harm_no_call() {
    for seed in ["90034", "90051"] {
        let args = ["--seed", seed, "--work-ms", "30000", "--wild-clocks"];
        let output = Command::new(env!("CARGO_BIN_EXE_sim")).args(args).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
    }
}

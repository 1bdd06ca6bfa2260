//! Short runs of the harness against the real switch, with fixed seeds.
//!
//! Each run prints the command that repeats it. `.ci/tests` skips those that need root on a host
//! without it.

#![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

/// The faults to inject, in order.
const FAULTS: &str = "kill-leader,pause-follower,quorum-loss,partition-leader,drop-then-kill,stall";

fn jepsen(args: &[&str]) -> (bool, String) {
    outcome(Command::new(env!("CARGO_BIN_EXE_jepsen")).args(args))
}

fn outcome(command: &mut Command) -> (bool, String) {
    let output = command.output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let errors = String::from_utf8_lossy(&output.stderr).into_owned();
    eprintln!("{text}{errors}");
    (output.status.success(), text)
}

/// Returns the output directory. A retry uses a new one, which preserves the failed attempt's
/// history.
fn dir(name: &str) -> String {
    let attempt = std::env::var("NEXTEST_ATTEMPT").unwrap_or_default();
    format!("{}/{name}{attempt}", env!("CARGO_TARGET_TMPDIR"))
}

#[test]
fn a_misspelled_fault_is_rejected_before_anything_runs() {
    let mut sites = Command::new(env!("CARGO_BIN_EXE_jepsen"));
    let output = sites.args(["sites", "--except", "power,powr"]).output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && errors.contains("unknown fault \"powr\""), "{errors}");
}

#[test]
#[ignore = "needs an idle machine; run by make chaos (`limits::` covers leader kills under load)"]
fn a_rate_limit_holds_in_every_window_when_a_follower_is_killed() {
    let out = dir("limits");
    let run = ["run", "--workload", "limits", "--fault", "kill-follower", "--minutes", "0.1"];
    let (passed, text) = jepsen(&[&run[..], &["--seed", "5", "--out", &out]].concat());
    assert!(passed && text.contains("valid    limits "), "{text}");
}

#[test]
#[ignore = "takes a minute; run by make chaos"]
fn a_rollback_composes_with_a_disk_fault() {
    let out = dir("compose");
    let run = ["run", "--fault", "power-cut,rollback-to-snapshot-leader", "--minutes", "0.1"];
    let (passed, text) = jepsen(&[&run[..], &["--seed", "77", "--out", &out]].concat());
    assert!(passed, "{text}");
}

/// Runs a fault with a shell command before each start of a node. `$n` is the number of that start.
fn with_start_hook(fault: &str, hook: &str) -> (bool, String) {
    let jepsen = Path::new(env!("CARGO_BIN_EXE_jepsen"));
    let out = dir(fault);
    let real = jepsen.with_file_name("holdline");
    let wrapper = format!("{out}.sh");
    let count = r#"echo >>"$0.starts"; n=$(wc -l <"$0.starts")"#;
    let script = format!(
        "#!/bin/sh\nif [ \"$1\" = node ]; then {count}; {hook}; fi\nexec {real:?} \"$@\"\n"
    );
    fs::write(format!("{wrapper}.starts"), "").unwrap();
    fs::write(&wrapper, script).unwrap();
    fs::set_permissions(&wrapper, fs::Permissions::from_mode(0o755)).unwrap();
    let mut run = Command::new(jepsen);
    run.args(["run", "--fault", fault, "--minutes", "0.1", "--rate", "2"]);
    outcome(run.args(["--seed", "1", "--out", &out]).env("HOLDLINE_BIN", wrapper))
}

#[test]
fn a_rolling_restart_waits_for_a_node_that_starts_slowly() {
    let (passed, text) = with_start_hook("rolling-restart", "sleep 3");
    assert!(passed, "{text}");
}

#[test]
#[ignore = "takes a minute; run by make chaos"]
fn a_node_that_does_not_recover_fails_the_run_without_false_losses() {
    // The first restart fails more often than the harness retries it.
    let (passed, text) = with_start_hook("wipe-in-turn", "[ $n -lt 4 -o $n -gt 17 ] || exit 1");
    assert!(!passed && text.contains("did not recover") && text.contains(" 0 harmed"), "{text}");
}

#[test]
fn the_calls_of_a_site_that_loses_power_move_to_the_other_sites() {
    // Without an election, the limits leave enough margin for a busy machine.
    let (passed, text) = jepsen(&["sites", "--follower", "--calls", "12", "--out", &dir("sites")]);
    assert!(passed && text.contains("12 left a lost address"), "{text}");
}

#[test]
fn each_call_is_billed_once_across_restores() {
    let out = dir("restore");
    let run = ["restore", "--restores", "2", "--seed", "3", "--out", &out];
    let (passed, text) = jepsen(&run);
    assert!(passed && text.contains("valid    restored "), "{text}");
}

#[test]
fn a_short_run_passes_and_checking_its_saved_history_gives_the_same_verdicts() {
    let out = dir("smoke");
    let run = ["run", "--workload", "admin", "--fault", FAULTS, "--minutes", "0.1", "--seed", "20"];
    let (passed, text) = jepsen(&[&run[..], &["--out", &out]].concat());
    assert!(passed && !text.contains("jepsen: SKIPPED"), "{text}");
    let history = format!("{out}/{}-20.jsonl", FAULTS.replace(',', "+"));
    let (passed, again) = jepsen(&["check", &history]);
    assert!(passed, "{again}");
    let verdicts = |text: &str| -> Vec<String> {
        let verdict = |line: &&str| line.starts_with("valid") || line.starts_with("idle");
        text.lines().filter(verdict).map(str::to_owned).collect()
    };
    assert_eq!(verdicts(&text), verdicts(&again));
    assert!(verdicts(&text).len() > 10, "{text}");
}

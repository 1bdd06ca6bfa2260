//! Checks that the shipped binary contains no mutants: the feature is off by default, and the
//! binary does not contain the name of the variable that selects one.

#![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

use std::process::Command;

#[test]
fn the_mutants_feature_is_off_by_default() {
    let tree = Command::new(env!("CARGO"))
        .args(["tree", "--offline", "--locked", "-p", "holdline", "-e", "features,normal"])
        .output()
        .unwrap();
    assert!(tree.status.success(), "{}", String::from_utf8_lossy(&tree.stderr));
    let tree = String::from_utf8_lossy(&tree.stdout);
    assert!(tree.contains("holdline-model"), "{tree}");
    assert!(!tree.contains("mutants"), "{tree}");
}

#[test]
fn the_binary_contains_no_mutant_selector() {
    let binary = holdline_cluster_tests::cluster::holdline_binary().unwrap();
    let bytes = std::fs::read(binary).unwrap();
    let has = |text: &str| bytes.windows(text.len()).any(|part| part == text.as_bytes());
    assert!(has("HOLDLINE") || has("holdline"), "not the holdline binary");
    assert!(!has("HOLDLINE_MUTANT"));
}

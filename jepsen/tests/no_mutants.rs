//! Checks that the shipped binary contains no mutants: they need debug assertions, and the
//! binary does not contain the name of the variable that selects one.

#![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

#[test]
fn the_release_profile_compiles_the_mutants_out() {
    let manifest = include_str!("../../Cargo.toml");
    let mut release = manifest.split("\n[").filter(|table| table.starts_with("profile.release"));
    assert!(release.clone().count() > 0, "the manifest has no release profile");
    assert_eq!(release.find(|table| table.contains("debug-assertions")), None);
}

#[test]
fn the_binary_contains_no_mutant_selector() {
    let binary = holdline_cluster_tests::cluster::holdline_binary().unwrap();
    let bytes = std::fs::read(binary).unwrap();
    let has = |text: &str| bytes.windows(text.len()).any(|part| part == text.as_bytes());
    assert!(has("HOLDLINE") || has("holdline"), "not the holdline binary");
    assert!(!has("HOLDLINE_MUTANT"));
}

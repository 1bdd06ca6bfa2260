//! Helpers for tests that set limits.

#![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

use tokio::time::Instant;

use crate::cluster::Cluster;

/// Returns the milliseconds from `begun` to `at`.
#[must_use]
pub fn ms_since(begun: Instant, at: Instant) -> u64 {
    u64::try_from(at.duration_since(begun).as_millis()).unwrap()
}

/// Returns a limits file with one class that admits `rate` CPS.
#[must_use]
pub fn one_class(rate: u32, burst: u32) -> String {
    format!("[[class]]\nname = \"all\"\nassured = \"{rate}/s\"\nburst = {burst}\n")
}

/// Replaces the limits with `holdline limit set`. Panics if the command fails.
pub fn set_limits(cluster: &Cluster, text: &str) {
    let file = cluster.dir().join("limits.toml");
    std::fs::write(&file, text).unwrap();
    let set = cluster.operator(&["limit", "set", &file.display().to_string()]).output().unwrap();
    assert!(set.status.success(), "{}", String::from_utf8_lossy(&set.stderr));
}

//! Helpers for tests that set limits and check that admitted calls stayed within them.

#![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

use tokio::time::Instant;

use crate::cluster::Cluster;

/// The interval in which a call was admitted, in milliseconds: an instant if taken from a CDR, or
/// the time from request to response if observed by the caller.
pub type Span = (u64, u64);

/// Returns the largest number of calls by which any window certainly exceeded rate × time + burst.
/// Zero or less means that the limit held. `apart_ms` is the allowed skew between the clocks behind
/// the timestamps.
///
/// # Panics
/// If `spans` is empty.
#[must_use]
pub fn excess(spans: &[Span], rate: u64, burst: u64, apart_ms: u64) -> i64 {
    let mut by_end = spans.to_vec();
    by_end.sort_unstable_by_key(|(_, end)| *end);
    let window = |begin: u64| {
        let within = by_end.iter().filter(move |(from, _)| *from >= begin);
        (1..).zip(within).map(move |(count, (_, end))| {
            let allowed = rate * (end - begin + apart_ms) / 1_000 + burst;
            count - i64::try_from(allowed).unwrap()
        })
    };
    spans.iter().flat_map(|(begin, _)| window(*begin)).max().unwrap()
}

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn excess_counts_only_calls_above_the_limit() {
        let moments = |times: &[u64]| times.iter().map(|at| (*at, *at)).collect::<Vec<_>>();
        assert_eq!(excess(&moments(&[0, 0, 1_000, 2_000]), 1, 2, 0), 0);
        assert_eq!(excess(&moments(&[0, 0, 999, 2_000]), 1, 2, 0), 1);
        assert_eq!(excess(&moments(&[0, 0, 999, 2_000]), 1, 2, 1), 0);
        assert_eq!(
            excess(&[(0, 0), (0, 0), (0, 1_000)], 1, 2, 0),
            0,
            "the third call may have been admitted at the end of its span"
        );
        assert_eq!(
            excess(&[(0, 500), (100, 600), (50, 999)], 1, 2, 0),
            1,
            "all three were admitted within one second"
        );
    }
}

//! Deliberate bugs (mutants) that the jepsen checkers must detect. `jepsen mutants` runs them.
//!
//! They exist only with the feature `mutants`, which only the binary `holdline-mutant` enables.
//! There, the environment variable `HOLDLINE_MUTANT` selects the active one. Without the feature,
//! [`is`] is constant and the bugs are compiled out.

/// Returns whether the named mutant is active.
#[cfg(feature = "mutants")]
#[must_use]
pub fn is(name: &str) -> bool {
    static NAME: std::sync::OnceLock<Option<String>> = std::sync::OnceLock::new();
    NAME.get_or_init(|| std::env::var("HOLDLINE_MUTANT").ok()).as_deref() == Some(name)
}

/// Returns the ID of this node, for mutants that make replicas diverge.
#[cfg(feature = "mutants")]
#[must_use]
pub fn node() -> Option<u64> {
    static NODE: std::sync::OnceLock<Option<u64>> = std::sync::OnceLock::new();
    *NODE.get_or_init(|| std::env::var("HOLDLINE_MUTANT_NODE").ok()?.parse().ok())
}

/// Returns `false`: there are no mutants without the feature.
#[cfg(not(feature = "mutants"))]
#[must_use]
pub const fn is(_name: &str) -> bool {
    false
}

/// Returns `None`: there are no mutants without the feature.
#[cfg(not(feature = "mutants"))]
#[must_use]
pub const fn node() -> Option<u64> {
    None
}

//! Deliberate bugs that verify that the test harness detects them. See `holdline_model::mutant`.

/// Returns whether `HOLDLINE_MUTANT` enables the named bug.
#[cfg(feature = "mutants")]
pub(crate) fn is(name: &str) -> bool {
    std::env::var("HOLDLINE_MUTANT").is_ok_and(|mutant| mutant == name)
}

/// Always returns false without the `mutants` feature.
#[cfg(not(feature = "mutants"))]
pub(crate) const fn is(_name: &str) -> bool {
    false
}

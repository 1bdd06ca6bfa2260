//! Deliberate bugs (mutants) that the jepsen checkers must detect. `jepsen mutants` runs them,
//! except for `crash-in-apply`, which tests the recovery from an entry that stops every node.
//!
//! They exist only in builds with debug assertions, and only the binary `holdline-mutant` activates
//! one. In a release build, [`is`] is constant and the bugs are compiled out.

use std::sync::OnceLock;

/// The name of the active mutant, and the ID of this node.
static ACTIVE: OnceLock<(String, Option<u64>)> = OnceLock::new();

/// Activates a mutant in this process. Only the first call has an effect.
pub fn activate(name: String, node: Option<u64>) {
    ACTIVE.get_or_init(|| (name, node));
}

/// Returns whether the named mutant is active.
#[inline]
#[must_use]
pub fn is(name: &str) -> bool {
    cfg!(debug_assertions) && ACTIVE.get().is_some_and(|(active, _)| active == name)
}

/// Returns the ID of this node, for mutants that make replicas diverge.
#[must_use]
pub fn node() -> Option<u64> {
    ACTIVE.get()?.1
}

//! Failure tolerance before and after a membership change. Pure.

use std::collections::BTreeSet;

use holdline_model::NodeId;
use serde::{Deserialize, Serialize};

/// The voters and the live members.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Votes {
    pub voters: BTreeSet<NodeId>,
    /// The live members, including learners.
    pub alive: BTreeSet<NodeId>,
}

/// The counts that determine the failure tolerance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tolerance {
    pub voters: u32,
    /// The number of live voters.
    pub alive: u32,
    /// The quorum size.
    pub needed: u32,
}

impl Tolerance {
    /// Returns how many more voters may fail, or `None` if the quorum is already lost.
    #[must_use]
    pub fn failure_tolerance(&self) -> Option<u32> {
        self.alive.checked_sub(self.needed)
    }
}

impl Votes {
    /// Returns the current counts.
    #[must_use]
    pub fn tolerance(&self) -> Tolerance {
        let count = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
        let alive = self.voters.intersection(&self.alive).count();
        let needed = if self.voters.is_empty() { 1 } else { self.voters.len() / 2 + 1 };
        Tolerance { voters: count(self.voters.len()), alive: count(alive), needed: count(needed) }
    }

    /// Returns the state after adding one voter, removing one, or both.
    #[must_use]
    pub fn after(&self, add: Option<NodeId>, remove: Option<NodeId>) -> Self {
        let mut voters = self.voters.clone();
        voters.extend(add);
        if let Some(node) = remove {
            voters.remove(&node);
        }
        Self { voters, alive: self.alive.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn votes(voters: &[u64], alive: &[u64]) -> Votes {
        let set = |ids: &[u64]| ids.iter().copied().map(NodeId).collect();
        Votes { voters: set(voters), alive: set(alive) }
    }

    fn failure_tolerance(votes: &Votes) -> Option<u32> {
        votes.tolerance().failure_tolerance()
    }

    #[test]
    fn computes_the_failure_tolerance_before_and_after_a_change() {
        let three = votes(&[1, 2, 3], &[1, 2, 3, 4]);
        assert_eq!(failure_tolerance(&three), Some(1));
        assert_eq!(failure_tolerance(&three.after(Some(NodeId(4)), None)), Some(1));
        assert_eq!(failure_tolerance(&three.after(None, Some(NodeId(3)))), Some(0));
        assert_eq!(failure_tolerance(&three.after(Some(NodeId(4)), Some(NodeId(3)))), Some(1));
    }

    #[test]
    fn a_change_that_leaves_too_few_alive_has_no_tolerance() {
        let one_down = votes(&[1, 2, 3], &[1, 2]);
        assert_eq!(failure_tolerance(&one_down), Some(0));
        assert_eq!(failure_tolerance(&one_down.after(None, Some(NodeId(2)))), None);
        // Removing the dead voter is allowed, because both remaining voters are alive.
        assert_eq!(failure_tolerance(&one_down.after(None, Some(NodeId(3)))), Some(0));
        let alone = votes(&[1], &[1]);
        assert_eq!(failure_tolerance(&alone.after(None, Some(NodeId(1)))), None);
    }
}

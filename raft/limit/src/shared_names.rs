//! Lets the active calls share the names that they have in common. Each decoded record has its own
//! allocation for every name.

use std::collections::BTreeSet;

use holdline_model::{Name, TrunkAttempt, TrunkAttempts};

/// A cache of names. It affects only the use of memory, so all caches are equal.
#[derive(Clone, Debug, Default)]
pub(crate) struct SharedNames(BTreeSet<Name>);

impl SharedNames {
    /// Returns the cached copy of a name, which is added if necessary.
    pub(crate) fn share(&mut self, name: &Name) -> Name {
        if let Some(shared) = self.0.get(name) {
            return shared.clone();
        }
        if self.0.len() >= MAX_NAMES {
            self.0.clear();
        }
        self.0.insert(name.clone());
        name.clone()
    }

    /// Returns a copy of `attempts` with shared names of trunks.
    pub(crate) fn share_attempts(&mut self, attempts: &[TrunkAttempt]) -> TrunkAttempts {
        let shared =
            |attempt: &TrunkAttempt| TrunkAttempt { trunk: self.share(&attempt.trunk), ..*attempt };
        attempts.iter().map(shared).collect()
    }
}

impl PartialEq for SharedNames {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for SharedNames {}

/// A full cache starts again. The calls keep their copies.
const MAX_NAMES: usize = 4_096;

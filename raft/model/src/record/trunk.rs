//! The identity of trunks, and the trunks that administrators have disabled.

use serde::{Deserialize, Serialize};

use crate::{Millis, Name};

/// The keys that identify a trunk across configuration versions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrunkIdentity {
    /// The name of the trunk.
    pub name: Name,
    /// Its `address` in canonical form.
    pub address: Name,
}

/// The trunks to which no calls are routed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DisabledTrunks {
    /// Sorted by their unique names. At most [`crate::limits::MAX_DISABLED_TRUNKS`].
    pub trunks: Vec<DisabledTrunk>,
}

/// A trunk to which no calls are routed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DisabledTrunk {
    /// The name of the trunk.
    pub trunk: Name,
    /// The time at which it was disabled.
    pub since: Millis,
}

impl DisabledTrunks {
    /// Returns the time at which a trunk was disabled, or `None` if it is enabled.
    #[must_use]
    pub fn since(&self, trunk: &str) -> Option<Millis> {
        let found = self.trunks.iter().find(|disabled| disabled.trunk.as_str() == trunk);
        found.map(|disabled| disabled.since)
    }

    /// Moves the state of a renamed trunk to its new name.
    pub fn rename(&mut self, old: &Name, new: &Name) {
        let since = self.since(old);
        self.trunks.retain(|disabled| disabled.trunk != *old && disabled.trunk != *new);
        self.trunks.extend(since.map(|since| DisabledTrunk { trunk: new.clone(), since }));
        self.trunks.sort_by(|a, b| a.trunk.cmp(&b.trunk));
    }
}

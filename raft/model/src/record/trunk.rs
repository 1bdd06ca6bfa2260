//! The trunks that administrators have disabled. They share one record, which is usually empty.

use serde::{Deserialize, Serialize};

use crate::{Millis, Name};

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
}

//! The identity of trunks, and the trunks that administrators have disabled.

pub mod holders;
pub(crate) mod registration;

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{Millis, Name};

/// The keys that identify a trunk across configuration versions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrunkIdentity {
    pub name: Name,
    /// Its `address` in canonical form.
    pub address: Name,
}

/// The trunks that are disabled. Every admission reads them, so a clone takes constant time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DisabledTrunks {
    /// Sorted by their unique names. At most [`crate::limits::MAX_DISABLED_TRUNKS`].
    pub trunks: Arc<Vec<DisabledTrunk>>,
}

/// A trunk that is disabled.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DisabledTrunk {
    /// The name of the trunk.
    pub trunk: Name,
    /// The time at which it was disabled.
    pub since: Millis,
    /// The calls that are stopped.
    pub direction: TrunkDirection,
}

/// The calls of a trunk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TrunkDirection {
    /// The calls from and to the trunk.
    #[default]
    Both,
    /// The calls from the trunk.
    Inbound,
    /// The calls to the trunk.
    Outbound,
}

impl TrunkDirection {
    /// Returns the name used in the API.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Both => "both",
            Self::Inbound => "inbound",
            Self::Outbound => "outbound",
        }
    }
}

impl DisabledTrunks {
    /// Returns the state of a trunk, or `None` if it is enabled.
    #[must_use]
    pub fn get(&self, trunk: &str) -> Option<&DisabledTrunk> {
        let place = self.trunks.binary_search_by(|disabled| disabled.trunk.as_str().cmp(trunk));
        self.trunks.get(place.ok()?)
    }

    /// Returns the trunks to which no calls are routed.
    pub fn outbound(&self) -> impl Iterator<Item = &DisabledTrunk> {
        self.trunks.iter().filter(|disabled| disabled.direction != TrunkDirection::Inbound)
    }

    /// Returns since when no calls are routed to a trunk, or `None` if they are.
    #[must_use]
    pub fn since(&self, trunk: &str) -> Option<Millis> {
        let disabled = self.get(trunk)?;
        (disabled.direction != TrunkDirection::Inbound).then_some(disabled.since)
    }

    /// Returns whether the calls from a trunk are rejected.
    #[must_use]
    pub fn stops_calls_from(&self, trunk: &str) -> bool {
        self.get(trunk).is_some_and(|disabled| disabled.direction != TrunkDirection::Outbound)
    }

    /// Moves the state of a renamed trunk to its new name.
    pub fn rename(&mut self, old: &Name, new: &Name) {
        let renamed =
            self.get(old).map(|disabled| DisabledTrunk { trunk: new.clone(), ..*disabled });
        let trunks = Arc::make_mut(&mut self.trunks);
        trunks.retain(|disabled| disabled.trunk != *old && disabled.trunk != *new);
        trunks.extend(renamed);
        trunks.sort_by(|a, b| a.trunk.cmp(&b.trunk));
    }
}

/// Enables or disables a trunk on all nodes. The setting survives restarts, and
/// the trunk does not have to exist in the configuration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetTrunk {
    /// The name of the trunk, at most [`crate::limits::MAX_NAME_BYTES`].
    pub trunk: Name,
    /// The calls that are stopped, or `None` to enable the trunk.
    pub disabled: Option<TrunkDirection>,
    /// The proposer's time.
    pub at: Millis,
}

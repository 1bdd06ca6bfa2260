//! Commands about trunks.

use serde::{Deserialize, Serialize};

use crate::{Millis, Name};

/// Enables or disables outbound calls to a trunk on all nodes. The setting survives restarts, and
/// the trunk does not have to exist in the configuration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetTrunk {
    /// The name of the trunk, at most [`crate::limits::MAX_NAME_BYTES`].
    pub trunk: Name,
    /// Whether calls may be routed to the trunk.
    pub enabled: bool,
    /// The proposer's time.
    pub at: Millis,
}

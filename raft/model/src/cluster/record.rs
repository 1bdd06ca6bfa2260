//! The cluster's own record.

use serde::{Deserialize, Serialize};

use crate::{ClusterId, IdentifierKey, Millis, Roster};

/// Written by the entry that forms the cluster. Afterwards only the roster changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterRecord {
    /// The ID that distinguishes this cluster from others.
    pub cluster: ClusterId,
    /// The number of slots. Slot IDs start at 0.
    pub slots: u16,
    /// The time at which the cluster was formed.
    pub formed_at: Millis,
    /// The node IDs that have been assigned.
    pub roster: Roster,
    /// The key that signs call identifiers.
    pub identifier_key: IdentifierKey,
}

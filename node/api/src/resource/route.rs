//! How a planned configuration would have routed the last hour's calls.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A comparison of how the active and the planned configuration route the calls that ended in the
/// last hour.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReroutedView {
    /// The number of calls examined.
    pub calls: u64,
    /// Whether only a sample of the hour's calls was examined.
    pub sampled: bool,
    /// The number of calls whose first target would have been different.
    pub changed: u64,
    /// The 20 most frequent differences, most frequent first.
    pub moves: Vec<CallMoveView>,
}

/// Calls that would have been routed differently in the same way.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CallMoveView {
    /// The result under the active version: a trunk, `users`, or a rejection with its status.
    pub from: String,
    /// The result under the planned version.
    pub to: String,
    /// The number of calls.
    pub calls: u64,
}

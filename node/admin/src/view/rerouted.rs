//! What a planned configuration would have done with the calls of the last hour.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The calls that ended in the last hour, routed by the version in force and by the planned one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReroutedView {
    /// How many were looked at.
    pub calls: u64,
    /// There were more.
    pub sampled: bool,
    /// How many of them would have gone elsewhere first.
    pub changed: u64,
    /// From where to where, the most frequent first; 20 at most.
    pub moves: Vec<CallMoveView>,
}

/// Calls that would have gone another way.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CallMoveView {
    /// By the version in force: a trunk, `users`, or `refused (403)`.
    pub from: String,
    /// The same by the planned one.
    pub to: String,
    /// How many.
    pub calls: u64,
}

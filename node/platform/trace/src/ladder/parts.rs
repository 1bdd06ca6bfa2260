//! The parts of a ladder that the API returns unchanged.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A column of a ladder diagram.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Participant {
    /// The participant's role in the call.
    pub role: ParticipantRole,
    /// A trunk name, a node such as `node 2`, or `caller`.
    pub name: String,
    /// The peer's IP address and port. `null` for a node.
    pub address: Option<String>,
}

/// A participant's role in a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ParticipantRole {
    /// The party that placed the call.
    Caller,
    /// A node that owned the call.
    Node,
    /// A target that was tried.
    Callee,
}

/// The type of a ladder row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum RowKind {
    /// A SIP message.
    Message,
    /// A commit to the replicated log.
    Commit,
    /// A routing, limit or failover decision.
    Decision,
    /// A request to an application or its outcome, or a request from the API.
    Application,
    /// Another node took over the call.
    Takeover,
    /// Rows may be missing at this point.
    Gap,
}

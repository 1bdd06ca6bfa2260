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

/// The diagnosis of how a call ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TraceVerdict {
    /// True if the call was not answered or was dropped.
    pub failed: bool,
    /// The party responsible for the outcome.
    pub blame: Blame,
    /// One sentence that states where the problem is, what happened and what to do.
    pub text: String,
}

/// The party responsible for how a call ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Blame {
    /// No party is known to be at fault: for example, the call was hung up, busy or canceled.
    NoFault,
    /// The party that placed the call.
    Caller,
    /// The called device.
    Callee,
    /// The outbound trunk.
    Trunk,
    /// A route, barring rule, limit or credential that is wrong or missing, or that rejected the
    /// call.
    Configuration,
    /// This cluster.
    Switch,
}

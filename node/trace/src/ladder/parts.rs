//! The parts of a ladder that the API shows as they are.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A column of a ladder.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Participant {
    /// What it is to the call.
    pub role: ParticipantRole,
    /// A trunk's name, `node 2`, or `caller`.
    pub name: String,
    /// A peer's address and port; `null` for a node.
    pub address: Option<String>,
}

/// What a participant is to a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ParticipantRole {
    /// Who placed it.
    Caller,
    /// One of its owners.
    Node,
    /// A target that was tried.
    Callee,
}

/// What a row of a ladder is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum RowKind {
    /// A SIP message.
    Message,
    /// An entry of the replicated log.
    Commit,
    /// What routes, limits or failover decided.
    Decision,
    /// Another node goes on with the call.
    Takeover,
    /// Rows may be missing here.
    Gap,
}

/// How a call ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TraceVerdict {
    /// It was not answered, or it was cut off.
    pub failed: bool,
    /// Whose fault that was.
    pub blame: Blame,
    /// One sentence: whose fault it was, what happened, and what to do.
    pub text: String,
}

/// Whose fault the end of a call was.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Blame {
    /// An ordinary end: hung up, busy, given up.
    NoFault,
    /// Who placed the call.
    Caller,
    /// The called device.
    Callee,
    /// The outgoing trunk.
    Trunk,
    /// A route, barring or limit, or the lack of one.
    Configuration,
    /// This cluster.
    Switch,
}

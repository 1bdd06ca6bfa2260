//! Traces of calls. Control characters from the network are escaped in every text; markup is not.

use holdline_trace::{CallSummary, Ladder, LadderRow};
pub use holdline_trace::{Blame, Participant, ParticipantRole, RowKind, TraceVerdict};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::time::{self, Timestamp};

/// The traced calls that a search has found, the newest first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TracesView {
    /// The page.
    pub items: Vec<TracedCallView>,
    /// The next page's cursor; `null` at the end of the list.
    pub next: Option<String>,
    /// Since when there are traces; `null` if there are none.
    pub since: Option<Timestamp>,
    /// Nodes that did not answer, a sentence each.
    pub gaps: Vec<String>,
}

/// A call that has a trace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TracedCallView {
    /// The call's id. One that was refused before its admission has an id for its trace alone.
    pub id: String,
    /// When its INVITE came.
    pub started_at: Timestamp,
    /// Whose it is; `null` for a stranger's.
    pub tenant: Option<String>,
    /// The trunk that it came from; `null` for a stranger's.
    pub trunk: Option<String>,
    /// The caller's number.
    pub from: String,
    /// The dialled number.
    pub to: String,
    /// The caller's Call-ID.
    pub call_id: String,
    /// The SIP status that it ended with; `null` while it is up, or if its end was not traced.
    pub status: Option<u16>,
}

/// The ladder of one call, from all nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TraceView {
    /// Which call.
    pub call: TracedCallView,
    /// The columns, from left to right: the caller, the nodes, the callees.
    pub participants: Vec<Participant>,
    /// What happened, in order.
    pub rows: Vec<TraceRowView>,
    /// What may be missing, a sentence each: the texts of the rows of the kind `gap`.
    pub gaps: Vec<String>,
    /// How it ended; `null` while it is up.
    pub verdict: Option<TraceVerdict>,
}

/// An arrow or a note of a ladder.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TraceRowView {
    /// When, by the cluster's clock.
    pub at: Timestamp,
    /// Since the first row.
    pub offset_ms: u64,
    /// What it is.
    pub kind: RowKind,
    /// The index of the participant who sent the message, or at whom the note stands.
    pub from: usize,
    /// The index of the participant who got the message; `null` for a note.
    pub to: Option<usize>,
    /// The arrow's label (`INVITE`, `200 OK (BYE)`), or the note.
    pub text: String,
    /// The status of a response.
    pub status: Option<u16>,
    /// The same message went this way before.
    pub retransmission: bool,
    /// Transport and addresses of a message: `UDP 192.0.2.7:5060 → 192.0.2.1:5060`.
    pub hop: Option<String>,
    /// The message as it is kept, with `\n` between its lines.
    pub message: Option<String>,
}

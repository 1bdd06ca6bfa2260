//! Traces of calls. Control characters from the network are escaped in every text; markup is not.

pub use holdline_trace::{Blame, Participant, ParticipantRole, RowKind, TraceVerdict};
use holdline_trace::{CallSummary, Ladder, LadderRow, printable};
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
    pub flow: Option<String>,
    /// The message as it is kept, with `\n` between its lines. A tenant's token gets none of the callee's leg.
    pub message: Option<String>,
}

impl From<&CallSummary> for TracedCallView {
    fn from(call: &CallSummary) -> Self {
        Self {
            id: call.id().to_string(),
            started_at: time::format(call.started),
            tenant: call.tenant.as_deref().map(printable),
            trunk: call.trunk.as_deref().map(printable),
            from: printable(&call.from),
            to: printable(&call.to),
            call_id: printable(&call.call_id),
            status: call.status,
        }
    }
}

impl From<Ladder> for TraceView {
    fn from(Ladder { call, participants, rows, verdict }: Ladder) -> Self {
        let first = rows.first().map_or(call.started, |row| row.at);
        let gaps = rows.iter().filter(|row| row.kind == RowKind::Gap).map(|row| row.text.clone());
        let view = |row: LadderRow| TraceRowView {
            at: time::format(row.at),
            offset_ms: row.at.since(first),
            kind: row.kind,
            from: row.from,
            to: row.to,
            text: row.text,
            status: row.status,
            retransmission: row.is_retransmission,
            flow: row.message.as_ref().map(|message| {
                let (from, to) = message.ends();
                format!("{} {from} → {to}", message.hop.transport)
            }),
            message: row.message.map(|message| {
                let text = String::from_utf8_lossy(&message.bytes);
                text.trim_end().lines().map(printable).collect::<Vec<_>>().join("\n")
            }),
        };
        let (call, gaps) = (TracedCallView::from(&call), gaps.collect());
        Self { call, participants, rows: rows.into_iter().map(view).collect(), gaps, verdict }
    }
}

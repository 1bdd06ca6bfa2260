//! Call traces. Control characters from the network are escaped in all strings; HTML is not.

pub use holdline_model::EndReason;
pub use holdline_trace::{Blame, Diagnosis, Participant, ParticipantRole, RowKind, TraceVerdict};
use holdline_trace::{CallSummary, Ladder, LadderRow, printable};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::endpoint::{Raw, declare};
use crate::enums;
use crate::time::{self, Timestamp};

declare! {
    list_traces() ?TracesQuery -> TracesView: GET "/v1/traces", SUPPORT, OwnTenant, Read;
    show_trace(id: &str) -> TraceView: GET "/v1/traces/{id}", SUPPORT, OwnTenant, Read;
    download_trace(id: &str) -> Raw: GET "/v1/traces/{id}/pcap", SUPPORT, OwnTenant, Read;
}

/// A page of traced calls, newest first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TracesView {
    /// The calls.
    pub items: Vec<TracedCallView>,
    /// The next page's cursor; `null` at the end of the list.
    pub next: Option<String>,
    /// The time of the oldest retained trace; `null` if there is none.
    pub since: Option<Timestamp>,
    /// One message per node that did not respond.
    pub gaps: Vec<String>,
}

/// A call that has a trace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TracedCallView {
    /// The call's id. A call rejected before admission has an id that is valid only for its trace.
    pub id: String,
    /// When the INVITE arrived.
    pub started_at: Timestamp,
    /// The tenant; `null` for a call from an unknown source.
    pub tenant: Option<String>,
    /// The inbound trunk; `null` for a call from an unknown source.
    pub trunk: Option<String>,
    /// The caller's number.
    pub from: String,
    /// The called number.
    pub to: String,
    /// The caller's Call-ID.
    pub call_id: String,
    /// The final SIP status; `null` while the call is active, or if its end was not traced.
    pub status: Option<u16>,
    /// Why the call ended or was rejected; `null` if `status` is.
    #[schema(value_type = Option<enums::EndReason>)]
    pub end_reason: Option<EndReason>,
    /// What rejected the call before its admission, such as the name of a limit; `null` if it was
    /// admitted, or the reason has no details.
    pub rejected_by: Option<String>,
    /// The IP address from which the call came.
    pub caller_address: Option<String>,
}

/// The ladder diagram of one call, merged from all nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TraceView {
    /// The traced call.
    pub call: TracedCallView,
    /// The columns, from left to right: the caller, the nodes, the callees.
    pub participants: Vec<Participant>,
    /// The messages and notes, in order.
    pub rows: Vec<TraceRowView>,
    /// The texts of all `gap` rows, which describe what may be missing.
    pub gaps: Vec<String>,
    /// How the call ended; `null` while it is active.
    pub verdict: Option<TraceVerdict>,
}

/// A message or a note in a ladder diagram.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TraceRowView {
    /// The time, on the cluster's clock.
    pub at: Timestamp,
    /// The time since the first row.
    pub offset_ms: u64,
    /// The kind of row.
    pub kind: RowKind,
    /// The index of the participant that sent the message, or that the note belongs to.
    pub from: usize,
    /// The index of the participant that received the message; `null` for a note.
    pub to: Option<usize>,
    /// The arrow's label (`INVITE`, `200 OK (BYE)`), or the note.
    pub text: String,
    /// The status of a response.
    pub status: Option<u16>,
    /// Whether the message is a retransmission.
    pub retransmission: bool,
    /// The message's transport and addresses, such as `UDP 192.0.2.7:5060 → 192.0.2.1:5060`.
    pub flow: Option<String>,
    /// The stored message, with `\n` line endings. A tenant's token sees only those of its own inbound
    /// leg.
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
            end_reason: call.end_reason,
            rejected_by: call
                .rejection
                .as_deref()
                .filter(|detail| !detail.is_empty())
                .map(printable),
            caller_address: call.source.map(|it| it.to_string()),
        }
    }
}

impl From<Ladder> for TraceView {
    fn from(Ladder { call, participants, rows, verdict, .. }: Ladder) -> Self {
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
                format!("{} {from} → {to}", message.flow.transport)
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

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct TracesQuery {
    /// A call's id, a complete calling or called number, or the Call-ID of either leg
    pub q: Option<String>,
    /// Only calls that failed
    pub failed: Option<bool>,
    /// Only calls that were rejected before admission, and so have no CDR
    pub rejected: Option<bool>,
    /// Only calls that started at or after this time: RFC 3339, a date, or Unix milliseconds
    pub from: Option<String>,
    /// Only calls that started before this time
    pub to: Option<String>,
    /// Only this tenant's calls
    pub tenant: Option<String>,
    /// Only calls from or to this number; a trailing * matches a prefix
    pub number: Option<String>,
    /// Only calls that arrived on this trunk
    pub trunk: Option<String>,
    /// Only calls with this final status: 486, a class such as 5xx, or `failed` for 300 and above
    pub status: Option<String>,
    /// Only calls from this IP address or CIDR prefix; not for a tenant's token
    pub address: Option<String>,
    /// Maximum number of items
    #[param(minimum = 1, maximum = 1000, default = 100)]
    pub limit: Option<usize>,
    /// `next` from the previous page
    pub cursor: Option<String>,
}

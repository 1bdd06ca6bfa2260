//! Call traces. Control characters from the network are escaped in all strings; HTML is not.

use std::net::IpAddr;

use holdline_derive::{TenantQuery, View, endpoints};
pub use holdline_model::EndReason;
use holdline_model::{CallId, Name};
pub use holdline_trace::{Blame, Diagnosis, Participant, ParticipantRole, RowKind, TraceVerdict};
use holdline_trace::{CallSummary, Ladder, LadderRow, printable};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::CALL_ID;
use crate::endpoint::Raw;
use crate::operation::status;
use crate::restrict::{Restrict, TenantFilter};
use crate::route::Reply;
use crate::time::{self, Timestamp};
use crate::{as_text, schema};

endpoints! {
    handler: TraceApi,
    tag: "calls",

    /// List traced calls, including rejected ones, newest first
    fn list_traces(query: TracesQuery) -> TracesView {
        route: GET "/v1/traces",
        roles: SUPPORT,
        scope: OwnTenant,
        audit: Read,
        consistency: Local,
        responses: [status(200, "A page")],
    }

    /// Show a call's ladder: both legs from all nodes, with commits, decisions, takeovers and a verdict
    fn show_trace(#[path(CALL_ID)] id: CallId) -> TraceView {
        route: GET "/v1/traces/{id}",
        roles: SUPPORT,
        scope: OwnTenant,
        audit: Read,
        consistency: Local,
        responses: [status(200, "The ladder")],
        problems: [NotFound],
    }

    /// Download a call's trace as pcapng, for Wireshark or sngrep
    fn download_trace(#[path(CALL_ID)] id: CallId) -> Reply<Raw> {
        route: GET "/v1/traces/{id}/pcap",
        roles: SUPPORT,
        scope: OwnTenant,
        audit: Read,
        consistency: Local,
        responses: [status(200, "The file").content(&[("application/x-pcapng", schema::binary)])],
        problems: [NotFound],
        handler_filters: true,
    }
}

/// A page of traced calls, newest first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct TracesView {
    #[view(tenant)]
    pub items: Vec<TracedCallView>,
    /// The next page's cursor; `null` at the end of the list.
    #[view(tenant)]
    pub next: Option<String>,
    /// The time of the oldest retained trace; `null` if there is none.
    #[view(tenant)]
    pub since: Option<Timestamp>,
    /// One message per node that did not respond.
    #[view(tenant)]
    pub gaps: Vec<String>,
}

/// A call that has a trace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct TracedCallView {
    /// The call's id. A call rejected before admission has an id that is valid only for its trace.
    #[view(tenant, column = "ID")]
    #[serde(with = "as_text")]
    #[schema(value_type = schema::CallId)]
    pub id: CallId,
    /// When the INVITE arrived.
    #[view(tenant, column = "Started")]
    pub started_at: Timestamp,
    /// The tenant; `null` for a call from an unknown source.
    #[view(tenant)]
    #[schema(value_type = Option<schema::Name>)]
    pub tenant: Option<Name>,
    /// The inbound trunk; `null` for a call from an unknown source.
    #[view(tenant(own_trunk), column = "Trunk")]
    #[schema(value_type = Option<schema::Name>)]
    pub trunk: Option<Name>,
    /// The caller's number.
    #[view(tenant, column = "From")]
    pub from: String,
    /// The called number.
    #[view(tenant, column = "To")]
    pub to: String,
    /// The caller's Call-ID.
    #[view(tenant)]
    pub call_id: String,
    /// The final SIP status; `null` while the call is active, or if its end was not traced.
    #[view(tenant, column = "Status")]
    pub status: Option<u16>,
    /// Why the call ended or was rejected; `null` if `status` is.
    #[view(tenant, column = "End reason")]
    #[schema(value_type = Option<schema::EndReason>)]
    pub end_reason: Option<EndReason>,
    /// What rejected the call before its admission, such as the name of a limit; `null` if it was
    /// admitted, or the reason has no details.
    pub rejected_by: Option<String>,
    /// The IP address from which the call came.
    #[view(tenant)]
    #[schema(value_type = Option<String>)]
    pub caller_address: Option<IpAddr>,
}

/// The ladder diagram of one call, merged from all nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct TraceView {
    #[view(tenant)]
    pub call: TracedCallView,
    /// The columns, from left to right: the caller, the nodes, the callees.
    #[view(tenant)]
    pub participants: Vec<Participant>,
    /// The messages and notes, in order.
    #[view(tenant)]
    pub rows: Vec<TraceRowView>,
    /// The texts of all `gap` rows, which describe what may be missing.
    #[view(tenant)]
    pub gaps: Vec<String>,
    /// How the call ended; `null` while it is active.
    #[view(tenant)]
    pub verdict: Option<TraceVerdict>,
}

/// A message or a note in a ladder diagram.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct TraceRowView {
    /// The time, on the cluster's clock.
    #[view(tenant)]
    pub at: Timestamp,
    /// The time since the first row.
    #[view(tenant)]
    pub offset_ms: u64,
    #[view(tenant)]
    pub kind: RowKind,
    /// The index of the participant that sent the message, or that the note belongs to.
    #[view(tenant)]
    pub from: usize,
    /// The index of the participant that received the message; `null` for a note.
    #[view(tenant)]
    pub to: Option<usize>,
    /// The arrow's label (`INVITE`, `200 OK (BYE)`), or the note.
    #[view(tenant)]
    pub text: String,
    /// The status of a response.
    #[view(tenant)]
    pub status: Option<u16>,
    #[view(tenant)]
    pub retransmission: bool,
    /// The message's transport and addresses, such as `UDP 192.0.2.7:5060 → 192.0.2.1:5060`.
    #[view(tenant)]
    pub flow: Option<String>,
    /// The stored message, with `\n` line endings. A tenant's token sees only those of its own inbound
    /// leg.
    #[view(tenant)]
    pub message: Option<String>,
}

// A tenant sees all fields of these two, which `Ladder::for_tenant` and `TraceVerdict::for_tenant`
// have written for it. The patterns make a new field a compile error.
impl Restrict for Participant {
    fn restrict(&mut self, _: &TenantFilter) {
        let Self { role: _, name: _, address: _ } = self;
    }
}

impl Restrict for TraceVerdict {
    fn restrict(&mut self, _: &TenantFilter) {
        let Self { failed: _, blame: _, text: _ } = self;
    }
}

impl From<&CallSummary> for TracedCallView {
    fn from(call: &CallSummary) -> Self {
        Self {
            id: call.id(),
            started_at: time::format(call.started),
            tenant: call.tenant.as_deref().map(printable).map(Name::from),
            trunk: call.trunk.as_deref().map(printable).map(Name::from),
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
            caller_address: call.source,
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
        let call = TracedCallView::from(&call);
        let gaps = gaps.collect();
        Self { call, participants, rows: rows.into_iter().map(view).collect(), gaps, verdict }
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams, TenantQuery)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct TracesQuery {
    /// A call's id, a complete calling or called number, or the Call-ID of either leg
    #[view(tenant)]
    pub q: Option<String>,
    /// Only calls that failed
    #[view(tenant)]
    pub failed: Option<bool>,
    /// Only calls that were rejected before admission, and so have no CDR
    #[view(tenant)]
    pub rejected: Option<bool>,
    /// Only calls that started at or after this time: RFC 3339, a date, or Unix milliseconds
    #[view(tenant)]
    pub from: Option<String>,
    /// Only calls that started before this time
    #[view(tenant)]
    pub to: Option<String>,
    /// Only this tenant's calls
    #[view(tenant)]
    pub tenant: Option<String>,
    /// Only calls from or to this number; a trailing * matches a prefix
    #[view(tenant)]
    pub number: Option<String>,
    /// Only calls that arrived on this trunk
    #[view(tenant(own_trunk))]
    pub trunk: Option<String>,
    /// Only calls with this final status: 486, a class such as 5xx, or `failed` for 300 and above
    #[view(tenant)]
    pub status: Option<String>,
    /// Only calls from this IP address or CIDR prefix; not for a tenant's token
    pub address: Option<String>,
    /// Maximum number of items
    #[view(tenant)]
    #[param(minimum = 1, maximum = 1000, default = 100)]
    pub limit: Option<usize>,
    /// `next` from the previous page
    #[view(tenant)]
    pub cursor: Option<String>,
}

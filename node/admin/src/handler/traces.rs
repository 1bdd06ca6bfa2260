//! `/v1/traces`: traced calls and their ladder diagrams, as JSON or pcapng.

use axum::Json;
use axum::extract::State;
use axum::http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};
use axum::response::IntoResponse;
use holdline_api as api;
use holdline_api::kind::{BadRequest, NotFound, StateUnreadable};
use holdline_api::{Problem, TraceView, TracedCallView, TracesQuery, TracesView, time};
use holdline_model::{CallId, CallIdentifier, Millis};
use holdline_trace::{GatheredTraces, Ladder, TraceId, TraceRequest, TraceSearch};
use holdline_twiml::twilio::parse_call_sid;
use utoipa::ToSchema;

use crate::params::{self, CallPath, PathParams, QueryParams};
use crate::view::View;
use crate::{AdminOptions, Caller};

/// A pcapng file.
#[derive(ToSchema)]
#[schema(value_type = String, format = Binary)]
struct PcapBytes(Vec<u8>);

/// List traced calls, including rejected ones, newest first
#[utoipa::path(
    get, path = api::list_traces::PATH, operation_id = "listTraces", tag = "calls", params(TracesQuery),
    responses((status = 200, description = "A page", body = TracesView), BadRequest),
)]
pub(crate) async fn list(
    State(options): State<AdminOptions>,
    caller: Caller,
    view: View,
    QueryParams(query): QueryParams<TracesQuery>,
) -> Result<Json<TracesView>, Problem> {
    // A + that was not percent-encoded arrives as a space.
    let text = query.q.as_deref().map(str::trim).filter(|text| !text.is_empty());
    let of_leg = |text: &str| {
        let identifier = CallIdentifier::from_tag(text.as_bytes());
        identifier.filter(|_| caller.tenant.is_none()).map(|identifier| identifier.call)
    };
    let limit = params::limit(query.limit)?;
    let (from, to) = params::period(query.from.as_deref(), query.to.as_deref())?;
    let cursor = query.cursor.as_deref().map(position).transpose()?;
    let search = TraceSearch {
        call: text.and_then(|text| {
            text.parse().ok().or_else(|| parse_call_sid(text)).or_else(|| of_leg(text))
        }),
        text: text.map(str::to_owned),
        person: None,
        tenant: caller.resolve_tenant(query.tenant.as_deref().map(Into::into))?,
        failed: query.failed.unwrap_or(false),
        rejected: query.rejected.unwrap_or(false),
        criteria: view.criteria([&query.number, &query.trunk, &query.status, &query.address])?,
        from: from.unwrap_or(Millis(0)),
        before: cursor.into_iter().chain(to.map(|to| (to, TraceId(0)))).min(),
        limit,
    };
    let gathered = options.api.traces(&TraceRequest::SearchTraces(search), &[]).await;
    let found = gathered.summaries();
    Ok(Json(TracesView {
        items: found.iter().take(limit).map(|it| TracedCallView::from(&view.trace(it))).collect(),
        next: found.get(limit - 1).map(|last| format!("{}.{}", last.started.0, last.trace.0)),
        since: gathered.nodes.values().filter_map(|node| node.since).min().map(time::format),
        gaps: gathered.gaps(),
    }))
}

/// Show a call's ladder: both legs from all nodes, with commits, decisions, takeovers and a verdict
#[utoipa::path(
    get, path = api::show_trace::PATH, operation_id = "showTrace", tag = "calls", params(CallPath),
    responses((status = 200, description = "The ladder", body = TraceView), BadRequest, NotFound),
)]
pub(crate) async fn show(
    State(options): State<AdminOptions>,
    caller: Caller,
    view: View,
    PathParams(path): PathParams<CallPath>,
) -> Result<Json<TraceView>, Problem> {
    Ok(Json(view.ladder(ladder(&options, &caller, path.call()?).await?).into()))
}

/// Download a call's trace as pcapng, for Wireshark or sngrep
#[utoipa::path(
    get, path = api::download_trace::PATH, operation_id = "downloadTrace", tag = "calls", params(CallPath),
    responses(
        (status = 200, description = "The file", body = PcapBytes, content_type = "application/x-pcapng"),
        BadRequest, NotFound,
    ),
)]
pub(crate) async fn pcap(
    State(options): State<AdminOptions>,
    caller: Caller,
    view: View,
    PathParams(path): PathParams<CallPath>,
) -> Result<impl IntoResponse, Problem> {
    let call = path.call()?;
    let ladder = view.ladder(ladder(&options, &caller, call).await?);
    let file = ladder.pcapng().map(PcapBytes).map_err(|error| {
        StateUnreadable::problem(
            format!("cannot convert the trace to pcapng: {error}"),
            "request it as JSON",
        )
    })?;
    let name = format!("attachment; filename=\"{call}.pcapng\"");
    Ok(([(CONTENT_TYPE, "application/x-pcapng".to_owned()), (CONTENT_DISPOSITION, name)], file.0))
}

/// Builds the ladder in two rounds, because a node may hold part of the trace without knowing the
/// call's id.
async fn ladder(options: &AdminOptions, caller: &Caller, call: CallId) -> Result<Ladder, Problem> {
    let search = TraceSearch { call: Some(call), limit: 1, ..TraceSearch::default() };
    let found = options.api.traces(&TraceRequest::SearchTraces(search), &[]).await;
    let summary = found.summaries().pop().ok_or_else(|| no_trace(call, &found))?;
    let question = TraceRequest::ReadTrace(summary.trace, summary.started);
    let read = options.api.traces(&question, &found.silent).await;
    let is_seen =
        |ladder: &Ladder| caller.can_see(ladder.call.tenant.as_deref().unwrap_or_default());
    Ladder::new(&read).filter(is_seen).ok_or_else(|| no_trace(call, &read))
}

fn no_trace(call: CallId, gathered: &GatheredTraces) -> Problem {
    let nodes = gathered.nodes.iter().map(|(node, traces)| match traces.since {
        _ if !traces.losses.is_empty() => {
            format!("node {node} is dropping traces (check its disk)")
        }
        Some(since) => format!("node {node} has traces since {}", time::format(since)),
        None => format!("node {node} has none"),
    });
    let nodes: Vec<_> = nodes.chain(gathered.gaps()).collect();
    NotFound::problem(
        format!("there is no trace of call {call}: {}", nodes.join(", ")),
        format!(
            "[trace] and storage.trace_bytes control which traces are retained; for the CDR, \
             run holdline call show {call}"
        ),
    )
}

fn position(cursor: &str) -> Result<(Millis, TraceId), Problem> {
    let (at, trace) = cursor.split_once('.').unwrap_or((cursor, ""));
    let read = |part| params::parse("cursor", part, "1795392000000.4711");
    Ok((Millis(read(at)?), TraceId(read(trace)?)))
}

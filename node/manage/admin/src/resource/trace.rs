//! Traced calls and their ladder diagrams, as JSON or pcapng. Traces are not replicated, so every
//! request gathers them from all nodes.

use axum::http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};
use holdline_api::kind::{NotFound, StateUnreadable};
use holdline_api::{
    Problem, Raw, Reply, TraceApi, TraceView, TracedCallView, TracesQuery, TracesView, time,
};
use holdline_control::{Control, Peers};
use holdline_model::{CallId, CallIdentifier, Millis};
use holdline_trace::{GatheredTraces, Ladder, TraceId, TraceRequest, TraceSearch};
use holdline_twiml::twilio::parse_call_sid;

use crate::dispatch::Context;
use crate::params;

pub(super) struct Traces {
    peers: Peers,
}

impl TraceApi<Context> for Traces {
    async fn list_traces(
        &self,
        Context { caller, view, .. }: &Context,
        query: TracesQuery,
    ) -> Result<TracesView, Problem> {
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
            criteria: view.criteria(
                query.number.as_deref(),
                query.trunk.as_deref(),
                query.status.as_deref(),
                query.address.as_deref(),
            )?,
            from: from.unwrap_or(Millis(0)),
            before: cursor.into_iter().chain(to.map(|to| (to, TraceId(0)))).min(),
            limit,
        };
        let gathered = self.peers.read_traces(&TraceRequest::SearchTraces(search), &[]).await;
        let found = gathered.summaries();
        let shown = found.iter().take(limit).map(|summary| view.trace(summary));
        Ok(TracesView {
            items: shown.map(|summary| TracedCallView::from(&summary)).collect(),
            next: found.get(limit - 1).map(|last| format!("{}.{}", last.started.0, last.trace.0)),
            since: gathered.nodes.values().filter_map(|node| node.since).min().map(time::format),
            gaps: gathered.gaps(),
        })
    }

    async fn show_trace(&self, context: &Context, call: CallId) -> Result<TraceView, Problem> {
        Ok(self.ladder(context, call).await?.into())
    }

    async fn download_trace(&self, context: &Context, call: CallId) -> Result<Reply<Raw>, Problem> {
        let file = self.ladder(context, call).await?.pcapng().map_err(|error| {
            StateUnreadable::problem(
                format!("cannot convert the trace to pcapng: {error}"),
                "request it as JSON",
            )
        })?;
        let headers = [
            (CONTENT_TYPE, "application/x-pcapng".to_owned()),
            (CONTENT_DISPOSITION, format!("attachment; filename=\"{call}.pcapng\"")),
        ];
        Ok(Reply::raw((headers, file)))
    }
}

impl Traces {
    pub(super) fn new(control: &Control) -> Self {
        Self { peers: control.peers.clone() }
    }

    /// Returns a ladder as the token sees it. It takes two rounds, because a node may hold part of
    /// the trace without knowing the call's id.
    async fn ladder(
        &self,
        Context { caller, view, .. }: &Context,
        call: CallId,
    ) -> Result<Ladder, Problem> {
        let search = TraceSearch { call: Some(call), limit: 1, ..TraceSearch::default() };
        let found = self.peers.read_traces(&TraceRequest::SearchTraces(search), &[]).await;
        let summary = found.summaries().pop().ok_or_else(|| no_trace(call, &found))?;
        let request = TraceRequest::ReadTrace(summary.trace, summary.started);
        let read = self.peers.read_traces(&request, &found.silent).await;
        let is_seen =
            |ladder: &Ladder| caller.can_see(ladder.call.tenant.as_deref().unwrap_or_default());
        let ladder = Ladder::new(&read).filter(is_seen).ok_or_else(|| no_trace(call, &read))?;
        Ok(view.ladder(ladder))
    }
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

//! `GET /v1/events`: a stream of server-sent events (WHATWG HTML, section 9.2).
//!
//! The next events are read only after the client has consumed the previous ones. The stream ends
//! when its node stops or loses the quorum, so that the client continues at another node.

use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, HeaderName, header};
use axum::response::{IntoResponse, Response};
use futures::stream::{self, StreamExt as _};
use holdline_api as api;
use holdline_api::kind::BadRequest;
use holdline_api::{EventView, EventsQuery, GAP_EVENT, Problem};
use holdline_control::{ClusterApiError, EventBatch, EventReader, NodeApi, StreamStart};
use holdline_model::CallId;
use holdline_model::event::{Event, EventType};
use serde_json::json;
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::params::{self, QueryParams, shortened};
use crate::pool::Pools;
use crate::view::View;
use crate::{AdminOptions, Caller, PoolPermit};

/// Stream events
///
/// Server-sent events, whose `event` is the type and whose `data` is the event as JSON. To resume, on
/// any node, send the last `id` as `Last-Event-ID`. `stream.gap` reports that events are missing.
#[utoipa::path(
    get, path = api::stream_events::PATH, operation_id = "streamEvents", tag = "events",
    params(EventsQuery),
    responses(
        (status = 200, description = "The events", content((EventView = "text/event-stream"))),
        BadRequest,
    ),
)]
pub(crate) async fn listen(
    State(options): State<AdminOptions>,
    caller: Caller,
    view: View,
    Extension(pools): Extension<Pools>,
    headers: HeaderMap,
    QueryParams(query): QueryParams<EventsQuery>,
) -> Result<Response, Problem> {
    let permit = pools.streams.take(&caller.holder())?;
    let last = headers.get("last-event-id").map(|it| it.to_str().unwrap_or("?"));
    let start = match last.filter(|it| !it.is_empty()).or(query.after.as_deref()) {
        None => StreamStart::Now,
        Some("oldest") => StreamStart::Oldest,
        Some(id) => StreamStart::After(params::parse("the last event's id", id, EXAMPLE)?),
    };
    let call = query.call.as_deref().map(|it| params::parse("call", it, super::calls::EXAMPLE));
    let (call, types) = (call.transpose()?, types(query.types.as_deref())?);
    let scope = caller.resolve_tenant(query.tenant.map(Into::into))?;
    let reader = EventReader::open(Arc::clone(&options.api), scope, start).await?;
    // A client that is disconnected before its first event must resume from here.
    let first = format!("retry: {RETRY_MS}\nid: {}\n\n", reader.position());
    let events = EventStream {
        api: options.api,
        reader,
        types,
        call,
        view,
        follows: query.follow.unwrap_or(true),
        has_more: true,
        read_at: Instant::now(),
        _permit: permit,
    };
    let rest = stream::try_unfold(events, |mut events| async move {
        Ok::<_, ClusterApiError>(events.next().await?.map(|chunk| (chunk, events)))
    });
    let headers = [
        (header::CONTENT_TYPE, "text/event-stream"),
        (header::CACHE_CONTROL, "no-store"),
        // nginx would otherwise hold the events back.
        (HeaderName::from_static("x-accel-buffering"), "no"),
    ];
    Ok((headers, Body::from_stream(stream::iter([Ok(first)]).chain(rest))).into_response())
}

fn types(list: Option<&str>) -> Result<Vec<EventType>, Problem> {
    let Some(list) = list else { return Ok(EventType::ALL.into()) };
    let mut types = Vec::new();
    for pattern in list.split(',') {
        types.extend(EventType::matching(pattern).map_err(|error| {
            let detail = format!("type \"{}\": {error}", shortened(pattern));
            BadRequest::problem(detail, "correct the name, or omit type to get all events")
        })?);
    }
    Ok(EventType::ALL.into_iter().filter(|it| types.contains(it)).collect())
}

/// The state of a running stream.
struct EventStream {
    api: Arc<NodeApi>,
    reader: EventReader,
    types: Vec<EventType>,
    call: Option<CallId>,
    view: View,
    follows: bool,
    has_more: bool,
    read_at: Instant,
    _permit: PoolPermit,
}

impl EventStream {
    /// Returns the next part of the body, or `None` at its end.
    async fn next(&mut self) -> Result<Option<String>, ClusterApiError> {
        let keep_alive_at = Instant::now() + KEEP_ALIVE;
        loop {
            if !self.has_more {
                if !self.follows {
                    return Ok(None);
                }
                // Events that follow each other closely share one read and one packet.
                sleep_until(self.read_at + MIN_READ_INTERVAL).await;
                let _timed_out = timeout_at(keep_alive_at, self.reader.changed()).await;
            }
            let is_idle = Instant::now() >= keep_alive_at;
            if is_idle {
                // A node that is cut off from the quorum gets no events either.
                self.api.linearize().await?;
            }
            let batch = self.reader.read().await?;
            (self.has_more, self.read_at) = (batch.has_more, Instant::now());
            let mut text = self.encode(&batch)?;
            if is_idle {
                // The ID keeps a quiet client's position from falling out of the ring.
                let _infallible = write!(text, ": keep-alive\nid: {}\n\n", self.reader.position());
            }
            if !text.is_empty() {
                return Ok(Some(text));
            }
        }
    }

    fn encode(&self, batch: &EventBatch) -> Result<String, ClusterApiError> {
        let mut text = String::new();
        let mut add = |id: &str, kind: &str, data: &str| {
            text.extend(["id: ", id, "\nevent: ", kind, "\ndata: ", data, "\n\n"]);
        };
        if let Some((after, up_to)) = batch.gap {
            holdline_metrics::queue_overflows_total("event_stream").increment(1);
            let (after, up_to) = (after.to_string(), up_to.to_string());
            let data = json!({ "type": GAP_EVENT, "after": after, "up_to": up_to });
            add(&up_to, GAP_EVENT, &data.to_string());
        }
        for event in batch.events.iter().filter(|event| self.selects(event)) {
            let shown = self.view.event(event)?;
            add(&shown.id, &shown.kind, &shown.to_json());
        }
        Ok(text)
    }

    fn selects(&self, event: &Event) -> bool {
        self.types.contains(&event.kind())
            && self.call.is_none_or(|call| event.call().is_some_and(|it| it.call == call))
    }
}

const EXAMPLE: &str = "evt_0000000000001267000000000000";

/// How long a stream may be silent. A client can take a much longer silence for a failure.
const KEEP_ALIVE: Duration = Duration::from_secs(5);

const MIN_READ_INTERVAL: Duration = Duration::from_millis(10);

/// How long a client waits before it reconnects.
const RETRY_MS: u32 = 500;

//! Streams of server-sent events (WHATWG HTML, section 9.2), read from the replicated ring of events.
//!
//! A stream has a position and no queue. Its next events are read only after the client has consumed
//! the previous ones, so a slow client costs no memory and delays no other. If the ring overtakes it,
//! it is sent a gap. The stream ends when its node stops or loses the quorum, so that the client
//! continues at another node.

use std::fmt::Write as _;
use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderName, header};
use futures::stream::{self, StreamExt as _};
use holdline_api::kind::BadRequest;
use holdline_api::{CALL_ID, EventApi, EventsQuery, GAP_EVENT, Problem, Raw, Reply};
use holdline_control::Control;
use holdline_model::event::{Event, EventId, EventType};
use holdline_model::stream::{EventRing, RETENTION_MS, Scope, StreamCommand, StreamInterests};
use holdline_model::{CallId, Command};
use holdline_runtime::{Replica, ReplicaError};
use holdline_storage::{StateError, StateReader};
use serde_json::json;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::dispatch::Context;
use crate::params::{self, shortened};
use crate::pool::{Pool, PoolPermit};
use crate::view::View;

const EXAMPLE_ID: &str = "evt_0000000000001267000000000000";

/// How long a stream may be silent. A client can take a much longer silence for a failure.
const KEEP_ALIVE: Duration = Duration::from_secs(5);

const MIN_READ_INTERVAL: Duration = Duration::from_millis(10);

/// How long a client waits before it reconnects.
const RETRY_MS: u32 = 500;

/// How often a stream checks that its scope's interest lasts for another [`RETENTION_MS`].
const RENEW_EVERY: Duration = Duration::from_secs(60);

/// The maximum number of events that are read at a time.
const MAX_BATCH: usize = 256;

pub(super) struct Events {
    replica: Replica,
    stopping: watch::Receiver<bool>,
    streams: Pool,
}

impl EventApi<Context> for Events {
    async fn stream_events(
        &self,
        Context { caller, view, head }: &Context,
        query: EventsQuery,
    ) -> Result<Reply<Raw>, Problem> {
        let permit = self.streams.take(&caller.holder())?;
        let last = head.headers.get("last-event-id").map(|id| id.to_str().unwrap_or("?"));
        let start = match last.filter(|id| !id.is_empty()).or(query.after.as_deref()) {
            None => StreamStart::Now,
            Some("oldest") => StreamStart::Oldest,
            Some(id) => StreamStart::After(params::parse("after", id, EXAMPLE_ID)?),
        };
        let call = query.call.as_deref().map(|id| params::parse("call", id, CALL_ID.example));
        let call = call.transpose()?;
        let types = types(query.types.as_deref())?;
        let scope = caller.resolve_tenant(query.tenant.map(Into::into))?;
        let reader = self.open(scope, start).await?;
        // A client that is disconnected before its first event must resume from here.
        let first = format!("retry: {RETRY_MS}\nid: {}\n\n", reader.cursor.after);
        let events = EventStream {
            reader,
            types,
            call,
            view: view.clone(),
            follows: query.follow.unwrap_or(true),
            has_more: true,
            read_at: Instant::now(),
            _permit: permit,
        };
        let rest = stream::try_unfold(events, |mut events| async move {
            Ok::<_, ReplicaError>(events.next().await?.map(|chunk| (chunk, events)))
        });
        let headers = [
            (header::CONTENT_TYPE, "text/event-stream"),
            (header::CACHE_CONTROL, "no-store"),
            // nginx would otherwise hold the events back.
            (HeaderName::from_static("x-accel-buffering"), "no"),
        ];
        Ok(Reply::raw((headers, Body::from_stream(stream::iter([Ok(first)]).chain(rest)))))
    }
}

impl Events {
    pub(super) fn new(control: &Control, streams: Pool) -> Self {
        Self { replica: control.replica.clone(), stopping: control.stopping.clone(), streams }
    }

    /// Returns once a quorum has agreed to record the scope's events. It fails if there is no quorum,
    /// the node is stopping, or too many tenants have streams.
    async fn open(&self, scope: Scope, start: StreamStart) -> Result<EventReader, ReplicaError> {
        let key = EventRing::key(&scope);
        let mut reader = EventReader {
            replica: self.replica.clone(),
            stopping: self.stopping.clone(),
            recorded: self.replica.raft.events_recorded(EventRing::digest(&scope)),
            scope,
            cursor: Cursor { after: EventId::default(), number: None },
            renew_at: Instant::now(),
        };
        reader.renew().await?;
        let after = self.replica.read(move |state| position(state, &key, start)).await?;
        // The interest is committed, but this node has not applied it in time.
        reader.cursor.after = after.ok_or(ReplicaError::NoQuorum)?;
        Ok(reader)
    }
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
    Ok(EventType::ALL.into_iter().filter(|kind| types.contains(kind)).collect())
}

struct EventStream {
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
    async fn next(&mut self) -> Result<Option<String>, ReplicaError> {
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
                self.reader.replica.linearize().await?;
            }
            let batch = self.reader.read().await?;
            self.has_more = batch.has_more;
            self.read_at = Instant::now();
            let mut text = self.encode(&batch)?;
            if is_idle {
                // The ID keeps a quiet client's position from falling out of the ring.
                let _infallible =
                    write!(text, ": keep-alive\nid: {}\n\n", self.reader.cursor.after);
            }
            if !text.is_empty() {
                return Ok(Some(text));
            }
        }
    }

    fn encode(&self, batch: &EventBatch) -> Result<String, ReplicaError> {
        let mut text = String::new();
        let mut add = |id: &str, kind: &str, data: &str| {
            text.extend(["id: ", id, "\nevent: ", kind, "\ndata: ", data, "\n\n"]);
        };
        if let Some((after, up_to)) = batch.gap {
            holdline_metrics::queue_overflows_total("event_stream").increment(1);
            let after = after.to_string();
            let up_to = up_to.to_string();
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
            && self.call.is_none_or(|id| {
                let recorded = holdline_model::recording::Subject::Call(id);
                event.call().is_some_and(|about| about.call == id)
                    || event.recording().is_some_and(|about| about.id.subject == recorded)
            })
    }
}

#[derive(Clone, Copy)]
enum StreamStart {
    Now,
    Oldest,
    After(EventId),
}

/// Consecutive events.
#[derive(Default)]
struct EventBatch {
    /// Set if the events between these two positions, which precede `events`, are not stored.
    gap: Option<(EventId, EventId)>,
    events: Vec<Event>,
    /// Whether the ring has further events already.
    has_more: bool,
}

/// A position in the events of one scope. It keeps them being recorded while it is read.
struct EventReader {
    replica: Replica,
    stopping: watch::Receiver<bool>,
    recorded: watch::Receiver<()>,
    scope: Scope,
    cursor: Cursor,
    renew_at: Instant,
}

#[derive(Clone, Copy)]
struct Cursor {
    /// The position from which another reader, on any node, would continue.
    after: EventId,
    /// A lower bound of the number of the next event in the ring, once that has been searched.
    number: Option<u64>,
}

impl EventReader {
    /// Returns the next events, without waiting for any. After an error, the stream must end.
    async fn read(&mut self) -> Result<EventBatch, ReplicaError> {
        self.renew().await?;
        self.recorded.mark_unchanged();
        let key = EventRing::key(&self.scope);
        let cursor = self.cursor;
        let (cursor, batch) = self.replica.read(move |state| read(state, &key, cursor)).await?;
        self.cursor = cursor;
        Ok(batch)
    }

    /// Waits until there may be new events, or the node begins to stop. Cancel-safe.
    async fn changed(&mut self) {
        tokio::select! {
            Ok(()) = self.recorded.changed() => {}
            _ = self.stopping.wait_for(|is_stopping| *is_stopping) => {}
        }
    }

    async fn renew(&mut self) -> Result<(), ReplicaError> {
        if *self.stopping.borrow() {
            return Err(ReplicaError::Stopping);
        }
        if Instant::now() < self.renew_at {
            return Ok(());
        }
        let interests = self.replica.read(|state| state.keyed::<StreamInterests>(&[])).await?;
        let needed = self.replica.clock.now().plus_ms(RETENTION_MS) + RENEW_EVERY;
        if interests.and_then(|stored| stored.until.get(&self.scope).copied()) < Some(needed) {
            // The margin lets one entry serve all streams of the scope for some minutes.
            let scope = self.scope.clone();
            let until = needed + 4 * RENEW_EVERY;
            let listen = StreamCommand::Listen { scope, until };
            self.replica.committed(&Command::Stream(Box::new(listen))).await?;
        }
        self.renew_at = Instant::now() + RENEW_EVERY;
        Ok(())
    }
}

fn position(
    state: &StateReader,
    key: &[u8],
    start: StreamStart,
) -> Result<Option<EventId>, StateError> {
    let Some(ring) = state.keyed::<EventRing>(key)? else { return Ok(None) };
    Ok(Some(match start {
        StreamStart::After(id) => id,
        StreamStart::Oldest => ring.complete_after,
        StreamStart::Now => {
            let newest = state.keyed::<Event>(&ring.event_key(ring.next.saturating_sub(1)))?;
            newest.map_or(ring.complete_after, |event| event.id.max(ring.complete_after))
        }
    }))
}

/// Reads the events after a cursor. Apply may drop events meanwhile: the batch then ends early, and
/// the next one reports the gap.
fn read(
    state: &StateReader,
    key: &[u8],
    mut cursor: Cursor,
) -> Result<(Cursor, EventBatch), StateError> {
    let mut batch = EventBatch::default();
    let Some(ring) = state.keyed::<EventRing>(key)? else { return Ok((cursor, batch)) };
    if cursor.after < ring.complete_after {
        batch.gap = Some((cursor.after, ring.complete_after));
        cursor = Cursor { after: ring.complete_after, number: None };
    }
    let mut number = match cursor.number {
        Some(number) => number.max(ring.first),
        None => search(state, &ring, cursor.after)?,
    };
    for _ in (number..ring.next).take(MAX_BATCH) {
        let Some(event) = state.keyed::<Event>(&ring.event_key(number))? else { break };
        number += 1;
        // The client may come from a node that was ahead of this one.
        if event.id > cursor.after {
            cursor.after = event.id;
            batch.events.push(event);
        }
    }
    cursor.number = Some(number);
    batch.has_more = number < ring.next;
    Ok((cursor, batch))
}

/// Returns the number of the first event after `after`, or of an earlier one that was just dropped.
fn search(state: &StateReader, ring: &EventRing, after: EventId) -> Result<u64, StateError> {
    let mut low = ring.first;
    let mut high = ring.next;
    while low < high {
        let middle = low.midpoint(high);
        match state.keyed::<Event>(&ring.event_key(middle))? {
            Some(event) if event.id <= after => low = middle + 1,
            Some(_) | None => high = middle,
        }
    }
    Ok(low)
}

//! Admin API backend: reads the replicated ring of events for one stream.
//!
//! A stream has a position and no queue, so a slow client costs no memory and delays no other. If the
//! ring overtakes it, it is told of the gap.

use std::sync::Arc;
use std::time::Duration;

use holdline_model::Command;
use holdline_model::event::{Event, EventId};
use holdline_model::stream::{EventRing, RETENTION_MS, Scope, StreamCommand, StreamInterests};
use holdline_storage::{StateError, StateReader};
use tokio::sync::watch;
use tokio::time::Instant;

use super::api::NodeApi;
use crate::error::ClusterApiError;

/// Where a stream starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamStart {
    Now,
    Oldest,
    After(EventId),
}

/// Consecutive events.
#[derive(Debug, Default)]
pub struct EventBatch {
    /// Set if the events between these two positions, which precede `events`, are not stored.
    pub gap: Option<(EventId, EventId)>,
    pub events: Vec<Event>,
    /// Whether the ring has further events already.
    pub has_more: bool,
}

/// A position in the events of one scope. It keeps them being recorded while it is read.
#[derive(Debug)]
pub struct EventReader {
    api: Arc<NodeApi>,
    scope: Scope,
    cursor: Cursor,
    recorded: watch::Receiver<()>,
    renew_at: Instant,
}

#[derive(Clone, Copy, Debug)]
struct Cursor {
    after: EventId,
    /// A lower bound of the number of the next event in the ring, once that has been searched.
    number: Option<u64>,
}

impl EventReader {
    /// Returns once a quorum has agreed to record the scope's events.
    ///
    /// # Errors
    /// There is no quorum, the node is stopping, or too many tenants have streams.
    pub async fn open(
        api: Arc<NodeApi>,
        scope: Scope,
        start: StreamStart,
    ) -> Result<Self, ClusterApiError> {
        let recorded = api.raft.events_recorded(EventRing::digest(&scope));
        let cursor = Cursor { after: EventId::default(), number: None };
        let mut reader = Self { api, scope, cursor, recorded, renew_at: Instant::now() };
        reader.renew().await?;
        let key = EventRing::key(&reader.scope);
        let after = reader.api.read(move |state| position(state, &key, start)).await?;
        // The interest is committed, but this node has not applied it in time.
        reader.cursor.after = after.ok_or(ClusterApiError::NoQuorum)?;
        Ok(reader)
    }

    /// Returns the position from which another reader, on any node, would continue.
    #[must_use]
    pub const fn position(&self) -> EventId {
        self.cursor.after
    }

    /// Returns the next events, without waiting for any.
    ///
    /// # Errors
    /// The stream must end, as for [`Self::open`].
    pub async fn read(&mut self) -> Result<EventBatch, ClusterApiError> {
        self.renew().await?;
        self.recorded.mark_unchanged();
        let (key, cursor) = (EventRing::key(&self.scope), self.cursor);
        let (cursor, batch) = self.api.read(move |state| read(state, &key, cursor)).await?;
        self.cursor = cursor;
        Ok(batch)
    }

    /// Waits until there may be new events, or the node begins to stop. Cancel-safe.
    pub async fn changed(&mut self) {
        let mut stopping = self.api.stopping.clone();
        tokio::select! {
            Ok(()) = self.recorded.changed() => {}
            _ = stopping.wait_for(|is_stopping| *is_stopping) => {}
        }
    }

    async fn renew(&mut self) -> Result<(), ClusterApiError> {
        if *self.api.stopping.borrow() {
            return Err(ClusterApiError::Stopping);
        }
        if Instant::now() < self.renew_at {
            return Ok(());
        }
        let interests = self.api.read(|state| state.keyed::<StreamInterests>(&[])).await?;
        let needed = self.api.clock.now().plus_ms(RETENTION_MS) + RENEW_EVERY;
        if interests.and_then(|it| it.until.get(&self.scope).copied()) < Some(needed) {
            // The margin lets one entry serve all streams of the scope for some minutes.
            let (scope, until) = (self.scope.clone(), needed + 4 * RENEW_EVERY);
            let listen = StreamCommand::Listen { scope, until };
            self.api.committed(&Command::Stream(Box::new(listen))).await?;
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
    (cursor.number, batch.has_more) = (Some(number), number < ring.next);
    Ok((cursor, batch))
}

/// Returns the number of the first event after `after`, or of an earlier one that was just dropped.
fn search(state: &StateReader, ring: &EventRing, after: EventId) -> Result<u64, StateError> {
    let (mut low, mut high) = (ring.first, ring.next);
    while low < high {
        let middle = low.midpoint(high);
        match state.keyed::<Event>(&ring.event_key(middle))? {
            Some(event) if event.id <= after => low = middle + 1,
            Some(_) | None => high = middle,
        }
    }
    Ok(low)
}

/// How often a stream checks that its scope's interest lasts for another [`RETENTION_MS`].
const RENEW_EVERY: Duration = Duration::from_secs(60);

/// The maximum number of events that are read at a time.
const MAX_BATCH: usize = 256;

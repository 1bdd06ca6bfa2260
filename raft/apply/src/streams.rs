//! The interests of event streams, and the rings that they read.
//!
//! Invariant: a ring has every event of its scope after [`EventRing::complete_after`], for as long
//! as the scope has an interest.

use holdline_model::event::{Event, EventId};
use holdline_model::stream::{EventRing, RETENTION_MS, Scope, StreamInterests};
use holdline_model::{ClockReading, Millis, Reply, State, limits};

use crate::outcome::over_limit;
use crate::{Action, ApplyOutcome};

/// Adds or extends an interest. `now` is below the IDs of all later events.
pub(crate) fn listen<S: State>(
    state: &mut S,
    now: EventId,
    scope: &Scope,
    until: Millis,
) -> Result<ApplyOutcome, S::Error> {
    let mut interests: StreamInterests = state.keyed(&[])?.unwrap_or_default();
    if !interests.until.contains_key(scope) {
        if scope.as_ref().is_some_and(|tenant| tenant.len() > limits::MAX_NAME_BYTES) {
            return Ok(Err(over_limit(limits::MAX_NAME_BYTES, "bytes in a name")));
        }
        if scope.is_some() && interests.tenants() >= StreamInterests::MAX_TENANTS {
            return Ok(Err(over_limit(StreamInterests::MAX_TENANTS, "tenants with event streams")));
        }
        let key = EventRing::key(scope);
        let ring: EventRing = state.keyed(&key)?.unwrap_or_default();
        state.put_keyed(&key, &EventRing { scope: scope.clone(), complete_after: now, ..ring })?;
    }
    let known = interests.until.entry(scope.clone()).or_default();
    *known = until.max(*known);
    state.put_keyed(&[], &interests)?;
    Ok(Ok(Reply::At(now.index)))
}

/// Adds an event to the rings that record it. A full ring loses its oldest events.
pub(crate) fn record<S: State>(
    state: &mut S,
    event: &Event,
    actions: &mut Vec<Action>,
) -> Result<(), S::Error> {
    let interests = state.cached::<StreamInterests>()?;
    for scope in interests.scopes_of(event.tenant.as_ref()) {
        let key = EventRing::key(&scope);
        let Some(mut ring) = state.keyed::<EventRing>(&key)? else { continue };
        if ring.next - ring.first >= interests.capacity(&scope) {
            drop_oldest(state, &mut ring, DROPPED_TOGETHER)?;
        }
        state.put_keyed(&ring.event_key(ring.next), event)?;
        ring.next += 1;
        state.put_keyed(&key, &ring)?;
        actions.push(Action::EventRecorded(EventRing::digest(&scope)));
    }
    Ok(())
}

/// Removes expired interests, and up to [`limits::SWEEP_LIMIT`] events that have expired or exceed
/// their ring's share.
pub(crate) fn tick<S: State>(state: &mut S, clock: ClockReading) -> Result<ApplyOutcome, S::Error> {
    let before: StreamInterests = state.keyed(&[])?.unwrap_or_default();
    let mut interests = StreamInterests { utc_offset: clock.offset, ..before.clone() };
    interests.until.retain(|_, until| *until > clock.now);
    if interests != before {
        state.put_keyed(&[], &interests)?;
    }
    // An event that was dated by a clock far ahead must not keep the later ones.
    let is_expired = |event: Event| event.at.0.abs_diff(clock.utc().0) >= RETENTION_MS;
    let mut budget = limits::SWEEP_LIMIT as u64;
    for (key, mut ring) in state.scan_keyed::<EventRing>(&[], MAX_RINGS)? {
        let first = ring.first;
        let stored = ring.next - ring.first;
        let mut count = stored.saturating_sub(interests.capacity(&ring.scope)).min(budget);
        while count < stored.min(budget)
            && state.keyed(&ring.event_key(first + count))?.is_none_or(is_expired)
        {
            count += 1;
        }
        budget -= count;
        drop_oldest(state, &mut ring, count)?;
        if ring.first == ring.next && !interests.until.contains_key(&ring.scope) {
            state.delete_keyed::<EventRing>(&key)?;
        } else if count > 0 {
            state.put_keyed(&key, &ring)?;
        }
    }
    Ok(Ok(Reply::Done))
}

fn drop_oldest<S: State>(state: &mut S, ring: &mut EventRing, count: u64) -> Result<(), S::Error> {
    let numbers = ring.first..(ring.first + count).min(ring.next);
    let Some(last) = numbers.clone().next_back() else { return Ok(()) };
    if let Some(event) = state.keyed::<Event>(&ring.event_key(last))? {
        ring.complete_after = ring.complete_after.max(event.id);
    }
    ring.first = numbers.end;
    numbers.into_iter().try_for_each(|number| state.delete_keyed::<Event>(&ring.event_key(number)))
}

/// A full ring drops this many events at once, because only the last of them must be read.
const DROPPED_TOGETHER: u64 = 16;

/// A ring outlasts its interest by less than an interest lasts.
const MAX_RINGS: usize = 2 * StreamInterests::MAX_TENANTS + 1;

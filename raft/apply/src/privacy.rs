//! Records the erasure of a phone number. Storage rewrites a CDR when its [`CdrErasure`] is
//! written, because a node may not have that CDR yet.
//!
//! Invariant: a field that has been erased stays erased until its CDR is purged.

use holdline_model::access::{AttemptState, IdempotencyRecord};
use holdline_model::alarm::{AlarmEvent, AlarmTable};
use holdline_model::conference::Conference;
use holdline_model::delivery::Delivery;
use holdline_model::privacy::{
    CdrErasure, StoredCopy, TraceCutoff, erase_alarm, erase_conference, erase_event,
    without_numbers,
};
use holdline_model::{Keyed, Millis, NodeId, Rejection, State, limits};

use crate::outcome::out_of_bounds;

pub(crate) fn erase<S: State>(
    state: &mut S,
    cdrs: &[CdrErasure],
    copies: &[StoredCopy],
) -> Result<Result<(), Rejection>, S::Error> {
    if cdrs.len().max(copies.len()) > CdrErasure::MAX_PER_COMMAND {
        return Ok(Err(out_of_bounds("number of erased records")));
    }
    for erasure in cdrs {
        let key = CdrErasure::key(erasure.id);
        let earlier = state.keyed::<CdrErasure>(&key)?.map_or(0, |earlier| earlier.fields);
        state.put_keyed(&key, &CdrErasure { fields: erasure.fields | earlier, ..*erasure })?;
    }
    if !cdrs.is_empty() {
        crate::replica_check::history_changed(state)?;
    }
    for copy in copies {
        erase_copy(state, copy)?;
    }
    purge(state).map(Ok)
}

fn erase_copy<S: State>(state: &mut S, copy: &StoredCopy) -> Result<(), S::Error> {
    match copy {
        // The key stays taken, so that a retry of the request still has no effect.
        StoredCopy::Response(key) => rewrite(state, key, |record: &mut IdempotencyRecord| {
            if let AttemptState::Completed { headers, body, .. } = &mut record.state {
                headers.clear();
                *body = None;
            }
        }),
        StoredCopy::Alarm(id) => rewrite(state, &[], |table: &mut AlarmTable| {
            table.active.iter_mut().filter(|alarm| alarm.id == *id).for_each(erase_alarm);
        }),
        StoredCopy::Alert(key) => rewrite(state, key, erase_alarm),
        StoredCopy::AlarmEvent(key) => {
            rewrite(state, key, |event: &mut AlarmEvent| erase_alarm(&mut event.alarm))
        }
        StoredCopy::Delivery(key) => {
            rewrite(state, key, |delivery: &mut Delivery| erase_event(&mut delivery.event))
        }
        StoredCopy::CallbackUrl(key) => rewrite(state, key, |delivery: &mut Delivery| {
            if let Some(callback) = &mut delivery.callback {
                callback.endpoint.url = without_numbers(&callback.endpoint.url);
            }
        }),
        StoredCopy::Recording(id) => crate::recording::delete(state, *id),
        StoredCopy::Conference(id) => rewrite(state, &Conference::key(*id), erase_conference),
        StoredCopy::Event(key) => rewrite(state, key, erase_event),
    }
}

/// Changes a record, unless it has been removed meanwhile.
fn rewrite<S: State, R: Keyed>(
    state: &mut S,
    key: &[u8],
    change: impl FnOnce(&mut R),
) -> Result<(), S::Error> {
    let Some(mut record) = state.keyed::<R>(key)? else { return Ok(()) };
    change(&mut record);
    state.put_keyed(key, &record)
}

pub(crate) fn discard_traces<S: State>(
    state: &mut S,
    nodes: &[NodeId],
    before: Millis,
) -> Result<(), S::Error> {
    for key in nodes.iter().take(limits::MAX_ROSTER).map(|node| node.0.to_be_bytes()) {
        let TraceCutoff(earlier) = state.keyed(&key)?.unwrap_or_default();
        state.put_keyed(&key, &TraceCutoff(before.max(earlier)))?;
    }
    Ok(())
}

/// Removes some erasures whose CDRs have been purged.
pub(crate) fn purge<S: State>(state: &mut S) -> Result<(), S::Error> {
    let floor = state.cdr_retention()?.floor;
    for (key, erasure) in state.scan_keyed::<CdrErasure>(&[], CdrErasure::MAX_PER_COMMAND)? {
        if erasure.id < floor {
            state.delete_keyed::<CdrErasure>(&key)?;
        }
    }
    Ok(())
}

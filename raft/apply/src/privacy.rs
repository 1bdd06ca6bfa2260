//! Records the erasure of a phone number. Storage rewrites a CDR when its [`CdrErasure`] is
//! written, because a node may not have that CDR yet.
//!
//! Invariant: a field that has been erased stays erased until its CDR is purged.

use holdline_model::delivery::Delivery;
use holdline_model::privacy::{CdrErasure, TraceCutoff, erase_event};
use holdline_model::{InterimRecord, Millis, NodeId, Rejection, State, limits};

use crate::outcome::out_of_bounds;

pub(crate) fn erase<S: State>(
    state: &mut S,
    cdrs: &[CdrErasure],
    interim: &[CdrErasure],
    deliveries: &[Vec<u8>],
) -> Result<Result<(), Rejection>, S::Error> {
    if cdrs.len().max(interim.len()).max(deliveries.len()) > CdrErasure::MAX_PER_COMMAND {
        return Ok(Err(out_of_bounds("number of erased records")));
    }
    for erasure in cdrs {
        let key = CdrErasure::key(erasure.id);
        let earlier = state.keyed::<CdrErasure>(&key)?.map_or(0, |earlier| earlier.fields);
        state.put_keyed(&key, &CdrErasure { fields: erasure.fields | earlier, ..*erasure })?;
    }
    for erasure in interim {
        let key = InterimRecord::key(erasure.id);
        if let Some(mut record) = state.keyed::<InterimRecord>(&key)? {
            erasure.apply(&mut record.0);
            state.put_keyed(&key, &record)?;
        }
    }
    for key in deliveries {
        if let Some(mut delivery) = state.keyed::<Delivery>(key)? {
            erase_event(&mut delivery.event);
            state.put_keyed(key, &delivery)?;
        }
    }
    purge(state).map(Ok)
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

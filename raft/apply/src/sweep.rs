//! `Sweep`: removes expired tombstones.

use holdline_limit::LimitState;
use holdline_model::{Reply, Sweep, limits};

use crate::{ApplyOutcome, proposal};

pub(crate) fn apply<S: LimitState>(state: &mut S, sweep: Sweep) -> Result<ApplyOutcome, S::Error> {
    let (mut swept, mut last_ended) = (0, 0);
    for (at, call) in state.expired(sweep.up_to, limits::SWEEP_LIMIT)? {
        state.delete_expiry(at, call)?;
        if let Some(end) = state.call(call)?.and_then(|record| record.end) {
            state.delete_call(call)?;
            state.limits(|table| table.invites().remove(call))?;
            last_ended = end.cdr.index.max(last_ended);
            swept += 1;
        }
    }
    // Without its tombstone, a late copy of a call's admission would revive the call. The horizon
    // is normally further already, but not after an outage or a forward step of the clock.
    proposal::advance_horizon(state, last_ended)?;
    Ok(Ok(Reply::Count(swept)))
}

//! `Sweep`: removes expired tombstones.

use holdline_limit::LimitState;
use holdline_model::{Phase, Reply, Sweep, limits};

use crate::ApplyOutcome;

pub(crate) fn apply<S: LimitState>(state: &mut S, sweep: Sweep) -> Result<ApplyOutcome, S::Error> {
    let mut swept = 0;
    for (at, call) in state.expired(sweep.up_to, limits::SWEEP_LIMIT)? {
        state.delete_expiry(at, call)?;
        if state.phase(call)? == Some(Phase::Finished) {
            state.delete_call(call)?;
            state.limits(|table| table.invites().remove(call))?;
            swept += 1;
        }
    }
    Ok(Ok(Reply::Count(swept)))
}

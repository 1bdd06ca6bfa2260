//! The command that changes the cluster's registration with a carrier.
//!
//! Invariant: each version of a registration is committed once, by the owner of its slot. No two
//! requests therefore have the same CSeq number.

use holdline_model::{Reply, SetTrunkRegistration, State, TrunkRegistration, limits};

use crate::outcome::{fenced, out_of_bounds};
use crate::{ApplyOutcome, LogPosition};

pub(crate) fn set<S: State>(
    state: &mut S,
    position: LogPosition,
    SetTrunkRegistration { slot, epoch, record, is_over }: &SetTrunkRegistration,
) -> Result<ApplyOutcome, S::Error> {
    if let Some(rejection) = fenced(state, *slot, *epoch)? {
        return Ok(Err(rejection));
    }
    let key = record.id.key();
    let stored =
        state.keyed::<TrunkRegistration>(&key)?.map_or(0, |registration| registration.version);
    if stored.checked_add(1) != Some(record.version) {
        return Ok(Err(out_of_bounds("version of the registration")));
    }
    if record.request.len() > limits::MAX_MESSAGE_BYTES {
        return Ok(Err(out_of_bounds("size of the REGISTER")));
    }
    if *is_over {
        state.delete_keyed::<TrunkRegistration>(&key)?;
    } else {
        state.put_keyed(&key, record)?;
    }
    Ok(Ok(Reply::At(position.index)))
}

//! `SetTrunk`: enables or disables a trunk. Nodes check the list of disabled trunks when they route
//! a call.

use holdline_model::{DisabledTrunk, Rejection, Reply, SetTrunk, State, limits};

use crate::{ApplyOutcome, LogPosition};

pub(crate) fn apply<S: State>(
    state: &mut S,
    position: LogPosition,
    set: &SetTrunk,
) -> Result<ApplyOutcome, S::Error> {
    if set.trunk.is_empty() || set.trunk.len() > limits::MAX_NAME_BYTES {
        return Ok(out_of_bounds("length of the trunk's name"));
    }
    let mut disabled = state.disabled_trunks()?;
    let place = disabled.trunks.binary_search_by(|other| other.trunk.cmp(&set.trunk));
    match (place, set.enabled) {
        (Ok(place), true) => {
            disabled.trunks.remove(place);
        }
        (Err(_), false) if disabled.trunks.len() >= limits::MAX_DISABLED_TRUNKS => {
            return Ok(out_of_bounds("number of disabled trunks"));
        }
        (Err(place), false) => {
            let trunk = set.trunk.clone();
            disabled.trunks.insert(place, DisabledTrunk { trunk, since: set.at });
        }
        // The trunk is already in the requested state.
        (Ok(_), false) | (Err(_), true) => return Ok(Ok(Reply::At(position.index))),
    }
    state.put_disabled_trunks(&disabled)?;
    Ok(Ok(Reply::At(position.index)))
}

fn out_of_bounds(what: &str) -> ApplyOutcome {
    Err(Rejection::OutOfBounds { what: what.to_owned() })
}

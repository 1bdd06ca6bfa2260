//! `SetFormat`: upgrades the cluster's format. It is never downgraded, because the tables may
//! already contain records in the newer format.
//!
//! A format that this binary does not support is stored anyway, so that all replicas have the same
//! state. A node that finds such a format in its state stops.

use holdline_model::{Reply, SetFormat, State};

use crate::{ApplyOutcome, LogPosition};

pub(crate) fn apply<S: State>(
    state: &mut S,
    position: LogPosition,
    set: SetFormat,
) -> Result<ApplyOutcome, S::Error> {
    if set.format > state.format()? {
        state.put_format(set.format)?;
    }
    Ok(Ok(Reply::At(position.index)))
}

//! Stores manual bans.

use holdline_model::ban::{ManualBan, ManualBans};
use holdline_model::{Reply, State};

use crate::{ApplyOutcome, LogPosition};

pub(crate) fn apply<S: State>(
    state: &mut S,
    position: LogPosition,
    ban: ManualBan,
) -> Result<ApplyOutcome, S::Error> {
    let mut stored: ManualBans = state.keyed(&[])?.unwrap_or_default();
    stored.put(ban);
    state.put_keyed(&[], &stored)?;
    Ok(Ok(Reply::At(position.index)))
}

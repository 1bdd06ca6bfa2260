//! Applies a proposal at most once, however late or often the network delivers it.
//!
//! Age is measured in log positions, so no clock step can affect it. A proposal carries the commit
//! index that its proposer had seen when it first sent it. It has expired if that index is below
//! the [`Horizon`]. Until then a copy is recognized: a command for a call by the call's step or
//! tombstone, and any other command by its ID.
//!
//! Invariant: a tombstone or a remembered reply is removed only together with an advance of the
//! horizon beyond the proposals that it deduplicates.

use holdline_limit::LimitState;
use holdline_model::proposal::{Horizon, RememberedReply};
use holdline_model::{Millis, Reply, State, limits};

use crate::late;

/// Runs `apply` unless the command with this ID has a remembered reply.
pub(crate) fn once<S: State>(
    state: &mut S,
    seen: u64,
    id: u64,
    apply: impl FnOnce(&mut S) -> Result<Reply, S::Error>,
) -> Result<Reply, S::Error> {
    let key = reply_key(seen, id);
    if let Some(RememberedReply(reply)) = state.keyed(&key)? {
        return Ok(reply);
    }
    let remembered = RememberedReply(apply(state)?);
    state.put_keyed(&key, &remembered)?;
    Ok(remembered.0)
}

/// Removes up to [`limits::MAX_EXPIRED_CALLS`] tombstones that have expired by `up_to`, and returns
/// their number.
///
/// # Errors
/// As for [`crate::apply`].
pub fn expire_tombstones<S: LimitState>(state: &mut S, up_to: Millis) -> Result<usize, S::Error> {
    let mut expired = state.expire_calls(up_to, limits::MAX_EXPIRED_CALLS)?;
    let Some(last_ended) = expired.iter().map(|tombstone| tombstone.ended_at_index).max() else {
        return Ok(0);
    };
    state.limits(|table| {
        for tombstone in &mut expired {
            if let Some(record) = &mut tombstone.holding {
                late::expire(table, record);
            }
            table.invites().remove(tombstone.call);
        }
    })?;
    // Without its tombstone, a late copy of a call's admission would revive the call. The horizon
    // is normally further already, but not after an outage or a forward step of the clock.
    advance_horizon(state, last_ended)?;
    Ok(expired.len())
}

/// Advances the horizon to at least `to`, removes the replies to the proposals that thereby expire,
/// and returns the horizon.
pub(crate) fn advance_horizon<S: State>(state: &mut S, to: u64) -> Result<u64, S::Error> {
    let before = state.cached::<Horizon>()?.0;
    if to <= before {
        return Ok(before);
    }
    state.put_keyed(&[], &Horizon(to))?;
    // Scanning from the old horizon skips the storage engine's markers of earlier deletions.
    let mut from = reply_key(before, 0);
    let end = reply_key(to, 0);
    loop {
        let replies = state.scan_keyed::<RememberedReply>(&from, SCAN_LIMIT)?;
        let is_last = replies.len() < SCAN_LIMIT;
        for (key, _) in replies {
            if key >= end {
                return Ok(to);
            }
            state.delete_keyed::<RememberedReply>(&key)?;
            from = key;
        }
        if is_last {
            return Ok(to);
        }
    }
}

fn reply_key(seen: u64, id: u64) -> Vec<u8> {
    [seen.to_be_bytes(), id.to_be_bytes()].concat()
}

/// The number of remembered replies that are read at a time.
const SCAN_LIMIT: usize = 64;

//! `CountRejected`: adds a node's rejected calls to their minute, hour and day.
//!
//! Counts expire by number and not by date, so a clock that is wrongly ahead cannot delete them all.

use holdline_model::rejected::{
    CountRejected, MAX_COUNTING_NODES, MAX_GROUPS, RejectedCounts, RejectedIndex,
};
use holdline_model::{Reply, Resolution, State};

use crate::ApplyOutcome;
use crate::outcome::out_of_bounds;

pub(crate) fn count<S: State>(
    state: &mut S,
    command: &CountRejected,
) -> Result<ApplyOutcome, S::Error> {
    let CountRejected { node, incarnation, batch, at, ref counts } = *command;
    if counts.0.len() > MAX_GROUPS {
        return Ok(Err(out_of_bounds("number of groups of rejected calls")));
    }
    let mut index = state.keyed::<RejectedIndex>(&[])?.unwrap_or_default();
    // This is a retry after an unknown outcome.
    if index.batches.get(&node).is_some_and(|last| last.0 == incarnation && last.1 >= batch) {
        return Ok(Ok(Reply::Done));
    }
    index.batches.insert(node, (incarnation, batch));
    if index.batches.len() > MAX_COUNTING_NODES {
        index.batches.pop_first();
    }
    for (resolution, stored) in Resolution::ALL.into_iter().zip(&mut index.stored) {
        let key = RejectedCounts::key(resolution, at);
        let known = state.keyed::<RejectedCounts>(&key)?;
        *stored += u64::from(known.is_none());
        let mut sums = known.unwrap_or_default();
        counts.0.iter().for_each(|(group, count)| sums.add(group.clone(), *count));
        state.put_keyed(&key, &sums)?;
        if *stored > resolution.retained() + 1 {
            for (oldest, _) in state.scan_keyed::<RejectedCounts>(&[resolution as u8], 1)? {
                state.delete_keyed::<RejectedCounts>(&oldest)?;
            }
            *stored -= 1;
        }
    }
    state.put_keyed(&[], &index)?;
    Ok(Ok(Reply::Done))
}

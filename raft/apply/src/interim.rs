//! Writes and purges the interim records of long calls. They are never charged or counted.

use holdline_model::{CallRecord, InterimRecord, SlotRecord, State};

use crate::LogPosition;
use crate::cdr::{self, CallEnding};

/// The most records that one purge of CDRs removes.
pub(crate) const PER_PURGE: usize = 256;

/// Writes one record for the call, one for each answered party that another party pays for, and one
/// for each side charge.
pub(crate) fn put<S: State>(
    state: &mut S,
    position: LogPosition,
    record: &CallRecord,
    slot: &SlotRecord,
    mut ending: CallEnding,
) -> Result<(), S::Error> {
    // A timer that fires a millisecond late must not add a billing increment.
    ending.at = record.last_interim().unwrap_or(ending.at);
    ending.released_at = ending.at;
    let ending = &ending;
    let parties = record.charged().iter().filter(|party| party.is_active && party.answer.is_some());
    let own = cdr::compose(position, record, slot, ending);
    let sides: Vec<_> = cdr::of_side_charges(record, &own, ending).collect();
    let all = [own].into_iter().chain(cdr::of_parties(position, record, slot, parties, ending));
    for mut cdr in all.chain(sides) {
        cdr.normalize();
        cdr.bound();
        state.put_keyed(&InterimRecord::key(cdr.id), &InterimRecord(cdr))?;
        // Removing more than is added clears whatever a purge has left.
        purge(state, 2)?;
    }
    Ok(())
}

/// Removes up to `limit` records that are older than the oldest CDR.
pub(crate) fn purge<S: State>(state: &mut S, limit: usize) -> Result<(), S::Error> {
    let floor = state.cdr_retention()?.floor;
    for (key, InterimRecord(cdr)) in state.scan_keyed::<InterimRecord>(&[], limit)? {
        if cdr.id < floor {
            state.delete_keyed::<InterimRecord>(&key)?;
        }
    }
    Ok(())
}

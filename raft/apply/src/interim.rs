//! Writes the interim records of long calls. They are never charged or counted.

use holdline_model::{CallRecord, SlotRecord, State};

use crate::LogPosition;
use crate::cdr::{self, CallEnding};

/// Writes one record for the call, one for each answered party that another party pays for, and one
/// for each side charge. They take the IDs that CDRs would have, and their command writes no CDR.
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
        state.put_interim(&cdr)?;
    }
    Ok(())
}

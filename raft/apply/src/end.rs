//! `End`: ends an answered call. One entry writes the CDR and the tombstone. The tombstone records
//! which parties need a BYE, so that a successor can send it.

use holdline_limit::LimitState;
use holdline_model::{
    CallChange, CallRecord, Disposition, End, Millis, Reply, SlotRecord, limits, mutant,
};

use crate::cdr::{self, CallEnding};
use crate::{ApplyOutcome, LogPosition};

pub(crate) fn apply<S: LimitState>(
    state: &mut S,
    position: LogPosition,
    mut record: CallRecord,
    slot: &SlotRecord,
    (at, change, end): (Millis, &CallChange, &End),
) -> Result<ApplyOutcome, S::Error> {
    let ending =
        CallEnding { at, by: end.by, cause: &end.cause, disposition: Disposition::Answered };
    let mut cdr = cdr::compose(position, &record, slot, &ending);
    if end.ack_timed_out {
        cdr.duration_ms = 0;
    }
    let elsewhere = || mutant::node().is_some_and(|node| node != slot.owner.0);
    if !(mutant::is("cdr-on-the-owner-only") && elsewhere()) {
        state.put_cdr(&cdr)?;
    }
    state.put_expiry(at.plus_ms(limits::TOMBSTONE_MS), record.call)?;
    state.limits(|table| table.untrack_call(record.call))?;
    record.change(change, at, cdr.id);
    if mutant::is("no-tombstone") {
        state.delete_call(record.call)?;
    } else {
        state.put_call(record)?;
    }
    Ok(Ok(Reply::Ended(cdr.id)))
}

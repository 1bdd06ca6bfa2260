//! Bills the answers that a call does not connect, and releases the money that was held for them.
//!
//! Invariant: a tenant pays for a surplus answer only if its target was unsettled.

use holdline_limit::{LimitState, LimitTable};
use holdline_model::balance::Reservation;
use holdline_model::{CallChange, CallCommand, CallRecord, LegId, Name, Phase, SlotRecord};

use crate::{LogPosition, cdr, events};

/// What a change needs to know of the record before it, in order to settle late answers.
pub(crate) struct Settlement {
    holds: Vec<(Name, Reservation)>,
    /// The leg whose late answer is in the change, if a tenant pays for it now.
    paid: Option<LegId>,
}

impl Settlement {
    pub(crate) fn before(record: &CallRecord, change: &CallChange) -> Self {
        let paid = change.late_answer().filter(|answer| match change.failure() {
            // The call's own CDR, which has this answer, is written and counted when the call ends.
            Some(_)
                if matches!(change, CallChange::DialFailed(_))
                    && record.payer_of(answer.attempt).is_none() =>
            {
                false
            }
            Some(fail) => record.pays_for_late_answer(fail.by, Some(fail.cause.reason)),
            None => record.unsettled().contains(&answer.attempt),
        });
        Self { holds: record.holds(), paid: paid.map(|answer| LegId::Outbound(answer.attempt)) }
    }

    /// Releases, counts and charges what the change has settled. `record` includes the change.
    pub(crate) fn apply<S: LimitState>(
        self,
        state: &mut S,
        position: LogPosition,
        record: &mut CallRecord,
        slot: &SlotRecord,
        command: &CallCommand,
    ) -> Result<(), S::Error> {
        if !self.holds.is_empty() {
            state.limits(|table| table.accounts_mut().release_holds(record, &self.holds))?;
        }
        if let Some(leg) = self.paid {
            state.limits(|table| table.count_late_answer(record, leg, command.at))?;
        }
        let CallChange::Surplus(surplus) = &command.change else { return Ok(()) };
        let cdr = cdr::of_surplus(position, record, slot, command, *surplus, self.paid.is_some());
        let cdr = cdr::waive_if_abandoned(state, cdr)?;
        if record.phase != Phase::Finished {
            events::add_price(state, &cdr)?;
        }
        cdr::put(state, cdr, None)
    }
}

/// Releases the money that an expired tombstone still holds.
pub(crate) fn expire(table: &mut LimitTable, record: &mut CallRecord) {
    let holds = record.holds();
    if !holds.is_empty() {
        record.settle_targets();
        table.accounts_mut().release_holds(record, &holds);
    }
}

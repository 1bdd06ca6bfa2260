//! Builds the CDR from the record of a call that ends.

use holdline_model::{
    CallRecord, Cause, Cdr, CdrId, Disposition, Epoch, HangupBy, Millis, OwnerSpan, Side,
    SlotRecord,
};

use crate::LogPosition;

/// The details of a call's end that go into its CDR.
pub(crate) struct CallEnding<'a> {
    pub(crate) at: Millis,
    pub(crate) by: HangupBy,
    pub(crate) cause: &'a Cause,
    pub(crate) disposition: Disposition,
}

pub(crate) fn compose(
    position: LogPosition,
    record: &CallRecord,
    slot: &SlotRecord,
    ending: &CallEnding<'_>,
) -> Cdr {
    let answered_at = record.answer.as_ref().map(|answer| answer.at);
    let utc_offset = record.admission.utc_offset;
    let mut owners = owners_since(slot, record.admit_epoch);
    owners.iter_mut().for_each(|span| span.since = utc_offset.to_utc(span.since));
    let started_at = utc_offset.to_utc(record.admission.at);
    Cdr {
        id: CdrId { index: position.index, position: position.position },
        call: record.call,
        tenant: record.admission.tenant.clone(),
        trunk_in: record.admission.trunk.clone(),
        trunk_out: record.trunk(Side::Callee).cloned(),
        from: record.admission.from.clone(),
        to: record.admission.to.clone(),
        caller_call_id: record.admission.call_id.clone(),
        callee_call_id: record.call_id(Side::Callee),
        started_at,
        admitted_at: started_at.plus_ms(record.admission.permit.late_ms),
        answered_at: answered_at.map(|at| utc_offset.to_utc(at)),
        ended_at: utc_offset.to_utc(ending.at),
        utc_offset,
        duration_ms: answered_at.map_or(0, |answered| ending.at.since(answered)),
        disposition: ending.disposition,
        cause: ending.cause.clone(),
        hangup_by: ending.by,
        takeovers: takeovers(slot, record.admit_epoch),
        relocation: record.relocation(),
        owners,
        decision: record.terms().map(|terms| terms.decision.clone()),
        pop: record.admission.demand.pop.clone(),
        attempts: record.attempts.clone(),
    }
}

/// Returns the slot's owners since the admission. If the slot's history is too short, the oldest
/// are missing, but [`takeovers`] still counts them.
fn owners_since(slot: &SlotRecord, admitted: Epoch) -> Vec<OwnerSpan> {
    slot.history.iter().filter(|span| span.epoch >= admitted).copied().collect()
}

/// Counts the epoch changes since the admission. Failures, drains, failbacks and restarts all
/// count.
fn takeovers(slot: &SlotRecord, admitted: Epoch) -> u32 {
    u32::try_from(slot.epoch.0.saturating_sub(admitted.0)).unwrap_or(u32::MAX)
}

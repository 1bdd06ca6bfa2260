//! Renews the reservations of a call, and ends the call when its tenant's money has run out.
//!
//! Apply decides how much a call may reserve. The paid time is in the record, so a successor enforces
//! it too. A renewal is also due when the caller may have to be warned, which apply decides as well.

use holdline_model::balance::{PAYMENT_REQUIRED, Reservation};
use holdline_model::limit::LimitReason;
use holdline_model::{
    CallChange, CallRecord, EndReason, HangupBy, Millis, Name, Phase, Side, limits,
};
use serde::{Deserialize, Serialize};

use super::hangup;
use super::liveness::Liveness;
use crate::controller::scope::{Scope, Then};
use crate::environment::Environment;

/// How long a call that ran out of money during an outage waits for a response to its probes.
const VERIFY_MS: u64 = 4_000;

/// The unreplicated state of a call's spending.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Budget {
    /// When to end the call even if neither peer has responded.
    verify_by: Option<Millis>,
}

impl Budget {
    pub(crate) fn next_deadline(&self, record: &CallRecord) -> Option<Millis> {
        let warn_at = record.balance_warning().and_then(|warning| warning.due_at);
        let renewals = record.reservations().iter().filter_map(Reservation::due_at);
        self.verify_by.or_else(|| renewals.chain(warn_at).min())
    }

    /// Proposes a renewal or the end if one is due. Returns `false` if there is nothing to do.
    pub(crate) fn act(&mut self, cx: &mut Scope<'_>, liveness: &mut Liveness) -> bool {
        let reservations = cx.record.reservations();
        let now = cx.now;
        let Some((reason, until)) = reservations
            .iter()
            .find_map(|reservation| reservation.exhausted.zip(reservation.until))
        else {
            self.verify_by = None;
            let is_due =
                self.next_deadline(cx.record).is_some_and(|at| at <= now) || is_revoked(cx);
            if is_due {
                cx.propose(CallChange::Reserve, Then::Nothing);
            }
            return is_due;
        };
        // Apply dates the end back to an outage unless the call is known to have survived it, and
        // the time in between would be free.
        let is_up = Side::BOTH.into_iter().any(|side| liveness.is_up(side));
        if (!is_up || now.since(until) > limits::OUTAGE_MS) && cx.record.phase == Phase::Confirmed {
            let Some(verify_by) = self.verify_by else {
                self.verify_by = Some(now.plus_ms(VERIFY_MS));
                liveness.verify(cx, now, now);
                return true;
            };
            if now < verify_by && !is_up {
                return false;
            }
        }
        let reason = match reason == LimitReason::DailyLimit {
            true => EndReason::DailyLimitReached,
            false => EndReason::BalanceExhausted,
        };
        hangup::end(cx, liveness, HangupBy::Switch, reason.cause(PAYMENT_REQUIRED), None);
        true
    }
}

/// Returns whether a tenant that pays for the call has lost money or gained a limit since the call's
/// reservations were checked.
fn is_revoked(cx: &Scope<'_>) -> bool {
    is_any_revoked(cx.env, payers(cx.record), checked_at(cx.record))
}

/// Like [`is_revoked`], given the [`payers`] and the [`checked_at`] of a record.
pub(crate) fn is_any_revoked<'a>(
    env: &Environment,
    mut payers: impl Iterator<Item = &'a Name>,
    checked_at: u64,
) -> bool {
    !env.revocations.is_empty()
        && payers.any(|payer| env.revocations.get(payer).is_some_and(|at| *at >= checked_at))
}

/// Returns the tenants that pay for the time of a call.
pub(crate) fn payers(record: &CallRecord) -> impl Iterator<Item = &Name> {
    record.payers().filter(|payer| payer.answered_at.is_some()).map(|payer| payer.tenant)
}

/// Returns the log index at which the reservations of a call were last checked.
pub(crate) fn checked_at(record: &CallRecord) -> u64 {
    record.funds.as_ref().map_or(0, |funds| funds.checked_at)
}

//! Passes the API's orders to their calls.

use std::borrow::Cow;

use holdline_model::program::{CallError, Order};
use holdline_model::{CallId, CallRecord, Dial, Millis, TransferKind};

use super::CallEngine;
use crate::Event;
use crate::admission::{PartyOrder, Router};
use crate::controller::{CallInput, PendingOrder, too_many_orders};

/// The longest that an order waits for a transaction of its call, in milliseconds.
const MAX_WAIT_MS: u64 = 2_000;

impl CallEngine {
    /// Gives an order to an active call. Drain [`CallEngine::poll`] afterwards.
    ///
    /// Exactly one [`Event::Ordered`] follows, which is `Ok` only once the order is committed. After
    /// [`CallError::Unavailable`] it may still be, so repeat it with the same `id`: no owner of the
    /// call then carries it out twice.
    pub fn order(&mut self, now: Millis, call: CallId, id: u64, order: Order) {
        let queued = self.owned_record(call).and_then(|record| {
            let party = plan_transfer(&mut self.router(), now, &record, &order);
            let pending = PendingOrder { id, order, party, wait_until: now.plus_ms(MAX_WAIT_MS) };
            self.out.orders.push(call, pending).map_err(|_| too_many_orders())
        });
        match queued {
            Ok(()) => _ = self.feed(now, call, CallInput::Resume),
            Err(error) => self.event(Event::Ordered { call, id, result: Err(error) }),
        }
    }

    /// Returns the record of a call for which the engine may propose.
    fn owned_record(&self, call: CallId) -> Result<CallRecord, CallError> {
        if self.suspension.is_some() || !self.slots.contains_key(&call.slot) {
            return Err(CallError::Unavailable);
        }
        if !self.calls.contains(call) {
            return Err(CallError::NotFound);
        }
        // Another node may have applied the admission before this one has learned of its commit.
        self.record(call).map(Cow::into_owned).ok_or(CallError::Unavailable)
    }
}

/// Routes the new party, if the order is a transfer and the call has not ended.
fn plan_transfer(
    router: &mut Router<'_>,
    now: Millis,
    record: &CallRecord,
    order: &Order,
) -> Option<Result<Dial, CallError>> {
    let (Order::Transfer { tenant, side, to }, None) = (order, &record.end) else { return None };
    // The call checks all other states, which may change while the order waits.
    if let (None, Err(why)) = (&record.answer, record.check_order(order)) {
        return Some(Err(CallError::Conflict(why)));
    }
    let kind = TransferKind::Transfer;
    let timeout = router.env.options.answer_timeout;
    let party =
        PartyOrder { tenant, kind, side: *side, to, headers: &[], caller_id: None, timeout };
    Some(router.plan_party(now, record, party))
}

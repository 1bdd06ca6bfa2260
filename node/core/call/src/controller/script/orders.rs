//! Accepts the API's orders, and carries them out (ADR 19).
//!
//! An order is checked against the record, committed with its ID, and then acknowledged. What
//! follows is a function of the record: `join` sends the re-INVITEs of a hold and connects the party
//! of a transfer, the script runs a redirect, and this module sends the digits.
//!
//! Invariant: an order leaves [`crate::controller::Outbox::orders`] only with its one [`Event::Ordered`].
//!
//! Invariant: a digit leaves the record before it is sent, so no successor repeats it.

use std::time::Duration;

use holdline_guard::{Meter, MeterRate};
use holdline_leg::Served;
use holdline_leg::reply::ErrorResponse;
use holdline_model::program::{CallError, Order};
use holdline_model::{CallChange, Cause, EndReason, LegId, Millis, Ordered, Phase, TransferKind};
use holdline_sdp::receives_events;
use holdline_sip::message::Method;
use serde::{Deserialize, Serialize};

use crate::controller::dialog::{media, transfer};
use crate::controller::scope::{CallLeg, DialReason, PendingOrder, Scope, Then, relocation};
use crate::controller::setup::bridge::Bridge;
use crate::controller::setup::party;
use crate::{Event, TransferOutcome};

/// The rate at which a call accepts orders: 2 per second with a burst of 30. Each costs a commit.
const RATE: MeterRate = MeterRate::new(2, 30);

/// The [`holdline_model::media::PlayedDigit::cseq`] of an ordered digit. No INFO has it.
const NO_CSEQ: u32 = u32::MAX;

/// The unreplicated state of a call's orders.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Orders {
    /// The ID of the order that was last proposed, until its outcome is reported.
    proposed: Option<u64>,
    meter: Meter,
    /// When the oldest order stops waiting, or the next digit is due.
    wake_at: Option<Millis>,
}

impl Orders {
    pub(crate) const fn next_deadline(&self) -> Option<Millis> {
        self.wake_at
    }

    /// Proposes the oldest order, or reports its outcome. Returns `false` if there is nothing to do.
    pub(crate) fn accept(&mut self, cx: &mut Scope<'_>, bridge: &Bridge) -> bool {
        let record = cx.record;
        self.wake_at = None;
        let Some(pending) = cx.out.orders.get(&record.call).next().cloned() else { return false };
        let result = if record.has_order(pending.id) {
            Ok(())
        } else if self.proposed == Some(pending.id) {
            // Apply has rejected it.
            Err(CallError::Unavailable)
        } else if cx.is_finished() {
            Err(CallError::NotFound)
        } else if let Some(ack) =
            bridge.lazy_change(record).filter(|_| cx.agenda.hold_until.is_none())
        {
            cx.propose(ack, Then::Confirm { ack: None });
            return true;
        } else if cx.now < pending.wait_until && is_early(cx, &pending.order) {
            self.wake_at = Some(pending.wait_until);
            return false;
        } else if let Err(error) = self.propose(cx, pending) {
            Err(error)
        } else {
            return true;
        };
        self.report(cx, result);
        true
    }

    fn propose(&mut self, cx: &mut Scope<'_>, pending: PendingOrder) -> Result<(), CallError> {
        let PendingOrder { id, order, party, .. } = pending;
        cx.record.check_order(&order).map_err(CallError::Conflict)?;
        let party = party.transpose()?;
        if let Some(at) = cx.over_quota_until(None) {
            return Err(over_quota(at - cx.now));
        }
        if !self.meter.take(cx.now.0.saturating_mul(1_000_000), RATE) {
            return Err(too_many_orders());
        }
        self.proposed = Some(id);
        match party {
            Some(mut party) => {
                let charge = party.transfer.as_mut().and_then(|transfer| transfer.charge.as_mut());
                charge.into_iter().for_each(|charge| charge.order = Some(id));
                party::dial(cx, party, DialReason::Order(id));
            }
            None => {
                let change = CallChange::Ordered(Box::new(Ordered { id, order }));
                cx.propose(change, Then::AcknowledgeOrder(id));
            }
        }
        Ok(())
    }

    fn report(&mut self, cx: &mut Scope<'_>, result: Result<(), CallError>) {
        let call = cx.record.call;
        self.proposed = None;
        if let Some(PendingOrder { id, .. }) = cx.out.orders.pop(&call) {
            cx.out.event(Event::Ordered { call, id, result });
        }
    }

    /// Acknowledges the order that a committed change has accepted, ahead of any queued event.
    pub(crate) fn acknowledge(&mut self, cx: &mut Scope<'_>, id: u64) {
        if is_oldest(cx, Some(id)) {
            self.report(cx, Ok(()));
        }
    }

    /// Rejects the transfer with this ID, because a limit has rejected every target of its party.
    pub(crate) fn on_limited(
        &mut self,
        cx: &mut Scope<'_>,
        id: Option<u64>,
        error: ErrorResponse,
        cause: Cause,
    ) {
        transfer::report(cx, TransferKind::Transfer, TransferOutcome::Rejected(cause.clone()));
        if let ErrorResponse::Limited { retry_after_ms, .. } = error
            && is_oldest(cx, id)
        {
            let retry_after_ms = Some(retry_after_ms).filter(|ms| *ms > 0);
            self.report(cx, Err(CallError::Limited { cause, retry_after_ms }));
        }
    }

    /// Proposes the next digit if it is due. Returns whether it did.
    pub(crate) fn send_digit(&mut self, cx: &mut Scope<'_>) -> bool {
        let record = cx.record;
        let Some((orders, next)) = record.orders.as_deref().zip(record.pending_digits().next())
        else {
            return false;
        };
        if record.phase != Phase::Confirmed || orders.is_held {
            return false;
        }
        if orders.next_digit_at > cx.now {
            self.wake_at = self.wake_at.into_iter().chain([orders.next_digit_at]).min();
            return false;
        }
        // A peer discards the events of a stream that it does not receive.
        let is_own_audio = record.script().is_some_and(|script| script.audio.is_some());
        let is_heard = (record.connected_ends().is_some() || is_own_audio) && !record.is_held();
        let relay = record.media.as_deref().filter(|media| media.outdated.is_empty() && is_heard);
        match (next.tone(), relay.filter(|_| receives_events(record, next.to))) {
            (None, _) => cx.propose(CallChange::DigitSent(None), Then::Nothing),
            _ if record.leg(next.to).is_some_and(|leg| leg.offer().is_some()) => return false,
            (Some(digit), Some(relay)) => {
                let mut relay = relay.clone();
                media::play(&mut relay, NO_CSEQ, digit);
                cx.propose_with(CallChange::DigitSent(None), Some(relay), Then::Nothing);
            }
            (Some(_), None) if must_info_wait(cx, next.to) => return false,
            (Some(digit), None) => {
                let request = cx.next_request(next.to);
                cx.propose(
                    CallChange::DigitSent(Some(request)),
                    Then::SendDigit { request, digit },
                );
            }
        }
        true
    }
}

/// Returns the error for an order that exceeds the rate or the queue of its call.
pub(crate) fn too_many_orders() -> CallError {
    let text = "too many requests change this call: send at most 2 per second".into();
    let cause = Cause { reason: EndReason::LimitReached, status: 429, text };
    CallError::Limited { cause, retry_after_ms: Some(500) }
}

/// Returns the error for an API request of a tenant that is over its quota.
pub(crate) fn over_quota(retry_after: Duration) -> CallError {
    let cause = EndReason::OverQuota.cause_with(429, "the tenant is over its quota");
    CallError::Limited { cause, retry_after_ms: Some(Millis::from(retry_after).0) }
}

/// Returns whether an order is better delayed for a moment. The caller's ACK is about to arrive, or a
/// hold would change SDP that is being relayed, and so its retransmissions.
fn is_early(cx: &Scope<'_>, order: &Order) -> bool {
    let is_relaying =
        |leg: &CallLeg| leg.served(Served::Reinvite).is_some() || cx.is_relaying_to(leg.id);
    cx.record.phase == Phase::Answered
        || (matches!(order, Order::Hold | Order::Resume) && cx.legs.iter().any(is_relaying))
}

fn is_oldest(cx: &Scope<'_>, id: Option<u64>) -> bool {
    id.is_some() && cx.out.orders.get(&cx.record.call).next().map(|order| order.id) == id
}

/// Returns whether an INFO could overtake an earlier request, or would follow a move that is due.
fn must_info_wait(cx: &Scope<'_>, to: LegId) -> bool {
    cx.is_relaying_to(to)
        || relocation::is_moving(cx, to)
        || cx.state(to).is_some_and(|leg| leg.awaits_response(&Method::Info))
}

/// Returns the ID of the order if a change dials the party of a transfer by the API.
pub(crate) fn transfer_order(change: &CallChange) -> Option<u64> {
    let CallChange::Dial(party) = change else { return None };
    party.transfer.as_ref()?.charge.as_ref()?.order
}

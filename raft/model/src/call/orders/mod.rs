//! The API's orders for a call that are accepted and still have an effect (ADR 19).
//!
//! While the switch holds a call, every SDP that either peer is sent is `a=inactive`, whether the
//! switch offers it or relays it, except that the relay offers `a=sendonly` if it has music to play.
//! No directions are stored: on resuming, both peers are offered `sendrecv`, and one that holds the
//! call by itself answers accordingly (RFC 6337 section 5.3).

mod change;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::media::Digit;
use crate::program::{MAX_PENDING_DIGITS, Order};
use crate::{CallRecord, LegId, LegRecord, LegState, Millis, Phase, Sdp, Side, limits};

/// The number of order IDs that a call remembers, to recognize a repeated order.
pub(crate) const MAX_ORDER_IDS: usize = 32;

/// The API's orders for a call that are accepted and still have an effect.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Orders {
    /// The IDs of the latest orders, newest first. That of a transfer is in its [`crate::Charge`].
    pub ids: Vec<u64>,
    /// Whether the switch keeps both parties on hold.
    pub is_held: bool,
    /// The legs whose peers have yet to accept the re-INVITE for the latest hold or resume.
    pub outdated: Vec<LegId>,
    /// The digits that wait to be sent, oldest first. At most [`MAX_PENDING_DIGITS`].
    pub digits: Vec<PendingDigit>,
    /// No digit is sent before this time.
    pub next_digit_at: Millis,
}

/// A digit that waits to be sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingDigit {
    /// The leg that is to receive it.
    pub to: LegId,
    /// See [`Digit::event`]. `None` is a pause.
    pub event: Option<u8>,
}

impl PendingDigit {
    /// Parses a character of [`Order::Digits`].
    #[must_use]
    pub fn new(to: LegId, symbol: char) -> Option<Self> {
        let event = Digit::SYMBOLS.find(symbol).and_then(|index| u8::try_from(index).ok());
        (event.is_some() || symbol == 'w').then_some(Self { to, event })
    }

    /// Returns the tone, unless this is a pause.
    #[must_use]
    pub fn tone(self) -> Option<Digit> {
        self.event.map(|event| Digit {
            to: self.to,
            event,
            duration_ms: Digit::DEFAULT_DURATION_MS,
        })
    }

    /// Returns the time from this digit to the next, in milliseconds.
    pub(crate) const fn interval_ms(self) -> u64 {
        if self.event.is_some() { 300 } else { 500 }
    }
}

impl CallRecord {
    /// Returns whether the call is on hold, by an order or by a peer's SDP.
    #[must_use]
    pub fn is_held(&self) -> bool {
        // Until a resume is complete, the peers' SDP shows the hold that it ends.
        let is_held_by_peer = |ends: [&LegRecord; 2]| {
            ends.iter().any(|leg| Sdp::is_hold(&leg.sdp.remote))
                && !ends.iter().any(|leg| self.lacks_hold_state(leg))
        };
        self.is_held_by_order() || self.connected_ends().is_some_and(is_held_by_peer)
    }

    /// Returns whether the switch keeps both parties on hold.
    #[must_use]
    pub fn is_held_by_order(&self) -> bool {
        self.phase != Phase::Finished && self.orders.as_ref().is_some_and(|orders| orders.is_held)
    }

    /// Returns whether a leg needs our re-INVITE for a hold or resume, and has not rejected it.
    #[must_use]
    pub fn lacks_hold_state(&self, leg: &LegRecord) -> bool {
        self.orders.as_ref().is_some_and(|orders| orders.outdated.contains(&leg.id))
            && leg.offers() < limits::MAX_OFFERS
    }

    /// Returns a peer's SDP as another peer is to be sent it.
    #[must_use]
    pub fn sdp_to_send(&self, sdp: &Bytes) -> Bytes {
        if self.is_held_by_order() { Sdp::inactive(sdp) } else { sdp.clone() }
    }

    /// Returns whether the order with this ID is committed.
    #[must_use]
    pub fn has_order(&self, id: u64) -> bool {
        self.orders.as_ref().is_some_and(|orders| orders.ids.contains(&id))
            || self.charged().iter().any(|party| party.charge.order == Some(id))
    }

    /// Returns the digits that wait to be sent, without those for a party that has left.
    pub fn pending_digits(&self) -> impl Iterator<Item = PendingDigit> + '_ {
        let digits = self.orders.iter().flat_map(|orders| orders.digits.iter().copied());
        digits.filter(|digit| {
            self.leg(digit.to).is_some_and(|leg| leg.state == LegState::Connected)
                || self.screened() == Some(digit.to)
        })
    }

    /// Checks that the state of an active call allows an order.
    ///
    /// # Errors
    /// Returns the cause and the next step.
    pub fn check_order(&self, order: &Order) -> Result<(), String> {
        let is_resuming = self.orders.as_ref().is_some_and(|orders| !orders.outdated.is_empty());
        let is_ending =
            self.phase == Phase::Inviting && self.cancel.is_some() && !self.outlasts_dialing();
        let cause = match order {
            _ if is_ending => "the call is being canceled: place a new call",
            _ if self.is_unroutable() => "the call is being rejected: place a new call",
            Order::Redirect { instructions, .. } => {
                let Some(limit) = instructions.exceeded_limit() else { return Ok(()) };
                return Err(format!("{limit}: shorten the instructions"));
            }
            Order::Transfer { tenant, side, .. }
                if !self.admission.may_order_transfer(tenant, *side) =>
            {
                "the caller belongs to another tenant, which pays for the call: transfer the callee"
            }
            _ if self.answer.is_none() => {
                "the call is not answered yet: wait until its status is in-progress"
            }
            Order::Resume if self.is_held() && !self.is_held_by_order() && !is_resuming => {
                "a party has put the call on hold: only that party can resume it"
            }
            Order::Transfer { .. } if self.phase == Phase::Answered => {
                "the caller has not acknowledged the answer yet: retry in a second"
            }
            Order::Transfer { .. } if self.is_dialing() => {
                "the call is already dialing or connecting a party: wait until that has finished"
            }
            Order::Transfer { .. } if self.connected_ends().is_none() => {
                "the call has only one party: redirect it to a Dial instead"
            }
            Order::Transfer { .. } if self.spare_targets() == 0 => {
                let limit = limits::MAX_TARGETS;
                return Err(format!(
                    "the call has tried its limit of {limit} targets: place a new call"
                ));
            }
            Order::Digits { .. } if self.is_held_by_order() => {
                "the call is on hold: resume it before sending digits"
            }
            Order::Digits { side, digits } => return self.check_digits(*side, digits),
            Order::Recording { tenant, order } => return self.check_recording_order(tenant, order),
            Order::Hold | Order::Resume | Order::Transfer { .. } => return Ok(()),
        };
        Err(cause.to_owned())
    }

    fn check_digits(&self, side: Side, digits: &str) -> Result<(), String> {
        let Some(leg) = self.connected_end(side) else {
            return Err("no party is connected at that side: choose the other side, or wait".into());
        };
        if digits.chars().any(|symbol| PendingDigit::new(leg.id, symbol).is_none()) {
            return Err("a character is not a digit: use 0 to 9, *, #, A to D and w".into());
        }
        if self.pending_digits().count() + digits.len() > MAX_PENDING_DIGITS {
            return Err(format!(
                "too many digits wait to be sent (the limit is {MAX_PENDING_DIGITS}): send fewer, or \
                 retry in a few seconds"
            ));
        }
        Ok(())
    }
}

/// An order of the API.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ordered {
    /// Chosen by the node that received the request, and equal in its retries.
    pub id: u64,
    pub order: crate::program::Order,
}

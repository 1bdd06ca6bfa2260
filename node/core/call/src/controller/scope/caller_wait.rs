//! Tracks how long a caller has waited for its first response, and so whether it may have retried its
//! INVITE at another address (RFC 3263 section 4.3). `copies` handles the retries that are recognized.
//!
//! A retry with a new Call-ID cannot be recognized, so both attempts may be answered. The first is
//! then *abandoned*, and is not billed: a fault has delayed its first response, and its caller
//! rejects or ignores the answer. A caller cannot cause that fault, so it cannot make free calls.

use holdline_model::{CallRecord, Millis, Step};
use serde::{Deserialize, Serialize};

use crate::environment::Environment;

/// A copy that follows its INVITE sooner was forked, not retried. It is below T1, because the INVITE
/// may itself be the last retransmission before the caller gave up.
const MIN_WAIT_MS: u64 = 400;

/// A response that left less than this before a request arrived may have crossed it.
const ROUND_TRIP_MS: u64 = 250;

/// A caller that has left sends its BYE right after its ACK. This allows for one retransmission.
const AT_ONCE_MS: u64 = 600;

/// The longest that an owner without a fault takes to admit a call and send 100 Trying.
const ADMISSION_MS: u64 = 1_000;

/// A fault precedes the lapse that it causes by up to one lease. At least this long is assumed, because
/// a stalled node notices the lapse late.
const MIN_FAULT_LEAD_MS: u64 = 3_000;

/// How long the caller has waited for its first response. It is not replicated.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct CallerWait {
    /// When the INVITE arrived.
    pub(crate) since: Millis,
    responded_at: Option<Millis>,
    /// Whether the network is known to have worked after that response.
    is_confirmed: bool,
    /// The same, but a retransmission does not reset it, because the caller can send one at will.
    was_confirmed: bool,
    /// Whether a fault began so soon after the INVITE that the caller may have had no 100 Trying.
    is_interrupted: bool,
    /// Whether a takeover or a lapse has kept the caller waiting for so long that it may have left.
    pub(crate) may_have_left: bool,
    /// When the first ACK of the answer arrived.
    acked_at: Option<Millis>,
}

impl CallerWait {
    /// Starts the wait for an INVITE, or one that is already over.
    pub(crate) fn new(since: Millis, is_over: bool) -> Self {
        Self {
            since,
            responded_at: is_over.then_some(since),
            is_confirmed: is_over,
            was_confirmed: is_over,
            ..Self::default()
        }
    }

    /// Derives the wait from the record. An owner responds before it proposes a second change. Without
    /// one, it may have stopped right after the admission.
    pub(crate) fn of(record: &CallRecord) -> Self {
        Self::new(record.admission.at, record.step > Step(1))
    }

    /// Notes a fault that began after `served_until`. An owner that worked on for a while after the
    /// INVITE has responded to it.
    pub(crate) fn note_fault(&mut self, served_until: Millis) {
        self.is_interrupted |= served_until.since(self.since) <= ADMISSION_MS;
    }

    /// Returns when the first response left that the caller should have. The cut that has since cost
    /// the node its lease, which returned at `resumed_at`, may also have lost an unconfirmed one.
    fn responded_at(&self, resumed_at: Millis) -> Option<Millis> {
        self.responded_at.filter(|at| self.is_confirmed || *at >= resumed_at)
    }

    /// Notes a response to the caller's INVITE. `is_relayed` means that it came from a target.
    pub(crate) fn on_response(&mut self, env: &Environment, now: Millis, is_relayed: bool) {
        if let Some(lapsed_at) = env.lapsed_at.filter(|_| env.resumed_at > self.since) {
            let lead_ms = Millis::from(env.lease).0.max(MIN_FAULT_LEAD_MS);
            self.note_fault(Millis(lapsed_at.0.saturating_sub(lead_ms)));
        }
        self.may_have_left |=
            self.is_interrupted && !self.was_confirmed && now.since(self.since) >= MIN_WAIT_MS;
        self.responded_at = self.responded_at(env.resumed_at).or(Some(now));
        self.is_confirmed |= is_relayed;
        self.was_confirmed |= is_relayed;
    }

    /// Returns whether a retransmission of the INVITE shows that our responses are being lost.
    pub(crate) fn has_lost_response(&self, arrived: Millis) -> bool {
        self.responded_at.is_some_and(|at| arrived.since(at) > ROUND_TRIP_MS)
    }

    /// Continues the wait as if nothing had been sent.
    pub(crate) const fn forget_responses(&mut self) {
        self.responded_at = None;
        self.is_confirmed = false;
    }

    pub(crate) fn on_ack(&mut self, arrived: Millis) {
        self.acked_at = self.acked_at.or(Some(arrived));
    }

    /// Returns whether the caller's BYE is its immediate reaction to the answer.
    pub(crate) fn is_at_once(&self, answered_at: Millis, bye_at: Millis) -> bool {
        bye_at.since(self.acked_at.unwrap_or(answered_at)) <= AT_ONCE_MS
    }

    /// Returns whether the caller has sent a copy of its INVITE because it had no response.
    pub(crate) fn is_retry(&self, arrived: Millis, resumed_at: Millis) -> bool {
        let responded_at = self.responded_at(resumed_at).unwrap_or(arrived);
        responded_at.min(arrived).since(self.since) >= MIN_WAIT_MS
            && arrived.since(responded_at) <= ROUND_TRIP_MS
    }
}

//! Answers that are not connected: a 2xx from a target that was given up, or from a further fork.
//!
//! The carrier charges for each, so each is rated like a call that lasts until our BYE. The owner
//! commits it before that BYE, also after the call has ended.
//!
//! Invariant: no 2xx is in two CDRs, however often and at whichever owner it is retransmitted.
//!
//! Invariant: a tenant pays for such an answer only from a reservation that it made before dialing.

mod change;

use serde::{Deserialize, Serialize};

use crate::hash::fnv1a;
use crate::limits::MAX_BILLED_ANSWERS;
use crate::{CallRecord, CancelCause, Dialog, EndReason, HangupBy, LegId};

/// Identifies a 2xx to one of our INVITEs, and its retransmissions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AnswerId {
    /// The index of the target.
    pub attempt: u16,
    /// A hash of the To header, whose tag distinguishes the forks behind that target.
    pub fork: u64,
}

impl AnswerId {
    /// Returns the ID of the 2xx with which a target has created `dialog`.
    #[must_use]
    pub fn new(attempt: u16, dialog: &Dialog) -> Self {
        Self { attempt, fork: fnv1a(dialog.remote.as_bytes()) }
    }
}

/// What a call remembers in order to bill the answers that it does not connect.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LateAnswers {
    /// The answers that are in a CDR, and that no leg's dialog may show.
    pub billed: Vec<AnswerId>,
    /// The *unsettled* targets: a customer has given them up, and pays if they still answer. Its
    /// minimum charge stays reserved until their outcome is known.
    pub unsettled: Vec<u16>,
}

impl CallRecord {
    /// Returns [`LateAnswers::unsettled`].
    #[must_use]
    pub fn unsettled(&self) -> &[u16] {
        self.late.as_deref().map_or(&[], |late| &late.unsettled)
    }

    /// Returns the [`crate::call::funds::Payer::party`] that pays for a target.
    #[must_use]
    pub fn payer_of(&self, attempt: u16) -> Option<u16> {
        self.charged_party(LegId::Outbound(attempt)).map(|party| party.tried.start)
    }

    /// Returns whether a [`crate::call::funds::Payer::party`] has an unsettled target.
    #[must_use]
    pub fn is_unsettled(&self, payer: Option<u16>) -> bool {
        self.unsettled().iter().any(|attempt| self.payer_of(*attempt) == payer)
    }

    /// Returns [`LateAnswers::billed`].
    #[must_use]
    pub fn billed_answers(&self) -> &[AnswerId] {
        self.late.as_deref().map_or(&[], |late| &late.billed)
    }

    /// Returns whether a 2xx that is not the dialog of its leg has yet to be committed as surplus.
    #[must_use]
    pub fn is_unbilled(&self, answer: AnswerId) -> bool {
        let billed = self.billed_answers();
        usize::from(answer.attempt) < self.targets.len()
            && !self.is_pending(answer.attempt)
            && !billed.contains(&answer)
            && billed.len() < MAX_BILLED_ANSWERS
    }

    /// Returns whether the tenant pays for a target that answers after `by` has given it up. It does
    /// unless the switch gave up an ordinary call by itself: a caller, an API client, a script and a
    /// transferor can all time that on purpose. A caller can also make an offer whose answer is unusable.
    #[must_use]
    pub fn pays_for_late_answer(&self, by: HangupBy, reason: Option<EndReason>) -> bool {
        // A caller can have its call replaced at will, but cannot cause a takeover.
        let is_replaced_by_caller =
            self.cancel == Some(CancelCause::Replaced) && self.epoch == self.admit_epoch;
        matches!(by, HangupBy::Caller | HangupBy::Admin)
            || is_replaced_by_caller
            || reason == Some(EndReason::UnusableMedia)
            || self.program.is_some()
            || self.answer.is_some()
    }
}

/// A 2xx from a target that is no longer being dialed, or from a further fork behind a target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Surplus {
    pub answer: AnswerId,
    /// Whether the caller canceled the call after a failure of ours had kept it waiting.
    pub is_abandoned: bool,
}

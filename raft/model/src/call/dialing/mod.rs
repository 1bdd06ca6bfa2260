//! Dialing a party (RFC 3261 section 16.7): one outbound leg for each target that is tried.
//!
//! A *round* is a group of targets tried in parallel. With serial forking, each round has one
//! target. While a party is being dialed, the call's `attempt` is the first target of the current
//! round. After a 2xx, even a late one, `attempt` is the target that sent it.

pub(crate) mod added_fields;
pub(crate) mod attempt;
mod change;
pub(crate) mod command;

use std::ops::Range;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{
    CallRecord, Controller, EarlyState, Fallback, LegId, LegRecord, LegState, Millis, Phase, Side,
    Target, Transfer, TransferKind,
};

/// A party that the switch dials by itself, and connects to the opposite end of the call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Dial {
    /// The end that the party takes.
    pub side: Side,
    /// An INVITE with the headers and the body that the targets receive.
    pub invite: Bytes,
    /// The targets in order of preference. There is at least one.
    #[serde(with = "crate::call::dialing::added_fields::shared")]
    pub targets: Vec<Target>,
    /// The time at which the party is given up if it is not yet connected.
    pub answer_by: Millis,
    /// Set if a party of the call, its script or an API request has asked for this one.
    pub transfer: Option<Box<Transfer>>,
    /// The recordings that start if the party is connected.
    pub recordings: Vec<crate::PlannedRecording>,
}

impl Dial {
    /// Returns the target that has forwarded the call to this party. The party then takes the place
    /// of the one being dialed and receives the same INVITE, so `side` and `invite` are unused.
    #[must_use]
    pub fn forwarder(&self) -> Option<LegId> {
        self.transfer
            .as_ref()
            .filter(|transfer| transfer.is(TransferKind::Forward))
            .map(|transfer| transfer.leg)
    }

    /// Returns which forward of the dialed number this party is, if it is one.
    #[must_use]
    pub fn fallback(&self) -> Option<Fallback> {
        self.transfer.as_ref()?.charge.as_ref()?.fallback
    }

    /// Returns whether the call's script dials this party. Until an inbound call is answered, the
    /// party receives the caller's INVITE, so `invite` is unused.
    #[must_use]
    pub fn is_scripted(&self) -> bool {
        self.transfer.as_ref().is_some_and(|transfer| transfer.is(TransferKind::Dial))
    }

    /// Returns whether this party is to replace a callee that has died.
    #[must_use]
    pub fn is_rescue(&self) -> bool {
        self.transfer.as_ref().is_some_and(|transfer| transfer.is(TransferKind::Rescue))
    }
}

/// A failure response that may become the outcome of dialing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BranchFailure {
    /// The index of the target that sent it.
    pub attempt: u16,
    /// The status code.
    pub status: u16,
    /// The response as received, or empty if the target timed out.
    pub response: Bytes,
}

impl CallRecord {
    /// Returns the target indexes of the current round.
    #[must_use]
    pub fn round(&self) -> Range<u16> {
        self.round_from(self.attempt)
    }

    /// Returns the target indexes of the round that starts at `first`.
    #[must_use]
    pub fn round_from(&self, first: u16) -> Range<u16> {
        let rest = self.targets.iter().skip(usize::from(first));
        let parallel = rest.skip(1).take_while(|target| target.parallel).count();
        let is_there = usize::from(first) < self.targets.len();
        let count = if is_there { parallel.saturating_add(1) } else { 0 };
        first..first.saturating_add(u16::try_from(count).unwrap_or(u16::MAX))
    }

    /// Returns the [`Target::party`] for the next party that is dialed.
    #[must_use]
    pub fn next_party(&self) -> u8 {
        self.targets
            .iter()
            .map(|target| target.party.saturating_add(1))
            .max()
            .unwrap_or(Target::CALLEE)
    }

    /// Returns how many targets a further party may have. It replaces the untried ones.
    #[must_use]
    pub fn spare_targets(&self) -> usize {
        crate::limits::MAX_TARGETS.saturating_sub(self.round().end.into())
    }

    /// Returns whether a target is part of a parallel fork.
    #[must_use]
    pub fn is_branch(&self, attempt: u16) -> bool {
        let parallel = |index: usize| self.targets.get(index).is_some_and(|target| target.parallel);
        parallel(usize::from(attempt)) || parallel(usize::from(attempt).saturating_add(1))
    }

    /// Returns the targets that may still answer.
    pub fn pending(&self) -> impl Iterator<Item = u16> + '_ {
        self.legs.iter().filter_map(LegRecord::pending_target)
    }

    /// Returns whether a target may still answer.
    #[must_use]
    pub fn is_pending(&self, attempt: u16) -> bool {
        self.pending().any(|other| other == attempt)
    }

    /// Returns whether a target of another party than this target's may still answer.
    #[must_use]
    pub fn has_rival_party(&self, attempt: u16) -> bool {
        let party = |index: u16| self.targets.get(usize::from(index)).map(|target| target.party);
        self.pending().any(|other| party(other) != party(attempt))
    }

    /// Returns whether the pending targets can be dialed again as one party. Those of several parties
    /// cannot, because each party has its own price.
    #[must_use]
    pub fn may_redial(&self) -> bool {
        let mut earlier = self.charged().iter().rev().skip(1);
        !self.is_gathering() && !earlier.any(|party| party.is_active && party.answer.is_none())
    }

    /// Returns the device of a target that has yet to be woken.
    #[must_use]
    pub fn asleep(&self, attempt: u16) -> Option<&crate::SleepingDevice> {
        self.target(LegId::Outbound(attempt))?.asleep.as_deref()
    }

    /// Returns whether a party is being dialed or joined.
    #[must_use]
    pub const fn is_dialing(&self) -> bool {
        matches!(
            (self.phase, &self.controller),
            (Phase::Inviting, _) | (Phase::Confirmed, Controller::Join(_))
        )
    }

    /// Returns whether dialing was canceled, or declined with a 6xx.
    #[must_use]
    pub fn is_given_up(&self) -> bool {
        self.cancel.is_some() || self.best.as_ref().is_some_and(|best| best.status >= 600)
    }

    /// Returns the time until which a limit delays the first INVITE, if that is after `now`.
    #[must_use]
    pub fn held_until(&self, now: Millis) -> Option<Millis> {
        let permit = &self.admission.permit;
        let until = self.admission.at.plus_ms(permit.hold_ms);
        let is_silent = || self.legs.iter().all(|leg| leg.early.is_none() && leg.dialog.is_none());
        (until > now && self.attempt == permit.first && is_silent()).then_some(until)
    }

    /// Returns the last provisional response of a target.
    #[must_use]
    pub fn early_of(&self, attempt: u16) -> Option<&EarlyState> {
        self.leg(LegId::Outbound(attempt))?.early.as_deref()
    }

    /// Returns the leg that has answered and is not yet connected to the other end.
    #[must_use]
    pub fn joining(&self) -> Option<&LegRecord> {
        self.legs.iter().find(|leg| leg.state == LegState::Joining)
    }
}

//! The effects of a change on the answers that a call does not connect.

use crate::{
    AnswerId, CallChange, CallRecord, CancelCause, Dismissal, HangupBy, LegId, LegState, Phase,
    Target,
};

impl CallRecord {
    /// Returns the pending targets that become unsettled if `change` cancels them.
    pub(crate) fn at_stake(&self, change: &CallChange) -> Vec<u16> {
        let fail = change.failure();
        // A branch is canceled only because its address is lost.
        let is_our_fault = self.cancel == Some(CancelCause::AddressLost)
            || matches!(change, CallChange::BranchFailed(_));
        let by = fail.map_or(HangupBy::Switch, |fail| fail.by);
        if is_our_fault || !self.pays_for_late_answer(by, fail.map(|fail| fail.cause.reason)) {
            return Vec::new();
        }
        // A payer has reserved one minimum charge, which an answer in this change uses up.
        let spent = change.late_answer().map(|answer| self.payer_of(answer.attempt));
        let has_failed = |index: u16| {
            self.attempts.iter().any(|sent| sent.target == index && sent.status >= Some(300))
        };
        let is_at_stake = |index: &u16| {
            let trunk = self.trunk_of(LegId::Outbound(*index));
            trunk.is_some_and(|trunk| trunk.as_str() != Target::USERS)
                && !has_failed(*index)
                && spent != Some(self.payer_of(*index))
        };
        self.pending().filter(is_at_stake).collect()
    }

    /// Records the late answer in a change, and those of the targets `at_stake` whose payer the change
    /// has left without an answer.
    pub(crate) fn follow_late_answers(&mut self, change: &CallChange, mut at_stake: Vec<u16>) {
        at_stake.retain(|index| {
            let leg = LegId::Outbound(*index);
            let is_given_up = match self.charged_party(leg) {
                Some(party) => !party.is_active && party.answer.is_none(),
                None if self.dismissal() == Some(Dismissal::After(0)) => true,
                None => self.phase == Phase::Finished && self.answer.is_none(),
            };
            is_given_up && self.leg(leg).is_some_and(|leg| leg.state == LegState::Canceling)
        });
        if !at_stake.is_empty() {
            self.late.get_or_insert_default().unsettled.append(&mut at_stake);
        }
        let Some(answer) = change.late_answer() else { return };
        self.remember_billed(answer);
        if self.unsettled().contains(&answer.attempt) {
            let payer = self.payer_of(answer.attempt);
            let mut others = self.unsettled().to_vec();
            others.retain(|index| self.payer_of(*index) != payer);
            self.late.get_or_insert_default().unsettled = others;
        }
    }

    pub(crate) fn remember_billed(&mut self, answer: AnswerId) {
        let billed = &mut self.late.get_or_insert_default().billed;
        if !billed.contains(&answer) {
            billed.push(answer);
        }
    }

    /// Records that no unsettled target can answer any longer.
    pub fn settle_targets(&mut self) {
        if let Some(late) = &mut self.late {
            late.unsettled.clear();
        }
    }
}

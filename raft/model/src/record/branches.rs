//! Forking (RFC 3261 section 16.7): the targets of a call that are tried in parallel, and their
//! outcomes.
//!
//! A *round* is a group of targets tried in parallel. With serial forking, each round has one
//! target. While a call is unanswered, its `attempt` is the first target of the current round.
//! After a 2xx, even a late one, `attempt` is the target that sent it.

use std::ops::Range;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::record::{AnswerState, CallRecord, EarlyState, EndState, Phase};
use crate::{Attempt, BranchFailed, CalleeAnswer, CdrId, Early, Fail, Millis};

/// The state of the branches of a forked call.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Branches {
    /// The targets of the current round whose INVITE transaction has ended.
    pub over: Vec<u16>,
    /// The best failure response so far, across all rounds.
    pub best: Option<BranchFailure>,
    /// The targets that must still be canceled because the call has been answered or has ended.
    pub losers: Vec<u16>,
}

/// A failure response that may become the final response to the caller.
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

    /// Returns whether a target is part of a parallel fork.
    #[must_use]
    pub fn is_branch(&self, attempt: u16) -> bool {
        let parallel = |index: usize| self.targets.get(index).is_some_and(|target| target.parallel);
        parallel(usize::from(attempt)) || parallel(usize::from(attempt).saturating_add(1))
    }

    /// Returns whether a target's INVITE transaction is known to have ended.
    #[must_use]
    pub fn has_branch_ended(&self, attempt: u16) -> bool {
        self.branches.as_ref().is_some_and(|branches| branches.over.contains(&attempt))
    }

    /// Returns the targets of the current round whose INVITE is still pending.
    pub fn pending(&self) -> impl Iterator<Item = u16> + '_ {
        self.round().filter(|attempt| !self.has_branch_ended(*attempt))
    }

    /// Returns the last provisional response of a target.
    #[must_use]
    pub fn early_of(&self, attempt: u16) -> Option<&EarlyState> {
        self.early.iter().find(|early| early.attempt == attempt)
    }

    /// Returns the best failure response so far.
    #[must_use]
    pub fn best(&self) -> Option<&BranchFailure> {
        self.branches.as_ref()?.best.as_ref()
    }

    /// Returns whether a target has declined the call globally, with a 6xx.
    #[must_use]
    pub fn is_declined(&self) -> bool {
        self.best().is_some_and(|best| best.status >= 600)
    }

    /// Returns the targets that must still be canceled.
    #[must_use]
    pub fn losers(&self) -> &[u16] {
        self.branches.as_ref().map_or(&[], |branches| &branches.losers)
    }

    /// Starts the next round. Of the previous round, only the best failure is kept.
    pub fn attempted(&mut self, change: &Attempt) {
        let at = usize::from(change.index).min(self.targets.len());
        self.targets.splice(at..at, change.targets.iter().cloned());
        self.attempt = change.index;
        self.early.clear();
        self.forget_callee();
        let best = change.best.as_deref().cloned();
        let best = best.or_else(|| self.branches.take().and_then(|branches| branches.best));
        self.branches = best.map(|best| {
            Box::new(Branches { over: Vec::new(), best: Some(best), losers: Vec::new() })
        });
    }

    /// Records a provisional response. A response without SDP never replaces one with SDP, because
    /// the caller may already be receiving early media.
    pub fn record_provisional(&mut self, change: &Early) {
        self.record_reliable(change);
        let Early { attempt, status, response, .. } = change.clone();
        match self.early.iter_mut().find(|early| early.attempt == attempt) {
            Some(before) => {
                before.status = status;
                if !response.is_empty() {
                    before.response = response;
                }
            }
            None => self.early.push(EarlyState { attempt, status, response }),
        }
    }

    /// Records the failure of one branch of a parallel fork.
    pub fn branch_failed(&mut self, change: &BranchFailed) {
        let branches = self.branches.get_or_insert_default();
        if !branches.over.contains(&change.attempt) {
            branches.over.push(change.attempt);
        }
        if change.best.is_some() {
            branches.best.clone_from(&change.best);
        }
        self.early.retain(|early| early.attempt != change.attempt);
    }

    /// Records the answer of a target, and marks the other targets of its round for cancellation.
    pub fn answered(&mut self, change: &CalleeAnswer, at: Millis) {
        self.lose_all_but(change.attempt);
        self.attempt = change.attempt;
        self.phase = Phase::Answered;
        self.early.clear();
        self.answer = Some(Box::new(AnswerState {
            at,
            verified_at: at,
            response: change.response.clone(),
            caller: change.caller.clone(),
            callee: change.callee.clone(),
            end_by: change.end_by,
            session_by: change.session_by,
            ack: Bytes::new(),
        }));
    }

    /// Ends an unanswered call. After a late 2xx, the other targets of the round are marked for
    /// cancellation.
    pub fn failed(&mut self, change: &Fail, at: Millis, cdr: CdrId) {
        if change.late_answer.is_some() {
            self.lose_all_but(change.attempt);
        }
        self.attempt = change.attempt;
        self.phase = Phase::Finished;
        self.early.clear();
        self.end = Some(Box::new(EndState {
            at,
            by: change.by,
            cause: change.cause.clone(),
            response: change.response.clone(),
            ack_timed_out: false,
            bye_caller: false,
            bye_callee: change.late_answer.is_some(),
            late_answer: change.late_answer.clone(),
            cdr,
        }));
    }

    /// Records that all losing branches have been canceled.
    pub fn branches_canceled(&mut self) {
        self.branches = None;
    }

    fn lose_all_but(&mut self, attempt: u16) {
        let losers: Vec<u16> = self.pending().filter(|other| *other != attempt).collect();
        self.branches =
            (!losers.is_empty()).then(|| Box::new(Branches { losers, ..Branches::default() }));
    }
}

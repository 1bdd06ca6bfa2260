//! The effect of a committed change on a call's record. `raft/apply` uses this after validating the
//! change, and the call's owner uses it to keep its own copy identical.

use bytes::Bytes;

use crate::{
    AckSeen, CallChange, CallCommand, CallRecord, CdrId, End, EndState, HangupBy, Millis, Phase,
};

impl CallRecord {
    /// Applies the fields that every command carries: the step, the epoch and the attempts.
    pub fn advance(&mut self, command: &CallCommand) {
        (self.step, self.epoch) = (command.step, command.epoch);
        if let Some(attempts) = &command.attempts {
            self.attempts.clone_from(attempts);
        }
    }

    /// Applies a change proposed at `at`. `cdr` is the ID of the CDR if the change ends the call.
    pub fn change(&mut self, change: &CallChange, at: Millis, cdr: CdrId) {
        match change {
            // The record was built from the admission.
            CallChange::Admit(_) => {}
            CallChange::Attempt(attempt) => self.attempted(attempt),
            CallChange::Early(early) => self.record_provisional(early),
            CallChange::BranchFailed(change) => self.branch_failed(change),
            CallChange::BranchesCanceled => self.branches_canceled(),
            CallChange::LocalRequest(change) => self.local_request_sent(change),
            CallChange::Merged(copy) => {
                self.merged.insert(0, *copy);
                self.merged.truncate(crate::limits::MAX_MERGED);
            }
            CallChange::Verified(until) => {
                if let Some(answer) = &mut self.answer {
                    answer.verified_at = answer.verified_at.max(*until);
                }
            }
            // The first cause wins.
            CallChange::Cancel(cancel) => {
                self.cancel.get_or_insert(cancel.cause);
            }
            CallChange::Answer(answer) => self.answered(answer, at),
            CallChange::AckSeen(seen) => self.acked(seen),
            CallChange::Reinviting(change) => {
                self.reinviting(change.from, change.cseq, change.flow, &change.request);
            }
            CallChange::Reinvited(change) => self.reinvited(change, at),
            CallChange::ReinviteAcked(change) => self.reinvite_acked(&change.ack),
            CallChange::Updated(change) => self.updated(change),
            CallChange::CseqAdvanced(change) => self.advance_cseq(change.from, change.cseq),
            CallChange::Pracked(change) => self.pracked(change.rseq),
            CallChange::Fail(fail) => self.failed(fail, at, cdr),
            CallChange::End(end) => self.ended(end, at, cdr),
        }
    }

    /// Confirms the call, and discards the messages that were needed to retransmit the 2xx.
    fn acked(&mut self, seen: &AckSeen) {
        self.phase = Phase::Confirmed;
        self.invite = Bytes::new();
        if let Some(answer) = &mut self.answer {
            answer.response = Bytes::new();
            answer.ack = seen.ack.clone();
        }
    }

    fn ended(&mut self, end: &End, at: Millis, cdr: CdrId) {
        // A caller that has not sent its ACK may not have received the 2xx, and must not be sent a
        // BYE before it has (RFC 3261 section 15). Keep the messages needed to retransmit the 2xx.
        let is_answer_owed = self.phase == Phase::Answered && end.bye_caller;
        self.phase = Phase::Finished;
        if !is_answer_owed {
            self.invite = Bytes::new();
        }
        if let Some(answer) = &mut self.answer {
            // Keep `answer.ack`: the callee may still retransmit its 2xx, and must get the same
            // ACK.
            if !is_answer_owed {
                answer.response = Bytes::new();
            }
            match (end.by, end.bye_cseq) {
                (HangupBy::Caller, Some(cseq)) => answer.caller.remote_cseq = cseq,
                (HangupBy::Callee, Some(cseq)) => answer.callee.remote_cseq = cseq,
                (HangupBy::Caller | HangupBy::Callee, None)
                | (HangupBy::Admin | HangupBy::Timer | HangupBy::Switch, _) => {}
            }
        }
        self.ending(end);
        self.end = Some(Box::new(EndState {
            at,
            by: end.by,
            cause: end.cause.clone(),
            ack_timed_out: end.ack_timed_out,
            response: Bytes::new(),
            bye_caller: end.bye_caller,
            bye_callee: end.bye_callee,
            late_answer: None,
            cdr,
        }));
    }
}

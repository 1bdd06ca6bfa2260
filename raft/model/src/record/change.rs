//! What a committed change does to a call's record: the one place that says so. `raft/apply` uses it, which decides
//! whether a change is possible, and the call's owner, which keeps a copy.

use bytes::Bytes;

use crate::{
    AckSeen, CallChange, CallCommand, CallRecord, CdrId, End, EndState, HangupBy, Millis, Phase,
};

impl CallRecord {
    /// Takes what every command brings, whatever it changes.
    pub fn advance(&mut self, command: &CallCommand) {
        (self.step, self.epoch) = (command.step, command.epoch);
        if let Some(attempts) = &command.attempts {
            self.attempts.clone_from(attempts);
        }
    }

    /// Carries a change out that was proposed at `at`. `cdr`: the call detail record that it wrote, if it ended the
    /// call.
    pub fn change(&mut self, change: &CallChange, at: Millis, cdr: CdrId) {
        match change {
            // The record was made of it.
            CallChange::Admit(_) => {}
            CallChange::Attempt(attempt) => self.attempted(attempt),
            CallChange::Early(early) => self.early_came(early),
            CallChange::BranchOver(change) => self.branch_over(change),
            CallChange::Settled => self.settled(),
            CallChange::Asked(change) => self.asked(change),
            // The first cause stays.
            CallChange::Cancel(cancel) => {
                self.cancel.get_or_insert(cancel.cause);
            }
            CallChange::Answer(answer) => self.answered(answer, at),
            CallChange::AckSeen(seen) => self.acked(seen),
            CallChange::Reinviting(change) => {
                self.reinviting(change.from, change.cseq, change.hop, &change.request);
            }
            CallChange::Reinvited(change) => self.reinvited(change, at),
            CallChange::ReinviteAcked(change) => self.reinvite_acked(&change.ack),
            CallChange::Updated(change) => self.updated(change),
            CallChange::Counted(change) => self.count(change.from, change.cseq),
            CallChange::Pracked(change) => self.pracked(change.rseq),
            CallChange::Fail(fail) => self.failed(fail, at, cdr),
            CallChange::End(end) => self.ended(end, at, cdr),
        }
    }

    /// The caller has the answer: the messages that would repeat it are let go.
    fn acked(&mut self, seen: &AckSeen) {
        self.phase = Phase::Confirmed;
        self.invite = Bytes::new();
        if let Some(answer) = &mut self.answer {
            answer.response = Bytes::new();
            answer.ack = seen.ack.clone();
        }
    }

    fn ended(&mut self, end: &End, at: Millis, cdr: CdrId) {
        // A caller that has not acknowledged its answer may not even have it, and takes no BYE before
        // (RFC 3261 section 15): what it is answered with stays.
        let is_answer_owed = self.phase == Phase::Answered && end.bye_caller;
        self.phase = Phase::Finished;
        if !is_answer_owed {
            self.invite = Bytes::new();
        }
        if let Some(answer) = &mut self.answer {
            // `answer.ack` stays: the callee may still ask for its ACK, and gets the same one again.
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

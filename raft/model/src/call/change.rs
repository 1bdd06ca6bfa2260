//! The effect of a committed change on a call's record. `raft/apply` uses this after validating the
//! change, and the call's owner uses it to keep its own copy identical.
//!
//! A method of [`CallRecord`] finds the parts that a change concerns, and keeps them consistent. What
//! changes within one leg, script, order or referral is a method of that part.

use std::sync::Arc;

use bytes::Bytes;

use crate::{
    AckBody, AnswerState, CallChange, CallCommand, CallRecord, CalleeAnswer, CdrId, Controller,
    End, EndState, Fail, LegId, LegRecord, LegState, Millis, OfferAnswered, Phase, Relocation, Sdp,
    Side, limits,
};

impl CallRecord {
    /// Applies the fields that every command carries: the step, the epoch, the attempts, the media and
    /// the closing.
    pub fn advance(&mut self, command: &CallCommand) {
        self.step = command.step;
        self.epoch = command.epoch;
        if let Some(attempts) = &command.attempts {
            self.attempts.clone_from(attempts);
        }
        if let Some(media) = &command.media {
            // A new address is worth offering even to a peer that has rejected earlier offers.
            if self.media.replace(media.clone()).is_some_and(|before| before.moves != media.moves) {
                self.reset_offers();
            }
        }
        if command.closing.rejects_offers {
            self.reject_open_offers();
        }
    }

    /// Applies a change proposed at `at`. `cdr` is the ID of the CDR if the change ends the call.
    pub fn change(&mut self, change: &CallChange, at: Millis, cdr: CdrId) {
        let at_stake = self.at_stake(change);
        self.forget_stopped_recordings();
        match change {
            // The record was built from the admission, and the reply has the new reservations. A
            // surplus answer is recorded below, like any late one.
            CallChange::Admit(_)
            | CallChange::Reserve
            | CallChange::Media
            | CallChange::Surplus(_) => {}
            CallChange::Dial(dial) => self.dialed(dial, at),
            CallChange::Link(link) => self.linked(link, at),
            CallChange::Notify(notice) => self.notifying(*notice),
            CallChange::Notified(status) => {
                if let Some(referral) = self.referral_mut() {
                    referral.notice_answered(*status);
                }
            }
            CallChange::Left(leg) => self.left(*leg, at),
            CallChange::Attempt(attempt) => self.attempted(attempt),
            CallChange::Redial(targets) => self.redialed(targets),
            CallChange::Woken(woken) => self.woken(woken),
            CallChange::Relocated(change) => {
                self.update_leg(change.leg, |leg| leg.relocated(change))
            }
            CallChange::Early(early) => self.record_provisional(early),
            CallChange::BranchFailed(change) => self.branch_failed(change),
            CallChange::Cancel(cancel) if self.may_cancel(cancel.cause) => {
                self.cancel = Some(cancel.cause)
            }
            CallChange::Cancel(_) => {}
            CallChange::Script(change) => self.scripted(change, at),
            CallChange::Answer(answer) => self.answered(answer, at),
            CallChange::Accepted(accepted) => self.accepted(accepted, at),
            CallChange::AckSeen(ack) => self.acked(ack),
            CallChange::Reinviting(change) => self.reinviting(change),
            CallChange::Reinvited(change) => self.reinvited(change, at),
            CallChange::ReinviteAcked { from, ack } => self.reinvite_acked(*from, ack),
            CallChange::Updated(change) => self.updated(change),
            CallChange::Retargeted { leg, target } => {
                self.update_leg(*leg, |leg| leg.retarget(Some(target)));
            }
            CallChange::CseqAdvanced(exchange) => self.advance_cseq(*exchange),
            CallChange::Pracked(change) => self.pracked(change),
            CallChange::LocalRequest(request) => {
                self.update_leg(request.to, |leg| leg.local_request_sent(request))
            }
            CallChange::Offer(offer) => {
                self.update_leg(offer.request.to, |leg| leg.offering(offer))
            }
            CallChange::OfferAnswered(change) => self.offer_answered(change, at),
            CallChange::Released => self.released(),
            CallChange::Siprec(session) => self.put_recorder_session(session, at),
            CallChange::Ordered(order) => self.ordered(order, at),
            CallChange::Recording(change) => _ = self.recording_changed(change),
            CallChange::DigitSent(info) => self.digit_sent(info.as_ref(), at),
            CallChange::Merged(copy) => {
                self.merged.insert(0, *copy);
                self.merged.truncate(limits::MAX_MERGED);
            }
            CallChange::Interim => self.answer.iter_mut().for_each(|answer| answer.interim_at = at),
            CallChange::Verified(until) => {
                if let Some(answer) = &mut self.answer {
                    answer.verified_at = answer.verified_at.max(*until);
                }
            }
            CallChange::DialFailed(fail) => self.dial_failed(fail, at),
            CallChange::Fail(fail) => self.failed(fail, at, cdr),
            CallChange::End(end) => self.ended(end, at, cdr),
        }
        self.follow_charges(at);
        self.follow_children(change);
        self.follow_callee(at);
        self.follow_late_answers(change, at_stake);
        self.follow_script(change, at);
        self.follow_recordings(at);
        self.follow_early_media(at);
    }

    /// Connects the caller to the target that answered. If that is the switch, the other end is vacant.
    fn answered(&mut self, change: &CalleeAnswer, at: Millis) {
        let [ours, theirs] = if change.callee.attempt == crate::Target::SWITCH {
            *Side::Callee.of_mut(&mut self.ends) = None;
            // A PRACK may have had the caller's latest SDP.
            let latest = self.leg(LegId::Inbound).map(|leg| leg.sdp.remote.clone());
            let latest = latest.filter(|sdp| !sdp.is_empty());
            let theirs = latest.unwrap_or_else(|| Sdp::in_message(&self.invite));
            [Sdp::in_message(&change.callee.response), theirs]
        } else {
            self.target_answered(&change.callee, LegState::Connected);
            let callee = self.leg(LegId::Outbound(change.callee.attempt));
            let Sdp { local, remote, .. } = callee.map(|leg| leg.sdp.clone()).unwrap_or_default();
            [remote, local]
        };
        self.update_leg(LegId::Inbound, |leg| {
            leg.confirm(&change.caller, LegState::Connected);
            leg.sdp.local = ours;
            leg.sdp.remote = theirs;
        });
        self.phase = Phase::Answered;
        self.answer = Some(Box::new(AnswerState {
            response: change.callee.response.clone(),
            end_by: change.end_by,
            session_by: change.session_by,
            ..AnswerState::new(at)
        }));
    }

    /// Confirms the call, and discards the messages that were needed to retransmit the 2xx.
    pub(super) fn acked(&mut self, ack: &Bytes) {
        self.phase = Phase::Confirmed;
        self.discard_setup();
        if ack.is_empty() {
            return;
        }
        let callee = self.opposite(LegId::Inbound);
        self.relay_sdp(LegId::Inbound, callee.unwrap_or(LegId::Inbound), &Sdp::in_message(ack));
        if let Some(callee) = callee.and_then(|id| self.leg_mut(id)) {
            callee.ack = Some(Box::new(AckBody::Relayed(ack.clone())));
        }
    }

    fn discard_setup(&mut self) {
        self.invite = Bytes::new();
        if let Some(answer) = &mut self.answer {
            answer.response = Bytes::new();
        }
    }

    /// Records the final response to our own re-INVITE, which completes a join if the offer was the
    /// joining leg's.
    fn offer_answered(&mut self, change: &OfferAnswered, at: Millis) {
        let accepted = self.leg_mut(change.leg).and_then(|leg| leg.offer_answered(change));
        if let Some((orders, offer)) = self.orders.as_mut().zip(accepted.as_ref()) {
            orders.offer_accepted(offer);
        }
        if accepted.is_some() {
            self.confirm_late_offer(change);
        }
        let other = self.opposite(change.leg).map(|leg| self.relocation_of(leg));
        if let Some(answer) = &mut self.answer
            && accepted.as_ref().is_some_and(|offer| offer.session_s.is_some())
        {
            // Each peer that keeps the timer refreshes it, so it runs if either has kept it.
            let of_other = answer.session_by.filter(|_| other.is_some_and(Relocation::is_accepted));
            answer.session_by = of_other.max(change.session_by);
        }
        let Controller::Join(side) = self.controller else { return };
        let is_joined = accepted.zip(self.joining()).is_some_and(|(offer, leg)| offer.of == leg.id)
            && self.end_leg(side.other()) == Some(change.leg);
        if !is_joined || self.cancel.is_some() {
            return;
        }
        self.joined(side, &change.sdp);
        if side == Side::Callee && self.end_leg(side).is_some_and(|leg| self.is_ordered(leg)) {
            self.dismiss_callee(at, None);
        }
        self.transfer_finished(200);
        self.leave_script_if_transferred(side);
        // A session timer was negotiated between the previous ends.
        self.answer.iter_mut().for_each(|answer| answer.session_by = None);
    }

    /// Ends an unanswered call.
    pub fn failed(&mut self, change: &Fail, at: Millis, cdr: CdrId) {
        self.stop_dialing(change, at);
        self.set_attempt(change.attempt);
        self.update_leg(LegId::Inbound, |leg| leg.state = LegState::Closed);
        let Fail { by, cause, response, .. } = change.clone();
        self.finish(EndState { at, by, cause, response, ack_timed_out: false, cdr });
    }

    fn ended(&mut self, end: &End, at: Millis, cdr: CdrId) {
        // A caller that has not sent its ACK may not have received the 2xx, and must not be sent a
        // BYE before it has (RFC 3261 section 15). Keep the messages needed to retransmit the 2xx.
        let is_answer_owed =
            self.phase == Phase::Answered && end.byes.iter().any(|(leg, _)| *leg == LegId::Inbound);
        if !is_answer_owed {
            self.discard_setup();
        }
        self.cancel_pending();
        self.abandon_joining(false);
        for leg in &mut self.legs {
            let bye = end.byes.iter().find(|(id, _)| *id == leg.id);
            leg.disconnect(bye.map(|(_, cseq)| *cseq));
        }
        if let Some((leg, cseq)) = end.hung_up
            && let Some(dialog) = self.leg_mut(leg).and_then(|leg| leg.dialog.as_mut())
        {
            dialog.remote_cseq = cseq;
        }
        let End { by, cause, ack_timed_out, .. } = end.clone();
        self.finish(EndState { at, by, cause, response: Bytes::new(), ack_timed_out, cdr });
    }

    /// Turns the record into a tombstone. The bodies of our ACKs stay, because a peer that
    /// retransmits its 2xx must get the same ACK.
    fn finish(&mut self, end: EndState) {
        self.release_recorders(end.at);
        self.phase = Phase::Finished;
        self.end = Some(Box::new(end));
        self.legs.iter_mut().for_each(LegRecord::discard_session);
        // The relay's own descriptions stay for the same reason, but not the peers' addresses and keys.
        for state in self.media.iter_mut().flat_map(|media| &mut Arc::make_mut(media).negotiations)
        {
            state.agreed = None;
            state.offered_keys = Vec::new();
            state.payload_map = Vec::new();
        }
    }
}

impl LegRecord {
    /// Ends the leg with its call, if it is connected. `bye` is the CSeq number of our BYE, if the peer
    /// needs one.
    fn disconnect(&mut self, bye: Option<u32>) {
        if self.state != LegState::Connected {
            return;
        }
        match (bye, &mut self.dialog) {
            (Some(cseq), Some(dialog)) => {
                self.state = LegState::Releasing;
                dialog.local_cseq = cseq.saturating_sub(1);
            }
            (None, _) | (_, None) => self.state = LegState::Closed,
        }
    }

    /// Discards the SDP and the messages that a tombstone does not need.
    fn discard_session(&mut self) {
        self.sdp = Sdp::default();
        if let Some(session) = &mut self.session {
            session.offer = None;
            session.reinvite.iter_mut().for_each(|reinvite| reinvite.discard_messages());
        }
    }
}

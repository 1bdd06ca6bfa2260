//! Rebuilds a call from its record after a takeover.
//!
//! Messages that were committed but possibly not sent are retransmitted at `resend_at`. The call
//! handles all other input normally in the meantime.

use bytes::Bytes;
use holdline_model::{CallRecord, Epoch, Millis, Phase, Side};
use holdline_sip::message::{Message, ParseError};
use holdline_sip::transaction::InviteServer;

use super::branch::CANCEL_GRACE_MS;
use super::{Call, Ctx};
use crate::messages;

/// A message stored in the record no longer parses, although it did when it was received.
#[derive(Debug, thiserror::Error)]
#[error("a SIP message stored with the call cannot be parsed: {0}")]
pub(crate) struct BadRecord(#[from] ParseError);

impl Call {
    /// Rebuilds a call. The flag is set if anything must be retransmitted.
    pub(crate) fn recover(
        ctx: &mut Ctx<'_>,
        record: CallRecord,
        epoch: Epoch,
        resend_at: Millis,
    ) -> Result<(Self, bool), BadRecord> {
        let invite = match record.invite.is_empty() {
            true => None,
            false => Some(Box::new(Message::parse(record.invite.clone())?)),
        };
        let flow = record.admission.flow;
        let reply_to = invite.as_deref().map_or(flow, |invite| messages::reply_flow(invite, flow));
        let mut call = Self::around(record, epoch, invite, reply_to);
        call.parties.iter_mut().for_each(|party| party.is_recovered = true);
        call.tolerate_reordering(ctx);
        let resends = match call.record.phase {
            Phase::Inviting => call.recover_inviting(ctx, resend_at)?,
            Phase::Answered => {
                let resends = call.recover_answered(ctx, resend_at)?;
                call.recover_reinvite(ctx, resend_at)? || resends
            }
            Phase::Confirmed => {
                call.watch_both(ctx);
                let resends = call.recover_confirmed(ctx, resend_at);
                call.recover_reinvite(ctx, resend_at)? || resends
            }
            Phase::Finished => call.recover_finished(ctx, resend_at)?,
        };
        Ok((call, resends))
    }

    fn recover_inviting(
        &mut self,
        ctx: &mut Ctx<'_>,
        resend_at: Millis,
    ) -> Result<bool, BadRecord> {
        if let Some(until) = self.held_until(ctx.now) {
            self.set_up.release_at = Some(until);
            return Ok(false);
        }
        let resends = self.recover_branches(ctx, resend_at);
        if self.is_given_up() {
            // A target may have just answered. It retransmits its 2xx within T2, so wait that long.
            let timeout_ms = u64::from(ctx.options.timers.t2_ms()).saturating_add(CANCEL_GRACE_MS);
            self.set_up.over_at = Some(resend_at.plus_ms(timeout_ms));
            return Ok(resends);
        }
        let early: Vec<(u16, Bytes)> = self
            .record
            .early
            .iter()
            .map(|early| (early.attempt, early.response.clone()))
            .filter(|(_, response)| !response.is_empty())
            .collect();
        let Some((attempt, last)) = early.last() else { return Ok(resends) };
        if early.len() > 1 {
            self.set_up.early_again_at = Some(resend_at);
            return Ok(true);
        }
        let message = Message::parse(last.clone())?;
        if let Some(invite) = self.set_up.invite.as_deref() {
            let (now, timers) = (ctx.now, ctx.options.timers);
            let response = messages::provisional(&self.record, invite, *attempt, &message);
            let server = InviteServer::recover_proceeding(
                now,
                timers,
                self.caller_is_reliable(),
                response,
                resend_at,
            );
            self.transactions.caller = Some(Box::new(server));
            self.set_up.has_responded = true;
            self.drain_caller(ctx);
        }
        Ok(true)
    }

    /// Relays the committed provisional responses of all targets again.
    pub(super) fn relay_early_again(&mut self, ctx: &mut Ctx<'_>) {
        if self.record.phase != Phase::Inviting || self.is_given_up() {
            return;
        }
        for early in self.record.early.clone() {
            if let Ok(message) = Message::parse(early.response) {
                self.relay_provisional(ctx, early.attempt, &message);
            }
        }
    }

    fn recover_answered(
        &mut self,
        ctx: &mut Ctx<'_>,
        resend_at: Millis,
    ) -> Result<bool, BadRecord> {
        let resends = self.retransmit_answer(ctx, resend_at)?;
        if !self.is_late_offer() {
            self.ack.again_at = Some(resend_at);
        }
        Ok(self.recover_losers(ctx, resend_at) || resends)
    }

    /// Retransmits the 2xx to the caller until the ACK arrives. Returns `false` if the ACK is
    /// already committed.
    fn retransmit_answer(
        &mut self,
        ctx: &mut Ctx<'_>,
        resend_at: Millis,
    ) -> Result<bool, BadRecord> {
        let (Some(invite), Some(answer)) = (self.set_up.invite.as_deref(), &self.record.answer)
        else {
            return Ok(false);
        };
        let success = Message::parse(answer.response.clone())?;
        let response = messages::answer(&self.record, invite, &success);
        let (now, timers) = (ctx.now, ctx.options.timers);
        let server = InviteServer::recover_accepted(
            now,
            timers,
            self.caller_is_reliable(),
            response,
            answer.at,
            resend_at,
        );
        self.transactions.caller = Some(Box::new(server));
        self.set_up.has_responded = true;
        self.drain_caller(ctx);
        Ok(true)
    }

    /// Recovers a confirmed call. With a late offer, our ACK to the callee is built from the
    /// caller's committed ACK and is sent again, ahead of any BYE.
    fn recover_confirmed(&mut self, ctx: &mut Ctx<'_>, resend_at: Millis) -> bool {
        let holds_ack = self.record.answer.as_ref().is_some_and(|answer| !answer.ack.is_empty());
        if holds_ack {
            self.ack.again_at = Some(resend_at);
        }
        self.recover_losers(ctx, resend_at) || holds_ack
    }

    /// Recovers a tombstone. Delivery of its final messages is not replicated, so they are sent
    /// again.
    ///
    /// If the call ended before the caller's ACK arrived, the record still holds the INVITE and the
    /// 2xx. The 2xx is retransmitted, and the BYE waits for the ACK (RFC 3261 section 15).
    fn recover_finished(
        &mut self,
        ctx: &mut Ctx<'_>,
        resend_at: Millis,
    ) -> Result<bool, BadRecord> {
        let Some(end) = &self.record.end else { return Ok(false) };
        let (bye_caller, bye_callee) = (end.bye_caller, end.bye_callee);
        let has_late_answer = end.late_answer.is_some();
        if bye_caller && !self.retransmit_answer(ctx, resend_at)? {
            self.start_bye(ctx, Side::Caller, Some(resend_at));
        }
        if bye_callee {
            self.start_bye(ctx, Side::Callee, Some(resend_at));
        }
        if has_late_answer {
            self.ack.again_at = Some(resend_at);
        }
        let mut resends = self.recover_losers(ctx, resend_at) || bye_caller || bye_callee;
        if self.record.answer.is_none()
            && let Some(failure) = self.failure_to_caller()
        {
            let (now, timers) = (ctx.now, ctx.options.timers);
            let server = InviteServer::recover_completed(
                now,
                timers,
                self.caller_is_reliable(),
                failure,
                resend_at,
            );
            self.transactions.caller = Some(Box::new(server));
            self.set_up.has_responded = true;
            self.drain_caller(ctx);
            resends = true;
        }
        Ok(resends)
    }
}

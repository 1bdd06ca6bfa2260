//! Handles a caller that loses its connection before the answer and resends the INVITE over a new
//! one.
//!
//! Most stacks treat this as a new transaction (RFC 3263 section 4.3): the same Call-ID, From tag
//! and CSeq number, but a different branch. They ignore responses to the first transaction.

use holdline_model::{Phase, Side};
use holdline_sip::message::{HeaderName, Message};
use holdline_sip::transaction::InviteServerInput;

use super::{Call, Ctx, ReceivedRequest};
use crate::DropReason;

impl Call {
    /// Returns whether `branch` identifies the caller's INVITE, original or restarted.
    pub(crate) fn is_invite_branch(&self, branch: &str) -> bool {
        let anew = self.set_up.restarted.as_deref();
        self.record.admission.branch == branch
            || anew.is_some_and(|invite| invite.top_via().branch == Some(branch))
    }

    /// Returns whether `request` can be a restart of the caller's INVITE (RFC 3263 section 4.3):
    /// both use connections, the connections differ, and the number of Vias is the same.
    pub(crate) fn may_restart(&self, request: &ReceivedRequest) -> bool {
        let is_over_another =
            request.flow.transport.is_reliable() && request.flow != self.caller_flow();
        let vias = |message: &Message| message.header_values(HeaderName::Via).count();
        let invite = self.set_up.invite.as_deref();
        is_over_another
            && self.caller_is_reliable()
            && invite.is_some_and(|invite| vias(invite) == vias(&request.message))
    }

    /// Switches to the caller's new INVITE transaction and repeats the responses sent on the first.
    pub(crate) fn restart_invite(&mut self, ctx: &mut Ctx<'_>, request: ReceivedRequest) {
        self.reply_to = request.flow;
        self.record_flow(Side::Caller, request.flow);
        self.set_up.restarted = Some(Box::new(request.message));
        if !self.is_admitted() {
            ctx.dropped(DropReason::Absorbed);
            return;
        }
        self.transactions.caller = None;
        match self.record.phase {
            Phase::Inviting => {
                self.send_trying(ctx);
                self.relay_early_again(ctx);
                if let Some((attempt, ringing)) = self.set_up.last_provisional.clone() {
                    self.relay_provisional(ctx, attempt, &ringing);
                }
            }
            Phase::Answered => {
                let answer = self.record.answer.as_ref().map(|answer| answer.response.clone());
                if let Some(answer) = answer.and_then(|answer| Message::parse(answer).ok()) {
                    self.relay_answer(ctx, &answer);
                }
            }
            // The caller has already acknowledged the 2xx.
            Phase::Confirmed => {}
            Phase::Finished => {
                if let Some(failure) = self.failure_to_caller() {
                    self.respond_to_caller(ctx, InviteServerInput::Failure(failure));
                }
            }
        }
    }
}

//! A caller whose connection broke before the answer, and that says its INVITE once more over another one.
//!
//! To most stacks that is another transaction (RFC 3263 section 4.3): the same Call-ID, From tag and CSeq number, but
//! another branch. They no longer listen for answers to the first.

use holdline_model::{Phase, Side};
use holdline_sip::message::{HeaderName, Message};
use holdline_sip::transaction::InviteServerInput;

use super::{Call, Ctx, ReceivedRequest};
use crate::DropReason;

impl Call {
    /// Whether a branch is that of the caller's INVITE.
    pub(crate) fn is_invite_branch(&self, branch: &str) -> bool {
        let anew = self.set_up.restarted.as_deref();
        self.record.admission.branch == branch
            || anew.is_some_and(|invite| invite.top_via().branch == Some(branch))
    }

    /// Whether the caller may have begun its INVITE anew, as another transaction (RFC 3263 section 4.3), with what
    /// came: over a connection, as the first one, but another.
    pub(crate) fn may_restart(&self, request: &ReceivedRequest) -> bool {
        let is_over_another =
            request.flow.transport.is_reliable() && request.flow != self.caller_flow();
        let vias = |message: &Message| message.header_values(HeaderName::Via).count();
        let invite = self.set_up.invite.as_deref();
        is_over_another
            && self.caller_is_reliable()
            && invite.is_some_and(|invite| vias(invite) == vias(&request.message))
    }

    /// The caller's connection broke, and it says its INVITE in another transaction: that is told all that the first
    /// one was.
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
            // It has acknowledged the answer.
            Phase::Confirmed => {}
            Phase::Finished => {
                if let Some(failure) = self.failure_to_caller() {
                    self.respond_to_caller(ctx, InviteServerInput::Failure(failure));
                }
            }
        }
    }
}

//! Handles an INVITE that arrives at two addresses (RFC 3261 section 8.2.2.2, RFC 3263 section
//! 4.3).
//!
//! Apply matches the copies. While the first call is unanswered, its owner decides between them,
//! because only a live owner can show that the first address is still served. The second copy's
//! admission is proposed again until that decision is committed, and nothing is sent for it
//! meanwhile.

use bytes::Bytes;
use holdline_model::{
    CallChange, CancelCause, Cause, CdrId, Disposition, Fail, HangupBy, Millis, Phase,
};
use holdline_sip::message::Message;

use super::{Call, CallFate, Ctx};
use crate::RejectReason;
use crate::messages::{self, ErrorResponse};

/// The number of retries after which their interval doubles. A takeover ends within the first few.
const RETRIES_PER_DOUBLING: u32 = 8;

impl Call {
    /// Returns the caller's INVITE, while it is needed.
    pub(crate) fn invite(&self) -> Option<&Message> {
        self.set_up.invite.as_deref()
    }

    /// Rejects a copy of this call's INVITE, or cancels this call in its favor. A busy call does
    /// nothing, because the input is repeated.
    pub(crate) fn invite_copied(&mut self, ctx: &mut Ctx<'_>, copy: u64, is_served: bool) {
        let is_open = self.record.phase == Phase::Inviting && self.record.cancel.is_none();
        if self.proposal.is_some() || !is_open || self.record.merged.contains(&copy) {
            return;
        }
        if is_served {
            self.propose(ctx, CallChange::Merged(copy), None);
        } else {
            self.give_up(ctx, CancelCause::Replaced, None);
        }
    }

    /// Schedules the retry of an admission that waits for the first call's owner.
    pub(super) fn merge_pending(&mut self, ctx: &Ctx<'_>) -> CallFate {
        if let Some(proposal) = &mut self.proposal {
            let doublings =
                (proposal.retries / RETRIES_PER_DOUBLING).min(super::decided::MAX_DOUBLINGS);
            let pause_ms = Millis::from(ctx.options.propose_retry).0.saturating_mul(1 << doublings);
            proposal.retry_at.get_or_insert(ctx.now.plus_ms(pause_ms));
        }
        CallFate::Keep
    }

    /// Responds with 482 to an INVITE that was not admitted.
    pub(super) fn merged(&mut self, ctx: &mut Ctx<'_>) -> CallFate {
        self.proposal = None;
        self.report_rejection(ctx, RejectReason::Merged);
        if self.set_up.has_responded {
            // The successor of a redirected call: its caller no longer retransmits, so the response
            // needs a transaction.
            let fail = Fail {
                attempt: 0,
                by: HangupBy::Switch,
                cause: Cause { status: 482, text: "merged request".into() },
                disposition: Disposition::Failed,
                response: Bytes::new(),
                late_answer: None,
            };
            self.record.failed(&fail, ctx.now, CdrId::default());
            self.on_fail(ctx, None);
            return CallFate::Keep;
        }
        if let Some(invite) = self.set_up.current_invite() {
            let bytes = messages::reject(invite, self.record.admission.flow, ErrorResponse::Merged);
            ctx.respond(self.reply_to, "INVITE", 482, bytes);
        }
        CallFate::Forget
    }
}

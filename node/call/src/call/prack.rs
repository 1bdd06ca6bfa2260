//! Reliable provisional answers (RFC 3262), from the callee through us to the caller.
//!
//! The callee repeats one until it is acknowledged, and each repetition is relayed: no timer of ours is
//! needed, and none could be lost. Its number for the caller is ours, because the answers of all
//! targets and forks are one sequence there. A PRACK goes through to the fork that the answer came from.

use holdline_model::{CallChange, Dialog, Pracked, Side};
use holdline_sip::message::{HeaderName, Message, Method};

use super::call_event::{CallEvent, ReceivedRequest};
use super::{Call, Ctx};
use crate::messages::ErrorResponse;
use crate::{DropReason, RejectReason, dialogs};

impl Call {
    /// The RSeq of a provisional answer, if it is to be relayed reliably: the caller must have said
    /// that it can, and only one target is tried, since those tried together are not offered it.
    pub(super) fn rseq_of(&self, attempt: u16, response: &Message) -> Option<u32> {
        if self.record.is_branch(attempt) {
            return None;
        }
        let invite = self.set_up.invite.as_deref()?;
        let lists = |message: &Message, name: HeaderName| {
            message.list(name).iter().any(|option| option.eq_ignore_ascii_case("100rel"))
        };
        let can = lists(invite, HeaderName::Supported) || lists(invite, HeaderName::Require);
        (can && lists(response, HeaderName::Require)).then(|| response.rseq()).flatten()
    }

    /// A PRACK of the caller's.
    pub(super) fn prack(&mut self, ctx: &mut Ctx<'_>, side: Side, request: ReceivedRequest) {
        let Some((dialog, rack)) = self.pracked_dialog(side, &request.message) else {
            // Section 3: it matches no provisional answer.
            ctx.reject(&request, ErrorResponse::NoDialog, RejectReason::NoDialog);
            return;
        };
        let (_, attempt) = rack;
        let has_answered = self.record.answer.is_some() && self.record.attempt == attempt;
        if !self.is_pending(attempt) && !has_answered {
            // The callee is gone, and repeats nothing; the caller is not to repeat this.
            self.reply_ok(ctx, &request);
            return;
        }
        let number = request.message.cseq().number;
        let too_many = (ErrorResponse::Overlapping, RejectReason::TooManyRequests);
        let rejection = self.runs_ahead(side, number).then_some(too_many);
        if let Some((error, reason)) = rejection.or_else(|| self.reserve_relay(ctx)) {
            ctx.reject(&request, error, reason);
            return;
        }
        self.relay_in(ctx, side, request, &dialog, Some(rack));
    }

    /// The early dialog that a PRACK goes to, and what it acknowledges there.
    fn pracked_dialog(&self, side: Side, prack: &Message) -> Option<(Dialog, (u32, u16))> {
        let rack = prack.rack().filter(|rack| rack.method == Method::Invite)?;
        if side != Side::Caller || rack.cseq != self.record.admission.cseq {
            return None;
        }
        let index = usize::try_from(rack.rseq).ok()?.checked_sub(1)?;
        let reliable = self.record.session.as_ref()?.reliable.get(index)?;
        let response = Message::parse(reliable.response.clone()).ok()?;
        let invite = self.set_up.invite.as_deref();
        let dialog = dialogs::callee(&self.record, invite, reliable.attempt, &response, None)?;
        Some((dialog, (reliable.rseq, reliable.attempt)))
    }

    /// A PRACK has its 2xx: committed before that is relayed.
    pub(super) fn on_prack_success(&mut self, ctx: &mut Ctx<'_>, number: u32, message: Message) {
        let mut known = self.transactions.relayed.iter();
        let Some(exchange) = known.find(|exchange| exchange.is(Side::Caller, number)) else {
            ctx.dropped(DropReason::StrayResponse);
            return;
        };
        let Some(rack) = exchange.request.message.rack() else {
            self.relay_response(ctx, Side::Caller, number, &message);
            return;
        };
        let reliable = self.record.session.as_ref().map(|state| &state.reliable);
        let index = usize::try_from(rack.rseq).ok().and_then(|rseq| rseq.checked_sub(1));
        let known = reliable.zip(index).and_then(|(reliable, index)| reliable.get(index));
        if known.is_some_and(|known| known.acked) {
            // Acknowledged once more, which changes nothing.
            self.relay_response(ctx, Side::Caller, number, &message);
            return;
        }
        let change = CallChange::Pracked(Pracked { rseq: rack.rseq });
        self.propose(ctx, change, Some(CallEvent::Pracked { number, message }));
    }
}

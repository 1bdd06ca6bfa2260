//! Reliable provisional responses (RFC 3262), relayed from the callee to the caller.
//!
//! The callee retransmits such a response until it is acknowledged, and we relay each
//! retransmission, so there is no timer that a takeover could lose. We assign the RSeq towards the
//! caller, where the responses of all targets and forks form one sequence. A PRACK is relayed to
//! the fork that sent the response.

use holdline_model::{CallChange, Dialog, Pracked, Side};
use holdline_sip::message::{HeaderName, Message, Method};

use super::call_event::{CallEvent, ReceivedRequest};
use super::{Call, Ctx};
use crate::messages::ErrorResponse;
use crate::{DropReason, RejectReason, dialogs};

impl Call {
    /// Returns the RSeq of a provisional response that is to be relayed reliably. The caller must
    /// support `100rel`, and the target must not be one of several parallel ones, which are not
    /// offered it.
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

    /// Handles a PRACK from the caller.
    pub(super) fn prack(&mut self, ctx: &mut Ctx<'_>, side: Side, request: ReceivedRequest) {
        let Some((dialog, rack)) = self.pracked_dialog(side, &request.message) else {
            // It matches no reliable provisional response (RFC 3262 section 3).
            ctx.reject(&request, ErrorResponse::NoDialog, RejectReason::NoDialog);
            return;
        };
        let (_, attempt) = rack;
        let has_answered = self.record.answer.is_some() && self.record.attempt == attempt;
        if !self.is_pending(attempt) && !has_answered {
            // That target is gone. Respond locally to stop the caller's retransmissions.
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

    /// Returns the callee's early dialog for a PRACK, with the callee's RSeq and the target index.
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

    /// Handles a 2xx to a relayed PRACK. The acknowledgment is committed before the 2xx is relayed.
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
            // Already acknowledged, so there is nothing to commit.
            self.relay_response(ctx, Side::Caller, number, &message);
            return;
        }
        let change = CallChange::Pracked(Pracked { rseq: rack.rseq });
        self.propose(ctx, change, Some(CallEvent::Pracked { number, message }));
    }
}

//! In-dialog requests, which carry one of our To tags (RFC 3261 section 12.2.2).

use std::cmp::Ordering;

use holdline_model::{CallIdentifier, Dialog, IdentifierKind, Phase, Side};
use holdline_sip::message::{Message, Method};
use holdline_sip::transaction::{InviteServerInput, InviteServerState};

use super::call_event::{CallEvent, ReceivedRequest};
use super::{Call, Ctx};
use crate::messages::{self, ErrorResponse};
use crate::{DropReason, RejectReason, dialogs};

impl Call {
    /// Matches a request to a dialog by Call-ID and tags. The Request-URI is not checked, because
    /// some callers ignore our Contact.
    pub(crate) fn side_of(&self, request: &Message) -> Option<Side> {
        let token = CallIdentifier::from_tag(request.to().tag?.as_bytes())?;
        if !self.record.identifiers().has(&token) {
            return None;
        }
        let from_tag = request.from().tag;
        let admission = &self.record.admission;
        match token.kind {
            IdentifierKind::CallerTag => {
                let dialog = self.record.answer.as_ref().map(|answer| &answer.caller);
                let ours = dialog.and_then(|dialog| dialogs::tag_of(&dialog.local));
                // Before the answer, the caller may have one early dialog per target.
                (request.call_id() == admission.call_id
                    && from_tag.unwrap_or_default() == admission.from_tag
                    && (ours.is_none() || request.to().tag == ours))
                    .then_some(Side::Caller)
            }
            IdentifierKind::CalleeTag => {
                let known = self.callee_dialog().and_then(|dialog| dialogs::tag_of(&dialog.remote));
                // Before the answer any target may send a request in its early dialog.
                (request.call_id() == self.record.identifiers().callee_call_id()
                    && (self.callee_dialog().is_none() || known == from_tag))
                    .then_some(Side::Callee)
            }
            IdentifierKind::CalleeCallId
            | IdentifierKind::HandedOver(_)
            | IdentifierKind::Branch
            | IdentifierKind::Stateless => None,
        }
    }

    /// Handles an in-dialog request.
    pub(crate) fn request(&mut self, ctx: &mut Ctx<'_>, side: Side, request: ReceivedRequest) {
        self.record_flow(side, request.flow);
        self.party_mut(side).is_withheld |= messages::is_withheld(&request.message);
        let method = request.message.method();
        if !self.is_admitted() && !self.is_finished() {
            // Our tags are not disclosed until the admission is committed or rejected.
            if *method == Method::Ack {
                ctx.dropped(DropReason::StrayAck);
            } else {
                ctx.reject(&request, ErrorResponse::NoDialog, RejectReason::NoDialog);
            }
            return;
        }
        if *method == Method::Ack {
            self.ack(ctx, side, request);
            return;
        }
        if *method == Method::Cancel {
            self.cancel_within(ctx, side, &request);
            return;
        }
        if self.handle_retransmission(ctx, side, &request) {
            return;
        }
        let number = request.message.cseq().number;
        if *method != Method::Bye && self.exhausts_cseq(side, number) {
            let error = ErrorResponse::BadRequest("CSeq too high");
            ctx.reject(&request, error, RejectReason::BadRequest);
            return;
        }
        match self.order(side, &request.message) {
            Ordering::Less if !self.may_predate_takeover(ctx, side, number) => {
                ctx.reject(&request, ErrorResponse::InternalError, RejectReason::OldCSeq);
            }
            Ordering::Less | Ordering::Equal | Ordering::Greater => {
                self.in_order(ctx, side, request);
            }
        }
    }

    /// Returns whether relaying a request would use the CSeq numbers reserved for our BYE in the
    /// other dialog.
    fn exhausts_cseq(&self, side: Side, number: u32) -> bool {
        if number <= self.party(side).seen_cseq {
            return false;
        }
        let passed = self.dialog_within(side.other()).map(|dialog| dialog.passed_cseq(number));
        passed.is_some_and(|passed| passed > Dialog::MAX_CSEQ - RESERVED_CSEQS)
    }

    /// Compares a request's CSeq number with the highest seen from that side, and updates the
    /// latter.
    fn order(&mut self, side: Side, request: &Message) -> Ordering {
        let number = request.cseq().number;
        let seen = &mut self.party_mut(side).seen_cseq;
        let order = number.cmp(seen);
        *seen = (*seen).max(number);
        order
    }

    fn in_order(&mut self, ctx: &mut Ctx<'_>, side: Side, request: ReceivedRequest) {
        // A PRACK refers to a provisional response, so it does not show that the 2xx arrived.
        if self.record.phase == Phase::Answered && *request.message.method() != Method::Prack {
            self.party_mut(side).has_sent_request = true;
        }
        if *request.message.method() != Method::Bye {
            self.mark_active(side);
        }
        let (error, reason) = match request.message.method() {
            Method::Bye => {
                self.push(ctx, CallEvent::Bye(side, request));
                return;
            }
            Method::Options if !self.is_finished() => {
                let bytes = messages::options(&request.message, request.flow);
                let to = messages::reply_flow(&request.message, request.flow);
                ctx.respond(to, "OPTIONS", 200, bytes);
                if self.transactions.verifying.is_some() {
                    self.run(ctx);
                }
                return;
            }
            // A subscription created by REFER outlives the call in the same dialog (RFC 5057).
            method
                if Self::is_relayed_method(method)
                    && (!self.is_finished() || *method == Method::Notify) =>
            {
                self.relay(ctx, side, request);
                return;
            }
            _ if self.is_finished() => (ErrorResponse::NoDialog, RejectReason::NoDialog),
            Method::Invite => {
                self.reinvite(ctx, side, request);
                return;
            }
            Method::Prack => {
                self.prack(ctx, side, request);
                return;
            }
            Method::Other(_) => (ErrorResponse::NotImplemented, RejectReason::Method),
            Method::Ack
            | Method::Cancel
            | Method::Options
            | Method::Register
            | Method::Update
            | Method::Info
            | Method::Refer
            | Method::Notify
            | Method::Subscribe
            | Method::Message
            | Method::Publish => (ErrorResponse::NotAllowed, RejectReason::Method),
        };
        ctx.reject(&request, error, reason);
    }

    /// Handles the ACK of the initial INVITE or of a re-INVITE.
    fn ack(&mut self, ctx: &mut Ctx<'_>, side: Side, request: ReceivedRequest) {
        let is_of_the_invite =
            side == Side::Caller && request.message.cseq().number == self.record.admission.cseq;
        if !is_of_the_invite {
            self.ack_within(ctx, side, request);
            return;
        }
        self.ack_of_invite(ctx, Some(request));
    }

    /// Handles the caller's ACK of our final response. `request` is set if the ACK arrived in the
    /// dialog.
    pub(crate) fn ack_of_invite(&mut self, ctx: &mut Ctx<'_>, request: Option<ReceivedRequest>) {
        let mut is_2xx_ack = false;
        if let Some(server) = &mut self.transactions.caller {
            is_2xx_ack = server.state() == InviteServerState::Accepted;
            server.handle(ctx.now, InviteServerInput::Ack);
            self.drain_caller(ctx);
        }
        match self.record.phase {
            Phase::Answered => {
                if let Some(request) = request {
                    self.push(ctx, CallEvent::Ack(request));
                }
            }
            Phase::Finished if is_2xx_ack => self.release_bye_to_caller(ctx),
            // A retransmitted ACK, or the ACK of a failure.
            Phase::Confirmed | Phase::Finished => {}
            Phase::Inviting => ctx.dropped(DropReason::StrayAck),
        }
    }
}

/// How many CSeq numbers at the top of each dialog's range are reserved for our own requests.
const RESERVED_CSEQS: u32 = 1 << 16;

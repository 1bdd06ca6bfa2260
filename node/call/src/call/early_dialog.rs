//! Early dialogs (RFC 3261 section 12.1). A provisional response with a To tag creates one, with or
//! without SDP, and either side may send requests in it.
//!
//! Relayed requests are a function of that response, so it must be committed first. A response with
//! SDP is always committed; one without SDP is committed when the first request arrives.

use std::borrow::Cow;

use holdline_model::{Dialog, Early, Phase, Side};
use holdline_sip::message::{Message, Method};
use holdline_sip::transaction::{NonInviteClientInput, ResponseClass};

use super::{Call, Ctx, ReceivedRequest};
use crate::dialogs;
use crate::messages::{self, ErrorResponse, status_of};

impl Call {
    /// Responds locally to the pending relayed requests of an early dialog that has ended. The
    /// callee's responses can no longer be validated.
    pub(super) fn leave_early_dialog(&mut self, ctx: &mut Ctx<'_>) {
        let error =
            if self.is_finished() { ErrorResponse::NoDialog } else { ErrorResponse::Overlapping };
        for exchange in self.transactions.relayed.iter_mut().filter(|known| known.is_pending()) {
            let ReceivedRequest { flow, message } = exchange.request.as_ref();
            let (status, answer) = if *message.method() == Method::Prack {
                // The PRACK acknowledges a response that we sent, so it gets a 2xx (RFC 3262
                // section 3).
                (200, messages::relayed::own_response(message, *flow, 200))
            } else {
                (error.status(), messages::reject(message, *flow, error))
            };
            let to = messages::reply_flow(message, *flow);
            ctx.respond(to, messages::label(message.method()), status, answer.clone());
            exchange.answer = answer;
            // Complete the transaction, so that its timeout is not blamed on the target that
            // answers the call.
            let over = NonInviteClientInput::Response(ResponseClass::Failure);
            exchange.client.handle(ctx.now, over);
        }
    }

    /// Returns the provisional response that created the early dialog in which requests are
    /// relayed.
    pub(super) fn early_response(&self) -> Option<Message> {
        let early = self.record.early_of(self.record.attempt)?;
        Message::parse(early.response.clone()).ok()
    }

    /// Returns whether a request from `side` belongs to the dialog created by the callee's
    /// response.
    pub(super) fn is_within(&self, side: Side, request: &Message, answer: &Message) -> bool {
        match side {
            Side::Caller => {
                let ours = dialogs::caller_tag(&self.record, self.record.attempt, answer);
                request.to().tag == Some(ours.as_str())
            }
            Side::Callee => request.from().tag == answer.to().tag,
        }
    }

    /// Returns the early dialog of a request if it is not yet in the record. It must be committed
    /// before the request is relayed, so that a new owner can continue.
    pub(super) fn early_to_commit(&self, side: Side, request: &Message) -> Option<Early> {
        if self.record.phase != Phase::Inviting || self.is_forking() || self.is_given_up() {
            return None;
        }
        let attempt = self.record.attempt;
        let (_, message) =
            self.set_up.last_provisional.as_ref().filter(|(whose, _)| *whose == attempt)?;
        let is_known = self.record.early_of(attempt).is_some_and(|it| !it.response.is_empty());
        let is_new = !is_known && message.to().tag.is_some();
        (is_new && self.is_within(side, request, message)).then(|| Early {
            attempt,
            status: status_of(message),
            response: message.bytes().clone(),
            rseq: None,
        })
    }

    /// Returns the confirmed or early dialog in which requests to `side` are relayed.
    pub(super) fn dialog_within(&self, side: Side) -> Option<Cow<'_, Dialog>> {
        if let Some(answer) = &self.record.answer {
            return Some(Cow::Borrowed(match side {
                Side::Caller => &answer.caller,
                Side::Callee => &answer.callee,
            }));
        }
        if self.record.phase != Phase::Inviting {
            return None;
        }
        let invite = self.set_up.invite.as_deref()?;
        let attempt = self.record.attempt;
        let early = self.early_response()?;
        match side {
            Side::Caller => {
                Some(Cow::Owned(dialogs::caller(&self.record, invite, attempt, &early, None)))
            }
            Side::Callee => {
                let mut dialog =
                    dialogs::callee(&self.record, Some(invite), attempt, &early, None)?;
                let session = self.record.session.as_ref();
                if let Some(target) = session.and_then(|session| session.callee_target.as_ref()) {
                    (dialog.remote_target, dialog.flow) = (target.uri.clone(), target.flow);
                }
                Some(Cow::Owned(dialog))
            }
        }
    }
}

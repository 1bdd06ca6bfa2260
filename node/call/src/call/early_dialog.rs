//! The early dialogs of a call that is not answered (RFC 3261 section 12.1): a provisional answer with a tag makes one,
//! with SDP or without, and each side may send requests in it.
//!
//! What goes through in it is a function of that answer, which is therefore committed before: one with SDP always
//! is, one without when the first request comes.

use std::borrow::Cow;

use holdline_model::{Dialog, Early, Phase, Side};
use holdline_sip::message::{Message, Method};
use holdline_sip::transaction::{NonInviteClientInput, ResponseClass};

use super::{Call, Ctx, ReceivedRequest};
use crate::dialogs;
use crate::messages::{self, ErrorResponse, status_of};

impl Call {
    /// The early dialog is over before the call is answered: what was passed on in it gets its answer from
    /// us, since the callee's can no longer be told from a stranger's.
    pub(super) fn leave_early_dialog(&mut self, ctx: &mut Ctx<'_>) {
        let error = if self.is_finished() { ErrorResponse::NoDialog } else { ErrorResponse::Overlapping };
        for exchange in self.transactions.relayed.iter_mut().filter(|known| known.is_pending()) {
            let ReceivedRequest { flow, message } = exchange.request.as_ref();
            let (status, answer) = if *message.method() == Method::Prack {
                // RFC 3262 section 3: it acknowledges an answer of ours.
                (200, messages::relayed::own_response(message, *flow, 200))
            } else {
                (error.status(), messages::reject(message, *flow, error))
            };
            let to = messages::reply_flow(message, *flow);
            ctx.respond(to, messages::label(message.method()), status, answer.clone());
            exchange.answer = answer;
            // Nobody is there any more who could answer; that is not to be taken for silence of the callee that does.
            let over = NonInviteClientInput::Response(ResponseClass::Failure);
            exchange.client.handle(ctx.now, over);
        }
    }

    /// The provisional answer that made the early dialog in which requests are passed on.
    pub(super) fn early_response(&self) -> Option<Message> {
        let early = self.record.early_of(self.record.attempt)?;
        Message::parse(early.response.clone()).ok()
    }

    /// Whether a side sent a request in the dialog that the callee's answer made.
    pub(super) fn is_within(&self, side: Side, request: &Message, answer: &Message) -> bool {
        match side {
            Side::Caller => {
                let ours = dialogs::caller_tag(&self.record, self.record.attempt, answer);
                request.to().tag == Some(ours.as_str())
            }
            Side::Callee => request.from().tag == answer.to().tag,
        }
    }

    /// The early dialog of a request, if the record does not know it yet: a next owner must, before
    /// anything is passed on in it.
    pub(super) fn early_to_commit(&self, side: Side, request: &Message) -> Option<Early> {
        if self.record.phase != Phase::Inviting || self.is_forking() || self.is_given_up() {
            return None;
        }
        let attempt = self.record.attempt;
        let (_, message) = self.set_up.last_provisional.as_ref().filter(|(whose, _)| *whose == attempt)?;
        let is_known = self.record.early_of(attempt).is_some_and(|it| !it.response.is_empty());
        let is_new = !is_known && message.to().tag.is_some();
        (is_new && self.is_within(side, request, message)).then(|| Early {
            attempt,
            status: status_of(message),
            response: message.bytes().clone(),
            rseq: None,
        })
    }

    /// A dialog in which requests can be passed on: of an answered call, or an early one.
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

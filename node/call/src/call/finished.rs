//! Event handling for a finished call. The tombstone repeats earlier responses to late messages
//! (RFC 3261 Timers H to J) and proposes nothing.

use holdline_model::Side;
use holdline_sip::message::Message;

use super::call_event::CallEvent;
use super::{Call, Ctx};
use crate::DropReason;
use crate::redirect::superseded;

impl Call {
    pub(super) fn work_finished(&mut self, ctx: &mut Ctx<'_>, work: CallEvent) {
        match work {
            CallEvent::Success { attempt, message } => {
                self.answered_too_late(ctx, attempt, &message)
            }
            CallEvent::Failure { attempt, message } => {
                self.ack_failure(ctx, attempt, &message);
                self.loser_over(ctx, attempt);
            }
            // The caller retransmits the CANCEL, which then reaches the successor call.
            CallEvent::Cancel(_) if superseded(&self.record) => ctx.dropped(DropReason::Absorbed),
            // A retransmission, or a BYE that crossed the other side's BYE.
            CallEvent::Bye(_, request) | CallEvent::Cancel(request) => self.reply_ok(ctx, &request),
            CallEvent::HangUp => ctx.dropped(DropReason::UnknownCall),
            // The re-INVITE was unacknowledged when the call ended, or our ACK was lost.
            CallEvent::Reinvited { .. } => self.ack_reinvite(ctx),
            CallEvent::Relay(side, request) => self.commit_then_relay(ctx, side, request),
            CallEvent::Updated { from, number, message }
            | CallEvent::Challenged { from, number, message } => {
                self.relay_response(ctx, from, number, &message);
            }
            CallEvent::Pracked { number, message } => {
                self.relay_response(ctx, Side::Caller, number, &message);
            }
            CallEvent::Silent { attempt } => self.loser_over(ctx, attempt),
            CallEvent::Ack(_)
            | CallEvent::NoAck
            | CallEvent::Provisional { .. }
            | CallEvent::ReinviteProgress { .. }
            | CallEvent::ReinviteAck(_)
            | CallEvent::ReinviteNoAck
            | CallEvent::Refreshed { .. }
            | CallEvent::Gone { .. } => {}
        }
    }

    /// Handles a 2xx for a finished call. If it is the recorded one, our ACK was lost.
    fn answered_too_late(&mut self, ctx: &mut Ctx<'_>, attempt: u16, message: &Message) {
        if self.is_recorded_answer(attempt, message) {
            self.ack_callee(ctx);
        } else {
            self.hang_up_other(ctx, attempt, message);
            self.loser_over(ctx, attempt);
        }
    }
}

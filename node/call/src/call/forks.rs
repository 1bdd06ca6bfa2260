//! Surplus 2xx responses, from another fork or an abandoned target. Each gets a BYE immediately and
//! then an ACK (RFC 3261 section 13.2.2.4). They are not stored in the record.
//!
//! Invariant: a fork is not acknowledged until it has responded to our BYE (section 15 lets a
//! caller send the BYE first). Without the ACK it keeps retransmitting its 2xx, which is the only
//! way that a new owner can learn of it.

use holdline_model::Dialog;
use holdline_sip::message::Message;
use holdline_sip::transaction::{NonInviteClient, NonInviteClientState};

use super::responses::deliver_response;
use super::transactions::Fork;
use super::{Call, Ctx};
use crate::dialogs;
use crate::messages;
use crate::{DropReason, Event};

impl Call {
    /// Returns the recorded dialog with the callee: that of the answer, or of a 2xx that crossed a
    /// CANCEL.
    pub(super) fn callee_dialog(&self) -> Option<&Dialog> {
        let late = || self.record.end.as_ref().and_then(|end| end.late_answer.as_deref());
        self.record.answer.as_ref().map(|answer| &answer.callee).or_else(late)
    }

    /// Returns whether a 2xx belongs to the recorded dialog.
    pub(super) fn is_recorded_answer(&self, attempt: u16, message: &Message) -> bool {
        attempt == self.record.attempt
            && self
                .callee_dialog()
                .is_some_and(|dialog| dialogs::tag_of(&dialog.remote) == message.to().tag)
    }

    pub(super) fn hang_up_other(&mut self, ctx: &mut Ctx<'_>, attempt: u16, message: &Message) {
        if let Some(dialog) = dialogs::callee(
            &self.record,
            self.set_up.invite.as_deref(),
            attempt,
            message,
            ctx.hosts(),
        ) {
            self.hang_up_fork(ctx, attempt, dialog);
        } else {
            // No dialog can be built from the response, so there is nowhere to send a BYE.
            ctx.dropped(DropReason::StrayResponse);
        }
    }

    /// Sends a BYE in a surplus dialog. A retransmitted 2xx is acknowledged once the BYE has its
    /// response.
    pub(super) fn hang_up_fork(&mut self, ctx: &mut Ctx<'_>, attempt: u16, dialog: Dialog) {
        let mut forks = self.transactions.forks.iter();
        if let Some(known) = forks.position(|fork| fork.dialog.remote == dialog.remote) {
            self.ack_fork_if_hung_up(ctx, known);
            return;
        }
        if self.transactions.forks.len() >= ctx.options.max_forks {
            ctx.dropped(DropReason::TooManyForks);
            return;
        }
        let request = ("BYE", messages::bye_cseq(&dialog));
        let credentials = self.credentials_at(ctx, attempt, &dialog, request);
        let bye = messages::fork_bye(&self.record, attempt, &dialog, credentials.as_deref());
        let bye = NonInviteClient::new(
            ctx.now,
            ctx.options.timers,
            dialog.flow.transport.is_reliable(),
            bye,
        );
        self.transactions.forks.push(Fork { dialog: Box::new(dialog), attempt, bye });
        self.drain_forks(ctx);
    }

    /// Returns the index of the fork whose BYE has this branch.
    pub(super) fn fork_at(&self, branch: &str) -> Option<usize> {
        self.transactions.forks.iter().position(|fork| {
            messages::fork_branch(&self.record, 'y', fork.attempt, &fork.dialog) == branch
        })
    }

    /// Returns the dialog of the fork whose BYE has this branch.
    pub(super) fn fork(&self, branch: &str) -> Option<&Dialog> {
        Some(&self.transactions.forks.get(self.fork_at(branch)?)?.dialog)
    }

    /// Handles a fork's response to our BYE.
    pub(super) fn on_fork_response(&mut self, ctx: &mut Ctx<'_>, message: &Message) {
        let branch = message.top_via().branch.unwrap_or_default();
        let Some(index) = self.fork_at(branch) else {
            ctx.dropped(DropReason::StrayResponse);
            return;
        };
        if let Some(fork) = self.transactions.forks.get_mut(index) {
            deliver_response(&mut fork.bye, ctx, message);
        }
        self.ack_fork_if_hung_up(ctx, index);
        self.drain_forks(ctx);
    }

    fn ack_fork_if_hung_up(&self, ctx: &mut Ctx<'_>, index: usize) {
        let Some(fork) = self.transactions.forks.get(index) else { return };
        if fork.bye.state() == NonInviteClientState::Completed {
            let credentials = self.credentials_of(fork.attempt);
            let ack = messages::fork_ack(&self.record, fork.attempt, &fork.dialog, credentials);
            ctx.send(fork.dialog.flow, ack);
        }
    }

    /// Drains the BYE transactions of all forks and removes the terminated ones.
    pub(super) fn drain_forks(&mut self, ctx: &mut Ctx<'_>) {
        let call = self.record.call;
        self.transactions.forks.retain_mut(|fork| {
            let flow = fork.dialog.flow;
            let outcome = super::transact::drain_request(&mut fork.bye, |bytes| {
                ctx.out.push_back(crate::Output::Send { flow, bytes });
            });
            if outcome.gave_up {
                let what = crate::Unconfirmed::Bye;
                ctx.out.push_back(crate::Output::Event(Event::GaveUp { call, what }));
            }
            !outcome.over
        });
    }
}

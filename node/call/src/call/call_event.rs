//! Events that may require a proposal.
//!
//! A call has at most one proposal in flight. Events that occur meanwhile are queued here, so that
//! proposals follow the order of events.

use std::collections::VecDeque;

use holdline_model::Side;
use holdline_sip::message::Message;
pub(crate) use holdline_sip::message::ReceivedRequest;

/// An input to the state machine of a call.
///
/// `attempt` is the index of a target in the record. `from` and `number` identify a relayed request
/// by its sender and its original CSeq number.
#[derive(Clone, Debug)]
pub(crate) enum CallEvent {
    /// A provisional response from a target that has SDP or is reliable.
    Provisional {
        attempt: u16,
        message: Message,
    },
    /// A 2xx from a target.
    Success {
        attempt: u16,
        message: Message,
    },
    /// A final non-2xx response from a target.
    Failure {
        attempt: u16,
        message: Message,
    },
    /// A target did not respond in time, or sent no final response after a CANCEL.
    Silent {
        attempt: u16,
    },
    /// The caller's CANCEL.
    Cancel(ReceivedRequest),
    /// The caller's ACK of the 2xx.
    Ack(ReceivedRequest),
    /// The caller's ACK timed out.
    NoAck,
    Bye(Side, ReceivedRequest),
    /// An administrator hangs up.
    HangUp,
    /// A request to relay once its CSeq number or early dialog is committed.
    Relay(Side, ReceivedRequest),
    /// A 2xx to a relayed UPDATE.
    Updated {
        from: Side,
        number: u32,
        message: Message,
    },
    /// A 401 or 407 to a relayed non-INVITE request.
    Challenged {
        from: Side,
        number: u32,
        message: Message,
    },
    /// A 2xx to a relayed PRACK.
    Pracked {
        number: u32,
        message: Message,
    },
    /// A provisional response to a relayed re-INVITE.
    ReinviteProgress {
        from: Side,
        number: u32,
        message: Message,
    },
    /// A final response to a relayed re-INVITE.
    Reinvited {
        from: Side,
        number: u32,
        message: Message,
    },
    /// The ACK of a re-INVITE whose 2xx carried the SDP offer.
    ReinviteAck(ReceivedRequest),
    /// The ACK of a relayed re-INVITE timed out.
    ReinviteNoAck,
    /// A 2xx to our session refresh.
    Refreshed {
        side: Side,
        message: Message,
    },
    /// A side no longer has the dialog, or has stopped responding.
    Gone {
        side: Side,
        /// 481 or 408.
        status: u16,
    },
}

impl CallEvent {
    /// Returns whether both events would cause the same proposal, as a retransmission does.
    fn is_duplicate_of(&self, other: &Self) -> bool {
        match (self, other) {
            (
                Self::Provisional { attempt, message },
                Self::Provisional { attempt: other_attempt, message: other },
            ) => attempt == other_attempt && message.bytes() == other.bytes(),
            (
                Self::Success { attempt, message },
                Self::Success { attempt: other_attempt, message: other },
            ) => attempt == other_attempt && message.to().tag == other.to().tag,
            (Self::Failure { attempt, .. }, Self::Failure { attempt: other, .. })
            | (Self::Silent { attempt }, Self::Silent { attempt: other }) => attempt == other,
            (Self::Bye(side, request), Self::Bye(other_side, other)) => {
                side == other_side && request.message.cseq().number == other.message.cseq().number
            }
            (Self::Relay(side, request), Self::Relay(other_side, other)) => {
                side == other_side && request.message.cseq().number == other.message.cseq().number
            }
            (
                Self::Updated { from, number, .. },
                Self::Updated { from: other_from, number: other, .. },
            )
            | (
                Self::Challenged { from, number, .. },
                Self::Challenged { from: other_from, number: other, .. },
            )
            | (
                Self::Reinvited { from, number, .. },
                Self::Reinvited { from: other_from, number: other, .. },
            ) => from == other_from && number == other,
            (Self::Refreshed { side, .. }, Self::Refreshed { side: other, .. }) => side == other,
            (Self::Pracked { number, .. }, Self::Pracked { number: other, .. }) => number == other,
            (
                Self::ReinviteProgress { message, .. },
                Self::ReinviteProgress { message: other, .. },
            ) => message.bytes() == other.bytes(),
            (Self::ReinviteAck(_), Self::ReinviteAck(_))
            | (Self::ReinviteNoAck, Self::ReinviteNoAck)
            | (Self::Gone { .. }, Self::Gone { .. })
            | (Self::Cancel(_), Self::Cancel(_))
            | (Self::Ack(_), Self::Ack(_))
            | (Self::NoAck, Self::NoAck)
            | (Self::HangUp, Self::HangUp) => true,
            (
                Self::Provisional { .. }
                | Self::Success { .. }
                | Self::Failure { .. }
                | Self::Silent { .. }
                | Self::Cancel(_)
                | Self::Ack(_)
                | Self::NoAck
                | Self::Bye(..)
                | Self::Relay(..)
                | Self::Updated { .. }
                | Self::Challenged { .. }
                | Self::Pracked { .. }
                | Self::ReinviteProgress { .. }
                | Self::Reinvited { .. }
                | Self::ReinviteAck(_)
                | Self::ReinviteNoAck
                | Self::Refreshed { .. }
                | Self::Gone { .. }
                | Self::HangUp,
                _,
            ) => false,
        }
    }

    /// Returns whether the event is generated locally. Such events are not retransmitted, so they
    /// bypass the queue limit.
    const fn is_internal(&self) -> bool {
        matches!(
            self,
            Self::Silent { .. }
                | Self::NoAck
                | Self::ReinviteNoAck
                | Self::Gone { .. }
                | Self::HangUp
        )
    }
}

/// The result of [`EventQueue::push`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EnqueueOutcome {
    /// The event was queued.
    Waiting,
    /// The event duplicates one that is queued or being committed.
    Repeated,
    /// The queue is full, and the event was dropped.
    Full,
}

/// A FIFO queue of events.
#[derive(Clone, Debug, Default)]
pub(crate) struct EventQueue {
    work: VecDeque<CallEvent>,
}

impl EventQueue {
    pub(super) fn len(&self) -> usize {
        self.work.len()
    }

    /// Appends an event, unless the queue is full or the event duplicates a queued one or
    /// `deciding`, the trigger of the proposal in flight.
    pub(crate) fn push(
        &mut self,
        work: CallEvent,
        deciding: Option<&CallEvent>,
        limit: usize,
    ) -> EnqueueOutcome {
        if deciding.into_iter().chain(&self.work).any(|other| other.is_duplicate_of(&work)) {
            return EnqueueOutcome::Repeated;
        }
        if self.work.len() >= limit && !work.is_internal() {
            return EnqueueOutcome::Full;
        }
        self.work.push_back(work);
        EnqueueOutcome::Waiting
    }

    /// Removes and returns the oldest event.
    pub(crate) fn pop(&mut self) -> Option<CallEvent> {
        let work = self.work.pop_front();
        if self.work.is_empty() {
            // Free the buffer, since most calls are idle most of the time.
            self.work = VecDeque::new();
        }
        work
    }
}

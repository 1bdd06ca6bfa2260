//! The phases of a call in which its owner is killed.

use crate::reconcile::Expect;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StagePhase {
    /// The owner has received the INVITE but cannot commit it, because the other nodes are paused.
    Received,
    /// The INVITE is committed and the caller has the 100. The callee is not ringing yet.
    Committed,
    /// The callee is ringing.
    Ringing,
    /// The caller has the 200 but has not sent the ACK.
    Answered,
    /// The call is established.
    Talking,
    /// The caller's BYE is in flight.
    HangingUp,
    /// The caller's CANCEL is in flight.
    Canceling,
}

impl StagePhase {
    /// All phases, in the order of a call.
    pub const ALL: [Self; 7] = [
        Self::Received,
        Self::Committed,
        Self::Ringing,
        Self::Answered,
        Self::Talking,
        Self::HangingUp,
        Self::Canceling,
    ];

    /// Returns a short name for display.
    #[must_use]
    pub const fn title(self) -> &'static str {
        match self {
            Self::Received => "INVITE received",
            Self::Committed => "INVITE committed",
            Self::Ringing => "ringing",
            Self::Answered => "between 200 and ACK",
            Self::Talking => "established",
            Self::HangingUp => "BYE in flight",
            Self::Canceling => "CANCEL in flight",
        }
    }

    /// Describes the state of the calls when the owner is killed.
    #[must_use]
    pub const fn moment(self) -> &'static str {
        match self {
            Self::Received => {
                "the owner has the INVITE but cannot commit it, so it must not respond"
            }
            Self::Committed => "the caller has received 100 Trying; the callee is not ringing yet",
            Self::Ringing => "the caller has received 180 Ringing; the callee has not answered yet",
            Self::Answered => "the caller has received 200 OK but has not sent the ACK yet",
            Self::Talking => "the calls are established; the callers hang up right after the kill",
            Self::HangingUp => "the callers are sending BYE",
            Self::Canceling => "the callers are sending CANCEL",
        }
    }

    /// Returns the expected outcome of the calls.
    #[must_use]
    pub const fn expect(self) -> Expect {
        match self {
            Self::Canceling => Expect::Canceled,
            Self::Received
            | Self::Committed
            | Self::Ringing
            | Self::Answered
            | Self::Talking
            | Self::HangingUp => Expect::Answered,
        }
    }
}

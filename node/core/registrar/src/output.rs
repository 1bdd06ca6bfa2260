//! The outputs of the registrar.

use std::net::IpAddr;

use bytes::Bytes;
use holdline_model::{Epoch, Register, SlotId};
use holdline_sip::message::ReceivedRequest;

/// The next action for a REGISTER.
#[derive(Debug)]
pub enum Output {
    /// Send this 200.
    Accept { request: ReceivedRequest, response: Bytes, outcome: Registration },
    /// Reject the request statelessly.
    Reject { request: ReceivedRequest, error: RegisterError },
    /// Propose the command, and pass its outcome and the ticket to `Registrar::decided`.
    Propose { ticket: u64, command: Box<Register> },
    /// The 200 is queued until this node has applied the commit. `Registrar::tick` returns it.
    Queued,
    /// The outcome of the commit is unknown, so nothing is sent. The device retransmits, and the
    /// state machine deduplicates the request if it was committed.
    Undecided,
    /// The slot has a new owner, which receives the retransmission. `epoch` is our stale epoch.
    Deposed { slot: SlotId, epoch: Epoch },
    /// The request was dropped because a queue is full.
    QueueFull,
    /// The request was dropped because the replicated state cannot be read.
    Unreadable,
    /// The outcome of a commit matches no pending REGISTER.
    StrayDecision,
}

/// Why a REGISTER is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RegisterError {
    /// 400 with this reason phrase.
    BadRequest(&'static str),
    /// 403: the user was deleted while the REGISTER was being committed.
    UnknownUser,
    /// 403: the address of record has the maximum number of bindings.
    TooManyBindings,
    /// 423 with this Min-Expires, in seconds.
    TooBrief(u32),
    /// 500: the CSeq number is out of order.
    OldCSeq,
    /// 500: the state machine rejected the command for an unexpected reason.
    Internal,
    /// 503: the user changes its bindings too often.
    TooManyChanges,
    /// 503 with this Retry-After: the user's tenant is over its quota of commits.
    OverQuota(std::time::Duration),
    /// 503: the cluster has the maximum number of bindings, or the tenant's have their maximum size.
    Full,
    /// 555: the device's push notification service is not supported.
    PushUnsupported,
}

/// The result of digest authentication.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Authentication {
    /// The request had no credentials and was challenged.
    Challenged,
    /// The credentials are valid.
    Verified,
    /// The password is wrong, or the user does not exist.
    Wrong {
        /// The address that the nonce was issued to. Unlike the request's source it cannot be
        /// spoofed, so failures are counted against it.
        issued_to: IpAddr,
    },
    /// The nonce has expired or is not ours. The request was challenged again, regardless of the
    /// password.
    Stale,
    /// The nonce count was already used. The request was challenged again.
    Replayed,
}

impl Authentication {
    /// Returns the metric label value.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Challenged => "challenged",
            Self::Verified => "authenticated",
            Self::Wrong { .. } => "failed",
            Self::Stale => "stale",
            Self::Replayed => "replayed",
        }
    }
}

/// The result of an authenticated REGISTER.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Registration {
    /// A change to the bindings was committed.
    Committed,
    /// The committed bindings already cover the refresh.
    Refreshed,
    /// The request only queried the bindings.
    Queried,
    /// The request is a retransmission.
    Repeated,
    /// The outcome of the commit is unknown. The device retransmits.
    Undecided,
}

impl Registration {
    /// Returns the metric label value.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Committed => "committed",
            Self::Refreshed => "refreshed",
            Self::Queried => "queried",
            Self::Repeated => "retransmitted",
            Self::Undecided => "undecided",
        }
    }
}

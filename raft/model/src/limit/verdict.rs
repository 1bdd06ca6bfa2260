//! The result of checking a request against the limits.

use serde::{Deserialize, Serialize};

use crate::Name;

/// Whether the limits admit a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LimitVerdict {
    /// The request is admitted.
    Admitted(LimitPermit),
    /// The request is rejected. No tokens were taken.
    Rejected(LimitRejection),
}

/// The conditions under which the limits admit a request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LimitPermit {
    /// Header fields to add to the outgoing INVITE, each as `Name: value`. There is one for each
    /// exceeded limit whose action is `mark`.
    pub marks: Vec<Name>,
    /// How long the outgoing INVITE is delayed to keep a class within its rate, in milliseconds
    /// from the admission's time.
    pub hold_ms: u64,
    /// The index of the first usable target. Earlier targets are at a concurrent call limit.
    pub first: u16,
    /// The time from the proposal of the admission to its decision, in milliseconds of the limits'
    /// clock. It includes transit and any wait for a leader.
    pub late_ms: u64,
}

impl LimitPermit {
    /// Returns whether the request is admitted unconditionally, as if there were no limits.
    #[must_use]
    pub fn is_plain(&self) -> bool {
        self.marks.is_empty() && self.hold_ms == 0 && self.first == 0 && self.late_ms == 0
    }
}

/// The reason why a limit rejected a request, and when to retry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LimitRejection {
    /// The name of the limit.
    pub class: Name,
    /// The resource that was exhausted.
    pub shortage: LimitReason,
    /// The SIP status code of the response.
    pub status: u16,
    /// The milliseconds until the bucket has enough tokens, if no other request takes them. It is
    /// 0 if waiting does not help.
    pub retry_after_ms: u64,
}

/// The resource that a limit has exhausted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum LimitReason {
    /// The bucket is empty, and no tokens can be borrowed.
    Tokens,
    /// The class has reached its ceiling.
    Ceiling,
    /// The tenant's balance and credit limit do not cover the call.
    Balance,
    /// The tenant has reached its maximum spend for the day.
    DailyLimit,
    /// The concurrent call limit is reached.
    Calls,
    /// The tenant or the user is suspended.
    Suspended,
    /// Calls from the trunk are disabled.
    Disabled,
    /// The request would have to be delayed for longer than allowed.
    Queue,
    /// The relay's address has no free ports, or none within the tenant's quota.
    MediaPorts,
}

impl LimitReason {
    /// Returns the name used in the API and in metrics.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Tokens => "tokens",
            Self::Ceiling => "ceiling",
            Self::Balance => "balance",
            Self::DailyLimit => "daily_limit",
            Self::Calls => "calls",
            Self::Suspended => "suspended",
            Self::Disabled => "disabled",
            Self::Queue => "queue",
            Self::MediaPorts => "media_ports",
        }
    }
}

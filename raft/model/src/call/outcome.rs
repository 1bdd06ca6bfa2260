//! The outcome of a call, and the party that ended it.

use serde::{Deserialize, Serialize};

/// The outcome of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Disposition {
    /// The call was answered.
    Answered,
    /// The call was not answered in time.
    NoAnswer,
    /// The callee was busy or declined (486, 600, 603).
    Busy,
    /// Any other failure.
    Failed,
    /// The caller canceled the call.
    Canceled,
}

impl Disposition {
    /// Returns the disposition that a failure response stands for.
    #[must_use]
    pub const fn of_failure(status: u16) -> Self {
        match status {
            486 | 600 | 603 => Self::Busy,
            480 | 408 => Self::NoAnswer,
            _ => Self::Failed,
        }
    }

    /// Returns the name that billing systems expect.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Answered => "ANSWERED",
            Self::NoAnswer => "NO ANSWER",
            Self::Busy => "BUSY",
            Self::Failed => "FAILED",
            Self::Canceled => "CANCELED",
        }
    }
}

/// The party that ended a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum HangupBy {
    /// The caller, with BYE or CANCEL.
    Caller,
    /// The callee, with BYE or a failure response.
    Callee,
    /// An administrator.
    Admin,
    /// A timeout: no answer, no ACK, or the maximum duration.
    Timer,
    /// The switch, for example because there was no route or no target left.
    Switch,
}

impl HangupBy {
    /// Returns the name used in the API.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Caller => "caller",
            Self::Callee => "callee",
            Self::Admin => "admin",
            Self::Timer => "timer",
            Self::Switch => "switch",
        }
    }
}

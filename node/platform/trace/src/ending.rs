//! How a call ended, for its verdict and the `call.failed` log event.

use holdline_model::{CallRecord, Cause, Cdr, EndReason, Name, Side};
use serde::{Deserialize, Serialize};

/// How a call ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallEnding {
    /// Its text may contain phone numbers, so it must not be logged.
    pub cause: Cause,
    pub phase: EndingPhase,
    /// The last outbound trunk that was tried.
    pub trunk: Option<Name>,
}

/// The phase in which a call ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EndingPhase {
    /// The call was not admitted.
    Admission,
    /// The call was admitted but had no target.
    Routing,
    /// At least one target was tried, and none answered.
    Inviting,
    /// A target answered.
    Answered,
    /// Not a call, but a REGISTER that failed.
    Registration,
}

impl CallEnding {
    /// Returns the ending of a call that was rejected at admission.
    #[must_use]
    pub const fn rejected(cause: Cause) -> Self {
        Self { cause, phase: EndingPhase::Admission, trunk: None }
    }

    /// Returns the ending of a failed REGISTER. The text of its cause is the address of record.
    #[must_use]
    pub const fn of_register(reason: EndReason, status: u16, user: Name) -> Self {
        let cause = Cause { reason, status, text: user };
        Self { cause, phase: EndingPhase::Registration, trunk: None }
    }

    /// Returns the ending recorded in a tombstone, or `None` if the call is still active.
    #[must_use]
    pub fn of(record: &CallRecord) -> Option<Self> {
        let cause = record.end.as_ref()?.cause.clone();
        let trunk = record.trunk(Side::Callee).cloned();
        let phase = EndingPhase::of(record.answer.is_some(), trunk.is_some());
        Some(Self { cause, phase, trunk })
    }

    /// Returns whether the call went unanswered or was dropped. A challenged or redirected call
    /// continues, so it has not failed.
    #[must_use]
    pub const fn is_failure(&self) -> bool {
        let continues = matches!(
            self.cause.reason,
            EndReason::Challenged | EndReason::Redirected | EndReason::NextContact
        );
        self.cause.status >= 300 && !continues
    }

    /// Returns the text of the cause, unless it only repeats the reason.
    pub(crate) fn detail(&self) -> Option<&str> {
        let Cause { reason, text, .. } = &self.cause;
        Some(text.as_str()).filter(|text| !["", reason.as_str(), reason.text()].contains(text))
    }
}

impl From<&Cdr> for CallEnding {
    fn from(cdr: &Cdr) -> Self {
        let phase = EndingPhase::of(cdr.answered_at.is_some(), cdr.trunk_out.is_some());
        Self { cause: cdr.cause.clone(), phase, trunk: cdr.trunk_out.clone() }
    }
}

impl EndingPhase {
    const fn of(is_answered: bool, has_target: bool) -> Self {
        match (is_answered, has_target) {
            (true, _) => Self::Answered,
            (false, true) => Self::Inviting,
            (false, false) => Self::Routing,
        }
    }

    /// Returns the name used in logs.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Admission => "admission",
            Self::Routing => "routing",
            Self::Inviting => "inviting",
            Self::Answered => "answered",
            Self::Registration => "registration",
        }
    }
}

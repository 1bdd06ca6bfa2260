//! How a call ended: what its verdict and its line in the log are made of.

use std::borrow::Cow;

use holdline_model::{CallRecord, Cause, HangupBy, Name, Side};
use serde::{Deserialize, Serialize};

/// How a call ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallEnding {
    /// The SIP status that says it best.
    pub status: u16,
    /// A stable word for programs; docs/traces.md lists them.
    pub cause: Cow<'static, str>,
    /// A reason phrase, a limit's name or a rule's words. It may hold numbers: not for logs.
    pub detail: Name,
    /// How far the call had come.
    pub phase: EndingPhase,
    /// The trunk that it went to last.
    pub trunk: Option<Name>,
}

/// How far a call had come when it ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EndingPhase {
    /// It was not admitted.
    Admission,
    /// It had no target.
    Routing,
    /// Targets were tried.
    Inviting,
    /// One had answered.
    Answered,
}

impl CallEnding {
    /// Of a call that was not admitted.
    #[must_use]
    pub fn refused(status: u16, cause: &'static str, detail: Name) -> Self {
        Self { status, cause: cause.into(), detail, phase: EndingPhase::Admission, trunk: None }
    }

    /// Of a tombstone; `None` for a call that is up.
    #[must_use]
    pub fn of(record: &CallRecord) -> Option<Self> {
        use EndingPhase::{Answered, Inviting, Routing};
        let (end, trunk) = (record.end.as_ref()?, record.trunk(Side::Callee).cloned());
        let phase = match (&record.answer, &trunk) {
            (Some(_), _) => Answered,
            (None, Some(_)) => Inviting,
            (None, None) => Routing,
        };
        let cause = match (phase, end.by, end.cause.status) {
            (_, HangupBy::Admin, _) => "admin",
            (_, HangupBy::Switch, 503) if end.cause.text.starts_with("restored") => "restored",
            (Answered, HangupBy::Caller, 200) => "caller_hung_up",
            (Answered, HangupBy::Callee, 200) => "callee_hung_up",
            (Answered, _, 200) => "max_duration",
            (Answered, ..) if end.ack_timed_out => "ack_timeout",
            (Answered, ..) => "session_lost",
            (_, HangupBy::Caller, _) => "canceled",
            (Routing, ..) if record.terms().is_some_and(|it| it.refusal.is_some()) => "barred",
            (Routing, ..) => "no_route",
            (_, HangupBy::Timer, _) if record.cancel.is_some() => "no_answer",
            (_, HangupBy::Timer, _) => "no_response",
            (_, HangupBy::Switch, 300..=399) => "redirected",
            (_, HangupBy::Switch, _) => "trunk_full",
            (_, HangupBy::Callee, 486 | 600 | 603) => "busy",
            (_, HangupBy::Callee, _) => "rejected",
        };
        let Cause { status, text: detail } = end.cause.clone();
        Some(Self { status, cause: cause.into(), detail, phase, trunk })
    }

    /// Whether it was not answered, or was cut off. A call that is challenged or redirected goes on.
    #[must_use]
    pub fn is_failure(&self) -> bool {
        self.status >= 300 && !matches!(&*self.cause, "challenged" | "redirected")
    }
}

impl EndingPhase {
    /// The word used in logs.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Admission => "admission",
            Self::Routing => "routing",
            Self::Inviting => "inviting",
            Self::Answered => "answered",
        }
    }
}

//! Classifies how a call ended, for the trace's verdict and the `call.failed` log event.

use std::borrow::Cow;

use holdline_model::{CallRecord, CancelCause, Cause, Controller, EndReason, HangupBy, Name, Side};
use serde::{Deserialize, Serialize};

/// How a call ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallEnding {
    /// The SIP status code that best describes the outcome.
    pub status: u16,
    /// A stable, machine-readable cause, such as `no_route`.
    pub cause: Cow<'static, str>,
    /// A reason phrase, a limit's name or a rule's description. It may contain phone numbers, so it
    /// must not be logged.
    pub detail: Name,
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
    pub fn rejected(status: u16, cause: &'static str, detail: Name) -> Self {
        Self { status, cause: cause.into(), detail, phase: EndingPhase::Admission, trunk: None }
    }

    /// Returns the ending of a failed REGISTER. Its detail is the address of record.
    #[must_use]
    pub fn of_register(status: u16, cause: &'static str, user: Name) -> Self {
        Self { phase: EndingPhase::Registration, ..Self::rejected(status, cause, user) }
    }

    /// Returns the ending recorded in a tombstone, or `None` if the call is still active.
    #[must_use]
    pub fn of(record: &CallRecord) -> Option<Self> {
        use EndingPhase::{Answered, Inviting, Routing};
        let (end, trunk) = (record.end.as_ref()?, record.trunk(Side::Callee).cloned());
        let phase = match (&record.answer, &trunk) {
            (Some(_), _) => Answered,
            (None, Some(_)) => Inviting,
            (None, None) => Routing,
        };
        let is = |reason: EndReason| reason.is_in(&end.cause);
        let cause = match (phase, end.by, end.cause.status) {
            (_, HangupBy::Admin, _) => "admin",
            (_, HangupBy::Switch, 503) if end.cause.text.starts_with("restored") => "restored",
            _ if is(EndReason::ApplicationFailed) => "application_failed",
            _ if is(EndReason::UnusableMedia) => "unusable_media",
            _ if is(EndReason::NotDialed) => "not_dialed",
            _ if is(EndReason::ScriptEnded) || is(EndReason::NotConnected) => "script_ended",
            _ if is(EndReason::ScriptRejected) => "script_rejected",
            (Answered, HangupBy::Caller, 200) => "caller_hung_up",
            (Answered, HangupBy::Callee, 200) => "callee_hung_up",
            (Answered, HangupBy::Switch, 200) => "test_completed",
            (Answered, _, 200) => "max_duration",
            (Answered, ..) if end.ack_timed_out => "ack_timeout",
            (Answered, ..) if end.cause.text.as_str() == EndReason::MediaTimeout.text() => {
                "media_timeout"
            }
            (Answered, ..) => "session_lost",
            (_, HangupBy::Caller, _) => "canceled",
            (Routing, _, 428 | 436..=438) if end.cause.text.starts_with("STIR/SHAKEN") => {
                "not_verified"
            }
            (Routing, ..) if record.terms().is_some_and(|it| it.rejection.is_some()) => "barred",
            (Routing, ..) if record.program.is_none() => "no_route",
            _ if matches!(record.cancel, Some(CancelCause::AddressLost)) => "address_lost",
            (_, HangupBy::Timer, _) if record.cancel.is_some() => "no_answer",
            (_, HangupBy::Timer, _) => "no_response",
            (_, HangupBy::Switch, status)
                if status != 503 && record.controller != Controller::Bridge =>
            {
                "not_connected"
            }
            (_, HangupBy::Switch, 487) => "replaced",
            (_, HangupBy::Switch, 300..=399) => "redirected",
            (_, HangupBy::Switch, _) => "trunk_full",
            (_, HangupBy::Callee, 486 | 600 | 603) => "busy",
            (_, HangupBy::Callee, _) => "rejected",
        };
        let Cause { status, text: detail } = end.cause.clone();
        Some(Self { status, cause: cause.into(), detail, phase, trunk })
    }

    /// Returns whether the call went unanswered or was dropped. A challenged or redirected call
    /// continues, so it has not failed.
    #[must_use]
    pub fn is_failure(&self) -> bool {
        self.status >= 300 && !matches!(&*self.cause, "challenged" | "redirected")
    }
}

impl EndingPhase {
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

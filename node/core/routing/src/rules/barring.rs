//! Call barring: block lists of called and calling numbers.

use holdline_model::{Cause, DialedNumber, EndReason, Millis, Name};

use super::schedule::timestamp;
use super::{CallOrigin, Conditions, NumberSet};

/// A rule that rejects matching calls, except emergency calls.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Barring {
    /// Unique among barring rules.
    pub name: Name,
    /// The barred called numbers. `None` bars all.
    pub callees: Option<NumberSet>,
    /// Called numbers that are exempt.
    pub except: NumberSet,
    /// The calls that the rule applies to.
    pub when: Conditions,
    /// SIP status code sent to the caller.
    pub status: u16,
    /// Recorded in the CDR. Not sent to the caller.
    pub reason: Option<String>,
    /// Time at which the rule expires.
    pub until: Option<Millis>,
}

impl Barring {
    pub(crate) fn bars(&self, origin: &CallOrigin<'_>, called: DialedNumber<'_>) -> bool {
        // An exception in one spelling never lifts what is barred as it was dialed: 4930123 may
        // be a local number.
        let is_barred = |callees: &NumberSet| {
            callees.contains(called.as_str())
                || callees.contains(called.without_terminators())
                || (callees.contains_international(called)
                    && !self.except.contains_international(called))
        };
        let has_caller = |callers: &NumberSet, caller: &str| {
            callers.contains(caller) || callers.contains_international(DialedNumber::new(caller))
        };
        self.until.is_none_or(|until| origin.now < until)
            && self.callees.as_ref().is_none_or(is_barred)
            && !self.except.contains(called.as_str())
            && self.when.unmet_by(origin, has_caller).is_none()
    }

    pub(crate) fn cause(&self) -> Cause {
        let until = self.until.map(|at| format!(" until {}", timestamp(at))).unwrap_or_default();
        let reason = self.reason.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
        EndReason::Barred.cause_with(self.status, format_args!("{}{until}{reason}", self.name))
    }
}

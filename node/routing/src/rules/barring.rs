//! Call barring: block lists of called and calling numbers.

use holdline_model::{Cause, EndReason, Millis, Name};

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
    pub(crate) fn bars(&self, origin: &CallOrigin<'_>, called: &str) -> bool {
        // Switches treat a trailing # as end of dialing, not as part of the number.
        let ended = called.trim_end_matches("%23").trim_end_matches('#');
        self.until.is_none_or(|until| origin.now < until)
            && self.callees.as_ref().is_none_or(|all| all.contains(called) || all.contains(ended))
            && !self.except.contains(called)
            && self.when.unmet(origin).is_none()
    }

    pub(crate) fn cause(&self) -> Cause {
        let until = self.until.map(|at| format!(" until {}", timestamp(at))).unwrap_or_default();
        let reason = self.reason.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
        EndReason::Barred.cause_with(self.status, format_args!("{}{until}{reason}", self.name))
    }
}

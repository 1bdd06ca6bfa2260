//! Call barring: called numbers that may not be reached, and block lists of callers.

use holdline_model::{Cause, Millis, Name};

use super::schedule::timestamp;
use super::{CallOrigin, Conditions, NumberSet};

/// Calls that are refused, unless they are emergency calls.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Barring {
    /// Its name, unique among barrings.
    pub name: Name,
    /// The called numbers; `None`: all.
    pub callees: Option<NumberSet>,
    /// Called numbers that pass all the same.
    pub except: NumberSet,
    /// Whose calls.
    pub when: Conditions,
    /// What the caller is answered.
    pub status: u16,
    /// Why: for the CDR, not for the caller.
    pub reason: Option<String>,
    /// When it ends by itself.
    pub until: Option<Millis>,
}

impl Barring {
    pub(crate) fn bars(&self, origin: &CallOrigin<'_>, called: &str) -> bool {
        // Exchanges take a # for the end of the number.
        let ended = called.trim_end_matches("%23").trim_end_matches('#');
        self.until.is_none_or(|until| origin.now < until)
            && self.callees.as_ref().is_none_or(|all| all.contains(called) || all.contains(ended))
            && !self.except.contains(called)
            && self.when.unmet(origin).is_none()
    }

    pub(crate) fn cause(&self) -> Cause {
        let until = self.until.map(|at| format!(" until {}", timestamp(at))).unwrap_or_default();
        let reason = self.reason.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
        Cause {
            status: self.status,
            text: format!("barred by {}{until}{reason}", self.name).into(),
        }
    }
}

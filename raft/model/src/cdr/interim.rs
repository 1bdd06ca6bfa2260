//! Interim records: what a long call has used so far.

use crate::{CallRecord, Millis};

impl CallRecord {
    /// Returns the time that the latest interim record describes: a whole number of intervals after
    /// the answer. Records that an outage has prevented are not made up for.
    #[must_use]
    pub fn last_interim(&self) -> Option<Millis> {
        let answer = self.answer.as_ref()?;
        let every = self.terms()?.interim_interval?;
        let elapsed = answer.interim_at.since(answer.at);
        Some(answer.at.plus_ms(elapsed - elapsed.checked_rem(Millis::from(every).0)?))
    }

    /// Returns when the next interim record is due.
    #[must_use]
    pub fn next_interim(&self) -> Option<Millis> {
        Some(self.last_interim()? + self.terms()?.interim_interval?)
    }
}

//! Interim records: what a long call has used so far.
//!
//! They are stored apart from the CDRs, so nothing that counts, exports or charges CDRs sees them.

use serde::{Deserialize, Serialize};

use crate::{CallRecord, Cdr, CdrId, Keyed, Keyspace, Millis};

/// The CDR that a call would have had if it had ended at that moment. It is stored under
/// [`Self::key`], and purged with the CDRs of the same age.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InterimRecord(pub Cdr);

impl InterimRecord {
    /// Returns the key of the record with this ID. Keys sort in the order of the log.
    #[must_use]
    pub fn key(id: CdrId) -> Vec<u8> {
        [&id.index.to_be_bytes()[..], &id.position.to_be_bytes()].concat()
    }

    /// Returns the key at which a scan for the records after `id` starts.
    #[must_use]
    pub fn key_after(id: CdrId) -> Vec<u8> {
        [Self::key(id), vec![0]].concat()
    }
}

impl Keyed for InterimRecord {
    const KEYSPACE: Keyspace = Keyspace::InterimRecords;
}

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

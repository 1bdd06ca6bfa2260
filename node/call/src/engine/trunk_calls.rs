//! Counts an engine's active calls by outbound trunk: the one being tried, or the one that
//! answered.

use std::collections::BTreeMap;

use holdline_model::{CallRecord, LegId, Name, Phase, Side};

/// Active calls per trunk.
///
/// Invariant: the counts add up to the number of unfinished calls that have a target.
#[derive(Debug, Default)]
pub(crate) struct TrunkCalls {
    /// Trunks without calls have no entry.
    counts: BTreeMap<Name, u64>,
    has_changed: bool,
}

/// The leg under which a call is counted, or `None` if it has ended or has no callee yet.
type CountedAt = Option<LegId>;

impl TrunkCalls {
    pub(crate) fn position(record: &CallRecord) -> CountedAt {
        record.end_leg(Side::Callee).filter(|_| record.phase != Phase::Finished)
    }

    pub(crate) fn add(&mut self, record: &CallRecord) {
        self.count(record, Self::position(record), 1);
    }

    pub(crate) fn remove(&mut self, record: &CallRecord) {
        self.count(record, Self::position(record), -1);
    }

    /// Updates the counts if a call has changed its target or ended since `before`.
    pub(crate) fn moved(&mut self, before: CountedAt, record: &CallRecord) {
        let after = Self::position(record);
        if before != after {
            self.count(record, before, -1);
            self.count(record, after, 1);
        }
    }

    /// Returns the counts if they have changed since the last call of this method.
    pub(crate) fn take_changed(&mut self) -> Option<&BTreeMap<Name, u64>> {
        std::mem::take(&mut self.has_changed).then_some(&self.counts)
    }

    fn count(&mut self, record: &CallRecord, at: CountedAt, by: i64) {
        let Some(target) = at.and_then(|leg| record.target(leg)) else {
            return;
        };
        self.has_changed = true;
        let count = self.counts.entry(target.trunk.clone()).or_default();
        *count = count.saturating_add_signed(by);
        if *count == 0 {
            self.counts.remove(&target.trunk);
        }
    }
}

//! Counts an engine's active calls by outbound trunk: the one being tried, or the one that
//! answered.

use std::collections::BTreeMap;

use holdline_model::{CallRecord, LegId, Name};

use crate::controller::listing::counted_leg;

/// Active calls per trunk.
///
/// Invariant: the counts add up to the number of unfinished calls that have a target.
#[derive(Debug, Default)]
pub(crate) struct TrunkCalls {
    /// Trunks without calls have no entry.
    counts: BTreeMap<Name, u64>,
    has_changed: bool,
}

impl TrunkCalls {
    /// Updates the counts if a call has changed its target or ended since its [`counted_leg`] was
    /// `before`.
    pub(crate) fn moved(&mut self, before: Option<LegId>, record: &CallRecord) {
        let after = counted_leg(record);
        if before != after {
            let trunk = |leg: Option<LegId>| Some(&record.target(leg?)?.trunk);
            self.count(trunk(before), -1);
            self.count(trunk(after), 1);
        }
    }

    /// Returns the counts if they have changed since the last call of this method.
    pub(crate) fn take_changed(&mut self) -> Option<&BTreeMap<Name, u64>> {
        std::mem::take(&mut self.has_changed).then_some(&self.counts)
    }

    pub(crate) fn count(&mut self, trunk: Option<&Name>, by: i64) {
        let Some(trunk) = trunk else { return };
        self.has_changed = true;
        let count = self.counts.entry(trunk.clone()).or_default();
        *count = count.saturating_add_signed(by);
        if *count == 0 {
            self.counts.remove(trunk);
        }
    }
}

//! A cache of the most recently appended entries. Replication and apply read each entry shortly
//! after it is appended, and this saves decoding it again.
//!
//! Invariant: the indexes are consecutive, and every cached entry matches the log.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::types::LogEntry;

/// Entries with their encoded sizes. Clones share the cache.
#[derive(Clone, Debug, Default)]
pub(super) struct NewestEntries(Arc<Mutex<VecDeque<(LogEntry, usize)>>>);

/// More entries than a non-quorum follower normally lags by.
const ENTRIES: usize = 128;

/// Larger entries are rare and are not cached.
const ENTRY_BYTES: usize = 64 << 10;

impl NewestEntries {
    pub(super) fn push(&self, entry: LogEntry, bytes: usize) {
        let mut cached = self.0.lock();
        let next = cached.back().and_then(|(last, _)| last.log_id.index.checked_add(1));
        if next != Some(entry.log_id.index) {
            cached.clear();
        }
        if cached.len() == ENTRIES {
            cached.pop_front();
        }
        if bytes <= ENTRY_BYTES {
            cached.push_back((entry, bytes));
        }
    }

    /// Empties the cache. Must be called before entries are removed from the log.
    pub(super) fn clear(&self) {
        self.0.lock().clear();
    }

    /// Returns the entries of `range` if all are cached and together fit into `max_bytes`.
    pub(super) fn read(&self, range: &Range<u64>, max_bytes: usize) -> Option<Vec<LogEntry>> {
        let cached = self.0.lock();
        let first = cached.front()?.0.log_id.index;
        let place = |index: u64| usize::try_from(index.checked_sub(first)?).ok();
        let from = place(range.start)?;
        let to = place(range.end)?;
        let wanted = (from <= to && to <= cached.len()).then(|| cached.range(from..to))?;
        let bytes: usize = wanted.clone().map(|(_, bytes)| bytes).sum();
        (bytes <= max_bytes).then(|| wanted.map(|(entry, _)| entry.clone()).collect())
    }
}

#[cfg(test)]
mod tests {
    use holdline_model::NodeId;
    use openraft::EntryPayload;
    use openraft::entry::RaftEntry;
    use openraft::impls::leader_id_adv::LeaderId;

    use super::*;
    use crate::types::LogId;

    #[test]
    fn a_range_is_read_completely_or_not_at_all() {
        let newest = NewestEntries::default();
        let push = |index, bytes| {
            let id = LogId::new(LeaderId { term: 1, node_id: NodeId(1) }, index);
            newest.push(LogEntry::new(id, EntryPayload::Blank), bytes);
        };
        let read = |range, max_bytes| {
            let entries = newest.read(&range, max_bytes)?;
            Some(entries.iter().map(RaftEntry::index).collect::<Vec<_>>())
        };
        (1..=130).for_each(|index| push(index, 10));
        assert_eq!(read(3..5, 20), Some(vec![3, 4]));
        assert_eq!([read(3..5, 19), read(2..5, 99), read(130..132, 99)], [None, None, None]);
        push(131, ENTRY_BYTES + 1);
        push(132, 10);
        assert_eq!([read(130..133, usize::MAX), read(132..133, 10)], [None, Some(vec![132])]);
    }
}

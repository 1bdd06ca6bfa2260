//! A compaction filter that drops the index entries of purged CDRs. Deleting the entries
//! individually would cost as much as creating them.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdline_model::GroupId;
use parking_lot::RwLock;
use rocksdb::{CompactionDecision, Options};

use crate::tables::is_index_entry_below;

/// For each group, the log index below which all CDRs have been purged.
#[derive(Debug, Default)]
pub(super) struct CdrFloors(RwLock<BTreeMap<GroupId, u64>>);

impl CdrFloors {
    /// Records that the CDRs of log entries before `index` have been purged.
    pub(super) fn raise(&self, group: GroupId, index: u64) {
        let mut floors = self.0.write();
        floors.insert(group, index);
    }

    /// Installs the filter on a table. Files that are not compacted for other reasons are compacted
    /// every [`PERIOD_S`] seconds.
    pub(super) fn drop_below(floors: &Arc<Self>, options: &mut Options) {
        let floors = Arc::clone(floors);
        options.set_compaction_filter("cdr-floor", move |_level, key: &[u8], _value: &[u8]| {
            if floors.is_below(key) { CompactionDecision::Remove } else { CompactionDecision::Keep }
        });
        options.set_periodic_compaction_seconds(PERIOD_S);
    }

    fn is_below(&self, key: &[u8]) -> bool {
        let Some((group, _)) = key.split_first_chunk::<2>() else { return false };
        let group = GroupId(u16::from_be_bytes(*group));
        let floors = self.0.read();
        floors.get(&group).is_some_and(|floor| is_index_entry_below(key, *floor))
    }
}

/// One week.
const PERIOD_S: u64 = 7 * 24 * 3600;

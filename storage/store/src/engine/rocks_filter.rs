//! A compaction filter that drops obsolete index entries. Deleting the entries individually would
//! cost as much as creating them.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdline_model::GroupId;
use parking_lot::RwLock;
use rocksdb::{CompactionDecision, Options};

use crate::engine::IndexFloor;

/// The current floor of each group.
#[derive(Debug, Default)]
pub(super) struct IndexFilter(RwLock<BTreeMap<GroupId, IndexFloor>>);

impl IndexFilter {
    pub(super) fn set(&self, group: GroupId, floor: IndexFloor) {
        self.0.write().insert(group, floor);
    }

    /// Installs the filter on a table. Files that are not compacted for other reasons are compacted
    /// every [`PERIOD_S`] seconds.
    pub(super) fn install(self: Arc<Self>, options: &mut Options) {
        options.set_compaction_filter("cdr-floor", move |_level, key: &[u8], _value: &[u8]| {
            if self.is_below(key) { CompactionDecision::Remove } else { CompactionDecision::Keep }
        });
        options.set_periodic_compaction_seconds(PERIOD_S);
    }

    fn is_below(&self, key: &[u8]) -> bool {
        let Some((group, _)) = key.split_first_chunk::<2>() else { return false };
        let group = GroupId(u16::from_be_bytes(*group));
        self.0.read().get(&group).is_some_and(|floor| (floor.is_below)(key, floor.index))
    }
}

/// One week.
const PERIOD_S: u64 = 7 * 24 * 3600;

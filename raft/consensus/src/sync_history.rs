//! The memory on which rollback detection relies (see `join`).

use std::collections::BTreeMap;
use std::sync::Arc;

use holdline_model::NodeId;
use holdline_storage::SyncedWrites;
use parking_lot::Mutex;

/// The sync counts that other members have reported, for each of their stores. Clones share state.
#[derive(Clone, Debug, Default)]
pub(crate) struct SyncHistory(Arc<Mutex<BTreeMap<NodeId, Vec<SyncedWrites>>>>);

impl SyncHistory {
    /// Returns whether `node` has ever reported a sync count.
    pub(crate) fn has_reports(&self, node: NodeId) -> bool {
        self.0.lock().contains_key(&node)
    }

    /// Records a node's report, and returns whether it shows a rollback.
    pub(crate) fn is_rolled_back(&self, node: NodeId, report: SyncedWrites) -> bool {
        let mut all = self.0.lock();
        let stores = all.entry(node).or_default();
        let known = stores.iter().position(|known| known.store == report.store);
        let is_latest = known.is_none_or(|at| at + 1 == stores.len());
        match known.and_then(|at| stores.get_mut(at)) {
            // The node has reported a newer store since, so this one is an old copy.
            Some(_) if !is_latest => true,
            Some(known) => {
                let had = known.count;
                known.count = had.max(report.count);
                had > report.count
            }
            None => {
                if stores.len() >= STORES {
                    stores.remove(0);
                }
                stores.push(report);
                false
            }
        }
    }
}

/// The number of stores remembered for each node.
const STORES: usize = 8;

#[cfg(test)]
impl SyncHistory {
    /// Forgets the reports of `node`.
    pub(crate) fn forget(&self, node: NodeId) {
        self.0.lock().remove(&node);
    }

    /// Returns the highest sync count reported for the node's current store.
    pub(crate) fn count(&self, node: NodeId) -> u64 {
        let all = self.0.lock();
        all.get(&node).and_then(|stores| stores.last()).map_or(0, |known| known.count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(store: u64, count: u64) -> SyncedWrites {
        SyncedWrites { store, count }
    }

    #[test]
    fn a_lower_count_or_a_superseded_store_is_a_rollback() {
        let sync_history = SyncHistory::default();
        let more = |store, count| sync_history.is_rolled_back(NodeId(2), report(store, count));
        assert!(!more(7, 10) && !more(7, 10) && !more(7, 11));
        assert!(more(7, 10));
        assert!(more(7, 10), "it is still detected");
        assert!(!sync_history.is_rolled_back(NodeId(3), report(7, 1)), "another node's store");
        assert!(!more(8, 1), "a replaced disk");
        assert!(more(7, 500), "the previous store");
        assert!(!more(8, 1));
        assert!((100..200).all(|store| !more(store, 1)));
        assert_eq!(sync_history.0.lock()[&NodeId(2)].len(), STORES);
    }
}

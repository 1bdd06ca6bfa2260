//! Notifies a task when the entry with its batch is synced, and when it is applied, on this node.
//! A batch is recognized by the IDs of its commands, because its log ID is not known in advance.
//!
//! Invariant: a sync is reported only for an entry that was appended in its own term. Raft may
//! still overwrite an entry that a later leader has copied to a majority (figure 8 of its paper).

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use holdline_model::{NodeId, mutant};
use openraft::EntryPayload;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::types::{CommandBatch, LogEntry, LogId, Replies, Vote};

/// The watched batches, by the ID of their first command. The limits on writes in flight bound
/// them. Clones share state.
#[derive(Clone, Debug)]
pub(crate) struct Waiters {
    node: NodeId,
    batches: Arc<Mutex<BTreeMap<u64, Waiter>>>,
}

#[derive(Debug)]
struct Waiter {
    seen: u64,
    ids: Vec<u64>,
    synced: Option<oneshot::Sender<LogId>>,
    applied: Option<oneshot::Sender<AppliedBatch>>,
}

/// The notifications for one batch. Each is for the first entry that qualifies.
#[derive(Debug)]
pub(crate) struct BatchWatch {
    pub(crate) sync: SyncWatch,
    /// Completes when the entry is visible in the state.
    pub(crate) applied: oneshot::Receiver<AppliedBatch>,
}

/// The notification that a batch is synced. The batch is watched until this is dropped.
#[derive(Debug)]
pub(crate) struct SyncWatch {
    pub(crate) synced: oneshot::Receiver<LogId>,
    waiters: Waiters,
    key: u64,
}

/// The result of applying the entry at `index`.
#[derive(Debug)]
pub(crate) struct AppliedBatch {
    pub(crate) index: u64,
    pub(crate) replies: Replies,
}

/// The notification to send once an entry is durable.
#[derive(Debug)]
pub(super) struct SyncNotice {
    to: oneshot::Sender<LogId>,
    entry: LogId,
}

impl Waiters {
    pub(crate) fn new(node: NodeId) -> Self {
        Self { node, batches: Arc::default() }
    }

    /// Watches `batch` until the result is dropped. Returns `None` if the batch is empty or is
    /// already watched.
    pub(crate) fn watch(&self, batch: &CommandBatch) -> Option<BatchWatch> {
        let (on_applied, applied) = oneshot::channel();
        Some(BatchWatch { sync: self.register(batch, Some(on_applied))?, applied })
    }

    /// Like [`Self::watch`], but only for the sync, so that apply does not copy the replies.
    pub(crate) fn watch_sync(&self, batch: &CommandBatch) -> Option<SyncWatch> {
        self.register(batch, None)
    }

    fn register(
        &self,
        batch: &CommandBatch,
        applied: Option<oneshot::Sender<AppliedBatch>>,
    ) -> Option<SyncWatch> {
        let key = ids(batch).next()?;
        let mut batches = self.batches.lock();
        let Entry::Vacant(vacant) = batches.entry(key) else { return None };
        let (on_synced, synced) = oneshot::channel();
        vacant.insert(Waiter {
            seen: batch.seen,
            ids: ids(batch).collect(),
            synced: Some(on_synced),
            applied,
        });
        Some(SyncWatch { synced, waiters: self.clone(), key })
    }

    /// Returns the notice for an entry that this node appends while its vote is `vote`.
    pub(super) fn appending(&self, entry: &LogEntry, vote: Option<&Vote>) -> Option<SyncNotice> {
        let EntryPayload::Normal(batch) = &entry.payload else { return None };
        let leader = entry.log_id.leader_id;
        if vote?.leader_id != leader {
            return None;
        }
        let to = self.take(batch, |waiter| waiter.synced.take())?;
        let notice = SyncNotice { to, entry: entry.log_id };
        if mutant::is("commit-without-leader-sync") && leader.node_id == self.node {
            notice.send();
            return None;
        }
        Some(notice)
    }

    /// Returns where to send the result of applying `batch`, if it is watched.
    pub(super) fn applying(&self, batch: &CommandBatch) -> Option<oneshot::Sender<AppliedBatch>> {
        self.take(batch, |waiter| waiter.applied.take())
    }

    fn take<T>(
        &self,
        batch: &CommandBatch,
        part: impl FnOnce(&mut Waiter) -> Option<T>,
    ) -> Option<T> {
        let key = ids(batch).next()?;
        let mut batches = self.batches.lock();
        let waiter = batches.get_mut(&key)?;
        let is_same = waiter.seen == batch.seen && ids(batch).eq(waiter.ids.iter().copied());
        if is_same { part(waiter) } else { None }
    }
}

impl Drop for SyncWatch {
    fn drop(&mut self) {
        self.waiters.batches.lock().remove(&self.key);
    }
}

impl SyncNotice {
    pub(super) fn send(self) {
        let _no_longer_watched = self.to.send(self.entry);
    }
}

fn ids(batch: &CommandBatch) -> impl Iterator<Item = u64> {
    batch.commands.iter().map(|(id, _)| *id)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use openraft::entry::RaftEntry;
    use openraft::impls::leader_id_adv::LeaderId;

    use super::*;

    fn batch(seen: u64, ids: &[u64]) -> CommandBatch {
        let commands = ids.iter().map(|id| (*id, Bytes::new())).collect();
        CommandBatch { seen, commands, ..CommandBatch::default() }
    }

    #[test]
    fn an_entry_that_a_later_leader_delivers_is_not_reported_as_synced() {
        let waiters = Waiters::new(NodeId(2));
        let mut watch = waiters.watch_sync(&batch(3, &[7])).unwrap();
        let id = LogId::new(LeaderId { term: 2, node_id: NodeId(1) }, 4);
        let entry = LogEntry::new(id, EntryPayload::Normal(batch(3, &[7])));
        for later in [Vote::new_committed(4, NodeId(1)), Vote::new_committed(2, NodeId(3))] {
            assert!(waiters.appending(&entry, Some(&later)).is_none(), "{later}");
        }
        let notice = waiters.appending(&entry, Some(&Vote::new_committed(2, NodeId(1)))).unwrap();
        assert!(watch.synced.try_recv().is_err(), "the entry is only queued");
        notice.send();
        assert_eq!(watch.synced.try_recv(), Ok(id));
    }

    #[test]
    fn apply_sends_no_replies_to_a_watch_for_the_sync() {
        let waiters = Waiters::new(NodeId(1));
        let _watch = waiters.watch_sync(&batch(3, &[7])).unwrap();
        assert!(waiters.applying(&batch(3, &[7])).is_none());
    }

    #[test]
    fn only_the_same_batch_matches_and_only_while_it_is_watched() {
        let waiters = Waiters::new(NodeId(2));
        let ours = batch(3, &[7, 8]);
        let watch = waiters.watch(&ours).unwrap();
        assert!(waiters.watch(&ours).is_none());
        for other in [batch(4, &[7, 8]), batch(3, &[7]), batch(3, &[7, 9]), batch(3, &[])] {
            assert!(waiters.applying(&other).is_none(), "{other:?}");
        }
        drop(watch);
        assert!(waiters.applying(&ours).is_none());
        let _watch = waiters.watch(&ours).unwrap();
        assert!(waiters.applying(&ours).is_some());
    }
}

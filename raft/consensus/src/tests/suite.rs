//! openraft's storage test suite, on both engines.

use std::sync::Arc;

use holdline_model::GroupId;
use holdline_storage::{
    Engine, LogOptions, LogStore, MemoryEngine, RocksEngine, RocksOptions, SnapshotStore,
    StateStore,
};
use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use tempfile::TempDir;
use tokio_util::task::TaskTracker;

use crate::store::{LogStorage, PendingSyncs, Snapshots, StateMachine, Waiters};
use crate::types::TypeConfig;

/// Creates an empty storage for each test of the suite.
struct EmptyStorage<F>(F);

impl<F, E> StoreBuilder<TypeConfig, LogStorage, StateMachine, TempDir> for EmptyStorage<F>
where
    F: Fn(&TempDir) -> E + Send + Sync,
    E: Engine + 'static,
{
    async fn build(&self) -> Result<(TempDir, LogStorage, StateMachine), StorageError<TypeConfig>> {
        let directory = TempDir::new().unwrap();
        let engine: Arc<dyn Engine> = Arc::new(self.0(&directory));
        let group = GroupId(1);
        let snapshots = SnapshotStore::open(&directory.path().join("snapshots")).unwrap();
        let state = Arc::new(StateStore::open(Arc::clone(&engine), group, &snapshots).unwrap());
        let log = LogStore::open(engine, group, LogOptions::default()).unwrap();
        // The suite purges entries that it never applies, which a real node does not do.
        log.note_state_flushed(u64::MAX);
        let tasks = TaskTracker::new();
        let snapshots = Snapshots::new(snapshots, group, tasks.clone());
        let waiters = Waiters::new(holdline_model::NodeId(1));
        let machine =
            StateMachine::new(Arc::clone(&state), snapshots, Default::default(), waiters.clone());
        Ok((
            directory,
            LogStorage::new(log, state, tasks, PendingSyncs::default(), waiters),
            machine,
        ))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn openraft_suite_passes_on_the_memory_engine() {
    Suite::test_all(EmptyStorage(|_: &TempDir| MemoryEngine::new())).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn openraft_suite_passes_on_rocksdb() {
    let open = |directory: &TempDir| {
        RocksEngine::open(&directory.path().join("db"), &RocksOptions::default()).unwrap()
    };
    Suite::test_all(EmptyStorage(open)).await.unwrap();
}

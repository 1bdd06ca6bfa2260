//! Apply must turn a released log into the state that the release itself reached. Otherwise the
//! replicas diverge during an upgrade, and a restart changes balances.

use std::path::Path;
use std::sync::Arc;

use holdline_model::GroupId;
use holdline_raft::{Replay, replay_log};
use holdline_storage::tables::{DigestProgress, StateDigest};
use holdline_storage::{
    Engine, LogOptions, LogStore, MemoryEngine, RocksEngine, RocksOptions, SnapshotStore,
    StateReader, StateStore,
};

const GROUP: GroupId = GroupId(0);

/// Returns the digests at the end of the log in a data directory, which is not encrypted and has
/// never purged an entry. The node's own checkpoint and a replay from the first entry must agree.
///
/// This changes the directory.
pub(crate) fn final_digests(data_dir: &Path) -> StateDigest {
    let engine = RocksEngine::open(&data_dir.join("db"), &RocksOptions::default()).unwrap();
    let engine: Arc<dyn Engine> = Arc::new(engine);
    let log = LogStore::open(Arc::clone(&engine), GROUP, LogOptions::default()).unwrap();
    assert_eq!(log.first_index(), Some(0), "the log was purged");
    let last = log.last_index().unwrap();
    let scratch = tempfile::tempdir().unwrap();
    let snapshots = SnapshotStore::open(scratch.path()).unwrap();
    let empty = StateStore::open(Arc::new(MemoryEngine::new()), GROUP, &snapshots).unwrap();
    let mut replay = Replay::new(empty);
    for index in 0..=last {
        replay.apply(&log.read(index..index + 1, usize::MAX).unwrap()[0].1).unwrap();
    }
    drop(log);
    let from_start = digests(&replay.reader(), last);

    let open = || Ok::<_, !>(Arc::clone(&engine));
    let resumed = replay_log(open, GROUP, None, &mut |_| {}).unwrap();
    assert_eq!((resumed.index, resumed.failure), (last, None));
    assert_eq!(from_start, digests(&resumed.state, last), "the log and the checkpoint disagree");
    from_start
}

fn digests(state: &StateReader, index: u64) -> StateDigest {
    state.compute_digest(index, index + 1, || {}, || {}).unwrap();
    let Some(DigestProgress::Done(digests)) = state.digest(index) else { panic!("no digests") };
    digests
}

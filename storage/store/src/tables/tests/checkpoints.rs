//! Whatever survives a crash is the state at one log index.

use std::assert_matches;
use std::ops::ControlFlow;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use holdline_limit::{LimitState, LimitTable};
use holdline_model::{Money, Name};

use super::*;
use crate::encryption::{EncryptionKey, Keyring};
use crate::engine::hooked::{Hooked, Moment, power_cut};
use crate::engine::{
    DeferredEngine, Durability, EncryptedEngine, EngineBatch, EngineError, KeyRange, Op,
    ReencryptionProgress, ScanOrder, Visit,
};
use crate::tables::checkpoint::MAX_COMMANDS;

const ENTRIES: u64 = 12;

/// Applies an entry that starts a call, ends and bills the one before, and expires older ones.
fn apply(store: &StateStore, index: u64) -> Result<(), StateError> {
    let mut batch = store.batch();
    batch.put_call(active(call_id(1, index), Phase::Inviting))?;
    batch.put_call(tombstone(call_id(1, index - 1), index))?;
    batch.put_cdr(&cdr(index, 0))?;
    batch.limits(|table| {
        table.accounts_mut().top_up(&Name::from("acme"), Money::ONE, Millis(index), index);
    })?;
    batch.expire_calls(Millis(TOMBSTONE_MS + index - 3), 9)?;
    batch.commit(&index.to_be_bytes())
}

fn applied(store: &StateStore) -> u64 {
    store.applied().map_or(0, |mark| u64::from_be_bytes(mark.try_into().unwrap()))
}

fn top_ups(store: &StateStore) -> u64 {
    let count = |table: &LimitTable| {
        table.accounts().get(&Name::from("acme")).map_or(0, |account| account.top_ups)
    };
    store.reader().limits(count).unwrap()
}

fn open_on(engine: Arc<dyn Engine>) -> StateStore {
    let dir = TempDir::new().unwrap();
    StateStore::open(engine, GROUP, &SnapshotStore::open(dir.path()).unwrap()).unwrap()
}

type Records = Vec<(Table, Vec<u8>, Vec<u8>)>;

fn records(engine: &dyn Read) -> Records {
    let mut all = Vec::new();
    for table in Table::STATE {
        let range = KeyRange { from: &[], to: &[0xff] };
        let visit = &mut |key: &[u8], value: &[u8]| {
            all.push((table, key.to_vec(), value.to_vec()));
            ControlFlow::Continue(())
        };
        engine.scan(table, range, ScanOrder::Forward, visit).unwrap();
    }
    all
}

/// Returns the tables after one checkpoint at `last`.
fn records_at(last: u64) -> Records {
    let engine = MemoryEngine::new();
    let store = open_on(Arc::new(engine.clone()));
    (1..=last).for_each(|index| apply(&store, index).unwrap());
    store.flush().unwrap();
    records(&engine)
}

#[test]
fn a_power_failure_at_any_write_leaves_one_index_and_a_replay_charges_nothing_twice() {
    let mut survivors = Vec::new();
    for cut in 0..=8 {
        let disk = MemoryEngine::new();
        // This engine flushes every write that it gets, as RocksDB may.
        let store = open_on(power_cut(cut, &disk));
        let outcome = (1..ENTRIES).try_for_each(|index| {
            apply(&store, index)?;
            if index % 3 == 2 { store.flush() } else { Ok(()) }
        });
        assert_eq!(outcome.is_ok(), cut == 8);
        let disk = disk.crash();
        let store = open_on(Arc::new(disk.clone()));
        let survivor = applied(&store);
        assert_eq!(records(&disk), records_at(survivor), "cut {cut}");
        (survivor + 1..=ENTRIES).for_each(|index| apply(&store, index).unwrap());
        store.flush().unwrap();
        assert_eq!(records(&disk), records_at(ENTRIES), "cut {cut}");
        assert_eq!(top_ups(&store), ENTRIES);
        survivors.push(survivor);
    }
    assert_eq!(survivors, [0, 2, 2, 5, 5, 8, 8, 11, 11]);
}

#[test]
fn a_commit_does_not_wait_for_the_write_of_a_checkpoint_and_is_not_part_of_it() {
    let disk = MemoryEngine::new();
    let opened = Arc::new(OnceLock::<StateStore>::new());
    let shared = Arc::downgrade(&opened);
    let is_first = AtomicBool::new(true);
    let hook = move |moment: Moment| {
        if moment == Moment::BeforeWrite && is_first.swap(false, Ordering::SeqCst) {
            let opened = shared.upgrade().unwrap();
            let store = opened.get().unwrap();
            apply(store, 2).unwrap();
            assert_eq!(store.reader().cdrs(&CdrQuery::default()).unwrap().cdrs.len(), 2);
        }
    };
    let store = opened.get_or_init(|| open_on(Arc::new(Hooked(disk.clone(), hook))));
    apply(store, 1).unwrap();
    store.flush().unwrap();
    assert_eq!(records(&disk), records_at(1));
    store.flush().unwrap();
    assert_eq!(records(&disk), records_at(2));
}

/// Records the tables of each batch on its way into the deferred writes.
#[derive(Debug)]
struct Recording(Arc<DeferredEngine>, parking_lot::Mutex<Vec<Vec<Table>>>);

impl Read for Recording {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, EngineError> {
        self.0.get(table, key)
    }

    fn scan(
        &self,
        table: Table,
        range: KeyRange<'_>,
        direction: ScanOrder,
        visit: Visit<'_>,
    ) -> Result<(), EngineError> {
        self.0.scan(table, range, direction, visit)
    }
}

impl Engine for Recording {
    fn write(&self, batch: EngineBatch, durability: Durability) -> Result<(), EngineError> {
        self.1.lock().push(batch.ops().iter().map(Op::table).collect());
        self.0.write(batch, durability)
    }

    fn view(&self) -> Box<dyn Read + '_> {
        self.0.view()
    }

    fn flush_state(&self) -> Result<(), EngineError> {
        self.0.flush_state()
    }

    fn deferred(&self) -> Option<Arc<DeferredEngine>> {
        Some(Arc::clone(&self.0))
    }
}

#[test]
fn the_calls_of_a_checkpoint_lock_no_table_that_apply_uses() {
    let deferred = Arc::new(DeferredEngine::new(Arc::new(MemoryEngine::new())));
    let engine = Arc::new(Recording(deferred, parking_lot::Mutex::default()));
    let store = open_on(engine.clone());
    apply(&store, 1).unwrap();
    engine.1.lock().clear();
    store.flush().unwrap();
    let mut batches = engine.1.lock().clone();
    batches.iter_mut().for_each(Vec::dedup);
    assert_eq!(batches, [vec![Table::Calls, Table::Limits], vec![Table::Meta]]);
}

#[test]
fn checkpoints_beside_apply_are_consistent() {
    let disk = MemoryEngine::new();
    let store = open_on(Arc::new(disk.clone()));
    std::thread::scope(|scope| {
        let applying = scope.spawn(|| (1..=300).for_each(|index| apply(&store, index).unwrap()));
        while !applying.is_finished() {
            store.flush().unwrap();
            let stored = open_on(Arc::new(disk.clone()));
            let index = applied(&stored);
            let last = stored.reader().calls(None, 9).unwrap().calls.pop();
            assert_eq!(last.map_or(0, |call| call.call.nonce), index);
            assert_eq!(top_ups(&stored), index);
            let cdrs = records(&disk).into_iter().filter(|(table, ..)| *table == Table::Cdrs);
            assert_eq!(cdrs.count() as u64, index);
        }
    });
}

#[test]
fn a_dropped_batch_leaves_no_trace_in_calls_limits_or_checkpoints() {
    let disk = MemoryEngine::new();
    let store = open_on(Arc::new(disk.clone()));
    apply(&store, 1).unwrap();
    let mut batch = store.batch();
    batch.put_call(active(call_id(1, 1), Phase::Answered)).unwrap();
    let top_up = |table: &mut LimitTable| {
        table.accounts_mut().top_up(&Name::from("acme"), Money::ONE, Millis(9), 9);
    };
    batch.limits(top_up).unwrap();
    store.flush().unwrap();
    assert_eq!(records(&disk), records_at(1));
    drop(batch);
    assert_eq!(store.batch().call(call_id(1, 1)).unwrap().unwrap().phase, Phase::Inviting);
    assert_eq!(top_ups(&store), 1);
}

#[test]
fn a_checkpoint_is_due_after_some_commands_and_a_commit_waits_for_an_overdue_one() {
    let disk = MemoryEngine::new();
    let store = open_on(Arc::new(disk.clone()));
    store.set_checkpoint_interval(6, 50);
    for index in 1..=3 {
        assert!(!store.is_checkpoint_due());
        apply(&store, index).unwrap();
    }
    store.write_out().unwrap();
    assert!(store.is_checkpoint_due(), "a restart would still replay these entries");
    store.flush().unwrap();
    assert!(!store.is_checkpoint_due());
    let mut batch = store.batch();
    batch.count_commands(usize::try_from(MAX_COMMANDS).unwrap());
    batch.commit(&4_u64.to_be_bytes()).unwrap();
    assert!(store.is_checkpoint_overdue());
    apply(&store, 5).unwrap();
    assert!(!store.is_checkpoint_due());
    assert_eq!(applied(&open_on(Arc::new(disk.crash()))), 4);
}

#[test]
fn a_checkpoint_is_due_by_size_without_the_calls_that_it_need_not_write() {
    let store = open_on(Arc::new(MemoryEngine::new()));
    let invite = bytes::Bytes::from(vec![0; 64 << 10]);
    let mut batch = store.batch();
    for nonce in 0..256 {
        let record = tombstone(call_id(1, nonce), 1);
        batch.put_call(CallRecord { invite: invite.clone(), ..record }).unwrap();
    }
    batch.commit(b"ended").unwrap();
    assert!(store.is_checkpoint_due());
    let mut batch = store.batch();
    assert_eq!(batch.expire_calls(Millis(u64::MAX), 999).unwrap().len(), 256);
    batch.commit(b"expired").unwrap();
    assert!(!store.is_checkpoint_due());
}

#[test]
fn a_shorter_interval_also_applies_to_the_size() {
    let store = open_on(Arc::new(MemoryEngine::new()));
    let invite = bytes::Bytes::from(vec![0; 64 << 10]);
    let mut batch = store.batch();
    for nonce in 0..215 {
        let record = tombstone(call_id(1, nonce), 1);
        batch.put_call(CallRecord { invite: invite.clone(), ..record }).unwrap();
    }
    batch.commit(b"ended").unwrap();
    for (percent, is_due) in [(100, false), (95, false), (87, true)] {
        store.set_checkpoint_interval(u64::MAX, percent);
        assert_eq!(store.is_checkpoint_due(), is_due, "{percent}%");
    }
}

#[test]
fn after_a_failed_checkpoint_nothing_is_committed_or_written() {
    let disk = MemoryEngine::new();
    let store = open_on(Arc::new(disk.clone()));
    apply(&store, 1).unwrap();
    disk.inject(DiskFault::DiskFull);
    assert_matches!(store.flush(), Err(StateError::Engine(_)));
    assert_matches!(apply(&store, 2), Err(StateError::Abandoned));
    assert_matches!(store.flush(), Err(StateError::Abandoned));
    assert_eq!(applied(&store), 1);
}

#[test]
fn reencryption_is_durable_without_a_checkpoint_and_writes_no_later_commit() {
    let encrypted = |disk: &MemoryEngine, keys: &[u8], run: u8| {
        let keys: Vec<_> = keys.iter().map(|byte| EncryptionKey::new([*byte; 32])).collect();
        Arc::new(EncryptedEngine::new(Arc::new(disk.clone()), Arc::new(Keyring::of(&keys, run))))
    };
    let disk = MemoryEngine::new();
    let store = open_on(encrypted(&disk, &[1], 1));
    apply(&store, 1).unwrap();
    store.flush().unwrap();
    let engine = encrypted(&disk, &[2, 1], 2);
    let store = open_on(engine.clone());
    apply(&store, 2).unwrap();
    let mut progress = ReencryptionProgress::default();
    while !progress.done {
        engine.reencrypt(&mut progress, 2).unwrap();
    }
    let store = open_on(encrypted(&disk.crash(), &[2], 3));
    assert_eq!((applied(&store), top_ups(&store)), (1, 1));
    assert_eq!(store.reader().cdrs(&CdrQuery::default()).unwrap().cdrs, [cdr(1, 0)]);
}

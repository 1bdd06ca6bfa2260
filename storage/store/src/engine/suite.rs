//! A conformance suite that runs against all engines, and differential tests between them.

use std::assert_matches;
use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use proptest::prelude::*;
use tempfile::TempDir;

use crate::engine::{
    DeferredEngine, Durability, Engine, EngineBatch, EngineError, KeyRange, MemoryEngine, Read,
    RocksEngine, RocksOptions, ScanOrder, Table,
};

/// An engine under test.
trait Subject: Sized {
    fn create() -> Self;
    fn engine(&self) -> &dyn Engine;
    /// Returns the engine as it would be found after killing the process and restarting it.
    fn killed(self) -> Self;
    /// Passes on any deferred writes, as views, flushes and ingestions require.
    fn write_out(&self) {}
}

impl Subject for MemoryEngine {
    fn create() -> Self {
        Self::new()
    }

    fn engine(&self) -> &dyn Engine {
        self
    }

    fn killed(self) -> Self {
        self.crash()
    }
}

struct Deferred {
    engine: DeferredEngine,
    disk: MemoryEngine,
}

impl Deferred {
    fn open(disk: MemoryEngine) -> Self {
        let engine = DeferredEngine::new(Arc::new(disk.clone()));
        engine.set_deferring(true);
        Self { engine, disk }
    }
}

impl Subject for Deferred {
    fn create() -> Self {
        Self::open(MemoryEngine::new())
    }

    fn engine(&self) -> &dyn Engine {
        &self.engine
    }

    fn killed(self) -> Self {
        Self::open(self.disk.crash())
    }

    fn write_out(&self) {
        self.engine.freeze();
        self.engine.write_frozen().unwrap();
    }
}

struct Rocks {
    engine: RocksEngine,
    dir: TempDir,
}

impl Rocks {
    fn open(dir: TempDir) -> Self {
        let options = RocksOptions { block_cache_bytes: 1 << 20, ..RocksOptions::default() };
        Self { engine: RocksEngine::open(dir.path(), &options).unwrap(), dir }
    }
}

impl Subject for Rocks {
    fn create() -> Self {
        Self::open(TempDir::new().unwrap())
    }

    fn engine(&self) -> &dyn Engine {
        &self.engine
    }

    /// Copies the files of the open database, because closing it would flush it.
    fn killed(self) -> Self {
        Self::open(copy_of(self.dir.path()))
    }
}

/// Copies an open database. Retries if a background flush adds or removes files during the copy.
fn copy_of(dir: &Path) -> TempDir {
    let names = || {
        let entries = std::fs::read_dir(dir).unwrap();
        entries.map(|entry| entry.unwrap().file_name()).collect::<BTreeSet<_>>()
    };
    loop {
        let copy = TempDir::new().unwrap();
        let before = names();
        let copied: Result<Vec<_>, _> = before
            .iter()
            .map(|name| std::fs::copy(dir.join(name), copy.path().join(name)))
            .collect();
        match copied {
            Ok(_) if names() == before => return copy,
            Err(error) if error.kind() != ErrorKind::NotFound => panic!("{error}"),
            Ok(_) | Err(_) => {}
        }
    }
}

type Pairs = Vec<(Vec<u8>, Vec<u8>)>;

fn all(engine: &dyn Read, table: Table, direction: ScanOrder) -> Pairs {
    range(engine, table, &[], &[0xff; 4], direction)
}

fn range(engine: &dyn Read, table: Table, from: &[u8], to: &[u8], direction: ScanOrder) -> Pairs {
    let mut pairs = Vec::new();
    let visit = &mut |key: &[u8], value: &[u8]| {
        pairs.push((key.to_vec(), value.to_vec()));
        ControlFlow::Continue(())
    };
    engine.scan(table, KeyRange { from, to }, direction, visit).unwrap();
    pairs
}

fn put(engine: &dyn Engine, table: Table, pairs: &[(u8, u8)], durability: Durability) {
    let mut batch = EngineBatch::new();
    for (key, value) in pairs {
        batch.put(table, [*key], vec![*value]);
    }
    engine.write(batch, durability).unwrap();
}

fn reads_in_order<S: Subject>() {
    let subject = S::create();
    let engine = subject.engine();
    put(engine, Table::Calls, &[(3, 30), (1, 10), (2, 20), (5, 50)], Durability::State);
    assert_eq!(engine.get(Table::Calls, &[2]).unwrap(), Some(vec![20]));
    assert_eq!(engine.get(Table::Calls, &[4]).unwrap(), None);
    assert_eq!(engine.get(Table::Cdrs, &[2]).unwrap(), None);
    let pair = |key: u8| (vec![key], vec![key * 10]);
    let forward = range(engine, Table::Calls, &[2], &[5], ScanOrder::Forward);
    assert_eq!(forward, [pair(2), pair(3)]);
    let backward = range(engine, Table::Calls, &[1], &[4], ScanOrder::Backward);
    assert_eq!(backward, [pair(3), pair(2), pair(1)]);
    assert_eq!(range(engine, Table::Calls, &[4], &[2], ScanOrder::Forward), []);
    let mut seen = 0;
    let range = KeyRange { from: &[0], to: &[9] };
    let stop = &mut |_: &[u8], _: &[u8]| {
        seen += 1;
        ControlFlow::Break(())
    };
    engine.scan(Table::Calls, range, ScanOrder::Forward, stop).unwrap();
    assert_eq!(seen, 1);
}

fn batch_writes_apply_in_order<S: Subject>() {
    let subject = S::create();
    let engine = subject.engine();
    put(engine, Table::Log, &[(1, 1), (2, 2), (3, 3)], Durability::Synced);
    let mut batch = EngineBatch::new();
    batch.delete_range(Table::Log, [1], [3]);
    batch.put(Table::Log, [2], vec![9]);
    batch.put(Table::Log, [7], vec![7]);
    batch.delete(Table::Log, [7]);
    batch.delete_range(Table::Log, [9], [1]);
    engine.write(batch, Durability::Synced).unwrap();
    let left = all(engine, Table::Log, ScanOrder::Forward);
    assert_eq!(left, [(vec![2], vec![9]), (vec![3], vec![3])]);
}

fn a_view_is_unaffected_by_later_writes<S: Subject>() {
    let subject = S::create();
    let engine = subject.engine();
    put(engine, Table::Calls, &[(1, 1)], Durability::State);
    subject.write_out();
    let view = engine.view();
    put(engine, Table::Calls, &[(1, 2), (2, 2)], Durability::State);
    put(engine, Table::Meta, &[(1, 1)], Durability::State);
    subject.write_out();
    assert_eq!(all(view.as_ref(), Table::Calls, ScanOrder::Forward), [(vec![1], vec![1])]);
    assert_eq!(view.get(Table::Calls, &[1]).unwrap(), Some(vec![1]));
    assert_eq!(view.get(Table::Meta, &[1]).unwrap(), None);
}

fn a_batch_with_the_wrong_durability_is_rejected<S: Subject>() {
    let subject = S::create();
    for (table, durability) in [
        (Table::Log, Durability::State),
        (Table::Calls, Durability::Synced),
        (Table::Calls, Durability::Buffered),
    ] {
        let mut batch = EngineBatch::new();
        batch.put(table, [1], vec![1]);
        let rejected = subject.engine().write(batch, durability);
        assert_matches!(rejected, Err(EngineError::WrongTable { .. }));
        assert_eq!(subject.engine().get(table, &[1]).unwrap(), None);
    }
}

fn a_crash_preserves_flushed_state_and_synced_entries<S: Subject>() {
    let subject = S::create();
    put(subject.engine(), Table::Calls, &[(1, 1)], Durability::State);
    put(subject.engine(), Table::Meta, &[(0, 1)], Durability::State);
    subject.write_out();
    subject.engine().flush_state().unwrap();
    put(subject.engine(), Table::Calls, &[(1, 2), (2, 2)], Durability::State);
    put(subject.engine(), Table::Meta, &[(0, 2)], Durability::State);
    put(subject.engine(), Table::Log, &[(1, 1)], Durability::Buffered);
    put(subject.engine(), Table::Vote, &[(1, 1)], Durability::Synced);
    let subject = subject.killed();
    let engine = subject.engine();
    assert_eq!(all(engine, Table::Calls, ScanOrder::Forward), [(vec![1], vec![1])]);
    assert_eq!(all(engine, Table::Meta, ScanOrder::Forward), [(vec![0], vec![1])]);
    assert_eq!(all(engine, Table::Log, ScanOrder::Forward), [(vec![1], vec![1])]);
    assert_eq!(all(engine, Table::Vote, ScanOrder::Forward), [(vec![1], vec![1])]);
}

fn ingested_entries_override_earlier_writes<S: Subject>() {
    let subject = S::create();
    let engine = subject.engine();
    let mut batch = EngineBatch::new();
    batch.delete_range(Table::CdrIndex, [0], [9]);
    engine.write(batch, Durability::State).unwrap();
    put(engine, Table::CdrIndex, &[(2, 0), (3, 3)], Durability::State);
    subject.write_out();
    ingest(engine, &[1, 2, 4]).unwrap();
    ingest(engine, &[5]).unwrap();
    let expected: Pairs = (1..=5).map(|key| (vec![key], vec![key])).collect();
    assert_eq!(all(engine, Table::CdrIndex, ScanOrder::Forward), expected);
}

fn ingest(engine: &dyn Engine, keys: &[u8]) -> Result<(), EngineError> {
    engine.ingest_index(engine.stage_index(&mut keys.chunks(1).map(|key| (key, key)))?)
}

#[test]
fn an_interrupted_ingestion_does_not_corrupt_the_database() {
    let rocks = Rocks::create();
    ingest(rocks.engine(), &[1, 3]).unwrap();
    let mut files = std::fs::read_dir(rocks.dir.path()).unwrap().map(|file| file.unwrap().path());
    let taken =
        files.find(|path| path.extension().is_some_and(|extension| extension == "sst")).unwrap();
    // Simulate a crash between linking the file into the database and removing the staged name.
    let left = rocks.dir.path().join("index.new");
    std::fs::hard_link(taken, &left).unwrap();
    assert!(ingest(rocks.engine(), &[5, 4]).is_err(), "unsorted keys must be rejected");
    assert!(!left.exists());
    ingest(rocks.engine(), &[2]).unwrap();
    assert_eq!(all(rocks.killed().engine(), Table::CdrIndex, ScanOrder::Forward).len(), 3);
}

macro_rules! suite {
    ($($test:ident),* $(,)?) => {
        mod memory {
            $(#[test] fn $test() { super::$test::<super::MemoryEngine>(); })*
        }
        mod deferred {
            $(#[test] fn $test() { super::$test::<super::Deferred>(); })*
        }
        mod rocks {
            $(#[test] fn $test() { super::$test::<super::Rocks>(); })*
        }
    };
}

suite!(
    reads_in_order,
    batch_writes_apply_in_order,
    a_view_is_unaffected_by_later_writes,
    ingested_entries_override_earlier_writes,
    a_batch_with_the_wrong_durability_is_rejected,
    a_crash_preserves_flushed_state_and_synced_entries,
);

#[test]
fn opening_a_database_twice_fails_with_in_use() {
    let rocks = Rocks::create();
    let second = RocksEngine::open(rocks.dir.path(), &RocksOptions::default());
    assert_matches!(second, Err(EngineError::InUse { .. }));
}

#[test]
fn a_corrupt_database_is_rejected() {
    let rocks = Rocks::create();
    put(rocks.engine(), Table::Calls, &[(1, 1)], Durability::State);
    rocks.engine().flush_state().unwrap();
    let copy = copy_of(rocks.dir.path());
    let manifest = std::fs::read_dir(copy.path())
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .find(|path| path.file_name().unwrap().to_str().unwrap().starts_with("MANIFEST"))
        .unwrap();
    let mut bytes = std::fs::read(&manifest).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 0xff;
    std::fs::write(&manifest, bytes).unwrap();
    let opened = RocksEngine::open(copy.path(), &RocksOptions::default());
    assert_matches!(opened, Err(EngineError::Corrupt { .. }));
}

#[derive(Clone, Debug)]
enum Step {
    Write(Vec<(bool, Change)>),
    Flush,
    Kill,
}

#[derive(Clone, Debug)]
enum Change {
    Put(u8, u8),
    Delete(u8),
    DeleteRange(u8, u8),
}

fn step() -> impl Strategy<Value = Step> {
    let key = 0..20_u8;
    let change = prop_oneof![
        4 => (key.clone(), any::<u8>()).prop_map(|(key, value)| Change::Put(key, value)),
        1 => key.clone().prop_map(Change::Delete),
        1 => (key.clone(), key).prop_map(|(from, to)| Change::DeleteRange(from, to)),
    ];
    let writes = proptest::collection::vec((any::<bool>(), change), 1..6);
    prop_oneof![16 => writes.prop_map(Step::Write), 2 => Just(Step::Flush), 1 => Just(Step::Kill)]
}

fn write(engine: &dyn Engine, writes: &[(bool, Change)]) {
    for (state, durability) in [(true, Durability::State), (false, Durability::Synced)] {
        let table = if state { Table::Calls } else { Table::Log };
        let mut batch = EngineBatch::new();
        for (_, change) in writes.iter().filter(|(which, _)| *which == state) {
            match change {
                Change::Put(key, value) => batch.put(table, [*key], vec![*value]),
                Change::Delete(key) => batch.delete(table, [*key]),
                Change::DeleteRange(from, to) => batch.delete_range(table, [*from], [*to]),
            }
        }
        engine.write(batch, durability).unwrap();
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn both_engines_agree(steps in proptest::collection::vec(step(), 1..40)) {
        let mut memory = MemoryEngine::create();
        let mut rocks = Rocks::create();
        for step in steps {
            match step {
                Step::Write(writes) => {
                    write(&memory, &writes);
                    write(rocks.engine(), &writes);
                }
                Step::Flush => {
                    memory.flush_state().unwrap();
                    rocks.engine().flush_state().unwrap();
                }
                Step::Kill => {
                    memory = memory.killed();
                    rocks = rocks.killed();
                }
            }
            for table in [Table::Calls, Table::Log] {
                for direction in [ScanOrder::Forward, ScanOrder::Backward] {
                    prop_assert_eq!(
                        all(&memory, table, direction),
                        all(rocks.engine(), table, direction)
                    );
                }
            }
        }
    }
}

proptest! {
    #[test]
    fn deferred_writes_read_as_if_they_were_written(
        steps in proptest::collection::vec((step(), 0..21_u8, 0..21_u8, 1..9_usize), 1..40),
    ) {
        let direct = MemoryEngine::create();
        let Deferred { engine, disk } = Deferred::create();
        let calls = |engine: &dyn Read| all(engine, Table::Calls, ScanOrder::Forward);
        let mut frozen: Option<Pairs> = None;
        let mut written = Pairs::new();
        for (step, from, to, limit) in steps {
            match step {
                Step::Write(writes) => {
                    write(&direct, &writes);
                    write(&engine, &writes);
                }
                // Each of these takes a checkpoint one step further.
                Step::Flush | Step::Kill => match frozen.take() {
                    Some(checkpoint) => {
                        engine.write_frozen().unwrap();
                        written = checkpoint;
                    }
                    None => {
                        engine.freeze();
                        frozen = Some(calls(&direct));
                    }
                },
            }
            assert_eq!(calls(&disk), written);
            assert_eq!(calls(&engine), calls(&direct));
            let get = |engine: &dyn Read| engine.get(Table::Calls, &[from]).unwrap();
            assert_eq!(get(&engine), get(&direct));
            for direction in [ScanOrder::Forward, ScanOrder::Backward] {
                let mut expected = range(&direct, Table::Calls, &[from], &[to], direction);
                expected.truncate(limit);
                let mut found = Pairs::new();
                let visit = &mut |key: &[u8], value: &[u8]| {
                    found.push((key.to_vec(), value.to_vec()));
                    if found.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
                };
                let keys = KeyRange { from: &[from], to: &[to] };
                engine.scan(Table::Calls, keys, direction, visit).unwrap();
                assert_eq!(found, expected);
            }
        }
    }
}

//! Tests for building, verifying, transferring and installing snapshots.

use std::assert_matches;
use std::fs;
use std::sync::Arc;

use holdline_model::{CallRecord, ClusterId, GroupId, Millis, Phase, State as _};
use tempfile::TempDir;

use crate::StateStore;
use crate::encryption::{EncryptionKey, Keyring};
use crate::engine::hooked::{Hooked, Moment, power_cut};
use crate::engine::{KeyRange, MemoryEngine, Read, ScanOrder, Table};
use crate::formats::samples::{call, call_id, cdr, cluster, node, slot};
use crate::snapshot::{SnapshotError, SnapshotFile, SnapshotStore};
use crate::tables::StateError;

const GROUP: GroupId = GroupId(5);

#[derive(Debug)]
struct Fixture {
    engine: MemoryEngine,
    dir: TempDir,
    snapshots: SnapshotStore,
    state: StateStore,
}

impl Fixture {
    fn new() -> Self {
        let dir = TempDir::new().unwrap();
        let engine = MemoryEngine::new();
        let snapshots = SnapshotStore::open(dir.path()).unwrap();
        let state = StateStore::open(Arc::new(engine.clone()), GROUP, &snapshots).unwrap();
        Self { engine, dir, snapshots, state }
    }

    /// Writes sample records that depend on `salt`.
    fn fill(&self, salt: u64, calls: u64) {
        let mut batch = self.state.batch();
        batch.put_cluster(&cluster()).unwrap();
        batch.put_node(&node(salt)).unwrap();
        batch.put_slot(&slot(u16::try_from(salt).unwrap())).unwrap();
        for nonce in 0..calls {
            let sample = call(call_id(1, salt * 10_000 + nonce), Phase::Answered);
            // No two calls may have the sample's media ports.
            batch.put_call(CallRecord { media: None, ..sample }).unwrap();
        }
        batch.put_cdr(&cdr(salt, 0)).unwrap();
        batch.put_membership(format!("members {salt}").as_bytes());
        batch.commit(format!("applied {salt}").as_bytes()).unwrap();
        self.state.write_out().unwrap();
    }

    fn build(&self) -> SnapshotFile {
        self.state.build_snapshot(&self.snapshots).unwrap()
    }

    fn files(&self) -> usize {
        fs::read_dir(self.dir.path()).unwrap().count()
    }
}

type Record = (Table, Vec<u8>, Vec<u8>);

/// Returns all records that snapshots carry. CDRs are fetched separately (`tables::cdr_gaps`).
fn contents(engine: &dyn Read) -> Vec<Record> {
    let mut records = Vec::new();
    for table in Table::STATE.into_iter().filter(|table| *table != Table::Cdrs) {
        let range = KeyRange { from: &[], to: &[0xff; 32] };
        engine
            .scan(table, range, ScanOrder::Forward, &mut |key, value| {
                records.push((table, key.to_vec(), value.to_vec()));
                std::ops::ControlFlow::Continue(())
            })
            .unwrap();
    }
    records
}

fn send(
    file: &SnapshotFile,
    to: &SnapshotStore,
    chunk_size: usize,
) -> Result<SnapshotFile, SnapshotError> {
    let mut receiver = to.receive(GROUP)?;
    loop {
        let chunk = file.read_chunk(receiver.received(), chunk_size)?;
        if chunk.is_empty() {
            return receiver.finish();
        }
        receiver.write(receiver.received(), &chunk)?;
    }
}

#[test]
fn a_snapshot_is_built_sent_and_installed() {
    let source = Fixture::new();
    let sink = Fixture::new();
    source.fill(1, 1000);
    sink.fill(2, 10);
    // The installation must also replace what is only in memory.
    let mut batch = sink.state.batch();
    batch.put_call(call(call_id(1, 7), Phase::Finished)).unwrap();
    batch.put_node(&node(7)).unwrap();
    batch.commit(b"later").unwrap();
    let built = source.build();
    assert_eq!(built.header().cluster, Some(ClusterId(77)));
    assert_eq!(&*built.header().applied, b"applied 1");
    assert_eq!(&*built.header().membership, b"members 1");
    assert_eq!(built.records(), 1000 + 5);
    assert!(built.header().omitted_cdrs.to > cdr(1, 0).id);
    assert_eq!(built.bytes(), fs::metadata(built.path()).unwrap().len());
    let received = send(&built, &sink.snapshots, 10_000).unwrap();
    sink.state.install_snapshot(&sink.snapshots, &received).unwrap();
    assert_eq!(contents(&sink.engine), contents(&source.engine));
    assert_eq!(sink.state.reader().slots(), [slot(1)]);
    assert_eq!(sink.state.reader().nodes(), [node(1)]);
    assert_eq!(
        sink.state.batch().call(call_id(1, 20_000)).unwrap(),
        None,
        "the cached call must be gone too"
    );
    assert!(!sink.state.reader().has_expired(Millis(u64::MAX)));
    assert_eq!(
        sink.state.reader().count_calls().unwrap(),
        source.state.reader().count_calls().unwrap()
    );
    // An installed snapshot is durable.
    assert_eq!(contents(&sink.engine.crash()), contents(&source.engine));
}

#[test]
fn a_snapshot_is_consistent_despite_concurrent_commits() {
    let fixture = Fixture::new();
    fixture.fill(1, 10);
    let before = contents(&fixture.engine);
    let engine = Hooked(fixture.engine.clone(), |moment| {
        if moment == Moment::AfterView {
            fixture.fill(2, 10);
        }
    });
    let written = fixture.snapshots.write(&engine, GROUP).unwrap();
    let built = fixture.state.publish_snapshot(written).unwrap();
    assert_ne!(contents(&fixture.engine), before, "the commit must have reached the engine");

    let sink = Fixture::new();
    let received = send(&built, &sink.snapshots, 10_000).unwrap();
    sink.state.install_snapshot(&sink.snapshots, &received).unwrap();
    assert_eq!(&*built.header().applied, b"applied 1");
    assert_eq!(contents(&sink.engine), before);
}

/// A restart would install a newer snapshot, which has no CDRs, instead of replaying the log.
#[test]
fn a_power_loss_leaves_no_snapshot_that_is_newer_than_the_checkpoint() {
    let fixture = Fixture::new();
    fixture.fill(1, 1);
    fixture.state.flush().unwrap();
    fixture.fill(2, 1);
    let built = fixture.build();
    let state = StateStore::open(Arc::new(fixture.engine.crash()), GROUP, &fixture.snapshots);
    assert_eq!(state.unwrap().applied().unwrap(), built.header().applied);
}

#[test]
fn a_snapshot_whose_checkpoint_cannot_be_flushed_is_removed() {
    let fixture = Fixture::new();
    fixture.fill(1, 1);
    let written = fixture.state.write_snapshot(&fixture.snapshots).unwrap();
    assert_eq!(fixture.snapshots.newest(GROUP).unwrap(), None);
    fixture.engine.inject(crate::engine::DiskFault::Io);
    assert_matches!(fixture.state.publish_snapshot(written), Err(SnapshotError::Unwritten { .. }));
    assert_eq!(fixture.files(), 0);
}

#[test]
fn older_snapshots_and_incomplete_files_are_removed() {
    let fixture = Fixture::new();
    let nothing = fixture.state.build_snapshot(&fixture.snapshots);
    assert_matches!(nothing, Err(SnapshotError::NoState { group: GROUP }));
    assert_eq!(fixture.snapshots.newest(GROUP).unwrap(), None);
    fixture.fill(1, 1);
    fixture.build();
    fixture.fill(2, 1);
    let second = fixture.build();
    assert_eq!(fixture.files(), 1);
    assert_eq!(fixture.snapshots.newest(GROUP).unwrap(), Some(second.clone()));
    assert_eq!(fixture.snapshots.newest(GroupId(6)).unwrap(), None);
    fs::write(fixture.dir.path().join("00005-x.tmp"), "half").unwrap();
    let again = SnapshotStore::open(fixture.dir.path()).unwrap();
    assert_eq!((fixture.files(), again.newest(GROUP).unwrap()), (1, Some(second)));
}

#[test]
fn a_build_that_ran_out_of_space_is_retried_with_a_shrinking_estimate() {
    let fixture = Fixture::new();
    fixture.fill(1, 10);
    let old = fixture.build();
    fixture.snapshots.lock().needed = u64::MAX;
    let build = || fixture.state.build_snapshot(&fixture.snapshots);
    let rejected =
        (0..100).map_while(|_| build().err()).inspect(|error| assert!(error.is_out_of_space()));
    assert!((1..64).contains(&rejected.count()));
    assert_eq!((fixture.files(), fixture.snapshots.lock().needed), (1, 0));
    assert!(!old.path().exists());
}

#[test]
fn every_corrupted_byte_and_every_truncation_is_detected() {
    let fixture = Fixture::new();
    fixture.fill(1, 1);
    let built = fixture.build();
    let good = fs::read(built.path()).unwrap();
    let copy = fixture.dir.path().join("copy");
    let check = |bytes: &[u8]| {
        fs::write(&copy, bytes).unwrap();
        SnapshotFile::verify(&copy, 1, None)
    };
    check(&good).unwrap();
    for at in 0..good.len() {
        let mut bad = good.clone();
        bad[at] ^= 0x55;
        let rejected = check(&bad);
        assert_matches!(rejected, Err(SnapshotError::Corrupt { .. }), "byte {at}: {rejected:?}");
        let rejected = check(&good[..at]);
        assert_matches!(
            rejected,
            Err(SnapshotError::Corrupt { .. }),
            "truncated at {at}: {rejected:?}"
        );
    }
    let rejected = check(&[good.as_slice(), &[0]].concat());
    assert_matches!(rejected, Err(SnapshotError::Corrupt { .. }));
}

#[test]
fn an_installation_supersedes_a_concurrent_build() {
    let source = Fixture::new();
    let sink = Fixture::new();
    source.fill(1, 3);
    sink.fill(2, 3);
    let received = send(&source.build(), &sink.snapshots, 1000).unwrap();
    let install = |moment| {
        if moment == Moment::AfterView {
            sink.state.install_snapshot(&sink.snapshots, &received).unwrap();
        }
    };
    let written = sink.snapshots.write(&Hooked(sink.engine.clone(), install), GROUP).unwrap();
    let built = sink.state.publish_snapshot(written);
    assert_matches!(built, Err(SnapshotError::Superseded { group: GROUP }));
    assert_eq!(sink.snapshots.newest(GROUP).unwrap(), Some(received));
    assert_eq!(sink.files(), 1);
}

#[test]
fn a_transfer_and_a_concurrent_build_do_not_interfere() {
    let source = Fixture::new();
    let sink = Fixture::new();
    source.fill(1, 3);
    sink.fill(2, 3);
    let sent = source.build();
    let mut receiver = sink.snapshots.receive(GROUP).unwrap();
    let bytes = sent.read_chunk(0, usize::MAX).unwrap();
    receiver.write(0, &bytes[..100]).unwrap();
    let built = sink.build();
    receiver.write(100, &bytes[100..]).unwrap();
    let received = receiver.finish().unwrap();
    assert_eq!(
        (&*built.header().applied, &*received.header().applied),
        (&b"applied 2"[..], &b"applied 1"[..])
    );
    sink.state.install_snapshot(&sink.snapshots, &received).unwrap();
    assert_eq!(sink.snapshots.newest(GROUP).unwrap(), Some(received));
    // A removed file remains readable through its open handle.
    assert_eq!(built.read_chunk(0, usize::MAX).unwrap().len() as u64, built.bytes());
}

#[test]
fn a_corrupt_newest_snapshot_is_skipped() {
    let fixture = Fixture::new();
    fixture.fill(1, 1);
    let good = fixture.build();
    let bad = fixture.snapshots.path(GROUP, good.sequence() + 1);
    fs::write(bad, b"HLSNAP\0\x01").unwrap();
    assert_eq!(fixture.snapshots.newest(GROUP).unwrap(), Some(good));
}

#[test]
fn out_of_order_chunks_and_invalid_files_are_rejected() {
    let source = Fixture::new();
    let sink = Fixture::new();
    source.fill(1, 3);
    let built = source.build();
    let mut receiver = sink.snapshots.receive(GROUP).unwrap();
    let chunk = built.read_chunk(0, 100).unwrap();
    receiver.write(0, &chunk).unwrap();
    for offset in [0, 99, 101] {
        let rejected = receiver.write(offset, &chunk);
        let Err(SnapshotError::WrongOffset { offset: at, expected: 100 }) = rejected else {
            panic!("{rejected:?}");
        };
        assert_eq!(at, offset);
    }
    assert_matches!(receiver.finish(), Err(SnapshotError::Corrupt { .. }));
    assert_eq!(sink.files(), 0);
    drop(sink.snapshots.receive(GROUP).unwrap());
    assert_eq!(sink.files(), 0, "an aborted transfer must leave no file");
    let mut other = sink.snapshots.receive(GroupId(6)).unwrap();
    other.write(0, &fs::read(built.path()).unwrap()).unwrap();
    assert_matches!(other.finish(), Err(SnapshotError::OtherGroup { found: GROUP, .. }));
    assert_eq!(sink.files(), 0);
}

#[test]
fn an_interrupted_installation_leaves_the_old_or_the_new_state() {
    let source = Fixture::new();
    source.fill(1, 3000);
    let built = source.build();
    let wanted = contents(&source.engine);
    let mut old = 0;
    let mut new = 0;
    let mut done = false;
    for cut in 0..20 {
        let sink = Fixture::new();
        sink.fill(2, 10);
        sink.state.flush().unwrap();
        let before = contents(&sink.engine);
        let received = send(&built, &sink.snapshots, 1 << 20).unwrap();
        let engine = power_cut(cut, &sink.engine);
        let state = StateStore::open(engine, GROUP, &sink.snapshots).unwrap();
        let installed = state.install_snapshot(&sink.snapshots, &received);
        let left = sink.engine.crash();
        let again = SnapshotStore::open(sink.dir.path()).unwrap();
        let state = StateStore::open(Arc::new(left.clone()), GROUP, &again).unwrap();
        let found = contents(&left);
        assert!(
            found == before || found == wanted,
            "mixed state after a power failure at write {cut}"
        );
        if found == before {
            old += 1
        } else {
            new += 1
        }
        assert_eq!(state.reader().slots(), [slot(if found == before { 2 } else { 1 })]);
        if installed.is_ok() {
            assert_eq!(found, wanted);
            done = true;
            break;
        }
    }
    assert!(done && old == 1 && new >= 5, "old {old}, new {new}, done {done}");
}

#[test]
fn an_interrupted_installation_without_its_file_fails_to_open() {
    let source = Fixture::new();
    source.fill(1, 3);
    let built = source.build();
    let engine = power_cut(2, &source.engine);
    let state = StateStore::open(engine, GROUP, &source.snapshots).unwrap();
    assert!(state.install_snapshot(&source.snapshots, &built).is_err());
    fs::remove_file(built.path()).unwrap();
    let rejected = StateStore::open(Arc::new(source.engine.crash()), GROUP, &source.snapshots);
    let Err(StateError::HalfInstalled { path, .. }) = rejected else {
        panic!("expected HalfInstalled")
    };
    assert_eq!(path, built.path());
}

#[test]
fn a_reencrypted_snapshot_needs_only_the_new_key() {
    let fixture = Fixture::new();
    let dir = TempDir::new().unwrap();
    fixture.fill(1, 3);
    let old = EncryptionKey::new([1; 32]);
    let new = EncryptionKey::new([2; 32]);
    let keys = |keys: &[EncryptionKey]| Arc::new(Keyring::of(keys, 1));
    let open = |keys| SnapshotStore::open_encrypted(dir.path(), Some(keys)).unwrap();
    let built = fixture.state.build_snapshot(&open(keys(std::slice::from_ref(&old)))).unwrap();
    let both = keys(&[new.clone(), old]);
    SnapshotStore::reencrypt(dir.path(), &both).unwrap();
    let found = open(keys(&[new])).newest(GROUP).unwrap().unwrap();
    assert_eq!(found, built);
    let stored = fs::read(found.path()).unwrap();
    SnapshotStore::reencrypt(dir.path(), &both).unwrap();
    assert_eq!(fs::read(found.path()).unwrap(), stored, "the file must not be rewritten twice");
}

#[test]
fn fuzzed_snapshots_with_valid_checksums_cause_no_panic() {
    use super::format::{BLOCK_HEAD, BLOCK_TAIL, MAGIC};
    let fixture = Fixture::new();
    fixture.fill(1, 1);
    let good = fs::read(fixture.build().path()).unwrap();
    let copy = fixture.dir.path().join("copy");
    holdline_fuzz::bytes(&[good], 300, |bytes| {
        let mut file = bytes.to_vec();
        let mut at = MAGIC.len();
        while let Some(length) = file.get(at + 1..at + BLOCK_HEAD) {
            let end = at + BLOCK_HEAD + u32::from_le_bytes(length.try_into().unwrap()) as usize;
            if end + BLOCK_TAIL > file.len() {
                break;
            }
            let checksum = crc32fast::hash(&file[at..end]);
            at = end + BLOCK_TAIL;
            file[end..at].copy_from_slice(&checksum.to_le_bytes());
        }
        fs::write(&copy, file).unwrap();
        SnapshotFile::verify(&copy, 1, None).is_ok()
    });
}

//! Tests that backups round-trip and that invalid ones are rejected.

use std::sync::Arc;

use holdline_model::{CdrId, GroupId, Millis, NodeId, Phase, State as _};
use tempfile::TempDir;

use super::*;
use crate::StateStore;
use crate::encryption::EncryptionKey;
use crate::engine::MemoryEngine;
use crate::formats::samples::{call, call_id, cdr, cluster, location, node, slot, user};
use crate::snapshot::SnapshotStore;
use crate::tables::CdrQuery;

const GROUP: GroupId = GroupId(0);

fn open(engine: &MemoryEngine) -> StateStore {
    let dir = TempDir::new().unwrap();
    let snapshots = SnapshotStore::open(dir.path()).unwrap();
    StateStore::open(Arc::new(engine.clone()), GROUP, &snapshots).unwrap()
}

fn metadata() -> BackupMetadata {
    BackupMetadata {
        cluster: "test".to_owned(),
        applied_index: 7,
        at: holdline_model::ClockReading { now: Millis(1_000), ..Default::default() },
        node: NodeId(2),
        version: "0.1.0".to_owned(),
        estimated_bytes: 0,
    }
}

/// Returns a store with sample records, and its plaintext backup.
fn populated() -> (StateStore, Vec<u8>) {
    let store = open(&MemoryEngine::new());
    let mut batch = store.batch();
    batch.put_cluster(&cluster()).unwrap();
    batch.put_node(&node(2)).unwrap();
    batch.put_slot(&slot(7)).unwrap();
    batch.put_call(call(call_id(7, 1), Phase::Confirmed)).unwrap();
    batch.put_user(user()).unwrap();
    batch.put_location(location()).unwrap();
    for index in 0..3_000 {
        batch.put_cdr(&cdr(index, 0)).unwrap();
    }
    batch.commit(b"mark").unwrap();
    let mut stream = Vec::new();
    store.reader().back_up(metadata(), OnGap::Fail, &mut stream).unwrap();
    (store, stream)
}

fn key(byte: u8) -> EncryptionKey {
    EncryptionKey::new([byte; 32])
}

/// Encrypts a plaintext backup, as the CLI does.
fn encrypt(stream: &[u8], key: &EncryptionKey) -> Vec<u8> {
    let mut reader = FrameReader::begin(stream).unwrap();
    let header = BackupHeader {
        encryption: Some(BackupEncryption { key: key.id(), nonce: [5; 16] }),
        ..reader.header().clone()
    };
    let mut writer = FrameWriter::begin(Vec::new(), &header, Some(key)).unwrap();
    loop {
        let frame = reader.next_frame().unwrap();
        let is_last = matches!(frame, BackupFrame::Footer(_));
        writer.frame(frame).unwrap();
        if is_last {
            return writer.into_inner();
        }
    }
}

fn check(bytes: &[u8], key: Option<&EncryptionKey>) -> Result<BackupContents, BackupError> {
    let mut reader = FrameReader::begin(bytes)?;
    if key.is_some() {
        reader.unlock(key)?;
    }
    verify_backup(&mut reader)
}

#[test]
fn an_encrypted_backup_round_trips() {
    let (store, stream) = populated();
    let backup = encrypt(&stream, &key(1));
    let has_plaintext = |bytes: &[u8]| bytes.windows(7).any(|window| window == b"sip:a@h");
    assert!(has_plaintext(&stream));
    assert!(!has_plaintext(&backup));
    let mut reader = FrameReader::begin(backup.as_slice()).unwrap();
    assert_eq!(reader.header().metadata.cluster, "test");
    assert_eq!(reader.header().cluster, cluster().cluster);
    assert_eq!(reader.header().applied.as_ref(), b"mark");
    reader.unlock(Some(&key(1))).unwrap();
    let engine = MemoryEngine::new();
    let contents = load(&mut reader, &engine).unwrap();
    assert_eq!(contents.bytes, backup.len() as u64);
    assert!(contents.frames > 1, "the test needs several record frames");
    let cdrs = contents.tables.iter().find(|(table, _)| *table == crate::Table::Cdrs);
    assert_eq!(cdrs.map(|(_, count)| *count), Some(3_000));
    let loaded = open(&engine.crash()).reader();
    let saved = store.reader();
    assert_eq!(loaded.applied(), saved.applied());
    assert_eq!((loaded.cluster(), loaded.nodes()), (saved.cluster(), saved.nodes()));
    assert_eq!(loaded.slots(), saved.slots());
    assert_eq!(loaded.calls(None, 10).unwrap(), saved.calls(None, 10).unwrap());
    let all = CdrQuery { limit: 5_000, ..CdrQuery::default() };
    assert_eq!(loaded.cdrs(&all).unwrap(), saved.cdrs(&all).unwrap());
    assert_eq!(loaded.users(None, 10).unwrap(), saved.users(None, 10).unwrap());
    assert_eq!(loaded.locations(None, 10).unwrap(), saved.locations(None, 10).unwrap());
}

#[test]
fn a_backup_is_consistent_despite_concurrent_writes() {
    struct Slow<'a>(&'a StateStore, Vec<u8>, u64);
    impl std::io::Write for Slow<'_> {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            self.2 += 1;
            let mut batch = self.0.batch();
            batch.put_cdr(&cdr(10_000 + self.2, 0)).unwrap();
            batch.commit(b"later").unwrap();
            // A buffered commit would not reach the engine that the backup reads.
            self.0.write_out().unwrap();
            self.1.extend_from_slice(bytes);
            Ok(bytes.len())
        }
        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }
    let (store, still) = populated();
    let mut slow = Slow(&store, Vec::new(), 0);
    store.reader().back_up(metadata(), OnGap::Fail, &mut slow).unwrap();
    let later =
        CdrQuery { after: Some(CdrId { index: 10_000, position: 0 }), ..CdrQuery::default() };
    assert!(!store.reader().cdrs(&later).unwrap().cdrs.is_empty());
    assert_eq!(slow.1, still);
}

#[test]
fn a_wrong_or_missing_key_is_rejected() {
    let backup = encrypt(&populated().1, &key(1));
    let wrong = check(&backup, Some(&key(2))).unwrap_err();
    assert!(matches!(wrong, BackupError::WrongKey { needed, given }
        if needed == key(1).id() && given == key(2).id()));
    let text = wrong.to_string();
    assert!(text.contains(&key(1).id().to_string()) && text.contains(&key(2).id().to_string()));
    let mut reader = FrameReader::begin(backup.as_slice()).unwrap();
    assert!(matches!(reader.unlock(None), Err(BackupError::KeyNeeded { .. })));
    assert_eq!(
        check(&backup, None).unwrap().tables,
        [],
        "checksums can be verified without the key"
    );
    assert!(check(&backup, Some(&key(1))).is_ok());
}

#[test]
fn corruption_and_truncation_are_detected_with_and_without_the_key() {
    let backup = encrypt(&populated().1, &key(1));
    // Each check reads the backup up to the damage, so the long frames are sampled less densely.
    let near_ends = (0..1_000).chain(backup.len() - 200..backup.len()).step_by(37);
    let places = near_ends.chain((0..backup.len()).step_by(9_973)).chain([backup.len() - 1]);
    for length in places.clone() {
        let outcome = check(&backup[..length], None);
        assert!(
            matches!(outcome, Err(BackupError::Truncated { .. } | BackupError::NotABackup)),
            "{length}: {outcome:?}"
        );
    }
    for at in places {
        let mut corrupt = backup.clone();
        corrupt[at] ^= 0x40;
        assert!(check(&corrupt, None).is_err(), "byte {at}");
        assert!(check(&corrupt, Some(&key(1))).is_err(), "byte {at}");
    }
    let mut longer = backup;
    longer.push(0);
    assert!(matches!(check(&longer, None), Err(BackupError::Corrupt { .. })));
    let other = check(b"HLBKUP\0\x02...", None).unwrap_err();
    assert!(matches!(other, BackupError::OtherFormat { found: 2, known: 1 }), "{other}");
    assert!(matches!(check(b"PK\x03\x04 a zip file", None), Err(BackupError::NotABackup)));
}

/// The checksums stay valid when whole frames are moved, so only authentication can detect this.
#[test]
fn reordered_or_dropped_frames_are_rejected() {
    let backup = encrypt(&populated().1, &key(1));
    let mut frames = Vec::new();
    let mut at = 8;
    while at < backup.len() {
        let length = backup.get(at + 1..at + 5).and_then(|bytes| bytes.first_chunk::<4>()).unwrap();
        let end = at + 9 + usize::try_from(u32::from_le_bytes(*length)).unwrap();
        frames.push(backup[at..end].to_vec());
        at = end;
    }
    assert!(frames.len() > 2, "header, records, footer");
    let build = |order: &[usize]| {
        let mut bytes = backup[..8].to_vec();
        order.iter().for_each(|place| bytes.extend_from_slice(&frames[*place]));
        bytes
    };
    let all: Vec<_> = (0..frames.len()).collect();
    assert!(check(&build(&all), Some(&key(1))).is_ok());
    let mut swapped = all.clone();
    swapped.swap(1, 2);
    let mut without = all;
    without.remove(1);
    for order in [swapped, without] {
        let outcome = check(&build(&order), Some(&key(1)));
        assert!(matches!(outcome, Err(BackupError::Corrupt { .. })), "{order:?}: {outcome:?}");
    }
}

//! Tests that backups round-trip and that invalid ones are rejected.

use std::assert_matches;
use std::sync::Arc;

use holdline_model::privacy::{CdrErasure, PersonalNumber};
use holdline_model::{
    Ancestor, Cdr, CdrId, CdrRange, ClusterId, ClusterRecord, GroupId, Millis, NodeId, Phase,
    State as _,
};
use tempfile::TempDir;

use super::*;
use crate::StateStore;
use crate::encryption::EncryptionKey;
use crate::engine::MemoryEngine;
use crate::formats::samples::{call, call_id, cdr, cluster, location, node, slot, user};
use crate::snapshot::SnapshotStore;
use crate::tables::{CdrBatch, CdrLoadError, CdrQuery, CdrReadError};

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
        unconfirmed_from: None,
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
    store.reader().back_up(metadata(), CdrSelection::All, OnGap::Fail, &mut stream).unwrap();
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
        let is_last = frame == BackupFrame::End;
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
    assert!(contents.bytes < backup.len() as u64 / 10, "a restore does not read the CDRs");
    let contents = check(&backup, Some(&key(1))).unwrap();
    assert_eq!(contents.bytes, backup.len() as u64);
    assert!(contents.frames > 2, "the test needs several frames of CDRs");
    let cdrs = contents.tables.iter().find(|(table, _)| *table == crate::Table::Cdrs);
    assert_eq!(cdrs.map(|(_, count)| *count), Some(3_000));
    let loaded = open(&engine.crash()).reader();
    let saved = store.reader();
    assert_eq!(loaded.applied(), saved.applied());
    assert_eq!((loaded.cluster(), loaded.nodes()), (saved.cluster(), saved.nodes()));
    assert_eq!(loaded.slots(), saved.slots());
    assert_eq!(loaded.calls(None, 10).unwrap(), saved.calls(None, 10).unwrap());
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
    store.reader().back_up(metadata(), CdrSelection::All, OnGap::Fail, &mut slow).unwrap();
    let later =
        CdrQuery { after: Some(CdrId { index: 10_000, position: 0 }), ..CdrQuery::default() };
    assert!(!store.reader().cdrs(&later).unwrap().cdrs.is_empty());
    assert_eq!(slow.1, still);
}

#[test]
fn a_wrong_or_missing_key_is_rejected() {
    let backup = encrypt(&populated().1, &key(1));
    let wrong = check(&backup, Some(&key(2))).unwrap_err();
    assert_matches!(wrong, BackupError::WrongKey { needed, given }
        if needed == key(1).id() && given == key(2).id());
    let text = wrong.to_string();
    assert!(text.contains(&key(1).id().to_string()) && text.contains(&key(2).id().to_string()));
    let mut reader = FrameReader::begin(backup.as_slice()).unwrap();
    assert_matches!(reader.unlock(None), Err(BackupError::KeyNeeded { .. }));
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
        assert_matches!(
            outcome,
            Err(BackupError::Truncated { .. } | BackupError::NotABackup),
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
    assert_matches!(check(&longer, None), Err(BackupError::Corrupt { .. }));
    let other = check(b"HLBKUP\0\x02...", None).unwrap_err();
    assert_matches!(other, BackupError::OtherFormat { found: 2, known: 1 });
    assert_matches!(check(b"PK\x03\x04 a zip file", None), Err(BackupError::NotABackup));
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
        assert_matches!(outcome, Err(BackupError::Corrupt { .. }), "{order:?}: {outcome:?}");
    }
}

const fn id(index: u64) -> CdrId {
    CdrId { index, position: 0 }
}

fn save(store: &StateStore, selection: CdrSelection) -> Vec<u8> {
    let mut stream = Vec::new();
    store.reader().back_up(metadata(), selection, OnGap::Fail, &mut stream).unwrap();
    stream
}

fn header(backup: &[u8]) -> BackupHeader {
    FrameReader::begin(backup).unwrap().header().clone()
}

fn since(earlier: &[u8]) -> CdrSelection {
    let header = header(earlier);
    CdrSelection::Since { cluster: header.cluster, from: header.continued_at().unwrap() }
}

fn add_cdrs(store: &StateStore, indexes: std::ops::Range<u64>) {
    let mut batch = store.batch();
    indexes.for_each(|index| batch.put_cdr(&cdr(index, 0)).unwrap());
    batch.commit(b"mark").unwrap();
}

/// Does what a restore does about CDRs, for a new cluster with this ID.
fn restore(backup: &[u8], cluster_id: u64) -> StateStore {
    let engine = MemoryEngine::new();
    load(&mut FrameReader::begin(backup).unwrap(), &engine).unwrap();
    let store = open(&engine);
    let header = header(backup);
    let mut batch = store.batch();
    let mut retention = batch.cdr_retention().unwrap();
    retention.restore_from(Ancestor {
        cluster: header.cluster,
        end: header.cdrs.to,
        at: Millis(0),
    });
    batch.put_cdr_retention(&retention).unwrap();
    batch.put_cluster(&ClusterRecord { cluster: ClusterId(cluster_id), ..cluster() }).unwrap();
    batch.commit(b"restored").unwrap();
    store.reader().await_cdrs().unwrap();
    store
}

fn batches(backup: &[u8]) -> Vec<CdrBatch> {
    let mut reader = FrameReader::begin(backup).unwrap();
    verify_state(&mut reader).unwrap();
    std::iter::from_fn(|| reader.next_cdrs().unwrap()).collect()
}

fn load_cdrs(store: &StateStore, backup: &[u8]) -> Result<u64, CdrLoadError> {
    let cluster = header(backup).cluster;
    let reader = store.reader();
    let all = batches(backup).into_iter();
    all.map(|batch| reader.load_cdr_batch(cluster, &batch.check().unwrap(), &[])).sum()
}

fn listed(store: &StateStore, after: Option<CdrId>) -> Result<Vec<Cdr>, CdrReadError> {
    let query = CdrQuery { after, limit: 5_000, ..CdrQuery::default() };
    store.reader().cdrs(&query).map(|page| page.cdrs)
}

#[test]
fn a_truncated_backup_is_recognized_by_its_end() {
    let (_, full) = populated();
    let check_end = |bytes| FrameReader::begin(std::io::Cursor::new(bytes)).unwrap().check_end();
    check_end(&full[..]).unwrap();
    for cut in (1..100).chain([full.len() / 2]) {
        let checked = check_end(&full[..full.len() - cut]);
        assert_matches!(checked, Err(BackupError::Truncated { .. }), "{cut}: {checked:?}");
    }
}

#[test]
fn an_incremental_backup_repeats_the_cdrs_that_were_not_known_to_be_committed() {
    let (store, _) = populated();
    let mut offline = Vec::new();
    let metadata = BackupMetadata { unconfirmed_from: Some(2_998), ..metadata() };
    store.reader().back_up(metadata, CdrSelection::All, OnGap::Omit, &mut offline).unwrap();
    add_cdrs(&store, 3_000..3_010);
    let incremental = save(&store, since(&offline));
    let restored = restore(&incremental, 1);
    assert_eq!(load_cdrs(&restored, &incremental).unwrap(), 12);
    assert_eq!(load_cdrs(&restored, &offline).unwrap(), 2_998);
}

#[test]
fn reverted_data_does_not_continue_a_backup_of_its_later_state() {
    let (store, _) = populated();
    add_cdrs(&store, 3_000..3_010);
    let later = since(&save(&store, CdrSelection::All));
    let (reverted, _) = populated();
    add_cdrs(&reverted, 3_000..3_002);
    let saved = reverted.reader().back_up(metadata(), later, OnGap::Fail, &mut Vec::new());
    let error = saved.unwrap_err().to_string();
    assert!(error.contains("up to 3009.1, but those of this node end at 3001.1"), "{error}");
}

#[test]
fn a_chain_of_backups_is_loaded_in_any_order_and_only_once() {
    let (store, full) = populated();
    add_cdrs(&store, 3_000..3_010);
    let incremental = save(&store, since(&full));
    let unchanged = save(&store, since(&incremental));
    let state_only = save(&store, CdrSelection::None);
    assert!(check(&unchanged, None).is_ok() && batches(&unchanged).is_empty());
    assert!(header(&state_only).continued_at().is_none() && batches(&state_only).is_empty());
    for order in [[(&full, 3_000), (&incremental, 10)], [(&incremental, 10), (&full, 3_000)]] {
        let restored = restore(&state_only, 1);
        assert_matches!(listed(&restored, None), Err(CdrReadError::Awaited(_)));
        assert_eq!(restored.reader().cdr_gaps_to_fetch(), []);
        for (backup, count) in order {
            assert_eq!(load_cdrs(&restored, backup).unwrap(), count);
            assert_eq!(load_cdrs(&restored, backup).unwrap(), 0);
        }
        assert_eq!(listed(&restored, None).unwrap(), listed(&store, None).unwrap());
    }
}

#[test]
fn the_newest_cdrs_come_first_and_calls_after_the_backup_are_found_without_any() {
    let (_, full) = populated();
    let restored = restore(&full, 1);
    add_cdrs(&restored, 9_000..9_002);
    let recent = CdrQuery { ended_from: Some(Millis(1)), ..CdrQuery::default() };
    assert_eq!(restored.reader().cdrs(&recent).unwrap().cdrs.len(), 2);
    assert_matches!(listed(&restored, Some(id(2_990))), Err(CdrReadError::Awaited(_)));
    let first = batches(&full).remove(0);
    let end_of_gap = first.range.before();
    restored.reader().load_cdr_batch(cluster().cluster, &first.check().unwrap(), &[]).unwrap();
    assert_eq!(listed(&restored, Some(id(2_990))).unwrap().len(), 11);
    assert!(listed(&restored, Some(end_of_gap)).unwrap().len() > 11);
    assert_matches!(listed(&restored, None), Err(CdrReadError::Awaited(_)));
}

#[test]
fn erased_and_purged_cdrs_do_not_come_back_from_an_older_backup() {
    let (store, full) = populated();
    let callee = Cdr { to: "tel:+4930123456".to_owned(), ..cdr(500, 0) };
    let erasure = "+4930123456".parse::<PersonalNumber>().unwrap().find_in(&callee).unwrap();
    let mut batch = store.batch();
    batch.put_keyed(&CdrErasure::key(erasure.id), &erasure).unwrap();
    let mut retention = batch.cdr_retention().unwrap();
    retention.floor = id(500);
    batch.put_cdr_retention(&retention).unwrap();
    batch.purge_cdrs(id(500)).unwrap();
    batch.commit(b"mark").unwrap();
    let restored = restore(&save(&store, CdrSelection::None), 1);
    assert_eq!(load_cdrs(&restored, &full).unwrap(), 2_500);
    let cdrs = listed(&restored, None).unwrap();
    assert_eq!((cdrs[0].id, cdrs[0].callee()), (id(500), "erased"));
}

#[test]
fn only_the_cdrs_that_an_ancestor_shares_are_loaded() {
    let (store, full) = populated();
    add_cdrs(&store, 3_000..3_010);
    let later = save(&store, CdrSelection::All);
    let child = restore(&full, 1);
    add_cdrs(&child, 9_000..9_005);
    // A backup of a cluster that awaits CDRs lacks them, and the next one makes up for that.
    let of_child = save(&child, CdrSelection::All);
    assert_eq!(header(&of_child).missing, [header(&full).cdrs]);
    assert_eq!(header(&of_child).continued_at(), Some(id(0)));
    let continued = header(&save(&child, since(&later))).history.unwrap();
    assert_eq!(continued.from, header(&full).cdrs.to, "the child lacks the last ten of `later`");

    let grandchild = restore(&of_child, 2);
    let of_sibling = restore(&later, 3);
    load_cdrs(&of_sibling, &later).unwrap();
    let of_sibling = save(&of_sibling, CdrSelection::All);
    assert_matches!(load_cdrs(&grandchild, &of_sibling), Err(CdrLoadError::Unrelated(_)));
    assert_eq!(load_cdrs(&grandchild, &later).unwrap(), 3_000);
    assert_eq!(load_cdrs(&grandchild, &of_child).unwrap(), 5);
    assert_eq!(grandchild.reader().cdr_gaps(), []);
}

#[test]
fn a_backup_whose_cdrs_do_not_cover_its_range_is_corrupt() {
    let (_, full) = populated();
    let mut reader = FrameReader::begin(full.as_slice()).unwrap();
    let mut writer = FrameWriter::begin(Vec::new(), &header(&full), None).unwrap();
    let mut frames = vec![reader.next_frame().unwrap()];
    while frames.last() != Some(&BackupFrame::End) {
        frames.push(reader.next_frame().unwrap());
    }
    frames.remove(frames.len() - 2);
    frames.into_iter().for_each(|frame| writer.frame(frame).unwrap());
    let outcome = check(&writer.into_inner(), None);
    assert_matches!(outcome, Err(BackupError::Corrupt { .. }));
}

#[test]
fn an_upload_is_bounded_and_cannot_split_the_gaps_without_end() {
    let (_, full) = populated();
    let batch = batches(&full).remove(0);
    let body = CdrUpload::encode(&batch).unwrap();
    let (head, tail) = body.split_at(100);
    let mut upload = CdrUpload::default();
    upload.push(head);
    assert!(upload.pop().unwrap().is_none() && upload.finish().is_err());
    upload.push(tail);
    assert!(upload.pop().unwrap() == Some(batch) && upload.finish().is_ok());
    upload.push(&[0xff; 4]);
    assert!(upload.pop().is_err());

    let reader = restore(&full, 1).reader();
    let mut outcomes = (1..1_000).map(|n| {
        let empty = CdrBatch::new(CdrRange::of(id(2 * n)), Vec::new()).check().unwrap();
        reader.load_cdr_batch(cluster().cluster, &empty, &[])
    });
    assert!(outcomes.any(|outcome| matches!(outcome, Err(CdrLoadError::Fragmented))));
}

#[test]
fn fuzzed_backups_with_valid_checksums_cause_no_panic() {
    let store = open(&MemoryEngine::new());
    let mut batch = store.batch();
    batch.put_cluster(&cluster()).unwrap();
    batch.put_node(&node(2)).unwrap();
    batch.put_cdr(&cdr(1, 0)).unwrap();
    batch.commit(b"mark").unwrap();
    let mut stream = Vec::new();
    store.reader().back_up(metadata(), CdrSelection::All, OnGap::Fail, &mut stream).unwrap();
    holdline_fuzz::bytes(&[stream], 2_000, |bytes| {
        let mut file = bytes.to_vec();
        // After the signature, each frame has its kind and length, its checksum, and its payload.
        let mut at = 8;
        while let Some(length) = file.get(at + 1..at + 5) {
            let end = at + 9 + u32::from_le_bytes(length.try_into().unwrap()) as usize;
            let Some(payload) = file.get(at + 9..end) else { break };
            let checksum = crc32fast::hash(&[&file[at..at + 5], payload].concat());
            file[at + 5..at + 9].copy_from_slice(&checksum.to_le_bytes());
            at = end;
        }
        check(&file, None).is_ok()
    });
}

//! A digest depends on the replicated state at its index, and on nothing else.

use holdline_golden::Golden;
use holdline_limit::LimitState;
use holdline_model::privacy::CdrErasure;
use holdline_model::{Aor, Cdr, Money, Name, UserRecord};

use super::*;
use crate::encryption::{Coverage, EncryptionKey, Keyring};
use crate::engine::EncryptedEngine;
use crate::tables::digest::HISTORY_RECORDS;
use crate::tables::{DigestProgress, StateDigest};

const ENTRIES: u64 = 12;

fn numbered(number: u64) -> Aor {
    format!("u{number}@example.com").parse().unwrap()
}

fn top_up(batch: &mut StateBatch, tenant: &str) {
    let tenant = Name::from(tenant);
    let paid = batch.limits(|table| {
        table.accounts_mut().top_up(&tenant, Money::ONE, Millis(1), 1);
    });
    paid.unwrap();
}

/// Applies an entry that changes calls, CDRs, balances, users and bindings.
fn apply(store: &StateStore, index: u64) {
    let mut batch = store.batch();
    batch.put_call(active(call_id(1, index), Phase::Inviting)).unwrap();
    batch.put_call(tombstone(call_id(1, index - 1), index)).unwrap();
    batch.delete_call(call_id(1, index.saturating_sub(4))).unwrap();
    batch.put_cdr(&cdr(index, 0)).unwrap();
    top_up(&mut batch, &format!("tenant-{}", index % 3));
    batch.put_user(UserRecord { aor: numbered(index), ..user() }).unwrap();
    batch.put_binding_end(Millis(5), &numbered(index)).unwrap();
    batch.commit(&index.to_be_bytes()).unwrap();
}

/// Opens a store whose hashed keys sort in an order that depends on `secret`.
fn encrypted(disk: &MemoryEngine, secret: u8) -> StateStore {
    let keys = [EncryptionKey::new([secret; 32])];
    let keys = Keyring::new(&keys, [secret; 32], Coverage::Everything, [secret; 16]);
    let engine = EncryptedEngine::new(Arc::new(disk.clone()), Arc::new(keys));
    let dir = TempDir::new().unwrap();
    StateStore::open(Arc::new(engine), GROUP, &SnapshotStore::open(dir.path()).unwrap()).unwrap()
}

fn filled() -> (StateStore, TempDir) {
    let (store, dir) = open(&MemoryEngine::new());
    (1..=ENTRIES).for_each(|index| apply(&store, index));
    (store, dir)
}

/// Returns the digest. `meanwhile` runs as soon as apply may continue.
fn digest_while(store: &StateStore, meanwhile: impl FnOnce()) -> StateDigest {
    let reader = store.reader();
    reader.compute_digest(ENTRIES, ENTRIES + 1, meanwhile, || {}).unwrap();
    assert_eq!(reader.digest(ENTRIES + 1), None);
    let Some(DigestProgress::Done(digest)) = reader.digest(ENTRIES) else { panic!("no digest") };
    digest
}

fn digest(store: &StateStore) -> StateDigest {
    digest_while(store, || {})
}

/// During an upgrade, different versions compare their digests, and a difference stops it.
#[test]
fn golden_file_is_current() {
    let (store, _dir) = filled();
    let mut batch = store.batch();
    batch.put_slot(&slot(7)).unwrap();
    batch.put_cluster(&cluster()).unwrap();
    batch.commit(b"last").unwrap();
    let mut golden = Golden::new("digests");
    for (table, hash) in digest(&store) {
        golden.bytes(
            &format!("digest/{table}"),
            &u128::from_str_radix(&hash, 16).unwrap().to_be_bytes(),
        );
    }
    golden.bytes("digest/history-records", &(HISTORY_RECORDS as u64).to_be_bytes());
    golden.check();
}

#[test]
fn encryption_checkpoints_restarts_and_later_entries_do_not_change_a_digest() {
    let expected = digest(&filled().0);
    for restart_at in 1..=ENTRIES {
        let disk = MemoryEngine::new();
        let store = encrypted(&disk, 7);
        (1..=restart_at).for_each(|index| apply(&store, index));
        store.flush().unwrap();
        let store = encrypted(&disk.crash(), 7);
        for index in restart_at + 1..=ENTRIES {
            // An earlier digest leaves closed changes behind.
            digest(&store);
            apply(&store, index);
        }
        let continues = || {
            (ENTRIES + 1..ENTRIES + 6).for_each(|index| apply(&store, index));
            store.flush().unwrap();
        };
        assert_eq!(digest_while(&store, continues), expected, "restart at {restart_at}");
    }
}

#[test]
fn a_different_record_changes_the_hash_of_its_table() {
    let expected = digest(&filled().0);
    let differing = |change: fn(&mut StateBatch)| {
        let (store, _dir) = filled();
        let mut batch = store.batch();
        change(&mut batch);
        batch.commit(b"other").unwrap();
        let mut found = digest(&store);
        found.retain(|table, hash| expected[table] != *hash);
        found.into_keys().collect::<Vec<_>>().join(" ")
    };
    assert_eq!(differing(|_| {}), "");
    assert_eq!(differing(|batch| batch.delete_call(call_id(1, ENTRIES)).unwrap()), "calls");
    assert_eq!(differing(|batch| top_up(batch, "tenant-1")), "balances limits");
    assert_eq!(differing(|batch| batch.delete_user(&numbered(1)).unwrap()), "users");
    assert_eq!(differing(|batch| batch.put_slot(&slot(7)).unwrap()), "slots");
    assert_eq!(differing(|batch| batch.put_cluster(&cluster()).unwrap()), "meta");
    let other_cdr = |batch: &mut StateBatch| {
        batch.put_cdr(&Cdr { ended_at: Millis(1), ..cdr(3, 0) }).unwrap();
    };
    assert_eq!(differing(other_cdr), "cdrs");
}

#[test]
fn a_node_that_installs_a_snapshot_has_the_same_digest_without_the_cdrs_that_it_lacks() {
    let (source, dir) = filled();
    let snapshots = SnapshotStore::open(dir.path()).unwrap();
    let file = source.build_snapshot(&snapshots).unwrap();
    let target = encrypted(&MemoryEngine::new(), 7);
    target.install_snapshot(&snapshots, &file).unwrap();
    let mut expected = digest(&source);
    let of_cdrs = expected.remove("cdrs").unwrap();
    assert_eq!(digest(&target), expected);
    let gap = target.reader().cdr_gaps()[0];
    let fetched = source.reader().cdr_batch(gap, usize::MAX).unwrap().unwrap();
    target.reader().fill_cdr_gap(&fetched).unwrap();
    assert_eq!(digest(&target)["cdrs"], of_cdrs);
}

#[test]
fn a_sweep_selects_the_same_bindings_whatever_the_hashing_key() {
    let first_ended = |store: &StateStore| store.batch().ended_bindings(Millis(5), 3).unwrap();
    for secret in 1..=3 {
        let store = encrypted(&MemoryEngine::new(), secret);
        (1..=ENTRIES).for_each(|index| apply(&store, index));
        assert_eq!(first_ended(&store), first_ended(&filled().0));
    }
}

/// A node that was down applies two erasures of a CDR at once, and the others in turn.
#[test]
fn the_order_of_erasures_does_not_change_a_cdr() {
    let erased = |erasures: &[u16]| {
        let mut record = cdr(1, 0);
        record.details.user = Some(numbered(1));
        for &fields in erasures {
            CdrErasure { id: record.id, fields }.apply(&mut record);
        }
        record
    };
    let fields = || (0..u16::BITS).map(|bit| 1_u16 << bit);
    for (first, second) in fields().flat_map(|first| fields().map(move |second| (first, second))) {
        assert_eq!(erased(&[first, first | second]), erased(&[first | second]));
    }
}

use holdline_model::access::{ApiToken, AuditEvent, AuditLog};

use super::*;
use crate::formats::samples::{self, access::token};

fn keys(found: Result<Vec<(Vec<u8>, ApiToken)>, StateError>) -> Vec<u8> {
    found.unwrap().into_iter().flat_map(|(key, _)| key).collect()
}

#[test]
fn a_scan_merges_the_batch_and_stays_within_its_keyspace() {
    let engine = MemoryEngine::default();
    let (store, _dir) = open(&engine);
    let reader = store.reader();
    let mut batch = store.batch();
    [1, 3, 5, 255].iter().for_each(|key| batch.put_keyed(&[*key], &token()).unwrap());
    batch.put_keyed(&[], &AuditLog::default()).unwrap();
    batch.commit(b"one").unwrap();
    store.write_out().unwrap();
    assert!(engine.get(Table::Meta, &[1, 2, 9, 0, 3]).unwrap().is_some(), "the key is pinned");

    let mut batch = store.batch();
    batch.delete_keyed::<ApiToken>(&[1]).unwrap();
    batch.put_keyed(&[4], &token()).unwrap();
    assert_eq!(batch.keyed::<ApiToken>(&[1]).unwrap(), None);
    assert_eq!(reader.keyed(&[1]).unwrap(), Some(token()));
    assert_eq!(keys(batch.scan_keyed(&[], 3)), [3, 4, 5]);
    batch.commit(b"two").unwrap();
    assert_eq!(keys(reader.scan_keyed(&[4], 9)), [4, 5, 255]);
    assert_eq!(keys(reader.scan_keyed_back(&[5], 9)), [4, 3]);
}

#[test]
fn the_spool_is_reloaded_in_order() {
    let (store, _dir) = open(&MemoryEngine::default());
    let spool = || store.reader().audit_spool().unwrap();
    let push = |request| spool().push(AuditEvent { request, ..AuditEvent::default() }).unwrap();
    [7, 5, 9].into_iter().for_each(push);
    spool().pop(2).unwrap();
    push(1);
    assert_eq!(spool().waiting().map(|event| event.request).collect::<Vec<_>>(), [9, 1]);
}

#[test]
fn subscriptions_are_read_by_slot_and_counted_after_a_restart() {
    use holdline_model::StandaloneRecord;

    let engine = MemoryEngine::default();
    let (store, _dir) = open(&engine);
    let ids = [(6, u64::MAX), (7, 0), (7, u64::MAX), (8, 0)];
    let records =
        ids.map(|(slot, nonce)| samples::standalone::record(samples::call_id(slot, nonce)));
    let mut batch = store.batch();
    for record in &records {
        batch.put_keyed(&StandaloneRecord::key(record.call.call), record).unwrap();
    }
    batch.commit(b"one").unwrap();
    store.write_out().unwrap();
    let reader = open(&engine).0.reader();
    assert_eq!(reader.standalone_of_slot(holdline_model::SlotId(7)).unwrap(), records[1..3]);
    assert_eq!(reader.limits(|table| table.users().subscriptions()).unwrap(), 4);
}

#[test]
fn a_buffered_record_is_read_and_scanned_before_it_reaches_the_engine() {
    use holdline_model::stream::EventRing;

    let engine = MemoryEngine::default();
    let (store, _dir) = open(&engine);
    let reader = store.reader();
    let ring = |next| EventRing { next, ..EventRing::default() };
    let mut batch = store.batch();
    [1, 2].into_iter().for_each(|key| batch.put_keyed(&[key], &ring(1)).unwrap());
    batch.put_keyed(&[], &AuditLog::default()).unwrap();
    batch.commit(b"flushed").unwrap();
    store.flush().unwrap();

    let mut batch = store.batch();
    batch.delete_keyed::<EventRing>(&[1]).unwrap();
    batch.put_keyed(&[3], &ring(3)).unwrap();
    batch.commit(b"buffered").unwrap();
    assert_eq!(engine.get(Table::Meta, &[1, 2, 9, 51, 3]).unwrap(), None);
    assert_eq!([1, 3].map(|key| reader.keyed(&[key]).unwrap()), [None, Some(ring(3))]);
    assert_eq!(reader.scan_keyed(&[], 9).unwrap(), [(vec![2], ring(1)), (vec![3], ring(3))]);
}

#[test]
fn a_cached_record_follows_its_writes_and_forgets_a_dropped_batch() {
    use holdline_model::UtcOffset;
    use holdline_model::stream::StreamInterests;

    let (store, _dir) = open(&MemoryEngine::default());
    let offset = |batch: &StateBatch| batch.cached::<StreamInterests>().unwrap().utc_offset.0;
    let changed = StreamInterests { utc_offset: UtcOffset(1), ..StreamInterests::default() };
    for commits in [false, true] {
        let mut batch = store.batch();
        assert_eq!(offset(&batch), 0);
        batch.put_keyed(&[], &changed).unwrap();
        assert_eq!(offset(&batch), 1);
        if commits {
            batch.commit(b"one").unwrap();
        }
    }
    assert_eq!(offset(&store.batch()), 1);
}

#[test]
fn rows_and_tokens_are_indexed_after_a_restart() {
    use holdline_model::tenant::TenantIndex;

    let engine = MemoryEngine::default();
    let (store, _dir) = open(&engine);
    let row = samples::tenant::record();
    let token = ApiToken { tenant: Some(row.name.clone()), ..token() };
    let mut batch = store.batch();
    batch.put_keyed(row.name.as_bytes(), &row).unwrap();
    batch.put_keyed(&[], &TenantIndex { revision: 9, ..TenantIndex::default() }).unwrap();
    batch.put_keyed(&token.digest, &token).unwrap();
    batch.commit(b"one").unwrap();
    store.write_out().unwrap();

    let (reopened, _other_dir) = open(&engine);
    let reader = reopened.reader();
    let loaded = |table: &holdline_limit::LimitTable| {
        (table.tenant_revision(), table.plan().of_trunk("acme-pbx").cps)
    };
    assert_eq!(reader.limits(loaded).unwrap(), (9, Some(7)));
    assert_eq!(reader.tenant(&row.name).unwrap().as_ref(), Some(&row));
    assert_eq!(reader.tokens_of(Some(&row.name)).unwrap(), [token]);
    assert!(reader.tokens_of(None).unwrap().is_empty());
}

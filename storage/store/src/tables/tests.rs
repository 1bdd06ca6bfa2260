//! Tests of the tables. They run on the memory engine only, since the engine suite covers
//! everything that they rely on.

mod checkpoints;
mod digests;
mod golden;
mod keyed;
mod recordings;

use std::assert_matches;
use std::collections::BTreeMap;
use std::sync::Arc;

use holdline_model::limits::TOMBSTONE_MS;
use holdline_model::{
    CallId, CallRecord, CdrId, ConfigVersion, DisabledTrunks, Epoch, ExpiredCall, GroupId, Millis,
    NodeId, Phase, SlotId, SlotRecord, State,
};
use proptest::prelude::*;
use proptest::sample::select;
use tempfile::TempDir;

use crate::StateStore;
use crate::engine::{DiskFault, Durability, Engine, EngineBatch, MemoryEngine, Read, Table};
use crate::formats::samples::{
    aor, call, call_id, cdr, cluster, config_version, disabled_trunks, location, node, slot, user,
};
use crate::key::TableKey;
use crate::snapshot::SnapshotStore;
use crate::tables::{
    CallCounts, CdrQuery, StateBatch, StateError, binding_ends, calls, cdrs, locations, meta,
    nodes, slots, users,
};

const GROUP: GroupId = GroupId(0x0102);
const COMMITS: u64 = 20_000;

fn open(engine: &MemoryEngine) -> (StateStore, TempDir) {
    open_group(engine, GROUP)
}

fn open_group(engine: &MemoryEngine, group: GroupId) -> (StateStore, TempDir) {
    let dir = TempDir::new().unwrap();
    let snapshots = SnapshotStore::open(dir.path()).unwrap();
    (StateStore::open(Arc::new(engine.clone()), group, &snapshots).unwrap(), dir)
}

/// Returns the call and the applied marker as stored in the engine.
fn written(engine: &MemoryEngine, id: CallId) -> (Option<Vec<u8>>, Option<Vec<u8>>) {
    let get = |table, key: TableKey| engine.get(table, &key).unwrap();
    (get(Table::Calls, calls::key(GROUP, id)), get(Table::Meta, meta::applied_key(GROUP)))
}

fn put(store: &StateStore, id: CallId, phase: Phase, mark: &[u8]) -> Result<(), StateError> {
    let mut batch = store.batch();
    batch.put_call(call(id, phase)).unwrap();
    batch.commit(mark)
}

/// Returns an active call. It has no media, because no two calls may have the sample's ports.
fn active(id: CallId, phase: Phase) -> CallRecord {
    CallRecord { end: None, media: None, ..call(id, phase) }
}

/// Returns the tombstone of a call that ended at `at`, in the entry with that index. It has funds if
/// that is even.
fn tombstone(id: CallId, at: u64) -> CallRecord {
    let mut record = CallRecord { media: None, ..call(id, Phase::Finished) };
    let end = record.end.as_mut().unwrap();
    end.at = Millis(at);
    end.cdr.index = at;
    record.funds = record.funds.take().filter(|_| at.is_multiple_of(2));
    record
}

#[test]
fn only_a_checkpoint_writes_to_the_engine() {
    let engine = MemoryEngine::new();
    let (store, _dir) = open(&engine);
    let reader = store.reader();
    let id = call_id(7, 1);
    put(&store, id, Phase::Answered, b"1").unwrap();
    let mut batch = store.batch();
    batch.put_slot(&slot(7)).unwrap();
    batch.commit(b"2").unwrap();
    let encoded = holdline_codec::encode(&call(id, Phase::Answered)).unwrap();
    assert_eq!(reader.encoded_call(id).unwrap(), encoded);
    let shared = reader.encoded_calls_of_slot(SlotId(7));
    assert_eq!(shared[0].as_ptr(), reader.encoded_call(id).unwrap().as_ptr());
    assert_eq!(written(&engine, id), (None, None));
    assert_eq!(engine.get(Table::Slots, &slots::key(GROUP, SlotId(7))).unwrap(), None);
    store.write_out().unwrap();
    assert_eq!(written(&engine, id), (Some(encoded), Some(b"2".to_vec())));
}

/// An operation on calls.
#[derive(Clone, Debug)]
enum Step {
    Change(u64, Phase),
    End(u64, u64),
    Delete(u64),
    /// Expires a limited number of the calls that had ended by a time.
    Expire(u64, usize),
    Commit,
    Abandon,
    Checkpoint,
    Crash,
}

fn step() -> impl Strategy<Value = Step> {
    let phases = vec![Phase::Inviting, Phase::Answered, Phase::Confirmed];
    prop_oneof![
        6 => (0..6_u64, select(phases)).prop_map(|(nonce, phase)| Step::Change(nonce, phase)),
        6 => (0..6_u64, 0..5_u64).prop_map(|(nonce, at)| Step::End(nonce, at)),
        1 => (0..6_u64).prop_map(Step::Delete),
        3 => (0..5_u64, 0..4_usize).prop_map(|(at, limit)| Step::Expire(at, limit)),
        6 => Just(Step::Commit),
        1 => Just(Step::Abandon),
        2 => Just(Step::Checkpoint),
        1 => Just(Step::Crash),
    ]
}

type Calls = BTreeMap<CallId, CallRecord>;

fn expire(calls: &mut Calls, up_to: Millis, limit: usize) -> Vec<ExpiredCall> {
    let ended = calls.values().filter_map(|record| Some((record.expires_at()?, record.call)));
    let mut due: Vec<_> = ended.filter(|(at, _)| *at <= up_to).collect();
    due.sort_unstable();
    let removed = due.iter().take(limit).map(|(_, call)| calls.remove(call).unwrap());
    removed
        .map(|record| ExpiredCall {
            call: record.call,
            ended_at_index: record.end.as_ref().unwrap().cdr.index,
            holding: record.funds.is_some().then(|| Box::new(record.clone())),
        })
        .collect()
}

fn check_reader(store: &StateStore, calls: &Calls) {
    let reader = store.reader();
    assert!(reader.calls(None, 9).unwrap().calls.iter().eq(calls.values()));
    let mut counts = BTreeMap::<SlotId, CallCounts>::new();
    for record in calls.values() {
        *counts.entry(record.call.slot).or_default().of(record.phase) += 1;
    }
    assert_eq!(reader.count_calls().unwrap(), counts);
    let now = Millis(TOMBSTONE_MS + 2);
    assert_eq!(reader.has_expired(now), !expire(&mut calls.clone(), now, 1).is_empty());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn calls_match_a_model_through_batches_checkpoints_and_crashes(
        steps in proptest::collection::vec(step(), 1..80),
    ) {
        let id = |nonce: u64| call_id(u16::from(nonce > 2), nonce);
        let mut engine = MemoryEngine::new();
        let mut store = open(&engine).0;
        let mut batch = store.batch();
        let mut current = Calls::new();
        let mut committed = Calls::new();
        let mut durable = Calls::new();
        for step in steps {
            if let Step::Change(nonce, _) | Step::End(nonce, _) | Step::Delete(nonce) = step {
                assert_eq!(batch.call(id(nonce)).unwrap().as_ref(), current.get(&id(nonce)));
            }
            match step {
                Step::Change(nonce, phase) => {
                    batch.put_call(active(id(nonce), phase)).unwrap();
                    current.insert(id(nonce), active(id(nonce), phase));
                }
                Step::End(nonce, at) => {
                    batch.put_call(tombstone(id(nonce), at)).unwrap();
                    current.insert(id(nonce), tombstone(id(nonce), at));
                }
                Step::Delete(nonce) => {
                    batch.delete_call(id(nonce)).unwrap();
                    current.remove(&id(nonce));
                }
                Step::Expire(at, limit) => {
                    let up_to = Millis(TOMBSTONE_MS + at);
                    let expired = batch.expire_calls(up_to, limit).unwrap();
                    assert_eq!(expired, expire(&mut current, up_to, limit));
                }
                Step::Commit => {
                    batch.commit(b"mark").unwrap();
                    batch = store.batch();
                    committed.clone_from(&current);
                }
                Step::Abandon => {
                    batch = store.batch();
                    current.clone_from(&committed);
                }
                Step::Checkpoint => {
                    store.flush().unwrap();
                    durable.clone_from(&committed);
                }
                Step::Crash => {
                    engine = engine.crash();
                    store = open(&engine).0;
                    batch = store.batch();
                    committed.clone_from(&durable);
                    current.clone_from(&durable);
                }
            }
            check_reader(&store, &committed);
        }
    }
}

#[test]
fn a_long_list_of_calls_is_read_completely() {
    let (store, _dir) = open(&MemoryEngine::new());
    let mut batch = store.batch();
    for nonce in 0..1_100 {
        batch.put_call(active(call_id(1, nonce), Phase::Confirmed)).unwrap();
    }
    for slot in [0, 2] {
        batch.put_call(active(call_id(slot, 5), Phase::Confirmed)).unwrap();
    }
    batch.commit(b"1").unwrap();
    assert_eq!(store.reader().encoded_calls_of_slot(SlotId(1)).len(), 1_100);
}

#[test]
fn a_crash_loses_buffered_commits_together_with_their_marker() {
    let engine = MemoryEngine::new();
    let (store, _dir) = open(&engine);
    let id = call_id(7, 1);
    put(&store, id, Phase::Inviting, b"1").unwrap();
    store.flush().unwrap();
    put(&store, id, Phase::Answered, b"2").unwrap();
    let (after, _dir) = open(&engine.crash());
    assert_eq!(after.reader().call(id).unwrap(), Some(call(id, Phase::Inviting)), "flushed");
    assert_eq!(after.applied().as_deref(), Some(&b"1"[..]));
}

#[test]
fn a_rejected_snapshot_preserves_buffered_commits() {
    let dir = TempDir::new().unwrap();
    let snapshots = SnapshotStore::open(dir.path()).unwrap();
    let (other, _dir) = open_group(&MemoryEngine::new(), GroupId(9));
    put(&other, call_id(7, 2), Phase::Inviting, b"9").unwrap();
    let foreign = other.build_snapshot(&snapshots).unwrap();
    let (store, _dir) = open(&MemoryEngine::new());
    let id = call_id(7, 1);
    put(&store, id, Phase::Answered, b"1").unwrap();
    assert!(store.install_snapshot(&snapshots, &foreign).is_err());
    assert_eq!(store.reader().call(id).unwrap(), Some(call(id, Phase::Answered)));
    assert_eq!(store.applied().as_deref(), Some(&b"1"[..]));
}

#[test]
fn keys_are_pinned() {
    let id = call_id(7, 0xfeed);
    let hex = |key: TableKey| hex::encode(&key[..]);
    assert_eq!(hex(meta::applied_key(GROUP)), "010200");
    assert_eq!(hex(meta::membership_key(GROUP)), "010201");
    assert_eq!(hex(meta::cluster_key(GROUP)), "010202");
    assert_eq!(hex(meta::disabled_trunks_key(GROUP)), "010204");
    assert_eq!(hex(meta::config_key(GROUP, 5)), "0102080000000000000005");
    assert_eq!(hex(nodes::key(GROUP, NodeId(9))), "01020000000000000009");
    assert_eq!(hex(slots::key(GROUP, SlotId(7))), "01020007");
    assert_eq!(hex(calls::key(GROUP, id)), "01020007000000000000feed");
    let id_of_cdr = CdrId { index: 4711, position: 3 };
    assert_eq!(hex(cdrs::key(GROUP, id_of_cdr)), "0102000000000000126700000003");
}

#[test]
fn a_visible_applied_marker_implies_that_its_writes_are_visible() {
    let (store, _dir) = open(&MemoryEngine::new());
    let reader = store.reader();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            for epoch in 1..=COMMITS {
                let mut batch = store.batch();
                batch.put_slot(&SlotRecord { epoch: Epoch(epoch), ..slot(7) }).unwrap();
                batch.commit(&epoch.to_be_bytes()).unwrap();
            }
        });
        let mut applied = 0;
        while applied < COMMITS {
            let mark = reader.applied();
            applied = mark.map_or(0, |mark| u64::from_be_bytes(mark.try_into().unwrap()));
            let seen = reader.slot(SlotId(7)).map_or(0, |slot| slot.epoch.0);
            assert!(seen >= applied, "applied {applied}, but only {seen} is visible");
        }
    });
}

#[test]
fn configuration_versions_are_retained_until_deleted() {
    let engine = MemoryEngine::new();
    let (store, _dir) = open(&engine);
    let versions = |store: &StateStore| {
        let kept = store.reader().configs();
        kept.iter().map(|config| config.version).collect::<Vec<_>>()
    };
    let newest = |batch: &StateBatch| batch.config().unwrap().map(|config| config.version);
    for version in 5..8 {
        let mut batch = store.batch();
        assert_eq!(newest(&batch), Some(version - 1).filter(|version| *version >= 5));
        batch.put_config(&ConfigVersion { version, ..config_version() }).unwrap();
        assert_eq!(newest(&batch), Some(version));
        if version == 7 {
            batch.delete_config(5).unwrap();
        }
        batch.commit(b"applied").unwrap();
    }
    assert_eq!(versions(&store), [6, 7]);
    store.write_out().unwrap();
    let (reopened, _dir) = open(&engine);
    assert_eq!(versions(&reopened), [6, 7], "after a restart");
    assert_eq!(reopened.reader().config().unwrap().text, config_version().text);
}

#[test]
fn a_batch_reads_its_own_writes_and_readers_only_committed_ones() {
    let engine = MemoryEngine::new();
    let (store, _dir) = open(&engine);
    let reader = store.reader();
    let id = call_id(7, 1);
    let mut batch = store.batch();
    batch.put_cluster(&cluster()).unwrap();
    batch.put_disabled_trunks(&disabled_trunks()).unwrap();
    batch.put_node(&node(2)).unwrap();
    batch.put_slot(&slot(7)).unwrap();
    batch.put_call(call(id, Phase::Inviting)).unwrap();
    assert_eq!(batch.cluster().unwrap(), Some(cluster()));
    assert_eq!(batch.disabled_trunks().unwrap(), disabled_trunks());
    assert_eq!(reader.disabled_trunks(), DisabledTrunks::default());
    assert_eq!(batch.node(NodeId(2)).unwrap(), Some(node(2)));
    assert_eq!(batch.slot(SlotId(7)).unwrap(), Some(slot(7)));
    assert_eq!(batch.call(id).unwrap(), Some(call(id, Phase::Inviting)));
    assert_eq!(
        (reader.cluster(), reader.node(NodeId(2)), reader.slot(SlotId(7))),
        (None, None, None)
    );
    assert_eq!(reader.call(id).unwrap(), None);
    batch.commit(b"one").unwrap();
    assert_eq!(reader.cluster(), Some(cluster()));
    assert_eq!(reader.disabled_trunks(), disabled_trunks());
    store.write_out().unwrap();
    let (reopened, _dir) = open(&engine);
    assert_eq!(reopened.reader().disabled_trunks(), disabled_trunks(), "after a restart");
    assert_eq!((reader.nodes(), reader.slots()), (vec![node(2)], vec![slot(7)]));
    assert_eq!(reader.call(id).unwrap(), Some(call(id, Phase::Inviting)));
    assert_eq!(reader.applied().as_deref(), Some(&b"one"[..]));

    let mut batch = store.batch();
    let mut moved = slot(7);
    moved.owner = NodeId(3);
    batch.put_slot(&moved).unwrap();
    batch.put_slot(&slot(4)).unwrap();
    batch.put_node(&node(1)).unwrap();
    batch.delete_call(id).unwrap();
    assert_eq!(batch.slots().unwrap(), [slot(4), moved]);
    assert_eq!(batch.nodes().unwrap(), [node(1), node(2)]);
    assert_eq!(batch.call(id).unwrap(), None);
    drop(batch);
    assert_eq!(reader.slots(), [slot(7)], "a dropped batch must have no effect");
    assert!(reader.call(id).unwrap().is_some());
}

#[test]
fn a_crash_loses_records_and_the_applied_marker_together() {
    let engine = MemoryEngine::new();
    let (store, _dir) = open(&engine);
    let mut batch = store.batch();
    batch.put_slot(&slot(7)).unwrap();
    batch.commit(b"1").unwrap();
    store.flush().unwrap();
    let mut batch = store.batch();
    batch.put_slot(&slot(8)).unwrap();
    batch.put_membership(b"members");
    batch.commit(b"2").unwrap();
    assert_eq!(store.membership().unwrap().as_deref(), Some(&b"members"[..]));
    let (store, _dir) = open(&engine.crash());
    assert_eq!(store.reader().slots(), [slot(7)]);
    assert_eq!(store.applied().as_deref(), Some(&b"1"[..]));
    assert_eq!(store.membership().unwrap(), None);
}

#[test]
fn calls_are_listed_by_page_and_by_slot_and_counted() {
    let (store, _dir) = open(&MemoryEngine::new());
    let mut batch = store.batch();
    let ids: Vec<_> =
        (0..7).map(|n| call_id(n / 3, 0xffff_ffff_ffff_fff0 + u64::from(n))).collect();
    let phases = [Phase::Inviting, Phase::Answered, Phase::Confirmed, Phase::Finished];
    for (id, phase) in ids.iter().zip(phases.into_iter().cycle()) {
        batch.put_call(call(*id, phase)).unwrap();
    }
    batch.commit(b"1").unwrap();
    let reader = store.reader();
    let mut seen = Vec::new();
    let mut after = None;
    loop {
        let page = reader.calls(after, 3).unwrap();
        assert!(page.calls.len() <= 3);
        seen.extend(page.calls.iter().map(|call| call.call));
        after = page.next;
        if after.is_none() {
            break;
        }
    }
    assert_eq!(seen, ids);
    let of_slot: Vec<_> =
        reader.calls_of_slot(SlotId(1)).unwrap().iter().map(|call| call.call).collect();
    assert_eq!(of_slot, ids[3..6]);
    let counts = reader.count_calls().unwrap();
    let expected = [
        CallCounts { inviting: 1, answered: 2, finished: 0 },
        CallCounts { inviting: 1, answered: 1, finished: 1 },
        CallCounts { inviting: 0, answered: 1, finished: 0 },
    ];
    assert_eq!(counts.into_values().collect::<Vec<_>>(), expected);
    assert_eq!(expected[1].active(), 2);
}

#[test]
fn cdrs_are_filtered_and_read_by_cursor() {
    let (store, _dir) = open(&MemoryEngine::new());
    let mut batch = store.batch();
    for index in 1..=20_u32 {
        let mut record = cdr(u64::from(index / 2), index % 2);
        record.tenant = if index % 3 == 0 { "three".into() } else { "other".into() };
        record.ended_at = Millis(u64::from(index) * 100);
        batch.put_cdr(&record).unwrap();
    }
    batch.commit(b"1").unwrap();
    let reader = store.reader();
    let read_all = |mut query: CdrQuery| {
        let mut ended = Vec::new();
        let mut pages = 0;
        loop {
            let page = reader.cdrs(&query).unwrap();
            ended.extend(page.cdrs.iter().map(|cdr| cdr.ended_at.0 / 100));
            pages += 1;
            query.after = page.next;
            if query.after.is_none() {
                return (ended, pages);
            }
        }
    };
    assert_eq!(read_all(CdrQuery::default()), ((1..=20).collect(), 1));
    assert_eq!(read_all(CdrQuery { limit: 5, ..CdrQuery::default() }), ((1..=20).collect(), 4));
    let tenant = CdrQuery { tenant: Some("three".into()), ..CdrQuery::default() };
    assert_eq!(read_all(tenant.clone()).0, [3, 6, 9, 12, 15, 18]);
    let (ended, pages) = read_all(CdrQuery { scan_limit: 4, ..tenant });
    assert_eq!((ended, pages), (vec![3, 6, 9, 12, 15, 18], 5));
    let ended_from = Some(Millis(400));
    let ended_before = Some(Millis(700));
    assert_eq!(read_all(CdrQuery { ended_from, ended_before, ..CdrQuery::default() }).0, [4, 5, 6]);
}

#[test]
fn groups_are_isolated() {
    let engine = MemoryEngine::new();
    let (store, _dir) = open(&engine);
    let (other, _other_dir) = open_group(&engine, GroupId(GROUP.0 + 1));
    let mut batch = other.batch();
    batch.put_call(call(call_id(1, 1), Phase::Answered)).unwrap();
    batch.put_slot(&slot(1)).unwrap();
    batch.put_cdr(&cdr(1, 1)).unwrap();
    batch.commit(b"other").unwrap();
    other.write_out().unwrap();
    let reader = store.reader();
    assert_eq!(reader.calls(None, 10).unwrap().calls, []);
    assert_eq!(reader.cdrs(&CdrQuery::default()).unwrap().cdrs, []);
    assert_eq!(open(&engine).0.reader().calls(None, 10).unwrap().calls, []);
    assert_eq!(open(&engine).0.reader().slots(), []);
    assert_eq!(open_group(&engine, GroupId(GROUP.0 + 1)).0.reader().slots(), [slot(1)]);
}

#[test]
fn a_call_is_identical_in_memory_and_on_disk() {
    let engine = MemoryEngine::new();
    let (store, _dir) = open(&engine);
    let id = call_id(7, 1);
    for phase in [Phase::Inviting, Phase::Answered, Phase::Confirmed, Phase::Finished] {
        let mut batch = store.batch();
        batch.put_call(call(id, phase)).unwrap();
        batch.commit(b"1").unwrap();
        assert_eq!(store.batch().call(id).unwrap(), Some(call(id, phase)), "while buffered");
        store.write_out().unwrap();
        // The first read may take the record from the cache. Later reads decode it.
        let abandoned = store.batch();
        assert_eq!(abandoned.call(id).unwrap(), Some(call(id, phase)));
        assert_eq!(abandoned.call(id).unwrap(), Some(call(id, phase)));
        assert_eq!(store.batch().call(id).unwrap(), Some(call(id, phase)));
        assert_eq!(open(&engine).0.batch().call(id).unwrap(), Some(call(id, phase)));
    }
    let mut batch = store.batch();
    batch.delete_call(id).unwrap();
    assert_eq!(batch.call(id).unwrap(), None);
    batch.commit(b"2").unwrap();
    let after = store.batch();
    assert_eq!(after.call(id).unwrap(), None);
}

#[test]
fn a_corrupt_record_is_reported_with_its_table_and_key() {
    let engine = MemoryEngine::new();
    let key = calls::key(GROUP, call_id(7, 1));
    let mut batch = EngineBatch::new();
    batch.put(Table::Calls, key, vec![1, 2, 3]);
    engine.write(batch, Durability::State).unwrap();
    let dir = TempDir::new().unwrap();
    let snapshots = SnapshotStore::open(dir.path()).unwrap();
    let error = StateStore::open(Arc::new(engine), GROUP, &snapshots).unwrap_err();
    assert_matches!(&error, StateError::Corrupt { table: Table::Calls, key: at, .. } if **at == *key);
}

#[test]
fn the_sources_of_bindings_are_indexed_after_a_restart() {
    let engine = MemoryEngine::new();
    let (store, _dir) = open(&engine);
    let mut batch = store.batch();
    batch.put_location(location()).unwrap();
    batch.commit(b"one").unwrap();
    let source = location().bindings[0].flow.peer.ip();
    store.write_out().unwrap();
    let reader = open(&engine).0.reader();
    let domain = reader.limits(|table| table.users().domain_at(source)).unwrap();
    assert_eq!(domain.as_deref(), Some(aor().domain()));
}

#[test]
fn a_batch_reads_its_own_user_and_binding_writes() {
    let (store, _dir) = open(&MemoryEngine::new());
    let reader = store.reader();
    let other = holdline_model::Aor::new("bob", "example.com").unwrap();
    let totals = holdline_model::RegistrarTotals { users: 1, bindings: 1 };
    let mut batch = store.batch();
    batch.put_user(user()).unwrap();
    batch.put_location(location()).unwrap();
    batch.put_binding_end(Millis(5), &aor()).unwrap();
    batch.put_binding_end(Millis(3), &other).unwrap();
    batch.put_registrar_totals(totals).unwrap();
    assert_eq!(batch.user(&aor()).unwrap(), Some(user()));
    assert_eq!(batch.location(&aor()).unwrap(), Some(location()));
    assert_eq!(batch.ended_bindings(Millis(4), 9).unwrap(), [(Millis(3), other.clone())]);
    assert_eq!((reader.user(&aor()).unwrap(), reader.location(&aor()).unwrap()), (None, None));
    batch.commit(b"one").unwrap();
    assert_eq!(reader.user(&aor()).unwrap(), Some(user()));
    assert_eq!(reader.users(None, 9).unwrap().users, [user()]);
    assert_eq!(reader.users(Some(&aor()), 9).unwrap().users, []);
    assert_eq!(reader.locations(None, 1).unwrap().locations, [location()]);
    assert_eq!(reader.registrar_totals(), totals);
    assert!(reader.has_ended_bindings(Millis(3)).unwrap());
    assert!(!reader.has_ended_bindings(Millis(2)).unwrap());

    let mut batch = store.batch();
    batch.delete_binding_end(Millis(3), &other).unwrap();
    batch.delete_user(&aor()).unwrap();
    batch.delete_location(&aor()).unwrap();
    assert_eq!(batch.ended_bindings(Millis(9), 9).unwrap(), [(Millis(5), aor())]);
    assert_eq!((batch.user(&aor()).unwrap(), batch.location(&aor()).unwrap()), (None, None));
    batch.commit(b"two").unwrap();
    assert_eq!((reader.user(&aor()).unwrap(), reader.location(&aor()).unwrap()), (None, None));
}

#[test]
fn the_keys_of_users_and_bindings_are_pinned() {
    let aor = aor();
    assert_eq!(users::key(GROUP, &aor), b"\x01\x02alice@example.com");
    assert_eq!(locations::key(GROUP, &aor), b"\x01\x02alice@example.com");
    let entry = binding_ends::key(GROUP, Millis(5), &aor);
    assert_eq!(entry, b"\x01\x02\0\0\0\0\0\0\0\x05alice@example.com");
    assert_eq!(binding_ends::parse(&entry), Some((Millis(5), aor)));
    assert_eq!(binding_ends::parse(&entry[..9]), None);
}

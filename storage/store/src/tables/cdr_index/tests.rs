//! Compares index searches with full scans.

use std::ops::ControlFlow;
use std::sync::Arc;

use holdline_model::{
    Cdr, CdrCutoff, CdrId, CdrRetention, ClockReading, GroupId, HistoryKind, Millis, State as _,
    UtcOffset,
};
use proptest::prelude::*;
use tempfile::TempDir;

use crate::StateStore;
use crate::engine::{
    Durability, EngineBatch, KeyRange, MemoryEngine, RocksEngine, RocksOptions, ScanOrder, Table,
};
use crate::formats::samples::cdr;
use crate::snapshot::SnapshotStore;
use crate::tables::{CdrQuery, IndexState, StateReader};

const GROUP: GroupId = GroupId(3);

/// Returns a CDR with one of a few tenants and numbers. Some end times are out of order.
fn record(n: u64) -> Cdr {
    let mut record = cdr(10 + n / 3, u32::try_from(n % 3).unwrap());
    record.tenant = ["acme", "globex", "initech"][usize::try_from(n * n % 3).unwrap()].into();
    record.from = format!("sip:+4930{}@192.0.2.1", n * 37 % 11 * 1_001);
    record.to = format!("sip:+44{:07}@192.0.2.2;user=phone", n * 7_919 % 50 * 12_345);
    record.caller_call_id = format!("call-{n}@there");
    record.callee_call_id = format!("hl{n:020x}c");
    let late = if n % 17 == 5 { 9_000 } else { 0 };
    record.ended_at = Millis(1_000_000 + n * 700 - late);
    record
}

fn put(store: &StateStore, records: impl IntoIterator<Item = Cdr>) {
    let mut batch = store.batch();
    for record in records {
        batch.put_cdr(&record).unwrap();
    }
    batch.commit(b"mark").unwrap();
}

fn open(engine: &MemoryEngine) -> (StateStore, TempDir) {
    let dir = TempDir::new().unwrap();
    let snapshots = SnapshotStore::open(dir.path()).unwrap();
    (StateStore::open(Arc::new(engine.clone()), GROUP, &snapshots).unwrap(), dir)
}

fn open_rocks(dir: &TempDir) -> (Arc<dyn crate::Engine>, StateStore) {
    let engine = RocksEngine::open(&dir.path().join("db"), &RocksOptions::default()).unwrap();
    let engine: Arc<dyn crate::Engine> = Arc::new(engine);
    let snapshots = SnapshotStore::open(&dir.path().join("snapshots")).unwrap();
    (Arc::clone(&engine), StateStore::open(engine, GROUP, &snapshots).unwrap())
}

fn backlog(reader: &StateReader, limit: usize) -> IndexState {
    reader.index_cdr_backlog(reader.sort_cdr_backlog(limit).unwrap()).unwrap()
}

fn ids(reader: &StateReader, mut query: CdrQuery) -> Vec<CdrId> {
    let mut ids = Vec::new();
    loop {
        let page = reader.cdrs(&query).unwrap();
        assert!(page.cdrs.len() <= query.limit);
        ids.extend(page.cdrs.iter().map(|cdr| cdr.id));
        assert!(page.next.is_none() || page.next > query.after, "the cursor must advance");
        query.after = page.next;
        if page.next.is_none() {
            return ids;
        }
    }
}

fn any_query() -> impl Strategy<Value = CdrQuery> {
    let one_of =
        |texts: &'static [&'static str]| proptest::option::of(proptest::sample::select(texts));
    (
        proptest::option::of(990_000_u64..1_150_000),
        proptest::option::of(990_000_u64..1_150_000),
        one_of(&["acme", "globex", "unknown"]),
        one_of(&["+4930*", "+49303*", "+49301001", "+4930*", "+*", "+493010010*", "7*"]),
        one_of(&["+44*", "+440*", "+4400123*", "+440012345", "+44012*", "+1*"]),
        one_of(&["call-42@there", "hl0000000000000000002ac", "call-x"]),
        1_usize..40,
        5_usize..200,
    )
        .prop_map(|(from, to, tenant, caller, callee, call_id, limit, scan_limit)| CdrQuery {
            ended_from: from.map(Millis),
            ended_before: to.map(Millis),
            tenant: tenant.map(Into::into),
            caller: caller.map(|text| text.parse().unwrap()),
            callee: callee.map(|text| text.parse().unwrap()),
            call_id: call_id.map(str::to_owned),
            limit,
            scan_limit,
            ..CdrQuery::default()
        })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    #[test]
    fn the_index_returns_the_same_cdrs_as_a_full_scan(
        queries in prop::collection::vec(any_query(), 12),
        indexed in 0_usize..220,
        floor in 0_u64..60,
    ) {
        let (store, _dir) = open(&MemoryEngine::new());
        let records: Vec<_> = (0..200).map(record).collect();
        let kind_of = |cdr: &Cdr| match cdr.id.index % 4 {
            0 => HistoryKind::Interim,
            _ => HistoryKind::Cdr,
        };
        let mut batch = store.batch();
        for record in &records {
            match kind_of(record) {
                HistoryKind::Cdr => batch.put_cdr(record).unwrap(),
                HistoryKind::Interim => batch.put_interim(record).unwrap(),
            }
        }
        batch.commit(b"mark").unwrap();
        let reader = store.reader();
        prop_assert!(reader.index_cdrs(indexed).unwrap().indexed <= 200);
        let floor = records[usize::try_from(floor).unwrap()].id;
        let mut batch = store.batch();
        batch.purge_cdrs(floor).unwrap();
        batch.put_cdr_retention(&CdrRetention { floor, ..CdrRetention::default() }).unwrap();
        batch.commit(b"purged").unwrap();
        let kinds = [HistoryKind::Cdr, HistoryKind::Cdr, HistoryKind::Interim].into_iter().cycle();
        for (query, kind) in queries.into_iter().zip(kinds) {
            let query = CdrQuery { kind, ..query };
            let expected: Vec<_> = records
                .iter()
                .filter(|cdr| cdr.id >= floor && kind_of(cdr) == kind && query.matches(cdr))
                .map(|cdr| cdr.id)
                .collect();
            prop_assert_eq!(ids(&reader, query.clone()), expected, "{:?}", query);
        }
    }
}

#[test]
fn neither_kind_of_record_uses_up_the_scan_limit_of_the_other() {
    let (store, _dir) = open(&MemoryEngine::new());
    let mut batch = store.batch();
    for n in 0..100 {
        batch.put_interim(&record(n)).unwrap();
        batch.put_cdr(&record(100 + n)).unwrap();
    }
    batch.put_interim(&record(200)).unwrap();
    batch.commit(b"mark").unwrap();
    let reader = store.reader();
    let query = CdrQuery { limit: 1, scan_limit: 1, ..CdrQuery::default() };
    assert_eq!(reader.cdrs(&query).unwrap().cdrs, [record(100)]);
    reader.index_cdrs(1_000).unwrap();
    assert_eq!(reader.cdrs(&query).unwrap().cdrs, [record(100)]);
    let query = CdrQuery { kind: HistoryKind::Interim, after: Some(record(99).id), ..query };
    assert_eq!(reader.cdrs(&query).unwrap().cdrs, [record(200)]);
}

#[test]
fn indexing_runs_in_batches_and_resumes_after_a_restart() {
    let engine = MemoryEngine::new();
    let (store, _dir) = open(&engine);
    put(&store, (0..10).map(record));
    let reader = store.reader();
    let steps: Vec<_> = (0..4).map(|_| reader.index_cdrs(4).unwrap()).collect();
    let counts: Vec<_> = steps.iter().map(|step| (step.indexed, step.more)).collect();
    assert_eq!(counts, [(4, true), (4, true), (2, false), (0, false)]);
    store.flush().unwrap();
    let (store, _dir) = open(&engine);
    put(&store, (10..12).map(record));
    assert_eq!(store.reader().index_cdrs(100).unwrap().indexed, 2);
}

#[test]
fn backlog_ingestion_builds_the_same_index_even_if_a_crash_loses_its_progress() {
    let entries = |engine: &dyn crate::Engine| {
        let mut all = Vec::new();
        let range = KeyRange { from: &[], to: &[0xff] };
        let visit = &mut |key: &[u8], value: &[u8]| {
            all.push((key.to_vec(), value.to_vec()));
            ControlFlow::Continue(())
        };
        engine.scan(Table::CdrIndex, range, ScanOrder::Forward, visit).unwrap();
        all
    };
    // A proxy may give both legs the same Call-ID.
    let looped = Cdr { callee_call_id: record(200).caller_call_id, ..record(200) };
    let records = || (0..200).map(record).chain([looped.clone()]);
    let memory = MemoryEngine::new();
    let (store, _dir) = open(&memory);
    put(&store, records());
    store.reader().index_cdrs(300).unwrap();
    store.write_out().unwrap();

    let dir = TempDir::new().unwrap();
    let (engine, store) = open_rocks(&dir);
    let store = store.unbuffered();
    put(&store, records());
    let reader = store.reader();
    reader.index_cdrs(20).unwrap();
    let early = engine.get(Table::CdrIndex, &super::progress_key(GROUP)).unwrap().unwrap();
    assert_eq!(backlog(&reader, 90), IndexState { indexed: 90, more: true });
    let mut crash = EngineBatch::new();
    crash.put(Table::CdrIndex, super::progress_key(GROUP), early);
    engine.write(crash, Durability::State).unwrap();
    let ended_from = Some(record(10).ended_at);
    let ended_before = Some(record(150).ended_at);
    let tenant = Some("acme".into());
    let query = CdrQuery { tenant, ended_from, ended_before, ..CdrQuery::default() };
    let expected: Vec<_> = records().filter(|cdr| query.matches(cdr)).map(|cdr| cdr.id).collect();
    assert_eq!(ids(&reader, query), expected);
    assert!(!reader.is_settled());
    while backlog(&reader, 70).more {}
    assert_eq!(backlog(&reader, 70), IndexState { indexed: 0, more: false });
    assert!(reader.is_settled());
    assert_eq!(entries(&*engine), entries(&memory));
}

#[test]
fn installing_an_older_snapshot_discards_the_index() {
    let engine = MemoryEngine::new();
    let (store, dir) = open(&engine);
    put(&store, (0..9).map(record));
    let snapshots = SnapshotStore::open(dir.path()).unwrap();
    let file = store.build_snapshot(&snapshots).unwrap();
    put(&store, (9..20).map(record));
    assert_eq!(store.reader().index_cdrs(15).unwrap().indexed, 15);
    let sorted = store.reader().sort_cdr_backlog(100).unwrap();
    store.install_snapshot(&snapshots, &file).unwrap();
    assert_eq!(
        store.reader().index_cdr_backlog(sorted).unwrap().indexed,
        0,
        "the staged backlog is stale"
    );
    let acme = CdrQuery { tenant: Some("acme".into()), ..CdrQuery::default() };
    let before = ids(&store.reader(), acme.clone());
    assert_eq!(store.reader().index_cdrs(100).unwrap().indexed, 9, "the index must be rebuilt");
    assert_eq!(ids(&store.reader(), acme), before);
}

#[test]
fn the_index_contains_no_plaintext() {
    let engine = MemoryEngine::new();
    let (store, _dir) = open(&engine);
    put(&store, (0..50).map(record));
    store.reader().index_cdrs(100).unwrap();
    store.write_out().unwrap();
    let mut all = Vec::new();
    let range = KeyRange { from: &[], to: &[0xff] };
    let forward = ScanOrder::Forward;
    crate::engine::Read::scan(&engine, Table::CdrIndex, range, forward, &mut |key, value| {
        all.extend_from_slice(key);
        all.extend_from_slice(value);
        ControlFlow::Continue(())
    })
    .unwrap();
    assert!(all.len() > 50 * 17);
    for plaintext in ["4930", "acme", "call-", "there"] {
        assert!(
            !all.windows(plaintext.len()).any(|bytes| bytes == plaintext.as_bytes()),
            "{plaintext}"
        );
    }
}

#[test]
fn compaction_drops_the_entries_of_purged_cdrs() {
    let dir = TempDir::new().unwrap();
    let (engine, store) = open_rocks(&dir);
    put(&store, (0..90).map(record));
    let reader = store.reader();
    reader.index_cdrs(100).unwrap();
    store.flush().unwrap();
    let entries = || {
        let mut count = 0;
        let range = KeyRange { from: &[0, 3, 2], to: &[0, 4] };
        let forward = ScanOrder::Forward;
        crate::engine::Read::scan(&*engine, Table::CdrIndex, range, forward, &mut |_, _| {
            count += 1;
            ControlFlow::Continue(())
        })
        .unwrap();
        count
    };
    let before = entries();
    let floor = record(60).id;
    let mut batch = store.batch();
    batch.purge_cdrs(floor).unwrap();
    batch.put_cdr_retention(&CdrRetention { floor, ..CdrRetention::default() }).unwrap();
    batch.commit(b"purged").unwrap();
    assert_eq!(reader.flush_purge().unwrap(), floor);
    reader.compact_cdrs(floor, false).unwrap();
    assert_eq!(entries(), before, "the periodic compaction must not rewrite the index");
    // No indexing has run since the purge, as happens on a full disk.
    reader.compact_cdrs(floor, true).unwrap();
    assert_eq!(entries() * 3, before);
    assert_eq!(ids(&reader, CdrQuery::default()).len(), 30);
}

#[test]
fn the_oldest_cdrs_respect_the_cutoff_the_limit_and_the_sink_cursor() {
    let (store, _dir) = open(&MemoryEngine::new());
    let records: Vec<_> = (0..20).map(record).collect();
    put(&store, records.clone());
    let reader = store.reader();
    let cutoff = CdrCutoff::Expired(records[4].ended_at);
    let oldest = reader.oldest_cdrs(cutoff, None, 100, false).unwrap();
    assert_eq!((oldest.records, oldest.before > records[3].id), (4, true));
    assert!(oldest.before <= records[4].id);
    assert_eq!(reader.oldest_cdrs(cutoff, None, 2, false).unwrap().records, 2, "the limit applies");
    assert_eq!(reader.oldest_cdrs(cutoff, Some(records[1].id), 9, false).unwrap().records, 2);
    assert_eq!(
        reader.oldest_cdrs(CdrCutoff::Expired(Millis(0)), None, 9, false).unwrap().records,
        0
    );
}

fn purge(store: &StateStore, floor: CdrId) {
    let mut batch = store.batch();
    batch.purge_cdrs(floor).unwrap();
    batch.put_cdr_retention(&CdrRetention { floor, ..CdrRetention::default() }).unwrap();
    batch.commit(b"purged").unwrap();
}

#[test]
fn the_index_finds_and_counts_the_oldest_cdrs_without_reading_them() {
    let records: Vec<_> = (0..1_500).map(|n| dated(n, if n < 3 { DECADE_MS } else { 0 })).collect();
    let clock = ClockReading { now: records[1_499].ended_at, offset: UtcOffset(0) };
    let (store, _dir) = open(&MemoryEngine::new());
    put(&store, records.clone());
    store.reader().index_cdrs(1_480).unwrap();
    for first in [0, 333] {
        purge(&store, records[first].id);
        for (young, last) in [(700, None), (1_000, Some(611)), (1_000, Some(999)), (1_499, None)] {
            let before = records[young].ended_at;
            let last = last.map(|n: usize| records[n].id);
            for cutoff in [CdrCutoff::Expired(before), CdrCutoff::Date { before, clock }] {
                let is_old =
                    |cdr: &&Cdr| cutoff.includes(cdr) && last.is_none_or(|id| cdr.id <= id);
                let old: Vec<_> = records[first..].iter().take_while(is_old).collect();
                let found = store.reader().oldest_cdrs(cutoff, last, 100, false).unwrap();
                assert_eq!(found.records, old.len() as u64, "{first} {young} {cutoff:?}");
                assert_eq!(found.before, super::successor(old.last().unwrap().id));
            }
        }
    }
}

#[test]
fn searches_cross_segments_and_a_purge_deletes_whole_ones() {
    let engine = MemoryEngine::new();
    let (store, _dir) = open(&engine);
    let records: Vec<_> = (0..1_500).map(record).collect();
    put(&store, records.clone());
    let reader = store.reader();
    reader.index_cdrs(1_400).unwrap();
    let queries = [
        CdrQuery { call_id: Some("call-1290@there".into()), ..CdrQuery::default() },
        CdrQuery { tenant: Some("globex".into()), ..CdrQuery::default() },
        CdrQuery {
            tenant: Some("acme".into()),
            caller: Some("+49301001".parse().unwrap()),
            ..CdrQuery::default()
        },
    ];
    for (first, oldest_entry) in [(0, 0), (700, 512)] {
        purge(&store, records[first].id);
        reader.flush_purge().unwrap();
        for query in &queries {
            let expected = records[first..].iter().filter(|cdr| query.matches(cdr));
            let expected: Vec<_> = expected.map(|cdr| cdr.id).collect();
            assert!(!expected.is_empty());
            assert_eq!(ids(&reader, query.clone()), expected, "{query:?}");
        }
        let mut indexed = Vec::new();
        let range = KeyRange { from: &[0, 3, super::TERMS], to: &[0, 4] };
        let visit = &mut |key: &[u8], _: &[u8]| {
            indexed.extend(super::terms::id_of(key));
            ControlFlow::Continue(())
        };
        crate::engine::Read::scan(&engine, Table::CdrIndex, range, ScanOrder::Forward, visit)
            .unwrap();
        assert_eq!(indexed.iter().min(), Some(&records[oldest_entry].id));
    }
}

#[test]
fn a_purge_frees_disk_space_although_a_view_delays_it_and_a_crash_interrupts_it() {
    let dir = TempDir::new().unwrap();
    let file_bytes = || -> u64 {
        let files = std::fs::read_dir(dir.path().join("db")).unwrap().flatten();
        let tables = files.filter(|file| file.path().extension() == Some("sst".as_ref()));
        tables.filter_map(|file| file.metadata().ok()).map(|metadata| metadata.len()).sum()
    };
    let (engine, store) = open_rocks(&dir);
    let reader = store.reader();
    let all = KeyRange { from: &[0], to: &[1] };
    for first in (0..8_000).step_by(2_000) {
        put(&store, (first..first + 2_000).map(typical));
        while backlog(&reader, 2_000).more {}
        store.flush().unwrap();
        // As in a large database, the files are below level 0 and do not overlap.
        engine.compact(Table::Cdrs, all).unwrap();
    }
    let full = file_bytes();
    let all_cdrs = engine.stored_bytes(Table::Cdrs, all);
    let floor = typical(6_000).id;
    let view = engine.view();
    purge(&store, floor);
    assert_eq!(reader.flush_purge().unwrap(), floor);
    assert!(!reader.drop_cdr_files(floor).unwrap());
    let oldest = crate::tables::cdrs::key(GROUP, typical(0).id);
    assert!(view.get(Table::Cdrs, &oldest).unwrap().is_some(), "a backup must lose nothing");
    drop(view);
    assert!(reader.drop_cdr_files(floor).unwrap());
    assert!(engine.stored_bytes(Table::Cdrs, all) < all_cdrs / 2, "without any compaction");
    drop((reader, store, engine));

    let (_engine, store) = open_rocks(&dir);
    let reader = store.reader();
    assert!(reader.purged_space().unwrap().freed_before < floor);
    assert_eq!(reader.flush_purge().unwrap(), floor);
    assert!(reader.drop_cdr_files(floor).unwrap());
    reader.compact_cdrs(floor, true).unwrap();
    reader.finish_purge(floor).unwrap();
    assert_eq!(reader.purged_space().unwrap().freed_before, floor);
    assert!(file_bytes() < full / 2, "{} of {full} bytes are left", file_bytes());
    let kept: Vec<_> = (6_000..8_000).map(|n| typical(n).id).collect();
    assert_eq!(ids(&reader, CdrQuery::default()), kept, "the CDR at the floor is kept too");
    let call = CdrQuery { call_id: Some(typical(6_000).caller_call_id), ..CdrQuery::default() };
    assert_eq!(ids(&reader, call), [floor]);
}

const DECADE_MS: i64 = 315_576_000_000;

/// Returns a CDR that was written while UTC was `offset_ms` ahead of the cluster clock.
fn dated(n: u64, offset_ms: i64) -> Cdr {
    let cdr = record(n);
    let utc_offset = UtcOffset(offset_ms);
    Cdr { ended_at: utc_offset.to_utc(cdr.ended_at), utc_offset, ..cdr }
}

#[test]
fn cdrs_dated_in_the_future_block_neither_purges_nor_the_time_index() {
    let (store, _dir) = open(&MemoryEngine::new());
    let records: Vec<_> = (0..600).map(|n| dated(n, if n < 3 { DECADE_MS } else { 0 })).collect();
    put(&store, records.clone());
    let reader = store.reader();
    let before = records[4].ended_at;
    let now = records[599].ended_at;
    let clock = ClockReading { now, offset: UtcOffset(0) };
    for cutoff in [CdrCutoff::Expired(before), CdrCutoff::Date { before, clock }] {
        assert_eq!(reader.oldest_cdrs(cutoff, None, 100, false).unwrap().records, 4);
    }
    reader.index_cdrs(1_000).unwrap();
    let ended_from = Some(records[504].ended_at);
    let ended_before = Some(records[507].ended_at);
    let query = CdrQuery { ended_from, ended_before, scan_limit: 100, ..CdrQuery::default() };
    let page = reader.cdrs(&query).unwrap();
    assert_eq!((&page.cdrs[..], page.next), (&records[504..507], None));
}

#[test]
fn searches_by_date_are_complete_after_many_clock_steps() {
    let (store, _dir) = open(&MemoryEngine::new());
    let offset = |n: u64| i64::try_from(n / 10 * 7_919 % 41).unwrap() * 9_000 - 150_000;
    let records: Vec<_> = (0..600).map(|n| dated(n, offset(n))).collect();
    put(&store, records.clone());
    store.reader().index_cdrs(1_000).unwrap();
    for from in (800_000..1_700_000).step_by(13_000) {
        let ended_from = Some(Millis(from));
        let ended_before = Some(Millis(from + 20_000));
        let query = CdrQuery { ended_from, ended_before, ..CdrQuery::default() };
        let expected = records.iter().filter(|cdr| query.matches(cdr)).map(|cdr| cdr.id);
        assert_eq!(ids(&store.reader(), query.clone()), expected.collect::<Vec<_>>());
    }
}

/// Measures the disk usage and query latency of a million CDRs.
#[test]
#[ignore = "benchmark: run with --run-ignored in the release profile on an idle machine"]
fn measure_a_million_records() {
    const MILLION: u64 = 1_000_000;
    let dir = TempDir::new().unwrap();
    let db = dir.path().join("db");
    let (_, store) = open_rocks(&dir);
    let reader = store.reader();
    let clock = Stopwatch::start();
    for first in (0..MILLION).step_by(1_000) {
        put(&store, (first..first + 1_000).map(typical));
    }
    eprintln!("write: {:?} per CDR", clock.each(MILLION));
    let clock = Stopwatch::start();
    while backlog(&reader, 100_000).more {}
    eprintln!("index: {:?} per CDR", clock.each(MILLION));
    store.flush().unwrap();
    let mebibytes = size_of(&db) >> 20;
    eprintln!("on disk: {mebibytes} MiB");
    let middle = Millis(typical(MILLION / 2).ended_at.0);
    let mut slowest = std::time::Duration::ZERO;
    for (name, query) in queries(middle) {
        let cold = Stopwatch::start();
        let found = reader.cdrs(&query).unwrap();
        let cold = cold.each(1);
        let warm = Stopwatch::start();
        assert_eq!(reader.cdrs(&query).unwrap(), found);
        let warm = warm.each(1);
        slowest = slowest.max(warm);
        let more = if found.next.is_some() { "more" } else { "all" };
        eprintln!("{name}: {} found ({more}), first {cold:?}, again {warm:?}", found.cdrs.len());
    }
    assert!(mebibytes < 400, "{mebibytes} MiB");
    assert!(slowest < std::time::Duration::from_millis(10), "{slowest:?}");
}

/// Returns typical operator queries.
fn queries(middle: Millis) -> Vec<(&'static str, CdrQuery)> {
    vec![
        ("all", CdrQuery::default()),
        ("time", CdrQuery { ended_from: Some(middle), ..CdrQuery::default() }),
        (
            "tenant, time",
            CdrQuery {
                tenant: Some("tenant-7".into()),
                ended_from: Some(middle),
                ended_before: Some(middle.plus_ms(3_600_000)),
                ..CdrQuery::default()
            },
        ),
        (
            "caller",
            CdrQuery {
                caller: Some(typical(4_711).caller().parse().unwrap()),
                ..CdrQuery::default()
            },
        ),
        (
            "caller's country",
            CdrQuery { caller: Some("+49*".parse().unwrap()), ..CdrQuery::default() },
        ),
        (
            "callee's area",
            CdrQuery { callee: Some("+44201*".parse().unwrap()), ..CdrQuery::default() },
        ),
        (
            "callee's block",
            CdrQuery { callee: Some("+44201234*".parse().unwrap()), ..CdrQuery::default() },
        ),
        (
            "tenant, caller, callee",
            CdrQuery {
                tenant: Some("tenant-7".into()),
                caller: Some("+491*".parse().unwrap()),
                callee: Some("+442*".parse().unwrap()),
                ..CdrQuery::default()
            },
        ),
        (
            "Call-ID",
            CdrQuery { call_id: Some(typical(777_777).caller_call_id), ..CdrQuery::default() },
        ),
    ]
}

/// Returns a realistic CDR, drawn from 50 tenants, 200,000 callers and 2,000,000 callees.
fn typical(n: u64) -> Cdr {
    let mixed = n.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 20;
    let mut record = cdr(1_000 + n / 8, u32::try_from(n % 8).unwrap());
    record.tenant = format!("tenant-{}", mixed % 50).as_str().into();
    record.from = format!("sip:+49{:09}@192.0.2.17:5060", 100_000_000 + mixed % 200_000 * 4_001);
    record.to = format!("sip:+44{:010}@198.51.100.3", 2_000_000_000 + mixed / 7 % 2_000_000 * 49);
    record.caller_call_id =
        format!("{:08x}-{mixed:011x}@192.0.2.17", n.wrapping_mul(2_654_435_761));
    record.callee_call_id = format!("hl0007{mixed:016x}c");
    record.call.nonce = mixed;
    record.started_at = Millis(1_700_000_000_000 + n * 7_776);
    record.admitted_at = record.started_at;
    record.answered_at = Some(record.started_at.plus_ms(4_000 + mixed % 9_000));
    record.duration_ms = mixed % 300_000;
    record.ended_at = record.answered_at.unwrap().plus_ms(record.duration_ms);
    record
}

struct Stopwatch(std::time::Instant);

impl Stopwatch {
    #[expect(clippy::disallowed_methods, reason = "a benchmark needs the real clock")]
    fn start() -> Self {
        Self(std::time::Instant::now())
    }

    fn each(&self, count: u64) -> std::time::Duration {
        self.0.elapsed() / u32::try_from(count).unwrap()
    }
}

fn size_of(dir: &std::path::Path) -> u64 {
    let files = std::fs::read_dir(dir).unwrap();
    files.map(|file| file.unwrap().metadata().unwrap().len()).sum()
}

#[test]
fn a_purge_also_removes_earlier_cdrs_of_the_same_batch() {
    let engine = MemoryEngine::new();
    let (store, _dir) = open(&engine);
    put(&store, (0..4).map(record));
    let mut batch = store.batch();
    batch.put_cdr(&record(4)).unwrap();
    batch.put_cdr(&record(5)).unwrap();
    batch.purge_cdrs(record(5).id).unwrap();
    batch.put_cdr(&record(6)).unwrap();
    batch.commit(b"mark").unwrap();
    assert_eq!(ids(&store.reader(), CdrQuery::default()), [record(5).id, record(6).id]);
}

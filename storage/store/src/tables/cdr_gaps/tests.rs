//! Tests in which nodes install snapshots, fetch missing CDRs from each other and lose power. No
//! node may return a list with a hole, and all must end up with the same CDRs.

use std::assert_matches;
use std::sync::Arc;

use holdline_model::privacy::CdrErasure;
use holdline_model::{Cdr, CdrId, CdrRange, CdrRetention, GroupId, LostCdrs, Millis, State as _};
use proptest::prelude::*;
use tempfile::TempDir;

use super::{CdrBatch, CdrBatchError};
use crate::StateStore;
use crate::engine::hooked::power_cut;
use crate::engine::{KeyRange, MemoryEngine, Read as _, ScanOrder, Table};
use crate::formats::samples::cdr;
use crate::snapshot::{SnapshotFile, SnapshotStore};
use crate::tables::{CdrQuery, CdrReadError, StateReader};

const GROUP: GroupId = GroupId(5);

/// A simplified log entry.
#[derive(Clone, Copy, Debug)]
enum Entry {
    /// Writes this many CDRs.
    Records(u32),
    /// Purges the CDRs before this ID.
    Purge(CdrId),
    /// Records these CDRs as lost.
    Lose(CdrRange),
    /// Erases fields from a CDR.
    Erase(CdrErasure),
}

struct GapsNode {
    engine: MemoryEngine,
    dir: Arc<TempDir>,
    snapshots: SnapshotStore,
    state: StateStore,
}

impl GapsNode {
    fn new() -> Self {
        Self::open(MemoryEngine::new(), Arc::new(TempDir::new().unwrap()))
    }

    fn open(engine: MemoryEngine, dir: Arc<TempDir>) -> Self {
        let snapshots = SnapshotStore::open(dir.path()).unwrap();
        let state = StateStore::open(Arc::new(engine.clone()), GROUP, &snapshots).unwrap();
        Self { engine, dir, snapshots, state }
    }

    /// Simulates a power failure, which loses all unflushed data.
    fn crash(&self) -> Self {
        Self::open(self.engine.crash(), Arc::clone(&self.dir))
    }

    fn reader(&self) -> StateReader {
        self.state.reader()
    }

    /// Returns the number of applied entries.
    fn applied(&self) -> usize {
        self.state
            .applied()
            .map_or(0, |mark| usize::from(u16::from_be_bytes(mark.try_into().unwrap())))
    }

    fn apply(&self, log: &[Entry]) {
        for (at, entry) in log.iter().enumerate().skip(self.applied()) {
            let mut batch = self.state.batch();
            match *entry {
                Entry::Records(records) => {
                    (0..records).for_each(|n| batch.put_cdr(&cdr(at as u64, n)).unwrap());
                }
                Entry::Purge(floor) => {
                    batch.purge_cdrs(floor).unwrap();
                    batch
                        .put_cdr_retention(&CdrRetention { floor, ..CdrRetention::default() })
                        .unwrap();
                }
                Entry::Erase(erasure) => {
                    batch.put_keyed(&CdrErasure::key(erasure.id), &erasure).unwrap()
                }
                Entry::Lose(range) => {
                    let mut retention = batch.cdr_retention().unwrap();
                    retention.lost.push(LostCdrs { range, at: Millis(1), accepted: false });
                    batch.put_cdr_retention(&retention).unwrap();
                }
            }
            batch.commit(&u16::try_from(at + 1).unwrap().to_be_bytes()).unwrap();
        }
    }

    fn install_from(&self, other: &Self) {
        let received = self.receive_from(other);
        self.state.install_snapshot(&self.snapshots, &received).unwrap();
    }

    /// Installs a snapshot, with a power failure after `writes` writes.
    fn half_install_from(&self, other: &Self, writes: usize) -> Self {
        let received = self.receive_from(other);
        self.state.write_out().unwrap();
        let cutting = power_cut(writes, &self.engine);
        let state = StateStore::open(cutting, GROUP, &self.snapshots).unwrap();
        let installed = state.install_snapshot(&self.snapshots, &received);
        assert!(installed.is_err() || writes > 3);
        self.crash()
    }

    fn receive_from(&self, other: &Self) -> SnapshotFile {
        let built = other.state.build_snapshot(&other.snapshots).unwrap();
        let mut receiver = self.snapshots.receive(GROUP).unwrap();
        receiver.write(0, &built.read_chunk(0, usize::MAX).unwrap()).unwrap();
        receiver.finish().unwrap()
    }

    /// Fetches the next batch for the first gap from `other`.
    fn batch_from(&self, other: &Self, max_bytes: usize) -> Option<CdrBatch> {
        let gap = *self.reader().cdr_gaps().first()?;
        other.reader().cdr_batch(gap, max_bytes).unwrap()
    }

    /// Pages through all CDRs. Also returns the error that ended the listing, if any.
    fn list(&self) -> (Vec<Cdr>, Option<CdrReadError>) {
        let mut all = Vec::new();
        let mut query = CdrQuery { limit: 3, ..CdrQuery::default() };
        loop {
            match self.reader().cdrs(&query) {
                Ok(page) => {
                    all.extend(page.cdrs);
                    assert!(
                        page.next.is_none() || page.next > query.after,
                        "the cursor must advance"
                    );
                    query.after = page.next;
                    if page.next.is_none() {
                        return (all, None);
                    }
                }
                Err(error) => return (all, Some(error)),
            }
        }
    }

    fn stored(&self) -> Vec<(Vec<u8>, Vec<u8>)> {
        self.state.write_out().unwrap();
        let mut all = Vec::new();
        let range = KeyRange { from: &[], to: &[0xff; 32] };
        let mut visit = |key: &[u8], value: &[u8]| {
            all.push((key.to_vec(), value.to_vec()));
            std::ops::ControlFlow::Continue(())
        };
        self.engine.scan(Table::Cdrs, range, ScanOrder::Forward, &mut visit).unwrap();
        all
    }
}

/// Returns the CDRs that result from applying `log`.
fn records(log: &[Entry]) -> Vec<Cdr> {
    let mut all = Vec::new();
    for (at, entry) in log.iter().enumerate() {
        match *entry {
            Entry::Records(records) => all.extend((0..records).map(|n| cdr(at as u64, n))),
            Entry::Erase(erasure) => {
                all.iter_mut().filter(|cdr| cdr.id == erasure.id).for_each(|cdr| erasure.apply(cdr))
            }
            Entry::Purge(floor) => all.retain(|cdr: &Cdr| cdr.id >= floor),
            Entry::Lose(range) => all.retain(|cdr: &Cdr| !range.contains(cdr.id)),
        }
    }
    all
}

fn check(node: &GapsNode, log: &[Entry]) {
    let wanted = records(&log[..node.applied()]);
    let (shown, rejected) = node.list();
    match rejected {
        None => assert_eq!(shown, wanted),
        Some(CdrReadError::Missing(gap)) => {
            let before = wanted.iter().filter(|cdr| cdr.id < gap.from);
            assert!(before.eq(&shown), "{gap}");
            assert!(node.reader().cdr_gaps().contains(&gap));
        }
        Some(error) => panic!("{error}"),
    }
}

#[derive(Clone, Debug)]
enum Step {
    Write(u32),
    /// Purges this percentage of the existing CDRs.
    Purge(usize),
    Apply(usize),
    Install {
        node: usize,
        from: usize,
        /// The number of writes before a power failure.
        cut: Option<usize>,
    },
    Fill {
        node: usize,
        from: usize,
        max_bytes: usize,
    },
    Index(usize),
    Flush(usize),
    Crash(usize),
}

fn any_step() -> impl Strategy<Value = Step> {
    let node = 0_usize..3;
    let behind = 1_usize..3;
    prop_oneof![
        3 => (0_u32..5).prop_map(Step::Write),
        1 => (0_usize..101).prop_map(Step::Purge),
        2 => node.clone().prop_map(Step::Apply),
        3 => (behind.clone(), node.clone(), prop::option::of(0_usize..8)).prop_map(|(node, from, cut)| Step::Install { node, from, cut }),
        6 => (behind, node.clone(), 1_usize..900)
            .prop_map(|(node, from, max_bytes)| Step::Fill { node, from, max_bytes }),
        1 => node.clone().prop_map(Step::Index),
        1 => node.clone().prop_map(Step::Flush),
        1 => node.prop_map(Step::Crash),
    ]
}

fn take(step: &Step, nodes: &mut [GapsNode], log: &mut Vec<Entry>) {
    match *step {
        Step::Write(records) => log.push(Entry::Records(records)),
        Step::Purge(percent) => {
            let all = records(log);
            let last = all.get((all.len() * percent / 100).saturating_sub(1));
            let before = last.map(|cdr| CdrId { position: cdr.id.position + 1, ..cdr.id });
            log.extend(before.map(Entry::Purge));
        }
        Step::Apply(node) => nodes[node].apply(log),
        // The first node always has the whole log.
        Step::Install { node, from, cut } if nodes[from].applied() > nodes[node].applied() => {
            match cut {
                None => nodes[node].install_from(&nodes[from]),
                Some(writes) => nodes[node] = nodes[node].half_install_from(&nodes[from], writes),
            }
        }
        Step::Install { .. } => {}
        Step::Fill { node, from, max_bytes } => {
            if let Some(batch) = nodes[node].batch_from(&nodes[from], max_bytes) {
                nodes[node].reader().fill_cdr_gap(&batch).unwrap();
            }
        }
        Step::Index(node) => {
            nodes[node].reader().index_cdrs(4).unwrap();
        }
        Step::Flush(node) => nodes[node].state.flush().unwrap(),
        Step::Crash(node) => nodes[node] = nodes[node].crash(),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(150))]

    #[test]
    fn no_node_returns_a_hole_and_all_converge(steps in prop::collection::vec(any_step(), 1..60)) {
        let mut nodes = vec![GapsNode::new(), GapsNode::new(), GapsNode::new()];
        let mut log = Vec::new();
        for step in &steps {
            take(step, &mut nodes, &mut log);
            nodes.iter().for_each(|node| check(node, &log));
        }
        nodes.iter().for_each(|node| node.apply(&log));
        for node in &nodes[1..] {
            while let Some(batch) = node.batch_from(&nodes[0], 500) {
                node.reader().fill_cdr_gap(&batch).unwrap();
            }
            prop_assert_eq!(node.reader().cdr_gaps(), []);
            prop_assert_eq!(node.list().0, records(&log));
            prop_assert_eq!(node.stored(), nodes[0].stored());
        }
    }
}

/// Returns a node with 40 CDRs, and a node that has installed its snapshot and is missing them.
fn pair() -> (GapsNode, GapsNode, Vec<Entry>) {
    let full = GapsNode::new();
    let empty = GapsNode::new();
    let log = vec![Entry::Records(4); 10];
    full.apply(&log);
    empty.install_from(&full);
    (full, empty, log)
}

#[test]
fn filling_a_gap_is_safe_across_a_power_failure_at_any_write() {
    let (full, lacking, log) = pair();
    lacking.state.flush().unwrap();
    let mut cuts = 0;
    for cut in 0.. {
        let left = lacking.crash();
        let cutting = StateStore::open(power_cut(cut, &left.engine), GROUP, &left.snapshots);
        let reader = cutting.unwrap().unbuffered().reader();
        let mut failed = false;
        while let Some(gap) = reader.cdr_gaps().first().filter(|_| !failed) {
            let batch = full.reader().cdr_batch(*gap, 700).unwrap().unwrap();
            failed = reader.fill_cdr_gap(&batch).is_err();
        }
        let left = left.crash();
        check(&left, &log);
        if !failed {
            assert_eq!(left.reader().cdr_gaps(), [], "a filled gap must be durable");
            assert_eq!(left.stored(), full.stored());
            break;
        }
        cuts += 1;
    }
    assert!(cuts > 4, "{cuts}");
}

#[test]
fn a_modified_batch_is_rejected() {
    let (full, lacking, _) = pair();
    let batch = lacking.batch_from(&full, 2_000).unwrap();
    let change = |change: fn(&mut CdrBatch)| {
        let mut changed = batch.clone();
        change(&mut changed);
        changed
    };
    let with_new_checksum = |changed: CdrBatch| CdrBatch::new(changed.range, changed.records);
    for changed in [
        change(|batch| batch.checksum ^= 1),
        change(|batch| drop(batch.records.remove(1))),
        change(|batch| batch.range.to.index += 1),
        with_new_checksum(change(|batch| batch.records.swap(0, 1))),
        with_new_checksum(change(|batch| batch.records[1].1 = batch.records[0].1.clone())),
        with_new_checksum(change(|batch| batch.range.from = batch.records[1].0)),
    ] {
        let rejected = lacking.reader().fill_cdr_gap(&changed);
        assert_matches!(rejected, Err(CdrBatchError::Corrupt(_)), "{changed:?}");
    }
    assert_eq!(lacking.stored(), []);
}

#[test]
fn missing_purged_and_unapplied_cdrs_are_not_served() {
    let (full, lacking, mut log) = pair();
    let gap = lacking.reader().cdr_gaps()[0];
    assert_eq!(lacking.reader().cdr_batch(gap, 9).unwrap(), None, "missing on the source too");
    assert_eq!(
        GapsNode::new().reader().cdr_batch(gap, 9).unwrap(),
        None,
        "not applied on the source yet"
    );
    log.push(Entry::Purge(CdrId { index: 3, position: 2 }));
    full.apply(&log);
    assert_eq!(lacking.batch_from(&full, 9), None, "purged on the source");
    lacking.apply(&log);
    let batch = lacking.batch_from(&full, usize::MAX).unwrap();
    assert_eq!((batch.range.from, batch.records.len()), (CdrId { index: 3, position: 2 }, 26));
}

#[test]
fn a_cursor_behind_a_purge_reports_the_purged_range() {
    let node = GapsNode::new();
    node.apply(&[Entry::Records(9), Entry::Purge(CdrId { index: 0, position: 5 })]);
    let after = |position| {
        let after = Some(CdrId { index: 0, position });
        node.reader().cdrs(&CdrQuery { after, ..CdrQuery::default() })
    };
    assert_eq!(
        after(4).unwrap().cdrs.len(),
        4,
        "a cursor at the last purged CDR has missed nothing"
    );
    let error = after(3).unwrap_err().to_string();
    assert_eq!(error, "CDRs after 0.3 were purged, up to 0.4");
}

#[test]
fn retention_stops_at_a_gap_unless_forced() {
    let (_, lacking, mut log) = pair();
    log.push(Entry::Records(2));
    lacking.apply(&log);
    let all = holdline_model::CdrCutoff::Expired(Millis(u64::MAX));
    let oldest = |forced| lacking.reader().oldest_cdrs(all, None, 9, forced).unwrap();
    assert_eq!((oldest(false).records, oldest(true).records), (0, 2));
    assert_eq!((oldest(false).gap.is_some(), oldest(true).gap), (true, None));
}

#[test]
fn a_filled_gap_survives_a_power_failure() {
    let (full, lacking, _) = pair();
    while let Some(batch) = lacking.batch_from(&full, 2_000) {
        lacking.reader().fill_cdr_gap(&batch).unwrap();
    }
    let left = lacking.crash();
    assert_eq!((left.reader().cdr_gaps(), left.stored()), (Vec::new(), full.stored()));
}

fn range(from: u64, to: u64) -> CdrRange {
    CdrRange { from: CdrId { index: from, position: 0 }, to: CdrId { index: to, position: 0 } }
}

fn fetch(node: &GapsNode, from: &GapsNode, wanted: CdrRange) {
    from.state.write_out().unwrap();
    let batch = from.reader().cdr_batch(wanted, usize::MAX).unwrap().unwrap();
    node.reader().fill_cdr_gap(&batch).unwrap();
}

#[test]
fn the_middle_of_a_gap_can_be_filled() {
    let (full, lacking, _) = pair();
    let whole = lacking.reader().cdr_gaps()[0];
    fetch(&lacking, &full, range(3, 5));
    lacking.reader().flush_cdrs().unwrap();
    let lacking = lacking.crash();
    let rest = CdrRange { from: range(3, 5).to, ..whole };
    assert_eq!(lacking.reader().cdr_gaps(), [range(0, 3), rest]);
    assert_eq!(lacking.stored().len(), 8);
}

#[test]
fn a_lost_range_holds_up_no_list_index_purge_or_new_node() {
    for kept in [range(0, 4), range(6, 10)] {
        let (full, survivor, mut log) = pair();
        fetch(&survivor, &full, kept);
        let [lost] = survivor.reader().cdr_gaps()[..] else { panic!("expected one gap") };
        log.push(Entry::Lose(lost));
        survivor.apply(&log);
        survivor.state.flush().unwrap();
        let new = GapsNode::new();
        new.install_from(&survivor);
        while let Some(batch) = new.batch_from(&survivor, 500) {
            new.reader().fill_cdr_gap(&batch).unwrap();
        }
        let check = |node: &GapsNode| {
            let reader = node.reader();
            assert_eq!(reader.cdr_gaps(), []);
            assert_eq!(node.list().0, records(&log));
            assert_eq!(reader.index_cdrs(99).unwrap().indexed, 16);
            assert!(reader.is_settled());
            let all = holdline_model::CdrCutoff::Expired(Millis(u64::MAX));
            assert_eq!(reader.oldest_cdrs(all, None, 99, false).unwrap().records, 16);
            assert_eq!(reader.cdr_batch(lost, 9).unwrap(), None, "not served as an empty range");
        };
        check(&survivor);
        check(&survivor.crash());
        check(&new);
    }
}

#[test]
fn an_erasure_reaches_every_copy_of_a_cdr() {
    let original = cdr(0, 1);
    let callee = Cdr { to: "tel:+4930123456".to_owned(), ..original.clone() };
    let erasure = "+4930123456"
        .parse::<holdline_model::privacy::PersonalNumber>()
        .unwrap()
        .find_in(&callee)
        .unwrap();
    let log = [Entry::Records(3), Entry::Erase(erasure), Entry::Records(1)];
    let [leader, down, behind, empty] = [(); 4].map(|()| GapsNode::new());
    for node in [&leader, &down, &behind] {
        node.apply(&log[..1]);
        node.state.write_out().unwrap();
        node.reader().index_cdrs(9).unwrap();
    }
    leader.apply(&log);
    // One node keeps its old copy through a snapshot, and another fetches an old copy.
    for node in [&down, &empty] {
        node.install_from(&leader);
        for source in [&behind, &leader] {
            if let Some(batch) = node.batch_from(source, usize::MAX) {
                node.reader().fill_cdr_gap(&batch).unwrap();
            }
        }
    }
    behind.apply(&log);
    for node in [&leader, &down.crash(), &behind, &empty] {
        let (cdrs, error) = node.list();
        assert!(error.is_none() && cdrs.len() == 4);
        assert_eq!((cdrs[1].callee(), &cdrs[0], &cdrs[2]), ("erased", &cdr(0, 0), &cdr(0, 2)));
        assert_eq!((cdrs[1].caller(), &cdrs[1].rating), (original.caller(), &original.rating));
        assert_eq!(node.stored(), leader.stored());
        let query = CdrQuery { callee: "erased".parse().ok(), ..CdrQuery::default() };
        assert_eq!(node.reader().cdrs(&query).unwrap().cdrs, cdrs[1..2]);
    }
}

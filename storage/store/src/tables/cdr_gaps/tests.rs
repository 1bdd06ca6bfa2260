//! Nodes that come back by snapshots, fetch what they lack from each other and lose power on the way: none ever
//! shows a list with a hole, and in the end all have the same records.

use std::sync::Arc;

use holdline_model::{Cdr, CdrId, CdrRetention, GroupId, Millis, State as _};
use proptest::prelude::*;
use tempfile::TempDir;

use super::{CdrLot, LotError};
use crate::engine::{KeyRange, MemoryEngine, Read as _, ScanOrder, Table};
use crate::formats::samples::cdr;
use crate::snapshot::tests::PowerCut;
use crate::snapshot::{SnapshotFile, SnapshotStore};
use crate::tables::{CdrQuery, CdrReadError, StateReader, StateStore};

const GROUP: GroupId = GroupId(5);

/// An entry of the log.
#[derive(Clone, Copy, Debug)]
enum Entry {
    /// So many records.
    Records(u32),
    /// Records before this one go.
    Purge(CdrId),
}

struct GapsNode {
    engine: MemoryEngine,
    folder: Arc<TempDir>,
    snapshots: SnapshotStore,
    state: StateStore,
}

impl GapsNode {
    fn new() -> Self {
        Self::open(MemoryEngine::new(), Arc::new(TempDir::new().unwrap()))
    }

    fn open(engine: MemoryEngine, folder: Arc<TempDir>) -> Self {
        let snapshots = SnapshotStore::open(folder.path()).unwrap();
        let state = StateStore::open(Arc::new(engine.clone()), GROUP, &snapshots).unwrap();
        Self { engine, folder, snapshots, state }
    }

    /// The power fails: what was not flushed is gone.
    fn crash(&self) -> Self {
        Self::open(self.engine.crash(), Arc::clone(&self.folder))
    }

    fn reader(&self) -> StateReader {
        self.state.reader()
    }

    /// Entries applied.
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
                    batch.put_cdr_retention(&CdrRetention { floor, ..CdrRetention::default() }).unwrap();
                }
            }
            batch.commit(&u16::try_from(at + 1).unwrap().to_be_bytes()).unwrap();
        }
    }

    fn install_from(&self, other: &Self) {
        let received = self.receive_from(other);
        self.state.install_snapshot(&self.snapshots, &received).unwrap();
    }

    /// The same; the power fails after so many writes.
    fn half_install_from(&self, other: &Self, writes: usize) -> Self {
        let received = self.receive_from(other);
        self.state.write_out().unwrap();
        let cutting = PowerCut::after(writes, &self.engine);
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

    /// The next lot of the first gap.
    fn lot_from(&self, other: &Self, max_bytes: usize) -> Option<CdrLot> {
        let gap = *self.reader().cdr_gaps().first()?;
        other.state.write_out().unwrap();
        other.reader().cdr_lot(gap, max_bytes).unwrap()
    }

    /// All records that it shows, page by page, and why it shows no more.
    fn list(&self) -> (Vec<Cdr>, Option<CdrReadError>) {
        let (mut all, mut query) = (Vec::new(), CdrQuery { limit: 3, ..CdrQuery::default() });
        loop {
            match self.reader().cdrs(&query) {
                Ok(page) => {
                    all.extend(page.cdrs);
                    assert!(page.next.is_none() || page.next > query.after, "a page gets on");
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

/// What a log says there is.
fn records(log: &[Entry]) -> Vec<Cdr> {
    let mut all = Vec::new();
    for (at, entry) in log.iter().enumerate() {
        match *entry {
            Entry::Records(records) => all.extend((0..records).map(|n| cdr(at as u64, n))),
            Entry::Purge(floor) => all.retain(|cdr: &Cdr| cdr.id >= floor),
        }
    }
    all
}

fn check(node: &GapsNode, log: &[Entry]) {
    let wanted = records(&log[..node.applied()]);
    let (shown, refused) = node.list();
    match refused {
        None => assert_eq!(shown, wanted),
        Some(CdrReadError::Lacking(gap)) => {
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
    /// This part of what there is, in percent.
    Purge(usize),
    Apply(usize),
    Install {
        node: usize,
        from: usize,
        /// The power fails after so many writes.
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
    let (node, behind) = (0_usize..3, 1_usize..3);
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
            if let Some(lot) = nodes[node].lot_from(&nodes[from], max_bytes) {
                nodes[node].reader().fill_cdr_gap(&lot).unwrap();
            }
        }
        Step::Index(node) => {
            nodes[node].state.write_out().unwrap();
            nodes[node].reader().index_cdrs(4).unwrap();
        }
        Step::Flush(node) => nodes[node].state.flush().unwrap(),
        Step::Crash(node) => nodes[node] = nodes[node].crash(),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(150))]

    #[test]
    fn no_node_shows_a_hole_and_all_get_everything(steps in prop::collection::vec(any_step(), 1..60)) {
        let (mut nodes, mut log) = (vec![GapsNode::new(), GapsNode::new(), GapsNode::new()], Vec::new());
        for step in &steps {
            take(step, &mut nodes, &mut log);
            nodes.iter().for_each(|node| check(node, &log));
        }
        nodes.iter().for_each(|node| node.apply(&log));
        for node in &nodes[1..] {
            while let Some(lot) = node.lot_from(&nodes[0], 500) {
                node.reader().fill_cdr_gap(&lot).unwrap();
            }
            prop_assert_eq!(node.reader().cdr_gaps(), []);
            prop_assert_eq!(node.list().0, records(&log));
            prop_assert_eq!(node.stored(), nodes[0].stored());
        }
    }
}

/// A node with 40 records, and one that has installed its snapshot and lacks them.
fn pair() -> (GapsNode, GapsNode, Vec<Entry>) {
    let (full, empty) = (GapsNode::new(), GapsNode::new());
    let log = vec![Entry::Records(4); 10];
    full.apply(&log);
    empty.install_from(&full);
    (full, empty, log)
}

#[test]
fn a_gap_that_is_filled_while_the_power_fails_is_filled_again_or_durable() {
    let (full, lacking, log) = pair();
    lacking.state.flush().unwrap();
    let mut cuts = 0;
    for cut in 0.. {
        let left = lacking.crash();
        let cutting = StateStore::open(PowerCut::after(cut, &left.engine), GROUP, &left.snapshots);
        let reader = cutting.unwrap().reader();
        let mut failed = false;
        while let Some(gap) = reader.cdr_gaps().first().filter(|_| !failed) {
            let lot = full.reader().cdr_lot(*gap, 700).unwrap().unwrap();
            failed = reader.fill_cdr_gap(&lot).is_err();
        }
        let left = left.crash();
        check(&left, &log);
        if !failed {
            assert_eq!(left.reader().cdr_gaps(), [], "what is filled is durable");
            assert_eq!(left.stored(), full.stored());
            break;
        }
        cuts += 1;
    }
    assert!(cuts > 4, "{cuts}");
}

#[test]
fn a_lot_that_was_changed_on_the_way_is_refused() {
    let (full, lacking, _) = pair();
    let lot = lacking.lot_from(&full, 2_000).unwrap();
    let change = |change: fn(&mut CdrLot)| {
        let mut changed = lot.clone();
        change(&mut changed);
        changed
    };
    let sealed_again = |changed: CdrLot| CdrLot::new(changed.range, changed.records);
    for changed in [
        change(|lot| lot.checksum ^= 1),
        change(|lot| drop(lot.records.remove(1))),
        change(|lot| lot.range.to.index += 1),
        sealed_again(change(|lot| lot.records.swap(0, 1))),
        sealed_again(change(|lot| lot.records[1].1 = lot.records[0].1.clone())),
        sealed_again(change(|lot| lot.range.from = lot.records[1].0)),
    ] {
        let refused = lacking.reader().fill_cdr_gap(&changed);
        assert!(matches!(refused, Err(LotError::Damaged(_))), "{changed:?}");
    }
    assert_eq!(lacking.stored(), []);
}

#[test]
fn nobody_sends_what_it_lacks_has_purged_or_has_not_reached() {
    let (full, lacking, mut log) = pair();
    let gap = lacking.reader().cdr_gaps()[0];
    assert_eq!(lacking.reader().cdr_lot(gap, 9).unwrap(), None, "it lacks it, too");
    assert_eq!(GapsNode::new().reader().cdr_lot(gap, 9).unwrap(), None, "it has not come so far");
    log.push(Entry::Purge(CdrId { index: 3, position: 2 }));
    full.apply(&log);
    assert_eq!(lacking.lot_from(&full, 9), None, "purged: the purge will come here, too");
    lacking.apply(&log);
    let lot = lacking.lot_from(&full, usize::MAX).unwrap();
    assert_eq!((lot.range.from, lot.records.len()), (CdrId { index: 3, position: 2 }, 26));
}

#[test]
fn whoever_goes_on_behind_a_purge_is_told_what_is_gone() {
    let node = GapsNode::new();
    node.apply(&[Entry::Records(9), Entry::Purge(CdrId { index: 0, position: 5 })]);
    let after = |position| {
        let after = Some(CdrId { index: 0, position });
        node.reader().cdrs(&CdrQuery { after, ..CdrQuery::default() })
    };
    assert_eq!(after(4).unwrap().cdrs.len(), 4, "the last one that went was known");
    let error = after(3).unwrap_err().to_string();
    assert_eq!(error, "call detail records after 0.3 were purged, up to 0.4");
}

#[test]
fn retention_stops_before_a_gap_unless_it_is_given_up() {
    let (_, lacking, mut log) = pair();
    log.push(Entry::Records(2));
    lacking.apply(&log);
    let oldest = |forced| lacking.reader().oldest_cdrs(Millis(u64::MAX), None, 9, forced).unwrap();
    assert_eq!((oldest(false).records, oldest(true).records), (0, 2));
}

#[test]
fn what_was_filled_is_there_after_a_power_cut() {
    let (full, lacking, _) = pair();
    while let Some(lot) = lacking.lot_from(&full, 2_000) {
        lacking.reader().fill_cdr_gap(&lot).unwrap();
    }
    let left = lacking.crash();
    assert_eq!((left.reader().cdr_gaps(), left.stored()), (Vec::new(), full.stored()));
}

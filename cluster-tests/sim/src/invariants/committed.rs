//! Invariants: when a node applies an entry, it is durable on a quorum, and it is never truncated.
//! Nodes with the same applied index have the same state.
//!
//! Only the disks count, and not what the leader knows, because an owner may apply an entry first.
//!
//! The checker replays the log into a reference state, using the production state machine. The hash
//! of a node's checkpoint at entry `i` must equal the reference hash after entry `i`, so a node that
//! skips, repeats or reorders an entry is detected. The calls in its memory are compared too.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use holdline_model::{CallChange, Command, GroupId, NodeId, Reply};
use holdline_raft::{Replay, applied_index, entry_voters};
use holdline_storage::{LogStore, SnapshotStore, StateReader, StateStore};
use tempfile::TempDir;

use super::balance::Charges;
use crate::config;
use crate::disk::{Disk, DiskObserver, StateHash};
use crate::net::HostId;

/// The durable log entries of all nodes, and the reference state.
#[derive(Debug)]
pub struct Committed {
    /// The voters of the last membership replayed. A joint membership has two sets.
    pub voters: Vec<BTreeSet<NodeId>>,
    /// The log that each node opened last, including the entries that it has not synced.
    pub logs: BTreeMap<HostId, LogStore>,
    replay: Replay,
    disk: Disk,
    /// The index of the last entry replayed.
    index: Option<u64>,
    /// For each index, the distinct entries and the nodes that store each.
    entries: BTreeMap<u64, BTreeMap<Bytes, BTreeSet<HostId>>>,
    /// The entries that were replayed.
    replayed: BTreeMap<u64, Bytes>,
    /// The reference state's hash after each entry.
    hashes: BTreeMap<u64, StateHash>,
    /// The applied mark of each entry, which names its leader.
    marks: BTreeMap<u64, Vec<u8>>,
    /// The number of admissions that reached the log after they had expired.
    pub expired_admissions: usize,
    /// The charges of the tenant that pays for its calls.
    pub charges: Charges,
    /// The snapshot directory that the state store requires.
    _dir: TempDir,
}

fn is_admission(command: &Command) -> bool {
    matches!(command, Command::Call(call) if matches!(call.change, CallChange::Admit(_)))
}

/// Ignores the writes of the reference state.
struct NoObserver;

impl DiskObserver for NoObserver {
    fn durable(&self, _host: HostId, _index: u64, _entry: &Bytes) {}
    fn removed(&self, _host: HostId, _from: u64, _to: u64, _purged: bool) {}
    fn stored(&self, _host: HostId, _mark: &[u8], _hash: StateHash) {}
    fn published_early(&self, _host: HostId) {}
    fn opened(&self, _host: HostId, _state: StateReader, _log: LogStore) {}
    fn observe(&self, _host: HostId) {}
}

impl Committed {
    /// Creates an empty log for a cluster of `nodes` nodes.
    ///
    /// # Errors
    /// Fails if the reference state cannot be created.
    pub fn new(nodes: usize) -> anyhow::Result<Self> {
        let dir = crate::os::unseeded(tempfile::tempdir)?;
        let snapshots = SnapshotStore::open(dir.path())?;
        let disk = Disk::new(HostId(usize::MAX), Arc::new(NoObserver));
        // It never crashes, and a flush after each entry would copy its tables.
        disk.lie();
        let state = StateStore::open(Arc::new(disk.clone()), GroupId(0), &snapshots)?;
        Ok(Self {
            voters: vec![(0..nodes).map(config::node_id).collect()],
            logs: BTreeMap::new(),
            replay: Replay::new(state),
            disk,
            index: None,
            entries: BTreeMap::new(),
            replayed: BTreeMap::new(),
            hashes: BTreeMap::new(),
            marks: BTreeMap::new(),
            expired_admissions: 0,
            charges: Charges::default(),
            _dir: dir,
        })
    }

    /// Returns a reader of the reference state.
    #[must_use]
    pub fn reader(&self) -> StateReader {
        self.replay.reader()
    }

    /// Returns the index of the last entry replayed.
    #[must_use]
    pub fn index(&self) -> u64 {
        self.index.unwrap_or(0)
    }

    /// Records that an entry is durable on a node.
    pub fn durable(&mut self, host: HostId, index: u64, entry: &Bytes) {
        self.entries.entry(index).or_default().entry(entry.clone()).or_default().insert(host);
    }

    /// Returns the index of the last entry that is durable on a node.
    #[must_use]
    pub fn last_durable(&self, host: HostId) -> Option<u64> {
        self.entries.iter().rev().find_map(|(index, versions)| {
            versions.values().any(|hosts| hosts.contains(&host)).then_some(*index)
        })
    }

    /// Records that entries were removed from a node's log. Truncating an applied entry is a
    /// violation; truncating a conflicting entry or purging is not.
    pub fn removed(&mut self, host: HostId, from: u64, to: u64, purged: bool) -> Option<String> {
        let mut violation = None;
        for (index, versions) in self.entries.range_mut(from..to.max(from)) {
            for (entry, hosts) in versions.iter_mut() {
                let applied = self.replayed.get(index) == Some(entry);
                if hosts.remove(&host) && applied && !purged && violation.is_none() {
                    violation = Some(format!(
                        "committed: {host} truncated entry {index}, which was applied"
                    ));
                }
            }
        }
        violation
    }

    /// Checks the entries up to a node's applied mark. Returns the accepted commands that no node had
    /// applied before.
    ///
    /// # Errors
    /// Describes the violation.
    pub fn applied(&mut self, host: HostId, mark: &[u8]) -> Result<Vec<(Command, Reply)>, String> {
        let index = applied_index(mark).map_err(|error| format!("committed: {host}: {error}"))?;
        let mut accepted = Vec::new();
        while self.index.is_none_or(|applied| applied < index) {
            let next = self.index.map_or(0, |applied| applied + 1);
            let entry = self.on_quorum(next).ok_or_else(|| {
                format!("committed: {host} applied entry {next}, which is not durable on a quorum")
            })?;
            let replayed = self.replay.apply(&entry);
            let replayed = replayed.map_err(|error| format!("committed: entry {next}: {error}"))?;
            self.expired_admissions +=
                replayed.expired.iter().filter(|command| is_admission(command)).count();
            let followed = self.charges.follow(&self.reader());
            followed.map_err(|error| format!("committed: entry {next}: {error}"))?;
            accepted.extend(replayed.accepted().cloned());
            self.index = Some(replayed.index);
            self.hashes.insert(replayed.index, self.disk.state_hash());
            self.marks.extend(self.reader().applied().map(|mark| (next, mark)));
            self.replayed.insert(next, entry);
            if let Some(voters) = replayed.voters {
                self.voters = voters;
            }
        }
        if self.marks.get(&index).is_none_or(|expected| expected != mark) {
            return Err(format!("committed: {host} applied another entry {index} than the quorum"));
        }
        Ok(accepted)
    }

    /// Compares a node's tables with the reference. Call [`Committed::applied`] first.
    #[must_use]
    pub fn compare_tables(&self, host: HostId, mark: &[u8], hash: StateHash) -> Option<String> {
        let index = applied_index(mark).ok()?;
        let is_equal = self.hashes.get(&index)?.matches(hash);
        (!is_equal).then(|| format!("committed: the state of {host} diverged at entry {index}"))
    }

    /// Compares the calls of a node that has applied the last entry with the reference.
    #[must_use]
    pub fn compare_calls(&self, host: HostId, state: &StateReader) -> Option<String> {
        let reference = self.reader();
        let mut slots = reference.slots().into_iter().map(|record| record.slot);
        let slot = slots.find(|slot| {
            state.encoded_calls_of_slot(*slot) != reference.encoded_calls_of_slot(*slot)
        })?;
        let index = self.index();
        Some(format!("committed: the calls of {host} in slot {slot} diverged at entry {index}"))
    }

    /// Returns the entry that a quorum stores at the next index.
    fn on_quorum(&self, index: u64) -> Option<Bytes> {
        let versions = self.entries.get(&index)?;
        let mut all = versions.iter();
        let found = all.find(|(_, hosts)| is_quorum(&self.voters, hosts));
        let found = found.or_else(|| {
            versions.iter().find(|(entry, hosts)| {
                self.memberships_from(index, entry).iter().any(|voters| is_quorum(voters, hosts))
            })
        });
        found.map(|(entry, _)| entry.clone())
    }

    /// Returns the memberships at or after `index` in the logs that have `entry` there. A leader uses
    /// a membership as soon as it has appended it: before the sync, and for earlier entries too.
    fn memberships_from(&self, index: u64, entry: &Bytes) -> Vec<Vec<BTreeSet<NodeId>>> {
        self.logs
            .values()
            .filter_map(|log| log.read(index..u64::MAX, usize::MAX).ok())
            .filter(|tail| tail.first().is_some_and(|(_, first)| first == entry))
            .flatten()
            .filter_map(|(_, bytes)| entry_voters(&bytes))
            .collect()
    }
}

/// Returns whether `hosts` include a majority of the voters, in both halves of a joint membership.
fn is_quorum(membership: &[BTreeSet<NodeId>], hosts: &BTreeSet<HostId>) -> bool {
    membership.iter().all(|voters| {
        let votes = hosts.iter().filter(|host| voters.contains(&config::node_id(host.0)));
        votes.count() * 2 > voters.len()
    })
}

#[cfg(test)]
mod tests {
    use holdline_model::Format;
    use holdline_storage::{LogOptions, MemoryEngine};

    use super::*;

    const NODES: [HostId; 3] = [HostId(0), HostId(1), HostId(2)];

    fn committed() -> Committed {
        Committed::new(NODES.len()).unwrap()
    }

    /// Returns an empty entry: version, term 1, node 1, index, kind.
    fn entry(index: u8) -> Bytes {
        Bytes::from(vec![Format::OLDEST.0, 1, 1, index, 0])
    }

    fn mark(index: u8) -> [u8; 4] {
        [Format::OLDEST.0, 1, 1, index]
    }

    #[test]
    fn detects_applying_an_entry_that_is_not_durable_on_a_quorum() {
        let mut committed = committed();
        committed.voters = vec![[0, 1].map(config::node_id).into()];
        // The second of these is a learner.
        for host in [HostId(0), HostId(2)] {
            committed.durable(host, 0, &entry(0));
            let error = committed.applied(HostId(0), &mark(0)).unwrap_err();
            assert!(error.contains("not durable on a quorum"), "{error}");
        }
        committed.durable(HostId(1), 0, &entry(0));
        assert!(committed.applied(HostId(0), &mark(0)).unwrap().is_empty());
        let of_term_two = [Format::OLDEST.0, 2, 1, 0];
        assert!(committed.applied(HostId(2), &of_term_two).unwrap_err().contains("another entry"));
    }

    /// Returns a log with `first` and a membership of the nodes 1 to 3, neither of them synced.
    fn log_with_three_voters(first: Bytes) -> LogStore {
        // The header, one set of three voters, and three members.
        let mut membership = vec![Format::OLDEST.0, 1, 1, 1, 2, 1, 3, 1, 2, 3, 3];
        for node in 1..=3 {
            // The ID, the address 10.0.0.x:1, the PoP and the role.
            membership.extend([node, 0, 0, 10, 0, 0, node, 1, 1, b'a', 0]);
        }
        let engine = Arc::new(MemoryEngine::new());
        let options = LogOptions::default();
        let log = LogStore::open_without_thread(engine, GroupId(0), options, Box::new(|| {}));
        let log = log.unwrap();
        log.append(vec![(0, first), (1, Bytes::from(membership))], Box::new(|_| {})).unwrap();
        log
    }

    #[test]
    fn an_unsynced_membership_counts_for_the_entries_before_it_in_its_log() {
        let mut committed = Committed::new(4).unwrap();
        committed.logs.insert(HostId(0), log_with_three_voters(entry(0)));
        committed.durable(HostId(1), 0, &entry(0));
        assert_eq!(committed.on_quorum(0), None, "an unsynced copy of the entry does not count");
        committed.durable(HostId(2), 0, &entry(0));
        assert_eq!(committed.on_quorum(0), Some(entry(0)));
        let of_term_two = Bytes::from(vec![Format::OLDEST.0, 2, 1, 0, 0]);
        committed.logs.insert(HostId(0), log_with_three_voters(of_term_two));
        assert_eq!(committed.on_quorum(0), None, "the membership follows another entry");
    }

    #[test]
    fn a_joint_membership_needs_a_majority_of_both_halves() {
        let joint: [BTreeSet<NodeId>; 2] =
            [[0, 1, 2], [0, 3, 4]].map(|half| half.map(config::node_id).into());
        assert!(!is_quorum(&joint, &BTreeSet::from([0, 1].map(HostId))));
        assert!(is_quorum(&joint, &BTreeSet::from([0, 1, 3].map(HostId))));
    }

    #[test]
    fn detects_a_diverged_state_and_a_truncated_applied_entry() {
        let mut committed = committed();
        for host in &NODES[..2] {
            committed.durable(*host, 0, &entry(0));
        }
        committed.durable(HostId(2), 0, &entry(1));
        assert!(committed.applied(HostId(0), &mark(0)).unwrap().is_empty());
        let error = committed.compare_tables(HostId(0), &mark(0), StateHash::default()).unwrap();
        assert!(error.contains("diverged"), "{error}");
        assert_eq!(committed.compare_tables(HostId(1), &mark(0), committed.hashes[&0]), None);
        assert_eq!(committed.removed(HostId(2), 0, 1, false), None, "it was never committed");
        assert_eq!(committed.removed(HostId(1), 0, 1, true), None, "purging is allowed");
        assert!(committed.removed(HostId(0), 0, 1, false).is_some());
    }
}

//! Invariants: an applied entry is durable on a majority and is never truncated, and nodes with the
//! same applied index have the same state.
//!
//! The checker replays the log into a reference state, using the production state machine. A node's
//! state hash after entry `i` must equal the reference hash after entry `i`, so a node that skips,
//! repeats or reorders an entry is detected immediately.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use holdline_model::{CallChange, Command, GroupId, Reply};
use holdline_raft::{Replay, applied_index};
use holdline_storage::{SnapshotStore, StateReader, StateStore};
use tempfile::TempDir;

use super::balance::Charges;
use crate::disk::{Disk, DiskObserver, StateHash};
use crate::net::HostId;

/// The durable log entries of all nodes, and the reference state.
#[derive(Debug)]
pub struct Committed {
    nodes: usize,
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
    fn applied(&self, _host: HostId, _mark: &[u8], _hash: StateHash) {}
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
        let state = StateStore::open(Arc::new(disk.clone()), GroupId(0), &snapshots)?;
        let state = state.unbuffered();
        Ok(Self {
            nodes,
            replay: Replay::new(state),
            disk,
            index: None,
            entries: BTreeMap::new(),
            replayed: BTreeMap::new(),
            hashes: BTreeMap::new(),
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

    /// Checks a node's state at an applied mark. Returns the accepted commands that no node had
    /// applied before.
    ///
    /// # Errors
    /// Describes the violation.
    pub fn applied(
        &mut self,
        host: HostId,
        mark: &[u8],
        hash: StateHash,
    ) -> Result<Vec<(Command, Reply)>, String> {
        let index = applied_index(mark).map_err(|error| format!("committed: {host}: {error}"))?;
        let mut accepted = Vec::new();
        while self.index.is_none_or(|applied| applied < index) {
            let next = self.index.map_or(0, |applied| applied + 1);
            let entry = self.majority(next).ok_or_else(|| {
                format!(
                    "committed: {host} applied entry {next}, which is not durable on a majority"
                )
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
            self.replayed.insert(next, entry);
        }
        match self.hashes.get(&index) {
            Some(expected) if !expected.matches(hash) => {
                Err(format!("committed: the state of {host} diverged at entry {index}"))
            }
            Some(_) => Ok(accepted),
            None => {
                Err(format!("committed: {host} applied entry {index}, which was never replayed"))
            }
        }
    }

    fn majority(&self, index: u64) -> Option<Bytes> {
        let versions = self.entries.get(&index)?;
        let held = |(entry, hosts): (&Bytes, &BTreeSet<HostId>)| {
            (hosts.len() * 2 > self.nodes).then(|| entry.clone())
        };
        versions.iter().find_map(held)
    }
}

#[cfg(test)]
mod tests {
    use holdline_model::Format;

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
    fn detects_applying_an_entry_that_is_not_durable_on_a_majority() {
        let mut committed = committed();
        committed.durable(HostId(0), 0, &entry(0));
        assert!(
            committed
                .applied(HostId(0), &mark(0), StateHash::default())
                .unwrap_err()
                .contains("not durable on a majority")
        );
    }

    #[test]
    fn detects_a_diverged_state_and_a_truncated_applied_entry() {
        let mut committed = committed();
        for host in &NODES[..2] {
            committed.durable(*host, 0, &entry(0));
        }
        committed.durable(HostId(2), 0, &entry(1));
        let error = committed.applied(HostId(0), &mark(0), StateHash::default()).unwrap_err();
        assert!(error.contains("diverged"), "{error}");
        let hash = committed.hashes[&0];
        assert!(committed.applied(HostId(1), &mark(0), hash).unwrap().is_empty());
        assert_eq!(committed.removed(HostId(2), 0, 1, false), None, "it was never committed");
        assert_eq!(committed.removed(HostId(1), 0, 1, true), None, "purging is allowed");
        assert!(committed.removed(HostId(0), 0, 1, false).is_some());
    }
}

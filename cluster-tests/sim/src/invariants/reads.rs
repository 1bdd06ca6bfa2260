//! Invariant: a linearizable read includes every entry that any node had applied when it began.
//!
//! The reads that matter begin just after an early commit, when the leader's commit index is behind
//! an entry on which an owner has acted (docs/adr/0025).

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use crate::config;
use crate::host::Host;
use crate::invariants::checker::Checker;

/// Counts the early commits, and starts reads on all nodes.
#[derive(Debug, Default)]
pub struct Reads {
    /// How often a follower applied an entry before its leader knew that it was committed.
    pub early_commits: usize,
    checked: Arc<AtomicUsize>,
    last_ms: u64,
}

impl Reads {
    /// Observes a step in which `first` applied an entry that no other node had applied.
    pub fn applied_by(&mut self, first: &Host, now_ms: u64, hosts: &[Host], checker: &Checker) {
        let required = checker.applied();
        let is_early = leader_commit(first, hosts).is_some_and(|index| index < required);
        self.early_commits += usize::from(is_early);
        if now_ms < self.last_ms + if is_early { EARLY_APART_MS } else { APART_MS } {
            return;
        }
        self.last_ms = now_ms;
        for host in hosts {
            let Some(started) = host.started() else { continue };
            let id = host.id;
            let checker = checker.clone();
            let checked = Arc::clone(&self.checked);
            host.spawn(async move {
                // It may fail during a fault.
                let Ok(()) = started.raft.linearize(LIMIT).await else { return };
                checked.fetch_add(1, Ordering::Relaxed);
                if started.raft.applied_index() < Some(required) {
                    checker.report(format!("{now_ms} ms: reads: {id} missed entry {required}"));
                }
            });
        }
    }

    /// Returns the number of reads that succeeded.
    #[must_use]
    pub fn checked(&self) -> usize {
        self.checked.load(Ordering::Relaxed)
    }
}

/// Returns the commit index of another node that `follower` follows, if it still leads.
fn leader_commit(follower: &Host, hosts: &[Host]) -> Option<u64> {
    let (id, _) = follower.started()?.raft.leadership().borrow().leader.clone()?;
    let leader = hosts.iter().find(|host| config::node_id(host.id.0) == id)?;
    if leader.id == follower.id {
        return None;
    }
    let status = leader.within(|started, _| started.raft.status())?;
    status.committed.filter(|_| status.leader == Some(id))
}

/// The shortest time from one round of reads to the next.
const APART_MS: u64 = 1_000;
/// The same if the next follows an early commit.
const EARLY_APART_MS: u64 = 200;
/// The time limit of a read.
const LIMIT: Duration = Duration::from_secs(1);

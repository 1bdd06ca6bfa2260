//! Linearizable reads on any node, and the staleness of local reads.
//!
//! For a linearizable read, the node requests the commit index from the leader, which responds once
//! a quorum has confirmed its leadership. The node waits until it has applied that index and then
//! reads its own state, which now includes everything committed before the request. A follower may
//! have committed an entry before the leader knows of it (`proposal::early`), so the index also
//! covers every entry that the leader has reported as synced.
//!
//! Each node also requests the commit index twice a second, relying on the leader's lease instead
//! of a quorum round. The age of its state is the time since the last such request whose index it
//! has applied. On a partitioned node, the age keeps growing.

use std::time::Duration;

use openraft::raft::ReadPolicy;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::clock;
use crate::handle::RaftHandle;
use crate::leadership::Leadership;
use crate::network::peers::{Lane, Peers};
use crate::wire::{ReadIndexRequest, ReadIndexResponse};

/// A linearizable read is not possible at the moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    #[error("no leader with a quorum responded within {} ms", within.as_millis())]
    NoQuorum { within: Duration },
    /// The leader responded, but this node has not applied the index in time.
    #[error("this node has not caught up with entry {index} within {} ms", within.as_millis())]
    Behind { index: u64, within: Duration },
}

impl RaftHandle {
    /// Waits until this node's state includes everything that was committed before the call.
    ///
    /// # Errors
    /// [`ReadError`] if that takes longer than `within`.
    pub async fn linearize(&self, within: Duration) -> Result<(), ReadError> {
        let started = clock::now();
        let end = started + within;
        let index = loop {
            let left = end.saturating_duration_since(clock::now());
            if let Some(index) = self.read_index(left, false).await {
                break index;
            }
            if clock::now() + PAUSE >= end {
                return Err(ReadError::NoQuorum { within });
            }
            sleep(PAUSE).await;
        };
        if !self.wait_for_apply(index, end.saturating_duration_since(clock::now())).await {
            return Err(ReadError::Behind { index, within });
        }
        self.shared.fresh.at_least(started);
        Ok(())
    }

    /// Returns an upper bound on the staleness of this node's state, or `None` if it has not been
    /// up to date since startup.
    #[must_use]
    pub fn state_age(&self) -> Option<Duration> {
        let fresh = self.shared.fresh.get()?;
        Some(clock::now().saturating_duration_since(fresh))
    }

    /// Requests the read index from the current leader.
    async fn read_index(&self, within: Duration, on_lease: bool) -> Option<u64> {
        let leadership: Leadership = self.shared.leadership.borrow().clone();
        if leadership.is_me {
            return timeout(within, here(self, on_lease)).await.ok()?;
        }
        let (leader, address) = leadership.leader?;
        let peers: &Peers = &self.shared.peers;
        if peers.is_cut(leader) {
            return None;
        }
        let request = peers.envelope(leader, ReadIndexRequest { on_lease });
        let mut client = peers.client(&address, Lane::Control);
        let response = timeout(within, client.read_index(request)).await.ok()?.ok()?.into_inner();
        match response {
            ReadIndexResponse::At(index) => Some(index),
            ReadIndexResponse::NotNow => None,
        }
    }

    /// Waits until the entry at `index` is visible in this node's state. Returns false if that takes
    /// longer than `within`. Cancel-safe.
    pub async fn wait_for_apply(&self, index: u64, within: Duration) -> bool {
        let applied = async {
            loop {
                let advanced = self.shared.applied.advanced();
                if self.applied_index() >= Some(index) {
                    return;
                }
                advanced.await;
            }
        };
        timeout(within, applied).await.is_ok()
    }
}

/// Returns the read index once this node has confirmed that it is the leader.
pub(crate) async fn here(handle: &RaftHandle, on_lease: bool) -> Option<u64> {
    let reported = handle.shared.early.last_reported();
    let policy = if on_lease { ReadPolicy::LeaseRead } else { ReadPolicy::ReadIndex };
    let linearizer = handle.shared.raft.get_read_linearizer(policy).await.ok()?;
    // Log IDs are ordered by term first, so a report from an earlier term does not count.
    reported.max(Some(*linearizer.read_log_id().log_id())).map(|entry| entry.index)
}

/// Requests the read index twice a second, and records when the state was up to date.
pub(crate) async fn watch_freshness(
    handle: RaftHandle,
    mut leadership: watch::Receiver<Leadership>,
    cancel: CancellationToken,
) {
    loop {
        let started = clock::now();
        if let Some(index) = handle.read_index(INTERVAL, true).await
            && handle.wait_for_apply(index, INTERVAL).await
        {
            handle.shared.fresh.at_least(started);
        }
        tokio::select! {
            () = cancel.cancelled() => return,
            () = sleep(INTERVAL) => {}
            changed = leadership.changed() => if changed.is_err() { return },
        }
    }
}

/// The delay between attempts to get the read index.
const PAUSE: Duration = Duration::from_millis(20);

/// The interval between staleness checks.
const INTERVAL: Duration = Duration::from_millis(500);

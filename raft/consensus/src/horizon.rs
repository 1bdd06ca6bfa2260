//! The maximum age of a proposal.
//!
//! The leader writes into each entry the commit index of [`MAX_AGE`] ago, by its own monotonic
//! clock. Apply rejects a proposal whose proposer had not seen that index. Every node tracks the
//! index, so that a new leader knows it at once.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use crate::clock;
use crate::committed::CommitMarks;
use crate::leadership::RaftObserver;

/// The commit index of [`MAX_AGE`] ago, or 0 if it is unknown. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct LocalHorizon(Arc<AtomicU64>);

impl LocalHorizon {
    pub(crate) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    pub(crate) fn advance(&self, index: u64) {
        self.0.fetch_max(index, Ordering::Relaxed);
    }

    /// Follows the commit index until `cancel` is triggered.
    pub(crate) async fn track(self, observer: RaftObserver, cancel: CancellationToken) {
        let mut marks = CommitMarks::default();
        loop {
            let now = clock::now();
            marks.record(now, observer.committed().unwrap_or(0), MAX_AGE);
            self.advance(marks.due(now, MAX_AGE).unwrap_or(0));
            tokio::select! {
                () = tokio::time::sleep(MAX_AGE / 20) => {}
                () = cancel.cancelled() => return,
            }
        }
    }
}

/// Twice the default `propose_timeout`, so that a proposal normally expires only after its proposer
/// has given up, and well below the 32 s for which rejections by limits are remembered.
const MAX_AGE: Duration = Duration::from_secs(10);

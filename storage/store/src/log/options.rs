//! Memory limits of the log.

use std::num::NonZeroUsize;

use serde::{Deserialize, Serialize};

/// Limits on the log's entry cache and write queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct LogOptions {
    /// Maximum number of written entries cached for replication.
    pub tail_entries: usize,
    /// Maximum size of the written entries cached for replication, in bytes.
    pub tail_bytes: usize,
    /// Maximum number of queued changes. Callers block while the queue is full.
    pub queue_jobs: NonZeroUsize,
    /// Maximum size of the queued changes, in bytes. Callers block while the queue is full.
    pub queue_bytes: NonZeroUsize,
}

impl Default for LogOptions {
    fn default() -> Self {
        Self {
            tail_entries: 8192,
            tail_bytes: 32 << 20,
            queue_jobs: NonZeroUsize::new(4096).unwrap_or(NonZeroUsize::MIN),
            queue_bytes: NonZeroUsize::new(64 << 20).unwrap_or(NonZeroUsize::MIN),
        }
    }
}

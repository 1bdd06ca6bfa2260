//! Detects a disk that is slow to complete log syncs, or has stopped.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdline_storage::{LogError, OnDurable};
use parking_lot::Mutex;

use crate::clock;

/// The writes that are not yet durable. They complete in order. Clones share state.
#[derive(Clone, Debug, Default)]
pub(crate) struct PendingSyncs {
    times: Arc<Mutex<SyncTimes>>,
    #[cfg(test)]
    stall: Arc<Mutex<()>>,
}

#[derive(Debug, Default)]
struct SyncTimes {
    /// The start of each pending write, oldest first.
    started: VecDeque<Instant>,
    /// How long the last completed write took.
    last: Duration,
}

impl PendingSyncs {
    /// Registers a write, which counts as pending until the returned callback is called.
    pub(crate) fn register(
        &self,
        then: impl FnOnce(Result<(), LogError>) + Send + 'static,
    ) -> OnDurable {
        let pending = self.clone();
        self.times.lock().started.push_back(clock::now());
        Box::new(move |outcome| {
            #[cfg(test)]
            drop(pending.stall());
            pending.complete();
            then(outcome);
        })
    }

    fn complete(&self) {
        let mut times = self.times.lock();
        if let Some(since) = times.started.pop_front() {
            times.last = clock::now().saturating_duration_since(since);
        }
    }

    /// Returns how long the last write took, or the age of a pending one if that is more.
    pub(crate) fn latency(&self) -> Duration {
        let last = self.times.lock().last;
        last.max(self.oldest().unwrap_or_default())
    }

    /// Keeps writes from completing until the guard is dropped.
    #[cfg(test)]
    pub(crate) fn stall(&self) -> parking_lot::MutexGuard<'_, ()> {
        self.stall.lock()
    }

    /// Returns how long the oldest pending write has been pending.
    pub(crate) fn oldest(&self) -> Option<Duration> {
        let since = self.times.lock().started.front().copied()?;
        Some(clock::now().saturating_duration_since(since))
    }
}

//! Detects a disk that has stopped completing log syncs.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdline_storage::{LogError, OnDurable};
use parking_lot::Mutex;

use crate::clock;

/// The start times of the writes that are not yet durable, oldest first. Writes complete in order.
/// Clones share state.
#[derive(Clone, Debug, Default)]
pub(crate) struct PendingSyncs(Arc<Mutex<VecDeque<Instant>>>);

impl PendingSyncs {
    /// Registers a write, which counts as pending until the returned callback is called.
    pub(crate) fn register(
        &self,
        then: impl FnOnce(Result<(), LogError>) + Send + 'static,
    ) -> OnDurable {
        let pending = self.clone();
        self.0.lock().push_back(clock::now());
        Box::new(move |outcome| {
            pending.0.lock().pop_front();
            then(outcome);
        })
    }

    /// Returns how long the oldest pending write has been pending.
    pub(crate) fn oldest(&self) -> Option<Duration> {
        let since = self.0.lock().front().copied()?;
        Some(clock::now().saturating_duration_since(since))
    }
}

//! Records a history from concurrent tasks.

use std::sync::Arc;

use parking_lot::Mutex;
use serde::Serialize;
use tokio::time::Instant;

use super::{History, HistoryOp, OpType, Process};

/// A handle for appending to a history. Clones share the history.
#[derive(Clone, Debug)]
pub struct Recorder {
    start: Instant,
    ops: Arc<Mutex<Vec<HistoryOp>>>,
}

impl Default for Recorder {
    fn default() -> Self {
        Self { start: Instant::now(), ops: Arc::default() }
    }
}

impl Recorder {
    /// Returns the start of the run.
    #[must_use]
    pub const fn start(&self) -> Instant {
        self.start
    }

    /// Returns the nanoseconds from the start of the run to `at`.
    #[must_use]
    pub fn nanos(&self, at: Instant) -> u64 {
        u64::try_from(at.saturating_duration_since(self.start).as_nanos()).unwrap_or(u64::MAX)
    }

    /// Records the invocation of a client operation.
    pub fn invoke(&self, process: u64, f: &str, value: &impl Serialize) {
        self.add(OpType::Invoke, Process::Client(process), f, value, None);
    }

    /// Records the completion of a client operation.
    pub fn end(
        &self,
        process: u64,
        ty: OpType,
        f: &str,
        value: &impl Serialize,
        error: Option<String>,
    ) {
        self.add(ty, Process::Client(process), f, value, error);
    }

    /// Records a fact.
    pub fn fact(&self, who: &str, f: &str, value: &impl Serialize) {
        self.add(OpType::Info, Process::named(who), f, value, None);
    }

    fn add(
        &self,
        ty: OpType,
        process: Process,
        f: &str,
        value: &impl Serialize,
        error: Option<String>,
    ) {
        // A value that JSON cannot represent is recorded as `null`.
        let value = serde_json::to_value(value).unwrap_or_default();
        let mut ops = self.ops.lock();
        // Read the clock under the lock, so that index order matches time order.
        let time = self.nanos(Instant::now());
        let index = u64::try_from(ops.len()).unwrap_or(u64::MAX);
        ops.push(HistoryOp { index, time, ty, process, f: f.to_owned(), value, error });
    }

    /// Removes and returns the history so far. The next one keeps the same start.
    #[must_use]
    pub fn take(&self) -> History {
        History { ops: std::mem::take(&mut *self.ops.lock()) }
    }

    /// Returns a copy of the history so far.
    #[must_use]
    pub fn history(&self) -> History {
        History { ops: self.ops.lock().clone() }
    }
}

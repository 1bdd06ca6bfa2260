//! Histories with the fields of Jepsen's: one JSON object per line, in time order.
//!
//! An operation starts with `invoke` and completes with `ok` (it took effect), `fail` (it
//! definitely did not) or `info` (the outcome is unknown). A timeout is always `info`. All other
//! entries are called facts: faults, samples, user agent ledgers and CDRs. Like Jepsen's nemesis
//! operations, they are `info` entries of a named process.
//!
//! The first entry describes the run. A history holds everything that the checkers need, so it can
//! be checked again without the cluster.

mod agent_ledger;
mod file;
mod fold;
mod op;
mod recorder;

pub use agent_ledger::{StrayRecord, dialogs, record_ledger};
pub use file::{HistoryError, read, write};
pub use fold::{Pair, pairs};
pub use op::{HistoryOp, OpType, Process};
pub use recorder::Recorder;

use serde::de::DeserializeOwned;

/// All operations of a run.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct History {
    /// Ordered by index.
    pub ops: Vec<HistoryOp>,
}

impl History {
    /// Returns the facts whose `f` is `f`, with their decoded values. Skips values that do not
    /// decode as `T`.
    pub fn facts<'a, T: DeserializeOwned>(
        &'a self,
        f: &'a str,
    ) -> impl Iterator<Item = (&'a HistoryOp, T)> + 'a {
        let named = |op: &&HistoryOp| matches!(op.process, Process::Named(_));
        self.ops
            .iter()
            .filter(named)
            .filter(move |op| op.f == f)
            .filter_map(|op| op.decode().ok().map(|value| (op, value)))
    }
}

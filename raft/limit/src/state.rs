//! The interface through which `raft/apply` reaches the limits.

use holdline_model::State;

use crate::LimitTable;

/// The replicated state, including the limits.
pub trait LimitState: State {
    /// Reads or modifies the limits. Modifications are persisted with the current batch.
    ///
    /// # Errors
    /// A storage error, which is fatal to the node.
    fn limits<T>(&mut self, act: impl FnOnce(&mut LimitTable) -> T) -> Result<T, Self::Error>;
}

//! The attempts of a call: when each target was sent the INVITE, rang, and gave its final answer.
//!
//! The owner observes them, and they ride on whatever it proposes next: they cost no commit, and nothing hangs on them.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::Name;

/// One INVITE to one target. Times are milliseconds after the call's admission.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrunkAttempt {
    /// Index of the target.
    pub target: u16,
    /// Its trunk.
    pub trunk: Name,
    /// When the INVITE was first sent.
    pub sent_ms: u32,
    /// When the first provisional answer other than 100 came.
    pub rang_ms: Option<u32>,
    /// When its final answer came, or it was given up for its silence; `None` if the call did not wait for that.
    pub over_ms: Option<u32>,
    /// Its final answer as received; `None` if there was none.
    pub status: Option<u16>,
}

/// In the order in which they began; at most [`crate::limits::MAX_TARGETS`].
pub type TrunkAttempts = Arc<[TrunkAttempt]>;


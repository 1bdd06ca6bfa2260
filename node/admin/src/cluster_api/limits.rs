//! The status of the limits.

use std::sync::Arc;

use holdline_limit::{LimitSettings, LimitView};

/// The active limits and their current usage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LimitStatus {
    /// The configured limits.
    pub settings: Arc<LimitSettings>,
    /// The current token levels and call counts.
    pub view: LimitView,
}

//! The attempts of a call: when each target was sent the INVITE, started ringing, and sent its
//! final response.
//!
//! The owner of the call attaches them to its next proposal. They need no commit of their own, and
//! call handling does not depend on them.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{EndReason, Name};

/// One INVITE to one target. Times are milliseconds after the call's admission.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrunkAttempt {
    /// The index of the target.
    pub target: u16,
    /// The target's trunk.
    pub trunk: Name,
    /// The time at which the INVITE was first sent.
    pub sent_ms: u32,
    /// The time of the first provisional response other than 100.
    pub rang_ms: Option<u32>,
    /// The time of the final response or of the timeout. `None` if the call did not wait for
    /// either.
    pub over_ms: Option<u32>,
    /// The status code of the final response, or `None` if there was none.
    pub status: Option<u16>,
    /// Why the attempt failed. `None` if it was answered, or the call did not wait for its outcome.
    pub end_reason: Option<EndReason>,
}

/// The attempts of a call in the order in which they started, at most
/// [`crate::limits::MAX_TARGETS`].
pub type TrunkAttempts = Arc<[TrunkAttempt]>;

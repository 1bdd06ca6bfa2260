//! A rejected request: the response that its sender receives, and the reason that is reported.

pub(crate) mod recent;

use holdline_leg::reply::ErrorResponse;

use crate::RejectReason;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Rejection {
    pub(crate) error: ErrorResponse,
    pub(crate) reason: RejectReason,
}

impl RejectReason {
    /// Returns a rejection for this reason that responds with `error`.
    pub(crate) const fn with(self, error: ErrorResponse) -> Rejection {
        Rejection { error, reason: self }
    }
}

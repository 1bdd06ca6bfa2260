//! Per-side state that only the current owner of a call holds.

use holdline_guard::Meter;
use holdline_model::Flow;

/// The unreplicated state of the caller or the callee.
#[derive(Debug, Default)]
pub(crate) struct Party {
    /// The side has requested privacy (RFC 3323).
    pub(crate) is_withheld: bool,
    /// Limits the rate of commits that this side causes.
    pub(super) changes: Meter,
    /// The connection on which its latest message arrived. Not replicated, because connections do
    /// not survive a takeover.
    pub(super) last_flow: Option<Flow>,
    /// The highest CSeq number received from this side.
    pub(super) seen_cseq: u32,
    /// The highest CSeq number that this owner has sent to this side.
    pub(super) used_cseq: u32,
    /// A previous owner may have used higher CSeq numbers towards this side than are committed.
    pub(super) is_recovered: bool,
    /// The side has sent a request since the call was answered.
    pub(super) has_sent_request: bool,
    /// Our BYE to this side was retried with credentials.
    pub(super) has_bye_again: bool,
}

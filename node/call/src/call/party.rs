//! What the present owner of a call knows of one of its sides, beside the call's record.

use holdline_guard::Meter;
use holdline_model::Flow;

/// The caller, or the callee.
#[derive(Debug, Default)]
pub(crate) struct Party {
    /// It has withheld who it is.
    pub(crate) is_withheld: bool,
    /// What it changes in the call.
    pub(super) changes: Meter,
    /// The connection that it was last heard over. Not in the record: who takes the call over hears it over another.
    pub(super) last_flow: Option<Flow>,
    /// The highest CSeq number seen from it.
    pub(super) seen_cseq: u32,
    /// The highest CSeq number used by this owner towards it.
    pub(super) used_cseq: u32,
    /// Somebody else owned the call before, and may have used more numbers towards it than are committed.
    pub(super) is_recovered: bool,
    /// It has sent a request since the callee has answered.
    pub(super) has_sent_request: bool,
    /// Our BYE to it was sent once more, with credentials.
    pub(super) has_bye_again: bool,
}

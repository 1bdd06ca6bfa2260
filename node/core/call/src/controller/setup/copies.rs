//! Decides between an unanswered call and a copy of its INVITE that arrived at another address (RFC 3261
//! section 8.2.2.2, RFC 3263 section 4.3).
//!
//! The copy replaces the call if the caller has left it: the first address is no longer served, or the
//! copy is a *retry*, which the caller sent because it had no response. Any other copy is rejected.
//!
//! Whether a response has reached the caller cannot be known. In doubt the copy wins: a caller that is
//! still there loses nothing by that, but a rejected retry fails its call while the callee rings.

use holdline_model::{CallChange, CancelCause, Millis};

use super::outcome;
use crate::controller::scope::{Scope, Then, is_bridging};

/// Handles [`crate::Input::InviteCopied`].
pub(crate) fn on_copy(cx: &mut Scope<'_>, copy: u64, arrived: Millis, is_served: bool) {
    let is_open = is_bridging(cx.record) && cx.record.cancel.is_none();
    if !is_open || cx.record.merged.contains(&copy) {
        return;
    }
    if is_served && !cx.agenda.caller_wait.is_retry(arrived, cx.env.resumed_at) {
        cx.propose(CallChange::Merged(copy), Then::Nothing);
    } else {
        outcome::cancel(cx, CancelCause::Replaced, None);
    }
}

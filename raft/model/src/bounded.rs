//! Bounds the text that a peer has chosen, in the records that outlast a call.
//!
//! A call's own record needs its texts verbatim, and counts toward its tenant's quota. CDRs, events
//! and trace summaries are kept for long and are sent to databases, so each of their texts is
//! shortened instead.
//!
//! Invariant: a bounded text has no NUL, which PostgreSQL rejects, and two different texts stay
//! different.

use std::borrow::Cow;

use sha2::{Digest as _, Sha256};

use crate::event::{CallEvent, EventBody};
use crate::media::CdrMedia;
use crate::program::MAX_METADATA_BYTES;
use crate::{Cause, Cdr, CdrDetails, CdrProgram, RouteDecision, Verification, limits};

/// The length of `~` and the hash that end a shortened text.
const SUFFIX_BYTES: usize = 33;

/// Returns the form in which a Call-ID, URI or number is stored, and by which it is found. A text
/// that is longer than [`limits::MAX_STORED_TEXT_BYTES`], or has a NUL, is replaced by its start, `~`
/// and a hash of the whole. Bounding a text again changes nothing.
#[must_use]
pub fn bounded(text: &str) -> Cow<'_, str> {
    within(text, limits::MAX_STORED_TEXT_BYTES)
}

/// Like [`bounded`], for the [`limits::MAX_LIMIT_TEXT`] bytes of a number that checks match. A number
/// that was merely cut could pass for another, whereas this form is never read as a number.
#[must_use]
pub fn bounded_number(number: &str) -> Cow<'_, str> {
    within(number, limits::MAX_LIMIT_TEXT)
}

fn within(text: &str, max_bytes: usize) -> Cow<'_, str> {
    if text.len() <= max_bytes && !text.contains('\0') {
        return Cow::Borrowed(text);
    }
    let digest = Sha256::digest(text);
    let hash = digest.iter().take(16).fold(0_u128, |hash, byte| (hash << 8) | u128::from(*byte));
    let (start, _) = text.split_at(text.floor_char_boundary(max_bytes - SUFFIX_BYTES));
    Cow::Owned(format!("{}~{hash:032x}", start.replace('\0', " ")))
}

fn bound_to(text: &mut String, max_bytes: usize) {
    if let Cow::Owned(shortened) = within(text, max_bytes) {
        *text = shortened;
    }
}

fn bound(text: &mut String) {
    bound_to(text, limits::MAX_STORED_TEXT_BYTES);
}

fn bound_cause(cause: &mut Cause) {
    if let Cow::Owned(shortened) = within(&cause.text, limits::MAX_CAUSE_BYTES) {
        cause.text = shortened.into();
    }
}

impl Cdr {
    /// Bounds every text that a peer can choose.
    pub fn bound(&mut self) {
        let Self { from, to, caller_call_id, cause, decision, details, .. } = self;
        let CdrDetails { sent_caller, sent_callee, diverted_by, program, media, .. } = details;
        [from, to, caller_call_id].into_iter().for_each(bound);
        [sent_caller, sent_callee, diverted_by].into_iter().flatten().for_each(bound);
        bound_cause(cause);
        if let Some(CdrMedia { caller_codec, callee_codec, .. }) = media.as_deref_mut() {
            [caller_codec, callee_codec].into_iter().flatten().for_each(bound);
        }
        if let Some(RouteDecision { received_from, received_to, verification, .. }) = decision {
            [received_from, received_to].into_iter().flatten().for_each(bound);
            if let Some(Verification { number, origid, failure, .. }) = verification.as_deref_mut()
            {
                [number, origid].into_iter().flatten().for_each(bound);
                failure.iter_mut().for_each(bound_cause);
            }
        }
        if let Some(CdrProgram { from, to, metadata, .. }) = program.as_deref_mut() {
            [from, to].into_iter().for_each(bound);
            // Its total size was checked at admission, so only a NUL changes it.
            let entry = |text: &str| within(text, MAX_METADATA_BYTES).into_owned();
            *metadata = metadata.iter().map(|(key, value)| (entry(key), entry(value))).collect();
        }
    }
}

impl EventBody {
    /// Bounds every text that a peer can choose. Those of bindings and alarms are bounded at their
    /// source.
    pub fn bound(&mut self) {
        if let Self::Call(CallEvent { from, to, party, end, .. }) = self {
            [from, to].into_iter().chain(party).for_each(bound);
            if let Some(cause) = end.as_mut().and_then(|end| end.cause.as_mut()) {
                bound_to(cause, limits::MAX_CAUSE_BYTES);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_within_the_limit_is_unchanged() {
        let longest = "x".repeat(limits::MAX_STORED_TEXT_BYTES);
        assert_eq!(bounded(&longest), longest.as_str());
    }

    #[test]
    fn other_texts_stay_distinct_and_can_be_bounded_again() {
        let long = "é".repeat(4_000);
        let texts = [format!("{long}1"), format!("{long}2"), "a\0b".to_owned(), "a b".to_owned()];
        let stored: std::collections::BTreeSet<_> =
            texts.iter().map(|text| bounded(text).into_owned()).collect();
        assert_eq!(stored.len(), texts.len());
        for text in &stored {
            assert!(text.len() <= limits::MAX_STORED_TEXT_BYTES && !text.contains('\0'), "{text}");
            assert_eq!(bounded(text), text.as_str());
        }
    }
}

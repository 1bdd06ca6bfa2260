//! Gives the caller of a call without targets its announcement as early media, and then rejects the call.
//!
//! Invariant: however the announcement ends, the call ends with the cause that it was admitted with.

use holdline_model::announcements::REJECTION_PLAYBACK;
use holdline_model::audio::{AudioEvent, AudioNeed};
use holdline_model::{Cause, EndReason};

use super::answer::Answerer;
use crate::Event;
use crate::controller::scope::Scope;
use crate::controller::setup::outcome;

/// Proposes the next step of an announcement, or the rejection. Returns `false` if there is none.
pub(crate) fn act(cx: &mut Scope<'_>, answerer: &mut Answerer) -> bool {
    let record = cx.record;
    if record.announcement().is_none() {
        return false;
    }
    let failure = match outcome(cx) {
        Some(outcome) => outcome.err(),
        None if record.answer_by <= cx.now => None,
        None => match answerer.obtain(cx, AudioNeed::Early) {
            Ok(has_proposed) => return has_proposed,
            Err(cause) => Some(cause),
        },
    };
    if let Some(cause) = failure {
        cx.out.event(Event::ScriptFailed { call: record.call, reason: "audio_failed", cause });
    }
    outcome::reject(cx);
    true
}

/// Returns how the playback has ended, if the relay's node has committed that.
fn outcome(cx: &Scope<'_>) -> Option<Result<(), Cause>> {
    let learned = cx.users.directory.media_state(cx.record.call)?;
    learned.audio.events.into_iter().find_map(|(_, event)| {
        let AudioEvent::PlaybackEnded { id: REJECTION_PLAYBACK, cause } = event else {
            return None;
        };
        Some(cause.map_or(Ok(()), |why| Err(EndReason::NoAudio.cause_with(500, why))))
    })
}

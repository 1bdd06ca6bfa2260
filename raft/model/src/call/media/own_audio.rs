//! The state of a call in which the switch itself is the other party: it has answered the caller, gives
//! it early media, or serves an end that is alone (docs/concepts/internals/audio.md).
//!
//! Invariant: an unanswered call is played at most [`MAX_EARLY_MEDIA_MS`] of audio.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::audio::AudioNeed;
use crate::media::{Codec, StreamKind};
use crate::negotiation::{DialogId, Fork, Negotiation};
use crate::{CallRecord, Controller, LegId, LegRecord, Millis, Phase, Sdp, Target};

/// The early media that the switch may play to one caller, in total.
pub const MAX_EARLY_MEDIA_MS: u64 = 60_000;

/// Set once the admission has allowed a call the switch's own audio.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnAudio {
    /// The early media that was played before `early_since`, in milliseconds.
    pub early_ms: u64,
    /// The time of the call's latest change, if early media has been playing since.
    pub early_since: Option<Millis>,
}

impl OwnAudio {
    /// Returns the early media that is left after `early_since`, in milliseconds.
    #[must_use]
    pub const fn early_ms_left(self) -> u64 {
        MAX_EARLY_MEDIA_MS.saturating_sub(self.early_ms)
    }
}

impl Negotiation {
    /// Returns the agreed audio codec that the peer prefers.
    #[must_use]
    pub fn audio_codec(&self) -> Option<&crate::negotiation::Format> {
        let used = self.streams().iter().filter(|stream| stream.remote.is_ok());
        let mut streams = used.map(|stream| &stream.description);
        let audio = streams.find(|stream| stream.kind == Some(StreamKind::Audio));
        audio?.formats.iter().find(|format| {
            !matches!(format.payload.codec, Codec::Events | Codec::ComfortNoise | Codec::Red)
        })
    }

    /// Returns whether the switch can encode and decode the audio that the peer prefers.
    pub(in crate::call) fn is_playable(&self) -> bool {
        self.audio_codec().is_some_and(|format| format.payload.is_decodable())
    }
}

impl CallRecord {
    /// Returns the state of the switch's own audio, if the call has used it.
    #[must_use]
    pub fn own_audio(&self) -> Option<OwnAudio> {
        self.media.as_ref()?.own
    }

    /// Returns whether the anchor has what a verb needs, so that the verb can run.
    #[must_use]
    pub fn has_audio(&self, need: AudioNeed) -> bool {
        let Some((media, own)) = self.media.as_deref().zip(self.own_audio()) else { return false };
        match self.phase {
            Phase::Inviting => {
                need == AudioNeed::Early
                    && own.early_ms_left() > 0
                    && !self.awaits_own_prack()
                    && self.own_early_dialog().is_some_and(Negotiation::is_playable)
            }
            Phase::Confirmed => self.anchor_leg().is_some_and(|leg| {
                // A party that has left may have put the anchor on hold.
                let is_held = Sdp::is_hold(&leg.sdp.local) && !self.is_held_by_order();
                !media.is_direct(leg.id)
                    && !is_held
                    && media.negotiation(leg.id).is_some_and(Negotiation::is_playable)
            }),
            // The first words would be lost with the 2xx.
            Phase::Answered | Phase::Finished => false,
        }
    }

    /// Returns the end that the script serves, if it is connected.
    #[must_use]
    pub fn anchor_leg(&self) -> Option<&LegRecord> {
        self.connected_end(self.program.as_ref()?.anchor())
    }

    /// Returns whether the switch's own audio stands in for the end opposite the anchor.
    #[must_use]
    pub fn is_served(&self) -> bool {
        self.own_audio().is_some()
            && self.vacant_end().is_some_and(|side| self.scripted_side() == Some(side))
    }

    /// Returns whether the ends of an established call exchange audio, with each other or with the switch.
    #[must_use]
    pub fn needs_audio(&self) -> bool {
        self.vacant_end().is_none() || self.is_served()
    }

    /// Returns whether the caller waits for a final response, and no target is being tried for it.
    #[must_use]
    pub fn is_caller_waiting(&self) -> bool {
        (self.phase, &self.controller) == (Phase::Inviting, &Controller::Bridge)
            && self.cancel.is_none()
            && self.pending().next().is_none()
    }

    /// Returns the To tag of the responses of [`Target::SWITCH`]. A caller keeps the first SDP of a dialog,
    /// and plays its latest early dialog. Each dialed party and each move of the relay therefore ends ours.
    #[must_use]
    pub fn own_tag(&self) -> String {
        format!("{}-{}", self.next_party(), self.media.as_ref().map_or(0, |media| media.moves))
    }

    /// Identifies the early dialog that [`Self::own_tag`] creates.
    #[must_use]
    pub fn own_fork(&self) -> Fork {
        self.fork(Target::SWITCH, &self.own_tag())
    }

    /// Returns the offer/answer state of that dialog, if the switch has sent its provisional response.
    #[must_use]
    pub fn own_early_dialog(&self) -> Option<&Negotiation> {
        let media = self.media.as_deref().filter(|media| media.own.is_some());
        let media = media.filter(|_| self.is_caller_waiting())?;
        media.negotiation(DialogId { leg: LegId::Inbound, fork: Some(self.own_fork()) })
    }

    /// Returns whether the switch's latest reliable provisional response lacks its PRACK.
    #[must_use]
    pub fn awaits_own_prack(&self) -> bool {
        let sent = self.leg(LegId::Inbound).and_then(|leg| leg.reliable().last());
        sent.is_some_and(|(_, sent)| sent.attempt == Target::SWITCH && !sent.acked)
    }

    /// Counts the early media that was played until a change at `at`.
    pub(crate) fn follow_early_media(&mut self, at: Millis) {
        let Some(own) = self.own_audio() else { return };
        let is_playing =
            self.own_early_dialog().is_some() && self.audio_need() == Some(AudioNeed::Early);
        let played_ms = own.early_since.map_or(0, |since| at.since(since));
        let early_ms = own.early_ms.saturating_add(played_ms);
        let next = OwnAudio { early_ms, early_since: is_playing.then_some(at) };
        if let Some(media) = self.media.as_mut().filter(|_| next != own) {
            Arc::make_mut(media).own = Some(next);
        }
    }
}

//! What a call's record asks of the switch's own audio (docs/concepts/internals/audio.md).
//!
//! Invariant: every query here depends only on the record, so each node derives the same plan.

pub use holdline_types::audio::{
    AudioEvent, AudioLeg, AudioPacket, AudioPlan, AudioReport, AudioState, Forked, Generation,
    Listening, MAX_CALL_STREAMS, MAX_CAUSE_BYTES, MAX_SPEECH_BYTES, MAX_WORDS_BYTES, Playback,
    PlaybackId, Position, Pressed, Recognition, RepeatedSound, Sound, Speech, Stream,
    StreamSettings, Tone, Tracks,
};

use crate::conference::{Mixed, Music, Seat};
use crate::program::Verb;
use crate::{CallRecord, LegId, ScriptStep};

/// What the switch must have set up with a party before it can play to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AudioNeed {
    /// A relayed audio stream toward the party. An unanswered caller gets early media.
    Early,
    /// The same, and the caller is answered.
    Answered,
}

impl CallRecord {
    /// Returns what the script's current verb needs of the anchor, or an announcement of the caller.
    #[must_use]
    pub fn audio_need(&self) -> Option<AudioNeed> {
        if self.announcement().is_some() {
            return Some(AudioNeed::Early);
        }
        let script = self.script().filter(|script| script.screening.is_none())?;
        script.step.audio_since().and_then(|_| script.verb()?.audio_need())
    }

    /// Returns what is to be played now, at most one playback for each leg.
    #[must_use]
    pub fn playbacks(&self) -> Vec<Playback> {
        let own = self.script_playback();
        let mut playbacks = self.service_playbacks();
        playbacks.retain(|other| own.as_ref().is_none_or(|own| own.to != other.to));
        playbacks.splice(..0, own);
        let notices = self.notices();
        playbacks.retain(|other| notices.iter().all(|notice| notice.to != other.to));
        playbacks.extend(notices);
        playbacks
    }

    fn script_playback(&self) -> Option<Playback> {
        let program = self.program.as_deref()?;
        let id = program.script.playing()?;
        let verb = program.script.verb()?;
        let (sounds, stops_at_digit) = if let Verb::Gather(gather) = verb {
            (gather.prompts.clone(), gather.allows_barge_in && gather.allows_digits())
        } else if let Verb::Play { sound, .. } = verb {
            (vec![sound.clone()], false)
        } else {
            return None;
        };
        let tenant = program.tenant.clone();
        Some(Playback { id, to: self.listener()?, tenant, sounds, stops_at_digit })
    }

    /// Returns the streams that are to be open now.
    #[must_use]
    pub fn streams(&self) -> Vec<Stream> {
        self.open_streams().cloned().collect()
    }

    /// A stream ends when its leg leaves the call.
    fn open_streams(&self) -> impl Iterator<Item = &Stream> {
        let streams = self.script().into_iter().flat_map(crate::Script::streams);
        streams.filter(|stream| self.leg(stream.leg).is_some_and(|leg| !leg.is_leaving()))
    }

    /// Returns the speech that the current verb waits for.
    #[must_use]
    pub fn listening(&self) -> Option<Listening> {
        let script = self.script()?;
        let (number, ends_after, recognition) = match (&script.step, script.verb()?) {
            (ScriptStep::Recording { number, .. }, Verb::Record(record)) => {
                (*number, record.timeout?, None)
            }
            (ScriptStep::Collecting(state), Verb::Gather(gather))
                if gather.allows_barge_in || state.prompt.is_none() =>
            {
                let speech = gather.speech.as_deref()?;
                (state.listening?, speech.ends_after, Some(speech.recognition.clone()))
            }
            _ => return None,
        };
        Some(Listening { number, leg: self.listener()?, ends_after, recognition })
    }

    /// Returns the leg whose digits a verb or a stream wants.
    #[must_use]
    pub fn digit_source(&self) -> Option<LegId> {
        let script = self.script()?;
        let is_wanted = script.audio.as_ref()?.typed.is_some() || !script.exit_keys().is_empty();
        let gathered = self.listener().filter(|_| is_wanted);
        gathered.or_else(|| Some(self.open_streams().next()?.leg))
    }
}

impl Seat {
    /// Adds the conference to the plan of the participant's call. The call's own playbacks, such as the
    /// low balance warning, take precedence over an announcement, and that over the music.
    pub fn add_to(&self, plan: &mut AudioPlan, record: &CallRecord) {
        // The record and the seat may have been read on either side of an entry.
        let is_current = record.conferring().is_some_and(|(number, _)| number == self.number);
        let program = record.program.as_deref().filter(|_| is_current);
        let leg = record.listener().filter(|leg| plan.legs.iter().any(|own| own.leg == *leg));
        let Some((program, leg)) = program.zip(leg) else { return };
        let mixed = Mixed { conference: self.conference, leg, is_muted: self.is_muted };
        plan.mixed = self.music().is_none().then_some(mixed);
        let (number, music) = match (&self.announcement, self.music()) {
            (Some((number, announcement)), _) => (*number, announcement),
            (None, Some(music)) => (self.music_playback, music),
            (None, None) => return,
        };
        let mut sounds = music.sounds(record.sounds().and_then(|own| own.hold_music.as_ref()));
        if self.announcement.is_none() {
            let Some(last) = sounds.last_mut() else { return };
            last.times = 0;
        }
        let is_configured = *music == Music::Default;
        let tenant = if is_configured { plan.tenant.clone() } else { program.tenant.clone() };
        if plan.playbacks.iter().all(|other| other.to != leg) {
            let id = self.playback_id(number);
            plan.playbacks.push(Playback { id, to: leg, tenant, sounds, stops_at_digit: false });
        }
    }
}

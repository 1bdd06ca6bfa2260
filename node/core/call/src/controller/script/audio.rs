//! Moves a script on when its audio has ended, a digit has arrived, or neither happens in time
//! (docs/concepts/internals/audio.md).
//!
//! Invariant: the relay's events are read from the replicated state, and the commit that acts on one
//! also stores its number. A successor therefore neither misses nor repeats a digit.

use std::time::Duration;

use holdline_guard::{Meter, MeterRate};
use holdline_model::audio::{AudioEvent, AudioState, MAX_CALL_STREAMS, PlaybackId, Position};
use holdline_model::program::Verb;
use holdline_model::{CallChange, CallRecord, LegId, Millis, Script, ScriptChange, ScriptStep};
use holdline_sip::message::{Message, Method};
use serde::{Deserialize, Serialize};

use crate::Event;
use crate::controller::dialog::media;
use crate::controller::scope::{Scope, Then};

/// The rate at which a call commits the relay's events. Beyond it, they share a commit.
const RATE: MeterRate = MeterRate::new(5, 30);

/// The wait for that rate to allow another commit.
const RATE_INTERVAL: Duration = Duration::from_millis(200);

/// How often the events are read unprompted, because an [`crate::Input::AudioEvent`] may be lost.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The time in which a verb must get its audio. It allows for one transaction that times out.
const SETUP_TIMEOUT: Duration = Duration::from_secs(40);

/// The time after which a playback that does not advance, or digits that are not sent, are given up.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// The time in which speech must end and be recognized. The relay's node gives up earlier.
const SPEECH_TIMEOUT: Duration = Duration::from_secs(90);

/// The unreplicated state of a script's audio.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct AudioWatch {
    wake_at: Option<Millis>,
    /// The end of the call's latest outage. The timeouts start again from here.
    served_since: Millis,
    /// The latest position that was read, and when it was first read.
    progress: Option<(PlaybackId, Option<Position>, Millis)>,
    /// The number of the last playback or stream whose verb was traced.
    traced: Option<u16>,
    meter: Meter,
}

impl AudioWatch {
    pub(crate) const fn next_deadline(&self) -> Option<Millis> {
        self.wake_at
    }

    /// Notes that the caller could not be heard until `until`.
    pub(crate) fn note_outage(&mut self, until: Millis) {
        self.served_since = self.served_since.max(until);
    }

    /// Proposes the events that the script has not consumed, or else a timeout. Returns whether it did.
    pub(crate) fn act(&mut self, cx: &mut Scope<'_>, script: &Script) -> bool {
        self.wake_at = None;
        let call = cx.record.call;
        let audio = script.audio.as_deref();
        let learned = audio.and_then(|_| cx.users.directory.media_state(call));
        let state = learned.map(|learned| learned.audio).unwrap_or_default();
        let is_running = script.step.audio_since().is_some()
            && !matches!(script.step, ScriptStep::AwaitingAudio(_));
        let number = audio.map(|audio| audio.number);
        if is_running && std::mem::replace(&mut self.traced, number) != number {
            cx.out.event(Event::VerbStarted { call, step: script.describe() });
        }
        let heard = audio.and_then(|audio| unconsumed(&state, audio.consumed));
        let change = match (heard, self.timeout(cx.now, script, &state)) {
            (Some(change), _) => change,
            (None, Some((at, change))) if at <= cx.now => change,
            (None, timeout) => {
                let poll_at = is_running.then_some(cx.now + POLL_INTERVAL);
                self.wake_at = timeout.map(|(at, _)| at).into_iter().chain(poll_at).min();
                return false;
            }
        };
        self.wake_at = cx.over_quota_until(None).or_else(|| {
            let is_allowed = self.meter.take(cx.now.0.saturating_mul(1_000_000), RATE);
            (!is_allowed).then_some(cx.now + RATE_INTERVAL)
        });
        if self.wake_at.is_none() {
            cx.propose(CallChange::Script(Box::new(change)), Then::Nothing);
        }
        self.wake_at.is_none()
    }

    /// Returns when the current step stops waiting, and the change that ends it then.
    fn timeout(
        &mut self,
        now: Millis,
        script: &Script,
        state: &AudioState,
    ) -> Option<(Millis, ScriptChange)> {
        let failed = |reason: &str| ScriptChange::AudioFailed(Script::failure_of(reason));
        let (since, timeout, change) = match (&script.step, script.verb(), script.playing()) {
            (_, _, Some(id)) => {
                let known = state.positions.iter().find(|(other, _)| *other == id);
                let position = known.map(|(_, position)| *position);
                self.progress.take_if(|last| (last.0, last.1) != (id, position));
                let (.., since) = *self.progress.get_or_insert((id, position, now));
                (since, STALL_TIMEOUT, failed("the playback has made no progress"))
            }
            (ScriptStep::AwaitingAudio(_), ..) if script.lacks_stream_capacity() => {
                let reason = format!("the call already has {MAX_CALL_STREAMS} streams");
                return Some((now, failed(&reason)));
            }
            (ScriptStep::AwaitingAudio(since), ..) => {
                (*since, SETUP_TIMEOUT, failed("audio was not set up in time"))
            }
            (ScriptStep::Sending(since), ..) => {
                (*since, STALL_TIMEOUT, failed("the digits were not sent in time"))
            }
            (ScriptStep::Collecting(collecting), Some(Verb::Gather(gather)), None) => {
                let timeout = if collecting.has_speech { SPEECH_TIMEOUT } else { gather.timeout };
                (collecting.waits_since, timeout, ScriptChange::Resumed)
            }
            // An outage does not extend these two limits.
            (ScriptStep::Recording { since, .. }, Some(Verb::Record(record)), None) => {
                return Some((*since + record.max_length, ScriptChange::Resumed));
            }
            (ScriptStep::Conferring { since, .. }, Some(Verb::Conference(conference)), None) => {
                return Some((*since + conference.time_limit?, ScriptChange::Resumed));
            }
            // A stream lasts until it or the call ends.
            _ => return None,
        };
        Some((since.max(self.served_since) + timeout, change))
    }
}

/// Returns the change that consumes the events after the number `consumed`, if there are any.
fn unconsumed(state: &AudioState, consumed: u32) -> Option<ScriptChange> {
    let through = Some(state.last_number()).filter(|last| *last > consumed)?;
    // Around a takeover, two nodes can report the same digit.
    let is_repeat = |number: u32, event: &AudioEvent| {
        state.events.iter().any(|(earlier, other)| *earlier < number && other == event)
    };
    let new = state.events.iter().filter(|(number, _)| *number > consumed);
    let events = new.filter(|(number, event)| !is_repeat(*number, event));
    Some(ScriptChange::Heard { through, events: events.map(|(_, event)| event.clone()).collect() })
}

/// Returns the change for an INFO whose digit the script wants, unless that is committed.
pub(crate) fn info_digit(record: &CallRecord, leg: LegId, info: &Message) -> Option<CallChange> {
    if *info.method() != Method::Info || record.digit_source() != Some(leg) {
        return None;
    }
    let cseq = info.cseq().number;
    let change = ScriptChange::Pressed { leg, cseq, event: media::digit_in(info, leg)?.event };
    (!record.script()?.has_info_digit(leg, cseq)).then(|| CallChange::Script(Box::new(change)))
}

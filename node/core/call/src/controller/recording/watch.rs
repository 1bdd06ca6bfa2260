//! Moves a recorded call to the relay, follows the announcements, and ends a call whose required recording
//! has failed (docs/concepts/internals/recording.md).
//!
//! Invariant: a failure is committed before the call ends for it, so the manifest has its cause.
//!
//! The relay's events need no cursor here: each one is acted on only while the record still awaits it.

use std::time::Duration;

use holdline_model::audio::{AudioEvent, PlaybackId};
use holdline_model::recording::{ActiveRecording, RecordingSource};
use holdline_model::{
    CallChange, CallRecord, EndReason, HangupBy, LegId, Millis, Phase, RecordingOutcome, Step,
};
use serde::{Deserialize, Serialize};

use crate::Event;
use crate::controller::dialog::liveness::Liveness;
use crate::controller::dialog::{hangup, join};
use crate::controller::scope::{Scope, Then};
use crate::controller::setup::bridge::Bridge;
use crate::media::negotiate::Negotiations;

/// How often the events are read unprompted during an announcement, because an
/// [`crate::Input::AudioEvent`] may be lost.
const ANNOUNCEMENT_POLL: Duration = Duration::from_secs(2);

/// The same for a required recording.
const REQUIRED_POLL: Duration = Duration::from_secs(10);

/// The time after which an announcement is given up, and its recording with it.
const ANNOUNCEMENT_TIMEOUT: Duration = Duration::from_secs(60);

/// For this long, a required recording fails at once if the store is known to be unusable. Later the
/// writer's buffer may bridge the failure.
const START_PERIOD: Duration = Duration::from_secs(1);

/// The unreplicated state of a call's recordings.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct RecordingWatch {
    wake_at: Option<Millis>,
    /// When this owner first saw the announcements that are due.
    announcing_since: Option<Millis>,
    /// The step with which this owner has last asked for ports.
    asked: Option<Step>,
}

impl RecordingWatch {
    pub(crate) const fn next_deadline(&self) -> Option<Millis> {
        self.wake_at
    }

    /// Proposes what the recordings need next. Returns `false` if there is nothing.
    pub(crate) fn act(
        &mut self,
        cx: &mut Scope<'_>,
        bridge: &Bridge,
        liveness: &mut Liveness,
    ) -> bool {
        let record = cx.record;
        let recordings = record.active_recordings();
        let is_announcing = recordings.iter().any(|own| record.is_announcing(own.number));
        let is_required = recordings.iter().any(|own| own.is_required);
        self.announcing_since = is_announcing.then(|| self.announcing_since.unwrap_or(cx.now));
        self.wake_at = match is_announcing {
            true => Some(cx.now + ANNOUNCEMENT_POLL),
            false => is_required.then(|| cx.now + REQUIRED_POLL),
        };
        if record.is_relay_declined() {
            return leave_relay(cx);
        }
        if recordings.is_empty() {
            return false;
        }
        let mut required = recordings.iter().filter(|own| own.is_required);
        if let Some(cause) = required.find_map(|own| record.recording_failure(own.number)) {
            let cause = EndReason::NotRecorded.cause_with(503, cause);
            hangup::end(cx, liveness, HangupBy::Switch, cause, None);
            return true;
        }
        if record.phase != Phase::Confirmed {
            // The announcement and the move to the relay wait for the caller's ACK.
            let ack =
                bridge.lazy_change(record).filter(|_| is_announcing || record.media.is_none());
            return ack.map(|ack| cx.propose(ack, Then::Confirm { ack: None })).is_some();
        }
        if record.media.is_none() {
            return self.start_relay(cx);
        }
        let is_read = is_announcing || recordings.iter().any(stops_at_loss);
        let learned = is_read.then(|| cx.users.directory.media_state(record.call)).flatten();
        let events = learned.map(|learned| learned.audio.events).unwrap_or_default();
        let change = recordings.iter().find_map(|own| self.next_change(cx, own, &events));
        if matches!(change, Some(RecordingOutcome::Announced { .. })) {
            self.announcing_since = None;
        }
        change.map(|change| propose(cx, change)).is_some()
    }

    fn next_change(
        &self,
        cx: &Scope<'_>,
        recording: &ActiveRecording,
        events: &[(u32, AudioEvent)],
    ) -> Option<RecordingOutcome> {
        let record = cx.record;
        let number = recording.number;
        let failed = |cause: &str, stops| RecordingOutcome::Failed {
            number,
            cause: cause.to_owned(),
            stops,
        };
        let obstacle = record.recording_obstacle().filter(|_| !record.is_dialing());
        // The recording goes on, because the parties may return to another codec.
        if let Some(cause) = obstacle.filter(|_| record.recording_failure(number).is_none()) {
            return Some(failed(cause, false));
        }
        let reported = events.iter().find_map(|(_, event)| {
            if let AudioEvent::PlaybackEnded { id: PlaybackId::Notice(own, leg), cause } = event {
                let is_due = *own == number && record.unannounced(number).any(|due| due == *leg);
                is_due.then(|| match cause {
                    None => RecordingOutcome::Announced { number, leg: *leg },
                    Some(cause) => failed(&format!("the announcement failed: {cause}"), true),
                })
            } else if let AudioEvent::RecordingFailed { number: own, cause } = event {
                (*own == number && stops_at_loss(recording)).then(|| failed(cause, true))
            } else {
                None
            }
        });
        let is_late =
            self.announcing_since.is_some_and(|since| since + ANNOUNCEMENT_TIMEOUT <= cx.now);
        let lacks_store = recording.is_required
            && recording.recorder.is_none()
            && cx.now < recording.since + START_PERIOD
            && record
                .media
                .as_ref()
                .is_some_and(|media| cx.env.overloads.stores.contains(&media.anchor));
        if reported.is_some() {
            reported
        } else if is_late && record.is_announcing(number) {
            Some(failed("the announcement was not played in time", true))
        } else {
            lacks_store.then(|| failed("the store cannot be written", true))
        }
    }

    /// Proposes ports for a call with direct media, whose ends `join` then moves, or else why it cannot be
    /// recorded.
    fn start_relay(&mut self, cx: &mut Scope<'_>) -> bool {
        let record = cx.record;
        // The relay could not follow an exchange that began without it.
        if is_negotiating(cx) || record.is_dialing() {
            self.wake_at = Some(cx.now + ANNOUNCEMENT_POLL);
            return false;
        }
        let planned = match cx.planner(record) {
            None => Err("this node has no relay"),
            Some(_) if self.asked == Some(record.step) => Err("the relay has no free ports"),
            Some(planner) => planner.start_for_recording(),
        };
        match planned {
            Ok(mut media) => {
                Negotiations { record, media: &mut media }.follow(record, &CallChange::Media);
                self.asked = Some(record.step.next());
                cx.propose_with(CallChange::Media, Some(media), Then::StartPlanned);
            }
            Err(cause) => {
                let Some(first) = record.active_recordings().first() else { return false };
                fail(cx, first.number, cause);
            }
        }
        true
    }
}

/// Returns whether the loss of audio stops a recording. A caller must not leave a message in vain.
fn stops_at_loss(recording: &ActiveRecording) -> bool {
    recording.is_required || recording.source == RecordingSource::RecordVerb
}

fn is_negotiating(cx: &Scope<'_>) -> bool {
    cx.record.legs.iter().any(|leg| leg.offer().is_some() || join::is_busy(cx, leg.id))
}

/// Proposes the end of the recordings, and then of the relay that a party has declined. If the other
/// party stayed on the relay, it would get audio from an address and with keys that it does not expect.
fn leave_relay(cx: &mut Scope<'_>) -> bool {
    let record = cx.record;
    if let Some(first) = record.active_recordings().first() {
        fail(cx, first.number, record.recording_obstacle().unwrap_or_default());
        return true;
    }
    let env = cx.env;
    let Some((media, keys)) = record.media.as_deref().zip(crate::media::keys(env)) else {
        return false;
    };
    if is_negotiating(cx) || media.legs.iter().any(|own| own.leg.is_recorder()) {
        return false;
    }
    let told = |leg: LegId| {
        let carrier = *media.negotiation(leg)?.in_effect()?.carriers.first()?;
        let sdp = holdline_sdp::describe(record, keys, leg, None, carrier)?;
        Some((leg, bytes::Bytes::from(sdp)))
    };
    let moved = media.legs.iter().map(|own| own.leg).filter(|leg| !media.is_direct(*leg));
    let change = RecordingOutcome::RelayDeclined(moved.filter_map(told).collect());
    cx.propose_with(CallChange::Recording(Box::new(change)), None, Then::Nothing);
    true
}

/// Returns whether a successor has anything to do or to watch for the recordings of a call.
pub(crate) fn needs_watch(record: &CallRecord) -> bool {
    let is_watched = |own: &ActiveRecording| {
        own.is_required
            || record.media.is_none()
            || record.is_announcing(own.number)
            || (record.recording_obstacle().is_some()
                && record.recording_failure(own.number).is_none())
    };
    record.is_relay_declined() || record.active_recordings().iter().any(is_watched)
}

/// Proposes that a recording has failed for good. A call that requires it then ends.
pub(crate) fn fail(cx: &mut Scope<'_>, number: u16, cause: &str) {
    propose(cx, RecordingOutcome::Failed { number, cause: cause.to_owned(), stops: true });
}

fn propose(cx: &mut Scope<'_>, change: RecordingOutcome) {
    if let RecordingOutcome::Failed { cause, .. } = &change {
        cx.out.event(Event::NotRecorded { call: cx.record.call, cause: cause.clone() });
    }
    cx.propose(CallChange::Recording(Box::new(change)), Then::Nothing);
}

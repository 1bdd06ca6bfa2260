//! The recordings of one call: those that are awaited, and those that run (docs/concepts/internals/recording.md).
//!
//! Invariant: an order concerns only the recordings of the tenant that gives it.

mod change;
pub(crate) mod siprec;
mod verbs;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::audio::{Playback, PlaybackId, RepeatedSound};
use crate::program::Dialect;
use crate::recording::{
    ActiveRecording, ActiveRecordings, RecordingId, RecordingOrder, RecordingSettings,
    RecordingSource, Subject,
};
use crate::{Aor, CallRecord, LegId, LegRecord, Name, Phase, Script, Side, Target, limits};

/// The maximum number of recordings that are planned with one party or admission: two for each target, and
/// those of the caller, the application, the dialed number and the API request.
pub const MAX_PLANNED_RECORDINGS: usize = 2 * limits::MAX_TARGETS + 4;

/// What a recording is started with.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewRecording {
    /// The tenant that owns it.
    pub tenant: Name,
    pub source: RecordingSource,
    pub dialect: Dialect,
    pub settings: RecordingSettings,
}

/// A recording that starts once its party is connected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedRecording {
    pub party: RecordedParty,
    pub recording: NewRecording,
    /// See [`ActiveRecording::recorder`].
    pub recorder: Option<Name>,
    /// See [`ActiveRecording::is_required`].
    pub is_required: bool,
}

/// The party for which a recording is planned.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RecordedParty {
    /// The party that is connected at this end.
    End(Side),
    /// Any of the targets that are being dialed that has one of these trunks and users.
    Dialed(Vec<(Name, Option<Aor>)>),
}

/// What a call keeps about a recording besides the part that apply copies to its manifest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordedEnd {
    pub number: u16,
    pub side: Side,
    /// The latest leg at that end.
    pub leg: LegId,
    /// The legs that have heard the announcement.
    pub announced: Vec<LegId>,
    /// The first cause for which audio is missing.
    pub failure: Option<String>,
}

/// The recordings of a call.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallRecordings {
    pub planned: Vec<PlannedRecording>,
    pub running: ActiveRecordings,
    /// One for each active recording, and for each that the latest change has stopped.
    pub ends: Vec<RecordedEnd>,
    /// The IDs of the latest orders that have started a recording, with its number. Newest first.
    pub ordered: Vec<(u64, u16)>,
}

/// What the owner of a call has found out about a recording.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RecordingOutcome {
    /// A leg has heard the announcement.
    Announced { number: u16, leg: LegId },
    /// Audio is missing. A required recording does not stop, because its call ends.
    Failed { number: u16, cause: String, stops: bool },
    /// The call returns to direct media. These ends had accepted the relay, with this SDP of ours.
    RelayDeclined(Vec<(LegId, Bytes)>),
}

impl RecordedParty {
    /// Returns the value of [`Self::Dialed`] that stands for a target.
    #[must_use]
    pub fn key(target: &Target) -> (Name, Option<Aor>) {
        (target.trunk.clone(), target.user.clone())
    }
}

impl CallRecordings {
    /// Returns the state of a call that awaits these recordings, unless there are none.
    pub(crate) fn awaiting(planned: &[PlannedRecording]) -> Option<Box<Self>> {
        let planned: Vec<_> = planned.iter().take(MAX_PLANNED_RECORDINGS).cloned().collect();
        (!planned.is_empty()).then(|| Box::new(Self { planned, ..Self::default() }))
    }
}

impl CallRecord {
    /// Returns the recordings that have not stopped. A call that has ended has none.
    #[must_use]
    pub fn active_recordings(&self) -> &[ActiveRecording] {
        self.recordings.as_deref().map_or(&[], |recordings| &recordings.running.active)
    }

    /// Returns the recordings that start once their party is connected.
    #[must_use]
    pub fn planned_recordings(&self) -> &[PlannedRecording] {
        self.recordings.as_deref().map_or(&[], |recordings| &recordings.planned)
    }

    /// Returns a recording, unless it has stopped.
    #[must_use]
    pub fn recording(&self, number: u16) -> Option<&ActiveRecording> {
        self.active_recordings().iter().find(|recording| recording.number == number)
    }

    /// Returns the ID of the call's recording with this number.
    #[must_use]
    pub const fn recording_id(&self, number: u16) -> RecordingId {
        RecordingId { subject: Subject::Call(self.call), number }
    }

    /// Returns the number of the recording that an order has started.
    #[must_use]
    pub fn recording_of_order(&self, order: u64) -> Option<u16> {
        let ordered = &self.recordings.as_deref()?.ordered;
        ordered.iter().find(|(id, _)| *id == order).map(|(_, number)| *number)
    }

    /// Returns the leg whose audio a recording has, unless its end is vacant.
    #[must_use]
    pub fn recorded_leg(&self, number: u16) -> Option<LegId> {
        Some(self.connected_end(self.recorded_end(number)?.side)?.id)
    }

    /// Returns why audio is missing from a recording that is active, or that the latest change has stopped.
    #[must_use]
    pub fn recording_failure(&self, number: u16) -> Option<&str> {
        self.recorded_end(number)?.failure.as_deref()
    }

    fn recorded_end(&self, number: u16) -> Option<&RecordedEnd> {
        self.recordings.as_deref()?.ends.iter().find(|end| end.number == number)
    }

    /// Returns whether the call is recorded, or will be once the party that is being dialed answers.
    #[must_use]
    pub fn is_recorded(&self) -> bool {
        !self.active_recordings().is_empty()
            || !self.planned_recordings().is_empty()
            || self.script().and_then(Script::dial).is_some_and(|dial| dial.recording.is_some())
    }

    /// Returns whether the call must not go on without a recording.
    #[must_use]
    pub fn must_be_recorded(&self) -> bool {
        self.active_recordings().iter().any(|recording| recording.is_required)
            || self.planned_recordings().iter().any(|planned| planned.is_required)
    }

    /// Returns whether any recording of the call is paused.
    #[must_use]
    pub fn is_recording_paused(&self) -> bool {
        self.active_recordings().iter().any(ActiveRecording::is_paused)
    }

    /// Returns whether a party has yet to hear the announcement of a recording.
    #[must_use]
    pub fn is_announcing(&self, number: u16) -> bool {
        self.unannounced(number).next().is_some()
    }

    /// Returns the legs that are owed a recording's announcement. One that receives no audio is owed it
    /// only later, because it could otherwise prevent the recording.
    pub fn unannounced(&self, number: u16) -> impl Iterator<Item = LegId> + '_ {
        let has_sound =
            self.recording(number).is_some_and(|own| own.settings.announcement.is_some());
        let end = self.recorded_end(number).filter(|_| has_sound);
        let legs = Side::BOTH.into_iter().filter_map(|side| self.connected_end(side));
        legs.map(|leg| leg.id).filter(move |leg| {
            end.is_some_and(|end| !end.announced.contains(leg))
                && self.agreed_audio(*leg).is_none_or(|audio| audio.direction.receives)
        })
    }

    /// Returns the announcements that are to be played now, at most one for each leg.
    pub(in crate::call) fn notices(&self) -> Vec<Playback> {
        let mut notices: Vec<Playback> = Vec::new();
        // The first words would be lost with the 2xx, or before a peer knows the relay's address.
        let Some(media) = self.media.as_deref().filter(|_| self.phase == Phase::Confirmed) else {
            return notices;
        };
        for recording in self.active_recordings() {
            let Some(sound) = &recording.settings.announcement else { continue };
            for to in self.unannounced(recording.number) {
                if !media.is_direct(to) && notices.iter().all(|other| other.to != to) {
                    notices.push(Playback {
                        id: PlaybackId::Notice(recording.number, to),
                        to,
                        tenant: recording.tenant.clone(),
                        sounds: vec![RepeatedSound { sound: sound.clone(), times: 1 }],
                        stops_at_digit: false,
                    });
                }
            }
        }
        notices
    }

    /// Returns why the relay gets nothing that it could record from an established call, if that is so.
    #[must_use]
    pub fn recording_obstacle(&self) -> Option<&'static str> {
        let media = self.media.as_deref()?;
        let of_leg = |leg: &LegRecord| {
            let state = media.negotiation(leg.id);
            if media.leg(leg.id).is_some_and(|own| own.ports.is_empty()) {
                Some("the relay has no free ports")
            } else if media.is_direct(leg.id) {
                is_given_up(leg).then_some("a party did not accept the relay's address")
            } else {
                let is_undecodable = state.is_some_and(|state| {
                    state.streams().iter().any(|stream| stream.remote.is_ok())
                        && !state.is_playable()
                });
                is_undecodable.then_some("the call uses a codec that cannot be decoded, or T.38")
            }
        };
        Side::BOTH.into_iter().filter_map(|side| self.connected_end(side)).find_map(of_leg)
    }

    /// Returns whether a party has declined a relay that only an optional recording needs.
    #[must_use]
    pub fn is_relay_declined(&self) -> bool {
        let media = self.media.as_deref().filter(|media| media.is_optional && media.own.is_none());
        media.is_some_and(|media| {
            let mut ends = Side::BOTH.into_iter().filter_map(|side| self.connected_end(side));
            ends.any(|leg| media.is_direct(leg.id) && is_given_up(leg))
                && self.phase == Phase::Confirmed
                && !self.is_dialing()
                && !self.must_be_recorded()
                && self.streams().is_empty()
        })
    }

    /// Returns the end that is recorded at a tenant's request.
    pub(crate) fn side_of_tenant(&self, tenant: &Name) -> Side {
        let has_foreign_caller =
            self.terms().is_some_and(|terms| terms.decision.has_foreign_caller);
        let is_received = self.terms().is_some_and(|terms| terms.receiver().is_some());
        let is_caller = self.admission.calling_tenant() == tenant
            && !is_received
            && (!has_foreign_caller || self.admission.tenant != *tenant);
        match self.program.as_deref().filter(|program| program.tenant == *tenant) {
            Some(program) => program.anchor(),
            None if is_caller => Side::Caller,
            None => Side::Callee,
        }
    }

    /// Checks that an answered call allows an order for a tenant's recordings.
    pub(in crate::call) fn check_recording_order(
        &self,
        tenant: &Name,
        order: &RecordingOrder,
    ) -> Result<(), String> {
        let is_start = matches!(order, RecordingOrder::Start { .. });
        if is_start && self.connected_end(self.side_of_tenant(tenant)).is_none() {
            return Err("the party is not connected: wait until it is".to_owned());
        }
        let none = ActiveRecordings::default();
        let running = self.recordings.as_deref().map_or(&none, |all| &all.running);
        running.check(tenant, order).map_err(|error| error.to_string())
    }
}

/// Returns whether a leg is sent no further re-INVITE of ours.
fn is_given_up(leg: &LegRecord) -> bool {
    leg.offer().is_none() && leg.offers() >= limits::MAX_OFFERS
}

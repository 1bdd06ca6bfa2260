//! Conferences: the replicated roster, and each participant's part of it
//! (docs/concepts/internals/conferences.md).

use std::time::Duration;

use holdline_types::audio::{PlaybackId, RepeatedSound, Sound, Tone};
pub use holdline_types::conference::{
    ConferenceId, InvalidConferenceId, MAX_PARTICIPANTS, MixPlan, Mixed, Voice,
};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::endpoint::{Dialect, Endpoint, HttpMethod};
use crate::recording::{ActiveRecordings, RecordingId, RecordingOrder, RecordingSettings, Subject};
use crate::{CallId, ClockReading, Keyed, Keyspace, Millis, Name};

/// The maximum length of the name of a conference, and of the label of a participant, in bytes.
pub const MAX_LABEL_BYTES: usize = 128;
/// The maximum length of a conference's name and of a participant's label, in bytes.
pub const MAX_CONFERENCE_NAME_BYTES: usize = MAX_LABEL_BYTES;
/// The maximum number of sounds in [`Music::Sounds`].
pub const MAX_MUSIC_SOUNDS: usize = 4;
/// The maximum number of a tenant's conferences that no call has joined yet.
pub const MAX_EMPTY_CONFERENCES: u32 = 1_000;
/// How long a conference waits for its first participant. A dialed party rings for less.
pub const KEEP_EMPTY_CONFERENCE: Duration = Duration::from_mins(15);
/// An ended conference is kept only while it is among this many latest ones of its tenant.
pub const MAX_CONFERENCE_HISTORY: u64 = 10_000;
/// How long an ended conference is kept.
pub const KEEP_CONFERENCE_HISTORY: Duration = Duration::from_hours(30 * 24);

/// Something that happens in a conference and is reported as an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ConferenceEventKind {
    Started,
    Ended,
    Joined,
    Left,
    Muted,
    Unmuted,
    Held,
    Resumed,
}

impl ConferenceEventKind {
    pub const ALL: [Self; 8] = [
        Self::Started,
        Self::Ended,
        Self::Joined,
        Self::Left,
        Self::Muted,
        Self::Unmuted,
        Self::Held,
        Self::Resumed,
    ];

    /// Returns the type of the event in the API.
    #[must_use]
    pub const fn event_type(self) -> &'static str {
        match self {
            Self::Started => "conference.started",
            Self::Ended => "conference.ended",
            Self::Joined => "conference.joined",
            Self::Left => "conference.left",
            Self::Muted => "conference.muted",
            Self::Unmuted => "conference.unmuted",
            Self::Held => "conference.held",
            Self::Resumed => "conference.resumed",
        }
    }

    /// Returns the kinds that a word of Twilio's `statusCallbackEvent` selects. The words for events
    /// that we do not have select none, and an unknown word gives `None`.
    #[must_use]
    pub fn selected_by(word: &str) -> Option<&'static [Self]> {
        match word {
            "start" => Some(&[Self::Started]),
            "end" => Some(&[Self::Ended]),
            "join" => Some(&[Self::Joined]),
            "leave" => Some(&[Self::Left]),
            "mute" => Some(&[Self::Muted, Self::Unmuted]),
            "hold" => Some(&[Self::Held, Self::Resumed]),
            "modify" | "speaker" | "announcement" => Some(&[]),
            _ => None,
        }
    }
}

/// Where the events of one conference are sent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConferenceCallback {
    pub endpoint: Endpoint,
    pub events: Vec<ConferenceEventKind>,
}

/// What a participant hears while it waits or is held.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Music {
    /// The tenant's music on hold, or else a built-in sound.
    #[default]
    Default,
    Silence,
    /// An audio file, or a document with `Play`, `Say` and `Pause`.
    Url(Endpoint),
    /// At most [`MAX_MUSIC_SOUNDS`].
    Sounds(Vec<RepeatedSound>),
}

impl Music {
    /// Returns the sounds to play once. `default` is the tenant's music on hold.
    #[must_use]
    pub fn sounds(&self, default: Option<&Sound>) -> Vec<RepeatedSound> {
        let sound = match self {
            Self::Default => default.cloned().unwrap_or(Sound::Tone(Tone::Chime)),
            Self::Silence => return Vec::new(),
            Self::Url(Endpoint { url, method }) => {
                Sound::Document { url: url.clone(), is_post: *method == HttpMethod::Post }
            }
            Self::Sounds(sounds) => return sounds.clone(),
        };
        vec![RepeatedSound { sound, times: 1 }]
    }
}

/// How a call joins a conference. The first participant's `max_participants`, `recording` and `callback` apply.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinSettings {
    /// Unique among the tenant's active conferences.
    pub name: String,
    /// Set for a party that the API has dialed. It joins only this conference, and none if that has ended.
    pub conference: Option<ConferenceId>,
    /// Unique among the participants.
    pub label: Option<String>,
    pub is_muted: bool,
    pub starts_on_enter: bool,
    pub ends_on_exit: bool,
    pub beeps_on_enter: bool,
    pub beeps_on_exit: bool,
    pub wait_music: Music,
    /// From 2 to [`MAX_PARTICIPANTS`].
    pub max_participants: u16,
    /// Set if the conference is recorded from its start.
    pub recording: Option<RecordingSettings>,
    pub callback: Option<ConferenceCallback>,
}

impl JoinSettings {
    /// Returns Twilio's defaults.
    #[must_use]
    pub const fn new(name: String) -> Self {
        Self {
            name,
            conference: None,
            label: None,
            is_muted: false,
            starts_on_enter: true,
            ends_on_exit: false,
            beeps_on_enter: true,
            beeps_on_exit: true,
            wait_music: Music::Default,
            max_participants: MAX_PARTICIPANTS as u16,
            recording: None,
            callback: None,
        }
    }

    /// Returns the settings of the conference that this participant would create.
    #[must_use]
    pub fn new_conference(&self, dialect: Dialect) -> ConferenceSettings {
        ConferenceSettings {
            name: self.name.clone(),
            dialect,
            max_participants: self.max_participants,
            recording: self.recording.clone(),
            callback: self.callback.clone(),
        }
    }
}

/// What the first participant, or the request that creates a conference, decides for all.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConferenceSettings {
    /// Unique among the tenant's active conferences.
    pub name: String,
    /// The form of its callbacks.
    pub dialect: Dialect,
    /// From 2 to [`MAX_PARTICIPANTS`].
    pub max_participants: u16,
    /// Set if the conference is to be recorded from its start.
    pub recording: Option<RecordingSettings>,
    pub callback: Option<ConferenceCallback>,
}

/// A call in a conference.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Participant {
    pub call: CallId,
    pub label: Option<String>,
    /// In UTC.
    pub joined_at: Millis,
    pub is_muted: bool,
    pub is_held: bool,
    pub starts_on_enter: bool,
    pub ends_on_exit: bool,
    pub beeps_on_exit: bool,
}

/// The state of a conference as the API sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConferenceStatus {
    /// It has not started.
    Init,
    InProgress,
    Completed,
}

/// Why a conference has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConferenceEndReason {
    Api,
    LastLeft,
    LastRemoved,
    /// A participant with `ends_on_exit` has left.
    ModeratorLeft,
    ModeratorRemoved,
    /// No call has joined it within [`KEEP_EMPTY_CONFERENCE`].
    Unused,
}

impl ConferenceEndReason {
    /// Returns the name in both APIs, which is Twilio's.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Api => "conference-ended-via-api",
            Self::LastLeft => "last-participant-left",
            Self::LastRemoved => "last-participant-kicked",
            Self::ModeratorLeft => "participant-with-end-conference-on-exit-left",
            Self::ModeratorRemoved => "participant-with-end-conference-on-exit-kicked",
            Self::Unused => "no-participant-joined",
        }
    }
}

/// The end of a conference.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConferenceEnd {
    /// In UTC.
    pub at: Millis,
    pub reason: ConferenceEndReason,
    /// The participant whose exit has ended it.
    pub by: Option<CallId>,
}

/// The replicated record of a conference, stored under its ID. An ended one keeps no participant or URL.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Conference {
    pub id: ConferenceId,
    pub tenant: Name,
    /// Its position among the conferences of its tenant. See [`ListedConference`].
    pub sequence: u64,
    pub settings: ConferenceSettings,
    /// In UTC, like `started_at`.
    pub created_at: Millis,
    pub started_at: Option<Millis>,
    pub end: Option<ConferenceEnd>,
    /// On the cluster clock. Set until the first participant joins, and after the end.
    pub expires_at: Option<Millis>,
    /// The number of requests that have created it, or found it empty, and have not been withdrawn.
    pub requests: u32,
    /// In the order of their joining.
    pub participants: Vec<Participant>,
    /// See [`MixPlan::beeps`].
    pub beeps: u32,
    /// The number of status callbacks so far.
    pub callbacks: u32,
    /// At most one is active.
    pub recordings: ActiveRecordings,
}

impl Keyed for Conference {
    const KEYSPACE: Keyspace = Keyspace::Conferences;
}

impl Conference {
    /// Returns the storage key of a conference.
    #[must_use]
    pub fn key(id: ConferenceId) -> Vec<u8> {
        let ConferenceId { call, number } = id;
        [&call.slot.0.to_be_bytes()[..], &call.nonce.to_be_bytes(), &number.to_be_bytes()].concat()
    }

    #[must_use]
    pub const fn status(&self) -> ConferenceStatus {
        match (self.started_at, self.end) {
            (_, Some(_)) => ConferenceStatus::Completed,
            (Some(_), None) => ConferenceStatus::InProgress,
            (None, None) => ConferenceStatus::Init,
        }
    }

    /// Returns the participant that is this call.
    #[must_use]
    pub fn participant(&self, call: CallId) -> Option<&Participant> {
        self.participants.iter().find(|participant| participant.call == call)
    }

    /// Returns what the mixer must do, if the conference is in progress.
    #[must_use]
    pub fn mix_plan(&self) -> Option<MixPlan> {
        let subject = Subject::Conference(self.id);
        let members = self.participants.iter().filter(|participant| !participant.is_held);
        (self.status() == ConferenceStatus::InProgress).then(|| MixPlan {
            conference: self.id,
            tenant: self.tenant.clone(),
            members: members.map(|member| (member.call, !member.is_muted)).collect(),
            beeps: self.beeps,
            recording: (self.recordings.active.first())
                .map(|recording| RecordingId { subject, number: recording.number }),
        })
    }
}

/// Finds a conference that has not ended, by its tenant and name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActiveConference(pub ConferenceId);

impl Keyed for ActiveConference {
    const KEYSPACE: Keyspace = Keyspace::ActiveConferences;
}

impl ActiveConference {
    /// Returns the storage key. It starts with [`TenantConferences::key`].
    #[must_use]
    pub fn key(tenant: &Name, name: &str) -> Vec<u8> {
        let mut key = TenantConferences::key(tenant);
        let digest = Sha256::new_with_prefix(&key).chain_update(name).finalize();
        key.extend(digest);
        key
    }
}

/// Lists the active and ended conferences of a tenant, newest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedConference {
    pub id: ConferenceId,
    /// See [`Conference::created_at`].
    pub created_at: Millis,
}

impl Keyed for ListedConference {
    const KEYSPACE: Keyspace = Keyspace::ListedConferences;
}

impl ListedConference {
    /// Returns the storage key for a [`Conference::sequence`]. It starts with [`TenantConferences::key`].
    #[must_use]
    pub fn key(tenant: &Name, sequence: u64) -> Vec<u8> {
        [&TenantConferences::key(tenant)[..], &(!sequence).to_be_bytes()].concat()
    }
}

/// Counts the conferences of a tenant that has any.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantConferences {
    /// The [`Conference::sequence`] of the next one.
    pub next: u64,
    /// The active and the ended ones.
    pub stored: u32,
    /// The active ones that no call has joined yet.
    pub empty: u32,
}

impl Keyed for TenantConferences {
    const KEYSPACE: Keyspace = Keyspace::TenantConferences;
}

impl TenantConferences {
    /// Returns the storage key. No such key is a prefix of another.
    #[must_use]
    pub fn key(tenant: &Name) -> Vec<u8> {
        // The byte 0xff does not occur in UTF-8.
        [tenant.as_bytes(), &[0xff]].concat()
    }
}

/// Orders the conferences by [`Conference::expires_at`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConferenceExpiry {
    pub at: Millis,
    pub id: ConferenceId,
}

impl Keyed for ConferenceExpiry {
    const KEYSPACE: Keyspace = Keyspace::ConferenceExpiry;
}

impl ConferenceExpiry {
    /// Returns the storage key.
    #[must_use]
    pub fn key(self) -> Vec<u8> {
        [&self.at.0.to_be_bytes()[..], &Conference::key(self.id)].concat()
    }
}

/// What the relay of a participant needs of its conference. It is part of the call's media state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seat {
    pub conference: ConferenceId,
    /// The number of the call's `Conference` step.
    pub number: u16,
    pub is_muted: bool,
    /// Set until the conference starts.
    pub wait_music: Option<Music>,
    /// Set while the participant is held.
    pub hold_music: Option<Music>,
    /// The number of the playback of [`Self::music`].
    pub music_playback: u16,
    /// What is being announced, with the number of its playback.
    pub announcement: Option<(u16, Music)>,
    /// The number of the latest playback.
    pub playbacks: u16,
}

impl Seat {
    /// Returns what the participant hears instead of the mix.
    #[must_use]
    pub fn music(&self) -> Option<&Music> {
        self.hold_music.as_ref().or(self.wait_music.as_ref())
    }

    /// Returns the ID of a numbered playback. It differs from those of the call's other conferences.
    #[must_use]
    pub fn playback_id(&self, playback: u16) -> PlaybackId {
        PlaybackId::Conference((u32::from(self.number) << 16) | u32::from(playback))
    }

    /// Holds the participant with this music, or resumes it.
    pub fn hold(&mut self, music: Option<Music>) {
        if self.hold_music != music {
            self.hold_music = music;
            self.music_playback = self.next_playback();
        }
    }

    /// Starts an announcement, which replaces any other. Silence only stops that.
    pub fn announce(&mut self, announcement: Music) {
        let number = self.next_playback();
        self.announcement = (announcement != Music::Silence).then_some((number, announcement));
    }

    /// Returns the IDs of the playbacks that have not ended.
    pub fn playback_ids(&self) -> impl Iterator<Item = PlaybackId> + '_ {
        let music = self.music().map(|_| self.music_playback);
        let announcement = self.announcement.as_ref().map(|(number, _)| *number);
        music.into_iter().chain(announcement).map(|number| self.playback_id(number))
    }

    /// Follows the end of a playback. Music that has failed is replaced by the default.
    pub fn playback_ended(&mut self, id: PlaybackId, has_failed: bool) {
        if self.announcement.as_ref().is_some_and(|(number, _)| self.playback_id(*number) == id) {
            self.announcement = None;
        } else if self.playback_id(self.music_playback) == id
            && let Some(music) = self.hold_music.as_mut().or(self.wait_music.as_mut())
        {
            let has_fallback = has_failed && *music != Music::Default;
            *music = if has_fallback { Music::Default } else { Music::Silence };
            self.music_playback = self.next_playback();
        }
    }

    const fn next_playback(&mut self) -> u16 {
        self.playbacks = self.playbacks.wrapping_add(1);
        self.playbacks
    }
}

/// An event of a conference.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConferenceEvent {
    pub conference: ConferenceId,
    pub name: String,
    pub kind: ConferenceEventKind,
    /// The number of the conference's status callbacks so far, including one for this event.
    pub sequence: u32,
    /// The participant that it concerns, as it is afterwards.
    pub participant: Option<Participant>,
    /// Set for [`ConferenceEventKind::Ended`].
    pub end: Option<ConferenceEnd>,
}

/// Changes conferences. Calls join and leave them by their own commands. The reply is `At`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConferenceCommand {
    /// Creates an empty conference, unless the tenant has an active one with that name. If that one is
    /// still empty, its wait starts again. The proposer then looks the name up.
    Create { tenant: Name, id: ConferenceId, settings: ConferenceSettings, clock: ClockReading },
    /// Another tenant's conference is rejected like one that does not exist.
    Order { tenant: Name, id: ConferenceId, order: ConferenceOrder, clock: ClockReading },
    /// Ends the conferences that no call has joined in time, and removes old ones.
    Expire(ClockReading),
    /// Cancels a `Create` whose party could not be dialed. The last one removes a conference that no
    /// call has joined.
    Withdraw(ConferenceId),
}

/// What an API request asks of a conference.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConferenceOrder {
    Update {
        call: CallId,
        change: ParticipantChange,
    },
    /// The call continues with its next verb.
    Remove {
        call: CallId,
    },
    /// Plays something once, to one participant or else to all.
    Announce {
        call: Option<CallId>,
        announcement: Music,
    },
    Recording(RecordingOrder),
    /// Has no effect on a conference that has ended.
    End,
}

/// The properties of a participant that are to be set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ParticipantChange {
    pub is_muted: Option<bool>,
    pub is_held: Option<bool>,
    /// Is used if `is_held` is set to true.
    pub hold_music: Music,
    pub ends_on_exit: Option<bool>,
    pub beeps_on_exit: Option<bool>,
}

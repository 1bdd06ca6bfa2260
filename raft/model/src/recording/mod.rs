//! Recordings: what is asked for, and the manifest of what was stored (ADR 29).
//!
//! A call or a conference lists its [`ActiveRecording`]s. Apply copies each change of that list to a
//! [`Manifest`], to which the writing nodes add their [`Run`]s.
//!
//! When the recordings of a call start and stop follows from its record, and is in `call/recording/`.

mod active;
mod catalog;
#[cfg(test)]
mod tests;
mod timeline;

use std::time::Duration;

use bytes::Bytes;
pub use holdline_types::recording::{
    Channels, InvalidRecordingId, MAX_CALL_RECORDINGS, MAX_PAUSES, Pause, Recorded, RecordingId,
    SEGMENT_MS, Subject,
};
use serde::{Deserialize, Serialize};

pub use self::active::{ActiveRecordings, RecordingError};
pub use self::catalog::{
    CatalogSize, DeletedAudio, FullTenant, Listing, RecordingChange, RecordingCommand,
    RecordingUsage, Unfinished,
};
pub use self::timeline::Gap;
use holdline_types::audio::Sound;

use crate::endpoint::{Dialect, Endpoint, Origin};
use crate::{Millis, Name, NodeId};

/// The maximum number of recordings in the life of one call or conference.
pub const MAX_STARTED: u16 = 1_000;
/// The maximum number of runs of one recording. The audio of further ones is lost.
pub const MAX_RUNS: usize = 128;
/// The maximum length of [`Run::key`].
pub const MAX_KEY_BYTES: usize = 256;
/// The maximum length of [`Manifest::parties`]. An erasure does not find a recording by a further party.
pub const MAX_PARTIES: usize = 1_024;
/// The maximum length of a transcript, in bytes. The rest is cut off.
pub const MAX_TRANSCRIPT_BYTES: usize = 16 << 10;
/// The [`CatalogSize`] at which no further recording is stored. Every snapshot contains the catalog.
pub const MAX_CATALOG_ENTRIES: u32 = 5_000_000;
/// The maximum number of records in one command.
pub const MAX_PER_COMMAND: usize = 256;
/// The size that a shorter recording counts toward its tenant's quota.
pub const MIN_COUNTED_BYTES: u64 = 256 << 10;
/// How long after its stop a recording waits for its writer. It exceeds the writer's buffer.
pub const COMPLETE_AFTER: Duration = Duration::from_secs(45);

/// What has started a recording.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RecordingSource {
    /// The configuration of a tenant, a trunk or a number.
    Policy,
    /// A request for an active call or conference.
    Api,
    /// The request that has placed the call.
    PlacedCall,
    RecordVerb,
    DialVerb,
    Conference,
}

impl RecordingSource {
    /// Returns the name used in the API.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Policy => "policy",
            Self::Api => "api",
            Self::PlacedCall => "placed_call",
            Self::RecordVerb => "record",
            Self::DialVerb => "dial",
            Self::Conference => "conference",
        }
    }

    /// Returns Twilio's name for the source of a call's recording.
    #[must_use]
    pub const fn twilio_name(self) -> &'static str {
        match self {
            Self::Policy => "Trunking",
            Self::Api => "StartCallRecordingAPI",
            Self::PlacedCall => "OutboundAPI",
            Self::RecordVerb => "RecordVerb",
            Self::DialVerb => "DialVerb",
            Self::Conference => "Conference",
        }
    }
}

/// The state of a recording as the API and applications see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RecordingStatus {
    InProgress,
    Paused,
    /// It has stopped, and its last segments may still be written.
    Processing,
    Completed,
    /// It has ended without any audio.
    Absent,
}

impl RecordingStatus {
    /// Returns the name used in both APIs.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::InProgress => "in-progress",
            Self::Paused => "paused",
            Self::Processing => "processing",
            Self::Completed => "completed",
            Self::Absent => "absent",
        }
    }
}

/// Where the events of one recording are sent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordingCallback {
    pub endpoint: Endpoint,
    /// Any of `InProgress`, `Completed` and `Absent`.
    pub events: Vec<RecordingStatus>,
}

/// What an application or an API request asks of a recording.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordingSettings {
    pub channels: Channels,
    /// Played to the parties first.
    pub announcement: Option<Sound>,
    pub callback: Option<RecordingCallback>,
    /// Whether it is transcribed once it is complete.
    pub transcribes: bool,
    /// Receives the transcript.
    pub transcript_callback: Option<Endpoint>,
}

/// A recording that has not stopped.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActiveRecording {
    /// See [`RecordingId::number`].
    pub number: u16,
    /// The tenant that owns it.
    pub tenant: Name,
    pub source: RecordingSource,
    /// The form of its callbacks.
    pub dialect: Dialect,
    pub settings: RecordingSettings,
    /// The trunk of the SIPREC recorder that gets the audio instead of the store.
    pub recorder: Option<Name>,
    /// Whether the call ends if it cannot be recorded.
    pub is_required: bool,
    /// On the cluster clock, like the pauses.
    pub since: Millis,
    /// Oldest first. At most [`MAX_PAUSES`].
    pub pauses: Vec<Pause>,
}

/// What an API request asks of the recordings of a call or a conference.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RecordingOrder {
    Start {
        dialect: Dialect,
        settings: Box<RecordingSettings>,
    },
    /// Without a number, these three concern all of the tenant's recordings of that subject.
    Pause {
        number: Option<u16>,
        is_skipped: bool,
    },
    Resume {
        number: Option<u16>,
    },
    Stop {
        number: Option<u16>,
    },
}

/// Where the segments of a [`Run`] are.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Place {
    /// In the directory of this node.
    Directory(NodeId),
    /// In the configured bucket.
    S3,
}

/// Audio without a gap that one node has written: segments of [`SEGMENT_MS`], numbered from 0, each
/// with G.711 µ-law at 8 kHz and interleaved channels.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    /// Drawn by the writer. It is part of each segment's name.
    pub id: u64,
    pub place: Place,
    /// The random key of its segments, encrypted with a secret that derives from the cluster key.
    pub key: Bytes,
    /// The time of its first sample, on the cluster clock.
    pub from: Millis,
    /// The length of the segments that the store has confirmed, in milliseconds.
    pub length_ms: u32,
}

/// The replicated record of a recording. It outlives its call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    pub id: RecordingId,
    /// As it last was in its call or conference.
    pub recording: ActiveRecording,
    /// The time of [`ActiveRecording::since`] in UTC.
    pub created_at: Millis,
    /// On the cluster clock. `None` until it stops.
    pub stopped_at: Option<Millis>,
    /// Whether no further audio is accepted.
    pub is_complete: bool,
    /// In the order of their start.
    pub runs: Vec<Run>,
    /// Why audio is missing, if that is known.
    pub failure: Option<String>,
    /// The text or the cause of the failure, once the speech-to-text service has been tried.
    pub transcript: Option<Result<String, String>>,
    /// The [`RecordingUsage::generation`] at its start.
    pub generation: u32,
    /// `None` for a conference.
    pub call: Option<RecordedCall>,
    /// The numbers of all parties, sorted, by which an erasure finds it. They include numbers that the
    /// tenant may not see.
    pub parties: Vec<String>,
}

/// A recorded call, as the recording's tenant may see it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordedCall {
    /// The calling party without its host, or `anonymous`.
    pub from: String,
    /// The called party in the same form.
    pub to: String,
    pub origin: Origin,
}

/// Something that happens to a recording and is reported as an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum RecordingEventKind {
    Started,
    Completed,
    Transcribed,
}

/// An event of a recording.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordingEvent {
    pub id: RecordingId,
    pub kind: RecordingEventKind,
    /// The status after the event.
    pub status: RecordingStatus,
    pub source: RecordingSource,
    pub channels: Channels,
    /// The recording's start in UTC.
    pub created_at: Millis,
    pub duration_ms: u64,
    /// `None` for a conference.
    pub call: Option<RecordedCall>,
    /// Why audio is missing, or why the transcription has failed.
    pub failure: Option<String>,
    /// Set only in the transcript's own callback, because reading it is otherwise audited.
    pub transcript: Option<String>,
}

/// One stretch of a recording's file. See [`Manifest::timeline`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stretch {
    /// Audio from the run with this index, starting at this offset within the run.
    Audio { run: usize, offset: Duration, length: Duration },
    /// Silence for a pause.
    Paused(Duration),
    /// Silence for audio that was lost.
    Gap(Duration),
}

/// How far a node has got with a recording.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Written {
    pub id: RecordingId,
    /// Adds the run, or lengthens the one with its ID, so a repeat has no effect.
    pub run: Option<Run>,
    /// Why audio was lost.
    pub failure: Option<String>,
    /// Whether the node has seen the recording stop, and has nothing left to write.
    pub is_last: bool,
}

impl Written {
    /// Returns the report that adds a place to a manifest, as an empty run. A deletion then finds
    /// whatever is stored there.
    #[must_use]
    pub fn claim(recording: RecordingId, place: Place) -> Self {
        // The ID makes a repeat harmless.
        let id = match place {
            Place::Directory(node) => node.0,
            Place::S3 => u64::MAX,
        };
        let run = Run { id, place, key: Bytes::new(), from: Millis(0), length_ms: 0 };
        Self { id: recording, run: Some(run), failure: None, is_last: false }
    }
}

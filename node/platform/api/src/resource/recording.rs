//! Recordings of calls and conferences.
//!
//! Invariant: only operators and admins may read a recording. The role `support` sees masked numbers, and
//! neither audio nor a transcript can be masked.

use std::fmt;
use std::time::Duration;

use holdline_derive::{TenantQuery, View, endpoints};
use holdline_model::recording::{
    Channels, Manifest, RecordingSource, RecordingStatus, Stretch, Subject,
};
use holdline_model::{CallId, Name};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::endpoint::Raw;
use crate::operation::{RequestBody, Segment, SegmentForm, status};
use crate::page::PageView;
use crate::route::Reply;
use crate::time::{self, Timestamp};
use crate::{as_text, schema};

pub const RECORDING_ID: Segment = Segment {
    description: "The recording's id, which is also its Twilio SID",
    example: "RE000100c0ffee00000001000100010001",
    form: SegmentForm::Pattern("^RE[0-9a-f]{32}$"),
};

endpoints! {
    handler: RecordingApi,
    tag: "recordings",

    /// List recordings, newest first
    fn list_recordings(query: RecordingQuery) -> PageView<RecordingView> {
        route: GET "/v1/recordings",
        roles: OPERATOR,
        scope: OwnTenant,
        audit: Read,
        responses: [status(200, "A page")],
        command: "recording list",
    }

    /// Show a recording with its gaps, pauses and transcript
    fn show_recording(#[path(RECORDING_ID)] id: String) -> RecordingView {
        route: GET "/v1/recordings/{id}",
        roles: OPERATOR,
        scope: OwnTenant,
        audit: Read,
        responses: [status(200, "The recording")],
        problems: [NotFound],
        command: "recording show",
    }

    /// Download a recording as a WAV file
    ///
    /// A `Range` header selects a part of the file. The request is audited before any audio is sent. The
    /// file of a recording that is not completed has the audio that is stored so far.
    fn get_recording_audio(#[path(RECORDING_ID)] id: String) -> Reply<Raw> {
        route: GET "/v1/recordings/{id}/audio",
        roles: OPERATOR,
        scope: OwnTenant,
        audit: Read,
        responses: [
            status(200, "16-bit PCM at 8 kHz").content(&[("audio/wav", schema::binary)]),
            status(206, "The requested part").content(&[("audio/wav", schema::binary)]),
            status(416, "The range begins after the end of the file"),
        ],
        problems: [NotFound],
        handler_filters: true,
    }

    /// Start to record an answered call or a conference
    fn start_recording(body: StartRecordingBody) -> RecordingView {
        route: POST "/v1/recordings",
        roles: OPERATOR,
        scope: OwnTenant,
        audit: Change,
        body: RequestBody::json(
            r#"{"conference": "CF000100c0ffee00000001000000000001", "announcement": "beep"}"#,
            r#"send, for example, {"call": "000100c0ffee00000001", "channels": "dual"}"#,
        ),
        responses: [status(201, "The recording")],
        problems: [NotFound, CallConflict, CallLimited, ChangeRejected],
    }

    /// Pause a recording
    ///
    /// Nothing that is said or dialed after the response is stored, until the recording is resumed.
    fn pause_recording(#[path(RECORDING_ID)] id: String, query: PauseRecordingQuery) -> RecordingView {
        route: POST "/v1/recordings/{id}/pause",
        roles: OPERATOR,
        scope: OwnTenant,
        audit: Change,
        responses: [status(200, "The recording")],
        problems: [NotFound, CallConflict, CallLimited, ChangeRejected],
    }

    /// Resume a paused recording
    fn resume_recording(#[path(RECORDING_ID)] id: String) -> RecordingView {
        route: POST "/v1/recordings/{id}/resume",
        roles: OPERATOR,
        scope: OwnTenant,
        audit: Change,
        responses: [status(200, "The recording")],
        problems: [NotFound, CallConflict, CallLimited, ChangeRejected],
    }

    /// Stop a recording
    fn stop_recording(#[path(RECORDING_ID)] id: String) -> RecordingView {
        route: POST "/v1/recordings/{id}/stop",
        roles: OPERATOR,
        scope: OwnTenant,
        audit: Change,
        responses: [status(200, "The recording")],
        problems: [NotFound, CallConflict, CallLimited, ChangeRejected],
    }

    /// Delete a recording that has stopped, with its transcript
    fn delete_recording(#[path(RECORDING_ID)] id: String, query: DeleteRecordingQuery) {
        route: DELETE "/v1/recordings/{id}",
        roles: OPERATOR,
        scope: OwnTenant,
        audit: Change,
        responses: [status(204, "The recording can no longer be played")],
        problems: [NotFound, ConfirmationRequired, CallConflict, ChangeRejected],
    }
}

/// A recording of a call or a conference.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct RecordingView {
    /// The id, which is also its Twilio SID.
    #[view(tenant, column = "ID")]
    pub id: String,
    /// The tenant that owns it.
    #[view(tenant, column = "Tenant")]
    #[schema(value_type = schema::Name)]
    pub tenant: Name,
    /// The recorded call; `null` for a conference.
    #[view(tenant, column = "Call")]
    #[serde(with = "as_text::optional")]
    #[schema(value_type = Option<schema::CallId>)]
    pub call: Option<CallId>,
    /// The id of the recorded conference; `null` for a call.
    #[view(tenant, column = "Conference")]
    pub conference: Option<String>,
    #[view(tenant, column = "Status")]
    pub status: RecordingState,
    #[view(tenant, column = "Source")]
    pub source: RecordingOrigin,
    #[view(tenant, detail = "Channels")]
    pub channels: RecordingChannels,
    #[view(tenant, column = "Started")]
    pub started_at: Timestamp,
    /// The length of the file.
    #[view(tenant, column = "Duration")]
    pub duration_ms: u64,
    /// Where the file has silence because audio was lost, for example with a node.
    #[view(tenant, column = "Gaps")]
    pub gaps: Vec<RecordingSpanView>,
    /// Where the file has silence for a pause. A skipped pause is not in the file.
    #[view(tenant, detail = "Pauses")]
    pub pauses: Vec<RecordingSpanView>,
    /// Why audio is missing, if that is known.
    #[view(tenant, detail = "Failure")]
    pub failure: Option<String>,
    /// The trunk of the SIPREC recorder that has the audio. Holdline then stores none.
    #[view(detail = "Recorder")]
    #[schema(value_type = Option<schema::Name>)]
    pub recorder: Option<Name>,
    /// The state of the transcription; `null` if none was requested.
    #[view(tenant, detail = "Transcription")]
    pub transcription: Option<TranscriptionState>,
    /// The text, once the transcription is completed.
    #[view(tenant, detail = "Transcript")]
    pub transcript: Option<String>,
    /// Why the transcription has failed.
    #[view(tenant, detail = "Transcription failure")]
    pub transcription_failure: Option<String>,
}

/// A part of a recording's file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct RecordingSpanView {
    /// Its distance from the start of the file.
    #[view(tenant)]
    pub offset_ms: u64,
    #[view(tenant)]
    pub duration_ms: u64,
}

/// Writes, for example, `2.4s at 1:05`.
impl fmt::Display for RecordingSpanView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let length = Duration::from_millis(self.duration_ms).as_secs_f64();
        let seconds = self.offset_ms / 1_000;
        write!(f, "{length:.1}s at {}:{:02}", seconds / 60, seconds % 60)
    }
}

/// The state of a recording. `processing` has stopped, and its last audio is being stored. `absent` has
/// ended without any audio.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
#[serde(rename_all = "snake_case")]
#[view(from = RecordingStatus)]
pub enum RecordingState {
    #[serde(rename = "in-progress")]
    InProgress,
    Paused,
    Processing,
    Completed,
    Absent,
}

impl RecordingState {
    #[must_use]
    pub const fn has_stopped(self) -> bool {
        !matches!(self, Self::InProgress | Self::Paused)
    }
}

/// What has started a recording.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
#[serde(rename_all = "snake_case")]
#[view(from = RecordingSource)]
pub enum RecordingOrigin {
    Policy,
    Api,
    PlacedCall,
    RecordVerb,
    DialVerb,
    Conference,
}

/// What a file holds: both parties in one channel (`mono`) or in one each (`dual`), only what the
/// tenant's party says (`inbound`), or only what it hears (`outbound`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
#[serde(rename_all = "snake_case")]
#[view(from = Channels)]
#[schema(default = "mono")]
pub enum RecordingChannels {
    #[default]
    Mono,
    Dual,
    Inbound,
    Outbound,
}

impl From<RecordingChannels> for Channels {
    fn from(channels: RecordingChannels) -> Self {
        match channels {
            RecordingChannels::Mono => Self::Mono,
            RecordingChannels::Dual => Self::Dual,
            RecordingChannels::Inbound => Self::Inbound,
            RecordingChannels::Outbound => Self::Outbound,
        }
    }
}

/// The state of a transcription.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
#[serde(rename_all = "snake_case")]
pub enum TranscriptionState {
    #[serde(rename = "in-progress")]
    InProgress,
    Completed,
    Failed,
}

impl From<&Manifest> for RecordingView {
    fn from(manifest: &Manifest) -> Self {
        let mut duration_ms = 0;
        let mut gaps = Vec::new();
        let mut pauses = Vec::new();
        for stretch in manifest.timeline() {
            let (length, list) = match stretch {
                Stretch::Audio { length, .. } => (length, None),
                Stretch::Paused(length) => (length, Some(&mut pauses)),
                Stretch::Gap(length) => (length, Some(&mut gaps)),
            };
            let length_ms = u64::try_from(length.as_millis()).unwrap_or(u64::MAX);
            if let Some(list) = list {
                list.push(RecordingSpanView { offset_ms: duration_ms, duration_ms: length_ms });
            }
            duration_ms = length_ms.saturating_add(duration_ms);
        }
        let (call, conference) = match manifest.id.subject {
            Subject::Call(call) => (Some(call), None),
            Subject::Conference(conference) => (None, Some(conference.to_string())),
        };
        let recording = &manifest.recording;
        let status = RecordingState::from(manifest.status());
        let transcription = match &manifest.transcript {
            Some(Ok(_)) => Some(TranscriptionState::Completed),
            Some(Err(_)) => Some(TranscriptionState::Failed),
            None if !recording.settings.transcribes => None,
            None if status == RecordingState::Absent => Some(TranscriptionState::Failed),
            None => Some(TranscriptionState::InProgress),
        };
        Self {
            id: manifest.id.to_string(),
            tenant: recording.tenant.clone(),
            call,
            conference,
            status,
            source: recording.source.into(),
            channels: recording.settings.channels.into(),
            started_at: time::format(manifest.created_at),
            duration_ms,
            gaps,
            pauses,
            failure: manifest.failure.clone(),
            recorder: recording.recorder.clone(),
            transcription,
            transcript: manifest.transcript.clone().and_then(Result::ok),
            transcription_failure: manifest.transcript.clone().and_then(Result::err),
        }
    }
}

/// How a call or a conference is recorded.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RecordBody {
    /// A conference has only `mono`.
    #[serde(default)]
    pub channels: RecordingChannels,
    /// What the parties hear first: `say:TEXT`, `prompt:NAME`, `tone:NAME`, `beep`, or the URL of an audio file.
    pub announcement: Option<String>,
    /// The URL that receives the recording's events.
    pub status_callback: Option<String>,
    /// How `status_callback` is requested: `POST` (the default) or `GET`.
    pub status_callback_method: Option<String>,
    /// The events to send: `in-progress`, `completed` and `absent`; by default all.
    pub status_callback_events: Option<Vec<String>>,
}

/// A recording to start. It needs exactly one of `call` and `conference`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct StartRecordingBody {
    /// The id of the call. The recording belongs to the tenant that controls the call.
    pub call: Option<String>,
    /// The id of the conference.
    pub conference: Option<String>,
    /// A conference has only `mono`.
    #[serde(default)]
    pub channels: RecordingChannels,
    /// What the parties hear first: `say:TEXT`, `prompt:NAME`, `tone:NAME`, `beep`, or the URL of an audio file.
    pub announcement: Option<String>,
    /// The URL that receives the recording's events.
    pub status_callback: Option<String>,
    /// How `status_callback` is requested: `POST` (the default) or `GET`.
    pub status_callback_method: Option<String>,
    /// The events to send: `in-progress`, `completed` and `absent`; by default all.
    pub status_callback_events: Option<Vec<String>>,
}

impl From<StartRecordingBody> for RecordBody {
    fn from(body: StartRecordingBody) -> Self {
        Self {
            channels: body.channels,
            announcement: body.announcement,
            status_callback: body.status_callback,
            status_callback_method: body.status_callback_method,
            status_callback_events: body.status_callback_events,
        }
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams, TenantQuery)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct RecordingQuery {
    /// Only the recordings of this tenant
    #[view(tenant)]
    pub tenant: Option<String>,
    /// Only the recordings of the call with this id
    #[view(tenant)]
    pub call: Option<String>,
    /// Only the recordings of the conference with this id
    #[view(tenant)]
    pub conference: Option<String>,
    /// Only those that started this long ago at most, such as 1h or 7d
    #[view(tenant)]
    pub since: Option<String>,
    /// Only those that started at or after this time. A date is in UTC
    #[view(tenant)]
    pub from: Option<String>,
    /// Only those that started before this time
    #[view(tenant)]
    pub to: Option<String>,
    /// Maximum number of items
    #[view(tenant)]
    #[param(minimum = 1, maximum = 1000, default = 100)]
    pub limit: Option<usize>,
    /// `next` from the previous page
    #[view(tenant)]
    pub cursor: Option<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct PauseRecordingQuery {
    /// Leave the pause out of the file, which otherwise has silence there
    #[serde(default)]
    pub skip: bool,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct DeleteRecordingQuery {
    /// Confirm the deletion, which cannot be undone
    #[serde(default)]
    pub yes: bool,
}

//! Conferences and their participants. A conference is created by a request or for its first
//! participant, and ends with its last.

use holdline_derive::{TenantQuery, View, endpoints};
use holdline_model::conference::{Conference, ConferenceStatus, Participant};
use holdline_model::{CallId, Name, NodeId};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::{CALL_LOCATION, CallDetailView, RecordBody};
use crate::operation::{RequestBody, Segment, SegmentForm, status};
use crate::page::PageView;
use crate::route::Reply;
use crate::time::{self, Timestamp};
use crate::{as_text, schema};

pub const CONFERENCE_ID: Segment = Segment {
    description: "The conference's id, which is also its Twilio SID",
    example: "CF000100c0ffee00000001000000000001",
    form: SegmentForm::Pattern("^CF[0-9a-f]{32}$"),
};

const PARTICIPANT: Segment = Segment {
    description: "The participant's call id, Call SID or label",
    example: "host",
    form: SegmentForm::Text,
};

endpoints! {
    handler: ConferenceApi,
    tag: "conferences",

    /// List conferences, by tenant and newest first
    fn list_conferences(query: ConferenceQuery) -> PageView<ConferenceView> {
        route: GET "/v1/conferences",
        roles: OPERATOR,
        scope: OwnTenant,
        audit: Read,
        responses: [status(200, "A page")],
        command: "conference list",
    }

    /// Show a conference with its participants
    fn show_conference(#[path(CONFERENCE_ID)] id: String) -> ConferenceView {
        route: GET "/v1/conferences/{id}",
        roles: OPERATOR,
        scope: OwnTenant,
        audit: Read,
        responses: [status(200, "The conference")],
        problems: [NotFound],
    }

    /// Create a conference, which calls then join by its name
    ///
    /// It ends after 15 minutes unless a call joins it.
    fn create_conference(body: ConferenceBody) -> ConferenceView {
        route: POST "/v1/conferences",
        roles: OPERATOR,
        scope: OwnTenant,
        audit: Change,
        body: RequestBody::json(
            r#"{"tenant": "acme", "name": "review", "max_participants": 20}"#,
            r#"send, for example, {"name": "review"}"#,
        ),
        responses: [status(201, "The conference")],
        problems: [CallConflict, ChangeRejected],
    }

    /// Call a party, and add it to the conference with a name, which is created if necessary
    ///
    /// This places an ordinary call, as `POST /v1/calls` does, which joins once it is answered. See
    /// docs/how-to/run-conferences.md.
    fn add_participant(body: ParticipantBody) -> Reply<CallDetailView> {
        route: POST "/v1/conferences/dial",
        roles: OPERATOR,
        scope: OwnTenant,
        audit: Cdr,
        body: RequestBody::json(
            r#"{"tenant": "acme", "name": "standup", "from": "+4930555100", "to": "+4930555101"}"#,
            r#"send, for example, {"name": "standup", "from": "+4930555100", "to": "+4930555101"}"#,
        ),
        responses: [status(201, "The participant's call").headers(&[CALL_LOCATION])],
        problems: [CallerIdRejected, CallRejected, InsufficientFunds, CallLimited, ChangeRejected],
    }

    /// Play an announcement to all participants, or to one
    fn announce_to_conference(#[path(CONFERENCE_ID)] id: String, body: AnnouncementBody) -> ConferenceView {
        route: POST "/v1/conferences/{id}/announce",
        roles: OPERATOR,
        scope: OwnTenant,
        audit: Change,
        body: RequestBody::json(
            r#"{"say": "This conference ends in five minutes."}"#,
            r#"send, for example, {"url": "prompt:closing"}"#,
        ),
        responses: [status(200, "The conference")],
        problems: [NotFound, CallConflict, ChangeRejected],
    }

    /// End a conference; each participant's call continues with its next verb, or ends
    fn end_conference(#[path(CONFERENCE_ID)] id: String) -> ConferenceView {
        route: POST "/v1/conferences/{id}/end",
        roles: OPERATOR,
        scope: OwnTenant,
        audit: Change,
        responses: [status(200, "The conference")],
        problems: [NotFound, ChangeRejected],
    }

    /// Mute, unmute, hold or resume a participant
    fn change_participant(
        #[path(CONFERENCE_ID)] id: String,
        #[path(PARTICIPANT)] participant: String,
        body: ParticipantChangeBody
    ) -> ConferenceView {
        route: PATCH "/v1/conferences/{id}/participants/{participant}",
        roles: OPERATOR,
        scope: OwnTenant,
        audit: Change,
        body: RequestBody::json(r#"{"muted": true}"#, r#"send, for example, {"muted": true}"#),
        responses: [status(200, "The conference")],
        problems: [NotFound, CallConflict, ChangeRejected],
    }

    /// Remove a participant; its call continues with its next verb, or ends
    fn remove_participant(
        #[path(CONFERENCE_ID)] id: String,
        #[path(PARTICIPANT)] participant: String
    ) -> ConferenceView {
        route: DELETE "/v1/conferences/{id}/participants/{participant}",
        roles: OPERATOR,
        scope: OwnTenant,
        audit: Change,
        responses: [status(200, "The conference")],
        problems: [NotFound, CallConflict, ChangeRejected],
    }
}

/// A conference that is active or has recently ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct ConferenceView {
    /// The id, which is also its Twilio SID.
    #[view(tenant, column = "ID")]
    pub id: String,
    /// The tenant that owns it.
    #[view(tenant, column = "Tenant")]
    #[schema(value_type = schema::Name)]
    pub tenant: Name,
    /// The name, which is unique among the tenant's active conferences.
    #[view(tenant, column = "Name")]
    pub name: String,
    #[view(tenant, column = "Status")]
    pub status: ConferenceState,
    /// The current participants, in the order in which they joined.
    #[view(tenant)]
    #[view(column = "Size", cell = |conference: &Self| conference.participants.len())]
    pub participants: Vec<ParticipantView>,
    /// When it was created.
    #[view(tenant, column = "Created")]
    pub created_at: Timestamp,
    /// `null` while it is active.
    #[view(tenant, column = "Ended")]
    pub ended_at: Option<Timestamp>,
    /// Why it has ended, such as `last-participant-left`.
    #[view(tenant, detail = "End reason")]
    pub end_reason: Option<String>,
    /// The node that mixes it; `null` unless it is in progress.
    #[view(detail = "Mixer")]
    pub mixer: Option<u64>,
}

impl ConferenceView {
    /// `owner` is the node that owns the conference's slot.
    #[must_use]
    pub fn new(conference: &Conference, owner: Option<NodeId>) -> Self {
        let status = ConferenceState::from(conference.status());
        Self {
            id: conference.id.to_string(),
            tenant: conference.tenant.clone(),
            name: conference.settings.name.clone(),
            status,
            participants: conference.participants.iter().map(ParticipantView::from).collect(),
            created_at: time::format(conference.created_at),
            ended_at: conference.end.map(|end| time::format(end.at)),
            end_reason: conference.end.map(|end| end.reason.as_str().to_owned()),
            mixer: owner.filter(|_| status == ConferenceState::InProgress).map(|node| node.0),
        }
    }
}

/// The state of a conference. In `init`, its participants wait for one that starts it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
#[serde(rename_all = "snake_case")]
#[view(from = ConferenceStatus)]
pub enum ConferenceState {
    Init,
    #[serde(rename = "in-progress")]
    InProgress,
    Completed,
}

/// A call in a conference.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct ParticipantView {
    #[view(tenant, column = "Call")]
    #[serde(with = "as_text")]
    #[schema(value_type = schema::CallId)]
    pub call: CallId,
    /// The calling party of its call. Only `GET /v1/conferences/{id}` sets it.
    #[view(tenant, column = "From")]
    pub from: Option<String>,
    /// The called party of its call. Only `GET /v1/conferences/{id}` sets it.
    #[view(tenant, column = "To")]
    pub to: Option<String>,
    /// The name that its application has given it.
    #[view(tenant, column = "Label")]
    pub label: Option<String>,
    #[view(tenant, column = "Muted")]
    pub muted: bool,
    /// Whether it hears music instead of the conference.
    #[view(tenant, column = "Held")]
    pub hold: bool,
    /// Whether its arrival starts the conference.
    #[view(tenant)]
    pub start_on_enter: bool,
    /// Whether its departure ends the conference.
    #[view(tenant)]
    pub end_on_exit: bool,
    #[view(tenant)]
    pub joined_at: Timestamp,
}

impl From<&Participant> for ParticipantView {
    fn from(participant: &Participant) -> Self {
        Self {
            call: participant.call,
            from: None,
            to: None,
            label: participant.label.clone(),
            muted: participant.is_muted,
            hold: participant.is_held,
            start_on_enter: participant.starts_on_enter,
            end_on_exit: participant.ends_on_exit,
            joined_at: time::format(participant.joined_at),
        }
    }
}

/// A new conference. Its settings take precedence over those with which calls join it.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ConferenceBody {
    /// The tenant that owns it; by default that of the token, or else `default`.
    pub tenant: Option<String>,
    /// A name that none of the tenant's active conferences has.
    pub name: String,
    /// Its maximum size.
    #[schema(minimum = 2, maximum = 250, default = 250)]
    pub max_participants: Option<u16>,
    /// Records it from its start.
    pub record: Option<RecordBody>,
    /// The URL that receives its events.
    pub status_callback: Option<String>,
    /// How `status_callback` is requested.
    pub status_callback_method: Option<String>,
    /// The events to send: `start`, `end`, `join`, `leave`, `mute` and `hold`; by default all.
    pub status_callback_events: Option<Vec<String>>,
}

/// A party to dial into a conference. `max_participants`, `record` and `status_callback` apply only if
/// the conference is created.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ParticipantBody {
    /// The tenant that pays, and owns the conference; by default that of the token, or else `default`.
    pub tenant: Option<String>,
    /// The name of the conference.
    pub name: String,
    /// The party to call: a number, `sip:USER@HOST` or `user:NAME@DOMAIN`.
    pub to: String,
    /// The caller ID: a number or a user of the tenant.
    pub from: String,
    /// How long `to` may ring.
    #[schema(minimum = 1, maximum = 600, default = 60)]
    pub timeout_s: Option<u64>,
    /// A name for the participant, which is unique in the conference.
    pub label: Option<String>,
    /// Whether it joins muted.
    #[serde(default)]
    pub muted: bool,
    /// Whether its arrival starts the conference; by default `true`.
    pub start_on_enter: Option<bool>,
    /// Whether its departure ends the conference.
    #[serde(default)]
    pub end_on_exit: bool,
    /// When the others hear a beep: `true` (the default), `false`, `onEnter` or `onExit`.
    pub beep: Option<String>,
    /// What it hears until the conference starts: `prompt:NAME`, or the URL of an audio file or of a
    /// document with `Play`, `Say` and `Pause`. An empty text means silence.
    pub wait_url: Option<String>,
    /// How `wait_url` is requested: `POST` (the default) or `GET`.
    pub wait_method: Option<String>,
    /// The maximum size of the conference.
    #[schema(minimum = 2, maximum = 250, default = 250)]
    pub max_participants: Option<u16>,
    /// Records the conference from its start.
    pub record: Option<RecordBody>,
    /// The URL that receives the conference's events.
    pub status_callback: Option<String>,
    /// How `status_callback` is requested.
    pub status_callback_method: Option<String>,
    /// The events to send: `start`, `end`, `join`, `leave`, `mute` and `hold`; by default all.
    pub status_callback_events: Option<Vec<String>>,
}

/// A change to a participant. An omitted field stays as it is.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ParticipantChangeBody {
    /// Whether the others cannot hear it.
    pub muted: Option<bool>,
    /// Whether it hears music instead of the conference, and is not heard.
    pub hold: Option<bool>,
    /// With `"hold": true`, the music: `prompt:NAME`, or the URL of an audio file or of a document.
    pub hold_url: Option<String>,
    /// How `hold_url` is requested: `POST` (the default) or `GET`.
    pub hold_method: Option<String>,
    /// Whether its departure ends the conference.
    pub end_on_exit: Option<bool>,
    /// Whether the others hear a beep when it leaves.
    pub beep_on_exit: Option<bool>,
}

/// An announcement. It needs exactly one of `url` and `say`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AnnouncementBody {
    /// `prompt:NAME`, or the URL of an audio file or of a document with `Play`, `Say` and `Pause`.
    pub url: Option<String>,
    /// How `url` is requested: `POST` (the default) or `GET`.
    pub method: Option<String>,
    /// A text to speak.
    pub say: Option<String>,
    /// The call id or the label of the only participant that hears it.
    pub participant: Option<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams, TenantQuery)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct ConferenceQuery {
    /// Only the conferences of this tenant
    #[view(tenant)]
    pub tenant: Option<String>,
    /// Only those with this name
    #[view(tenant)]
    pub name: Option<String>,
    /// Only those with this status: init, in-progress or completed
    #[view(tenant)]
    pub status: Option<String>,
    /// Only those that were created this long ago at most, such as 1h or 7d
    #[view(tenant)]
    pub since: Option<String>,
    /// Only those that were created at or after this time. A date is in UTC
    #[view(tenant)]
    pub from: Option<String>,
    /// Only those that were created before this time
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

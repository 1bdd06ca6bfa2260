//! Events, as streams and webhooks deliver them.

use std::collections::BTreeMap;

use holdline_derive::{TenantQuery, View, endpoints};
use holdline_model::alarm::Finding;
use holdline_model::conference::ConferenceEvent;
use holdline_model::event::{CallEvent, Event, EventBody, RegisteredContact};
use holdline_model::recording::{RecordingEvent, Subject};
use holdline_model::{CallId, Currency, EndReason, Money, Name};
use holdline_sip::message::reason_phrase;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::{AlarmSeverity, CallSide, CallStatusName};
use crate::endpoint::Raw;
use crate::enums::CallDirection;
use crate::operation::status;
use crate::route::Reply;
use crate::time::{self, Timestamp};
use crate::{as_text, schema};

endpoints! {
    handler: EventApi,
    tag: "events",

    /// Stream events
    ///
    /// Server-sent events, whose `event` is the type and whose `data` is the event as JSON. To resume, on
    /// any node, send the last `id` as `Last-Event-ID`. `stream.gap` reports that events are missing.
    fn stream_events(query: EventsQuery) -> Reply<Raw> {
        route: GET "/v1/events",
        roles: SUPPORT,
        scope: OwnTenant,
        audit: Read,
        responses: [
            status(200, "The events").content(&[("text/event-stream", schema::named::<EventView>)]),
        ],
        handler_filters: true,
    }
}

/// The SSE event that tells a client that it has missed events.
pub const GAP_EVENT: &str = "stream.gap";

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams, TenantQuery)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct EventsQuery {
    /// Only these types or groups, separated by commas, such as `call.completed,trunk.*`
    #[view(tenant)]
    #[serde(rename = "type")]
    pub types: Option<String>,
    /// Only the events of this tenant
    #[view(tenant)]
    pub tenant: Option<String>,
    /// Only the events of the call with this id
    #[view(tenant)]
    pub call: Option<String>,
    /// Start after the event with this id, or with the `oldest` stored event; the header
    /// `Last-Event-ID` takes precedence
    #[view(tenant)]
    pub after: Option<String>,
    /// With `false`, the response ends after the stored events
    #[view(tenant)]
    #[param(default = true)]
    pub follow: Option<bool>,
}

/// An event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct EventView {
    /// The event's id, which is the same on every node. Later events have greater ids.
    #[view(tenant)]
    pub id: String,
    /// The type, such as `call.completed` (docs/how-to/receive-events.md). New types may be added.
    #[view(tenant)]
    #[serde(rename = "type")]
    pub kind: String,
    #[view(tenant)]
    pub timestamp: Timestamp,
    /// The tenant; `null` for carriers, the platform's alarms, and suspected fraud.
    #[view(tenant)]
    #[schema(value_type = Option<schema::Name>)]
    pub tenant: Option<Name>,
    /// The fields of the type.
    #[view(tenant)]
    pub data: EventDataView,
}

/// The fields of an event. Streams and webhooks omit those that are `null`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct EventDataView {
    #[view(tenant)]
    #[serde(default, with = "as_text::optional")]
    #[schema(value_type = Option<schema::CallId>)]
    pub call_id: Option<CallId>,
    /// Set in the status callbacks of a party that `dial` has dialed: its number within the call. The
    /// status, the parties and the outcome are then its own.
    #[view(tenant)]
    pub child: Option<u8>,
    /// The call's status after the event.
    #[view(tenant)]
    pub status: Option<CallStatusName>,
    /// `inbound`, or `outbound-api` for a call that the API has placed.
    #[view(tenant)]
    pub direction: Option<CallDirection>,
    /// Whether the call is an emergency call.
    #[view(tenant)]
    pub emergency: Option<bool>,
    /// The calling party, or `anonymous`.
    #[view(tenant)]
    pub from: Option<String>,
    /// The called party.
    #[view(tenant)]
    pub to: Option<String>,
    /// The metadata with which the call was placed.
    #[view(tenant)]
    pub metadata: Option<BTreeMap<String, String>>,
    /// The end that was transferred: `caller` or `callee`.
    #[view(tenant)]
    pub side: Option<CallSide>,
    /// The new party at that end, if it was dialed at the tenant's expense.
    #[view(tenant)]
    pub party: Option<String>,
    /// The time from the answer to the end, or the length of the recording, in seconds, rounded up.
    #[view(tenant)]
    pub duration_s: Option<u64>,
    /// The sum of the tenant's CDRs of the call, if any has a price.
    #[view(tenant)]
    #[schema(value_type = Option<schema::Money>)]
    pub price: Option<Money>,
    /// The currency of the price.
    #[view(tenant)]
    #[schema(value_type = Option<schema::Currency>)]
    pub currency: Option<Currency>,
    /// The SIP status with which the call ended; 200 if it was hung up normally.
    #[view(tenant)]
    pub sip_status: Option<u16>,
    /// Why the call ended, as its tenant sees it (docs/reference/cdr.md).
    #[view(tenant)]
    #[schema(value_type = Option<schema::EndReason>)]
    pub end_reason: Option<EndReason>,
    /// Why the call ended in words, why audio or a transcript is missing, or what was wrong when the alarm was raised.
    #[view(tenant)]
    pub cause: Option<String>,
    #[view(tenant)]
    pub recording_id: Option<String>,
    /// The recording's status after the event: `in-progress`, `completed` or `absent`.
    #[view(tenant)]
    pub recording_status: Option<String>,
    /// The text. Only the callback that was given for it has this field.
    #[view(tenant)]
    pub transcript: Option<String>,
    #[view(tenant)]
    pub conference_id: Option<String>,
    #[view(tenant)]
    pub conference_name: Option<String>,
    /// The label of the participant, whose call is `call_id`.
    #[view(tenant)]
    pub label: Option<String>,
    /// Whether the participant is muted after the event.
    #[view(tenant)]
    pub muted: Option<bool>,
    /// Whether the participant is held after the event.
    #[view(tenant)]
    pub held: Option<bool>,
    /// The registered user.
    #[view(tenant)]
    pub aor: Option<String>,
    /// The URI of the user's device.
    #[view(tenant)]
    pub contact: Option<String>,
    /// Why the binding was removed (`unregistered`, `expired` or `admin`), or why the conference has ended.
    #[view(tenant)]
    pub reason: Option<String>,
    #[view(tenant(own_trunk))]
    #[schema(value_type = Option<schema::Name>)]
    pub trunk: Option<Name>,
    #[view(tenant)]
    pub alarm_id: Option<u64>,
    /// The kind of the alarm or alert.
    #[view(tenant)]
    pub kind: Option<String>,
    /// The object that it concerns.
    #[view(tenant)]
    pub subject: Option<String>,
    #[view(tenant)]
    pub severity: Option<AlarmSeverity>,
    /// How to fix the alarm's cause.
    pub next_step: Option<String>,
}

impl EventView {
    /// Returns the JSON that streams and webhooks send, whose `data` has only the fields that apply.
    #[must_use]
    pub fn to_json(&self) -> String {
        let mut event = serde_json::json!(self);
        if let Some(data) = event["data"].as_object_mut() {
            data.retain(|_, value| !value.is_null());
        }
        event.to_string()
    }

    /// Returns the view of an event. The event's tenant may see all of it.
    #[must_use]
    pub fn of(event: &Event) -> Self {
        let data = match &event.body {
            EventBody::Call(call) => EventDataView::of_call(call),
            EventBody::Recording(recording) => EventDataView::of_recording(recording),
            EventBody::Conference(conference) => EventDataView::of_conference(conference),
            EventBody::RegistrationAdded(contact) => EventDataView::of_contact(contact),
            EventBody::RegistrationRemoved(contact, reason) => EventDataView {
                reason: Some(reason.as_str().to_owned()),
                ..EventDataView::of_contact(contact)
            },
            EventBody::TrunkUp(trunk) | EventBody::TrunkDown(trunk) => {
                EventDataView { trunk: Some(trunk.clone()), ..EventDataView::default() }
            }
            EventBody::AlarmRaised(id, finding) | EventBody::AlarmCleared(id, finding) => {
                EventDataView::of_alarm(*id, finding)
            }
        };
        Self {
            id: event.id.to_string(),
            kind: event.kind().as_str().to_owned(),
            timestamp: time::format(event.at),
            tenant: event.tenant.clone(),
            data,
        }
    }
}

impl EventDataView {
    fn of_call(call: &CallEvent) -> Self {
        let end = call.end.as_ref();
        let cause = end.map(|end| end.cause.as_deref().unwrap_or(reason_phrase(end.sip_status)));
        Self {
            call_id: Some(call.call),
            child: call.child,
            status: Some(call.status.into()),
            direction: Some(call.origin.into()),
            emergency: Some(call.is_emergency),
            from: Some(call.from.clone()),
            to: Some(call.to.clone()),
            metadata: Some(call.metadata.clone()),
            side: call.side.map(CallSide::from),
            party: call.party.clone(),
            duration_s: end.map(|end| end.duration_s()),
            price: end.and_then(|end| end.price),
            currency: end.and_then(|end| end.currency),
            sip_status: end.map(|end| end.sip_status),
            end_reason: end.map(|end| end.end_reason),
            cause: cause.map(str::to_owned),
            ..Self::default()
        }
    }

    fn of_recording(recording: &RecordingEvent) -> Self {
        let (call_id, conference_id) = match recording.id.subject {
            Subject::Call(call) => (Some(call), None),
            Subject::Conference(conference) => (None, Some(conference.to_string())),
        };
        Self {
            call_id,
            conference_id,
            recording_id: Some(recording.id.to_string()),
            recording_status: Some(recording.status.as_str().to_owned()),
            from: recording.call.as_ref().map(|call| call.from.clone()),
            to: recording.call.as_ref().map(|call| call.to.clone()),
            duration_s: Some(recording.duration_ms.div_ceil(1_000)),
            cause: recording.failure.clone(),
            transcript: recording.transcript.clone(),
            ..Self::default()
        }
    }

    fn of_conference(event: &ConferenceEvent) -> Self {
        let participant = event.participant.as_ref();
        Self {
            conference_id: Some(event.conference.to_string()),
            conference_name: Some(event.name.clone()),
            call_id: participant.map(|one| one.call).or(event.end.and_then(|end| end.by)),
            label: participant.and_then(|one| one.label.clone()),
            muted: participant.map(|one| one.is_muted),
            held: participant.map(|one| one.is_held),
            reason: event.end.map(|end| end.reason.as_str().to_owned()),
            ..Self::default()
        }
    }

    fn of_contact(RegisteredContact { aor, contact }: &RegisteredContact) -> Self {
        Self { aor: Some(aor.to_string()), contact: Some(contact.clone()), ..Self::default() }
    }

    fn of_alarm(id: u64, finding: &Finding) -> Self {
        Self {
            alarm_id: Some(id),
            kind: Some(finding.key.kind.clone()),
            subject: Some(finding.key.subject.clone()),
            severity: Some(finding.severity.into()),
            cause: Some(finding.cause.clone()),
            next_step: Some(finding.next_step.clone()).filter(|text| !text.is_empty()),
            ..Self::default()
        }
    }
}

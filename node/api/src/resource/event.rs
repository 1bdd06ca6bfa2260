//! Events, as streams and webhooks deliver them.

use std::collections::BTreeMap;

use holdline_model::alarm::Finding;
use holdline_model::event::{CallEvent, Event, EventBody, RegisteredContact};
use holdline_model::{EndReason, Side};
use holdline_sip::message::reason_phrase;
use holdline_twiml::twilio::direction;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::endpoint::{Raw, declare};
use crate::time::{self, Timestamp};

declare! {
    stream_events() ?EventsQuery -> Raw: GET "/v1/events", SUPPORT, OwnTenant, Read;
}

/// The SSE event that tells a client that it has missed events.
pub const GAP_EVENT: &str = "stream.gap";

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct EventsQuery {
    /// Only these types or groups, separated by commas, such as `call.completed,trunk.*`
    #[serde(rename = "type")]
    pub types: Option<String>,
    /// Only the events of this tenant
    pub tenant: Option<String>,
    /// Only the events of the call with this id
    pub call: Option<String>,
    /// Start after the event with this id, or with the `oldest` stored event; the header
    /// `Last-Event-ID` takes precedence
    pub after: Option<String>,
    /// With `false`, the response ends after the stored events
    #[param(default = true)]
    pub follow: Option<bool>,
}

/// An event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EventView {
    /// The event's id, which is the same on every node. Later events have greater ids.
    pub id: String,
    /// The type, such as `call.completed` (docs/how-to/receive-events.md). New types may be added.
    #[serde(rename = "type")]
    pub kind: String,
    /// When it happened.
    pub timestamp: Timestamp,
    /// The tenant; `null` for trunks and alarms.
    pub tenant: Option<String>,
    /// The fields of the type.
    pub data: EventDataView,
}

/// The fields of an event. Streams and webhooks omit those that are `null`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EventDataView {
    /// The call's id.
    pub call_id: Option<String>,
    /// The call's status after the event.
    pub status: Option<String>,
    /// `inbound`, or `outbound-api` for a call that the API has placed.
    pub direction: Option<String>,
    /// The calling party, or `anonymous`.
    pub from: Option<String>,
    /// The called party.
    pub to: Option<String>,
    /// The metadata with which the call was placed.
    pub metadata: Option<BTreeMap<String, String>>,
    /// The end that was transferred: `caller` or `callee`.
    pub side: Option<String>,
    /// The new party at that end, if it was dialed at the tenant's expense.
    pub party: Option<String>,
    /// The time from the answer to the end, in seconds, rounded up.
    pub duration_s: Option<u64>,
    /// The sum of the tenant's CDRs of the call, if any has a price.
    pub price: Option<String>,
    /// The currency of the price.
    pub currency: Option<String>,
    /// The SIP status with which the call ended; 200 if it was hung up normally.
    pub sip_status: Option<u16>,
    /// Why the call ended, as its tenant sees it (docs/reference/cdr.md).
    #[schema(value_type = Option<crate::enums::EndReason>)]
    pub end_reason: Option<EndReason>,
    /// Why the call ended in words, or what was wrong when the alarm was raised.
    pub cause: Option<String>,
    /// The registered user.
    pub aor: Option<String>,
    /// The URI of the user's device.
    pub contact: Option<String>,
    /// Why the binding was removed: `unregistered`, `expired` or `admin`.
    pub reason: Option<String>,
    /// The trunk's name.
    pub trunk: Option<String>,
    /// The alarm's id.
    pub alarm_id: Option<u64>,
    /// The alarm's kind.
    pub kind: Option<String>,
    /// The object that the alarm concerns.
    pub subject: Option<String>,
    /// `warning` or `critical`.
    pub severity: Option<String>,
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
            EventBody::RegistrationAdded(it) => EventDataView::of_contact(it),
            EventBody::RegistrationRemoved(it, reason) => EventDataView {
                reason: Some(reason.as_str().to_owned()),
                ..EventDataView::of_contact(it)
            },
            EventBody::TrunkUp(trunk) | EventBody::TrunkDown(trunk) => {
                EventDataView { trunk: Some(trunk.to_string()), ..EventDataView::default() }
            }
            EventBody::AlarmRaised(id, finding) | EventBody::AlarmCleared(id, finding) => {
                EventDataView::of_alarm(*id, finding)
            }
        };
        Self {
            id: event.id.to_string(),
            kind: event.kind().as_str().to_owned(),
            timestamp: time::format(event.at),
            tenant: event.tenant.as_ref().map(ToString::to_string),
            data,
        }
    }
}

impl EventDataView {
    fn of_call(call: &CallEvent) -> Self {
        let end = call.end.as_ref();
        let side = call.side.map(|side| match side {
            Side::Caller => "caller",
            Side::Callee => "callee",
        });
        Self {
            call_id: Some(call.call.to_string()),
            status: Some(call.status.as_str().to_owned()),
            direction: Some(direction(call.origin).to_owned()),
            from: Some(call.from.clone()),
            to: Some(call.to.clone()),
            metadata: Some(call.metadata.clone()),
            side: side.map(str::to_owned),
            party: call.party.clone(),
            duration_s: end.map(|it| it.duration_s()),
            price: end.and_then(|it| it.price).map(|it| it.to_string()),
            currency: end.and_then(|it| it.currency).map(|it| it.to_string()),
            sip_status: end.map(|it| it.sip_status),
            end_reason: end.map(|end| end.end_reason),
            cause: end.map(|it| it.cause.as_deref().unwrap_or(reason_phrase(it.sip_status)).into()),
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
            severity: Some(finding.severity.as_str().to_owned()),
            cause: Some(finding.cause.clone()),
            next_step: Some(finding.next_step.clone()),
            ..Self::default()
        }
    }
}

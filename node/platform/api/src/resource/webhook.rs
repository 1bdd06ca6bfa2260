//! The queues of webhooks and status callbacks, and their dead letters.

use std::fmt;
use std::str::FromStr;

use holdline_derive::{TenantQuery, View, endpoints};
use holdline_model::delivery::{Delivery, QueueId};
use holdline_model::{Millis, Name};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::{EventView, ResourceQuery};
use crate::operation::status;
use crate::page::PageView;
use crate::schema;
use crate::table::{Cell, ToCell as _};
use crate::time::{self, Timestamp};

endpoints! {
    handler: WebhookApi,
    tag: "calls",

    /// List the queues of webhooks and status callbacks, with their state and lag
    fn list_webhooks(query: ResourceQuery) -> PageView<WebhookView> {
        route: GET "/v1/webhooks",
        roles: VIEWER,
        scope: OwnTenant,
        audit: Never,
        responses: [status(200, "A page")],
    }

    /// List the events that are no longer retried, oldest first in each queue
    fn list_dead_letters(query: DeadLetterQuery) -> PageView<DeadLetterView> {
        route: GET "/v1/dead-letters",
        roles: OPERATOR,
        scope: OwnTenant,
        audit: Read,
        responses: [status(200, "A page")],
        problems: [NotFound],
    }

    /// Queue dead letters again, for another day of retries
    ///
    /// They keep their event ids, and arrive after the later events that were delivered meanwhile.
    fn replay_dead_letters(query: DeadLetterSelection) -> DeadLettersChangedView {
        route: POST "/v1/dead-letters/replay",
        roles: OPERATOR,
        scope: OwnTenant,
        audit: Change,
        responses: [status(200, "Done")],
        problems: [NotFound],
    }

    /// Delete dead letters, so that their events are never delivered
    fn delete_dead_letters(query: DeadLetterSelection) -> DeadLettersChangedView {
        route: DELETE "/v1/dead-letters",
        roles: OPERATOR,
        scope: OwnTenant,
        audit: Change,
        responses: [status(200, "Done")],
        problems: [NotFound, ConfirmationRequired],
    }
}

/// The queue of a webhook, or of a tenant's status callbacks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct WebhookView {
    /// The name of the webhook, or of the tenant. A webhook in a row is `NAME@TENANT`, except to
    /// that tenant.
    #[view(tenant, column = "Name")]
    #[schema(value_type = schema::Name)]
    pub name: Name,
    #[view(tenant, column = "Type")]
    #[serde(rename = "type")]
    pub kind: QueueType,
    /// The tenant whose events are sent; `null` for all events.
    #[view(tenant)]
    #[schema(value_type = Option<schema::Name>)]
    pub tenant: Option<Name>,
    /// The types of event that a webhook gets.
    #[view(tenant)]
    pub events: Option<Vec<String>>,
    /// `ok`, `lagging`, `failing`, or `removed` for a webhook that is no longer configured.
    #[view(tenant, column = "State")]
    pub state: WebhookState,
    /// The last failure, until delivery works again.
    #[view(tenant)]
    pub error: Option<String>,
    /// How long the oldest of them has been waiting, in seconds.
    #[view(tenant, column = "Lag")]
    pub lag_s: u64,
    /// The number of events that wait for delivery.
    #[view(tenant, column = "Pending")]
    pub pending: u64,
    /// The number of events that are no longer retried.
    #[view(tenant, column = "Dead letters")]
    pub dead_letters: u64,
    /// The number of dead letters that were removed because they were too old or too many.
    #[view(tenant, column = "Lost")]
    pub lost: u64,
    /// The URL of a webhook, without its token.
    #[view(tenant, column = "URL")]
    pub url: Option<String>,
}

/// Whether a queue is that of a webhook, or of a tenant's status callbacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
#[serde(rename_all = "snake_case")]
pub enum QueueType {
    Webhook,
    Callbacks,
}

/// The state of the delivery from a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
#[serde(rename_all = "snake_case")]
pub enum WebhookState {
    #[view(tone = Good)]
    Ok,
    #[view(tone = Warn)]
    Lagging,
    #[view(tone = Bad)]
    Failing,
    Removed,
}

/// Why an event is no longer retried.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
#[serde(rename_all = "snake_case")]
pub enum DeadLetterReason {
    Expired,
    Overflow,
}

/// An event that is no longer retried.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct DeadLetterView {
    /// The dead letter's id, such as `webhook.crm.17` or `callbacks.acme.4`.
    #[view(tenant, column = "ID")]
    pub id: String,
    /// When the event became a dead letter. It is removed seven days later.
    #[view(tenant)]
    pub since: Timestamp,
    /// `expired` after a day of retries, or `overflow` if the queue was full.
    #[view(tenant, column = "Reason")]
    pub reason: DeadLetterReason,
    /// The URL of a status callback; `null` for a webhook.
    #[view(tenant)]
    pub url: Option<String>,
    #[view(tenant, column = "Event", cell = Self::event_type)]
    #[view(column = "Time", cell = Self::event_time)]
    #[view(column = "Call", cell = Self::event_call)]
    pub event: EventView,
}

impl DeadLetterView {
    /// `since` is in UTC.
    #[must_use]
    pub fn new(id: &DeadLetterId, letter: &Delivery, since: Millis) -> Self {
        Self {
            id: id.to_string(),
            since: time::format(since),
            reason: match letter.has_overflowed {
                true => DeadLetterReason::Overflow,
                false => DeadLetterReason::Expired,
            },
            url: letter
                .callback
                .as_ref()
                .map(|callback| holdline_model::url_origin(&callback.endpoint.url)),
            event: EventView::of(&letter.event),
        }
    }

    fn event_type(&self) -> Cell {
        self.event.kind.to_cell()
    }

    fn event_time(&self) -> Cell {
        self.event.timestamp.to_cell()
    }

    fn event_call(&self) -> Cell {
        self.event.data.call_id.to_cell()
    }
}

/// The outcome of a replay or deletion.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct DeadLettersChangedView {
    /// The number of dead letters that were replayed or deleted.
    #[view(tenant)]
    pub count: u64,
    /// The number that are left because time ran out or the queue is full. Repeat the request.
    #[view(tenant)]
    pub remaining: u64,
}

/// Identifies a dead letter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetterId {
    pub queue: QueueId,
    pub number: u64,
}

impl fmt::Display for DeadLetterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.queue.kind(), self.queue.name(), self.number)
    }
}

impl FromStr for DeadLetterId {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, &'static str> {
        let parse = || {
            let (queue, number) = text.rsplit_once('.')?;
            let queue = match queue.split_once('.')? {
                ("webhook", name) => QueueId::Webhook(name.into()),
                ("callbacks", name) => QueueId::Callbacks(name.into()),
                _ => return None,
            };
            Some(Self { queue, number: number.parse().ok()? })
        };
        parse().ok_or("expected the id of a dead letter")
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams, TenantQuery)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct DeadLetterQuery {
    /// Only those of this webhook
    #[view(tenant)]
    pub webhook: Option<String>,
    /// Only those of this tenant's status callbacks, and of the webhooks in its row
    #[view(tenant)]
    pub tenant: Option<String>,
    /// The `next` of the previous page
    #[view(tenant)]
    pub cursor: Option<String>,
    /// The maximum number of items
    #[view(tenant)]
    #[param(minimum = 1, maximum = 1000, default = 100)]
    pub limit: Option<usize>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct DeadLetterSelection {
    /// Only those of this webhook
    pub webhook: Option<String>,
    /// Only those of this tenant's status callbacks, and of the webhooks in its row
    pub tenant: Option<String>,
    /// Only the dead letter with this id
    pub id: Option<String>,
    /// Confirm a deletion
    #[param(default = false)]
    #[serde(default)]
    pub yes: bool,
}

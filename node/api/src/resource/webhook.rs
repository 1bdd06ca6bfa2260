//! The queues of webhooks and status callbacks, and their dead letters.

use std::fmt;
use std::str::FromStr;

use holdline_model::Millis;
use holdline_model::delivery::{Delivery, QueueId};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::EventView;
use crate::endpoint::declare;
use crate::page::PageView;
use crate::time::{self, Timestamp};

declare! {
    list_webhooks() -> PageView<WebhookView>: GET "/v1/webhooks", VIEWER, OwnTenant, Never;
    list_dead_letters() ?DeadLetterQuery -> PageView<DeadLetterView>:
        GET "/v1/dead-letters", OPERATOR, OwnTenant, Read;
    replay_dead_letters() ?DeadLetterSelection -> DeadLettersChangedView:
        POST "/v1/dead-letters/replay", OPERATOR, OwnTenant, Change;
    delete_dead_letters() ?DeadLetterSelection -> DeadLettersChangedView:
        DELETE "/v1/dead-letters", OPERATOR, OwnTenant, Change;
}

/// The queue of a webhook, or of a tenant's status callbacks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct WebhookView {
    /// `webhook` or `callbacks`.
    #[serde(rename = "type")]
    pub kind: String,
    /// The name of the webhook, or of the tenant.
    pub name: String,
    /// The URL of a webhook, without its token.
    pub url: Option<String>,
    /// The tenant whose events are sent; `null` for all events.
    pub tenant: Option<String>,
    /// The types of event that a webhook gets.
    pub events: Option<Vec<String>>,
    /// `ok`, `lagging`, `failing`, or `removed` for a webhook that is no longer configured.
    pub state: String,
    /// The last failure, until delivery works again.
    pub error: Option<String>,
    /// The number of events that wait for delivery.
    pub pending: u64,
    /// How long the oldest of them has been waiting, in seconds.
    pub lag_s: u64,
    /// The number of events that are no longer retried.
    pub dead_letters: u64,
    /// The number of dead letters that were removed because they were too old or too many.
    pub lost: u64,
}

/// An event that is no longer retried.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DeadLetterView {
    /// The dead letter's id, such as `webhook.crm.17` or `callbacks.acme.4`.
    pub id: String,
    /// When the event became a dead letter. It is removed seven days later.
    pub since: Timestamp,
    /// `expired` after a day of retries, or `overflow` if the queue was full.
    pub reason: String,
    /// The URL of a status callback; `null` for a webhook.
    pub url: Option<String>,
    /// The event.
    pub event: EventView,
}

impl DeadLetterView {
    /// `since` is in UTC.
    #[must_use]
    pub fn new(id: &DeadLetterId, letter: &Delivery, since: Millis) -> Self {
        Self {
            id: id.to_string(),
            since: time::format(since),
            reason: if letter.has_overflowed { "overflow" } else { "expired" }.to_owned(),
            url: letter.callback.as_ref().map(|it| it.endpoint.url.clone()),
            event: EventView::of(&letter.event),
        }
    }
}

/// The outcome of a replay or deletion.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DeadLettersChangedView {
    /// The number of dead letters that were replayed or deleted.
    pub count: u64,
    /// The number that are left because time ran out or the queue is full. Repeat the request.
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

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct DeadLetterQuery {
    /// Only those of this webhook
    pub webhook: Option<String>,
    /// Only those of this tenant's status callbacks
    pub tenant: Option<String>,
    /// The `next` of the previous page
    pub cursor: Option<String>,
    /// The maximum number of items
    #[param(minimum = 1, maximum = 1000, default = 100)]
    pub limit: Option<usize>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct DeadLetterSelection {
    /// Only those of this webhook
    pub webhook: Option<String>,
    /// Only those of this tenant's status callbacks
    pub tenant: Option<String>,
    /// Only the dead letter with this id
    pub id: Option<String>,
    /// Confirm a deletion
    #[param(default = false)]
    #[serde(default)]
    pub yes: bool,
}

//! Subscriptions for busy lamps and message waiting.

use holdline_model::{ClockReading, StandaloneRecord, SubscriptionState};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::endpoint::declare;
use crate::page::PageView;
use crate::time::{self, Timestamp};

declare! {
    list_subscriptions() ?SubscriptionQuery -> PageView<SubscriptionView>:
        GET "/v1/subscriptions", OPERATOR, OwnTenant, Read;
}

/// An active subscription.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SubscriptionView {
    /// The ID of the subscription.
    pub id: String,
    /// The subscriber's tenant.
    pub tenant: String,
    /// The subscriber's address of record, or the name of its trunk.
    pub subscriber: String,
    /// The watched user's address of record, or the URI to which a relayed subscription was sent.
    pub resource: String,
    /// The event package: `dialog` or `message-summary`.
    pub event: String,
    /// For a busy lamp that the switch serves, the state in the last NOTIFY: `idle`, `early` or
    /// `confirmed`. `null` for a subscription that is relayed.
    pub lamp: Option<String>,
    /// The address to which NOTIFY requests are sent.
    pub peer: String,
    /// When the subscription ends unless it is refreshed.
    pub expires_at: Timestamp,
}

impl SubscriptionView {
    /// Returns the view of a record, unless it is not an active subscription.
    #[must_use]
    pub fn new(record: &StandaloneRecord, clock: ClockReading) -> Option<Self> {
        let subscription = record.subscription.as_ref()?;
        if subscription.state != SubscriptionState::Active || record.expires <= clock.now {
            return None;
        }
        let (admission, watch) = (&record.call.admission, record.watch());
        Some(Self {
            id: record.call.call.to_string(),
            tenant: admission.tenant.to_string(),
            subscriber: record
                .sender()
                .map_or_else(|| admission.trunk.to_string(), |it| it.to_string()),
            resource: watch.map_or_else(|| admission.to.clone(), |it| it.user.to_string()),
            event: subscription.event.split(';').next().unwrap_or_default().to_owned(),
            lamp: watch.map(|it| {
                let state = it.dialogs.first().map(|dialog| dialog.state);
                let live = state.filter(|it| *it != holdline_model::WatchedState::Terminated);
                live.map_or("idle", |it| it.as_str()).to_owned()
            }),
            peer: record.call.dialog(holdline_model::LegId::Inbound)?.flow.peer.to_string(),
            expires_at: time::format(clock.offset.to_utc(record.expires)),
        })
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct SubscriptionQuery {
    /// Only subscriptions that this user holds or is watched by: `user@domain`
    pub user: Option<String>,
    /// Maximum number of items
    #[param(minimum = 1, maximum = 1000, default = 100)]
    pub limit: Option<usize>,
    /// `next` from the previous page
    pub cursor: Option<String>,
}

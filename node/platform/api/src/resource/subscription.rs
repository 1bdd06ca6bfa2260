//! Subscriptions for busy lamps and message waiting.

use std::net::SocketAddr;

use holdline_derive::{TenantQuery, View, endpoints};
use holdline_model::{
    CallId, ClockReading, LegId, Name, StandaloneRecord, SubscriptionState, WatchedState,
};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::operation::status;
use crate::page::PageView;
use crate::time::{self, Timestamp};
use crate::{as_text, schema};

endpoints! {
    handler: SubscriptionApi,
    tag: "users",

    /// List active subscriptions, ordered by ID
    fn list_subscriptions(query: SubscriptionQuery) -> PageView<SubscriptionView> {
        route: GET "/v1/subscriptions",
        roles: OPERATOR,
        scope: OwnTenant,
        audit: Read,
        responses: [status(200, "A page")],
        command: "subscription list",
    }
}

/// An active subscription.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct SubscriptionView {
    #[view(tenant)]
    #[serde(with = "as_text")]
    #[schema(value_type = schema::CallId)]
    pub id: CallId,
    /// The subscriber's tenant.
    #[view(tenant)]
    #[schema(value_type = schema::Name)]
    pub tenant: Name,
    /// The subscriber's address of record, or the name of its trunk.
    #[view(tenant, column = "Subscriber")]
    pub subscriber: String,
    /// The event package: `dialog` or `message-summary`.
    #[view(tenant, column = "Event")]
    pub event: String,
    /// The watched user's address of record, or the URI to which a relayed subscription was sent.
    #[view(tenant, column = "Resource")]
    pub resource: String,
    /// For a busy lamp that the switch serves, the state in the last NOTIFY: `idle`, `early` or
    /// `confirmed`. `null` for a subscription that is relayed.
    #[view(tenant, column = "Lamp")]
    pub lamp: Option<LampState>,
    /// The address to which NOTIFY requests are sent.
    #[view(tenant, column = "Address")]
    #[schema(value_type = schema::SocketAddr)]
    pub peer: SocketAddr,
    /// When the subscription ends unless it is refreshed.
    #[view(tenant, column = "Expires")]
    pub expires_at: Timestamp,
}

/// The state of a busy lamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
#[serde(rename_all = "snake_case")]
pub enum LampState {
    Idle,
    Early,
    Confirmed,
}

impl SubscriptionView {
    /// Returns the view of a record, unless it is not an active subscription.
    #[must_use]
    pub fn new(record: &StandaloneRecord, clock: ClockReading) -> Option<Self> {
        let subscription = record.subscription.as_ref()?;
        if subscription.state != SubscriptionState::Active || record.expires <= clock.now {
            return None;
        }
        let admission = &record.call.admission;
        let watch = record.watch();
        let lamp = watch.map(|watch| match watch.dialogs.first().map(|dialog| dialog.state) {
            None | Some(WatchedState::Terminated) => LampState::Idle,
            Some(WatchedState::Early) => LampState::Early,
            Some(WatchedState::Confirmed) => LampState::Confirmed,
        });
        let sender = record.sender().map(|user| user.to_string());
        Some(Self {
            id: record.call.call,
            tenant: admission.tenant.clone(),
            subscriber: sender.unwrap_or_else(|| admission.trunk.to_string()),
            event: subscription.event.split(';').next().unwrap_or_default().to_owned(),
            resource: watch.map_or_else(|| admission.to.clone(), |watch| watch.user.to_string()),
            lamp,
            peer: record.call.dialog(LegId::Inbound)?.flow.peer,
            expires_at: time::format(clock.offset.to_utc(record.expires)),
        })
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams, TenantQuery)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct SubscriptionQuery {
    /// Only subscriptions that this user holds or is watched by: `user@domain`
    #[view(tenant)]
    pub user: Option<String>,
    /// Maximum number of items
    #[view(tenant)]
    #[param(minimum = 1, maximum = 1000, default = 100)]
    pub limit: Option<usize>,
    /// `next` from the previous page
    #[view(tenant)]
    pub cursor: Option<String>,
}

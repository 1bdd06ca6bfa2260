//! Requests outside a call: MESSAGE (RFC 3428), NOTIFY without a subscription, and subscriptions
//! (RFC 6665).
//!
//! Each has one record, which the owner of its slot replaces as a whole. The key is the ID: the slot
//! (u16) and the nonce (u64). A record holds no message bodies.

use serde::{Deserialize, Serialize};

use crate::{Aor, CallId, CallRecord, Epoch, Keyed, Keyspace, LegId, Millis};

/// Everything that a successor needs to continue a request outside a call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StandaloneRecord {
    /// The sender, the targets and the dialogs, in the form that legs work on. It is not a call: it
    /// has no CDR, and its phase does not change.
    pub call: CallRecord,
    /// `None` for a MESSAGE or NOTIFY.
    pub subscription: Option<Subscription>,
    /// When the subscription ends, or when a request without one arrived. The record is removed
    /// [`crate::limits::TOMBSTONE_MS`] later.
    pub expires: Millis,
}

impl Keyed for StandaloneRecord {
    const KEYSPACE: Keyspace = Keyspace::Standalone;
}

impl StandaloneRecord {
    #[must_use]
    pub fn key(id: CallId) -> Vec<u8> {
        [&id.slot.0.to_be_bytes()[..], &id.nonce.to_be_bytes()].concat()
    }

    /// Returns the user who sent the request, or `None` if it came from a trunk.
    #[must_use]
    pub fn sender(&self) -> Option<Aor> {
        self.call.user_of(LegId::Inbound)
    }

    /// Returns the state of a subscription that the switch serves itself.
    #[must_use]
    pub fn watch(&self) -> Option<&Watch> {
        self.subscription.as_ref()?.watch.as_ref()
    }
}

/// The part of a record that only a subscription has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subscription {
    /// The event package, followed by its `id` parameter if it has one.
    pub event: String,
    pub state: SubscriptionState,
    /// Set if the switch is the notifier. Otherwise it relays between the subscriber and a target.
    pub watch: Option<Watch>,
}

/// The state of a subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SubscriptionState {
    /// No target has accepted the SUBSCRIBE.
    Pending,
    Active,
    Ended(SubscriptionEnd),
}

/// Why a subscription ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SubscriptionEnd {
    /// It was not refreshed, or the subscriber ended it with `Expires: 0`.
    Expired,
    /// The notifier ended it, or the subscriber or the watched user has left the tenant.
    Terminated,
    /// A peer responded that it does not have the subscription.
    Rejected,
    /// A NOTIFY got no response.
    TimedOut,
}

impl SubscriptionEnd {
    /// Returns the metric label value.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Expired => "expired",
            Self::Terminated => "terminated",
            Self::Rejected => "rejected",
            Self::TimedOut => "timed_out",
        }
    }
}

/// A subscription to the dialogs of a user (RFC 4235), with the content of its last NOTIFY.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Watch {
    pub user: Aor,
    /// The number of NOTIFY requests so far. It is the CSeq number of the last one, and one more
    /// than the version of its document.
    pub sent: u32,
    /// The dialogs in the last NOTIFY.
    pub dialogs: Vec<WatchedDialog>,
    /// Whether the subscriber is up to date. It is committed lazily.
    pub is_delivered: bool,
}

/// One call of a watched user.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct WatchedDialog {
    pub state: WatchedState,
    pub call: CallId,
    /// The [`crate::Target::party`] as which the user is called, or `None` for the caller.
    pub party: Option<u8>,
}

/// The state of a watched dialog (RFC 4235 section 3.7.1).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum WatchedState {
    Early,
    Confirmed,
    Terminated,
}

impl WatchedState {
    /// Returns the name in a dialog-info document.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Early => "early",
            Self::Confirmed => "confirmed",
            Self::Terminated => "terminated",
        }
    }
}

/// Changes one [`StandaloneRecord`]. Only the owner of its slot proposes it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StandaloneCommand {
    pub id: CallId,
    /// The epoch in which the proposer owns the slot. Apply rejects any other epoch.
    pub epoch: Epoch,
    pub change: StandaloneChange,
}

/// A change to a [`StandaloneRecord`]. A record never replaces one with a later step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StandaloneChange {
    /// Stores a record. If it is new, it must be within the limits.
    Create(StandaloneRecord, SubscriptionBounds),
    /// Replaces a record that exists.
    Update(StandaloneRecord),
    Remove,
}

/// Limits on the number of subscriptions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubscriptionBounds {
    /// The maximum that one user may hold.
    pub per_user: u32,
    /// The maximum that the users and trunks of one tenant may hold together.
    pub per_tenant: u32,
}

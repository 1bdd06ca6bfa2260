//! The events that webhooks and status callbacks are owed (ADR 19).
//!
//! Each webhook has a [`Queue`], and so does each tenant for the callbacks of its calls. A queue has
//! two [`List`]s of [`Delivery`] records, numbered in the order in which they were added.
//!
//! Invariant: a number is never used twice in a list, so a late command cannot affect a newer record.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::event::{Event, EventType};
use crate::program::{Dialect, Endpoint};
use crate::qualified_name::unqualified;
use crate::{Keyed, Keyspace, Millis, Name};

/// The maximum number of webhooks of the document, and of each row.
pub const MAX_WEBHOOKS: usize = 16;
/// The maximum number of records that one command changes.
pub const MAX_PER_COMMAND: usize = 1_024;
/// The maximum length of [`Queue::error`].
pub const MAX_ERROR_BYTES: usize = 400;
/// How long a delivery is pending before it becomes a dead letter.
pub const RETRY_FOR: Duration = Duration::from_secs(86_400);
/// How long a dead letter is kept.
pub const KEEP_DEAD_LETTERS: Duration = Duration::from_secs(7 * 86_400);
/// How long an empty queue is kept, with its counters.
pub const KEEP_EMPTY_QUEUE: Duration = Duration::from_secs(86_400);

/// The events that a configured webhook gets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WebhookFilter {
    pub name: Name,
    /// If set, only the events of this tenant.
    pub tenant: Option<Name>,
    pub events: Vec<EventType>,
}

impl WebhookFilter {
    /// Returns whether the webhook may see events of this tenant. `None` stands for the cluster.
    #[must_use]
    pub fn sees(&self, tenant: Option<&Name>) -> bool {
        self.tenant.is_none() || self.tenant.as_ref() == tenant
    }
}

/// The webhooks of the document, stored under the empty key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WebhookTable {
    pub filters: Vec<WebhookFilter>,
    /// The first number of a new queue, which is above those of all removed queues.
    pub first_number: u64,
}

impl Keyed for WebhookTable {
    const KEYSPACE: Keyspace = Keyspace::Webhooks;
}

/// Identifies a queue.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum QueueId {
    /// That of the webhook with this name.
    Webhook(Name),
    /// That of this tenant's status callbacks.
    Callbacks(Name),
}

impl QueueId {
    /// Returns the name of the webhook or tenant.
    #[must_use]
    pub const fn name(&self) -> &Name {
        let (Self::Webhook(name) | Self::Callbacks(name)) = self;
        name
    }

    /// Returns the tenant that owns the queue: that of the callbacks, or of the row with the webhook.
    /// The webhooks of the document belong to the operator, even if they are restricted to a tenant.
    #[must_use]
    pub fn tenant(&self) -> Option<&str> {
        match self {
            Self::Webhook(name) => unqualified(name).1,
            Self::Callbacks(tenant) => Some(tenant.as_str()),
        }
    }

    /// Returns `webhook` or `callbacks`.
    #[must_use]
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::Webhook(_) => "webhook",
            Self::Callbacks(_) => "callbacks",
        }
    }

    /// Returns the maximum length of each list. A full list gives up its oldest record.
    #[must_use]
    pub fn capacity(&self) -> u32 {
        if self.tenant().is_some() { 20_000 } else { 100_000 }
    }

    /// Returns the storage key of the [`Queue`]. No such key is a prefix of another.
    #[must_use]
    pub fn key(&self) -> Vec<u8> {
        let kind = u8::from(matches!(self, Self::Callbacks(_)));
        // The byte 0xff does not occur in UTF-8.
        [&[kind], self.name().as_bytes(), &[0xff]].concat()
    }

    /// Returns the storage key of a [`Delivery`].
    #[must_use]
    pub fn key_of(&self, list: List, number: u64) -> Vec<u8> {
        [&self.key(), &[list as u8][..], &number.to_be_bytes()].concat()
    }

    /// Returns the storage key of a [`TenantShare`], or `None` if these records are not counted.
    #[must_use]
    pub fn key_of_share(&self, list: List, tenant: Option<&Name>) -> Option<Vec<u8>> {
        let tenant = tenant.filter(|_| self.tenant().is_none())?;
        Some([&self.key(), &[list as u8][..], tenant.as_bytes()].concat())
    }
}

/// One of the two lists of a queue. The numbers are part of the storage format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum List {
    Pending = 0,
    Dead = 1,
}

/// The extent of a list.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Extent {
    /// The number of the oldest record, or `next` if there is none.
    pub first: u64,
    /// The number that the next record gets.
    pub next: u64,
    pub len: u32,
    /// The [`Delivery::since`] of the oldest record.
    pub oldest: Option<Millis>,
}

/// The bookkeeping of one queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Queue {
    pub id: QueueId,
    pub pending: Extent,
    pub dead: Extent,
    /// The latest failure, until no delivery is being retried or the queue is empty.
    pub error: Option<String>,
    /// The dead letters that expired or overflowed.
    pub lost: u64,
    /// When the last one did, on the cluster clock.
    pub lost_at: Option<Millis>,
    /// When a record was last added or lost, on the cluster clock.
    pub used_at: Millis,
    /// The time of the last event that woke the leader's feed, on the cluster clock.
    pub announced_at: Millis,
}

impl Keyed for Queue {
    const KEYSPACE: Keyspace = Keyspace::DeliveryQueues;
}

impl Queue {
    /// Returns an empty queue whose records are numbered from `first`.
    #[must_use]
    pub const fn new(id: QueueId, first: u64) -> Self {
        let empty = Extent { first, next: first, len: 0, oldest: None };
        Self {
            id,
            pending: empty,
            dead: empty,
            error: None,
            lost: 0,
            lost_at: None,
            used_at: Millis(0),
            announced_at: Millis(0),
        }
    }

    /// Returns whether the oldest record of a list has been in it for too long.
    #[must_use]
    pub fn has_expired(&self, list: List, now: Millis) -> bool {
        let (extent, lifetime) = match list {
            List::Pending => (self.pending, RETRY_FOR),
            List::Dead => (self.dead, KEEP_DEAD_LETTERS),
        };
        extent.oldest.is_some_and(|since| now - since >= lifetime)
    }

    /// Returns whether the queue is empty, and has not been used for [`KEEP_EMPTY_QUEUE`].
    #[must_use]
    pub fn is_abandoned(&self, now: Millis) -> bool {
        self.pending.len == 0 && self.dead.len == 0 && now - self.used_at >= KEEP_EMPTY_QUEUE
    }

    /// Returns whether [`DeliveryChange::Expire`] would change anything.
    #[must_use]
    pub fn needs_expiry(&self, now: Millis) -> bool {
        self.has_expired(List::Pending, now)
            || self.has_expired(List::Dead, now)
            || self.is_abandoned(now)
    }
}

/// The number of one tenant's records in one list of a webhook. Zero is not stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantShare(pub u32);

impl Keyed for TenantShare {
    const KEYSPACE: Keyspace = Keyspace::DeliveryShares;
}

/// One event for one destination.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delivery {
    /// Its position in its list.
    pub number: u64,
    /// When it was added to that list, on the cluster clock.
    pub since: Millis,
    /// Whether it is a dead letter because the queue was full, and not because it was too old.
    pub has_overflowed: bool,
    /// Set in the queues of tenants.
    pub callback: Option<Callback>,
    pub event: Event,
}

impl Keyed for Delivery {
    const KEYSPACE: Keyspace = Keyspace::Deliveries;
}

/// Where and how a status callback is sent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Callback {
    pub endpoint: Endpoint,
    pub dialect: Dialect,
    /// The number of earlier kinds of event that the call has asked for.
    pub sequence: u8,
}

/// Changes a queue. The reply is the number of records that have been moved or removed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliveryCommand {
    pub queue: QueueId,
    pub change: DeliveryChange,
    /// The proposer's cluster clock.
    pub at: Millis,
}

/// A change to at most [`MAX_PER_COMMAND`] records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeliveryChange {
    /// Removes pending records that their receiver has accepted, and sets [`Queue::error`].
    Acknowledge { numbers: Vec<u64>, error: Option<String> },
    /// Turns old pending records into dead letters, and removes old dead letters or an abandoned
    /// queue.
    Expire,
    /// Makes the dead letters from `first` to `last` pending again, as far as there is capacity.
    Replay { first: u64, last: u64 },
    /// Removes the dead letters from `first` to `last`.
    Delete { first: u64, last: u64 },
}

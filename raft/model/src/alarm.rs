//! Alarms: the active alarms, their history, silences, and the delivery cursor of each receiver.
//!
//! An alarm whose key names a tenant is an *alert*: it is about one customer, and not about the
//! platform. Alerts share the reviews, IDs and silences of alarms. They have their own records,
//! history and cursors, so that no number of them can displace or delay an alarm.
//!
//! An alarm's kind is a string rather than an enum, so adding a kind does not change the storage
//! format.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{Keyed, Keyspace, Millis, Name};

/// A change to the alarms.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AlarmCommand {
    /// The leader raises and clears alarms.
    Review(AlarmReview),
    /// An operator acknowledges an alarm. Only the first acknowledgement is recorded.
    Acknowledge {
        id: u64,
        /// The operator and their comment.
        note: OperatorNote,
    },
    /// Adds a silence, or replaces the one with the same matcher.
    Silence(Silence),
    /// Ends a silence early.
    Unsilence {
        /// The ID of the silence.
        id: u64,
        /// The proposer's time.
        at: Millis,
    },
    /// Advances a receiver's delivery cursor.
    Delivered {
        /// The name of the receiver.
        receiver: Name,
        scope: AlarmScope,
        /// The sequence number of the last event that needs no further delivery.
        up_to: u64,
    },
}

/// The alarms that the leader raises and clears, applied as a compare-and-set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlarmReview {
    /// The [`AlarmTable::revision`] that the decision is based on.
    pub revision: u64,
    /// The proposer's time. Silences that have expired by then are removed.
    pub at: Millis,
    /// The alarms to raise, and the open alerts to announce because their silence has ended.
    pub begin: Vec<Finding>,
    /// The alarms to clear.
    pub end: Vec<AlarmKey>,
    /// The names of all configured receivers.
    pub receivers: BTreeSet<Name>,
}

impl AlarmReview {
    /// Returns whether applying the review would change the table.
    #[must_use]
    pub fn changes(&self, table: &AlarmTable) -> bool {
        !self.begin.is_empty()
            || !self.end.is_empty()
            || table.platform.receivers.keys().ne(&self.receivers)
            || table.silences.values().any(|silence| silence.until <= self.at)
    }
}

/// Whether something is about the platform or about single customers. The numbers are part of the
/// storage format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AlarmScope {
    Platform = 0,
    Customers = 1,
}

impl AlarmScope {
    pub const BOTH: [Self; 2] = [Self::Platform, Self::Customers];

    /// Returns the number of events in the history. The oldest are dropped first.
    #[must_use]
    pub const fn max_events(self) -> u64 {
        match self {
            Self::Platform => 4_096,
            Self::Customers => 65_536,
        }
    }

    /// Returns the storage key of an [`AlarmEvent`].
    #[must_use]
    pub fn event_key(self, seq: u64) -> Vec<u8> {
        [&[self as u8][..], &seq.to_be_bytes()].concat()
    }
}

/// The end of one scope's history, and how far each receiver has got in it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlarmLog {
    /// The sequence number of the newest event.
    pub last_event: u64,
    /// The delivery cursors, by receiver name.
    pub receivers: BTreeMap<Name, ReceiverCursor>,
}

impl AlarmLog {
    /// Returns the number of events after a receiver's cursor.
    #[must_use]
    pub const fn pending(&self, cursor: &ReceiverCursor) -> u64 {
        self.last_event.saturating_sub(cursor.delivered)
    }
}

/// All alarm state except the history and the open alerts. It is stored under the empty key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlarmTable {
    /// The number of reviews applied.
    pub revision: u64,
    /// The ID of the newest alarm.
    pub last_alarm: u64,
    /// The ID of the newest silence.
    pub last_silence: u64,
    /// The active alarms of the platform, oldest first. Their keys are unique.
    pub active: Vec<Alarm>,
    /// The number of open alerts of each kind that has any.
    pub open_alerts: BTreeMap<String, usize>,
    /// The silences, by ID.
    pub silences: BTreeMap<u64, Silence>,
    pub platform: AlarmLog,
    pub customers: AlarmLog,
}

impl AlarmTable {
    /// The maximum number of active alarms. Further alarms are not raised until one is cleared.
    pub const MAX_ACTIVE: usize = 1_000;
    /// The maximum number of active alarms of one kind, so that a storm of one kind cannot hide the
    /// others.
    pub const MAX_OF_KIND: usize = 50;
    /// The maximum number of silences. Further silences are rejected.
    pub const MAX_SILENCES: usize = 100;
    /// The maximum number of receivers. A review with more is rejected.
    pub const MAX_RECEIVERS: usize = 8;
    /// The maximum number of open alerts of one kind. Further ones are not raised until one is cleared.
    pub const MAX_ALERTS_OF_KIND: usize = 50_000;
    /// The maximum size of a subject, cause, next step or comment.
    pub const MAX_TEXT_BYTES: usize = 500;

    /// Returns the log of a scope.
    #[must_use]
    pub const fn log(&self, scope: AlarmScope) -> &AlarmLog {
        match scope {
            AlarmScope::Platform => &self.platform,
            AlarmScope::Customers => &self.customers,
        }
    }

    /// Returns the log of a scope, to change it.
    pub const fn log_mut(&mut self, scope: AlarmScope) -> &mut AlarmLog {
        match scope {
            AlarmScope::Platform => &mut self.platform,
            AlarmScope::Customers => &mut self.customers,
        }
    }

    /// Returns the platform's active alarm with this key.
    #[must_use]
    pub fn find(&self, key: &AlarmKey) -> Option<&Alarm> {
        self.active.iter().find(|alarm| alarm.finding.key == *key)
    }

    /// Returns whether another alarm or alert like this one can be raised.
    #[must_use]
    pub fn has_room(&self, key: &AlarmKey) -> bool {
        if key.tenant.is_some() {
            let open = self.open_alerts.get(&key.kind);
            return open.is_none_or(|open| *open < Self::MAX_ALERTS_OF_KIND);
        }
        let of_kind = self.active.iter().filter(|alarm| alarm.finding.key.kind == key.kind);
        self.active.len() < Self::MAX_ACTIVE && of_kind.count() < Self::MAX_OF_KIND
    }

    /// Returns the end of the longest silence that matches the key.
    #[must_use]
    pub fn silenced_until(&self, key: &AlarmKey) -> Option<Millis> {
        self.silences
            .values()
            .filter(|silence| silence.matcher.matches(key))
            .map(|silence| silence.until)
            .max()
    }
}

impl Keyed for AlarmTable {
    const KEYSPACE: Keyspace = Keyspace::Alarms;
}

/// An active or cleared alarm. An open alert is stored by itself, under [`AlarmKey::path`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alarm {
    /// The ID. Numbering starts at 1.
    pub id: u64,
    /// The problem as it was when the alarm was raised.
    pub finding: Finding,
    /// The time at which the alarm was raised.
    pub began_at: Millis,
    /// The time at which the alarm was cleared, or `None` while it is active.
    pub ended_at: Option<Millis>,
    /// The acknowledgement, if there is one.
    pub acknowledged: Option<OperatorNote>,
    /// Whether an [`AlarmStep::Began`] event has been written. An alarm raised during a silence has
    /// none, and is not sent to receivers, until the silence ends.
    pub is_announced: bool,
}

impl Keyed for Alarm {
    const KEYSPACE: Keyspace = Keyspace::Alerts;
}

/// A detected problem.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// The kind of problem and the affected resource.
    pub key: AlarmKey,
    pub severity: Severity,
    /// A description of the problem.
    pub cause: String,
    /// The recommended action.
    pub next_step: String,
}

impl Finding {
    /// Makes this an alert of the tenant, if there is one. An alert is always a warning, so that a
    /// customer cannot page the operator.
    #[must_use]
    pub fn of_tenant(mut self, tenant: Option<&Name>) -> Self {
        if tenant.is_some() {
            self.key.tenant = tenant.cloned();
            self.severity = Severity::Warning;
        }
        self
    }
}

/// Identifies an alarm among the active alarms.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AlarmKey {
    /// The customer that an alert is about, or `None` for an alarm of the platform.
    pub tenant: Option<Name>,
    /// The kind, for example `trunk_down`.
    pub kind: String,
    /// The affected resource, for example the name of a trunk.
    pub subject: String,
}

impl AlarmKey {
    /// Returns whether this is the key of an alarm or of an alert.
    #[must_use]
    pub const fn scope(&self) -> AlarmScope {
        if self.tenant.is_some() { AlarmScope::Customers } else { AlarmScope::Platform }
    }

    /// Returns `TENANT/KIND/SUBJECT`, the storage key of an open alert.
    #[must_use]
    pub fn path(&self) -> String {
        format!("{}/{}/{}", self.tenant.as_deref().unwrap_or_default(), self.kind, self.subject)
    }

    /// Returns the tenant that may see the alert. A suspected fraudster learns neither of the
    /// suspicion nor of the thresholds.
    #[must_use]
    pub fn visible_to(&self) -> Option<&Name> {
        self.tenant.as_ref().filter(|_| self.kind != "fraud_suspected")
    }
}

/// The severity of an alarm.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Severity {
    /// Needs attention within the day.
    Warning,
    /// Calls are failing, or one more failure will make them fail.
    Critical,
}

impl Severity {
    /// Returns the name used in the API and in metrics.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }
}

/// The author, time and reason of an operator's action.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperatorNote {
    /// The name of the operator's API token.
    pub by: Name,
    /// The time of the action.
    pub at: Millis,
    /// The operator's comment, which may be empty.
    pub comment: String,
}

/// Suppresses notifications of matching alarms for a period.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Silence {
    /// The alarms to silence.
    pub matcher: AlarmMatcher,
    /// The expiry time. The first review at or after it removes the silence.
    pub until: Millis,
    /// The operator who created the silence.
    pub note: OperatorNote,
}

/// Selects alarms by kind and subject.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlarmMatcher {
    /// The kind to match, or `None` for any kind.
    pub kind: Option<String>,
    /// The subject to match, or `None` for any subject.
    pub subject: Option<String>,
}

impl AlarmMatcher {
    /// Returns whether the key matches.
    #[must_use]
    pub fn matches(&self, key: &AlarmKey) -> bool {
        self.kind.as_ref().is_none_or(|kind| *kind == key.kind)
            && self.subject.as_ref().is_none_or(|subject| *subject == key.subject)
    }
}

/// A state change of an alarm, stored under [`AlarmScope::event_key`]. The events serve as
/// both the history and the notification outbox.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlarmEvent {
    /// The sequence number within its scope. Numbering starts at 1 and has no gaps.
    pub seq: u64,
    /// The time of the change.
    pub at: Millis,
    /// The kind of change.
    pub step: AlarmStep,
    /// The alarm after the change.
    pub alarm: Alarm,
}

impl AlarmEvent {
    /// Returns the history that the event is part of.
    #[must_use]
    pub const fn scope(&self) -> AlarmScope {
        self.alarm.finding.key.scope()
    }
}

impl Keyed for AlarmEvent {
    const KEYSPACE: Keyspace = Keyspace::AlarmEvents;
}

/// The kind of an [`AlarmEvent`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AlarmStep {
    /// The alarm was raised, or the silence during which it was raised has ended.
    Began,
    /// An operator acknowledged the alarm.
    Acknowledged,
    /// The alarm was cleared.
    Ended,
}

/// The delivery progress of one receiver.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReceiverCursor {
    /// The sequence number of the last event that needs no further delivery.
    pub delivered: u64,
    /// The number of events dropped from the history before they were delivered.
    pub dropped: u64,
    /// The sequence number of the newest event when the receiver was added.
    pub added_after: u64,
    /// The alarms that were active when the receiver was added. Of the earlier events, only theirs
    /// are delivered.
    pub inherited: BTreeSet<u64>,
}

impl ReceiverCursor {
    /// Returns whether the event still has to be delivered to this receiver.
    #[must_use]
    pub fn is_owed(&self, event: &AlarmEvent) -> bool {
        event.seq > self.delivered
            && event.alarm.is_announced
            && (event.seq > self.added_after || self.inherited.contains(&event.alarm.id))
    }
}

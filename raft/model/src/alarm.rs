//! Alarms: the active alarms, their history, silences, and the delivery cursor of each receiver.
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
    /// The alarms to raise.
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
            || table.receivers.keys().ne(&self.receivers)
            || table.silences.values().any(|silence| silence.until <= self.at)
    }
}

/// All alarm state except the history. It is stored under the empty key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlarmTable {
    /// The number of reviews applied.
    pub revision: u64,
    /// The ID of the newest alarm.
    pub last_alarm: u64,
    /// The ID of the newest silence.
    pub last_silence: u64,
    /// The sequence number of the newest event.
    pub last_event: u64,
    /// The active alarms, oldest first. Their keys are unique.
    pub active: Vec<Alarm>,
    /// The silences, by ID.
    pub silences: BTreeMap<u64, Silence>,
    /// The delivery cursors, by receiver name.
    pub receivers: BTreeMap<Name, ReceiverCursor>,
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
    /// The number of events in the history. The oldest are dropped first.
    pub const MAX_EVENTS: u64 = 4_096;
    /// The maximum size of a subject, cause, next step or comment.
    pub const MAX_TEXT_BYTES: usize = 500;

    /// Returns the active alarm with this key.
    #[must_use]
    pub fn find(&self, key: &AlarmKey) -> Option<&Alarm> {
        self.active.iter().find(|alarm| alarm.finding.key == *key)
    }

    /// Returns whether another alarm of this kind can be raised.
    #[must_use]
    pub fn has_room(&self, kind: &str) -> bool {
        let of_kind = self.active.iter().filter(|alarm| alarm.finding.key.kind == kind);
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

/// An active or cleared alarm.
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

/// Identifies an alarm among the active alarms.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AlarmKey {
    /// The kind, for example `trunk_down`.
    pub kind: String,
    /// The affected resource, for example the name of a trunk.
    pub subject: String,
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

/// A state change of an alarm, stored under its big-endian sequence number. The events serve as
/// both the history and the notification outbox.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlarmEvent {
    /// The sequence number. Numbering starts at 1 and has no gaps.
    pub seq: u64,
    /// The time of the change.
    pub at: Millis,
    /// The kind of change.
    pub step: AlarmStep,
    /// The alarm after the change.
    pub alarm: Alarm,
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

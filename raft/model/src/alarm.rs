//! Alarms: those that last, their history, silences, and how far each receiver is notified. Since format 7.
//!
//! A kind is a word and not a variant, so a new one needs no new format.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{Keyed, Keyspace, Millis, Name};

/// A change of the alarms.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AlarmCommand {
    /// The leader begins and ends alarms.
    Review(AlarmReview),
    /// Somebody sees to an alarm. The first one counts.
    Acknowledge {
        /// Which alarm.
        id: u64,
        /// Who.
        note: OperatorNote,
    },
    /// Adds a silence, or replaces the one with the same matcher.
    Silence(Silence),
    /// Ends a silence early.
    Unsilence {
        /// Which silence.
        id: u64,
        /// The proposer's time.
        at: Millis,
    },
    /// A receiver is owed nothing up to an event.
    Delivered {
        /// Which receiver.
        receiver: Name,
        /// The number of that event.
        up_to: u64,
    },
}

/// What the leader has decided: a compare-and-set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlarmReview {
    /// The [`AlarmTable::revision`] that it went by.
    pub revision: u64,
    /// The proposer's time; silences that are over by it are removed.
    pub at: Millis,
    /// Alarms that begin.
    pub begin: Vec<Finding>,
    /// Alarms that end.
    pub end: Vec<AlarmKey>,
    /// All receivers of the configuration.
    pub receivers: BTreeSet<Name>,
}

impl AlarmReview {
    /// Whether it is worth an entry.
    #[must_use]
    pub fn changes(&self, table: &AlarmTable) -> bool {
        !self.begin.is_empty()
            || !self.end.is_empty()
            || table.receivers.keys().ne(&self.receivers)
            || table.silences.values().any(|silence| silence.until <= self.at)
    }
}

/// All but the history, under the empty key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlarmTable {
    /// Counts the reviews.
    pub revision: u64,
    /// The number of the newest alarm.
    pub last_alarm: u64,
    /// The number of the newest silence.
    pub last_silence: u64,
    /// The number of the newest event.
    pub last_event: u64,
    /// The alarms that last, the oldest first; no two have one key.
    pub active: Vec<Alarm>,
    /// By their numbers.
    pub silences: BTreeMap<u64, Silence>,
    /// By their names in the configuration.
    pub receivers: BTreeMap<Name, ReceiverCursor>,
}

impl AlarmTable {
    /// Alarms at a time; more wait for room.
    pub const MAX_ACTIVE: usize = 1_000;
    /// The same of one kind, so that a storm of one hides no other.
    pub const MAX_OF_KIND: usize = 50;
    /// Silences at a time; more are refused.
    pub const MAX_SILENCES: usize = 100;
    /// Receivers; more are refused.
    pub const MAX_RECEIVERS: usize = 8;
    /// Events that are kept: the newest.
    pub const MAX_EVENTS: u64 = 4_096;
    /// The longest subject, cause, next step or comment.
    pub const MAX_TEXT_BYTES: usize = 500;

    /// The alarm that lasts with this key.
    #[must_use]
    pub fn find(&self, key: &AlarmKey) -> Option<&Alarm> {
        self.active.iter().find(|alarm| alarm.finding.key == *key)
    }

    /// Whether one more of a kind may begin.
    #[must_use]
    pub fn has_room(&self, kind: &str) -> bool {
        let of_kind = self.active.iter().filter(|alarm| alarm.finding.key.kind == kind);
        self.active.len() < Self::MAX_ACTIVE && of_kind.count() < Self::MAX_OF_KIND
    }

    /// When the last silence that covers a key ends.
    #[must_use]
    pub fn silenced_until(&self, key: &AlarmKey) -> Option<Millis> {
        self.silences.values().filter(|it| it.matcher.matches(key)).map(|it| it.until).max()
    }
}

impl Keyed for AlarmTable {
    const KEYSPACE: Keyspace = Keyspace::Alarms;
}

/// An alarm.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alarm {
    /// Its number, from 1.
    pub id: u64,
    /// What was found when it began.
    pub finding: Finding,
    /// When.
    pub began_at: Millis,
    /// `None` while it lasts.
    pub ended_at: Option<Millis>,
    /// Who sees to it.
    pub acknowledged: Option<OperatorNote>,
    /// Its begin is an event. Until then it was silenced, and receivers hear nothing of it.
    pub is_announced: bool,
}

/// Something that is wrong.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// What, and with what.
    pub key: AlarmKey,
    /// How bad it is.
    pub severity: Severity,
    /// What is the case.
    pub cause: String,
    /// What to do about it.
    pub next_step: String,
}

/// What tells the alarms that last from each other.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AlarmKey {
    /// Such as `trunk_down`.
    pub kind: String,
    /// Such as the name of a trunk.
    pub subject: String,
}

/// How bad something is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Severity {
    /// Somebody should look today.
    Warning,
    /// Calls fail, or will with the next failure.
    Critical,
}

impl Severity {
    /// The word used in the API and in labels.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }
}

/// Who did something, when, and why.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperatorNote {
    /// The name of a token.
    pub by: Name,
    /// When.
    pub at: Millis,
    /// May be empty.
    pub comment: String,
}

/// Alarms that are not announced for a time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Silence {
    /// Which.
    pub matcher: AlarmMatcher,
    /// The first review from then on ends it.
    pub until: Millis,
    /// Who wants it.
    pub note: OperatorNote,
}

/// A set of keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlarmMatcher {
    /// `None`: any.
    pub kind: Option<String>,
    /// `None`: any.
    pub subject: Option<String>,
}

impl AlarmMatcher {
    /// Whether a key is in it.
    #[must_use]
    pub fn matches(&self, key: &AlarmKey) -> bool {
        self.kind.as_ref().is_none_or(|kind| *kind == key.kind)
            && self.subject.as_ref().is_none_or(|subject| *subject == key.subject)
    }
}

/// A step in the life of an alarm, under its number in big-endian bytes: the history, and the outbox.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlarmEvent {
    /// Its number, from 1, without gaps.
    pub seq: u64,
    /// When.
    pub at: Millis,
    /// What happened.
    pub step: AlarmStep,
    /// As it was afterwards.
    pub alarm: Alarm,
}

impl Keyed for AlarmEvent {
    const KEYSPACE: Keyspace = Keyspace::AlarmEvents;
}

/// What happens to an alarm.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AlarmStep {
    /// It began, or has outlasted the silence in which it began.
    Began,
    /// Somebody sees to it.
    Acknowledged,
    /// It ended.
    Ended,
}

/// How far a receiver is notified.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReceiverCursor {
    /// It is owed nothing up to this event.
    pub delivered: u64,
    /// Events that left the history while they waited for it.
    pub dropped: u64,
    /// The newest event when it was added.
    pub added_after: u64,
    /// The alarms that lasted then: of earlier events it is owed only theirs.
    pub inherited: BTreeSet<u64>,
}

impl ReceiverCursor {
    /// Whether it has yet to hear of an event.
    #[must_use]
    pub fn is_owed(&self, event: &AlarmEvent) -> bool {
        event.seq > self.delivered
            && event.alarm.is_announced
            && (event.seq > self.added_after || self.inherited.contains(&event.alarm.id))
    }
}

//! Alarms and silences.

use holdline_model::Millis;
use holdline_model::alarm::{Alarm, Finding, Silence};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::enums;
use super::time::{self, Timestamp};

/// The active alarms, with silences and receivers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AlarmsView {
    /// The alarms: critical ones first, then newest first.
    pub items: Vec<AlarmView>,
    /// Always `null`, because the list is not paged.
    pub next: Option<String>,
    /// Set if alarms cannot currently be raised or cleared. `items` then holds the last known
    /// alarms plus this node's own findings.
    pub warning: Option<String>,
    /// The active silences.
    pub silences: Vec<SilenceView>,
    /// The notification receivers.
    pub receivers: Vec<AlarmReceiverView>,
}

/// An alarm.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AlarmView {
    /// The alarm's id; `null` for a finding of the responding node that could not be committed.
    pub id: Option<u64>,
    /// The kind, such as `trunk_down` (docs/reference/alarms.md). New kinds may be added.
    pub kind: String,
    /// The affected object: `cluster`, `node-2`, or a trunk's name.
    pub subject: String,
    /// `warning` or `critical`.
    #[schema(value_type = enums::AlarmSeverity)]
    pub severity: String,
    /// What was wrong when the alarm was raised.
    pub cause: String,
    /// How to fix it.
    pub next_step: String,
    /// When the alarm was raised; `null` if it has no id.
    pub started_at: Option<Timestamp>,
    /// When the alarm was cleared; `null` while it is active.
    pub ended_at: Option<Timestamp>,
    /// The acknowledgement, if any.
    pub acknowledged: Option<AcknowledgementView>,
    /// The end of the silence that covers the alarm, if any.
    pub silenced_until: Option<Timestamp>,
}

/// The acknowledgement of an alarm.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AcknowledgementView {
    /// The name of the acknowledging token.
    pub by: String,
    /// When the alarm was acknowledged.
    pub at: Timestamp,
    /// The operator's comment; may be empty.
    pub comment: String,
}

/// A silence, which suppresses notifications for matching alarms.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SilenceView {
    /// The silence's id.
    pub id: u64,
    /// The alarm kind to match; `null` matches all.
    pub kind: Option<String>,
    /// The subject to match; `null` matches all.
    pub subject: Option<String>,
    /// When the silence ends.
    pub until: Timestamp,
    /// The name of the token that created it.
    pub by: String,
    /// The operator's comment; may be empty.
    pub comment: String,
}

/// A receiver of notifications.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AlarmReceiverView {
    /// The receiver's name in the configuration.
    pub name: String,
    /// The number of events waiting to be delivered.
    pub pending: u64,
    /// The number of events that expired from the history before they were delivered.
    pub dropped: u64,
}

impl AlarmView {
    /// Returns the view of a committed alarm.
    #[must_use]
    pub fn new(alarm: &Alarm, silenced_until: Option<Millis>) -> Self {
        Self {
            id: Some(alarm.id),
            started_at: Some(time::format(alarm.began_at)),
            ended_at: alarm.ended_at.map(time::format),
            acknowledged: alarm.acknowledged.as_ref().map(|note| AcknowledgementView {
                by: note.by.to_string(),
                at: time::format(note.at),
                comment: note.comment.clone(),
            }),
            silenced_until: silenced_until.map(time::format),
            ..Self::from(&alarm.finding)
        }
    }
}

impl From<&Finding> for AlarmView {
    fn from(finding: &Finding) -> Self {
        Self {
            id: None,
            kind: finding.key.kind.clone(),
            subject: finding.key.subject.clone(),
            severity: finding.severity.as_str().to_owned(),
            cause: finding.cause.clone(),
            next_step: finding.next_step.clone(),
            started_at: None,
            ended_at: None,
            acknowledged: None,
            silenced_until: None,
        }
    }
}

impl SilenceView {
    /// Returns the view of a silence.
    #[must_use]
    pub fn new(id: u64, silence: &Silence) -> Self {
        Self {
            id,
            kind: silence.matcher.kind.clone(),
            subject: silence.matcher.subject.clone(),
            until: time::format(silence.until),
            by: silence.note.by.to_string(),
            comment: silence.note.comment.clone(),
        }
    }
}

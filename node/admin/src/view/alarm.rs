//! Alarms and silences.

use holdline_model::Millis;
use holdline_model::alarm::{Alarm, Finding, Silence};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::time::{self, Timestamp};
use super::words;

/// The alarms that have not ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AlarmsView {
    /// Critical ones first, then the newest.
    pub items: Vec<AlarmView>,
    /// Always `null`: it is one page.
    pub next: Option<String>,
    /// Why no alarm can begin or end now, if so. Then `items` has what the node knew last, and what it finds itself.
    pub warning: Option<String>,
    /// The silences in force.
    pub silences: Vec<SilenceView>,
    /// Who is notified.
    pub receivers: Vec<AlarmReceiverView>,
}

/// An alarm.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AlarmView {
    /// Its number; `null`: the node that answers finds it, and it cannot be committed.
    pub id: Option<u64>,
    /// Such as `trunk_down`; docs/alarms.md lists them, and there will be more.
    pub kind: String,
    /// What it is about: `cluster`, `node-2`, the name of a trunk.
    pub subject: String,
    /// `warning` or `critical`.
    #[schema(value_type = words::AlarmSeverity)]
    pub severity: String,
    /// What was the case when it began.
    pub cause: String,
    /// What to do about it.
    pub next_step: String,
    /// When it was committed; `null` without an id.
    pub started_at: Option<Timestamp>,
    /// `null` while it lasts.
    pub ended_at: Option<Timestamp>,
    /// Who sees to it.
    pub acknowledged: Option<AcknowledgementView>,
    /// Until when a silence covers it.
    pub silenced_until: Option<Timestamp>,
}

/// Who sees to an alarm.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AcknowledgementView {
    /// The name of a token.
    pub by: String,
    /// Since when.
    pub at: Timestamp,
    /// May be empty.
    pub comment: String,
}

/// Alarms of which nobody is notified for a time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SilenceView {
    /// Its number.
    pub id: u64,
    /// `null`: any.
    pub kind: Option<String>,
    /// `null`: any.
    pub subject: Option<String>,
    /// When it ends.
    pub until: Timestamp,
    /// The name of a token.
    pub by: String,
    /// May be empty.
    pub comment: String,
}

/// A receiver of notifications.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AlarmReceiverView {
    /// Its name in the configuration.
    pub name: String,
    /// Events that wait for it.
    pub pending: u64,
    /// Events that left the history while they waited for it.
    pub dropped: u64,
}

impl AlarmView {
    /// One that is committed.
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
    /// The silence of that number.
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

//! Alarms and silences.

use holdline_model::alarm::{Alarm, Finding, Silence};
use holdline_model::{Millis, NodeId};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::endpoint::declare;
use crate::enums;
use crate::page::{PageView, PagingQuery};
use crate::time::{self, Timestamp};

declare! {
    list_alarms() -> AlarmsView: GET "/v1/alarms", VIEWER, AllTenants, Never;
    list_ended_alarms() ?PagingQuery -> PageView<AlarmView>:
        GET "/v1/alarms/history", VIEWER, AllTenants, Never;
    acknowledge_alarm(id: u64) ?AcknowledgeQuery -> ():
        POST "/v1/alarms/{id}/ack", OPERATOR, AllTenants, Change;
    add_silence() ?SilenceQuery -> SilenceView: POST "/v1/silences", OPERATOR, AllTenants, Change;
    remove_silence(id: u64) -> (): DELETE "/v1/silences/{id}", OPERATOR, AllTenants, Change;
}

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

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct AcknowledgeQuery {
    /// A note for other operators: one line of up to 500 bytes
    pub comment: Option<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct SilenceQuery {
    /// Only alarms of this kind
    pub kind: Option<String>,
    /// Only alarms with this subject; without `kind` and `subject`, all alarms are silenced
    pub subject: Option<String>,
    /// Duration of the silence, in seconds
    #[param(minimum = 1, maximum = 31_622_400, default = 3600)]
    pub duration_s: Option<u64>,
    /// A note for other operators: one line of up to 500 bytes
    pub comment: Option<String>,
}

/// Returns the subject of alarms and health reasons about a node, or about the whole cluster.
#[must_use]
pub fn alarm_subject(node: Option<NodeId>) -> String {
    node.map_or_else(|| "cluster".to_owned(), |node| format!("node-{node}"))
}

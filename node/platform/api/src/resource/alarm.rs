//! The platform's alarms, the customers' alerts, and silences.

use holdline_derive::{TenantQuery, View, endpoints};
use holdline_model::alarm::{Alarm, Finding, Severity, Silence};
use holdline_model::{Millis, Name, NodeId};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::operation::{Segment, SegmentForm, status};
use crate::page::{PageView, PagingQuery};
use crate::schema;
use crate::table::Cell;
use crate::time::{self, Timestamp};

/// The id of an alarm or a silence.
const ID: Segment = Segment { description: "The id", example: "1", form: SegmentForm::Number };

endpoints! {
    handler: AlarmApi,
    tag: "alarms",

    /// List active alarms, silences and receivers; works without a quorum
    fn list_alarms() -> AlarmsView {
        route: GET "/v1/alarms",
        roles: VIEWER,
        audit: Never,
        consistency: Local,
        responses: [status(200, "The alarms; check `warning`")],
    }

    /// List ended alarms, newest first
    fn list_ended_alarms(query: PagingQuery) -> PageView<AlarmView> {
        route: GET "/v1/alarms/history",
        roles: VIEWER,
        audit: Never,
        responses: [status(200, "A page")],
        command: "alarm history",
    }

    /// List the open alerts of customers, by tenant; they do not affect the cluster's health
    fn list_alerts(query: AlertQuery) -> PageView<AlertView> {
        route: GET "/v1/alerts",
        roles: VIEWER,
        scope: OwnTenant,
        audit: Never,
        responses: [status(200, "A page")],
        command: "alert list",
    }

    /// List the ended alerts of all customers, newest first
    fn list_ended_alerts(query: PagingQuery) -> PageView<AlertView> {
        route: GET "/v1/alerts/history",
        roles: VIEWER,
        audit: Never,
        responses: [status(200, "A page")],
        command: "alert history",
    }

    /// Acknowledge an alarm; it stays active until its cause is resolved
    fn acknowledge_alarm(#[path(ID)] id: u64, query: AcknowledgeQuery) {
        route: POST "/v1/alarms/{id}/ack",
        roles: OPERATOR,
        audit: Change,
        responses: [status(204, "Acknowledged")],
        problems: [NotFound, ChangeRejected],
    }

    /// Suppress notifications for matching alarms and alerts; replaces a silence with the same kind and subject
    fn add_silence(query: SilenceQuery) -> SilenceView {
        route: POST "/v1/silences",
        roles: OPERATOR,
        audit: Change,
        responses: [status(201, "The silence")],
        problems: [ChangeRejected],
    }

    /// Remove a silence; notifications are sent for alarms that started during it and are still active
    fn remove_silence(#[path(ID)] id: u64) {
        route: DELETE "/v1/silences/{id}",
        roles: OPERATOR,
        audit: Change,
        responses: [status(204, "Ended")],
        problems: [NotFound],
    }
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
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct AlarmView {
    /// The alarm's id; `null` for a finding of the responding node that could not be committed.
    #[view(column = "ID", cell = Self::number)]
    pub id: Option<u64>,
    #[view(column = "Severity")]
    pub severity: AlarmSeverity,
    /// The kind, such as `trunk_down` (docs/reference/alarms.md). New kinds may be added.
    #[view(column = "Kind")]
    pub kind: String,
    /// The affected object: `cluster`, `node-2`, or a trunk's name.
    #[view(column = "Subject")]
    pub subject: String,
    /// When the alarm was raised; `null` if it has no id.
    #[view(column = "Started")]
    pub started_at: Option<Timestamp>,
    /// When the alarm was cleared; `null` while it is active.
    #[view(column = "Ended")]
    pub ended_at: Option<Timestamp>,
    /// What was wrong when the alarm was raised.
    #[view(column = "Cause")]
    pub cause: String,
    /// How to fix it.
    pub next_step: String,
    /// The acknowledgement, if any.
    pub acknowledged: Option<AcknowledgementView>,
    /// The end of the silence that covers the alarm, if any.
    pub silenced_until: Option<Timestamp>,
}

/// A problem of one customer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct AlertView {
    /// The alert's id. No alarm has the same one.
    #[view(tenant)]
    pub id: u64,
    #[view(tenant, column = "Tenant")]
    #[schema(value_type = schema::Name)]
    pub tenant: Name,
    /// The kind, such as `balance_low` (docs/reference/alarms.md). New kinds may be added.
    #[view(tenant, column = "Kind")]
    pub kind: String,
    /// The affected object: the tenant, or one of its trunks, applications or webhooks.
    #[view(tenant, detail = "Subject")]
    pub subject: String,
    /// When the alert was raised.
    #[view(tenant, column = "Started")]
    pub started_at: Timestamp,
    /// When the alert was cleared; `null` while it is open.
    #[view(tenant, column = "Ended")]
    pub ended_at: Option<Timestamp>,
    /// What was wrong when the alert was raised.
    #[view(tenant, column = "Cause")]
    pub cause: String,
    /// How an operator can fix it; empty for a tenant's token.
    #[view(column = "Next step")]
    pub next_step: String,
    /// The end of the silence that covers the alert, if any.
    pub silenced_until: Option<Timestamp>,
}

impl AlertView {
    /// Returns the view of an alarm that has a tenant.
    #[must_use]
    pub fn new(alert: &Alarm, silenced_until: Option<Millis>) -> Self {
        let Finding { key, cause, next_step, .. } = &alert.finding;
        Self {
            id: alert.id,
            tenant: key.tenant.clone().unwrap_or_default(),
            kind: key.kind.clone(),
            subject: key.subject.clone(),
            started_at: time::format(alert.began_at),
            ended_at: alert.ended_at.map(time::format),
            cause: cause.clone(),
            next_step: next_step.clone(),
            silenced_until: silenced_until.map(time::format),
        }
    }
}

/// How urgent an alarm is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
#[serde(rename_all = "snake_case")]
#[view(from = Severity)]
pub enum AlarmSeverity {
    Warning,
    Critical,
}

/// The acknowledgement of an alarm.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AcknowledgementView {
    /// The name of the acknowledging token.
    #[schema(value_type = schema::Name)]
    pub by: Name,
    /// When the alarm was acknowledged.
    pub at: Timestamp,
    /// The operator's comment; may be empty.
    pub comment: String,
}

/// A silence, which suppresses notifications for matching alarms.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct SilenceView {
    pub id: u64,
    /// The alarm kind to match; `null` matches all.
    #[view(column = "Kind", cell = Self::kind_or_any)]
    pub kind: Option<String>,
    /// The subject to match; `null` matches all.
    #[view(column = "Subject", cell = Self::subject_or_any)]
    pub subject: Option<String>,
    /// When the silence ends.
    #[view(column = "Until")]
    pub until: Timestamp,
    /// The name of the token that created it.
    #[view(column = "By")]
    #[schema(value_type = schema::Name)]
    pub by: Name,
    /// The operator's comment; may be empty.
    #[view(column = "Comment")]
    pub comment: String,
}

/// A receiver of notifications.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AlarmReceiverView {
    /// The receiver's name in the configuration.
    #[schema(value_type = schema::Name)]
    pub name: Name,
    /// The number of events of alarms and alerts that are waiting to be delivered.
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
                by: note.by.clone(),
                at: time::format(note.at),
                comment: note.comment.clone(),
            }),
            silenced_until: silenced_until.map(time::format),
            ..Self::from(&alarm.finding)
        }
    }

    fn number(&self) -> Option<Cell> {
        self.id.map(|id| Cell::Number(id.to_string()))
    }
}

impl From<&Finding> for AlarmView {
    fn from(finding: &Finding) -> Self {
        Self {
            id: None,
            kind: finding.key.kind.clone(),
            subject: finding.key.subject.clone(),
            severity: finding.severity.into(),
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
            by: silence.note.by.clone(),
            comment: silence.note.comment.clone(),
        }
    }

    fn kind_or_any(&self) -> &str {
        self.kind.as_deref().unwrap_or("any")
    }

    fn subject_or_any(&self) -> &str {
        self.subject.as_deref().unwrap_or("any")
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams, TenantQuery)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct AlertQuery {
    /// Only the alerts of this tenant
    #[view(tenant)]
    pub tenant: Option<String>,
    /// Only alerts of this kind, such as balance_low
    #[view(tenant)]
    pub kind: Option<String>,
    /// Maximum number of items
    #[param(minimum = 1, maximum = 1000, default = 100)]
    #[view(tenant)]
    pub limit: Option<usize>,
    /// `next` from the previous page
    #[view(tenant)]
    pub cursor: Option<String>,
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

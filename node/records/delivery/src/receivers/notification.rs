//! Alarm notifications in two formats: Standard Webhooks 1.0 and the Alertmanager API v2.
//!
//! Invariant: the ID and body of an event's notification depend only on the committed event, so a
//! new leader sends an identical retry.

use holdline_api::{AlarmView, AlertView, time};
use holdline_config::{AlarmReceiver, ReceiverFormat};
use holdline_model::Millis;
use holdline_model::alarm::{Alarm, AlarmEvent, AlarmLog, AlarmScope, AlarmStep, Finding};
use serde_json::{Value, json};

/// The next notifications for one receiver, in order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NotificationBatch {
    /// The sequence number of each event, and its notification if the receiver should get one.
    pub events: Vec<(u64, Option<Notification>)>,
}

/// The content of one HTTP POST.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notification {
    /// Identical in every delivery attempt, from any leader.
    pub id: String,
    /// A JSON document.
    pub body: String,
}

impl NotificationBatch {
    /// Builds the batch for `events`, which must be committed and start right after the
    /// receiver's cursor.
    #[must_use]
    pub fn new(
        cluster: &str,
        receiver: &AlarmReceiver,
        log: &AlarmLog,
        events: &[AlarmEvent],
    ) -> Self {
        let Some(cursor) = log.receivers.get(&receiver.name) else { return Self::default() };
        let of_event = |event: &AlarmEvent| {
            let is_owed =
                cursor.is_owed(event) && event.alarm.finding.severity >= receiver.min_severity;
            (event.seq, is_owed.then(|| Notification::of(cluster, receiver.format, event)))
        };
        Self { events: events.iter().map(of_event).collect() }
    }
}

impl Notification {
    /// Builds the notification for an event.
    #[must_use]
    pub fn of(cluster: &str, format: ReceiverFormat, event: &AlarmEvent) -> Self {
        // The ID includes the time because sequence numbers repeat after a restore from backup.
        let (prefix, data) = match event.scope() {
            AlarmScope::Platform => ("evt", json!(AlarmView::new(&event.alarm, None))),
            AlarmScope::Customers => ("alert", json!(AlertView::new(&event.alarm, None))),
        };
        let id = format!("{prefix}_{}_{}", event.at, event.seq);
        let Finding { severity, cause, next_step, .. } = &event.alarm.finding;
        let (step, text) = match event.step {
            AlarmStep::Began => {
                ("raised", format!("{}: {cause}. Next step: {next_step}", severity.as_str()))
            }
            AlarmStep::Acknowledged => ("acknowledged", format!("acknowledged: {cause}")),
            AlarmStep::Ended => ("cleared", format!("cleared: {cause}")),
        };
        let body = match format {
            ReceiverFormat::Alertmanager => {
                json!([alert(cluster, &event.alarm, event.alarm.ended_at)])
            }
            ReceiverFormat::Webhook => json!({
                "type": format!("alarm.{step}"),
                "timestamp": time::format(event.at),
                "cluster": cluster,
                "seq": event.seq,
                "text": format!("[{cluster}] {text}"),
                "data": data,
            }),
        };
        Self { id, body: body.to_string() }
    }

    /// Builds a notification of active alarms for an Alertmanager, which forgets its alerts
    /// when it restarts. Returns `None` for other receivers, or if there is nothing to send.
    ///
    /// The alerts are valid for a day. Otherwise Alertmanager would resolve them minutes after the
    /// cluster loses quorum.
    #[must_use]
    pub fn refresh(
        cluster: &str,
        receiver: &AlarmReceiver,
        active: &[Alarm],
        now: Millis,
    ) -> Option<Self> {
        let firing = active.iter().filter(|Alarm { finding, is_announced, .. }| {
            receiver.format == ReceiverFormat::Alertmanager
                && finding.severity >= receiver.min_severity
                && *is_announced
        });
        let ends_at = Some(now.plus_ms(86_400_000));
        let alerts: Vec<_> = firing.map(|alarm| alert(cluster, alarm, ends_at)).collect();
        let id = format!("active_{now}");
        (!alerts.is_empty()).then(|| Self { id, body: Value::from(alerts).to_string() })
    }
}

fn alert(cluster: &str, alarm: &Alarm, ends_at: Option<Millis>) -> Value {
    let Finding { key, severity, cause, next_step } = &alarm.finding;
    let mut alert = json!({
        "labels": {
            "alertname": "HoldlineAlarm",
            "cluster": cluster,
            "kind": key.kind,
            "subject": key.subject,
            "severity": severity.as_str(),
        },
        "annotations": {"summary": cause, "description": next_step, "alarm": alarm.id.to_string()},
        "startsAt": time::format(alarm.began_at),
    });
    if let Some(tenant) = &key.tenant {
        alert["labels"]["alertname"] = json!("HoldlineCustomerAlert");
        alert["labels"]["tenant"] = json!(tenant);
    }
    if let Some(note) = &alarm.acknowledged {
        alert["annotations"]["acknowledged_by"] = json!(note.by);
    }
    if let Some(at) = ends_at {
        alert["endsAt"] = json!(time::format(at));
    }
    alert
}

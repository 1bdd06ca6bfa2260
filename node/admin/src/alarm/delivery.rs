//! Notifications: Standard Webhooks 1.0, and Alertmanager's API v2.
//!
//! Invariant: id and body of an event's notification are a function of the committed event alone.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, Mac as _};
use holdline_config::{AlarmReceiver, ReceiverFormat};
use holdline_model::Millis;
use holdline_model::alarm::{Alarm, AlarmEvent, AlarmStep, AlarmTable, Finding};
use serde_json::{Value, json};
use sha2::Sha256;

use crate::view::{AlarmView, time};

/// What one receiver is sent next, in order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Delivery {
    /// The number of each event, and its notification unless the receiver is not to hear of it.
    pub events: Vec<(u64, Option<Notification>)>,
}

/// One POST.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notification {
    /// The same in every attempt, of every leader.
    pub id: String,
    /// JSON.
    pub body: String,
}

impl Delivery {
    /// `events`: committed ones, from right after the receiver's cursor.
    #[must_use]
    pub fn new(
        cluster: &str,
        receiver: &AlarmReceiver,
        table: &AlarmTable,
        events: &[AlarmEvent],
    ) -> Self {
        let Some(cursor) = table.receivers.get(&receiver.name) else { return Self::default() };
        let of_event = |event: &AlarmEvent| {
            let is_owed =
                cursor.is_owed(event) && event.alarm.finding.severity >= receiver.min_severity;
            (event.seq, is_owed.then(|| Notification::of(cluster, receiver.format, event)))
        };
        Self { events: events.iter().map(of_event).collect() }
    }
}

impl Notification {
    /// That of an event.
    #[must_use]
    pub fn of(cluster: &str, format: ReceiverFormat, event: &AlarmEvent) -> Self {
        // With the time, since numbers come again after a restore from a backup.
        let id = format!("evt_{}_{}", event.at, event.seq);
        let Finding { severity, cause, next_step, .. } = &event.alarm.finding;
        let (step, text) = match event.step {
            AlarmStep::Began => {
                ("raised", format!("{}: {cause}. Next: {next_step}", severity.as_str()))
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
                "data": AlarmView::new(&event.alarm, None),
            }),
        };
        Self { id, body: body.to_string() }
    }

    /// All alarms that last, if there are any for an Alertmanager: it forgets them when it restarts. They are good
    /// for a day, or it would resolve them minutes after the cluster has lost its majority.
    #[must_use]
    pub fn refresh(
        cluster: &str,
        receiver: &AlarmReceiver,
        table: &AlarmTable,
        now: Millis,
    ) -> Option<Self> {
        let firing = table.active.iter().filter(|Alarm { finding, is_announced, .. }| {
            receiver.format == ReceiverFormat::Alertmanager
                && finding.severity >= receiver.min_severity
                && *is_announced
        });
        let ends_at = Some(now.plus_ms(86_400_000));
        let alerts: Vec<_> = firing.map(|alarm| alert(cluster, alarm, ends_at)).collect();
        let id = format!("active_{now}");
        (!alerts.is_empty()).then(|| Self { id, body: Value::from(alerts).to_string() })
    }

    /// The header fields of an attempt. The signature covers its time, so that it cannot be replayed later.
    #[must_use]
    pub fn headers(&self, receiver: &AlarmReceiver, now: Millis) -> Vec<(&'static str, String)> {
        let (Self { id, body }, seconds) = (self, now.0 / 1_000);
        let mut headers = vec![
            ("content-type", "application/json".to_owned()),
            ("webhook-id", id.clone()),
            ("webhook-timestamp", seconds.to_string()),
        ];
        if let Some(key) = &receiver.secret {
            let mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC takes keys of any length");
            let mac = mac.chain_update(format!("{id}.{seconds}.{body}")).finalize().into_bytes();
            headers.push(("webhook-signature", format!("v1,{}", STANDARD.encode(mac))));
        }
        headers.extend(receiver.authorization.clone().map(|value| ("authorization", value)));
        headers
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
    if let Some(note) = &alarm.acknowledged {
        alert["annotations"]["acknowledged_by"] = json!(note.by);
    }
    if let Some(at) = ends_at {
        alert["endsAt"] = json!(time::format(at));
    }
    alert
}

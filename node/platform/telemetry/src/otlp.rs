//! Exports log events to an OpenTelemetry collector, using OTLP/HTTP with JSON encoding.
//!
//! Invariant: logging never waits for the collector. When the queue is full, events are dropped and
//! counted.

use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use holdline_types::Backoff;
use serde_json::{Value, json};
use tracing::Level;
use ureq::Agent;
use ureq::tls::TlsConfig;

use crate::events::EventFields;

#[derive(Debug)]
pub(crate) struct OtlpExporter(SyncSender<LogRecord>);

type LogRecord = (SystemTime, Level, EventFields);

impl OtlpExporter {
    /// Starts the export thread. `resource` holds the attributes that identify this node.
    pub(crate) fn start(url: String, resource: &[(&str, Value)]) -> std::io::Result<Self> {
        let (queue, queued) = sync_channel(QUEUE);
        let resource = json!({ "attributes": attributes(resource.iter()) });
        let thread = std::thread::Builder::new().name("otlp".to_owned());
        thread.spawn(move || export(&url, &resource, &queued))?;
        Ok(Self(queue))
    }

    #[expect(clippy::disallowed_methods, reason = "log records use the system clock")]
    pub(crate) fn offer(&self, level: Level, fields: EventFields) {
        if self.0.try_send((SystemTime::now(), level, fields)).is_err() {
            dropped(1);
        }
    }
}

#[expect(clippy::disallowed_methods, reason = "the exporter runs on its own thread")]
fn export(url: &str, resource: &Value, queued: &Receiver<LogRecord>) {
    let agent = agent();
    let mut is_failing = false;
    while let Ok(first) = queued.recv() {
        let records: Vec<_> =
            [first].into_iter().chain(queued.try_iter()).take(BATCH).map(record).collect();
        let logs = json!([{ "scope": { "name": "holdline" }, "logRecords": records }]);
        let body =
            json!({ "resourceLogs": [{ "resource": resource, "scopeLogs": logs }] }).to_string();
        let mut failures = 0_u32;
        loop {
            let Err(error) = agent.post(url).content_type("application/json").send(&body) else {
                is_failing = false;
                break;
            };
            if !std::mem::replace(&mut is_failing, true) {
                tracing::warn!(event = "otlp.export_failed", %error, "cannot export logs to the OTLP collector; check log.otlp");
            }
            // Retry only the status codes listed under "Retryable Response Codes" in the OTLP/HTTP
            // specification.
            if matches!(error, ureq::Error::StatusCode(status) if !matches!(status, 429 | 502..=504))
            {
                dropped(records.len());
                break;
            }
            failures = failures.saturating_add(1);
            std::thread::sleep(Backoff::new(Duration::from_secs(1), MAX_PAUSE).delay(failures));
        }
    }
}

fn agent() -> Agent {
    let tls = TlsConfig::builder().unversioned_rustls_crypto_provider(holdline_tls::provider());
    let config = Agent::config_builder().tls_config(tls.build());
    config.timeout_global(Some(TIMEOUT)).proxy(None).build().into()
}

fn record((at, level, fields): LogRecord) -> Value {
    let others = fields.0.iter().filter(|(key, _)| !["message", "event", "trace_id"].contains(key));
    json!({
        "timeUnixNano": at.duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos().to_string(),
        "severityNumber": match level { Level::ERROR => 17, Level::WARN => 13, _ => 9 },
        "severityText": level.as_str(),
        "eventName": fields.text("event").unwrap_or_default(),
        "traceId": fields.text("trace_id").unwrap_or_default(),
        "body": { "stringValue": fields.text("message").unwrap_or_default() },
        "attributes": attributes(others),
    })
}

fn attributes<'a, 'k: 'a>(pairs: impl Iterator<Item = &'a (&'k str, Value)>) -> Value {
    let typed = |value: &Value| match value {
        Value::Bool(_) => json!({ "boolValue": value }),
        Value::String(_) => json!({ "stringValue": value }),
        _ if value.is_i64() => json!({ "intValue": value.to_string() }),
        _ => json!({ "stringValue": value.to_string() }),
    };
    pairs.map(|(key, value)| json!({ "key": key, "value": typed(value) })).collect()
}

fn dropped(lines: usize) {
    holdline_metrics::logs_dropped_total("otlp").increment(lines as u64);
}

/// Maximum number of queued log records.
const QUEUE: usize = 4_096;
const BATCH: usize = 512;
const TIMEOUT: Duration = Duration::from_secs(10);
const MAX_PAUSE: Duration = Duration::from_secs(30);

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn an_https_collector_is_sent_a_tls_handshake() {
        const HANDSHAKE_RECORD: u8 = 22;
        let collector = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("https://{}/v1/logs", collector.local_addr().unwrap());
        let export = std::thread::spawn(move || agent().post(url).send("{}").map(drop));
        let mut record_type = [0];
        collector.accept().unwrap().0.read_exact(&mut record_type).unwrap();
        assert_eq!(record_type, [HANDSHAKE_RECORD]);
        export.join().unwrap().unwrap_err();
    }
}

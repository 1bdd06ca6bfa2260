//! Copies log events to an in-memory buffer for support bundles, and to the OTLP exporter.
//!
//! Invariant: the buffer holds no strings built at run time, and therefore no personal data.

use std::collections::VecDeque;
use std::fmt::{self, Write as _};

use parking_lot::Mutex;
use serde_json::Value;
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime as _, SystemTime};
use tracing_subscriber::layer::Context;

/// Returns this process's latest log events, oldest first. Each line has the time, level, event
/// name, and the numeric and boolean fields.
#[must_use]
pub fn recent_events() -> Vec<String> {
    let recent = RECENT.lock();
    let mut lines: Vec<_> = recent.iter().flat_map(|(_, lines)| lines).cloned().collect();
    lines.sort();
    lines
}

/// The latest lines for each event name, so that a flood of one event evicts no other. Names are
/// string literals, which bounds their number.
static RECENT: Mutex<Vec<(String, VecDeque<String>)>> = Mutex::new(Vec::new());

/// Buffers each event, and then passes it to a function.
pub(crate) struct EventLayer<F>(pub(crate) F);

/// The fields of one log event.
#[derive(Debug, Default)]
pub(crate) struct EventFields(pub(crate) Vec<(&'static str, Value)>);

impl<S: Subscriber, F: Fn(Level, EventFields) + 'static> Layer<S> for EventLayer<F> {
    fn on_event(&self, event: &Event<'_>, _context: Context<'_, S>) {
        // Skip debug and trace events: the exporter's own HTTP client emits them, which would cause
        // a loop.
        let level = *event.metadata().level();
        if level > Level::INFO {
            return;
        }
        let mut fields = EventFields::default();
        event.record(&mut fields);
        if event.metadata().target().starts_with("holdline") {
            fields.remember(level);
        }
        self.0(level, fields);
    }
}

impl EventFields {
    pub(crate) fn text(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(known, _)| *known == name)?.1.as_str()
    }

    fn remember(&self, level: Level) {
        let Some(name) = self.text("event") else { return };
        let mut line = String::new();
        // Writing to a string cannot fail.
        let _ = SystemTime.format_time(&mut Writer::new(&mut line));
        let _ = write!(line, " {level} {name}");
        for (key, value) in &self.0 {
            let id = value
                .as_str()
                .filter(|_| IDS.contains(key))
                .and_then(|text| text.parse::<u64>().ok());
            let id = id.map(Value::from);
            if let Some(value) = if value.is_string() { id.as_ref() } else { Some(value) } {
                let _ = write!(line, " {key}={value}");
            }
        }
        let mut recent = RECENT.lock();
        match recent.iter_mut().find(|(known, _)| known == name) {
            Some((_, lines)) => {
                lines.push_front(line);
                lines.truncate(LINES_PER_EVENT);
            }
            None => recent.push((name.to_owned(), [line].into())),
        }
    }
}

impl Visit for EventFields {
    fn record_i64(&mut self, field: &Field, value: i64) {
        self.0.push((field.name(), value.into()));
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.0.push((field.name(), value.into()));
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.0.push((field.name(), value.into()));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.0.push((field.name(), value.into()));
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.0.push((field.name(), format!("{value:?}").into()));
    }
}

/// Fields that hold numeric IDs but are logged as strings.
const IDS: [&str; 4] = ["node", "leader", "slot", "epoch"];
const LINES_PER_EVENT: usize = 32;

#[cfg(test)]
mod tests {
    use tracing_subscriber::layer::SubscriberExt as _;

    use super::*;

    #[test]
    fn the_buffer_stores_no_text_and_a_flood_evicts_only_its_own_event() {
        tracing::subscriber::with_default(
            tracing_subscriber::registry().with(EventLayer(|_: Level, _: EventFields| ())),
            || {
                let number = "4930123";
                tracing::warn!(event = "test.rare", node = %2, status = 503, %number, "to {number}");
                (0..100).for_each(|_| tracing::info!(event = "test.often", "again"));
            },
        );
        let lines = recent_events();
        assert!(
            lines.iter().any(|line| line.ends_with("Z WARN test.rare node=2 status=503")),
            "{lines:?}"
        );
        assert_eq!(
            lines.iter().filter(|line| line.contains("test.often")).count(),
            LINES_PER_EVENT
        );
    }
}

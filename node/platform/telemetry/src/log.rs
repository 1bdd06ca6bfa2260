//! Sets up logging: text or JSON lines on standard error, and optionally export over OTLP.
//!
//! Invariant: an event is one line, and its fields contain no control characters.

use std::io::{self, IsTerminal, Write};

use tracing_subscriber::field::RecordFields;
use tracing_subscriber::filter::ParseError;
use tracing_subscriber::fmt::format::{DefaultFields, FormatFields, Writer};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::{SubscriberInitExt, TryInitError};
use tracing_subscriber::{EnvFilter, Registry, fmt, reload};

use crate::escape;
use crate::events::EventLayer;
use crate::otlp::OtlpExporter;

/// The logging options.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogConfig {
    pub format: LogFormat,
    /// A validated level, or a filter such as `info,holdline_raft=debug`.
    pub level: String,
    /// The full URL of an OTLP/HTTP collector, including its path.
    pub otlp: Option<String>,
}

/// The format of a log line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    Text,
    /// One JSON object per line.
    Json,
}

impl Default for LogConfig {
    fn default() -> Self {
        Self { format: LogFormat::Text, level: "info".to_owned(), otlp: None }
    }
}

/// An error while setting up logging.
#[derive(Debug, thiserror::Error)]
pub enum LogSetupError {
    #[error("invalid log.level \"{level}\": {source}; use a level such as \"info\", or a filter")]
    Level { level: String, source: ParseError },
    #[error("cannot start the thread for log.otlp: {0}; check the process limits (ulimit -a)")]
    Exporter(#[from] std::io::Error),
    #[error("logging is already initialized: {0}")]
    AlreadyInitialized(#[from] TryInitError),
    #[error("cannot change the log level: {0}")]
    Reload(#[from] reload::Error),
}

/// The handle that changes the log level of the running process.
#[derive(Clone, Debug)]
pub struct LogFilter(reload::Handle<EnvFilter, Registry>);

impl LogFilter {
    /// Replaces the level or filter.
    ///
    /// # Errors
    /// Fails if the level is invalid. The previous one then stays active.
    pub fn set(&self, level: &str) -> Result<(), LogSetupError> {
        Ok(self.0.reload(filter(level)?)?)
    }
}

/// Installs the global `tracing` subscriber. Call it once per process. The cluster's name and the
/// node's RPC address identify the node in exported events.
///
/// # Errors
/// Fails if the level is invalid, the OTLP thread cannot start, or a subscriber is already
/// installed.
pub fn init(config: &LogConfig, cluster: &str, rpc: &str) -> Result<LogFilter, LogSetupError> {
    let resource = [
        ("service.name", "holdline".into()),
        ("service.version", env!("CARGO_PKG_VERSION").into()),
        ("service.namespace", cluster.into()),
        // The RPC address identifies the instance, because a joining node has no ID yet.
        ("service.instance.id", rpc.into()),
    ];
    let exporter = config.otlp.clone().map(|url| OtlpExporter::start(url, &resource));
    let exporter = exporter.transpose()?;
    let events = EventLayer(move |level, fields| {
        if let Some(exporter) = &exporter {
            exporter.offer(level, fields);
        }
    });
    let (filter, handle) = reload::Layer::new(filter(&config.level)?);
    let filtered = Registry::default().with(filter);
    match config.format {
        LogFormat::Json => {
            let lines = fmt::layer().with_writer(|| EscapedLine(io::stderr()));
            filtered.with(lines.json().flatten_event(true)).with(events).try_init()?
        }
        LogFormat::Text => {
            let lines = fmt::layer().with_writer(io::stderr).with_ansi(io::stderr().is_terminal());
            filtered.with(lines.fmt_fields(EscapedFields)).with(events).try_init()?
        }
    }
    Ok(LogFilter(handle))
}

fn filter(level: &str) -> Result<EnvFilter, LogSetupError> {
    let parsed = EnvFilter::builder().parse(directives(level));
    parsed.map_err(|source| LogSetupError::Level { level: level.to_owned(), source })
}

/// Escapes the fields of events and spans. The rest of a text line keeps its colors.
struct EscapedFields;

impl<'w> FormatFields<'w> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, mut to: Writer<'w>, fields: R) -> std::fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        to.write_str(&escape(&text))
    }
}

/// Escapes what JSON allows unescaped, such as U+009B. Each write must be one complete line.
struct EscapedLine<W>(W);

impl<W: Write> Write for EscapedLine<W> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let escaped = format!("{}\n", escape(String::from_utf8_lossy(line).trim_end_matches('\n')));
        self.0.write_all(escaped.as_bytes()).map(|()| line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// Returns the filter directives for a configured level.
///
/// The plain levels `info` and `warn` silence some libraries. openraft warns about every slow
/// heartbeat, which is noise on a busy host. rustls would let any unauthenticated peer add a log
/// line per handshake. The outbox reports the errors of the clients for sinks once.
/// openraft's handle and heartbeat workers log an error whenever they find Raft stopped, even by an
/// orderly shutdown. The handle also returns it, and a fatal error is logged by Raft's core.
/// Other levels and explicit filters are used unchanged.
fn directives(level: &str) -> String {
    match level.trim() {
        plain @ ("info" | "warn") => format!(
            "{plain},openraft=error,openraft::raft=off,openraft::core::heartbeat=off,\
             rskafka=off,rustls=off,tokio_postgres=off"
        ),
        other => other.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_cannot_forge_a_line_or_control_the_terminal() {
        #[derive(Clone, Default)]
        struct Buffer(std::sync::Arc<parking_lot::Mutex<Vec<u8>>>);
        impl Write for Buffer {
            fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
                self.0.lock().write(bytes)
            }
            fn flush(&mut self) -> io::Result<()> {
                Ok(())
            }
        }
        let log = || {
            let from = "a\u{9b}\u{202e}\nb";
            tracing::info_span!("call", %from).in_scope(|| tracing::info!(%from, "from {from}"));
        };
        let buffer = Buffer::default();
        let one = buffer.clone();
        let other = buffer.clone();
        let text = fmt().with_ansi(false).with_writer(move || one.clone());
        tracing::subscriber::with_default(text.fmt_fields(EscapedFields).finish(), log);
        let json = fmt().with_writer(move || EscapedLine(other.clone())).json();
        tracing::subscriber::with_default(json.finish(), log);
        let written = String::from_utf8(buffer.0.lock().clone()).unwrap();
        assert_eq!(written.lines().count(), 2, "{written}");
        assert!(written.lines().all(|line| line.is_ascii() && line.contains(r"a\u009b\u202e\nb")));
    }

    #[test]
    fn requests_to_a_stopped_raft_log_no_error_but_its_failure_does() {
        let (logged, received) = std::sync::mpsc::sync_channel(8);
        let events = EventLayer(move |_: tracing::Level, fields: crate::events::EventFields| {
            logged.send(fields.text("from").unwrap().to_owned()).unwrap();
        });
        let subscriber = Registry::default().with(filter("info").unwrap()).with(events);
        tracing::subscriber::with_default(subscriber, || {
            tracing::error!(target: "openraft::raft::raft_inner", from = "handle");
            tracing::error!(target: "openraft::raft::stream_append", from = "stream");
            tracing::error!(target: "openraft::core::heartbeat::worker", from = "heartbeat");
            tracing::error!(target: "openraft::core::raft_core", from = "core");
        });
        assert_eq!(received.try_iter().collect::<Vec<String>>(), ["core"]);
    }

    #[test]
    fn only_plain_levels_silence_libraries() {
        assert!(directives("info").ends_with(",rskafka=off,rustls=off,tokio_postgres=off"));
        assert_eq!(directives("debug"), "debug");
        assert_eq!(directives("info,openraft=warn"), "info,openraft=warn");
    }
}

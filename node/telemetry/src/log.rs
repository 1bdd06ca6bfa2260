//! Sets up logging: text or JSON lines on standard error, and optionally export over OTLP.

use std::io::IsTerminal;

use holdline_config::{Config, LogFormat};
use tracing_subscriber::filter::ParseError;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::{SubscriberInitExt, TryInitError};
use tracing_subscriber::{EnvFilter, fmt};

use crate::events::EventLayer;
use crate::otlp::OtlpExporter;

/// An error while setting up logging.
#[derive(Debug, thiserror::Error)]
pub enum LogSetupError {
    #[error("invalid log.level \"{level}\": {source}; use a level such as \"info\", or a filter")]
    Level { level: String, source: ParseError },
    #[error("cannot start the thread for log.otlp: {0}; check the process limits (ulimit -a)")]
    Exporter(#[from] std::io::Error),
    #[error("logging is already initialized: {0}")]
    AlreadyInitialized(#[from] TryInitError),
}

/// Installs the global `tracing` subscriber. Call it once per process.
///
/// # Errors
/// Fails if the level is invalid, the OTLP thread cannot start, or a subscriber is already
/// installed.
pub fn init(node: &Config) -> Result<(), LogSetupError> {
    let config = &node.log;
    let resource = [
        ("service.name", "holdline".into()),
        ("service.version", env!("CARGO_PKG_VERSION").into()),
        ("service.namespace", node.cluster.name.as_str().into()),
        // The RPC address identifies the instance, because a joining node has no ID yet.
        ("service.instance.id", node.cluster.rpc.to_string().into()),
    ];
    let exporter = config.otlp.clone().map(|url| OtlpExporter::start(url, &resource));
    let events = EventLayer(exporter.transpose()?);
    let filter = EnvFilter::builder()
        .parse(directives(&config.level))
        .map_err(|source| LogSetupError::Level { level: config.level.clone(), source })?;
    let lines = fmt().with_env_filter(filter).with_writer(std::io::stderr);
    match config.format {
        LogFormat::Json => lines.json().flatten_event(true).finish().with(events).try_init()?,
        LogFormat::Text => {
            lines.with_ansi(std::io::stderr().is_terminal()).finish().with(events).try_init()?
        }
    }
    Ok(())
}

/// Returns the filter directives for a configured level.
///
/// The plain levels `info` and `warn` silence two libraries. openraft warns about every slow
/// heartbeat, which is noise on a busy host. rustls would let any unauthenticated peer add a log
/// line per handshake. Other levels and explicit filters are used unchanged.
fn directives(level: &str) -> String {
    match level.trim() {
        plain @ ("info" | "warn") => format!("{plain},openraft=error,rustls=off"),
        other => other.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_plain_levels_silence_libraries() {
        assert_eq!(directives("info"), "info,openraft=error,rustls=off");
        assert_eq!(directives("debug"), "debug");
        assert_eq!(directives("info,openraft=warn"), "info,openraft=warn");
    }
}

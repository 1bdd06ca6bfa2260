//! `[log]`: the level, format and destination of logs.

use holdline_telemetry::{LogConfig, LogFormat};
use tracing_subscriber::EnvFilter;

use crate::error::{InvalidValue, invalid};
use crate::reader::{Table, keys, ty};

pub(super) fn read(table: &Table<'_>) -> Option<LogConfig> {
    let mut log = LogConfig::default();
    keys! { table:
        /// Human-readable text, or one JSON object per line.
        format: ty::choice([("text", LogFormat::Text), ("json", LogFormat::Json)]) => log.format;
        /// `off`, `error`, `warn`, `info`, `debug` or `trace`, or a filter such as
        /// `info,holdline_raft=debug`. SIGHUP reloads it.
        level: ty::text("string", parse_filter) => log.level;
        /// Also send logs to this OpenTelemetry collector over OTLP/HTTP. The path defaults to
        /// `/v1/logs`.
        otlp: ty::text("URL", parse_collector);
    }
    Some(LogConfig { otlp, ..log })
}

fn parse_collector(url: &str) -> Result<String, InvalidValue> {
    let url = url.trim_end_matches('/');
    let rest = url.strip_prefix("http://").or_else(|| url.strip_prefix("https://"));
    match rest.filter(|rest| rest.bytes().all(|byte| byte.is_ascii_graphic())) {
        Some(rest) if rest.contains('/') => Ok(url.to_owned()),
        Some(_) => Ok(format!("{url}/v1/logs")),
        // The URL is not quoted because it may contain a password.
        None => Err(invalid("the value is not an HTTP URL", "use the form http://127.0.0.1:4318")),
    }
}

fn parse_filter(text: &str) -> Result<String, InvalidValue> {
    const LEVELS: [&str; 6] = ["off", "error", "warn", "info", "debug", "trace"];
    // `EnvFilter` accepts any bare word as a module name, so a misspelled level would silently
    // disable all logging.
    let bare_word = text.split(',').map(str::trim).find(|directive| {
        !directive.contains(['=', '[']) && !LEVELS.contains(&directive.to_lowercase().as_str())
    });
    let problem = match (EnvFilter::builder().parse(text), bare_word) {
        (Ok(_), None) => return Ok(text.to_owned()),
        (Ok(_), Some(word)) => format!("{word:?} is not a log level"),
        (Err(error), _) => format!("{text:?} is not a log level or filter: {error}"),
    };
    Err(invalid(
        problem,
        "use error, warn, info, debug or trace, or a filter such as info,holdline=debug",
    ))
}

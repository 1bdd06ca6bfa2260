//! `[log]`: what is logged, and in which form.

use serde::Deserialize;
use toml::Spanned;
use tracing_subscriber::EnvFilter;

use super::error::ConfigFault;
use super::locate::ConfigChecker;

/// What is logged, and in which form.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogConfig {
    /// The form of a line.
    pub format: LogFormat,
    /// A level, or a filter such as `info,holdline_raft=debug`; it was read once, so it is valid.
    pub level: String,
    /// Where lines are also posted, as OTLP over HTTP: the whole URL, with `/v1/logs`.
    pub otlp: Option<String>,
}

/// The form of a log line.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// For people.
    #[default]
    Text,
    /// One JSON object a line.
    Json,
}

impl Default for LogConfig {
    fn default() -> Self {
        Self { format: LogFormat::Text, level: "info".to_owned(), otlp: None }
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RawLog {
    format: Option<LogFormat>,
    level: Option<Spanned<String>>,
    otlp: Option<Spanned<String>>,
}

impl RawLog {
    pub(super) fn build(self, check: &mut ConfigChecker<'_>) -> LogConfig {
        let default = LogConfig::default();
        if let Some(level) = &self.level {
            filter(check, level);
        }
        LogConfig {
            format: self.format.unwrap_or(default.format),
            level: self.level.map_or(default.level, Spanned::into_inner),
            otlp: self.otlp.map(|url| collector(check, &url)),
        }
    }
}

/// A collector's URL; without a path it gets the one that OTLP has for logs.
fn collector(check: &mut ConfigChecker<'_>, url: &Spanned<String>) -> String {
    let text = url.get_ref().trim_end_matches('/');
    let rest = text.strip_prefix("http://").or_else(|| text.strip_prefix("https://"));
    match rest.filter(|rest| rest.bytes().all(|byte| byte.is_ascii_graphic())) {
        Some(rest) if !rest.contains('/') => return format!("{text}/v1/logs"),
        Some(_) => {}
        None => check.fault("log.otlp", url.span(), ConfigFault::NotACollector),
    }
    text.to_owned()
}

/// A bare word that is no level would be taken for the name of a module and switch everything off.
fn filter(check: &mut ConfigChecker<'_>, level: &Spanned<String>) {
    let text = level.get_ref();
    let cause = match EnvFilter::builder().parse(text) {
        Err(error) => error.to_string(),
        Ok(_) if text.trim().is_empty() => "it is empty".to_owned(),
        Ok(_) => {
            let levels = ["off", "error", "warn", "info", "debug", "trace"];
            let word = text.split(',').map(str::trim).find(|directive| {
                !directive.contains(['=', '['])
                    && !levels.contains(&directive.to_lowercase().as_str())
            });
            match word {
                Some(word) => format!("\"{word}\" is not a level"),
                None => return,
            }
        }
    };
    check.fault("log.level", level.span(), ConfigFault::BadLevel { found: text.clone(), cause });
}

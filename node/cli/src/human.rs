//! Parsing and formatting of times, durations and other values for the terminal.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use clap::builder::{PossibleValuesParser, TypedValueParser};
use holdline_api::Millis;
use serde::de::DeserializeOwned;

pub(super) use holdline_api::duration::format_approx_ms as duration;

/// Formats a configured duration given in seconds: `90d`, `1d12h`, `30m`.
pub(super) fn long(seconds: u64) -> String {
    holdline_api::duration::format(Duration::from_secs(seconds))
}

/// Parses a duration such as `90d` or `10s` into seconds.
pub(super) fn seconds(text: &str) -> Result<u64, String> {
    holdline_api::time::seconds(text)
        .ok_or_else(|| "expected a duration such as 30s, 5m, 36h or 90d".to_owned())
}

/// Parses a duration of at least one minute into seconds. `forever` is 0.
pub(super) fn lifetime(text: &str) -> Result<u64, String> {
    if text == "forever" {
        return Ok(0);
    }
    let found = seconds(text).ok().filter(|seconds| *seconds >= 60);
    found.ok_or_else(|| {
        "expected a duration of at least 1m, such as 36h or 90d, or \"forever\"".to_owned()
    })
}

/// Returns a parser for the words of an API enumeration, which `--help` lists.
pub(super) fn one_of<T: DeserializeOwned + Clone + Send + Sync + 'static>(
    words: impl Into<PossibleValuesParser> + 'static,
) -> impl TypedValueParser<Value = T> {
    words.into().try_map(|word: String| serde_json::from_value(word.into()))
}

/// Parses a date (midnight UTC), an RFC 3339 timestamp, or Unix time in milliseconds.
pub(super) fn instant(text: &str) -> Result<Millis, &'static str> {
    holdline_api::time::parse(text)
        .ok_or("expected a date or time, such as 2026-12-01 or 2026-12-01T08:00:00Z")
}

/// Like [`instant`], but returns the text for the API. A date stays one, because only the cluster
/// knows the time zone of its billing days.
pub(super) fn time_parameter(text: &str) -> Result<String, &'static str> {
    let at = instant(text)?;
    Ok(if holdline_api::time::is_date(text) { text.to_owned() } else { at.to_string() })
}

/// Returns the current time on this host.
#[expect(clippy::disallowed_methods, reason = "a CLI command has no node clock")]
pub(super) fn now() -> Millis {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().into()
}

/// Returns an idempotency key for a request that the user has not given one.
pub(super) fn random_key() -> String {
    format!("{:x}-{:x}", now().0, getrandom::u64().unwrap_or_default())
}

/// Describes how many nodes can fail.
pub(super) fn tolerance(health: &holdline_api::ClusterHealthView) -> String {
    match health.standalone {
        true => "single node".to_owned(),
        false => format!("failure tolerance {}", health.failure_tolerance),
    }
}

/// Formats a value, or `-` for `None`.
pub(super) fn dash<T: ToString>(value: Option<T>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

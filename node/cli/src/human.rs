//! Times and durations for people.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use holdline_model::Millis;

pub(super) use holdline_model::duration::format_approx_ms as duration;

/// A time of the API, to the second: `2026-11-23 00:00:00`.
pub(super) fn time(text: &str) -> String {
    let seconds = text.get(..19).unwrap_or(text);
    seconds.replace('T', " ")
}

/// Formats a configured duration given in seconds: `90d`, `1d12h`, `30m`.
pub(super) fn long(seconds: u64) -> String {
    holdline_model::duration::format(Duration::from_secs(seconds))
}

/// Reads `90d`, `36h`, `30m` or `10s` as seconds.
pub(super) fn seconds(text: &str) -> Result<u64, String> {
    holdline_admin::view::time::seconds(text).ok_or_else(|| "write 10s, 30m, 36h or 90d".to_owned())
}

/// Parses a date (midnight UTC), an RFC 3339 timestamp, or Unix time in milliseconds.
pub(super) fn instant(text: &str) -> Result<Millis, &'static str> {
    let parse = holdline_admin::view::time::parse;
    parse(text)
        .or_else(|| parse(&format!("{text}T00:00:00Z")))
        .ok_or("expected a date or time, such as 2026-12-01 or 2026-12-01T08:00:00Z")
}

/// Returns the current time on this host.
#[expect(clippy::disallowed_methods, reason = "a CLI command has no node clock")]
pub(super) fn now() -> Millis {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().into()
}

/// The part of a SIP URI that people look for: the user, or else the host.
pub(super) fn user(uri: &str) -> String {
    holdline_admin::view::number_of(uri).to_owned()
}

/// A text, or a dash.
pub(super) fn dash<T: ToString>(value: Option<T>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_of_uris() {
        for (uri, name) in
            [("sip:+4969@h:5060", "+4969"), ("tel:+4969;x=y", "+4969"), ("sip:h", "h")]
        {
            assert_eq!(user(uri), name);
        }
    }
}

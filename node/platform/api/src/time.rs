//! Timestamps in the API: RFC 3339 in UTC with milliseconds.

use std::fmt;
use std::ops::Deref;

use holdline_model::Millis;
use serde::{Deserialize, Serialize};
use time::OffsetDateTime;
use time::format_description::well_known::{Rfc2822, Rfc3339};
use utoipa::ToSchema;

/// A time: RFC 3339 in UTC with milliseconds.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[schema(format = DateTime, example = "2026-11-23T00:00:00.123Z")]
pub struct Timestamp(String);

impl Deref for Timestamp {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self)
    }
}

/// Formats a time. Times after the year 9999 are clamped to its last millisecond.
#[must_use]
pub fn format(at: Millis) -> Timestamp {
    let nanos = i128::from(at.0).saturating_mul(1_000_000);
    let time = OffsetDateTime::from_unix_timestamp_nanos(nanos)
        .unwrap_or(time::PrimitiveDateTime::MAX.assume_utc());
    let date = time.date();
    let clock = time.time();
    Timestamp(format!(
        "{:04}-{:02}-{:02}T{:02}:{:02}:{:02}.{:03}Z",
        date.year(),
        u8::from(date.month()),
        date.day(),
        clock.hour(),
        clock.minute(),
        clock.second(),
        clock.millisecond()
    ))
}

/// Formats a time as RFC 2822, which Twilio uses. A time after the year 9999 yields an empty text.
#[must_use]
pub fn rfc2822(at: Millis) -> String {
    let time = OffsetDateTime::from_unix_timestamp((at.0 / 1_000).cast_signed());
    time.ok().and_then(|time| time.format(&Rfc2822).ok()).unwrap_or_default()
}

/// Parses RFC 3339 with any offset, a date (as midnight UTC), or Unix milliseconds. Returns `None`
/// for anything else, and for times before 1970.
#[must_use]
pub fn parse(text: &str) -> Option<Millis> {
    if let Ok(ms) = text.parse() {
        return Some(Millis(ms));
    }
    let midnight = || OffsetDateTime::parse(&format!("{text}T00:00:00Z"), &Rfc3339);
    let time = OffsetDateTime::parse(text, &Rfc3339).or_else(|_| midnight()).ok()?;
    u64::try_from(time.unix_timestamp_nanos() / 1_000_000).ok().map(Millis)
}

/// Returns the first day of a month such as `2026-12`, and that of the next.
#[must_use]
pub fn month(text: &str) -> Option<(String, String)> {
    let first = format!("{text}-01");
    let later = format(parse(&first).filter(|_| is_date(&first))?.plus_ms(32 * 86_400_000));
    Some((first, format!("{}-01", later.get(..7)?)))
}

/// Returns whether a text that [`parse`] accepts is a date without a time.
#[must_use]
pub fn is_date(text: &str) -> bool {
    text.contains('-') && !text.contains(':')
}

/// Parses a duration such as `90d` or `1h30m`. Returns `None` unless it is whole seconds.
#[must_use]
pub fn seconds(text: &str) -> Option<u64> {
    let duration = holdline_model::duration::parse(text)?;
    (duration.subsec_nanos() == 0).then_some(duration.as_secs())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_input_forms_parse_to_the_same_time() {
        let at = Millis(1_795_392_000_123);
        assert_eq!(&*format(at), "2026-11-23T00:00:00.123Z");
        assert_eq!(parse("2026-11-23"), Some(Millis(1_795_392_000_000)));
        for text in ["2026-11-23T00:00:00.123Z", "2026-11-23T01:00:00.123+01:00", "1795392000123"] {
            assert_eq!(parse(text), Some(at), "{text}");
        }
    }

    #[test]
    fn invalid_times_are_rejected() {
        for text in
            ["", "yesterday", "2026-11", "1969-12-31T23:59:59Z", "-5", "2026-13-01T00:00:00Z"]
        {
            assert_eq!(parse(text), None, "{text}");
        }
    }

    #[test]
    fn times_after_the_year_9999_are_clamped() {
        assert_eq!(&*format(Millis(u64::MAX)), "9999-12-31T23:59:59.999Z");
    }
}

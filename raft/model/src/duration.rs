//! Durations as operators write and read them: `250ms`, `90s`, `1h30m`, `90d`.

use std::time::Duration;

use jiff::fmt::friendly::{Spacing, SpanParser, SpanPrinter};

/// Parses a sequence of numbers with descending units, such as `1h30m` or `2 days`, or a plain `0`.
/// A year has 365.25 days, and a month 30.44.
///
/// Returns `None` if the text is not a duration, or is negative. The unit `M` is rejected, because it
/// could mean minutes or months. So are `1:30:00`, which has no units, and `1,500s`,
/// whose comma could be a decimal point.
#[must_use]
pub fn parse(text: &str) -> Option<Duration> {
    let text = text.trim();
    if text == "0" {
        return Some(Duration::ZERO);
    }
    let span = SpanParser::new().parse_span(text).ok()?;
    if span.is_negative() || text.contains([':', ',']) {
        return None;
    }
    let days = i64::from(span.get_weeks()) * 7 + i64::from(span.get_days());
    let seconds = u64::try_from(span.get_years()).ok()? * YEAR_S
        + u64::try_from(span.get_months()).ok()? * MONTH_S
        + u64::try_from(days).ok()? * DAY_S;
    let time = Duration::try_from(span.years(0).months(0).weeks(0).days(0)).ok()?;
    Some(Duration::from_secs(seconds) + time)
}

/// Formats a duration exactly, in a form that [`parse`] accepts.
#[must_use]
pub fn format(duration: Duration) -> String {
    // The printer's largest unit is the hour.
    let days = duration.as_secs() / DAY_S;
    let rest = duration - Duration::from_secs(days * DAY_S);
    let time = SpanPrinter::new().spacing(Spacing::None).unsigned_duration_to_string(&rest);
    match days {
        0 if (1..60).contains(&rest.as_secs()) => format!("{rest:?}"),
        0 => time,
        _ if rest.is_zero() => format!("{days}d"),
        _ => format!("{days}d{time}"),
    }
}

/// Formats a measured duration for display. It is truncated to tenths of a second from one second
/// upward, and to whole seconds from one minute upward.
#[must_use]
pub fn format_approx_ms(ms: u64) -> String {
    let step_ms = match ms {
        ..1_000 => 1,
        1_000..60_000 => 100,
        60_000.. => 1_000,
    };
    format(Duration::from_millis(ms - ms % step_ms))
}

const DAY_S: u64 = 86_400;
const MONTH_S: u64 = 2_630_016;
const YEAR_S: u64 = 31_557_600;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formatted_durations_parse_back() {
        for (ms, text) in [
            (0, "0s"),
            (850, "850ms"),
            (7_500, "7.5s"),
            (30_000, "30s"),
            (65_250, "1m5s250ms"),
            (129_600_000, "1d12h"),
            (7_776_000_000, "90d"),
        ] {
            assert_eq!(format(Duration::from_millis(ms)), text);
            assert_eq!(parse(text), Some(Duration::from_millis(ms)));
        }
    }

    #[test]
    fn calendar_units_have_fixed_lengths() {
        for (text, seconds) in [
            ("0", 0),
            ("1.5h", 5_400),
            ("2 days 30min", 174_600),
            ("3 weeks", 1_814_400),
            ("6 months", 15_780_096),
            ("7y", 220_903_200),
        ] {
            assert_eq!(parse(text), Some(Duration::from_secs(seconds)), "{text}");
        }
    }

    #[test]
    fn an_overflowing_duration_is_an_error() {
        for text in ["18446744073709551615s 1000ms", "1844674407 3709551615s 1000ms"] {
            assert_eq!(parse(text), None, "{text}");
        }
    }

    #[test]
    fn a_negative_or_unitless_duration_is_an_error() {
        for text in ["-1h", "1h ago", "90", "1:30:00", "1,500s", ""] {
            assert_eq!(parse(text), None, "{text}");
        }
    }

    #[test]
    fn the_ambiguous_unit_m_is_an_error() {
        for text in ["1M", "1 M", "1h30M", "1M30s"] {
            assert!(parse(text).is_none(), "{text}");
        }
        assert_eq!(parse("1m"), Some(Duration::from_secs(60)));
    }

    #[test]
    fn measured_durations_are_truncated() {
        assert_eq!([851, 7_540, 65_999].map(format_approx_ms), ["851ms", "7.5s", "1m5s"]);
    }
}

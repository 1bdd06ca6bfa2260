//! Durations as operators write and read them: `250ms`, `90s`, `1h30m`, `90d`.

use std::time::Duration;

pub use humantime::DurationError;

/// Parses a sequence of numbers with units, such as `1h30m` or `2 days`.
///
/// # Errors
///
/// The text is not a duration, is longer than 64 bytes, or has a number of more than 10 digits.
/// The unit `M` is rejected, because it could mean minutes or months.
pub fn parse(text: &str) -> Result<Duration, DurationError> {
    // humantime panics if the parts add up to exactly 2^64 seconds. These limits keep the sum lower.
    if text.len() > 64 || text.split(char::is_alphabetic).any(|number| digits(number) > 10) {
        return Err(DurationError::NumberOverflow);
    }
    if text.split(|character: char| !character.is_alphabetic()).any(|unit| unit == "M") {
        return Err(DurationError::InvalidCharacter(text.find('M').unwrap_or_default()));
    }
    humantime::parse_duration(text)
}

fn digits(text: &str) -> usize {
    text.bytes().filter(u8::is_ascii_digit).count()
}

/// Formats a duration exactly, in a form that [`parse`] accepts.
#[must_use]
pub fn format(duration: Duration) -> String {
    // humantime would print 90 days as "2months 29days 2h 52m 48s", so days are split off first.
    let days = duration.as_secs() / DAY_S;
    let rest = duration - Duration::from_secs(days * DAY_S);
    let time = humantime::format_duration(rest).to_string().replace(' ', "");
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
            assert_eq!(parse(text), Ok(Duration::from_millis(ms)));
        }
    }

    #[test]
    fn an_overflowing_duration_is_an_error() {
        for text in ["18446744073709551615s 1000ms", "1844674407 3709551615s 1000ms"] {
            assert_eq!(parse(text), Err(DurationError::NumberOverflow));
        }
    }

    #[test]
    fn the_ambiguous_unit_m_is_an_error() {
        for text in ["1M", "1 M", "1h30M", "1M30s"] {
            assert!(parse(text).is_err(), "{text}");
        }
        assert_eq!(parse("1m"), Ok(Duration::from_secs(60)));
    }

    #[test]
    fn measured_durations_are_truncated() {
        assert_eq!([851, 7_540, 65_999].map(format_approx_ms), ["851ms", "7.5s", "1m5s"]);
    }
}

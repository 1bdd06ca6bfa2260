//! Time-of-day conditions. They use the IANA time zone database bundled in the binary rather than
//! the host's, so that all nodes interpret a configuration identically.

use std::str::FromStr;

use holdline_model::{Calendar, Millis};
use jiff::Timestamp;
use jiff::tz::{TimeZone, TimeZoneDatabase};

use super::RuleError;

/// Times of the week in one time zone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Schedule {
    windows: Vec<TimeWindow>,
    zone: TimeZone,
}

/// A weekly window such as `mon-fri 08:00-18:00`, `sat,sun` or `22:00-06:00`. A window that crosses
/// midnight belongs to the day on which it starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeWindow {
    /// One bit per weekday. Bit 0 is Monday.
    days: u8,
    /// Start (inclusive) and end (exclusive), in minutes since midnight.
    minutes: (u16, u16),
}

impl Schedule {
    /// Returns `None` if the time zone is unknown.
    #[must_use]
    pub fn new(windows: Vec<TimeWindow>, zone: &str) -> Option<Self> {
        Some(Self { windows, zone: TimeZoneDatabase::bundled().get(zone).ok()? })
    }

    /// Returns the names of all time zones.
    #[must_use]
    pub fn zones() -> Vec<String> {
        TimeZoneDatabase::bundled().available().map(|name| name.to_string()).collect()
    }

    /// Returns the days of a time zone, or `None` if it is unknown.
    #[must_use]
    pub fn calendar(name: &str) -> Option<Calendar> {
        if name == "UTC" {
            return Some(Calendar::default());
        }
        let zone = TimeZoneDatabase::bundled().get(name).ok()?;
        let start = timestamp(CALENDAR_YEARS.start);
        let changes = zone.following(start).map_while(|change| {
            let at = Millis(change.timestamp().as_millisecond().try_into().ok()?);
            CALENDAR_YEARS.contains(&at).then_some((at, change.offset().seconds()))
        });
        let first = (Millis(0), zone.to_offset(start).seconds());
        let offsets = std::iter::once(first).chain(changes).collect();
        Some(Calendar { zone: name.into(), offsets })
    }

    pub(super) fn contains(&self, now: Millis) -> bool {
        let local = self.zone.to_datetime(timestamp(now));
        let day = local.weekday().to_monday_zero_offset();
        let minute = (i16::from(local.hour()) * 60 + i16::from(local.minute())).unsigned_abs();
        self.windows.iter().any(|&TimeWindow { days, minutes: (from, to) }| {
            let has = |day: i8| days & (1 << (day % 7)) != 0;
            if from < to {
                has(day) && (from..to).contains(&minute)
            } else {
                (has(day) && minute >= from) || (has(day + 6) && minute < to)
            }
        })
    }
}

impl FromStr for TimeWindow {
    type Err = RuleError;

    fn from_str(text: &str) -> Result<Self, RuleError> {
        let (on, between) = match text.split_once(' ') {
            Some(both) => both,
            None if text.contains(':') => ("mon-sun", text),
            None => (text, "00:00-24:00"),
        };
        let minutes = between.split_once('-').and_then(|(from, to)| minute(from).zip(minute(to)));
        let window = days(on).zip(minutes.filter(|(from, to)| from != to));
        window.map(|(days, minutes)| Self { days, minutes }).ok_or_else(|| {
            RuleError::invalid(
                text,
                "a valid time window",
                r#"write "mon-fri 08:00-18:00", "sat,sun" or "22:00-06:00""#,
            )
        })
    }
}

/// Parses an RFC 3339 timestamp.
///
/// # Errors
/// The text is not a timestamp, or has no UTC offset.
pub fn parse_time(text: &str) -> Result<Millis, RuleError> {
    let ms = text.parse::<Timestamp>().ok().and_then(|at| at.as_millisecond().try_into().ok());
    ms.map(Millis).ok_or_else(|| {
        RuleError::invalid(text, "a timestamp with a UTC offset", "write 2030-01-31T18:00:00Z")
    })
}

pub(super) fn timestamp(at: Millis) -> Timestamp {
    let at = i64::try_from(at.0).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    at.unwrap_or(Timestamp::MAX)
}

fn days(text: &str) -> Option<u8> {
    let day = |name: &str| DAYS.iter().position(|day| day.eq_ignore_ascii_case(name));
    text.split(',').try_fold(0, |days, range| {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let first = day(first)?;
        let last = day(last)?;
        let last = if last < first { last + 7 } else { last };
        Some((first..=last).fold(days, |days, day| days | (1 << (day % 7))))
    })
}

fn minute(text: &str) -> Option<u16> {
    let (hour, minute) = text.split_once(':')?;
    let hour = hour.parse::<u8>().ok()?;
    let minute = minute.parse::<u8>().ok()?;
    Some(u16::from(hour) * 60 + u16::from(minute)).filter(|all| minute < 60 && *all <= 24 * 60)
}

/// The years 2020 to 2099, for which a [`Calendar`] has the changes of the clocks.
const CALENDAR_YEARS: std::ops::Range<Millis> =
    Millis(1_577_836_800_000)..Millis(4_102_444_800_000);

const DAYS: [&str; 7] = ["mon", "tue", "wed", "thu", "fri", "sat", "sun"];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_calendar_has_the_midnights_of_its_zone_for_decades() {
        for (zone, at, end) in [
            ("Europe/Berlin", "2026-03-28T23:00:00Z", "2026-03-29T22:00:00Z"),
            ("Europe/Berlin", "2076-07-01T12:00:00Z", "2076-07-01T22:00:00Z"),
            ("America/New_York", "2026-11-01T04:00:00Z", "2026-11-02T05:00:00Z"),
            ("Asia/Kolkata", "2026-01-01T18:29:59Z", "2026-01-01T18:30:00Z"),
        ] {
            let found = Schedule::calendar(zone).unwrap().next_midnight(parse_time(at).unwrap());
            assert_eq!(found, parse_time(end).unwrap(), "{zone} {at}");
        }
        assert_eq!(Schedule::calendar("Europe/Bonn"), None);
    }

    #[test]
    fn a_window_follows_daylight_saving_time() {
        // 5 January and 6 July 2026 are Mondays.
        for (window, at, expected) in [
            ("mon-fri 08:00-18:00", "2026-01-05T06:59:59Z", false),
            ("mon-fri 08:00-18:00", "2026-01-05T07:00:00Z", true),
            ("mon-fri 08:00-18:00", "2026-07-06T06:00:00Z", true),
            ("mon-fri 08:00-18:00", "2026-07-06T16:00:00Z", false),
            ("sun 22:00-06:00", "2026-01-05T04:00:00Z", true),
            ("mon 22:00-06:00", "2026-01-05T04:00:00Z", false),
            ("22:00-06:00", "2026-01-05T21:00:00Z", true),
            ("sat,sun", "2026-01-04T23:00:00Z", false),
            ("Sat-Mon", "2026-01-04T23:00:00Z", true),
        ] {
            let schedule = Schedule::new(vec![window.parse().unwrap()], "Europe/Berlin").unwrap();
            assert_eq!(schedule.contains(parse_time(at).unwrap()), expected, "{window} {at}");
        }
        for wrong in ["", "monday", "8-18", "08:00-08:00", "08:60-10:00", "mon 08:00-24:01"] {
            assert!(wrong.parse::<TimeWindow>().is_err(), "{wrong}");
        }
    }
}

//! The time zone of a deck's time bands and effective dates.

use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;

use holdline_types::Millis;
use jiff::Timestamp;
use jiff::tz::{Offset, TimeZone, TimeZoneDatabase};
use serde::{Deserialize, Serialize};

/// An IANA time zone with its daylight saving time, or a fixed offset from UTC. Names are looked up
/// in the database that is bundled in the binary, and not in the host's.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct DeckZone {
    name: Cow<'static, str>,
    zone: TimeZone,
}

/// The offset of a time zone from UTC.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct ZoneOffset {
    pub(crate) minutes: i32,
}

/// The text is not a valid [`DeckZone`] or [`ZoneOffset`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidZone {
    #[error("{0:?} is not a time zone: use an IANA name, such as Europe/Berlin")]
    Name(String),
    #[error("{0:?} is not a UTC offset: write it as +01:00")]
    Offset(String),
}

impl DeckZone {
    /// Returns the minutes since Monday 00:00 that a clock in the zone shows at `at`.
    pub(crate) fn minute_of_week(&self, at: Millis) -> u16 {
        let at = i64::try_from(at.0).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
        let local = self.zone.to_datetime(at.unwrap_or(Timestamp::MAX));
        let day = i16::from(local.weekday().to_monday_zero_offset());
        ((day * 24 + i16::from(local.hour())) * 60 + i16::from(local.minute())).unsigned_abs()
    }

    /// Converts a reading of a clock in the zone, in seconds since 1970, to Unix time.
    pub(crate) fn unix(&self, local: i64) -> i64 {
        let reading = Timestamp::from_second(local).ok().map(|at| Offset::UTC.to_datetime(at));
        let at = reading.and_then(|reading| self.zone.to_timestamp(reading).ok());
        at.map_or(local, |at| at.as_second())
    }
}

impl Default for DeckZone {
    fn default() -> Self {
        Self { name: Cow::Borrowed("UTC"), zone: TimeZone::UTC }
    }
}

impl From<ZoneOffset> for DeckZone {
    fn from(offset: ZoneOffset) -> Self {
        let fixed = Offset::from_seconds(offset.minutes * 60).unwrap_or(Offset::UTC);
        Self { name: Cow::Owned(offset.into()), zone: TimeZone::fixed(fixed) }
    }
}

/// Parses `Europe/Berlin`, `CET`, `+01:00` or `GMT+1`.
impl FromStr for DeckZone {
    type Err = InvalidZone;

    fn from_str(text: &str) -> Result<Self, InvalidZone> {
        let rest = text.trim_start_matches("UTC").trim_start_matches("GMT").trim();
        if let Ok(offset) = rest.parse::<ZoneOffset>() {
            return Ok(offset.into());
        }
        let name = match text {
            "UTC" | "GMT" => return Ok(Self::default()),
            "CEST" | "MEZ" => "CET",
            "BST" => "Europe/London",
            name => name,
        };
        let zone = TimeZoneDatabase::bundled().get(name);
        let zone = zone.map_err(|_| InvalidZone::Name(text.to_owned()))?;
        Ok(Self { name: Cow::Owned(name.to_owned()), zone })
    }
}

impl fmt::Display for DeckZone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

impl TryFrom<String> for DeckZone {
    type Error = InvalidZone;

    fn try_from(text: String) -> Result<Self, InvalidZone> {
        text.parse()
    }
}

impl From<DeckZone> for String {
    fn from(zone: DeckZone) -> Self {
        zone.name.into_owned()
    }
}

/// Parses `+01:00`, `-0500` or `+2`.
impl FromStr for ZoneOffset {
    type Err = InvalidZone;

    fn from_str(text: &str) -> Result<Self, InvalidZone> {
        let digits = text.replace(':', "");
        let number = digits.parse::<i16>().ok().filter(|_| text.starts_with(['+', '-']));
        let clock = number.map(|number| i32::from(number) * if digits.len() > 3 { 1 } else { 100 });
        let clock = clock.filter(|clock| clock.abs() <= 1400 && clock.abs() % 100 < 60);
        let offset = clock.map(|clock| Self { minutes: clock / 100 * 60 + clock % 100 });
        offset.ok_or_else(|| InvalidZone::Offset(text.to_owned()))
    }
}

impl TryFrom<String> for ZoneOffset {
    type Error = InvalidZone;

    fn try_from(text: String) -> Result<Self, InvalidZone> {
        text.parse()
    }
}

impl From<ZoneOffset> for String {
    fn from(ZoneOffset { minutes }: ZoneOffset) -> Self {
        let sign = if minutes < 0 { '-' } else { '+' };
        format!("{sign}{:02}:{:02}", minutes.abs() / 60, minutes.abs() % 60)
    }
}

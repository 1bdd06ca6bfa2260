//! The layout of a carrier's files: explicit settings that override automatic detection.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use holdline_types::Currency;
use serde::de::IntoDeserializer as _;
use serde::{Deserialize, Serialize};

/// How a carrier formats its rate decks. Anything that is not set is detected from each file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct DeckLayout {
    /// The headings from which each column is read.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub columns: BTreeMap<Column, Headings>,
    /// The currency of the prices.
    pub currency: Option<Currency>,
    /// Whether a date such as 2/1/2027 has the day or the month first.
    pub dates: Option<DateOrder>,
    /// The time zone of times that have no explicit one. If it is not set or stated in the file,
    /// UTC is used.
    pub utc_offset: Option<ZoneOffset>,
    /// The country code to prepend to every prefix, for a deck with national prefixes.
    pub country_code: Option<u16>,
}

/// The meaning of a column.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Column {
    /// Prefixes, or lists and ranges of them. If several headings are given, their cells are
    /// concatenated.
    Prefix,
    /// The last prefix of a range that starts at `prefix`.
    RangeEnd,
    /// The carrier's name for the destination.
    Destination,
    /// The price per minute.
    Rate,
    /// The price per minute between two US states.
    Interstate,
    /// The price per minute within one US state.
    Intrastate,
    /// The price per minute if the jurisdiction is unknown.
    Indeterminate,
    /// A fixed fee for each answered call.
    ConnectFee,
    /// The minimum billed duration, in seconds.
    Minimum,
    /// The billing increment in seconds, or minimum and increment together, as in `30/6`.
    Increment,
    /// When the rate takes effect. Separate date and time columns are joined.
    Effective,
    /// When the rate expires.
    Expires,
    /// A word such as `blocked` or `deleted`. If several headings are given, any of them can set
    /// the status.
    Status,
    /// The currency of the row's prices.
    Currency,
    /// The call direction. Rows marked `inbound` are skipped.
    Direction,
}

/// Columns of a file, each given by its heading or its number, counted from 1. An empty value means
/// that the file has no such column.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged, expecting = "a heading, or a list of headings")]
pub enum Headings {
    /// A single column.
    One(String),
    /// Any number of columns.
    Several(Vec<String>),
}

/// The order of day and month in dates that end with the year.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DateOrder {
    /// 31/12/2026
    DayFirst,
    /// 12/31/2026
    MonthFirst,
}

/// The offset of a time zone from UTC.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct ZoneOffset {
    pub(crate) minutes: i32,
}

/// An invalid value in a layout.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum LayoutError {
    /// An invalid [`ZoneOffset`].
    #[error("{0:?} is not a UTC offset: write it as +01:00")]
    Offset(String),
    /// An unknown column name or date order. The message lists the valid ones.
    #[error(transparent)]
    Word(#[from] serde::de::value::Error),
}

impl DeckLayout {
    /// Returns this layout, with its unset values taken from `other`.
    #[must_use]
    pub fn or(self, other: Self) -> Self {
        Self {
            columns: other.columns.into_iter().chain(self.columns).collect(),
            currency: self.currency.or(other.currency),
            dates: self.dates.or(other.dates),
            utc_offset: self.utc_offset.or(other.utc_offset),
            country_code: self.country_code.or(other.country_code),
        }
    }
}

impl Headings {
    /// Returns the non-empty headings.
    pub fn iter(&self) -> impl Iterator<Item = &String> {
        let all = match self {
            Self::One(heading) => std::slice::from_ref(heading),
            Self::Several(headings) => headings,
        };
        all.iter().filter(|heading| !heading.is_empty())
    }
}

impl fmt::Display for Column {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

impl FromStr for Column {
    type Err = LayoutError;

    fn from_str(text: &str) -> Result<Self, LayoutError> {
        Self::deserialize(text.replace('-', "_").into_deserializer()).map_err(LayoutError::Word)
    }
}

impl FromStr for DateOrder {
    type Err = LayoutError;

    fn from_str(text: &str) -> Result<Self, LayoutError> {
        Self::deserialize(text.replace('-', "_").into_deserializer()).map_err(LayoutError::Word)
    }
}

/// Parses `+01:00`, `-0500` or `+2`.
impl FromStr for ZoneOffset {
    type Err = LayoutError;

    fn from_str(text: &str) -> Result<Self, LayoutError> {
        let digits = text.replace(':', "");
        let number = digits.parse::<i16>().ok().filter(|_| text.starts_with(['+', '-']));
        let clock = number.map(|number| i32::from(number) * if digits.len() > 3 { 1 } else { 100 });
        let clock = clock.filter(|clock| clock.abs() <= 1400 && clock.abs() % 100 < 60);
        let offset = clock.map(|clock| Self { minutes: clock / 100 * 60 + clock % 100 });
        offset.ok_or_else(|| LayoutError::Offset(text.to_owned()))
    }
}

impl TryFrom<String> for ZoneOffset {
    type Error = LayoutError;

    fn try_from(text: String) -> Result<Self, LayoutError> {
        text.parse()
    }
}

impl From<ZoneOffset> for String {
    fn from(ZoneOffset { minutes }: ZoneOffset) -> Self {
        let sign = if minutes < 0 { '-' } else { '+' };
        format!("{sign}{:02}:{:02}", minutes.abs() / 60, minutes.abs() % 60)
    }
}

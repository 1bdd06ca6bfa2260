//! The layout of a carrier's files: explicit settings that override automatic detection.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use holdline_types::Currency;
use serde::de::IntoDeserializer as _;
use serde::{Deserialize, Serialize};

use crate::{DeckZone, Price, Steps, WeekTimes, ZoneOffset};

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
    /// The offset of effective dates that have none. It defaults to `time_zone`.
    pub utc_offset: Option<ZoneOffset>,
    /// The country code to prepend to every prefix, for a deck with national prefixes.
    pub country_code: Option<u16>,
    /// The time zone of the time bands and the effective dates. If it is not set or stated in the
    /// file, `utc_offset` or UTC is used.
    pub time_zone: Option<DeckZone>,
    /// The peak hours. The rest of the week is off-peak.
    pub peak: Option<WeekTimes>,
    /// The times at which weekend prices apply.
    pub weekend: Option<WeekTimes>,
    /// The carrier's names for groups of origins, each with its callers' prefixes: `EEA, 44, 41`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub origins: BTreeMap<String, String>,
    /// The sheet of a workbook that has the rates.
    pub sheet: Option<String>,
    /// The columns that are not read, whatever they seem to mean.
    pub ignore: Option<Headings>,
    /// The minimum and increment of the rows that state none.
    pub increment: Option<Steps>,
    /// The factor that converts the prices to whole units of the currency.
    pub scale: Option<Price>,
    /// The decimal separator. The other one then separates thousands.
    pub decimal: Option<DecimalMark>,
}

/// What separates the decimals of a price.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DecimalMark {
    /// 1,250.50
    Point,
    /// 1.250,50
    Comma,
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
    /// The price per minute for callers in the European Economic Area. A heading may also belong to
    /// a time band, to `surcharge` or to `connect_fee`, and so may those of the next six columns.
    Eea,
    /// The price per minute for callers outside the EEA.
    NonEea,
    /// The price per minute for callers in the country of the called number.
    Local,
    /// The price per minute for calls without a valid caller ID.
    NoCallerId,
    /// The price per minute in the peak hours.
    Peak,
    /// The price per minute outside the peak hours.
    OffPeak,
    /// The price per minute on weekends.
    Weekend,
    /// An amount that is added to the price per minute, by default for callers outside the EEA.
    Surcharge,
    /// The callers to which the row applies: `EEA`, `non-EEA`, a group, or a list of prefixes.
    Origin,
    /// The times at which the row applies: `peak`, `off-peak`, `weekend`, or days and hours.
    TimeBand,
    /// The days of the week on which the row applies.
    Days,
    /// The time of day from which the row applies.
    StartTime,
    /// The time of day until which the row applies.
    EndTime,
    /// The time zone of the time bands, which must be the same in all rows.
    TimeZone,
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

/// An invalid value in a layout.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum LayoutError {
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
            time_zone: self.time_zone.or(other.time_zone),
            peak: self.peak.or(other.peak),
            weekend: self.weekend.or(other.weekend),
            origins: other.origins.into_iter().chain(self.origins).collect(),
            sheet: self.sheet.or(other.sheet),
            ignore: self.ignore.or(other.ignore),
            increment: self.increment.or(other.increment),
            scale: self.scale.or(other.scale),
            decimal: self.decimal.or(other.decimal),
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

impl FromStr for DecimalMark {
    type Err = LayoutError;

    fn from_str(text: &str) -> Result<Self, LayoutError> {
        Self::deserialize(text.into_deserializer()).map_err(LayoutError::Word)
    }
}

//! What somebody says of a carrier's files, so that it need not be guessed.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use serde::de::IntoDeserializer as _;
use serde::{Deserialize, Serialize};

/// How a carrier writes its decks. What is not said is guessed from each file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct DeckLayout {
    /// Where what stands.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub columns: BTreeMap<Column, Headings>,
    /// Of the prices.
    pub currency: Option<Currency>,
    /// How 2/1/2027 is read.
    pub dates: Option<DateOrder>,
    /// Of times that name none; else UTC.
    pub utc_offset: Option<ZoneOffset>,
    /// Put before every prefix, for a deck of national ones.
    pub country_code: Option<u16>,
}

/// What a column holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Column {
    /// Codes, lists and ranges of them. Several columns are joined.
    Prefix,
    /// The last code of a range that begins with the prefix.
    RangeEnd,
    /// The carrier's name for them.
    Destination,
    /// The price of a minute.
    Rate,
    /// That between two states.
    Interstate,
    /// That within one.
    Intrastate,
    /// That where neither is known.
    Indeterminate,
    /// The price of each answered call.
    ConnectFee,
    /// The shortest time billed, in seconds.
    Minimum,
    /// The step after it; or both, as `30/6`.
    Increment,
    /// From when. Several columns, of date and time, are joined.
    Effective,
    /// Until when.
    Expires,
    /// Words like `blocked` or `deleted`. Of several columns each may say so.
    Status,
    /// Of the prices.
    Currency,
    /// Rows that say `inbound` are left out.
    Direction,
}

/// Columns of a file, each by its heading or its number from 1. None: the file has no such column.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged, expecting = "a heading, or a list of headings")]
pub enum Headings {
    /// One.
    One(String),
    /// Any number.
    Several(Vec<String>),
}

/// How a date is read that ends with the year.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DateOrder {
    /// 31/12/2026
    DayFirst,
    /// 12/31/2026
    MonthFirst,
}

/// Three capital letters (ISO 4217).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct Currency(String);

/// How far a time zone is ahead of UTC.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct ZoneOffset {
    pub(crate) minutes: i32,
}

/// A part of a layout cannot be read.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum LayoutError {
    /// See [`Currency`].
    #[error("{0:?} is no currency: write three letters, like EUR")]
    Currency(String),
    /// See [`ZoneOffset`].
    #[error("{0:?} is no offset from UTC: write it like +01:00")]
    Offset(String),
    /// None of the words that are allowed, which it names.
    #[error(transparent)]
    Word(#[from] serde::de::value::Error),
}

impl DeckLayout {
    /// This one, and what only the other one says.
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
    /// Each of them.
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

impl Currency {
    /// Its letters.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Currency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl FromStr for Currency {
    type Err = LayoutError;

    fn from_str(text: &str) -> Result<Self, LayoutError> {
        match text.len() == 3 && text.bytes().all(|byte| byte.is_ascii_alphabetic()) {
            true => Ok(Self(text.to_ascii_uppercase())),
            false => Err(LayoutError::Currency(text.to_owned())),
        }
    }
}

impl TryFrom<String> for Currency {
    type Error = LayoutError;

    fn try_from(text: String) -> Result<Self, LayoutError> {
        text.parse()
    }
}

/// `+01:00`, `-0500` or `+2`.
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

//! The prices that an operator sets: markups, and the terms of one prefix, such as `0.012 60/1 +0.01`.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::{DialPrefix, Price, RateStatus, Tariff};

/// A minimum and an increment in seconds, written as `30/6`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Steps(pub u16, pub u16);

/// A price that is set for one prefix. What it omits stays as it was.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct SpecialPrice {
    /// `None` blocks the prefix.
    pub per_minute: Option<Price>,
    pub steps: Option<Steps>,
    pub connect_fee: Option<Price>,
}

/// What a sell deck adds to the prices of another deck.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Markup {
    /// The percentage that is added to the prices per minute and to the connect fee.
    pub percent: Price,
    /// The amount that is then added to the prices per minute.
    pub per_minute: Price,
    /// The prices that then replace those of single prefixes.
    pub prices: Vec<(DialPrefix, SpecialPrice)>,
}

impl Markup {
    /// Marks a tariff up. Each price is rounded half up to twelve places.
    pub(crate) fn apply(&self, tariff: &mut Tariff) {
        let whole = 100 * Price::ONE.0;
        let scaled = |price: Price| price.scaled(whole.saturating_add(self.percent.0), whole);
        tariff.connect_fee = scaled(tariff.connect_fee);
        tariff.rates =
            tariff.rates.map(|rate| Price(scaled(rate).0.saturating_add(self.per_minute.0)));
    }
}

/// Why typed terms are invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidTerms {
    #[error("expected a minimum and an increment in seconds, such as 60/60 or 30/6")]
    Steps,
    #[error(
        "expected a price per minute with optional increments and connect fee, such as \"0.012 60/1 +0.01\", or \"blocked\""
    )]
    Price,
    #[error(
        "expected up to 15 digits that start with the country code, or * for all other numbers"
    )]
    Prefix,
}

impl Steps {
    /// Those of a rate for which nothing states any.
    pub(crate) const DEFAULT: Self = Self(60, 60);

    /// The largest minimum or increment. It also rejects cells that a spreadsheet has converted to a date
    /// serial number.
    pub(crate) const MAX_SECONDS: u16 = 3_600;
}

impl SpecialPrice {
    /// Returns the terms of a tariff, if it has one price for all calls.
    #[must_use]
    pub fn of(tariff: &Tariff) -> Option<Self> {
        let [price, ..] = tariff.rates;
        let priced = (tariff.status == RateStatus::Priced).then_some(tariff);
        let is_plain = tariff.rates == [price; 3]
            && (tariff.origin, tariff.band) == (0, 0)
            && tariff.status != RateStatus::Deleted;
        is_plain.then(|| Self {
            per_minute: priced.map(|_| price),
            steps: priced.map(|tariff| Steps(tariff.minimum_s, tariff.increment_s)),
            connect_fee: priced.map(|tariff| tariff.connect_fee),
        })
    }

    /// Returns a file that, when it is merged, gives a prefix this price, or deletes it.
    #[must_use]
    pub fn file(prefix: DialPrefix, price: Option<Self>) -> String {
        let prefix = if prefix.len() == 0 { "*".to_owned() } else { format!("+{prefix}") };
        let Some(Self { per_minute: Some(rate), steps, connect_fee }) = price else {
            return format!(
                "prefix,rate,status\n{prefix},0.0,{}\n",
                if price.is_some() { BLOCKED } else { "deleted" }
            );
        };
        let optional = [
            steps.map(|steps| (",increment", format!(",{steps}"))),
            connect_fee.map(|fee| (",connect fee", format!(",{fee}"))),
        ];
        let (headings, cells): (String, String) = optional.into_iter().flatten().unzip();
        format!("prefix,rate{headings}\n{prefix},{rate}{cells}\n")
    }

    /// Returns its tariff, with the omitted terms of `usual`.
    pub(crate) fn tariff(self, usual: Option<&Tariff>) -> Tariff {
        let Some(price) = self.per_minute else {
            return Tariff { status: RateStatus::Blocked, ..Tariff::DELETION };
        };
        let steps = self.steps.or(usual.map(|usual| Steps(usual.minimum_s, usual.increment_s)));
        let Steps(minimum_s, increment_s) = steps.unwrap_or(Steps::DEFAULT);
        let connect_fee =
            self.connect_fee.or(usual.map(|usual| usual.connect_fee)).unwrap_or_default();
        Tariff {
            rates: [price; 3],
            connect_fee,
            minimum_s,
            increment_s,
            status: RateStatus::Priced,
            ..Tariff::DELETION
        }
    }
}

/// Parses digits with an optional `+`, or `*` for the empty prefix.
impl FromStr for DialPrefix {
    type Err = InvalidTerms;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let digits = Some(text.trim_prefix('+'))
            .filter(|digits| !digits.is_empty() && !digits.starts_with('0'));
        let prefix =
            digits.and_then(|digits| Self::default().append(if text == "*" { "" } else { digits }));
        prefix.ok_or(InvalidTerms::Prefix)
    }
}

impl FromStr for Steps {
    type Err = InvalidTerms;

    fn from_str(text: &str) -> Result<Self, InvalidTerms> {
        let (minimum, step) = text.split_once('/').unwrap_or((text, text));
        let seconds =
            |text: &str| text.parse::<u16>().ok().filter(|seconds| *seconds <= Self::MAX_SECONDS);
        let steps = seconds(minimum).zip(seconds(step).filter(|step| *step > 0));
        steps.map(|(minimum, step)| Self(minimum, step)).ok_or(InvalidTerms::Steps)
    }
}

impl FromStr for SpecialPrice {
    type Err = InvalidTerms;

    fn from_str(text: &str) -> Result<Self, InvalidTerms> {
        let price = |text: &str| text.parse::<Price>().map_err(|_| InvalidTerms::Price);
        if text.trim() == BLOCKED {
            return Ok(Self { per_minute: None, steps: None, connect_fee: None });
        }
        let mut words = text.split_whitespace().peekable();
        let per_minute = Some(price(words.next().unwrap_or_default())?);
        let steps = words.next_if(|word| word.contains('/')).map(str::parse).transpose()?;
        let fee = words.next_if(|word| word.starts_with('+'));
        let connect_fee = fee.map(|fee| price(fee.trim_prefix('+'))).transpose()?;
        words
            .next()
            .map_or(Ok(Self { per_minute, steps, connect_fee }), |_| Err(InvalidTerms::Price))
    }
}

impl fmt::Display for Steps {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.0, self.1)
    }
}

impl fmt::Display for SpecialPrice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(price) = self.per_minute else { return f.write_str(BLOCKED) };
        write!(f, "{price}")?;
        self.steps.iter().try_for_each(|steps| write!(f, " {steps}"))?;
        self.connect_fee.iter().try_for_each(|fee| write!(f, " +{fee}"))
    }
}

macro_rules! as_text {
    ($($name:ty),*) => {$(
        impl From<$name> for String {
            fn from(value: $name) -> Self {
                value.to_string()
            }
        }

        impl TryFrom<String> for $name {
            type Error = InvalidTerms;

            fn try_from(text: String) -> Result<Self, InvalidTerms> {
                text.parse()
            }
        }
    )*};
}

as_text!(Steps, SpecialPrice);

const BLOCKED: &str = "blocked";

//! The terms of one prefix as an operator types them, such as `0.012 60/1 +0.01`.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::import::seconds;
use crate::{Price, RateStatus, Tariff};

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
    pub fn file(prefix: crate::DialPrefix, price: Option<Self>) -> String {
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

impl FromStr for Steps {
    type Err = InvalidTerms;

    fn from_str(text: &str) -> Result<Self, InvalidTerms> {
        let (minimum, step) =
            seconds(text).ok().filter(|(_, step)| *step > 0).ok_or(InvalidTerms::Steps)?;
        Ok(Self(minimum.unwrap_or(step), step))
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

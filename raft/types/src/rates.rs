//! The identifier of a set of rates, and the terms of one rate.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::{Money, Price};

/// Identifies a set of rates by a hash of its bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RatesId(pub [u8; 16]);

/// The text is not a valid [`RatesId`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a valid rates ID: expected 32 hexadecimal digits")]
pub struct InvalidRatesId(pub String);

impl RatesId {
    /// Returns the storage key of one chunk.
    #[must_use]
    pub fn chunk_key(self, index: u16) -> Vec<u8> {
        [&self.0[..], &index.to_be_bytes()].concat()
    }

    /// Returns the IDs that appear as quoted strings in a configuration text. The text is not
    /// parsed, so this also works on a configuration written by a newer release.
    pub fn named_in(text: &str) -> impl Iterator<Item = Self> {
        let quoted = text.split(['"', '\'']).filter(|part| part.len() == 32);
        quoted.filter_map(|part| part.parse().ok())
    }
}

impl fmt::Display for RatesId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", u128::from_be_bytes(self.0))
    }
}

impl FromStr for RatesId {
    type Err = InvalidRatesId;

    fn from_str(text: &str) -> Result<Self, InvalidRatesId> {
        let id = u128::from_str_radix(text, 16).ok().filter(|_| text.len() == 32);
        id.map(|id| Self(id.to_be_bytes())).ok_or_else(|| InvalidRatesId(text.to_owned()))
    }
}

/// How the duration of a call is converted to an amount.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RateTerms {
    /// The price of 60 billed seconds.
    pub per_minute: Price,
    /// The fixed fee for an answered call.
    pub connect_fee: Price,
    /// The minimum billed duration.
    pub minimum_s: u16,
    /// The billing increment after the minimum.
    pub increment_s: u16,
}

impl RateTerms {
    /// Returns the billed duration of a call that lasted `ms`. A started second counts in full.
    #[must_use]
    pub fn billed_seconds(&self, ms: u64) -> u64 {
        let minimum = u64::from(self.minimum_s);
        let step = u64::from(self.increment_s.max(1));
        match ms.div_ceil(1_000) {
            0 => 0,
            seconds => minimum + seconds.saturating_sub(minimum).next_multiple_of(step),
        }
    }

    /// Returns the amount for a call that lasted `ms`, including the connect fee. It is rounded half
    /// up, once, to twelve places.
    #[must_use]
    pub fn charge(&self, ms: u64) -> Money {
        match self.billed_seconds(ms) {
            0 => Money::ZERO,
            seconds => Money::from(self.per_minute).scaled(seconds, 60) + self.connect_fee.into(),
        }
    }
}

//! An amount of money, as an exact decimal.

use std::fmt;
use std::str::FromStr;

use serde::Deserialize;

/// An amount with twelve decimal places, below 18 million.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize)]
#[serde(try_from = "String")]
pub struct Price(pub(crate) u64);

/// A text is no price.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidPrice {
    /// It has a minus sign.
    #[error("a price below zero")]
    Negative,
    /// Often an O for a zero.
    #[error("not a number: there is a letter {0} in it")]
    Letter(char),
    /// Anything else.
    #[error("not a number like 0.0042")]
    Malformed,
    /// It does not fit.
    #[error("a price above 18 million")]
    TooLarge,
}

impl Price {
    /// One unit of the currency.
    pub const ONE: Self = Self(10_u64.pow(PLACES));

    /// So many millionths of a unit.
    #[must_use]
    pub const fn from_millionths(millionths: u64) -> Self {
        Self(millionths.saturating_mul(Self::ONE.0 / 1_000_000))
    }

    /// In another currency, of which one unit of this one buys `rate`.
    #[must_use]
    pub fn exchanged(self, rate: Self) -> Self {
        self.scaled(rate.0, Self::ONE.0)
    }

    /// Times a fraction, rounded half up in the last place.
    pub(crate) fn scaled(self, times: u64, over: u64) -> Self {
        let over = u128::from(over.max(1));
        let scaled = (u128::from(self.0) * u128::from(times) + over / 2) / over;
        Self(u64::try_from(scaled).unwrap_or(u64::MAX))
    }
}

/// `0.0042`, `.0042` or `4.2E-3`. Further places are rounded: spreadsheets write 0.0041000000000000003.
impl FromStr for Price {
    type Err = InvalidPrice;

    fn from_str(text: &str) -> Result<Self, InvalidPrice> {
        if let Some(letter) = text.chars().find(|c| c.is_alphabetic() && !matches!(c, 'e' | 'E')) {
            return Err(InvalidPrice::Letter(letter));
        }
        if text.starts_with(['-', '−', '(']) && text.contains(|c: char| c.is_ascii_digit()) {
            return Err(InvalidPrice::Negative);
        }
        let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let exponent: i8 = exponent.parse().map_err(|_| InvalidPrice::Malformed)?;
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let digits = whole.chars().chain(fraction.chars()).try_fold(0_u128, |sum, digit| {
            sum.checked_mul(10)?.checked_add(digit.to_digit(10)?.into())
        });
        let digits = digits.filter(|_| whole.len() + fraction.len() > 0);
        let (digits, places) =
            digits.zip(u8::try_from(fraction.len()).ok()).ok_or(InvalidPrice::Malformed)?;
        let shift = PLACES.cast_signed() + i32::from(exponent) - i32::from(places);
        let power = 10_u128.checked_pow(shift.unsigned_abs()).ok_or(InvalidPrice::Malformed)?;
        let units = match shift {
            0.. => digits.saturating_mul(power),
            _ => digits.saturating_add(power / 2) / power,
        };
        u64::try_from(units).map(Self).map_err(|_| InvalidPrice::TooLarge)
    }
}

impl TryFrom<String> for Price {
    type Error = InvalidPrice;

    fn try_from(text: String) -> Result<Self, InvalidPrice> {
        text.parse()
    }
}

/// With four places, as carriers write prices, or with as many as it has.
impl fmt::Display for Price {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fraction = format!("{:012}", self.0 % Self::ONE.0);
        write!(f, "{}.{:0<4}", self.0 / Self::ONE.0, fraction.trim_end_matches('0'))
    }
}

const PLACES: u32 = 12;

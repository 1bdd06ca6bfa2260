//! Exact decimal amounts of money.

use std::fmt;
use std::str::FromStr;

use serde::Deserialize;

/// A non-negative amount with twelve decimal places, up to about 18 million.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize)]
#[serde(try_from = "String")]
pub struct Price(pub(crate) u64);

/// Why a text is not a valid price.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidPrice {
    /// It has a minus sign or accounting parentheses.
    #[error("the price is negative")]
    Negative,
    /// It contains a letter, often an O instead of a zero.
    #[error("not a number: it contains the letter {0}")]
    Letter(char),
    /// Any other syntax error.
    #[error("not a number such as 0.0042")]
    Malformed,
    /// It exceeds the range of [`Price`].
    #[error("the price exceeds the maximum of 18 million")]
    TooLarge,
}

impl Price {
    /// One unit of the currency.
    pub const ONE: Self = Self(10_u64.pow(PLACES));

    /// Returns the price of this many millionths of a unit.
    #[must_use]
    pub const fn from_millionths(millionths: u64) -> Self {
        Self(millionths.saturating_mul(Self::ONE.0 / 1_000_000))
    }

    /// Converts to another currency. `rate` is the value of one unit of this currency in the other.
    #[must_use]
    pub fn exchanged(self, rate: Self) -> Self {
        self.scaled(rate.0, Self::ONE.0)
    }

    /// Multiplies by `times / over`, rounding half up and saturating.
    pub(crate) fn scaled(self, times: u64, over: u64) -> Self {
        let over = u128::from(over.max(1));
        let scaled = (u128::from(self.0) * u128::from(times) + over / 2) / over;
        Self(u64::try_from(scaled).unwrap_or(u64::MAX))
    }
}

/// Parses `0.0042`, `.0042` or `4.2E-3`. Excess decimal places are rounded, because spreadsheets
/// write values such as 0.0041000000000000003.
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

/// Prints at least four decimal places, as carriers do.
impl fmt::Display for Price {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fraction = format!("{:012}", self.0 % Self::ONE.0);
        write!(f, "{}.{:0<4}", self.0 / Self::ONE.0, fraction.trim_end_matches('0'))
    }
}

const PLACES: u32 = 12;

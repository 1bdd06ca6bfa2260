//! Exact decimal amounts of money.
//!
//! Amounts have twelve decimal places. They are strings in JSON and TOML, so that no reader converts
//! them to floating point, and integers in the storage format.

use std::fmt;
use std::iter::Sum;
use std::ops::{Add, AddAssign, Neg, Sub, SubAssign};
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// A non-negative amount with twelve decimal places, up to about 18 million.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Price(pub u64);

/// A signed amount with twelve decimal places, such as a charge, a total or a balance. Its arithmetic
/// saturates, at about 10^26.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Money(pub i128);

/// An ISO 4217 currency code: three upper-case letters.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Currency([u8; 3]);

/// The text is not a valid [`Money`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not an amount: write it as 500 or 12.50, with at most 15 digits and 12 decimals")]
pub struct InvalidMoney(pub String);

/// The text is not a valid [`Currency`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a currency code: use three letters, such as EUR")]
pub struct InvalidCurrency(pub String);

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
    #[must_use]
    pub fn scaled(self, times: u64, over: u64) -> Self {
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

impl fmt::Display for Price {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Money::from(*self).fmt(f)
    }
}

impl Money {
    /// No money.
    pub const ZERO: Self = Self(0);

    /// One unit of the currency.
    pub const ONE: Self = Self(10_i128.pow(PLACES));

    /// Multiplies by `times / over`, rounding half away from zero.
    #[must_use]
    pub fn scaled(self, times: u64, over: u64) -> Self {
        let product = self.0.saturating_mul(times.into());
        let over = i128::from(over.max(1));
        Self(product.saturating_add(product.signum() * (over / 2)) / over)
    }
}

impl From<Price> for Money {
    fn from(price: Price) -> Self {
        Self(price.0.into())
    }
}

/// Parses `500`, `12.50` or `-0.0042` exactly. Nothing is rounded.
impl FromStr for Money {
    type Err = InvalidMoney;

    fn from_str(text: &str) -> Result<Self, InvalidMoney> {
        let (sign, unsigned) = text.strip_prefix('-').map_or((1, text), |rest| (-1, rest));
        let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, "0"));
        let is_digits = |part: &str, most: usize| {
            (1..=most).contains(&part.len()) && part.bytes().all(|byte| byte.is_ascii_digit())
        };
        let is_valid = is_digits(whole, 15) && is_digits(fraction, 12);
        let units = format!("{whole}{fraction:0<12}").parse::<i128>().ok().filter(|_| is_valid);
        units.map(|units| Self(sign * units)).ok_or_else(|| InvalidMoney(text.to_owned()))
    }
}

/// Prints at least four decimal places, as carriers do.
impl fmt::Display for Money {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let units = self.0.unsigned_abs();
        let one = Self::ONE.0.unsigned_abs();
        let sign = if self.0 < 0 { "-" } else { "" };
        let fraction = format!("{:012}", units % one);
        write!(f, "{sign}{}.{:0<4}", units / one, fraction.trim_end_matches('0'))
    }
}

impl Add for Money {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self(self.0.saturating_add(other.0))
    }
}

impl Sub for Money {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self(self.0.saturating_sub(other.0))
    }
}

impl Neg for Money {
    type Output = Self;

    fn neg(self) -> Self {
        Self(self.0.saturating_neg())
    }
}

impl AddAssign for Money {
    fn add_assign(&mut self, other: Self) {
        *self = *self + other;
    }
}

impl SubAssign for Money {
    fn sub_assign(&mut self, other: Self) {
        *self = *self - other;
    }
}

impl Sum for Money {
    fn sum<I: Iterator<Item = Self>>(amounts: I) -> Self {
        amounts.fold(Self::ZERO, Add::add)
    }
}

impl Currency {
    /// Returns the currency code.
    #[must_use]
    pub fn as_str(&self) -> &str {
        str::from_utf8(&self.0).unwrap_or_default()
    }
}

impl FromStr for Currency {
    type Err = InvalidCurrency;

    fn from_str(text: &str) -> Result<Self, InvalidCurrency> {
        let code = <[u8; 3]>::try_from(text.as_bytes()).ok();
        let code = code.filter(|code| code.iter().all(u8::is_ascii_alphabetic));
        let code = code.ok_or_else(|| InvalidCurrency(text.to_owned()))?;
        Ok(Self(code.map(|letter| letter.to_ascii_uppercase())))
    }
}

impl fmt::Display for Currency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl fmt::Debug for Currency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

macro_rules! text_or_binary {
    ($($name:ident),+) => {$(
        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                match serializer.is_human_readable() {
                    true => serializer.collect_str(self),
                    false => self.0.serialize(serializer),
                }
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                match deserializer.is_human_readable() {
                    true => String::deserialize(deserializer)?.parse().map_err(de::Error::custom),
                    false => Deserialize::deserialize(deserializer).map(Self),
                }
            }
        }
    )+};
}

text_or_binary!(Price, Money, Currency);

const PLACES: u32 = 12;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_amount_is_parsed_and_printed_exactly() {
        for (text, printed) in [
            ("500", "500.0000"),
            ("-0.00665", "-0.00665"),
            ("999999999999999.000000000001", "999999999999999.000000000001"),
        ] {
            assert_eq!(
                text.parse::<Money>().map(|amount| amount.to_string()).as_deref(),
                Ok(printed)
            );
        }
        for text in ["", "-", ".5", "5.", "+5", "--5", "1e3", "1,5", "0.0000000000001", "1.-5"] {
            assert_eq!(text.parse::<Money>(), Err(InvalidMoney(text.to_owned())));
        }
    }

    #[test]
    fn scaling_rounds_half_away_from_zero() {
        let halves = [-3, -1, 0, 1, 3].map(|units| Money(units).scaled(1, 2).0);
        assert_eq!(halves, [-2, -1, 0, 1, 2]);
    }
}

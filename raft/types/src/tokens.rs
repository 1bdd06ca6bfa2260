//! An amount of tokens.

use std::fmt;
use std::str::FromStr;

use serde::de::Visitor;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// An amount in billionths of a token. By default an operation costs one token.
///
/// In text formats it is an integer such as `5`, or a string such as `"0.5"`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Tokens(pub u64);

impl Tokens {
    pub const ONE: Self = Self(1_000_000_000);
    /// The largest amount allowed in a configuration.
    pub const MAX: Self = Self(1_000_000_000 * Self::ONE.0);

    /// Returns a whole number of tokens, limited to [`Self::MAX`].
    #[must_use]
    pub const fn whole(tokens: u64) -> Self {
        let amount = tokens.saturating_mul(Self::ONE.0);
        if amount > Self::MAX.0 { Self::MAX } else { Self(amount) }
    }

    /// Returns the number of whole tokens, rounded down.
    #[must_use]
    pub const fn floor(self) -> u64 {
        self.0 / Self::ONE.0
    }
}

/// The text is not a valid amount of tokens.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{text:?} is not an amount of tokens: expected a number up to 1000000000, such as 20 or \"0.5\""
)]
pub struct InvalidTokens {
    /// The rejected text.
    pub text: String,
}

impl FromStr for Tokens {
    type Err = InvalidTokens;

    fn from_str(text: &str) -> Result<Self, InvalidTokens> {
        let invalid = || InvalidTokens { text: text.to_owned() };
        let amount = decimal(text, Self::ONE.0).ok_or_else(invalid)?;
        if amount > u128::from(Self::MAX.0) {
            return Err(invalid());
        }
        u64::try_from(amount).map(Self).map_err(|_| invalid())
    }
}

/// Parses a decimal number and multiplies it by `unit` exactly. Returns `None` if the text is
/// malformed or more precise than `unit` allows.
#[must_use]
pub fn decimal(text: &str, unit: u64) -> Option<u128> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let digits = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    if whole.is_empty() || whole.len() > 12 || fraction.len() > 9 {
        return None;
    }
    if !digits(whole) || !digits(fraction) {
        return None;
    }
    let whole: u128 = whole.parse().ok()?;
    let mut amount = whole * u128::from(unit);
    let mut place = u128::from(unit);
    for digit in fraction.bytes() {
        let value = u128::from(digit - b'0');
        if place % 10 != 0 && value != 0 {
            return None;
        }
        place /= 10;
        amount += value * place;
    }
    Some(amount)
}

impl fmt::Display for Tokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let whole = self.0 / Self::ONE.0;
        let rest = self.0 % Self::ONE.0;
        if rest == 0 {
            return write!(f, "{whole}");
        }
        let fraction = format!("{rest:09}");
        write!(f, "{whole}.{}", fraction.trim_end_matches('0'))
    }
}

impl Serialize for Tokens {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if !serializer.is_human_readable() {
            return self.0.serialize(serializer);
        }
        if self.0.is_multiple_of(Self::ONE.0) {
            return self.floor().serialize(serializer);
        }
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Tokens {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if !deserializer.is_human_readable() {
            return u64::deserialize(deserializer).map(Self);
        }
        deserializer.deserialize_any(TokensVisitor)
    }
}

struct TokensVisitor;

impl Visitor<'_> for TokensVisitor {
    type Value = Tokens;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an amount of tokens, such as 20 or \"0.5\"")
    }

    fn visit_u64<E: serde::de::Error>(self, value: u64) -> Result<Tokens, E> {
        value.to_string().parse().map_err(E::custom)
    }

    fn visit_i64<E: serde::de::Error>(self, value: i64) -> Result<Tokens, E> {
        value.to_string().parse().map_err(E::custom)
    }

    fn visit_str<E: serde::de::Error>(self, value: &str) -> Result<Tokens, E> {
        value.parse().map_err(E::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_round_trip_through_text_exactly() {
        for (text, amount) in [
            ("0", 0),
            ("1", 1_000_000_000),
            ("0.5", 500_000_000),
            ("12.000000001", 12_000_000_001),
            ("1000000000", Tokens::MAX.0),
        ] {
            assert_eq!(text.parse(), Ok(Tokens(amount)), "{text}");
            assert_eq!(Tokens(amount).to_string(), text);
        }
    }

    #[test]
    fn malformed_amounts_are_rejected() {
        for text in
            ["", ".", "-1", "1e3", "0.0000000001", "1000000000.1", "99999999999999999", "5 "]
        {
            assert_eq!(text.parse::<Tokens>(), Err(InvalidTokens { text: text.to_owned() }));
        }
    }
}

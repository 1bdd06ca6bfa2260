//! The first digits of an international number (E.164), in one word.

use std::fmt;

/// Up to 15 digits. Each is a nibble that holds the digit plus one, from the top: so prefixes sort as their texts do.
/// The default has no digit, and begins every number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct DialPrefix(pub(crate) u64);

impl DialPrefix {
    /// The first 15 digits of a number after its `+`, `00` or `011`; `None` if it is no number.
    #[must_use]
    pub fn of_number(number: &str) -> Option<Self> {
        let digits = international(number);
        let head = digits.get(..MAX_DIGITS as usize).unwrap_or(digits);
        Self::default().followed_by(head).filter(|_| !head.is_empty())
    }

    /// `None` if those are no digits, or too many.
    pub(crate) fn followed_by(self, digits: &str) -> Option<Self> {
        digits.chars().zip(self.len()..).try_fold(self, |prefix, (digit, place)| {
            let nibble = u64::from(digit.to_digit(10)? + 1);
            (place < MAX_DIGITS).then(|| Self(prefix.0 | nibble << (60 - 4 * place)))
        })
    }

    pub(crate) const fn len(self) -> u32 {
        16 - self.0.trailing_zeros() / 4
    }

    pub(crate) const fn begins(self, number: Self) -> bool {
        (self.0 ^ number.0).leading_zeros() >= 4 * self.len()
    }
}

impl fmt::Display for DialPrefix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut nibbles = (0..self.len()).map(|place| self.0 >> (60 - 4 * place) & 0xf);
        nibbles.try_for_each(|nibble| write!(f, "{}", nibble.saturating_sub(1)))
    }
}

/// A number without what is dialled before a country code. No country code begins with 0.
pub(crate) fn international(number: &str) -> &str {
    ["+", "00", "011"].iter().find_map(|exit| number.strip_prefix(exit)).unwrap_or(number)
}

const MAX_DIGITS: u32 = 15;

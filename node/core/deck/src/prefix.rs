//! A prefix of an E.164 number, packed into a `u64`.

use std::fmt;

use holdline_types::DialedNumber;

/// A prefix of up to 15 digits. Each digit is stored as a nibble with the value digit + 1, starting
/// at the most significant one, so numeric order equals lexicographic order. The default value is
/// the empty prefix, which matches every number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct DialPrefix(pub(crate) u64);

impl DialPrefix {
    /// Returns the first 15 digits of a number after `+`, `00` or `011`, or `None` if it is not
    /// numeric.
    #[must_use]
    pub fn of_number(number: &str) -> Option<Self> {
        let digits = DialedNumber::new(number).digits()?;
        Self::default().append(digits.get(..MAX_DIGITS as usize).unwrap_or(digits))
    }

    /// Appends digits. Returns `None` if a character is not a digit or the result is too long.
    pub(crate) fn append(self, digits: &str) -> Option<Self> {
        digits.chars().zip(self.len()..).try_fold(self, |prefix, (digit, position)| {
            let nibble = u64::from(digit.to_digit(10)? + 1);
            (position < MAX_DIGITS).then(|| Self(prefix.0 | nibble << (60 - 4 * position)))
        })
    }

    pub(crate) const fn len(self) -> u32 {
        16 - self.0.trailing_zeros() / 4
    }

    /// Returns the prefix without its last digit, or `None` if it is empty.
    pub(crate) const fn shorter(self) -> Option<Self> {
        if self.0 == 0 { None } else { Some(Self(self.0 & !(0xf << (64 - 4 * self.len())))) }
    }

    pub(crate) const fn is_prefix_of(self, number: Self) -> bool {
        (self.0 ^ number.0).leading_zeros() >= 4 * self.len()
    }
}

impl fmt::Display for DialPrefix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut nibbles = (0..self.len()).map(|position| self.0 >> (60 - 4 * position) & 0xf);
        nibbles.try_for_each(|nibble| write!(f, "{}", nibble.saturating_sub(1)))
    }
}

const MAX_DIGITS: u32 = 15;

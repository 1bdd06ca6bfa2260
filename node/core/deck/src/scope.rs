//! The calls to which a price applies, apart from the called number: the caller's origin and the
//! time band.

use std::cmp::Reverse;
use std::fmt;

use holdline_types::{DialedNumber, country_code_digits};

use crate::{DeckZone, DialPrefix, WeekTimes};

/// An origin and a time band, each by its position in [`Scopes`], counted from 1. 0 stands for any.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Scope {
    pub(crate) origin: u16,
    pub(crate) band: u8,
}

/// The origins and time bands of a table. A plain deck has none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Scopes {
    pub(crate) origins: Vec<Origin>,
    pub(crate) bands: Vec<TimeBand>,
    /// The time zone of the bands.
    pub(crate) zone: DeckZone,
}

/// A set of callers. Its prefixes are sorted.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Origin {
    Among(Vec<DialPrefix>),
    Except(Vec<DialPrefix>),
    /// The callers with the country code of the called number.
    Local,
    /// The callers without a valid international number.
    Unknown,
}

/// Times of the week, and the carrier's name for them, which may be empty.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TimeBand {
    pub(crate) name: String,
    pub(crate) times: WeekTimes,
}

/// A caller with a valid international number.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Caller {
    number: DialPrefix,
    country: DialPrefix,
}

impl Caller {
    /// Returns `None` for a caller ID that is missing, anonymous, national, too short or too long.
    pub(crate) fn of(text: &str) -> Option<Self> {
        let is_valid = |digits: &&str| digits.len() >= DialedNumber::MIN_DIGITS;
        let digits = DialedNumber::new(text).international().filter(is_valid)?;
        let country = digits.get(..country_code_digits(digits.as_bytes()))?;
        let none = DialPrefix::default();
        Some(Self { number: none.append(digits)?, country: none.append(country)? })
    }

    /// Returns the longest of the sorted prefixes with which the caller's number starts.
    fn among(self, prefixes: &[DialPrefix]) -> Option<DialPrefix> {
        let mut heads = std::iter::successors(Some(self.number), |prefix| prefix.shorter());
        heads.find(|head| prefixes.binary_search(head).is_ok())
    }
}

impl Scopes {
    pub(crate) const fn is_empty(&self) -> bool {
        self.origins.is_empty() && self.bands.is_empty()
    }

    pub(crate) fn origin(&self, scope: Scope) -> Option<&Origin> {
        self.origins.get(usize::from(scope.origin).checked_sub(1)?)
    }

    pub(crate) fn band(&self, scope: Scope) -> Option<&TimeBand> {
        self.bands.get(usize::from(scope.band).checked_sub(1)?)
    }

    /// Returns whether a scope of this table and one of another mean the same calls.
    pub(crate) fn is_same(&self, scope: Scope, others: &Self, other: Scope) -> bool {
        self.origin(scope) == others.origin(other) && self.band(scope) == others.band(other)
    }

    /// Returns whether a scope is for the callers that no list names.
    pub(crate) fn is_for_the_rest(&self, scope: Scope) -> bool {
        matches!(self.origin(scope), None | Some(Origin::Except(_)))
    }

    /// Returns how closely the origin of a scope describes a caller, or `None` if it excludes the
    /// caller. A longer prefix is closer, and then a shorter list.
    pub(crate) fn closeness(
        &self,
        scope: Scope,
        caller: Caller,
        called: DialPrefix,
    ) -> Option<(u32, Reverse<usize>)> {
        match self.origin(scope) {
            None => Some((0, Reverse(0))),
            Some(Origin::Except(list)) => caller.among(list).is_none().then_some((1, Reverse(0))),
            Some(Origin::Among(list)) => Some((2 + caller.among(list)?.len(), Reverse(list.len()))),
            Some(Origin::Local) => {
                caller.country.is_prefix_of(called).then(|| (2 + caller.country.len(), Reverse(0)))
            }
            Some(Origin::Unknown) => None,
        }
    }

    /// Returns the minutes per week of a scope's band. Of two bands that overlap, the shorter applies.
    pub(crate) fn width(&self, scope: Scope) -> u16 {
        self.band(scope).map_or(u16::MAX, |band| band.times.minutes())
    }
}

/// Returns the sorted country codes of the European Economic Area, including the French overseas
/// regions.
pub(crate) fn eea() -> Vec<DialPrefix> {
    let codes = "262 30 31 32 33 34 351 352 353 354 356 357 358 359 36 370 371 372 385 386 39 40 \
        420 421 423 43 45 46 47 48 49 590 594 596";
    codes.split(' ').filter_map(|code| DialPrefix::default().append(code)).collect()
}

/// Prints the origin as an import reads it.
impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let listed = |list: &[DialPrefix]| {
            list.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
        };
        match self {
            Self::Among(list) if *list == eea() => f.write_str("EEA"),
            Self::Except(list) if *list == eea() => f.write_str("non-EEA"),
            Self::Among(list) => f.write_str(&listed(list)),
            Self::Except(list) => write!(f, "not {}", listed(list)),
            Self::Local => f.write_str("local"),
            Self::Unknown => f.write_str("no caller ID"),
        }
    }
}

/// Prints the band as an import reads it.
impl fmt::Display for TimeBand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.name.as_str() {
            "" => write!(f, "{}", self.times),
            name => write!(f, "{name} ({})", self.times),
        }
    }
}

//! An entry of the number table, and the text forms that files, the API and the CLI share.

use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::{MAX_NUMBER_TARGETS, MAX_TARGETS_BYTES};
use crate::{Aor, DialedNumber};

/// A number in E.164 form. Numbers sort by length and then by value, so the numbers of a range are
/// consecutive. The default sorts before all numbers.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PhoneNumber(pub(super) u64);

/// Consecutive numbers of one length. A single number is a range of one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct NumberRange {
    /// The lowest number.
    pub first: PhoneNumber,
    /// The highest number.
    pub last: PhoneNumber,
}

/// Where the calls to a number go.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum NumberTarget<'a> {
    /// The devices of a user, each at the contact that it registered.
    User(Cow<'a, str>),
    /// A PBX that registers as this user. It receives the number in the Request-URI.
    Pbx(Cow<'a, str>),
    /// The trunk with this name.
    Trunk(Cow<'a, str>),
    /// The application with this name.
    Application(Cow<'a, str>),
    /// Another number, which need not be in the table.
    Number(PhoneNumber),
}

/// A number or range with its owner and its targets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NumberEntry<'a> {
    pub range: NumberRange,
    /// The tenant that owns them.
    pub tenant: &'a str,
    /// Where calls to them go, in the order in which they are tried. There is at least one.
    pub targets: Vec<NumberTarget<'a>>,
}

/// The text is not a valid number, range or target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidNumber {
    /// It is not in E.164 form.
    #[error("expected + and 4 to 15 digits without separators, such as +4930555100")]
    Number,
    /// The ends of a range differ in length or are swapped.
    #[error("a range needs two numbers of one length, the lower first: +4930555100..+4930555149")]
    Range,
    /// The target has an unknown kind or a malformed name.
    #[error("expected user:NAME@DOMAIN, pbx:NAME@DOMAIN, trunk:NAME, application:NAME or +NUMBER")]
    Target,
    /// The list of targets exceeds a limit.
    #[error(
        "it exceeds the limit of {MAX_NUMBER_TARGETS} targets or {MAX_TARGETS_BYTES} bytes for one number: remove some"
    )]
    TooManyTargets,
    /// A target is in the list twice.
    #[error("a target is listed twice: list each once")]
    RepeatedTarget,
    /// A user or trunk follows a number.
    #[error(
        "a call that has been forwarded does not come back: list users and trunks before numbers"
    )]
    TargetOrder,
    /// An application is one of several targets.
    #[error(
        "an application must be the only target: let it dial the others, or give it a fallback URL"
    )]
    SharedApplication,
}

impl FromStr for PhoneNumber {
    type Err = InvalidNumber;

    fn from_str(text: &str) -> Result<Self, InvalidNumber> {
        // Without a leading zero, the order of the values is that of length and then digits.
        let number = DialedNumber::new(text);
        let digits = number.plain_digits().and(number.international());
        let digits =
            digits.filter(|digits| number.exit() == "+" && (4..=15).contains(&digits.len()));
        digits.and_then(|digits| digits.parse().ok()).map(Self).ok_or(InvalidNumber::Number)
    }
}

impl fmt::Display for PhoneNumber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "+{}", self.0)
    }
}

/// Hides the number, which is personal data.
impl fmt::Debug for PhoneNumber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PhoneNumber(..)")
    }
}

impl NumberRange {
    /// Returns how many numbers the range has.
    #[must_use]
    pub const fn count(self) -> u64 {
        self.last.0.saturating_sub(self.first.0).saturating_add(1)
    }

    /// Returns the numbers that both ranges have, if any.
    #[must_use]
    pub fn intersection(self, other: Self) -> Option<Self> {
        let first = self.first.max(other.first);
        let last = self.last.min(other.last);
        (first <= last).then_some(Self { first, last })
    }
}

impl From<PhoneNumber> for NumberRange {
    fn from(number: PhoneNumber) -> Self {
        Self { first: number, last: number }
    }
}

/// Parses `+4930555100`, `+4930555100..+4930555149` or `+49305551XX`.
impl FromStr for NumberRange {
    type Err = InvalidNumber;

    fn from_str(text: &str) -> Result<Self, InvalidNumber> {
        if let Some((from, to)) = text.split_once("..") {
            let first = from.parse()?;
            let last = to.parse()?;
            let is_valid = from.len() == to.len() && first <= last;
            return is_valid.then_some(Self { first, last }).ok_or(InvalidNumber::Range);
        }
        let prefix = text.trim_end_matches(['X', 'x']);
        match text.len() - prefix.len() {
            0 => text.parse::<PhoneNumber>().map(Self::from),
            open => {
                let end = |digit: &str| format!("{prefix}{}", digit.repeat(open)).parse();
                Ok(Self { first: end("0")?, last: end("9")? })
            }
        }
    }
}

impl fmt::Display for NumberRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.first == self.last {
            true => self.first.fmt(f),
            false => write!(f, "{}..{}", self.first, self.last),
        }
    }
}

impl<'a> NumberTarget<'a> {
    /// Parses a target such as `trunk:office`, and gives a user's name its canonical form.
    ///
    /// # Errors
    /// The kind is unknown, or the rest is malformed.
    pub fn parse(text: &'a str) -> Result<Self, InvalidNumber> {
        let canonical = |name: Cow<'a, str>| {
            let aor: Aor = name.parse().map_err(|_| InvalidNumber::Target)?;
            Ok(if aor.as_str() == name { name } else { aor.to_string().into() })
        };
        match Self::of(text)? {
            Self::User(name) => canonical(name).map(Self::User),
            Self::Pbx(name) => canonical(name).map(Self::Pbx),
            other @ (Self::Trunk(_) | Self::Application(_) | Self::Number(_)) => Ok(other),
        }
    }

    /// Parses targets that are separated by spaces, such as `trunk:office +4915112345678`.
    ///
    /// # Errors
    /// A target is malformed, or they cannot be tried in this order.
    pub fn parse_list(text: &'a str) -> Result<Vec<Self>, InvalidNumber> {
        let count = text.split_whitespace().count();
        if count > MAX_NUMBER_TARGETS {
            return Err(InvalidNumber::TooManyTargets);
        }
        // An import holds a million lists, so none has spare capacity.
        let mut targets = Vec::with_capacity(count);
        for word in text.split_whitespace() {
            let target = Self::parse(word)?;
            if targets.contains(&target) {
                return Err(InvalidNumber::RepeatedTarget);
            }
            targets.push(target);
        }
        if targets.is_empty() {
            Err(InvalidNumber::Target)
        } else if Self::join(&targets).len() > MAX_TARGETS_BYTES {
            Err(InvalidNumber::TooManyTargets)
        } else if count > 1 && targets.iter().any(|target| matches!(target, Self::Application(_))) {
            Err(InvalidNumber::SharedApplication)
        } else if !targets.is_sorted_by_key(|target| matches!(target, Self::Number(_))) {
            Err(InvalidNumber::TargetOrder)
        } else {
            Ok(targets)
        }
    }

    /// Returns the text that [`Self::parse_list`] reads.
    #[must_use]
    pub fn join(targets: &[Self]) -> String {
        targets.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
    }

    /// Splits a target without validating its name.
    pub(super) fn of(text: &'a str) -> Result<Self, InvalidNumber> {
        match text.split_once(':').filter(|(_, name)| !name.is_empty()) {
            Some(("user", name)) => Ok(Self::User(name.into())),
            Some(("pbx", name)) => Ok(Self::Pbx(name.into())),
            Some(("trunk", name)) => Ok(Self::Trunk(name.into())),
            Some(("application", name)) => Ok(Self::Application(name.into())),
            Some(("number", number)) => number.parse().map(Self::Number),
            None if text.starts_with('+') => text.parse().map(Self::Number),
            Some(_) | None => Err(InvalidNumber::Target),
        }
    }

    /// Returns the address of record if the target is a user or a PBX.
    #[must_use]
    pub fn user(&self) -> Option<&str> {
        match self {
            Self::User(name) | Self::Pbx(name) => Some(name),
            Self::Trunk(_) | Self::Application(_) | Self::Number(_) => None,
        }
    }
}

impl fmt::Display for NumberTarget<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::User(name) => write!(f, "user:{name}"),
            Self::Pbx(name) => write!(f, "pbx:{name}"),
            Self::Trunk(name) => write!(f, "trunk:{name}"),
            Self::Application(name) => write!(f, "application:{name}"),
            Self::Number(number) => write!(f, "number:{number}"),
        }
    }
}

/// The entry as a row of a number file.
impl fmt::Display for NumberEntry<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{},{},{}", self.range, self.tenant, NumberTarget::join(&self.targets))
    }
}

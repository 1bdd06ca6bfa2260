//! Number translation: strip and prepend, patterns, and the forms of ITU-T E.164.
//!
//! Bounded: a pattern is a small automaton that never backtracks, and a rule sees at most [`MAX_NUMBER_BYTES`].

use std::borrow::Cow;

use regex::bytes::{Regex, RegexBuilder};

use super::RuleError;

/// One step of a translation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NumberRule {
    /// It is for numbers that begin so.
    pub prefix: String,
    /// What it does.
    pub edit: NumberEdit,
}

/// What a number rule does. Only a pattern changes a name, such as `anonymous`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NumberEdit {
    /// Changes the beginning.
    Splice {
        /// So many characters go.
        strip: usize,
        /// These take their place.
        prepend: String,
    },
    /// Replaces what matches a pattern as a whole.
    Replace(Replacement),
    /// Reads it as it is dialled in a country, and writes it in this form.
    Format(NumberFormat, Country),
}

/// How a number is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NumberFormat {
    /// `+4930123456`
    E164,
    /// `4930123456`
    Digits,
    /// `004930123456`
    International,
    /// `030123456`, and international for other countries.
    National,
}

/// How numbers are dialled in a country.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Country {
    /// Its calling code, without `+`.
    pub code: String,
    /// What stands before a national number; may be empty.
    pub national_prefix: String,
    /// What stands before another country's code.
    pub international_prefix: String,
}

/// A pattern and what takes the place of a number that matches it.
#[derive(Clone, Debug)]
pub struct Replacement {
    pattern: Regex,
    /// With its groups in braces.
    with: String,
}

/// Applies rules one after the other.
pub(super) fn translate<'a>(rules: &[NumberRule], number: &'a str) -> Cow<'a, str> {
    rules.iter().fold(Cow::Borrowed(number), |number, rule| {
        // Cut, not passed over: digits that are dialled in excess are no way around a rule.
        let seen = number.get(..number.floor_char_boundary(MAX_NUMBER_BYTES)).unwrap_or_default();
        rule.apply(seen).map_or(number, Cow::Owned)
    })
}

/// Whether a text may become part of a number in a URI.
#[must_use]
pub fn is_dialable(text: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '+' | '*' | '#' | '_');
    text.len() <= MAX_NUMBER_BYTES && text.split("%23").flat_map(str::chars).all(is_allowed)
}

impl NumberRule {
    /// `None`: it is not for this number. No rule leaves nothing.
    fn apply(&self, number: &str) -> Option<String> {
        number.strip_prefix(&self.prefix)?;
        let is_number = number.starts_with(|c: char| !c.is_alphabetic());
        let new = match &self.edit {
            NumberEdit::Replace(replacement) => replacement.apply(number)?,
            NumberEdit::Splice { .. } | NumberEdit::Format(..) if !is_number => return None,
            NumberEdit::Splice { strip, prepend } => [prepend, number.get(*strip..)?].concat(),
            NumberEdit::Format(format, country) => country.write(&country.read(number)?, *format),
        };
        Some(new).filter(|new| !new.is_empty())
    }
}

impl Country {
    /// With 0 and 00, as ITU-T recommends; in North America with nothing and 011.
    #[must_use]
    pub fn new(code: u64) -> Self {
        let (national, international) = if code == 1 { ("", "011") } else { ("0", "00") };
        Self {
            code: code.to_string(),
            national_prefix: national.to_owned(),
            international_prefix: international.to_owned(),
        }
    }

    /// Country code and national number; `None` for short codes and local numbers, which have no other form.
    fn read(&self, number: &str) -> Option<String> {
        let whole =
            number.strip_prefix('+').or_else(|| number.strip_prefix(&self.international_prefix));
        if let Some(whole) = whole {
            // No country code begins with 0: as digits, +00882 would be a call to +882.
            return (whole.len() > 1 && !whole.starts_with('0')).then(|| whole.to_owned());
        }
        let (national, least) = match (self.code.as_str(), self.national_prefix.as_str()) {
            // Ten digits, with or without a 1 before them.
            ("1", _) => (number.strip_prefix('1').unwrap_or(number), 10),
            (_, "") => (number, 7),
            (_, prefix) => (number.strip_prefix(prefix)?, 4),
        };
        let digits = national.bytes().take_while(u8::is_ascii_digit).count();
        (digits >= least).then(|| [&self.code, national].concat())
    }

    fn write(&self, whole: &str, format: NumberFormat) -> String {
        let national =
            whole.strip_prefix(&self.code).map(|rest| format!("{}{rest}", self.national_prefix));
        // It must stay the number that was barred or priced: +490882 as 00882 is one abroad.
        let national = national.filter(|it| self.read(it).is_none_or(|read| read == whole));
        match (format, national) {
            (NumberFormat::E164, _) => ["+", whole].concat(),
            (NumberFormat::Digits, _) => whole.to_owned(),
            (NumberFormat::National, Some(national)) => national,
            (NumberFormat::National | NumberFormat::International, _) => {
                [&self.international_prefix, whole].concat()
            }
        }
    }
}

impl Replacement {
    /// In `with`, `$1` to `$9` are the pattern's groups and `$0` is the whole number.
    ///
    /// # Errors
    /// The pattern is none or could take long; the replacement is no number, or names a group that is not there.
    pub fn new(pattern: &str, with: &str) -> Result<Self, RuleError> {
        let slow = || RuleError::SlowPattern(pattern.chars().take(MAX_PATTERN_BYTES).collect());
        if pattern.len() > MAX_PATTERN_BYTES {
            return Err(slow());
        }
        let compile = |text: &str| {
            let built =
                RegexBuilder::new(text).unicode(false).size_limit(MAX_AUTOMATON_BYTES).build();
            built.map_err(|error| {
                let regex::Error::Syntax(cause) = error else { return slow() };
                let cause = cause.rsplit("error: ").next().unwrap_or_default().to_owned();
                RuleError::Pattern { pattern: pattern.to_owned(), cause }
            })
        };
        // By itself first: `1)|(2` would break out of the anchors.
        let groups = compile(pattern)?.captures_len();
        let with = braced(with, groups).ok_or_else(|| {
            RuleError::invalid(
                with,
                "a replacement for this pattern",
                "write digits, letters, + * #, and $1 to $9 for groups that the pattern has",
            )
        })?;
        Ok(Self { pattern: compile(&format!("^(?:{pattern})$"))?, with })
    }

    fn apply(&self, number: &str) -> Option<String> {
        let mut new = Vec::new();
        self.pattern.captures(number.as_bytes())?.expand(self.with.as_bytes(), &mut new);
        new.truncate(MAX_NUMBER_BYTES);
        String::from_utf8(new).ok()
    }
}

impl PartialEq for Replacement {
    fn eq(&self, other: &Self) -> bool {
        self.pattern.as_str() == other.pattern.as_str() && self.with == other.with
    }
}

impl Eq for Replacement {}

/// `$10` as `${1}0`: digits follow groups all the time.
fn braced(with: &str, groups: usize) -> Option<String> {
    let mut parts = with.split('$');
    let first =
        parts.next().filter(|first| is_dialable(first) && with.len() <= MAX_NUMBER_BYTES)?;
    parts.try_fold(first.to_owned(), |all, part| {
        let (group, rest) = part.split_at_checked(1)?;
        let is_good = group.parse::<usize>().ok()? < groups && is_dialable(rest);
        is_good.then(|| format!("{all}${{{group}}}{rest}"))
    })
}

const MAX_NUMBER_BYTES: usize = 128;
const MAX_PATTERN_BYTES: usize = 256;
const MAX_AUTOMATON_BYTES: usize = 16 << 10;

#[cfg(test)]
mod tests {
    use super::*;

    fn by(edit: NumberEdit, number: &str) -> String {
        translate(&[NumberRule { prefix: String::new(), edit }], number).into_owned()
    }

    #[test]
    fn numbers_are_read_and_written_as_their_country_dials() {
        use NumberFormat::{Digits, E164, International, National};
        let (de, us) = (Country::new(49), Country::new(1));
        let it = Country { national_prefix: String::new(), ..Country::new(39) };
        for (country, format, number, expected) in [
            (&de, E164, "030123456", "+4930123456"),
            (&de, E164, "0033123456", "+33123456"),
            (&de, E164, "09001234%23", "+499001234%23"),
            (&de, E164, "116117", "116117"),
            (&de, E164, "000", "000"),
            (&de, National, "+4930123456", "030123456"),
            (&de, National, "+33123456", "0033123456"),
            (&de, International, "030123456", "004930123456"),
            (&de, Digits, "+4930123456", "4930123456"),
            (&us, E164, "2125550123", "+12125550123"),
            (&us, E164, "12125550123", "+12125550123"),
            (&us, E164, "01144207946", "+44207946"),
            (&us, E164, "5550123", "5550123"),
            (&us, National, "+12125550123", "2125550123"),
            (&it, E164, "0612345678", "+390612345678"),
            (&it, E164, "113", "113"),
            (&it, National, "+390612345678", "0612345678"),
            // None becomes another number on its way out.
            (&de, National, "+490882123456", "00490882123456"),
            (&de, Digits, "+00882123456", "+00882123456"),
            (&us, National, "+1011882123456", "0111011882123456"),
            (&us, National, "+119005550123", "011119005550123"),
        ] {
            assert_eq!(by(NumberEdit::Format(format, country.clone()), number), expected);
        }
    }

    #[test]
    fn names_are_not_spliced_and_no_number_vanishes() {
        let splice = |prepend: &str| NumberEdit::Splice { strip: 1, prepend: prepend.into() };
        assert_eq!(by(splice("00"), "+49"), "0049");
        assert_eq!(by(splice("00"), "anonymous"), "anonymous");
        assert_eq!(by(splice(""), "9"), "9");
    }

    #[test]
    fn a_pattern_is_for_the_whole_number_however_long() {
        let edit = || NumberEdit::Replace(Replacement::new(r"0(\d+)|x", "+49$10").unwrap());
        assert_eq!(by(edit(), "030"), "+49300");
        assert_eq!(by(edit(), "1030"), "1030");
        let long = by(edit(), &format!("0900{}", "1".repeat(60_000)));
        assert!(long.starts_with("+49900") && long.len() == MAX_NUMBER_BYTES);
        // What would keep a backtracking matcher for ever.
        let nested = NumberEdit::Replace(Replacement::new(r"(\d+)+x", "1").unwrap());
        assert_eq!(by(nested, &"2".repeat(120)), "2".repeat(120));
    }

    #[test]
    fn a_pattern_that_could_take_long_is_refused() {
        let error = |pattern, with| Replacement::new(pattern, with).unwrap_err().to_string();
        assert_eq!(error(r"(\d{99}){99}", "1"), r"the pattern '(\d{99}){99}' could take long");
        assert!(error(r"(\d+)\1", "1").ends_with("backreferences are not supported"));
        assert!(error("1)|(2", "1").contains("is not a pattern"));
        for with in ["$2", "$", "1@evil", "1\r\n"] {
            assert!(error("(1)", with).contains("is not a replacement"), "{with}");
        }
    }
}

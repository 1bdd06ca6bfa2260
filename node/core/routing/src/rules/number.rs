//! Number translation: strip and prepend, regular expressions, and the ITU-T E.164 formats.
//!
//! The work is bounded: patterns never backtrack, and a rule reads at most [`MAX_NUMBER_BYTES`].

use std::borrow::Cow;
use std::sync::Arc;

use holdline_model::DialedNumber;
use regex::bytes::{Regex, RegexBuilder};

use super::{DialPlan, RuleError};

/// One step of a translation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NumberRule {
    /// The rule applies only to numbers with this prefix.
    pub prefix: String,
    pub edit: NumberEdit,
}

/// The action of a number rule. Only `Replace` changes a name such as `anonymous`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NumberEdit {
    /// Replaces the start of the number.
    Splice {
        /// Number of leading characters to remove.
        strip: usize,
        /// Text to put in their place.
        prepend: String,
    },
    /// Replaces a number that matches a pattern in full.
    Replace(Replacement),
    /// Parses the number by a country's dial plan and writes it in the given format.
    Format(NumberFormat, Country),
}

/// A phone number format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NumberFormat {
    /// `+4930123456`
    E164,
    /// `4930123456`
    Digits,
    /// `004930123456`
    International,
    /// `030123456`, or the international format for numbers in other countries.
    National,
}

/// How numbers are dialed in a country.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Country {
    /// `None` for a calling code that is not assigned.
    pub plan: Option<&'static DialPlan>,
    /// Country calling code, without `+`.
    pub code: Cow<'static, str>,
    /// Trunk prefix for national numbers. May be empty.
    pub national_prefix: Cow<'static, str>,
    /// Prefix for international calls.
    pub international_prefix: Cow<'static, str>,
}

/// A regular expression and its replacement.
#[derive(Clone, Debug)]
pub struct Replacement {
    /// The tenants of a profile share it. A clone of a `Regex` would allocate caches of its own.
    pattern: Arc<Regex>,
    /// The replacement, with group references in the `${1}` form.
    with: String,
}

/// Applies the rules in order.
pub(super) fn translate<'a>(rules: &[NumberRule], number: &'a str) -> Cow<'a, str> {
    rules.iter().fold(Cow::Borrowed(number), |number, rule| {
        // Truncate rather than skip: extra digits must not be a way to bypass a rule.
        let seen = number.get(..number.floor_char_boundary(MAX_NUMBER_BYTES)).unwrap_or_default();
        rule.apply(seen).map_or(number, Cow::Owned)
    })
}

/// Returns true if `text` is safe to use as part of the number in a URI.
#[must_use]
pub fn is_dialable(text: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '+' | '*' | '#' | '_');
    text.len() <= MAX_NUMBER_BYTES && text.split("%23").flat_map(str::chars).all(is_allowed)
}

impl NumberRule {
    /// Returns a number after this rule alone.
    pub(crate) fn applied_to<'a>(&self, number: &'a str) -> Cow<'a, str> {
        translate(std::slice::from_ref(self), number)
    }

    /// Returns a number in E.164, if this rule reads it by the dial plan of a country.
    pub(crate) fn read(&self, number: &str) -> Option<String> {
        let NumberEdit::Format(_, country) = &self.edit else { return None };
        country.to_e164(number).filter(|_| number.starts_with(&self.prefix))
    }

    /// Returns the country by whose dial plan the rule reads numbers.
    pub(super) const fn country(&self) -> Option<&Country> {
        if let NumberEdit::Format(_, country) = &self.edit { Some(country) } else { None }
    }

    /// Returns the new number, or `None` if the rule does not match or would leave an empty number.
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
    /// Returns the main country with a calling code. An unassigned code gets the prefixes 0 and 00, which
    /// ITU-T recommends.
    #[must_use]
    pub fn new(code: u64) -> Self {
        let code = code.to_string();
        match DialPlan::of_code(&code).first() {
            Some(plan) => Self::of(plan),
            None => Self {
                plan: None,
                code: code.into(),
                national_prefix: "0".into(),
                international_prefix: "00".into(),
            },
        }
    }

    #[must_use]
    pub fn of(plan: &'static DialPlan) -> Self {
        Self {
            plan: Some(plan),
            code: plan.code.into(),
            // The 1 of North America is optional, and is read as its country code.
            national_prefix: if plan.code == "1" { "" } else { plan.trunk }.into(),
            international_prefix: plan.exit.into(),
        }
    }

    /// Returns a number in E.164, or `None` if it has no international form.
    pub(super) fn to_e164(&self, number: &str) -> Option<String> {
        Some(self.write(&self.read(number)?, NumberFormat::E164))
    }

    /// Returns the country code and national number as digits. Returns `None` for short codes and
    /// local numbers, which have no international form.
    fn read(&self, number: &str) -> Option<String> {
        let after_exit = || match self.plan.filter(|plan| plan.exit == self.international_prefix) {
            Some(plan) => plan.without_exit(number),
            None => number.strip_prefix(&*self.international_prefix),
        };
        if let Some(whole) = number.strip_prefix('+').or_else(after_exit) {
            // No country code starts with 0. Written as digits, +00882 would be dialed as +882.
            return (whole.len() > 1 && !whole.starts_with('0')).then(|| whole.to_owned());
        }
        let (digits, rest) = number.split_at(number.bytes().take_while(u8::is_ascii_digit).count());
        Some([&*self.code, &*self.national_number(digits)?, rest].concat())
    }

    /// Returns the national number that digits without an international prefix stand for.
    fn national_number<'a>(&self, digits: &'a str) -> Option<Cow<'a, str>> {
        let is_full = |national: &str| match self.plan {
            _ if self.code == "1" => national.len() == 10 && !national.starts_with(['0', '1']),
            Some(plan) => plan.is_national(national),
            None => national.len() >= DialedNumber::MIN_DIGITS,
        };
        let prefix = &*self.national_prefix;
        if let Some(rest) = digits.strip_prefix(prefix) {
            let plan = self.plan.filter(|plan| plan.trunk == prefix && !prefix.is_empty());
            if let Some(national) = plan.and_then(|plan| plan.without_carrier_code(digits)) {
                return Some(national.into());
            }
            // No other number starts with 0, so that prefix needs no full number after it.
            if is_full(rest) || (prefix.starts_with('0') && rest.len() >= MIN_NATIONAL_DIGITS) {
                return Some(rest.into());
            }
        }
        if let Some(national) = digits.strip_prefix(&*self.code).filter(|rest| is_full(rest)) {
            return Some(national.into());
        }
        let is_mobile = self.plan.is_some_and(|plan| plan.is_mobile(digits));
        (is_mobile && !DialPlan::is_possible(digits)).then_some(digits.into())
    }

    fn write(&self, whole: &str, format: NumberFormat) -> String {
        let national =
            whole.strip_prefix(&*self.code).map(|rest| format!("{}{rest}", self.national_prefix));
        // The result must still be the number that was screened and priced. Written as 00882,
        // +490882 would become an international call.
        let national =
            national.filter(|national| self.read(national).is_none_or(|read| read == whole));
        match (format, national) {
            (NumberFormat::E164, _) => ["+", whole].concat(),
            (NumberFormat::Digits, _) => whole.to_owned(),
            (NumberFormat::National, Some(national)) => national,
            (NumberFormat::National | NumberFormat::International, _) => {
                [&*self.international_prefix, whole].concat()
            }
        }
    }
}

impl Replacement {
    /// Compiles a replacement. In `with`, `$1` to `$9` refer to the pattern's groups and `$0` to
    /// the whole number.
    ///
    /// # Errors
    /// The pattern is invalid or too complex, or the replacement contains characters that are not
    /// dialable or refers to a group that does not exist.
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
        // Compile the bare pattern first: `1)|(2` would otherwise escape the anchors.
        let groups = compile(pattern)?.captures_len();
        let with = braced(with, groups).ok_or_else(|| {
            RuleError::invalid(
                with,
                "a valid replacement for this pattern",
                "use digits, letters, + * #, and $1 to $9 for the pattern's groups",
            )
        })?;
        Ok(Self { pattern: Arc::new(compile(&format!("^(?:{pattern})$"))?), with })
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

/// Rewrites `$10` as `${1}0`, because a group reference is often followed by digits.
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

const MIN_NATIONAL_DIGITS: usize = 4;
const MAX_NUMBER_BYTES: usize = 128;
pub(super) const MAX_PATTERN_BYTES: usize = 256;
pub(super) const MAX_AUTOMATON_BYTES: usize = 16 << 10;

#[cfg(test)]
mod tests {
    use super::*;

    fn by(edit: NumberEdit, number: &str) -> String {
        translate(&[NumberRule { prefix: String::new(), edit }], number).into_owned()
    }

    #[test]
    fn numbers_are_formatted_by_the_countrys_dial_plan() {
        use NumberFormat::{Digits, E164, International, National};
        let de = Country::new(49);
        let us = Country::new(1);
        let [italy, spain, russia, australia, india, brazil] =
            [39, 34, 7, 61, 91, 55].map(Country::new);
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
            (&italy, E164, "0612345678", "+390612345678"),
            (&italy, E164, "113", "113"),
            (&italy, National, "+390612345678", "0612345678"),
            (&us, E164, "442079460000", "442079460000"),
            (&de, E164, "4930123456", "+4930123456"),
            (&spain, E164, "912345678", "+34912345678"),
            (&spain, E164, "34912345678", "+34912345678"),
            (&russia, E164, "84951234567", "+74951234567"),
            (&russia, E164, "8104930123456", "+4930123456"),
            (&australia, E164, "00114930123456", "+4930123456"),
            (&australia, E164, "000", "000"),
            (&india, E164, "8123456789", "8123456789"),
            (&india, E164, "7012345678", "+917012345678"),
            (&brazil, E164, "02111961234567", "+5511961234567"),
            // Formatting never turns a number into a different one.
            (&de, National, "+490882123456", "00490882123456"),
            (&de, Digits, "+00882123456", "+00882123456"),
            (&us, National, "+1011882123456", "0111011882123456"),
            (&us, National, "+119005550123", "011119005550123"),
        ] {
            assert_eq!(by(NumberEdit::Format(format, country.clone()), number), expected);
        }
    }

    #[test]
    fn splicing_skips_names_and_never_empties_a_number() {
        let splice = |prepend: &str| NumberEdit::Splice { strip: 1, prepend: prepend.into() };
        assert_eq!(by(splice("00"), "+49"), "0049");
        assert_eq!(by(splice("00"), "anonymous"), "anonymous");
        assert_eq!(by(splice(""), "9"), "9");
    }

    #[test]
    fn a_pattern_must_match_the_whole_number() {
        let edit = || NumberEdit::Replace(Replacement::new(r"0(\d+)|x", "+49$10").unwrap());
        assert_eq!(by(edit(), "030"), "+49300");
        assert_eq!(by(edit(), "1030"), "1030");
        let long = by(edit(), &format!("0900{}", "1".repeat(60_000)));
        assert!(long.starts_with("+49900") && long.len() == MAX_NUMBER_BYTES);
        // This pattern would take exponential time in a backtracking matcher.
        let nested = NumberEdit::Replace(Replacement::new(r"(\d+)+x", "1").unwrap());
        assert_eq!(by(nested, &"2".repeat(120)), "2".repeat(120));
    }

    #[test]
    fn a_pattern_that_is_too_complex_is_rejected() {
        let error = |pattern, with| Replacement::new(pattern, with).unwrap_err().to_string();
        assert!(error(r"(\d{99}){99}", "1").contains("is too complex: it may have 256 bytes"));
        assert!(error(r"(\d+)\1", "1").ends_with("backreferences are not supported"));
        assert!(error("1)|(2", "1").contains("is not a valid pattern"));
        for with in ["$2", "$", "1@evil", "1\r\n"] {
            assert!(error("(1)", with).contains("is not a valid replacement"), "{with}");
        }
    }
}

//! The one parser of phone numbers, for routing, barring, limits, rate decks, fraud rules and erasure.
//!
//! [`normalized`] runs when a number is taken from a URI, and its result is what records store.
//! [`DialedNumber`] is a view of that text, and does not allocate.
//!
//! Invariant: all spellings that a rate deck prices as one international number have the same
//! [`DialedNumber::international`], and every restriction by prefix matches on it.

use std::borrow::Cow;

/// The user part of a URI, read as a phone number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DialedNumber<'a> {
    text: &'a str,
    /// `+`, `00`, `011` or nothing.
    exit: &'a str,
    /// What follows `exit`, without trailing terminators. Empty unless it is all digits.
    digits: &'a str,
    form: NumberForm,
}

/// What a [`DialedNumber`] stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NumberForm {
    /// A country code and a number, after `+`, `00`, `011` or nothing.
    International,
    /// A number with a leading 0. Only a number rule knows its country.
    National,
    /// Fewer than [`DialedNumber::MIN_DIGITS`] digits without `+`: an extension, a service number or
    /// an emergency number.
    ShortCode,
    /// A name, a feature code or a malformed number.
    Other,
}

impl<'a> DialedNumber<'a> {
    /// The length of the shortest international numbers, such as those of Niue.
    pub const MIN_DIGITS: usize = 7;

    /// Reads a text that is [`normalized`].
    #[must_use]
    pub fn new(text: &'a str) -> Self {
        let head = without_terminators(text);
        let rest = international(head);
        let exit = head.strip_suffix(rest).unwrap_or_default();
        let digits = if is_digits(rest) { rest } else { "" };
        let form = match digits.as_bytes() {
            [] => NumberForm::Other,
            _ if exit != "+" && head.len() < Self::MIN_DIGITS => NumberForm::ShortCode,
            [b'0', ..] if exit.is_empty() => NumberForm::National,
            // A carrier that is sent +00882 as digits dials +882.
            [b'0', ..] => NumberForm::Other,
            // 0011 is the international prefix of Australia, and no number starts with +11.
            [b'1', b'1', ..] if exit == "00" => NumberForm::Other,
            _ => NumberForm::International,
        };
        Self { text, exit, digits, form }
    }

    /// Returns the same text as the name of a user, which has no other spelling.
    #[must_use]
    pub const fn as_name(self) -> Self {
        Self { form: NumberForm::Other, ..self }
    }

    /// Returns the text that was read.
    #[must_use]
    pub const fn as_str(self) -> &'a str {
        self.text
    }

    /// Returns the text without the trailing `#`, `*` and pauses that end dialing.
    #[must_use]
    pub fn without_terminators(self) -> &'a str {
        without_terminators(self.text)
    }

    /// Returns what the text stands for.
    #[must_use]
    pub const fn form(self) -> NumberForm {
        self.form
    }

    /// Returns the international prefix: `+`, `00`, `011` or nothing.
    #[must_use]
    pub const fn exit(self) -> &'a str {
        self.exit
    }

    /// Returns the digits after the international prefix, or `None` if there is anything else.
    #[must_use]
    pub fn digits(self) -> Option<&'a str> {
        Some(self.digits).filter(|digits| !digits.is_empty())
    }

    /// Returns the digits of a text that has nothing else but an optional `+`.
    #[must_use]
    pub fn plain_digits(self) -> Option<&'a str> {
        Some(self.text.trim_prefix('+')).filter(|digits| is_digits(digits))
    }

    /// Returns the country code and the digits after it, if this is an international number.
    #[must_use]
    pub fn international(self) -> Option<&'a str> {
        (self.form == NumberForm::International).then_some(self.digits)
    }

    /// Returns the country code and the national number, if this is an international number.
    #[must_use]
    pub fn country_and_national(self) -> Option<(&'a str, &'a str)> {
        let digits = self.international()?;
        digits.split_at_checked(country_code_digits(digits.as_bytes()).min(digits.len()))
    }

    /// Returns whether a keypad can dial the text, as it can `*21*030123#` but not a name.
    #[must_use]
    pub fn is_number(self) -> bool {
        let keys = self.text.trim_prefix('+');
        let is_key = |byte: u8| byte.is_ascii_digit() || matches!(byte, b'*' | b'#');
        !keys.is_empty() && keys.split("%23").flat_map(str::bytes).all(is_key)
    }

    /// Returns the text that all spellings of the number share. An international number is in E.164.
    #[must_use]
    pub fn canonical(self) -> String {
        match (self.international(), self.digits()) {
            (Some(digits), _) => ["+", digits].concat(),
            (None, Some(digits)) => [self.exit, digits].concat(),
            (None, None) => self.text.to_owned(),
        }
    }

    /// Returns whether the number starts with a configured prefix, either as both are written or as
    /// international numbers.
    #[must_use]
    pub fn has_prefix(self, prefix: &str) -> bool {
        self.text.starts_with(prefix)
            || self.international().is_some_and(|digits| {
                Self::international_prefix(prefix).is_some_and(|head| digits.starts_with(head))
            })
    }

    /// Returns the digits with which the international numbers under a configured prefix start.
    /// `00` and `011` alone stand for a way to dial, and so match only as they are written.
    #[must_use]
    pub fn international_prefix(prefix: &str) -> Option<&str> {
        let digits = international(prefix);
        (prefix == "+" || (is_digits(digits) && !digits.starts_with('0'))).then_some(digits)
    }
}

fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

fn without_terminators(mut text: &str) -> &str {
    while let Some(head) = text.strip_suffix(['#', '*', ',']).or_else(|| text.strip_suffix("%23")) {
        text = head;
    }
    text
}

/// Returns a number without visual separators (RFC 3966 section 5.1.1) and unnecessary escapes.
#[must_use]
pub fn normalized(number: &str) -> String {
    let mut number = plain(number).into_owned();
    number.retain(|character| !matches!(character, '-' | '.' | '(' | ')'));
    number
}

/// Strips `+` or an international call prefix. This is unambiguous because no country code starts
/// with 0.
#[must_use]
pub fn international(number: &str) -> &str {
    ["+", "00", "011"].iter().find_map(|exit| number.strip_prefix(exit)).unwrap_or(number)
}

/// Returns the length of the country code (ITU-T E.164) with which these digits start.
#[must_use]
pub const fn country_code_digits(number: &[u8]) -> usize {
    match number {
        [b'1' | b'7', ..] => 1,
        [b'2', b'0' | b'7', ..]
        | [b'3', b'0'..=b'4' | b'6' | b'9', ..]
        | [b'4', b'0' | b'1' | b'3'..=b'9', ..]
        | [b'5', b'1'..=b'8', ..]
        | [b'6', b'0'..=b'6', ..]
        | [b'8', b'1' | b'2' | b'4' | b'6', ..]
        | [b'9', b'0'..=b'5' | b'8', ..] => 2,
        _ => 3,
    }
}

/// Decodes unnecessary escapes (RFC 3261 section 19.1.2). A carrier reads `%2B1900` as `+1900`, so
/// routes and limits must do the same.
#[must_use]
pub fn plain(text: &str) -> Cow<'_, str> {
    let mut parts = text.split('%');
    let first = parts.next().unwrap_or_default();
    if first.len() == text.len() {
        return Cow::Borrowed(text);
    }
    let mut plain = first.to_owned();
    for part in parts {
        let escaped = part.get(..2).and_then(|digits| u8::from_str_radix(digits, 16).ok());
        let is_needless = |byte: &u8| byte.is_ascii_alphanumeric() || b"+*-.()".contains(byte);
        match escaped.filter(is_needless) {
            Some(byte) => {
                plain.push(char::from(byte));
                plain.push_str(part.get(2..).unwrap_or_default());
            }
            None => {
                plain.push('%');
                plain.push_str(part);
            }
        }
    }
    Cow::Owned(plain)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn each_text_has_one_form() {
        use NumberForm::{International, National, Other, ShortCode};
        for (form, texts) in [
            (International, "+8821234 8821234 008821234 0118821234 +1 +4930%23 9112345678#"),
            (National, "030123456 08821234"),
            (ShortCode, "882 911 112 116117 000 0049 0800 882#"),
            (Other, "alice + # *67 +00882123 000882123 0011882123 88x21234 +49,,1 ８８２1234"),
        ] {
            for text in texts.split(' ') {
                assert_eq!(DialedNumber::new(text).form(), form, "{text}");
            }
        }
    }

    #[test]
    fn a_prefix_matches_no_short_code_or_name_by_its_country_code() {
        for (text, prefix, expected) in [
            ("8821234", "+882", true),
            ("8821234", "+", true),
            ("+8821234", "882", true),
            ("882", "882", true),
            ("030123456", "030", true),
            ("882", "+882", false),
            ("911", "+91", false),
            ("08821234", "+882", false),
            ("+4930123", "030", false),
            ("12125550123", "011", false),
        ] {
            assert_eq!(DialedNumber::new(text).has_prefix(prefix), expected, "{text} {prefix}");
        }
        assert!(!DialedNumber::new("8821234").as_name().has_prefix("+882"));
    }

    proptest! {
        #[test]
        fn all_spellings_of_a_number_are_one_number(
            digits in "[2-9][0-9]{6,14}",
            exit in "(\\+|%2B|00|011)?",
            styles in prop::collection::vec(0..4_u8, 15),
            end in "(#|%23|\\*|,){0,3}",
            prefix_exit in "(\\+|00|011)?",
            prefix_length in 1..=7_usize,
        ) {
            let spelled = digits.chars().zip(styles).map(|(digit, style)| match style {
                0 => format!("%3{digit}"),
                1 => format!("-({digit})."),
                _ => digit.to_string(),
            });
            let text = normalized(&[exit, spelled.collect::<String>(), end].concat());
            let number = DialedNumber::new(&text);
            let canonical = format!("+{digits}");
            let prefix = format!("{prefix_exit}{}", &digits[..prefix_length]);
            prop_assert_eq!(number.canonical(), canonical);
            prop_assert!(number.has_prefix(&prefix));
            prop_assert!(!number.has_prefix("+1"));
        }

        #[test]
        fn the_canonical_text_of_anything_reads_as_the_same_number(
            text in "[0-9+#*,%é８a]{0,12}|[+01]{0,4}[0-9]{0,9}#?",
        ) {
            let number = DialedNumber::new(&text);
            let canonical = number.canonical();
            let again = DialedNumber::new(&canonical);
            prop_assert_eq!(again.form(), number.form());
            prop_assert_eq!(again.international(), number.international());
        }
    }
}

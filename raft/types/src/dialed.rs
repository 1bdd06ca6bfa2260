//! The one form of a number that routes, limits, rate decks and CDRs all use.

use std::borrow::Cow;

/// Returns a number without visual separators (RFC 3966 section 5.1.1) and unnecessary escapes.
#[must_use]
pub fn normalized(number: &str) -> String {
    plain(number).chars().filter(|c| !matches!(c, '-' | '.' | '(' | ')')).collect()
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

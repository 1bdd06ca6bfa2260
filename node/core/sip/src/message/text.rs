//! The lexical elements of SIP (RFC 3261 section 25.1): tokens, whitespace, quoted strings, lists
//! and parameters. All functions take an unfolded value, which has no line endings.

use memchr::memchr;

/// The character classes of each byte. One table lookup replaces a chain of comparisons.
static CLASSES: [u8; 256] = classes();
const TOKEN: u8 = 1;
const NOT_IN_URI: u8 = 2;
const HOST: u8 = 4;
const URI_MARK: u8 = 8;

#[expect(clippy::indexing_slicing, reason = "evaluated by the compiler")]
const fn classes() -> [u8; 256] {
    let mut classes = [0; 256];
    let mut byte = 0u8;
    loop {
        let alphanumeric = byte.is_ascii_alphanumeric();
        let mark = matches!(byte, b'!' | b'%' | b'*' | b'+' | b'`' | b'\'' | b'~');
        // The grammar does not allow underscores in host names, but they are common in practice.
        let host = alphanumeric || matches!(byte, b'-' | b'.' | b'_');
        let not_in_uri = byte <= b' ' || matches!(byte, 0x7f | b'<' | b'>' | b'"');
        classes[byte as usize] = (if host || mark { TOKEN } else { 0 })
            | (if not_in_uri { NOT_IN_URI } else { 0 })
            | (if host { HOST } else { 0 })
            | (if matches!(byte, b':' | b'@' | b';' | b'?') { URI_MARK } else { 0 });
        if byte == u8::MAX {
            return classes;
        }
        byte += 1;
    }
}

fn is_class(byte: u8, class: u8) -> bool {
    CLASSES.get(usize::from(byte)).is_some_and(|classes| classes & class != 0)
}

/// Returns whether a byte delimits the parts of a URI.
pub(super) fn is_uri_mark(byte: u8) -> bool {
    is_class(byte, URI_MARK)
}

/// Returns whether a byte is allowed in a token.
pub(super) fn is_token_byte(byte: u8) -> bool {
    is_class(byte, TOKEN)
}

/// Returns whether a byte is allowed in a host name or IPv4 address.
pub(super) fn is_host_byte(byte: u8) -> bool {
    is_class(byte, HOST)
}

/// Returns whether a byte is forbidden in a URI: whitespace, control characters, quotes and angle
/// brackets.
pub(super) fn is_forbidden_in_uri(byte: u8) -> bool {
    is_class(byte, NOT_IN_URI)
}

pub(super) fn is_token(text: &[u8]) -> bool {
    !text.is_empty() && text.iter().all(|byte| is_token_byte(*byte))
}

/// Returns whether a byte is a space or a tab.
pub(super) const fn is_space(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t')
}

/// Removes leading and trailing spaces and tabs.
pub(super) fn trim(text: &[u8]) -> &[u8] {
    let text = trim_start(text);
    let len = text.iter().rposition(|byte| !is_space(*byte)).map_or(0, |last| last + 1);
    text.get(..len).unwrap_or_default()
}

/// Removes leading spaces and tabs.
pub(super) fn trim_start(text: &[u8]) -> &[u8] {
    let start = text.iter().position(|byte| !is_space(*byte)).unwrap_or(text.len());
    text.get(start..).unwrap_or_default()
}

/// Splits before the first byte for which `at` returns true.
pub(super) fn split_when(text: &[u8], at: impl Fn(u8) -> bool) -> (&[u8], &[u8]) {
    let middle = text.iter().position(|byte| at(*byte)).unwrap_or(text.len());
    text.split_at(middle)
}

/// Splits a text that starts with a double quote just after the closing quote, honoring backslash
/// escapes. Returns `None` if there is no closing quote.
pub(super) fn split_quoted(text: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut escaped = false;
    for (index, byte) in text.iter().enumerate().skip(1) {
        match byte {
            _ if escaped => escaped = false,
            b'\\' => escaped = true,
            b'"' => return text.split_at_checked(index + 1),
            _ => {}
        }
    }
    None
}

/// Parses an unsigned decimal number. Returns `None` for other characters or on overflow.
pub(super) fn number(text: &[u8]) -> Option<u32> {
    if text.is_empty() {
        return None;
    }
    text.iter().try_fold(0u32, |value, byte| {
        let digit = byte.checked_sub(b'0').filter(|digit| *digit <= 9)?;
        value.checked_mul(10)?.checked_add(u32::from(digit))
    })
}

/// A list or parameter is malformed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SyntaxError {
    #[error("unbalanced double quote")]
    UnbalancedQuote,
    #[error("unbalanced angle bracket")]
    UnbalancedAngle,
    #[error("a list has an empty element")]
    EmptyElement,
    /// A parameter name is missing or is not a token.
    #[error("a parameter has no name")]
    NoParameterName,
    /// An unquoted parameter value contains a character that requires quoting, or a required value
    /// is empty.
    #[error("invalid parameter value")]
    BadParameterValue,
    /// A parameter that may appear only once is repeated.
    #[error("duplicate parameter")]
    RepeatedParameter,
}

/// Iterates over the trimmed elements of a comma-separated list. Commas inside quoted strings and
/// angle brackets are not separators.
#[derive(Clone, Debug)]
pub struct ListItems<'a> {
    rest: Option<&'a [u8]>,
}

impl<'a> ListItems<'a> {
    /// Creates an iterator over the elements of a header value.
    #[must_use]
    pub fn new(text: &'a [u8]) -> Self {
        Self { rest: Some(text) }
    }

    fn element_end(text: &[u8]) -> Result<usize, SyntaxError> {
        if memchr(b',', text).is_none() {
            // The common case of a single element. The element's own parser checks quotes and
            // brackets.
            return Ok(text.len());
        }
        let mut quoted = false;
        let mut escaped = false;
        let mut angle = false;
        for (index, byte) in text.iter().enumerate() {
            match byte {
                _ if escaped => escaped = false,
                b'\\' if quoted => escaped = true,
                b'"' if !angle => quoted = !quoted,
                b'<' if !quoted => angle = true,
                b'>' if !quoted => angle = false,
                b',' if !quoted && !angle => return Ok(index),
                _ => {}
            }
        }
        match (quoted, angle) {
            (true, _) => Err(SyntaxError::UnbalancedQuote),
            (_, true) => Err(SyntaxError::UnbalancedAngle),
            _ => Ok(text.len()),
        }
    }
}

impl<'a> Iterator for ListItems<'a> {
    type Item = Result<&'a [u8], SyntaxError>;

    fn next(&mut self) -> Option<Self::Item> {
        let text = self.rest.take()?;
        let end = match Self::element_end(text) {
            Ok(end) => end,
            Err(error) => return Some(Err(error)),
        };
        let (element, rest) = text.split_at_checked(end)?;
        self.rest = rest.strip_prefix(b",");
        let element = trim(element);
        Some(if element.is_empty() { Err(SyntaxError::EmptyElement) } else { Ok(element) })
    }
}

/// A parameter's name and its value as received, including quotes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Param<'a> {
    pub(super) name: &'a [u8],
    pub(super) value: Option<&'a [u8]>,
}

impl Param<'_> {
    pub(super) fn is(&self, name: &str) -> bool {
        self.name.eq_ignore_ascii_case(name.as_bytes())
    }
}

/// Iterates over the parameters of a header value (`;name=value;name`), allowing whitespace
/// wherever the grammar does. Stops after the first error.
#[derive(Clone, Debug)]
pub(super) struct HeaderParams<'a> {
    rest: &'a [u8],
}

impl<'a> HeaderParams<'a> {
    /// `text` must be empty or start with a semicolon, ignoring leading whitespace.
    pub(super) fn new(text: &'a [u8]) -> Self {
        Self { rest: text }
    }

    fn parse(text: &'a [u8]) -> Result<(Param<'a>, &'a [u8]), SyntaxError> {
        let text = text.strip_prefix(b";").ok_or(SyntaxError::NoParameterName)?;
        let (name, rest) = split_when(text, |byte| matches!(byte, b';' | b'='));
        let name = trim(name);
        if !is_token(name) {
            return Err(SyntaxError::NoParameterName);
        }
        let Some(value) = rest.strip_prefix(b"=").map(trim_start) else {
            return Ok((Param { name, value: None }, rest));
        };
        if value.first() == Some(&b'"') {
            let (value, rest) = split_quoted(value).ok_or(SyntaxError::UnbalancedQuote)?;
            return Ok((Param { name, value: Some(value) }, rest));
        }
        let (value, rest) = split_when(value, |byte| byte == b';');
        let value = trim(value);
        if value.iter().any(|byte| matches!(byte, b' ' | b'\t' | b'"' | b'<' | b'>' | b',')) {
            return Err(SyntaxError::BadParameterValue);
        }
        Ok((Param { name, value: Some(value) }, rest))
    }
}

impl<'a> Iterator for HeaderParams<'a> {
    type Item = Result<Param<'a>, SyntaxError>;

    fn next(&mut self) -> Option<Self::Item> {
        let text = trim_start(self.rest);
        self.rest = &[];
        if text.is_empty() {
            return None;
        }
        match Self::parse(text) {
            Ok((param, rest)) => {
                self.rest = rest;
                Some(Ok(param))
            }
            Err(error) => Some(Err(error)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(text: &str) -> Result<Vec<String>, SyntaxError> {
        ListItems::new(text.as_bytes())
            .map(|item| item.map(|item| String::from_utf8_lossy(item).into_owned()))
            .collect()
    }

    #[test]
    fn lists_split_at_commas_outside_quotes_and_angles() {
        let text = r#""a, \"b" <sip:x,y@h;p=1> , <sip:z@h>;q="1,2""#;
        assert_eq!(list(text).unwrap(), [r#""a, \"b" <sip:x,y@h;p=1>"#, r#"<sip:z@h>;q="1,2""#]);
    }

    #[test]
    fn rejects_malformed_lists() {
        assert_eq!(list("a,,b"), Err(SyntaxError::EmptyElement));
        assert_eq!(list("a,"), Err(SyntaxError::EmptyElement));
        assert_eq!(list(""), Err(SyntaxError::EmptyElement));
        assert_eq!(list("\"a,b"), Err(SyntaxError::UnbalancedQuote));
        assert_eq!(list("<a,b"), Err(SyntaxError::UnbalancedAngle));
    }

    fn params(text: &str) -> Result<Vec<(String, Option<String>)>, SyntaxError> {
        let text_of = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        HeaderParams::new(text.as_bytes())
            .map(|param| param.map(|param| (text_of(param.name), param.value.map(text_of))))
            .collect()
    }

    #[test]
    fn params_allow_white_space_and_quotes() {
        let found = params(" ; tag = 1 ;lr; x=\"a;\\\"b\" ; y=").unwrap();
        let expected =
            [("tag", Some("1")), ("lr", None), ("x", Some("\"a;\\\"b\"")), ("y", Some(""))];
        let expected = expected.map(|(name, value)| (name.to_owned(), value.map(str::to_owned)));
        assert_eq!(found, expected);
    }

    #[test]
    fn rejects_malformed_params() {
        assert_eq!(params(";;a"), Err(SyntaxError::NoParameterName));
        assert_eq!(params(";a;"), Err(SyntaxError::NoParameterName));
        assert_eq!(params("a"), Err(SyntaxError::NoParameterName));
        assert_eq!(params(";a=b c"), Err(SyntaxError::BadParameterValue));
        assert_eq!(params(";a=\"b"), Err(SyntaxError::UnbalancedQuote));
        assert_eq!(params(";a=\"b\"c"), Err(SyntaxError::NoParameterName));
    }

    #[test]
    fn numbers_are_decimal_digits_that_fit_in_32_bits() {
        assert_eq!(number(b"0068"), Some(68));
        assert_eq!(number(b"4294967295"), Some(u32::MAX));
        for text in [&b""[..], b"4294967296", b"-1", b"+1", b"1 0", b"0x1", b"1.0"] {
            assert_eq!(number(text), None, "{text:?}");
        }
    }
}

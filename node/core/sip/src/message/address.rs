//! Addresses in From, To, Contact, Route and Record-Route: `name-addr` and `addr-spec` with header
//! parameters (RFC 3261 sections 20 and 25.1).
//!
//! The parser rejects anything from which two SIP elements could extract different URIs or tags:
//! unbalanced quotes, unquoted separators in a display name, a question mark or comma in a URI
//! without angle brackets, spaces within a URI, and empty or duplicate parameters. A display name
//! may contain any bytes.

use super::text::{
    HeaderParams, SyntaxError, is_space, split_quoted, split_when, trim, trim_start,
};
use super::uri::{Uri, UriError};

/// An address with its header parameters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Address<'a> {
    /// The display name as received, including quotes. Empty if there is none.
    pub display: &'a [u8],
    /// The URI, without angle brackets.
    pub uri: &'a str,
    params: &'a [u8],
    tag: Option<&'a [u8]>,
}

/// The address is malformed or ambiguous.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AddressError {
    /// Quotes, brackets or parameters are malformed.
    #[error(transparent)]
    Syntax(#[from] SyntaxError),
    /// The URI is malformed.
    #[error(transparent)]
    Uri(#[from] UriError),
    /// An unquoted display name contains a separator, which makes it ambiguous.
    #[error("an unquoted display name contains a separator")]
    BadDisplayName,
    /// A URI without angle brackets contains a question mark or a comma.
    #[error("a URI with a question mark or a comma needs angle brackets")]
    NeedsBrackets,
    /// A URI or a tag is not UTF-8.
    #[error("a URI or a tag is not UTF-8")]
    NotUtf8,
}

impl<'a> Address<'a> {
    /// Parses an address, validating the URI and all parameters.
    ///
    /// # Errors
    /// Fails if the value is malformed or ambiguous.
    pub fn parse(value: &'a [u8]) -> Result<Self, AddressError> {
        let value = trim(value);
        let mut address = if value.first() == Some(&b'"') {
            let (display, rest) = split_quoted(value).ok_or(SyntaxError::UnbalancedQuote)?;
            Self::bracketed(display, trim_start(rest))?
        } else {
            let (display, rest) = split_when(value, |byte| matches!(byte, b'<' | b'"'));
            // A quote before any bracket belongs to a parameter of an address without brackets.
            if rest.first() == Some(&b'<') {
                Self::bracketed(trim(display), rest)?
            } else {
                Self::bare(value)?
            }
        };
        Uri::parse(address.uri)?;
        address.read_params()?;
        Ok(address)
    }

    fn bracketed(display: &'a [u8], rest: &'a [u8]) -> Result<Self, AddressError> {
        let quoted = display.first() == Some(&b'"');
        // Other characters outside the grammar, such as parentheses, are unambiguous and occur in
        // practice.
        let is_separator = |byte: &u8| matches!(byte, b',' | b';' | b':' | b'>' | b'\\');
        if !quoted && display.iter().any(is_separator) {
            return Err(AddressError::BadDisplayName);
        }
        let rest = rest.strip_prefix(b"<").ok_or(AddressError::BadDisplayName)?;
        let (uri, rest) = split_when(rest, |byte| byte == b'>');
        let params = rest.strip_prefix(b">").ok_or(SyntaxError::UnbalancedAngle)?;
        Ok(Self { display, uri: utf8(uri)?, params, tag: None })
    }

    fn bare(value: &'a [u8]) -> Result<Self, AddressError> {
        let (uri, params) = split_when(value, |byte| byte == b';' || is_space(byte));
        if uri.iter().any(|byte| matches!(byte, b'?' | b',')) {
            return Err(AddressError::NeedsBrackets);
        }
        Ok(Self { display: b"", uri: utf8(uri)?, params, tag: None })
    }

    /// Validates all parameters and records the tag.
    fn read_params(&mut self) -> Result<(), AddressError> {
        for param in HeaderParams::new(self.params) {
            let param = param?;
            if param.is("tag") && self.tag.replace(param.value.unwrap_or_default()).is_some() {
                return Err(SyntaxError::RepeatedParameter.into());
            }
        }
        Ok(())
    }

    /// Returns a header parameter's value as received, including quotes. The value is empty if the
    /// parameter has none.
    #[must_use]
    pub fn param(&self, name: &str) -> Option<&'a [u8]> {
        let mut params = HeaderParams::new(self.params).flatten();
        params.find(|param| param.is(name)).map(|param| param.value.unwrap_or_default())
    }

    /// Returns the header parameters whose name `is_kept` accepts, each with its semicolon.
    #[must_use]
    pub fn params_where(&self, is_kept: impl Fn(&str) -> bool) -> String {
        let params = HeaderParams::new(self.params).flatten().filter_map(|param| {
            let name = utf8(param.name).ok().filter(|name| is_kept(name))?;
            Some(match param.value {
                Some(value) => format!(";{name}={}", utf8(value).ok()?),
                None => format!(";{name}"),
            })
        });
        params.collect()
    }

    /// Returns the tag, if there is one.
    ///
    /// # Errors
    /// Fails if the tag is empty or not UTF-8.
    pub(super) fn tag(&self) -> Result<Option<&'a str>, AddressError> {
        match self.tag {
            None => Ok(None),
            Some(b"") => Err(SyntaxError::BadParameterValue.into()),
            Some(tag) => utf8(tag).map(Some),
        }
    }
}

fn utf8(text: &[u8]) -> Result<&str, AddressError> {
    std::str::from_utf8(text).map_err(|_| AddressError::NotUtf8)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_each_address_form() {
        for (value, display, uri, tag) in [
            ("sip:a@b", "", "sip:a@b", None),
            ("sip:a@b;tag=1", "", "sip:a@b", Some("1")),
            ("sip:a@b ; x=\"<\" ;tag = 1", "", "sip:a@b", Some("1")),
            ("<sip:a@b;lr>;tag=1", "", "sip:a@b;lr", Some("1")),
            ("<tel:+49301234567>", "", "tel:+49301234567", None),
            ("caller<sip:a@b>;tag=1", "caller", "sip:a@b", Some("1")),
            ("Anna (Sales) <sip:a@b>", "Anna (Sales)", "sip:a@b", None),
            (
                "\"A, \\\"B\\\" <C>\" <sip:a@[::1]:5060>;tag=1",
                "\"A, \\\"B\\\" <C>\"",
                "sip:a@[::1]:5060",
                Some("1"),
            ),
            ("\"\"<sip:a@b>", "\"\"", "sip:a@b", None),
        ] {
            let address = Address::parse(value.as_bytes()).unwrap();
            assert_eq!(address.display, display.as_bytes(), "{value}");
            assert_eq!((address.uri, address.tag().unwrap()), (uri, tag), "{value}");
        }
    }

    #[test]
    fn display_names_may_contain_any_bytes() {
        let address = Address::parse(b"\"J\xf6rg\" <sip:a@b>;tag=1").unwrap();
        assert_eq!((address.display, address.uri), (&b"\"J\xf6rg\""[..], "sip:a@b"));
    }

    #[test]
    fn rejects_ambiguous_addresses() {
        for (value, error) in [
            ("\"Mr. J. User <sip:j.user@example.com>", SyntaxError::UnbalancedQuote.into()),
            ("\"A\" sip:a@b", AddressError::BadDisplayName),
            ("Bell, Alexander <sip:a@b>", AddressError::BadDisplayName),
            ("sip:a@b;tag=1 <sip:c@d>;tag=2", AddressError::BadDisplayName),
            ("<sip:a@b", SyntaxError::UnbalancedAngle.into()),
            ("< sip:a@b >", UriError::BadCharacter.into()),
            ("sip:a@b?Route=x", AddressError::NeedsBrackets),
            ("sip:a@b,sip:c@d", AddressError::NeedsBrackets),
            ("<sip:a@b>;;", SyntaxError::NoParameterName.into()),
            ("<sip:a@b> x", SyntaxError::NoParameterName.into()),
            ("<sip:a@b>;tag=1;TAG=2", SyntaxError::RepeatedParameter.into()),
            ("", UriError::NoScheme.into()),
            ("<>", UriError::NoScheme.into()),
        ] {
            assert_eq!(Address::parse(value.as_bytes()), Err(error), "{value}");
        }
        assert_eq!(Address::parse(b"<sip:\xff@b>"), Err(AddressError::NotUtf8));
    }

    #[test]
    fn a_tag_needs_a_value() {
        let address = Address::parse(b"<sip:a@b>;tag=").unwrap();
        assert_eq!(address.tag(), Err(SyntaxError::BadParameterValue.into()));
    }
}

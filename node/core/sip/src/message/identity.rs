//! The values of From and To (RFC 3261 sections 20.20 and 20.39).

use std::borrow::Cow;

use super::address::{Address, AddressError};

/// A From or To value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity<'a> {
    /// The whole unfolded value, including parameters. The display name may contain any bytes; see
    /// [`Identity::text`] for a string.
    pub raw: &'a [u8],
    /// The URI, without angle brackets.
    pub uri: &'a str,
    /// The tag, if there is one.
    pub tag: Option<&'a str>,
}

impl<'a> Identity<'a> {
    /// Parses a From or To value.
    ///
    /// # Errors
    /// Fails if the value is malformed or ambiguous.
    pub fn parse(raw: &'a [u8]) -> Result<Self, AddressError> {
        let address = Address::parse(raw)?;
        Ok(Self { raw, uri: address.uri, tag: address.tag()? })
    }

    /// Returns the whole value as a string. A value that is not UTF-8 is decoded as Latin-1, the
    /// usual encoding in that case. The URI and tag are always UTF-8.
    #[must_use]
    pub fn text(&self) -> Cow<'a, str> {
        match std::str::from_utf8(self.raw) {
            Ok(text) => Cow::Borrowed(text),
            Err(_) => Cow::Owned(self.raw.iter().map(|byte| char::from(*byte)).collect()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_uri_and_tag() {
        let identity = Identity::parse(b"\"A\" <sip:a@b>;tag=x").unwrap();
        assert_eq!((identity.uri, identity.tag), ("sip:a@b", Some("x")));
        assert_eq!(identity.text(), "\"A\" <sip:a@b>;tag=x");
    }

    #[test]
    fn decodes_latin_1_display_names() {
        assert_eq!(Identity::parse(b"\"J\xf6rg\" <sip:a@b>").unwrap().text(), "\"Jörg\" <sip:a@b>");
    }
}

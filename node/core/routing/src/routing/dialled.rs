//! Extracts the dialed number from a `sip:`, `sips:` or `tel:` Request-URI (RFC 3261 section 19.1,
//! RFC 3966 section 3).

use holdline_model::normalized;
use holdline_sip::message::Uri;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

/// Characters of a URI that its user part cannot contain (RFC 3261 section 25.1).
const DELIMITERS: &AsciiSet = &CONTROLS.add(b':').add(b'@').add(b'[').add(b']');

/// The part of a Request-URI that routing uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Dialled<'a> {
    /// The user part as written, including user parameters. Empty if there is none.
    pub user: &'a str,
}

impl<'a> Dialled<'a> {
    /// Extracts the user part. Returns `None` for a scheme that cannot be routed.
    pub(super) fn of(uri: &'a str) -> Option<Self> {
        let uri = Uri::parse(uri).ok()?;
        let is_routed = uri.is_sip() || uri.scheme.eq_ignore_ascii_case("tel");
        is_routed.then(|| Self { user: uri.user.unwrap_or_default() })
    }

    /// Returns the number without visual separators (RFC 3966 section 5.1.1), escapes or
    /// parameters.
    pub(super) fn number(&self) -> String {
        let number = self.user.split_once(';').map_or(self.user, |(number, _)| number);
        normalized(number)
    }

    /// Returns the user part to forward, with `strip` leading characters of the number removed.
    /// Visual separators are kept only if `strip` is 0.
    pub(super) fn stripped(&self, strip: usize) -> String {
        if strip == 0 {
            return self.user.to_owned();
        }
        let number: String = self.number().chars().skip(strip).collect();
        match self.user.split_once(';') {
            Some((_, parameters)) => format!("{number};{parameters}"),
            None => number,
        }
    }

    /// Like [`Self::stripped`], with other user parameters.
    pub(super) fn with_parameters(&self, strip: usize, parameters: &str) -> String {
        [self.stripped(strip).split(';').next().unwrap_or_default(), parameters].concat()
    }
}

/// Replaces the number in a `sip:`, `sips:` or `tel:` URI and keeps its parameters. A URI with
/// another scheme is returned unchanged.
///
/// Delimiters in `number` are escaped, because a URI without a user part stands for its own number.
#[must_use]
pub fn with_number(uri: &str, number: &str) -> String {
    let Some((Dialled { user }, (scheme, rest))) = Dialled::of(uri).zip(uri.split_once(':')) else {
        return uri.to_owned();
    };
    let old = user.split(';').next().unwrap_or_default();
    let at = if user.is_empty() { "@" } else { "" };
    let number = utf8_percent_encode(number, DELIMITERS);
    format!("{scheme}:{number}{at}{}", rest.trim_prefix(old))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_is_extracted_from_every_uri_form() {
        for (uri, number) in [
            ("sip:+49-30.123@192.0.2.1", "+4930123"),
            ("sips:(030)123;isub=1@example.com:5061;user=phone", "030123"),
            ("tel:+1-201-555-0123;phone-context=example.com", "+12015550123"),
            ("SIP:alice:secret@example.com", "alice"),
            ("sip:%2b1%2D9%30%30%40x@example.com", "+1900%40x"),
            ("sip:192.0.2.1", ""),
        ] {
            assert_eq!(Dialled::of(uri).map(|d| d.number()).as_deref(), Some(number), "{uri}");
        }
        assert_eq!(Dialled::of("urn:service:sos"), None);
    }

    #[test]
    fn a_whole_uri_as_the_number_stays_within_the_user_part() {
        let uri = with_number("sip:pbx.example;ob", "sip:[2001:db8::1]");
        assert_eq!(uri, "sip:sip%3A%5B2001%3Adb8%3A%3A1%5D@pbx.example;ob");
    }

    #[test]
    fn stripping_keeps_user_parameters() {
        let dialled = Dialled::of("sip:0-0-49;npdi@h").unwrap();
        assert_eq!(dialled.stripped(0), "0-0-49;npdi");
        assert_eq!(dialled.stripped(2), "49;npdi");
    }
}

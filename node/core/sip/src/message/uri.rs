//! URIs (RFC 3261 section 19.1, RFC 3966, RFC 5031). `sip:` and `sips:` URIs are split into their
//! components, and other schemes are opaque. Nothing is unescaped, except to compare users in
//! [`Uri::is_equivalent`].

use std::net::{IpAddr, Ipv6Addr};

use percent_encoding::percent_decode_str;

use super::text::{is_forbidden_in_uri, is_host_byte, is_token_byte, is_uri_mark, number};

/// A parsed URI.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Uri<'a> {
    /// The whole URI.
    pub raw: &'a str,
    /// The scheme as received. Compare it case-insensitively, or use [`Uri::is_sip`].
    pub scheme: &'a str,
    /// The user part, still escaped and without the password. For `tel:` this is the number, and
    /// for other opaque schemes the text after the colon.
    pub user: Option<&'a str>,
    /// The password, whose use is discouraged.
    pub password: Option<&'a str>,
    /// The host, with brackets if it is an IPv6 address. Empty for an opaque scheme.
    pub host: &'a str,
    /// The explicit port.
    pub port: Option<u16>,
    /// The parameters, starting at the first semicolon. See [`Uri::param`].
    pub params: &'a str,
    /// The embedded header fields after the question mark.
    pub headers: Option<&'a str>,
}

/// The URI is malformed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UriError {
    /// The scheme is missing, or nothing follows it.
    #[error("the URI has no scheme, or nothing after it")]
    NoScheme,
    /// The URI contains whitespace, a control character, a quote or an angle bracket.
    #[error("the URI contains a character that must be escaped")]
    BadCharacter,
    /// The host is missing, or is neither a name nor an IP address.
    #[error("the URI has a missing or invalid host")]
    BadHost,
    /// The port is not a number from 1 to 65535.
    #[error("the port is not a number from 1 to 65535")]
    BadPort,
}

impl<'a> Uri<'a> {
    /// Parses a URI.
    ///
    /// # Errors
    /// Fails if the text is not a URI, or is a SIP URI with an invalid host or port.
    pub fn parse(raw: &'a str) -> Result<Self, UriError> {
        let marks = UriMarks::find(raw)?;
        let colon = marks.colon.ok_or(UriError::NoScheme)?;
        let scheme = piece(raw, 0, colon);
        let rest = piece(raw, colon + 1, raw.len());
        if !is_scheme(scheme) || rest.is_empty() {
            return Err(UriError::NoScheme);
        }
        if is_sip_scheme(scheme) {
            Self::parse_sip(raw, scheme, colon + 1, &marks)
        } else {
            Ok(Self::opaque(raw, scheme, rest))
        }
    }

    /// Returns whether two SIP URIs have the same user and host. Parameters and escaping are
    /// ignored, and so is the port unless both URIs have one. This is looser than RFC 3261 section
    /// 19.1.4.
    #[must_use]
    pub fn is_equivalent(&self, other: &Self) -> bool {
        let user =
            |uri: &Self| percent_decode_str(uri.user.unwrap_or_default()).collect::<Vec<_>>();
        let same_port = self.port.zip(other.port).is_none_or(|(one, other)| one == other);
        self.is_sip()
            && other.is_sip()
            && self.host.eq_ignore_ascii_case(other.host)
            && same_port
            && user(self) == user(other)
    }

    fn parse_sip(
        raw: &'a str,
        scheme: &'a str,
        start: usize,
        marks: &UriMarks,
    ) -> Result<Self, UriError> {
        let (userinfo, host_start) = match marks.at {
            Some(at) if at == start || marks.second_at => return Err(UriError::BadHost),
            Some(at) => (Some(piece(raw, start, at)), at + 1),
            None => (None, start),
        };
        let (user, password) = match userinfo.map(|text| (text, cut(text, b':'))) {
            None => (None, None),
            Some((text, None)) => (Some(text), None),
            Some((_, Some((user, password)))) => (Some(user), Some(password)),
        };
        let question = marks.question.unwrap_or(raw.len());
        let semicolon = marks.semicolon.unwrap_or(question);
        let (host, port) = split_host_port(piece(raw, host_start, semicolon))?;
        let params = piece(raw, semicolon, question);
        let headers = marks.question.map(|question| piece(raw, question + 1, raw.len()));
        Ok(Self { raw, scheme, user, password, host, port, params, headers })
    }

    fn opaque(raw: &'a str, scheme: &'a str, rest: &'a str) -> Self {
        let (user, params) = split_before(rest, b';');
        Self {
            raw,
            scheme,
            user: Some(user),
            password: None,
            host: "",
            port: None,
            params,
            headers: None,
        }
    }

    /// Returns whether the scheme is `sip` or `sips`.
    #[must_use]
    pub fn is_sip(&self) -> bool {
        is_sip_scheme(self.scheme)
    }

    /// Returns a parameter's value, still escaped. The value is empty for a flag such as `lr`.
    #[must_use]
    pub fn param(&self, name: &str) -> Option<&'a str> {
        self.params.split(';').skip(1).find_map(|param| {
            let (found, value) = param.split_once('=').unwrap_or((param, ""));
            found.eq_ignore_ascii_case(name).then_some(value)
        })
    }

    /// Returns whether the URI identifies a loose router (RFC 3261 section 16.12).
    #[must_use]
    pub fn is_loose_router(&self) -> bool {
        self.param("lr").is_some()
    }

    /// Returns the host as an IP address, if it is one.
    #[must_use]
    pub fn host_ip(&self) -> Option<IpAddr> {
        host_ip(self.host)
    }
}

/// The positions of the delimiters in a URI.
#[derive(Default)]
struct UriMarks {
    /// The first colon, which ends the scheme.
    colon: Option<usize>,
    /// The first at sign, which ends the user part.
    at: Option<usize>,
    second_at: bool,
    /// The first semicolon after the user part and before the question mark.
    semicolon: Option<usize>,
    /// The first question mark after the user part, which may itself contain question marks.
    question: Option<usize>,
}

impl UriMarks {
    fn find(raw: &str) -> Result<Self, UriError> {
        let mut marks = Self::default();
        for (index, byte) in raw.bytes().enumerate() {
            if is_forbidden_in_uri(byte) {
                return Err(UriError::BadCharacter);
            }
            if !is_uri_mark(byte) {
                continue;
            }
            match byte {
                b':' if marks.colon.is_none() => marks.colon = Some(index),
                b'@' if marks.at.is_some() => marks.second_at = true,
                b'@' => {
                    marks.at = Some(index);
                    marks.semicolon = None;
                    marks.question = None;
                }
                b'?' if marks.question.is_none() => marks.question = Some(index),
                b';' if marks.semicolon.is_none() && marks.question.is_none() => {
                    marks.semicolon = Some(index);
                }
                _ => {}
            }
        }
        Ok(marks)
    }
}

/// Returns `text[start..end]`, where both offsets are at ASCII delimiters.
fn piece(text: &str, start: usize, end: usize) -> &str {
    text.get(start..end).unwrap_or_default()
}

/// Parses a host as an IP address, with or without brackets.
pub(super) fn host_ip(host: &str) -> Option<IpAddr> {
    let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    bare.parse().ok()
}

/// Splits `host[:port]`, the host being a name, an IPv4 address or an IPv6 address in brackets.
pub(super) fn split_host_port(text: &str) -> Result<(&str, Option<u16>), UriError> {
    let (host, rest) = if text.starts_with('[') {
        let end = text.find(']').ok_or(UriError::BadHost)?;
        let (host, rest) = text.split_at_checked(end + 1).ok_or(UriError::BadHost)?;
        let address = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
        if address.is_none_or(|address| address.parse::<Ipv6Addr>().is_err()) {
            return Err(UriError::BadHost);
        }
        (host, rest)
    } else {
        let (host, rest) = split_before(text, b':');
        if host.is_empty() || !host.bytes().all(is_host_byte) {
            return Err(UriError::BadHost);
        }
        (host, rest)
    };
    let Some(port) = rest.strip_prefix(':') else {
        return if rest.is_empty() { Ok((host, None)) } else { Err(UriError::BadHost) };
    };
    Ok((host, Some(parse_port(port).ok_or(UriError::BadPort)?)))
}

/// Parses a port from 1 to 65535.
pub(super) fn parse_port(text: &str) -> Option<u16> {
    let port = u16::try_from(number(text.as_bytes())?).ok()?;
    (port > 0).then_some(port)
}

fn is_sip_scheme(scheme: &str) -> bool {
    scheme.eq_ignore_ascii_case("sip") || scheme.eq_ignore_ascii_case("sips")
}

fn is_scheme(scheme: &str) -> bool {
    scheme.bytes().all(is_token_byte)
        && scheme.starts_with(|first: char| first.is_ascii_alphabetic())
}

/// Splits before the first occurrence of the ASCII byte `at`. The inputs are short, so a plain loop
/// is fastest.
fn split_before(text: &str, at: u8) -> (&str, &str) {
    let middle = text.bytes().position(|byte| byte == at).unwrap_or(text.len());
    text.split_at_checked(middle).unwrap_or((text, ""))
}

/// Splits around the first occurrence of the ASCII byte `at`.
fn cut(text: &str, at: u8) -> Option<(&str, &str)> {
    let middle = text.bytes().position(|byte| byte == at)?;
    Some((text.get(..middle)?, text.get(middle + 1..)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_all_parts_of_a_sip_uri() {
        let uri = Uri::parse("sip:+49;x=1?y:secret@[2001:db8::1]:5070;transport=udp;lr?Subject=hi")
            .unwrap();
        assert_eq!(uri.scheme, "sip");
        assert_eq!((uri.user, uri.password), (Some("+49;x=1?y"), Some("secret")));
        assert_eq!((uri.host, uri.port), ("[2001:db8::1]", Some(5070)));
        assert_eq!(uri.host_ip(), Some("2001:db8::1".parse().unwrap()));
        assert_eq!((uri.param("Transport"), uri.param("maddr")), (Some("udp"), None));
        assert!(uri.is_sip() && uri.is_loose_router());
        assert_eq!(uri.headers, Some("Subject=hi"));
    }

    #[test]
    fn parses_a_uri_with_only_a_host() {
        let uri = Uri::parse("SIPS:example.com").unwrap();
        assert!(uri.is_sip());
        assert_eq!(
            (uri.user, uri.host, uri.port, uri.host_ip()),
            (None, "example.com", None, None)
        );
    }

    #[test]
    fn parameters_end_at_the_question_mark() {
        let uri = Uri::parse("sip:h;lr?a=;x=1?").unwrap();
        assert_eq!((uri.host, uri.params, uri.headers), ("h", ";lr", Some("a=;x=1?")));
        let uri = Uri::parse("sip:h?a=;x=1").unwrap();
        assert_eq!((uri.host, uri.params, uri.headers), ("h", "", Some("a=;x=1")));
        let uri = Uri::parse("sip:u;x?y@h;lr").unwrap();
        assert_eq!((uri.user, uri.params, uri.headers), (Some("u;x?y"), ";lr", None));
    }

    #[test]
    fn other_schemes_are_opaque() {
        let uri = Uri::parse("tel:+1-201-555-0123;phone-context=example.com").unwrap();
        assert_eq!((uri.user, uri.host), (Some("+1-201-555-0123"), ""));
        assert_eq!(uri.param("phone-context"), Some("example.com"));
        assert_eq!(Uri::parse("urn:service:sos").unwrap().user, Some("service:sos"));
        assert_eq!(Uri::parse("soap.beep://192.0.2.103:3002").unwrap().scheme, "soap.beep");
    }

    #[test]
    fn rejects_malformed_uris() {
        for (text, error) in [
            ("", UriError::NoScheme),
            ("sip:", UriError::NoScheme),
            ("example.com", UriError::NoScheme),
            ("1sip:a@b", UriError::NoScheme),
            ("sip:a b@c", UriError::BadCharacter),
            ("<sip:a@b>", UriError::BadCharacter),
            ("sip:a@", UriError::BadHost),
            ("sip:a@b@c", UriError::BadHost),
            ("sip:@c", UriError::BadHost),
            ("sip:a@[::g]", UriError::BadHost),
            ("sip:a@[::1]x", UriError::BadHost),
            ("sip:a@[::1", UriError::BadHost),
            ("sip:a@h,i", UriError::BadHost),
            ("sip:a?b@", UriError::BadHost),
            ("sip:?b", UriError::BadHost),
            ("sip:;lr", UriError::BadHost),
            ("sip:a@b:", UriError::BadPort),
            ("sip:a@b:0", UriError::BadPort),
            ("sip:a@b:65536", UriError::BadPort),
        ] {
            assert_eq!(Uri::parse(text), Err(error), "{text}");
        }
    }
}

//! The subset of the SIP grammar that the user agent needs (RFC 3261 section 25): parameters,
//! name-addr, SIP URIs with IP addresses, and the origin of a session description.

use std::net::{IpAddr, SocketAddr};

/// The port of a SIP URI or Via that names none.
const DEFAULT_PORT: u16 = 5060;

/// Returns a header parameter of a name-addr or Via, or an empty string if it has no value. URI
/// parameters inside angle brackets are ignored.
pub(crate) fn param<'a>(value: &'a str, name: &str) -> Option<&'a str> {
    let outside = value.rsplit_once('>').map_or(value, |(_, rest)| rest);
    uri_param(outside, name)
}

/// A parameter of a bare URI, or of what follows a name-addr.
pub(super) fn uri_param<'a>(uri: &'a str, name: &str) -> Option<&'a str> {
    uri.split(';').skip(1).find_map(|part| {
        let (key, value) = part.split_once('=').unwrap_or((part, ""));
        key.trim().eq_ignore_ascii_case(name).then_some(value.trim())
    })
}

/// The URI of a name-addr or addr-spec.
pub(super) fn uri(value: &str) -> &str {
    match value.split_once('<') {
        Some((_, rest)) => rest.split_once('>').map_or(rest, |(uri, _)| uri).trim(),
        None => value.split(';').next().unwrap_or(value).trim(),
    }
}

/// The user part of a SIP URI.
pub(super) fn user(uri: &str) -> Option<&str> {
    let (user, _) = without_scheme(uri)?.split_once('@')?;
    Some(user.split(';').next().unwrap_or(user))
}

/// The numeric address that a SIP URI points at.
pub(super) fn address(uri: &str) -> Option<SocketAddr> {
    let rest = without_scheme(uri)?;
    let host = rest.rsplit_once('@').map_or(rest, |(_, host)| host);
    host_port(host.split([';', '?']).next()?)
}

/// Parses an IP address with an optional port.
pub(super) fn host_port(text: &str) -> Option<SocketAddr> {
    let text = text.trim();
    if let Ok(address) = text.parse() {
        return Some(address);
    }
    let host = text.trim_start_matches('[').trim_end_matches(']');
    Some(SocketAddr::new(host.parse::<IpAddr>().ok()?, DEFAULT_PORT))
}

/// The `sent-by` of a Via.
pub(super) fn sent_by(via: &str) -> Option<SocketAddr> {
    let (_, rest) = via.trim().split_once(char::is_whitespace)?;
    host_port(rest.split(';').next()?)
}

/// Splits a header value at its commas, except those in quotes or angle brackets.
pub(super) fn split_list(value: &str) -> Vec<&str> {
    let mut quoted = false;
    let mut escaped = false;
    let mut angle = false;
    let mut start = 0;
    let mut parts = Vec::new();
    for (at, c) in value.char_indices() {
        match c {
            _ if escaped => escaped = false,
            '\\' if quoted => escaped = true,
            '"' => quoted = !quoted,
            '<' if !quoted => angle = true,
            '>' if !quoted => angle = false,
            ',' if !quoted && !angle => {
                parts.push(value[start..at].trim());
                start = at + 1;
            }
            _ => {}
        }
    }
    parts.push(value[start..].trim());
    parts
}

/// Returns the address of the first audio stream of a session description.
#[must_use]
pub fn audio_address(sdp: &[u8]) -> Option<SocketAddr> {
    let text = std::str::from_utf8(sdp).ok()?;
    let word = |key, n| text.lines().find(|line| line.starts_with(key))?.split(' ').nth(n);
    Some(SocketAddr::new(word("c=", 2)?.parse().ok()?, word("m=audio ", 1)?.parse().ok()?))
}

/// The only SRTP crypto suite that the peers support (RFC 4568 section 6.2).
pub(super) const SUITE: &str = "AES_CM_128_HMAC_SHA1_80";

/// Returns the tag and the key in Base64 for `AES_CM_128_HMAC_SHA1_80`, if a session description
/// requires SRTP.
#[must_use]
pub fn sdes(sdp: &[u8]) -> Option<(&str, &str)> {
    let text = std::str::from_utf8(sdp).ok().filter(|text| text.contains(" RTP/SAVP "))?;
    text.lines().find_map(|line| {
        let (tag, rest) = line.strip_prefix("a=crypto:")?.split_once(' ')?;
        let parameters = rest.strip_prefix(SUITE)?.strip_prefix(" inline:")?;
        Some((tag, parameters.split(['|', ' ']).next()?))
    })
}

/// Returns the lines of a session description other than its origin and the switch's hold.
pub(crate) fn streams(sdp: &[u8]) -> Vec<&[u8]> {
    let is_kept = |line: &&[u8]| !line.starts_with(b"o=") && !line.starts_with(b"a=inactive");
    sdp.split(|byte| *byte == b'\n').filter(is_kept).collect()
}

/// Returns what identifies the origin of a session description, and its version.
pub(super) fn origin(sdp: &[u8]) -> Option<([&str; 3], u64)> {
    let line = std::str::from_utf8(sdp).ok()?.lines().find_map(|line| line.strip_prefix("o="))?;
    let mut fields = line.splitn(4, ' ');
    let user = fields.next()?;
    let session = fields.next()?;
    let version = fields.next()?;
    Some(([user, session, fields.next()?], version.parse().ok()?))
}

fn without_scheme(uri: &str) -> Option<&str> {
    let (scheme, rest) = uri.split_once(':')?;
    scheme.eq_ignore_ascii_case("sip").then_some(rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_parameters_outside_the_brackets_only() {
        let value = "\"x\" <sip:a@127.0.0.1;tag=no>;q=1; Tag=yes";
        assert_eq!(param(value, "tag"), Some("yes"));
        assert_eq!(param("SIP/2.0/UDP 127.0.0.1;rport;branch=z9", "rport"), Some(""));
        assert_eq!(param("SIP/2.0/UDP 127.0.0.1;rport;branch=z9", "branch"), Some("z9"));
    }

    #[test]
    fn reads_uris() {
        assert_eq!(uri("<sip:a@127.0.0.1;lr>;x=y"), "sip:a@127.0.0.1;lr");
        assert_eq!(uri("sip:a@127.0.0.1;tag=1"), "sip:a@127.0.0.1");
        assert_eq!(user("sip:+49@127.0.0.1"), Some("+49"));
        assert_eq!(address("sip:a@127.0.0.1;lr"), "127.0.0.1:5060".parse().ok());
        assert_eq!(address("sip:[::1]:5070;lr"), "[::1]:5070".parse().ok());
        assert_eq!(sent_by("SIP/2.0/UDP 127.0.0.1:77;branch=1"), "127.0.0.1:77".parse().ok());
    }

    #[test]
    fn finds_the_key_of_the_supported_suite_only_if_srtp_is_required() {
        let sdp = "m=audio 4000 RTP/SAVP 0\r\na=crypto:1 AEAD_AES_128_GCM inline:other\r\n\
                   a=crypto:2 AES_CM_128_HMAC_SHA1_80 inline:key|2^31\r\n";
        assert_eq!(sdes(sdp.as_bytes()), Some(("2", "key")));
        assert_eq!(sdes(sdp.replace("SAVP", "AVP").as_bytes()), None);
    }

    #[test]
    fn splits_lists_at_the_right_commas() {
        assert_eq!(split_list(r#""a, \"b" <sip:a@h,x>, <sip:b>"#).len(), 2);
    }
}

//! Header fields that a URI carries after its `?` (RFC 3261 section 19.1.1).

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

use crate::message::Uri;

/// Strips the headers that a Contact or route URI may carry. They are not allowed in a Request-URI
/// (RFC 3261 section 19.1.1), and the peer would reject our ACK and BYE.
pub fn as_request_uri(uri: &str) -> &str {
    let headers = Uri::parse(uri).ok().and_then(|uri| uri.headers);
    let without = headers.and_then(|headers| uri.strip_suffix(headers)?.strip_suffix('?'));
    without.unwrap_or(uri)
}

/// Decodes percent escapes. Returns `None` if an escape is malformed or the result is not UTF-8.
pub fn unescaped(text: &str) -> Option<String> {
    // The library passes malformed escapes through unchanged.
    let is_escape = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    if !text.split('%').skip(1).all(is_escape) {
        return None;
    }
    percent_decode_str(text).decode_utf8().ok().map(String::from)
}

/// Percent-encodes the value of a header field in a URI.
pub fn escaped(text: &str) -> String {
    utf8_percent_encode(text, ESCAPED).to_string()
}

/// Everything except the `unreserved` characters of RFC 3261 section 25.1.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'!')
    .remove(b'~')
    .remove(b'*')
    .remove(b'\'')
    .remove(b'(')
    .remove(b')');

//! The headers of a REFER: Refer-To (RFC 3515), Referred-By (RFC 3892) and Refer-Sub (RFC 4488).

use super::in_uri::{as_request_uri, unescaped};
use crate::message::{Address, HeaderName, Message, Uri};

/// The maximum size of a Referred-By that is passed on. That of Teams has up to 400 bytes.
const MAX_REFERRER_BYTES: usize = 1_024;

/// Returns the Request-URI that a REFER names, unless it asks for another method than INVITE.
pub fn target(refer: &Message) -> Option<&str> {
    let uri = Uri::parse(Address::parse(refer.header(HeaderName::ReferTo)?).ok()?.uri).ok()?;
    let is_call = uri.param("method").is_none_or(|method| method == "INVITE");
    is_call.then(|| as_request_uri(uri.raw))
}

/// Returns the value of the `Replaces` URI header of a Refer-To.
pub fn replaces_in(refer_to: &[u8]) -> Option<String> {
    let uri = Uri::parse(Address::parse(refer_to).ok()?.uri).ok()?;
    let mut fields = uri.headers?.split('&').filter_map(|field| field.split_once('='));
    let (_, value) = fields.find(|(name, _)| name.eq_ignore_ascii_case("Replaces"))?;
    // Control characters would allow header injection.
    unescaped(value).filter(|value| !value.contains(char::is_control))
}

/// Returns the value of a REFER's Referred-By and its URI, if it can be copied into an INVITE (RFC 3892
/// section 3).
pub fn referrer(refer: &Message) -> Option<(&str, &str)> {
    let value = std::str::from_utf8(refer.header(HeaderName::ReferredBy)?).ok()?.trim();
    let is_plain = value.len() <= MAX_REFERRER_BYTES && !value.contains(char::is_control);
    let address = Address::parse(value.as_bytes()).ok().filter(|_| is_plain)?;
    Some((value, address.uri))
}

/// Returns whether the sender of a REFER wants NOTIFYs (RFC 4488).
pub fn is_subscribed(refer: &Message) -> bool {
    let is_false = |value: &[u8]| value.trim_ascii().to_ascii_lowercase().starts_with(b"false");
    !refer.header_named("Refer-Sub").is_some_and(is_false)
}

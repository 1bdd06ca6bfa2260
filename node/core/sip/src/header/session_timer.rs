//! Session-Expires and Min-SE (RFC 4028 sections 4 and 5).

use crate::message::{HeaderName, Message};

/// Returns the Session-Expires interval in seconds.
pub fn expires(message: &Message) -> Option<u32> {
    seconds(message.header(HeaderName::SessionExpires)?)
}

/// Parses the interval in a value of Session-Expires or Min-SE.
pub fn seconds(value: &[u8]) -> Option<u32> {
    let value = std::str::from_utf8(value).ok()?;
    value.split(';').next()?.trim().parse().ok()
}

/// Returns whether the sender of a message supports session timers.
pub fn supports_timers(message: &Message) -> bool {
    let lists = |name| message.list(name).iter().any(|option| option.eq_ignore_ascii_case("timer"));
    lists(HeaderName::Supported) || lists(HeaderName::Require) || expires(message).is_some()
}

/// Returns the headers of an in-dialog request that refreshes the session.
pub fn refresh_fields(expires_s: u64, refresher: &str) -> Vec<(HeaderName, Vec<u8>)> {
    let expires = format!("{expires_s};refresher={refresher}").into();
    vec![(HeaderName::Supported, "timer".into()), (HeaderName::SessionExpires, expires)]
}

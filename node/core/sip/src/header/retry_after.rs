//! Retry-After (RFC 3261 section 20.33).

use crate::message::{HeaderName, Message};

/// Parses the seconds of Retry-After, ignoring any comment or parameters.
pub fn seconds(message: &Message) -> Option<u32> {
    let value = std::str::from_utf8(message.header(HeaderName::RetryAfter)?).ok()?;
    let digits = value.trim_start().split(|c: char| !c.is_ascii_digit()).next()?;
    digits.parse().ok()
}

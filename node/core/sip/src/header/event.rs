//! Event and Subscription-State (RFC 6665 section 8.2).

use crate::message::{HeaderName, Message};

/// Returns the event package of a request, which is empty without an Event header. Returns `None` if
/// it names several, because its recipient might act on another one than the switch has checked.
pub fn event_package(message: &Message) -> Option<&str> {
    let mut values = message.header_values(HeaderName::Event);
    let is_list =
        values.next().is_some_and(|header| header.contains(&b',')) || values.next().is_some();
    (!is_list).then(|| token_and(message, HeaderName::Event, "").0)
}

/// Splits the value of a header such as Event into its first token and one of its parameters.
pub fn token_and<'a>(
    message: &'a Message,
    name: HeaderName,
    parameter: &str,
) -> (&'a str, Option<&'a str>) {
    let value = message.header(name).and_then(|bytes| std::str::from_utf8(bytes).ok());
    let mut parts = value.unwrap_or_default().split(';').map(str::trim);
    let token = parts.next().unwrap_or_default();
    let found = parts
        .filter_map(|part| part.split_once('='))
        .find(|pair| pair.0.trim().eq_ignore_ascii_case(parameter));
    (token, found.map(|(_, value)| value.trim()))
}

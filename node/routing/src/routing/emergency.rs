//! The definition of an emergency call. [`Routing::screen`] applies it, and the admission carries
//! the result to everything that treats such calls differently.
//!
//! Invariant: only the called number, the configuration and the route decide. No header or URI
//! parameter lets a caller claim the status.

use std::sync::Arc;

use super::{Dialled, Route, Routing};
use crate::CallOrigin;

impl Routing {
    /// Adds emergency numbers: exact numbers, and prefixes with a trailing `*`.
    #[must_use]
    pub fn with_emergency_numbers(self, emergency_numbers: Vec<String>) -> Self {
        Self { emergency_numbers: Arc::new(emergency_numbers), ..self }
    }

    /// Returns whether a call to `uri`, as it is after the inbound rules, is an emergency call: one
    /// to `urn:service:sos`, 112, 911 or a configured number, or to exactly the prefix of an
    /// emergency route.
    #[must_use]
    pub fn is_emergency(&self, uri: &str, origin: &CallOrigin<'_>) -> bool {
        self.is_emergency_by(uri, |number| {
            self.route_of(number, origin)
                .is_some_and(|resolved| resolved.route.is_emergency(number))
        })
    }

    /// Returns whether `uri` is an emergency number for some caller. This is for screening messages
    /// before their sender is known, so it ignores inbound rules and route conditions.
    #[must_use]
    pub fn is_emergency_number(&self, uri: &str) -> bool {
        self.is_emergency_by(uri, |number| {
            self.routes_of(number).any(|resolved| resolved.route.is_emergency(number))
        })
    }

    fn is_emergency_by(&self, uri: &str, has_route: impl FnOnce(&str) -> bool) -> bool {
        let Some(number) = Dialled::of(uri).map(|dialled| dialled.number()) else {
            return is_sos(uri);
        };
        self.is_listed_emergency(&number) || has_route(&number)
    }

    /// Returns whether a number is an emergency number whichever route it takes.
    pub(super) fn is_listed_emergency(&self, number: &str) -> bool {
        let mut listed = self.emergency_numbers.iter().map(String::as_str).chain(EMERGENCY_NUMBERS);
        listed.any(|pattern| match pattern.strip_suffix('*') {
            Some(prefix) => covers(prefix, number),
            None => number == pattern,
        })
    }

    /// Returns the number to dial for `urn:service:sos`, preferring one that has an emergency
    /// route, and then one that has any route.
    pub(super) fn sos(&self, origin: &CallOrigin<'_>) -> &str {
        let is_served = |number: &&str| {
            self.route_of(number, origin).is_some_and(|resolved| resolved.route.emergency)
        };
        let routes = self.routes.iter().filter(|resolved| resolved.route.emergency);
        let mut numbers = EMERGENCY_NUMBERS
            .into_iter()
            .chain(routes.map(|resolved| resolved.route.prefix.as_str()));
        let [first, ..] = EMERGENCY_NUMBERS;
        let listed = self.emergency_numbers.iter().filter(|number| !number.ends_with('*'));
        let mut all = EMERGENCY_NUMBERS.into_iter().chain(listed.map(String::as_str));
        let has_route = |number: &&str| self.route_of(number, origin).is_some();
        numbers.find(is_served).or_else(|| all.find(has_route)).unwrap_or(first)
    }
}

impl Route {
    /// Longer numbers also take the route, but as ordinary calls.
    pub(super) fn is_emergency(&self, number: &str) -> bool {
        self.emergency && !number.is_empty() && number == self.prefix
    }
}

/// Returns whether the pattern `prefix*` applies to `number`. 911 is also a prefix of 911123456789,
/// but a carrier would deliver that as an ordinary call to Delhi.
fn covers(prefix: &str, number: &str) -> bool {
    let is_short_code = (1..=SHORT_CODE_DIGITS).contains(&prefix.len()) && !prefix.starts_with('+');
    number.starts_with(prefix) && !(is_short_code && number.len() >= FULL_NUMBER_DIGITS)
}

/// Returns true for the emergency service URN and its sub-services (RFC 5031). Phones send it when
/// they do not know the local emergency number.
pub(super) fn is_sos(request_uri: &str) -> bool {
    let (head, rest) = request_uri.split_at_checked(SOS.len()).unwrap_or_default();
    head.eq_ignore_ascii_case(SOS) && (rest.is_empty() || rest.starts_with(['.', ';', '?']))
}

const SOS: &str = "urn:service:sos";

/// The numbers that always count, as on every mobile phone (3GPP TS 22.101 section 10.1.1).
pub const EMERGENCY_NUMBERS: [&str; 2] = ["112", "911"];

/// Maximum length of a short code. An emergency short code is never translated.
pub(super) const SHORT_CODE_DIGITS: usize = 6;

/// A number of this length is a full phone number, not a short code with mistyped extra digits.
const FULL_NUMBER_DIGITS: usize = 10;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_prefixes_and_service_urns_are_matched() {
        let routing = Routing::default().with_emergency_numbers(vec!["110".into(), "0118*".into()]);
        let yes = "sip:112@h sips:110;phone-context=+49@h tel:911 sip:1-1.0@h sip:%31%310@h \
                   sip:0118999@h urn:service:sos URN:service:sos.fire";
        let no = "sip:1120@h sip:+112@h sip:112 sip:alice@112 sip:0118123456789@h sip:900;x=112@h \
                  sip:900:112@h sip:900@h;sos urn:service:sosial urn:service:counseling";
        for (uris, expected) in [(yes, true), (no, false)] {
            for uri in uris.split(' ') {
                assert_eq!(routing.is_emergency(uri, &CallOrigin::default()), expected, "{uri}");
                assert_eq!(routing.is_emergency_number(uri), expected, "{uri}");
            }
        }
    }
}

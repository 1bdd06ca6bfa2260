//! The phone number in a URI.

/// Returns a URI with its phone number normalized, or `None` if that changes nothing. The dots and
/// hyphens of a name or an IP address are not separators.
pub(crate) fn with_normalized_number(uri: &str) -> Option<String> {
    let (scheme, rest) = uri.split_once(':')?;
    let user = user_of(uri);
    let has_user = rest.contains('@') || scheme.eq_ignore_ascii_case("tel");
    let rest = rest.strip_prefix(user)?;
    // A long password would push the `@` out of a bounded URI, and then pass for part of the number.
    let after_password =
        rest.find('@').filter(|_| rest.starts_with(':')).and_then(|at| rest.get(at..));
    if !has_user || (after_password.is_none() && !user.contains(['-', '.', '(', ')', '%'])) {
        return None;
    }
    let number = crate::normalized(user);
    let is_number = crate::DialedNumber::new(&number).is_number();
    let is_changed = number != user || after_password.is_some();
    (is_number && is_changed)
        .then(|| format!("{scheme}:{number}{}", after_password.unwrap_or(rest)))
}

/// Returns the user part of a URI, normalized if it is a phone number.
#[must_use]
pub fn plain_number(uri: &str) -> String {
    user_of(with_normalized_number(uri).as_deref().unwrap_or(uri)).to_owned()
}

/// Returns the user part of a URI without its password and parameters, or else its host and port.
#[must_use]
pub fn user_of(uri: &str) -> &str {
    let rest = uri.split_once(':').map_or(uri, |(_, rest)| rest);
    match rest.split_once('@') {
        Some((user, _)) => user.split([';', ':']).next().unwrap_or(user),
        None => rest.split([';', '?']).next().unwrap_or(rest),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_is_the_user_part_of_the_uri() {
        for (uri, number) in [
            ("sip:+4930123@192.0.2.1:5060;user=phone", "+4930123"),
            ("tel:+4930123;phone-context=x", "+4930123"),
            ("sips:alice@example.com", "alice"),
            ("sip:+4930123:secret@192.0.2.1:5060", "+4930123"),
            ("sip:192.0.2.1", "192.0.2.1"),
            ("sip:[2001:db8::1]:5060?a=b", "[2001:db8::1]:5060"),
            ("", ""),
        ] {
            assert_eq!(user_of(uri), number, "{uri}");
        }
    }

    #[test]
    fn only_phone_numbers_are_normalized() {
        for (uri, normalized) in [
            ("sip:+8-8(2)1234567@h;user=phone", Some("sip:+8821234567@h;user=phone")),
            ("sip:%2B8%382.1;isub=1-2@h", Some("sip:+8821;isub=1-2@h")),
            ("tel:+1-201-555-0123", Some("tel:+12015550123")),
            ("sip:+882-1234567:x@h:5060", Some("sip:+8821234567@h:5060")),
            ("sip:+8821234567:x@h", Some("sip:+8821234567@h")),
            ("sip:+8821234567@h", None),
            ("sip:mary-ann.smith@h", None),
            ("sip:192.0.2.1", None),
        ] {
            assert_eq!(with_normalized_number(uri).as_deref(), normalized, "{uri}");
        }
    }
}

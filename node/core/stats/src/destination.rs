//! Maps a dialed number to its destination prefix. The set of prefixes is bounded, and a prefix is
//! too short to identify a person.

use holdline_model::{Name, country_code_digits, international, normalized};

/// Returns the number's country code (ITU-T E.164), or its route's prefix if that is longer. A
/// national number with a leading 0 yields its first three digits.
#[must_use]
pub fn destination(number: &str, route: Option<&str>) -> Name {
    // A CDR has the number as dialed, possibly with visual separators (RFC 3966 section 5.1.1).
    let number = &*normalized(number);
    let rest = international(number);
    let digits = rest.bytes().take_while(u8::is_ascii_digit).count();
    if digits == 0 {
        return "(names)".into();
    }
    let routed = route.filter(|prefix| number.starts_with(prefix)).map_or(0, str::len);
    let routed = routed.saturating_sub(number.len() - rest.len()).min(MAX_DIGITS);
    let prefix = &rest[..country_code_digits(rest.as_bytes()).max(routed).min(digits)];
    if rest.len() < number.len() { ["+", prefix].concat().into() } else { prefix.into() }
}

const MAX_DIGITS: usize = 5;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn is_only_ever_the_country_code_or_the_route_prefix() {
        for (number, route, expected) in [
            ("+33612345678", None, "+33"),
            ("+33612345678", Some("france"), "+33"),
            ("0033612345678", Some("00336"), "+336"),
            ("+33612345678", Some("+33612345678"), "+33612"),
            ("+14155550100", Some("+"), "+1"),
            ("011%333612345678", None, "+33"),
            ("+353123456", None, "+353"),
            ("+4-9(30)123", Some("+4930"), "+4930"),
            ("4969123", None, "49"),
            ("0301234", None, "030"),
            ("+3é\u{1b}[2J", Some("+3é"), "+3"),
            ("alice", Some("alice"), "(names)"),
            ("", None, "(names)"),
        ] {
            assert_eq!(destination(number, route).as_str(), expected, "{number}");
        }
    }
}

//! Telephone numbers in the canonical form of a PASSporT: E.164 digits without `+` (RFC 8224
//! section 8.3).

use holdline_model::DialedNumber;
use holdline_routing::Routing;
use holdline_sip::message::Address;

/// Returns the digits of a telephone number, or `None` for a name.
pub(crate) fn digits(number: &str) -> Option<&str> {
    DialedNumber::new(number).plain_digits().filter(|digits| digits.len() <= MAX_DIGITS)
}

/// Returns the number or name in a value of From, To or P-Asserted-Identity.
pub(crate) fn in_identity(identity: &str) -> String {
    Address::parse(identity.as_bytes())
        .map(|address| Routing::number(address.uri))
        .unwrap_or_default()
}

/// Returns whether a number that a peer sent is `canonical`. The only national format that is
/// recognized without number rules is that of North America, which has ten digits.
pub(crate) fn is_same(number: &str, canonical: &str) -> bool {
    digits(number) == Some(canonical)
        || (number.len() == 10 && canonical.strip_prefix('1') == Some(number))
}

/// Returns whether `number` is `canonical` in any format that number rules produce: national, or
/// with an international or technical prefix.
pub(crate) fn is_format_of(number: &str, canonical: &str) -> bool {
    let national = number.trim_start_matches('0');
    let is_long = national.len().min(canonical.len()) >= MIN_NATIONAL_DIGITS;
    let is_part = canonical.ends_with(national) || number.ends_with(canonical);
    is_same(number, canonical) || (is_long && is_part && !number.starts_with('+'))
}

/// Returns whether a verifier can derive `canonical` from `number`, which is so for the national
/// and the international format. It cannot remove any other prefix.
pub(crate) fn is_public_format_of(number: &str, canonical: &str) -> bool {
    let significant = number.trim_start_matches(['+', '0']);
    number.strip_prefix("011") == Some(canonical)
        || (!significant.is_empty() && canonical.ends_with(significant))
}

/// Returns the canonical form of a number that we send. `known` are the numbers from which rules
/// may have derived it.
pub(crate) fn canonical<'a>(number: &'a str, known: &[&'a str]) -> Option<&'a str> {
    let mut known = known.iter().filter_map(|known| digits(known.strip_prefix('+')?));
    known.find(|known| is_format_of(number, known)).or_else(|| digits(number))
}

/// E.164 allows 15 digits. Numbers with a prefix are longer.
const MAX_DIGITS: usize = 24;

/// A shorter number could be the end of another one by chance.
const MIN_NATIONAL_DIGITS: usize = 7;

//! Masks phone numbers wherever they appear, including free text.
//!
//! A number is any run of six or more digits, which separators may interrupt. At most its first five
//! digits stay visible, and never its last four: `+4930123456` becomes `+49301xxxxx`.

use std::net::Ipv4Addr;

use serde_json::Value;

/// Masks every string in a JSON value. `key` is the field that the value belongs to.
pub(super) fn json(key: &str, value: &mut Value) {
    match value {
        Value::Object(fields) => fields.iter_mut().for_each(|(key, value)| json(key, value)),
        Value::Array(items) => items.iter_mut().for_each(|item| json(key, item)),
        Value::String(string) if !is_plain(key, string) => *string = text(string),
        Value::String(_) | Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

/// Returns whether a field is an id, a cursor or an amount of money.
fn is_plain(key: &str, value: &str) -> bool {
    let is_digits = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    let parts = value.trim_start_matches('-').split_once('.');
    match key {
        "id" | "call" | "next" => true,
        // A SIP Call-ID has the same key, and may contain a number.
        "call_id" if value.parse::<holdline_model::CallId>().is_ok() => true,
        "from" | "to" => false,
        _ if ["caller", "callee", "party"].iter().any(|suffix| key.ends_with(suffix)) => false,
        _ => parts.is_some_and(|(whole, fraction)| is_digits(whole) && is_digits(fraction)),
    }
}

/// Masks the numbers in a text. ASCII text keeps its length.
pub(super) fn text(text: &str) -> String {
    let mut masked = String::with_capacity(text.len());
    for line in text.split_inclusive('\n') {
        // An SDP media line has a port and payload types.
        let mut rest = if line.starts_with("m=") { "" } else { line };
        masked.push_str(&line[..line.len() - rest.len()]);
        while let Some(start) = rest.find(char::is_numeric) {
            masked.push_str(&rest[..start]);
            rest = &rest[start..];
            let plain = address_or_date(rest);
            let (run, after) = rest.split_at(plain.unwrap_or_else(|| run_length(rest)));
            let digits = run.chars().filter(|character| character.is_numeric()).count();
            let is_number = plain.is_none() && digits >= MIN_DIGITS;
            let mut shown = if is_number { MAX_SHOWN.min(digits - MIN_MASKED) } else { digits };
            masked.extend(run.chars().map(|character| match (character.is_numeric(), shown) {
                (false, _) => character,
                (true, 0) => 'x',
                (true, _) => {
                    shown -= 1;
                    character
                }
            }));
            rest = after;
        }
        masked.push_str(rest);
    }
    masked
}

/// Returns the length of the digits and separators that `text` starts with.
fn run_length(text: &str) -> usize {
    let mut end = 0;
    for (at, character) in text.char_indices() {
        if character.is_numeric() {
            if text[..at].ends_with(' ') && address_or_date(&text[at..]).is_some() {
                break;
            }
            end = at + character.len_utf8();
        } else if !"-.()/% ".contains(character) || at - end >= MAX_SEPARATORS {
            break;
        }
    }
    end
}

/// Returns the length of the IPv4 address or the date that `text` starts with.
fn address_or_date(text: &str) -> Option<usize> {
    let token = |separator: char| {
        let end =
            text.find(|character: char| !character.is_ascii_digit() && character != separator);
        text[..end.unwrap_or(text.len())].trim_end_matches(separator)
    };
    let address = token('.');
    let date = token('-');
    let is_date = date.starts_with("20") && date.split('-').map(str::len).eq([4, 2, 2]);
    match address.parse::<Ipv4Addr>() {
        Ok(_) => Some(address.len()),
        Err(_) => is_date.then_some(date.len()),
    }
}

const MIN_DIGITS: usize = 6;
const MAX_SHOWN: usize = 5;
const MIN_MASKED: usize = 4;
/// The most separators between two digits of a number, as in `(030) - 123`.
const MAX_SEPARATORS: usize = 4;

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn numbers_are_masked_in_every_notation() {
        for (plain, masked) in [
            ("sip:+4930123456@192.168.100.200:50600", "sip:+49301xxxxx@192.168.100.200:50600"),
            ("\"+1 (212) 555-0100\" <tel:5550100>", "\"+1 (212) 5xx-xxxx\" <tel:555xxxx>"),
            ("01.23.45.67.89 and 030/123456.", "01.23.4x.xx.xx and 030/12xxxx."),
            ("%34%39%33%30%31%32", "%34%39%3x%xx%xx%xx"),
            ("＋４９３０１２３４５６", "＋４９３０１xxxxx"),
            ("from 4930123456 192.0.2.1", "from 49301xxxxx 192.0.2.1"),
        ] {
            assert_eq!((text(plain).as_str(), text(masked).as_str()), (masked, masked));
        }
    }

    #[test]
    fn addresses_times_and_short_numbers_stay() {
        let sdp = "c=IN IP4 192.168.100.200\r\nm=audio 49170 RTP/AVP 0 8 9 18 101\r\n";
        for plain in [sdp, "2026-12-27T12:15:13.123Z", "486 Busy Here", "sip:1001@h", ""] {
            assert_eq!(text(plain), plain);
        }
    }

    #[test]
    fn ids_and_amounts_stay_in_json() {
        let value = |from: &str, step: &str| json!({"call": "00070000000012345678", "price": "-0.012345678", "from": from, "steps": [step]});
        let mut masked = value("555.0100", "to +4930123456");
        json("", &mut masked);
        assert_eq!(masked, value("555.xxxx", "to +49301xxxxx"));
    }
}

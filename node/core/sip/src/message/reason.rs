//! Default reason phrases. They are derived from rsip's status names by splitting at capital
//! letters, so `BusyHere` becomes `Busy Here`. [`OVERRIDES`] lists the exceptions.

use std::collections::BTreeMap;
use std::sync::LazyLock;

/// Returns the default reason phrase for a status code, or that of its class if the code is
/// unknown.
#[must_use]
pub fn reason_phrase(status: u16) -> &'static str {
    static PHRASES: LazyLock<BTreeMap<u16, String>> = LazyLock::new(all_phrases);
    match PHRASES.get(&status) {
        Some(phrase) => phrase,
        None => match status {
            0..200 => "Progress",
            200..300 => "OK",
            300..400 => "Redirection",
            400..500 => "Request Failure",
            500..600 => "Server Failure",
            600.. => "Global Failure",
        },
    }
}

/// Phrases that cannot be derived from rsip's names.
const OVERRIDES: &[(u16, &str)] = &[
    (200, "OK"),
    (202, "Accepted"),
    (414, "Request-URI Too Long"),
    (416, "Unsupported URI Scheme"),
    (437, "Unsupported Credential"),
    (481, "Call/Transaction Does Not Exist"),
    (504, "Server Time-out"),
    (555, "Push Notification Service Not Supported"),
    (606, "Not Acceptable"),
    (607, "Unwanted"),
    (608, "Rejected"),
];

fn all_phrases() -> BTreeMap<u16, String> {
    let known = (100..700).map(rsip::StatusCode::from).filter(|status| {
        // rsip has no name for these codes.
        !matches!(status, rsip::StatusCode::Other(..))
    });
    let named = known.map(|status| (status.code(), words(&format!("{status:?}"))));
    named.chain(OVERRIDES.iter().map(|(status, phrase)| (*status, (*phrase).to_owned()))).collect()
}

/// Splits `BusyHere` into `Busy Here`. Consecutive capitals stay together.
fn words(name: &str) -> String {
    let mut phrase = String::with_capacity(name.len() + 8);
    let mut after_small = false;
    for letter in name.chars() {
        if letter.is_uppercase() && after_small {
            phrase.push(' ');
        }
        after_small = !letter.is_uppercase();
        phrase.push(letter);
    }
    phrase
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn phrases_match_the_rfcs() {
        for (status, phrase) in [
            (100, "Trying"),
            (180, "Ringing"),
            (183, "Session Progress"),
            (200, "OK"),
            (202, "Accepted"),
            (302, "Moved Temporarily"),
            (400, "Bad Request"),
            (403, "Forbidden"),
            (404, "Not Found"),
            (408, "Request Timeout"),
            (481, "Call/Transaction Does Not Exist"),
            (482, "Loop Detected"),
            (483, "Too Many Hops"),
            (486, "Busy Here"),
            (487, "Request Terminated"),
            (488, "Not Acceptable Here"),
            (491, "Request Pending"),
            (500, "Server Internal Error"),
            (501, "Not Implemented"),
            (503, "Service Unavailable"),
            (504, "Server Time-out"),
            (505, "Version Not Supported"),
            (513, "Message Too Large"),
            (600, "Busy Everywhere"),
            (603, "Decline"),
        ] {
            assert_eq!(reason_phrase(status), phrase);
        }
    }

    #[test]
    fn every_status_has_a_phrase() {
        for status in 0..=u16::MAX {
            assert!(!reason_phrase(status).is_empty());
        }
        assert_eq!(reason_phrase(499), "Request Failure");
    }
}

//! A number with its noun, for messages.

use std::fmt::Display;

/// Returns a number and a noun that agrees with it: `1 voter`, `2 log entries`, `0 addresses`.
///
/// `noun` is singular, and the plural of its last word must be regular.
#[must_use]
pub fn counted(count: impl Display, noun: &str) -> String {
    let count = count.to_string();
    let noun = if count == "1" { noun.to_owned() } else { plural(noun) };
    format!("{count} {noun}")
}

/// Returns the plural of a regular noun.
#[must_use]
pub fn plural(noun: &str) -> String {
    match noun.strip_suffix('y').filter(|stem| !stem.ends_with(['a', 'e', 'o', 'u'])) {
        Some(stem) => format!("{stem}ies"),
        None if ["s", "x", "ch", "sh"].iter().any(|end| noun.ends_with(end)) => format!("{noun}es"),
        None => format!("{noun}s"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_noun_agrees_with_the_number() {
        assert_eq!(
            [0, 1, 2].map(|count| counted(count, "voter")),
            ["0 voters", "1 voter", "2 voters"]
        );
        assert_eq!(
            ["log entry", "key", "prefix", "address", "CDR"].map(plural),
            ["log entries", "keys", "prefixes", "addresses", "CDRs"]
        );
    }
}

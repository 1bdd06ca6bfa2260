//! The number that a trunk will dial, where that is not the number that was screened and priced.
//!
//! Invariant: a carrier is sent no number that it could read in more than one way.
//!
//! Invariant: no route or trunk rule turns a number into a barred one, or into one with another price.

use holdline_model::{Cause, DialedNumber, NumberForm, limits};
use percent_encoding::percent_decode_str;

use super::outbound::{Exclusion, callee_rules};
use super::{Route, Routing, Trunk, TrunkRequest, TrunkRole};
use crate::{NumberEdit, NumberRule};

impl Routing {
    /// Returns the reason why `trunk` must not be sent the number `called`, if there is one.
    pub(super) fn misdialed(
        &self,
        route: &Route,
        trunk: &Trunk,
        called: &str,
        request: &TrunkRequest<'_>,
    ) -> Option<Exclusion> {
        // Barring, limits and fraud rules have seen only the start of an overlong text.
        if called.len() > limits::MAX_LIMIT_TEXT
            && (trunk.role == TrunkRole::Carrier
                || DialedNumber::new(called).form() != NumberForm::Other)
        {
            return Some(Exclusion::Ambiguous);
        }
        // An access code may precede a number, but a country code is part of it.
        let has_country = || {
            DialedNumber::international_prefix(&route.prefix).is_some()
                && route.prefix.starts_with('0')
        };
        let is_unclear = is_ambiguous(called)
            && (called.starts_with('+')
                || has_country()
                || is_ambiguous(after_access_code(route, called)));
        if is_unclear && trunk.role == TrunkRole::Carrier {
            return Some(Exclusion::Ambiguous);
        }
        let is_priced = self.decks.contains_key(&trunk.name)
            || self.sell_terms_of(request.origin.tenant).is_some();
        let other = rewritten(route, trunk, called, request);
        if trunk.role == TrunkRole::Carrier {
            let is_as_dialed = other.is_none() && route.strip == 0;
            if is_priced && is_as_dialed && self.has_two_prices(called, trunk, &request.origin) {
                return Some(Exclusion::TwoPrices);
            }
            if self.is_barred_premium(other.as_deref().unwrap_or(called), &request.origin) {
                return Some(Exclusion::Premium);
            }
        }
        let other = other?;
        if self.check_barring(&other, &request.origin).is_err() {
            return Some(Exclusion::Barred);
        }
        (is_priced && is_priced_otherwise(called, &other)).then_some(Exclusion::Rewritten)
    }

    /// Returns the cause of [`Exclusion::Barred`] for a trunk.
    pub(super) fn barred_as_sent(
        &self,
        route: &Route,
        trunk: &Trunk,
        request: &TrunkRequest<'_>,
    ) -> Option<Cause> {
        let called = self.dialled(request.uri, &request.origin)?.number();
        self.check_barring(&rewritten(route, trunk, &called, request)?, &request.origin).err()
    }
}

/// Returns whether a text is not a number, but has enough digits to be one for a carrier that skips
/// other characters, accepts the digits of other scripts, or reads letters as on a keypad.
fn is_ambiguous(text: &str) -> bool {
    if DialedNumber::new(text).form() != NumberForm::Other {
        return false;
    }
    let decoded = percent_decode_str(text).decode_utf8_lossy();
    let is_name = decoded.starts_with(char::is_alphabetic);
    let is_key =
        |character: &char| character.is_numeric() || (!is_name && character.is_alphabetic());
    decoded.chars().filter(is_key).count() >= DialedNumber::MIN_DIGITS
}

/// Returns a number without what its route strips, or else without a route prefix such as `*67`.
fn after_access_code<'a>(route: &Route, called: &'a str) -> &'a str {
    if route.strip > 0 {
        return called.get(route.strip..).unwrap_or_default();
    }
    let is_code = DialedNumber::new(&route.prefix).plain_digits().is_none() && route.prefix != "+";
    called.strip_prefix(route.prefix.as_str()).filter(|_| is_code).unwrap_or(called)
}

/// Returns the international number that a trunk dials after the rules of the route and its own, or
/// `None` if they only change the notation of `called`.
fn rewritten(
    route: &Route,
    trunk: &Trunk,
    called: &str,
    request: &TrunkRequest<'_>,
) -> Option<String> {
    let rules = || callee_rules(route, trunk, request).flat_map(|(_, rules)| &rules.callee);
    let keeps_e164 = |rule: &NumberRule| {
        matches!(rule.edit, NumberEdit::Format(..) | NumberEdit::Splice { strip: 0, .. })
    };
    let rest = after_access_code(route, called);
    if rest.len() == called.len() && rules().all(|rule| called.starts_with('+') && keeps_e164(rule))
    {
        return None;
    }
    let mut meant = if is_other_number(called, rest) { rest } else { called }.to_owned();
    let mut sent = called.get(route.strip..).unwrap_or_default().to_owned();
    for rule in rules() {
        let next = rule.applied_to(&sent).into_owned();
        if let Some(number) = rule.read(&sent) {
            meant = number;
        } else if next != sent && is_other_number(&meant, &next) {
            meant.clone_from(&next);
        }
        sent = next;
    }
    let is_other =
        DialedNumber::new(&meant).international() != DialedNumber::new(called).international();
    is_other.then_some(meant)
}

/// Returns whether `sent` is an international number, and is not `meant` in the national format or
/// behind a technical prefix.
fn is_other_number(meant: &str, sent: &str) -> bool {
    let before = DialedNumber::new(meant);
    let after = DialedNumber::new(sent);
    let Some(new) = after.international() else { return false };
    let Some((old, (country, national))) =
        before.international().zip(before.country_and_national())
    else {
        return !after.exit().is_empty() || meant.ends_with(sent);
    };
    match after.exit() {
        _ if new == old => false,
        // A North American carrier dials +11900 without its country code as +1900.
        "" if new == national => country == "1" && new.starts_with('1'),
        // Digits that a rule has put in front could be a technical prefix.
        "" => before.exit().is_empty() && meant.ends_with(sent),
        "+" if before.exit().is_empty() => true,
        // These are the national numbers of Leeds and Turin.
        "011" if country != "1" => {
            let local = national.strip_prefix("11").or_else(|| national.strip_prefix("011"));
            local != Some(new) && !new.ends_with(old)
        }
        _ => !new.ends_with(old),
    }
}

/// Returns whether the rate for `called` would be wrong for `other`. A rule that writes a `+` may
/// adapt a number within its country, as the mobile numbers of Argentina and Mexico need.
fn is_priced_otherwise(called: &str, other: &str) -> bool {
    let country = |text| DialedNumber::new(text).country_and_national().map(|(code, _)| code);
    country(called).is_some() && !(other.starts_with('+') && country(other) == country(called))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_malformed_text_with_many_digits_is_ambiguous() {
        for text in "88x21234 882#1234 *678821234 1900FLOWERS %EF%BC%98821234 +00882123".split(' ')
        {
            assert!(is_ambiguous(text), "{text}");
        }
        for text in "+8821234# 030123456 911 *21# alice conference42 4%20%20%20".split(' ') {
            assert!(!is_ambiguous(text), "{text}");
        }
    }

    #[test]
    fn a_national_format_or_a_technical_prefix_is_not_another_number() {
        for (meant, sent, expected) in [
            ("+4930123456", "4930123456", false),
            ("+4930123456", "77014930123456", false),
            ("+4930123456", "00124930123456", false),
            ("+4930123456", "30123456", false),
            ("+441132345678", "01132345678", false),
            ("12125550123", "2125550123", false),
            ("4930123456", "77014930123456", false),
            ("+490882123456", "00882123456", true),
            ("+1011882123456", "011882123456", true),
            ("+119005550123", "19005550123", true),
            ("9882123456", "882123456", true),
            ("9005550123", "+19005550123", true),
            ("0900123456", "+49900123456", true),
        ] {
            assert_eq!(is_other_number(meant, sent), expected, "{meant} {sent}");
        }
    }
}

//! The definition of an emergency call. [`Routing::screen`] applies it, and the admission carries
//! the result to everything that treats such calls differently.
//!
//! Invariant: only the called number, the configuration and the route decide. No header or URI
//! parameter lets a caller claim the status.

use std::collections::BTreeSet;
use std::sync::Arc;

use holdline_model::{DialedNumber, Name};

use super::{Dialled, ResolvedRoute, Route, Routing, TrunkRole};
use crate::{CallOrigin, DialPlan, RouteBy};

impl Routing {
    /// Adds emergency numbers: exact numbers, and prefixes with a trailing `*`.
    #[must_use]
    pub fn with_emergency_numbers(self, emergency_numbers: Vec<String>) -> Self {
        Self { emergency_numbers: Arc::new(emergency_numbers), ..self }
    }

    /// Returns whether a call to `uri`, as it is after the inbound rules, is an emergency call: one
    /// to `urn:service:sos`, 112, 911, a number of the caller's country or a configured one, or to exactly
    /// the prefix of an emergency route.
    #[must_use]
    pub fn is_emergency(&self, uri: &str, origin: &CallOrigin<'_>) -> bool {
        let Some(number) = Dialled::of(uri).map(|dialled| dialled.number()) else {
            return is_sos(uri);
        };
        self.is_listed_emergency(&number, origin)
            || self.route_of(&number, origin).is_some_and(|found| found.route.is_emergency(&number))
    }

    /// Returns whether a call to `uri` is an emergency call unless it is for an extension: one to a helpline
    /// of the caller's country or, if that is not known, to a number that is common for emergencies.
    pub(super) fn is_presumed_emergency(&self, uri: &str, origin: &CallOrigin<'_>) -> bool {
        let short = Dialled::of(uri).filter(|dialled| dialled.user.len() <= SHORT_CODE_DIGITS);
        let Some(number) = short.map(|dialled| dialled.number()) else { return false };
        if !self.is_presumed_number(&number, origin) {
            return false;
        }
        let trunk = self.named(origin.trunk);
        let leaves = match self.first_open(self.routes_of(&number), &number, origin) {
            Some(resolved) => self.leads_to_carrier(resolved),
            None => self.way_out_for(&number, origin).is_some(),
        };
        leaves && trunk.is_none_or(|trunk| trunk.policy.application.is_none())
    }

    fn is_presumed_number(&self, number: &str, origin: &CallOrigin<'_>) -> bool {
        let is_known = match self.country_of(origin) {
            Some(plan) => plan.is_helpline(number),
            None => COMMON_NUMBERS.contains(&number),
        };
        is_known && !self.is_carrier(origin.trunk)
    }

    /// Returns whether `uri` may be an emergency number for some caller. This is for screening messages
    /// before their sender is known, so it ignores inbound rules and route conditions.
    #[must_use]
    pub fn is_emergency_number(&self, uri: &str) -> bool {
        let Some(number) = Dialled::of(uri).map(|dialled| dialled.number()) else {
            return is_sos(uri);
        };
        self.is_configured_emergency(&number)
            || DialPlan::is_emergency_anywhere(&number)
            || self.routes_of(&number).any(|resolved| resolved.route.is_emergency(&number))
    }

    /// Returns false only if no usual rule or prefix can turn `uri` into an emergency number.
    #[must_use]
    pub fn may_become_emergency(&self, uri: &str) -> bool {
        let number = Self::number(uri);
        let number = DialedNumber::new(&number).without_terminators();
        let mut tails = (0..number.len()).filter_map(|start| number.get(start..));
        number.len() <= SHORT_CODE_DIGITS
            || self.is_emergency_number(uri)
            || tails.any(|tail| {
                self.is_configured_emergency(tail)
                    || DialPlan::is_emergency_anywhere(tail)
                    || (tail.len() == 3 && DialPlan::is_helpline_anywhere(tail))
            })
    }

    /// Returns the emergency number that a customer's PBX has written like any other: after `+`, a country
    /// code or the digit for an outside line, or before `#`.
    pub(super) fn emergency_within<'a>(
        &self,
        number: &'a str,
        origin: &CallOrigin<'_>,
    ) -> Option<&'a str> {
        let dialed = DialedNumber::new(number).without_terminators();
        let (prefix, short) = dialed.split_at_checked(dialed.len().checked_sub(3)?)?;
        if prefix.len() > MAX_PREFIX || short == number || !self.is_listed_emergency(short, origin)
        {
            return None;
        }
        let code = prefix.strip_prefix('+').or_else(|| prefix.strip_prefix("00"));
        let is_home = |code: &str| self.country_of(origin).is_none_or(|plan| plan.code == code);
        let is_usual = matches!(prefix, "" | "+" | "0" | "9")
            || (prefix == "1" && short == "911")
            || code.is_some_and(|code| !DialPlan::of_code(code).is_empty() && is_home(code));
        let route = self.first_open(self.routes_of(number), number, origin);
        let leaves = route.is_none_or(|resolved| self.leads_to_carrier(resolved));
        (is_usual && leaves && !self.is_carrier(origin.trunk)).then_some(short)
    }

    /// Returns whether a number is an emergency number whichever route it takes.
    pub(super) fn is_listed_emergency(&self, number: &str, origin: &CallOrigin<'_>) -> bool {
        let is_local = || {
            let plan = self.country_of(origin);
            plan.is_some_and(|plan| plan.emergency_numbers().any(|listed| listed == number))
        };
        self.is_configured_emergency(number) || (number.len() <= SHORT_CODE_DIGITS && is_local())
    }

    fn is_configured_emergency(&self, number: &str) -> bool {
        let mut listed = self.emergency_numbers.iter().map(String::as_str).chain(EMERGENCY_NUMBERS);
        listed.any(|pattern| match pattern.strip_suffix('*') {
            Some(prefix) => covers(prefix, number),
            None => number == pattern,
        })
    }

    /// Returns the route whose carriers get a customer's emergency call that matches no route: that for the
    /// numbers of its country, or else the most general one.
    pub(super) fn way_out_for(
        &self,
        number: &str,
        origin: &CallOrigin<'_>,
    ) -> Option<&ResolvedRoute> {
        let is_emergency =
            self.is_listed_emergency(number, origin) || self.is_presumed_number(number, origin);
        let is_dialed = !matches!(origin.route_by, Some(RouteBy::Ported(Some(_))));
        if !is_emergency || !is_dialed || self.is_carrier(origin.trunk) {
            return None;
        }
        let domestic =
            self.country_of(origin).map(|plan| format!("+{}", plan.code)).unwrap_or_default();
        let open = self.routes.iter().filter(|resolved| {
            resolved.route.when.unmet(origin).is_none() && self.leads_to_carrier(resolved)
        });
        let emergency = open.clone().find(|resolved| resolved.route.emergency);
        emergency
            .or_else(|| open.clone().find(|resolved| domestic.starts_with(&resolved.route.prefix)))
            .or_else(|| open.min_by_key(|resolved| resolved.route.prefix.len()))
    }

    fn leads_to_carrier(&self, resolved: &ResolvedRoute) -> bool {
        let mut trunks =
            self.groups.get(resolved.group).into_iter().flat_map(|group| self.members(group));
        trunks.any(|trunk| trunk.role == TrunkRole::Carrier)
    }

    /// Returns the emergency numbers whose calls, of any caller, have no usable trunk but `trunk`.
    #[must_use]
    pub fn emergencies_only_on(
        &self,
        trunk: &str,
        is_disabled: &dyn Fn(&Name) -> bool,
    ) -> Vec<String> {
        let is_last = |resolved: &ResolvedRoute| {
            let members =
                self.groups.get(resolved.group).into_iter().flat_map(|group| self.members(group));
            let usable = members.map(|member| &member.name).filter(|name| !is_disabled(name));
            usable.map(Name::as_str).eq([trunk])
        };
        let origin = CallOrigin::default();
        let depends_on_it = |number: &&str| {
            let routes = self.routes_of(number).filter(|found| found.route.application.is_none());
            // A route without conditions hides those that follow it.
            for resolved in routes {
                if is_last(resolved) || resolved.route.when.count() == 0 {
                    return is_last(resolved);
                }
            }
            self.way_out_for(number, &origin).is_some_and(is_last)
        };
        let routed = self.routes.iter().filter(|resolved| resolved.route.emergency);
        let routed = routed.map(|resolved| resolved.route.prefix.as_str());
        let listed = self.emergency_numbers.iter().map(|number| number.trim_end_matches('*'));
        let local = self.home.into_iter().flat_map(DialPlan::emergency_numbers);
        let mut numbers: BTreeSet<&str> = EMERGENCY_NUMBERS.into_iter().chain(local).collect();
        numbers.extend(routed.chain(listed));
        numbers.into_iter().filter(depends_on_it).map(str::to_owned).collect()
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
        // North America lists 112 as well, but only its mobile networks know it.
        let local = self.country_of(origin).filter(|plan| plan.code == "1").map(|_| "911");
        numbers.find(is_served).or(local).or_else(|| all.find(has_route)).unwrap_or(first)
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

/// The further numbers that a mobile phone without a SIM card accepts (the same section).
const COMMON_NUMBERS: [&str; 6] = ["000", "08", "110", "118", "119", "999"];

/// The length of `00` and the longest country code.
const MAX_PREFIX: usize = 5;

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

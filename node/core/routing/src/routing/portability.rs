//! Number portability (RFC 4694). A ported number keeps its digits, and `rn` names the network that
//! now serves it. Routes and rate decks match that routing number. `npdi` shows that the number has
//! been looked up.
//!
//! Invariant: routing reads `rn` only from [`CallOrigin::route_by`], never from a URI, so a path that
//! does not check the sender cannot believe it by accident.

use holdline_model::{Target, limits, normalized};
use holdline_sip::message::Uri;

use super::{Routing, ScreenedCall, Selector, TrunkChoice, TrunkRequest, is_number};
use crate::trunks::TrunkState;
use crate::{CallOrigin, Names, RouteBy, Rules, Steps};

impl Routing {
    /// Routes a call by the `rn` and `npdi` in its URI. Call this only for a trusted sender, after
    /// [`Routing::deliver`].
    pub fn accept_portability(
        &self,
        uri: &str,
        origin: &CallOrigin<'_>,
        call: &mut ScreenedCall,
        steps: &mut Steps,
    ) {
        let is_decided = call.rejection.is_some() || call.route_by.is_some();
        if is_decided || call.is_emergency || call.forward.is_some() {
            return;
        }
        let rules = self.inbound_rules(origin.trunk, origin.tenant);
        let Some(number) = Self::portability(uri, &Self::number(uri), rules) else { return };
        if let Some(number) = &number {
            steps.record(|| format!("the number is ported: routing by {number}"));
            call.rejection = self.check_barring(number, origin).err();
        }
        let mut route_by = RouteBy::Ported(number);
        let ported = CallOrigin { route_by: Some(&route_by), ..*origin };
        if route_by != RouteBy::Ported(None) && self.route(uri, &ported).is_none() {
            steps.record(|| "no route matches it: routing by the called number".to_owned());
            route_by = RouteBy::Ported(None);
        }
        call.route_by = Some(route_by);
    }

    /// Returns `None` if a URI shows no lookup, and otherwise its routing number if it has one.
    /// `rules` are the inbound rules of the sender.
    #[must_use]
    pub fn portability(uri: &str, called: &str, rules: &Rules) -> Option<Option<String>> {
        let uri = Uri::parse(uri).ok()?;
        // The parameters belong in the user part of a SIP URI, but some peers put them at its end.
        let parameter = |name: &str| {
            let all = uri.user.unwrap_or_default().split(';').skip(1).chain(uri.params.split(';'));
            let mut pairs =
                all.map(|parameter| parameter.split_once('=').unwrap_or((parameter, "")));
            let (_, value) = pairs.find(|(other, _)| other.eq_ignore_ascii_case(name))?;
            Some(normalized(value))
        };
        let Some(number) = parameter("rn") else { return parameter("npdi").map(|_| None) };
        let context = parameter("rn-context").filter(|context| context.starts_with('+'));
        let number = match context.filter(|_| !number.starts_with('+')) {
            Some(context) => context + &number,
            None => number,
        };
        Self::routing_number(&number, called, rules).map(Some)
    }

    /// Gives a routing number the form of the called number. Returns `None` if it is malformed.
    #[must_use]
    pub fn routing_number(number: &str, called: &str, rules: &Rules) -> Option<String> {
        let digits = number.trim_prefix('+');
        let is_valid = (1..=MAX_DIGITS).contains(&digits.len())
            && digits.bytes().all(|byte| byte.is_ascii_hexdigit());
        let number = is_valid.then(|| rules.called(number))?;
        let is_local = called.starts_with('+') && !number.starts_with('+');
        Some(match number.len() {
            // North American LRNs are commonly sent with ten digits and no context.
            10 if is_local && called.starts_with("+1") => format!("+1{number}"),
            _ if is_local && called.get(1..2) == number.get(..1) => format!("+{number}"),
            _ => number.into_owned(),
        })
    }
}

impl Selector {
    /// Like [`Selector::choose`], but starts with the route's portability lookup if it has one and
    /// the number has not been looked up. The route's own targets follow, in case the lookup fails.
    pub fn choose_with_lookup(
        &mut self,
        routing: &Routing,
        names: &dyn Names,
        request: &TrunkRequest<'_>,
        steps: &mut Steps,
    ) -> TrunkChoice {
        let choice = self.choose(routing, names, request);
        let fallback = match &choice {
            TrunkChoice::Targets(targets) => targets.as_slice(),
            // The rates of the called number do not apply if it is ported.
            TrunkChoice::Rejected(_) | TrunkChoice::AllDown { .. } => &[],
            TrunkChoice::NoRoute | TrunkChoice::NotSecure => {
                return choice;
            }
        };
        let route = routing.route(request.uri, &request.origin);
        let Some(trunk) = route.and_then(|route| route.portability_lookup.as_ref()) else {
            return choice;
        };
        if request.is_emergency || request.origin.route_by.is_some() || !is_number(request.uri) {
            return choice;
        }
        let route_by = RouteBy::Trunk(trunk.clone());
        let state = self.view.trunks.get(trunk);
        let is_down = matches!(state.map(|health| &health.state), Some(TrunkState::Down { .. }));
        let origin = CallOrigin { route_by: Some(&route_by), ..request.origin };
        match (!is_down).then(|| self.choose(routing, names, &TrunkRequest { origin, ..*request }))
        {
            Some(TrunkChoice::Targets(servers)) => {
                steps.record(|| {
                    format!("trunk \"{trunk}\" looks up the number; the other targets apply only if that fails")
                });
                let servers = servers.into_iter().take(MAX_SERVERS);
                let all = servers
                    .map(|server| Target { is_lookup: true, ..server })
                    .chain(fallback.to_vec());
                // The targets that the lookup yields must fit beside these.
                TrunkChoice::Targets(all.take(limits::MAX_TARGETS / 2).collect())
            }
            Some(_) | None => {
                steps.record(|| {
                    format!("trunk \"{trunk}\" is unavailable: the number is not looked up")
                });
                choice
            }
        }
    }
}

/// Returns a SIP URI with the result of a lookup in its user part.
#[must_use]
pub fn with_portability(uri: &str, routing_number: Option<&str>) -> String {
    let Some((user, host)) = uri.split_once('@') else { return uri.to_owned() };
    let rn = routing_number.map(|number| format!(";rn={number}")).unwrap_or_default();
    format!("{user};npdi{rn}@{host}")
}

/// The maximum length of a routing number, which may be longer than an E.164 number.
const MAX_DIGITS: usize = 32;

/// The maximum number of addresses of a redirect server that one call tries.
const MAX_SERVERS: usize = 2;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn routing_numbers_are_read_in_the_forms_that_peers_send() {
        let read = |uri| Routing::portability(uri, "+12025550123", Rules::NONE);
        for uri in [
            "sip:+12025550123;npdi;rn=+1-303-555-0000@h;user=phone",
            "tel:+12025550123;RN=%2B13035550000;npdi",
            "sip:+12025550123;rn=3035550000;rn-context=+1@h",
            "sip:2025550123;npdi=yes;rn=3035550000@h",
            "sip:12025550123@h;npdi;rn=13035550000",
        ] {
            assert_eq!(read(uri), Some(Some("+13035550000".to_owned())), "{uri}");
        }
        assert_eq!(read("sip:+12025550123;npdi@h"), Some(None));
        for uri in ["sip:+12025550123@h", "sip:1;npdi;rn=@h", "sip:1;rn=x%0d%0a@h", "sip:npdi@h"] {
            assert_eq!(read(uri), None, "{uri}");
        }
    }
}

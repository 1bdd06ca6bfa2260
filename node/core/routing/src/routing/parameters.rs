//! The URI parameters that are relayed when a Request-URI or an identity is rebuilt.
//!
//! A parameter is relayed unless a rule here removes it, because the switch cannot know which ones
//! a carrier depends on.

use holdline_model::{DialedNumber, normalized};
use holdline_sip::message::Uri;

use super::{Dialled, is_number, plain};

/// Parameters that select or describe one hop (RFC 3261 section 19.1.1, RFC 3486, RFC 5626, RFC
/// 5627, RFC 8599), and those with which phones and proxies find a binding.
const OF_ONE_HOP: &[&str] = &[
    "transport",
    "maddr",
    "ttl",
    "lr",
    "method",
    "comp",
    "sigcomp-id",
    "ob",
    "gr",
    "pn-provider",
    "pn-prid",
    "pn-param",
    "pn-purr",
    "alias",
    "received",
    "rinstance",
    "line",
];

/// Parameters that only a network may set: they override the routing of the dialed number (RFC 4458,
/// RFC 4694, RFC 4759, RFC 4904), or classify or vouch for the caller.
const OF_A_NETWORK: &[&str] = &[
    "rn",
    "rn-context",
    "npdi",
    "cic",
    "cic-context",
    "dai",
    "enumdi",
    "tgrp",
    "trunk-context",
    "otg",
    "dtg",
    "phone-context",
    "target",
    "cause",
    "noa",
    "cpc",
    "oli",
    "isup-oli",
    "verstat",
    "attest",
];

/// Who wrote a URI, which decides the parameters that are relayed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Author {
    /// A trusted trunk.
    Network,
    /// A phone or an untrusted trunk.
    Subscriber,
    /// The caller of an emergency call. Any parameter with an unknown effect could give a call to
    /// another number the privileges of an emergency call.
    Emergency,
}

impl Author {
    /// Returns whether the parameter `name` is relayed.
    #[must_use]
    pub fn may_set(self, name: &str) -> bool {
        let name = plain(name);
        let is_in = |names: &[&str]| names.iter().any(|listed| listed.eq_ignore_ascii_case(&name));
        match self {
            Self::Network => !is_in(OF_ONE_HOP),
            Self::Subscriber => !is_in(OF_ONE_HOP) && !is_in(OF_A_NETWORK),
            Self::Emergency => is_in(&["user", "isub", "ext"]),
        }
    }
}

/// Filters the parameters that follow the first semicolon of `text`. Each keeps its semicolon.
#[must_use]
pub fn relayed_parameters(text: &str, author: Author) -> String {
    relayed_if(text, author, |_| true)
}

fn relayed_if(text: &str, author: Author, is_safe: impl Fn(&str) -> bool) -> String {
    let is_kept = |parameter: &&str| {
        parameter.split('=').next().is_some_and(|name| author.may_set(name)) && is_safe(parameter)
    };
    let kept = text.split(';').skip(1).filter(|parameter| !parameter.is_empty()).filter(is_kept);
    kept.flat_map(|parameter| [";", parameter]).collect()
}

/// Returns whether a parameter is a `phone-context` that a carrier could join with the number in
/// `dialled`, and so dial an international number that was neither screened nor priced.
fn completes_number(dialled: &str, parameter: &str) -> bool {
    let Some((name, value)) = parameter.split_once('=') else { return false };
    if !plain(name).eq_ignore_ascii_case("phone-context") {
        return false;
    }
    let context = normalized(value);
    let number = Dialled::of(dialled).map(|dialled| dialled.number()).unwrap_or_default();
    !number.starts_with('+')
        && !context.starts_with(char::is_alphabetic)
        && context.trim_start_matches('+').len() + number.len() >= DialedNumber::MIN_DIGITS
}

/// Returns a dialed URI for the To header, by which some carriers route: without the parameters that
/// only a network may set, unless a network wrote it.
#[must_use]
pub fn for_to_header(dialled: &str, author: Author) -> String {
    let is_kept = |parameter: &&str| {
        let name = plain(parameter.split('=').next().unwrap_or_default());
        // A local number is invalid without its context (RFC 3966 section 5.1.5).
        let is_allowed = author == Author::Network
            || name.eq_ignore_ascii_case("phone-context")
            || !OF_A_NETWORK.iter().any(|listed| listed.eq_ignore_ascii_case(&name));
        is_allowed && !completes_number(dialled, parameter)
    };
    let filtered = |part: &str| {
        let mut pieces = part.split(';');
        pieces.next().into_iter().chain(pieces.filter(is_kept)).collect::<Vec<_>>().join(";")
    };
    dialled.split('@').map(filtered).collect::<Vec<_>>().join("@")
}

/// Returns the parameters of a dialed URI for the user part and for the end of a trunk's Request-URI.
/// Those of a `tel:` URI belong to the number (RFC 3261 section 19.1.6).
pub(super) fn for_trunk(dialled: &str, author: Author) -> [String; 2] {
    let Ok(uri) = Uri::parse(dialled) else { return Default::default() };
    let is_safe = |parameter: &str| !completes_number(dialled, parameter);
    let relayed = relayed_if(uri.params, author, is_safe);
    if uri.is_sip() {
        [relayed_if(uri.user.unwrap_or_default(), author, is_safe), relayed]
    } else if uri.scheme.eq_ignore_ascii_case("tel") {
        [relayed.replace(':', "%3A").replace('@', "%40"), ";user=phone".to_owned()]
    } else {
        Default::default()
    }
}

/// Returns a SIP URI with `user=phone`, or `None` if it has that or its user is not a number.
#[must_use]
pub fn with_user_phone(uri: &str) -> Option<String> {
    let parsed = Uri::parse(uri).ok().filter(|parsed| parsed.is_sip() && is_number(uri))?;
    if parsed.param("user").is_some_and(|user| user.eq_ignore_ascii_case("phone")) {
        return None;
    }
    let headers = parsed.headers.map(|headers| format!("?{headers}")).unwrap_or_default();
    let start = uri.strip_suffix(&headers)?.strip_suffix(parsed.params)?;
    let is_other = |parameter: &&str| !parameter.to_ascii_lowercase().starts_with("user=");
    let others = parsed.params.split(';').skip(1).filter(is_other);
    let others: String = others.flat_map(|parameter| [";", parameter]).collect();
    Some(format!("{start}{others};user=phone{headers}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_are_relayed_unless_a_rule_removes_them() {
        let sip = "sip:+4930;npdi;R%4e=+1900;isub=3;x=1@h;transport=tcp;user=phone;tgrp=a;y?h=1";
        let tel = "tel:30;phone-context=+49;x=a:b";
        for (uri, author, expected) in [
            (sip, Author::Network, [";npdi;R%4e=+1900;isub=3;x=1", ";user=phone;tgrp=a;y"]),
            (sip, Author::Subscriber, [";isub=3;x=1", ";user=phone;y"]),
            (sip, Author::Emergency, [";isub=3", ";user=phone"]),
            (tel, Author::Network, [";phone-context=+49;x=a%3Ab", ";user=phone"]),
            ("urn:service:sos;x", Author::Network, ["", ""]),
        ] {
            assert_eq!(for_trunk(uri, author), expected, "{uri} {author:?}");
        }
    }

    #[test]
    fn only_a_network_can_put_a_routing_number_into_the_to_header() {
        for (uri, expected) in [
            ("sip:+49;R%4e=+882;isub=3@h;cic=1;user=phone", "sip:+49;isub=3@h;user=phone"),
            ("tel:30;npdi;phone-context=+49", "tel:30;phone-context=+49"),
        ] {
            assert_eq!(for_to_header(uri, Author::Subscriber), expected);
            assert_eq!(for_to_header(uri, Author::Network), uri);
        }
    }

    #[test]
    fn a_context_that_completes_an_international_number_is_never_relayed() {
        let uri = "tel:1234567;phone-context=+882";
        assert_eq!(for_trunk(uri, Author::Network), ["", ";user=phone"]);
        assert_eq!(for_to_header(uri, Author::Subscriber), "tel:1234567");
        for kept in ["tel:1234567;phone-context=ims.example", "tel:+4930123;phone-context=+49"] {
            assert_eq!(for_to_header(kept, Author::Subscriber), kept);
        }
    }

    #[test]
    fn user_phone_is_added_once_and_only_to_numbers() {
        for (uri, expected) in [
            ("sip:+49@h", Some("sip:+49@h;user=phone")),
            ("sip:+49;x@h;user=ip;y?a=b", Some("sip:+49;x@h;y;user=phone?a=b")),
            ("sip:+49@h;User=Phone", None),
            ("sip:anonymous@anonymous.invalid", None),
            ("tel:+49", None),
        ] {
            assert_eq!(with_user_phone(uri).as_deref(), expected, "{uri}");
        }
    }
}

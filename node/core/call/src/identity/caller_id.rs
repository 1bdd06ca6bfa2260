//! The identities in From and To as the callee sees them, and the screening of display names.

use std::borrow::Cow;
use std::net::IpAddr;

use holdline_leg::dialog::name_addr;
use holdline_leg::header_policy::{is_named, is_withheld};
use holdline_model::{Admit, DialedNumber, Millis, Name, StirResult, Target};
use holdline_routing::{
    Author, CallOrigin, Routing, RuleStage, Rules, for_to_header, relayed_parameters,
};
use holdline_sip::message::{Address, Builder, Header, Identity, ListItems, Message, Uri};

use super::stir::number::in_identity as number_in;
use crate::environment::Environment;

/// Returns the default From, without a tag: the caller's identity, or anonymous if it is withheld
/// from a registered user.
///
/// `ours` is our address as the first target knows it. It is used for all targets, so that From does
/// not change on failover.
pub(crate) fn of(admit: &Admit, invite: &Message, ours: IpAddr) -> String {
    let shown = shown(admit, invite);
    let uri = at_ours(ours, shown.uri);
    let shown = Identity { uri: &uri, ..shown };
    if admit.trunk.as_str() != Target::USERS {
        return name_addr(&shown) + &header_parameters(shown.raw, Author::Network);
    }
    // Parameters such as `cpc` and `isup-oli` are asserted by networks. A phone must not set them.
    let parameters = Uri::parse(shown.uri).map(|uri| uri.params).unwrap_or_default();
    let uri = without_parameters(shown.uri) + &relayed_parameters(parameters, Author::Subscriber);
    // A numeric display name could be mistaken for the calling number.
    let raw = if number_in_name(shown.raw).is_some() { &[][..] } else { shown.raw };
    name_addr(&Identity { raw, uri: &uri, ..shown })
        + &header_parameters(shown.raw, Author::Subscriber)
}

/// Returns the To for a call to `dialled`, with the parameters of the caller's To, and with its
/// display name if it names the number that the caller dialed. Returns `None` if that is just
/// the plain URI.
pub(crate) fn callee(dialled: &str, invite: &Message, author: Author) -> Option<String> {
    let to = invite.to();
    let ours = Uri::parse(dialled).ok()?;
    let plain = for_to_header(dialled, author);
    let mut uri = plain.clone();
    let theirs = Uri::parse(to.uri).ok().filter(|uri| uri.is_sip() == ours.is_sip());
    let parameters = relayed_parameters(theirs.map_or("", |uri| uri.params), author);
    for parameter in parameters.split(';').skip(1).filter(|_| ours.headers.is_none()) {
        if ours.param(parameter.split('=').next().unwrap_or_default()).is_none() {
            uri.extend([";", parameter]);
        }
    }
    if uri.len() > plain.len() {
        // The caller's To may have brought a `phone-context` for another number.
        uri = for_to_header(&uri, author);
    }
    let is_dialed = invite.request_uri().map(Routing::number) == Some(Routing::number(to.uri));
    let raw = if is_dialed && !is_number_named(to.raw) { to.raw } else { &[][..] };
    let text = name_addr(&Identity { raw, uri: &uri, ..to }) + &header_parameters(to.raw, author);
    let text = if text.len() <= MAX_TO_BYTES { text } else { format!("<{plain}>") };
    (text != format!("<{dialled}>")).then_some(text)
}

/// A longer To is reduced to its URI, because each target stores a copy.
const MAX_TO_BYTES: usize = 512;

/// Returns the relayed header parameters of a From or To.
fn header_parameters(identity: &[u8], author: Author) -> String {
    // Some phones read `verstat` here, although it belongs in the URI, where verification sets it.
    let is_ours = |name: &str| {
        ["tag", "verstat"].iter().any(|parameter| parameter.eq_ignore_ascii_case(name))
    };
    let is_kept = |name: &str| !is_ours(name) && author.may_set(name);
    Address::parse(identity).map(|address| address.params_where(is_kept)).unwrap_or_default()
}

/// Replaces an IP address in a URI with our own, to hide the caller's topology. A domain is part of
/// the identity and is kept.
pub(crate) fn at_ours(ours: IpAddr, uri: &str) -> Cow<'_, str> {
    let parsed = Uri::parse(uri).ok().filter(|uri| uri.host_ip().is_some());
    let Some(Uri { scheme, user, params, .. }) = parsed else { return Cow::Borrowed(uri) };
    let ours = match ours.to_canonical() {
        IpAddr::V4(ip) => ip.to_string(),
        IpAddr::V6(ip) => format!("[{ip}]"),
    };
    let user = user.map(|user| format!("{user}@")).unwrap_or_default();
    Cow::Owned(format!("{scheme}:{user}{ours}{params}"))
}

/// Strips the user parameters and URI parameters from a URI.
pub(crate) fn without_parameters(uri: &str) -> String {
    let plain = |part: &str| part.split(';').next().unwrap_or_default().to_owned();
    match uri.split_once('@') {
        Some((user, host)) => format!("{}@{}", plain(user), plain(host)),
        None => plain(uri),
    }
}

/// Returns the caller identity shown to the callee (RFC 3323 section 4.1.1.3). A trunk gets the
/// real identity together with the privacy request.
fn shown<'a>(admit: &Admit, invite: &'a Message) -> Identity<'a> {
    let is_to_user = admit.targets.iter().any(|target| target.trunk.as_str() == Target::USERS);
    let anonymous = Identity::parse(ANONYMOUS.as_bytes());
    let is_hidden = is_to_user && is_withheld(invite);
    anonymous.ok().filter(|_| is_hidden).unwrap_or_else(|| invite.from())
}

/// Returns whether an identity uses the `anonymous.invalid` domain.
pub(crate) fn is_anonymous(identity: &str) -> bool {
    identity.to_ascii_lowercase().contains("@anonymous.invalid")
}

/// Returns whether a calling number is the one that stands for a withheld number.
pub(crate) fn is_anonymous_number(number: &str) -> bool {
    number.eq_ignore_ascii_case(ANONYMOUS_NUMBER)
}

pub(crate) const ANONYMOUS_NUMBER: &str = "anonymous";

pub(crate) const ANONYMOUS: &str = "\"Anonymous\" <sip:anonymous@anonymous.invalid>";

/// Returns whether the display name is a number, in any script or formatting.
pub(crate) fn is_number_named(identity: &[u8]) -> bool {
    let display = Address::parse(identity).map(|address| address.display).unwrap_or_default();
    let name = String::from_utf8_lossy(display);
    name.chars().any(char::is_numeric) && !name.chars().any(char::is_alphabetic)
}

/// Returns the number that a callee could read in a display name: all its digits, in any script, if
/// it has no letters or too many digits for a room or an extension. Letters between the digits stay in
/// the result, so that it matches no list of numbers.
pub(crate) fn number_in_name(identity: &[u8]) -> Option<String> {
    let display = Address::parse(identity).map(|address| address.display).unwrap_or_default();
    let name = String::from_utf8_lossy(display);
    let digits = name.chars().filter(|character| character.is_numeric()).count();
    if digits < MIN_NAMED_DIGITS && !is_number_named(identity) {
        return None;
    }
    let number =
        name.trim_start_matches(|character: char| !character.is_numeric() && character != '+');
    let number = number.trim_end_matches(|character: char| !character.is_numeric());
    Some(number.chars().filter(|character| !" -.()/".contains(*character)).collect())
}

/// Returns whether a display name shows a number that `is_allowed` does not accept.
pub(crate) fn has_unscreened_name(identity: &str, is_allowed: impl Fn(&str) -> bool) -> bool {
    number_in_name(identity.as_bytes()).is_some_and(|number| {
        let digits = DialedNumber::new(&number).plain_digits();
        let is_plain = digits.is_some_and(|digits| digits.len() <= MAX_E164_DIGITS);
        !(is_plain && is_allowed(&number))
    })
}

/// Returns whether screening lets a number pass, and does not replace it.
pub(crate) fn is_allowed(
    rules: &Rules,
    stage: RuleStage,
    origin: &CallOrigin<'_>,
    number: &str,
) -> bool {
    rules
        .calling(stage, number, origin)
        .is_some_and(|screened| screened == rules.translated_caller(number))
}

/// Removes from a trunk's in-dialog request the asserted identities that its `caller_ids` do not allow,
/// because phones update their display from them. Returns `None` if the result does not parse.
pub(crate) fn screen_in_dialog(
    env: &Environment,
    trunk: &Name,
    request: Message,
) -> Option<Message> {
    let is_asserting =
        |header: &Header<'_>| ASSERTING.iter().any(|name| is_named(header.raw_name, name));
    if !request.is_request() || !request.headers().any(|header| is_asserting(&header)) {
        return Some(request);
    }
    let Some(trunk) = env.routing.trunk(trunk) else { return Some(request) };
    let rules = &trunk.policy.inbound;
    if rules.caller_ids.is_none() {
        return Some(request);
    }
    // Screening depends only on the tenant and its numbers.
    let origin = CallOrigin {
        now: Millis(0),
        pop: &env.options.pop,
        tenant: &trunk.tenant,
        trunk: &trunk.name,
        caller: "",
        presented: None,
        stir: StirResult::Unsigned,
        numbers: Some(&*env.numbers),
        routed: Some(env.routing.routed_numbers()),
        route_by: None,
    };
    let passes = |number: &str| is_allowed(rules, RuleStage::Inbound, &origin, number);
    let is_screened = |header: &Header<'_>| {
        ListItems::new(header.value).all(|item| {
            let identity = item.map(String::from_utf8_lossy).unwrap_or_default();
            passes(&number_in(&identity)) && !has_unscreened_name(&identity, passes)
        })
    };
    let kept = request.headers().filter(|header| !is_asserting(header) || is_screened(header));
    let builder = Builder::request(request.method(), request.request_uri()?);
    let builder = kept.fold(builder, |all, header| all.header_named(header.raw_name, header.value));
    Message::parse(builder.body(request.body())).ok()
}

/// The headers besides From that can present a calling number.
pub(crate) const ASSERTING: [&str; 3] =
    ["P-Asserted-Identity", "P-Preferred-Identity", "Remote-Party-ID"];

const MIN_NAMED_DIGITS: usize = 6;
const MAX_E164_DIGITS: usize = 15;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numeric_display_names_are_detected() {
        for (identity, is_number) in [
            ("\"+49 (110)\" <sip:a@h>", true),
            ("110 <sip:a@h>", true),
            ("\"\u{ff11}\u{ff11}\u{ff10}\" <sip:a@h>", true),
            ("\"Room 110\" <sip:a@h>", false),
            ("<sip:110@h>", false),
            ("\"-\" <sip:a@h>", false),
        ] {
            assert_eq!(is_number_named(identity.as_bytes()), is_number, "{identity}");
        }
    }
}

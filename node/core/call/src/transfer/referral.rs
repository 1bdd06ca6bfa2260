//! Recognizes a target of a REFER (RFC 3515) that only the transferor's own server knows.
//!
//! Microsoft Teams refers to a URI at its own proxy, and expects an INVITE there with that URI and its
//! Referred-By unchanged. It does so for a phone number too, which it then calls itself.
//!
//! Invariant: such an INVITE goes to the configured address of the transferor's trunk, or of a customer
//! trunk of its tenant. A carrier is never sent a user part this way, which it could dial at our cost.

use holdline_model::Name;
use holdline_routing::{Routing, Trunk, TrunkRole, is_number};
use holdline_sip::header::refer::{referrer, replaces_in, target};
use holdline_sip::message::{HeaderName, Message, Uri};

use super::replaces;

/// Returns the trunk to which the INVITE for a REFER from `transferor` goes back, or `None` if its
/// target is to be routed.
pub(crate) fn returns_to<'a>(
    routing: &'a Routing,
    transferor: &Name,
    refer: &Message,
) -> Option<&'a Trunk> {
    let own = routing.trunk(transferor)?;
    let refer_to = refer.header(HeaderName::ReferTo)?;
    let uri = Uri::parse(target(refer)?).ok()?;
    // A proxy in front of the trunk would follow `maddr` to any host.
    if !uri.is_sip() || uri.param("maddr").is_some() || replaces::dialog_in(refer_to).is_some() {
        return None;
    }
    if own.role == TrunkRole::Carrier {
        return (own.is_host_of(&uri) && uri.user.is_none()).then_some(own);
    }
    let trunk = if own.is_host_of(&uri) { own } else { routing.trunk_at(&own.tenant, &uri)? };
    // A PBX puts its own host into the URI of any number. It wants the number back only if the REFER has
    // a context that no other server could use.
    let is_opaque = |(_, referrer): (&str, &str)| {
        Uri::parse(referrer).is_ok_and(|referrer| referrer.is_sip() && referrer.user.is_none())
    };
    let has_context = referrer(refer).is_some_and(is_opaque) || replaces_in(refer_to).is_some();
    (has_context || !is_number(uri.raw)).then_some(trunk)
}

//! The engine's part in emergency calls. Routing decides which calls these are.

use holdline_model::Millis;
use holdline_routing::{InboundCall, Routing};
use holdline_sip::message::{HeaderName, Message, Uri};

use super::{CallNumbers, Caller, Router};
use crate::environment::Environment;

/// Returns whether routing will find an emergency call, for the checks that precede routing.
pub(crate) fn is_emergency(
    env: &Environment,
    now: Millis,
    caller: &Caller,
    invite: &Message,
) -> bool {
    let number = Routing::number(invite.from().uri);
    let origin = caller.origin(now, env, &number, None);
    let uri = invite.request_uri().unwrap_or_default();
    let in_to = env.routing.called_in_to(&caller.trunk, uri, invite.to().uri);
    let uri = in_to.as_deref().unwrap_or(uri);
    let call = InboundCall { origin, uri, asserted: &[], dialled_by: None, is_to_user: false };
    // An INVITE with Replaces may go to the replaced party, whatever its Request-URI.
    env.routing.is_emergency_call(&call) && invite.header(HeaderName::Replaces).is_none()
}

impl Router<'_> {
    /// Returns whether the call to `uri` is an emergency call that has a route. It takes that route
    /// even if a local user has the same number.
    pub(crate) fn is_routed_emergency(
        &self,
        now: Millis,
        caller: &Caller,
        numbers: &CallNumbers,
        uri: &str,
    ) -> bool {
        let origin = self.origin(now, caller, &numbers.caller);
        numbers.screened.is_emergency && self.env.routing.route(uri, &origin).is_some()
    }
}

/// Removes all parameters but `user=phone` from the URI of an emergency call. A carrier that routes
/// by To could otherwise be sent to another number, for example with `rn`.
pub(crate) fn without_parameters(uri: &str) -> String {
    let is_sip = Uri::parse(uri).is_ok_and(|uri| uri.is_sip());
    let Some((user, host)) = uri.split_once('@').filter(|_| is_sip) else {
        return uri.split([';', '?']).next().unwrap_or_default().to_owned();
    };
    let user = user.split(';').next().unwrap_or_default();
    let mut parts = host.split([';', '?']);
    let host = parts.next().unwrap_or_default();
    let is_phone = parts.any(|part| part.eq_ignore_ascii_case("user=phone"));
    format!("{user}@{host}{}", if is_phone { ";user=phone" } else { "" })
}

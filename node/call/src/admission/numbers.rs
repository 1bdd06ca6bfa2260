//! The engine's part in calls to and from our own numbers. Routing decides where a number leads.

use holdline_model::{Aor, EndReason, Flow, Millis, Name, Target};
use holdline_registrar::{LocatedUri, Registrar, USERS};
use holdline_routing::{Routing, ScreenedCall, Trunk, with_number};
use holdline_sip::message::Uri;

use super::{CallNumbers, Caller, Router};
use crate::environment::Environment;

impl CallNumbers {
    /// Returns the trunk whose `transit` restricts the call. A number that forwards another tenant's
    /// call places it as a user of its own tenant would.
    pub(crate) fn trunk<'a>(&self, routing: &'a Routing, trunk: &Name) -> Option<&'a Trunk> {
        routing.trunk(trunk).filter(|trunk| self.screened.is_paid_by(&trunk.tenant))
    }
}

impl Router<'_> {
    /// Records where a call goes if it is for one of our numbers. `uri` is as received. An existing
    /// user takes precedence over a number with the same digits.
    pub(super) fn deliver(
        &mut self,
        now: Millis,
        caller: &Caller,
        CallNumbers { caller: calling, screened }: &mut CallNumbers,
        uri: &str,
    ) {
        let uri = screened.routed_uri(uri).to_owned();
        if self.registrar.tenant_of(&uri).is_none() {
            let origin = self.origin(now, caller, calling);
            self.env.routing.deliver(&uri, &origin, screened, self.steps);
        }
        if screened.forward.is_some() && self.is_orphaned(&uri) {
            screened.forward = None;
            screened.route_by = None;
            screened.rejection = Some(EndReason::NumberUnassigned.cause(404));
        }
    }

    /// Returns whether the number in a URI belongs to a tenant that has been removed.
    fn is_orphaned(&self, uri: &str) -> bool {
        let number = Routing::number(uri).parse().ok();
        let entry = number.and_then(|number| self.env.numbers.get(number));
        entry.is_some_and(|entry| !self.registrar.directory.has_tenant(&entry.tenant.into()))
    }

    /// Routes a new call by its `rn` parameter if the sender is trusted (RFC 4694 section 5).
    pub(super) fn accept_portability(
        &mut self,
        now: Millis,
        caller: &Caller,
        CallNumbers { caller: calling, screened }: &mut CallNumbers,
        uri: &str,
    ) {
        if uri.contains(';') && self.env.routing.is_network(&caller.trunk) {
            let uri = screened.routed_uri(uri).to_owned();
            let origin = self.origin(now, caller, calling);
            self.env.routing.accept_portability(&uri, &origin, screened, self.steps);
        }
    }
}

/// The registered user, if any, whom a call to `uri` is for.
#[derive(Debug)]
pub(super) struct Callee<'a> {
    pub(super) env: &'a Environment,
    pub(super) registrar: &'a Registrar,
    pub(super) call: &'a ScreenedCall,
    pub(super) uri: &'a str,
}

impl Callee<'_> {
    /// Looks up the bindings for a call to `uri`: those of the user who has its number, or else of
    /// the user that it names.
    pub(super) fn locate(&self, now: Millis) -> LocatedUri {
        let Self { call, uri, .. } = *self;
        let (mut located, is_pbx) = match call.user() {
            Some(user) => {
                let name = format!("sip:{}", user.aor);
                // The user may have been removed, and its name given to another tenant.
                if user.owner.is_some() && self.registrar.tenant_of(&name) != user.owner {
                    return LocatedUri::Unknown;
                }
                let located = self.bindings(now, &name);
                if matches!(located, LocatedUri::Foreign) {
                    return LocatedUri::Unknown;
                }
                (located, user.is_pbx)
            }
            // The forwarded number is not that of a user at the domain that the caller dialed.
            None if call.forward.is_some() => return LocatedUri::Foreign,
            None => (self.bindings(now, uri), false),
        };
        if let LocatedUri::Targets(targets) = &mut located {
            targets.iter_mut().for_each(|target| address_pbx(target, uri, is_pbx));
        }
        located
    }

    fn bindings(&self, now: Millis, uri: &str) -> LocatedUri {
        let is_taken = |ip| self.env.is_reserved(ip);
        let source = |flow: Flow| match self.env.addresses.lost.contains(&flow.local) {
            true => self.env.addresses.moved(&self.env.listeners, flow).map(|moved| moved.local),
            false => Some(flow.local),
        };
        self.registrar.locate(now, uri, &is_taken, &source)
    }

    /// Returns whether calls from `from` (a trunk or [`USERS`]) may reach the user.
    pub(super) fn is_reached_from(&self, from: &Name) -> bool {
        let Some(trunk) = self.env.routing.trunk(from) else { return true };
        let tenant = match self.call.user() {
            Some(user) if user.owner.is_some() => return true,
            Some(user) => self.registrar.tenant_of(&format!("sip:{}", user.aor)),
            None => self.registrar.tenant_of(self.uri),
        };
        trunk.reaches(&tenant.unwrap_or_default())
    }
}

/// Returns the user who places a call with one of its numbers in `from`.
pub(crate) fn calling_user(
    env: &Environment,
    users: &Registrar,
    caller: &Caller,
    from: &str,
) -> Option<Aor> {
    (caller.trunk.as_str() == USERS).then(|| holder(env, users, &caller.tenant, from))?
}

/// Returns the user who receives the calls to the number in `from`, and may therefore call with it.
/// Returns `None` if `from` is the name of a user.
pub(crate) fn holder(
    env: &Environment,
    users: &Registrar,
    tenant: &str,
    from: &str,
) -> Option<Aor> {
    let holder = env.routing.user_with_number(tenant, from, &users.directory.numbers());
    holder.filter(|_| users.tenant_of(from).is_none())
}

/// Returns the Diversion header for a call that the number table forwards to an outside number.
/// It names the number at our address, as the target knows it.
pub(super) fn diversion(env: &Environment, call: &ScreenedCall, to: Flow) -> Option<String> {
    let (number, _) = call.forward.as_ref()?.off_net.as_ref()?;
    let ours = env.listeners.contact(to, None).flow.local;
    Some(format!("Diversion: <sip:{number}@{ours};user=phone>;reason=unconditional;counter=1"))
}

/// Puts the called number into the contact of a PBX, and into every bulk number contact (RFC 6140
/// section 6).
fn address_pbx(target: &mut Target, called: &str, is_pbx: bool) {
    let is_bulk = Uri::parse(&target.uri).is_ok_and(|uri| uri.param("bnc").is_some());
    if is_bulk || is_pbx {
        let parts = target.uri.split(';').filter(|part| !part.eq_ignore_ascii_case("bnc"));
        target.uri = with_number(&parts.collect::<Vec<_>>().join(";"), &Routing::number(called));
    }
}

//! The engine's part in calls to and from our own numbers. Routing decides where a number leads.

use holdline_model::{Aor, CallRecord, Cause, EndReason, Flow, Millis, Name, Target};
use holdline_registrar::{LocatedUri, Registrar, USERS};
use holdline_routing::{CallOrigin, Routing, ScreenedCall, is_extension, is_number, with_number};
use holdline_sip::message::Uri;

use super::{CallNumbers, Caller, Router};
use crate::environment::Environment;

impl CallNumbers {
    /// Takes the rejection if it holds only for a call that leaves the caller's tenant.
    pub(super) fn take_rejection_if_leaving(&mut self) -> Option<Cause> {
        let may_stay_inside = self.screened.may_stay_inside;
        self.screened.rejection.take_if(|_| may_stay_inside)
    }
}

/// Returns whether the number table has forwarded a call whose caller does not pay for it.
pub(super) fn is_forwarded(record: &CallRecord) -> bool {
    record.terms().is_some_and(|terms| terms.decision.has_foreign_caller)
}

/// Returns the origin by which an admitted call is routed again. One that the number table has
/// forwarded stays that of the number's owner.
pub(super) fn as_admitted<'a>(record: &'a CallRecord, origin: CallOrigin<'a>) -> CallOrigin<'a> {
    match is_forwarded(record) {
        true => origin.forwarded_by(&record.admission.tenant),
        false => origin,
    }
}

impl Router<'_> {
    /// Returns whether a call reaches only the users, equipment, voicemail servers and applications of
    /// `tenant`.
    pub(super) fn stays_inside(
        &self,
        tenant: &Name,
        call: &ScreenedCall,
        targets: &[Target],
    ) -> bool {
        let routing = &self.env.routing;
        let is_inside = |target: &Target| match &target.user {
            Some(user) => self.registrar.tenant_of(&format!("sip:{user}")).as_ref() == Some(tenant),
            None => routing.trunk(&target.trunk).is_some_and(|trunk| {
                trunk.is_customer_of(tenant) || (trunk.policy.is_voicemail && trunk.serves(tenant))
            }),
        };
        let application = call.application().and_then(|name| routing.application_named(name));
        application.is_none_or(|application| application.tenant == *tenant)
            && targets.iter().all(is_inside)
    }

    /// Returns whether `from` has a public number that is neither a user's name nor the tenant's.
    pub(crate) fn is_foreign_number(&self, tenant: &Name, from: &str) -> bool {
        is_number(from)
            && !is_extension(&Routing::number(from))
            && self.registrar.tenant_of(from).is_none()
            && !self.parties().owns(tenant, from)
    }

    /// Records how to allow the caller ID for which a call is rejected.
    pub(super) fn explain_caller_id(&mut self, caller: &Caller, numbers: &CallNumbers) {
        let reason = numbers.screened.rejection.as_ref().map(|cause| cause.reason);
        if reason != Some(EndReason::CallerIdNotAllowed) {
            return;
        }
        self.steps.record(|| {
            let owner = match caller.trunk.as_str() {
                USERS => format!("tenant \"{}\"", caller.tenant),
                trunk => format!("trunk \"{trunk}\""),
            };
            format!(
                "{owner} may not present {}: give the tenant the number, or set `inbound.caller_ids` or `inbound.default_caller_id`; a forwarded call needs the active call that it continues, or an own number in Diversion",
                numbers.caller
            )
        });
    }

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
        if (screened.forward.is_some() || !screened.fallbacks.is_empty()) && self.is_orphaned(&uri)
        {
            screened.fallbacks.clear();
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

    /// Returns whether the caller may reach the user. Only a route for every number is not public.
    pub(super) fn is_reached_from(&self, caller: &Caller) -> bool {
        let tenant = self.call.payer().unwrap_or(&caller.tenant);
        self.call.user().is_none_or(|user| {
            user.is_public
                || self.registrar.tenant_of(&format!("sip:{}", user.aor)).as_ref() == Some(tenant)
        })
    }
}

/// Returns the user who places a call with anything but its name in `from`.
pub(crate) fn calling_user(
    env: &Environment,
    users: &Registrar,
    caller: &Caller,
    from: &str,
) -> Option<Aor> {
    match &caller.user {
        Some(user) => (users.local_aor(from).as_ref() != Some(user)).then(|| user.clone()),
        None => (caller.trunk.as_str() == USERS)
            .then(|| holders(env, users, &caller.tenant, from).into_iter().next())?,
    }
}

/// Returns the users who receive the calls to the number in `from`, and may therefore call with it.
/// There are none if `from` is the name of a user.
pub(crate) fn holders(env: &Environment, users: &Registrar, tenant: &str, from: &str) -> Vec<Aor> {
    let mut holders = env.routing.users_with_number(tenant, from, &users.directory.numbers());
    holders.retain(|_| users.tenant_of(from).is_none());
    holders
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

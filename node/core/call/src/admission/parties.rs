//! Resolves the parties that an application or an API request names, and their caller IDs.
//!
//! Invariant: such a party is a user, a trunk of the tenant, or a number that the routes lead to. It
//! is never an arbitrary address.
//!
//! Invariant: it is shown a caller ID that the tenant owns, or a party that is in the call.
//! A tenant can make its own trunks and users answer for any number, so those are screened.

use holdline_model::program::{CallError, Destination, Origin};
use holdline_model::{CallRecord, EndReason, Flow, LegId, LegState, Millis, Name, Phase, Target};
use holdline_registrar::Registrar;
use holdline_routing::{Routing, RuleStage, is_extension, is_number};
use holdline_sip::message::{Address, Builder, HeaderName, Message, Uri};

use super::Caller;
use super::transfer::uri_of;
use crate::USERS;
use crate::environment::Environment;
use crate::identity::caller_id;
use crate::transfer::link;

/// Decides which parties a tenant may dial, and which it may present.
#[derive(Clone, Copy, Debug)]
pub(super) struct Parties<'a> {
    pub(super) env: &'a Environment,
    pub(super) registrar: &'a Registrar,
}

impl Parties<'_> {
    /// Returns the Request-URI by which a party is routed, and the trunk if it names one.
    pub(super) fn resolve(
        &self,
        tenant: &Name,
        flow: Flow,
        to: &Destination,
    ) -> Result<(String, Option<Name>), CallError> {
        let routing = &self.env.routing;
        let registrar = self.registrar;
        let unknown =
            |text: &str| CallError::Unroutable(EndReason::UnknownUser.cause_with(404, text));
        let no_user = || unknown("the tenant has no such user");
        let is_reached = |other: &Name| other == tenant;
        let uri = match to {
            Destination::Number(number) => self.at_ours(flow, number),
            Destination::User(aor) => format!("sip:{aor}"),
            Destination::Client(name) => self.client(tenant, name).ok_or_else(no_user)?,
            Destination::Sip(uri) => uri.clone(),
        };
        // A user that may not be reached is treated as unknown, which hides whether it exists.
        let user = registrar.tenant_of(&uri);
        if user.as_ref().is_some_and(is_reached) {
            return Ok((uri, None));
        }
        let parsed = match to {
            Destination::Number(_) if user.is_none() => return Ok((uri, None)),
            Destination::Number(_) | Destination::User(_) | Destination::Client(_) => {
                return Err(no_user());
            }
            Destination::Sip(_) => Uri::parse(&uri).map_err(|_| unknown("the URI is invalid"))?,
        };
        // Parameters such as `rn` and `maddr` could change where the call goes.
        let name = parsed.user.unwrap_or_default().split(';').next().unwrap_or_default();
        let routed = self.at_ours(flow, name).replacen("sip", parsed.scheme, 1);
        match routing.trunk_at(tenant, &parsed) {
            Some(trunk) => Ok((routed, Some(trunk.name.clone()))),
            None if is_number(&uri)
                && self.is_telephone_number(flow, &parsed)
                && registrar.tenant_of(&routed).is_none_or(|owner| is_reached(&owner)) =>
            {
                Ok((routed, None))
            }
            None => {
                Err(unknown("the SIP address is not a user, a trunk of the tenant or a number"))
            }
        }
    }

    /// Returns whether the digits in a URI are a telephone number. At another host, they name a user there.
    fn is_telephone_number(&self, flow: Flow, uri: &Uri<'_>) -> bool {
        let Environment { routing, listeners, .. } = self.env;
        let is_ours = |ip| {
            ip == listeners.contact(flow, None).flow.local.ip()
                || listeners.ips().into_iter().any(|ours| ours == ip)
        };
        !uri.is_sip()
            || uri.host_ip().is_some_and(is_ours)
            || self.registrar.algorithms(&uri.host.to_ascii_lowercase()).is_some()
            || routing
                .trunks()
                .iter()
                .any(|trunk| routing.is_carrier(&trunk.name) && trunk.is_host_of(uri))
    }

    /// Returns the URI of the tenant's user with this name, in the first domain that has one.
    fn client(&self, tenant: &Name, name: &str) -> Option<String> {
        let domains = self.env.routing.domains_for(tenant, self.registrar.document_domains());
        let mut uris = domains.map(|domain| format!("sip:{name}@{domain}"));
        uris.find(|uri| self.registrar.tenant_of(uri).as_ref() == Some(tenant))
    }

    /// Returns whether a target is one of the tenant's own users or customer trunks.
    pub(super) fn is_at(&self, tenant: &Name, target: &Target) -> bool {
        match &target.user {
            Some(user) => self.registrar.tenant_of(&format!("sip:{user}")).as_ref() == Some(tenant),
            None => {
                let trunk = self.env.routing.trunk(&target.trunk);
                trunk.is_some_and(|trunk| trunk.is_customer_of(tenant))
            }
        }
    }

    /// Returns the URI of a caller ID after screening. The tenant must own it.
    pub(super) fn caller_id(
        &self,
        now: Millis,
        tenant: &Name,
        flow: Flow,
        from: &Destination,
    ) -> Result<String, CallError> {
        let uri = match from {
            Destination::Number(number) => self.at_ours(flow, number),
            Destination::User(aor) => format!("sip:{aor}"),
            Destination::Client(name) => {
                self.client(tenant, name).ok_or_else(|| not_owned(tenant, &from.to_string()))?
            }
            Destination::Sip(uri) if self.registrar.tenant_of(uri).is_none() && is_number(uri) => {
                self.at_ours(flow, &Routing::number(uri))
            }
            Destination::Sip(uri) => caller_id::without_parameters(uri),
        };
        if !self.owns(tenant, &uri) {
            return Err(not_owned(tenant, &from.to_string()));
        }
        let caller = Caller::new(tenant.clone(), USERS.into());
        self.screened(now, &caller, flow, &uri).ok_or_else(|| {
            CallError::CallerId(format!(
                "tenant \"{tenant}\" may not present the caller ID {from}: add it to the tenant's `inbound.caller_ids`"
            ))
        })
    }

    /// Returns the URI of the caller ID that the tenant presents, or `None` if the party that stays
    /// is presented.
    pub(super) fn own_caller_id(
        &self,
        now: Millis,
        record: &CallRecord,
        stays: LegId,
        tenant: &Name,
        flow: Flow,
        caller_id: Option<&str>,
    ) -> Result<Option<String>, CallError> {
        let program = record.program.as_deref().filter(|program| program.tenant == *tenant);
        let text = match (caller_id, program) {
            (Some(text), Some(program))
                if program.origin == Origin::Inbound && text == program.from =>
            {
                None
            }
            (None, Some(program)) if program.origin == Origin::Api => Some(program.from.as_str()),
            (text, _) => text,
        };
        let Some(text) = text else { return Ok(None) };
        let party = text.parse().map_err(|_| not_owned(tenant, text))?;
        let is_staying = || {
            (text == Routing::number(uri_of(record, stays))
                || program.is_some_and(|program| text == program.to))
                && self.callee(now, record, stays).is_some()
        };
        match self.caller_id(now, tenant, flow, &party) {
            Err(_) if caller_id.is_some() && is_staying() => Ok(None),
            owned => owned.map(Some),
        }
    }

    /// Returns the From that presents the peer of an outbound leg, or `None` if that has not answered
    /// or fails its screening.
    pub(super) fn callee(&self, now: Millis, record: &CallRecord, leg: LegId) -> Option<String> {
        // The verbs of an API call are checked in advance, but run only after the answer.
        let has_answered = (record.is_placed() && record.phase == Phase::Inviting)
            || record.leg(leg).is_some_and(|leg| leg.state == LegState::Connected);
        let target = record.target(leg).filter(|_| has_answered)?;
        let tenant = record
            .charged_party(leg)
            .map_or(&record.admission.tenant, |party| &party.charge.tenant);
        let is_own = |target: &&Target| match (&target.user, self.env.routing.trunk(&target.trunk))
        {
            (Some(user), _) => self
                .registrar
                .tenant_of(&format!("sip:{user}"))
                .is_none_or(|owner| owner == *tenant),
            (None, trunk) => trunk.is_none_or(|trunk| trunk.belongs_to(tenant)),
        };
        // A redirect can lead to a party that does not have the dialed number.
        let earlier = record
            .targets
            .iter()
            .filter(|other| target.redirects > 0 && other.party == target.party);
        let own = [target].into_iter().chain(earlier).find(is_own);
        let Some(own) = own.filter(|_| !link::is_link(target)) else {
            return Some(shown(record, leg).0);
        };
        let uri = uri_of(record, leg);
        let is_plausible = match own.user {
            Some(_) => self.owns(tenant, uri),
            None => !self.is_foreign(tenant, uri),
        };
        let caller = Caller::new(tenant.clone(), own.trunk.clone());
        let screened = self.screened(now, &caller, record.admission.flow, uri);
        screened.filter(|_| is_plausible).map(|uri| format!("<{uri}>"))
    }

    /// Returns the URI that a call from `caller` with this From would present, if it is allowed.
    fn screened(&self, now: Millis, caller: &Caller, flow: Flow, uri: &str) -> Option<String> {
        let env = self.env;
        let number = Routing::number(uri);
        let rules = env.routing.inbound_rules(&caller.trunk, &caller.tenant);
        let shown =
            rules.calling(RuleStage::Inbound, &number, &caller.origin(now, env, &number, None))?;
        let is_kept = shown == rules.translated_caller(&number);
        Some(if is_kept { uri.to_owned() } else { self.at_ours(flow, &shown) })
    }

    /// Returns the URI with which a party that is known as `uri` is presented outside its tenant: that
    /// URI, its translation or the default caller ID. A carrier's word is taken.
    pub(super) fn presentable(
        &self,
        now: Millis,
        party: &Caller,
        flow: Flow,
        uri: &str,
    ) -> Option<String> {
        let routing = &self.env.routing;
        let number = Routing::number(uri);
        let origin = party.origin(now, self.env, &number, None);
        if routing.is_carrier(&party.trunk) || origin.owns(&number) {
            return Some(uri.to_owned());
        }
        let rules = routing.inbound_rules(&party.trunk, &party.tenant);
        let is_unscreened_user = party.trunk.as_str() == USERS && rules.caller_ids.is_none();
        if is_unscreened_user && !is_extension(&number) && !self.owns(&party.tenant, uri) {
            return None;
        }
        let shown = rules.calling(RuleStage::Inbound, &number, &origin)?;
        Some(if shown == number.as_str() { uri.to_owned() } else { self.at_ours(flow, &shown) })
    }

    /// Like [`Parties::presentable`], for a party that passes a call on. An extension or a name is kept,
    /// because it is not a public number.
    pub(super) fn diverting(
        &self,
        now: Millis,
        party: &Caller,
        flow: Flow,
        uri: &str,
    ) -> Option<String> {
        match is_extension(&Routing::number(uri)) {
            true => Some(uri.to_owned()),
            false => self.presentable(now, party, flow, uri),
        }
    }

    /// Removes a Referred-By that the caller may not present. Returns `None` if the result does not
    /// parse.
    pub(super) fn screen_referrer(
        &self,
        now: Millis,
        caller: &Caller,
        flow: Flow,
        invite: Message,
    ) -> Option<Message> {
        let is_own = |value: &str| {
            Address::parse(value.as_bytes()).is_ok_and(|address| {
                self.diverting(now, caller, flow, address.uri).as_deref() == Some(address.uri)
            })
        };
        if invite.header(HeaderName::ReferredBy).is_none()
            || self.env.routing.is_carrier(&caller.trunk)
            || matches!(invite.list(HeaderName::ReferredBy).as_slice(), [value] if is_own(value))
        {
            return Some(invite);
        }
        let builder = Builder::request(invite.method(), invite.request_uri()?);
        let kept = invite.headers().filter(|field| field.name != HeaderName::ReferredBy);
        let builder =
            kept.fold(builder, |all, field| all.header_named(field.raw_name, field.value));
        Message::parse(builder.body(invite.body())).ok()
    }

    /// Returns whether a URI has one of the tenant's numbers, or names one of its users. A tenant
    /// chooses the names of its users, so a name that is a public number proves nothing.
    pub(super) fn owns(&self, tenant: &Name, uri: &str) -> bool {
        let is_own = |uri: &str| self.registrar.tenant_of(uri).map(|owner| owner == *tenant);
        let routing = &self.env.routing;
        let numbers = &*self.env.numbers;
        let number = Routing::number(uri);
        match is_own(uri) {
            _ if self.is_foreign(tenant, uri) => false,
            Some(false) => false,
            Some(true) if is_extension(&number) || !is_number(uri) => true,
            Some(true) | None => {
                let holders = || routing.users_with_number(tenant, uri, numbers);
                is_number(uri) && routing.has_number(tenant, &number, numbers)
                    || holders().iter().any(|user| is_own(&format!("sip:{user}")) == Some(true))
            }
        }
    }

    /// Returns whether a user calls under a name that reads as a public number which its tenant does
    /// not own. If the tenant has `caller_ids`, those decide instead.
    pub(super) fn is_named_like_foreign_number(&self, caller: &Caller, from: &str) -> bool {
        let tenant = &caller.tenant;
        caller.trunk.as_str() == USERS
            && !is_extension(&Routing::number(from))
            && is_number(from)
            && self.env.routing.inbound_rules(USERS, tenant).caller_ids.is_none()
            && self.registrar.tenant_of(from).is_some()
            && !self.owns(tenant, from)
    }

    /// Returns whether the number table gives the number in a URI to another tenant.
    fn is_foreign(&self, tenant: &Name, uri: &str) -> bool {
        let env = self.env;
        let number = Routing::number(uri);
        let translated = env.routing.inbound_rules(USERS, tenant).translated_caller(&number);
        // A carrier may read digits without a `+` as E.164.
        let e164 = format!("+{}", translated.trim_start_matches('+'));
        let entry = e164.parse().ok().and_then(|number| env.numbers.get(number));
        entry.is_some_and(|entry| entry.tenant != tenant.as_str())
    }

    /// Returns a URI with this user part at our address, as peers know it.
    pub(super) fn at_ours(&self, flow: Flow, user: &str) -> String {
        format!("sip:{user}@{}", self.env.listeners.contact(flow, None).flow.local)
    }

    /// Returns the URI under which a caller ID is billed. That of a number must not read as a user, to
    /// whom limits would then attribute the call.
    pub(super) fn account(&self, uri: &str) -> String {
        match is_number(uri) && self.registrar.tenant_of(uri).is_none() {
            true => format!("tel:{}", Routing::number(uri)),
            false => uri.to_owned(),
        }
    }
}

/// Returns the From that presents the peer of a leg, and whether it has requested privacy.
pub(super) fn shown(record: &CallRecord, leg: LegId) -> (String, bool) {
    let admission = &record.admission;
    if leg != LegId::Inbound {
        let is_link = record.target(leg).is_some_and(link::is_link);
        let from = if is_link {
            caller_id::ANONYMOUS.to_owned()
        } else {
            format!("<{}>", uri_of(record, leg))
        };
        return (from, false);
    }
    if admission.presentation.is_withheld {
        return (caller_id::ANONYMOUS.to_owned(), true);
    }
    // The callee was shown the number after the caller's own rules and screening.
    let callee = record.billed_callee().and_then(|leg| record.target(leg)?.from.as_ref());
    (callee.unwrap_or(&admission.caller_id).clone(), false)
}

fn not_owned(tenant: &Name, caller_id: &str) -> CallError {
    CallError::CallerId(format!(
        "tenant \"{tenant}\" does not own the caller ID {caller_id}: use one of its numbers or users, or assign it the number with `holdline number add`"
    ))
}

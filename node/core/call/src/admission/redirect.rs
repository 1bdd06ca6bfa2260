//! Follows 3xx redirects (RFC 3261 section 8.1.3.4) if the trunk's policy allows it.
//!
//! A contact is followed only to a destination that routing knows: a trunk's address, a registered
//! user, or a routable number in a `tel:` URI or at one of our addresses or domains. A redirect can
//! thus only choose among configured peers, and the switch is not an open relay. The headers
//! embedded in a contact URI are sent, as far as header rules could set them and trust allows.
//!
//! Contacts for the dialed number become further targets of the call. A different number needs a
//! new call, because routes, limits and CDRs identify a call by its number. The first call ends,
//! and its INVITE is admitted again as a *successor* call. The caller sees one transaction with an
//! additional early dialog, as with forking.
//!
//! A call is never routed by two configuration versions. If the version has changed since
//! admission, the same number also gets a successor call. Number rules and barrings apply to
//! contacts as they do to dialed numbers.
//!
//! The first call's tombstone holds everything needed to build the successor, whose id derives from
//! the first call's. Any owner can therefore start it, and it is never started twice.
//!
//! At most [`limits::MAX_REDIRECTS`] consecutive redirects are followed, never to the same target
//! twice, with at most [`limits::MAX_TARGETS`] targets per call. Redirects from users' devices are
//! followed by `on_behalf` instead.

use std::sync::Arc;

use holdline_leg::header_policy::{
    TrustBoundary, is_editable, is_named, is_withheld, may_disclose,
};
use holdline_model::{
    Admission, Admit, CallId, CallRecord, Charge, Controller, Flow, LegId, Millis, Name, Phase,
    Pricing, SideCharge, Target, TransferKind, limits,
};
use holdline_registrar::LocatedUri;
use holdline_routing::{OurContact, Routing, Rules, TrunkChoice, TrunkRequest, is_number, secured};
use holdline_sip::header::diversion::{DIVERSION, HISTORY_INFO};
use holdline_sip::header::in_uri::unescaped;
use holdline_sip::message::{Builder, HeaderName, Message, ReceivedRequest, Uri};

use super::messages::{contacts, with_request_uri};
use super::numbers::{Callee, as_admitted, is_forwarded};
use super::on_behalf::is_forwarding;
use super::portability::Lookup;
use super::rewrite::Rewriter;
use super::{CallNumbers, Caller, Destinations, Router, Unroutable};
use crate::DropReason;
use crate::controller::Redirected;
use crate::identity::stir::IDENTITY;
use crate::identity::stir::passport::Passports;

impl Router<'_> {
    /// Resolves the redirect that a leg has received. Returns `None` if it must not be followed.
    pub(crate) fn redirected(
        &mut self,
        now: Millis,
        record: &CallRecord,
        leg: LegId,
        message: &Message,
    ) -> Option<Redirected> {
        self.present(record, leg);
        if is_forwarding(&self.env.routing, record, leg) {
            return Some(Redirected::Forward(self.forwarded(now, record, leg, message)));
        }
        // Otherwise it is a retransmission, or the switch has dialed this party by itself.
        let party = record.charged_party(leg);
        let is_own_callee =
            record.controller == Controller::Bridge || record.phase == Phase::Inviting;
        let is_followed = is_own_callee || party.is_some();
        record.leg(leg)?.pending_target().filter(|_| is_followed)?;
        let from = record.target(leg)?;
        let terms = self.env.routing.terms_in(record, &from.trunk)?;
        if !from.is_lookup && (!terms.follows_redirects || from.redirects >= limits::MAX_REDIRECTS)
        {
            return None;
        }
        if let Some(party) = party {
            return self.redirected_party(now, record, &party.charge, from, message);
        }
        let version = record.terms().map_or(0, |terms| terms.decision.version);
        // A free call must not reach a carrier, so its contacts are priced as new calls.
        let is_free = record
            .terms()
            .map(|terms| &terms.decision)
            .is_some_and(|decision| decision.pricing == Pricing::Free && !decision.is_emergency);
        let is_over = version != self.env.routing.version() || is_free;
        let redirected = self.contacts_of(now, record, from, message, is_over);
        // A successor call needs an inbound INVITE, and would not continue a script.
        Some(redirected).filter(|redirected| {
            !matches!(redirected, Redirected::Number { .. }) || record.program.is_none()
        })
    }

    /// Resolves a trunk's redirect for a party that is not the caller's own. Only further targets for
    /// the same number are followed, such as those of a signing service.
    fn redirected_party(
        &mut self,
        now: Millis,
        record: &CallRecord,
        charge: &Charge,
        from: &Target,
        redirect: &Message,
    ) -> Option<Redirected> {
        let mut own = record.clone();
        let admission = &mut own.admission;
        admission.tenant = charge.tenant.clone();
        admission.trunk = charge.trunk.clone();
        admission.to = charge.to.clone();
        admission.demand = charge.demand.clone();
        admission.caller_id = from.from.clone()?;
        admission.presentation.forwarded_caller = None;
        let redirected =
            self.as_payer(|router| router.contacts_of(now, &own, from, redirect, false));
        let mut targets = match redirected {
            Redirected::Targets(targets) => targets,
            rejected @ Redirected::Rejected(_) => return Some(rejected),
            Redirected::Number { .. } | Redirected::Forward(_) => return None,
        };
        // A free party must not reach a carrier.
        let is_free =
            charge.decision.as_ref().is_some_and(|decision| decision.pricing == Pricing::Free);
        targets.retain(|target| !is_free || target.cost.is_none());
        let is_history =
            |field: &&String| [DIVERSION, HISTORY_INFO].iter().any(|name| field.starts_with(name));
        for target in &mut targets {
            if !target.fields.iter().any(|field| is_history(&field)) {
                target.fields.extend(from.fields.iter().filter(is_history).cloned());
            }
            target.removed_fields.extend(from.removed_fields.iter().cloned());
            target.from.get_or_insert_with(|| own.admission.caller_id.clone());
            target.to.get_or_insert_with(|| format!("<{}>", charge.to));
            target.party = from.party;
        }
        Some(Redirected::Targets(targets))
    }

    /// Resolves the contacts of a redirect: all contacts for the dialed number, or the first
    /// routable one for another number if it has higher preference. With `is_over` the call accepts
    /// no more targets, so any contact needs a successor call.
    fn contacts_of(
        &mut self,
        now: Millis,
        record: &CallRecord,
        from: &Target,
        message: &Message,
        is_over: bool,
    ) -> Redirected {
        self.inherit_verification(record);
        let mut targets: Vec<Target> = Vec::new();
        let Admission { trunk, tenant, to, .. } = &record.admission;
        let (Some(caller), Ok(invite)) =
            (self.caller_now(trunk, tenant), Message::parse(record.invite.clone()))
        else {
            return Redirected::Targets(targets);
        };
        let caller = caller.with_admission_of(record);
        let lookup = Lookup { record, from };
        let result = contacts(message).first().and_then(|contact| lookup.result(self, contact));
        match result.filter(|_| !is_over) {
            Some(result) => return lookup.route(self, now, &caller, &invite, &result),
            None if from.is_lookup => return Redirected::Targets(targets),
            None => {}
        }
        let routing = Arc::clone(&self.env.routing);
        // Interpret contacts in the number format of the redirecting trunk, or the caller's if it
        // has no rules.
        let inbound = routing.trunk(&from.trunk).map(|trunk| &trunk.policy.inbound);
        let dialled_by =
            inbound.filter(|rules| !rules.callee.is_empty() || rules.country.is_some());
        for contact in contacts(message) {
            let mut numbers = match self.is_same_number(&contact, record, from) {
                true => self.screen(now, &caller, &invite, to, Some(Rules::NONE)),
                false => self.screen(now, &caller, &invite, &contact, dialled_by),
            };
            let uri = numbers.screened.uri.take().unwrap_or_else(|| contact.clone());
            let is_same = self.is_same_number(&uri, record, from);
            if is_same {
                numbers.screened.is_emergency = record.admission.demand.is_emergency;
            }
            // A contact at a trunk's address names its own destination for the dialed number.
            if !is_same || self.trunk_of(record.admission.flow, &uri).is_none() {
                self.deliver(now, &caller, &mut numbers, &uri);
            }
            let mut found =
                secured(&uri, self.allowed(now, record, &caller, &numbers, &uri, is_same));
            if found.is_empty() {
                self.out.dropped(DropReason::Redirection);
            }
            for target in &mut found {
                target.redirects = from.redirects.saturating_add(1);
                self.add_redirect_fields(&from.trunk, target, &contact, message, &invite);
            }
            if is_same {
                found.retain(|target| {
                    let is_it =
                        |other: &Target| other.flow == target.flow && other.uri == target.uri;
                    self.may_receive_invite(record, target)
                        && !record.targets.iter().chain(&targets).any(is_it)
                });
            }
            if is_same && !is_over {
                let origin = self.origin(now, &caller, &numbers.caller);
                let route =
                    routing.route(to, &numbers.screened.routed(as_admitted(record, origin)));
                let rewriter = Rewriter {
                    routing: &routing,
                    route,
                    record,
                    invite: &invite,
                    origin,
                    is_on_behalf: self.is_on_behalf,
                };
                for target in found {
                    targets.extend(self.builder(now).further(rewriter, target));
                }
            } else if is_same && is_forwarded(record) {
                // A successor would be the caller's call, and not that of the number's owner.
                self.out.dropped(DropReason::Redirection);
            } else if targets.is_empty() && !found.is_empty() {
                let uri = if is_same { to.clone() } else { uri };
                return Redirected::Number { contact, uri, targets: found };
            }
        }
        let mut targets = self.builder(now).finished(record, targets, &invite);
        targets.truncate(limits::MAX_TARGETS.saturating_sub(record.targets.len()));
        Redirected::Targets(targets)
    }

    /// Returns whether a contact is for the dialed number. At a trunk's address, the number that we
    /// sent to the redirecting target also counts, since the route may have stripped digits.
    fn is_same_number(&self, uri: &str, record: &CallRecord, from: &Target) -> bool {
        let [new, dialled, sent] = [uri, &record.admission.to, &from.uri].map(Routing::number);
        let Admission { flow, to, .. } = &record.admission;
        let user = |uri: &str| self.registrar.local_aor(uri);
        let names_user = !is_number(uri) && user(uri) != user(to);
        let is_at_trunk = || self.trunk_of(*flow, uri).is_some();
        (new == dialled || (new == sent && is_at_trunk())) && !names_user
    }

    /// Gives a target the headers that a redirect has for it: those embedded in the contact's URI
    /// (RFC 3261 section 19.1.5), or else the response's own [`CARRIED`] headers.
    fn add_redirect_fields(
        &self,
        from: &Name,
        target: &mut Target,
        contact: &str,
        redirection: &Message,
        invite: &Message,
    ) {
        let from = self.env.routing.trust(from);
        let to = self.env.routing.trust(&target.trunk);
        let between = TrustBoundary { from, to, is_withheld: is_withheld(invite) };
        let mut fields = embedded_fields(contact);
        for name in CARRIED {
            if !fields.iter().any(|(other, _)| is_named(other, name)) {
                let own = redirection.headers().filter(|header| is_named(header.raw_name, name));
                let own = own.filter_map(|header| std::str::from_utf8(header.value).ok());
                fields.extend(own.map(|value| (name.to_owned(), value.to_owned())));
            }
        }
        let mut bytes = 0;
        fields.retain(|(name, value)| {
            bytes += name.len() + value.len();
            // Control characters would allow header injection.
            let is_text = !value.is_empty() && !value.contains(char::is_control);
            is_text && bytes <= MAX_FIELD_BYTES && may_disclose(name, value, between)
        });
        fields.truncate(MAX_FIELDS);
        let identities = fields.iter().filter(|(name, _)| is_named(name, IDENTITY));
        let has_base = Passports::parse(identities.map(|(_, value)| value)).has_base();
        for (name, value) in fields {
            // History accumulates, and a `div` PASSporT needs the caller's own to refer to.
            let is_added =
                ["Diversion", "History-Info"].iter().any(|header| is_named(&name, header))
                    || (is_named(&name, IDENTITY) && !has_base);
            if !is_added && invite.headers().any(|header| is_named(header.raw_name, &name)) {
                target.removed_fields.push(name.clone());
            }
            target.fields.push(format!("{name}: {value}"));
        }
    }

    /// Returns the targets that routing permits for a contact URI.
    fn allowed(
        &mut self,
        now: Millis,
        record: &CallRecord,
        caller: &Caller,
        numbers: &CallNumbers,
        uri: &str,
        is_same: bool,
    ) -> Vec<Target> {
        if numbers.screened.rejection.is_some() {
            return Vec::new();
        }
        let flow = record.admission.flow;
        let routed = numbers.screened.routed_uri(uri);
        let origin = self.origin(now, caller, &numbers.caller);
        let origin = if is_same { as_admitted(record, origin) } else { origin };
        let invite = Message::parse(record.invite.clone()).ok();
        let trunk_request = TrunkRequest {
            uri: routed,
            call_id: &record.admission.call_id,
            invite: invite.as_ref(),
            source: flow.peer.ip(),
            local: flow.local,
            is_emergency: numbers.screened.is_emergency,
            origin: numbers.screened.routed(origin),
        };
        let named = self.trunk_of(flow, uri);
        if let Some(target) = named.clone().filter(|_| is_same) {
            let trunk_request = TrunkRequest { uri: &record.admission.to, ..trunk_request };
            let target = self.env.routing.redirected_to(target, &trunk_request);
            return self.env.reached_from(flow, target.into_iter().collect());
        }
        let is_emergency = self.is_routed_emergency(now, caller, numbers, uri);
        let env = self.env;
        let registrar = self.registrar;
        let callee = Callee { env, registrar, call: &numbers.screened, uri: routed };
        match callee.locate(now) {
            LocatedUri::Targets(_) | LocatedUri::Absent if is_emergency => {}
            LocatedUri::Targets(targets) if callee.is_reached_from(caller) => {
                return targets;
            }
            LocatedUri::Targets(_) => return Vec::new(),
            LocatedUri::Unknown if is_number(uri) => {}
            LocatedUri::Foreign if named.is_some() || numbers.screened.is_own_number() => {}
            LocatedUri::Foreign if is_ours(&self.env.routing, record, uri) => {}
            LocatedUri::Foreign
            | LocatedUri::Unknown
            | LocatedUri::Absent
            | LocatedUri::Unreadable => {
                return Vec::new();
            }
        }
        let routing = &self.env.routing;
        let names = &*self.env.names;
        let choice = match is_same {
            true => self.selector.choose(routing, names, &trunk_request),
            false => self.selector.choose_with_lookup(routing, names, &trunk_request, self.steps),
        };
        match choice {
            TrunkChoice::Targets(mut targets) => {
                // Prefer the trunk that the contact names, if the route includes it.
                let named = named.map(|target| target.trunk);
                targets.sort_by_key(|target| {
                    (!target.is_lookup, named.as_ref() != Some(&target.trunk))
                });
                self.env.reached_from(flow, targets)
            }
            TrunkChoice::NoRoute
            | TrunkChoice::Rejected(_)
            | TrunkChoice::NotSecure
            | TrunkChoice::AllDown { .. } => Vec::new(),
        }
    }

    /// Builds the admission of the call that succeeds the tombstone `record`. Its caller is reached
    /// on `flow`.
    pub(crate) fn successor(
        &mut self,
        now: Millis,
        record: &CallRecord,
        id: CallId,
        flow: Flow,
    ) -> Result<(Admit, Message), Unroutable> {
        let bad_record = Unroutable::Dropped(DropReason::BadRecord);
        let (invite, redirection) = of_tombstone(record).ok_or(bad_record)?;
        self.present(record, LegId::Outbound(record.attempt));
        let from = record.targets.get(usize::from(record.attempt));
        let found = from.map(|from| self.contacts_of(now, record, from, &redirection, true));
        let (contact, uri, targets) = match found {
            Some(Redirected::Number { contact, uri, targets }) => (contact, uri, targets),
            // The routes have changed since. The successor fails with "no route".
            Some(Redirected::Targets(_) | Redirected::Forward(_) | Redirected::Rejected(_))
            | None => {
                let uri = contacts(&redirection).into_iter().next().unwrap_or_default();
                (uri.clone(), uri, Vec::new())
            }
        };
        let message = with_request_uri(&uri, &invite).ok_or(bad_record)?;
        let otherwise = without(&redirection, &contact).filter(|rest| {
            let found = from.map(|from| self.contacts_of(now, record, from, rest, true));
            !matches!(found, Some(Redirected::Targets(targets)) if targets.is_empty())
        });
        let admission = &record.admission;
        let caller = Caller::new(admission.tenant.clone(), admission.trunk.clone());
        let caller = self
            .caller_now(&caller.trunk, &caller.tenant)
            .unwrap_or(caller)
            .with_admission_of(record);
        let mut numbers = self.screen(now, &caller, &message, &uri, Some(Rules::NONE));
        self.deliver(now, &caller, &mut numbers, &uri);
        let request = ReceivedRequest { flow, message };
        let otherwise = otherwise.map(|rest| rest.bytes().clone());
        let (mut admit, invite) = self.builder(now).admission(
            id,
            request,
            Destinations {
                caller,
                reached: None,
                targets,
                otherwise,
                is_on_behalf: false,
                numbers,
            },
        )?;
        if let Some(terms) = &mut admit.terms {
            let terms = Arc::make_mut(terms);
            terms.decision.is_redirected = true;
            // The carrier charges for the number that it has delivered, wherever the call ends up.
            let is_inbound = |charge: &SideCharge| charge.kind == TransferKind::Inbound;
            if let Some(inbound) = record.side_charges().iter().find(|charge| is_inbound(charge)) {
                let charges = &mut terms.number.get_or_insert_default().charges;
                charges.retain(|charge| !is_inbound(charge));
                charges.insert(0, inbound.clone());
            }
        }
        Ok((admit, invite))
    }
}

/// Parses the caller's INVITE and the 3xx from a tombstone.
fn of_tombstone(record: &CallRecord) -> Option<(Message, Message)> {
    let redirection = record.end.as_ref()?.response.clone();
    Some((Message::parse(record.invite.clone()).ok()?, Message::parse(redirection).ok()?))
}

/// Returns a copy of a 3xx with only the contacts after `uri`, or `None` if there are none.
fn without(redirection: &Message, uri: &str) -> Option<Message> {
    let later = contacts(redirection).into_iter().skip_while(|other| other != uri).skip(1);
    let later: Vec<String> = later.map(|uri| format!("<{uri}>")).collect();
    let status = redirection.status().filter(|_| !later.is_empty())?;
    let others = redirection.headers().filter(|field| field.name != HeaderName::Contact);
    let rest = others.fold(Builder::response(status, "Moved"), |rest, field| {
        rest.header_named(field.raw_name, field.value)
    });
    Message::parse(rest.header(HeaderName::Contact, later.join(", ")).finish()).ok()
}

/// Returns whether a URI is ours to route: a `tel:` URI, or a SIP URI at our address or name.
/// The caller and each target may know us by another one.
fn is_ours(routing: &Routing, record: &CallRecord, uri: &str) -> bool {
    let (Ok(parsed), admission) = (Uri::parse(uri), &record.admission) else { return false };
    let is_here = |(flow, trunk): (Flow, &Name)| {
        let host = routing.terms_in(record, trunk).and_then(|terms| terms.advertise);
        let contact =
            OurContact::new(&admission.advertised, flow, false).advertised_as(host.as_ref());
        let port = parsed.port.unwrap_or(flow.transport.default_port());
        let is_at = |at: Flow| parsed.host_ip() == Some(at.local.ip()) && port == at.local.port();
        is_at(flow) || is_at(contact.flow) || contact.has_name_of(&parsed)
    };
    let targets = record.targets.iter().map(|target| (target.flow, &target.trunk));
    let mut peers = [(admission.flow, &admission.trunk)].into_iter().chain(targets);
    parsed.scheme.eq_ignore_ascii_case("tel") || (parsed.is_sip() && peers.any(is_here))
}

/// Returns the headers embedded in a URI, without those that RFC 3261 section 19.1.5 warns of: any
/// that affect the transaction, the dialog or the body, or that describe our capabilities.
fn embedded_fields(uri: &str) -> Vec<(String, String)> {
    let headers = Uri::parse(uri).ok().and_then(|uri| uri.headers).unwrap_or_default();
    let is_safe = |name: &String| {
        let is_token = !name.is_empty()
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
        is_token && is_editable(name) && !NOT_EMBEDDED.iter().any(|header| is_named(name, header))
    };
    let pairs = headers.split('&').filter_map(|field| field.split_once('='));
    pairs
        .filter_map(|(name, value)| unescaped(name).filter(is_safe).zip(unescaped(value)))
        .collect()
}

/// The headers of a 3xx that are meant for the next INVITE: why the call was redirected (RFC 5806),
/// and the signature from a signing service (RFC 8224, RFC 4474).
const CARRIED: [&str; 3] = ["Diversion", IDENTITY, "Identity-Info"];

const NOT_EMBEDDED: [&str; 6] =
    ["body", "Content-*", "MIME-Version", "Accept", "Accept-Encoding", "Accept-Language"];

/// The limits of the headers that a redirect adds to one target.
const MAX_FIELDS: usize = 16;
const MAX_FIELD_BYTES: usize = 6 << 10;

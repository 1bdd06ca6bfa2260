//! Plans the parties that an application or an API request names.
//!
//! Invariant: such a party is a user, a trunk of the tenant, or a number that the routes lead to. It
//! is never an arbitrary address.
//!
//! Invariant: it is shown a caller ID that the tenant owns, or a party that is in the call.
//! A tenant can make its own trunks and users answer for any number, so those are screened.

use std::time::Duration;

use holdline_leg::header_policy::is_named;
use holdline_model::program::{CallError, Destination, Origin, Verb};
use holdline_model::{
    Admit, CallId, CallRecord, Cause, Dial, Epoch, Flow, LegId, LegState, Millis, Name, Phase,
    Side, Step, Target, Transfer, TransferKind,
};
use holdline_registrar::Registrar;
use holdline_routing::{Routing, RuleStage, Steps, is_number};
use holdline_sip::message::{Builder, Message, Method, Uri};

use super::on_behalf::{HeaderEdits, OnBehalf, Order, Payer, shown};
use super::transfer::uri_of;
use super::{Caller, NamedDialogs, Router, application, synthetic_invite};
use crate::controller::Outbox;
use crate::diversion::{DIVERSION, Hop};
use crate::{USERS, caller_id, link};

/// How many parties of a new call's verbs are planned in advance. Each may cost a signature.
const MAX_CHECKED: usize = 16;

/// A user whose name has more digits could pass for a public number.
const MAX_EXTENSION_DIGITS: usize = 5;

/// The URI in an INVITE of which only the absence of other headers matters.
const BLANK: &str = "sip:blank.invalid";

/// A party that a `Dial` or a transfer by the API asks for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PartyOrder<'a> {
    /// The tenant that pays.
    pub(crate) tenant: &'a Name,
    pub(crate) kind: TransferKind,
    /// The end that the party is to take.
    pub(crate) side: Side,
    pub(crate) to: &'a Destination,
    /// By default, an API call presents its `from`, and any other call the party that stays.
    pub(crate) caller_id: Option<&'a str>,
    /// How long the party may ring.
    pub(crate) timeout: Duration,
}

/// How a party's call appears to that party, and to the rules.
#[derive(Debug)]
struct Identity {
    /// From, without a tag.
    from: String,
    /// The URI with which the tenant is taken to have called.
    calling: String,
    is_private: bool,
    diversion: Option<Hop>,
    /// Whether From presents the party that stays, and not the tenant.
    is_relayed: bool,
}

impl Router<'_> {
    /// Routes a party as the tenant's own call, and charges it to the tenant.
    pub(crate) fn plan_party(
        &mut self,
        now: Millis,
        record: &CallRecord,
        order: PartyOrder<'_>,
    ) -> Result<Dial, CallError> {
        let planned = Parties(self).plan(now, record, order);
        self.presented = None;
        planned
    }
}

/// Resolves the parties and caller IDs that a tenant names.
#[derive(Debug)]
pub(super) struct Parties<'r, 'a>(pub(super) &'r mut Router<'a>);

impl Parties<'_, '_> {
    fn plan(
        &mut self,
        now: Millis,
        record: &CallRecord,
        order: PartyOrder<'_>,
    ) -> Result<Dial, CallError> {
        let PartyOrder { tenant, kind, side, to, timeout, .. } = order;
        // The call may have had to leave its first address.
        let near = self.0.env.addresses.current(&self.0.env.listeners, record.admission.flow);
        // The tenant's CDR shows this flow, so it must not have a carrier's address.
        let flow = Flow::new(near.transport, near.local, near.local);
        let (uri, trunk) = self.resolve((tenant, flow), to)?;
        let anchor = if record.is_placed() { LegId::Outbound(0) } else { LegId::Inbound };
        let stays = record.end_leg(side.other()).unwrap_or(anchor);
        let identity = match self.own_caller_id(now, (record, flow, stays), order)? {
            Some(calling) => {
                let from = format!("<{calling}>");
                Identity { from, calling, is_private: false, diversion: None, is_relayed: false }
            }
            None => self.relayed(now, record, tenant, (side, stays)),
        };

        let is_stored = record.phase == Phase::Inviting && record.leg(LegId::Inbound).is_some();
        let (invite, (added, removed)) = if is_stored {
            self.stored_invite(now, record, identity.is_relayed)?
        } else {
            let privacy = identity.is_private.then(|| ("Privacy".to_owned(), "id".to_owned()));
            let request =
                synthetic_invite(flow, (&identity.calling, &uri), privacy.as_slice(), None);
            (request.map_err(not_routed)?.message, Default::default())
        };
        // A carrier accepts a foreign caller ID on the strength of the Diversion. At a phone, it would
        // select a mailbox.
        let edits = |target: &Target| {
            let hop = identity.diversion.as_ref().filter(|_| target.trunk.as_str() != USERS);
            let diversion = hop.map(|hop| format!("{DIVERSION}: {}", hop.value()));
            (diversion.into_iter().chain(added.iter().cloned()).collect(), removed.clone())
        };
        let payer = Payer {
            call_id: record.call.to_string(),
            caller: Caller { tenant: tenant.clone(), trunk: USERS.into() },
            account: account(self.0.registrar, &identity.calling),
            calling: identity.calling.clone(),
            flow,
        };
        let order = Order {
            kind,
            uri: &uri,
            named: NamedDialogs { trunk, ..NamedDialogs::default() },
            invite: &invite,
            from: &identity.from,
            is_signed_by_caller: is_stored && identity.is_relayed,
        };
        let (dial, charge) =
            OnBehalf(self.0).plan(now, record, &payer, order, &edits).map_err(not_routed)?;
        Ok(Dial {
            side,
            invite: if is_stored { bytes::Bytes::new() } else { dial.invite },
            targets: dial.targets,
            answer_by: now + timeout,
            transfer: Some(Box::new(Transfer { leg: stays, refer: None, charge: Some(charge) })),
        })
    }

    /// Returns the URI of the caller ID that the tenant presents, or `None` if the party that stays
    /// is presented.
    fn own_caller_id(
        &self,
        now: Millis,
        (record, flow, stays): (&CallRecord, Flow, LegId),
        PartyOrder { tenant, caller_id, .. }: PartyOrder<'_>,
    ) -> Result<Option<String>, CallError> {
        let program = record.program.as_deref().filter(|it| it.tenant == *tenant);
        let text = match (caller_id, program) {
            (Some(text), Some(it)) if it.origin == Origin::Inbound && text == it.from => None,
            (None, Some(it)) if it.origin == Origin::Api => Some(it.from.as_str()),
            (text, _) => text,
        };
        let Some(text) = text else { return Ok(None) };
        let party = text.parse().map_err(|_| not_owned(tenant, text))?;
        let is_staying = || {
            (text == Routing::number(uri_of(record, stays))
                || program.is_some_and(|it| text == it.to))
                && self.callee(now, record, stays).is_some()
        };
        match self.caller_id(now, (tenant, flow), &party) {
            Err(_) if caller_id.is_some() && is_staying() => Ok(None),
            owned => owned.map(Some),
        }
    }

    /// Returns the From that presents the peer of an outbound leg, or `None` if that has not answered
    /// or fails its screening.
    fn callee(&self, now: Millis, record: &CallRecord, leg: LegId) -> Option<String> {
        // The verbs of an API call are checked in advance, but run only after the answer.
        let has_answered = (record.is_placed() && record.phase == Phase::Inviting)
            || record.leg(leg).is_some_and(|it| it.state == LegState::Connected);
        let target = record.target(leg).filter(|_| has_answered)?;
        let tenant =
            record.charged_party(leg).map_or(&record.admission.tenant, |it| &it.charge.tenant);
        let is_own = |it: &&Target| match (&it.user, self.0.env.routing.trunk(&it.trunk)) {
            (Some(user), _) => {
                self.0.registrar.tenant_of(&format!("sip:{user}")).is_none_or(|it| it == *tenant)
            }
            (None, trunk) => trunk.is_none_or(|it| it.tenant == *tenant),
        };
        // A redirect can lead to a party that does not have the dialed number.
        let earlier =
            record.targets.iter().filter(|it| target.redirects > 0 && it.party == target.party);
        let own = [target].into_iter().chain(earlier).find(is_own);
        let Some(own) = own.filter(|_| !link::is_link(target)) else {
            return Some(shown(record, leg).0);
        };
        let uri = uri_of(record, leg);
        let is_plausible = match own.user {
            Some(_) => self.owns(tenant, uri),
            None => !self.is_foreign(tenant, uri),
        };
        let caller = Caller { tenant: tenant.clone(), trunk: own.trunk.clone() };
        let screened = self.screened(now, (&caller, record.admission.flow), uri);
        screened.filter(|_| is_plausible).map(|uri| format!("<{uri}>"))
    }

    /// Returns the From that presents the peer of a leg, and whether it has requested privacy. The
    /// call's own caller stands in for a peer that may not be presented.
    pub(super) fn present(
        &mut self,
        now: Millis,
        record: &CallRecord,
        leg: LegId,
    ) -> (String, bool) {
        if let Some(from) = self.callee(now, record, leg) {
            self.0.present_end(record, Some(leg));
            return (from, false);
        }
        self.0.present_end(record, Some(LegId::Inbound));
        let admission = &record.admission;
        // The stored INVITE has the caller's own request for privacy.
        if admission.presentation.is_withheld && record.phase != Phase::Inviting {
            return shown(record, LegId::Inbound);
        }
        let blank = synthetic_invite(admission.flow, (BLANK, BLANK), &[], None);
        let screened = blank.ok().and_then(|it| {
            application::after_inbound_rules(self.0, now, record, &it.message)?.from
        });
        (screened.unwrap_or_else(|| admission.caller_id.clone()), false)
    }

    /// Presents the peer of the leg `stays` to the party that takes the end `side`.
    fn relayed(
        &mut self,
        now: Millis,
        record: &CallRecord,
        tenant: &Name,
        (side, stays): (Side, LegId),
    ) -> Identity {
        let (from, is_private) = self.present(now, record, stays);
        let admission = &record.admission;
        let replaced = if side == Side::Callee { &admission.to } else { &admission.from };
        let is_own_call = admission.tenant == *tenant && admission.demand.foreign_tenant.is_none();
        let (calling, is_diverted) = if self.owns(tenant, replaced) {
            (replaced.as_str(), true)
        } else if (is_own_call && stays == LegId::Inbound)
            || self.owns(tenant, uri_of(record, stays))
        {
            (uri_of(record, stays), false)
        } else {
            (admission.to.as_str(), true)
        };
        let diversion = is_diverted.then(|| Hop {
            uri: match is_number(calling) {
                true => self.at_ours(admission.flow, &Routing::number(calling)),
                false => calling.to_owned(),
            },
            reason: if record.phase == Phase::Inviting { "unconditional" } else { "deflection" },
            counter: 1,
            is_private: side == Side::Caller && admission.presentation.is_withheld,
        });
        Identity { from, calling: calling.to_owned(), is_private, diversion, is_relayed: true }
    }

    /// Returns the caller's INVITE as the party is to see it, and the header fields that each target
    /// adds to the stored one and removes from it.
    fn stored_invite(
        &mut self,
        now: Millis,
        record: &CallRecord,
        is_relayed: bool,
    ) -> Result<(Message, HeaderEdits), CallError> {
        let failed =
            |status, text: &str| CallError::Unroutable(Cause { status, text: text.into() });
        let unusable = || failed(500, "the caller's INVITE cannot be read");
        let invite = Message::parse(record.invite.clone()).map_err(|_| unusable())?;
        let Target { mut fields, mut removed_fields, .. } =
            application::after_inbound_rules(self.0, now, record, &invite)
                .ok_or_else(|| failed(513, "the inbound rules add too many headers"))?;
        if is_relayed {
            return Ok((invite, (fields, removed_fields)));
        }
        // These describe the caller, whom the party is not shown.
        let names = caller_id::ASSERTING.into_iter().chain(["Privacy", "Identity"]);
        let is_kept = |name: &str| !names.clone().any(|it| is_named(name, it));
        fields.retain(|field| field.split_once(": ").is_some_and(|it| is_kept(it.0)));
        removed_fields.extend(names.clone().map(str::to_owned));
        let builder = Builder::request(&Method::Invite, invite.request_uri().unwrap_or_default());
        let kept = invite.headers().filter(|it| is_kept(it.raw_name));
        let builder = kept.fold(builder, |all, it| all.header_named(it.raw_name, it.value));
        let invite = Message::parse(builder.body(invite.body())).map_err(|_| unusable())?;
        Ok((invite, (fields, removed_fields)))
    }

    /// Plans the parties of a new call's verbs, and discards the plans. A party that is only
    /// unavailable now passes.
    pub(super) fn check(
        &self,
        now: Millis,
        (id, admit): (CallId, &Admit),
        verbs: &[Verb],
    ) -> Result<(), CallError> {
        let record = CallRecord::admitted(id, Step(0), Epoch(0), now, admit);
        // The plans must not advance the load balancing, or count as signed calls.
        let mut router = Router {
            env: self.0.env,
            registrar: self.0.registrar,
            selector: &mut self.0.selector.clone(),
            steps: &mut Steps::default(),
            out: &mut Outbox::default(),
            verification: None,
            presented: None,
            is_on_behalf: false,
        };
        let dials =
            verbs.iter().filter_map(|it| if let Verb::Dial(it) = it { Some(it) } else { None });
        let parties = dials.flat_map(|dial| dial.parties.iter().map(move |to| (dial, to)));
        for (dial, to) in parties.take(MAX_CHECKED) {
            let order = PartyOrder {
                tenant: &admit.tenant,
                kind: TransferKind::Dial,
                side: Side::Caller,
                to,
                caller_id: dial.caller_id.as_deref(),
                timeout: dial.timeout,
            };
            match router.plan_party(now, &record, order) {
                Ok(_) | Err(CallError::Unroutable(Cause { status: 480 | 503, .. })) => {}
                Err(CallError::Unroutable(Cause { status, text })) => {
                    let text = format!("cannot dial {to}: {text}").as_str().into();
                    return Err(CallError::Unroutable(Cause { status, text }));
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Returns the Request-URI by which a party is routed, and the trunk if it names one.
    pub(super) fn resolve(
        &self,
        (tenant, flow): (&Name, Flow),
        to: &Destination,
    ) -> Result<(String, Option<Name>), CallError> {
        let (routing, registrar) = (&self.0.env.routing, self.0.registrar);
        let unknown = |text: &str| CallError::Unroutable(Cause { status: 404, text: text.into() });
        let is_reached = |other: &Name| {
            let mut own = routing.trunks().iter().filter(|it| it.tenant == *tenant);
            other == tenant || own.any(|it| it.reaches(other))
        };
        let uri = match to {
            Destination::Number(number) => self.at_ours(flow, number),
            Destination::User(aor) => format!("sip:{aor}"),
            Destination::Sip(uri) => uri.clone(),
        };
        // A user that may not be reached is treated as unknown, which hides whether it exists.
        let user = registrar.tenant_of(&uri);
        if user.as_ref().is_some_and(is_reached) {
            return Ok((uri, None));
        }
        let no_user =
            || unknown("the user does not exist, or its tenant is not listed in `transit`");
        let parsed = match to {
            Destination::Number(_) if user.is_none() => return Ok((uri, None)),
            Destination::Number(_) | Destination::User(_) => return Err(no_user()),
            Destination::Sip(_) => Uri::parse(&uri).map_err(|_| unknown("the URI is invalid"))?,
        };
        // Parameters such as `rn` and `maddr` could change where the call goes.
        let name = parsed.user.unwrap_or_default().split(';').next().unwrap_or_default();
        let routed = self.at_ours(flow, name).replacen("sip", parsed.scheme, 1);
        match routing.trunk_at(tenant, &parsed) {
            Some(trunk) => Ok((routed, Some(trunk.name.clone()))),
            None if is_number(&uri)
                && registrar.tenant_of(&routed).is_none_or(|it| is_reached(&it)) =>
            {
                Ok((routed, None))
            }
            None => {
                Err(unknown("the SIP address is not a user, a trunk of the tenant or a number"))
            }
        }
    }

    /// Returns the URI of a caller ID after screening. The tenant must own it.
    pub(super) fn caller_id(
        &self,
        now: Millis,
        (tenant, flow): (&Name, Flow),
        from: &Destination,
    ) -> Result<String, CallError> {
        let uri = match from {
            Destination::Number(number) => self.at_ours(flow, number),
            Destination::User(aor) => format!("sip:{aor}"),
            Destination::Sip(uri)
                if self.0.registrar.tenant_of(uri).is_none() && is_number(uri) =>
            {
                self.at_ours(flow, &Routing::number(uri))
            }
            Destination::Sip(uri) => caller_id::without_parameters(uri),
        };
        if !self.owns(tenant, &uri) {
            return Err(not_owned(tenant, &from.to_string()));
        }
        let caller = Caller { tenant: tenant.clone(), trunk: USERS.into() };
        self.screened(now, (&caller, flow), &uri).ok_or_else(|| {
            CallError::CallerId(format!(
                "tenant \"{tenant}\" may not present the caller ID {from}: add it to the tenant's `inbound.caller_ids`"
            ))
        })
    }

    /// Returns the URI that a call from `caller` with this From would present, if it is allowed.
    fn screened(&self, now: Millis, (caller, flow): (&Caller, Flow), uri: &str) -> Option<String> {
        let (env, number) = (self.0.env, Routing::number(uri));
        let rules = env.routing.inbound_rules(&caller.trunk, &caller.tenant);
        let shown =
            rules.calling(RuleStage::Inbound, &number, &caller.origin(now, env, &number))?;
        let is_kept = shown == rules.translated_caller(&number);
        Some(if is_kept { uri.to_owned() } else { self.at_ours(flow, &shown) })
    }

    /// Returns whether a URI has one of the tenant's numbers, or names one of its users. A tenant
    /// chooses the names of its users, so a name that is a public number proves nothing.
    fn owns(&self, tenant: &Name, uri: &str) -> bool {
        let Router { env, registrar, .. } = &*self.0;
        let is_own = |uri: &str| registrar.tenant_of(uri).map(|it| it == *tenant);
        let (routing, numbers, number) = (&env.routing, &*env.numbers, Routing::number(uri));
        let is_extension = number.len() <= MAX_EXTENSION_DIGITS && !number.starts_with('+');
        match is_own(uri) {
            _ if self.is_foreign(tenant, uri) => false,
            Some(false) => false,
            Some(true) if is_extension || !is_number(uri) => true,
            Some(true) | None => {
                let holder = || routing.user_with_number(tenant, uri, numbers);
                is_number(uri) && routing.has_number(tenant, &number, numbers)
                    || holder().is_some_and(|user| is_own(&format!("sip:{user}")) == Some(true))
            }
        }
    }

    /// Returns whether the number table gives the number in a URI to another tenant.
    fn is_foreign(&self, tenant: &Name, uri: &str) -> bool {
        let (env, number) = (self.0.env, Routing::number(uri));
        let translated = env.routing.inbound_rules(USERS, tenant).translated_caller(&number);
        // A carrier may read digits without a `+` as E.164.
        let e164 = format!("+{}", translated.trim_start_matches('+'));
        let entry = e164.parse().ok().and_then(|it| env.numbers.get(it));
        entry.is_some_and(|it| it.tenant != tenant.as_str())
    }

    /// Returns a URI with this user part at our address, as peers know it.
    pub(super) fn at_ours(&self, flow: Flow, user: &str) -> String {
        format!("sip:{user}@{}", self.0.env.listeners.contact(flow, None).flow.local)
    }
}

/// Returns the URI under which a caller ID is billed. That of a number must not read as a user, to
/// whom limits would then attribute the call.
pub(super) fn account(registrar: &Registrar, uri: &str) -> String {
    match is_number(uri) && registrar.tenant_of(uri).is_none() {
        true => format!("tel:{}", Routing::number(uri)),
        false => uri.to_owned(),
    }
}

/// Converts the cause for which routing rejects a party. A 500 is this node's own failure.
pub(super) fn not_routed(cause: Cause) -> CallError {
    if cause.status == 500 { CallError::Unavailable } else { CallError::Unroutable(cause) }
}

fn not_owned(tenant: &Name, caller_id: &str) -> CallError {
    CallError::CallerId(format!(
        "tenant \"{tenant}\" does not own the caller ID {caller_id}: use one of its numbers or users, or assign it the number with `holdline number add`"
    ))
}

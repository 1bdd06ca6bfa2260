//! Plans the party to which a call is transferred (REFER) or forwarded (3xx).
//!
//! The party is routed as if the one who asks for it had called it, so that one's number rules,
//! barrings, routes and limits apply, and that one is billed. It is shown the party that it will
//! talk to.
//!
//! Invariant: a party reaches no destination this way that it could not have called itself, other than
//! its own server (see [`referral`]).

use holdline_leg::header_policy::{
    TrustBoundary, is_editable, is_named, is_withheld, may_disclose,
};
use holdline_model::{
    AddedFields, CallRecord, Cause, Charge, ChargedParty, Controller, Dial, EndReason, Flow, LegId,
    Millis, Phase, Refer, RouteDecision, Side, Target, Transfer, TransferKind, Transport, limits,
};
use holdline_registrar::Registrar;
use holdline_routing::{RedirectPolicy, ReferPolicy, Routing, Trust, with_number};
use holdline_sip::header::diversion::{DIVERSION, HISTORY_INFO, Hop};
use holdline_sip::header::in_uri::as_request_uri;
use holdline_sip::header::refer;
use holdline_sip::header::refer::replaces_in;
use holdline_sip::header::replaces::DialogName;
use holdline_sip::message::{Address, HeaderName, Message, ReceivedRequest};

use super::messages::{contacts, synthetic_invite, with_from};
use super::numbers::holders;
use super::parties::shown;
use super::rewrite::HeaderEdits;
use super::screening::Departure;
use super::transfer::{authorized, replaced, uri_of};
use super::{Caller, IdentifiedCall, NamedDialogs, Router, Unroutable};
use crate::USERS;
use crate::environment::Environment;
use crate::identity::caller_id;
use crate::transfer::replaces::DialogLookup as _;
use crate::transfer::{link, referral};

/// The URI in an INVITE of which only the absence of other headers matters.
const BLANK: &str = "sip:blank.invalid";

/// Stands in the CDR for a trunk that was reached at a number which is not its own.
const UNNAMED: &str = "sip:anonymous@anonymous.invalid";

/// The party that asks for another.
#[derive(Debug)]
pub(super) struct Payer {
    /// The Call-ID in its CDR.
    pub(super) call_id: String,
    pub(super) caller: Caller,
    /// The URI under which it is billed.
    pub(super) account: String,
    /// The From URI of a call that it would place itself. For a user, this has the user's number if
    /// the call was to or from it.
    pub(super) calling: String,
    /// Its flow, from a local address that still works.
    pub(super) flow: Flow,
}

impl Payer {
    /// Returns the peer of a leg as a payer, unless it may not place calls. With `is_returned`, it only
    /// asks for a call to its own server, for which it need not be a source of calls.
    fn of(
        env: &Environment,
        registrar: &Registrar,
        record: &CallRecord,
        leg: LegId,
        is_returned: bool,
    ) -> Result<Self, Cause> {
        let trunk = record.trunk_of(leg).ok_or(denied("the call has changed"))?.clone();
        let user = record.user_of(leg).map(|user| format!("sip:{}", user.as_str()));
        let forwarding = forwarding_party(record, leg);
        let uri = forwarding.as_deref().unwrap_or(uri_of(record, leg));
        let account = user.unwrap_or_else(|| uri.to_owned());
        let tenant = match env.routing.trunk(&trunk) {
            Some(known) => (is_returned || known.sends_calls()).then(|| known.tenant.clone()),
            None => registrar.tenant_of(&account).filter(|_| trunk.as_str() == USERS),
        };
        let tenant = tenant.ok_or(denied("the party may not place calls"))?;
        let first = record.target(leg).map_or(record.admission.flow, |target| target.flow);
        let flow = record.dialog(leg).map_or(first, |dialog| dialog.flow);
        let flow = env.addresses.current(&env.listeners, flow);
        let user = record.user_of(leg);
        let has_number =
            user.is_some_and(|user| holders(env, registrar, &tenant, uri).contains(&user));
        let calling = if has_number { uri.to_owned() } else { account.clone() };
        let call_id = match record.target(leg) {
            Some(target) => record.identifiers().call_id(target.party),
            None => record.admission.call_id.clone(),
        };
        Ok(Self { call_id, caller: Caller::new(tenant, trunk), account, calling, flow })
    }
}

/// What a payer asks for.
#[derive(Debug)]
pub(super) struct Order<'a> {
    pub(super) kind: TransferKind,
    pub(super) uri: &'a str,
    pub(super) named: NamedDialogs,
    /// The INVITE that the party is to receive, and its From without a tag.
    pub(super) invite: &'a Message,
    pub(super) from: &'a str,
    /// Whether it is the caller's own INVITE, so that the call's STIR/SHAKEN verification holds.
    pub(super) is_signed_by_caller: bool,
}

impl Router<'_> {
    /// Plans the target of a REFER. `other` is the call that its Replaces names, if that exists.
    pub(crate) fn referred(
        &mut self,
        now: Millis,
        record: &CallRecord,
        other: Option<&CallRecord>,
        leg: LegId,
        refer: &Message,
    ) -> Result<Dial, Cause> {
        self.present(record, leg);
        let env = self.env;
        let back =
            record.trunk_of(leg).and_then(|trunk| referral::returns_to(&env.routing, trunk, refer));
        let payer = Payer::of(env, self.registrar, record, leg, back.is_some())?;
        let (side, stays) =
            record.side_of(leg).zip(record.opposite(leg)).ok_or(denied("the call has changed"))?;
        let refer_to = refer.header(HeaderName::ReferTo).unwrap_or_default();
        let mut uri = refer::target(refer).ok_or(denied("Refer-To does not ask for a call"))?;
        let claimed = refer::referrer(refer);
        let is_subscribed = refer::is_subscribed(refer);
        let refer = Some(Refer { cseq: refer.cseq().number, is_subscribed });

        let mut named = NamedDialogs::default();
        let value = replaces_in(refer_to);
        match (value.as_deref().and_then(DialogName::of_replaces), other) {
            (None, _) => {}
            // The dialog is not ours, but may be known where the URI leads.
            (Some(name), _) if name.call().is_none() => {
                named.fields.extend(value.iter().map(|value| format!("Replaces: {value}")));
            }
            // The transferor has not waited for the answer, so its callee is dialed again.
            (Some(name), Some(other)) if name.is_ringing_caller_of(other) => {
                let received = other.terms().and_then(|terms| terms.decision.received_to.as_ref());
                uri = received.unwrap_or(&other.admission.to);
            }
            (Some(name), other) => {
                let unknown = || denied("Replaces names no established call of the transferor");
                let is_allowed = |other: &&CallRecord| {
                    other.call != record.call
                        && authorized(
                            &name,
                            other,
                            &payer.caller,
                            &payer.account,
                            self.registrar,
                            &self.env.routing,
                        )
                };
                let other = other.filter(is_allowed).ok_or_else(unknown)?;
                let (far, _) = name.other_dialog(other).ok_or_else(unknown)?;
                let link = plan_link(self.env, now, record, stays, other, far, payer.flow);
                if let Some(dial) = link {
                    let transfer = Some(Box::new(Transfer { leg, refer, charge: None }));
                    return Ok(Dial { side, transfer, ..dial });
                }
                let (target, number) = replaced(&name, other, Vec::new()).ok_or_else(unknown)?;
                named.target = Some(target);
                named.number = Some(number);
            }
        }

        let is_attended = named.target.is_some() || !named.fields.is_empty();
        let hop = hop(record, leg, "deflection");
        let (from, is_private) = self.shown_party(now, record, stays);
        let mut referrer = self.referrer(now, &payer, &hop, claimed);
        if let Some(trunk) = back {
            let target = self.selector.target_at(trunk, &*env.names, uri, payer.flow.local);
            named.target = Some(target.ok_or(denied("the transferor's trunk cannot be reached"))?);
            named.number = Some(uri.to_owned());
            // The value returns to its author, so it crosses no trust boundary.
            let own = claimed.map(|(value, _)| value.to_owned()).or(referrer.take());
            named.fields.extend(own.map(|value| format!("Referred-By: {value}")));
        }
        let headers = [
            referrer.map(|value| ("Referred-By", value)),
            is_private.then(|| ("Privacy", "id".to_owned())),
            is_attended.then(|| ("Require", "replaces".to_owned())),
        ];
        let headers: Vec<_> =
            headers.into_iter().flatten().map(|(name, value)| (name.to_owned(), value)).collect();
        let invite = synthetic_invite(payer.flow, &payer.account, uri, &headers, None)?.message;
        let order = Order {
            kind: TransferKind::Transfer,
            uri,
            named,
            invite: &invite,
            from: &from,
            is_signed_by_caller: false,
        };
        // A carrier accepts a foreign caller ID on the strength of the Diversion. At a phone, it would
        // select the transferor's mailbox.
        let diversion = |target: &Target| -> HeaderEdits {
            let is_wanted = !is_attended && back.is_none() && target.trunk.as_str() != USERS;
            let added = is_wanted.then(|| format!("{DIVERSION}: {}", hop.value()));
            (added.into_iter().collect(), Vec::new())
        };
        let (mut dial, charge) = self.plan_for(now, record, &payer, order, &diversion)?;
        dial.transfer = Some(Box::new(Transfer { leg, refer, charge: Some(charge) }));
        Ok(Dial { side, ..dial })
    }

    /// Returns the Referred-By for the target of a transfer. That of the REFER is kept if its sender
    /// may present it. Otherwise it names the party of `hop`.
    fn referrer(
        &self,
        now: Millis,
        payer: &Payer,
        hop: &Hop,
        claimed: Option<(&str, &str)>,
    ) -> Option<String> {
        let shown = |uri: &str| self.parties().diverting(now, &payer.caller, payer.flow, uri);
        let kept = claimed.filter(|&(value, uri)| {
            shown(uri).as_deref() == Some(uri)
                && (self.env.routing.is_carrier(&payer.caller.trunk)
                    || caller_id::number_in_name(value.as_bytes()).is_none())
        });
        let value = match kept {
            Some((value, _)) => value.to_owned(),
            None => format!("<{}>", shown(&hop.uri)?),
        };
        (!hop.is_private).then_some(value)
    }

    /// Like [`shown`], but screens a party that an application or an API request may have named.
    fn shown_party(&mut self, now: Millis, record: &CallRecord, leg: LegId) -> (String, bool) {
        let is_ordered =
            record.charged_party(leg).is_some_and(|party| party.charge.order.is_some());
        match is_ordered || record.program.is_some() {
            true => self.present_screened(now, record, leg),
            false => shown(record, leg),
        }
    }

    /// Returns the From that presents the peer of a leg, and whether it has requested privacy. The
    /// call's own caller stands in for a peer that may not be presented.
    pub(super) fn present_screened(
        &mut self,
        now: Millis,
        record: &CallRecord,
        leg: LegId,
    ) -> (String, bool) {
        if let Some(from) = self.parties().callee(now, record, leg) {
            self.present_end(record, Some(leg));
            return (from, false);
        }
        self.present_end(record, Some(LegId::Inbound));
        let admission = &record.admission;
        // The stored INVITE has the caller's own request for privacy.
        if admission.presentation.is_withheld && record.phase != Phase::Inviting {
            return shown(record, LegId::Inbound);
        }
        let blank = synthetic_invite(admission.flow, BLANK, BLANK, &[], None);
        let screened = blank
            .ok()
            .and_then(|blank| self.builder(now).after_inbound_rules(record, &blank.message)?.from);
        (screened.unwrap_or_else(|| admission.caller_id.clone()), false)
    }

    /// Plans the first contact of a 3xx that its sender may call.
    pub(super) fn forwarded(
        &mut self,
        now: Millis,
        record: &CallRecord,
        leg: LegId,
        redirect: &Message,
    ) -> Result<Dial, Cause> {
        let payer = Payer::of(self.env, self.registrar, record, leg, false)?;
        let (forwarder, invite) =
            (record.target(leg).zip(Message::parse(record.invite.clone()).ok()))
                .ok_or(denied("the call has changed"))?;
        let is_forward = |party: &&ChargedParty| party.charge.kind == TransferKind::Forward;
        let before: Vec<_> = record.charged().iter().rev().take_while(is_forward).collect();
        if before.len() >= usize::from(limits::MAX_REDIRECTS) || record.spare_targets() == 0 {
            return Err(denied("the call has been forwarded too often"));
        }
        // The device is believed about the reason, but not about who it is.
        let has_rung = record
            .attempts
            .iter()
            .any(|attempt| LegId::Outbound(attempt.target) == leg && attempt.rang_ms.is_some());
        let mut hop = hop(record, leg, if has_rung { "deflection" } else { "unconditional" });
        if let Some(own) =
            redirect.list(HeaderName::Diversion).first().and_then(|header| Hop::parse(header))
        {
            hop.reason = own.reason;
            hop.is_private = own.is_private;
        }
        // The rules of the inbound trunk have been applied to the forwarder's target, and still hold.
        let is_user = forwarder.trunk.as_str() == USERS;
        let is_inherited = |name: &str| {
            (is_user && is_editable(name))
                || [DIVERSION, HISTORY_INFO].iter().any(|header| is_named(name, header))
        };
        let inherited = forwarder
            .fields
            .iter()
            .filter(|field| field.split_once(": ").is_some_and(|parts| is_inherited(parts.0)));
        let fields: AddedFields = [format!("{DIVERSION}: {}", hop.value())]
            .into_iter()
            .chain(inherited.cloned())
            .collect();
        let removed: Vec<_> =
            forwarder.removed_fields.iter().filter(|name| is_inherited(name)).cloned().collect();
        let from = forwarder.from.as_ref().unwrap_or(&record.admission.caller_id);

        let mut outcome = Err(denied("the redirect has no contact"));
        for contact in contacts(redirect) {
            let order = Order {
                kind: TransferKind::Forward,
                uri: as_request_uri(&contact),
                named: NamedDialogs::default(),
                invite: &invite,
                from,
                is_signed_by_caller: true,
            };
            let planned =
                self.plan_for(now, record, &payer, order, &|_| (fields.clone(), removed.clone()));
            outcome = planned.and_then(|(dial, charge)| {
                let dialed = (record.phase == Phase::Inviting).then_some(&record.admission.to);
                let earlier =
                    before.iter().flat_map(|party| [&party.charge.from, &party.charge.to]);
                let mut earlier = earlier.chain(dialed).chain([&payer.account]);
                let is_loop =
                    earlier.any(|uri| Routing::number(uri) == Routing::number(&charge.to));
                let transfer = Some(Box::new(Transfer { leg, refer: None, charge: Some(charge) }));
                let dial = Dial { invite: bytes::Bytes::new(), transfer, ..dial };
                (!is_loop).then_some(dial).ok_or(denied("the call is forwarded in a loop"))
            });
            if outcome.is_ok() {
                break;
            }
        }
        outcome
    }

    /// Runs a step of routing in which the payer's caller ID screening does not apply.
    pub(super) fn as_payer<T>(&mut self, step: impl FnOnce(&mut Self) -> T) -> T {
        self.is_on_behalf = true;
        let result = step(self);
        self.is_on_behalf = false;
        result
    }

    /// Routes an order as the payer's own call. `edits` returns the header fields that a target has
    /// added and removed before any rule is applied.
    pub(super) fn plan_for(
        &mut self,
        now: Millis,
        record: &CallRecord,
        payer: &Payer,
        order: Order<'_>,
        edits: &dyn Fn(&Target) -> HeaderEdits,
    ) -> Result<(Dial, Charge), Cause> {
        let Order { kind, uri, named, invite, from, is_signed_by_caller } = order;
        let request = synthetic_invite(payer.flow, &payer.calling, uri, &[], None)?;
        let presented = with_from(invite, from).map(|message| Routing::number(message.from().uri));
        let caller = Caller { presented, ..payer.caller.clone() };
        let call = IdentifiedCall { request, slot: record.call.slot, caller, named };
        let mut destinations =
            self.as_payer(|router| router.route(now, &call)).map_err(Unroutable::cause)?;
        // From is not the payer's, so the payer's number must not replace it.
        destinations.is_on_behalf = true;
        destinations.numbers.screened.caller = None;
        // A forwarded INVITE keeps its Request-URI, to which the caller's signature refers (RFC 8946).
        let received_to = destinations.numbers.screened.uri.as_ref().map(|_| uri.to_owned());
        destinations.numbers.screened.uri.get_or_insert_with(|| uri.to_owned());
        let parties = self.parties();
        let Payer { caller, calling, flow, .. } = payer;
        let screened = &destinations.numbers.screened;
        let departure = (!self.stays_inside(&caller.tenant, screened, &destinations.targets))
            .then_some(Departure { parties, now, record, payer: caller, calling, flow: *flow });
        let substitute = (departure.as_ref().zip(self.presented.as_ref()))
            .and_then(|(departure, presented)| departure.substitute_from(from, presented));
        for target in &mut destinations.targets {
            let to = self.env.routing.trust(&target.trunk);
            let between =
                TrustBoundary { from: Trust::Trusted, to, is_withheld: is_withheld(invite) };
            let is_allowed = |field: &&String| {
                field
                    .split_once(": ")
                    .is_some_and(|(name, value)| may_disclose(name, value, between))
            };
            let (added, removed) = edits(target);
            let added = added.iter().filter(is_allowed).filter_map(|field| match &departure {
                Some(departure) => departure.screen_field(field, invite),
                None => Some(field.clone()),
            });
            target.fields.extend(added);
            target.removed_fields.extend(removed);
        }
        let from = substitute.as_deref().unwrap_or(from);
        let message = with_from(invite, from).ok_or(denied("the INVITE cannot be composed"))?;
        let request = ReceivedRequest { flow: payer.flow, message };
        if is_signed_by_caller && substitute.is_none() {
            self.inherit_verification(record);
        }
        let admitted = self
            .as_payer(|router| router.builder(now).dialable(record.call, request, destinations));
        self.verification = None;
        let (mut admit, filtered) = admitted?;
        // A forwarded INVITE stays as it is stored, so what this party may not see is removed per target.
        let names = invite.headers().map(|header| header.raw_name);
        let hidden: Vec<_> = names
            .filter(|name| !filtered.headers().any(|header| is_named(header.raw_name, name)))
            .collect();
        for target in &mut admit.targets {
            target.removed_fields.extend(hidden.iter().map(|name| (*name).to_owned()));
            if target.edited_fields() > limits::MAX_TARGET_FIELDS {
                return Err(EndReason::HeadersTooLarge.cause(513));
            }
        }
        let terms = admit.terms.as_deref();
        let account = match caller.trunk.as_str() {
            USERS => Some(payer.account.clone()),
            _ => parties.diverting(now, caller, *flow, &payer.account),
        };
        let charge = Charge {
            kind,
            source: payer.flow.peer,
            call_id: payer.call_id.clone(),
            from: account.unwrap_or_else(|| UNNAMED.to_owned()),
            decision: terms.map(|terms| RouteDecision { received_to, ..terms.decision.clone() }),
            max_duration: terms.and_then(|terms| terms.max_duration),
            tenant: admit.tenant,
            trunk: admit.trunk,
            to: admit.to,
            demand: admit.demand,
            order: None,
            fallback: None,
            is_at_tenant: false,
        };
        let dial = Dial {
            side: Side::Callee,
            invite: admit.invite,
            targets: admit.targets,
            answer_by: admit.answer_by,
            transfer: None,
            recordings: Vec::new(),
        };
        Ok((dial, charge))
    }
}

/// Plans a link to the end `far` of another call, unless that peer is known to support Replaces.
fn plan_link(
    env: &Environment,
    now: Millis,
    record: &CallRecord,
    stays: LegId,
    other: &CallRecord,
    far: Side,
    near: Flow,
) -> Option<Dial> {
    let leg = other.end_leg(far)?;
    let takes_refer = !other.dialog(leg)?.lacks_refer;
    let takes_replaces = match env.routing.trunk(other.trunk_of(leg)?).map(|trunk| &trunk.policy) {
        Some(policy) if policy.refer == ReferPolicy::Auto => {
            takes_refer && policy.trust == Trust::Internal
        }
        Some(policy) => policy.refer == ReferPolicy::Relay,
        None => takes_refer && !other.target(leg).is_some_and(link::is_link),
    };
    let local = env.listeners.address_for(near.local, Transport::Udp, near.local, &[]);
    let target = link::target(local.filter(|_| !takes_replaces)?, other, far.other());
    let offer =
        Some(link::resumed(&record.leg(stays)?.sdp.remote)).filter(|sdp| !sdp.is_empty())?;
    let invite = synthetic_invite(target.flow, &target.uri, &target.uri, &[], Some(&offer)).ok()?;
    Some(Dial {
        side: far,
        invite: invite.message.bytes().clone(),
        targets: vec![target],
        answer_by: now + env.options.answer_timeout,
        transfer: None,
        recordings: Vec::new(),
    })
}

/// Returns whether a 3xx on this leg forwards the call at its sender's expense.
pub(super) fn is_forwarding(routing: &Routing, record: &CallRecord, leg: LegId) -> bool {
    let is_forwarder = |target: &Target| match routing.trunk(&target.trunk) {
        Some(trunk) => trunk.policy.redirect == RedirectPolicy::Forward,
        None => target.trunk.as_str() == USERS,
    };
    let is_originating = record.phase == Phase::Inviting && record.controller != Controller::Bridge;
    record.leg(leg).is_some_and(|leg| leg.pending_target().is_some())
        && record.target(leg).is_some_and(is_forwarder)
        && !is_originating
}

/// Returns the URI with the forwarding number, if the peer of a leg has called with another's in From.
fn forwarding_party(record: &CallRecord, leg: LegId) -> Option<String> {
    let presentation = &record.admission.presentation;
    let has_forwarded = leg == LegId::Inbound && presentation.forwarded_caller.is_some();
    // The last diversion is another tenant's if the number table has forwarded the call again.
    let last = presentation.diverted_by.as_deref().filter(|_| has_forwarded)?;
    Some(with_number(last, &record.admission.demand.caller))
}

fn denied(text: &str) -> Cause {
    EndReason::NotPermitted.cause_with(403, text)
}

/// Returns the diversion of a call by the peer of a leg.
fn hop(record: &CallRecord, leg: LegId, reason: &'static str) -> Hop {
    let admission = &record.admission;
    // This has our address in place of the caller's own.
    let presented = Address::parse(admission.caller_id.as_bytes()).ok().map(|address| address.uri);
    let presented = presented.filter(|uri| leg == LegId::Inbound && !caller_id::is_anonymous(uri));
    let is_private = leg == LegId::Inbound && admission.presentation.is_withheld;
    let forwarding = forwarding_party(record, leg);
    let uri = forwarding.as_deref().or(presented).unwrap_or(uri_of(record, leg));
    Hop { uri: uri.to_owned(), reason, counter: 1, is_private }
}

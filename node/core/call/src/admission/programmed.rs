//! Plans the parties that an application or an API request names. `parties` decides whom a tenant may
//! name, and `on_behalf` routes the party at the tenant's expense.

use std::time::Duration;

use holdline_leg::header_policy::is_named;
use holdline_model::program::{CallError, Destination, DialedParty, Verb, check_headers};
use holdline_model::{
    Admit, CallId, CallRecord, Cause, Dial, EndReason, Epoch, Flow, LegId, Millis, Name, Phase,
    Side, Step, Target, Transfer, TransferKind,
};
use holdline_routing::{Routing, Steps, is_number};
use holdline_sip::header::diversion::{DIVERSION, Hop};
use holdline_sip::message::{Builder, Message, Method};

use super::messages::synthetic_invite;
use super::on_behalf::{Order, Payer};
use super::rewrite::HeaderEdits;
use super::transfer::uri_of;
use super::{Caller, NamedDialogs, Router};
use crate::USERS;
use crate::controller::Outbox;
use crate::identity::caller_id;

/// How many parties of a new call's verbs are planned in advance. Each may cost a signature.
const MAX_CHECKED: usize = 16;

/// A party that a `Dial` or a transfer by the API asks for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PartyOrder<'a> {
    /// The tenant that pays.
    pub(crate) tenant: &'a Name,
    pub(crate) kind: TransferKind,
    /// The end that the party is to take.
    pub(crate) side: Side,
    pub(crate) to: &'a Destination,
    /// Added to its INVITE.
    pub(crate) headers: &'a [(String, String)],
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
        let planned = self.plan_named(now, record, order);
        self.presented = None;
        planned
    }

    fn plan_named(
        &mut self,
        now: Millis,
        record: &CallRecord,
        order: PartyOrder<'_>,
    ) -> Result<Dial, CallError> {
        let PartyOrder { tenant, kind, side, to, headers, caller_id, timeout } = order;
        check_headers(headers).map_err(invalid_headers)?;
        let parties = self.parties();
        // The call may have had to leave its first address.
        let near = self.env.addresses.current(&self.env.listeners, record.admission.flow);
        // The tenant's CDR shows this flow, so it must not have a carrier's address.
        let flow = Flow::new(near.transport, near.local, near.local);
        let (uri, trunk) = parties.resolve(tenant, flow, to)?;
        let anchor = if record.is_placed() { LegId::Outbound(0) } else { LegId::Inbound };
        let stays = record.end_leg(side.other()).unwrap_or(anchor);
        let identity = match parties.own_caller_id(now, record, stays, tenant, flow, caller_id)? {
            Some(calling) => {
                let from = format!("<{calling}>");
                Identity { from, calling, is_private: false, diversion: None, is_relayed: false }
            }
            None => self.relayed_identity(now, record, tenant, side, stays),
        };

        let is_stored = record.phase == Phase::Inviting && record.leg(LegId::Inbound).is_some();
        let (invite, (mut added, mut removed)) = if is_stored {
            self.stored_invite(now, record, identity.is_relayed)?
        } else {
            let privacy = identity.is_private.then(|| ("Privacy".to_owned(), "id".to_owned()));
            let request = synthetic_invite(flow, &identity.calling, &uri, privacy.as_slice(), None);
            (request.map_err(not_routed)?.message, HeaderEdits::default())
        };
        // These replace the caller's own headers, but not those that a rule has set.
        let ruled = added.clone();
        for (name, value) in headers {
            let mut ruled = ruled.iter().filter_map(|field| field.split_once(": "));
            if !ruled.any(|(other, _)| is_named(other, name)) {
                added.push(format!("{name}: {value}"));
                removed.extend(is_stored.then(|| name.clone()));
            }
        }
        // A carrier accepts a foreign caller ID on the strength of the Diversion. At a phone, it would
        // select a mailbox.
        let edits = |target: &Target| {
            let hop = identity.diversion.as_ref().filter(|_| target.trunk.as_str() != USERS);
            let diversion = hop.map(|hop| format!("{DIVERSION}: {}", hop.value()));
            (diversion.into_iter().chain(added.iter().cloned()).collect(), removed.clone())
        };
        let payer = Payer {
            call_id: record.call.to_string(),
            caller: Caller::new(tenant.clone(), USERS.into()),
            account: parties.account(&identity.calling),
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
        let (dial, mut charge) =
            self.plan_for(now, record, &payer, order, &edits).map_err(not_routed)?;
        charge.is_at_tenant =
            dial.targets.iter().all(|target| self.parties().is_at(tenant, target));
        Ok(Dial {
            side,
            invite: if is_stored { bytes::Bytes::new() } else { dial.invite },
            targets: dial.targets,
            answer_by: now + timeout,
            transfer: Some(Box::new(Transfer { leg: stays, refer: None, charge: Some(charge) })),
            recordings: Vec::new(),
        })
    }

    /// Presents the peer of the leg `stays` to the party that takes the end `side`.
    fn relayed_identity(
        &mut self,
        now: Millis,
        record: &CallRecord,
        tenant: &Name,
        side: Side,
        stays: LegId,
    ) -> Identity {
        let (from, is_private) = self.present_screened(now, record, stays);
        let parties = self.parties();
        let admission = &record.admission;
        let replaced = if side == Side::Callee { &admission.to } else { &admission.from };
        let is_own_call = admission.tenant == *tenant && admission.demand.foreign_caller.is_none();
        let (calling, is_diverted) = if parties.owns(tenant, replaced) {
            (replaced.as_str(), true)
        } else if (is_own_call && stays == LegId::Inbound)
            || parties.owns(tenant, uri_of(record, stays))
        {
            (uri_of(record, stays), false)
        } else {
            (admission.to.as_str(), true)
        };
        let diversion = is_diverted.then(|| Hop {
            uri: match is_number(calling) {
                true => parties.at_ours(admission.flow, &Routing::number(calling)),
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
    pub(super) fn stored_invite(
        &mut self,
        now: Millis,
        record: &CallRecord,
        is_relayed: bool,
    ) -> Result<(Message, HeaderEdits), CallError> {
        let failed = |reason, status, text: &str| {
            CallError::Unroutable(Cause { reason, status, text: text.into() })
        };
        let unusable =
            || failed(EndReason::InvalidRequest, 500, "the caller's INVITE cannot be read");
        let invite = Message::parse(record.invite.clone()).map_err(|_| unusable())?;
        let Target { mut fields, mut removed_fields, .. } =
            self.builder(now).after_inbound_rules(record, &invite).ok_or_else(|| {
                failed(EndReason::HeadersTooLarge, 513, "the inbound rules add too many headers")
            })?;
        if is_relayed {
            return Ok((invite, (fields, removed_fields)));
        }
        // These describe the caller, whom the party is not shown.
        let names = caller_id::ASSERTING.into_iter().chain(["Privacy", "Identity"]);
        let is_kept = |name: &str| !names.clone().any(|header| is_named(name, header));
        fields.retain(|field| field.split_once(": ").is_some_and(|parts| is_kept(parts.0)));
        removed_fields.extend(names.clone().map(str::to_owned));
        let builder = Builder::request(&Method::Invite, invite.request_uri().unwrap_or_default());
        let kept = invite.headers().filter(|header| is_kept(header.raw_name));
        let builder =
            kept.fold(builder, |all, header| all.header_named(header.raw_name, header.value));
        let invite = Message::parse(builder.body(invite.body())).map_err(|_| unusable())?;
        Ok((invite, (fields, removed_fields)))
    }

    /// Plans the parties of a new call's verbs, and discards the plans. A party that is only
    /// unavailable now passes.
    pub(super) fn check_verbs(
        &self,
        now: Millis,
        id: CallId,
        admit: &Admit,
        verbs: &[Verb],
    ) -> Result<(), CallError> {
        let record = CallRecord::admitted(id, Step(0), Epoch(0), now, admit);
        // The plans must not advance the load balancing, or count as signed calls.
        let mut selector = self.selector.clone();
        let mut steps = Steps::default();
        let mut out = Outbox::default();
        let mut router = Router::new(self.env, self.registrar, &mut selector, &mut steps, &mut out);
        let dials = verbs
            .iter()
            .filter_map(|verb| if let Verb::Dial(verb) = verb { Some(verb) } else { None });
        let parties = dials.flat_map(|dial| dial.parties.iter().map(move |party| (dial, party)));
        for (dial, DialedParty { to, headers, .. }) in parties.take(MAX_CHECKED) {
            let order = PartyOrder {
                tenant: &admit.tenant,
                kind: TransferKind::Dial,
                side: Side::Caller,
                to,
                headers,
                caller_id: dial.caller_id.as_deref(),
                timeout: dial.timeout,
            };
            match router.plan_party(now, &record, order) {
                Ok(_) | Err(CallError::Unroutable(Cause { status: 480 | 503, .. })) => {}
                Err(CallError::Unroutable(Cause { reason, status, text })) => {
                    let text = format!("cannot dial {to}: {text}").as_str().into();
                    return Err(CallError::Unroutable(Cause { reason, status, text }));
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

pub(super) fn invalid_headers(text: String) -> CallError {
    CallError::Unroutable(EndReason::InvalidApiRequest.cause_with(400, text))
}

/// Converts the cause for which routing rejects a party. A 500 is this node's own failure.
pub(super) fn not_routed(cause: Cause) -> CallError {
    if cause.status == 500 { CallError::Unavailable } else { CallError::Unroutable(cause) }
}

//! Plans the party that takes the place of a dead callee. It is sent what that callee was sent, as far as the
//! record has kept it, and two headers that name the call.

use std::time::Duration;

use holdline_leg::digest;
use holdline_leg::header_policy::{FORMER_CALL_ID, RESCUE, is_named, is_private, is_removed};
use holdline_model::{
    CallRecord, Cause, Charge, Dial, EndReason, LegId, Millis, Pricing, Side, Target, Transfer,
    TransferKind, limits,
};
use holdline_routing::{Routing, TrunkRequest};
use holdline_sip::message::{Header, Message};

use super::messages::synthetic_invite;
use super::{Caller, Router};

/// The limits on the caller's own headers that are stored for a rescue.
const MAX_KEPT_FIELDS: usize = 16;
const MAX_KEPT_BYTES: usize = 2 << 10;

/// How long the caller waits for a server that rings.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

/// The URI in an INVITE whose From and To the targets replace.
const BLANK: &str = "sip:blank.invalid";

impl Router<'_> {
    /// Plans the replacement of a leg's peer.
    pub(crate) fn plan_rescue(
        &mut self,
        now: Millis,
        record: &CallRecord,
        leg: LegId,
    ) -> Result<Dial, Cause> {
        let env = self.env;
        let none = || EndReason::TrunksDown.cause_with(503, "the group has no other server");
        let dead = record.target(leg).ok_or_else(none)?;
        let charge = charge(record, leg);
        let flow = env.addresses.current(&env.listeners, record.admission.flow);
        let payer = record.paying_party(leg).map_or(&record.admission.tenant, |_| &charge.tenant);
        let caller = Caller::new(payer.clone(), charge.trunk.clone());
        let request = TrunkRequest {
            uri: &charge.to,
            call_id: &charge.call_id,
            invite: None,
            source: charge.source.ip(),
            local: flow.local,
            is_emergency: false,
            origin: caller.origin(now, env, &charge.demand.caller, None),
        };
        let later = record.targets.iter().skip(record.attempt.into());
        let untried: Vec<Target> = later.filter(|it| it.party == dead.party).cloned().collect();
        let template = template(record, dead);
        let found =
            self.selector.replacements(&env.routing, &*env.names, &template, &untried, &request);
        let mut targets = env.reached_from(flow, found);
        targets.retain(|target| {
            let health = env.peers.health(target.flow);
            // The former server may have restarted, but only its probes can show that.
            match health.filter(|health| health.responded_at.is_some() || health.is_refused) {
                Some(health) => !health.is_missing,
                None => target.flow.peer != dead.flow.peer,
            }
        });
        // A server that has rejected an earlier attempt would otherwise get the next one too.
        let tried = record.targets.iter().take(record.round().end.into());
        targets.sort_by_key(|it| tried.clone().filter(|old| old.flow.peer == it.flow.peer).count());
        if targets.is_empty() {
            return Err(none());
        }
        let is_withheld = record.admission.presentation.is_withheld;
        let privacy = is_withheld.then(|| ("Privacy".to_owned(), "id".to_owned()));
        let invite = synthetic_invite(flow, BLANK, BLANK, privacy.as_slice(), None)?.message;
        let stays = record.opposite(leg).ok_or_else(none)?;
        Ok(Dial {
            side: Side::Callee,
            invite: invite.bytes().clone(),
            targets,
            answer_by: now + ANSWER_TIMEOUT.min(env.options.answer_timeout),
            transfer: Some(Box::new(Transfer { leg: stays, refer: None, charge: Some(charge) })),
            recordings: Vec::new(),
        })
    }
}

/// Writes the headers that the caller has meant for an application into the targets that can be rescued,
/// because its INVITE is not kept after the answer. They are left as they are if they are too large.
pub(super) fn keep_headers(routing: &Routing, targets: &mut [Target], invite: &Message) {
    for target in targets.iter_mut().filter(|target| routing.rescues(&target.trunk)) {
        let is_kept = |header: &Header<'_>| {
            (is_private(header) || is_named(header.raw_name, "User-to-User"))
                && !is_removed(target, header.raw_name)
        };
        let field = |header: Header<'_>| {
            let value = str::from_utf8(header.value).ok()?;
            Some((header.raw_name.to_owned(), format!("{}: {value}", header.raw_name)))
        };
        let kept: Option<(Vec<_>, Vec<_>)> = invite.headers().filter(is_kept).map(field).collect();
        let Some((names, fields)) = kept else { continue };
        if fields.len() <= MAX_KEPT_FIELDS
            && fields.iter().map(String::len).sum::<usize>() <= MAX_KEPT_BYTES
            && target.edited_fields() + 2 * fields.len() <= limits::MAX_TARGET_FIELDS / 2
        {
            target.removed_fields.extend(names);
            target.fields.extend(fields);
        }
    }
}

/// Returns the dead target with the headers that any server is to get.
fn template(record: &CallRecord, dead: &Target) -> Target {
    let is_kept = |field: &&String| {
        let name = field.split_once(": ").unwrap_or_default().0;
        !digest::is_credentials(field)
            && ![RESCUE, FORMER_CALL_ID, "Replaces"].iter().any(|own| is_named(name, own))
    };
    let own = [
        format!("{RESCUE}: {}", record.rescues() + 1),
        format!("{FORMER_CALL_ID}: {}", record.identifiers().call_id(dead.party)),
    ];
    Target {
        fields: dead.fields.iter().filter(is_kept).cloned().chain(own).collect(),
        removed_fields: Vec::new(),
        to: dead.to.clone().or_else(|| Some(format!("<{}>", record.admission.to))),
        parallel: false,
        is_reoffered: false,
        ..dead.clone()
    }
}

/// Describes the party for its CDR as the dead one was described, but without a price.
fn charge(record: &CallRecord, leg: LegId) -> Charge {
    let admission = &record.admission;
    let mut charge = match record.charged_party(leg) {
        Some(party) => party.charge.clone(),
        None => Charge {
            kind: TransferKind::Rescue,
            tenant: record.tenant().clone(),
            trunk: admission.trunk.clone(),
            source: admission.flow.peer,
            call_id: admission.call_id.clone(),
            from: admission.from.clone(),
            to: admission.to.clone(),
            demand: admission.demand.clone(),
            decision: record.terms().map(holdline_model::CallTerms::decision_for_owner),
            max_duration: None,
            order: None,
            fallback: None,
            is_at_tenant: false,
        },
    };
    if let Some(decision) = charge.decision.as_mut().filter(|it| it.pricing != Pricing::NoDeck) {
        decision.pricing = Pricing::Free;
    }
    Charge { kind: TransferKind::Rescue, max_duration: None, order: None, fallback: None, ..charge }
}

//! STIR/SHAKEN for the targets of a call: passes the result of verification on, and signs.
//!
//! This runs after all rules, on the numbers as they leave. Like the rules, it writes its edits into
//! the [`Target`].
//!
//! Invariant: an Identity header and its Date are committed with their target before they are sent.
//! ECDSA signatures are random, so a successor could not create the same one again.

use holdline_leg::header_policy::is_named;
use holdline_model::{
    Admission, Admit, Attestation, CallId, CallRecord, Controller, LegId, Millis, Name, Phase,
    Side, StirResult, Target, Trust, Verification,
};
use holdline_routing::{Routing, ScreenedCall, Steps, Trunk, VerifyPolicy};
use holdline_sip::message::{HeaderName, Message, Method};

use super::rewrite::{DraftInvite, HeaderEdits, items, rewritten};
use super::transfer::uri_of;
use super::{Caller, Router};
use crate::Event;
use crate::controller::Outbox;
use crate::environment::Environment;
use crate::identity::caller_id::ASSERTING;
use crate::identity::stir::passport::{Claims, Kind, Passport, Passports};
use crate::identity::stir::{IDENTITY, number, verify, verstat};

/// Edits the targets of one call. See [`Router`] for the fields.
#[derive(Debug)]
pub(super) struct StirEditor<'a> {
    pub(super) env: &'a Environment,
    pub(super) steps: &'a mut Steps,
    pub(super) out: &'a mut Outbox,
    pub(super) verification: Option<&'a Verification>,
    pub(super) presented: Option<&'a Presented>,
}

/// The call whose targets are completed, and the signatures made for it so far.
#[derive(Debug)]
pub(super) struct StirCall<'a> {
    id: CallId,
    invite: &'a Message,
    tenant: &'a Name,
    trunk: &'a Name,
    /// Whether a number of `tenant` forwards another tenant's call.
    has_foreign_caller: bool,
    /// The forwarding number, if a PBX forwards the call and presents its caller.
    forwarded_by: Option<&'a str>,
    /// The default From.
    caller_id: &'a str,
    /// The calling number and the called URI, as routed.
    caller: &'a str,
    to: &'a str,
    /// Targets with the same claims share a signature, so failover targets cost no more CPU.
    signed: Vec<(Claims, Option<String>)>,
    /// The previous signed target, before and after. The next one usually needs the same edits.
    previous: Option<(SigningInput, Target)>,
}

/// Everything about a target that its signature depends on.
#[derive(Debug, PartialEq, Eq)]
struct SigningInput {
    /// From, To, the called number, and the trunk's default caller ID.
    numbers: [String; 4],
    edits: HeaderEdits,
}

/// The party of an existing call that is presented to a further destination.
#[derive(Debug)]
pub(crate) struct Presented {
    leg: Option<LegId>,
    /// Its trunk. Forwarding or transferring a call does not raise that trunk's attestation.
    trunk: Option<Name>,
    /// The tenant of that trunk, or of the user.
    tenant: Option<Name>,
    /// The number for which the call arrived.
    called: String,
}

impl Presented {
    /// Returns the party's leg and origin. A party whose tenant is unknown counts as one of `tenant`.
    pub(super) fn party(&self, tenant: &Name) -> Option<(LegId, Caller)> {
        let tenant = self.tenant.as_ref().unwrap_or(tenant).clone();
        Some((self.leg?, Caller::new(tenant, self.trunk.clone()?)))
    }
}

impl<'a> StirCall<'a> {
    pub(super) fn of(id: CallId, admission: &'a Admission, invite: &'a Message) -> Self {
        let Admission { tenant, trunk, caller_id, demand, to, .. } = admission;
        let caller = admission.presented_caller();
        Self {
            id,
            invite,
            tenant,
            trunk,
            // A redirected call has a presented party, whose tenant is known.
            has_foreign_caller: false,
            forwarded_by: Some(demand.caller.as_str()).filter(|number| *number != caller),
            caller_id,
            caller,
            to,
            signed: Vec::new(),
            previous: None,
        }
    }
}

impl Router<'_> {
    /// Rejects a call if its trunk's policy does not accept the result of its verification.
    pub(super) fn enforce_verification(&self, trunk: &Name, screened: &mut ScreenedCall) {
        let policy = self.env.routing.trunk(trunk).map(|trunk| trunk.policy.stir.verify);
        let is_exempt = screened.is_emergency || self.presented.is_some();
        let verified = policy.zip(self.verification.as_ref()).filter(|_| !is_exempt);
        if let Some(cause) =
            verified.and_then(|(policy, verification)| verify::rejection(policy, verification))
        {
            screened.rejection = Some(cause);
        }
    }

    /// Notes who is presented to the destination that the peer of `leg` asks for.
    pub(super) fn present(&mut self, record: &CallRecord, leg: LegId) {
        let stays = match record.controller {
            Controller::Join(side) => record.end_leg(side.other()),
            Controller::Bridge if record.phase != Phase::Inviting => record.opposite(leg),
            Controller::Bridge => record.end_leg(Side::Caller),
        };
        self.present_end(record, stays);
    }

    /// Notes that the peer of the leg `stays` is presented to a further destination.
    pub(super) fn present_end(&mut self, record: &CallRecord, stays: Option<LegId>) {
        let trunk = stays.and_then(|leg| record.trunk_of(leg)).cloned();
        let tenant = match trunk.as_ref().and_then(|name| self.env.routing.trunk(name)) {
            Some(trunk) => Some(trunk.tenant.clone()),
            None => stays.and_then(|leg| {
                let user = record.user_of(leg).map(|user| format!("sip:{}", user.as_str()));
                self.registrar.tenant_of(user.as_deref().unwrap_or_else(|| uri_of(record, leg)))
            }),
        };
        let received = record.terms().and_then(|terms| terms.decision.received_to.as_ref());
        let called = Routing::number(received.unwrap_or(&record.admission.to));
        self.presented = Some(Presented { leg: stays, trunk, tenant, called });
    }

    /// Continues with the verification of an existing call, for its redirects.
    pub(super) fn inherit_verification(&mut self, record: &CallRecord) {
        self.verification =
            record.terms().and_then(|terms| terms.decision.verification.as_deref().cloned());
    }
}

impl StirEditor<'_> {
    /// Completes the targets of a new call, and records the results in its routing decision.
    pub(super) fn complete(
        &mut self,
        now: Millis,
        id: CallId,
        admit: &mut Admit,
        invite: &Message,
    ) {
        let Admit { tenant, trunk, caller_id, demand, to, targets, terms, presentation, .. } =
            admit;
        let caller = presentation.caller(demand);
        let mut call = StirCall {
            id,
            invite,
            tenant,
            trunk,
            has_foreign_caller: terms
                .as_ref()
                .is_some_and(|terms| terms.decision.has_foreign_caller),
            forwarded_by: Some(demand.caller.as_str()).filter(|number| *number != caller),
            caller_id,
            caller,
            to,
            signed: Vec::new(),
            previous: None,
        };
        *targets = std::mem::take(targets)
            .into_iter()
            .map(|target| self.target(now, &mut call, target))
            .collect();
        if let Some(terms) = terms.as_mut().map(std::sync::Arc::make_mut) {
            terms.decision.verification = self.verification.cloned().map(Box::new);
            terms.decision.attestation = call.signed.iter().find_map(|signature| match signature {
                (Claims { kind: Kind::Shaken { attest, .. }, .. }, Some(_)) => Some(*attest),
                _ => None,
            });
        }
    }

    /// Sets `verstat` and Date for a target, and signs its INVITE if its trunk wants that.
    pub(super) fn target(
        &mut self,
        now: Millis,
        call: &mut StirCall<'_>,
        target: Target,
    ) -> Target {
        let routing = &self.env.routing;
        let stir = |name| routing.trunk(name).map(|trunk| trunk.policy.stir).unwrap_or_default();
        let signs = stir(&target.trunk).sign && *call.invite.method() == Method::Invite;
        // We replace the result of a peer whose calls we verify, and remove a customer's. A user's From
        // has no parameters.
        let is_customer = |trunk: &Trunk| {
            trunk.policy.trust != Trust::Internal && trunk.policy.stir.strongest() != Attestation::C
        };
        let stamps = stir(call.trunk).verify != VerifyPolicy::Off
            || routing
                .trunk(call.trunk)
                .is_some_and(|trunk| trunk.policy.trust == Trust::Untrusted)
            || self.origin(call).is_some_and(is_customer)
            || self.verification.is_some();
        let is_signed = call.invite.header(HeaderName::Identity).is_some()
            || added_identities(&target).next().is_some();
        if !signs && !stamps && !is_signed {
            return target;
        }
        let from = target.from.clone().unwrap_or_else(|| call.caller_id.to_owned());
        let to = target.to.clone().unwrap_or_else(|| format!("<{}>", call.to));
        let mut draft = DraftInvite { invite: call.invite, target, from, to };
        if stamps {
            self.stamp(call, &mut draft);
        }
        if is_signed {
            date_others_signature(&mut draft);
        }
        if signs {
            self.sign_like_previous(now, call, &mut draft);
        }
        draft.target
    }

    /// Returns the trunk of the party that the INVITE presents, unless that is a user.
    fn origin(&self, call: &StirCall<'_>) -> Option<&Trunk> {
        let name = self.presented.map_or(Some(call.trunk), |party| party.trunk.as_ref());
        self.env.routing.trunk(name?)
    }

    /// Replaces `verstat` in all headers that present the caller.
    fn stamp(&self, call: &StirCall<'_>, draft: &mut DraftInvite<'_>) {
        let verification = self.verification;
        let rules = self.env.routing.inbound_rules(call.trunk, call.tenant);
        // The signature may cover P-Asserted-Identity, while From shows another number.
        let received = Routing::number(call.invite.from().uri);
        let is_covered = verification
            .and_then(|verification| verification.number.as_deref())
            .is_some_and(|orig| verify::is_caller(rules, &received, orig));
        let ours =
            verification.map(|verification| verstat_of(verification, &draft.from, is_covered));
        if let Some(from) = verstat::replaced(&draft.from, ours).filter(|from| *from != draft.from)
        {
            draft.target.from = Some(from);
        }
        for name in ASSERTING {
            let old = values(draft, name);
            let stamped = |identity: &String| {
                let ours = verification.filter(|_| name == ASSERTED);
                verstat::replaced(
                    identity,
                    ours.map(|verification| verstat_of(verification, identity, true)),
                )
            };
            let new: Vec<String> = old.iter().filter_map(stamped).collect();
            if new != old {
                draft.set(name, new);
            }
        }
        // `verstat` is the same for all attestations (3GPP TS 24.229 section 7.2.18).
        let is_network = self.env.routing.trust(&draft.target.trunk) != Trust::Untrusted;
        let attestation = verification.map(|verification| verification.result).filter(|result| {
            is_network && matches!(result, StirResult::A | StirResult::B | StirResult::C)
        });
        draft.set(
            "Attestation-Info",
            attestation.iter().map(|result| result.as_str().into()).collect(),
        );
    }

    fn sign_like_previous(
        &mut self,
        now: Millis,
        call: &mut StirCall<'_>,
        draft: &mut DraftInvite<'_>,
    ) {
        let edits = (draft.target.fields.clone(), draft.target.removed_fields.clone());
        let trunk = self.env.routing.trunk(&draft.target.trunk);
        let default = trunk.and_then(|trunk| trunk.policy.outbound.default_caller_id.clone());
        let called = Routing::number(&draft.target.uri);
        let numbers = [draft.from.clone(), draft.to.clone(), called, default.unwrap_or_default()];
        let input = SigningInput { numbers, edits };
        match &call.previous {
            Some((previous, result)) if *previous == input && !self.steps.is_recording() => {
                draft.target.fields.clone_from(&result.fields);
                draft.target.removed_fields.clone_from(&result.removed_fields);
                draft.target.to.clone_from(&result.to);
                draft.target.signature = result.signature;
            }
            Some(_) | None => {
                self.sign(now, call, draft);
                call.previous = Some((input, draft.target.clone()));
            }
        }
    }

    fn sign(&mut self, now: Millis, call: &mut StirCall<'_>, draft: &mut DraftInvite<'_>) {
        let trunk = draft.target.trunk.clone();
        let utc = self.env.utc_offset.to_utc(now);
        let Some(claims) = self.claims(utc, call, draft) else {
            return self.steps.record(|| format!("trunk \"{trunk}\": no signature is added"));
        };
        let kind = claims.kind.label();
        self.steps.record(|| {
            let orig = &claims.orig;
            let dest = claims.dest.join(", ");
            format!("trunk \"{trunk}\": signed from {orig} to {dest} as {kind}")
        });
        let known = call
            .signed
            .iter()
            .find(|(known, _)| *known == claims)
            .map(|signature| signature.1.clone());
        let identity = known.unwrap_or_else(|| {
            let identity = self.env.stir.as_ref().and_then(|keys| claims.signed(&**keys, utc));
            self.out.event(Event::Signed { kind, has_key: identity.is_some() });
            call.signed.push((claims.clone(), identity.clone()));
            identity
        });
        if let Some(identity) = identity {
            add_signature(draft, &claims, identity);
        }
    }

    /// Returns what to assert, or `None` if the INVITE's own signatures stand or it has no numbers.
    fn claims(&self, utc: Millis, call: &StirCall<'_>, draft: &DraftInvite<'_>) -> Option<Claims> {
        let routing = &self.env.routing;
        let outbound = &routing.trunk(&draft.target.trunk)?.policy.outbound;
        let known = [call.caller, outbound.default_caller_id.as_deref().unwrap_or_default()];
        // Verifiers prefer P-Asserted-Identity to From (ATIS-1000074).
        let mut calling = values(draft, ASSERTED);
        calling.push(draft.from.clone());
        let calling: Vec<String> =
            calling.iter().map(|identity| number::in_identity(identity)).collect();
        let orig = calling.iter().find_map(|caller| number::canonical(caller, &known))?;
        let called = [Routing::number(&draft.target.uri), number::in_identity(&draft.to)];
        let routed = Routing::number(call.to);
        let dest =
            called.iter().find_map(|callee| number::canonical(callee, &[&routed, &called[1]]))?;
        let passports = Passports::parse(values(draft, IDENTITY));
        let base = passports
            .bases
            .iter()
            .find(|passport| number::is_format_of(orig, &passport.claims.orig));
        let attest = self.attestation(call, orig);
        // A customer must not avoid our signature by sending an unverified one.
        let is_relayed = attest == Attestation::C || is_signed_by_service(&draft.target);
        let stands = is_relayed
            || self.verification.is_some_and(|verification| verification.failure.is_none())
            || self.origin(call).is_some_and(|trunk| trunk.policy.trust == Trust::Internal);
        let div = base.and_then(|base| {
            let signed_for = &passports.chain(base).pop()?.claims.dest;
            Some((self.diverted_from(call, signed_for, dest)?, base.claims.orig.as_str()))
        });
        let (kind, orig) = match div {
            Some((from, orig)) if stands || attest != Attestation::A => (Kind::Div(from), orig),
            None if base.is_some() && stands => return None,
            None if passports.malformed.is_some() && is_relayed => return None,
            Some(_) | None => (Kind::Shaken { attest, origid: call.id.origid() }, orig),
        };
        Some(Claims { kind, orig: orig.into(), dest: vec![dest.into()], iat: utc.0 / 1_000 })
    }

    fn attestation(&self, call: &StirCall<'_>, orig: &str) -> Attestation {
        let presented = self.presented.and_then(|party| party.trunk.as_ref());
        let trunks = [call.trunk].into_iter().chain(presented);
        let trunks = trunks.filter_map(|name| self.env.routing.trunk(name));
        // A tenant may have forwarded another's call, whose From proves nothing.
        let is_own = !call.has_foreign_caller
            && call.forwarded_by.is_none()
            && trunks.clone().all(|trunk| trunk.tenant == *call.tenant)
            && self.presented.is_none_or(|party| party.tenant.as_ref() == Some(call.tenant));
        let best = if is_own && self.owns(call, orig) { Attestation::A } else { Attestation::B };
        trunks.map(|trunk| trunk.policy.stir.strongest()).fold(best, Ord::max)
    }

    /// Returns the number from which a signed call is diverted to `dest`, if we vouch for that.
    fn diverted_from(
        &self,
        call: &StirCall<'_>,
        signed_for: &[String],
        dest: &str,
    ) -> Option<String> {
        let is_diverted = !signed_for.iter().any(|signed| number::is_format_of(dest, signed));
        // The call must have been for us, or else a customer could replay a captured signature.
        let received = Routing::number(call.invite.request_uri().unwrap_or_default());
        let called = self.presented.map(|party| party.called.as_str());
        let arrived = call.forwarded_by.or(called).unwrap_or(received.as_str());
        let is_verified =
            self.verification.is_some_and(|verification| verification.failure.is_none());
        let is_ours = |signed: &&String| {
            is_verified || number::is_format_of(arrived, signed) || self.owns(call, signed)
        };
        let is_sound = is_diverted
            && self
                .verification
                .is_none_or(|verification| verification.result != StirResult::Failed);
        signed_for.iter().find(is_ours).filter(|_| is_sound).cloned()
    }

    fn owns(&self, call: &StirCall<'_>, digits: &str) -> bool {
        self.env.numbers.owns(call.tenant, &format!("+{digits}"))
    }
}

/// Adds our Identity header, and sets the headers that a verifier compares with its claims.
fn add_signature(draft: &mut DraftInvite<'_>, claims: &Claims, identity: String) {
    let is_diversion = matches!(claims.kind, Kind::Div(_));
    let mut all = values(draft, IDENTITY);
    // A new assertion of the caller replaces an earlier one, which does not stand.
    if !is_diversion && Passports::parse(&all).has_base() {
        all.clear();
    }
    // Asterisk and OpenSIPS verify only the first Identity header.
    let position = if is_diversion { all.len() } else { 0 };
    all.insert(position, identity);
    draft.set(IDENTITY, all);
    draft.target.signature = u8::try_from(position).ok();
    draft.set(DATE, claims.date().into_iter().collect());
    // Verifiers compare `dest` with To (ATIS-1000074). A service URN stays there (RFC 6881).
    let shown = number::in_identity(&draft.to);
    if let Some(dest) = claims.dest.first().filter(|_| !is_diversion && !shown.contains(':'))
        && !number::is_public_format_of(&shown, dest)
        && let Some(to) = rewritten(&draft.to, dest, None)
    {
        draft.target.to = Some(to);
    }
}

/// Gives an INVITE that someone else has signed the Date of its newest signature. The caller's Date
/// stays if the signature came with it.
fn date_others_signature(draft: &mut DraftInvite<'_>) {
    if added_identities(&draft.target).next().is_none() && !draft.values(DATE).is_empty() {
        return;
    }
    let identities = values(draft, IDENTITY);
    let passports = identities.iter().filter_map(|value| Passport::parse(value).ok().flatten());
    let newest = passports.max_by_key(|passport| passport.claims.iat);
    if let Some(date) = newest.and_then(|passport| passport.claims.date()) {
        draft.set(DATE, vec![date]);
    }
}

/// Returns whether a redirect has supplied the target with a signature for the caller.
fn is_signed_by_service(target: &Target) -> bool {
    Passports::parse(added_identities(target)).has_base()
}

/// Returns the values of the Identity headers that a target adds to the caller's.
fn added_identities(target: &Target) -> impl Iterator<Item = &str> {
    let fields = target.fields.iter().filter_map(|field| field.split_once(": "));
    fields.filter(|(name, _)| is_named(name, IDENTITY)).map(|(_, value)| value)
}

/// Returns the `verstat` for one identity. Only the signed number itself has passed, and not one that
/// a rule has put in its place.
fn verstat_of(verification: &Verification, identity: &str, is_covered: bool) -> &'static str {
    match &verification.number {
        Some(orig) if is_covered && number::is_format_of(&number::in_identity(identity), orig) => {
            verstat::PASSED
        }
        None if verification.result == StirResult::Failed => verstat::FAILED,
        Some(_) | None => verstat::NOT_VALIDATED,
    }
}

/// Returns the items of a header as it will be sent.
fn values(draft: &DraftInvite<'_>, name: &str) -> Vec<String> {
    let values = draft.values(name);
    values.iter().flat_map(|value| items(value.as_bytes())).take(MAX_VALUES).collect()
}

const DATE: &str = "Date";
const ASSERTED: &str = "P-Asserted-Identity";

/// Bounds the fields that one header adds to a target, whose total a record limits.
const MAX_VALUES: usize = 8;

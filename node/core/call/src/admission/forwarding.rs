//! Calls that a PBX forwards by an INVITE of its own, with the original caller in From (RFC 5806
//! section 4).
//!
//! Such a call is screened, routed, limited and billed as a call from the *forwarding number*, which is
//! one of the sender's. It presents the original caller only if the sender is the callee of an active call
//! from that caller. The number, its privacy and its signature are then taken from that call. Anyone can
//! write a header, so one that names the forwarding number only makes that number the caller ID.
//!
//! Invariant: the caller of a [`Forwarding`] may be presented anywhere, unless it is an extension or a
//! name.

use std::net::IpAddr;

use holdline_leg::header_policy::{TrustBoundary, is_withheld, may_disclose};
use holdline_model::{Aor, CallRecord, LegId, Millis, Name, StirResult};
use holdline_routing::{
    CallOrigin, Routing, RuleStage, Rules, Trust, is_extension, is_number, with_number,
    with_user_phone,
};
use holdline_sip::header::diversion::{DIVERSION, Hop};
use holdline_sip::message::{Address, HeaderName, Message, ReceivedRequest, Uri};

use super::messages::with_fields;
use super::numbers::holders;
use super::parties::Parties;
use super::rewrite::{asserted_numbers, with_uri};
use super::transfer::uri_of;
use super::{Caller, IdentifiedCall, Router, is_emergency};
use crate::USERS;
use crate::identity::caller_id::{ANONYMOUS_NUMBER, is_anonymous_number};
use crate::identity::stir::IDENTITY;
use crate::identity::stir::number::{digits, in_identity, is_format_of};
use crate::identity::{caller_id, diversion};

/// The most signatures that are taken from the original call: its own, and those of earlier diversions.
const MAX_IDENTITIES: usize = 6;

/// The most trunks of the sender's tenant at which the original call is looked for.
const MAX_TRUNKS: usize = 16;

/// What is presented for a call whose From is not its sender's. Numbers are as after the inbound rules.
#[derive(Clone, Debug)]
pub(crate) struct Forwarding {
    /// The calling number that is presented.
    pub(super) caller: String,
    /// The forwarding number.
    pub(super) number: String,
    /// The diversion by that number.
    hop: Option<Hop>,
    /// The Identity values of the original call.
    identities: Vec<String>,
}

impl Forwarding {
    fn new(caller: String, hop: Hop) -> Self {
        Self { caller, number: Routing::number(&hop.uri), hop: Some(hop), identities: Vec::new() }
    }

    /// Returns the forwarding with which a call was admitted, for its redirects.
    pub(super) fn of(record: &CallRecord) -> Option<Self> {
        let caller = record.admission.presentation.forwarded_caller.as_deref()?.to_owned();
        let invite = Message::parse(record.invite.clone()).ok()?;
        Some(Self {
            caller,
            number: record.admission.demand.caller.clone(),
            hop: diversion::claimed(&invite).into_iter().next(),
            identities: identities_of(&invite),
        })
    }

    /// Returns the URI with the forwarding number, unless the sender only presents itself.
    pub(super) fn diverted_by(&self) -> Option<Box<str>> {
        self.hop.as_ref().map(|hop| hop.uri.as_str().into())
    }

    /// Notes that the call leaves the tenant, where an extension means nothing.
    pub(super) fn leave_tenant(&mut self) {
        if is_extension(&self.caller) && !is_anonymous_number(&self.caller) {
            self.caller.clone_from(&self.number);
        }
    }

    /// Adds the diversion and the signatures to an INVITE that has been filtered for targets of this
    /// trust, unless it has them. Returns `None` if the result does not parse.
    pub(super) fn added_to(&self, invite: Message, to: Trust) -> Option<Message> {
        let last = diversion::diverted_by(None, &invite);
        let is_named = last.is_some_and(|uri| Routing::number(&uri) == self.number);
        let is_unsigned = invite.header(HeaderName::Identity).is_none();
        let hop = self.hop.iter().filter(|_| !is_named).map(|hop| (DIVERSION, hop.value()));
        let identities = self.identities.iter().filter(|_| is_unsigned);
        let between = TrustBoundary { from: Trust::Trusted, to, is_withheld: is_withheld(&invite) };
        let fields: Vec<(&str, String)> = hop
            .chain(identities.map(|value| (IDENTITY, value.clone())))
            .filter(|(name, value)| may_disclose(name, value, between))
            .collect();
        if fields.is_empty() { Some(invite) } else { with_fields(&invite, &fields) }
    }

    /// Returns the From that presents the caller, given the one that `invite` would have by itself.
    /// `rules` are the sender's, and have yet to be applied to it.
    pub(super) fn presented(
        &self,
        identity: &str,
        invite: &Message,
        rules: &Rules,
        ours: IpAddr,
    ) -> String {
        let received = Routing::number(invite.from().uri);
        let is_hidden = in_identity(identity) != received || is_anonymous_number(&self.caller);
        let Some(address) = Address::parse(identity.as_bytes()).ok().filter(|_| !is_hidden) else {
            return caller_id::ANONYMOUS.to_owned();
        };
        if is_anonymous_number(&received) {
            let uri = format!("sip:{}@0.0.0.0", self.caller);
            return format!("<{}>", caller_id::at_ours(ours, &uri));
        }
        let uri = match rules.translated_caller(&received) == self.caller.as_str() {
            true => address.uri.to_owned(),
            false => with_number(address.uri, &self.caller),
        };
        let is_misleading =
            caller_id::has_unscreened_name(identity, |named| is_same(named, &self.caller));
        with_uri(identity, &uri, !is_misleading).unwrap_or_else(|| format!("<{uri}>"))
    }
}

impl Router<'_> {
    /// Records in a new call's caller whether it forwards a call. Returns `false` if From is not the
    /// sender's and nothing in this node's state justifies it.
    pub(crate) fn authorize_from(&mut self, now: Millis, call: &mut IdentifiedCall) -> bool {
        let IdentifiedCall { caller, request, .. } = &*call;
        let from = request.message.from().uri;
        let rules = self.env.routing.inbound_rules(&caller.trunk, &caller.tenant);
        let origin = caller.origin(now, self.env, "", None);
        let sender = Sender { parties: self.parties(), now, caller, request, rules, origin };
        if !sender.is_customer() {
            return true;
        }
        let received = Routing::number(from);
        let is_user = || self.registrar.tenant_of(from).is_some();
        let is_unnamed = is_anonymous_number(&received) && !is_user();
        if !is_unnamed && sender.owns_from() && !sender.lacks_callback_number() {
            return true;
        }
        let forwarding = sender.forwarding(is_unnamed);
        // Screening decides where a trunk may present an extension.
        let is_justified = forwarding.is_some()
            || is_unnamed
            || (caller.user.is_none() && is_extension(&received) && !is_user());
        if let Some(Forwarding { caller, number, .. }) = &forwarding {
            self.steps.record(|| match caller == number {
                true => format!("the call presents the sender's own number {number}"),
                false => format!("{number} forwards a call from {caller}"),
            });
        }
        call.caller.forwarding = forwarding.map(Box::new);
        is_justified
    }

    /// Returns the user of `tenant` whose number an INVITE names as the forwarding number. A route test
    /// has no credentials to identify the sender by.
    pub(crate) fn forwarding_user(&self, tenant: &Name, invite: &Message) -> Option<Aor> {
        let env = self.env;
        let diverted = diversion::claimed(invite).into_iter().map(|hop| hop.uri);
        let asserted = asserted_numbers(invite).into_iter().map(|number| format!("tel:{number}"));
        let mut uris = diverted.chain(asserted);
        uris.find_map(|uri| {
            env.routing.users_with_number(tenant, &uri, &env.numbers).into_iter().next()
        })
    }
}

/// The sender of a new call, and its INVITE.
#[derive(Debug)]
struct Sender<'a> {
    parties: Parties<'a>,
    now: Millis,
    caller: &'a Caller,
    request: &'a ReceivedRequest,
    /// Its inbound rules.
    rules: &'a Rules,
    origin: CallOrigin<'a>,
}

impl Sender<'_> {
    /// Returns whether the sender is a customer's trunk, or a user who has authenticated.
    fn is_customer(&self) -> bool {
        let trunk = &self.caller.trunk;
        match trunk.as_str() {
            USERS => self.caller.user.is_some(),
            _ => !self.parties.env.routing.is_carrier(trunk),
        }
    }

    /// Returns whether From has a trunk's allowed caller ID, or a user's name or number.
    fn owns_from(&self) -> bool {
        let from = self.request.message.from().uri;
        let Some(user) = &self.caller.user else { return self.is_allowed(&Routing::number(from)) };
        let Parties { env, registrar } = self.parties;
        // A PBX puts its own address into From, unless it is given a domain for it.
        let has_name = |uri: Uri<'_>| uri.host_ip().is_some() && uri.user == Some(user.user());
        registrar.local_aor(from).as_ref() == Some(user)
            || (is_extension(user.user()) && Uri::parse(from).is_ok_and(has_name))
            || holders(env, registrar, &self.caller.tenant, from).contains(user)
    }

    fn is_allowed(&self, received: &str) -> bool {
        caller_id::is_allowed(self.rules, RuleStage::Inbound, &self.origin, received)
    }

    /// Returns what is presented for a From that is anonymous, or else is not the sender's.
    fn forwarding(&self, is_unnamed: bool) -> Option<Forwarding> {
        let Parties { env, registrar } = self.parties;
        let invite = &self.request.message;
        let from = invite.from().uri;
        // The headers of a trusted trunk are relayed as they are.
        if is_unnamed && env.routing.is_network(&self.caller.trunk) {
            return None;
        }
        let caller = self.rules.translated_caller(&Routing::number(from)).into_owned();
        let is_emergency = is_emergency(env, self.now, self.caller, invite);
        let diverted = diversion::claimed(invite).into_iter().find_map(|hop| self.if_own(hop));
        if !is_unnamed
            && let Some(verified) = self.verified(&caller, diverted.as_ref(), is_emergency)
        {
            return Some(verified);
        }
        let asserted = || {
            let mut numbers = asserted_numbers(invite).into_iter();
            numbers.find_map(|number| self.if_own(self.hop(&number)))
        };
        if is_emergency {
            return self.in_emergency(diverted.or_else(asserted));
        }
        if is_unnamed {
            // A user must not escape the barrings and limits for its caller IDs.
            let hidden = || {
                let own = self.caller.user.as_ref().and_then(|_| self.itself(asserted()))?;
                Some(Forwarding { caller: ANONYMOUS_NUMBER.to_owned(), ..own })
            };
            return diverted
                .map(|hop| Forwarding::new(ANONYMOUS_NUMBER.to_owned(), hop))
                .or_else(hidden);
        }
        if registrar.tenant_of(from).is_some() {
            return None;
        }
        if is_extension(&caller) {
            return diverted.map(|hop| Forwarding::new(caller, hop));
        }
        // An asserted identity does not state that the call is forwarded, so it only averts a rejection.
        let hop =
            diverted.or_else(|| asserted().filter(|_| self.rules.default_caller_id.is_none()));
        self.itself(Some(hop?))
    }

    /// Returns whether an emergency call has a name or an extension in From, although the sender has a
    /// number at which it can be called back.
    fn lacks_callback_number(&self) -> bool {
        let invite = &self.request.message;
        let received = Routing::number(invite.from().uri);
        is_extension(&self.rules.translated_caller(&received))
            && is_emergency(self.parties.env, self.now, self.caller, invite)
            && self.callback_number().is_some()
    }

    /// Returns the number that the sender's emergency calls present if they name none of its own.
    fn callback_number(&self) -> Option<String> {
        let Caller { user, trunk, .. } = self.caller;
        let is_anothers = |number: &str| {
            let owner = self.origin.owner_of(&self.rules.translated_caller(number));
            owner.is_some_and(|owner| owner != self.origin.tenant)
        };
        let listed = || {
            let mut numbers = self.rules.caller_ids.as_ref()?.numbers();
            numbers.find(|number| !is_extension(number) && !is_anothers(number)).map(str::to_owned)
        };
        let name = || {
            user.as_ref().map(Aor::user).filter(|name| self.origin.owns(name)).map(str::to_owned)
        };
        let party = user.as_ref().map_or(trunk.as_str(), Aor::as_str);
        let own = self
            .rules
            .default_caller_id
            .clone()
            .filter(|number| !is_anothers(number))
            .or_else(name);
        own.or_else(|| self.origin.own_number(party)).or_else(listed)
    }

    /// Presents the sender of an emergency call, whose From is not its own or is no number.
    fn in_emergency(&self, named: Option<Hop>) -> Option<Forwarding> {
        let received = Routing::number(self.request.message.from().uri);
        let is_anothers =
            || self.origin.owner_of(&self.rules.translated_caller(&received)).is_some();
        let own = named.or_else(|| Some(self.hop(&self.callback_number()?)));
        // A tenant without any number may have one from another provider, but not that of another tenant.
        let hidden =
            || (self.caller.user.is_none() && is_anothers()).then(|| self.hop(ANONYMOUS_NUMBER));
        self.itself(own.or_else(hidden))
    }

    /// Returns a diversion with its number as after the inbound rules, if that number is the sender's.
    fn if_own(&self, hop: Hop) -> Option<Hop> {
        let env = self.parties.env;
        let received = is_number(&hop.uri).then(|| Routing::number(&hop.uri))?;
        let number = self.rules.translated_caller(&received);
        let is_own = match &self.caller.user {
            Some(user) => {
                let tenant = &self.caller.tenant;
                env.routing.users_with_number(tenant, &hop.uri, &env.numbers).contains(user)
                    || (received == user.user() && self.origin.owns(&number))
            }
            None => self.rules.caller_ids.is_some() || self.origin.owns(&number),
        };
        let is_own = is_own && !is_extension(&number) && self.is_allowed(&received);
        is_own.then(|| Hop { uri: self.hop(&number).uri, ..hop })
    }

    /// Returns a diversion by this number, for an INVITE that states none.
    fn hop(&self, number: &str) -> Hop {
        let uri = self.parties.at_ours(self.request.flow, number);
        let uri = with_user_phone(&uri).unwrap_or(uri);
        Hop { uri, reason: "unknown", counter: 1, is_private: is_withheld(&self.request.message) }
    }

    /// Returns the caller ID of a sender that names none of its numbers, if it has one.
    fn default_number(&self) -> Option<String> {
        let name = self.caller.user.as_ref().map(Aor::user);
        let own = name.filter(|name| is_extension(name) || self.origin.owns(name));
        self.rules.default_caller_id.as_deref().or(own).map(str::to_owned)
    }

    /// Presents the sender by a number at which it can be called back. A user's name stands in for that,
    /// so that its emergency call is never rejected. Screening does not reject a trunk's.
    fn itself(&self, own: Option<Hop>) -> Option<Forwarding> {
        let number = match own {
            Some(hop) => Routing::number(&hop.uri),
            None => {
                let user = self.caller.user.as_ref()?;
                self.default_number().unwrap_or_else(|| user.user().to_owned())
            }
        };
        Some(Forwarding { caller: number.clone(), number, hop: None, identities: Vec::new() })
    }

    /// Returns the forwarding of an active call from `caller` to the sender, if there is one. A tenant
    /// may receive a call on one trunk and forward it on another.
    fn verified(
        &self,
        caller: &str,
        diverted: Option<&Hop>,
        is_emergency: bool,
    ) -> Option<Forwarding> {
        let Parties { env, registrar } = self.parties;
        let Caller { tenant, trunk, user, .. } = self.caller;
        let others = env
            .routing
            .trunks_of(tenant)
            .filter(|other| user.is_none() && other.name != *trunk && other.is_customer_of(tenant));
        let own = user.as_ref().map_or(trunk.as_str(), Aor::as_str);
        let parties = [own].into_iter().chain(others.map(|other| other.name.as_str()));
        parties.take(MAX_TRUNKS).find_map(|party| {
            let calls = registrar.directory.calls_to(party, caller);
            let mut calls = calls.iter().filter(|record| self.is_from(record, caller));
            calls.find_map(|record| self.continued(record, party, diverted, is_emergency))
        })
    }

    /// Returns whether a call's caller has this number, is still in the call, and may be presented.
    fn is_from(&self, record: &CallRecord, caller: &str) -> bool {
        let admission = &record.admission;
        let presented = admission.presented_caller();
        let is_presentable = || {
            let party = Caller::new(admission.calling_tenant().clone(), admission.trunk.clone());
            self.parties.presentable(self.now, &party, admission.flow, &admission.from).is_some()
        };
        // A user is not shown a withheld number, and must not find it by guessing.
        let is_hidden = admission.presentation.is_withheld && self.caller.user.is_some();
        let is_proof = || match admission.presentation.forwarded_caller {
            // By forwarding a call to itself, a tenant could keep its caller's number for ever.
            Some(_) => *admission.calling_tenant() != self.caller.tenant,
            None => is_presentable(),
        };
        is_same(caller, presented)
            && !is_hidden
            && record.leg(LegId::Inbound).is_some_and(|leg| !leg.is_leaving())
            && (is_extension(presented) || is_proof())
    }

    /// Returns the forwarding of a call, unless `party` has left it or has no number to forward it by.
    fn continued(
        &self,
        record: &CallRecord,
        party: &str,
        diverted: Option<&Hop>,
        is_emergency: bool,
    ) -> Option<Forwarding> {
        let legs = record.deliveries().filter(|(leg, to)| *to == party && !leg.is_leaving());
        let reached: Vec<String> =
            legs.map(|(leg, _)| Routing::number(uri_of(record, leg.id))).collect();
        if reached.is_empty() {
            return None;
        }
        let is_own = |number: &String| {
            self.origin.owns(number)
                || self.rules.caller_ids.as_ref().is_some_and(|listed| listed.contains(number))
        };
        let number = reached.into_iter().find(is_own).or_else(|| self.default_number());
        let hop = diverted.cloned().or_else(|| number.map(|number| self.hop(&number)))?;
        let admission = &record.admission;
        if admission.presentation.is_withheld
            && !is_withheld(&self.request.message)
            && !is_emergency
        {
            return Some(Forwarding::new(ANONYMOUS_NUMBER.to_owned(), hop));
        }
        let verification = record.terms().and_then(|terms| terms.decision.verification.as_deref());
        let is_sound = verification.is_none_or(|verified| verified.result != StirResult::Failed);
        // The INVITE is stored only until the call is answered.
        let invite = Message::parse(record.invite.clone()).ok().filter(|_| is_sound);
        let identities = invite.as_ref().map(identities_of).unwrap_or_default();
        Some(Forwarding {
            identities,
            ..Forwarding::new(admission.presented_caller().to_owned(), hop)
        })
    }
}

/// Returns whether a PBX has written the calling number `known` in any format.
fn is_same(written: &str, known: &str) -> bool {
    written == known || digits(known).is_some_and(|known| is_format_of(written, known))
}

fn identities_of(invite: &Message) -> Vec<String> {
    let values = invite.header_values(HeaderName::Identity).take(MAX_IDENTITIES);
    values.map(|value| String::from_utf8_lossy(value).into_owned()).collect()
}

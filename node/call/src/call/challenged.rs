//! A trunk that asks for credentials (RFC 3261 section 22.2): the same call once more, with them.
//!
//! The retry is a target of its own, the same but for the header field that answers the challenge; the
//! `Attempt` that adds it holds that field, so that whoever owns the call resends the same bytes, and no secret
//! is in the log. A challenge is answered once; another one only if it says that nothing but the nonce was
//! wrong (`stale=true`).
//!
//! Requests within the dialog carry credentials without being asked: made of the same challenge, which the
//! target's header field tells, with a count that follows from the CSeq number. One that is challenged all the same,
//! because nonces live briefly, is sent once more: as a function of the challenge, which the trunk repeats to
//! whoever sends it. Its new number is committed before, and moves those of all that follow ([`LocalRequest`]).

use holdline_model::{LocalRequest, CallChange, Dialog, Side, Target, limits};
use holdline_sip::digest::{Challenge, ClientCredentials};
use holdline_sip::message::{HeaderName, Message, Method};

use super::call_event::CallEvent;
use super::{Call, Ctx};
use crate::messages::{self, status_of};
use holdline_routing::TrunkCredentials;

/// Challenges that one target may make for a call.
const MAX_CHALLENGES: usize = 3;

/// Whether an answer asks for credentials.
pub(super) const fn is_challenge(status: u16) -> bool {
    matches!(status, 401 | 407)
}

impl Call {
    /// A target once more with the credentials that it asks for; `None` if there are none, or if it had them.
    pub(super) fn challenged(
        &self,
        ctx: &Ctx<'_>,
        attempt: u16,
        message: &Message,
    ) -> Option<Target> {
        let target = self.record.targets.get(usize::from(attempt))?;
        let credentials = ctx.credentials(&target.trunk)?;
        let challenge = challenge_in(message, credentials)?;
        let known = self.record.targets.iter().filter(|other| {
            (&other.trunk, other.flow, &other.uri) == (&target.trunk, target.flow, &target.uri)
        });
        let before = credentials_in(target).and_then(answered_by);
        let is_new = before
            .as_ref()
            .is_none_or(|before| challenge.stale && challenge.nonce() != before.nonce());
        let count = known.count();
        if !is_new || count > MAX_CHALLENGES || self.record.targets.len() >= limits::MAX_TARGETS {
            return None;
        }
        let request = ChallengedRequest { method: "INVITE", uri: &target.uri, nc: 1 };
        let value = self.authorization(credentials, &challenge, &request);
        let mut fields = target.fields.clone();
        fields.retain(|field| !is_credentials(field));
        fields.push(field_for(message, &value));
        Some(Target { fields, parallel: false, ..target.clone() })
    }

    /// The header field with which a request within the callee's dialog answers the challenge that the
    /// INVITE was answered with. The ACK of the INVITE repeats the INVITE's.
    pub(super) fn credentials_within(
        &self,
        ctx: &Ctx<'_>,
        to: Side,
        dialog: &Dialog,
        method: &str,
        cseq: u32,
    ) -> Option<String> {
        match to {
            Side::Caller => None,
            Side::Callee => self.credentials_at(ctx, self.record.attempt, dialog, (method, cseq)),
        }
    }

    /// The same for a dialog with any target.
    pub(super) fn credentials_at(
        &self,
        ctx: &Ctx<'_>,
        attempt: u16,
        dialog: &Dialog,
        (method, cseq): (&str, u32),
    ) -> Option<String> {
        let target = self.record.targets.get(usize::from(attempt))?;
        let field = credentials_in(target)?;
        let challenge = answered_by(field)?;
        let credentials = ctx.credentials(&target.trunk)?;
        let uri = crate::dialogs::address(dialog).uri;
        let nc = cseq.saturating_sub(messages::invite_cseq(attempt)).saturating_add(1);
        let value = self.authorization(credentials, &challenge, &ChallengedRequest { method, uri, nc });
        let (name, _) = field.split_once(": ")?;
        Some(format!("{name}: {value}"))
    }

    /// Whether an answer is one to the last try of a request that went through to `to`; `None` if there is no such
    /// request.
    pub(super) fn matches_last_try(
        &self,
        to: Side,
        number: u32,
        response: &Message,
    ) -> Option<bool> {
        let branch = messages::relayed::branch(&self.record, to, self.dialog(to)?, number);
        Some(response.top_via().branch == Some(branch.as_str()))
    }

    /// A request that went through, and is no INVITE, was challenged.
    pub(super) fn challenged_within(
        &mut self,
        ctx: &mut Ctx<'_>,
        from: Side,
        number: u32,
        message: Message,
    ) {
        let trigger = CallEvent::Challenged { from, number, message: message.clone() };
        if !self.propose_auth_retry(ctx, from, number, &message, trigger) {
            self.relay_response(ctx, from, number, &message);
        }
    }

    /// Proposes the number with which a challenged request goes out once more; false if that cannot help: there are
    /// no credentials, or they were refused, or a later request has gone through since.
    pub(super) fn propose_auth_retry(
        &mut self,
        ctx: &mut Ctx<'_>,
        from: Side,
        number: u32,
        message: &Message,
        trigger: CallEvent,
    ) -> bool {
        let to = from.other();
        let is_last = number >= self.party(from).seen_cseq;
        if !is_last
            || self.authorization_for(ctx, from, number, message).is_none()
            || !self.may_change(ctx, to)
        {
            return false;
        }
        // What comes after the one before it goes on from here: this one, too.
        let (cseq, seen) = (self.own_cseq(to).saturating_sub(1), number.saturating_sub(1));
        self.propose(ctx, CallChange::LocalRequest(LocalRequest { to, cseq, seen }), Some(trigger));
        true
    }

    /// Committed: the challenged request has its new number.
    pub(super) fn retry_with_credentials(&mut self, ctx: &mut Ctx<'_>, trigger: CallEvent) {
        let (CallEvent::Reinvited { from, number, message }
        | CallEvent::Challenged { from, number, message }) = trigger
        else {
            return;
        };
        let to = from.other();
        let authorization = self.authorization_for(ctx, from, number, &message);
        let Some(dialog) = self.dialog(to).cloned() else { return };
        self.used(to, dialog.passed_cseq(number));
        self.party_mut(to).is_recovered = false;
        if *message.method() == Method::Invite {
            self.ack_reinvite_failure(ctx, to, &message);
            if let Some(invite) = &mut self.transactions.reinvite {
                invite.authorization = authorization;
            }
            self.send_reinvite(ctx, to);
            return;
        }
        let mut known = self.transactions.relayed.iter();
        let Some(index) = known.position(|exchange| exchange.is(from, number)) else { return };
        if let Some(exchange) = self.transactions.relayed.get_mut(index) {
            exchange.authorization = authorization;
        }
        self.send_relayed(ctx, to, &dialog, index);
    }

    /// The header field that answers the challenge of a request that went through; `None` if there are no
    /// credentials, or if they were refused.
    fn authorization_for(
        &self,
        ctx: &Ctx<'_>,
        from: Side,
        number: u32,
        message: &Message,
    ) -> Option<String> {
        if !is_challenge(status_of(message)) {
            return None;
        }
        let to = from.other();
        let credentials = ctx.credentials(self.record.trunk(to)?)?;
        let challenge = challenge_in(message, credentials)?;
        let mut relayed = self.transactions.relayed.iter();
        let before = if *message.method() == Method::Invite {
            self.transactions.reinvite.as_ref().and_then(|invite| invite.authorization.as_deref())
        } else {
            relayed.find(|known| known.is(from, number)).and_then(|known| known.authorization.as_deref())
        };
        if let Some(before) = before.and_then(answered_by)
            && !(challenge.stale && challenge.nonce() != before.nonce())
        {
            return None;
        }
        let uri = crate::dialogs::address(self.dialog(to)?).uri;
        let method = message.method().as_str();
        let value = self.authorization(credentials, &challenge, &ChallengedRequest { method, uri, nc: 1 });
        Some(field_for(message, &value))
    }

    /// The header field with which the INVITE to a target proves who we are.
    pub(super) fn credentials_of(&self, attempt: u16) -> Option<&str> {
        credentials_in(self.record.targets.get(usize::from(attempt))?)
    }

    /// A BYE of ours was challenged: it is sent once more, with credentials.
    pub(super) fn bye_challenged(&mut self, ctx: &mut Ctx<'_>, side: Side, message: &Message) {
        if !is_challenge(status_of(message)) || self.is_bye_repeated(side) {
            return;
        }
        let trunk = self.record.trunk(side);
        let Some(credentials) = trunk.and_then(|trunk| ctx.credentials(trunk)) else {
            return;
        };
        let challenge = challenge_in(message, credentials);
        let (Some(challenge), Some(dialog)) = (challenge, self.dialog(side)) else {
            return;
        };
        let uri = crate::dialogs::address(dialog).uri;
        let value =
            self.authorization(credentials, &challenge, &ChallengedRequest { method: "BYE", uri, nc: 1 });
        let field = field_for(message, &value);
        self.repeat_bye(ctx, side, &field);
    }

    fn authorization(
        &self,
        credentials: &TrunkCredentials,
        challenge: &Challenge,
        request: &ChallengedRequest<'_>,
    ) -> String {
        let ha1 = credentials.ha1(&challenge.realm);
        // The same whoever owns the call.
        let cnonce = format!("{}{:x}", self.record.call, request.nc);
        let response = ClientCredentials {
            username: &credentials.username,
            ha1: &ha1,
            method: request.method,
            uri: request.uri,
            nc: request.nc,
            cnonce: &cnonce,
        };
        response.to(challenge)
    }
}

/// What is asked for with credentials.
struct ChallengedRequest<'a> {
    method: &'a str,
    uri: &'a str,
    nc: u32,
}

fn challenge_in(message: &Message, credentials: &TrunkCredentials) -> Option<Challenge> {
    let name = match status_of(message) {
        407 => HeaderName::ProxyAuthenticate,
        _ => HeaderName::WwwAuthenticate,
    };
    Challenge::best_of(message.header_values(name), |algorithm| credentials.knows(algorithm))
}

/// The header field that answers a challenge.
fn field_for(challenge: &Message, value: &str) -> String {
    let name = if status_of(challenge) == 407 { PROXY_AUTHORIZATION } else { AUTHORIZATION };
    format!("{name}: {value}")
}

fn is_credentials(field: &str) -> bool {
    [AUTHORIZATION, PROXY_AUTHORIZATION]
        .into_iter()
        .any(|name| field.strip_prefix(name).is_some_and(|rest| rest.starts_with(": ")))
}

/// The header field that has a target's credentials.
fn credentials_in(target: &Target) -> Option<&str> {
    target.fields.iter().map(String::as_str).find(|field| is_credentials(field))
}

/// The challenge that credentials answer, read back from them.
fn answered_by(field: &str) -> Option<Challenge> {
    let (_, value) = field.split_once(": ")?;
    Challenge::best(std::iter::once(value.as_bytes()))
}

const AUTHORIZATION: &str = "Authorization";
const PROXY_AUTHORIZATION: &str = "Proxy-Authorization";

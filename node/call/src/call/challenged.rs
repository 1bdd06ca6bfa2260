//! Digest authentication as a UAC, towards trunks that challenge our requests (RFC 3261 section
//! 22.2).
//!
//! A challenged INVITE is retried as a new target that differs only in its credentials header. The
//! `Attempt` entry stores that header, so every owner retransmits the same bytes and the password
//! stays out of the log. A second challenge is accepted only with `stale=true`.
//!
//! In-dialog requests carry credentials preemptively. They reuse the challenge, recovered from the
//! target's header, with a nonce count derived from the CSeq number. If the nonce has expired and
//! the request is challenged anyway, it is retried. The retry is a function of the challenge, which
//! the trunk repeats to any owner. Its new CSeq number is committed first and shifts all later
//! numbers ([`LocalRequest`]).

use holdline_model::{CallChange, Dialog, LocalRequest, Side, Target, limits};
use holdline_sip::digest::{Challenge, ClientCredentials};
use holdline_sip::message::{HeaderName, Message, Method};

use super::call_event::CallEvent;
use super::{Call, Ctx};
use crate::messages::{self, status_of};
use holdline_routing::TrunkCredentials;

/// The maximum number of challenges accepted from one target in one call.
const MAX_CHALLENGES: usize = 3;

pub(super) const fn is_challenge(status: u16) -> bool {
    matches!(status, 401 | 407)
}

impl Call {
    /// Returns a copy of the target with credentials for the challenge. Returns `None` if the trunk
    /// has no credentials, they were rejected, or a limit is reached.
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

    /// Returns the preemptive credentials header for an in-dialog request to the callee, based on
    /// the challenge to the INVITE. The ACK instead repeats the INVITE's header.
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

    /// Like [`Call::credentials_within`], for a dialog with any target.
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
        let value =
            self.authorization(credentials, &challenge, &ChallengedRequest { method, uri, nc });
        let (name, _) = field.split_once(": ")?;
        Some(format!("{name}: {value}"))
    }

    /// Returns whether a response matches the latest try of a request relayed to `to`, or `None` if
    /// there is no dialog with that side.
    pub(super) fn matches_last_try(
        &self,
        to: Side,
        number: u32,
        response: &Message,
    ) -> Option<bool> {
        let branch = messages::relayed::branch(&self.record, to, self.dialog(to)?, number);
        Some(response.top_via().branch == Some(branch.as_str()))
    }

    /// Handles a challenge to a relayed non-INVITE request: retries the request or relays the
    /// failure.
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

    /// Proposes the CSeq number for retrying a challenged request. Returns `false` if there are no
    /// credentials, they were rejected, a later request has been relayed since, or the peer exceeds
    /// its change rate.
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
        // Shift the numbering after the preceding request, so that the challenged one also gets a
        // new number.
        let (cseq, seen) = (self.own_cseq(to).saturating_sub(1), number.saturating_sub(1));
        self.propose(ctx, CallChange::LocalRequest(LocalRequest { to, cseq, seen }), Some(trigger));
        true
    }

    /// Retries a challenged request whose new CSeq number is now committed.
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

    /// Returns the credentials header for a challenge to a relayed request, or `None` if there are
    /// no credentials or they were rejected.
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
            relayed
                .find(|known| known.is(from, number))
                .and_then(|known| known.authorization.as_deref())
        };
        if let Some(before) = before.and_then(answered_by)
            && !(challenge.stale && challenge.nonce() != before.nonce())
        {
            return None;
        }
        let uri = crate::dialogs::address(self.dialog(to)?).uri;
        let method = message.method().as_str();
        let value =
            self.authorization(credentials, &challenge, &ChallengedRequest { method, uri, nc: 1 });
        Some(field_for(message, &value))
    }

    /// Returns the credentials header of the INVITE to a target.
    pub(super) fn credentials_of(&self, attempt: u16) -> Option<&str> {
        credentials_in(self.record.targets.get(usize::from(attempt))?)
    }

    /// Retries our BYE once with credentials if the response is a challenge.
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
        let value = self.authorization(
            credentials,
            &challenge,
            &ChallengedRequest { method: "BYE", uri, nc: 1 },
        );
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
        // Deterministic, so that every owner of the call builds the same request.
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

/// The request attributes that enter the digest.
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

/// Formats the Authorization or Proxy-Authorization header that matches the challenge.
fn field_for(challenge: &Message, value: &str) -> String {
    let name = if status_of(challenge) == 407 { PROXY_AUTHORIZATION } else { AUTHORIZATION };
    format!("{name}: {value}")
}

fn is_credentials(field: &str) -> bool {
    [AUTHORIZATION, PROXY_AUTHORIZATION]
        .into_iter()
        .any(|name| field.strip_prefix(name).is_some_and(|rest| rest.starts_with(": ")))
}

/// Returns the credentials header of a target.
fn credentials_in(target: &Target) -> Option<&str> {
    target.fields.iter().map(String::as_str).find(|field| is_credentials(field))
}

/// Reconstructs the challenge from a credentials header.
fn answered_by(field: &str) -> Option<Challenge> {
    let (_, value) = field.split_once(": ")?;
    Challenge::best(std::iter::once(value.as_bytes()))
}

const AUTHORIZATION: &str = "Authorization";
const PROXY_AUTHORIZATION: &str = "Proxy-Authorization";

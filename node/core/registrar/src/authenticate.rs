//! Digest authentication as a server (RFC 3261 section 22).
//!
//! A nonce is bound to a slot and an ownership epoch. Only that owner accepts it, and it tracks the
//! nonce counts used. A count is therefore never accepted twice, even across nodes or takeovers. A
//! takeover costs one challenge with `stale=true`, which devices handle automatically.
//!
//! A nonce also records the address that it was issued to. A wrong password counts against that
//! address rather than the request's source, which can be spoofed.

mod logins;

use std::net::IpAddr;

use bytes::Bytes;
use holdline_model::{Aor, Epoch, Ha1, Millis, SlotId, UserRecord};
use holdline_sip::digest::{Algorithms, Credentials, Nonce, NonceUse, challenge, fingerprint};
use holdline_sip::message::{HeaderName, Message, ReceivedRequest};

pub use self::logins::Login;
use crate::directory::Unreadable;
use crate::output::Authentication;
use crate::state::Registrar;

/// The realm, slot and role for which a request is challenged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChallengeScope<'a> {
    pub realm: &'a str,
    pub slot: SlotId,
    /// The epoch in which we own `slot`.
    pub epoch: Epoch,
    /// Challenge with 401 and WWW-Authenticate instead of 407 and Proxy-Authenticate.
    pub as_registrar: bool,
}

/// The credentials of a request, and the HA1 values of which their digest must match one.
#[derive(Clone, Copy, Debug)]
pub struct DigestCheck<'a> {
    pub credentials: &'a Credentials,
    pub hashes: &'a [Ha1],
}

/// The result of checking a user's credentials.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CheckedRequest {
    /// The request has no parsable credentials for the realm.
    Missing,
    /// The nonce has expired or is not ours. This does not count as a failed attempt against any
    /// address.
    Foreign,
    /// The digest does not match any user known to this node. The nonce was issued to this address.
    Unverified(IpAddr),
    /// The password is correct, but the nonce has expired or was issued by another owner or to
    /// another address.
    Stale(Box<UserRecord>),
    /// The password is correct, but another request has used this nonce count.
    Replayed,
    /// The password and the nonce are valid.
    Verified(Box<UserRecord>, NonceUse),
}

/// The result of checking credentials against an HA1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CredentialVerdict {
    /// See [`CheckedRequest::Foreign`].
    Foreign,
    /// The digest is wrong. The nonce was issued to this address.
    Wrong(IpAddr),
    /// See [`CheckedRequest::Stale`].
    Stale,
    /// See [`CheckedRequest::Replayed`].
    Replayed,
    /// The digest and the nonce are valid.
    Verified(NonceUse),
}

impl ChallengeScope<'_> {
    /// Returns the status code of the challenge.
    pub const fn status(&self) -> u16 {
        if self.as_registrar { 401 } else { 407 }
    }

    const fn challenge(&self) -> HeaderName {
        if self.as_registrar { HeaderName::WwwAuthenticate } else { HeaderName::ProxyAuthenticate }
    }
}

/// Hashes a request's source and bytes, which distinguishes a retransmission from a replay.
pub fn hash_request(request: &ReceivedRequest) -> u128 {
    let peer = request.flow.peer.to_string();
    fingerprint(&[peer.as_bytes(), request.message.bytes()])
}

impl Registrar {
    /// See [`holdline_sip::digest::NonceKey::verifies_source`].
    pub fn verifies_source(&self, now: Millis, address: IpAddr, message: &Message) -> bool {
        self.key.verifies_source(now, address, message)
    }

    /// Builds a stateless 401 or 407 challenge. `salt` must be unpredictable.
    pub fn challenge(
        &self,
        now: Millis,
        scope: &ChallengeScope<'_>,
        request: &ReceivedRequest,
        algorithms: &Algorithms,
        salt: u64,
        why: Authentication,
    ) -> Bytes {
        let ChallengeScope { realm, slot, epoch, .. } = *scope;
        let issued_to = request.flow.peer.ip();
        let nonce = self.key.sign(&Nonce { issued: now, slot, epoch, salt, issued_to }, realm);
        let stale = matches!(why, Authentication::Stale | Authentication::Replayed);
        let mut response = request.stateless_response(scope.status(), "");
        // Some phones choose SHA-256 in any position. The choice is that of the whole domain, so that it
        // does not reveal which users exist.
        let is_md5_only = algorithms.0.is_empty() && self.directory.has_md5_only_users(realm);
        for algorithm in algorithms.offered(&request.message).iter().take(if is_md5_only {
            1
        } else {
            usize::MAX
        }) {
            let value = challenge(realm, &nonce, *algorithm, stale);
            response = response.header(scope.challenge(), value);
        }
        response.finish()
    }

    /// Checks a user's credentials. An unknown user is checked against a dummy HA1, so that timing
    /// does not reveal which users exist.
    pub fn check(
        &mut self,
        now: Millis,
        scope: &ChallengeScope<'_>,
        request: &ReceivedRequest,
        request_hash: u128,
    ) -> Result<CheckedRequest, Unreadable> {
        let is_usable = |credentials: &Credentials| {
            credentials.realm == scope.realm
                && self
                    .algorithms(scope.realm)
                    .is_some_and(|known| known.allows(credentials.algorithm))
        };
        let Some(credentials) = Credentials::all_in(&request.message).find(is_usable) else {
            return Ok(CheckedRequest::Missing);
        };
        let aor = Aor::new(credentials.user(), scope.realm).ok();
        let user = aor.as_ref().map(|aor| self.directory.user(aor)).transpose()?.flatten();
        let dummy = self.key.dummy_ha1(&credentials.username, scope.realm);
        let hashes = if credentials.user() == credentials.username {
            vec![user.as_ref().map_or(dummy, |user| user.ha1)]
        } else {
            let known = user.iter().flat_map(|user| user.login_ha1.iter().copied());
            known.chain([dummy; 2]).take(2).collect()
        };
        let digest = DigestCheck { credentials: &credentials, hashes: &hashes };
        let verdict = match &aor {
            Some(aor) => {
                let login = Login::User { aor, exists: user.is_some() };
                self.verify_login(now, scope, request, request_hash, login, digest)
            }
            None => self.verify(now, scope, request, request_hash, digest),
        };
        Ok(match (verdict, user.map(Box::new)) {
            (CredentialVerdict::Wrong(issued_to), _) => CheckedRequest::Unverified(issued_to),
            (CredentialVerdict::Stale, Some(user)) => CheckedRequest::Stale(user),
            (CredentialVerdict::Replayed, Some(_)) => CheckedRequest::Replayed,
            (CredentialVerdict::Verified(accepted), Some(user)) => {
                CheckedRequest::Verified(user, accepted)
            }
            // A valid digest that matches no user is treated as a foreign nonce.
            (CredentialVerdict::Foreign, _) | (_, None) => CheckedRequest::Foreign,
        })
    }

    /// Verifies the nonce, and the digest against any of its hashes.
    pub fn verify(
        &mut self,
        now: Millis,
        scope: &ChallengeScope<'_>,
        request: &ReceivedRequest,
        request_hash: u128,
        digest: DigestCheck<'_>,
    ) -> CredentialVerdict {
        let DigestCheck { credentials, hashes } = digest;
        let message = &request.message;
        let uri = message.request_uri().unwrap_or_default();
        let nonce = self.key.read(&credentials.nonce, scope.realm);
        // Do not check the digest for a forged nonce: the guess could not be charged to a verified
        // address.
        let Some(nonce) = nonce else { return CredentialVerdict::Foreign };
        let is_valid = |ha1: &&Ha1| credentials.verify(ha1, message.method().as_str(), uri);
        if hashes.iter().filter(is_valid).count() == 0 {
            let is_expired = self.replays.is_expired(now, nonce.issued);
            return if is_expired {
                CredentialVerdict::Foreign
            } else {
                CredentialVerdict::Wrong(nonce.issued_to)
            };
        }
        let has_other_owner = (nonce.slot, nonce.epoch) != (scope.slot, scope.epoch);
        if has_other_owner || !nonce.was_issued_to(request.flow.peer.ip()) {
            return CredentialVerdict::Stale;
        }
        match self.replays.record(now, &nonce, credentials.nc, request_hash) {
            NonceUse::Stale => CredentialVerdict::Stale,
            NonceUse::Replayed => CredentialVerdict::Replayed,
            accepted @ (NonceUse::First | NonceUse::Retransmission) => {
                CredentialVerdict::Verified(accepted)
            }
        }
    }
}

/// Returns the URIs of the users that a request may be from: the one in its credentials, and then
/// From, where a PBX has a number instead. Neither is verified.
pub fn claimed_users(request: &Message) -> impl Iterator<Item = String> {
    let credentials = Credentials::all_in(request).next();
    let login = credentials.map(|login| format!("sip:{}@{}", login.user(), login.realm));
    login.into_iter().chain([request.from().uri.to_owned()])
}

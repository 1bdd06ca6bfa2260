//! Who sent a request, by digest (RFC 3261 section 22).
//!
//! A nonce is bound to the slot whose owner made it, and to its epoch: only that owner accepts it, and
//! it remembers which counts were used. So no count is accepted twice, by no two nodes, across no
//! takeover; what a takeover costs is a challenge with `stale=true`, which devices answer by
//! themselves.
//!
//! A nonce also names the address that it was given to. A wrong answer counts against that address, not against
//! the one that its request names as its source, which anybody can write.

use std::net::IpAddr;

use holdline_model::{Aor, Epoch, Ha1, Millis, SlotId, UserRecord};
use holdline_sip::digest::{Credentials, Nonce, NonceUse, challenges, fingerprint};
use holdline_sip::message::{HeaderName, Message};

use super::{Registrar, Unreadable};
use crate::call::ReceivedRequest;

/// In which capacity a request is challenged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ChallengeScope<'a> {
    /// The realm.
    pub(crate) realm: &'a str,
    /// The slot whose owner we are.
    pub(crate) slot: SlotId,
    /// In which epoch.
    pub(crate) epoch: Epoch,
    /// 401 and its header fields, as a registrar; else 407 and its own.
    pub(crate) as_registrar: bool,
}

/// What the credentials of a request are worth.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum CheckedRequest {
    /// There are none for the realm that can be read.
    Missing,
    /// Their nonce is over, or none of ours. Nothing follows for the password, nor for whoever is named as
    /// their sender.
    Foreign,
    /// They prove nothing, as far as this node knows the users. Their nonce was given to this address.
    Unverified(IpAddr),
    /// The password is right, but the nonce is over, of another owner, or was given to another address.
    Stale(Box<UserRecord>),
    /// The password is right, but the nonce was used with this count by another request.
    Replayed,
    /// The password is right and the nonce is good.
    Verified(Box<UserRecord>, NonceUse),
}

/// What credentials are worth.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CredentialVerdict {
    /// See [`CheckedRequest::Foreign`].
    Foreign,
    /// They prove nothing. Their nonce was given to this address.
    Wrong(IpAddr),
    /// They are right, but the nonce is over, of another owner, or was given to another address.
    Stale,
    /// They are right, but the nonce was used with this count by another request.
    Replayed,
    /// They are right and the nonce is good.
    Verified(NonceUse),
}

impl ChallengeScope<'_> {
    pub(crate) const fn status(&self) -> u16 {
        if self.as_registrar { 401 } else { 407 }
    }

    const fn credentials(&self) -> HeaderName {
        if self.as_registrar { HeaderName::Authorization } else { HeaderName::ProxyAuthorization }
    }

    const fn challenge(&self) -> HeaderName {
        if self.as_registrar { HeaderName::WwwAuthenticate } else { HeaderName::ProxyAuthenticate }
    }
}

/// Tells a request from all others, and a retransmission from a replay: by where it came from, and by
/// all its bytes.
pub(crate) fn hash_request(request: &ReceivedRequest) -> u128 {
    let peer = request.flow.peer.to_string();
    fingerprint(&[peer.as_bytes(), request.message.bytes()])
}

impl Registrar {
    /// See [`NonceKey::verifies_source`].
    pub(crate) fn verifies_source(&self, now: Millis, address: IpAddr, message: &Message) -> bool {
        self.key.verifies_source(now, address, message)
    }

    /// The header fields of a challenge.
    pub(crate) fn challenge(
        &self,
        now: Millis,
        scope: &ChallengeScope<'_>,
        (salt, issued_to): (u64, IpAddr),
        stale: bool,
    ) -> [(HeaderName, String); 2] {
        let ChallengeScope { realm, slot, epoch, .. } = *scope;
        let nonce = self.key.sign(&Nonce { issued: now, slot, epoch, salt, issued_to }, realm);
        challenges(realm, &nonce, stale).map(|value| (scope.challenge(), value))
    }

    /// Checks the credentials of a request. The work is the same whether there is such a user or not.
    pub(crate) fn check(
        &mut self,
        now: Millis,
        scope: &ChallengeScope<'_>,
        request: &ReceivedRequest,
        request_hash: u128,
    ) -> Result<CheckedRequest, Unreadable> {
        let message = &request.message;
        let Some(credentials) = credentials_for(message, scope) else {
            return Ok(CheckedRequest::Missing);
        };
        let user = match Aor::new(&credentials.username, scope.realm) {
            Ok(aor) => self.directory.user(&aor)?,
            Err(_) => None,
        };
        let dummy = self.key.dummy_ha1(&credentials.username, scope.realm);
        let ha1: &Ha1 = user.as_ref().map_or(&dummy, |user| &user.ha1);
        let verdict = self.verify(now, scope, request, request_hash, (&credentials, ha1));
        Ok(match (verdict, user.map(Box::new)) {
            (CredentialVerdict::Wrong(issued_to), _) => CheckedRequest::Unverified(issued_to),
            (CredentialVerdict::Stale, Some(user)) => CheckedRequest::Stale(user),
            (CredentialVerdict::Replayed, Some(_)) => CheckedRequest::Replayed,
            (CredentialVerdict::Verified(accepted), Some(user)) => {
                CheckedRequest::Verified(user, accepted)
            }
            // Nobody proves to be nobody.
            (CredentialVerdict::Foreign, _) | (_, None) => CheckedRequest::Foreign,
        })
    }

    /// Checks the credentials of a request that a trunk may have sent: of one that has this secret, or, if
    /// there is none by that name, of nobody.
    pub(crate) fn check_peer(
        &mut self,
        now: Millis,
        scope: &ChallengeScope<'_>,
        request: &ReceivedRequest,
        request_hash: u128,
        secret: impl FnOnce(&str) -> Option<Ha1>,
    ) -> Option<CredentialVerdict> {
        let credentials = credentials_for(&request.message, scope)?;
        let found = secret(&credentials.username);
        let dummy = self.key.dummy_ha1(&credentials.username, scope.realm);
        let ha1 = found.as_ref().unwrap_or(&dummy);
        Some(self.verify(now, scope, request, request_hash, (&credentials, ha1)))
    }

    /// What credentials are worth to somebody with this HA1.
    fn verify(
        &mut self,
        now: Millis,
        scope: &ChallengeScope<'_>,
        request: &ReceivedRequest,
        request_hash: u128,
        (credentials, ha1): (&Credentials, &Ha1),
    ) -> CredentialVerdict {
        let message = &request.message;
        let uri = message.request_uri().unwrap_or_default();
        let nonce = self.key.read(&credentials.nonce, scope.realm);
        // Whoever makes nonces up would guess for nothing, or at another's expense.
        let Some(nonce) = nonce else { return CredentialVerdict::Foreign };
        if !credentials.verify(ha1, message.method().as_str(), uri) {
            let is_over = self.replays.is_expired(now, nonce.issued);
            return if is_over {
                CredentialVerdict::Foreign
            } else {
                CredentialVerdict::Wrong(nonce.issued_to)
            };
        }
        let is_of_another = (nonce.slot, nonce.epoch) != (scope.slot, scope.epoch);
        if is_of_another || !nonce.was_issued_to(request.flow.peer.ip()) {
            return CredentialVerdict::Stale;
        }
        match self.replays.record(now, &nonce, credentials.nc, request_hash) {
            NonceUse::Stale => CredentialVerdict::Stale,
            NonceUse::Replayed => CredentialVerdict::Replayed,
            accepted @ (NonceUse::First | NonceUse::Retransmission) => CredentialVerdict::Verified(accepted),
        }
    }
}

/// The first credentials for the realm.
fn credentials_for(message: &Message, scope: &ChallengeScope<'_>) -> Option<Credentials> {
    let values = message.header_values(scope.credentials());
    let mut all = values.filter_map(|value| Credentials::parse(value).ok());
    all.find(|credentials| credentials.realm == scope.realm)
}

//! Limits the wrong passwords of each user and trunk, however many addresses they come from.
//!
//! While a login is over its limit, its password is not checked: the request is handled exactly like
//! one for a user that does not exist. A right guess then looks like a wrong one.
//!
//! Invariant: the guesses of others never affect a device that is registered, or a trunk at the
//! address from which it has last authenticated.

use std::net::SocketAddr;

use holdline_model::limits::MAX_LIMIT_TEXT;
use holdline_model::{Aor, Binding, Millis, Name, hash};
use holdline_sip::message::ReceivedRequest;

use super::{ChallengeScope, CredentialVerdict, DigestCheck};
use crate::directory::LoginCounts;
use crate::state::Registrar;

/// The account that credentials name.
#[derive(Clone, Copy, Debug)]
pub enum Login<'a> {
    /// A user. Nothing is counted for one that does not exist, so a scan leaves no state.
    User {
        aor: &'a Aor,
        exists: bool,
    },
    Trunk(&'a Name),
}

/// How well the sender of a request is known. The first two have separate limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Origin {
    Elsewhere,
    /// Another device behind the same NAT or proxy, or the same one after a restart.
    KnownAddress,
    KnownDevice,
}

impl Login<'_> {
    /// Returns the key under which wrong passwords from an origin are counted, if they are.
    fn key(self, origin: Origin) -> Option<String> {
        let suffix = match origin {
            Origin::Elsewhere => "",
            Origin::KnownAddress => " (known address)",
            Origin::KnownDevice => return None,
        };
        let mut key = match self {
            Self::User { aor, .. } => format!("user {aor}{suffix}"),
            Self::Trunk(name) => format!("trunk {name}{suffix}"),
        };
        if key.len() > MAX_LIMIT_TEXT {
            let digest = format!("~{:016x}", hash::fnv1a(key.as_bytes()));
            key.truncate(key.floor_char_boundary(MAX_LIMIT_TEXT - digest.len()));
            key.push_str(&digest);
        }
        Some(key)
    }
}

impl Registrar {
    /// Like [`Registrar::verify`], within the login's limit on wrong passwords.
    pub fn verify_login(
        &mut self,
        now: Millis,
        scope: &ChallengeScope<'_>,
        request: &ReceivedRequest,
        request_hash: u128,
        login: Login<'_>,
        digest: DigestCheck<'_>,
    ) -> CredentialVerdict {
        let Some(counts) = self.directory.logins() else {
            return self.verify(now, scope, request, request_hash, digest);
        };
        let is_spent = |origin| login.key(origin).is_some_and(|key| !counts.may_guess(&key));
        // The first two tests spare most requests the lookup of their origin.
        if (is_spent(Origin::Elsewhere) || is_spent(Origin::KnownAddress))
            && is_spent(self.origin(now, &*counts, login, request))
        {
            counts.throttled();
            let dummy = self.key.dummy_ha1(&digest.credentials.username, scope.realm);
            let dummies = vec![dummy; digest.hashes.len()];
            let digest = DigestCheck { hashes: &dummies, ..digest };
            return self.verify(now, scope, request, request_hash, digest);
        }
        let verdict = self.verify(now, scope, request, request_hash, digest);
        let peer = request.flow.peer;
        if let CredentialVerdict::Wrong(issued_to) = verdict {
            // A forged source must not spend the guesses of the address that it names.
            let origin = match issued_to.to_canonical() == peer.ip().to_canonical() {
                true => self.origin(now, &*counts, login, request),
                false => Origin::Elsewhere,
            };
            let exists = !matches!(login, Login::User { exists: false, .. });
            if let Some(key) = login.key(origin).filter(|_| exists) {
                counts.failed(&key, request_hash);
            }
        } else if let (CredentialVerdict::Verified(_), Login::Trunk(trunk)) = (verdict, login)
            && !counts.trunk_peers(trunk).contains(&peer)
        {
            counts.add_trunk_peer(trunk, peer);
        }
        verdict
    }

    fn origin(
        &self,
        now: Millis,
        counts: &dyn LoginCounts,
        login: Login<'_>,
        request: &ReceivedRequest,
    ) -> Origin {
        let peer = request.flow.peer;
        let origin = |known: SocketAddr, is_device: bool| match known.ip() == peer.ip() {
            true if is_device => Origin::KnownDevice,
            true => Origin::KnownAddress,
            false => Origin::Elsewhere,
        };
        let best = match login {
            Login::Trunk(trunk) => counts
                .trunk_peers(trunk)
                .into_iter()
                .map(|known| origin(known, known == peer))
                .max(),
            Login::User { aor, .. } => {
                let location = self.directory.location(aor).ok().flatten();
                let live = location
                    .iter()
                    .flat_map(|location| &location.bindings)
                    .filter(|binding| binding.until > now);
                live.map(|binding| origin(binding.flow.peer, is_device(binding, request))).max()
            }
        };
        best.unwrap_or(Origin::Elsewhere)
    }
}

/// Returns whether a request from a binding's IP address comes from its device. All devices behind a
/// proxy share the proxy's port.
fn is_device(binding: &Binding, ReceivedRequest { flow, message }: &ReceivedRequest) -> bool {
    binding.call_id == message.call_id()
        || match binding.path.is_empty() {
            true => binding.flow.peer == flow.peer,
            false => message.contact_uri() == Some(binding.contact.as_str()),
        }
}

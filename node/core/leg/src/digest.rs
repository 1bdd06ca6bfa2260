//! Digest authentication as a UAC, toward trunks that challenge our requests (RFC 3261 section
//! 22.2).
//!
//! A challenged INVITE is retried as a new target that differs only in its credentials header, so
//! every owner retransmits the same bytes and the password stays out of the log. In-dialog requests
//! carry credentials preemptively. They reuse the challenge, recovered from the target's header,
//! with a nonce count derived from the CSeq number.

use holdline_model::Target;
use holdline_routing::{Routing, TrunkCredentials};
use holdline_sip::digest::{Challenge, ClientCredentials};
use holdline_sip::message::{HeaderName, Message};

use crate::view::LegView;

const AUTHORIZATION: &str = "Authorization";
const PROXY_AUTHORIZATION: &str = "Proxy-Authorization";

/// Returns whether a status code is a challenge.
#[must_use]
pub const fn is_challenge(status: u16) -> bool {
    matches!(status, 401 | 407)
}

/// Returns whether a header, given as `Name: value`, holds credentials.
#[must_use]
pub fn is_credentials(field: &str) -> bool {
    field
        .split_once(": ")
        .is_some_and(|(name, _)| [AUTHORIZATION, PROXY_AUTHORIZATION].contains(&name))
}

/// Returns the credentials header of the INVITE to a target.
#[must_use]
pub fn credentials_in(target: &Target) -> Option<&str> {
    target.fields.iter().map(String::as_str).find(|field| is_credentials(field))
}

impl LegView<'_> {
    /// Returns the credentials header for retrying a request to `uri`. `before` is the one that the
    /// request already carried in response to a challenge.
    ///
    /// Returns `None` if `response` is no challenge, the trunk has no credentials, or they were
    /// rejected: a second challenge is accepted only with `stale=true`.
    #[must_use]
    pub fn authorize(
        &self,
        routing: &Routing,
        response: &Message,
        uri: &str,
        before: Option<&str>,
    ) -> Option<String> {
        let (header, name) = match response.status()? {
            401 => (HeaderName::WwwAuthenticate, AUTHORIZATION),
            407 => (HeaderName::ProxyAuthenticate, PROXY_AUTHORIZATION),
            _ => return None,
        };
        let credentials = self.credentials(routing)?;
        let challenge = Challenge::best_of(response.header_values(header), |challenge| {
            credentials.knows(challenge)
        })?;
        let is_new = |before: Challenge| challenge.stale && challenge.nonce() != before.nonce();
        let method = response.method().as_str();
        let may_retry = before.and_then(challenge_of).is_none_or(is_new);
        may_retry
            .then(|| format!("{name}: {}", self.digest(credentials, &challenge, method, uri, 1)))
    }

    /// Returns the credentials header for an in-dialog request, if the INVITE was challenged.
    pub(crate) fn preemptive(
        &self,
        routing: &Routing,
        method: &str,
        uri: &str,
        cseq: u32,
    ) -> Option<String> {
        let field = credentials_in(self.target?)?;
        let nc = cseq.saturating_sub(self.invite_cseq()).saturating_add(1);
        let value = self.digest(self.credentials(routing)?, &challenge_of(field)?, method, uri, nc);
        Some(format!("{}: {value}", field.split_once(": ")?.0))
    }

    fn credentials<'r>(&self, routing: &'r Routing) -> Option<&'r TrunkCredentials> {
        routing.trunk(self.trunk())?.policy.credentials.as_ref()
    }

    fn digest(
        &self,
        credentials: &TrunkCredentials,
        challenge: &Challenge,
        method: &str,
        uri: &str,
        nc: u32,
    ) -> String {
        let username = &credentials.username;
        let ha1 = &credentials.ha1(&challenge.realm);
        // Deterministic, so that every owner of the call builds the same request.
        let cnonce = &format!("{}{nc:x}", self.identifiers.call);
        ClientCredentials { username, ha1, method, uri, nc, cnonce }.to(challenge)
    }
}

/// Reconstructs the challenge from a credentials header.
fn challenge_of(field: &str) -> Option<Challenge> {
    Challenge::best(std::iter::once(field.split_once(": ")?.1.as_bytes()))
}

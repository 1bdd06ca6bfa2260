//! Authentication by bearer token (RFC 6750) or client certificate. A request from the local host
//! needs credentials too. The Twilio-compatible paths take those of an [`account`] instead.

use std::time::Duration;

use axum::extract::Request;
use axum::http::header;
use holdline_api::kind::{HttpsRequired, Unauthorized, Unavailable};
use holdline_api::{Problem, time};
use holdline_control::AccessStore;
use holdline_model::access::Sha256Hash;
use holdline_runtime::Replica;
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;

use super::Caller;
use super::account::{self, Accounts};
use crate::audience::{self, Audience};
use crate::connection::ChannelSecurity;
use crate::{AdminOptions, token};

pub(super) enum Credential {
    /// The root token from this node's token file.
    Root,
    /// The digest of a token or certificate, to be looked up in the replicated state.
    Stored { digest: Sha256Hash, is_certificate: bool },
    /// An Account SID with its auth token.
    Account(account::Basic),
}

pub(super) struct Authenticator {
    /// The digest of the root token. The customer listener has none, so that it does not even reveal
    /// whether a guess is correct.
    root: Option<Sha256Hash>,
    replica: Replica,
    access: AccessStore,
    accounts: Accounts,
}

impl Authenticator {
    pub(super) fn new(AdminOptions { control, audience, token, .. }: &AdminOptions) -> Self {
        Self {
            root: (*audience == Audience::Operators).then(|| Sha256::digest(token.as_str()).into()),
            replica: control.replica.clone(),
            access: control.access.clone(),
            accounts: Accounts::new(control),
        }
    }

    /// Extracts the request's credential. Tokens are compared by digest, so that timing reveals
    /// neither their content nor their length.
    pub(super) fn credential(&self, request: &Request) -> Result<Credential, Problem> {
        let channel = request.extensions().get().copied();
        let authorization = match (channel, request.headers().get(header::AUTHORIZATION)) {
            (Some(ChannelSecurity::Exposed), _) => {
                holdline_metrics::admin_requests_rejected_total("http").increment(1);
                return Err(HttpsRequired::problem(
                    "plain HTTP is accepted only from the node's own host",
                    "use https:// on the same port (docs/how-to/remote-api-access.md), and \
                     replace any token that was sent in plaintext",
                ));
            }
            (_, authorization) if audience::is_twilio(request.uri().path()) => {
                return account::Basic::parse(authorization).map(Credential::Account);
            }
            (_, Some(authorization)) => authorization.to_str().unwrap_or_default(),
            (Some(ChannelSecurity::CertifiedNode { fingerprint, not_after }), None) => {
                if not_after <= self.replica.clock.utc() {
                    return Err(unauthorized("the client certificate has expired"));
                }
                return Ok(Credential::Stored { digest: fingerprint, is_certificate: true });
            }
            (_, None) => return Err(unauthorized("the request has no Authorization header")),
        };
        let (_, secret) = authorization
            .split_once(' ')
            .filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"))
            .ok_or_else(|| unauthorized("the Authorization header has no bearer token"))?;
        let secret = secret.trim();
        let digest: Sha256Hash = Sha256::digest(secret).into();
        if self.root.is_some_and(|root| bool::from(digest.ct_eq(root.as_slice()))) {
            Ok(Credential::Root)
        } else if secret.starts_with(token::PREFIX) {
            Ok(Credential::Stored { digest, is_certificate: false })
        } else {
            Err(unauthorized("the token is not valid on this node"))
        }
    }

    /// Resolves a credential to its caller.
    ///
    /// A token may just have been created or revoked on another node, so this node catches up first.
    /// Without a quorum it falls back to its local state, except for requests that make changes.
    pub(super) async fn identify(
        &self,
        credential: Credential,
        is_change: bool,
    ) -> Result<Caller, Problem> {
        let (digest, is_certificate) = match credential {
            Credential::Root => return Ok(Caller::root()),
            Credential::Account(basic) => return self.accounts.identify(&basic).await,
            Credential::Stored { digest, is_certificate } => (digest, is_certificate),
        };
        let caught_up = self.replica.linearize();
        let is_current = match is_change {
            true => caught_up.await.is_ok(),
            false => matches!(tokio::time::timeout(CATCH_UP, caught_up).await, Ok(Ok(()))),
        };
        let token = self.access.token(digest).await?;
        let token = token.filter(|token| token.is_certificate == is_certificate);
        if !is_current && (is_change || token.is_none()) {
            let which = match token {
                Some(token) => format!("token \"{}\"", token.name),
                None => "the token".to_owned(),
            };
            return Err(Unavailable::problem(
                format!("cannot validate {which}: this node has no quorum"),
                "try another node; holdline status lists the members that are down",
            ));
        }
        let token = token.ok_or_else(|| match is_certificate {
            true => unauthorized("the client certificate is unknown or has been revoked"),
            false => unauthorized("the token is unknown or has been revoked"),
        })?;
        let expiry = token.expires_at.filter(|_| token.has_expired(self.replica.clock.utc()));
        let Some(expiry) = expiry else { return Ok(token.into()) };
        let name = &token.name;
        let tenant = token.tenant.as_ref().map(|tenant| format!(" --tenant {tenant}"));
        let tenant = tenant.unwrap_or_default();
        Err(Problem {
            next_step: format!("have an admin run: holdline token renew {name}{tenant}"),
            ..unauthorized(&format!("token \"{name}\" expired at {}", time::format(expiry)))
        })
    }
}

pub(super) fn unauthorized(detail: &str) -> Problem {
    holdline_metrics::admin_requests_rejected_total("token").increment(1);
    let next_step = "on the node's host, run as the node's user or root, so that admin.token in the data \
     directory is readable; from another host use holdline login, --token-file or \
     HOLDLINE_TOKEN; over HTTP send \"Authorization: Bearer TOKEN\"";
    Unauthorized::problem(detail, next_step)
}

/// How long a read waits for this node to catch up. It exceeds two intercontinental round trips,
/// and delays `holdline status` by this much when there is no quorum.
pub(crate) const CATCH_UP: Duration = Duration::from_millis(750);

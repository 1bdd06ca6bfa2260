//! A client's connection to the admin port: its address, its security and the token that it is
//! charged to.
//!
//! Invariant: a connection is exempt from eviction only while it is charged to a valid token.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{FromRequestParts, Request};
use axum::http::Extensions;
use axum::http::request::Parts;
use holdline_api::Problem;
use holdline_control::{AccessStore, Control};
use holdline_model::access::{Holder, Sha256Hash};
use holdline_model::{Millis, Name};
use holdline_runtime::auth_tokens::AuthTokens;
use holdline_runtime::clock::Clock;
use holdline_transport::ConnectionPermit;
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};

use crate::pool::{Pool, PoolPermit};

/// The token that last used a connection. The server adds it to each request's extensions.
#[derive(Debug)]
pub(crate) struct ConnectionOwner {
    permit: Arc<ConnectionPermit>,
    /// The token, and its unit of the pool.
    token: Mutex<Option<(PresentedSecret, PoolPermit)>>,
}

/// What a client has authenticated with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PresentedSecret {
    Root,
    /// A stored token or certificate, by its digest.
    Token(Sha256Hash),
    /// The auth token of a tenant, by its digest.
    AuthToken(Name, Sha256Hash),
}

impl ConnectionOwner {
    pub(crate) fn new(permit: Arc<ConnectionPermit>) -> Self {
        Self { permit, token: Mutex::default() }
    }

    /// Charges the connection to a token, which protects it from eviction.
    pub(crate) fn charge(
        &self,
        secret: PresentedSecret,
        holder: &Holder,
        pool: &Pool,
    ) -> Result<(), Problem> {
        let mut token = self.token.lock();
        if token.as_ref().is_none_or(|(charged, _)| *charged != secret) {
            *token = Some((secret, pool.take(holder)?));
            self.permit.mark_trusted();
        }
        Ok(())
    }
}

/// Detects that the token of an open connection is no longer valid.
pub(crate) struct Revocations {
    access: AccessStore,
    auth_tokens: AuthTokens,
    clock: Clock,
}

impl Revocations {
    pub(crate) fn new(control: &Control) -> Self {
        Self {
            access: control.access.clone(),
            auth_tokens: control.services.auth_tokens.clone(),
            clock: control.replica.clock.clone(),
        }
    }

    /// Completes once this node's state shows that the owner's token was revoked or has expired.
    pub(crate) async fn wait(&self, owner: &ConnectionOwner, channel: ChannelSecurity) {
        loop {
            tokio::time::sleep(REVOCATION_POLL).await;
            let secret = owner.token.lock().as_ref().map(|(secret, _)| secret.clone());
            if let Some(secret) = secret
                && self.is_revoked(secret, channel).await
            {
                return;
            }
        }
    }

    async fn is_revoked(&self, secret: PresentedSecret, channel: ChannelSecurity) -> bool {
        match secret {
            PresentedSecret::Root => false,
            PresentedSecret::Token(digest) => {
                let Ok(token) = self.access.token(digest).await else { return false };
                let now = self.clock.utc();
                let is_outdated = match channel {
                    ChannelSecurity::CertifiedNode { fingerprint, not_after } => {
                        fingerprint == digest && not_after <= now
                    }
                    ChannelSecurity::Exposed | ChannelSecurity::Private => false,
                };
                is_outdated || token.is_none_or(|token| token.has_expired(now))
            }
            PresentedSecret::AuthToken(tenant, digest) => {
                let Ok(token) = self.auth_tokens.stored(&tenant).await else { return false };
                token.map(|token| Sha256::digest(token).into()) != Some(digest)
            }
        }
    }
}

const REVOCATION_POLL: Duration = Duration::from_millis(500);

/// The client's address. The server adds it to each request's extensions.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RequestSource(pub(crate) IpAddr);

impl RequestSource {
    pub(crate) fn of(extensions: &Extensions) -> Option<IpAddr> {
        extensions.get::<Self>().map(|source| source.0)
    }
}

/// The security of a client's connection. The server adds it to each request's extensions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChannelSecurity {
    /// Plain HTTP from another host.
    Exposed,
    /// TLS, or plain HTTP from the local host.
    Private,
    /// TLS with a client certificate.
    CertifiedNode { fingerprint: Sha256Hash, not_after: Millis },
}

impl ChannelSecurity {
    /// Classifies a plain HTTP connection. Traffic from a host to one of its own addresses never leaves
    /// it, so it counts as private.
    #[must_use]
    pub fn of_plaintext(peer: IpAddr, local: IpAddr) -> Self {
        match peer.to_canonical().is_loopback() || peer.to_canonical() == local.to_canonical() {
            true => Self::Private,
            false => Self::Exposed,
        }
    }
}

/// A client's connection, for code that calls the API on that client's behalf.
#[derive(Clone, Debug)]
pub(crate) struct ClientConnection {
    source: Option<RequestSource>,
    channel: Option<ChannelSecurity>,
    owner: Option<Arc<ConnectionOwner>>,
}

impl ClientConnection {
    /// Returns whether this is plain HTTP from another host.
    pub(crate) fn is_exposed(&self) -> bool {
        self.channel == Some(ChannelSecurity::Exposed)
    }

    pub(crate) fn source(&self) -> Option<IpAddr> {
        self.source.map(|source| source.0)
    }

    /// Marks an internal request as coming from this client.
    pub(crate) fn carry(&self, mut request: Request) -> Request {
        if let Some(source) = self.source {
            request.extensions_mut().insert(source);
        }
        if let Some(channel) = self.channel {
            request.extensions_mut().insert(channel);
        }
        if let Some(owner) = &self.owner {
            request.extensions_mut().insert(Arc::clone(owner));
        }
        request
    }
}

impl<S: Send + Sync> FromRequestParts<S> for ClientConnection {
    type Rejection = !;

    async fn from_request_parts(parts: &mut Parts, _state: &S) -> Result<Self, !> {
        let known = &parts.extensions;
        Ok(Self {
            source: known.get().copied(),
            channel: known.get().copied(),
            owner: known.get().cloned(),
        })
    }
}

//! A client's connection to the admin port, for code that calls the API on that client's behalf.

use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;

use axum::extract::{FromRequestParts, Request};
use axum::http::request::Parts;
use holdline_model::Millis;
use holdline_model::access::Sha256Hash;
use holdline_transport::ConnectionPermit;

/// The client's address. The server adds it to each request's extensions.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RequestSource(pub(crate) IpAddr);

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

/// The source address and security of a client's connection.
#[derive(Clone, Debug)]
pub struct ClientConnection {
    source: Option<RequestSource>,
    channel: Option<ChannelSecurity>,
    permit: Option<Arc<ConnectionPermit>>,
}

impl ClientConnection {
    /// Returns whether this is plain HTTP from another host.
    #[must_use]
    pub fn is_exposed(&self) -> bool {
        self.channel == Some(ChannelSecurity::Exposed)
    }

    /// Returns the client's address.
    #[must_use]
    pub fn source(&self) -> Option<IpAddr> {
        self.source.map(|source| source.0)
    }

    /// Protects the connection from eviction when connections run out.
    pub fn keep(&self) {
        self.permit.iter().for_each(|permit| permit.mark_trusted());
    }

    /// Marks an internal request as coming from this client. The request does not protect the
    /// connection from eviction.
    #[must_use]
    pub fn carry(&self, mut request: Request) -> Request {
        if let Some(source) = self.source {
            request.extensions_mut().insert(source);
        }
        if let Some(channel) = self.channel {
            request.extensions_mut().insert(channel);
        }
        request
    }
}

impl<S: Send + Sync> FromRequestParts<S> for ClientConnection {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _state: &S) -> Result<Self, Infallible> {
        let known = &parts.extensions;
        Ok(Self {
            source: known.get().copied(),
            channel: known.get().copied(),
            permit: known.get().cloned(),
        })
    }
}

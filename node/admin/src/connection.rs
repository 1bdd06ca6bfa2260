//! A client's connection to the admin port, for whoever asks the API on that client's behalf.

use std::convert::Infallible;
use std::sync::Arc;

use axum::extract::{FromRequestParts, Request};
use axum::http::request::Parts;
use holdline_transport::ConnectionPermit;

use crate::auth::ChannelSecurity;
use crate::metered::RequestSource;

/// Where a request came from, and over what.
#[derive(Clone, Debug)]
pub struct ClientConnection {
    source: Option<RequestSource>,
    channel: Option<ChannelSecurity>,
    permit: Option<Arc<ConnectionPermit>>,
}

impl ClientConnection {
    /// Whether it is plain HTTP that has crossed a network.
    #[must_use]
    pub fn is_exposed(&self) -> bool {
        self.channel == Some(ChannelSecurity::Exposed)
    }

    /// The client's address.
    #[must_use]
    pub fn source(&self) -> Option<std::net::IpAddr> {
        self.source.map(|source| source.0)
    }

    /// From now on it need not make room for others.
    pub fn keep(&self) {
        self.permit.iter().for_each(|permit| permit.mark_trusted());
    }

    /// The request as if it had come over this connection, which is not kept for it.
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

    /// The request as if it had crossed a network in clear.
    #[cfg(feature = "testing")]
    #[must_use]
    pub fn exposed(request: Request) -> Request {
        Self { source: None, channel: Some(ChannelSecurity::Exposed), permit: None }.carry(request)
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

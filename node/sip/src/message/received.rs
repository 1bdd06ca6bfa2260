//! A request together with the flow on which it arrived.

use std::net::SocketAddr;

use holdline_model::{CallIdentifier, Flow};

use super::{Builder, Message, Rport};

/// A request and the flow on which it arrived.
#[derive(Clone, Debug)]
pub struct ReceivedRequest {
    pub flow: Flow,
    pub message: Message,
}

impl ReceivedRequest {
    /// Returns the flow for responses (RFC 3261 section 18.2.2, RFC 3581).
    #[must_use]
    pub fn reply_flow(&self) -> Flow {
        let (via, flow) = (self.message.top_via(), self.flow);
        if flow.transport.is_reliable() || !matches!(via.rport, Rport::Absent) {
            return flow;
        }
        flow.to(SocketAddr::new(flow.peer.ip(), via.port.unwrap_or(flow.transport.default_port())))
    }

    /// Starts a response that creates no transaction (RFC 3261 section 8.2.7). It gets the
    /// stateless To tag unless the request already has a tag. An empty `reason` selects the default
    /// reason phrase.
    #[must_use]
    pub fn stateless_response(&self, status: u16, reason: &str) -> Builder {
        Builder::response_to(&self.message, status, reason)
            .with_source(self.flow.peer)
            .to_tag(&CallIdentifier::stateless_tag())
    }
}

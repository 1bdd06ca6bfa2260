//! A request together with the flow on which it arrived.

use holdline_types::{CallIdentifier, Flow};

use super::{Builder, Message};

/// A request and the flow on which it arrived.
#[derive(Clone, Debug)]
pub struct ReceivedRequest {
    pub flow: Flow,
    pub message: Message,
}

impl ReceivedRequest {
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

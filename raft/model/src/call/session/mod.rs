//! The in-dialog state of a leg: re-INVITEs, our own offers and reliable provisional responses.

mod change;
pub(crate) mod command;
pub(crate) mod sdp;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{Flow, LegId, Millis};

/// The in-dialog state of a leg.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionState {
    /// The peer's most recent committed re-INVITE.
    pub reinvite: Option<Reinvite>,
    /// The peer's previous re-INVITE. Its 2xx is still retransmitted to us if our ACK was lost.
    pub previous: Option<Reinvite>,
    /// The remote target, if an UPDATE changed it before the answer.
    pub early_target: Option<NewTarget>,
    /// The reliable provisional responses that we sent, in commit order. Our RSeq for the first is
    /// 1. At most [`crate::limits::MAX_RELIABLE`].
    pub reliable: Vec<ReliableProvisional>,
    /// Our own re-INVITE, until it has a final response.
    pub offer: Option<Offer>,
    /// The CSeq number of our latest re-INVITE, whose 2xx may still lack its ACK. `None` if the peer
    /// has rejected it.
    pub offer_cseq: Option<u32>,
    /// The number of our own re-INVITEs since the peers last negotiated with each other. A
    /// definitive rejection sets it to [`crate::limits::MAX_OFFERS`].
    pub offers: u8,
}

/// A reliable provisional response (RFC 3262).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReliableProvisional {
    /// The index of the target that sent it.
    pub attempt: u16,
    /// The RSeq as received.
    pub rseq: u32,
    /// The response as received.
    pub response: Bytes,
    /// Whether the caller has sent a PRACK for it.
    pub acked: bool,
}

/// A re-INVITE that was relayed to another leg.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reinvite {
    /// The legs and CSeq numbers.
    pub exchange: Exchange,
    /// The flow on which it arrived.
    pub flow: Flow,
    /// The request as received. It is emptied when the ACK arrives.
    pub request: Bytes,
    /// The status code of the final response, or 0 while there is none.
    pub status: u16,
    /// The final response as received. It is emptied when the ACK arrives.
    pub response: Bytes,
    /// The time at which the final response was proposed.
    pub answered_at: Millis,
    /// Whether the ACK has arrived.
    pub acked: bool,
    /// The ACK as received if it carries SDP (late offer), otherwise empty. If the call has ended
    /// without that ACK, it is our own SDP answer.
    pub ack: Bytes,
}

/// Identifies a request that is relayed from one leg to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exchange {
    /// The leg on which it arrived.
    pub from: LegId,
    /// The CSeq number as received.
    pub cseq: u32,
    /// The leg on which it is sent.
    pub to: LegId,
    /// The CSeq number as sent.
    pub sent_cseq: u32,
}

/// Reserves a CSeq number for an in-dialog request of our own, so that any owner relays later
/// requests with higher numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalRequest {
    /// The leg on which the request is sent.
    pub to: LegId,
    /// The CSeq number of the request.
    pub cseq: u32,
    /// The highest CSeq number received so far on the leg whose requests are relayed to `to`.
    pub seen: u32,
}

/// A re-INVITE of our own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offer {
    /// The leg and the CSeq number.
    pub request: LocalRequest,
    /// The SDP offer, exactly as it is sent unless the call is relayed.
    pub sdp: Bytes,
    /// The leg whose peer the SDP describes.
    pub of: LegId,
    /// The Session-Expires interval in seconds, if the call has a session timer to keep running.
    pub session_s: Option<u32>,
    /// The credentials header, if the previous try was challenged.
    pub authorization: Option<String>,
}

/// A new remote target (RFC 3261 section 12.2).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewTarget {
    /// The peer's Contact URI.
    pub uri: String,
    /// The flow for requests to it.
    pub flow: Flow,
}

impl Exchange {
    /// Identifies a request to which the switch itself responds, because the other end is vacant.
    #[must_use]
    pub const fn local(from: LegId, cseq: u32) -> Self {
        Self { from, cseq, to: from, sent_cseq: 0 }
    }

    /// Returns whether the request is not relayed. See [`Exchange::local`].
    #[must_use]
    pub fn is_local(&self) -> bool {
        self.from == self.to
    }
}

impl Reinvite {
    /// Returns the body of our ACK of the 2xx, if it has one.
    #[must_use]
    pub fn ack_body(&self) -> Option<crate::AckBody> {
        let body = if self.acked { crate::AckBody::Relayed } else { crate::AckBody::Sdp };
        (!self.ack.is_empty()).then(|| body(self.ack.clone()))
    }

    /// Returns whether the re-INVITE has no final response yet.
    #[must_use]
    pub const fn is_pending(&self) -> bool {
        self.status == 0
    }

    /// Returns whether the final response is a 2xx.
    #[must_use]
    pub const fn is_success(&self) -> bool {
        self.status >= 200 && self.status < 300
    }

    pub(crate) fn discard_messages(&mut self) {
        self.request = Bytes::new();
        self.response = Bytes::new();
    }
}

impl SessionState {
    pub(crate) fn stored_bytes(&self) -> usize {
        let reinvites =
            self.reinvite.iter().chain(&self.previous).map(|reinvite| reinvite.request.len());
        reinvites.chain(self.reliable.iter().map(|reliable| reliable.response.len())).sum()
    }
}

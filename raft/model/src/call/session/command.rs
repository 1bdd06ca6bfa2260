//! In-dialog changes to a call: re-INVITE, UPDATE, PRACK and our own requests.
//!
//! A relayed request is a pure function of the dialogs and the incoming request, so the sender's
//! retransmissions are enough for a successor to continue it. These commands record the state that
//! must survive once a response has stopped those retransmissions.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{Exchange, Flow, LegId, Millis, NewTarget};

/// A relayed re-INVITE.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reinviting {
    /// The legs and CSeq numbers.
    pub exchange: Exchange,
    /// The flow on which it arrived.
    pub flow: Flow,
    /// The re-INVITE as received.
    pub request: Bytes,
}

/// The final response to a relayed re-INVITE.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reinvited {
    /// The request.
    pub reinvite: Reinviting,
    /// The status code of the response.
    pub status: u16,
    /// The response as received.
    pub response: Bytes,
    /// The new remote targets of the sender and the recipient, where they changed.
    pub targets: [Option<NewTarget>; 2],
    /// The new session expiry time. It is ignored if the re-INVITE failed.
    pub session_by: Option<Millis>,
}

/// The 2xx to a relayed UPDATE.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Updated {
    /// The legs and CSeq numbers.
    pub exchange: Exchange,
    /// The new remote targets of the sender and the recipient, where they changed.
    pub targets: [Option<NewTarget>; 2],
    /// The SDP in the request and in the response. Each may be empty.
    pub sdp: [Bytes; 2],
    /// The new session expiry time.
    pub session_by: Option<Millis>,
}

/// A PRACK that the callee has accepted (RFC 3262).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pracked {
    /// The RSeq that we gave the acknowledged response.
    pub rseq: u32,
    /// The SDP in the PRACK and in its response. Each may be empty.
    pub sdp: [Bytes; 2],
}

/// The final response to a re-INVITE of our own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OfferAnswered {
    /// The leg on which the re-INVITE was sent.
    pub leg: LegId,
    /// The status code, or 408 after a timeout.
    pub status: u16,
    /// The SDP answer in a 2xx.
    pub sdp: Bytes,
    /// The peer's new remote target, if it changed.
    pub target: Option<NewTarget>,
    /// When the session expires according to a 2xx (RFC 4028).
    pub session_by: Option<Millis>,
}

/// A step in moving a leg to another local address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Relocated {
    /// The leg that moves.
    pub leg: LegId,
    /// Its path from now on.
    pub path: crate::LegPath,
    /// The new state of the move.
    pub state: crate::Relocation,
}

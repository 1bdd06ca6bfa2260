//! In-dialog changes to a call: re-INVITE, UPDATE and PRACK.
//!
//! A relayed request is a pure function of the dialogs and the incoming request, so the sender's
//! retransmissions are enough for a successor to continue it. These commands record the state that
//! must survive once a response has stopped those retransmissions.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{Flow, Millis, Side};

/// A relayed re-INVITE that is slow to complete. Committed before any provisional response to it is
/// sent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reinviting {
    /// The side that sent the re-INVITE.
    pub from: Side,
    /// The CSeq number as received.
    pub cseq: u32,
    /// The flow on which it arrived.
    pub flow: Flow,
    /// The re-INVITE as received.
    pub request: Bytes,
}

/// The final response to a re-INVITE. Committed before the response is relayed or acknowledged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reinvited {
    /// The side that sent the re-INVITE.
    pub from: Side,
    /// The CSeq number as received.
    pub cseq: u32,
    /// The flow on which the re-INVITE arrived.
    pub flow: Flow,
    /// The re-INVITE as received.
    pub request: Bytes,
    /// The status code of the response.
    pub status: u16,
    /// The response as received.
    pub response: Bytes,
    /// The caller's new remote target, if it changed.
    pub caller_target: Option<NewTarget>,
    /// The callee's new remote target, if it changed.
    pub callee_target: Option<NewTarget>,
    /// The new session expiry time. It is ignored if the re-INVITE failed.
    pub session_by: Option<Millis>,
}

/// The 2xx to an UPDATE. Committed before the 2xx is relayed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Updated {
    /// The side that sent the UPDATE.
    pub from: Side,
    /// The CSeq number as received.
    pub cseq: u32,
    /// The caller's new remote target, if it changed.
    pub caller_target: Option<NewTarget>,
    /// The callee's new remote target, if it changed.
    pub callee_target: Option<NewTarget>,
    /// The new session expiry time.
    pub session_by: Option<Millis>,
}

/// A PRACK that the callee has accepted (RFC 3262).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pracked {
    /// The RSeq that we gave the acknowledged response.
    pub rseq: u32,
}

/// The highest CSeq of the requests relayed from one side.
///
/// Committed before the relayed CSeq numbers get more than [`crate::limits::CSEQ_AHEAD`] ahead of
/// the record, so that a successor never reuses a number for its own requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CseqAdvanced {
    /// The side that sent the requests.
    pub from: Side,
    /// The highest CSeq number received.
    pub cseq: u32,
}

/// An in-dialog request that the switch originates. Committed before it is sent, so that any owner
/// relays later requests from the other side with higher CSeq numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalRequest {
    /// The side that receives the request.
    pub to: Side,
    /// The CSeq number of the request.
    pub cseq: u32,
    /// The highest CSeq number received from the other side so far.
    pub seen: u32,
}

/// A new remote target (RFC 3261 section 12.2).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewTarget {
    /// The peer's Contact URI.
    pub uri: String,
    /// The flow for requests to it.
    pub flow: Flow,
}

//! The messages of the forwarding service.
//!
//! Invariant: the order of fields and variants defines the wire format.

use bytes::Bytes;
use holdline_model::{CallId, Flow, NodeId};
use serde::{Deserialize, Serialize};

/// The direction of a forwarded datagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Direction {
    /// The datagram arrived at the sending node, and belongs to a slot of the receiving node.
    Ingress,
    /// The receiving node must send the datagram from one of its addresses.
    Egress,
}

/// A datagram in transit between nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForwardedDatagram {
    pub direction: Direction,
    /// The flow on which the datagram arrived or must be sent.
    pub flow: Flow,
    pub bytes: Bytes,
    /// The number of times that it has been forwarded, including this one.
    pub hops: u8,
}

/// A forwarded datagram, as delivered to this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReceivedDatagram {
    /// The node that forwarded it.
    pub from: NodeId,
    pub datagram: ForwardedDatagram,
}

/// A batch of datagrams.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatagramBatch {
    pub route: SenderAndReceiver,
    pub datagrams: Vec<ForwardedDatagram>,
}

/// The addressing of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SenderAndReceiver {
    pub from: NodeId,
    pub to: NodeId,
}

/// The receiver's confirmation that a stream is open.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamHello {
    pub node: NodeId,
}

/// A request to hang up a call that the recipient owns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HangUp {
    pub route: SenderAndReceiver,
    pub call: CallId,
}

/// The response to [`HangUp`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HangUpResponse {
    pub outcome: HangUpOutcome,
}

/// The outcome of a request to hang up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HangUpOutcome {
    /// The call is being ended.
    HungUp,
    /// The call has already ended.
    AlreadyOver,
    /// There is no such call.
    NotFound,
    /// The given node now owns the call's slot.
    Moved(NodeId),
    /// The node has no lease, or its queue is full. Retry later.
    Unavailable,
}

/// A query whose encoding is opaque to this crate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerQuery {
    pub route: SenderAndReceiver,
    pub query: Bytes,
}

/// The response to a [`PeerQuery`], also opaque.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerQueryResponse {
    pub response: Bytes,
}

//! The messages of the forwarding service.
//!
//! Invariant: the order of fields and variants defines the wire format.

use bytes::Bytes;
use holdline_model::conference::{ConferenceId, Voice};
use holdline_model::{CallId, Flow, Millis, NodeId};
use serde::{Deserialize, Serialize};

/// The direction of a forwarded datagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Direction {
    /// The datagram arrived at the sending node, and belongs to a slot of the receiving node.
    Ingress,
    /// The receiving node must send the datagram from one of its addresses.
    Egress,
    /// The sending node could not send this request of a call that the receiving node owns.
    Unsent,
    /// The sending node now holds the address of this message from a connection, and redelivers it.
    Adopted,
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
    /// When an ingress datagram reached the first node, by the cluster clock, if that is known.
    pub arrived: Option<Millis>,
}

/// A batch of datagrams.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatagramBatch {
    pub route: SenderAndReceiver,
    pub datagrams: Vec<ForwardedDatagram>,
    /// Datagrams that the receiver passes on, each to a node that the sender cannot reach.
    pub relayed: Vec<(NodeId, ForwardedDatagram)>,
    /// A stream has either these or SIP messages.
    pub audio: Vec<AudioDatagram>,
}

/// The messages about conferences that one node has for another at one time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AudioDatagram {
    /// It differs from the route of the batch if the datagram passes through a relay.
    pub route: SenderAndReceiver,
    pub messages: Vec<ConferenceMessage>,
}

/// A message between a participant's node and the mixer's (docs/concepts/internals/conferences.md).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConferenceMessage {
    /// Requests the mix for these calls of the sending node. The request expires unless it is repeated.
    Subscribe {
        conference: ConferenceId,
        calls: Vec<CallId>,
    },
    Voice(Voice),
    /// 20 ms of the mix. An empty frame is silence.
    Mix {
        conference: ConferenceId,
        /// The frame for the receiving node's participants, except for those in `own`.
        common: Bytes,
        /// The calls that get another frame: the speakers, and those that may not hear the mix.
        own: Vec<(CallId, Bytes)>,
    },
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

/// An encoded [`super::Query`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerQuery {
    pub route: SenderAndReceiver,
    /// Its [`super::Query::NAME`].
    pub name: String,
    pub query: Bytes,
}

/// The encoded response to a [`PeerQuery`], or the reason why the node cannot serve it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerQueryResponse {
    pub response: Result<Bytes, String>,
}

//! An entry of a trace, as it lies in the ring and travels between nodes.
//!
//! Invariant: the order of fields and variants is the format. A block that cannot be decoded is named as a gap.

use std::borrow::Cow;
use std::net::SocketAddr;

use bytes::Bytes;
use holdline_model::{Hop, Millis, Name, NodeId, Side, TransferReason};
use serde::{Deserialize, Serialize};

use crate::{CallEnding, TraceId};

/// One thing that a node saw or decided.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TraceEntry {
    /// In which trace.
    pub trace: TraceId,
    /// When.
    pub at: Millis,
    /// What.
    pub event: TraceEvent,
}

/// What a node saw or decided.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TraceEvent {
    /// A message came or went.
    Message(CapturedMessage),
    /// The message before was not acted upon, for this reason.
    Ignored(Cow<'static, str>),
    /// An admission is proposed.
    Routed(Box<RouteTaken>),
    /// A change is committed.
    Committed {
        /// Its name.
        change: Cow<'static, str>,
        /// Since it was proposed.
        took_us: u64,
    },
    /// The limits let the call pass.
    Passed {
        /// How long it is held back.
        hold_ms: u64,
        /// It is over a limit that marks.
        is_marked: bool,
        /// Targets that had too many calls.
        skipped: u16,
    },
    /// These targets are tried next.
    FailedOver(Vec<(Name, SocketAddr)>),
    /// Something rare, in words.
    Remark(String),
    /// This node goes on with the call, whose target this is.
    TakenOver(Handover, Option<(Name, SocketAddr)>),
    /// The caller's INVITE, from the replicated record.
    RecoveredInvite(CapturedMessage),
    /// The call began just after this node had failed.
    AfterFailureOf(NodeId),
    /// Entries that waited in memory had no room.
    Forgotten,
    /// The call is over.
    Ended(Box<CallEnding>),
}

/// A message, redacted.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct CapturedMessage {
    /// On which leg.
    pub leg: Side,
    /// It is ours.
    pub is_sent: bool,
    /// How it went.
    pub hop: Hop,
    /// What is kept of it.
    pub bytes: Bytes,
}

/// Where a new call is to go.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouteTaken {
    /// The route's name or prefix.
    pub route: Option<Name>,
    /// Of the configuration.
    pub version: u64,
    /// Trunks and their addresses, in order.
    pub targets: Vec<(Name, SocketAddr)>,
    /// The limits that are asked, in words.
    pub limits: Vec<String>,
}

/// From whom a slot came, and why.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Handover {
    /// The owner before.
    pub from: NodeId,
    /// Why.
    pub reason: TransferReason,
}

impl TraceEntry {
    /// About how much memory it takes.
    pub(crate) fn bytes(&self) -> usize {
        size_of::<Self>()
            + match &self.event {
                TraceEvent::Message(it) | TraceEvent::RecoveredInvite(it) => it.bytes.len(),
                _ => 0,
            }
    }
}

impl CapturedMessage {
    /// Source and destination.
    #[must_use]
    pub const fn ends(&self) -> (SocketAddr, SocketAddr) {
        let Hop { local, peer, .. } = self.hop;
        if self.is_sent { (local, peer) } else { (peer, local) }
    }
}

//! Trace entries, as stored in the ring and sent between nodes.
//!
//! The order of fields and variants is part of the format. A block that cannot be decoded appears
//! in the ladder as a gap.

use std::borrow::Cow;
use std::net::SocketAddr;

use bytes::Bytes;
use holdline_model::media::{MediaQuality, MediaState};
use holdline_model::{CallRecord, Flow, LegId, Millis, Name, NodeId, Side, TransferReason};
use serde::{Deserialize, Serialize};

use crate::{CallEnding, TraceId};

/// One event of a trace, with its time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TraceEntry {
    pub trace: TraceId,
    pub at: Millis,
    pub event: TraceEvent,
}

/// A message or decision that a node recorded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TraceEvent {
    /// A SIP message was received or sent.
    Message(CapturedMessage),
    /// The preceding message was ignored for this reason.
    Ignored(Cow<'static, str>),
    /// The call was routed and its admission was proposed.
    Routed(Box<RouteTaken>),
    /// A change to the call's record was committed.
    Committed {
        /// The name of the change, such as `answer`.
        change: Cow<'static, str>,
        /// Time from proposal to commit.
        took_us: u64,
    },
    /// The limits admitted the call.
    Passed {
        /// How long a limit delays the call.
        hold_ms: u64,
        /// True if the call exceeded a limit that marks calls instead of rejecting them.
        is_marked: bool,
        /// Number of targets skipped because they reached a concurrent call limit.
        skipped: u16,
    },
    /// The call failed over to these targets.
    FailedOver(Vec<(Name, SocketAddr)>),
    /// An uncommon event, as free text.
    Remark(String),
    /// This node took over the call. Includes the call's current target.
    TakenOver(Handover, Option<(Name, SocketAddr)>),
    /// The caller's INVITE, restored from the replicated record.
    RecoveredInvite(CapturedMessage),
    /// The call started just after the given node failed.
    AfterFailureOf(NodeId),
    /// Buffered entries were discarded because the memory limit was reached.
    Discarded,
    Ended(Box<CallEnding>),
    /// The trace reached its maximum size.
    Truncated,
    /// The switch dials a further party at these targets.
    Dialed(Vec<(Name, SocketAddr)>),
    /// A request to an application or from the API, as free text that the call's tenant may see.
    Application(String),
    /// The totals of one leg's audio, at the end of a relayed call.
    Quality(Box<LegQuality>),
}

/// How the relay received the audio of one leg.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LegQuality {
    pub leg: LegId,
    /// The source of the packets. If it is no longer known, the peer's SIP host with port 0.
    pub peer: SocketAddr,
    /// The relay's socket. If it is no longer known, our SIP host with port 0.
    pub local: SocketAddr,
    pub quality: MediaQuality,
}

/// A SIP message after redaction.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct CapturedMessage {
    pub leg: Side,
    /// True if this node sent the message, false if it received it.
    pub is_sent: bool,
    /// The flow on which the message traveled.
    pub flow: Flow,
    pub bytes: Bytes,
}

/// The routing decision for a new call.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouteTaken {
    /// The route's name or prefix.
    pub route: Option<Name>,
    /// Version of the configuration that was used.
    pub version: u64,
    /// Trunk names and addresses, in the order in which they are tried.
    pub targets: Vec<(Name, SocketAddr)>,
    /// Descriptions of the limits that apply to the call.
    pub limits: Vec<String>,
}

/// The transfer of a slot to this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Handover {
    /// The previous owner.
    pub from: NodeId,
    pub reason: TransferReason,
}

impl TraceEntry {
    /// Returns the approximate memory size of the entry.
    pub(crate) fn bytes(&self) -> usize {
        size_of::<Self>()
            + match &self.event {
                TraceEvent::Message(message) | TraceEvent::RecoveredInvite(message) => {
                    message.bytes.len()
                }
                _ => 0,
            }
    }
}

impl LegQuality {
    /// Returns the totals of every leg from which the relay has received audio.
    #[must_use]
    pub fn all(record: &CallRecord, learned: &MediaState) -> Vec<Self> {
        let of = |&(leg, quality): &(LegId, MediaQuality)| {
            let flow = record.target(leg).map_or(record.admission.flow, |target| target.flow);
            let mut endpoints = learned.endpoints.iter().filter(|endpoint| endpoint.leg == leg);
            let latched =
                endpoints.find_map(|endpoint| Some((endpoint.stream, endpoint.latch?.rtp?)));
            let (stream, peer) = latched.unwrap_or((0, (flow.peer.ip(), 0).into()));
            let ours = record.media.as_ref().and_then(|media| media.leg(leg));
            let local = ours
                .and_then(|media| Some((media.address, *media.ports.get(usize::from(stream))?)));
            Self { leg, peer, local: local.unwrap_or((flow.local.ip(), 0)).into(), quality }
        };
        learned.quality.iter().filter(|(_, quality)| quality.packets > 0).map(of).collect()
    }

    /// Describes the totals for a ladder.
    pub(crate) fn text(&self) -> String {
        let Self { leg, quality, .. } = self;
        let loss = quality.loss_percent();
        let mos = quality.mos().unwrap_or_default();
        let jitter = f64::from(quality.jitter_us) / 1_000.0;
        format!("audio from leg {leg}: {loss:.1}% lost, jitter {jitter:.1} ms, MOS {mos:.1}")
    }
}

impl CapturedMessage {
    /// Returns the source and destination addresses.
    #[must_use]
    pub const fn ends(&self) -> (SocketAddr, SocketAddr) {
        let Flow { local, peer, .. } = self.flow;
        if self.is_sent { (local, peer) } else { (peer, local) }
    }
}

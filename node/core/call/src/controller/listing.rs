//! What the call table indexes and counts a call by. An idle call keeps it, so that it can be added
//! and removed without its record.

use std::hash::{BuildHasher as _, RandomState};
use std::net::SocketAddr;
use std::sync::LazyLock;

use holdline_model::{CallRecord, Flow, LegId, LegState, Millis, Name, Phase, Side};
use holdline_sip::message::Message;
use serde::{Deserialize, Serialize};

/// The entries of one call.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Listing {
    pub(crate) invite: InviteKey,
    pub(crate) has_inbound_leg: bool,
    /// The trunk of the [`counted_leg`].
    pub(crate) trunk: Option<Name>,
    pub(crate) peers: CallPeers,
}

/// The peers that are watched for a call.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CallPeers {
    pub(crate) answered_at: Millis,
    /// The [`peer_of`] each end, and its trunk.
    pub(crate) ends: [Option<(Flow, Name)>; 2],
}

impl CallPeers {
    pub(crate) fn of(record: &CallRecord) -> Self {
        let peer = |leg: LegId| Some((peer_of(record, leg)?, record.trunk_of(leg)?.clone()));
        Self {
            answered_at: record.answer.as_ref().map(|answer| answer.at).unwrap_or_default(),
            ends: record.ends.map(|end| peer(end?)),
        }
    }
}

/// Returns the flow by which the peer of an established call's leg is watched. The other end of a link is
/// no peer, and an emergency call is left to its emergency service.
pub(crate) fn peer_of(record: &CallRecord, leg: LegId) -> Option<Flow> {
    if record.phase != Phase::Confirmed || record.admission.demand.is_emergency {
        return None;
    }
    let flow =
        record.leg(leg).filter(|leg| leg.state == LegState::Connected)?.dialog.as_ref()?.flow;
    (flow.peer != flow.local).then(|| crate::environment::peers::key(flow))
}

impl Listing {
    pub(crate) fn of(record: &CallRecord) -> Self {
        let admission = &record.admission;
        let local = admission.flow.local;
        let target = counted_leg(record).and_then(|leg| record.target(leg));
        Self {
            invite: InviteKey::new(local, &admission.call_id, &admission.from_tag, admission.cseq),
            has_inbound_leg: record.leg(LegId::Inbound).is_some(),
            trunk: target.map(|target| target.trunk.clone()),
            peers: CallPeers::of(record),
        }
    }
}

/// Returns the leg under whose trunk a call is counted, or `None` if it has ended or has no callee yet.
pub(crate) fn counted_leg(record: &CallRecord) -> Option<LegId> {
    record.end_leg(Side::Callee).filter(|_| record.phase != Phase::Finished)
}

/// A hash of an INVITE's Call-ID, From tag and CSeq number, and of the address that received it.
///
/// It has 128 bits and, like a hash table, a secret key for each process. Two INVITEs therefore do not
/// collide, whether by chance or by a peer's choice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct InviteKey([u64; 2]);

impl InviteKey {
    /// Returns the key of the INVITE that a request retransmits, cancels or acknowledges.
    pub(crate) fn of(flow: Flow, request: &Message) -> Self {
        let tag = request.from().tag.unwrap_or_default();
        Self::new(flow.local, request.call_id(), tag, request.cseq().number)
    }

    fn new(local: SocketAddr, call_id: &str, tag: &str, cseq: u32) -> Self {
        static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);
        Self([0_u8, 1].map(|half| HASHER.hash_one((half, local, call_id, tag, cseq))))
    }
}

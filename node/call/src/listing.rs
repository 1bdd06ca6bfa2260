//! What the call table indexes and counts a call by. An idle call keeps it, so that it can be added
//! and removed without its record.

use std::hash::{BuildHasher as _, RandomState};
use std::net::SocketAddr;
use std::sync::LazyLock;

use holdline_model::{CallRecord, Flow, LegId, Name, Phase, Side};
use holdline_sip::message::Message;
use serde::{Deserialize, Serialize};

/// The entries of one call.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Listing {
    pub(crate) invite: InviteKey,
    pub(crate) has_inbound_leg: bool,
    /// The trunk of the [`counted_leg`].
    pub(crate) trunk: Option<Name>,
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

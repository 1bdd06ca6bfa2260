//! Remembers INVITEs that were rejected with a temporary 503 or as merged requests, so that
//! retransmissions get the same response. It also holds other new requests, such as MESSAGE.
//!
//! A stateless rejection keeps no transaction, and a retransmission can cross it. If that copy were
//! admitted, the caller would see a failure while the callee rings.
//!
//! The table is bounded and evicts the oldest entries. It is not replicated. A retransmission that
//! arrives after eviction or a takeover is treated as a new INVITE.

use std::collections::{HashMap, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};

use holdline_model::{Millis, limits};
use holdline_sip::message::Message;

use crate::rejection::Rejection;

/// Recently rejected INVITEs.
#[derive(Debug, Default)]
pub(crate) struct RejectedInvites {
    /// The rejections, by transaction key.
    answers: HashMap<u64, Rejection>,
    /// Rejection times and keys, oldest first.
    order: VecDeque<(Millis, u64)>,
}

impl RejectedInvites {
    /// Returns how this INVITE was rejected, if it was.
    pub(crate) fn find(&self, invite: &Message) -> Option<Rejection> {
        if self.answers.is_empty() { None } else { self.answers.get(&key(invite)).copied() }
    }

    /// Records a rejection and evicts expired or excess entries.
    pub(crate) fn insert(&mut self, now: Millis, invite: &Message, rejection: Rejection) {
        while let Some((at, oldest)) = self.order.front().copied() {
            if self.order.len() < MAX_REJECTED && now.since(at) < limits::TOMBSTONE_MS {
                break;
            }
            self.order.pop_front();
            self.answers.remove(&oldest);
        }
        let key = key(invite);
        if self.answers.insert(key, rejection).is_none() {
            self.order.push_back((now, key));
        }
    }
}

/// Returns the transaction key of an INVITE or its CANCEL (RFC 3261 sections 17.2.3 and 9.1). It
/// includes the Call-ID, because peers cannot be trusted to choose unique branches.
pub(crate) fn key(invite: &Message) -> u64 {
    let mut hasher = DefaultHasher::new();
    let via = invite.top_via();
    (via.branch, via.host, via.port).hash(&mut hasher);
    (invite.call_id(), invite.from().tag, invite.cseq().number).hash(&mut hasher);
    hasher.finish()
}

/// The maximum number of entries, which take about 3 MiB.
pub(crate) const MAX_REJECTED: usize = 32_768;

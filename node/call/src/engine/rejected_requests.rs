//! Remembers new requests that were rejected with a temporary 503 or as merged requests, so that
//! retransmissions get the same response.
//!
//! A stateless rejection keeps no transaction, and a retransmission can cross it. If that copy were
//! admitted, the caller would see a failure while the callee rings.
//!
//! The table is bounded and evicts the oldest entries. It is not replicated. A retransmission that
//! arrives after eviction or a takeover is treated as a new request.

use std::collections::{HashMap, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};

use holdline_model::{Millis, limits};
use holdline_sip::message::Message;

use crate::rejection::Rejection;

/// Recently rejected requests.
#[derive(Debug, Default)]
pub(crate) struct RejectedRequests {
    /// The rejections, by transaction key.
    answers: HashMap<u64, Rejection>,
    /// Rejection times and keys, oldest first.
    order: VecDeque<(Millis, u64)>,
}

impl RejectedRequests {
    /// Returns how this request was rejected, if it was.
    pub(crate) fn find(&self, request: &Message) -> Option<Rejection> {
        if self.answers.is_empty() { None } else { self.answers.get(&key(request)).copied() }
    }

    /// Records a rejection and evicts expired or excess entries.
    pub(crate) fn insert(&mut self, now: Millis, request: &Message, rejection: Rejection) {
        while let Some((at, oldest)) = self.order.front().copied() {
            if self.order.len() < MAX_REJECTED && now.since(at) < limits::TOMBSTONE_MS {
                break;
            }
            self.order.pop_front();
            self.answers.remove(&oldest);
        }
        let key = key(request);
        if self.answers.insert(key, rejection).is_none() {
            self.order.push_back((now, key));
        }
    }
}

/// Returns the transaction key of a request or its CANCEL (RFC 3261 sections 17.2.3 and 9.1). It
/// includes the Call-ID, because peers cannot be trusted to choose unique branches.
pub(crate) fn key(request: &Message) -> u64 {
    let mut hasher = DefaultHasher::new();
    let via = request.top_via();
    (via.branch, via.host, via.port).hash(&mut hasher);
    (request.call_id(), request.from().tag, request.cseq().number).hash(&mut hasher);
    hasher.finish()
}

/// The maximum number of entries, which take about 3 MiB.
pub(crate) const MAX_REJECTED: usize = 32_768;

//! Remembers new requests that were rejected for a reason that can pass, such as overload or a
//! limit, so that retransmissions get the same response.
//!
//! A stateless rejection keeps no transaction, and a retransmission can cross it. If that copy were
//! admitted, the caller would see a failure while the callee rings.
//!
//! The table is bounded and evicts the oldest entries. It is not replicated. A retransmission that
//! arrives after eviction or a takeover is treated as a new request.

use std::collections::{HashMap, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};

use holdline_leg::reply::ErrorResponse;
use holdline_model::{Millis, limits};
use holdline_sip::message::{Message, Method};

use super::Rejection;

/// Recently rejected requests.
#[derive(Debug, Default)]
pub(crate) struct RejectedRequests {
    /// The rejections and their times, by transaction key.
    answers: HashMap<u64, (Millis, Rejection)>,
    /// Rejection times and keys, oldest first.
    order: VecDeque<(Millis, u64)>,
    /// The time of the engine's current input.
    now: Millis,
}

impl RejectedRequests {
    /// Returns how this request was rejected, if that was recent.
    pub(crate) fn find(&self, now: Millis, request: &Message) -> Option<Rejection> {
        if self.answers.is_empty() {
            return None;
        }
        let &(at, rejection) = self.answers.get(&key(request))?;
        (now.since(at) < limits::TOMBSTONE_MS).then_some(rejection)
    }

    /// Sets the time of the rejections that follow, and evicts expired entries.
    pub(crate) fn advance(&mut self, now: Millis) {
        self.now = now;
        while self.order.front().is_some_and(|(at, _)| now.since(*at) >= limits::TOMBSTONE_MS) {
            self.evict_oldest();
        }
    }

    /// Records the rejection of a new request if its cause can pass.
    pub(crate) fn note(&mut self, request: &Message, rejection: Rejection) {
        if matches!(rejection.error, ErrorResponse::Unavailable(_) | ErrorResponse::Limited { .. })
            && creates_record(request)
        {
            self.insert(request, rejection);
        }
    }

    /// Records a rejection, unless the request has one already.
    pub(crate) fn insert(&mut self, request: &Message, rejection: Rejection) {
        let key = key(request);
        if self.answers.contains_key(&key) {
            return;
        }
        if self.order.len() == MAX_REJECTED {
            self.evict_oldest();
        }
        self.answers.insert(key, (self.now, rejection));
        self.order.push_back((self.now, key));
    }

    fn evict_oldest(&mut self) {
        if let Some((_, oldest)) = self.order.pop_front() {
            self.answers.remove(&oldest);
        }
    }
}

/// Returns whether a message is an INVITE, MESSAGE, NOTIFY or SUBSCRIBE outside a dialog.
pub(crate) fn creates_record(message: &Message) -> bool {
    let methods = [Method::Invite, Method::Message, Method::Notify, Method::Subscribe];
    message.is_request() && methods.contains(message.method()) && message.to().tag.is_none()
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

/// The maximum number of entries, which take about 4 MiB.
pub(crate) const MAX_REJECTED: usize = 32_768;

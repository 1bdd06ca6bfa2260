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

use crate::rejection::Rejection;

/// Recently rejected requests.
#[derive(Debug, Default)]
pub(crate) struct RejectedRequests {
    /// The rejections, by transaction key.
    answers: HashMap<u64, Rejection>,
    /// Rejection times and keys, oldest first.
    order: VecDeque<(Millis, u64)>,
    /// The time of the engine's current input.
    now: Millis,
}

impl RejectedRequests {
    /// Returns how this request was rejected, if it was.
    pub(crate) fn find(&self, request: &Message) -> Option<Rejection> {
        if self.answers.is_empty() { None } else { self.answers.get(&key(request)).copied() }
    }

    /// Sets the time of the rejections that follow, and evicts expired entries.
    pub(crate) fn advance(&mut self, now: Millis) {
        self.now = now;
        while self.order.front().is_some_and(|(at, _)| now.since(*at) >= limits::TOMBSTONE_MS) {
            self.evict_oldest();
        }
    }

    /// Records a rejection if a retransmission of the request could otherwise be admitted.
    pub(crate) fn note(&mut self, request: &Message, rejection: Rejection) {
        let can_pass = matches!(
            rejection.error,
            ErrorResponse::Unavailable(_) | ErrorResponse::Limited { .. } | ErrorResponse::Merged
        );
        if !can_pass || !creates_record(request) {
            return;
        }
        let key = key(request);
        if self.answers.insert(key, rejection).is_none() {
            if self.order.len() == MAX_REJECTED {
                self.evict_oldest();
            }
            self.order.push_back((self.now, key));
        }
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

/// The maximum number of entries, which take about 3 MiB.
pub(crate) const MAX_REJECTED: usize = 32_768;

//! The keys for traces, and the keyed hashes that serve as trace IDs and index terms.

use std::fmt;
use std::hash::Hasher as _;
use std::net::IpAddr;

use holdline_model::{CallId, CallIdentifier, DialedNumber, Flow, IdentifierKind, SlotId};
use serde::{Deserialize, Serialize};
use siphasher::sip::SipHasher13;

use crate::head::MessageHead;

/// Identifies a trace: a keyed hash of the Call-ID, From tag and source address of the caller's
/// INVITE.
///
/// It exists before the call has an ID, and every node computes the same value. One trace therefore
/// covers an authentication challenge, an admission that was never committed, and the call that
/// follows a redirect.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct TraceId(pub u64);

impl TraceId {
    /// Returns the trace ID in the form of a call ID, with a slot number that no cluster uses.
    #[must_use]
    pub const fn as_call(self) -> CallId {
        CallId { slot: SlotId(u16::MAX), nonce: self.0 }
    }
}

/// The secret keys for traces. `Debug` hides them.
#[derive(Clone)]
pub struct TraceKeys {
    /// The key for hashes, identical on all nodes.
    pub hashing: [u8; 16],
    /// The keys for the ring. The first encrypts, and all are tried for decryption.
    pub encryption: Vec<[u8; 32]>,
}

/// A term under which the ring's index lists a block.
#[derive(Clone, Copy, Debug)]
pub(crate) enum IndexTerm<'a> {
    Entries(TraceId),
    Loss,
    Summaries,
    Failed,
    Tenant(&'a str),
    Call(CallId),
    /// A phone number or a Call-ID.
    Text(&'a str),
}

impl TraceKeys {
    /// Returns the trace and status code of a response if it is a stateless rejection of an INVITE.
    #[must_use]
    pub fn rejected_invite(&self, flow: Flow, response: &[u8]) -> Option<(TraceId, u16)> {
        let head = MessageHead::read(response);
        let is_stateless = CallIdentifier::from_tag(head.to_tag)?.kind == IdentifierKind::Stateless;
        let status = head.status().filter(|_| is_stateless && head.method == b"INVITE")?;
        Some((self.trace(head.call_id, head.from_tag, flow.peer.ip()), status))
    }

    pub(crate) fn trace(&self, call_id: &[u8], from_tag: &[u8], source: IpAddr) -> TraceId {
        TraceId(self.hash(0, &[call_id, b" ", from_tag, &as_v6(source)]))
    }

    pub(crate) fn term(&self, term: IndexTerm<'_>) -> u32 {
        let hash = match term {
            IndexTerm::Entries(trace) => self.hash(1, &[&trace.0.to_le_bytes()]),
            IndexTerm::Loss => self.hash(2, &[]),
            IndexTerm::Summaries => self.hash(3, &[]),
            IndexTerm::Failed => self.hash(4, &[]),
            IndexTerm::Tenant(name) => self.hash(5, &[name.as_bytes()]),
            IndexTerm::Call(call) => self.hash(6, &[&call.nonce.to_le_bytes()]),
            IndexTerm::Text(text) => {
                self.hash(7, &[searched(&holdline_model::bounded(text)).as_bytes()])
            }
        };
        (hash >> 32) as u32
    }

    fn hash(&self, domain: u8, parts: &[&[u8]]) -> u64 {
        let mut hasher = SipHasher13::new_with_key(&self.hashing);
        hasher.write_u8(domain);
        parts.iter().for_each(|part| hasher.write(part));
        hasher.finish()
    }
}

impl fmt::Debug for TraceKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TraceKeys(…)")
    }
}

/// Returns a text as searches compare it, so that any spelling of a number finds the others.
pub(crate) fn searched(text: &str) -> &str {
    DialedNumber::new(text).international().unwrap_or(text)
}

pub(crate) const fn as_v6(address: IpAddr) -> [u8; 16] {
    match address {
        IpAddr::V4(address) => address.to_ipv6_mapped().octets(),
        IpAddr::V6(address) => address.octets(),
    }
}

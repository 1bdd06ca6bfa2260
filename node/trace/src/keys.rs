//! The keys of traces, and the hashes that are made with them: ids, and terms of the index.

use std::fmt;
use std::hash::Hasher as _;
use std::net::IpAddr;

use holdline_model::{CallId, CallToken, Hop, SlotId, TokenKind};
use serde::{Deserialize, Serialize};
use siphasher::sip::SipHasher13;

use crate::head::MessageHead;

/// What a caller's INVITE began: a keyed hash of its Call-ID, From tag and source address.
///
/// It is there before a call has an id, and all nodes come to the same. So a challenge, an admission that was never
/// committed and the call that a redirection leads to are in one trace.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct TraceId(pub u64);

impl TraceId {
    /// In the form of a call's id, with a slot that no cluster has.
    #[must_use]
    pub const fn as_call(self) -> CallId {
        CallId { slot: SlotId(u16::MAX), nonce: self.0 }
    }
}

/// The keys. The debug form hides them.
#[derive(Clone)]
pub struct TraceKeys {
    /// For hashes; the same on all nodes.
    pub hashing: [u8; 16],
    /// For the ring: the first writes, all read.
    pub sealing: Vec<[u8; 32]>,
}

/// What blocks of the ring are found by.
#[derive(Clone, Copy, Debug)]
pub(crate) enum IndexTerm<'a> {
    Entries(TraceId),
    Loss,
    Summaries,
    Failed,
    Tenant(&'a str),
    Call(CallId),
    /// A number or a Call-ID.
    Text(&'a str),
}

impl TraceKeys {
    /// The trace and the status of a response that refuses an INVITE without keeping state.
    #[must_use]
    pub fn refused_invite(&self, hop: Hop, response: &[u8]) -> Option<(TraceId, u16)> {
        let head = MessageHead::read(response);
        let is_stateless = CallToken::from_tag(head.to_tag)?.kind == TokenKind::Stateless;
        let status = head.status().filter(|_| is_stateless && head.method == b"INVITE")?;
        Some((self.trace(head.call_id, head.from_tag, hop.peer.ip()), status))
    }

    pub(crate) fn trace(&self, call_id: &[u8], from_tag: &[u8], source: IpAddr) -> TraceId {
        TraceId(self.hash(0, &[call_id, b" ", from_tag, &crate::pcap::as_v6(source)]))
    }

    pub(crate) fn term(&self, term: IndexTerm<'_>) -> u32 {
        let hash = match term {
            IndexTerm::Entries(trace) => self.hash(1, &[&trace.0.to_le_bytes()]),
            IndexTerm::Loss => self.hash(2, &[]),
            IndexTerm::Summaries => self.hash(3, &[]),
            IndexTerm::Failed => self.hash(4, &[]),
            IndexTerm::Tenant(name) => self.hash(5, &[name.as_bytes()]),
            IndexTerm::Call(call) => self.hash(6, &[&call.nonce.to_le_bytes()]),
            IndexTerm::Text(text) => self.hash(7, &[text.trim_start_matches('+').as_bytes()]),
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

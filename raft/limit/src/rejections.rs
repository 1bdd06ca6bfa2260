//! Recent rejections, remembered so that the same INVITE always gets the same verdict.
//!
//! A proposal with an unknown outcome is retried, and a caller that missed the response retransmits
//! its INVITE, possibly to a new owner. If the second attempt were admitted, the callee would ring
//! for a caller that has already been rejected.

use std::collections::{BTreeMap, VecDeque};

use holdline_model::limit::LimitRejection;
use holdline_model::{Admit, limits};
use serde::{Deserialize, Serialize};

/// Identifies an INVITE transaction: a 128-bit FNV-1a hash of Call-ID, From tag, branch and CSeq.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct InviteDigest(pub u128);

impl InviteDigest {
    /// Returns the digest of the transaction that requests this admission.
    #[must_use]
    pub fn of(admit: &Admit) -> Self {
        let parts = [&admit.call_id, &admit.from_tag, &admit.branch];
        let mut digest = OFFSET;
        for part in parts {
            for byte in part.bytes().chain([0]) {
                digest = (digest ^ u128::from(byte)).wrapping_mul(PRIME);
            }
        }
        // An INVITE that was rejected for lack of money is proposed again, to be played an announcement.
        let is_again = admit.terms.as_ref().and_then(|terms| terms.rejection.as_ref());
        let is_again = is_again.is_some_and(|cause| cause.reason.is_out_of_money());
        for byte in admit.cseq.to_be_bytes().into_iter().chain(is_again.then_some(1)) {
            digest = (digest ^ u128::from(byte)).wrapping_mul(PRIME);
        }
        Self(digest)
    }
}

/// A rejection and its expiry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RememberedRejection {
    /// The verdict that was returned.
    pub rejection: LimitRejection,
    /// When it expires, on the [`crate::LimitClock`].
    pub until_ms: u64,
    /// A sequence number, which restores the eviction order after a restart.
    pub number: u64,
}

/// The rejections of the last [`limits::TOMBSTONE_MS`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RecentRejections {
    by_transaction: BTreeMap<InviteDigest, RememberedRejection>,
    /// Oldest first.
    order: VecDeque<InviteDigest>,
    next: u64,
}

impl RecentRejections {
    pub(crate) fn get(&self, transaction: InviteDigest) -> Option<&LimitRejection> {
        self.by_transaction.get(&transaction).map(|rejected| &rejected.rejection)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.order.is_empty()
    }

    /// Returns a rejection for storage.
    pub(crate) fn stored(&self, transaction: InviteDigest) -> Option<RememberedRejection> {
        self.by_transaction.get(&transaction).cloned()
    }

    /// Records a rejection.
    pub(crate) fn put(
        &mut self,
        transaction: InviteDigest,
        rejection: LimitRejection,
        now_ms: u64,
    ) {
        let until_ms = now_ms.saturating_add(limits::TOMBSTONE_MS);
        let rejected = RememberedRejection { rejection, until_ms, number: self.next };
        self.next += 1;
        self.order.push_back(transaction);
        self.by_transaction.insert(transaction, rejected);
    }

    /// Evicts expired rejections, and the oldest ones if there are too many. Returns the evicted
    /// keys.
    pub(crate) fn evict_expired(&mut self, now_ms: u64) -> Vec<InviteDigest> {
        let mut removed = Vec::new();
        while let Some(first) = self.order.front().copied() {
            let is_old =
                self.by_transaction.get(&first).is_none_or(|rejected| rejected.until_ms <= now_ms);
            if !is_old && self.order.len() <= limits::MAX_LIMIT_REJECTIONS {
                break;
            }
            self.order.pop_front();
            self.by_transaction.remove(&first);
            removed.push(first);
        }
        // A replica that restarts now would start from 0, and must store the same numbers.
        if self.order.is_empty() {
            self.next = 0;
        }
        removed
    }

    /// Loads rejections that were read from storage.
    pub(crate) fn restore(&mut self, mut stored: Vec<(InviteDigest, RememberedRejection)>) {
        stored.sort_by_key(|(_, rejected)| rejected.number);
        self.next = stored.last().map_or(0, |(_, rejected)| rejected.number + 1);
        self.order = stored.iter().map(|(transaction, _)| *transaction).collect();
        self.by_transaction = stored.into_iter().collect();
    }
}

const OFFSET: u128 = 0x6c62_272e_07bb_0142_62b8_2175_6295_c58d;
const PRIME: u128 = 0x0000_0000_0100_0000_0000_0000_0000_013b;

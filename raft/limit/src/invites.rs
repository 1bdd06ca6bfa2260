//! Finds the calls that were admitted for the same INVITE. The index covers active calls and
//! tombstones, takes about 75 bytes per call, and is rebuilt from the call records.

use std::collections::{BTreeMap, BTreeSet};

use holdline_model::{CallId, SlotId};

/// All stored calls, by [`holdline_model::Admission::request_hash`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InviteIndex {
    calls: BTreeSet<(u64, CallId)>,
    /// Lets a tombstone expire without decoding it.
    hashes: BTreeMap<CallId, u64>,
}

impl InviteIndex {
    /// Adds a call with this hash.
    pub fn insert(&mut self, call: CallId, hash: u64) {
        self.calls.insert((hash, call));
        self.hashes.insert(call, hash);
    }

    /// Removes a call whose record was deleted.
    pub fn remove(&mut self, call: CallId) {
        if let Some(hash) = self.hashes.remove(&call) {
            self.calls.remove(&(hash, call));
        }
    }

    /// Returns the calls with this hash, in ID order.
    #[must_use]
    pub fn find(&self, hash: u64) -> Vec<CallId> {
        let from = (hash, CallId { slot: SlotId(0), nonce: 0 });
        let found = self.calls.range(from..).take_while(|(other, _)| *other == hash);
        found.map(|(_, call)| *call).collect()
    }
}

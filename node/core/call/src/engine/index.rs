//! Maps Call-ID, From tag and CSeq number to a call (RFC 3261 sections 8.2.2.2 and 17.2.3). A
//! retransmitted INVITE, its CANCEL and its ACK need this, because they may not carry our call
//! identifier.
//!
//! Tombstones are included. The branch is compared separately: an INVITE with the same key and a
//! different branch is a merged request.
//!
//! The key includes the address that received the INVITE. Apply matches copies across addresses, so
//! that the outcome does not depend on which engine owns them.

use std::collections::HashMap;

use holdline_model::CallId;

use crate::controller::listing::InviteKey;

/// One entry per call.
#[derive(Clone, Debug, Default)]
pub(crate) struct CallIndex {
    calls: HashMap<InviteKey, CallId>,
}

impl CallIndex {
    pub(crate) fn insert(&mut self, key: InviteKey, call: CallId, is_superseded: bool) {
        let entry = self.calls.entry(key);
        if is_superseded {
            // A successor call shares this key and takes precedence.
            entry.or_insert(call);
        } else {
            entry.insert_entry(call);
        }
    }

    /// Removes a call's entry, unless another call has taken its place.
    pub(crate) fn remove(&mut self, key: InviteKey, call: CallId) {
        if self.find(key) == Some(call) {
            self.calls.remove(&key);
        }
    }

    pub(crate) fn find(&self, key: InviteKey) -> Option<CallId> {
        self.calls.get(&key).copied()
    }
}

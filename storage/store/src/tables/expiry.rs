//! Table `expiry`. The key is the group, a time (u64), the slot (u16) and the nonce (u64). The
//! value is just the format version. Entries sort by time, which is the order in which tombstones
//! are swept.

use holdline_codec::FORMAT_VERSION;
use holdline_model::{CallId, GroupId, Millis, SlotId};

use crate::key::TableKey;
use crate::key::{split_u16, split_u64};

/// The value of every entry. All information is in the key.
pub(super) const VALUE: [u8; 1] = [FORMAT_VERSION];

pub(super) fn key(group: GroupId, at: Millis, call: CallId) -> TableKey {
    TableKey::new(group).u64(at.0).u16(call.slot.0).u64(call.nonce)
}

/// Returns the exclusive upper bound for entries at or before `up_to`.
pub(super) fn end(group: GroupId, up_to: Millis) -> Vec<u8> {
    crate::key::after_prefix(&TableKey::new(group).u64(up_to.0))
}

/// A lower bound for all stored expiry entries.
///
/// Deleted entries remain in the engine as deletion markers until compaction. Without this bound,
/// the scan that runs every second would have to skip the markers of all recently ended calls.
#[derive(Debug, Default)]
pub(super) struct ExpiryFloor(Option<(Millis, CallId)>);

impl ExpiryFloor {
    /// Returns the key at which a scan starts.
    pub(super) fn key(&self, group: GroupId) -> TableKey {
        self.0.map_or_else(|| TableKey::new(group), |(at, call)| key(group, at, call))
    }

    /// Lowers the bound for an entry that is about to be written.
    pub(super) fn lower(&mut self, entry: (Millis, CallId)) {
        self.0 = self.0.map(|floor| floor.min(entry));
    }

    /// Raises the bound after apply has found no entry before `first`.
    pub(super) fn raise(&mut self, first: (Millis, CallId)) {
        self.0 = Some(first);
    }

    /// Resets the bound after the state has been replaced.
    pub(super) fn forget(&mut self) {
        self.0 = None;
    }
}

/// Returns the first position after all entries at or before `up_to`.
pub(super) fn after(up_to: Millis) -> (Millis, CallId) {
    (up_to.plus_ms(1), CallId { slot: SlotId(0), nonce: 0 })
}

/// Parses a key. Returns `None` if it is malformed.
pub(super) fn parse(key: &[u8]) -> Option<(Millis, CallId)> {
    let (key, nonce) = split_u64(key)?;
    let (key, slot) = split_u16(key)?;
    let (group, at) = split_u64(key)?;
    (group.len() == 2).then_some((Millis(at), CallId { slot: SlotId(slot), nonce }))
}

//! Keys of log entries and hard state, and the purge marker.

use bytes::Bytes;
use holdline_model::GroupId;
use serde::{Deserialize, Serialize};

use crate::key::TableKey;

/// Identifies the last purged entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PurgedMark {
    /// The entry's index.
    pub index: u64,
    /// The entry's log ID, as encoded by the Raft layer.
    pub mark: Bytes,
}

pub(super) fn entry_key(group: GroupId, index: u64) -> TableKey {
    TableKey::new(group).u64(index)
}

pub(super) fn vote_key(group: GroupId) -> TableKey {
    TableKey::new(group).u8(0)
}

pub(super) fn committed_key(group: GroupId) -> TableKey {
    TableKey::new(group).u8(1)
}

pub(super) fn purged_key(group: GroupId) -> TableKey {
    TableKey::new(group).u8(2)
}

/// Returns the key of the marker for a snapshot installation in progress.
pub(crate) fn installing_key(group: GroupId) -> TableKey {
    TableKey::new(group).u8(3)
}

/// Returns the key of the synced write counter.
pub(super) fn synced_key(group: GroupId) -> TableKey {
    TableKey::new(group).u8(4)
}

/// Returns the key of the store ID.
pub(super) fn store_key(group: GroupId) -> TableKey {
    TableKey::new(group).u8(5)
}

/// What a spool holds, and the byte under which it is stored.
#[derive(Clone, Copy, Debug)]
pub(crate) enum SpoolKind {
    Audit = 6,
    Cdrs = 8,
}

/// Returns the key of an item in a spool.
pub(crate) fn spool_key(group: GroupId, kind: SpoolKind, number: u64) -> TableKey {
    TableKey::new(group).u8(kind as u8).u64(number)
}

/// Returns the key of a CDR rollup.
pub(crate) fn rollup_key(group: GroupId, tier: u8, at_ms: u64) -> TableKey {
    TableKey::new(group).u8(7).u8(tier).u64(at_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_pinned() {
        let group = GroupId(0x0102);
        assert_eq!(&*entry_key(group, 3), &[1, 2, 0, 0, 0, 0, 0, 0, 0, 3]);
        assert_eq!(&*vote_key(group), &[1, 2, 0]);
        assert_eq!(&*committed_key(group), &[1, 2, 1]);
        assert_eq!(&*purged_key(group), &[1, 2, 2]);
        assert_eq!(&*installing_key(group), &[1, 2, 3]);
        assert_eq!(&*synced_key(group), &[1, 2, 4]);
        assert_eq!(&*store_key(group), &[1, 2, 5]);
    }

    #[test]
    fn the_purge_marker_round_trips() {
        let purged = PurgedMark { index: 300, mark: Bytes::from_static(b"ab") };
        let bytes = holdline_codec::encode(&purged).unwrap();
        assert_eq!(holdline_codec::decode::<PurgedMark>(&bytes).unwrap(), purged);
    }
}

//! Table `binding_ends`. The key is the group, a time (u64) and an address of record. The value is
//! just the format version. Entries sort by time, which is the order in which bindings are swept.

use holdline_codec::FORMAT_VERSION;
use holdline_model::{Aor, GroupId, Millis};

use crate::key::TableKey;
use crate::key::after_prefix;

/// The value of every entry. All information is in the key.
pub(super) const VALUE: [u8; 1] = [FORMAT_VERSION];

pub(super) fn key(group: GroupId, at: Millis, aor: &Aor) -> Vec<u8> {
    let mut key = TableKey::new(group).u64(at.0).to_vec();
    key.extend_from_slice(aor.as_str().as_bytes());
    key
}

/// Returns the exclusive upper bound for entries at or before `up_to`.
pub(super) fn end(group: GroupId, up_to: Millis) -> Vec<u8> {
    after_prefix(&TableKey::new(group).u64(up_to.0))
}

/// Parses a key. Returns `None` if it is malformed.
pub(super) fn parse(key: &[u8]) -> Option<(Millis, Aor)> {
    let (_group, key) = key.split_first_chunk::<2>()?;
    let (at, aor) = key.split_first_chunk::<8>()?;
    let aor = std::str::from_utf8(aor).ok()?.parse().ok()?;
    Some((Millis(u64::from_be_bytes(*at)), aor))
}

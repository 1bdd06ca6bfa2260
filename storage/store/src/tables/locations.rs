//! Table `locations`. The key is the group and an address of record. The value is a
//! [`holdline_model::LocationRecord`].

use holdline_model::{Aor, GroupId, LocationRecord};

use crate::engine::Table;
use crate::tables::{StateError, batch, cache, users};

/// Returns the key of the bindings of an address of record.
pub(super) fn key(group: GroupId, aor: &Aor) -> Vec<u8> {
    users::key(group, aor)
}

pub(super) fn encode(record: &LocationRecord) -> Result<Vec<u8>, StateError> {
    batch::encode(Table::Locations, record)
}

pub(super) fn decode(key: &[u8], bytes: &[u8]) -> Result<LocationRecord, StateError> {
    cache::decode(Table::Locations, key, bytes)
}

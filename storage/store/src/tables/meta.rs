//! Table `meta`: per-group records.
//!
//! | key | value |
//! |---|---|
//! | group, `0x00` | applied marker, encoded by the Raft layer |
//! | group, `0x01` | membership, encoded by the Raft layer |
//! | group, `0x02` | [`holdline_model::ClusterRecord`] |
//! | group, `0x03` | [`holdline_model::RegistrarTotals`] |
//! | group, `0x04` | [`holdline_model::DisabledTrunks`] |
//! | group, `0x05` | [`holdline_model::CdrRetention`] |
//! | group, `0x06` | [`holdline_model::Format`]; the oldest format if absent |
//! | group, `0x08`, version (u64) | [`holdline_model::ConfigVersion`] |
//! | group, `0x09`, keyspace (u8), key | [`holdline_model::Keyed`] records |

use holdline_model::GroupId;

use crate::key::TableKey;

pub(crate) fn applied_key(group: GroupId) -> TableKey {
    TableKey::new(group).u8(0)
}

pub(crate) fn membership_key(group: GroupId) -> TableKey {
    TableKey::new(group).u8(1)
}

pub(crate) fn cluster_key(group: GroupId) -> TableKey {
    TableKey::new(group).u8(2)
}

/// Returns the key of the user and binding counts.
pub(crate) fn registrar_key(group: GroupId) -> TableKey {
    TableKey::new(group).u8(3)
}

pub(crate) fn disabled_trunks_key(group: GroupId) -> TableKey {
    TableKey::new(group).u8(4)
}

pub(crate) fn cdr_retention_key(group: GroupId) -> TableKey {
    TableKey::new(group).u8(5)
}

pub(crate) fn format_key(group: GroupId) -> TableKey {
    TableKey::new(group).u8(6)
}

/// Returns the key of a version of the cluster configuration.
pub(crate) fn config_key(group: GroupId, version: u64) -> TableKey {
    TableKey::new(group).u8(8).u64(version)
}

/// Returns the key prefix of a keyspace.
pub(crate) fn keyspace(group: GroupId, number: u8) -> TableKey {
    TableKey::new(group).u8(9).u8(number)
}

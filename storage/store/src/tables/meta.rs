//! Table `meta`: what there is once per group.
//!
//! | key | value |
//! |---|---|
//! | group, `0x00` | applied mark: bytes of the Raft glue |
//! | group, `0x01` | membership: bytes of the Raft glue |
//! | group, `0x02` | [`holdline_model::ClusterRecord`] |
//! | group, `0x03` | [`holdline_model::RegistrarTotals`] |
//! | group, `0x04` | [`holdline_model::DisabledTrunks`] |
//! | group, `0x05` | [`holdline_model::CdrRetention`] |
//! | group, `0x06` | [`holdline_model::Format`]; not there: the oldest |
//! | group, `0x08`, version (u64) | [`holdline_model::ConfigVersion`] |
//! | group, `0x09`, keyspace (u8), key | [`holdline_model::Keyed`] records |

use holdline_model::GroupId;

use crate::tables::TableKey;

/// The key of the applied mark.
pub(crate) fn applied_key(group: GroupId) -> TableKey {
    TableKey::new(group).u8(0)
}

/// The key of the membership.
pub(crate) fn membership_key(group: GroupId) -> TableKey {
    TableKey::new(group).u8(1)
}

/// The key of the cluster's record.
pub(crate) fn cluster_key(group: GroupId) -> TableKey {
    TableKey::new(group).u8(2)
}

/// The key of the number of users and bindings.
pub(crate) fn registrar_key(group: GroupId) -> TableKey {
    TableKey::new(group).u8(3)
}

/// The key of the disabled trunks.
pub(crate) fn disabled_trunks_key(group: GroupId) -> TableKey {
    TableKey::new(group).u8(4)
}

/// The key of how call detail records are kept.
pub(crate) fn cdr_retention_key(group: GroupId) -> TableKey {
    TableKey::new(group).u8(5)
}

/// The key of the format.
pub(crate) fn format_key(group: GroupId) -> TableKey {
    TableKey::new(group).u8(6)
}

/// The key of a version of the configuration that all nodes share.
pub(crate) fn config_key(group: GroupId, version: u64) -> TableKey {
    TableKey::new(group).u8(8).u64(version)
}

/// What the keys of a keyspace begin with.
pub(crate) fn keyspace(group: GroupId, number: u8) -> TableKey {
    TableKey::new(group).u8(9).u8(number)
}

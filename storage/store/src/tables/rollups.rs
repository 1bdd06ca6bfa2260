//! CDR rollups. They are node-local and not part of snapshots or backups.
//!
//! They are stored in table `vote` under the group, `0x07`, a tier (u8) and a time (u64). There
//! they are covered by encryption at rest and survive snapshot installations, and a crash loses
//! only the latest writes.

use std::sync::Arc;

use holdline_codec as codec;
use holdline_model::Millis;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::engine::{Durability, EngineBatch, Table};
use crate::log::rollup_key;
use crate::tables::StateError;
use crate::tables::cache::decode;
use crate::tables::shared::StateShared;

/// Rollups by tier and time. All methods block on disk I/O.
#[derive(Debug)]
pub struct RollupTable {
    pub(super) shared: Arc<StateShared>,
}

impl RollupTable {
    pub fn read<T: DeserializeOwned>(&self, tier: u8, at: Millis) -> Result<Option<T>, StateError> {
        let key = rollup_key(self.shared.group, tier, at.0);
        let bytes = self.shared.engine().get(Table::Vote, &key)?;
        bytes.map(|bytes| decode(Table::Vote, &key, &bytes)).transpose()
    }

    pub fn write<T: Serialize>(&self, tier: u8, at: Millis, value: &T) -> Result<(), StateError> {
        let table = Table::Vote;
        let bytes = codec::encode(value).map_err(|cause| StateError::Encode { table, cause })?;
        let mut batch = EngineBatch::new();
        batch.put(table, rollup_key(self.shared.group, tier, at.0), bytes);
        Ok(self.shared.engine().write(batch, Durability::Buffered)?)
    }

    /// Removes a tier's rollups before `at`.
    pub fn remove_before(&self, tier: u8, at: Millis) -> Result<(), StateError> {
        let key = |at| rollup_key(self.shared.group, tier, at);
        let mut batch = EngineBatch::new();
        batch.delete_range(Table::Vote, key(0), key(at.0));
        Ok(self.shared.engine().write(batch, Durability::Buffered)?)
    }
}

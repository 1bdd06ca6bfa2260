//! Rollups of call detail records: a node's own affair, in no snapshot and no backup.
//!
//! In table `vote`, under group, `0x07`, a tier (u8) and a time (u64). So they are sealed, outlive the installation of
//! a snapshot, and a crash loses only the writes that came last.

use std::sync::Arc;

use holdline_codec as codec;
use holdline_model::Millis;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::engine::{Durability, EngineBatch, Table};
use crate::log::rollup_key;
use crate::tables::StateError;
use crate::tables::cache::decode;
use crate::tables::store::StateShared;

/// Values by tier and time. Everything blocks on the disk.
#[derive(Debug)]
pub struct RollupTable {
    pub(super) shared: Arc<StateShared>,
}

impl RollupTable {
    /// One value.
    pub fn read<T: DeserializeOwned>(&self, tier: u8, at: Millis) -> Result<Option<T>, StateError> {
        let key = rollup_key(self.shared.group, tier, at.0);
        let bytes = self.shared.engine_as_is().get(Table::Vote, &key)?;
        bytes.map(|bytes| decode(Table::Vote, &key, &bytes)).transpose()
    }

    /// Sets one.
    pub fn write<T: Serialize>(&self, tier: u8, at: Millis, value: &T) -> Result<(), StateError> {
        let table = Table::Vote;
        let bytes = codec::encode(value).map_err(|cause| StateError::Encode { table, cause })?;
        let mut batch = EngineBatch::new();
        batch.put(table, rollup_key(self.shared.group, tier, at.0), bytes);
        Ok(self.shared.engine_as_is().write(batch, Durability::Buffered)?)
    }

    /// Removes those of a tier before a time.
    pub fn remove_before(&self, tier: u8, at: Millis) -> Result<(), StateError> {
        let key = |at| rollup_key(self.shared.group, tier, at);
        let mut batch = EngineBatch::new();
        batch.delete_range(Table::Vote, key(0), key(at.0));
        Ok(self.shared.engine_as_is().write(batch, Durability::Buffered)?)
    }
}

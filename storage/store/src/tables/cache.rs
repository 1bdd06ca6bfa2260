//! A decoded in-memory copy of the records that most commands read: the cluster, nodes, slots,
//! registrar totals, CDR retention, configuration versions and disabled trunks. They are small (at
//! most [`holdline_model::limits::MAX_SLOTS`] slots), so nothing is evicted. The number table is here
//! too, because every call reads it.
//!
//! Invariant: the cache equals the stored tables as of the last written batch.

use std::any::Any;
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use holdline_codec as codec;
use holdline_model::{
    CdrRetention, ClusterRecord, ConfigVersion, DisabledTrunks, Format, GroupId, NodeId,
    NodeRecord, RegistrarTotals, SlotId, SlotRecord,
};
use serde::de::DeserializeOwned;

use crate::engine::{KeyRange, Read, ScanOrder, Table};
use crate::key::group_range;
use crate::tables::numbers::NumberCache;
use crate::tables::{StateError, meta};

#[derive(Debug, Default)]
pub(super) struct RecordCache {
    pub(super) cluster: Option<ClusterRecord>,
    pub(super) disabled_trunks: DisabledTrunks,
    pub(super) nodes: BTreeMap<NodeId, NodeRecord>,
    pub(super) slots: BTreeMap<SlotId, SlotRecord>,
    pub(super) totals: RegistrarTotals,
    pub(super) retention: CdrRetention,
    pub(super) format: Format,
    pub(super) numbers: NumberCache,
    /// Configurations by version number.
    pub(super) configs: BTreeMap<u64, Arc<ConfigVersion>>,
    /// The records that apply has read with [`holdline_model::State::cached`] since their last write.
    pub(super) singletons: BTreeMap<holdline_model::Keyspace, Arc<dyn Any + Send + Sync>>,
}

impl RecordCache {
    /// Loads the cached records of a group.
    pub(super) fn load(engine: &dyn Read, group: GroupId) -> Result<Self, StateError> {
        let mut cache = Self { numbers: NumberCache::load(engine, group)?, ..Self::default() };
        let key = meta::cluster_key(group);
        if let Some(bytes) = engine.get(Table::Meta, &key)? {
            cache.cluster = Some(decode(Table::Meta, &key, &bytes)?);
        }
        let key = meta::registrar_key(group);
        if let Some(bytes) = engine.get(Table::Meta, &key)? {
            cache.totals = decode(Table::Meta, &key, &bytes)?;
        }
        let key = meta::disabled_trunks_key(group);
        if let Some(bytes) = engine.get(Table::Meta, &key)? {
            cache.disabled_trunks = decode(Table::Meta, &key, &bytes)?;
        }
        let key = meta::cdr_retention_key(group);
        if let Some(bytes) = engine.get(Table::Meta, &key)? {
            cache.retention = decode(Table::Meta, &key, &bytes)?;
        }
        let key = meta::format_key(group);
        if let Some(bytes) = engine.get(Table::Meta, &key)? {
            cache.format = decode(Table::Meta, &key, &bytes)?;
        }
        let from = meta::config_key(group, 0);
        let to = meta::config_key(group, u64::MAX);
        scan(engine, Table::Meta, &from, &to, |config: ConfigVersion| {
            cache.configs.insert(config.version, Arc::new(config));
            ControlFlow::Continue(())
        })?;
        let (from, to) = group_range(group);
        scan(engine, Table::Nodes, &from, &to, |node: NodeRecord| {
            cache.nodes.insert(node.node, node);
            ControlFlow::Continue(())
        })?;
        scan(engine, Table::Slots, &from, &to, |slot: SlotRecord| {
            cache.slots.insert(slot.slot, slot);
            ControlFlow::Continue(())
        })?;
        Ok(cache)
    }
}

/// Decodes a stored record.
pub(super) fn decode<T: DeserializeOwned>(
    table: Table,
    key: &[u8],
    value: &[u8],
) -> Result<T, StateError> {
    codec::decode(value).map_err(|cause| StateError::Corrupt { table, key: key.to_vec(), cause })
}

/// Calls `visit` for every record in a range, in key order, until it breaks.
pub(super) fn scan<T: DeserializeOwned>(
    engine: &dyn Read,
    table: Table,
    from: &[u8],
    to: &[u8],
    visit: impl FnMut(T) -> ControlFlow<()>,
) -> Result<(), StateError> {
    scan_by(engine, table, KeyRange { from, to }, |key, value| decode(table, key, value), visit)
}

/// Like [`scan`], with a custom decoder.
pub(super) fn scan_by<T>(
    engine: &dyn Read,
    table: Table,
    range: KeyRange<'_>,
    decode: impl Fn(&[u8], &[u8]) -> Result<T, StateError>,
    mut visit: impl FnMut(T) -> ControlFlow<()>,
) -> Result<(), StateError> {
    let mut failed = None;
    engine.scan(table, range, ScanOrder::Forward, &mut |key, value| match decode(key, value) {
        Ok(record) => visit(record),
        Err(error) => {
            failed = Some(error);
            ControlFlow::Break(())
        }
    })?;
    failed.map_or(Ok(()), Err)
}

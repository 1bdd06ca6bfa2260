//! The tables as apply sees them: the committed state overlaid with the writes of one batch.
//!
//! A batch holds the writes of many commands. Its commit changes only memory (see `checkpoint`).

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;

use bytes::Bytes;
use holdline_codec as codec;
use holdline_limit::{LimitState, LimitTable};
use holdline_model::privacy::CdrErasure;
use holdline_model::{
    Aor, CallId, CallRecord, Cdr, CdrId, CdrRetention, ClusterRecord, ConfigVersion,
    DisabledTrunks, ExpiredCall, Format, HistoryKind, Keyed, KeyedRecords, LocationRecord, Millis,
    NodeId, NodeRecord, RegistrarTotals, SlotId, SlotRecord, State, UserRecord,
};
use serde::Serialize;

use crate::engine::{EngineBatch, ScanOrder, Table};
use crate::key::group_range;
use crate::tables::call_table::{CallWrites, StoredCall};
use crate::tables::keyed::KeyedWrites;
use crate::tables::numbers::NumberWrites;
use crate::tables::registrar::RegistrarWrites;
use crate::tables::shared::StateShared;
use crate::tables::{StateError, calls, cdr_erasures, cdrs, membership_key, meta, nodes, slots};

/// Uncommitted writes on top of the committed state. Dropping the batch without
/// [`StateBatch::commit`] discards them.
#[derive(Debug)]
pub struct StateBatch {
    shared: Arc<StateShared>,
    cluster: Option<ClusterRecord>,
    disabled_trunks: Option<DisabledTrunks>,
    membership: Option<Bytes>,
    nodes: BTreeMap<NodeId, NodeRecord>,
    slots: BTreeMap<SlotId, SlotRecord>,
    calls: CallWrites,
    cdrs: BTreeMap<CdrId, Bytes>,
    retention: Option<CdrRetention>,
    format: Option<Format>,
    /// Configuration versions that were written (`Some`) or deleted (`None`).
    configs: BTreeMap<u64, Option<Arc<ConfigVersion>>>,
    keyed: KeyedWrites,
    /// Stored CDRs before this ID are to be purged.
    purge: Option<CdrId>,
    registrar: RegistrarWrites,
    /// True if this batch has accessed the limits and may have changed them.
    limits_touched: bool,
    commands: u64,
}

impl StateBatch {
    pub(crate) fn new(shared: Arc<StateShared>) -> Self {
        Self {
            shared,
            cluster: None,
            disabled_trunks: None,
            membership: None,
            nodes: BTreeMap::new(),
            slots: BTreeMap::new(),
            calls: CallWrites::default(),
            cdrs: BTreeMap::new(),
            retention: None,
            format: None,
            configs: BTreeMap::new(),
            keyed: KeyedWrites::default(),
            purge: None,
            registrar: RegistrarWrites::default(),
            limits_touched: false,
            commands: 0,
        }
    }

    /// Writes the membership, as encoded by the Raft layer.
    pub fn put_membership(&mut self, membership: &[u8]) {
        self.membership = Some(Bytes::copy_from_slice(membership));
    }

    /// Counts entries and commands that a restart would have to replay until the next checkpoint.
    pub const fn count_commands(&mut self, commands: usize) {
        self.commands += commands as u64;
    }

    /// Atomically commits the batch together with the encoded applied marker. Readers see the
    /// result when this returns, and it becomes durable with the next checkpoint. Blocks on disk I/O
    /// if that is overdue ([`crate::StateStore::is_checkpoint_overdue`]).
    ///
    /// # Errors
    /// All errors are fatal.
    pub fn commit(mut self, applied: &[u8]) -> Result<(), StateError> {
        let shared = Arc::clone(&self.shared);
        shared.checkpoints.wait_for_capacity()?;
        // The limit table is changed in place, so a checkpoint could not tell what is committed.
        let limits =
            if self.limits_touched { shared.limits(LimitTable::take_changes)? } else { Vec::new() };
        if !self.cdrs.is_empty() {
            let written = self.cdrs.values().filter(|value| cdrs::is_cdr(value)).count();
            holdline_metrics::cdrs_written_total().increment(written as u64);
        }
        let numbers = NumberWrites::of(&self.keyed, shared.group)?;
        let erasures = self.keyed.written::<CdrErasure>(shared.group)?;
        let mut batch = self.encode()?;
        self.keyed.move_to(&mut batch);
        let changes_cache = !batch.is_empty();
        // The lock keeps a gap from being filled between these changes and their write.
        let lost: Option<Vec<_>> =
            self.retention.as_ref().map(|retention| retention.lost_ranges().collect());
        let is_affected = self.purge.is_some() || !erasures.is_empty() || lost.is_some();
        let mut held = is_affected.then(|| shared.holdings());
        if let Some((before, held)) = self.purge.zip(held.as_mut()) {
            held.purge(shared.group, before, &mut batch)?;
        }
        if let Some((lost, held)) = lost.as_ref().zip(held.as_mut()) {
            held.reopen(shared.group, lost, &mut batch)?;
        }
        for erasure in erasures.into_iter().filter_map(|(_, erasure)| erasure) {
            if self.purge.is_none_or(|before| before <= erasure.id) {
                erase(&shared, erasure, &mut self.cdrs, &mut batch)?;
            }
        }
        for (id, bytes) in mem::take(&mut self.cdrs) {
            batch.put(Table::Cdrs, cdrs::key(shared.group, id), bytes);
        }
        let mut pending = shared.checkpoints.commit(batch)?;
        let mut table = shared.calls_mut();
        for (call, stored) in mem::take(&mut self.calls).calls {
            let bytes = stored.as_ref().map(|stored| stored.bytes.clone());
            pending.set_call(call, bytes, table.set(call, stored));
        }
        pending.finish(limits, applied, self.commands);
        drop((table, pending, held));
        self.limits_touched = false;
        if changes_cache {
            self.cache(numbers)?;
        }
        // After the cache, so that a read that passes a lost range also finds the record of it.
        if let Some(lost) = lost {
            shared.holdings().set_lost(lost);
        }
        *shared.applied() = Some(applied.to_vec());
        shared.checkpoints.write_out_if_unbuffered()
    }

    fn set_keyed<R: Keyed>(&mut self, key: &[u8], record: Option<&R>) -> Result<(), StateError> {
        if key.is_empty() && self.shared.cache().singletons.contains_key(&R::KEYSPACE) {
            self.shared.cache_mut().singletons.remove(&R::KEYSPACE);
        }
        self.keyed.set(self.shared.group, key, record)
    }

    /// Updates the record cache with the committed writes.
    fn cache(&mut self, numbers: NumberWrites) -> Result<(), StateError> {
        let mut cache = self.shared.cache_mut();
        cache.totals = self.registrar.totals.unwrap_or(cache.totals);
        cache.format = self.format.unwrap_or(cache.format);
        if let Some(disabled) = self.disabled_trunks.take() {
            cache.disabled_trunks = disabled;
        }
        if let Some(retention) = self.retention.take() {
            cache.retention = retention;
        }
        if self.cluster.is_some() {
            cache.cluster = self.cluster.take();
        }
        for (version, written) in mem::take(&mut self.configs) {
            match written {
                Some(config) => cache.configs.insert(version, config),
                None => cache.configs.remove(&version),
            };
        }
        cache.nodes.append(&mut self.nodes);
        cache.slots.append(&mut self.slots);
        cache.numbers.update(numbers)
    }

    /// Encodes the writes, except those of calls, CDRs, limits and keyed records.
    fn encode(&self) -> Result<EngineBatch, StateError> {
        let group = self.shared.group;
        let mut batch = EngineBatch::new();
        for (node, record) in &self.nodes {
            put(&mut batch, Table::Nodes, nodes::key(group, *node), record)?;
        }
        for (slot, record) in &self.slots {
            put(&mut batch, Table::Slots, slots::key(group, *slot), record)?;
        }
        if let Some(before) = self.purge {
            let (from, _) = group_range(group);
            batch.delete_range(Table::Cdrs, from, cdrs::key(group, before));
        }
        self.registrar.encode(&self.shared, self.format()?, &mut batch)?;
        if let Some(record) = &self.cluster {
            put(&mut batch, Table::Meta, meta::cluster_key(group), record)?;
        }
        if let Some(record) = &self.disabled_trunks {
            put(&mut batch, Table::Meta, meta::disabled_trunks_key(group), record)?;
        }
        if let Some(record) = &self.retention {
            put(&mut batch, Table::Meta, meta::cdr_retention_key(group), record)?;
        }
        if let Some(format) = &self.format {
            put(&mut batch, Table::Meta, meta::format_key(group), format)?;
        }
        for (version, written) in &self.configs {
            let key = meta::config_key(group, *version);
            match written {
                Some(config) => put(&mut batch, Table::Meta, key, &**config)?,
                None => batch.delete(Table::Meta, key),
            }
        }
        if let Some(membership) = &self.membership {
            batch.put(Table::Meta, membership_key(group), membership.clone());
        }
        Ok(batch)
    }
}

impl State for StateBatch {
    type Error = StateError;

    fn cluster(&self) -> Result<Option<ClusterRecord>, StateError> {
        Ok(self.cluster.clone().or_else(|| self.shared.cache().cluster.clone()))
    }

    fn put_cluster(&mut self, record: &ClusterRecord) -> Result<(), StateError> {
        self.cluster = Some(record.clone());
        Ok(())
    }

    fn disabled_trunks(&self) -> Result<DisabledTrunks, StateError> {
        let written = self.disabled_trunks.clone();
        Ok(written.unwrap_or_else(|| self.shared.cache().disabled_trunks.clone()))
    }

    fn put_disabled_trunks(&mut self, record: &DisabledTrunks) -> Result<(), StateError> {
        self.disabled_trunks = Some(record.clone());
        Ok(())
    }

    fn config(&self) -> Result<Option<Arc<ConfigVersion>>, StateError> {
        let written = self.configs.values().rev().find_map(Clone::clone);
        Ok(written.or_else(|| self.shared.cache().configs.values().next_back().cloned()))
    }

    fn put_config(&mut self, record: &ConfigVersion) -> Result<(), StateError> {
        self.configs.insert(record.version, Some(Arc::new(record.clone())));
        Ok(())
    }

    fn delete_config(&mut self, version: u64) -> Result<(), StateError> {
        self.configs.insert(version, None);
        Ok(())
    }

    fn keyed<R: Keyed>(&self, key: &[u8]) -> Result<Option<R>, StateError> {
        self.keyed.get(&self.shared, key)
    }

    fn cached<R: Keyed + Default + Send + Sync + 'static>(&self) -> Result<Arc<R>, StateError> {
        let known = self.shared.cache().singletons.get(&R::KEYSPACE).cloned();
        if let Some(known) = known.and_then(|cached| cached.downcast().ok()) {
            return Ok(known);
        }
        let record: Arc<R> = Arc::new(self.keyed(&[])?.unwrap_or_default());
        // This batch may never be committed.
        if !self.keyed.has::<R>(self.shared.group, &[]) {
            self.shared.cache_mut().singletons.insert(R::KEYSPACE, Arc::<R>::clone(&record));
        }
        Ok(record)
    }

    fn scan_keyed<R: Keyed>(
        &self,
        from: &[u8],
        limit: usize,
    ) -> Result<KeyedRecords<R>, StateError> {
        self.keyed.scan(&self.shared, from, ScanOrder::Forward, limit)
    }

    fn put_keyed<R: Keyed>(&mut self, key: &[u8], record: &R) -> Result<(), StateError> {
        self.set_keyed(key, Some(record))
    }

    fn delete_keyed<R: Keyed>(&mut self, key: &[u8]) -> Result<(), StateError> {
        self.set_keyed::<R>(key, None)
    }

    fn node(&self, node: NodeId) -> Result<Option<NodeRecord>, StateError> {
        let written = self.nodes.get(&node).cloned();
        Ok(written.or_else(|| self.shared.cache().nodes.get(&node).cloned()))
    }

    fn nodes(&self) -> Result<Vec<NodeRecord>, StateError> {
        Ok(merge(&self.shared.cache().nodes, &self.nodes))
    }

    fn put_node(&mut self, record: &NodeRecord) -> Result<(), StateError> {
        self.nodes.insert(record.node, record.clone());
        Ok(())
    }

    fn slot(&self, slot: SlotId) -> Result<Option<SlotRecord>, StateError> {
        let written = self.slots.get(&slot).cloned();
        Ok(written.or_else(|| self.shared.cache().slots.get(&slot).cloned()))
    }

    fn slots(&self) -> Result<Vec<SlotRecord>, StateError> {
        Ok(merge(&self.shared.cache().slots, &self.slots))
    }

    fn put_slot(&mut self, record: &SlotRecord) -> Result<(), StateError> {
        self.slots.insert(record.slot, record.clone());
        Ok(())
    }

    fn call(&self, call: CallId) -> Result<Option<CallRecord>, StateError> {
        if let Some(recent) = self.shared.recent().take(call) {
            return Ok(Some(recent));
        }
        let bytes = self.calls.get(&self.shared.calls(), call).map(|stored| stored.bytes.clone());
        bytes.map(|bytes| calls::decode(&calls::key(self.shared.group, call), &bytes)).transpose()
    }

    fn put_call(&mut self, record: CallRecord) -> Result<(), StateError> {
        let bytes = Bytes::from(calls::encode(&record)?);
        let call = record.call;
        self.calls.set(call, Some(StoredCall::new(&record, bytes)));
        self.shared.recent().written(call, Some(record));
        Ok(())
    }

    fn delete_call(&mut self, call: CallId) -> Result<(), StateError> {
        self.calls.set(call, None);
        self.shared.recent().written(call, None);
        Ok(())
    }

    fn expire_calls(
        &mut self,
        up_to: Millis,
        limit: usize,
    ) -> Result<Vec<ExpiredCall>, StateError> {
        let table = self.shared.calls();
        let mut expired = Vec::new();
        while expired.len() < limit
            && let Some((call, stored)) = self.calls.pop_expired(&table, up_to)
            && let Some(tombstone) = stored.tombstone
        {
            let decode = || calls::decode(&calls::key(self.shared.group, call), &stored.bytes);
            let holding = tombstone.has_funds.then(decode).transpose()?.map(Box::new);
            expired.push(ExpiredCall { call, ended_at_index: tombstone.ended_at_index, holding });
        }
        Ok(expired)
    }

    fn put_cdr(&mut self, cdr: &Cdr) -> Result<(), StateError> {
        let bytes = cdrs::encode(HistoryKind::Cdr, cdr)?;
        self.cdrs.insert(cdr.id, bytes.into());
        Ok(())
    }

    fn put_interim(&mut self, record: &Cdr) -> Result<(), StateError> {
        let bytes = cdrs::encode(HistoryKind::Interim, record)?;
        self.cdrs.insert(record.id, bytes.into());
        Ok(())
    }

    fn format(&self) -> Result<Format, StateError> {
        Ok(self.format.unwrap_or_else(|| self.shared.cache().format))
    }

    fn put_format(&mut self, format: Format) -> Result<(), StateError> {
        self.format = Some(format);
        Ok(())
    }

    fn cdr_retention(&self) -> Result<CdrRetention, StateError> {
        Ok(self.retention.clone().unwrap_or_else(|| self.shared.cache().retention.clone()))
    }

    fn put_cdr_retention(&mut self, record: &CdrRetention) -> Result<(), StateError> {
        self.retention = Some(record.clone());
        Ok(())
    }

    fn purge_cdrs(&mut self, before: CdrId) -> Result<(), StateError> {
        self.purge = self.purge.max(Some(before));
        self.cdrs = self.cdrs.split_off(&before);
        Ok(())
    }

    fn user(&self, aor: &Aor) -> Result<Option<UserRecord>, StateError> {
        self.registrar.user(&self.shared, aor)
    }

    fn put_user(&mut self, record: UserRecord) -> Result<(), StateError> {
        self.registrar.users.insert(record.aor.clone(), Some(record));
        Ok(())
    }

    fn delete_user(&mut self, aor: &Aor) -> Result<(), StateError> {
        self.registrar.users.insert(aor.clone(), None);
        Ok(())
    }

    fn location(&self, aor: &Aor) -> Result<Option<LocationRecord>, StateError> {
        self.registrar.location(&self.shared, aor)
    }

    fn put_location(&mut self, record: LocationRecord) -> Result<(), StateError> {
        self.registrar.locations.insert(record.aor.clone(), Some(record));
        Ok(())
    }

    fn delete_location(&mut self, aor: &Aor) -> Result<(), StateError> {
        self.registrar.locations.insert(aor.clone(), None);
        Ok(())
    }

    fn put_binding_end(&mut self, at: Millis, aor: &Aor) -> Result<(), StateError> {
        self.registrar.ends.insert((at, aor.clone()), true);
        Ok(())
    }

    fn delete_binding_end(&mut self, at: Millis, aor: &Aor) -> Result<(), StateError> {
        self.registrar.ends.insert((at, aor.clone()), false);
        Ok(())
    }

    fn ended_bindings(
        &self,
        up_to: Millis,
        limit: usize,
    ) -> Result<Vec<(Millis, Aor)>, StateError> {
        self.registrar.ended(&self.shared, up_to, limit)
    }

    fn registrar_totals(&self) -> Result<RegistrarTotals, StateError> {
        Ok(self.registrar.totals.unwrap_or_else(|| self.shared.cache().totals))
    }

    fn put_registrar_totals(&mut self, totals: RegistrarTotals) -> Result<(), StateError> {
        self.registrar.totals = Some(totals);
        Ok(())
    }
}

impl LimitState for StateBatch {
    fn limits<T>(&mut self, act: impl FnOnce(&mut LimitTable) -> T) -> Result<T, StateError> {
        self.limits_touched = true;
        self.shared.limits(act)
    }
}

impl Drop for StateBatch {
    fn drop(&mut self) {
        if self.limits_touched {
            self.shared.forget_limits();
        }
        if !self.calls.calls.is_empty() {
            self.shared.recent().clear();
        }
    }
}

/// Adds the erased form of a CDR to `written`, if this node has the CDR.
fn erase(
    shared: &StateShared,
    erasure: CdrErasure,
    written: &mut BTreeMap<CdrId, Bytes>,
    batch: &mut EngineBatch,
) -> Result<(), StateError> {
    let engine = shared.engine();
    let group = shared.group;
    let stored = match written.get(&erasure.id) {
        Some(bytes) => Some(bytes.to_vec()),
        None => engine.get(Table::Cdrs, &cdrs::key(group, erasure.id))?,
    };
    if let Some(stored) = stored {
        let erased = cdr_erasures::rewrite(engine, group, erasure, &stored, batch)?;
        written.insert(erasure.id, erased.into());
    }
    Ok(())
}

pub(super) fn put<T: Serialize>(
    batch: &mut EngineBatch,
    table: Table,
    key: impl Into<Vec<u8>>,
    record: &T,
) -> Result<(), StateError> {
    batch.put(table, key, encode(table, record)?);
    Ok(())
}

pub(super) fn encode<T: Serialize>(table: Table, record: &T) -> Result<Vec<u8>, StateError> {
    codec::encode(record).map_err(|cause| StateError::Encode { table, cause })
}

/// Returns the values of both maps in key order. Values in `over` take precedence.
fn merge<K: Ord, V: Clone>(under: &BTreeMap<K, V>, over: &BTreeMap<K, V>) -> Vec<V> {
    if over.is_empty() {
        return under.values().cloned().collect();
    }
    let mut all: BTreeMap<&K, &V> = under.iter().collect();
    all.extend(over);
    all.into_values().cloned().collect()
}

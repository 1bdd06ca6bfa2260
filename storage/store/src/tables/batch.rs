//! The tables as apply sees them: the committed state overlaid with the writes of one batch.
//!
//! A batch holds the writes of many commands. Records stay decoded until they are written, so a
//! record that changes several times is encoded only once.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use holdline_codec as codec;
use holdline_limit::{LimitState, LimitTable};
use holdline_model::privacy::CdrErasure;
use holdline_model::{
    Aor, CallId, CallRecord, Cdr, CdrId, CdrRetention, ClusterRecord, ConfigVersion,
    DisabledTrunks, Format, Keyed, KeyedRecords, LocationRecord, Millis, NodeId, NodeRecord,
    RegistrarTotals, SlotId, SlotRecord, State, UserRecord,
};
use serde::Serialize;

use crate::engine::{EngineBatch, KeyRange, ScanOrder, Table};
use crate::key::group_range;
use crate::tables::keyed::KeyedWrites;
use crate::tables::numbers::NumberWrites;
use crate::tables::reader::read_written_call;
use crate::tables::registrar::RegistrarWrites;
use crate::tables::shared::StateShared;
use crate::tables::unwritten::BatchWrites;
use crate::tables::{StateError, cdr_erasures, cdrs, expiry, membership_key, meta, nodes, slots};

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
    /// Writes that may be buffered after the commit.
    writes: BatchWrites,
    retention: Option<CdrRetention>,
    format: Option<Format>,
    /// Configuration versions that were written (`Some`) or deleted (`None`).
    configs: BTreeMap<u64, Option<Arc<ConfigVersion>>>,
    keyed: KeyedWrites,
    /// Stored CDRs before this ID are to be purged.
    purge: Option<CdrId>,
    /// A lower bound for the stored expiry entries, found by the first scan.
    first_expiry: OnceLock<(Millis, CallId)>,
    registrar: RegistrarWrites,
    /// True if this batch has accessed the limits and may have changed them.
    limits_touched: bool,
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
            writes: BatchWrites::default(),
            retention: None,
            format: None,
            configs: BTreeMap::new(),
            keyed: KeyedWrites::default(),
            purge: None,
            first_expiry: OnceLock::new(),
            registrar: RegistrarWrites::default(),
            limits_touched: false,
        }
    }

    /// Writes the membership, as encoded by the Raft layer.
    pub fn put_membership(&mut self, membership: &[u8]) {
        self.membership = Some(Bytes::copy_from_slice(membership));
    }

    /// Atomically commits the batch together with the encoded applied marker. Readers see the
    /// result when this returns, and it becomes durable with the next state flush.
    ///
    /// # Errors
    /// All errors are fatal. After [`StateError::Engine`] it is unknown whether the batch was
    /// written.
    pub fn commit(mut self, applied: &[u8]) -> Result<(), StateError> {
        if self.limits_touched {
            self.writes.limits =
                self.shared.limits(LimitTable::take_changes)?.into_iter().collect();
        }
        holdline_metrics::cdrs_written_total().increment(self.writes.cdrs.len() as u64);
        self.move_floor();
        self.writes.keyed = std::mem::take(&mut self.keyed.buffered);
        let mut urgent = self.urgent()?;
        let erasures = self.keyed.written::<CdrErasure>(self.shared.group)?;
        // The lock keeps a gap from being filled between these changes and their write.
        let mut held =
            (self.purge.is_some() || !erasures.is_empty()).then(|| self.shared.holdings());
        if let Some((before, held)) = self.purge.zip(held.as_mut()) {
            held.purge(self.shared.group, before, &mut urgent)?;
        }
        for erasure in erasures.into_iter().filter_map(|(_, erasure)| erasure) {
            if self.purge.is_none_or(|before| before <= erasure.id) {
                erase(&self.shared, erasure, &mut self.writes, &mut urgent)?;
            }
        }
        let is_urgent = !urgent.is_empty();
        let mut unwritten = self.shared.unwritten();
        unwritten.check()?;
        if let Some(before) = self.purge {
            unwritten.purge(before);
        }
        unwritten.add(std::mem::take(&mut self.writes), applied);
        if is_urgent || unwritten.is_full() {
            self.shared.write(&mut unwritten, urgent)?;
        }
        drop((unwritten, held));
        self.limits_touched = false;
        let lost = self.retention.as_ref().map(|retention| retention.lost_ranges().collect());
        if is_urgent {
            self.cache()?;
        }
        // After the cache, so that a read that passes a lost range also finds the record of it.
        if let Some(lost) = lost {
            self.shared.holdings().set_lost(lost);
        }
        *self.shared.applied() = Some(applied.to_vec());
        Ok(())
    }

    fn set_keyed<R: Keyed>(&mut self, key: &[u8], record: Option<&R>) -> Result<(), StateError> {
        if key.is_empty() && self.shared.cache().singletons.contains_key(&R::KEYSPACE) {
            self.shared.cache_mut().singletons.remove(&R::KEYSPACE);
        }
        self.keyed.set(self.shared.group, key, record)
    }

    /// Updates the record cache with the committed writes.
    fn cache(&mut self) -> Result<(), StateError> {
        let numbers = NumberWrites::of(&self.keyed, self.shared.group)?;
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
        for (version, written) in std::mem::take(&mut self.configs) {
            match written {
                Some(config) => cache.configs.insert(version, config),
                None => cache.configs.remove(&version),
            };
        }
        cache.nodes.append(&mut self.nodes);
        cache.slots.append(&mut self.slots);
        cache.numbers.update(numbers)
    }

    /// Updates the expiry floor. This must precede the write, so that a concurrent reader cannot
    /// skip a new entry.
    fn move_floor(&self) {
        let added = self
            .writes
            .expiry
            .iter()
            .filter(|(_, present)| **present)
            .map(|(entry, _)| *entry)
            .min();
        if self.first_expiry.get().is_none() && added.is_none() {
            return;
        }
        let mut floor = self.shared.floor();
        if let Some(first) = self.first_expiry.get() {
            floor.raise(*first);
        }
        if let Some(added) = added {
            floor.lower(added);
        }
    }

    /// Encodes the writes that cannot be buffered, because readers get them from the cache or
    /// directly from the engine.
    fn urgent(&self) -> Result<EngineBatch, StateError> {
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
        self.keyed.encode(&mut batch);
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
        if let Some(written) = self.writes.calls.get(&call) {
            return Ok(written.as_deref().cloned());
        }
        if let Some(unwritten) = self.shared.unwritten().call(call) {
            return Ok(unwritten.cloned());
        }
        match self.shared.recent().take(call) {
            Some(recent) => Ok(Some(*recent)),
            None => read_written_call(&self.shared, call),
        }
    }

    fn put_call(&mut self, record: CallRecord) -> Result<(), StateError> {
        self.writes.calls.insert(record.call, Some(Box::new(record)));
        Ok(())
    }

    fn delete_call(&mut self, call: CallId) -> Result<(), StateError> {
        self.writes.calls.insert(call, None);
        Ok(())
    }

    fn put_cdr(&mut self, cdr: &Cdr) -> Result<(), StateError> {
        let bytes = cdrs::encode(cdr)?;
        self.writes.cdrs.insert(cdr.id, bytes.into());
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
        self.writes.cdrs = self.writes.cdrs.split_off(&before);
        Ok(())
    }

    fn put_expiry(&mut self, at: Millis, call: CallId) -> Result<(), StateError> {
        self.writes.expiry.insert((at, call), true);
        Ok(())
    }

    fn delete_expiry(&mut self, at: Millis, call: CallId) -> Result<(), StateError> {
        self.writes.expiry.insert((at, call), false);
        Ok(())
    }

    fn expired(&self, up_to: Millis, limit: usize) -> Result<Vec<(Millis, CallId)>, StateError> {
        let stored = self.stored_expiry(up_to, limit)?;
        let added =
            self.writes.expiry.iter().filter(|((at, _), present)| **present && *at <= up_to);
        let mut entries: Vec<_> =
            stored.into_iter().chain(added.map(|(entry, _)| *entry)).collect();
        entries.sort_unstable();
        entries.dedup();
        entries.truncate(limit);
        Ok(entries)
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
    }
}

impl StateBatch {
    /// Returns the first `limit` stored expiry entries that this batch does not delete.
    fn stored_expiry(
        &self,
        up_to: Millis,
        limit: usize,
    ) -> Result<Vec<(Millis, CallId)>, StateError> {
        let from = self.shared.floor().key(self.shared.group);
        let to = expiry::end(self.shared.group, up_to);
        if *from >= *to {
            return Ok(Vec::new());
        }
        let mut entries = Vec::new();
        let mut malformed = None;
        let mut first = None;
        let range = KeyRange { from: &from, to: &to };
        let engine = self.shared.engine()?;
        engine.scan(Table::Expiry, range, ScanOrder::Forward, &mut |key, _| {
            let Some(entry) = expiry::parse(key) else {
                malformed = Some(key.to_vec());
                return ControlFlow::Break(());
            };
            first.get_or_insert(entry);
            if entries.len() == limit {
                return ControlFlow::Break(());
            }
            if self.writes.expiry.get(&entry) != Some(&false) {
                entries.push(entry);
            }
            ControlFlow::Continue(())
        })?;
        if malformed.is_none() {
            self.first_expiry.get_or_init(|| first.unwrap_or_else(|| expiry::after(up_to)));
        }
        let table = Table::Expiry;
        malformed.map_or(Ok(entries), |key| Err(StateError::MalformedKey { table, key }))
    }
}

/// Adds the erased form of a CDR to `writes`, if this node has the CDR.
fn erase(
    shared: &StateShared,
    erasure: CdrErasure,
    writes: &mut BatchWrites,
    urgent: &mut EngineBatch,
) -> Result<(), StateError> {
    let engine = shared.engine()?;
    let group = shared.group;
    let stored = match writes.cdrs.get(&erasure.id) {
        Some(written) => Some(written.to_vec()),
        None => engine.get(Table::Cdrs, &cdrs::key(group, erasure.id))?,
    };
    if let Some(stored) = stored {
        let erased = cdr_erasures::rewrite(engine, group, erasure, &stored, urgent)?;
        writes.cdrs.insert(erasure.id, erased.into());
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

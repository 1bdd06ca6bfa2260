//! Read access to the state outside apply, for takeovers, the API and health checks.

use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};
use std::sync::Arc;

use bytes::Bytes;
use holdline_limit::{LimitTable, TokenIndex};
use holdline_model::access::{ApiToken, Sha256Hash};
use holdline_model::number::NumberTable;
use holdline_model::privacy::CdrErasure;
use holdline_model::tenant::{TenantIndex, TenantRecord};
use holdline_model::{
    Aor, CallId, CallRecord, CdrCutoff, CdrId, CdrRetention, ClusterRecord, ConfigVersion,
    DisabledTrunks, Format, IdentifierKey, Keyed, KeyedRecords, LocationRecord, Millis, Name,
    NodeId, NodeRecord, RegistrarTotals, SlotId, SlotRecord, State as _, UserRecord,
};

use crate::engine::{KeyRange, ScanOrder, Table};
use crate::key::group_range;
use crate::log::SpoolKind;
use crate::tables::cache::scan_by;
use crate::tables::cdr_gaps::{self, CdrBatch, CdrBatchError, CdrRange};
use crate::tables::cdr_purge::{self, PurgedSpace};
use crate::tables::keyed::KeyedWrites;
use crate::tables::query::{CallPage, CdrPage, CdrQuery, LocationPage, UserPage};
use crate::tables::registrar::{read_location, read_user};
use crate::tables::shared::StateShared;
use crate::tables::{
    AuditSpool, CallCounts, CdrReadError, CdrSpool, IndexBacklog, IndexState, OldestCdrs,
    RollupTable, StateBatch, StateError, calls, cdr_index, locations, users,
};

/// The number of calls that a reader copies at a time, while apply waits.
const CALLS_PER_STEP: usize = 1_024;

/// Reads the last committed state of one group. Cheap to clone.
///
/// Each method sees a consistent state of one table, except that a long list of calls is read in
/// several steps. The cluster, nodes, slots and calls are in memory. Methods that read other tables
/// may block on disk I/O.
#[derive(Clone, Debug)]
pub struct StateReader {
    pub(crate) shared: Arc<StateShared>,
}

impl StateReader {
    pub(crate) fn new(shared: Arc<StateShared>) -> Self {
        Self { shared }
    }

    /// Returns the applied marker, or `None` before the first entry. All entries up to it are
    /// visible to this reader.
    #[must_use]
    pub fn applied(&self) -> Option<Vec<u8>> {
        self.shared.applied().clone()
    }

    /// Returns the cluster record, or `None` before the cluster is formed.
    #[must_use]
    pub fn cluster(&self) -> Option<ClusterRecord> {
        self.shared.cache().cluster.clone()
    }

    /// Returns the trunks that an operator has disabled.
    #[must_use]
    pub fn disabled_trunks(&self) -> DisabledTrunks {
        self.shared.cache().disabled_trunks.clone()
    }

    #[must_use]
    pub fn node(&self, node: NodeId) -> Option<NodeRecord> {
        self.shared.cache().nodes.get(&node).cloned()
    }

    /// Returns all nodes, ordered by ID.
    #[must_use]
    pub fn nodes(&self) -> Vec<NodeRecord> {
        self.shared.cache().nodes.values().cloned().collect()
    }

    #[must_use]
    pub fn slot(&self, slot: SlotId) -> Option<SlotRecord> {
        self.shared.cache().slots.get(&slot).cloned()
    }

    /// Returns all slots, ordered by ID.
    #[must_use]
    pub fn slots(&self) -> Vec<SlotRecord> {
        self.shared.cache().slots.values().cloned().collect()
    }

    /// Runs `look` on the limit table. It must be brief, because it blocks apply.
    pub fn limits<T>(&self, look: impl FnOnce(&LimitTable) -> T) -> Result<T, StateError> {
        self.shared.limits(|table| look(table))
    }

    /// Returns an active call, or a tombstone that has not expired.
    pub fn call(&self, call: CallId) -> Result<Option<CallRecord>, StateError> {
        self.encoded_call(call).map(|bytes| self.decode_call(call, &bytes)).transpose()
    }

    /// Returns a call as [`holdline_codec::encode`] encodes it. The bytes are shared, not copied.
    #[must_use]
    pub fn encoded_call(&self, call: CallId) -> Option<Bytes> {
        self.shared.calls().get(call).map(|stored| stored.bytes.clone())
    }

    /// Returns the encoded calls of a slot, including tombstones, ordered by ID.
    #[must_use]
    pub fn encoded_calls_of_slot(&self, slot: SlotId) -> Vec<Bytes> {
        let start = Bound::Included(CallId { slot, nonce: 0 });
        self.encoded_calls(start, Some(slot)).map(|(_, bytes)| bytes).collect()
    }

    /// Calls `visit` for each call in a slot, including tombstones, in ID order, until it breaks.
    pub fn for_each_call(
        &self,
        slot: SlotId,
        mut visit: impl FnMut(CallRecord) -> ControlFlow<()>,
    ) -> Result<(), StateError> {
        let start = Bound::Included(CallId { slot, nonce: 0 });
        for (call, bytes) in self.encoded_calls(start, Some(slot)) {
            if visit(self.decode_call(call, &bytes)?).is_break() {
                break;
            }
        }
        Ok(())
    }

    /// Iterates over the calls from `start` on, and only over those of `slot` if given.
    fn encoded_calls(
        &self,
        mut start: Bound<CallId>,
        slot: Option<SlotId>,
    ) -> impl Iterator<Item = (CallId, Bytes)> {
        let step = move || {
            let page = self.shared.calls().page(start, slot, CALLS_PER_STEP);
            let (last, _) = page.last()?;
            start = Bound::Excluded(*last);
            Some(page)
        };
        std::iter::from_fn(step).flatten()
    }

    fn decode_call(&self, call: CallId, bytes: &[u8]) -> Result<CallRecord, StateError> {
        calls::decode(&calls::key(self.shared.group, call), bytes)
    }

    /// Returns all calls in a slot, including tombstones, ordered by ID.
    pub fn calls_of_slot(&self, slot: SlotId) -> Result<Vec<CallRecord>, StateError> {
        let mut calls = Vec::new();
        self.for_each_call(slot, |call| {
            calls.push(call);
            ControlFlow::Continue(())
        })?;
        Ok(calls)
    }

    /// Returns the subscriptions and other requests outside a call in a slot, ordered by ID.
    pub fn standalone_of_slot(
        &self,
        slot: SlotId,
    ) -> Result<Vec<holdline_model::StandaloneRecord>, StateError> {
        let keyspace =
            super::meta::keyspace(self.shared.group, holdline_model::Keyspace::Standalone as u8);
        let from = keyspace.u16(slot.0).to_vec();
        let to = crate::key::after_prefix(&from);
        let mut records = Vec::new();
        super::cache::scan(self.shared.engine(), Table::Meta, &from, &to, |record| {
            records.push(record);
            ControlFlow::Continue(())
        })?;
        Ok(records)
    }

    /// Returns up to `limit` calls after the ID `after`, including tombstones, ordered by ID.
    pub fn calls(&self, after: Option<CallId>, limit: usize) -> Result<CallPage, StateError> {
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        let mut page = CallPage::default();
        for (call, bytes) in self.encoded_calls(start, None) {
            if page.calls.len() == limit {
                page.next = page.calls.last().map(|last| last.call).or(after);
                break;
            }
            page.calls.push(self.decode_call(call, &bytes)?);
        }
        Ok(page)
    }

    /// Returns a page of CDRs in log order.
    ///
    /// # Errors
    /// [`CdrReadError`] if the page would start with missing or purged CDRs.
    pub fn cdrs(&self, query: &CdrQuery) -> Result<CdrPage, CdrReadError> {
        cdr_index::search(&self.shared, query)
    }

    /// Returns the ranges of CDRs that are missing on this node, in order, except those that the
    /// cluster has lost. During a snapshot installation, that is [`CdrRange::ALL`].
    #[must_use]
    pub fn cdr_gaps(&self) -> Vec<CdrRange> {
        self.shared.holdings().gaps()
    }

    /// Returns true if this node has applied an entry and has fetched and indexed its CDRs.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        let has_state = self.shared.applied().is_some();
        let is_indexed = self.shared.holdings().is_indexed;
        // Indexing stops at CDRs that are awaited, possibly for days.
        let only_awaits = || !self.cdr_gaps().is_empty() && self.cdr_gaps_to_fetch().is_empty();
        has_state && (is_indexed || only_awaits())
    }

    /// Reads about `max_bytes` of CDRs from the start of a range, for a node that is missing them.
    /// Returns `None` if the first one is missing, purged or not yet applied here.
    pub fn cdr_batch(
        &self,
        wanted: CdrRange,
        max_bytes: usize,
    ) -> Result<Option<CdrBatch>, StateError> {
        cdr_gaps::read(&self.shared, wanted, max_bytes)
    }

    /// Fills a part of a gap with CDRs from another node. Intended for a single background task.
    ///
    /// # Errors
    /// After [`CdrBatchError::Corrupt`] nothing was written.
    pub fn fill_cdr_gap(&self, batch: &CdrBatch) -> Result<(), CdrBatchError> {
        cdr_gaps::fill(&self.shared, batch)
    }

    /// Makes the fetches and purges of CDRs durable, like [`crate::StateStore::flush`]. It must not
    /// run at a low priority.
    pub fn flush_cdrs(&self) -> Result<(), StateError> {
        self.shared.checkpoints.flush()
    }

    /// Returns the cluster's storage format.
    #[must_use]
    pub fn format(&self) -> Format {
        self.shared.cache().format
    }

    /// Returns the key that signs call identifiers, or `None` before the cluster is formed.
    #[must_use]
    pub fn identifier_key(&self) -> Option<IdentifierKey> {
        self.shared.cache().cluster.as_ref().map(|cluster| cluster.identifier_key)
    }

    /// Returns the newest version of the cluster configuration, if there is one.
    #[must_use]
    pub fn config(&self) -> Option<Arc<ConfigVersion>> {
        self.shared.cache().configs.values().next_back().cloned()
    }

    /// Returns the number table, which is in memory.
    #[must_use]
    pub fn numbers(&self) -> Arc<NumberTable> {
        Arc::clone(&self.shared.cache().numbers.table)
    }

    /// Returns the retained configuration versions, oldest first.
    #[must_use]
    pub fn configs(&self) -> Vec<Arc<ConfigVersion>> {
        self.shared.cache().configs.values().cloned().collect()
    }

    /// Returns the record of type `R` with the given key. Like the scans, it may block on disk I/O.
    pub fn keyed<R: Keyed>(&self, key: &[u8]) -> Result<Option<R>, StateError> {
        KeyedWrites::default().get(&self.shared, key)
    }

    /// Returns the row of a tenant, even if the document overrides it.
    pub fn tenant(&self, name: &Name) -> Result<Option<TenantRecord>, StateError> {
        self.keyed(name.as_bytes())
    }

    /// Returns the revision of the rows, and the unfinished imports.
    pub fn tenant_index(&self) -> Result<TenantIndex, StateError> {
        Ok(self.keyed(&[])?.unwrap_or_default())
    }

    /// Returns the tokens and sessions of a tenant, or those for all tenants, in name order.
    pub fn tokens_of(&self, tenant: Option<&Name>) -> Result<Vec<ApiToken>, StateError> {
        self.tokens(|index| index.of(tenant).collect())
    }

    /// Returns all single sign-on sessions.
    pub fn sessions(&self) -> Result<Vec<ApiToken>, StateError> {
        self.tokens(|index| index.sessions().collect())
    }

    fn tokens(
        &self,
        select: impl FnOnce(&TokenIndex) -> Vec<Sha256Hash>,
    ) -> Result<Vec<ApiToken>, StateError> {
        let digests = self.limits(|table| select(table.tokens()))?;
        digests.iter().filter_map(|digest| self.keyed::<ApiToken>(digest).transpose()).collect()
    }

    /// Returns whether a number has been erased from an ended call. Its tombstone must
    /// still absorb retransmissions, but must no longer be shown or traced.
    pub fn is_erased(&self, call: &CallRecord) -> Result<bool, StateError> {
        let Some(end) = &call.end else { return Ok(false) };
        Ok(self.keyed::<CdrErasure>(&CdrErasure::key(end.cdr))?.is_some())
    }

    /// Returns the first `limit` records of type `R` with keys at or after `from`.
    pub fn scan_keyed<R: Keyed>(
        &self,
        from: &[u8],
        limit: usize,
    ) -> Result<KeyedRecords<R>, StateError> {
        KeyedWrites::default().scan(&self.shared, from, ScanOrder::Forward, limit)
    }

    /// Returns the last `limit` records of type `R` with keys before `to`, in descending order.
    pub fn scan_keyed_back<R: Keyed>(
        &self,
        to: &[u8],
        limit: usize,
    ) -> Result<KeyedRecords<R>, StateError> {
        KeyedWrites::default().scan(&self.shared, to, ScanOrder::Backward, limit)
    }

    /// Opens this node's audit spool. Only one may be open at a time. Blocks on disk I/O.
    pub fn audit_spool(&self) -> Result<AuditSpool, StateError> {
        AuditSpool::open(Arc::clone(&self.shared), SpoolKind::Audit)
    }

    /// Opens this node's spool of CDRs. Only one may be open at a time. Blocks on disk I/O.
    pub fn cdr_spool(&self) -> Result<CdrSpool, StateError> {
        CdrSpool::open(Arc::clone(&self.shared), SpoolKind::Cdrs)
    }

    /// Returns this node's CDR rollups.
    #[must_use]
    pub fn rollups(&self) -> RollupTable {
        RollupTable { shared: Arc::clone(&self.shared) }
    }

    #[must_use]
    pub fn cdr_retention(&self) -> CdrRetention {
        self.shared.cache().retention.clone()
    }

    /// Finds the oldest CDRs whose calls ended before `cutoff`. Stops after `last`, at the first
    /// gap unless `over_gaps` is set, and when it has read `limit` CDRs. Most are not read.
    pub fn oldest_cdrs(
        &self,
        cutoff: CdrCutoff,
        last: Option<CdrId>,
        limit: usize,
        over_gaps: bool,
    ) -> Result<OldestCdrs, StateError> {
        cdr_index::oldest(&self.shared, cutoff, last, limit, over_gaps)
    }

    /// Indexes up to `limit` more CDRs. A single background task calls this repeatedly. Queries
    /// scan the CDRs that are not indexed yet.
    pub fn index_cdrs(&self, limit: usize) -> Result<IndexState, StateError> {
        cdr_index::index(&self.shared, limit)
    }

    /// Stages the sorted index entries of up to `limit` CDRs without blocking apply, or none while
    /// the engine is behind on compaction. Uses about 350 bytes of memory per CDR. Must run on the
    /// indexing task.
    pub fn sort_cdr_backlog(&self, limit: usize) -> Result<IndexBacklog, StateError> {
        cdr_index::sort_backlog(&self.shared, limit)
    }

    /// Ingests the most recently staged backlog, unless its CDRs have been purged or replaced
    /// since. Commits wait for one sync.
    pub fn index_cdr_backlog(&self, backlog: IndexBacklog) -> Result<IndexState, StateError> {
        cdr_index::ingest(&self.shared, backlog)
    }

    /// Returns how much disk space purged CDRs still take.
    pub fn purged_space(&self) -> Result<PurgedSpace, StateError> {
        cdr_purge::space(&self.shared)
    }

    /// Makes the purges so far durable, and returns their floor for the following three steps. It
    /// writes a checkpoint, so it must not run at a low priority.
    pub fn flush_purge(&self) -> Result<CdrId, StateError> {
        cdr_purge::flush(&self.shared)
    }

    /// Unlinks the files that hold only CDRs before `floor`, or their index entries. Returns false
    /// if that has to be repeated, because a backup or a snapshot is reading the database.
    pub fn drop_cdr_files(&self, floor: CdrId) -> Result<bool, StateError> {
        cdr_purge::drop_files(&self.shared, floor)
    }

    /// Rewrites the files that still hold CDRs before `floor`, and `with_index` the index segment
    /// that contains it. The work is bounded, and blocks no other reads or writes.
    pub fn compact_cdrs(&self, floor: CdrId, with_index: bool) -> Result<(), StateError> {
        cdr_purge::compact(&self.shared, floor, with_index)
    }

    /// Sets [`PurgedSpace::freed_before`]. If a crash loses that, the steps are merely repeated.
    pub fn finish_purge(&self, floor: CdrId) -> Result<(), StateError> {
        cdr_purge::finish(&self.shared, floor)
    }

    pub fn user(&self, aor: &Aor) -> Result<Option<UserRecord>, StateError> {
        read_user(&self.shared, aor)
    }

    /// Returns up to `limit` users after `after`, ordered by address of record.
    pub fn users(&self, after: Option<&Aor>, limit: usize) -> Result<UserPage, StateError> {
        let (from, to) = group_range(self.shared.group);
        let from = after.map_or(from, |aor| successor(&users::key(self.shared.group, aor)));
        let mut page = UserPage::default();
        let engine = self.shared.engine();
        let range = KeyRange { from: &from, to: &to };
        scan_by(engine, Table::Users, range, users::decode, |user| {
            if page.users.len() == limit {
                page.next = page.users.last().map(|last| last.aor.clone());
                return ControlFlow::Break(());
            }
            page.users.push(user);
            ControlFlow::Continue(())
        })?;
        Ok(page)
    }

    /// Returns the bindings of an address of record, including expired ones that have not been
    /// swept.
    pub fn location(&self, aor: &Aor) -> Result<Option<LocationRecord>, StateError> {
        read_location(&self.shared, aor)
    }

    /// Returns the bindings of up to `limit` addresses of record after `after`.
    pub fn locations(&self, after: Option<&Aor>, limit: usize) -> Result<LocationPage, StateError> {
        let (from, to) = group_range(self.shared.group);
        let from = after.map_or(from, |aor| successor(&locations::key(self.shared.group, aor)));
        let mut page = LocationPage::default();
        let engine = self.shared.engine();
        let range = KeyRange { from: &from, to: &to };
        scan_by(engine, Table::Locations, range, locations::decode, |location: LocationRecord| {
            if page.locations.len() == limit {
                page.next = page.locations.last().map(|last| last.aor.clone());
                return ControlFlow::Break(());
            }
            page.locations.push(location);
            ControlFlow::Continue(())
        })?;
        Ok(page)
    }

    /// Returns the number of users and bindings.
    #[must_use]
    pub fn registrar_totals(&self) -> RegistrarTotals {
        self.shared.cache().totals
    }

    /// Returns true if any binding that has expired by `now` has not been swept.
    pub fn has_ended_bindings(&self, now: Millis) -> Result<bool, StateError> {
        Ok(!StateBatch::new(Arc::clone(&self.shared)).ended_bindings(now, 1)?.is_empty())
    }

    /// Returns true if any tombstone has expired by `now`.
    #[must_use]
    pub fn has_expired(&self, now: Millis) -> bool {
        self.shared.calls().has_expired(now)
    }

    /// Returns the number of calls in each slot that has any.
    pub fn count_calls(&self) -> Result<BTreeMap<SlotId, CallCounts>, StateError> {
        Ok(self.shared.calls().counts())
    }
}

/// Returns the smallest key after `key`.
fn successor(key: &[u8]) -> Vec<u8> {
    let mut next = Vec::with_capacity(key.len() + 1);
    next.extend_from_slice(key);
    next.push(0);
    next
}

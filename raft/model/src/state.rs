//! The interface through which `apply` reads and writes the replicated tables. Storage implements
//! it on an engine, and tests implement it on maps. Reads see earlier writes of the same batch.

use std::sync::Arc;

use crate::{
    Aor, CallId, CallRecord, Cdr, CdrId, CdrRetention, ClusterRecord, ConfigVersion,
    DisabledTrunks, Format, Keyed, KeyedRecords, LocationRecord, Millis, NodeId, NodeRecord,
    RegistrarTotals, SlotId, SlotRecord, UserRecord,
};

/// A tombstone that [`State::expire_calls`] has removed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExpiredCall {
    pub call: CallId,
    /// The index of the log entry that ended the call.
    pub ended_at_index: u64,
    /// The record, if it has [`CallRecord::funds`]. Storage need not decode the others.
    pub holding: Option<Box<CallRecord>>,
}

/// The tables of one Raft group.
///
/// Every error is fatal to the node, because it means that the disk or the stored data is bad. An
/// invalid command yields a [`crate::Rejection`] instead.
pub trait State {
    /// A failure to read or write a table.
    type Error: std::error::Error + Send + Sync + 'static;

    /// Returns the cluster record, or `None` before the cluster is formed.
    fn cluster(&self) -> Result<Option<ClusterRecord>, Self::Error>;
    /// Writes the cluster record.
    fn put_cluster(&mut self, record: &ClusterRecord) -> Result<(), Self::Error>;

    /// Returns the cluster's format, which is [`Format::OLDEST`] until the first upgrade.
    fn format(&self) -> Result<Format, Self::Error>;
    /// Writes the cluster's format.
    fn put_format(&mut self, format: Format) -> Result<(), Self::Error>;

    fn disabled_trunks(&self) -> Result<DisabledTrunks, Self::Error>;
    /// Writes the disabled trunks.
    fn put_disabled_trunks(&mut self, record: &DisabledTrunks) -> Result<(), Self::Error>;

    /// Returns the newest version of the cluster configuration, if there is one.
    fn config(&self) -> Result<Option<Arc<ConfigVersion>>, Self::Error>;
    /// Writes a configuration version.
    fn put_config(&mut self, record: &ConfigVersion) -> Result<(), Self::Error>;
    /// Removes a configuration version.
    fn delete_config(&mut self, version: u64) -> Result<(), Self::Error>;

    /// Returns the record of this type under a key.
    fn keyed<R: Keyed>(&self, key: &[u8]) -> Result<Option<R>, Self::Error>;
    /// Returns the record of this type under the empty key, or its default. Storage keeps it
    /// decoded in memory, so every call can afford to read it.
    fn cached<R: Keyed + Default + Send + Sync + 'static>(&self) -> Result<Arc<R>, Self::Error> {
        Ok(Arc::new(self.keyed(&[])?.unwrap_or_default()))
    }
    /// Returns up to `limit` records of this type, in key order, starting at the key `from`.
    fn scan_keyed<R: Keyed>(
        &self,
        from: &[u8],
        limit: usize,
    ) -> Result<KeyedRecords<R>, Self::Error>;
    /// Writes a record under a key.
    fn put_keyed<R: Keyed>(&mut self, key: &[u8], record: &R) -> Result<(), Self::Error>;
    /// Removes the record of this type under a key, if there is one.
    fn delete_keyed<R: Keyed>(&mut self, key: &[u8]) -> Result<(), Self::Error>;

    fn node(&self, node: NodeId) -> Result<Option<NodeRecord>, Self::Error>;
    /// Returns all nodes, ordered by ID.
    fn nodes(&self) -> Result<Vec<NodeRecord>, Self::Error>;
    /// Writes a node.
    fn put_node(&mut self, record: &NodeRecord) -> Result<(), Self::Error>;

    fn slot(&self, slot: SlotId) -> Result<Option<SlotRecord>, Self::Error>;
    /// Returns all slots, ordered by ID.
    fn slots(&self) -> Result<Vec<SlotRecord>, Self::Error>;
    /// Writes a slot.
    fn put_slot(&mut self, record: &SlotRecord) -> Result<(), Self::Error>;

    /// Returns an active call or a tombstone.
    fn call(&self, call: CallId) -> Result<Option<CallRecord>, Self::Error>;
    /// Writes a call.
    fn put_call(&mut self, record: CallRecord) -> Result<(), Self::Error>;
    /// Removes a call.
    fn delete_call(&mut self, call: CallId) -> Result<(), Self::Error>;
    /// Removes and returns up to `limit` tombstones that expire at or before `up_to`, ordered by
    /// expiry and then by ID. A tombstone expires at [`CallRecord::expires_at`].
    fn expire_calls(
        &mut self,
        up_to: Millis,
        limit: usize,
    ) -> Result<Vec<ExpiredCall>, Self::Error>;

    /// Adds a CDR.
    fn put_cdr(&mut self, cdr: &Cdr) -> Result<(), Self::Error>;

    /// Appends an interim record, which is purged with the CDRs. No CDR may have the same ID.
    fn put_interim(&mut self, record: &Cdr) -> Result<(), Self::Error>;
    /// Returns the retention state of CDRs.
    fn cdr_retention(&self) -> Result<CdrRetention, Self::Error>;
    /// Writes the retention state of CDRs.
    fn put_cdr_retention(&mut self, record: &CdrRetention) -> Result<(), Self::Error>;
    /// Removes all CDRs before this ID.
    fn purge_cdrs(&mut self, before: CdrId) -> Result<(), Self::Error>;

    fn user(&self, aor: &Aor) -> Result<Option<UserRecord>, Self::Error>;
    /// Writes a user.
    fn put_user(&mut self, record: UserRecord) -> Result<(), Self::Error>;
    /// Removes a user.
    fn delete_user(&mut self, aor: &Aor) -> Result<(), Self::Error>;

    /// Returns the bindings of an address of record.
    fn location(&self, aor: &Aor) -> Result<Option<LocationRecord>, Self::Error>;
    /// Writes the bindings of an address of record.
    fn put_location(&mut self, record: LocationRecord) -> Result<(), Self::Error>;
    /// Removes the bindings of an address of record.
    fn delete_location(&mut self, aor: &Aor) -> Result<(), Self::Error>;
    /// Adds an entry to the binding expiry index: a binding of `aor` expires at `at`.
    fn put_binding_end(&mut self, at: Millis, aor: &Aor) -> Result<(), Self::Error>;
    /// Removes an entry from the binding expiry index.
    fn delete_binding_end(&mut self, at: Millis, aor: &Aor) -> Result<(), Self::Error>;
    /// Returns up to `limit` entries of the binding expiry index at or before `up_to`, earliest
    /// first.
    fn ended_bindings(
        &self,
        up_to: Millis,
        limit: usize,
    ) -> Result<Vec<(Millis, Aor)>, Self::Error>;

    /// Returns the numbers of users and bindings.
    fn registrar_totals(&self) -> Result<RegistrarTotals, Self::Error>;
    /// Writes the numbers of users and bindings.
    fn put_registrar_totals(&mut self, totals: RegistrarTotals) -> Result<(), Self::Error>;
}

//! An in-memory implementation of the replicated tables, for emergency calls without a quorum and for tests.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use holdline_limit::{LimitState, LimitTable};
use holdline_model::{
    Aor, CallId, CallRecord, Cdr, CdrId, CdrRetention, ClusterRecord, ConfigVersion,
    DisabledTrunks, ExpiredCall, Format, Keyed, KeyedRecords, Keyspace, LocationRecord, Millis,
    NodeId, NodeRecord, RegistrarTotals, SlotId, SlotRecord, State, UserRecord,
};

/// All tables of a Raft group, as maps.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MapState {
    /// The cluster record.
    pub cluster: Option<ClusterRecord>,
    /// The disabled trunks.
    pub disabled: DisabledTrunks,
    /// The nodes, by ID.
    pub nodes: BTreeMap<NodeId, NodeRecord>,
    /// The slots, by ID.
    pub slots: BTreeMap<SlotId, SlotRecord>,
    /// The calls, by ID.
    pub calls: BTreeMap<CallId, CallRecord>,
    /// The CDRs, in log order.
    pub cdrs: Vec<Cdr>,
    /// The interim records, in log order.
    pub interim: Vec<Cdr>,
    /// The retention state of CDRs.
    pub retention: CdrRetention,
    /// The cluster's format.
    pub format: Format,
    /// The cluster configuration, by version.
    pub configs: BTreeMap<u64, Arc<ConfigVersion>>,
    /// The encoded [`Keyed`] records.
    pub keyed: BTreeMap<(Keyspace, Vec<u8>), Vec<u8>>,
    /// The users, by address of record.
    pub users: BTreeMap<Aor, UserRecord>,
    /// The bindings, by address of record.
    pub locations: BTreeMap<Aor, LocationRecord>,
    /// The expiry index of bindings.
    pub binding_ends: BTreeSet<(Millis, Aor)>,
    /// The numbers of users and bindings.
    pub totals: RegistrarTotals,
    /// The limits and their buckets.
    pub limits: LimitTable,
}

impl State for MapState {
    type Error = !;

    fn cluster(&self) -> Result<Option<ClusterRecord>, !> {
        Ok(self.cluster.clone())
    }

    fn put_cluster(&mut self, record: &ClusterRecord) -> Result<(), !> {
        self.cluster = Some(record.clone());
        Ok(())
    }

    fn disabled_trunks(&self) -> Result<DisabledTrunks, !> {
        Ok(self.disabled.clone())
    }

    fn put_disabled_trunks(&mut self, record: &DisabledTrunks) -> Result<(), !> {
        self.disabled = record.clone();
        Ok(())
    }

    fn config(&self) -> Result<Option<Arc<ConfigVersion>>, !> {
        Ok(self.configs.values().next_back().cloned())
    }

    fn put_config(&mut self, record: &ConfigVersion) -> Result<(), !> {
        self.configs.insert(record.version, Arc::new(record.clone()));
        Ok(())
    }

    fn delete_config(&mut self, version: u64) -> Result<(), !> {
        self.configs.remove(&version);
        Ok(())
    }

    fn keyed<R: Keyed>(&self, key: &[u8]) -> Result<Option<R>, !> {
        Ok(self.keyed.get(&(R::KEYSPACE, key.to_vec())).map(|value| decoded(value)))
    }

    fn scan_keyed<R: Keyed>(&self, from: &[u8], limit: usize) -> Result<KeyedRecords<R>, !> {
        let later = self.keyed.range((R::KEYSPACE, from.to_vec())..);
        let found = later.take_while(|((keyspace, _), _)| *keyspace == R::KEYSPACE).take(limit);
        Ok(found.map(|((_, key), value)| (key.clone(), decoded(value))).collect())
    }

    fn put_keyed<R: Keyed>(&mut self, key: &[u8], record: &R) -> Result<(), !> {
        let value = holdline_codec::encode(record).expect("records are bounded");
        self.keyed.insert((R::KEYSPACE, key.to_vec()), value);
        Ok(())
    }

    fn delete_keyed<R: Keyed>(&mut self, key: &[u8]) -> Result<(), !> {
        self.keyed.remove(&(R::KEYSPACE, key.to_vec()));
        Ok(())
    }

    fn node(&self, node: NodeId) -> Result<Option<NodeRecord>, !> {
        Ok(self.nodes.get(&node).cloned())
    }

    fn nodes(&self) -> Result<Vec<NodeRecord>, !> {
        Ok(self.nodes.values().cloned().collect())
    }

    fn put_node(&mut self, record: &NodeRecord) -> Result<(), !> {
        self.nodes.insert(record.node, record.clone());
        Ok(())
    }

    fn slot(&self, slot: SlotId) -> Result<Option<SlotRecord>, !> {
        Ok(self.slots.get(&slot).cloned())
    }

    fn slots(&self) -> Result<Vec<SlotRecord>, !> {
        Ok(self.slots.values().cloned().collect())
    }

    fn put_slot(&mut self, record: &SlotRecord) -> Result<(), !> {
        self.slots.insert(record.slot, record.clone());
        Ok(())
    }

    fn call(&self, call: CallId) -> Result<Option<CallRecord>, !> {
        Ok(self.calls.get(&call).cloned())
    }

    fn put_call(&mut self, record: CallRecord) -> Result<(), !> {
        self.calls.insert(record.call, record);
        Ok(())
    }

    fn delete_call(&mut self, call: CallId) -> Result<(), !> {
        self.calls.remove(&call);
        Ok(())
    }

    fn expire_calls(&mut self, up_to: Millis, limit: usize) -> Result<Vec<ExpiredCall>, !> {
        let tombstones = self.calls.values().filter_map(|record| {
            Some((record.expires_at()?, record.call, record.end.as_ref()?.cdr.index))
        });
        let due: BTreeSet<_> = tombstones.filter(|(at, ..)| *at <= up_to).collect();
        let expired = due.into_iter().take(limit).map(|(_, call, ended_at_index)| {
            let holding = self.calls.remove(&call).filter(|record| record.funds.is_some());
            ExpiredCall { call, ended_at_index, holding: holding.map(Box::new) }
        });
        Ok(expired.collect())
    }

    fn put_cdr(&mut self, cdr: &Cdr) -> Result<(), !> {
        self.cdrs.push(cdr.clone());
        Ok(())
    }

    fn put_interim(&mut self, record: &Cdr) -> Result<(), !> {
        self.interim.push(record.clone());
        Ok(())
    }

    fn format(&self) -> Result<Format, !> {
        Ok(self.format)
    }

    fn put_format(&mut self, format: Format) -> Result<(), !> {
        self.format = format;
        Ok(())
    }

    fn cdr_retention(&self) -> Result<CdrRetention, !> {
        Ok(self.retention.clone())
    }

    fn put_cdr_retention(&mut self, record: &CdrRetention) -> Result<(), !> {
        self.retention = record.clone();
        Ok(())
    }

    fn purge_cdrs(&mut self, before: CdrId) -> Result<(), !> {
        self.cdrs.retain(|cdr| cdr.id >= before);
        self.interim.retain(|record| record.id >= before);
        Ok(())
    }

    fn user(&self, aor: &Aor) -> Result<Option<UserRecord>, !> {
        Ok(self.users.get(aor).cloned())
    }

    fn put_user(&mut self, record: UserRecord) -> Result<(), !> {
        self.users.insert(record.aor.clone(), record);
        Ok(())
    }

    fn delete_user(&mut self, aor: &Aor) -> Result<(), !> {
        self.users.remove(aor);
        Ok(())
    }

    fn location(&self, aor: &Aor) -> Result<Option<LocationRecord>, !> {
        Ok(self.locations.get(aor).cloned())
    }

    fn put_location(&mut self, record: LocationRecord) -> Result<(), !> {
        self.locations.insert(record.aor.clone(), record);
        Ok(())
    }

    fn delete_location(&mut self, aor: &Aor) -> Result<(), !> {
        self.locations.remove(aor);
        Ok(())
    }

    fn put_binding_end(&mut self, at: Millis, aor: &Aor) -> Result<(), !> {
        self.binding_ends.insert((at, aor.clone()));
        Ok(())
    }

    fn delete_binding_end(&mut self, at: Millis, aor: &Aor) -> Result<(), !> {
        self.binding_ends.remove(&(at, aor.clone()));
        Ok(())
    }

    fn ended_bindings(&self, up_to: Millis, limit: usize) -> Result<Vec<(Millis, Aor)>, !> {
        let due = self.binding_ends.iter().take_while(|(at, _)| *at <= up_to);
        Ok(due.take(limit).cloned().collect())
    }

    fn registrar_totals(&self) -> Result<RegistrarTotals, !> {
        Ok(self.totals)
    }

    fn put_registrar_totals(&mut self, totals: RegistrarTotals) -> Result<(), !> {
        self.totals = totals;
        Ok(())
    }
}

impl LimitState for MapState {
    fn limits<T>(&mut self, act: impl FnOnce(&mut LimitTable) -> T) -> Result<T, !> {
        Ok(act(&mut self.limits))
    }
}

fn decoded<R: Keyed>(value: &[u8]) -> R {
    holdline_codec::decode(value).expect("a keyspace has one type")
}

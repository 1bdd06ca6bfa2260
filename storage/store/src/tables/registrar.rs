//! The registrar's tables as a batch sees them: committed users and bindings overlaid with its
//! writes.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::Bytes;
use holdline_model::{Aor, Format, LocationRecord, Millis, RegistrarTotals, UserRecord};

use crate::engine::{EngineBatch, KeyRange, ScanOrder, Table};
use crate::key::group_range;
use crate::tables::batch::put;
use crate::tables::shared::StateShared;
use crate::tables::{StateError, binding_ends, locations, meta, users};

/// A batch's writes to the registrar's tables.
#[derive(Debug, Default)]
pub(super) struct RegistrarWrites {
    pub(super) users: BTreeMap<Aor, Option<UserRecord>>,
    pub(super) locations: BTreeMap<Aor, Option<LocationRecord>>,
    /// Binding expiry entries that were added (true) or deleted (false).
    pub(super) ends: BTreeMap<(Millis, Aor), bool>,
    pub(super) totals: Option<RegistrarTotals>,
}

impl RegistrarWrites {
    pub(super) fn encode(
        &self,
        shared: &StateShared,
        format: Format,
        batch: &mut EngineBatch,
    ) -> Result<(), StateError> {
        let group = shared.group;
        for (aor, record) in &self.users {
            let key = users::key(group, aor);
            match record {
                Some(record) => batch.put(Table::Users, key, users::encode(record, format)?),
                None => batch.delete(Table::Users, key),
            }
        }
        for (aor, record) in &self.locations {
            let key = locations::key(group, aor);
            match record {
                Some(record) => batch.put(Table::Locations, key, locations::encode(record)?),
                None => batch.delete(Table::Locations, key),
            }
        }
        for ((at, aor), present) in &self.ends {
            let key = binding_ends::key(group, *at, aor);
            if *present {
                let value = Bytes::from_static(&binding_ends::VALUE);
                batch.put(Table::BindingEnds, key, value);
            } else {
                batch.delete(Table::BindingEnds, key);
            }
        }
        if let Some(totals) = &self.totals {
            put(batch, Table::Meta, meta::registrar_key(group), totals)?;
        }
        Ok(())
    }

    pub(super) fn user(
        &self,
        shared: &StateShared,
        aor: &Aor,
    ) -> Result<Option<UserRecord>, StateError> {
        self.users.get(aor).map_or_else(|| read_user(shared, aor), |written| Ok(written.clone()))
    }

    pub(super) fn location(
        &self,
        shared: &StateShared,
        aor: &Aor,
    ) -> Result<Option<LocationRecord>, StateError> {
        let written = self.locations.get(aor);
        written.map_or_else(|| read_location(shared, aor), |written| Ok(written.clone()))
    }

    /// Returns the first `limit` binding expiry entries at or before `up_to`, ordered by time.
    pub(super) fn ended(
        &self,
        shared: &StateShared,
        up_to: Millis,
        limit: usize,
    ) -> Result<Vec<(Millis, Aor)>, StateError> {
        let (from, _) = group_range(shared.group);
        let to = binding_ends::end(shared.group, up_to);
        let mut entries: Vec<(Millis, Aor)> = Vec::new();
        let mut malformed = None;
        let range = KeyRange { from: &from, to: &to };
        let table = Table::BindingEnds;
        shared.engine().scan(table, range, ScanOrder::Forward, &mut |key, _| {
            let Some(entry) = binding_ends::parse(key) else {
                malformed = Some(key.to_vec());
                return ControlFlow::Break(());
            };
            // With encryption at rest, each node stores the entries of one millisecond in another
            // order, so all of them are read before the first ones are chosen.
            if entries.len() >= limit && entries.last().is_none_or(|(at, _)| *at < entry.0) {
                return ControlFlow::Break(());
            }
            if self.ends.get(&entry) != Some(&false) {
                entries.push(entry);
            }
            ControlFlow::Continue(())
        })?;
        if let Some(key) = malformed {
            return Err(StateError::MalformedKey { table, key });
        }
        let added = self.ends.iter().filter(|((at, _), present)| **present && *at <= up_to);
        entries.extend(added.map(|(entry, _)| entry.clone()));
        entries.sort_unstable();
        entries.dedup();
        entries.truncate(limit);
        Ok(entries)
    }
}

/// Reads a user as last committed.
pub(super) fn read_user(shared: &StateShared, aor: &Aor) -> Result<Option<UserRecord>, StateError> {
    let key = users::key(shared.group, aor);
    let bytes = shared.engine().get(Table::Users, &key)?;
    bytes.map(|bytes| users::decode(&key, &bytes)).transpose()
}

/// Reads the bindings of an address of record as last committed.
pub(super) fn read_location(
    shared: &StateShared,
    aor: &Aor,
) -> Result<Option<LocationRecord>, StateError> {
    let key = locations::key(shared.group, aor);
    let bytes = shared.engine().get(Table::Locations, &key)?;
    bytes.map(|bytes| locations::decode(&key, &bytes)).transpose()
}

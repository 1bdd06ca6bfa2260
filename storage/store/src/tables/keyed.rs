//! [`Keyed`] records, stored in table `meta` under the group, `0x09`, the keyspace number and their
//! own key.
//!
//! Only the types with [`Keyed::IS_BUFFERED`] pass through the write buffer.

use std::ops::{Bound, ControlFlow};

use bytes::Bytes;
use holdline_model::{GroupId, Keyed, KeyedRecords};

use crate::engine::{EngineBatch, KeyRange, ScanOrder, Table};
use crate::tables::batch::encode;
use crate::tables::cache::decode;
use crate::tables::shared::StateShared;
use crate::tables::unwritten::{KeyedChanges, write_keyed};
use crate::tables::{StateError, meta};

/// A batch's writes (`Some`) and deletions (`None`), by full key.
#[derive(Debug, Default)]
pub(super) struct KeyedWrites {
    urgent: KeyedChanges,
    pub(super) buffered: KeyedChanges,
}

impl KeyedWrites {
    const fn of<R: Keyed>(&self) -> &KeyedChanges {
        if R::IS_BUFFERED { &self.buffered } else { &self.urgent }
    }

    pub(super) fn has<R: Keyed>(&self, group: GroupId, key: &[u8]) -> bool {
        self.of::<R>().contains_key(&whole::<R>(group, key))
    }

    pub(super) fn set<R: Keyed>(
        &mut self,
        group: GroupId,
        key: &[u8],
        record: Option<&R>,
    ) -> Result<(), StateError> {
        let value = record.map(|record| encode(Table::Meta, record)).transpose()?;
        let changes = if R::IS_BUFFERED { &mut self.buffered } else { &mut self.urgent };
        changes.insert(whole::<R>(group, key), value.map(Bytes::from));
        Ok(())
    }

    pub(super) fn get<R: Keyed>(
        &self,
        shared: &StateShared,
        key: &[u8],
    ) -> Result<Option<R>, StateError> {
        let key = whole::<R>(shared.group, key);
        let buffered = || R::IS_BUFFERED.then(|| shared.unwritten().keyed().get(&key).cloned())?;
        let value = match self.of::<R>().get(&key).cloned().or_else(buffered) {
            Some(written) => written,
            None => shared.raw_engine().get(Table::Meta, &key)?.map(Bytes::from),
        };
        value.map(|value| decode(Table::Meta, &key, &value)).transpose()
    }

    /// Scans forward from `bound` inclusive, or backward from `bound` exclusive.
    pub(super) fn scan<R: Keyed>(
        &self,
        shared: &StateShared,
        bound: &[u8],
        order: ScanOrder,
        limit: usize,
    ) -> Result<KeyedRecords<R>, StateError> {
        let group = shared.group;
        let start = whole::<R>(group, &[]);
        let bound = whole::<R>(group, bound);
        let prefix = start.len();
        let (from, to) = match order {
            ScanOrder::Forward => (bound, meta::keyspace(group, R::KEYSPACE as u8 + 1).to_vec()),
            ScanOrder::Backward => (start, bound),
        };
        let mut written = KeyedChanges::new();
        let bounds = (Bound::Included(&from), Bound::Excluded(&to));
        let copy = |(key, value): (&Vec<u8>, &Option<Bytes>)| (key.clone(), value.clone());
        if R::IS_BUFFERED {
            written.extend(shared.unwritten().keyed().range::<Vec<u8>, _>(bounds).map(copy));
        }
        written.extend(self.of::<R>().range::<Vec<u8>, _>(bounds).map(copy));
        let mut found = Vec::new();
        let range = KeyRange { from: &from, to: &to };
        shared.raw_engine().scan(Table::Meta, range, order, &mut |key, value| {
            if !written.contains_key(key) {
                found.push((key.to_vec(), Bytes::copy_from_slice(value)));
            }
            if found.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        found.extend(written.into_iter().filter_map(|(key, value)| Some((key, value?))));
        found.sort();
        if order == ScanOrder::Backward {
            found.reverse();
        }
        let decoded = found.into_iter().take(limit).map(|(mut key, value)| {
            let record = decode(Table::Meta, &key, &value)?;
            Ok((key.split_off(prefix), record))
        });
        decoded.collect()
    }

    /// Returns the writes and deletions of one type.
    pub(super) fn written<R: Keyed>(
        &self,
        group: GroupId,
    ) -> Result<KeyedRecords<Option<R>>, StateError> {
        let start = meta::keyspace(group, R::KEYSPACE as u8);
        let all = self.of::<R>().iter();
        let own = all.filter_map(|(key, value)| Some((key.strip_prefix(&*start)?, value)));
        let decoded = own.map(|(key, value)| {
            let record = value.as_ref().map(|value| decode(Table::Meta, key, value));
            Ok((key.to_vec(), record.transpose()?))
        });
        decoded.collect()
    }

    /// Adds the writes that are not buffered to a batch.
    pub(super) fn encode(&self, batch: &mut EngineBatch) {
        write_keyed(batch, &self.urgent);
    }
}

pub(super) fn whole<R: Keyed>(group: GroupId, key: &[u8]) -> Vec<u8> {
    [&*meta::keyspace(group, R::KEYSPACE as u8), key].concat()
}

//! [`Keyed`] records, stored in table `meta` under the group, `0x09`, the keyspace number and their
//! own key.

use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};

use bytes::Bytes;
use holdline_model::{GroupId, Keyed, KeyedRecords};

use crate::engine::{EngineBatch, KeyRange, ScanOrder, Table};
use crate::tables::batch::encode;
use crate::tables::cache::decode;
use crate::tables::shared::StateShared;
use crate::tables::{StateError, meta};

/// A batch's writes (`Some`) and deletions (`None`), by full key.
#[derive(Debug, Default)]
pub(super) struct KeyedWrites(BTreeMap<Vec<u8>, Option<Bytes>>);

impl KeyedWrites {
    pub(super) fn has<R: Keyed>(&self, group: GroupId, key: &[u8]) -> bool {
        self.0.contains_key(&whole::<R>(group, key))
    }

    pub(super) fn set<R: Keyed>(
        &mut self,
        group: GroupId,
        key: &[u8],
        record: Option<&R>,
    ) -> Result<(), StateError> {
        let value = record.map(|record| encode(Table::Meta, record)).transpose()?;
        self.0.insert(whole::<R>(group, key), value.map(Bytes::from));
        Ok(())
    }

    pub(super) fn get<R: Keyed>(
        &self,
        shared: &StateShared,
        key: &[u8],
    ) -> Result<Option<R>, StateError> {
        let key = whole::<R>(shared.group, key);
        let value = match self.0.get(&key).cloned() {
            Some(written) => written,
            None => shared.engine().get(Table::Meta, &key)?.map(Bytes::from),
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
        let mut found = Vec::new();
        let range = KeyRange { from: &from, to: &to };
        shared.engine().scan(Table::Meta, range, order, &mut |key, value| {
            if !self.0.contains_key(key) {
                found.push((key.to_vec(), Bytes::copy_from_slice(value)));
            }
            if found.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        let written = self.0.range::<Vec<u8>, _>((Bound::Included(&from), Bound::Excluded(&to)));
        found.extend(written.filter_map(|(key, value)| Some((key.clone(), value.clone()?))));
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
        let all = self.0.iter();
        let own = all.filter_map(|(key, value)| Some((key.strip_prefix(&*start)?, value)));
        let decoded = own.map(|(key, value)| {
            let record = value.as_ref().map(|value| decode(Table::Meta, key, value));
            Ok((key.to_vec(), record.transpose()?))
        });
        decoded.collect()
    }

    /// Moves the writes to a batch.
    pub(super) fn move_to(&mut self, batch: &mut EngineBatch) {
        for (key, value) in std::mem::take(&mut self.0) {
            match value {
                Some(value) => batch.put(Table::Meta, key, value),
                None => batch.delete(Table::Meta, key),
            }
        }
    }
}

pub(super) fn whole<R: Keyed>(group: GroupId, key: &[u8]) -> Vec<u8> {
    [&*meta::keyspace(group, R::KEYSPACE as u8), key].concat()
}

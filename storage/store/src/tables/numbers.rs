//! The number table in memory. Each page is decoded when it is staged, so that activating a million
//! numbers only copies pointers.
//!
//! Invariant: the table is the stored one as of the last written batch.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use holdline_model::number::{NumberIndex, NumberPage, NumberTable};
use holdline_model::{GroupId, Keyed as _, KeyedRecords};

use crate::engine::{KeyRange, Read, Table};
use crate::tables::cache::{decode, scan_by};
use crate::tables::keyed::KeyedWrites;
use crate::tables::{StateError, meta};

#[derive(Debug, Default)]
pub(super) struct NumberCache {
    /// The active and the staged pages, by key.
    pages: BTreeMap<Vec<u8>, Arc<NumberPage>>,
    pub(super) table: Arc<NumberTable>,
}

/// What one batch changes in the cache.
#[derive(Debug)]
pub(super) struct NumberWrites {
    pages: KeyedRecords<Option<NumberPage>>,
    index: Option<NumberIndex>,
}

impl NumberWrites {
    pub(super) fn of(keyed: &KeyedWrites, group: GroupId) -> Result<Self, StateError> {
        let index = keyed.written(group)?.pop().and_then(|(_, index)| index);
        Ok(Self { pages: keyed.written(group)?, index })
    }
}

impl NumberCache {
    pub(super) fn load(engine: &dyn Read, group: GroupId) -> Result<Self, StateError> {
        let [from, to] =
            [0, 1].map(|offset| meta::keyspace(group, NumberPage::KEYSPACE as u8 + offset));
        let range = KeyRange { from: &from, to: &to };
        let mut pages = Vec::new();
        let page = |key: &[u8], value: &[u8]| {
            let own = key.get(from.len()..).unwrap_or_default().to_vec();
            Ok((own, Some(decode(Table::Meta, key, value)?)))
        };
        scan_by(engine, Table::Meta, range, page, |page| {
            pages.push(page);
            ControlFlow::Continue(())
        })?;
        let key = meta::keyspace(group, NumberIndex::KEYSPACE as u8);
        let index = engine.get(Table::Meta, &key)?;
        let index = index.map(|bytes| decode(Table::Meta, &key, &bytes)).transpose()?;
        let mut cache = Self::default();
        cache.update(NumberWrites { pages, index })?;
        Ok(cache)
    }

    pub(super) fn update(&mut self, writes: NumberWrites) -> Result<(), StateError> {
        for (key, page) in writes.pages {
            match page {
                Some(page) => self.pages.insert(key, Arc::new(page)),
                None => self.pages.remove(&key),
            };
        }
        let Some(index) = writes.index else { return Ok(()) };
        let pages = index.pages.iter().map(|id| match self.pages.get(&id.key()) {
            Some(page) => Ok((*id, Arc::clone(page))),
            None => Err(StateError::MalformedKey { table: Table::Meta, key: id.key() }),
        });
        self.table = Arc::new(NumberTable::new(index.version, pages.collect::<Result<_, _>>()?));
        holdline_metrics::number_entries().set(self.table.count() as f64);
        Ok(())
    }
}

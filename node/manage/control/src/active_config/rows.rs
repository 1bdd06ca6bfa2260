//! Loads the rows of tenants into an [`ActiveConfig`], and merges them again after the document has
//! changed. Everything here blocks, and works on a copy, so it can be abandoned at any time.
//!
//! Invariant: once it is settled, a configuration depends only on the stored document and rows, and not
//! on the order in which they arrived.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::thread;

use holdline_config::{SecretCipher, SharedConfig, TenantRow};
use holdline_model::Name;
use holdline_model::tenant::TenantRecord;
use holdline_runtime::active_config::ActiveConfig;
use holdline_storage::{StateError, StateReader};
use tracing::error;

/// The rows that may differ from the active ones.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum StaleRows {
    /// Those that the entries up to `revision` have named.
    Named { names: BTreeSet<Name>, revision: u64 },
    /// Any, because this node has just started, installed a snapshot or missed entries.
    Unknown,
}

/// Reads and parses rows.
#[derive(Clone, Debug)]
pub(super) struct RowLoader {
    pub(super) state: StateReader,
    pub(super) cipher: SecretCipher,
}

/// A pass over all rows, which merges those again that a new document affects.
#[derive(Clone, Debug, Default)]
pub(super) struct Remerge {
    /// The documents that a row may still have been merged with. Beyond [`MAX_EARLIER`], every row counts
    /// as affected.
    earlier: Vec<Arc<SharedConfig>>,
    /// The last row that has been dealt with.
    after: Option<Name>,
}

/// The result of one step of a [`Remerge`].
#[derive(Debug)]
pub(super) struct MergedRows {
    /// Each row as it was, and as it is with the new document.
    rows: Vec<(Arc<TenantRow>, TenantRow)>,
    /// What remains of the pass.
    rest: Option<Remerge>,
}

impl StaleRows {
    /// Adds the rows that are stale for another reason.
    pub(super) fn and(self, other: Option<Self>) -> Self {
        match (self, other) {
            (stale, None) => stale,
            (
                Self::Named { names: new, revision: one },
                Some(Self::Named { mut names, revision }),
            ) => {
                names.extend(new);
                Self::Named { names, revision: revision.max(one) }
            }
            (Self::Unknown, _) | (_, Some(Self::Unknown)) => Self::Unknown,
        }
    }
}

impl RowLoader {
    /// Brings the rows of `active` up to date.
    ///
    /// The state is at least as new as the entry that named a row, so a row may be loaded early, while
    /// another still has one of its names. The indexes keep that name when the other row gives it up.
    pub(super) fn refresh(
        &self,
        active: &mut ActiveConfig,
        stale: &StaleRows,
    ) -> Result<(), StateError> {
        let StaleRows::Named { names, revision } = stale else { return self.compare_all(active) };
        for name in names {
            match self.state.tenant(name)? {
                Some(record) => {
                    let row = TenantRow::load(&record, &self.cipher, &active.shared);
                    put(active, Arc::new(row));
                }
                None => remove(active, name),
            }
        }
        active.revision = active.revision.max(*revision);
        Ok(())
    }

    /// Reads every row, and parses those that differ.
    fn compare_all(&self, active: &mut ActiveConfig) -> Result<(), StateError> {
        // The revision is read first, so the rows include everything up to it.
        let revision = self.state.tenant_index()?.revision;
        if revision == active.revision {
            return Ok(());
        }
        let mut removed =
            BTreeSet::from_iter(active.tenants.rows(None).map(|row| row.name.clone()));
        let mut changed = Vec::new();
        let mut from = Vec::new();
        loop {
            let page = self.state.scan_keyed::<TenantRecord>(&from, BATCH)?;
            let Some((last, _)) = page.last() else { break };
            from.clone_from(last);
            from.push(0);
            for (_, record) in page {
                removed.remove(&record.name);
                let known = active.tenants.stored(&record.name);
                if known.is_none_or(|row| row.version != record.version) {
                    changed.push(record);
                }
            }
        }
        removed.iter().for_each(|name| remove(active, name));
        let rows = self.load_in_parallel(&changed, &active.shared);
        rows.into_iter().for_each(|row| put(active, Arc::new(row)));
        active.revision = revision;
        Ok(())
    }

    fn load_in_parallel(
        &self,
        records: &[TenantRecord],
        document: &SharedConfig,
    ) -> Vec<TenantRow> {
        let cipher = &self.cipher;
        let load = |records: &[TenantRecord]| {
            Vec::from_iter(records.iter().map(|record| TenantRow::load(record, cipher, document)))
        };
        let cores = thread::available_parallelism().map_or(1, NonZeroUsize::get);
        let mut shares = records.chunks(records.len().div_ceil(cores).max(BATCH));
        let first = shares.next().unwrap_or_default();
        thread::scope(|scope| {
            let others = Vec::from_iter(shares.map(|share| {
                (share, thread::Builder::new().spawn_scoped(scope, move || load(share)))
            }));
            let mut rows = load(first);
            for (share, thread) in others {
                let loaded = thread.ok().and_then(|thread| thread.join().ok());
                rows.extend(loaded.unwrap_or_else(|| load(share)));
            }
            rows
        })
    }

    /// Replaces the document of `active`, whose `routing` must already be that of the new one. Takes time
    /// in proportion to the two documents, because only the rows that they override are touched.
    pub(super) fn set_document(&self, active: &mut ActiveConfig, document: Arc<SharedConfig>) {
        let old = std::mem::replace(&mut active.shared, Arc::clone(&document));
        let named = old.tenants.iter().chain(&document.tenants);
        let stored = named.filter_map(|tenant| active.tenants.stored(&tenant.name));
        let stored = BTreeMap::from_iter(stored.map(|row| (row.name.clone(), Arc::clone(row))));
        stored.keys().for_each(|name| remove(active, name));
        active.index.remove_document(&old);
        active.index.add_document(&document);
        active.tenants.set_document(Arc::clone(&document));
        for row in stored.into_values() {
            let is_overridden = active.tenants.is_in_document(&row.name);
            let row = if is_overridden { row } else { row.reload(&self.cipher, &document).into() };
            put(active, row);
        }
    }

    /// Merges the next rows of a pass with the document of `active`.
    pub(super) fn merge(&self, active: &ActiveConfig, pass: Remerge) -> MergedRows {
        let Remerge { earlier, after } = pass;
        let document = &active.shared;
        let affected = active.tenants.rows(after.as_deref()).filter(|row| {
            row.error.is_some()
                || earlier.len() > MAX_EARLIER
                || earlier.iter().any(|old| row.is_affected(old, document))
        });
        let reload = |row: &Arc<TenantRow>| (Arc::clone(row), row.reload(&self.cipher, document));
        let rows = Vec::from_iter(affected.take(BATCH).map(reload));
        let last = rows.get(BATCH - 1).map(|(row, _)| row.name.clone());
        MergedRows { rows, rest: last.map(|last| Remerge { earlier, after: Some(last) }) }
    }
}

impl Remerge {
    /// Starts the pass anew, because `replaced` is no longer the active document.
    pub(super) fn restart(&mut self, replaced: &Arc<SharedConfig>) {
        self.after = None;
        if self.earlier.len() <= MAX_EARLIER {
            self.earlier.push(Arc::clone(replaced));
        }
    }
}

impl MergedRows {
    /// Puts the rows into `active`, which must have the document that they were merged with. Returns what
    /// remains of the pass.
    pub(super) fn apply(self, active: &mut ActiveConfig) -> Option<Remerge> {
        for (old, new) in self.rows {
            // A row that has been loaded since then is newer, and has that document too.
            if active.tenants.stored(&old.name).is_some_and(|row| Arc::ptr_eq(row, &old)) {
                put(active, Arc::new(new));
            }
        }
        active.is_settled = self.rest.is_none();
        if active.is_settled {
            Arc::make_mut(&mut active.routing).forget_former_decks();
        }
        self.rest
    }
}

fn put(active: &mut ActiveConfig, row: Arc<TenantRow>) {
    let name = row.name.clone();
    let old = active.tenants.row(&name).cloned();
    active.tenants.put(row);
    let Some(row) = active.tenants.row(&name) else { return };
    active.index.replace_row(old.as_deref(), Some(row));
    let routes = row.routes();
    Arc::make_mut(&mut active.routing).put_tenant(routes);
    let is_logged = old.is_some_and(|old| old.version == row.version && old.error == row.error);
    if let Some(cause) = row.error.as_ref().filter(|_| !is_logged) {
        error!(
            event = "tenant.unusable", tenant = %name, %cause, version = row.version,
            "this node cannot use a tenant, and rejects its calls: correct the tenant or upgrade \
             this node"
        );
    }
}

fn remove(active: &mut ActiveConfig, tenant: &Name) {
    if let Some(old) = active.tenants.row(tenant) {
        active.index.replace_row(Some(old), None);
        Arc::make_mut(&mut active.routing).remove_tenant(tenant);
    }
    active.tenants.remove(tenant);
}

/// The number of rows that are read, or merged again, in one step.
const BATCH: usize = 256;

/// The maximum number of earlier documents that a row is compared with.
const MAX_EARLIER: usize = 8;

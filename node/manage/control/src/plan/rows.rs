//! A trial copy of the document and the rows, on which a plan makes its changes to find conflicts.

use std::collections::BTreeSet;
use std::sync::Arc;

use holdline_config::{
    ConfigError, EditError, NameKind, PlanError, SecretCipher, SharedConfig, TenantRow, TenantTable,
};
use holdline_model::Name;
use holdline_routing::Routing;
use holdline_runtime::active_config::{ActiveConfig, MAX_PROBED_ROW_TRUNKS};

use super::bounded;
use crate::error::ClusterApiError;

/// The number of tenants that an error names as the users of a profile.
const MAX_NAMED: usize = 5;

/// Invariant: no two effective resources share a name, a source address or a login.
#[derive(Clone, Debug)]
pub(crate) struct Tables {
    pub(crate) tenants: TenantTable,
    pub(crate) routing: Routing,
}

/// Returns the error for a change that contradicts the rows or the document.
pub(crate) fn conflict(cause: impl ToString) -> ClusterApiError {
    PlanError::from(ConfigError::Conflict(cause.to_string())).into()
}

/// Returns the tenants whose rows differ between two states of a node's table. It parses nothing.
pub(crate) fn changed_rows(old: &TenantTable, new: &TenantTable) -> BTreeSet<Name> {
    let mut changed = BTreeSet::new();
    let mut earlier = old.rows(None).peekable();
    for row in new.rows(None) {
        if earlier.next_if(|was| Arc::ptr_eq(was, row)).is_some() {
            continue;
        }
        while let Some(removed) = earlier.next_if(|was| was.name < row.name) {
            changed.insert(removed.name.clone());
        }
        if earlier.next_if(|was| was.name == row.name).is_none_or(|was| !Arc::ptr_eq(was, row)) {
            changed.insert(row.name.clone());
        }
    }
    changed.extend(earlier.map(|removed| removed.name.clone()));
    changed
}

impl Tables {
    /// Takes constant time.
    pub(crate) fn of(active: &ActiveConfig) -> Self {
        Self { tenants: active.tenants.clone(), routing: Routing::clone(&active.routing) }
    }

    /// Adds or replaces a row, unless it conflicts with another or with the document.
    pub(crate) fn put(&mut self, row: Arc<TenantRow>) -> Result<(), String> {
        if let Some(cause) = &row.error {
            return Err(format!("tenant \"{}\" would be invalid: {cause}", row.name));
        }
        if !self.tenants.is_in_document(&row.name) {
            let routes = row.routes();
            let of_routing = || self.routing.conflict(&routes).map(|error| error.to_string());
            if let Some(cause) = self.tenants.conflict(&row).or_else(of_routing) {
                return Err(cause);
            }
            self.routing.put_tenant(routes);
        }
        self.tenants.put(row);
        Ok(())
    }

    pub(crate) fn remove(&mut self, tenant: &str) {
        self.routing.remove_tenant(tenant);
        self.tenants.remove(tenant);
    }

    /// Makes the `changed` rows what they are in `source`, unless one of them then conflicts.
    pub(crate) fn follow(
        &mut self,
        source: &TenantTable,
        changed: &BTreeSet<Name>,
        parse: impl Fn(&Arc<TenantRow>) -> Arc<TenantRow>,
    ) -> Result<(), String> {
        // One row may have taken a name or an address from another.
        changed.iter().for_each(|tenant| self.remove(tenant));
        let mut rows = changed.iter().filter_map(|tenant| source.stored(tenant));
        rows.try_for_each(|row| self.put(parse(row)))
    }

    /// Rejects the removal of a tenant or trunk of `before` that the document refers to.
    pub(crate) fn check_references(&self, before: &Self) -> Result<(), EditError> {
        let defined = before.tenants.defined_names();
        let mut unknown = self.tenants.document().unknown_names(&self.tenants.defined_names());
        // A sink may keep the name of a removed tenant, because its CDRs outlast it.
        unknown.retain(|reference| {
            reference.kind != NameKind::CdrTenant && defined.has(reference.kind, &reference.name)
        });
        let Some(first) = unknown.first() else { return Ok(()) };
        let users =
            unknown.iter().filter(|other| other.kind == first.kind && other.name == first.name);
        Err(EditError::Needed {
            section: if first.kind == NameKind::Trunk { "trunk" } else { "tenant" },
            name: first.name.to_string(),
            by: users.map(|reference| reference.owner.clone()).collect(),
        })
    }

    /// Rejects probes beyond the limit. These tables differ from `active` in the rows of `touched`.
    pub(crate) fn check_probes(
        &self,
        active: &ActiveConfig,
        touched: &[Name],
    ) -> Result<(), ClusterApiError> {
        let touched = BTreeSet::from_iter(touched);
        let [before, after] = [&active.tenants, &self.tenants].map(|table| {
            let rows = touched.iter().filter_map(|tenant| table.row(tenant));
            rows.flat_map(|row| &row.resources.trunks).filter(|trunk| trunk.probe).count()
        });
        let added = after.saturating_sub(before);
        let total = active.probed_rows().len() + active.excess_probes() + added;
        if added == 0 || total <= MAX_PROBED_ROW_TRUNKS {
            return Ok(());
        }
        Err(conflict(format!(
            "{total} trunks of rows would have probe = true, but the limit of probed trunks of rows \
             is {MAX_PROBED_ROW_TRUNKS}; set probe = false for some, or in their profile"
        )))
    }

    /// Returns the same rows under another document. Only those that it no longer overrides are parsed
    /// again, so the time does not depend on the number of rows.
    pub(crate) fn under(
        &self,
        document: Arc<SharedConfig>,
        cipher: &SecretCipher,
    ) -> Result<Self, ClusterApiError> {
        let mut routing = document.routing().map_err(conflict)?.with_tenants_of(&self.routing);
        for tenant in &document.tenants {
            routing.remove_tenant(&tenant.name);
        }
        let of_routing = || routing.document_conflict().map(|error| error.to_string());
        if let Some(cause) = self.tenants.conflict_under(Arc::clone(&document)).or_else(of_routing)
        {
            return Err(conflict(cause));
        }
        let mut next = Self { tenants: self.tenants.clone(), routing };
        next.tenants.set_document(Arc::clone(&document));
        for tenant in &self.tenants.document().tenants {
            if let Some(row) = next.tenants.row(&tenant.name) {
                let row = Arc::new(row.reload(cipher, &document));
                next.put(row).map_err(conflict)?;
            }
        }
        Ok(next)
    }

    /// Like [`Self::under`], but also merges each affected row with the new profiles, and returns the
    /// names of the rows whose meaning may differ. It skips the rows up to the revision `checked`.
    pub(super) fn merged(
        &self,
        document: Arc<SharedConfig>,
        cipher: &SecretCipher,
        checked: Option<u64>,
    ) -> Result<(Self, Vec<Name>), ClusterApiError> {
        self.check_profiles(&document).map_err(PlanError::from)?;
        let old = self.tenants.document();
        let mut next = self.under(Arc::clone(&document), cipher)?;
        let listed = old.tenants.iter().chain(&document.tenants);
        let mut touched: Vec<Name> = listed.map(|tenant| tenant.name.clone()).collect();
        let mut problems = Vec::new();
        // A row that is already unusable must not block other changes.
        let rows = self.tenants.rows(None).filter(|row| row.error.is_none());
        let rows = rows.filter(|row| checked.is_none_or(|checked| row.version > checked));
        for row in rows.filter(|row| row.is_affected(old, &document)) {
            touched.push(row.name.clone());
            problems.extend(next.put(Arc::new(row.reload(cipher, &document))).err());
        }
        if problems.is_empty() {
            Ok((next, touched))
        } else {
            Err(conflict(bounded(problems).join("\n")))
        }
    }

    /// Rejects a document that lacks a profile which rows use.
    fn check_profiles(&self, document: &SharedConfig) -> Result<(), EditError> {
        let profiles = self.tenants.document().profiles.keys();
        for profile in profiles.filter(|profile| !document.profiles.contains_key(*profile)) {
            let count = self.tenants.tenants_of_profile(profile);
            if count == 0 {
                continue;
            }
            let rows = self.tenants.rows(None).filter(|row| row.profile.as_ref() == Some(profile));
            let mut by: Vec<_> =
                rows.take(MAX_NAMED).map(|row| format!("tenant \"{}\"", row.name)).collect();
            by.extend((count > MAX_NAMED).then(|| format!("and {} more", count - MAX_NAMED)));
            return Err(EditError::Needed { section: "profile", name: profile.to_string(), by });
        }
        Ok(())
    }
}

//! Changes to the tenants of the document and to the rows, and their effects on accounts and calls.
//!
//! A change to rows takes time in proportion to those rows. Only the removal of a tenant that has
//! active calls scans the calls.
//!
//! Invariant: the limits in each account are those that [`Tenants`] has for its tenant.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdline_model::tenant::{EditOutline, MAX_TENANTS, TenantEdit, TenantLimits, TenantRecord};
use holdline_model::{Name, Rejection};

use super::LimitTable;
use crate::change::LimitRecord;
use crate::{DocumentTenants, Tenants};

/// The effects of a change to the tenants on the state outside the limits.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TenantEffects {
    /// The tenants that have been created or removed. One that has moved between the document and a
    /// row is not among them.
    pub created_or_removed: Vec<Name>,
    /// Whether active calls must renew their reservations.
    pub has_revoked: bool,
}

impl LimitTable {
    /// Returns the tenants of the document and the rows.
    #[must_use]
    pub fn tenants(&self) -> &Tenants {
        &self.plan.tenants
    }

    /// Returns the revision of the rows. It may be that of an entry whose records are not written yet.
    #[must_use]
    pub fn tenant_revision(&self) -> u64 {
        self.tenants().revision
    }

    /// Checks the tenants of a new configuration version against the rows and the accounts. `imported`
    /// counts the rows of an unfinished import by profile.
    ///
    /// # Errors
    /// [`Rejection::ProfileInUse`] or [`Rejection::CurrencyInUse`].
    pub fn check_tenants(
        &self,
        document: &DocumentTenants,
        imported: &BTreeMap<Name, u64>,
    ) -> Result<(), Rejection> {
        let profiles = self.tenants().document.profiles.keys();
        for profile in profiles.filter(|profile| !document.profiles.contains_key(*profile)) {
            let of_import = imported.get(profile).copied().unwrap_or(0);
            let tenants = self.tenants().rows_of_profile(profile).max(of_import);
            if tenants > 0 {
                return Err(Rejection::ProfileInUse { profile: profile.clone(), tenants });
            }
        }
        let mut new = self.tenants().clone();
        new.document = Arc::new(document.clone());
        (self.tenants().spend_changes(&new).iter())
            .try_for_each(|tenant| self.accounts.check_currency(tenant, new.spend(tenant).currency))
    }

    /// Replaces the tenants of the document by the entry at `index`. A suspension outlasts its tenant,
    /// so that neither a rollback nor a removal ends it.
    pub fn set_tenants(&mut self, document: DocumentTenants, index: u64) -> TenantEffects {
        if *self.tenants().document == document {
            return TenantEffects::default();
        }
        let old = self.tenants().clone();
        self.tenants_mut().document = Arc::new(document);
        self.dirty.insert(LimitRecord::Tenants);
        let new = self.tenants().clone();
        let named = old.document.defined.0.symmetric_difference(&new.document.defined.0);
        let mut created_or_removed: Vec<Name> =
            named.filter(|tenant| !new.has_row(tenant)).cloned().collect();
        // Before the first configuration, any tenant could have tokens.
        if old.document.defined.0.is_empty() {
            created_or_removed
                .extend(self.tokens.tenants().filter(|tenant| !new.has(tenant)).cloned());
        }
        if old.document.defined != new.document.defined {
            self.find_ending();
            self.follow_row_trunks();
        }
        let has_revoked = self.follow_spend(&old.spend_changes(&new), index);
        TenantEffects { created_or_removed, has_revoked }
    }

    /// Checks edits against the profiles, the accounts and [`MAX_TENANTS`]. Returns the number of their
    /// rows by profile.
    ///
    /// # Errors
    /// [`Rejection::UnknownProfile`], [`Rejection::CurrencyInUse`] or [`Rejection::OverLimit`].
    pub fn check_rows(&self, edits: &[EditOutline]) -> Result<BTreeMap<Name, u64>, Rejection> {
        let tenants = self.tenants();
        let document = &tenants.document;
        let mut profiles = BTreeMap::<Name, u64>::new();
        let mut is_stored = BTreeMap::new();
        for EditOutline { tenant, row } in edits {
            is_stored.insert(tenant, row.is_some());
            let Some(row) = row else { continue };
            if let Some(profile) = &row.profile {
                if !document.profiles.contains_key(profile) {
                    let profile = profile.clone();
                    return Err(Rejection::UnknownProfile { tenant: tenant.clone(), profile });
                }
                *profiles.entry(profile.clone()).or_default() += 1;
            }
            if !tenants.is_in_document(tenant) {
                let sell_deck = row.sell_deck.clone();
                let own = TenantLimits { sell_deck, currency: row.currency, ..Default::default() };
                let limits = document.merged(&own, row.profile.as_ref());
                let currency = limits.spend(&document.deck_currencies).currency;
                self.accounts.check_currency(tenant, currency)?;
            }
        }
        let before = is_stored.keys().filter(|tenant| tenants.has_row(tenant)).count();
        let after = is_stored.values().filter(|is_stored| **is_stored).count();
        if tenants.row_count() - before + after > MAX_TENANTS {
            let what = "tenants outside the configuration document".to_owned();
            return Err(Rejection::OverLimit { what, limit: MAX_TENANTS as u64 });
        }
        Ok(profiles)
    }

    /// Applies edits that [`LimitTable::check_rows`] has allowed, as this revision, by the entry at
    /// `index`. The caller stores the rows.
    pub fn edit_rows(&mut self, edits: &[TenantEdit], revision: u64, index: u64) -> TenantEffects {
        let names: Vec<Name> = edits.iter().map(|edit| edit.name().clone()).collect();
        let existed: BTreeMap<&Name, bool> =
            names.iter().map(|tenant| (tenant, self.tenants().is_defined(tenant))).collect();
        let tenants = self.tenants_mut();
        tenants.revision = revision;
        for edit in edits {
            match edit {
                TenantEdit::Put(record) => tenants.put(&record.name, record.terms.clone()),
                TenantEdit::Remove(tenant) => tenants.remove(tenant),
            }
        }
        // Version 0 means that nothing has limits, and lets admissions skip all checks.
        if self.settings.version == 0 {
            Arc::make_mut(&mut self.settings).version = 1;
            self.dirty.insert(LimitRecord::Settings);
        }
        let created_or_removed: Vec<Name> = (existed.into_iter())
            .filter(|(tenant, existed)| self.tenants().is_defined(tenant) != *existed)
            .map(|(tenant, _)| tenant.clone())
            .collect();
        // A new tenant can only save calls that are ending, so a sign-up reads no calls.
        let has_removed =
            created_or_removed.iter().any(|tenant| !self.tenants().is_defined(tenant));
        if has_removed || (!created_or_removed.is_empty() && !self.ending.is_empty()) {
            self.find_ending();
        }
        self.follow_row_trunks();
        let has_revoked = self.follow_spend(&names, index);
        TenantEffects { created_or_removed, has_revoked }
    }

    /// Adds a stored row to a restored table. All rows must be added before the calls.
    pub fn restore_row(&mut self, record: TenantRecord) {
        self.tenants_mut().put(&record.name, record.terms);
        self.accounts.derive_limits(&record.name, self.plan.tenants.spend(&record.name));
    }

    /// Sets the revision of a restored table.
    pub fn restore_revision(&mut self, revision: u64) {
        self.tenants_mut().revision = revision;
    }

    fn tenants_mut(&mut self) -> &mut Tenants {
        &mut Arc::make_mut(&mut self.plan).tenants
    }

    /// Passes the spend limits of these tenants to their accounts. Returns whether that revokes
    /// reservations.
    fn follow_spend(&mut self, tenants: &[Name], index: u64) -> bool {
        let mut has_revoked = false;
        for tenant in tenants {
            let is_lower = self.accounts.set_limits(tenant, self.plan.tenants.spend(tenant));
            // Later calls are admitted under the new limits.
            if is_lower && self.calls.of_tenant(tenant) > 0 {
                self.accounts.set_revoked_at(tenant, index);
                has_revoked = true;
            }
        }
        // The shards check all calls whenever the revocations change, so the obsolete ones are removed
        // only along with new ones.
        if has_revoked {
            for tenant in self.accounts.revocations().keys() {
                if self.calls.of_tenant(tenant) == 0 {
                    self.accounts.set_revoked_at(tenant, 0);
                }
            }
        }
        has_revoked
    }

    /// Stops counting the calls of a row's trunk against the successor of a former trunk of that name.
    fn follow_row_trunks(&mut self) {
        let tenants = &self.plan.tenants;
        if self.calls.trunks.forget(|trunk| tenants.trunk(trunk).is_some()) {
            self.calls.recount(&self.plan);
            self.dirty.insert(LimitRecord::Trunks);
        }
    }
}

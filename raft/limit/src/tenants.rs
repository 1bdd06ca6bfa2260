//! The tenants of the document and the rows, with the limits of rows (ADR 23).
//!
//! A row is *effective* unless the document defines a tenant of its name. Its limits are merged with
//! those of its profile at each lookup, so a new document changes no row.
//!
//! Invariant: the contents depend only on the document and the rows, and not on the order in which
//! they were set. A table that is loaded from storage therefore equals the one that wrote it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use holdline_model::access::DefinedTenants;
use holdline_model::balance::SpendLimits;
use holdline_model::delivery::WebhookFilter;
use holdline_model::limit::Capacity;
use holdline_model::persistent::PersistentMap;
use holdline_model::tenant::{ProfileTerms, TenantLimits, TenantTerms};
use holdline_model::{Currency, Name, SetConfig};
use serde::{Deserialize, Serialize};

/// What the configuration document defines about tenants.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DocumentTenants {
    pub defined: DefinedTenants,
    /// The spend limits of the defined tenants.
    pub spend_limits: BTreeMap<Name, SpendLimits>,
    pub profiles: BTreeMap<Name, ProfileTerms>,
    pub deck_currencies: BTreeMap<Name, Currency>,
}

impl DocumentTenants {
    /// Extracts the tenants of a new configuration version.
    #[must_use]
    pub fn of(set: &SetConfig) -> Self {
        Self {
            defined: set.tenants.clone(),
            spend_limits: set.spend_limits.clone(),
            profiles: set.profiles.clone(),
            deck_currencies: set.deck_currencies.clone(),
        }
    }

    fn profile(&self, profile: Option<&Name>) -> Option<&ProfileTerms> {
        self.profiles.get(profile?)
    }

    /// Returns the limits of a row, merged with those of its profile.
    pub(crate) fn merged(&self, own: &TenantLimits, profile: Option<&Name>) -> TenantLimits {
        self.profile(profile).map_or_else(|| own.clone(), |profile| own.or(&profile.limits))
    }
}

/// All tenants. A clone takes constant time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tenants {
    pub(crate) document: Arc<DocumentTenants>,
    /// The terms of all rows, including overridden ones.
    rows: PersistentMap<Name, TenantTerms>,
    /// The rows that have a trunk of each name, sorted. There are several only if one is overridden,
    /// or while an import moves the trunk.
    trunks: PersistentMap<Name, Vec<Name>>,
    /// The number of rows by profile. Zero is not stored.
    profiles: PersistentMap<Name, u64>,
    pub(crate) revision: u64,
}

impl Tenants {
    /// Returns whether a tenant exists. No name is ruled out before the first configuration, when
    /// there is no trunk that a call could reach.
    #[must_use]
    pub fn has(&self, tenant: &str) -> bool {
        self.document.defined.0.is_empty() || self.is_defined(tenant)
    }

    /// Returns whether the document or a row defines a tenant.
    #[must_use]
    pub fn is_defined(&self, tenant: &str) -> bool {
        self.has_row(tenant) || self.is_in_document(tenant)
    }

    /// Returns the names of all tenants, in no particular order.
    pub fn names(&self) -> impl Iterator<Item = &Name> {
        let rows = self.rows.keys().filter(|tenant| !self.is_in_document(tenant));
        self.document.defined.0.iter().chain(rows)
    }

    /// Returns the number of rows, including overridden ones.
    #[must_use]
    pub fn row_count(&self) -> usize {
        self.rows.size()
    }

    /// Returns the number of rows that name a profile, including overridden ones.
    #[must_use]
    pub fn rows_of_profile(&self, profile: &str) -> u64 {
        self.profiles.get(profile).copied().unwrap_or(0)
    }

    /// Returns the webhooks of a tenant's row, if that is effective.
    #[must_use]
    pub fn webhooks(&self, tenant: &str) -> &[WebhookFilter] {
        self.row(tenant).map(|terms| terms.webhooks.as_slice()).unwrap_or_default()
    }

    pub(crate) fn has_row(&self, tenant: &str) -> bool {
        self.rows.contains_key(tenant)
    }

    pub(crate) fn is_in_document(&self, tenant: &str) -> bool {
        self.document.defined.0.contains(tenant)
    }

    fn row(&self, tenant: &str) -> Option<&TenantTerms> {
        self.rows.get(tenant).filter(|_| !self.is_in_document(tenant))
    }

    /// Returns the merged limits of an effective row.
    pub(crate) fn limits(&self, tenant: &str) -> Option<TenantLimits> {
        let terms = self.row(tenant)?;
        Some(self.document.merged(&terms.limits, terms.profile.as_ref()))
    }

    /// Returns the merged limits of a trunk of an effective row.
    pub(crate) fn trunk(&self, trunk: &str) -> Option<Capacity> {
        let terms = self.trunks.get(trunk)?.iter().find_map(|tenant| self.row(tenant))?;
        let (_, own) = terms.trunks.iter().find(|(name, _)| name.as_str() == trunk)?;
        let profile = self.document.profile(terms.profile.as_ref());
        Some(profile.map_or(*own, |profile| own.or(profile.trunk)))
    }

    /// Returns the spend limits of any tenant. One that does not exist has none.
    pub(crate) fn spend(&self, tenant: &str) -> SpendLimits {
        let of_row = || Some(self.limits(tenant)?.spend(&self.document.deck_currencies));
        self.document.spend_limits.get(tenant).copied().or_else(of_row).unwrap_or_default()
    }

    /// Returns the tenants whose spend limits are different in `new`, which has the same rows, in name
    /// order. The rows are scanned only if a profile or the currency of a deck has changed.
    pub(crate) fn spend_changes(&self, new: &Self) -> Vec<Name> {
        let before = &*self.document;
        let after = &*new.document;
        let has_new_currencies = before.deck_currencies != after.deck_currencies;
        let changed: BTreeSet<&Name> = (before.profiles.iter())
            .filter(|(name, profile)| after.profiles.get(*name) != Some(*profile))
            .map(|(name, _)| name)
            .collect();
        let mut tenants: Vec<&Name> = Vec::new();
        for document in [before, after] {
            tenants.extend(document.defined.0.iter().chain(document.spend_limits.keys()));
        }
        if has_new_currencies || !changed.is_empty() {
            let affected = self.rows.iter().filter(|(_, terms)| {
                has_new_currencies
                    || terms.profile.as_ref().is_some_and(|profile| changed.contains(profile))
            });
            tenants.extend(affected.map(|(tenant, _)| tenant));
        }
        tenants.retain(|tenant| self.spend(tenant) != new.spend(tenant));
        tenants.sort_unstable();
        tenants.dedup();
        tenants.into_iter().cloned().collect()
    }

    pub(crate) fn put(&mut self, tenant: &Name, terms: TenantTerms) {
        self.remove(tenant);
        for (trunk, _) in &terms.trunks {
            let mut owners = self.trunks.get(trunk).cloned().unwrap_or_default();
            if let Err(place) = owners.binary_search(tenant) {
                owners.insert(place, tenant.clone());
            }
            self.trunks.insert_mut(trunk.clone(), owners);
        }
        if let Some(profile) = &terms.profile {
            let count = self.rows_of_profile(profile) + 1;
            self.profiles.insert_mut(profile.clone(), count);
        }
        self.rows.insert_mut(tenant.clone(), terms);
    }

    pub(crate) fn remove(&mut self, tenant: &Name) {
        let Some(terms) = self.rows.get(tenant).cloned() else { return };
        self.rows.remove_mut(tenant);
        for (trunk, _) in &terms.trunks {
            let mut owners = self.trunks.get(trunk).cloned().unwrap_or_default();
            owners.retain(|owner| owner != tenant);
            if owners.is_empty() {
                self.trunks.remove_mut(trunk);
            } else {
                self.trunks.insert_mut(trunk.clone(), owners);
            }
        }
        if let Some(profile) = &terms.profile {
            match self.rows_of_profile(profile) {
                0 | 1 => _ = self.profiles.remove_mut(profile),
                count => self.profiles.insert_mut(profile.clone(), count - 1),
            }
        }
    }
}

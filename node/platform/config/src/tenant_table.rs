//! The tenants of the document and the rows together.
//!
//! A row is *overridden* while the document has a tenant of its name, and otherwise *effective*. The
//! indexes hold both kinds, and lookups skip the overridden ones, so a new document touches no row.

mod placement;

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Bound;
use std::sync::Arc;

use holdline_model::Name;
use holdline_model::persistent::{OrderedMap, OrderedSet};
use holdline_model::tenant::{DEFAULT_TENANT, qualified, unqualified};
use holdline_routing::ApplicationRoute;

use crate::edit::ConfigSection;
use crate::error::nearest;
use crate::shared::SharedConfig;
use crate::shared::tenant::{DomainConfig, TenantConfig};
use crate::shared::trunk::TrunkConfig;
use crate::shared::webhook::WebhookConfig;
use crate::tenant_row::TenantRow;

/// A misspelled name is compared with this many names before and after it in the order of the rows.
const MAX_NEIGHBORS: usize = 100;

/// The sections that have an index.
const INDEXED: [ConfigSection; 6] = [
    ConfigSection::Tenant,
    ConfigSection::Trunk,
    ConfigSection::Domain,
    ConfigSection::Application,
    ConfigSection::Webhook,
    ConfigSection::Barring,
];

/// The stored rows that have a resource, by its cluster-wide name. Of several, at most one is effective.
type Index = OrderedMap<Name, Vec<Arc<TenantRow>>>;

/// The document and the rows. A clone takes constant time, and a lookup logarithmic time.
#[derive(Clone)]
pub struct TenantTable {
    document: Arc<SharedConfig>,
    positions: Arc<Positions>,
    /// One for each of [`INDEXED`].
    indexes: [Index; INDEXED.len()],
    /// The number of stored rows of each profile that has any.
    profiles: OrderedMap<Name, usize>,
    /// The stored rows that have an error.
    unusable: OrderedSet<Name>,
}

/// The positions of resources in the lists of the document.
#[derive(Default)]
struct Positions {
    /// `default` is always present, even without a table.
    tenants: BTreeMap<Name, Option<usize>>,
    trunks: BTreeMap<Name, usize>,
    domains: BTreeMap<String, usize>,
    trunks_of: BTreeMap<Name, Vec<usize>>,
    domains_of: BTreeMap<Name, Vec<usize>>,
}

impl Positions {
    fn new(document: &SharedConfig) -> Self {
        let mut positions = Self::default();
        positions.tenants.insert(DEFAULT_TENANT.into(), None);
        for (index, tenant) in document.tenants.iter().enumerate() {
            positions.tenants.insert(tenant.name.clone(), Some(index));
        }
        for (index, trunk) in document.trunks.iter().enumerate() {
            positions.trunks.insert(trunk.name.clone(), index);
            positions.trunks_of.entry(trunk.tenant.clone()).or_default().push(index);
        }
        for (index, domain) in document.domains.iter().enumerate() {
            positions.domains.insert(domain.name.clone(), index);
            let tenant = domain.tenant.clone().unwrap_or_else(|| DEFAULT_TENANT.into());
            positions.domains_of.entry(tenant).or_default().push(index);
        }
        positions
    }
}

impl fmt::Debug for TenantTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TenantTable").field("rows", &self.row_count()).finish_non_exhaustive()
    }
}

impl TenantTable {
    /// Returns a table without rows.
    #[must_use]
    pub fn new(document: Arc<SharedConfig>) -> Self {
        Self {
            positions: Arc::new(Positions::new(&document)),
            document,
            indexes: Default::default(),
            profiles: OrderedMap::default(),
            unusable: OrderedSet::default(),
        }
    }

    #[must_use]
    pub const fn document(&self) -> &Arc<SharedConfig> {
        &self.document
    }

    /// Replaces the document. The rows stay as they were parsed: see [`TenantRow::is_affected`].
    pub fn set_document(&mut self, document: Arc<SharedConfig>) {
        self.positions = Arc::new(Positions::new(&document));
        self.document = document;
    }

    /// Adds or replaces a row.
    pub fn put(&mut self, row: Arc<TenantRow>) {
        self.remove(&row.name);
        if row.error.is_some() {
            self.unusable.insert_mut(row.name.clone());
        }
        for (section, index) in INDEXED.into_iter().zip(&mut self.indexes) {
            for name in names_in(&row, section) {
                let others = index.get(&name).map(Vec::as_slice).unwrap_or_default();
                let owners = [others, std::slice::from_ref(&row)].concat();
                index.insert_mut(name, owners);
            }
        }
        if let Some(profile) = &row.profile {
            let count = self.tenants_of_profile(profile);
            self.profiles.insert_mut(profile.clone(), count + 1);
        }
    }

    /// Removes a row, if it exists.
    pub fn remove(&mut self, tenant: &str) {
        let Some(row) = self.stored(tenant).cloned() else { return };
        self.unusable.remove_mut(&row.name);
        for (section, index) in INDEXED.into_iter().zip(&mut self.indexes) {
            for name in names_in(&row, section) {
                let owners = index.get(&name).into_iter().flatten();
                let others: Vec<_> =
                    owners.filter(|owner| owner.name != row.name).cloned().collect();
                if others.is_empty() {
                    index.remove_mut(&name);
                } else {
                    index.insert_mut(name, others);
                }
            }
        }
        if let Some(profile) = &row.profile {
            let count = self.tenants_of_profile(profile);
            if count > 1 {
                self.profiles.insert_mut(profile.clone(), count - 1);
            } else {
                self.profiles.remove_mut(profile);
            }
        }
    }

    /// Describes a trunk or domain of `row` whose name the document or another effective row has.
    #[must_use]
    pub fn conflict(&self, row: &TenantRow) -> Option<String> {
        let taken = |section: ConfigSection, name: &str, is_in_document: bool| {
            let other = self.effective(section, name).find(|other| other.name != row.name);
            let owner = match other {
                _ if is_in_document => "the configuration document".to_owned(),
                Some(other) => format!("tenant \"{}\"", other.name),
                None => return None,
            };
            Some(format!(
                "{} \"{name}\" of tenant \"{}\" has a name that {owner} already uses; choose another name",
                section.header(),
                row.name
            ))
        };
        let of_trunks = row.resources.trunks.iter().find_map(|trunk| {
            let name = &trunk.name;
            let is_group = self.document.groups.iter().any(|group| group.name == *name);
            taken(ConfigSection::Trunk, name, is_group || self.positions.trunks.contains_key(name))
        });
        of_trunks.or_else(|| {
            row.resources.domains.iter().find_map(|domain| {
                let name = domain.name.as_str();
                taken(ConfigSection::Domain, name, self.positions.domains.contains_key(name))
            })
        })
    }

    /// Describes a name that two resources would share under another document: one of that document and
    /// one of a row, or those of two rows, of which one is no longer overridden.
    #[must_use]
    pub fn conflict_under(&self, document: Arc<SharedConfig>) -> Option<String> {
        let mut next = self.clone();
        next.set_document(document);
        let groups = next.document.groups.iter().map(|group| &group.name);
        let trunks = next.positions.trunks.keys().chain(groups);
        let trunks = trunks.flat_map(|name| next.effective(ConfigSection::Trunk, name));
        let domains = next.positions.domains.keys();
        let domains = domains.flat_map(|name| next.effective(ConfigSection::Domain, name));
        let uncovered = self.positions.tenants.keys().filter_map(|name| next.row(name));
        let mut rows = trunks.chain(domains).chain(uncovered);
        rows.find_map(|row| next.conflict(row))
    }

    /// Returns a row unless it is overridden.
    #[must_use]
    pub fn row(&self, tenant: &str) -> Option<&Arc<TenantRow>> {
        self.effective(ConfigSection::Tenant, tenant).next()
    }

    /// Returns the effective rows that have an error, without visiting the others.
    pub fn unusable(&self) -> impl Iterator<Item = &Arc<TenantRow>> {
        self.unusable.iter().filter_map(|tenant| self.row(tenant))
    }

    /// Returns a row even if it is overridden.
    #[must_use]
    pub fn stored(&self, tenant: &str) -> Option<&Arc<TenantRow>> {
        self.stored_with(ConfigSection::Tenant, tenant).first()
    }

    /// Returns the stored rows whose names follow `after`, in order.
    pub fn rows<'a>(
        &'a self,
        after: Option<&str>,
    ) -> impl Iterator<Item = &'a Arc<TenantRow>> + use<'a> {
        self.entries(ConfigSection::Tenant, after).flat_map(|(_, rows)| rows)
    }

    /// Returns whether the document manages a tenant. It always manages `default`.
    #[must_use]
    pub fn is_in_document(&self, tenant: &str) -> bool {
        self.positions.tenants.contains_key(tenant)
    }

    /// Returns whether a tenant exists, in the document or as a row.
    #[must_use]
    pub fn has(&self, tenant: &str) -> bool {
        self.is_in_document(tenant) || self.stored(tenant).is_some()
    }

    /// Returns the number of stored rows.
    #[must_use]
    pub fn row_count(&self) -> usize {
        self.index(ConfigSection::Tenant).map_or(0, Index::size)
    }

    /// Returns the names of all tenants that follow `after`, in order.
    pub fn names<'a>(&'a self, after: Option<&str>) -> impl Iterator<Item = &'a Name> + use<'a> {
        let listed = self.positions.tenants.range::<Name, _>(following(after));
        let mut listed = listed.map(|(name, _)| name).peekable();
        let rows = self.rows(after).map(|row| &row.name);
        let mut rows = rows.filter(move |name| !self.is_in_document(name)).peekable();
        std::iter::from_fn(move || {
            let row = rows.peek().copied();
            listed.next_if(|name| row.is_none_or(|row| *name < row)).or_else(|| rows.next())
        })
    }

    /// Returns a tenant's settings. `default` has none without a table, and neither has an unusable row.
    #[must_use]
    pub fn tenant(&self, name: &str) -> Option<&TenantConfig> {
        match self.positions.tenants.get(name) {
            Some(index) => self.document.tenants.get((*index)?),
            None => self.stored(name)?.tenant(),
        }
    }

    #[must_use]
    pub fn trunk(&self, name: &str) -> Option<&TrunkConfig> {
        if let Some(index) = self.positions.trunks.get(name) {
            return self.document.trunks.get(*index);
        }
        let row = self.effective(ConfigSection::Trunk, name).next()?;
        row.resources.trunks.iter().find(|trunk| trunk.name.as_str() == name)
    }

    /// `name` must be in lower case.
    #[must_use]
    pub fn domain(&self, name: &str) -> Option<&DomainConfig> {
        if let Some(index) = self.positions.domains.get(name) {
            return self.document.domains.get(*index);
        }
        let row = self.effective(ConfigSection::Domain, name).next()?;
        row.resources.domains.iter().find(|domain| domain.name == name)
    }

    /// Looks in the tenant's row, and then in the document. An application of the document may belong to
    /// another tenant.
    #[must_use]
    pub fn application(&self, tenant: &str, name: &str) -> Option<&ApplicationRoute> {
        let own = self.row(tenant).and_then(|row| row.resources.applications.get(name));
        own.or_else(|| self.document.applications.get(name))
    }

    /// Looks a webhook up by its cluster-wide name.
    #[must_use]
    pub fn webhook(&self, qualified: &str) -> Option<&WebhookConfig> {
        let webhooks = match unqualified(qualified) {
            (_, Some(tenant)) => &self.row(tenant)?.resources.webhooks,
            (_, None) => &self.document.webhooks,
        };
        webhooks.iter().find(|webhook| webhook.filter.name.as_str() == qualified)
    }

    /// Returns a tenant's trunks in the document, and then those in its row.
    pub fn trunks_of<'a>(
        &'a self,
        tenant: &str,
    ) -> impl Iterator<Item = &'a TrunkConfig> + use<'a> {
        let listed = self.positions.trunks_of.get(tenant).into_iter().flatten();
        let own = self.row(tenant).into_iter().flat_map(|row| &row.resources.trunks);
        listed.filter_map(move |index| self.document.trunks.get(*index)).chain(own)
    }

    /// Like [`TenantTable::trunks_of`]. A domain without a tenant counts for `default`.
    pub fn domains_of<'a>(
        &'a self,
        tenant: &str,
    ) -> impl Iterator<Item = &'a DomainConfig> + use<'a> {
        let listed = self.positions.domains_of.get(tenant).into_iter().flatten();
        let own = self.row(tenant).into_iter().flat_map(|row| &row.resources.domains);
        listed.filter_map(move |index| self.document.domains.get(*index)).chain(own)
    }

    /// Returns the effective rows that have a resource. `name` may be qualified.
    #[must_use]
    pub fn owners(&self, section: ConfigSection, name: &str) -> Vec<Name> {
        if section.is_scoped() && !name.contains('@') {
            return self.namesakes(section, name).map(|row| row.name.clone()).collect();
        }
        self.effective(section, name).map(|row| row.name.clone()).collect()
    }

    /// Returns the resources of the effective rows whose cluster-wide names follow `after`, in order.
    pub fn resources<'a>(
        &'a self,
        section: ConfigSection,
        after: Option<&str>,
    ) -> impl Iterator<Item = (Name, &'a Arc<TenantRow>)> + use<'a> {
        self.entries(section, after).filter_map(move |(name, rows)| {
            Some((name.clone(), rows.iter().find(|row| !self.is_in_document(&row.name))?))
        })
    }

    /// Returns the number of stored rows that have a profile.
    #[must_use]
    pub fn tenants_of_profile(&self, profile: &str) -> usize {
        self.profiles.get(profile).copied().unwrap_or(0)
    }

    /// Returns the name of a resource that `name` may be a misspelling of. It considers the document,
    /// and the resources of rows that are next to `name` in order.
    #[must_use]
    pub fn similar(&self, section: ConfigSection, name: &str) -> Option<Name> {
        let document = &self.document;
        let mut names: Vec<&str> = match section {
            ConfigSection::Tenant => self.positions.tenants.keys().map(Name::as_str).collect(),
            ConfigSection::Trunk => self.positions.trunks.keys().map(Name::as_str).collect(),
            ConfigSection::Domain => self.positions.domains.keys().map(String::as_str).collect(),
            ConfigSection::Application => document.applications.keys().map(Name::as_str).collect(),
            _ => Vec::new(),
        };
        names.extend(self.neighbors(section, name));
        nearest(name, names.into_iter()).map(Name::from)
    }

    /// Returns the names of the rows' resources that are next to `name` in order.
    pub(crate) fn neighbors(&self, section: ConfigSection, name: &str) -> Vec<&str> {
        let Some(index) = self.index(section) else { return Vec::new() };
        let before = index.range::<Name, _>(..Name::from(name)).rev().take(MAX_NEIGHBORS);
        let after = self.entries(section, Some(name)).take(MAX_NEIGHBORS);
        before.chain(after).map(|(name, _)| name.as_str()).collect()
    }

    /// Returns the stored rows that have a resource with this cluster-wide name.
    pub(crate) fn stored_with(&self, section: ConfigSection, name: &str) -> &[Arc<TenantRow>] {
        self.index(section).and_then(|index| index.get(name)).map(Vec::as_slice).unwrap_or_default()
    }

    fn effective<'a>(
        &'a self,
        section: ConfigSection,
        name: &str,
    ) -> impl Iterator<Item = &'a Arc<TenantRow>> + use<'a> {
        self.stored_with(section, name).iter().filter(move |row| !self.is_in_document(&row.name))
    }

    /// Returns the effective rows that have an application, webhook or barring with this plain name.
    fn namesakes<'a>(
        &'a self,
        section: ConfigSection,
        name: &str,
    ) -> impl Iterator<Item = &'a Arc<TenantRow>> + use<'a> {
        let prefix = qualified(name, "");
        let following = self.resources(section, Some(prefix.as_str()));
        following.take_while(move |(name, _)| name.starts_with(prefix.as_str())).map(|(_, row)| row)
    }

    fn entries<'a>(
        &'a self,
        section: ConfigSection,
        after: Option<&str>,
    ) -> impl Iterator<Item = (&'a Name, &'a Vec<Arc<TenantRow>>)> + use<'a> {
        let range = following(after);
        self.index(section).map(|index| index.range::<Name, _>(range)).into_iter().flatten()
    }

    fn index(&self, section: ConfigSection) -> Option<&Index> {
        self.indexes.get(INDEXED.iter().position(|indexed| *indexed == section)?)
    }
}

fn following(after: Option<&str>) -> (Bound<Name>, Bound<Name>) {
    (after.map_or(Bound::Unbounded, |name| Bound::Excluded(name.into())), Bound::Unbounded)
}

/// Returns the cluster-wide names of a row's resources of one kind. An unusable row keeps those in its
/// text, so that no other row takes them, and an edit can find and repair them.
fn names_in(row: &TenantRow, section: ConfigSection) -> Vec<Name> {
    let resources = &row.resources;
    match section {
        ConfigSection::Tenant => vec![row.name.clone()],
        _ if row.error.is_some() => {
            let listed = section.list(&row.text).into_iter();
            let names = listed.map(|(name, _)| match section {
                ConfigSection::Domain => name.to_ascii_lowercase().into(),
                _ if section.is_scoped() => qualified(&name, &row.name),
                _ => name.into(),
            });
            names.collect()
        }
        ConfigSection::Trunk => resources.trunks.iter().map(|trunk| trunk.name.clone()).collect(),
        ConfigSection::Domain => {
            resources.domains.iter().map(|domain| domain.name.as_str().into()).collect()
        }
        ConfigSection::Application => {
            resources.applications.keys().map(|name| qualified(name, &row.name)).collect()
        }
        ConfigSection::Webhook => {
            resources.webhooks.iter().map(|webhook| webhook.filter.name.clone()).collect()
        }
        ConfigSection::Barring => {
            resources.barrings.iter().map(|barring| barring.name.clone()).collect()
        }
        _ => Vec::new(),
    }
}

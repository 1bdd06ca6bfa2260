//! `[[profile]]`: the settings that many tenants share.
//!
//! A profile declares no setting of its own. It is read by the functions of the tables that inherit
//! from it, so a key that is added to one of those is a key of profiles too.

use std::collections::BTreeMap;

use holdline_model::Name;
use holdline_model::tenant::ProfileTerms;
use holdline_routing::{Barring, TrunkStir};
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::tenant::{self, DomainConfig, TenantConfig};
use super::trunk::{self, TrunkConfig};
use super::{barring, row};
use crate::error::invalid;
use crate::reader::{Reader, Table, keys, ty};

/// The maximum number of profiles.
pub(super) const MAX_PROFILES: usize = 256;

/// Each tenant of a profile holds a copy of the inherited keys.
const MAX_INHERITED_BYTES: usize = 8 << 10;

/// The keys that describe the profile itself.
const NOT_INHERITED: [&str; 3] = ["name", "description", "barring"];

/// The keys that identify or authenticate one trunk.
const KEYS_OF_ONE_TRUNK: [&str; 19] = [
    "name",
    "tenant",
    "role",
    "address",
    "proxy",
    "sources",
    "tech_prefix",
    "auth",
    "application",
    "voicemail",
    "tls_server_name",
    "tls_ca",
    "tls_fingerprints",
    "tls_certificate",
    "tls_key",
    "credentials",
    "register",
    "registration",
    "peer_credentials",
];

/// A `[[profile]]` table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProfileConfig {
    /// The settings of a tenant without overrides, with the profile's name and description.
    pub tenant: TenantConfig,
    /// The settings of a trunk without overrides. Its name and address are placeholders.
    pub trunk: Option<TrunkConfig>,
    /// The settings of a domain without overrides. Its name is empty.
    pub domain: Option<DomainConfig>,
    pub barrings: Vec<Barring>,
    pub terms: ProfileTerms,
    /// The inherited keys as TOML, without the comments and the formatting of the document.
    pub(crate) inherited: String,
}

impl ProfileConfig {
    /// Returns the STIR/SHAKEN settings that its tenants' trunks inherit.
    pub(super) fn trunk_stir(&self) -> TrunkStir {
        self.trunk.as_ref().map(|trunk| trunk.policy.stir).unwrap_or_default()
    }
}

/// `origins` are the names that `from_trunks` accepts.
pub(super) fn read(
    table: &Table<'_>,
    deck_names: &[&str],
    origins: &[&str],
) -> Option<(Name, ProfileConfig)> {
    keys! { table:
        /// The name by which tenants refer to the profile.
        name: ty::name(), required();
        /// Free text about the profile, for operators. It is not inherited.
        description: ty::string(), or_default();
    }
    table.unique("name", name.as_ref());
    let settings = tenant::read_settings(table, name.clone().unwrap_or_default(), deck_names);
    keys! { table:
        /// Defaults for the customer trunks of the profile's tenants. The keys that identify or
        /// authenticate one trunk are not allowed.
        trunk: ty::table(|table| trunk::read(table, &[])).without("trunk", &KEYS_OF_ONE_TRUNK);
        /// Defaults for the domains of the profile's tenants.
        domain: ty::table(tenant::read_domain).without("domain", &["name", "tenant"]);
        /// Rejects calls of the profile's tenants. It applies in addition to the other barrings.
        barring: ty::tables(|table| barring::read(table, origins)).limit(row::MAX_BARRINGS, row::FEWER_BARRINGS), or_default();
    }
    let name = name?;
    let inherited = table.to_toml(&NOT_INHERITED);
    if inherited.len() > MAX_INHERITED_BYTES {
        let problem = format!(
            "the keys that tenants inherit from profile \"{name}\" have {} bytes, but the limit is {MAX_INHERITED_BYTES}",
            inherited.len()
        );
        table.error("", invalid(problem, "shorten its lists, or move number rules to routes"));
    }
    let terms = ProfileTerms {
        limits: settings.own_limits(table),
        trunk: trunk.as_ref().map(|trunk| trunk.capacity).unwrap_or_default(),
    };
    let tenant = TenantConfig { description, ..settings };
    Some((name, ProfileConfig { tenant, trunk, domain, barrings: barring, terms, inherited }))
}

/// Merges the profiles of a document into its tables.
pub(crate) fn merge_own(reader: &Reader<'_>, root: &mut DeTable<'_>) {
    let profiles = tables(root, "profile").iter().filter_map(|profile| {
        let mut keys = profile.get_ref().as_table()?.clone();
        for key in NOT_INHERITED {
            keys.remove(key);
        }
        Some((text(profile, "name")?.to_owned(), keys))
    });
    let profiles: BTreeMap<_, _> = profiles.collect();
    merge(reader, root, |name| profiles.get(name).cloned());
}

/// Gives each tenant that has a profile, and its customer trunks and domains, the keys that they lack.
/// `find` returns the inherited keys of a profile.
pub(crate) fn merge<'t>(
    reader: &Reader<'_>,
    root: &mut DeTable<'t>,
    find: impl Fn(&str) -> Option<DeTable<'t>>,
) {
    let by_tenant = tables(root, "tenant").iter().filter_map(|tenant| {
        let profile = text(tenant, "profile")?;
        Some((text(tenant, "name")?.to_owned(), (profile.to_owned(), find(profile)?)))
    });
    let by_tenant: BTreeMap<_, _> = by_tenant.collect();
    for tenant in tables_mut(root, "tenant") {
        if let Some((profile, keys)) = text(tenant, "name").and_then(|name| by_tenant.get(name)) {
            reader.inherit(tenant, profile, keys, &["trunk", "domain"]);
        }
    }
    for section in ["trunk", "domain"] {
        for target in tables_mut(root, section) {
            let customer = match text(target, "role") {
                Some("customer") => text(target, "tenant").or(Some("default")),
                Some(_) => None,
                None => text(target, "tenant"),
            };
            if let Some((profile, keys)) = customer.and_then(|name| by_tenant.get(name))
                && let Some(keys) = keys.get(section).and_then(|keys| keys.get_ref().as_table())
            {
                reader.inherit(target, profile, keys, &[]);
            }
        }
    }
}

/// Returns the tables of a top-level list.
pub(crate) fn tables<'r, 't>(root: &'r DeTable<'t>, key: &str) -> &'r [Spanned<DeValue<'t>>] {
    match root.get(key).map(Spanned::get_ref) {
        Some(DeValue::Array(items)) => &items[..],
        _ => &[],
    }
}

pub(crate) fn tables_mut<'r, 't>(
    root: &'r mut DeTable<'t>,
    key: &str,
) -> &'r mut [Spanned<DeValue<'t>>] {
    match root.get_mut(key).map(Spanned::get_mut) {
        Some(DeValue::Array(items)) => items.as_mut(),
        _ => &mut [],
    }
}

/// Returns the value of a key if it is a string.
pub(crate) fn text<'r>(table: &'r Spanned<DeValue<'_>>, key: &str) -> Option<&'r str> {
    table.get_ref().get(key)?.get_ref().as_str()
}

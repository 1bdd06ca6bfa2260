//! The keys of a row: one `[[tenant]]` and the tables that belong to it.
//!
//! They are read by the functions that read the document. This module adds what a row must not do:
//! belong to another tenant, name a file, or define a carrier.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use holdline_model::limit::Capacity;
use holdline_model::media::MediaPolicy;
use holdline_model::tenant::{TenantLimits, TenantTerms, qualified};
use holdline_model::{Name, USERS};
use holdline_routing::{ApplicationRoute, Barring, TrunkRole};
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::profile::{self, tables, tables_mut, text};
use super::tenant::{self, DomainConfig, TenantConfig};
use super::trunk::{self, TrunkConfig};
use super::webhook::{self, WebhookConfig};
use super::{SharedConfig, application, barring, recording, stir};
use crate::error::invalid;
use crate::reader::{Reader, Table, keys, ty};

/// The maximum number of trunks in one row.
const MAX_TRUNKS: usize = 64;
/// The maximum number of domains in one row.
const MAX_DOMAINS: usize = 16;
/// The maximum number of applications in one row.
pub(super) const MAX_APPLICATIONS: usize = 64;
/// The maximum number of webhooks in one row.
pub(super) const MAX_WEBHOOKS: usize = holdline_model::delivery::MAX_WEBHOOKS;
/// The maximum number of barrings in one row or profile. Each is evaluated for every call of the tenant.
pub(super) const MAX_BARRINGS: usize = 32;

pub(super) const FEWER_BARRINGS: &str = "list several prefixes in one barring";
const FEWER: &str = "remove one from the tenant, or give the customer a second tenant";

/// The sections of a row besides `tenant`, each with the key that names the owner.
pub(crate) const OWNED_SECTIONS: [(&str, &str); 5] = [
    ("trunk", "tenant"),
    ("domain", "tenant"),
    ("application", "tenant"),
    ("webhook", "tenant"),
    ("barring", "tenants"),
];

/// What a row defines, with its profile merged. Barrings and webhooks have their cluster-wide names
/// (`NAME@TENANT`), and applications their plain names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Resources {
    pub tenants: Vec<TenantConfig>,
    pub trunks: Vec<TrunkConfig>,
    pub domains: Vec<DomainConfig>,
    pub barrings: Vec<Barring>,
    pub applications: BTreeMap<Name, ApplicationRoute>,
    pub webhooks: Vec<WebhookConfig>,
}

/// Gives each table its owner if it names none, and merges the tenant's profile.
pub(crate) fn complete<'t>(
    reader: &Reader<'_>,
    root: &mut DeTable<'t>,
    document: &'t SharedConfig,
) {
    let owner = tables(root, "tenant").first().and_then(|tenant| text(tenant, "name"));
    let Some(owner) = owner.map(str::to_owned) else { return };
    for (section, key) in OWNED_SECTIONS {
        for item in tables_mut(root, section) {
            let span = item.span();
            if let DeValue::Table(table) = item.get_mut()
                && !table.contains_key(key)
            {
                let mut value = Spanned::new(span.clone(), DeValue::String(owner.clone().into()));
                if section == "barring" {
                    let list = DeValue::Array(std::iter::once(value).collect());
                    value = Spanned::new(span.clone(), list);
                }
                table.insert(Spanned::new(span, key.into()), value);
            }
        }
    }
    profile::merge(reader, root, move |name| {
        let keys = DeTable::parse(&document.profiles.get(name)?.inherited);
        keys.ok().map(Spanned::into_inner)
    });
}

/// `document` is `None` only while the keys are described.
pub(crate) fn read(
    root: &Table<'_>,
    document: Option<&SharedConfig>,
) -> Option<(Resources, TenantTerms)> {
    let owner = root.names("tenant").first().copied().unwrap_or_default();
    let mut origins = root.names("trunk");
    origins.push(USERS);
    let mut applications = root.names("application");
    if let Some(document) = document {
        let own = document.applications.iter().filter(|(_, route)| route.tenant.as_str() == owner);
        applications.extend(own.map(|(name, _)| name.as_str()));
    }
    let capacities = RefCell::new(Vec::new());
    let read_own_trunk = |table: &Table<'_>| {
        let trunk = read_trunk(table, owner, &applications)?;
        let cps = trunk.capacity.cps.filter(|_| table.is_own("cps"));
        let channels = trunk.capacity.channels.filter(|_| table.is_own("channels"));
        capacities.borrow_mut().push((trunk.name.clone(), Capacity { cps, channels }));
        Some(trunk)
    };
    keys! { root:
        /// The tenant.
        tenant: ty::tables(|table| read_tenant(table, document)).length(1..=1), required();
        /// A customer trunk of the tenant.
        trunk: ty::tables(read_own_trunk).limit(MAX_TRUNKS, FEWER), or_default();
        /// A domain of the tenant.
        domain: ty::tables(|table| read_domain(table, owner)).limit(MAX_DOMAINS, FEWER), or_default();
        /// An application of the tenant.
        application: ty::tables(|table| read_application(table, owner)).limit(MAX_APPLICATIONS, FEWER), or_default();
        /// A webhook for the events of the tenant.
        webhook: ty::tables(|table| read_webhook(table, owner)).limit(MAX_WEBHOOKS, FEWER), or_default();
        /// A barring for the calls of the tenant.
        barring: ty::tables(|table| read_barring(table, owner, &origins)).limit(MAX_BARRINGS, FEWER_BARRINGS), or_default();
    }
    let document = document?;
    let (mut tenant, limits) = tenant?.pop()?;
    let mut trunks = trunk::with_distinct_sources(root, trunk);
    tenant::inherit_dialing(document.country, std::slice::from_mut(&mut tenant), &mut trunks);
    let signing = trunks.iter().map(|trunk| &trunk.policy.stir);
    stir::check(root, &document.stir, signing, |index| format!("trunk.{index}"));
    let known = trunks.iter().chain(&document.trunks);
    recording::check_recorder(root, "tenant.0.recording.recorder", owner, &tenant.recording, known);
    let terms = TenantTerms {
        profile: tenant.profile.clone(),
        limits,
        trunks: capacities.into_inner(),
        webhooks: webhook.iter().map(|webhook| webhook.filter.clone()).collect(),
    };
    let mut resources = Resources {
        tenants: vec![tenant],
        trunks,
        domains: domain,
        barrings: barring,
        applications: application.into_iter().collect(),
        webhooks: webhook,
    };
    // A list that was pushed to has room for four, and most rows have one of each.
    resources.trunks.shrink_to_fit();
    resources.domains.shrink_to_fit();
    resources.barrings.shrink_to_fit();
    resources.webhooks.shrink_to_fit();
    if let Some(profile) = terms.profile.as_ref().and_then(|name| document.profiles.get(name)) {
        for trunk in &mut resources.trunks {
            share(&mut trunk.policy.media, profile.trunk.as_ref().map(|trunk| &trunk.policy.media));
        }
        for domain in &mut resources.domains {
            share(&mut domain.media, profile.domain.as_ref().map(|domain| &domain.media));
        }
    }
    Some((resources, terms))
}

/// Replaces a policy by that of the profile if they are equal, to save memory.
fn share(own: &mut Arc<MediaPolicy>, of_profile: Option<&Arc<MediaPolicy>>) {
    if let Some(shared) = of_profile
        && **shared == **own
    {
        *own = Arc::clone(shared);
    }
}

fn read_tenant(
    table: &Table<'_>,
    document: Option<&SharedConfig>,
) -> Option<(TenantConfig, TenantLimits)> {
    let decks = document.into_iter().flat_map(|document| &document.decks);
    let decks: Vec<&str> = decks.map(|deck| deck.name.as_str()).collect();
    let profiles = document.into_iter().flat_map(|document| document.profiles.keys());
    let profiles: Vec<&str> = profiles.map(Name::as_str).collect();
    reject_files(table);
    let tenant = tenant::read(table, &decks, &profiles)?;
    if tenant.name.as_str() == "default" {
        let problem = "the tenant \"default\" always exists and cannot be a row";
        table.error("name", invalid(problem, "change it with holdline tenant set default"));
    }
    let limits = tenant.own_limits(table);
    Some((tenant, limits))
}

fn read_trunk(table: &Table<'_>, owner: &str, applications: &[&str]) -> Option<TrunkConfig> {
    reject_files(table);
    if table.is_true("register") {
        table.error("register", invalid("a trunk in a row cannot register", IN_DOCUMENT));
    }
    let trunk = trunk::read(table, applications)?;
    check_owner(table, owner, Some(&trunk.tenant));
    if trunk.role != TrunkRole::Customer {
        table.error("role", invalid("a trunk in a row cannot be a carrier", IN_DOCUMENT));
    }
    Some(trunk)
}

fn read_domain(table: &Table<'_>, owner: &str) -> Option<DomainConfig> {
    reject_files(table);
    let domain = tenant::read_domain(table)?;
    check_owner(table, owner, domain.tenant.as_ref());
    Some(domain)
}

fn read_application(table: &Table<'_>, owner: &str) -> Option<(Name, ApplicationRoute)> {
    reject_files(table);
    let (name, route) = application::read(table)?;
    check_owner(table, owner, Some(&route.tenant));
    Some((name, route))
}

fn read_webhook(table: &Table<'_>, owner: &str) -> Option<WebhookConfig> {
    reject_files(table);
    let mut webhook = webhook::read(table)?;
    check_owner(table, owner, webhook.filter.tenant.as_ref());
    webhook.filter.name = qualified(&webhook.filter.name, owner);
    Some(webhook)
}

fn read_barring(table: &Table<'_>, owner: &str, origins: &[&str]) -> Option<Barring> {
    reject_files(table);
    let mut barring = barring::read(table, origins)?;
    if barring.when.tenants.iter().any(|tenant| tenant.as_str() != owner) {
        let problem = format!("a barring in the row of tenant \"{owner}\" applies to it alone");
        let fix = "for several tenants, define it in a profile or in the configuration document";
        table.error("tenants", invalid(problem, fix));
    }
    barring.name = qualified(&barring.name, owner);
    Some(barring)
}

const IN_DOCUMENT: &str =
    "remove the key, or have an administrator define this table in the configuration document";

/// A tenant's admin must not make nodes read their files, and nodes check only those of the document.
fn reject_files(table: &Table<'_>) {
    for key in table.file_keys() {
        table.error(key, invalid("a row cannot name a file on the nodes", IN_DOCUMENT));
    }
}

fn check_owner(table: &Table<'_>, owner: &str, named: Option<&Name>) {
    // An invalid name has been replaced by the default.
    if let Some(other) = named.filter(|named| named.as_str() != owner && table.is_valid()) {
        let problem = format!("this is the row of tenant \"{owner}\", not of \"{other}\"");
        table.error("tenant", invalid(problem, format!("write tenant = \"{owner}\"")));
    }
}

//! Checks the tenants that resources belong to, and the names in limits, conditions and filters. A
//! misspelled one would be accepted and never match.
//!
//! This is not part of parsing: PoPs exist outside the document, and a stored version must stay
//! readable after they are gone.

use std::collections::BTreeSet;
use std::slice::from_ref;

use holdline_model::access::SELFTEST_TENANT;
use holdline_model::limit::Operation;
use holdline_model::{CdrFilter, Name, USERS};
use holdline_routing::Route;

use crate::edit::ConfigSection;
use crate::error::{nearest, suggest};
use crate::shared::SharedConfig;
use crate::shared::route::ANY;
use crate::tenant_table::TenantTable;

/// Returns the tenants that must exist for the filter of a sink or consumer to be valid.
#[must_use]
pub fn required_tenants(filter: &CdrFilter) -> Vec<Name> {
    let named = filter.tenants.iter().chain(&filter.exclude_tenants);
    named.filter(|tenant| tenant.as_str() != SELFTEST_TENANT).cloned().collect()
}

/// The kind of resource that a name refers to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum NameKind {
    Trunk,
    Tenant,
    /// A tenant in the filter of a sink. Its CDRs outlast it, so the filter may keep its name.
    CdrTenant,
    Pop,
    /// An operation in a limit that applies only to calls.
    Operation,
}

impl NameKind {
    /// Returns the section in which a row can define such a name.
    const fn section(self) -> Option<ConfigSection> {
        match self {
            Self::Trunk => Some(ConfigSection::Trunk),
            Self::Tenant | Self::CdrTenant => Some(ConfigSection::Tenant),
            Self::Pop | Self::Operation => None,
        }
    }
}

/// A name, and the resource that uses it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reference {
    pub kind: NameKind,
    pub name: Name,
    /// The resource, such as `limit "lines"`.
    pub owner: String,
}

/// The names that a configuration can refer to.
#[derive(Clone, Debug)]
pub struct DefinedNames {
    /// The tenants of the document.
    pub tenants: BTreeSet<Name>,
    pub pops: BTreeSet<Name>,
    /// The rows. `tenants` decides which of them are overridden, whatever document this table has.
    pub rows: Option<TenantTable>,
    trunks: BTreeSet<Name>,
    operations: BTreeSet<Name>,
}

impl DefinedNames {
    fn of(&self, kind: NameKind) -> &BTreeSet<Name> {
        match kind {
            NameKind::Trunk => &self.trunks,
            NameKind::Tenant | NameKind::CdrTenant => &self.tenants,
            NameKind::Pop => &self.pops,
            NameKind::Operation => &self.operations,
        }
    }

    /// Returns whether the document or an effective row defines a name.
    #[must_use]
    pub fn has(&self, kind: NameKind, name: &str) -> bool {
        let in_rows = self.rows.as_ref().zip(kind.section());
        self.of(kind).contains(name)
            || in_rows.is_some_and(|(rows, section)| {
                rows.stored_with(section, name).iter().any(|row| !self.tenants.contains(&row.name))
            })
    }

    /// Returns the names that an unknown name is compared with. Their number does not grow with the rows.
    fn candidates(&self, kind: NameKind, name: &str) -> Vec<&str> {
        let in_rows = self.rows.as_ref().zip(kind.section());
        let near = in_rows.map(|(rows, section)| rows.neighbors(section, name));
        self.of(kind).iter().map(Name::as_str).chain(near.unwrap_or_default()).collect()
    }

    /// Returns how to get a tenant that does not exist, with the most similar name.
    #[must_use]
    pub fn missing_tenant(&self, tenant: &str) -> String {
        let create = format!("create it first with holdline tenant add {tenant}, or a [[tenant]]");
        match nearest(tenant, self.candidates(NameKind::Tenant, tenant).into_iter()) {
            Some(similar) => format!("did you mean {similar:?}? Otherwise, {create}"),
            None => create,
        }
    }

    /// Describes the first references, one per line, each with the most similar name.
    pub fn describe<'a>(&self, unknown: impl IntoIterator<Item = &'a Reference>) -> Vec<String> {
        let line = |Reference { kind, name, owner }: &Reference| {
            let similar_or = |fix| suggest(name, self.candidates(*kind, name).into_iter(), fix);
            let (noun, fix) = match kind {
                NameKind::Trunk => ("trunk", similar_or("add the trunk first")),
                NameKind::Tenant | NameKind::CdrTenant => ("tenant", self.missing_tenant(name)),
                NameKind::Pop => ("PoP", similar_or("add a node in that PoP first")),
                NameKind::Operation => {
                    return format!(
                        "{owner} applies only to calls, so it cannot match the operation \"{name}\"; use a class"
                    );
                }
            };
            format!("{owner} refers to {noun} {:?}, which does not exist; {fix}", name.as_str())
        };
        unknown.into_iter().take(MAX_DESCRIBED).map(line).collect()
    }
}

impl TenantTable {
    /// Returns the names that the document and the rows define.
    #[must_use]
    pub fn defined_names(&self) -> DefinedNames {
        DefinedNames { rows: Some(self.clone()), ..self.document().defined_names() }
    }

    /// If `domain` is not configured, returns the most similar one or how to add it.
    #[must_use]
    pub fn missing_domain(&self, domain: &str) -> Option<String> {
        if self.domain(domain).is_some() {
            return None;
        }
        let add = format!("add it first with holdline domain add {domain}");
        match self.similar(ConfigSection::Domain, domain) {
            Some(similar) => Some(format!("did you mean {similar:?}? Otherwise, {add}")),
            None => Some(add),
        }
    }
}

impl SharedConfig {
    /// Returns the names that the document itself defines. It defines no PoPs.
    #[must_use]
    pub fn defined_names(&self) -> DefinedNames {
        let tenants = self.tenants.iter().map(|tenant| &tenant.name);
        DefinedNames {
            tenants: tenants.cloned().chain(["default".into()]).collect(),
            pops: BTreeSet::new(),
            rows: None,
            trunks: self
                .trunks
                .iter()
                .map(|trunk| trunk.name.clone())
                .chain([USERS.into()])
                .collect(),
            operations: [Operation::Invite.as_str().into()].into(),
        }
    }

    /// Returns the references to names that are not in `defined`.
    #[must_use]
    pub fn unknown_names(&self, defined: &DefinedNames) -> BTreeSet<Reference> {
        let mut references = self.references();
        references.retain(|reference| !defined.has(reference.kind, &reference.name));
        references
    }

    /// Returns the tenants, trunks and PoPs that the document names, with the resources that name them.
    #[must_use]
    pub fn references(&self) -> BTreeSet<Reference> {
        let mut references = BTreeSet::new();
        let mut check = |owner: &str, kind: NameKind, names: &[Name]| {
            references.extend(names.iter().map(|name| Reference {
                kind,
                name: name.clone(),
                owner: owner.into(),
            }));
        };
        for trunk in &self.trunks {
            let owner = format!("trunk \"{}\"", trunk.name);
            check(&owner, NameKind::Tenant, from_ref(&trunk.tenant));
        }
        for domain in &self.domains {
            let owner = format!("domain \"{}\"", domain.name);
            check(&owner, NameKind::Tenant, domain.tenant.as_slice());
        }
        for (name, application) in &self.applications {
            let owner = format!("application \"{name}\"");
            check(&owner, NameKind::Tenant, from_ref(&application.tenant));
        }
        let limits = &self.quotas.limits;
        let classes = limits.class.iter().map(|class| (&class.name, &class.matches, false));
        let per_key = limits.per_key.iter().map(|limit| (&limit.name, &limit.matches, true));
        let concurrent = limits.concurrent.iter().map(|limit| (&limit.name, &limit.matches, true));
        for (name, matches, is_for_calls) in classes.chain(per_key).chain(concurrent) {
            let owner = format!("limit {:?}", name.as_str());
            check(&owner, NameKind::Trunk, &matches.trunk);
            check(&owner, NameKind::Trunk, &matches.trunk_out);
            check(&owner, NameKind::Tenant, &matches.tenant);
            check(&owner, NameKind::Pop, &matches.pop);
            for operation in matches.operation.iter().filter(|_| is_for_calls) {
                check(&owner, NameKind::Operation, &[operation.as_str().into()]);
            }
        }
        for group in &self.groups {
            let owner = format!("trunk group \"{}\"", group.name);
            for member in &group.members {
                check(&owner, NameKind::Trunk, from_ref(&member.trunk));
            }
        }
        for deck in &self.decks {
            let owner = format!("deck \"{}\"", deck.name);
            check(&owner, NameKind::Trunk, &deck.trunks);
            check(&owner, NameKind::Trunk, &deck.inbound_trunks);
        }
        for route in &self.routes {
            check(&title(route), NameKind::Trunk, &route.trunks);
            check(&title(route), NameKind::Trunk, route.portability_lookup.as_slice());
        }
        let routes = self.routes.iter().map(|route| (title(route), &route.when));
        let barrings = self
            .barrings
            .iter()
            .map(|barring| (format!("barring \"{}\"", barring.name), &barring.when));
        let of_profiles = self.profiles.iter().flat_map(|(name, profile)| {
            profile
                .barrings
                .iter()
                .map(move |barring| (format!("profile \"{name}\""), &barring.when))
        });
        for (owner, when) in routes.chain(barrings).chain(of_profiles) {
            check(&owner, NameKind::Trunk, &when.trunks);
            check(&owner, NameKind::Tenant, &when.tenants);
            check(&owner, NameKind::Pop, &when.pops);
        }
        for rule in &self.customers.fraud {
            check(&format!("fraud rule \"{}\"", rule.name), NameKind::Tenant, &rule.tenants);
        }
        for sink in &self.sinks {
            let owner = format!("sink \"{}\"", sink.name);
            check(&owner, NameKind::CdrTenant, &required_tenants(&sink.filter));
            check(&owner, NameKind::Trunk, &sink.filter.trunks);
        }
        for filter in self.webhooks.iter().map(|webhook| &webhook.filter) {
            check(
                &format!("webhook \"{}\"", filter.name),
                NameKind::Tenant,
                filter.tenant.as_slice(),
            );
        }
        check("[trace]", NameKind::Trunk, &self.trace.trunks);
        check("[trace]", NameKind::Tenant, &self.trace.tenants);
        references
    }
}

fn title(route: &Route) -> String {
    format!("route \"{}\"", if route.id().is_empty() { ANY } else { route.id() })
}

/// Bounds the length of a message, and the search for similar names.
const MAX_DESCRIBED: usize = 20;

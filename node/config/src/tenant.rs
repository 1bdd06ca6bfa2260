//! `[[tenant]]` and `[[domain]]`: whose calls there are, and whose users register here.

use holdline_model::Name;
use holdline_routing::{RuleStage, Rules};
use serde::Deserialize;
use toml::Spanned;

use super::error::ConfigFault;
use super::locate::ConfigChecker;
use super::rules::RawRules;

/// A customer or a carrier. One that trunks and users name needs no section unless something is said of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TenantConfig {
    /// Its name; it appears in CDRs and limits.
    pub name: Name,
    /// For people.
    pub description: String,
    /// For the calls of its users; its trunks have their own.
    pub inbound: Rules,
}

/// A domain whose users register here.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DomainConfig {
    /// In lower case.
    pub name: String,
    /// The tenant of users that are added without one.
    pub tenant: Option<Name>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RawTenant {
    name: Spanned<String>,
    #[serde(default)]
    description: String,
    #[serde(default)]
    inbound: RawRules,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RawDomain {
    pub(super) name: Spanned<String>,
    tenant: Option<Spanned<String>>,
}

pub(super) fn build_all(check: &mut ConfigChecker<'_>, raw: Vec<RawTenant>) -> Vec<TenantConfig> {
    let mut names = std::collections::BTreeSet::new();
    let tenants = raw.into_iter().map(|RawTenant { name, description, inbound }| {
        check.name("tenant.name", &name);
        if !names.insert(name.get_ref().clone()) {
            let fault = ConfigFault::Duplicate { value: name.get_ref().clone() };
            check.fault("tenant.name", name.span(), fault);
        }
        let inbound = inbound.build(check, "tenant.inbound", RuleStage::Inbound);
        TenantConfig { name: name.into_inner().into(), description, inbound }
    });
    tenants.collect()
}

impl RawDomain {
    /// The registrar checks its name.
    pub(super) fn build(self, check: &mut ConfigChecker<'_>) -> DomainConfig {
        if let Some(tenant) = &self.tenant {
            check.name("domain.tenant", tenant);
        }
        let tenant = self.tenant.map(|tenant| tenant.into_inner().into());
        DomainConfig { name: self.name.get_ref().to_ascii_lowercase(), tenant }
    }
}

//! `[[tenant]]` and `[[domain]]`.

use std::num::NonZeroU32;
use std::sync::Arc;

use holdline_model::limit::Capacity;
use holdline_model::media::MediaPolicy;
use holdline_model::{Aor, Name};
use holdline_routing::{RuleStage, Rules};
use holdline_sip::digest::Algorithms;

use super::rules;
use super::trunk_auth::algorithm_list;
use crate::error::{InvalidValue, is_not};
use crate::reader::{Table, keys, ty};

/// A `[[tenant]]` table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TenantConfig {
    pub name: Name,
    pub description: String,
    pub rating: super::rating::RatingConfig,
    /// The rules for calls from the tenant's users. Its trunks have their own, and inherit only
    /// `verifies_forwarding`.
    pub inbound: Rules,
    pub capacity: Capacity,
    /// Overrides `call_api.requests_per_second`.
    pub api_requests_per_second: Option<u32>,
    /// Overrides `call_api.burst`.
    pub api_burst: Option<u32>,
    /// Overrides the default quota of metered commits on each node.
    pub commits_per_second: Option<NonZeroU32>,
    pub spend: holdline_model::balance::SpendLimits,
}

/// A `[[domain]]` table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DomainConfig {
    /// The domain name in lower case.
    pub name: String,
    /// The tenant for users that are added without one.
    pub tenant: Option<Name>,
    /// The digest algorithms, if the domain has its own.
    pub algorithms: Option<Algorithms>,
    /// The media settings of its users.
    pub media: Arc<MediaPolicy>,
}

pub(super) fn read(table: &Table<'_>, deck_names: &[&str]) -> Option<TenantConfig> {
    keys! { table:
        /// The tenant's name, as it appears in CDRs and limits.
        name: ty::name(), required();
        /// Free text for operators.
        description: ty::string(), or_default();
        /// Rules for calls from the tenant's registered users, applied before routing.
        inbound: rules::ty(RuleStage::Inbound), or_default();
        /// The sustained rate of the tenant's requests to the call API, across the cluster.
        api_requests_per_second: ty::int(1..=1_000_000), defaults_to("`call_api.requests_per_second`");
        /// The number of such requests that the tenant may send at once.
        api_burst: ty::int(1..=1_000_000), defaults_to("`call_api.burst`");
        /// The metered commits per second that the tenant may cause on each node. Ordinary calls to and
        /// from carriers are not metered. See `docs/concepts/limits.md`.
        commits_per_second: ty::int(1..=1_000_000), defaults_to("500; no limit for the tenant `default`");
    }
    table.unique("name", name.as_ref());
    let capacity = super::fraud::read_of_tenant(table);
    let spend = super::spend::read(table, name.as_deref().unwrap_or_default());
    let rating = super::rating::read(table, deck_names);
    Some(TenantConfig {
        name: name?,
        description,
        rating,
        inbound,
        capacity,
        api_requests_per_second,
        api_burst,
        commits_per_second,
        spend,
    })
}

pub(super) fn read_domain(table: &Table<'_>) -> Option<DomainConfig> {
    keys! { table:
        /// The domain part of the users' addresses of record, such as `example.com`.
        name: ty::text("string", parse_domain), required();
        /// The tenant for users that are added without one.
        tenant: ty::name(), defaults_to("`\"default\"`");
        /// The digest algorithms that are offered to its users, in this order, and accepted.
        algorithms: algorithm_list(), defaults_to("`registrar.algorithms`");
    }
    table.unique("name", name.as_ref());
    let media = super::media::read(table);
    Some(DomainConfig { name: name?, tenant, algorithms: algorithms.map(Algorithms), media })
}

fn parse_domain(text: &str) -> Result<String, InvalidValue> {
    let domain = text.to_ascii_lowercase();
    match Aor::new("user", &domain) {
        Ok(_) => Ok(domain),
        Err(_) => Err(is_not(text, "a SIP domain", "use a host name or an IP address")),
    }
}

//! `[[tenant]]` and `[[domain]]`.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::sync::Arc;

use holdline_model::limit::Capacity;
use holdline_model::media::MediaPolicy;
use holdline_model::tenant::TenantLimits;
use holdline_model::{Aor, Name};
use holdline_routing::{Announcements, Country, DialPlan, RuleStage, Rules, SellPolicy, TrunkRole};
use holdline_sip::digest::Algorithms;

use super::trunk::TrunkConfig;
use super::trunk_auth::algorithm_list;
use super::{row, rules};
use crate::error::{InvalidValue, is_not};
use crate::reader::{Table, keys, ty};

/// A `[[tenant]]` table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TenantConfig {
    pub name: Name,
    pub description: String,
    /// The profile, whose keys are merged into the other fields.
    pub profile: Option<Name>,
    pub rating: super::rating::RatingConfig,
    /// The rules for calls from the tenant's users, with its country. Its trunks inherit that, and the
    /// translations.
    pub inbound: Rules,
    pub capacity: Capacity,
    pub announcements: Announcements,
    pub recording: holdline_routing::RecordingPolicy,
    /// Overrides `call_api.requests_per_second`.
    pub api_requests_per_second: Option<u32>,
    /// Overrides `call_api.burst`.
    pub api_burst: Option<u32>,
    /// Overrides the default quota of metered commits on each node.
    pub commits_per_second: Option<NonZeroU32>,
    pub spend: holdline_model::balance::SpendLimits,
    /// Whether `prepaid` is set, and no key that is closer to the tenant decides about its credit.
    pub is_prepaid: bool,
    /// The number of applications up to which the tenant's own admin may add more.
    pub max_applications: usize,
    /// The same for webhooks.
    pub max_webhooks: usize,
}

impl TenantConfig {
    /// Returns how the tenant's calls are priced.
    #[must_use]
    pub fn sell_policy(&self) -> SellPolicy {
        SellPolicy {
            deck: self.rating.sell_deck.clone(),
            inbound_deck: self.rating.inbound_deck.clone(),
            currency: self.rating.currency,
            unpriced: self.rating.unpriced,
            is_limited: self.spend.is_limited(),
        }
    }

    /// Returns the limits that the tenant's `table` sets itself.
    pub(super) fn own_limits(&self, table: &Table<'_>) -> TenantLimits {
        let is_own = |key: &str| table.is_own(key);
        TenantLimits {
            capacity: Capacity {
                cps: self.capacity.cps.filter(|_| is_own("cps")),
                channels: self.capacity.channels.filter(|_| is_own("channels")),
            },
            api_requests_per_second: (self.api_requests_per_second)
                .filter(|_| is_own("api_requests_per_second")),
            api_burst: self.api_burst.filter(|_| is_own("api_burst")),
            prepaid: is_own("prepaid").then(|| table.is_true("prepaid")),
            credit_limit: self.spend.credit.filter(|_| {
                is_own("credit_limit")
                    || (is_own("prepaid") && table.is_true("prepaid") && table.has("credit_limit"))
            }),
            daily_limit: self.spend.daily.filter(|_| is_own("daily_limit")),
            low_balance: self.spend.low_balance.filter(|_| is_own("low_balance")),
            sell_deck: self.rating.sell_deck.clone().filter(|_| is_own("sell_deck")),
            currency: self.rating.currency.filter(|_| is_own("currency")),
        }
    }
}

/// Gives each tenant the cluster's country, and each trunk the country and the translations of its tenant,
/// unless they have their own.
pub(super) fn inherit_dialing(
    country: Option<&'static DialPlan>,
    tenants: &mut [TenantConfig],
    trunks: &mut [TrunkConfig],
) {
    for tenant in tenants.iter_mut().filter(|tenant| tenant.inbound.country.is_none()) {
        tenant.inbound.country = country.map(Country::of);
    }
    let by_name: BTreeMap<&Name, &Rules> =
        tenants.iter().map(|tenant| (&tenant.name, &tenant.inbound)).collect();
    for trunk in trunks {
        let of_tenant = by_name.get(&trunk.tenant).filter(|_| trunk.role == TrunkRole::Customer);
        let own = &mut trunk.policy.inbound;
        let [has_callee, has_caller] = trunk.has_translations;
        // The tenant's translations are written for its own country.
        if own.country.is_some() {
            continue;
        }
        let Some(of_tenant) = of_tenant else {
            own.country = country.map(Country::of);
            continue;
        };
        own.country.clone_from(&of_tenant.country);
        if !has_callee {
            own.callee.clone_from(&of_tenant.callee);
        }
        if !has_caller {
            own.caller.clone_from(&of_tenant.caller);
        }
    }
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

pub(super) fn read(
    table: &Table<'_>,
    deck_names: &[&str],
    profile_names: &[&str],
) -> Option<TenantConfig> {
    keys! { table:
        /// The tenant's name, as it appears in CDRs and limits.
        name: ty::name(), required();
        /// Free text for operators.
        description: ty::string(), or_default();
        /// The profile from which the tenant, its customer trunks and its domains inherit the keys
        /// that they do not set. Its barrings apply to the tenant's calls.
        profile: ty::reference("profile", profile_names);
    }
    table.unique("name", name.as_ref());
    let settings = read_settings(table, name.clone().unwrap_or_default(), deck_names);
    Some(TenantConfig { name: name?, description, profile, ..settings })
}

/// Reads the keys that tenants and profiles share.
pub(super) fn read_settings(table: &Table<'_>, name: Name, deck_names: &[&str]) -> TenantConfig {
    keys! { table:
        /// The country in which the tenant's users and trunks dial.
        country: rules::country(), defaults_to("the cluster's `country`");
        /// Lets the tenant call satellite networks, and premium numbers outside its country.
        allow_premium: ty::boolean(), or(false);
        /// Rules for calls from the tenant's registered users, applied before routing. `callee` and
        /// `caller` also apply to each of its customer trunks that does not set that key.
        inbound: rules::ty(RuleStage::Inbound), or_default();
        /// Overrides single keys of `[announcements]` for the tenant's calls.
        announcements: ty::table(super::announcements::read), or_default();
        /// Overrides single keys of `[recording]` for the tenant.
        recording: ty::table(|table| Some(super::recording::read_policy(table))), or_default();
        /// The sustained rate of the tenant's requests to the call API, across the cluster.
        api_requests_per_second: ty::int(1..=1_000_000), defaults_to("`call_api.requests_per_second`");
        /// The number of such requests that the tenant may send at once.
        api_burst: ty::int(1..=1_000_000), defaults_to("`call_api.burst`");
        /// The metered commits per second that the tenant may cause on each node. Ordinary calls to and
        /// from carriers are not metered. See `docs/concepts/limits.md`.
        commits_per_second: ty::int(1..=1_000_000), defaults_to("500");
        /// The number of applications up to which the tenant's own admin may add more. It does not
        /// limit the platform's operators.
        max_applications: ty::int::<usize>(0..=row::MAX_APPLICATIONS as u64), or(4);
        /// The number of webhooks up to which the tenant's own admin may add more.
        max_webhooks: ty::int::<usize>(0..=row::MAX_WEBHOOKS as u64), or(2);
    }
    let capacity = super::fraud::read_of_tenant(table);
    let spend = super::spend::read(table, &name);
    let rating = super::rating::read(table, deck_names);
    TenantConfig {
        name,
        description: String::new(),
        profile: None,
        rating,
        inbound: Rules {
            country: country.map(Country::of),
            allows_premium: allow_premium,
            ..inbound
        },
        is_prepaid: table.is_true("prepaid")
            && table.is_own("prepaid") == table.is_own("credit_limit"),
        capacity,
        announcements,
        recording,
        api_requests_per_second,
        api_burst,
        commits_per_second,
        spend,
        max_applications,
        max_webhooks,
    }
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
    let name = name.or_else(|| table.is_partial().then(String::new))?;
    Some(DomainConfig { name, tenant, algorithms: algorithms.map(Algorithms), media })
}

fn parse_domain(text: &str) -> Result<String, InvalidValue> {
    let domain = text.to_ascii_lowercase();
    match Aor::new("user", &domain) {
        Ok(_) => Ok(domain),
        Err(_) => Err(is_not(text, "a SIP domain", "use a host name or an IP address")),
    }
}

//! The limits that tenants, trunks and logins have outside `[limits]`. They are per-key limits and
//! concurrent call limits whose size depends on the key, so a call costs the same however many
//! tenants have one.

use holdline_model::Name;
use holdline_model::limit::{ApiRate, Capacity, Tokens};

use super::LimitPlan;
use crate::BucketShape;

pub(crate) const TENANT_CPS: &str = "tenant.cps";
pub(crate) const TENANT_CHANNELS: &str = "tenant.channels";
pub(crate) const TRUNK_CPS: &str = "trunk.cps";
pub(crate) const TRUNK_CHANNELS: &str = "trunk.channels";
pub(crate) const LOGIN: &str = "account.auth_failures";

/// The names of these limits, which no configured limit may have.
pub(crate) const BUILT_IN: [&str; 6] =
    [TENANT_CPS, TENANT_CHANNELS, TRUNK_CPS, TRUNK_CHANNELS, LOGIN, ApiRate::LIMIT];

impl LimitPlan {
    #[must_use]
    pub fn of_tenant(&self, tenant: &str) -> Capacity {
        let of_row = || Some(self.tenants.limits(tenant)?.capacity);
        self.customers.tenants.get(tenant).copied().or_else(of_row).unwrap_or_default()
    }

    #[must_use]
    pub fn of_trunk(&self, trunk: &str) -> Capacity {
        let of_row = || self.tenants.trunk(trunk);
        self.customers.trunks.get(trunk).copied().or_else(of_row).unwrap_or_default()
    }

    /// Returns the shape of a per-key bucket, or `None` if its limit no longer exists.
    pub(crate) fn shape_of(&self, limit: &str, key: &str) -> Option<BucketShape> {
        match limit {
            LOGIN => self.login_shape(),
            ApiRate::LIMIT => Some(self.api_shape(key)),
            TENANT_CPS | TRUNK_CPS => self.cps_shape(limit, key),
            _ => self
                .per_key
                .iter()
                .find(|per_key| per_key.name.as_str() == limit)
                .map(|per_key| per_key.shape),
        }
    }

    /// Returns the shape of a bucket of [`TENANT_CPS`] or [`TRUNK_CPS`].
    pub(crate) fn cps_shape(&self, limit: &str, owner: &str) -> Option<BucketShape> {
        let own = if limit == TENANT_CPS { self.of_tenant(owner) } else { self.of_trunk(owner) };
        let size = u64::from(own.cps?) * Tokens::ONE.0;
        Some(BucketShape { rate: size / 1_000, size })
    }

    /// Returns the rate of a tenant's API requests.
    #[must_use]
    pub fn api_rate(&self, tenant: &str) -> ApiRate {
        let default = self.customers.api_rate;
        let of_row = || {
            let limits = self.tenants.limits(tenant)?;
            let per_second = limits.api_requests_per_second.unwrap_or(default.per_second);
            Some(ApiRate { per_second, burst: limits.api_burst.unwrap_or(default.burst) })
        };
        self.customers.api_rates.get(tenant).copied().or_else(of_row).unwrap_or(default)
    }

    pub(crate) fn api_shape(&self, tenant: &str) -> BucketShape {
        let ApiRate { per_second, burst } = self.api_rate(tenant);
        let [per_second, size] = [per_second, burst].map(|count| u64::from(count) * Tokens::ONE.0);
        BucketShape { rate: per_second / 1_000, size }
    }

    pub(crate) fn login_shape(&self) -> Option<BucketShape> {
        let limit = self.customers.logins;
        let [per_hour, size] =
            [limit.per_hour, limit.burst].map(|count| u64::from(count) * Tokens::ONE.0);
        (per_hour > 0).then_some(BucketShape { rate: per_hour / 3_600_000, size })
    }

    /// Returns whether a per-key limit of this name exists.
    pub(crate) fn has_per_key(&self, name: &Name) -> bool {
        [TENANT_CPS, TRUNK_CPS, LOGIN, ApiRate::LIMIT].contains(&name.as_str())
            || self.per_key.iter().any(|limit| limit.name == *name)
    }
}

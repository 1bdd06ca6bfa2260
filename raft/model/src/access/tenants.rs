//! Which tenants exist.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::Name;

/// The tenant of test calls. It may place calls although it does not exist.
pub const SELFTEST_TENANT: &str = "selftest";

/// The tenants that the configuration document defines. Every configuration has the tenant `default`,
/// so the set is empty only before the first one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DefinedTenants(pub BTreeSet<Name>);

impl DefinedTenants {
    /// Returns whether a tenant exists. No name is ruled out before the first configuration, when
    /// there is no trunk that a call could reach.
    #[must_use]
    pub fn has(&self, tenant: &Name) -> bool {
        self.0.is_empty() || self.0.contains(tenant)
    }
}

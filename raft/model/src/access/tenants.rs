//! The tenants of the configuration document.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::Name;

/// The tenant of test calls. It may place calls although it does not exist.
pub const SELFTEST_TENANT: &str = "selftest";

/// The tenants that the configuration document defines. Every configuration has the tenant `default`,
/// so the set is empty only before the first one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DefinedTenants(pub BTreeSet<Name>);

//! The cluster-wide names of the resources that are scoped to the row of a tenant.

use crate::Name;

/// Returns the cluster-wide name of an application, webhook or barring of a row: `NAME@TENANT`.
#[must_use]
pub fn qualified(name: &str, tenant: &str) -> Name {
    format!("{name}@{tenant}").into()
}

/// The inverse of [`qualified`]. The name of a resource of the document has no tenant.
#[must_use]
pub fn unqualified(name: &str) -> (&str, Option<&str>) {
    name.rsplit_once('@').map_or((name, None), |(name, tenant)| (name, Some(tenant)))
}

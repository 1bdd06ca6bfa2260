//! Role-based access control: who may call an endpoint, and how the call is audited.

use holdline_model::access::AccessRole::{self, Admin, Billing, Operator, Support, Viewer};

use TenantScope::{AllTenants, OwnTenant};

/// What an endpoint requires of its caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Right {
    /// The caller needs one of these roles.
    pub roles: &'static [AccessRole],
    pub scope: TenantScope,
    pub audit: AuditRule,
}

/// Whether a token that is restricted to one tenant may call an endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TenantScope {
    /// Only tokens for all tenants are accepted.
    AllTenants,
    /// Tenant tokens are accepted; the handler filters what they see.
    OwnTenant,
}

/// How a request is audited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuditRule {
    /// Not audited: the endpoint changes nothing and returns no personal data.
    Never,
    /// One entry, spooled before the response is sent.
    Read,
    /// The intent is committed before the request runs, and the result is logged afterwards.
    Change,
    /// Like `Change`, but the intent is only spooled, because the endpoint must work without a
    /// quorum.
    Urgent,
    /// The request places a call, whose CDR is its record. Only a rejection is logged, so that a
    /// call costs no further commit.
    Cdr,
}

impl Right {
    pub(crate) const fn new(
        roles: &'static [AccessRole],
        scope: TenantScope,
        audit: AuditRule,
    ) -> Self {
        Self { roles, scope, audit }
    }

    /// Returns whether a token with this role and tenant restriction has the right.
    #[must_use]
    pub fn allows(self, role: AccessRole, tenant: Option<&str>) -> bool {
        (tenant.is_none() || self.scope == OwnTenant) && self.roles.contains(&role)
    }
}

impl std::fmt::Display for Right {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let roles: Vec<_> = self.roles.iter().map(|role| role.as_str()).collect();
        let scope = if self.scope == AllTenants { " for all tenants" } else { "" };
        write!(f, "the role {}{scope}", roles.join(" or "))
    }
}

pub(crate) const ANY: &[AccessRole] = &AccessRole::ALL;
pub(crate) const VIEWER: &[AccessRole] = &[Viewer, Support, Operator, Admin];
pub(crate) const SUPPORT: &[AccessRole] = &[Support, Operator, Admin];
pub(crate) const OPERATOR: &[AccessRole] = &[Operator, Admin];
pub(crate) const RECORDS: &[AccessRole] = &[Billing, Support, Operator, Admin];
pub(crate) const BILLING: &[AccessRole] = &[Billing, Admin];
pub(crate) const ADMIN: &[AccessRole] = &[Admin];

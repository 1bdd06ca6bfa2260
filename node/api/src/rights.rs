//! Role-based access control: one table of who may call each endpoint and how the call is audited.
//!
//! Invariant: an endpoint missing from the table requires an admin for all tenants, and is audited.

use axum::http::Method;
use holdline_model::access::AccessRole::{self, Admin, Billing, Operator, Viewer};

use super::Caller;
use crate::Problem;
use crate::problem::kind::Forbidden;
use AuditRule::{Change, Never, Read, Urgent};
use TenantScope::{AllTenants, OwnTenant};

/// What an endpoint requires of its caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Right {
    /// The caller needs one of these roles.
    pub(crate) roles: &'static [AccessRole],
    pub(crate) scope: TenantScope,
    pub(crate) audit: AuditRule,
}

/// Whether a token that is restricted to one tenant may call an endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TenantScope {
    /// Only tokens for all tenants are accepted.
    AllTenants,
    /// Tenant tokens are accepted; the handler filters by [`Caller::can_see`].
    OwnTenant,
}

/// How a request is audited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AuditRule {
    /// Not audited: the endpoint changes nothing and returns no personal data.
    Never,
    /// One entry, spooled before the response is sent.
    Read,
    /// The intent is committed before the request runs, and the result is logged afterwards.
    Change,
    /// Like `Change`, but the intent is only spooled, because the endpoint must work without a
    /// quorum.
    Urgent,
}

impl Right {
    /// Looks up an endpoint. `path` is the template from the OpenAPI document.
    pub(crate) fn of(method: &Method, path: &str) -> Self {
        let method = if method == Method::HEAD { "GET" } else { method.as_str() };
        let found = RIGHTS.iter().find(|(methods, known, ..)| {
            *known == path && methods.split(' ').any(|known| known == method)
        });
        match found {
            Some(&(_, _, roles, scope, audit)) => Self { roles, scope, audit },
            None if method == "GET" => Self { roles: ADMIN, scope: AllTenants, audit: Read },
            None => Self { roles: ADMIN, scope: AllTenants, audit: Change },
        }
    }

    /// Returns the right to change a top-level section of the configuration by any means. It is
    /// that of the section's own endpoint, or else that of the whole document. The latter includes
    /// `emergency`, because emergency calls override the policy of trunks.
    pub(crate) fn of_section(section: &str) -> Self {
        let path = match section {
            "route" => "/v1/routes/{name}",
            "trunk_group" => "/v1/groups/{name}",
            "barring" => "/v1/barrings/{name}",
            "deck" => "/v1/decks/{name}",
            "limits" => "/v1/limits",
            _ => "/v1/config",
        };
        Self::of(&Method::PUT, path)
    }

    pub(crate) fn allows(self, role: AccessRole, tenant: Option<&str>) -> bool {
        (tenant.is_none() || self.scope == OwnTenant) && self.roles.contains(&role)
    }

    /// Returns a 403 problem that names the required role if the caller lacks it.
    pub(super) fn check(self, caller: &Caller) -> Result<(), Problem> {
        if self.allows(caller.role, caller.tenant.as_deref()) {
            return Ok(());
        }
        let least = self.roles.first().unwrap_or(&Admin).as_str();
        Err(Forbidden::problem(
            format!("this request requires {self}; {caller}"),
            format!(
                "have an admin create a suitable token: holdline token create NAME --role {least}"
            ),
        ))
    }
}

impl std::fmt::Display for Right {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let roles: Vec<_> = self.roles.iter().map(|role| role.as_str()).collect();
        let scope = if self.scope == AllTenants { " for all tenants" } else { "" };
        write!(f, "the role {}{scope}", roles.join(" or "))
    }
}

const ANY: &[AccessRole] = &AccessRole::ALL;
const VIEWER: &[AccessRole] = &[Viewer, Operator, Admin];
const OPERATOR: &[AccessRole] = &[Operator, Admin];
const RECORDS: &[AccessRole] = &[Billing, Operator, Admin];
const BILLING: &[AccessRole] = &[Billing, Admin];
const ADMIN: &[AccessRole] = &[Admin];

/// Methods, path, and the fields of their [`Right`].
pub(crate) const RIGHTS: &[(&str, &str, &[AccessRole], TenantScope, AuditRule)] = &[
    ("GET", "/v1/openapi.json", ANY, OwnTenant, Never),
    ("GET", "/v1/whoami", ANY, OwnTenant, Never),
    // Cluster.
    ("GET", "/metrics", VIEWER, AllTenants, Never),
    ("GET", "/v1/cluster/health", VIEWER, AllTenants, Never),
    ("POST", "/v1/cluster/init", ADMIN, AllTenants, Urgent),
    ("GET", "/v1/nodes", VIEWER, AllTenants, Never),
    ("GET", "/v1/doctor", VIEWER, AllTenants, Never),
    ("GET", "/v1/nodes/{id}/report", VIEWER, AllTenants, Never),
    ("GET", "/v1/nodes/{id}/test-calls/{name}", OPERATOR, AllTenants, Never),
    ("PUT", "/v1/nodes/{id}/test-calls/{name}", OPERATOR, AllTenants, Change),
    ("GET", "/v1/members", VIEWER, AllTenants, Never),
    ("GET", "/v1/pops", VIEWER, AllTenants, Never),
    ("GET", "/v1/slots", VIEWER, AllTenants, Never),
    ("GET", "/v1/key", VIEWER, AllTenants, Never),
    ("GET", "/v1/listeners", VIEWER, AllTenants, Never),
    ("GET", "/v1/certificates", VIEWER, AllTenants, Never),
    ("POST DELETE", "/v1/nodes/{id}/drain", OPERATOR, AllTenants, Change),
    ("POST", "/v1/leader/transfer", OPERATOR, AllTenants, Urgent),
    // Configuration.
    ("GET", "/v1/config", VIEWER, AllTenants, Never),
    ("GET", "/v1/config/versions", VIEWER, AllTenants, Never),
    ("GET", "/v1/config/diff", VIEWER, AllTenants, Never),
    ("POST", "/v1/config/confirm", OPERATOR, AllTenants, Change),
    ("GET", "/v1/routes", VIEWER, AllTenants, Never),
    ("GET", "/v1/routes/{name}", VIEWER, AllTenants, Never),
    ("GET", "/v1/groups", VIEWER, AllTenants, Never),
    ("GET", "/v1/groups/{name}", VIEWER, AllTenants, Never),
    ("GET", "/v1/tenants", VIEWER, AllTenants, Never),
    ("GET", "/v1/tenants/{name}", VIEWER, AllTenants, Never),
    ("GET", "/v1/domains", VIEWER, AllTenants, Never),
    ("GET", "/v1/domains/{name}", VIEWER, AllTenants, Never),
    ("PUT PATCH DELETE", "/v1/routes/{name}", OPERATOR, AllTenants, Change),
    ("PUT PATCH DELETE", "/v1/groups/{name}", OPERATOR, AllTenants, Change),
    ("GET", "/v1/barrings", OPERATOR, AllTenants, Read),
    ("GET", "/v1/barrings/{name}", OPERATOR, AllTenants, Read),
    ("PUT PATCH DELETE", "/v1/barrings/{name}", OPERATOR, AllTenants, Change),
    ("GET", "/v1/trunks", VIEWER, OwnTenant, Never),
    ("GET", "/v1/trunks/{name}", VIEWER, OwnTenant, Never),
    ("POST DELETE", "/v1/trunks/{name}/disable", OPERATOR, AllTenants, Change),
    // Audited because it can reveal a past call.
    ("POST", "/v1/route-tests", OPERATOR, AllTenants, Read),
    // Alarms.
    ("GET", "/v1/alarms", VIEWER, AllTenants, Never),
    ("GET", "/v1/alarms/history", VIEWER, AllTenants, Never),
    ("POST", "/v1/alarms/{id}/ack", OPERATOR, AllTenants, Change),
    ("POST", "/v1/silences", OPERATOR, AllTenants, Change),
    ("DELETE", "/v1/silences/{id}", OPERATOR, AllTenants, Change),
    // Rate decks.
    ("GET", "/v1/decks", ANY, AllTenants, Never),
    ("GET", "/v1/decks/{name}", ANY, AllTenants, Never),
    ("PUT DELETE", "/v1/decks/{name}", OPERATOR, AllTenants, Change),
    ("GET", "/v1/rates", RECORDS, AllTenants, Never),
    // Protection. Limits and bans reveal phone numbers and addresses.
    ("GET", "/v1/protection", VIEWER, AllTenants, Never),
    ("GET", "/v1/top/{dimension}", OPERATOR, AllTenants, Read),
    ("GET", "/v1/bans", OPERATOR, AllTenants, Read),
    ("POST DELETE", "/v1/bans/{cidr}", OPERATOR, AllTenants, Urgent),
    ("GET", "/v1/limits", OPERATOR, AllTenants, Read),
    ("PUT", "/v1/limits", OPERATOR, AllTenants, Change),
    ("POST", "/v1/limits/reset", OPERATOR, AllTenants, Change),
    ("PUT PATCH DELETE", "/v1/limits/concurrent/{name}", OPERATOR, AllTenants, Change),
    // Calls and users.
    ("GET", "/v1/calls", OPERATOR, OwnTenant, Read),
    ("GET", "/v1/calls/{id}", OPERATOR, OwnTenant, Read),
    ("DELETE", "/v1/calls/{id}", OPERATOR, OwnTenant, Change),
    ("GET", "/v1/traces", OPERATOR, OwnTenant, Read),
    ("GET", "/v1/traces/{id}", OPERATOR, OwnTenant, Read),
    ("GET", "/v1/traces/{id}/pcap", OPERATOR, OwnTenant, Read),
    ("GET", "/v1/users", OPERATOR, OwnTenant, Read),
    ("GET", "/v1/users/{id}", OPERATOR, OwnTenant, Read),
    ("PUT DELETE", "/v1/users/{id}", OPERATOR, OwnTenant, Change),
    ("GET", "/v1/registrations", OPERATOR, OwnTenant, Read),
    ("GET", "/v1/registrations/{id}", OPERATOR, OwnTenant, Read),
    ("DELETE", "/v1/registrations/{id}", OPERATOR, OwnTenant, Change),
    // Call detail records.
    ("GET", "/v1/cdrs", RECORDS, OwnTenant, Read),
    ("GET", "/v1/cdrs/export", BILLING, OwnTenant, Read),
    ("GET", "/v1/cdrs/retention", ANY, AllTenants, Never),
    ("GET", "/v1/cdrs/sinks/{name}", ANY, AllTenants, Never),
    // A consumer commits its cursor every second. Audited as changes, these entries would evict all
    // others.
    ("PUT", "/v1/cdrs/sinks/{name}", BILLING, AllTenants, Read),
    ("DELETE", "/v1/cdrs/sinks/{name}", BILLING, AllTenants, Change),
    // Statistics contain no personal data.
    ("GET", "/v1/stats", ANY, OwnTenant, Never),
    ("GET", "/v1/stats/compare", ANY, OwnTenant, Never),
    // Access control.
    ("GET", "/v1/tokens", ADMIN, OwnTenant, Never),
    ("POST", "/v1/tokens", ADMIN, OwnTenant, Change),
    ("DELETE", "/v1/tokens/{name}", ADMIN, OwnTenant, Change),
    ("POST", "/v1/tokens/{name}/renew", ADMIN, OwnTenant, Change),
    ("GET", "/v1/audit", ADMIN, OwnTenant, Read),
    ("GET", "/v1/audit/retention", ADMIN, AllTenants, Never),
];

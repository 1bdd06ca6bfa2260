//! The cluster configuration: its versions, and the resources in it.

use axum::http::Method;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::{IntoParams, ToSchema};

use super::ReroutedView;
use crate::endpoint::{Endpoint, Request, declare};
use crate::page::PageView;
use crate::rights::AuditRule::{Change, Never, Read};
use crate::rights::TenantScope::AllTenants;
use crate::rights::{ADMIN, OPERATOR, Right, VIEWER};
use crate::time::Timestamp;

declare! {
    get_config() -> ConfigView: GET "/v1/config", VIEWER, AllTenants, Never;
    list_config_versions() -> PageView<ConfigView>:
        GET "/v1/config/versions", VIEWER, AllTenants, Never;
    diff_config() ?DiffQuery -> ConfigDiffView: GET "/v1/config/diff", VIEWER, AllTenants, Never;
    set_config() ?ConfigQuery +ConfigBody -> ConfigChangedView:
        PUT "/v1/config", ADMIN, AllTenants, Change;
    confirm_config() ?ConfirmQuery -> ConfigView:
        POST "/v1/config/confirm", OPERATOR, AllTenants, Change;
}

/// A version of the cluster configuration.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ConfigView {
    /// The version number; 0 if the cluster has no configuration yet.
    pub version: u64,
    /// When the version became active.
    pub at: Option<Timestamp>,
    /// The name of the token that created the version, or `holdline` for the cluster itself.
    pub author: String,
    /// The author's comment.
    pub comment: String,
    /// The version is rolled back unless it is confirmed by this time.
    pub confirm_by: Option<Timestamp>,
    /// The changes from the previous version.
    pub changes: Vec<String>,
    /// The TOML document. Passwords appear as `<unchanged>`, and keep their value if sent back that
    /// way.
    pub text: String,
}

/// The result of a configuration change.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct ConfigChangedView {
    /// The version that is now active.
    pub version: u64,
    /// What the change does; empty if it has no effect.
    pub changes: Vec<String>,
    /// The destructive effects, such as removed resources. A change that has any needs `yes=true`.
    pub effects: Vec<String>,
    /// Settings that are valid but probably unintended.
    pub warnings: Vec<String>,
    /// The version is rolled back unless it is confirmed by this time.
    pub confirm_by: Option<Timestamp>,
    /// Members that have not yet reported the version as active. They activate it when they catch
    /// up.
    pub nodes_behind: Vec<u64>,
    /// For a dry run, how the last hour's calls would have been routed differently.
    pub rerouted: Option<ReroutedView>,
}

/// The differences between two versions.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct ConfigDiffView {
    /// One item per difference.
    pub changes: Vec<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct DiffQuery {
    /// The older version
    #[param(example = 0)]
    pub from: u64,
    /// The newer version; defaults to the active one
    pub to: Option<u64>,
}

/// A new configuration version. Set exactly one of `text` and `rollback_to`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ConfigBody {
    /// The TOML document (docs/reference/configuration.md).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
    /// An earlier version whose text becomes the new version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollback_to: Option<u64>,
    /// A comment for the history.
    #[serde(default)]
    pub comment: String,
    /// Roll the change back unless it is confirmed within this many seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 1, maximum = 86400)]
    pub confirm_within_s: Option<u64>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct ConfirmQuery {
    /// The version to confirm, which must be the active one
    #[param(example = 1)]
    pub version: u64,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct ConfigQuery {
    /// Reject the change unless this is the active version
    pub version: Option<u64>,
    /// Return the plan without applying it
    #[serde(default)]
    pub dry_run: bool,
    /// Confirm the change's destructive effects; counts only together with `version` or an ETag in
    /// `If-Match`
    #[serde(default)]
    pub yes: bool,
    /// For a PUT of one resource: whether to replace an existing one; defaults to true
    pub replace: Option<bool>,
    /// A comment for the history
    pub comment: Option<String>,
    /// Roll the change back unless it is confirmed within this many seconds
    #[param(minimum = 1, maximum = 86400)]
    pub confirm_within_s: Option<u64>,
}

/// A resource of the configuration, such as a route.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct ResourceView {
    /// The name. An unnamed route is identified by its prefix, or by `any` if the prefix is empty.
    pub name: String,
    /// The keys, in the form that PUT accepts. Secrets appear as `<unchanged>`, and keep their
    /// value if sent back that way.
    #[schema(value_type = Object)]
    pub config: toml::Table,
}

/// The endpoints of one kind of resource in the configuration, such as routes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ResourceKind {
    /// The path template of one resource.
    pub path: &'static str,
    /// The right to list and show them; `None` if they are read together with their state, through
    /// other endpoints.
    pub read: Option<Right>,
    /// The right to change them.
    pub write: Right,
}

const VIEW: Option<Right> = Some(Right::new(VIEWER, AllTenants, Never));
const OPERATE: Right = Right::new(OPERATOR, AllTenants, Change);
const ADMINISTER: Right = Right::new(ADMIN, AllTenants, Change);

pub const TRUNKS: ResourceKind =
    ResourceKind { path: super::get_trunk::PATH, read: None, write: ADMINISTER };
pub const GROUPS: ResourceKind =
    ResourceKind { path: "/v1/groups/{name}", read: VIEW, write: OPERATE };
pub const ROUTES: ResourceKind =
    ResourceKind { path: "/v1/routes/{name}", read: VIEW, write: OPERATE };
pub const BARRINGS: ResourceKind = ResourceKind {
    path: "/v1/barrings/{name}",
    read: Some(Right::new(OPERATOR, AllTenants, Read)),
    write: OPERATE,
};
pub const TENANTS: ResourceKind =
    ResourceKind { path: super::get_tenant::PATH, read: None, write: ADMINISTER };
pub const FRAUD_RULES: ResourceKind =
    ResourceKind { path: "/v1/fraud/rules/{name}", read: VIEW, write: OPERATE };
pub const DOMAINS: ResourceKind =
    ResourceKind { path: "/v1/domains/{name}", read: VIEW, write: ADMINISTER };
pub const APPLICATIONS: ResourceKind =
    ResourceKind { path: "/v1/applications/{name}", read: VIEW, write: ADMINISTER };
pub const WEBHOOKS: ResourceKind =
    ResourceKind { path: "/v1/webhooks/{name}", read: None, write: ADMINISTER };
pub const CONCURRENT_LIMITS: ResourceKind =
    ResourceKind { path: "/v1/limits/concurrent/{name}", read: None, write: OPERATE };

impl ResourceKind {
    pub(super) const ALL: [Self; 10] = [
        TRUNKS,
        GROUPS,
        ROUTES,
        APPLICATIONS,
        BARRINGS,
        FRAUD_RULES,
        TENANTS,
        DOMAINS,
        CONCURRENT_LIMITS,
        WEBHOOKS,
    ];

    /// Returns the path of the list.
    pub fn list_path(self) -> &'static str {
        self.path.trim_end_matches("/{name}")
    }

    /// Lists the resources. Only for kinds that have a `read` right.
    pub fn list(self) -> Request<PageView<ResourceView>> {
        Request::new(self.endpoint(Method::GET, self.list_path()), &[])
    }

    /// Shows a resource. Only for kinds that have a `read` right.
    pub fn show(self, name: &str) -> Request<ResourceView> {
        Request::new(self.endpoint(Method::GET, self.path), &[&name])
    }

    /// Creates or replaces a resource.
    pub fn put(self, name: &str, query: &ConfigQuery, keys: &Value) -> Request<ConfigChangedView> {
        Request::new(self.endpoint(Method::PUT, self.path), &[&name]).query(query).json(keys)
    }

    /// Changes some keys of a resource (RFC 7396).
    pub fn set(self, name: &str, query: &ConfigQuery, keys: &Value) -> Request<ConfigChangedView> {
        Request::new(self.endpoint(Method::PATCH, self.path), &[&name]).query(query).json(keys)
    }

    /// Removes a resource.
    pub fn remove(self, name: &str, query: &ConfigQuery) -> Request<ConfigChangedView> {
        Request::new(self.endpoint(Method::DELETE, self.path), &[&name]).query(query)
    }

    fn endpoint(self, method: Method, path: &'static str) -> Endpoint {
        let right = self.read.filter(|_| method == Method::GET).unwrap_or(self.write);
        Endpoint { method, path, right }
    }

    pub(super) fn endpoints(self) -> impl Iterator<Item = Endpoint> {
        let reads =
            self.read.map(|_| [self.list_path(), self.path].map(|path| (Method::GET, path)));
        let writes = [Method::PUT, Method::PATCH, Method::DELETE].map(|method| (method, self.path));
        reads
            .into_iter()
            .flatten()
            .chain(writes)
            .map(move |(method, path)| self.endpoint(method, path))
    }
}

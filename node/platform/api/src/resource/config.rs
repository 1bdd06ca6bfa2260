//! The cluster configuration and its versions.

use axum::http::{HeaderMap, header};
use holdline_derive::{View, endpoints};
use holdline_model::Name;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::ReroutedView;
use crate::operation::{ETAG, RequestBody, ResponseHeader, status};
use crate::page::PageView;
use crate::route::Reply;
use crate::schema;
use crate::time::Timestamp;

const VERSION_ETAG: ResponseHeader =
    ResponseHeader { description: "The version, for If-Match", ..ETAG };

endpoints! {
    handler: ConfigApi,
    tag: "configuration",

    /// Show the cluster configuration
    fn get_config() -> Reply<ConfigView> {
        route: GET "/v1/config",
        roles: VIEWER,
        audit: Never,
        responses: [status(200, "The active version").headers(&[VERSION_ETAG])],
    }

    /// List configuration versions, newest first
    fn list_config_versions() -> PageView<ConfigView> {
        route: GET "/v1/config/versions",
        roles: VIEWER,
        audit: Never,
        responses: [status(200, "All retained versions")],
    }

    /// Compare two configuration versions
    fn diff_config(query: DiffQuery) -> ConfigDiffView {
        route: GET "/v1/config/diff",
        roles: VIEWER,
        audit: Never,
        responses: [status(200, "The differences")],
        problems: [NotFound],
    }

    /// Replace the cluster configuration; it applies to new calls on all nodes, and active calls are
    /// unaffected
    fn set_config(query: ConfigQuery, body: ConfigBody) -> Reply<ConfigChangedView> {
        route: PUT "/v1/config",
        roles: ADMIN,
        audit: Change,
        parameters: [ConfigHeaders],
        body: RequestBody::json(
            r#"{
                "text": "[[trunk]]\nname = \"carrier-c\"\naddress = \"192.0.2.30:5060\"\n",
                "comment": "a new carrier"
            }"#,
            ConfigBody::NEXT_STEP,
        ),
        responses: [status(200, "The changes")],
        problems: [NotFound, AnyConfigChange],
    }

    /// Confirm a configuration version, so that it is not rolled back
    ///
    /// The caller's role must permit the changes that the version made.
    fn confirm_config(query: ConfirmQuery) -> Reply<ConfigView> {
        route: POST "/v1/config/confirm",
        roles: OPERATOR,
        audit: Change,
        responses: [status(200, "The confirmed version")],
        problems: [ConfigChanged],
    }
}

/// A version of the cluster configuration.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema, View)]
pub struct ConfigView {
    /// The version number; 0 if the cluster has no configuration yet.
    #[view(column = "Version", cell = Self::number)]
    pub version: u64,
    /// When the version became active.
    pub at: Option<Timestamp>,
    /// The name of the token that created the version, or `holdline` for the cluster itself.
    pub author: String,
    pub comment: String,
    /// The version is rolled back unless it is confirmed by this time.
    pub confirm_by: Option<Timestamp>,
    /// The changes from the previous version.
    #[view(column = "Changes")]
    pub changes: Vec<String>,
    /// The TOML document. Passwords appear as `<unchanged>`, and keep their value if sent back that
    /// way.
    pub text: String,
}

impl ConfigView {
    fn number(&self) -> String {
        self.version.to_string()
    }
}

/// The result of a configuration change.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema, View)]
pub struct ConfigChangedView {
    /// The tenant whose row the change is made in; `null` if it is made in the document.
    #[view(tenant)]
    #[schema(value_type = Option<schema::Name>)]
    pub tenant: Option<Name>,
    /// The version of that row, or of the document, that is now active.
    #[view(tenant)]
    pub version: u64,
    /// What the change does; empty if it has no effect.
    #[view(tenant)]
    pub changes: Vec<String>,
    /// The destructive effects, such as removed resources. A change that has any needs `yes=true`.
    #[view(tenant)]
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

impl ConfigBody {
    /// The next step of the problem for an invalid body.
    pub const NEXT_STEP: &str = r#"send {"text": "…"} with TOML, or {"rollback_to": 3}"#;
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
    /// Reject the change unless this is the active version: that of the tenant's row if the
    /// change is made there, and otherwise that of the document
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
    /// A comment for the history, or for the audit log if the change is made in a row
    pub comment: Option<String>,
    /// Roll the change back unless it is confirmed within this many seconds; not for a row
    #[param(minimum = 1, maximum = 86400)]
    pub confirm_within_s: Option<u64>,
}

/// The preconditions of a configuration change (RFC 9110, section 13).
#[derive(Clone, Debug, IntoParams)]
#[into_params(parameter_in = Header)]
pub struct ConfigHeaders {
    /// Only if the ETag still matches; with `*`, only if the resource exists
    #[param(rename = "If-Match", nullable = false)]
    pub if_match: Option<String>,
    /// With `*`, only if the resource does not exist
    #[param(rename = "If-None-Match", nullable = false)]
    pub if_none_match: Option<String>,
}

impl From<&HeaderMap> for ConfigHeaders {
    fn from(headers: &HeaderMap) -> Self {
        let text = |name| Some(headers.get(name)?.to_str().unwrap_or_default().to_owned());
        Self { if_match: text(header::IF_MATCH), if_none_match: text(header::IF_NONE_MATCH) }
    }
}

/// Returns the detail of the problem for a body that should contain configuration keys.
#[must_use]
pub fn invalid_keys(error: &serde_json::Error) -> String {
    format!("the body is not a JSON object of configuration keys: {error}")
}

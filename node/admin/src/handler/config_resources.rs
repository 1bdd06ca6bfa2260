//! Endpoints for single configuration resources, such as trunks and routes. Each change edits the
//! active configuration and creates a new version. The keys are validated by `holdline_config`, not
//! here.

use std::collections::BTreeMap;

use axum::extract::State;
use holdline_api as api;
use holdline_api::kind::{
    AlreadyExists, AwaitingConfirmation, BadRequest, ConfigChanged, ConfirmationRequired, InUse,
    InvalidConfig, NotFound, PreconditionFailed,
};
use holdline_api::{ConfigChangedView, ConfigQuery, PageView, Problem, ResourceView};
use holdline_config::{ConfigEdit, ConfigSection, NewConfig, PlanError, ResourceChange};
use holdline_control::ClusterApiError;
use serde_json::{Map, Value};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::config_change::{ChangeRequest, ConfigHeaders, Tagged, tagged};
use crate::AdminOptions;
use crate::params::{PathParams, RequestBody};

/// Defines the endpoints of one kind of resource. Arguments: section, API declaration and
/// examples; the operation ids of PUT, PATCH and DELETE; optionally those of the GETs.
macro_rules! resources {
    ($kind:ident: $section:ident, $api:ident, $name:tt, $keys:tt;
     $put:tt $set:tt $remove:tt $(; $list:tt $show:tt)?) => {
        pub(super) mod $kind {
            use super::*;

            const SECTION: ConfigSection = ConfigSection::$section;

            pub(crate) fn router() -> OpenApiRouter<AdminOptions> {
                let router = OpenApiRouter::default().routes(routes!(put, set, remove));
                $(
                    /// List all resources of this kind, in configuration order
                    #[utoipa::path(
                        get, path = api::$api.list_path(), operation_id = $list, tag = "configuration",
                        responses((status = 200, description = "All", body = PageView<ResourceView>)),
                    )]
                    async fn list(
                        State(options): State<AdminOptions>,
                    ) -> Result<Tagged<PageView<ResourceView>>, Problem> {
                        all(&options, SECTION).await
                    }

                    /// Show the resource's configuration
                    #[utoipa::path(
                        get, path = api::$api.path, operation_id = $show, tag = "configuration",
                        params(("name" = String, Path, description = "Which", example = $name)),
                        responses((status = 200, description = "The resource", body = ResourceView, headers(
                            ("etag" = String, description = "The configuration version, for If-Match"),
                        )), BadRequest, NotFound),
                    )]
                    async fn show(
                        State(options): State<AdminOptions>,
                        PathParams(name): PathParams<String>,
                    ) -> Result<Tagged<ResourceView>, Problem> {
                        one(&options, SECTION, name).await
                    }

                    let router = router.routes(routes!(list)).routes(routes!(show));
                )?
                router
            }

            /// Create or replace the resource
            #[utoipa::path(
                put, path = api::$api.path, operation_id = $put, tag = "configuration",
                params(("name" = String, Path, description = "Which", example = $name), ConfigQuery, ConfigHeaders),
                request_body(content = Object, description = "The resource's keys (docs/reference/configuration.md)", example = json!($keys)),
                responses(
                    (status = 200, description = "The changes", body = ConfigChangedView),
                    BadRequest, AlreadyExists, ConfigChanged, PreconditionFailed,
                    ConfirmationRequired, AwaitingConfirmation, InvalidConfig,
                ),
            )]
            async fn put(
                request: ChangeRequest,
                PathParams(name): PathParams<String>,
                RequestBody(body): RequestBody,
            ) -> Result<Tagged<ConfigChangedView>, Problem> {
                request.make(edit(SECTION, name, ResourceChange::Put(keys(&body)?))).await
            }

            /// Change some of the resource's keys; `null` resets a key to its default
            #[utoipa::path(
                patch, path = api::$api.path, operation_id = $set, tag = "configuration",
                params(("name" = String, Path, description = "Which", example = $name), ConfigQuery, ConfigHeaders),
                request_body(content = Object, description = "A JSON merge patch (RFC 7396)", example = json!($keys)),
                responses(
                    (status = 200, description = "The changes", body = ConfigChangedView),
                    BadRequest, NotFound, ConfigChanged, PreconditionFailed,
                    ConfirmationRequired, AwaitingConfirmation, InvalidConfig,
                ),
            )]
            async fn set(
                request: ChangeRequest,
                PathParams(name): PathParams<String>,
                RequestBody(body): RequestBody,
            ) -> Result<Tagged<ConfigChangedView>, Problem> {
                request.make(edit(SECTION, name, ResourceChange::Set(keys(&body)?))).await
            }

            /// Remove the resource, unless it is still referenced
            #[utoipa::path(
                delete, path = api::$api.path, operation_id = $remove, tag = "configuration",
                params(("name" = String, Path, description = "Which", example = $name), ConfigQuery, ConfigHeaders),
                responses(
                    (status = 200, description = "The changes", body = ConfigChangedView),
                    BadRequest, NotFound, InUse, ConfigChanged, PreconditionFailed,
                    ConfirmationRequired, AwaitingConfirmation, InvalidConfig,
                ),
            )]
            async fn remove(
                request: ChangeRequest,
                PathParams(name): PathParams<String>,
            ) -> Result<Tagged<ConfigChangedView>, Problem> {
                request.make(edit(SECTION, name, ResourceChange::Remove)).await
            }
        }
    };
}

// The GETs for trunks include their state, and are in `trunk` and `trunks`.
resources! {
    trunks: Trunk, TRUNKS, "carrier-a", {"address": "192.0.2.30:5060"};
    "putTrunk" "setTrunk" "removeTrunk"
}
resources! {
    groups: TrunkGroup, GROUPS, "carriers", {"members": [{"trunk": "carrier-a", "weight": 3}]};
    "putGroup" "setGroup" "removeGroup"; "listGroups" "getGroup"
}
resources! {
    routes: Route, ROUTES, "any", {"trunks": ["carrier-a"]};
    "putRoute" "setRoute" "removeRoute"; "listRoutes" "getRoute"
}
resources! {
    applications: Application, APPLICATIONS, "ivr", {"url": "https://app.example.com/calls", "tenant": "acme"};
    "putApplication" "setApplication" "removeApplication"; "listApplications" "getApplication"
}
resources! {
    barrings: Barring, BARRINGS, "premium", {"prefixes": ["+49900"], "status": 603};
    "putBarring" "setBarring" "removeBarring"; "listBarrings" "getBarring"
}
// Tenants are read together with their usage, in `tenants`.
resources! {
    tenants: Tenant, TENANTS, "acme", {"description": "Acme Ltd", "channels": 30};
    "putTenant" "setTenant" "removeTenant"
}
resources! {
    fraud_rules: FraudRule, FRAUD_RULES, "satellite", {"prefixes": ["+881"], "max_concurrent": 2};
    "putFraudRule" "setFraudRule" "removeFraudRule"; "listFraudRules" "getFraudRule"
}
resources! {
    domains: Domain, DOMAINS, "example.com", {"tenant": "acme"};
    "putDomain" "setDomain" "removeDomain"; "listDomains" "getDomain"
}
// Webhooks are read together with their queues, in `webhooks`.
resources! {
    webhooks: Webhook, WEBHOOKS, "crm", {"url": "https://crm.example.com/events", "secret": "whsec_c2VjcmV0c2VjcmV0c2VjcmV0c2VjcmV0"};
    "putWebhook" "setWebhook" "removeWebhook"
}
// Concurrent call limits are read together with their usage, in `limits`.
resources! {
    concurrent_limits: ConcurrentLimit, CONCURRENT_LIMITS, "lines", {"by": "trunk_out", "calls": 240};
    "putConcurrentLimit" "setConcurrentLimit" "removeConcurrentLimit"
}

async fn all(
    options: &AdminOptions,
    section: ConfigSection,
) -> Result<Tagged<PageView<ResourceView>>, Problem> {
    let newest = options.api.config().await?;
    let items =
        section.list(&newest.text).into_iter().map(|(name, config)| ResourceView { name, config });
    Ok(tagged(newest.version, PageView { items: items.collect(), next: None }))
}

async fn one(
    options: &AdminOptions,
    section: ConfigSection,
    name: String,
) -> Result<Tagged<ResourceView>, Problem> {
    let newest = options.api.config().await?;
    let config = section
        .find(&newest.text, &name)
        .map_err(|it| ClusterApiError::from(PlanError::from(it)))?;
    Ok(tagged(newest.version, ResourceView { name, config }))
}

const fn edit(section: ConfigSection, name: String, change: ResourceChange) -> NewConfig {
    NewConfig::Edited(ConfigEdit { section, name, change })
}

/// Parses a JSON body into keys. Nested objects are flattened to dotted keys, so that they are
/// merged.
fn keys(body: &[u8]) -> Result<BTreeMap<String, Option<toml::Value>>, Problem> {
    let malformed = |error: serde_json::Error| {
        let detail = format!("the body is not a JSON object of configuration keys: {error}");
        BadRequest::problem(detail, "send, for example, {\"address\": \"192.0.2.30:5060\"}")
    };
    let mut left = Vec::from_iter(serde_json::from_slice::<Map<_, _>>(body).map_err(malformed)?);
    let mut keys = BTreeMap::new();
    while let Some((key, value)) = left.pop() {
        match value {
            Value::Object(within) => {
                left.extend(within.into_iter().map(|(inner, it)| (format!("{key}.{inner}"), it)))
            }
            value => keys.extend([(key, serde_json::from_value(value).map_err(malformed)?)]),
        }
    }
    Ok(keys)
}

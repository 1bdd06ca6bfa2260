//! The resources that are defined by configuration keys, such as routes. They are stored in the
//! configuration document or in a tenant's row. All kinds have the same endpoints, which clients
//! select at run time, so they are declared as data instead of with `endpoints!`.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::http::Method;
use holdline_derive::{TenantQuery, View};
use holdline_model::Name;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use utoipa::{IntoParams, IntoResponses as _, ToSchema};

use super::{ConfigChangedView, ConfigHeaders, ConfigQuery, invalid_keys};
use crate::endpoint::{Endpoint, Request};
use crate::operation::{
    Authentication, Consistency, ETAG, Operation, RequestBody, Segment, SegmentForm, status,
};
use crate::page::PageView;
use crate::problem::Problem;
use crate::problem::kind::{AlreadyExists, AnyConfigChange, NotFound};
use crate::restrict::TenantQuery;
use crate::rights::AuditRule::{Change, Never, Read};
use crate::rights::TenantScope::{AllTenants, OwnTenant};
use crate::rights::{ADMIN, OPERATOR, Right, VIEWER};
use crate::route::{Reply, Route};
use crate::schema;
use crate::table::{Grid, ToCell as _};

/// A resource of the configuration, such as a route.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema, View)]
pub struct ResourceView {
    /// The name. An unnamed route is identified by its prefix, or by `any` if the prefix is empty.
    /// An application, webhook or barring rule in a row is `NAME@TENANT`, except to that tenant.
    #[view(tenant, column = "Name")]
    pub name: String,
    /// The tenant in whose row the resource is stored; `null` if it is in the document.
    #[view(tenant)]
    #[schema(value_type = Option<schema::Name>)]
    pub row: Option<Name>,
    /// The number of tenants that use a profile; `null` for all other kinds.
    #[view(column = "Tenant count")]
    pub tenant_count: Option<u64>,
    /// The keys, in the form that PUT accepts. Secrets appear as `<unchanged>`, and keep their
    /// value if sent back that way.
    #[view(tenant(only = SELF_SERVICE_KEYS))]
    #[schema(value_type = Object)]
    pub config: toml::Table,
}

/// The keys of applications and webhooks that a tenant's own admin sees and sets.
pub const SELF_SERVICE_KEYS: [&str; 14] = [
    "name",
    "tenant",
    "url",
    "method",
    "dialect",
    "fallback_url",
    "fallback_method",
    "fallback_to",
    "timeout_ms",
    "status_callback",
    "status_callback_method",
    "secret",
    "token",
    "events",
];

/// Where a tenant or one of its resources is stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
#[serde(rename_all = "snake_case")]
pub enum Placement {
    #[default]
    Document,
    Row,
}

/// The filters of a list whose items have a name, and may belong to a tenant.
#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams, TenantQuery)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct ResourceQuery {
    /// Only those whose name contains this text, in any case
    #[view(tenant)]
    pub search: Option<String>,
    /// Only those of this tenant
    #[view(tenant)]
    pub tenant: Option<String>,
    /// Maximum number of items
    #[view(tenant)]
    #[param(minimum = 1, maximum = 1000, default = 100)]
    pub limit: Option<usize>,
    /// `next` from the previous page
    #[view(tenant)]
    pub cursor: Option<String>,
}

impl ResourceQuery {
    /// Returns the query for the longest first page.
    #[must_use]
    pub fn longest() -> Self {
        Self { limit: Some(1_000), ..Self::default() }
    }
}

impl ResourceView {
    /// Returns a table with a column for each key that any of the resources sets.
    #[must_use]
    pub fn grid(resources: &[Self]) -> Grid {
        let keys = resources.iter().flat_map(|resource| resource.config.keys());
        let keys: BTreeSet<_> = keys.filter(|key| *key != "name").cloned().collect();
        let mut grid = Grid::new(resources).without_empty(&["Tenant count"]);
        for (row, resource) in grid.rows.iter_mut().zip(resources) {
            row.extend(keys.iter().map(|key| resource.config.get(key).map(summary).to_cell()));
        }
        grid.columns.extend(keys);
        grid
    }
}

/// Formats the value of a key for a table. A member of a trunk group is shown by its name.
fn summary(value: &toml::Value) -> String {
    match value.get("trunk").unwrap_or(value) {
        toml::Value::String(text) if !text.is_empty() => text.clone(),
        toml::Value::Array(items) => items.iter().map(summary).collect::<Vec<_>>().join(", "),
        other => other.to_string(),
    }
}

/// The endpoints of one kind of resource.
#[derive(Clone, Copy, Debug)]
pub struct ResourceKind {
    /// Whether `show` is served. Some kinds are read together with their state, through endpoints
    /// of their own.
    is_shown: bool,
    /// Whether `list` is served.
    is_listed: bool,
    list: &'static Operation,
    show: &'static Operation,
    put: &'static Operation,
    set: &'static Operation,
    remove: &'static Operation,
}

/// Declares a kind. `noun` ends its operation ids, and `name` and `keys` are examples.
macro_rules! kind {
    (noun: $noun:literal, path: $path:literal, read: $read:expr, write: $write:expr,
     name: $name:literal, keys: $keys:literal,) => {{
        const TEMPLATE: Template = Template {
            list_path: $path,
            path: concat!($path, "/{name}"),
            read: $read,
            write: $write,
            segments: &[Segment {
                description: "The resource's name",
                example: $name,
                form: SegmentForm::Text,
            }],
            keys: $keys,
        };
        ResourceKind {
            is_shown: TEMPLATE.read.is_some(),
            is_listed: TEMPLATE.read.is_some(),
            list: &TEMPLATE.list(concat!("list", $noun, "s")),
            show: &TEMPLATE.show(concat!("get", $noun)),
            put: &TEMPLATE.put(concat!("put", $noun)),
            set: &TEMPLATE.set(concat!("set", $noun)),
            remove: &TEMPLATE.remove(concat!("remove", $noun)),
        }
    }};
}

const VIEW: Option<Right> = Some(Right::new(VIEWER, AllTenants, Never));
const OPERATE: Right = Right::new(OPERATOR, AllTenants, Change);
const ADMINISTER: Right = Right::new(ADMIN, AllTenants, Change);
const VIEW_OWN: Option<Right> = Some(Right::new(VIEWER, OwnTenant, Never));
const ADMINISTER_OWN: Right = Right::new(ADMIN, OwnTenant, Change);

pub const TRUNKS: ResourceKind = kind! {
    noun: "Trunk",
    path: "/v1/trunks",
    read: None,
    write: ADMINISTER,
    name: "carrier-a",
    keys: r#"{"address": "192.0.2.30:5060"}"#,
};

pub const GROUPS: ResourceKind = kind! {
    noun: "Group",
    path: "/v1/groups",
    read: VIEW,
    write: OPERATE,
    name: "carriers",
    keys: r#"{"members": [{"trunk": "carrier-a", "weight": 3}]}"#,
};

pub const ROUTES: ResourceKind = kind! {
    noun: "Route",
    path: "/v1/routes",
    read: VIEW,
    write: OPERATE,
    name: "any",
    keys: r#"{"trunks": ["carrier-a"]}"#,
};

pub const BARRINGS: ResourceKind = kind! {
    noun: "Barring",
    path: "/v1/barrings",
    read: Some(Right::new(OPERATOR, AllTenants, Read)),
    write: OPERATE,
    name: "premium",
    keys: r#"{"prefixes": ["+49900"], "status": 603}"#,
};

pub const TENANTS: ResourceKind = kind! {
    noun: "Tenant",
    path: "/v1/tenants",
    read: None,
    write: ADMINISTER,
    name: "acme",
    keys: r#"{"description": "Acme Ltd", "channels": 30}"#,
};

pub const PROFILES: ResourceKind = kind! {
    noun: "Profile",
    path: "/v1/profiles",
    read: VIEW,
    write: ADMINISTER,
    name: "small",
    keys: r#"{"cps": 2, "channels": 10}"#,
};

pub const FRAUD_RULES: ResourceKind = kind! {
    noun: "FraudRule",
    path: "/v1/fraud/rules",
    read: VIEW,
    write: OPERATE,
    name: "satellite",
    keys: r#"{"prefixes": ["+881"], "max_concurrent": 2}"#,
};

pub const DOMAINS: ResourceKind = kind! {
    noun: "Domain",
    path: "/v1/domains",
    read: VIEW,
    write: ADMINISTER,
    name: "example.com",
    keys: r#"{"tenant": "acme"}"#,
};

pub const APPLICATIONS: ResourceKind = kind! {
    noun: "Application",
    path: "/v1/applications",
    read: VIEW_OWN,
    write: ADMINISTER_OWN,
    name: "ivr",
    keys: r#"{"url": "https://app.example.com/calls", "tenant": "acme"}"#,
};

pub const SINKS: ResourceKind = kind! {
    noun: "Sink",
    path: "/v1/sinks",
    read: None,
    write: ADMINISTER,
    name: "billing",
    keys: r#"{"type": "https", "url": "https://erp.example.com/cdrs"}"#,
};

/// They are listed with the state of their queues, by `list_webhooks`.
pub const WEBHOOKS: ResourceKind = ResourceKind { is_listed: false, ..WEBHOOK_KEYS };

const WEBHOOK_KEYS: ResourceKind = kind! {
    noun: "Webhook",
    path: "/v1/webhooks",
    read: VIEW_OWN,
    write: ADMINISTER_OWN,
    name: "crm",
    keys: r#"{"url": "https://crm.example.com/events", "secret": "whsec_c2VjcmV0c2VjcmV0c2VjcmV0c2VjcmV0"}"#,
};

pub const CONCURRENT_LIMITS: ResourceKind = kind! {
    noun: "ConcurrentLimit",
    path: "/v1/limits/concurrent",
    read: None,
    write: OPERATE,
    name: "lines",
    keys: r#"{"by": "trunk_out", "calls": 240}"#,
};

/// The handlers of one kind of resource. `C` is the server's context of a request.
pub trait ResourceApi<C>: Send + Sync + 'static {
    fn list(
        &self,
        context: &C,
        query: ResourceQuery,
    ) -> impl Future<Output = Result<Reply<PageView<ResourceView>>, Problem>> + Send;

    fn show(
        &self,
        context: &C,
        name: String,
    ) -> impl Future<Output = Result<Reply<ResourceView>, Problem>> + Send;

    fn change(
        &self,
        context: &C,
        name: String,
        query: ConfigQuery,
        edit: ResourceEdit,
    ) -> impl Future<Output = Result<Reply<ConfigChangedView>, Problem>> + Send;
}

/// The change that a PUT, PATCH or DELETE requests.
#[expect(missing_debug_implementations, reason = "the keys may contain a password")]
pub enum ResourceEdit {
    Put(Map<String, Value>),
    Set(Map<String, Value>),
    Remove,
}

impl ResourceEdit {
    /// The next step of the problem for an invalid body.
    pub const NEXT_STEP: &str = r#"send, for example, {"address": "192.0.2.30:5060"}"#;
}

impl ResourceKind {
    pub(super) const ALL: [Self; 12] = [
        TRUNKS,
        GROUPS,
        ROUTES,
        APPLICATIONS,
        BARRINGS,
        FRAUD_RULES,
        TENANTS,
        PROFILES,
        DOMAINS,
        CONCURRENT_LIMITS,
        SINKS,
        WEBHOOKS,
    ];

    /// Lists the resources. Only for kinds that have a `read` right.
    pub fn list(self, query: &ResourceQuery) -> Request<PageView<ResourceView>> {
        Request::new(self.list.endpoint.clone(), &[]).query(query)
    }

    /// Shows a resource. Only for kinds that have a `read` right.
    pub fn show(self, name: &str) -> Request<ResourceView> {
        Request::new(self.show.endpoint.clone(), &[&name])
    }

    /// Creates or replaces a resource.
    pub fn put(self, name: &str, query: &ConfigQuery, keys: &Value) -> Request<ConfigChangedView> {
        Request::new(self.put.endpoint.clone(), &[&name]).query(query).json(keys)
    }

    /// Changes some keys of a resource (RFC 7396).
    pub fn set(self, name: &str, query: &ConfigQuery, keys: &Value) -> Request<ConfigChangedView> {
        Request::new(self.set.endpoint.clone(), &[&name]).query(query).json(keys)
    }

    /// Removes a resource.
    pub fn remove(self, name: &str, query: &ConfigQuery) -> Request<ConfigChangedView> {
        Request::new(self.remove.endpoint.clone(), &[&name]).query(query)
    }

    /// Returns the routes that call `handler`.
    pub fn routes<C: Send + Sync + 'static>(self, handler: impl ResourceApi<C>) -> Vec<Route<C>> {
        let handler = Arc::new(handler);
        let change = |operation| {
            Route::new(operation, &handler, |handler, context: C, mut input| {
                Box::pin(async move {
                    let name = input.segment()?;
                    let query = input.query()?;
                    let edit = match *input.method() {
                        Method::PUT => ResourceEdit::Put(input.json()?),
                        Method::PATCH => ResourceEdit::Set(input.json()?),
                        _ => ResourceEdit::Remove,
                    };
                    let reply = handler.change(&context, name, query, edit).await?;
                    input.encode_in_scope(reply)
                })
            })
        };
        let mut routes = Vec::from([self.put, self.set, self.remove].map(change));
        if self.is_listed {
            routes.push(Route::new(self.list, &handler, |handler, context, input| {
                Box::pin(async move {
                    let query = input.query()?;
                    let reply = handler.list(&context, query).await?;
                    input.encode_in_scope(reply)
                })
            }));
        }
        if self.is_shown {
            routes.push(Route::new(self.show, &handler, |handler, context, mut input| {
                Box::pin(async move {
                    let name = input.segment()?;
                    let reply = handler.show(&context, name).await?;
                    input.encode_in_scope(reply)
                })
            }));
        }
        routes
    }

    /// Returns the right to change resources of this kind.
    pub(super) const fn write(self) -> Right {
        self.put.endpoint.right
    }

    pub(super) fn operations(self) -> impl Iterator<Item = &'static Operation> {
        let list = self.is_listed.then_some(self.list);
        let reads = list.into_iter().chain(self.is_shown.then_some(self.show));
        reads.chain([self.put, self.set, self.remove])
    }
}

/// What differs between the operations of two kinds.
struct Template {
    list_path: &'static str,
    path: &'static str,
    read: Option<Right>,
    write: Right,
    segments: &'static [Segment],
    keys: &'static str,
}

impl Template {
    const fn list(&self, id: &'static str) -> Operation {
        let mut list = self.show(id);
        list.endpoint.path = self.list_path;
        list.doc = "List the resources of this kind: those of the document, then those of rows";
        list.parameters = &[schema::parameters::<ResourceQuery>];
        list.tenant_parameters = ResourceQuery::ALLOWED;
        list.segments = &[];
        list.schema = Some(schema::page::<ResourceView>);
        list.responses = const { &[status(200, "A page")] };
        list.problems = &[];
        list
    }

    const fn show(&self, id: &'static str) -> Operation {
        let mut show = self.change(id, Method::GET, "Show the resource's configuration");
        if let Some(read) = self.read {
            show.endpoint.right = read;
        }
        show.parameters = &[];
        show.schema = Some(schema::named::<ResourceView>);
        show.responses = const { &[status(200, "The resource").headers(&[ETAG])] };
        show.problems = &[NotFound::responses];
        show
    }

    const fn put(&self, id: &'static str) -> Operation {
        let mut put = self.change(id, Method::PUT, "Create or replace the resource");
        let body = self.body("The resource's keys (docs/reference/configuration.md)");
        put.body = Some((body, schema::object));
        put.problems = &[NotFound::responses, AlreadyExists::responses, AnyConfigChange::responses];
        put
    }

    const fn set(&self, id: &'static str) -> Operation {
        let doc = "Change some of the resource's keys; `null` resets a key to its default";
        let mut set = self.change(id, Method::PATCH, doc);
        set.body = Some((self.body("A JSON merge patch (RFC 7396)"), schema::object));
        set.problems = &[NotFound::responses, AnyConfigChange::responses];
        set
    }

    const fn remove(&self, id: &'static str) -> Operation {
        let doc = "Remove the resource, unless it is still referenced";
        let mut remove = self.change(id, Method::DELETE, doc);
        remove.problems = &[NotFound::responses, AnyConfigChange::responses];
        remove
    }

    const fn body(&self, description: &'static str) -> RequestBody {
        let body = RequestBody::json(self.keys, ResourceEdit::NEXT_STEP);
        body.detail(invalid_keys).description(description)
    }

    const fn change(&self, id: &'static str, method: Method, doc: &'static str) -> Operation {
        Operation {
            endpoint: Endpoint { method, path: self.path, right: self.write },
            id,
            tag: "configuration",
            doc,
            consistency: Consistency::Linearizable,
            authentication: Authentication::Required,
            segments: self.segments,
            parameters: &[schema::parameters::<ConfigQuery>, schema::parameters::<ConfigHeaders>],
            tenant_parameters: &[],
            body: None,
            schema: Some(schema::named::<ConfigChangedView>),
            responses: const { &[status(200, "The changes")] },
            problems: &[],
            handler_filters: false,
            command: None,
        }
    }
}

//! `/v1/tenants` and `/v1/fraud`: tenants with their usage, and suspensions. `config_resources`
//! changes the configuration of tenants and fraud rules.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::State;
use axum::http::{StatusCode, header};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use holdline_api as api;
use holdline_api::kind::{BadRequest, ChangeRejected, ConfirmationRequired, NotFound};
use holdline_api::{
    AuthTokenView, FraudStatusView, PageView, Problem, Right, SuspendBody, SuspensionView,
    TenantDetailView, TenantView, YesQuery,
};
use holdline_config::ConfigSection;
use holdline_control::ClusterApiError;
use holdline_model::Name;
use holdline_model::limit::Customer;
use holdline_model::limits::MAX_SUSPENSION_REASON_BYTES;
use serde::Deserialize;
use utoipa::IntoParams;

use super::config_change::{Tagged, tagged};
use super::tokens::Uncached;
use super::{LOG_INDEX, LoggedChange, users};
use crate::params::{PathParams, QueryParams, RequestBody, UserPath, shortened};
use crate::{AdminOptions, Caller};

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub(crate) struct TenantPath {
    /// The tenant's name
    #[param(max_length = 64, example = "acme")]
    name: String,
}

/// List tenants with their state, limits and usage
#[utoipa::path(
    get, path = api::list_tenants::PATH, operation_id = "listTenants", tag = "tenants",
    responses((status = 200, description = "All tenants, on one page", body = PageView<TenantView>)),
)]
pub(crate) async fn list(
    State(options): State<AdminOptions>,
    caller: Caller,
) -> Result<Tagged<PageView<TenantView>>, Problem> {
    let newest = options.api.config().await?;
    let mut items = options.api.tenants().list().await?;
    items.retain(|tenant| caller.can_see(&tenant.name));
    for tenant in &mut items {
        tenant.balance = options.api.balances().show(&tenant.name.as_str().into()).await?;
    }
    if may_read_keys(&caller) {
        let mut keys = BTreeMap::from_iter(ConfigSection::Tenant.list(&newest.text));
        for tenant in &mut items {
            tenant.config = keys.remove(&tenant.name).unwrap_or_default();
        }
    }
    Ok(tagged(newest.version, PageView { items, next: None }))
}

/// Show a tenant's trunks, users, numbers, limits, usage and spend
#[utoipa::path(
    get, path = api::get_tenant::PATH, operation_id = "getTenant", tag = "tenants", params(TenantPath),
    responses((status = 200, description = "The tenant", body = TenantDetailView, headers(
        ("etag" = String, description = "The configuration version, for If-Match"),
    )), NotFound),
)]
pub(crate) async fn show(
    State(options): State<AdminOptions>,
    caller: Caller,
    PathParams(TenantPath { name }): PathParams<TenantPath>,
) -> Result<Tagged<TenantDetailView>, Problem> {
    if !caller.can_see(&name) {
        return Err(unknown(&name));
    }
    let (newest, tenant) = (options.api.config().await?, Name::from(name.as_str()));
    let mut detail =
        options.api.tenants().show(tenant.clone()).await?.ok_or_else(|| unknown(&name))?;
    detail.tenant.balance = options.api.balances().show(&tenant).await?;
    if may_read_keys(&caller) {
        detail.tenant.config = ConfigSection::Tenant.find(&newest.text, &name).unwrap_or_default();
    }
    for (right, list) in [
        (api::list_users::ENDPOINT.right, &mut detail.users),
        (api::list_numbers::ENDPOINT.right, &mut detail.numbers),
        (api::get_config::ENDPOINT.right, &mut detail.other_limits),
    ] {
        if !has_right(&caller, right) {
            list.clear();
        }
    }
    Ok(tagged(newest.version, detail))
}

/// Show a tenant's auth token, which is created on first use
#[utoipa::path(
    get, path = api::get_auth_token::PATH, operation_id = "getAuthToken", tag = "tenants",
    params(TenantPath),
    responses((status = 200, description = "The credentials", body = AuthTokenView), NotFound),
)]
pub(crate) async fn auth_token(
    State(options): State<AdminOptions>,
    caller: Caller,
    PathParams(TenantPath { name }): PathParams<TenantPath>,
) -> Result<Uncached<AuthTokenView>, Problem> {
    credentials(&options, &defined(&options, &caller, &name).await?, false).await
}

/// Replace a tenant's auth token; the previous one stops working at once
#[utoipa::path(
    post, path = api::rotate_auth_token::PATH, operation_id = "rotateAuthToken", tag = "tenants",
    params(TenantPath, YesQuery),
    responses(
        (status = 200, description = "The new credentials", body = AuthTokenView),
        BadRequest, NotFound, ConfirmationRequired,
    ),
)]
pub(crate) async fn rotate_auth_token(
    State(options): State<AdminOptions>,
    caller: Caller,
    PathParams(TenantPath { name }): PathParams<TenantPath>,
    QueryParams(query): QueryParams<YesQuery>,
) -> Result<Uncached<AuthTokenView>, Problem> {
    let tenant = defined(&options, &caller, &name).await?;
    if !query.yes {
        let effect = format!(
            "permanently invalidates the current auth token and webhook secret of tenant \"{name}\""
        );
        return Err(ClusterApiError::unconfirmed(effect).into());
    }
    let rotated = credentials(&options, &tenant, true).await?;
    caller.audit([format!("new auth token issued for tenant {name}")]);
    Ok(rotated)
}

/// Returns a tenant that the caller may see and that the configuration defines.
async fn defined(options: &AdminOptions, caller: &Caller, name: &str) -> Result<Name, Problem> {
    let tenant = Name::from(name);
    if !caller.can_see(name) {
        return Err(unknown(name));
    }
    // Only the removal of such a tenant is an event, at which its token can be dropped.
    if !options.api.tenants().defined().await?.contains(&tenant) {
        return Err(NotFound::problem(
            format!("tenant \"{}\" is not in the configuration", shortened(name)),
            "add it with holdline tenant add NAME",
        ));
    }
    Ok(tenant)
}

async fn credentials(
    options: &AdminOptions,
    tenant: &Name,
    is_rotation: bool,
) -> Result<Uncached<AuthTokenView>, Problem> {
    let auth_token = options.api.tenants().auth_token(tenant, is_rotation).await?;
    let view = AuthTokenView {
        account_sid: holdline_twiml::twilio::account_sid(tenant),
        webhook_secret: format!("whsec_{}", BASE64.encode(&auth_token)),
        auth_token,
    };
    Ok(([(header::CACHE_CONTROL, "no-store")], Json(view)))
}

/// Reject a tenant's new calls on all nodes, except emergency calls
#[utoipa::path(
    post, path = api::suspend_tenant::PATH, operation_id = "suspendTenant", tag = "tenants",
    params(TenantPath),
    request_body(content = Option<SuspendBody>, example = json!({"hang_up": true, "reason": "unpaid"})),
    responses(
        (status = 200, description = "The suspension is committed", body = SuspensionView, headers(
            ("holdline-log-index" = u64, description = "The log index of the change"),
        )),
        BadRequest, NotFound,
    ),
)]
pub(crate) async fn suspend_tenant(
    State(options): State<AdminOptions>,
    caller: Caller,
    PathParams(TenantPath { name }): PathParams<TenantPath>,
    RequestBody(body): RequestBody,
) -> Result<LoggedChange<Json<SuspensionView>>, Problem> {
    let body = parse(&body)?;
    suspend(&options, &caller, find(&options, &name).await?, body).await
}

/// End the suspension of a tenant, and reset the fraud counters of the tenant as a whole
#[utoipa::path(
    post, path = api::resume_tenant::PATH, operation_id = "resumeTenant", tag = "tenants",
    params(TenantPath),
    responses(
        (status = 204, description = "The tenant is active", headers(
            ("holdline-log-index" = u64, description = "The log index of the change"),
        )),
        NotFound,
    ),
)]
pub(crate) async fn resume_tenant(
    State(options): State<AdminOptions>,
    caller: Caller,
    PathParams(TenantPath { name }): PathParams<TenantPath>,
) -> Result<LoggedChange<()>, Problem> {
    resume(&options, &caller, find(&options, &name).await?).await
}

/// Reject a user's new calls on all nodes, except emergency calls
#[utoipa::path(
    post, path = api::suspend_user::PATH, operation_id = "suspendUser", tag = "tenants",
    params(UserPath),
    request_body(content = Option<SuspendBody>, example = json!({"hang_up": true})),
    responses(
        (status = 200, description = "The suspension is committed", body = SuspensionView, headers(
            ("holdline-log-index" = u64, description = "The log index of the change"),
        )),
        BadRequest, NotFound, ChangeRejected,
    ),
)]
pub(crate) async fn suspend_user(
    State(options): State<AdminOptions>,
    caller: Caller,
    PathParams(path): PathParams<UserPath>,
    RequestBody(body): RequestBody,
) -> Result<LoggedChange<Json<SuspensionView>>, Problem> {
    let body = parse(&body)?;
    let user = users::find(&options, &caller, path.aor()?).await?;
    suspend(&options, &caller, Customer { tenant: user.tenant, user: Some(user.aor) }, body).await
}

/// End the suspension of a user, and reset the user's fraud counters
#[utoipa::path(
    post, path = api::resume_user::PATH, operation_id = "resumeUser", tag = "tenants",
    params(UserPath),
    responses(
        (status = 204, description = "The user is active", headers(
            ("holdline-log-index" = u64, description = "The log index of the change"),
        )),
        BadRequest, NotFound,
    ),
)]
pub(crate) async fn resume_user(
    State(options): State<AdminOptions>,
    caller: Caller,
    PathParams(path): PathParams<UserPath>,
) -> Result<LoggedChange<()>, Problem> {
    let aor = path.aor()?;
    if let Some(customer) = options.api.tenants().suspended_user(aor.clone()).await? {
        return resume(&options, &caller, customer).await;
    }
    let user = users::find(&options, &caller, aor).await?;
    resume(&options, &caller, Customer { tenant: user.tenant, user: Some(user.aor) }).await
}

/// Show suspensions, the usage under each fraud rule, and logins with too many wrong passwords
#[utoipa::path(
    get, path = api::get_fraud_status::PATH, operation_id = "getFraudStatus", tag = "tenants",
    responses((status = 200, description = "The state of fraud control", body = FraudStatusView)),
)]
pub(crate) async fn fraud_status(
    State(options): State<AdminOptions>,
) -> Result<Json<FraudStatusView>, Problem> {
    Ok(Json(options.api.tenants().fraud_status().await?))
}

async fn suspend(
    options: &AdminOptions,
    caller: &Caller,
    customer: Customer,
    SuspendBody { hang_up, reason }: SuspendBody,
) -> Result<LoggedChange<Json<SuspensionView>>, Problem> {
    let (tenant, by) = (customer.tenant.clone(), caller.name.clone());
    let (index, view) = options.api.tenants().suspend(customer, (by, reason), hang_up).await?;
    caller.changed("suspension", &(), &view);
    tracing::info!(event = "customer.suspended", %tenant, index, hang_up, "tenant or user suspended by an administrator");
    Ok((StatusCode::OK, [(LOG_INDEX, index.to_string())], Json(view)))
}

async fn resume(
    options: &AdminOptions,
    caller: &Caller,
    customer: Customer,
) -> Result<LoggedChange<()>, Problem> {
    let index = options.api.tenants().resume(customer.clone()).await?;
    caller.audit([format!("resumed {customer}")]);
    tracing::info!(event = "customer.resumed", tenant = %customer.tenant, index, "tenant or user resumed by an administrator");
    Ok((StatusCode::NO_CONTENT, [(LOG_INDEX, index.to_string())], ()))
}

fn parse(body: &[u8]) -> Result<SuspendBody, Problem> {
    let body: SuspendBody = match body {
        [] => SuspendBody::default(),
        json => serde_json::from_slice(json).map_err(|error| {
            let detail = format!("invalid request body: {}", shortened(&error.to_string()));
            BadRequest::problem(detail, "send, for example, {\"hang_up\": true}")
        })?,
    };
    if body.reason.len() > MAX_SUSPENSION_REASON_BYTES || body.reason.contains(char::is_control) {
        let next_step = format!("use one line of at most {MAX_SUSPENSION_REASON_BYTES} bytes");
        return Err(BadRequest::problem("the reason is too long or has several lines", next_step));
    }
    Ok(body)
}

async fn find(options: &AdminOptions, name: &str) -> Result<Customer, Problem> {
    let tenant = Name::from(name);
    let exists = options.api.tenants().exists(&tenant).await?;
    exists.then(|| Customer::of_tenant(&tenant)).ok_or_else(|| unknown(name))
}

fn unknown(name: &str) -> Problem {
    let detail = format!("there is no tenant \"{}\"", shortened(name));
    NotFound::problem(detail, "holdline tenant list shows the tenants")
}

/// The view removes the keys that a tenant's own token may not see.
fn may_read_keys(caller: &Caller) -> bool {
    caller.tenant.is_some() || has_right(caller, api::get_config::ENDPOINT.right)
}

fn has_right(caller: &Caller, right: Right) -> bool {
    right.allows(caller.role, caller.tenant.as_deref())
}

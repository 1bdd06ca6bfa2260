//! `/v1/users`: who may register and call from our domains.

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use hex::FromHex;
use holdline_model::{Aor, Ha1, Millis, UserRecord};
use holdline_sip::digest::ha1;
use serde::Deserialize;
use utoipa::{IntoParams, ToSchema};

use super::{LOG_INDEX, LoggedChange};
use crate::cluster_api::{ClusterApiError, Page};
use crate::params::{self, PathParams, QueryParams, RequestBody, UserPath};
use crate::problem::kind::{BadRequest, ChangeRefused, ExistsAlready, NotFound, RoleNeeded};
use crate::view::{PageView, UserView};
use crate::{AdminOptions, Caller, Problem};

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct UsersQuery {
    /// Items on the page, at most
    #[param(minimum = 1, maximum = 1000, default = 100)]
    limit: Option<usize>,
    /// The last page's `next`
    cursor: Option<String>,
}

impl UsersQuery {
    /// After whom the page begins, and how many it has at most.
    pub(super) fn page(&self) -> Result<(Option<Aor>, usize), Problem> {
        let after = self.cursor.as_deref();
        let after = after.map(|text| params::parse("cursor", text, EXAMPLE)).transpose()?;
        Ok((after, params::limit(self.limit)?))
    }
}

/// A user as it is written: with a password of 12 characters or more, or both HA1 values (RFC 7616,
/// section 3.4.2; the realm is the domain). Neither is ever shown.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct WrittenUser {
    /// Whose calls those are that it makes; if not given the token's tenant, its domain's, or `default`.
    tenant: Option<String>,
    /// In clear; only what it is checked by is kept.
    #[schema(min_length = 12)]
    password: Option<String>,
    /// 32 hexadecimal digits.
    #[schema(pattern = "^[0-9a-fA-F]{32}$")]
    ha1_md5: Option<String>,
    /// 64 hexadecimal digits.
    #[schema(pattern = "^[0-9a-fA-F]{64}$")]
    ha1_sha256: Option<String>,
    /// Devices that it may register at a time; as configured if not given.
    #[schema(minimum = 1, maximum = 32)]
    max_bindings: Option<u16>,
    /// Whether it may be known already.
    #[schema(default = false)]
    #[serde(default)]
    replace: bool,
}

/// Users of local domains, by address of record
#[utoipa::path(
    get, path = "/v1/users", operation_id = "listUsers", tag = "users", params(UsersQuery),
    responses((status = 200, description = "A page", body = PageView<UserView>), BadRequest),
)]
pub(crate) async fn list(
    State(options): State<AdminOptions>,
    caller: Caller,
    QueryParams(query): QueryParams<UsersQuery>,
) -> Result<Json<PageView<UserView>>, Problem> {
    let page = page(&options, &caller, &query).await?;
    let items = page.items.iter().map(UserView::from).collect();
    Ok(Json(PageView { items, next: page.next.map(|aor| aor.to_string()) }))
}

/// One user
#[utoipa::path(
    get, path = "/v1/users/{id}", operation_id = "showUser", tag = "users", params(UserPath),
    responses((status = 200, description = "The user", body = UserView), BadRequest, NotFound),
)]
pub(crate) async fn show(
    State(options): State<AdminOptions>,
    caller: Caller,
    PathParams(path): PathParams<UserPath>,
) -> Result<Json<UserView>, Problem> {
    let record = find(&options, &caller, path.aor()?).await?;
    Ok(Json(UserView::from(&record)))
}

/// Add a user, or with `"replace": true` replace what is known of it
#[utoipa::path(
    put, path = "/v1/users/{id}", operation_id = "putUser", tag = "users", params(UserPath),
    request_body(content = WrittenUser, example = json!({"password": "correct horse", "replace": true})),
    responses(
        (status = 200, description = "Written", body = UserView, headers(
            ("holdline-log-index" = u64, description = "The entry of the log that holds the change"),
        )),
        BadRequest, ExistsAlready, ChangeRefused,
    ),
)]
pub(crate) async fn put(
    State(options): State<AdminOptions>,
    caller: Caller,
    PathParams(path): PathParams<UserPath>,
    RequestBody(body): RequestBody,
) -> Result<LoggedChange<Json<UserView>>, Problem> {
    let aor = path.aor()?;
    let mut written: WrittenUser = serde_json::from_slice(&body).map_err(|error| {
        // What the parser quotes could be a password: only the place is told.
        let (line, column) = (error.line(), error.column());
        let detail = format!("the user cannot be read: line {line}, column {column}");
        BadRequest::problem(detail, "see PUT /v1/users/{id} in GET /v1/openapi.json")
    })?;
    let owner = options.api.tenant_of_domain(aor.domain());
    // Else a tenant could make a user of another's number, and get its calls.
    if caller.tenant.is_some() && caller.tenant != owner {
        return Err(RoleNeeded::problem(
            format!("this needs the role operator for the tenant of {}; {caller}", aor.domain()),
            "use a domain whose tenant is yours: an admin of all tenants sets that with holdline domain",
        ));
    }
    written.tenant = written.tenant.or_else(|| owner.map(|it| it.to_string()));
    let before = options.api.user(aor.clone()).await?.filter(|user| caller.sees(&user.tenant));
    // A tenant replaces only its own.
    let replace = written.replace && (before.is_some() || caller.tenant.is_none());
    let record = written.record(aor, &caller)?;
    let index = options.api.put_user(record.clone(), replace).await?;
    tracing::info!(event = "user.saved", index, replace, "an administrator writes a user");
    let written = options.api.user(record.aor.clone()).await?.unwrap_or(record);
    let view = Json(UserView::from(&written));
    caller.changed("user", &before.as_ref().map(UserView::from), &view.0);
    caller
        .did(before.filter(|it| it.ha1 != written.ha1).map(|_| "it has a new password".to_owned()));
    Ok((StatusCode::OK, [(LOG_INDEX, index.to_string())], view))
}

/// Remove a user and end its registrations
#[utoipa::path(
    delete, path = "/v1/users/{id}", operation_id = "removeUser", tag = "users", params(UserPath),
    responses(
        (status = 204, description = "It is gone", headers(
            ("holdline-log-index" = u64, description = "The entry of the log that holds the change"),
        )),
        BadRequest, NotFound,
    ),
)]
pub(crate) async fn remove(
    State(options): State<AdminOptions>,
    caller: Caller,
    PathParams(path): PathParams<UserPath>,
) -> Result<LoggedChange<()>, Problem> {
    let user = find(&options, &caller, path.aor()?).await?;
    let index = options.api.remove_user(user.aor.clone()).await?;
    caller.changed("user", &UserView::from(&user), &());
    tracing::info!(event = "user.removed", index, "an administrator removes a user");
    Ok((StatusCode::NO_CONTENT, [(LOG_INDEX, index.to_string())], ()))
}

impl WrittenUser {
    fn record(self, aor: Aor, caller: &Caller) -> Result<UserRecord, Problem> {
        let ha1 = match (&self.password, &self.ha1_md5, &self.ha1_sha256) {
            (Some(password), None, None) if password.chars().count() < MIN_PASSWORD => {
                let detail = format!("the password is shorter than {MIN_PASSWORD} characters");
                return Err(BadRequest::problem(detail, "use a longer one, or generate one"));
            }
            (Some(password), None, None) => ha1(aor.user(), aor.domain(), password),
            (None, Some(md5), Some(sha256)) => {
                let (Some(md5), Some(sha256)) = (FromHex::from_hex(md5).ok(), FromHex::from_hex(sha256).ok()) else {
                    let detail = "ha1_md5 or ha1_sha256 is not as many hexadecimal digits";
                    return Err(BadRequest::problem(detail, "give 32 and 64 digits"));
                };
                Ha1 { md5, sha256 }
            }
            _ => {
                let detail = "a user needs a password, or ha1_md5 and ha1_sha256";
                return Err(BadRequest::problem(detail, "give one of the two"));
            }
        };
        let tenant =
            caller.narrow(self.tenant.map(Into::into))?.unwrap_or_else(|| DEFAULT_TENANT.into());
        let (max_bindings, changed_at) = (self.max_bindings, Millis(0));
        Ok(UserRecord { aor, tenant, ha1, max_bindings, changed_at })
    }
}

/// A user, unless it is of a tenant that the caller does not see.
pub(super) async fn find(
    options: &AdminOptions,
    caller: &Caller,
    aor: Aor,
) -> Result<UserRecord, Problem> {
    let user = options.api.user(aor).await?.filter(|user| caller.sees(&user.tenant));
    Ok(user.ok_or(ClusterApiError::UnknownUser)?)
}

/// A page of the users that the caller sees. A cursor names a user, so it must not be another tenant's.
pub(super) async fn page(
    options: &AdminOptions,
    caller: &Caller,
    query: &UsersQuery,
) -> Result<Page<UserRecord, Aor>, Problem> {
    let (mut after, limit) = query.page()?;
    if caller.tenant.is_none() {
        return Ok(options.api.users(after, limit).await?);
    }
    let mut items = Vec::new();
    loop {
        let page = options.api.users(after, params::MAX_PAGE).await?;
        items.extend(page.items.into_iter().filter(|user| caller.sees(&user.tenant)));
        let has_more = items.len() > limit;
        if has_more || page.next.is_none() {
            items.truncate(limit);
            let next = items.last().filter(|_| has_more).map(|last| last.aor.clone());
            return Ok(Page { items, next });
        }
        after = page.next;
    }
}

const EXAMPLE: &str = "alice@example.com";

const DEFAULT_TENANT: &str = "default";

/// Passwords of SIP devices are tried by the million.
pub const MIN_PASSWORD: usize = 12;

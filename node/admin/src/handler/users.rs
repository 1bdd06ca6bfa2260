//! `/v1/users`: the SIP users that may register and place calls in the local domains.

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use hex::FromHex;
use holdline_api as api;
use holdline_api::kind::{
    AlreadyExists, BadRequest, ChangeRejected, ConfirmationRequired, Forbidden, InUse, NotFound,
};
use holdline_api::{MIN_PASSWORD, PageView, PagingQuery, Problem, UserBody, UserView, YesQuery};
use holdline_control::{ClusterApiError, Page};
use holdline_model::{Aor, Ha1, Millis, Name, UserCount, UserRecord};
use holdline_sip::digest::{ha1, qualified_logins};

use super::numbers::check_unused;
use super::{LOG_INDEX, LoggedChange};
use crate::params::{self, PathParams, QueryParams, RequestBody, UserPath};
use crate::{AdminOptions, Caller};

/// Returns the parsed cursor and page size.
pub(super) fn position(query: &PagingQuery) -> Result<(Option<Aor>, usize), Problem> {
    let after = query.cursor.as_deref();
    let after = after.map(|text| params::parse("cursor", text, EXAMPLE)).transpose()?;
    Ok((after, params::limit(query.limit)?))
}

/// List users, ordered by address of record
#[utoipa::path(
    get, path = api::list_users::PATH, operation_id = "listUsers", tag = "users", params(PagingQuery),
    responses((status = 200, description = "A page", body = PageView<UserView>), BadRequest),
)]
pub(crate) async fn list(
    State(options): State<AdminOptions>,
    caller: Caller,
    QueryParams(query): QueryParams<PagingQuery>,
) -> Result<Json<PageView<UserView>>, Problem> {
    let page = page(&options, &caller, &query).await?;
    let items = page.items.iter().map(UserView::from).collect();
    Ok(Json(PageView { items, next: page.next.map(|aor| aor.to_string()) }))
}

/// Show a user
#[utoipa::path(
    get, path = api::show_user::PATH, operation_id = "showUser", tag = "users", params(UserPath),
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

/// Create a user, or replace one with `"replace": true`
#[utoipa::path(
    put, path = api::put_user::PATH, operation_id = "putUser", tag = "users", params(UserPath),
    request_body(content = UserBody, example = json!({"password": "correct horse", "replace": true})),
    responses(
        (status = 200, description = "Written", body = UserView, headers(
            ("holdline-log-index" = u64, description = "The log index of the change"),
        )),
        BadRequest, AlreadyExists, ChangeRejected, InUse,
    ),
)]
pub(crate) async fn put(
    State(options): State<AdminOptions>,
    caller: Caller,
    PathParams(path): PathParams<UserPath>,
    RequestBody(body): RequestBody,
) -> Result<LoggedChange<Json<UserView>>, Problem> {
    let aor = path.aor()?;
    let mut written: UserBody = serde_json::from_slice(&body).map_err(|error| {
        // The parser's message could quote a password, so only the position is reported.
        let (line, column) = (error.line(), error.column());
        let detail = format!("invalid request body at line {line}, column {column}");
        BadRequest::problem(detail, "see PUT /v1/users/{id} in GET /v1/openapi.json")
    })?;
    let owner = options.api.tenant_of_domain(aor.domain());
    // Otherwise a tenant could create a user with another tenant's number and receive its calls.
    if caller.tenant.is_some() && caller.tenant != owner {
        return Err(Forbidden::problem(
            format!(
                "this request requires the role operator for the tenant of {}; {caller}",
                aor.domain()
            ),
            "use one of your tenant's domains; an admin for all tenants assigns them with holdline domain",
        ));
    }
    let before = options.api.user(aor.clone()).await?.filter(|user| caller.can_see(&user.tenant));
    if before.is_none()
        && let Some(fix) = options.api.missing_domain(aor.domain())
    {
        let detail = format!("domain \"{}\" is not in the configuration", aor.domain());
        return Err(BadRequest::problem(detail, fix));
    }
    // A password change must not move the user out of its tenant's prices and limits.
    let usual_tenant = before.as_ref().map(|user| &user.tenant).or(owner.as_ref());
    written.tenant = written.tenant.or_else(|| usual_tenant.map(Name::to_string));
    written.max_bindings = written.max_bindings.or_else(|| before.as_ref()?.max_bindings);
    if let Some(tenant) = caller.tenant.clone().filter(|_| before.is_none())
        && options.api.user_count(tenant).await? >= UserCount::SELF_SERVICE
    {
        return Err(ChangeRejected::problem(
            format!("the tenant has reached its limit of {} users", UserCount::SELF_SERVICE),
            "remove some, or have an operator for all tenants add the user",
        ));
    }
    // A tenant may replace only its own users.
    let replace = written.replace && (before.is_some() || caller.tenant.is_none());
    let record = record(written, aor, &caller)?;
    if before.as_ref().is_none_or(|user| user.tenant != record.tenant) {
        check_tenant(&options, &caller, &record.tenant)?;
    }
    if before.as_ref().is_some_and(|user| replace && user.tenant != record.tenant) {
        check_unused(&options, &record.aor).await?;
    }
    let index = options.api.put_user(record.clone(), replace).await?;
    tracing::info!(event = "user.saved", index, replace, "user written by an administrator");
    let written = options.api.user(record.aor.clone()).await?.unwrap_or(record);
    let view = Json(UserView::from(&written));
    caller.changed("user", &before.as_ref().map(UserView::from), &view.0);
    caller.audit(before.filter(|it| it.ha1 != written.ha1).map(|_| "password changed".to_owned()));
    Ok((StatusCode::OK, [(LOG_INDEX, index.to_string())], view))
}

/// Remove a user and its bindings
#[utoipa::path(
    delete, path = api::remove_user::PATH, operation_id = "removeUser", tag = "users",
    params(UserPath, YesQuery),
    responses(
        (status = 204, description = "The user is removed", headers(
            ("holdline-log-index" = u64, description = "The log index of the change"),
        )),
        BadRequest, NotFound, InUse, ConfirmationRequired,
    ),
)]
pub(crate) async fn remove(
    State(options): State<AdminOptions>,
    caller: Caller,
    PathParams(path): PathParams<UserPath>,
    QueryParams(query): QueryParams<YesQuery>,
) -> Result<LoggedChange<()>, Problem> {
    let user = find(&options, &caller, path.aor()?).await?;
    check_unused(&options, &user.aor).await?;
    if !query.yes {
        let record = options.api.registration(user.aor.clone()).await?;
        let count = record.map_or(0, |it| it.live(options.api.clock().now).count());
        let effect = format!("removes user \"{}\" and its {count} registrations", user.aor);
        return Err(ClusterApiError::unconfirmed(effect).into());
    }
    let index = options.api.remove_user(user.aor.clone()).await?;
    caller.changed("user", &UserView::from(&user), &());
    tracing::info!(event = "user.removed", index, "user removed by an administrator");
    Ok((StatusCode::NO_CONTENT, [(LOG_INDEX, index.to_string())], ()))
}

fn record(body: UserBody, aor: Aor, caller: &Caller) -> Result<UserRecord, Problem> {
    let logins = qualified_logins(aor.user(), aor.domain());
    let (ha1, login_ha1) = match (&body.password, &body.ha1_md5, &body.ha1_sha256) {
        (Some(password), None, None) if password.chars().count() < MIN_PASSWORD => {
            let detail = format!("the password is shorter than {MIN_PASSWORD} characters");
            return Err(BadRequest::problem(detail, "use a longer password, or generate one"));
        }
        (Some(password), None, None) if body.login_hashes.is_empty() => {
            let hashed = |login: &str| ha1(login, aor.domain(), password);
            (hashed(aor.user()), logins.map(|login| hashed(&login)).into())
        }
        (None, Some(_), Some(_)) if body.login_hashes.len() > logins.len() => {
            let detail = format!("login_hashes has more than {} items", logins.len());
            return Err(BadRequest::problem(detail, "give the hashes for user@domain and user@"));
        }
        (None, Some(md5), Some(sha256)) => {
            let others = body.login_hashes.iter().map(|it| hashes(&it.ha1_md5, &it.ha1_sha256));
            (hashes(md5, sha256)?, others.collect::<Result<_, _>>()?)
        }
        _ => {
            let detail = "a user needs a password, or ha1_md5 and ha1_sha256";
            return Err(BadRequest::problem(detail, "set either the password or both hashes"));
        }
    };
    let tenant = caller
        .resolve_tenant(body.tenant.map(Into::into))?
        .unwrap_or_else(|| DEFAULT_TENANT.into());
    let (max_bindings, changed_at) = (body.max_bindings.filter(|most| *most > 0), Millis(0));
    Ok(UserRecord { aor, tenant, ha1, login_ha1, max_bindings, changed_at })
}

fn hashes(md5: &str, sha256: &str) -> Result<Ha1, Problem> {
    let (Ok(md5), Ok(sha256)) = (FromHex::from_hex(md5), FromHex::from_hex(sha256)) else {
        let detail = "ha1_md5 or ha1_sha256 is not a hexadecimal string of the right length";
        return Err(BadRequest::problem(detail, "give 32 and 64 digits"));
    };
    Ok(Ha1 { md5, sha256 })
}

/// Rejects a tenant that looks like a misspelling. Naming a tenant creates it, so its users would
/// escape the limits of the intended one.
pub(super) fn check_tenant(
    options: &AdminOptions,
    caller: &Caller,
    tenant: &Name,
) -> Result<(), Problem> {
    // A tenant's token can name only its own tenant, and must not learn the names of others.
    match options.api.misspelled_tenant(tenant).filter(|_| caller.tenant.is_none()) {
        Some(meant) => Err(BadRequest::problem(
            format!(
                "tenant \"{}\" is not in the configuration; did you mean \"{meant}\"?",
                params::shortened(tenant)
            ),
            "correct the name, or first add the tenant with holdline tenant add",
        )),
        None => Ok(()),
    }
}

/// Returns a user. Another tenant's user is reported as not found.
pub(super) async fn find(
    options: &AdminOptions,
    caller: &Caller,
    aor: Aor,
) -> Result<UserRecord, Problem> {
    let user = options.api.user(aor).await?.filter(|user| caller.can_see(&user.tenant));
    Ok(user.ok_or(ClusterApiError::UnknownUser)?)
}

/// Returns a page of the users visible to the caller. The cursor is a user's name, so it must never
/// be that of another tenant's user.
pub(super) async fn page(
    options: &AdminOptions,
    caller: &Caller,
    query: &PagingQuery,
) -> Result<Page<UserRecord, Aor>, Problem> {
    let (mut after, limit) = position(query)?;
    if caller.tenant.is_none() {
        return Ok(options.api.users(after, limit).await?);
    }
    let mut items = Vec::new();
    loop {
        let page = options.api.users(after, params::MAX_PAGE).await?;
        items.extend(page.items.into_iter().filter(|user| caller.can_see(&user.tenant)));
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

pub(super) const DEFAULT_TENANT: &str = "default";

//! `/v1/registrations`: users' contact bindings.

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use holdline_api as api;
use holdline_api::kind::{BadRequest, NotFound};
use holdline_api::{BindingQuery, PageView, PagingQuery, Problem, RegistrationView};
use holdline_control::{ClusterApiError, Page};

use super::users;
use crate::params::{PathParams, QueryParams, UserPath};
use crate::{AdminOptions, Caller};

/// List registrations, ordered by address of record
#[utoipa::path(
    get, path = api::list_registrations::PATH, operation_id = "listRegistrations", tag = "users",
    params(PagingQuery),
    responses((status = 200, description = "A page", body = PageView<RegistrationView>), BadRequest),
)]
pub(crate) async fn list(
    State(options): State<AdminOptions>,
    caller: Caller,
    QueryParams(query): QueryParams<PagingQuery>,
) -> Result<Json<PageView<RegistrationView>>, Problem> {
    let page = if caller.tenant.is_some() {
        // A registration has no tenant of its own, so page through the tenant's users.
        let (users, mut items) = (users::page(&options, &caller, &query).await?, Vec::new());
        for user in users.items {
            items.extend(options.api.registration(user.aor).await?);
        }
        Page { items, next: users.next }
    } else {
        let (after, limit) = users::position(&query)?;
        options.api.registrations(after, limit).await?
    };
    let now = options.api.clock();
    let views = page.items.iter().map(|record| RegistrationView::new(record, now));
    // Omit registrations whose bindings have all expired but have not been removed yet.
    let items = views.filter(|view| !view.bindings.is_empty()).collect();
    Ok(Json(PageView { items, next: page.next.map(|aor| aor.to_string()) }))
}

/// Show a user's bindings; the list is empty if the user is not registered
#[utoipa::path(
    get, path = api::show_registration::PATH, operation_id = "showRegistration", tag = "users",
    params(UserPath),
    responses(
        (status = 200, description = "The bindings", body = RegistrationView), BadRequest, NotFound,
    ),
)]
pub(crate) async fn show(
    State(options): State<AdminOptions>,
    caller: Caller,
    PathParams(path): PathParams<UserPath>,
) -> Result<Json<RegistrationView>, Problem> {
    let aor = users::find(&options, &caller, path.aor()?).await?.aor;
    if let Some(record) = options.api.registration(aor.clone()).await? {
        return Ok(Json(RegistrationView::new(&record, options.api.clock())));
    }
    Ok(Json(RegistrationView { aor: aor.to_string(), bindings: Vec::new() }))
}

/// Remove one or all of a user's bindings; devices return with their next REGISTER
#[utoipa::path(
    delete, path = api::remove_registration::PATH, operation_id = "removeRegistration", tag = "users",
    params(UserPath, BindingQuery),
    responses((status = 204, description = "Ended"), BadRequest, NotFound),
)]
pub(crate) async fn remove(
    State(options): State<AdminOptions>,
    caller: Caller,
    PathParams(path): PathParams<UserPath>,
    QueryParams(query): QueryParams<BindingQuery>,
) -> Result<StatusCode, Problem> {
    let aor = users::find(&options, &caller, path.aor()?).await?.aor;
    let removed = options.api.remove_bindings(aor, query.key).await?;
    caller.audit([format!("removed {removed} bindings")]);
    tracing::info!(event = "bindings.removed", removed, "bindings removed by an administrator");
    if removed == 0 {
        return Err(ClusterApiError::NoSuchBinding.into());
    }
    Ok(StatusCode::NO_CONTENT)
}

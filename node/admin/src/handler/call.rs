//! `/v1/calls/{id}`: one call. The id stays valid after the call has ended, because the CDR is then
//! used.

use axum::Json;
use axum::http::StatusCode;
use holdline_api as api;
use holdline_api::CallDetailView;
use holdline_api::kind::{BadRequest, NotFound};

use super::call_service::{CallRequestError, Calls};
use crate::params::{CallPath, PathParams};

/// Show a call's status, legs, owners and price; 32 s after it ends, only the data in its CDRs remains
#[utoipa::path(
    get, path = api::show_call::PATH, operation_id = "showCall", tag = "calls", params(CallPath),
    responses((status = 200, description = "The call", body = CallDetailView), BadRequest, NotFound),
)]
pub(crate) async fn show(
    calls: Calls,
    PathParams(path): PathParams<CallPath>,
) -> Result<Json<CallDetailView>, CallRequestError> {
    Ok(Json(calls.show(path.call()?).await?))
}

/// Hang up both legs of a call; its CDR records `admin` in `hangup_by`
#[utoipa::path(
    delete, path = api::hang_up_call::PATH, operation_id = "hangUpCall", tag = "calls", params(CallPath),
    responses(
        (status = 202, description = "The call's owner has accepted the request"),
        (status = 204, description = "The call had already ended"),
        BadRequest, NotFound,
    ),
)]
pub(crate) async fn hang_up(
    calls: Calls,
    PathParams(path): PathParams<CallPath>,
) -> Result<StatusCode, CallRequestError> {
    let was_active = calls.hang_up(path.call()?).await?;
    Ok(if was_active { StatusCode::ACCEPTED } else { StatusCode::NO_CONTENT })
}

//! `/v1/calls/{id}`: one call. The id stays valid after the call has ended, because the CDR is then
//! used.

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use holdline_api as api;
use holdline_api::kind::{BadRequest, NotFound};
use holdline_api::{CallDetailView, Problem};
use holdline_control::ClusterApiError;
use holdline_model::Phase;

use crate::params::{CallPath, PathParams};
use crate::view::View;
use crate::{AdminOptions, Caller};

/// Show a call's legs, owners and deadlines; 32 s after it ends, only the data in its CDR remains
#[utoipa::path(
    get, path = api::show_call::PATH, operation_id = "showCall", tag = "calls", params(CallPath),
    responses((status = 200, description = "The call", body = CallDetailView), BadRequest, NotFound),
)]
pub(crate) async fn show(
    State(options): State<AdminOptions>,
    caller: Caller,
    view: View,
    PathParams(path): PathParams<CallPath>,
) -> Result<Json<CallDetailView>, Problem> {
    let call = path.call()?;
    if let Some((record, slot)) = options.api.call(call).await?
        && caller.can_see(&record.admission.tenant)
    {
        let learned = options.api.media_of(call).await?;
        let mut details = CallDetailView::new(&record, slot.as_ref(), &learned);
        if record.media.is_some()
            && record.end.is_some()
            && let Some(cdr) = options.api.cdr_of(call).await?
        {
            details = details.with_quality(cdr.details.media.as_deref());
        }
        return Ok(Json(view.call_details(&record, details)));
    }
    let cdr = options.api.cdr_of(call).await?.filter(|cdr| caller.can_see(&cdr.tenant));
    let cdr = cdr.ok_or(ClusterApiError::UnknownCall(call))?;
    Ok(Json(view.ended_call(&cdr)))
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
    State(options): State<AdminOptions>,
    caller: Caller,
    PathParams(path): PathParams<CallPath>,
) -> Result<StatusCode, Problem> {
    let call = path.call()?;
    match options.api.call(call).await?.filter(|(it, _)| caller.can_see(&it.admission.tenant)) {
        Some((record, _)) if record.phase != Phase::Finished => {}
        Some(_) => return Ok(StatusCode::NO_CONTENT),
        None if options.api.cdr_of(call).await?.is_some_and(|cdr| caller.can_see(&cdr.tenant)) => {
            return Ok(StatusCode::NO_CONTENT);
        }
        None => return Err(ClusterApiError::UnknownCall(call).into()),
    }
    options.api.hang_up(call).await?;
    caller.audit([format!("hung up call {call}")]);
    tracing::info!(event = "call.hung_up", %call, "call hung up by an administrator");
    Ok(StatusCode::ACCEPTED)
}

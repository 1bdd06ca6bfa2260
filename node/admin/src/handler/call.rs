//! `GET` and `DELETE /v1/calls/{id}`: one call. An id is good for ever: of a call that has ended its record is shown.

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use holdline_model::Phase;

use crate::cluster_api::ClusterApiError;
use crate::params::{CallPath, PathParams};
use crate::problem::kind::{BadRequest, NotFound};
use crate::view::CallDetailView;
use crate::{AdminOptions, Caller, Problem};

/// One call, up or over: both legs, owners and deadlines; 32 s after its end what its record says
#[utoipa::path(
    get, path = "/v1/calls/{id}", operation_id = "showCall", tag = "calls", params(CallPath),
    responses((status = 200, description = "The call", body = CallDetailView), BadRequest, NotFound),
)]
pub(crate) async fn show(
    State(options): State<AdminOptions>,
    caller: Caller,
    PathParams(path): PathParams<CallPath>,
) -> Result<Json<CallDetailView>, Problem> {
    let call = path.call()?;
    if let Some((record, slot)) = options.api.call(call).await?
        && caller.sees(&record.admission.tenant)
    {
        return Ok(Json(CallDetailView::new(&record, slot.as_ref())));
    }
    let cdr = options.api.cdr_of(call).await?.filter(|cdr| caller.sees(&cdr.tenant));
    let cdr = cdr.ok_or(ClusterApiError::UnknownCall(call))?;
    Ok(Json(CallDetailView::from(&cdr)))
}

/// Hang up both sides; the CDR says that an administrator did it
#[utoipa::path(
    delete, path = "/v1/calls/{id}", operation_id = "hangUpCall", tag = "calls", params(CallPath),
    responses(
        (status = 202, description = "Its owner has been told"),
        (status = 204, description = "It was over already"),
        BadRequest, NotFound,
    ),
)]
pub(crate) async fn hang_up(
    State(options): State<AdminOptions>,
    caller: Caller,
    PathParams(path): PathParams<CallPath>,
) -> Result<StatusCode, Problem> {
    let call = path.call()?;
    match options.api.call(call).await?.filter(|(it, _)| caller.sees(&it.admission.tenant)) {
        Some((record, _)) if record.phase != Phase::Finished => {}
        Some(_) => return Ok(StatusCode::NO_CONTENT),
        None if options.api.cdr_of(call).await?.is_some_and(|cdr| caller.sees(&cdr.tenant)) => {
            return Ok(StatusCode::NO_CONTENT);
        }
        None => return Err(ClusterApiError::UnknownCall(call).into()),
    }
    options.api.hang_up(call).await?;
    caller.did([format!("call {call} is hung up")]);
    tracing::info!(event = "call.hung_up", %call, "an administrator hangs up a call");
    Ok(StatusCode::ACCEPTED)
}

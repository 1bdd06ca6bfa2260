//! Lost CDRs: how lists and exports report them, and `POST /v1/cdrs/accept-loss`.
//!
//! A read continues beyond a lost range, so that one loss does not stop billing for good. It names
//! the range, also after an operator has accepted the loss, until retention has passed it.

use axum::Json;
use axum::extract::State;
use holdline_api as api;
use holdline_api::kind::{BadRequest, ConfirmationRequired};
use holdline_api::{AcceptedLossView, LOST_HEADER, LossQuery, LostCdrsView, Problem};
use holdline_control::ClusterApiError;
use holdline_model::{CdrId, CdrRange, CdrRetention, LostCdrs, Millis};

use crate::params::{self, QueryParams};
use crate::{AdminOptions, Caller};

/// Accept the loss of CDRs, which clears the alarm `cdrs_lost`
///
/// Applies to the ranges that are already recorded as lost and lie between `from` and `to`.
#[utoipa::path(
    post, path = api::accept_cdr_loss::PATH, operation_id = "acceptCdrLoss", tag = "cdrs",
    params(LossQuery),
    responses((status = 200, description = "The accepted ranges", body = AcceptedLossView), BadRequest, ConfirmationRequired),
)]
pub(crate) async fn accept(
    State(options): State<AdminOptions>,
    caller: Caller,
    QueryParams(query): QueryParams<LossQuery>,
) -> Result<Json<AcceptedLossView>, Problem> {
    let from = params::parse::<CdrId>("from", &query.from, "17.0")?;
    let bounds = CdrRange { from, to: params::parse("to", &query.to, "4701.1")? };
    options.api.linearize().await?;
    let mut lost = options.api.cdr_retention().lost;
    lost.retain(|it| !it.accepted && bounds.intersection(it.range) == Some(it.range));
    if !lost.is_empty() && !query.yes {
        let ranges: Vec<_> = lost.iter().map(|it| it.range.to_string()).collect();
        let effect =
            format!("permanently clears the alarm for the lost CDRs {}", ranges.join(", "));
        return Err(ClusterApiError::unconfirmed(effect).into());
    }
    for it in &mut lost {
        options.api.accept_cdr_loss(it.range).await?;
        it.accepted = true;
        tracing::warn!(
            event = "cdr.loss_accepted", range = %it.range,
            "an administrator accepted the loss of CDRs"
        );
    }
    caller.audit(lost.iter().map(|it| format!("accepted the loss of CDRs {}", it.range)));
    Ok(Json(AcceptedLossView { accepted: lost.iter().map(LostCdrsView::from).collect() }))
}

/// Returns the lost ranges that may have contained CDRs between two cursors, for calls that ended
/// at or after `ended_from`.
pub(super) fn between(
    retention: &CdrRetention,
    (after, before): (Option<CdrId>, Option<CdrId>),
    ended_from: Option<Millis>,
) -> Vec<LostCdrsView> {
    let from = after.map(|id| CdrId { position: id.position.saturating_add(1), ..id });
    let from = from.unwrap_or_default().max(retention.floor);
    let read = CdrRange { from, to: before.unwrap_or(CdrRange::ALL.to) };
    let overlaps = |it: &&LostCdrs| {
        read.intersection(it.range).is_some() && ended_from.is_none_or(|from| from <= it.at)
    };
    retention.lost.iter().filter(overlaps).map(LostCdrsView::from).collect()
}

/// Returns [`LOST_HEADER`], unless nothing is lost.
pub(super) fn header(lost: &[LostCdrsView]) -> Option<[(&'static str, String); 1]> {
    let ranges: Vec<_> = lost.iter().map(|it| format!("{}-{}", it.from, it.to)).collect();
    (!ranges.is_empty()).then(|| [(LOST_HEADER, ranges.join(", "))])
}

//! Lost CDRs: how lists and exports report them, and `POST /v1/cdrs/accept-loss`.
//!
//! A read continues beyond a lost range, so that one loss does not stop billing for good. It names
//! the range, also after an operator has accepted the loss, until retention has passed it.

use axum::Json;
use axum::extract::State;
use holdline_model::{CdrId, CdrRange, CdrRetention, LostCdrs, Millis};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::params::{self, QueryParams};
use crate::problem::kind::BadRequest;
use crate::view::time::{self, Timestamp};
use crate::{AdminOptions, Caller, Problem};

/// The response header that names the lost ranges in a list or export, as `FROM-TO, FROM-TO`.
pub const LOST_HEADER: &str = "holdline-lost";

/// A range of CDRs of which no member has a copy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LostCdrsView {
    /// The first id of the range.
    pub from: String,
    /// The first id after the range.
    pub to: String,
    /// When the loss was detected. All of the calls had ended by then.
    pub detected_at: Timestamp,
    /// Whether an operator has accepted the loss.
    pub accepted: bool,
}

/// The result of accepting a loss.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AcceptedLossView {
    /// The ranges that this request accepted; empty if no unaccepted range is within its bounds.
    pub accepted: Vec<LostCdrsView>,
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct LossQuery {
    /// The first id of the range, as in `lost` of `GET /v1/cdrs/retention`
    #[param(example = "17.0")]
    from: String,
    /// The first id after the range
    #[param(example = "4701.1")]
    to: String,
}

/// Accept the loss of CDRs, which clears the alarm `cdrs_lost`
///
/// Applies to the ranges that are already recorded as lost and lie between `from` and `to`.
#[utoipa::path(
    post, path = "/v1/cdrs/accept-loss", operation_id = "acceptCdrLoss", tag = "cdrs",
    params(LossQuery),
    responses((status = 200, description = "The accepted ranges", body = AcceptedLossView), BadRequest),
)]
pub(crate) async fn accept(
    State(options): State<AdminOptions>,
    caller: Caller,
    QueryParams(query): QueryParams<LossQuery>,
) -> Result<Json<AcceptedLossView>, Problem> {
    let from = params::parse::<CdrId>("from", &query.from, "17.0")?;
    let bounds = CdrRange { from, to: params::parse("to", &query.to, "4701.1")? };
    options.api.linearize().await?;
    let mut lost = options.api.cdr_retention().await?.lost;
    lost.retain(|it| !it.accepted && bounds.intersection(it.range) == Some(it.range));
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

impl From<&LostCdrs> for LostCdrsView {
    fn from(lost: &LostCdrs) -> Self {
        let (from, to) = (lost.range.from.to_string(), lost.range.to.to_string());
        Self { from, to, detected_at: time::format(lost.at), accepted: lost.accepted }
    }
}

//! `GET /v1/top/{dimension}`: heavy hitters. Phone numbers are personal data, so these reads are
//! audited.

use axum::Json;
use axum::extract::State;
use holdline_api as api;
use holdline_api::kind::{BadRequest, NotFound};
use holdline_api::{Problem, TopQuery, TopScope, TopView, enums};
use holdline_guard::TopDimension;
use serde::Deserialize;
use utoipa::IntoParams;

use crate::AdminOptions;
use crate::params::{self, PathParams, QueryParams};

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub(crate) struct TopPath {
    /// What to rank: `sources` counts packets, the others count new calls
    #[param(value_type = enums::TopDimensionName, inline, example = "callers")]
    dimension: String,
}

/// List the busiest sources, tenants, callers or destinations
#[utoipa::path(
    get, path = api::top::PATH, operation_id = "top", tag = "protection",
    params(TopPath, TopQuery),
    responses(
        (status = 200, description = "The items, busiest first", body = TopView), BadRequest, NotFound,
    ),
)]
pub(crate) async fn top(
    State(options): State<AdminOptions>,
    PathParams(path): PathParams<TopPath>,
    QueryParams(query): QueryParams<TopQuery>,
) -> Result<Json<TopView>, Problem> {
    let Some(dimension) = TopDimension::from_word(&path.dimension) else {
        let detail = format!("unknown dimension \"{}\"", params::shortened(&path.dimension));
        return Err(NotFound::problem(detail, "use sources, tenants, callers or destinations"));
    };
    let here = query.scope == TopScope::Node;
    let limit = query.limit.unwrap_or(DEFAULT);
    if !(1..=MAX).contains(&limit) {
        let detail = format!("limit {limit} is out of range");
        return Err(BadRequest::problem(detail, format!("use 1 to {MAX}")));
    }
    Ok(Json(TopView::new(dimension, options.api.top(dimension, limit, here))))
}

const DEFAULT: usize = 20;
const MAX: usize = 100;

//! Overload control, top talkers and bans.

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use holdline_api as api;
use holdline_api::kind::{BadRequest, NotFound, TooManyBans, TrustedPeer};
use holdline_api::{
    BanExtent, BanQuery, BanView, PageView, Problem, ProtectionView, TopQuery, TopScope, TopView,
    enums,
};
use holdline_guard::{BanScope, TopDimension};
use holdline_model::Cidr;
use serde::Deserialize;
use utoipa::IntoParams;

use crate::params::{self, PathParams, QueryParams};
use crate::{AdminOptions, Caller};

/// Show this node's overload control, per-source rate limiter and bans
#[utoipa::path(
    get, path = api::show_protection::PATH, operation_id = "protection", tag = "protection",
    responses((status = 200, description = "The status", body = ProtectionView)),
)]
pub(crate) async fn protection(State(options): State<AdminOptions>) -> Json<ProtectionView> {
    Json(options.api.protection().status())
}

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
    let limit = query.limit.unwrap_or(DEFAULT_TOP);
    if !(1..=MAX_TOP).contains(&limit) {
        let detail = format!("limit {limit} is out of range");
        return Err(BadRequest::problem(detail, format!("use 1 to {MAX_TOP}")));
    }
    Ok(Json(TopView::new(dimension, options.api.protection().top(dimension, limit, here))))
}

const DEFAULT_TOP: usize = 20;
const MAX_TOP: usize = 100;

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub(crate) struct BanPath {
    /// An IP address, or a CIDR prefix such as 192.0.2.0/24 with the slash encoded as %2F
    #[param(example = "198.51.100.7")]
    cidr: String,
}

impl BanPath {
    fn block(&self) -> Result<Cidr, Problem> {
        params::parse("cidr", &self.cidr, "192.0.2.0/24")
    }
}

/// List active bans
#[utoipa::path(
    get, path = api::list_bans::PATH, operation_id = "listBans", tag = "protection",
    responses((status = 200, description = "All active bans", body = PageView<BanView>)),
)]
pub(crate) async fn bans(State(options): State<AdminOptions>) -> Json<PageView<BanView>> {
    let items = options.api.protection().bans().iter().map(BanView::from).collect();
    Json(PageView { items, next: None })
}

/// Ban an IP address or CIDR prefix on all nodes
#[utoipa::path(
    post, path = api::add_ban::PATH, operation_id = "addBan", tag = "protection",
    params(BanPath, BanQuery),
    responses(
        (status = 201, description = "The ban; other nodes apply it within about a second",
            body = BanView),
        BadRequest, TrustedPeer, TooManyBans,
    ),
)]
pub(crate) async fn add_ban(
    State(options): State<AdminOptions>,
    caller: Caller,
    PathParams(path): PathParams<BanPath>,
    QueryParams(query): QueryParams<BanQuery>,
) -> Result<(StatusCode, Json<BanView>), Problem> {
    let block = path.block()?;
    let duration_s = query.duration_s.unwrap_or(DEFAULT_BAN_S);
    if !(1..=MAX_BAN_S).contains(&duration_s) {
        let detail = format!("duration_s {duration_s} is out of range");
        return Err(BadRequest::problem(detail, format!("use 1 to {MAX_BAN_S} seconds")));
    }
    let scope = match query.scope {
        BanExtent::New => BanScope::New,
        BanExtent::All => BanScope::All,
    };
    let ban = options.api.protection().ban(block, duration_s * 1000, scope).await?;
    caller.changed("ban", &(), &BanView::from(&ban));
    Ok((StatusCode::CREATED, Json(BanView::from(&ban))))
}

/// Remove a ban from all nodes
#[utoipa::path(
    delete, path = api::remove_ban::PATH, operation_id = "removeBan", tag = "protection",
    params(BanPath),
    responses((status = 204, description = "Lifted"), BadRequest, NotFound),
)]
pub(crate) async fn remove_ban(
    State(options): State<AdminOptions>,
    caller: Caller,
    PathParams(path): PathParams<BanPath>,
) -> Result<StatusCode, Problem> {
    let block = path.block()?;
    options.api.protection().lift_ban(block).await?;
    caller.changed("ban.cidr", &block.to_string(), &());
    Ok(StatusCode::NO_CONTENT)
}

const DEFAULT_BAN_S: u64 = 3_600;

/// The longest ban: one year.
const MAX_BAN_S: u64 = 366 * 86_400;

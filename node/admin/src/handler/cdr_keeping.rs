//! `GET` and `PUT /v1/cdrs/retention`, `POST /v1/cdrs/purge`, `GET`, `PUT` and
//! `DELETE /v1/cdrs/sinks/{name}`: how long call detail records are kept, and for whom.

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use holdline_model::{CdrId, CdrKeeping, CdrSink, Name, Rejection, limits};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::config::ConfigChangedView;
use super::config_change::{ChangeRequest, ConfigHeaders, ConfigQuery, Tagged, section};
use crate::cluster_api::{ClusterApiError, NewConfig};
use crate::params::{self, PathParams, QueryParams, RequestBody};
use crate::problem::kind::{
    BadRequest, CdrsHeld, ConfigChanged, FaultyConfig, Lockout, NotFound, PreconditionFailed,
};
use crate::view::time::{self, Timestamp};
use crate::{AdminOptions, Caller, Problem};

/// How long CDRs are kept, and how far each consumer has come
#[utoipa::path(
    get, path = "/v1/cdrs/retention", operation_id = "getCdrRetention", tag = "cdrs",
    responses((status = 200, description = "As it stands", body = CdrKeepingView)),
)]
pub(crate) async fn show(
    State(options): State<AdminOptions>,
) -> Result<Json<CdrKeepingView>, Problem> {
    Ok(Json(CdrKeepingView::from(&options.api.cdr_keeping().await?)))
}

/// Replace the `[retention]` section of the configuration
///
/// A shorter retention deletes CDRs permanently, so it requires `force=true` or a confirmation time.
#[utoipa::path(
    put, path = "/v1/cdrs/retention", operation_id = "setCdrRetention", tag = "cdrs",
    params(ConfigQuery, ConfigHeaders),
    request_body(content = Object, description = "The keys of the `[retention]` section", example = json!({"cdrs": "365d"})),
    responses(
        (status = 200, description = "The changes and the new version", body = ConfigChangedView),
        BadRequest, ConfigChanged, PreconditionFailed, Lockout, FaultyConfig,
    ),
)]
pub(crate) async fn retain(
    request: ChangeRequest,
    RequestBody(body): RequestBody,
) -> Result<Tagged<ConfigChangedView>, Problem> {
    let retention = section(&body, "{\"cdrs\": \"365d\"}")?;
    let sections = toml::Table::from_iter([("retention".to_owned(), retention.into())]);
    request.make(NewConfig::Sections(sections)).await
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct PurgeQuery {
    /// Those of calls that ended before: RFC 3339, or milliseconds since 1970
    #[param(example = "2026-11-23T00:02:00Z")]
    before: String,
    /// Whatever consumers have not come so far
    #[param(default = false)]
    #[serde(default)]
    force: bool,
    /// Only say how many would go
    #[param(default = false)]
    #[serde(default)]
    dry_run: bool,
}

/// Purge the oldest CDRs now, as far as every consumer has come, or in any case
#[utoipa::path(
    post, path = "/v1/cdrs/purge", operation_id = "purgeCdrs", tag = "cdrs", params(PurgeQuery),
    responses((status = 200, description = "How many went", body = PurgedView), BadRequest, CdrsHeld),
)]
pub(crate) async fn purge(
    State(options): State<AdminOptions>,
    caller: Caller,
    QueryParams(query): QueryParams<PurgeQuery>,
) -> Result<Json<PurgedView>, Problem> {
    let before = params::time("before", &query.before)?;
    if query.dry_run {
        let purged = options.api.purgeable_cdrs(before, query.force).await?;
        return Ok(Json(PurgedView { purged }));
    }
    let purged = options.api.purge_cdrs(before, query.force).await.map_err(refused)?;
    caller.did([format!("call detail records purged: {purged}")]);
    tracing::info!(
        event = "cdr.purge_requested",
        purged,
        forced = query.force,
        "an administrator purges CDRs"
    );
    Ok(Json(PurgedView { purged }))
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub(crate) struct SinkPath {
    /// The consumer's name
    #[param(max_length = 64, example = "billing")]
    name: String,
}

/// How far one consumer has come
#[utoipa::path(
    get, path = "/v1/cdrs/sinks/{name}", operation_id = "getCdrSink", tag = "cdrs", params(SinkPath),
    responses((status = 200, description = "The consumer", body = CdrSinkView), NotFound),
)]
pub(crate) async fn sink(
    State(options): State<AdminOptions>,
    PathParams(SinkPath { name }): PathParams<SinkPath>,
) -> Result<Json<CdrSinkView>, Problem> {
    let keeping = options.api.cdr_keeping().await?;
    keeping.sink(&name).map(|sink| Json(CdrSinkView::from(sink))).ok_or_else(|| unknown(&name))
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct CursorQuery {
    /// The id of that CDR
    #[param(example = "4701.0")]
    cursor: String,
}

/// A consumer has dealt with a CDR and all before it; the first time makes it known
#[utoipa::path(
    put, path = "/v1/cdrs/sinks/{name}", operation_id = "setCdrCursor", tag = "cdrs",
    params(SinkPath, CursorQuery),
    responses((status = 200, description = "The consumer", body = CdrSinkView), BadRequest, CdrsHeld),
)]
pub(crate) async fn set_cursor(
    State(options): State<AdminOptions>,
    PathParams(SinkPath { name }): PathParams<SinkPath>,
    QueryParams(query): QueryParams<CursorQuery>,
) -> Result<Json<CdrSinkView>, Problem> {
    let cursor = params::parse::<CdrId>("cursor", &query.cursor, "4711.0")?;
    let sink = sink_name(&name)?;
    options.api.set_cdr_cursor(sink, Some(cursor)).await.map_err(refused)?;
    self::sink(State(options), PathParams(SinkPath { name })).await
}

/// Keep nothing for a consumer any more
#[utoipa::path(
    delete, path = "/v1/cdrs/sinks/{name}", operation_id = "removeCdrSink", tag = "cdrs",
    params(SinkPath),
    responses((status = 204, description = "Done"), NotFound, CdrsHeld),
)]
pub(crate) async fn remove(
    State(options): State<AdminOptions>,
    caller: Caller,
    PathParams(SinkPath { name }): PathParams<SinkPath>,
) -> Result<StatusCode, Problem> {
    let keeping = options.api.cdr_keeping().await?;
    let before = keeping.sink(&name).ok_or_else(|| unknown(&name))?;
    options.api.set_cdr_cursor(sink_name(&name)?, None).await.map_err(refused)?;
    caller.changed("sink", &CdrSinkView::from(before), &());
    tracing::info!(
        event = "cdr.sink_removed", sink = %params::shortened(&name),
        "an administrator removes a sink of CDRs"
    );
    Ok(StatusCode::NO_CONTENT)
}

fn sink_name(name: &str) -> Result<Name, Problem> {
    if name.is_empty() || name.len() > limits::MAX_NAME_BYTES {
        let detail = format!("the sink's name \"{}\" is too long", params::shortened(name));
        let next_step = format!("use up to {} bytes", limits::MAX_NAME_BYTES);
        return Err(BadRequest::problem(detail, next_step));
    }
    Ok(name.into())
}

fn unknown(name: &str) -> Problem {
    NotFound::problem(
        format!("there is no sink \"{}\"", params::shortened(name)),
        "GET /v1/cdrs/retention lists them; committing a cursor makes one",
    )
}

fn refused(error: ClusterApiError) -> Problem {
    let detail = error.to_string();
    let next_step = match error {
        ClusterApiError::Refused(Rejection::CdrRetention { .. }) => {
            "the retention changed during the purge: repeat the request"
        }
        ClusterApiError::Refused(Rejection::CdrHeld { .. }) => {
            "let the sink catch up, remove it, or purge with force=true"
        }
        ClusterApiError::Refused(Rejection::CursorGoesBack { .. }) => {
            "go on after the committed cursor, or remove the sink and begin anew"
        }
        ClusterApiError::Refused(_) => "look at GET /v1/cdrs/retention and ask again",
        other => return other.into(),
    };
    CdrsHeld::problem(detail, next_step)
}

/// How call detail records are kept, and how far each consumer has come.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CdrKeepingView {
    /// How long a record is kept after its call's end, in seconds; 0: for ever.
    pub keep_s: u64,
    /// Records before this id are purged.
    pub purged_before: String,
    /// How many were purged so far.
    pub purged: u64,
    /// The sink that is furthest behind: nothing after its cursor is purged.
    pub held_by: Option<String>,
    /// The consumers.
    pub sinks: Vec<CdrSinkView>,
}

/// How far a consumer has come.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CdrSinkView {
    /// Its name.
    pub name: String,
    /// It has dealt with this record and all before it.
    pub cursor: String,
    /// When it said so.
    pub at: Timestamp,
}

/// What a purge took.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PurgedView {
    /// How many records.
    pub purged: u64,
}

impl From<&CdrKeeping> for CdrKeepingView {
    fn from(keeping: &CdrKeeping) -> Self {
        Self {
            keep_s: keeping.keep_ms / 1_000,
            purged_before: keeping.floor.to_string(),
            purged: keeping.purged,
            held_by: keeping.slowest().map(|sink| sink.name.to_string()),
            sinks: keeping.sinks.iter().map(CdrSinkView::from).collect(),
        }
    }
}

impl From<&CdrSink> for CdrSinkView {
    fn from(sink: &CdrSink) -> Self {
        let (name, cursor) = (sink.name.to_string(), sink.cursor.to_string());
        Self { name, cursor, at: time::format(sink.at) }
    }
}

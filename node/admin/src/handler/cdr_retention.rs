//! `GET` and `PUT /v1/cdrs/retention`, `POST /v1/cdrs/purge`, `GET`, `PUT` and
//! `DELETE /v1/cdrs/sinks/{name}`: how long call detail records are kept, and for whom.

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use holdline_api as api;
use holdline_api::kind::{
    AwaitingConfirmation, BadRequest, CdrsHeld, ConfigChanged, ConfirmationRequired, InvalidConfig,
    NotFound, PreconditionFailed,
};
use holdline_api::{
    CdrRetentionView, CdrSinkView, ConfigChangedView, ConfigQuery, CursorQuery, Problem,
    PurgeQuery, PurgedView, YesQuery, time,
};
use holdline_config::NewConfig;
use holdline_control::ClusterApiError;
use holdline_model::{CdrCutoff, CdrId, Name, Rejection, limits};
use serde::Deserialize;
use utoipa::IntoParams;

use super::config_change::{ChangeRequest, ConfigHeaders, Tagged, section};
use crate::params::{self, PathParams, QueryParams, RequestBody};
use crate::{AdminOptions, Caller};

/// Show the CDR retention period and each sink's cursor
#[utoipa::path(
    get, path = api::get_cdr_retention::PATH, operation_id = "getCdrRetention", tag = "cdrs",
    responses((status = 200, description = "The retention", body = CdrRetentionView)),
)]
pub(crate) async fn show(
    State(options): State<AdminOptions>,
) -> Result<Json<CdrRetentionView>, Problem> {
    Ok(Json(CdrRetentionView::new(&options.api.cdr_retention(), options.api.clock())))
}

/// Replace the `[retention]` section of the configuration
///
/// A shorter retention takes effect after 24 hours. It deletes CDRs permanently, so it requires confirmation with `yes=true`.
#[utoipa::path(
    put, path = api::set_cdr_retention::PATH, operation_id = "setCdrRetention", tag = "cdrs",
    params(ConfigQuery, ConfigHeaders),
    request_body(content = Object, description = "The keys of the `[retention]` section", example = json!({"cdrs": "365d"})),
    responses(
        (status = 200, description = "The changes and the new version", body = ConfigChangedView),
        BadRequest, ConfigChanged, PreconditionFailed, ConfirmationRequired, AwaitingConfirmation, InvalidConfig,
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

/// Purge old CDRs now, up to the slowest sink's cursor unless forced
#[utoipa::path(
    post, path = api::purge_cdrs::PATH, operation_id = "purgeCdrs", tag = "cdrs", params(PurgeQuery),
    responses((status = 200, description = "The number of purged CDRs", body = PurgedView),
        BadRequest, CdrsHeld, ConfirmationRequired),
)]
pub(crate) async fn purge(
    State(options): State<AdminOptions>,
    caller: Caller,
    QueryParams(query): QueryParams<PurgeQuery>,
) -> Result<Json<PurgedView>, Problem> {
    let before = params::time("before", &query.before)?;
    let cutoff = CdrCutoff::Date { before, clock: options.api.clock() };
    if query.dry_run || !query.yes {
        let purged = options.api.purgeable_cdrs(cutoff, query.force).await?;
        if purged > 0 && !query.dry_run {
            let before = time::format(before);
            let effect =
                format!("permanently deletes {purged} CDRs of calls that ended before {before}");
            return Err(ClusterApiError::unconfirmed(effect).into());
        }
        return Ok(Json(PurgedView { purged }));
    }
    let purged = options.api.purge_cdrs(cutoff, query.force).await.map_err(to_problem)?;
    caller.audit([format!("purged {purged} CDRs")]);
    tracing::info!(
        event = "cdr.purge_requested",
        purged,
        forced = query.force,
        "CDRs purged by an administrator"
    );
    Ok(Json(PurgedView { purged }))
}

/// Resume purging by retention, which a restore pauses
#[utoipa::path(
    post, path = api::resume_cdr_retention::PATH, operation_id = "resumeCdrRetention", tag = "cdrs",
    params(YesQuery),
    responses((status = 200, description = "The retention", body = CdrRetentionView), BadRequest, ConfirmationRequired),
)]
pub(crate) async fn resume(
    State(options): State<AdminOptions>,
    caller: Caller,
    QueryParams(query): QueryParams<YesQuery>,
) -> Result<Json<CdrRetentionView>, Problem> {
    let retention = options.api.cdr_retention();
    if retention.is_paused && retention.configured_ms() > 0 && !query.yes {
        let kept = holdline_config::format_retention(retention.configured_ms());
        let effect = format!("resumes purging: CDRs older than {kept} are deleted permanently");
        return Err(ClusterApiError::unconfirmed(effect).into());
    }
    options.api.resume_cdr_retention().await?;
    caller.audit(["resumed purging expired CDRs".to_owned()]);
    show(State(options)).await
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub(crate) struct SinkPath {
    /// The sink's name
    #[param(max_length = 64, example = "billing")]
    name: String,
}

/// Show a CDR sink's cursor
#[utoipa::path(
    get, path = api::get_cdr_sink::PATH, operation_id = "getCdrSink", tag = "cdrs", params(SinkPath),
    responses((status = 200, description = "The sink", body = CdrSinkView), NotFound),
)]
pub(crate) async fn sink(
    State(options): State<AdminOptions>,
    PathParams(SinkPath { name }): PathParams<SinkPath>,
) -> Result<Json<CdrSinkView>, Problem> {
    let retention = options.api.cdr_retention();
    retention.sink(&name).map(|sink| Json(CdrSinkView::from(sink))).ok_or_else(|| unknown(&name))
}

/// Commit a sink's cursor, creating the sink if necessary
#[utoipa::path(
    put, path = api::set_cdr_cursor::PATH, operation_id = "setCdrCursor", tag = "cdrs",
    params(SinkPath, CursorQuery),
    responses((status = 200, description = "The sink", body = CdrSinkView), BadRequest, CdrsHeld),
)]
pub(crate) async fn set_cursor(
    State(options): State<AdminOptions>,
    PathParams(SinkPath { name }): PathParams<SinkPath>,
    QueryParams(query): QueryParams<CursorQuery>,
) -> Result<Json<CdrSinkView>, Problem> {
    let cursor = params::parse::<CdrId>("cursor", &query.cursor, "4711.0")?;
    let sink = sink_name(&name)?;
    options.api.set_cdr_cursor(sink, Some(cursor)).await.map_err(to_problem)?;
    self::sink(State(options), PathParams(SinkPath { name })).await
}

/// Remove a sink, so that it no longer delays purging
#[utoipa::path(
    delete, path = api::remove_cdr_sink::PATH, operation_id = "removeCdrSink", tag = "cdrs",
    params(SinkPath, YesQuery),
    responses((status = 204, description = "Done"), BadRequest, NotFound, CdrsHeld, ConfirmationRequired),
)]
pub(crate) async fn remove(
    State(options): State<AdminOptions>,
    caller: Caller,
    PathParams(SinkPath { name }): PathParams<SinkPath>,
    QueryParams(query): QueryParams<YesQuery>,
) -> Result<StatusCode, Problem> {
    let retention = options.api.cdr_retention();
    let before = retention.sink(&name).ok_or_else(|| unknown(&name))?;
    if !query.yes {
        let cursor = before.cursor;
        let effect = format!(
            "removes sink \"{name}\": CDRs after {cursor} can then be purged before it consumes them"
        );
        return Err(ClusterApiError::unconfirmed(effect).into());
    }
    options.api.set_cdr_cursor(sink_name(&name)?, None).await.map_err(to_problem)?;
    caller.changed("sink", &CdrSinkView::from(before), &());
    tracing::info!(
        event = "cdr.sink_removed", sink = %params::shortened(&name),
        "CDR sink removed by an administrator"
    );
    Ok(StatusCode::NO_CONTENT)
}

fn sink_name(name: &str) -> Result<Name, Problem> {
    if name.is_empty() || name.len() > limits::MAX_NAME_BYTES {
        let detail = format!("the sink name \"{}\" is too long", params::shortened(name));
        let next_step = format!("use up to {} bytes", limits::MAX_NAME_BYTES);
        return Err(BadRequest::problem(detail, next_step));
    }
    Ok(name.into())
}

fn unknown(name: &str) -> Problem {
    NotFound::problem(
        format!("sink \"{}\" does not exist", params::shortened(name)),
        "GET /v1/cdrs/retention lists the sinks; committing a cursor creates one",
    )
}

fn to_problem(error: ClusterApiError) -> Problem {
    let detail = error.to_string();
    let next_step = match error {
        ClusterApiError::Rejected(Rejection::CdrRetention { .. }) => {
            "the retention changed during the purge: repeat the request"
        }
        ClusterApiError::Rejected(Rejection::CdrHeld { .. }) => {
            "let the sink catch up, remove it, or purge with force=true"
        }
        ClusterApiError::Rejected(Rejection::CursorGoesBack { .. }) => {
            "continue after the committed cursor, or remove the sink and start again"
        }
        ClusterApiError::Rejected(_) => "check GET /v1/cdrs/retention and retry",
        other => return other.into(),
    };
    CdrsHeld::problem(detail, next_step)
}

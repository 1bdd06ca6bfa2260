//! `/v1/sinks` and `/v1/cdrs/consumers`: the cursors of those who get CDRs.

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use holdline_api as api;
use holdline_api::kind::{AlreadyExists, BadRequest, CdrsHeld, ConfirmationRequired, NotFound};
use holdline_api::{
    CdrConsumerBody, CdrConsumerView, CdrConsumersView, CommitQuery, Problem, SeekQuery, SinkView,
    SinksView, YesQuery,
};
use holdline_config::required_tenants;
use holdline_control::{ClusterApiError, CursorApi, NodeApi};
use holdline_model::{
    CdrCursor, CdrFilter, CdrId, CursorChange, CursorKind, CursorStart, Name, Rejection, Target,
    limits,
};
use serde::Deserialize;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use crate::params::{self, PathParams, QueryParams, RequestBody};
use crate::{AdminOptions, Caller};

pub(super) fn router() -> OpenApiRouter<AdminOptions> {
    OpenApiRouter::default()
        .routes(routes!(list))
        .routes(routes!(show))
        .routes(routes!(seek))
        .routes(routes!(consumers))
        .routes(routes!(consumer, create, remove))
        .routes(routes!(commit))
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub(crate) struct CursorPath {
    /// The name of the sink or consumer
    #[param(max_length = 64, example = "billing")]
    name: String,
}

/// List the sinks with their state and lag
#[utoipa::path(
    get, path = api::list_sinks::PATH, operation_id = "listSinks", tag = "cdrs",
    responses((status = 200, description = "The sinks", body = SinksView)),
)]
pub(crate) async fn list(State(options): State<AdminOptions>) -> Result<Json<SinksView>, Problem> {
    Ok(Json(SinksView { items: CursorApi(&options.api).sinks().await }))
}

/// Show a sink's state and lag
#[utoipa::path(
    get, path = api::get_sink::PATH, operation_id = "getSink", tag = "cdrs", params(CursorPath),
    responses((status = 200, description = "The sink", body = SinkView), NotFound),
)]
pub(crate) async fn show(
    State(options): State<AdminOptions>,
    PathParams(CursorPath { name }): PathParams<CursorPath>,
) -> Result<Json<SinkView>, Problem> {
    let found = CursorApi(&options.api).sinks().await.into_iter().find(|sink| sink.name == name);
    found.map(Json).ok_or_else(|| unknown(CursorKind::Sink, &name))
}

/// Move a sink's cursor, to skip CDRs or to send them again
#[utoipa::path(
    post, path = api::seek_sink::PATH, operation_id = "seekSink", tag = "cdrs",
    params(CursorPath, SeekQuery),
    responses((status = 200, description = "The sink", body = SinkView),
        BadRequest, NotFound, CdrsHeld, ConfirmationRequired),
)]
pub(crate) async fn seek(
    State(options): State<AdminOptions>,
    caller: Caller,
    PathParams(CursorPath { name }): PathParams<CursorPath>,
    QueryParams(query): QueryParams<SeekQuery>,
) -> Result<Json<SinkView>, Problem> {
    let (to, cursor) = (start("to", &query.to)?, find(&options.api, CursorKind::Sink, &name)?);
    let from = cursor.position;
    let effect = match to {
        CursorStart::Oldest => format!("sends all retained CDRs to sink \"{name}\" again"),
        CursorStart::After(id) if id <= from => {
            format!("sends the CDRs after {id} to sink \"{name}\" again")
        }
        CursorStart::After(id) => {
            format!("skips the CDRs after {from} up to and including {id} for sink \"{name}\"")
        }
        CursorStart::Now => format!("skips all CDRs after {from} so far for sink \"{name}\""),
    };
    if !query.yes {
        return Err(ClusterApiError::unconfirmed(effect).into());
    }
    CursorApi(&options.api)
        .change(cursor.name, CursorChange::Seek(to))
        .await
        .map_err(to_problem)?;
    tracing::warn!(event = "sink.cursor_moved", sink = %name, effect, "an administrator moved a sink's cursor");
    caller.audit([effect]);
    show(State(options), PathParams(CursorPath { name })).await
}

/// List the CDR consumers
#[utoipa::path(
    get, path = api::list_cdr_consumers::PATH, operation_id = "listCdrConsumers", tag = "cdrs",
    responses((status = 200, description = "The consumers", body = CdrConsumersView)),
)]
pub(crate) async fn consumers(
    State(options): State<AdminOptions>,
) -> Result<Json<CdrConsumersView>, Problem> {
    let mut items = Vec::new();
    for cursor in options.api.cdr_retention().cursors {
        if cursor.kind == CursorKind::Consumer {
            items.push(CursorApi(&options.api).consumer(&cursor).await);
        }
    }
    Ok(Json(CdrConsumersView { items }))
}

/// Show a CDR consumer's cursor and filter
#[utoipa::path(
    get, path = api::get_cdr_consumer::PATH, operation_id = "getCdrConsumer", tag = "cdrs",
    params(CursorPath),
    responses((status = 200, description = "The consumer", body = CdrConsumerView), NotFound),
)]
pub(crate) async fn consumer(
    State(options): State<AdminOptions>,
    PathParams(CursorPath { name }): PathParams<CursorPath>,
) -> Result<Json<CdrConsumerView>, Problem> {
    let cursor = find(&options.api, CursorKind::Consumer, &name)?;
    Ok(Json(CursorApi(&options.api).consumer(&cursor).await))
}

/// Create a CDR consumer
///
/// CDRs are not purged until the consumer has committed them.
#[utoipa::path(
    put, path = api::create_cdr_consumer::PATH, operation_id = "createCdrConsumer", tag = "cdrs",
    params(("name" = String, Path, description = "The consumer's name", max_length = 64, example = "erp")),
    request_body(content = CdrConsumerBody, example = json!({"start": "oldest"})),
    responses((status = 200, description = "The consumer", body = CdrConsumerView),
        BadRequest, AlreadyExists, CdrsHeld),
)]
pub(crate) async fn create(
    State(options): State<AdminOptions>,
    caller: Caller,
    PathParams(CursorPath { name }): PathParams<CursorPath>,
    RequestBody(body): RequestBody,
) -> Result<Json<CdrConsumerView>, Problem> {
    let example = r#"send JSON such as {"start": "oldest", "filter": {"tenants": ["acme"]}}"#;
    let invalid = |error: &dyn std::fmt::Display| {
        BadRequest::problem(format!("invalid consumer: {error}"), example)
    };
    let body: &[u8] = if body.is_empty() { b"{}" } else { &body };
    let body: CdrConsumerBody = serde_json::from_slice(body).map_err(|error| invalid(&error))?;
    let filter = body.filter.parse().map_err(|error| invalid(&error))?;
    check(&options.api, &name, &filter).await?;
    let start = start("start", body.start.as_deref().unwrap_or("oldest"))?;
    let change = CursorChange::Create { filter, start };
    CursorApi(&options.api).change(name.as_str().into(), change).await.map_err(to_problem)?;
    caller.audit([format!("created consumer \"{name}\" for {}", body.filter.summary())]);
    consumer(State(options), PathParams(CursorPath { name })).await
}

/// Move a CDR consumer's cursor forward, if it is where the client read it
#[utoipa::path(
    post, path = api::commit_cdr_consumer::PATH, operation_id = "commitCdrConsumer", tag = "cdrs",
    params(CursorPath, CommitQuery),
    responses((status = 204, description = "Done"), BadRequest, NotFound, CdrsHeld),
)]
pub(crate) async fn commit(
    State(options): State<AdminOptions>,
    PathParams(CursorPath { name }): PathParams<CursorPath>,
    QueryParams(query): QueryParams<CommitQuery>,
) -> Result<StatusCode, Problem> {
    let from = params::parse::<CdrId>("from", &query.from, "4711.0")?;
    let to = params::parse::<CdrId>("to", &query.to, "4790.0")?;
    let cursor = find(&options.api, CursorKind::Consumer, &name)?;
    let change = CursorChange::Commit { from, to, run: query.run.unwrap_or(0) };
    CursorApi(&options.api).change(cursor.name, change).await.map_err(to_problem)?;
    Ok(StatusCode::NO_CONTENT)
}

/// Remove a CDR consumer, so that it no longer delays purging
#[utoipa::path(
    delete, path = api::remove_cdr_consumer::PATH, operation_id = "removeCdrConsumer", tag = "cdrs",
    params(CursorPath, YesQuery),
    responses((status = 204, description = "Done"), BadRequest, NotFound, ConfirmationRequired),
)]
pub(crate) async fn remove(
    State(options): State<AdminOptions>,
    caller: Caller,
    PathParams(CursorPath { name }): PathParams<CursorPath>,
    QueryParams(query): QueryParams<YesQuery>,
) -> Result<StatusCode, Problem> {
    let cursor = find(&options.api, CursorKind::Consumer, &name)?;
    let position = cursor.position;
    if !query.yes {
        let effect = format!(
            "removes consumer \"{name}\": CDRs after {position} can then be purged before it has read them"
        );
        return Err(ClusterApiError::unconfirmed(effect).into());
    }
    CursorApi(&options.api).change(cursor.name, CursorChange::Remove).await?;
    caller.audit([format!("removed consumer \"{name}\" at CDR {position}")]);
    tracing::info!(event = "cdr.consumer_removed", consumer = %name, "CDR consumer removed");
    Ok(StatusCode::NO_CONTENT)
}

/// Returns the cursor of a sink or consumer.
pub(super) fn find(api: &NodeApi, kind: CursorKind, name: &str) -> Result<CdrCursor, Problem> {
    api.cdr_retention().cursor(kind, name).cloned().ok_or_else(|| unknown(kind, name))
}

/// Rejects a filter that a slip would leave matching nothing, because the cursor would then pass
/// the CDRs that were meant.
async fn check(api: &NodeApi, name: &str, filter: &CdrFilter) -> Result<(), Problem> {
    let is_name = |name: &str| {
        name.starts_with(|it: char| it.is_ascii_alphanumeric())
            && name.len() <= limits::MAX_NAME_BYTES
            && name.chars().all(|it| it.is_ascii_alphanumeric() || "._-".contains(it))
    };
    let names = filter.tenants.iter().chain(&filter.exclude_tenants).chain(&filter.trunks);
    if let Some(name) = names.map(|it| it.as_str()).chain([name]).find(|name| !is_name(name)) {
        let detail = format!("\"{}\" is not a valid name", params::shortened(name));
        return Err(BadRequest::problem(detail, "use 1 to 64 of the characters a-z A-Z 0-9 . _ -"));
    }
    if !filter.is_bounded() {
        let next_step = format!("use at most {} values in each list", CdrFilter::MAX_VALUES);
        return Err(BadRequest::problem("the filter is too long", next_step));
    }
    let trunks = api.trunks();
    let exists =
        |name: &Name| name.as_str() == Target::USERS || trunks.iter().any(|it| it.name == *name);
    if let Some(name) = filter.trunks.iter().find(|name| !exists(name)) {
        let detail = format!("trunk \"{name}\" does not exist");
        return Err(BadRequest::problem(detail, "see holdline trunk list"));
    }
    if let Some(tenant) = api.tenants().unknown(required_tenants(filter)).await?.first() {
        let hint = api.misspelled_tenant(tenant).map(|it| format!("; did you mean \"{it}\"?"));
        let detail = format!("tenant \"{tenant}\" does not exist{}", hint.unwrap_or_default());
        return Err(BadRequest::problem(detail, "correct the name, or add a [[tenant]] for it"));
    }
    Ok(())
}

fn start(parameter: &str, text: &str) -> Result<CursorStart, Problem> {
    Ok(match text {
        "oldest" => CursorStart::Oldest,
        "now" => CursorStart::Now,
        id => CursorStart::After(params::parse(parameter, id, "oldest, now or 4711.0")?),
    })
}

fn unknown(kind: CursorKind, name: &str) -> Problem {
    let next_step = match kind {
        CursorKind::Consumer => {
            "see holdline cdr consumer list, or create it with holdline cdr consumer create"
        }
        CursorKind::Sink | CursorKind::RemovedSink => "see holdline sink list",
    };
    let detail = format!("{} \"{}\" does not exist", kind.as_str(), params::shortened(name));
    NotFound::problem(detail, next_step)
}

fn to_problem(error: ClusterApiError) -> Problem {
    let detail = error.to_string();
    match error {
        ClusterApiError::Rejected(Rejection::CursorExists { .. }) => {
            AlreadyExists::problem(detail, "use it as it is, or remove it first")
        }
        ClusterApiError::Rejected(Rejection::CursorMoved { .. }) => CdrsHeld::problem(
            detail,
            "another client uses this consumer: discard what you have read, and continue from there",
        ),
        ClusterApiError::Rejected(_) => CdrsHeld::problem(detail, "check the ids and the name"),
        other => other.into(),
    }
}

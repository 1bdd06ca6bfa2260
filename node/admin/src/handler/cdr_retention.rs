//! `GET` and `PUT /v1/cdrs/retention` and `POST /v1/cdrs/purge`: how long call detail records are
//! kept.

use axum::Json;
use axum::extract::State;
use holdline_api as api;
use holdline_api::kind::{
    AwaitingConfirmation, BadRequest, CdrsHeld, ConfigChanged, ConfirmationRequired, InvalidConfig,
    PreconditionFailed,
};
use holdline_api::{
    CdrRetentionView, ConfigChangedView, ConfigQuery, Problem, PurgeQuery, PurgedView, YesQuery,
    time,
};
use holdline_config::NewConfig;
use holdline_control::ClusterApiError;
use holdline_model::{CdrCutoff, Rejection};

use super::config_change::{ChangeRequest, ConfigHeaders, Tagged, section};
use crate::params::{self, QueryParams, RequestBody};
use crate::{AdminOptions, Caller};

/// Show the CDR retention period and the cursor that delays purging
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

/// Purge old CDRs now, up to the slowest sink or consumer unless forced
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
            let mut effect =
                format!("permanently deletes {purged} CDRs of calls that ended before {before}");
            let unread = purged.saturating_sub(options.api.purgeable_cdrs(cutoff, false).await?);
            if let Some(cursor) = options.api.cdr_retention().slowest().filter(|_| unread > 0) {
                let (kind, name) = (cursor.kind.as_str(), &cursor.name);
                effect = format!("{effect}, of which {kind} \"{name}\" has not read {unread}");
            }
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
        let older = |ms| format!("CDRs older than {}", holdline_config::format_retention(ms));
        let now = (retention.keep_ms > 0).then(|| format!("{} now", older(retention.keep_ms)));
        let later = retention.pending.map(|pending| {
            let due = time::format(options.api.clock().offset.to_utc(pending.due));
            format!("{} from {due}", older(pending.keep_ms))
        });
        let deleted = now.into_iter().chain(later).collect::<Vec<_>>().join(", and ");
        let effect = format!("resumes purging, which permanently deletes {deleted}");
        return Err(ClusterApiError::unconfirmed(effect).into());
    }
    options.api.resume_cdr_retention().await?;
    caller.audit(["resumed purging expired CDRs".to_owned()]);
    show(State(options)).await
}

fn to_problem(error: ClusterApiError) -> Problem {
    let detail = error.to_string();
    let next_step = match error {
        ClusterApiError::Rejected(Rejection::CdrRetention { .. }) => {
            "the retention changed during the purge: repeat the request"
        }
        ClusterApiError::Rejected(Rejection::CdrHeld { .. }) => {
            "let the sink or consumer catch up, remove it, or purge with force=true"
        }
        ClusterApiError::Rejected(_) => "check GET /v1/cdrs/retention and retry",
        other => return other.into(),
    };
    CdrsHeld::problem(detail, next_step)
}

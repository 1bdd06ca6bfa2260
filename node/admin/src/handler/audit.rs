//! `GET /v1/audit`, `GET` and `PUT /v1/audit/retention`: the audit log in pages, and what is kept of it.

use axum::Json;
use axum::extract::State;
use holdline_model::access::{AccessCommand, AuditEntry, AuditEvent, AuditKind, AuditRetention};
use holdline_storage::ScanOrder;
use serde::Deserialize;
use utoipa::IntoParams;

use crate::params::{self, QueryParams};
use crate::problem::kind::BadRequest;
use crate::view::{AuditEntryView, AuditLogView, PageView, words};
use crate::{AdminOptions, Caller, ClusterApi, Problem, auth};

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct AuditQuery {
    /// Only this kind
    #[param(value_type = Option<words::AuditEntryKind>, inline)]
    kind: Option<AuditKind>,
    /// Only what the token of this name did
    actor: Option<String>,
    /// Only this far back from now, such as 1h or 7d; cannot be combined with `from` or `to`
    since: Option<String>,
    /// Only what happened then or later: RFC 3339, or milliseconds since 1970
    from: Option<String>,
    /// Only what happened before
    to: Option<String>,
    /// Begin with the newest
    #[serde(default)]
    reverse: bool,
    /// Items on the page, at most
    #[param(minimum = 1, maximum = 1000, default = 100)]
    limit: Option<usize>,
    /// The last page's `next`, or the `seq` of the last entry that you have
    cursor: Option<String>,
}

/// The audit log, in its order; for a tenant's admin what that tenant's tokens did
#[utoipa::path(
    get, path = "/v1/audit", operation_id = "listAudit", tag = "access", params(AuditQuery),
    responses(
        (status = 200, description = "A page; it may be short although `next` is set",
            body = PageView<AuditEntryView>),
        BadRequest,
    ),
)]
pub(crate) async fn list(
    State(options): State<AdminOptions>,
    caller: Caller,
    QueryParams(query): QueryParams<AuditQuery>,
) -> Result<Json<PageView<AuditEntryView>>, Problem> {
    let (from, to) = params::time_range(options.api.now(), query.since.as_deref(), query.from.as_deref(), query.to.as_deref())?;
    let limit = params::limit(query.limit)?;
    let cursor = query.cursor.as_deref().map(|text| params::parse("cursor", text, "4711"));
    let mut cursor: Option<u64> = cursor.transpose()?;
    let is_wanted = |event: &AuditEvent| {
        caller.sees(&event.tenant)
            && query.actor.as_ref().is_none_or(|actor| *actor == event.actor)
            && from.is_none_or(|from| from <= event.at)
            && to.is_none_or(|to| event.at < to)
    };
    // Whoever has just changed something here sees its result; a stale answer does without.
    let caught_up = async { options.api.commit_audit().await.and(options.api.linearize().await) };
    let _best_effort = tokio::time::timeout(auth::CATCH_UP, caught_up).await;
    let mut items = Vec::new();
    for _ in 0..CHUNKS {
        let entries = chunk(&*options.api, &query, cursor).await?;
        let is_last = entries.len() < CHUNK;
        for entry in entries {
            if items.len() == limit {
                return Ok(Json(PageView { items, next: cursor.map(|seq| seq.to_string()) }));
            }
            cursor = Some(entry.seq);
            items.extend(is_wanted(&entry.event).then(|| entry.into()));
        }
        if is_last {
            return Ok(Json(PageView { items, next: None }));
        }
    }
    Ok(Json(PageView { items, next: cursor.map(|seq| seq.to_string()) }))
}

/// The entries that follow the cursor, of the chains together.
async fn chunk(
    api: &dyn ClusterApi,
    query: &AuditQuery,
    cursor: Option<u64>,
) -> Result<Vec<AuditEntry>, Problem> {
    let (order, bound) = match query.reverse {
        true => (ScanOrder::Backward, cursor.unwrap_or(u64::MAX)),
        false => (ScanOrder::Forward, cursor.unwrap_or(0).saturating_add(1)),
    };
    // What is appended meanwhile would be seen in one chain, and missed in that before.
    let last = api.audit_log().await?.last;
    let bound = bound.min(last + 1);
    let mut entries = Vec::new();
    for kind in AuditKind::ALL.into_iter().filter(|kind| query.kind.is_none_or(|it| it == *kind)) {
        let found = api.audit_entries((kind, bound), order, CHUNK).await?;
        entries.extend(found.into_iter().filter(|it| it.event.kind == kind && it.seq <= last));
    }
    entries.sort_by_key(|entry| entry.seq.abs_diff(bound));
    entries.truncate(CHUNK);
    Ok(entries)
}

/// How long the audit log is kept, and both ends of its hash chains
#[utoipa::path(
    get, path = "/v1/audit/retention", operation_id = "getAuditRetention", tag = "access",
    responses((status = 200, description = "As it stands", body = AuditLogView)),
)]
pub(crate) async fn show(
    State(options): State<AdminOptions>,
) -> Result<Json<AuditLogView>, Problem> {
    Ok(Json(options.api.audit_log().await?.into()))
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct AuditRetentionQuery {
    /// For how many seconds entries are kept; as before if not given
    #[param(minimum = 86_400, maximum = 3153600000u64)]
    retention_s: Option<u64>,
    /// How many MiB of each kind, at most; as before if not given
    #[param(minimum = 1, maximum = 1024)]
    max_mib: Option<u64>,
}

/// Set how long the audit log is kept, and how large it gets
#[utoipa::path(
    put, path = "/v1/audit/retention", operation_id = "setAuditRetention", tag = "access",
    params(AuditRetentionQuery),
    responses((status = 200, description = "As it stands now", body = AuditLogView), BadRequest),
)]
pub(crate) async fn retain(
    State(options): State<AdminOptions>,
    caller: Caller,
    QueryParams(query): QueryParams<AuditRetentionQuery>,
) -> Result<Json<AuditLogView>, Problem> {
    let old = options.api.audit_log().await?.retention;
    let new = AuditRetention {
        keep_ms: query.retention_s.map_or(old.keep_ms, |seconds| seconds.saturating_mul(1_000)),
        max_bytes: query.max_mib.map_or(old.max_bytes, |mib| mib.saturating_mul(1 << 20)),
    };
    if !new.is_within_bounds() {
        let next_step = "keep it for 1 to 36500 days, and 1 to 1024 MiB of each kind";
        return Err(BadRequest::problem("the retention is out of range", next_step));
    }
    options.api.change_access(AccessCommand::RetainAudit(new)).await?;
    caller.changed("retention", &old, &new);
    show(State(options)).await
}

/// Entries that are read at once, and how often for one page.
const CHUNK: usize = 256;
const CHUNKS: usize = 128;

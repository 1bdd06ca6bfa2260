//! `/v1/audit` and `/v1/audit/retention`: the audit log and its retention.

use axum::Json;
use axum::extract::State;
use holdline_api as api;
use holdline_api::kind::{BadRequest, ConfirmationRequired};
use holdline_api::{
    AuditEntryView, AuditLogView, AuditQuery, AuditRetentionQuery, PageView, Problem,
};
use holdline_control::{ClusterApiError, ScanOrder};
use holdline_model::access::{AccessCommand, AuditEvent, AuditRetention};

use crate::params::{self, QueryParams};
use crate::{AdminOptions, Caller, auth};

/// List audit log entries; a tenant's admin sees only the entries of that tenant's tokens
#[utoipa::path(
    get, path = api::list_audit::PATH, operation_id = "listAudit", tag = "access", params(AuditQuery),
    responses(
        (status = 200, description = "A page, which may be short although `next` is set",
            body = PageView<AuditEntryView>),
        BadRequest,
    ),
)]
pub(crate) async fn list(
    State(options): State<AdminOptions>,
    caller: Caller,
    QueryParams(query): QueryParams<AuditQuery>,
) -> Result<Json<PageView<AuditEntryView>>, Problem> {
    let (from, to) = params::time_range(
        options.api.now(),
        query.since.as_deref(),
        query.from.as_deref(),
        query.to.as_deref(),
    )?;
    let limit = params::limit(query.limit)?;
    let cursor = query.cursor.as_deref().map(|text| params::parse("cursor", text, "4711"));
    let mut cursor: Option<u64> = cursor.transpose()?;
    let tenant = caller.resolve_tenant(query.tenant.as_deref().map(Into::into))?;
    let tenant = tenant.as_deref().map(|tenant| if tenant == "*" { "" } else { tenant });
    let is_wanted = |event: &AuditEvent| {
        query.actor.as_ref().is_none_or(|actor| *actor == event.actor)
            && from.is_none_or(|from| from <= event.at)
            && to.is_none_or(|to| event.at < to)
    };
    // Lets a client see the result of a change that it has just made. Without a quorum the request
    // proceeds anyway.
    let caught_up = async { options.api.commit_audit().await.and(options.api.linearize().await) };
    let _best_effort = tokio::time::timeout(auth::CATCH_UP, caught_up).await;
    let (log, mut chains) = options.api.audit_log().await?;
    chains.retain(|chain| {
        tenant.is_none_or(|it| it == chain.tenant) && query.kind.is_none_or(|it| it == chain.kind)
    });
    let mut items = Vec::new();
    for _ in 0..CHUNKS {
        let (order, bound) = match query.reverse {
            true => (ScanOrder::Backward, cursor.unwrap_or(u64::MAX).min(log.last + 1)),
            false => (ScanOrder::Forward, cursor.unwrap_or(0).saturating_add(1)),
        };
        let mut entries = options.api.audit_entries(chains.clone(), bound, order, CHUNK).await?;
        // An entry appended meanwhile could be seen in one chain while an earlier one is missed in
        // another.
        entries.retain(|entry| entry.seq <= log.last);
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

/// Show the audit log's retention and both ends of each hash chain
#[utoipa::path(
    get, path = api::get_audit_retention::PATH, operation_id = "getAuditRetention", tag = "access",
    responses((status = 200, description = "The retention", body = AuditLogView)),
)]
pub(crate) async fn show(
    State(options): State<AdminOptions>,
) -> Result<Json<AuditLogView>, Problem> {
    Ok(Json(options.api.audit_log().await?.into()))
}

/// Set the audit log's retention period and maximum size
#[utoipa::path(
    put, path = api::set_audit_retention::PATH, operation_id = "setAuditRetention", tag = "access",
    params(AuditRetentionQuery),
    responses((status = 200, description = "The new retention", body = AuditLogView), BadRequest, ConfirmationRequired),
)]
pub(crate) async fn retain(
    State(options): State<AdminOptions>,
    caller: Caller,
    QueryParams(query): QueryParams<AuditRetentionQuery>,
) -> Result<Json<AuditLogView>, Problem> {
    let old = options.api.audit_log().await?.0.retention;
    let new = AuditRetention {
        keep_ms: query.retention_s.map_or(old.keep_ms, |seconds| seconds.saturating_mul(1_000)),
        max_bytes: query.max_mib.map_or(old.max_bytes, |mib| mib.saturating_mul(1 << 20)),
    };
    if !new.is_within_bounds() {
        let next_step = "use 1 to 36500 days, and 1 to 1024 MiB";
        return Err(BadRequest::problem("the retention is out of range", next_step));
    }
    if !query.yes && (new.keep_ms < old.keep_ms || new.max_bytes < old.max_bytes) {
        let [old, new] = [&old, &new].map(|it| {
            let time = holdline_model::duration::format_approx_ms(it.keep_ms);
            format!("{time} and {} MiB", it.max_bytes >> 20)
        });
        let effect = format!(
            "changes the audit retention from {old} to {new}: entries beyond that are deleted permanently"
        );
        return Err(ClusterApiError::unconfirmed(effect).into());
    }
    options.api.change_access(AccessCommand::RetainAudit(new)).await?;
    caller.changed("retention", &old, &new);
    show(State(options)).await
}

/// Entries per read, and the maximum number of reads per page.
const CHUNK: usize = 256;
const CHUNKS: usize = 128;

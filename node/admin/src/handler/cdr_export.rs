//! `GET /v1/cdrs/export`: streams the matching CDRs in log order, as JSON Lines or CSV.
//!
//! The next page is read only after the client has consumed the previous one, so memory use is
//! bounded. A client resumes on any node by passing the id of its last complete line as `after`. An
//! aborted stream lacks HTTP's final chunk, so it cannot be mistaken for a complete one.
//!
//! Exports must not disturb calls: their number and rate are limited, and disk reads run off the
//! threads that serve calls.

use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::body::{Body, Bytes};
use axum::extract::State;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use futures::stream;
use holdline_api as api;
use holdline_api::kind::{BadRequest, NotFound, RecordsGone};
use holdline_api::{CSV_HEADER, ExportFormat, ExportQuery, Problem, RESTORED_HEADER};
use holdline_control::{CdrQuery, ClusterApiError, CursorApi, NodeApi, Page};
use holdline_model::{Cdr, CdrCursor, CdrFilter, CdrId, CdrRange, CursorKind};
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::cdr_loss;
use crate::params::{self, QueryParams};
use crate::pool::Pools;
use crate::view::View;
use crate::{AdminOptions, Caller, PoolPermit};

/// Stream CDRs as JSON Lines or CSV
///
/// CDRs are in log order. To resume, on any node, pass the id of the last complete line as `after`.
/// An aborted stream lacks HTTP's final chunk.
#[utoipa::path(
    get, path = api::export_cdrs::PATH, operation_id = "exportCdrs", tag = "cdrs", params(ExportQuery),
    responses(
        (status = 200, description = "The CDRs",
            content((String = "application/x-ndjson"), (String = "text/csv")),
            headers(("holdline-restored" = String, description = "Set only if the cluster has been restored from a backup since `after`: the \
             log index at which the ids of the restored cluster start. CDRs that were not in the backup are lost, and \
             calls that were active in it get a new CDR"),
                ("holdline-lost" = String, description = "Set only if CDRs in the requested part of the log are lost: their ranges as `FROM-TO`, which excludes `TO`"))),
        BadRequest, NotFound, RecordsGone,
    ),
)]
pub(crate) async fn export(
    State(options): State<AdminOptions>,
    caller: Caller,
    view: View,
    Extension(pools): Extension<Pools>,
    QueryParams(query): QueryParams<ExportQuery>,
) -> Result<Response, Problem> {
    let permit = pools.exports.take(&caller.holder())?;
    let after = query.after.as_deref();
    let after = after.map(|text| params::parse::<CdrId>("after", text, "4711.0")).transpose()?;
    let consumer = consumer(&options.api, &caller, &query)?;
    let head = if after.is_none() && query.format == ExportFormat::Csv { CSV_HEADER } else { "" };
    let after = after.or(consumer.as_ref().map(|it| it.position));
    let (from, to) = params::time_range(
        options.api.now(),
        query.since.as_deref(),
        query.from.as_deref(),
        query.to.as_deref(),
    )?;
    let pages = CdrQuery {
        ended_from: from,
        ended_before: to,
        tenant: caller.resolve_tenant(query.tenant.map(Into::into))?,
        caller: params::number("caller", query.caller.as_deref())?,
        callee: params::number("callee", query.callee.as_deref())?,
        criteria: view.criteria([&query.number, &query.trunk, &query.status, &query.address])?,
        call_id: query.call_id,
        after,
        limit: PAGE,
        ..CdrQuery::default()
    };
    let generation = options.api.local().first_index;
    let restored = after.filter(|after| after.index < generation);
    let restored = restored.map(|_| [(RESTORED_HEADER, generation.to_string())]);
    let retention = options.api.cdr_retention();
    let lost = cdr_loss::header(&cdr_loss::between(&retention, (after, None), from));
    let mut export = CdrExport {
        api: options.api,
        lost: retention.lost_ranges().collect(),
        pages,
        filter: consumer.map(|it| it.filter).unwrap_or_default(),
        format: query.format,
        view,
        left: query.limit.unwrap_or(u64::MAX),
        bytes_per_s: options.limits.export_bytes_per_s,
        free_at: Instant::now(),
        ended: false,
        turn: pools.export_turn,
        _permit: permit,
    };
    // Read the first page before sending the status, so that an immediate failure is reported as a
    // problem.
    let first = export.page().await?;
    let first = Bytes::from([head.as_bytes(), &first].concat());
    let rest = stream::unfold(export, |mut export| async move {
        let chunk = export.next().await?;
        Some((chunk, export))
    });
    let body = stream::StreamExt::chain(stream::iter([Ok(first)]), rest);
    let kind = match query.format {
        ExportFormat::Jsonl => "application/x-ndjson",
        ExportFormat::Csv => "text/csv; charset=utf-8; header=present",
    };
    Ok(([(header::CONTENT_TYPE, kind)], restored, lost, Body::from_stream(body)).into_response())
}

/// Returns the consumer that the query names.
fn consumer(
    api: &NodeApi,
    caller: &Caller,
    query: &ExportQuery,
) -> Result<Option<CdrCursor>, Problem> {
    let Some(name) = &query.consumer else { return Ok(None) };
    let ExportQuery { since, from, to, tenant, callee, number, trunk, status, address, .. } = query;
    let filters = [since, from, to, tenant, callee, number, trunk, status, address];
    let is_filtered =
        filters.into_iter().chain([&query.caller, &query.call_id]).any(Option::is_some);
    // A commit after such an export would move the cursor past the CDRs that were left out.
    if is_filtered || caller.tenant.is_some() {
        let detail = "consumer cannot be combined with a filter or a tenant's token";
        return Err(BadRequest::problem(detail, "create a consumer that has this filter"));
    }
    super::sinks::find(api, CursorKind::Consumer, name).map(Some)
}

/// The state of a running export.
struct CdrExport {
    api: Arc<NodeApi>,
    /// The ranges that were lost when the response header was written.
    lost: Vec<CdrRange>,
    /// The query for the next page.
    pages: CdrQuery,
    /// The filter of the consumer, if there is one.
    filter: CdrFilter,
    format: ExportFormat,
    view: View,
    /// How many more CDRs may be sent.
    left: u64,
    bytes_per_s: u64,
    /// When the next page may be sent.
    free_at: Instant,
    ended: bool,
    turn: Arc<Mutex<()>>,
    _permit: PoolPermit,
}

impl CdrExport {
    /// Waits for the rate limit and returns the next chunk, or `None` at the end.
    async fn next(&mut self) -> Option<Result<Bytes, ClusterApiError>> {
        while !self.ended {
            tokio::time::sleep_until(self.free_at).await;
            match self.page().await {
                // With a selective filter a page can be empty although more CDRs follow.
                Ok(page) if page.is_empty() => {}
                Ok(page) => return Some(Ok(page.into())),
                Err(error) => {
                    // The 200 has been sent, so aborting the body is the only way to signal the
                    // error.
                    tracing::warn!(
                        event = "cdr.export_interrupted", %error,
                        "CDR export aborted"
                    );
                    self.ended = true;
                    return Some(Err(error));
                }
            }
        }
        None
    }

    async fn page(&mut self) -> Result<Vec<u8>, ClusterApiError> {
        let limit = usize::try_from(self.left).unwrap_or(PAGE).min(PAGE);
        self.ended = limit == 0;
        if self.ended {
            return Ok(Vec::new());
        }
        let _turn = Arc::clone(&self.turn).lock_owned().await;
        let began = Instant::now();
        let Page { mut items, next } =
            self.api.cdrs(&CdrQuery { limit, ..self.pages.clone() }).await?;
        let filter = CursorApi(&self.api).follow_renames(&self.filter)?;
        items.retain(|cdr| filter.matches(cdr));
        // The page may have skipped a range that the header does not name. The client resumes, and
        // gets a new header.
        if self.api.cdr_retention().lost_ranges().any(|it| !self.lost.contains(&it)) {
            return Err(ClusterApiError::LostDuringExport);
        }
        self.left -= items.len() as u64;
        self.ended = next.is_none();
        self.pages.after = next.or(self.pages.after);
        let lines = lines(self.format, &items, &self.view)?;
        let pause = (lines.len() as u64).saturating_mul(1_000_000) / self.bytes_per_s.max(1);
        // Pause at least as long as the read took, so that an export uses at most half a core.
        let took = began.elapsed();
        self.free_at = Instant::now() + Duration::from_micros(pause).saturating_sub(took).max(took);
        Ok(lines)
    }
}

fn lines(format: ExportFormat, cdrs: &[Cdr], view: &View) -> Result<Vec<u8>, ClusterApiError> {
    let mut lines = Vec::with_capacity(cdrs.len() * LINE);
    for cdr in cdrs {
        let view = view.cdr(cdr)?;
        match format {
            ExportFormat::Jsonl => serde_json::to_writer(&mut lines, &view)
                .map_err(|error| ClusterApiError::Unreadable(Box::new(error)))?,
            ExportFormat::Csv => lines.extend_from_slice(view.csv().as_bytes()),
        }
        lines.push(b'\n');
    }
    Ok(lines)
}

/// CDRs per read: about 100 KiB, which takes under a millisecond to format.
const PAGE: usize = 128;

/// The approximate length of a line, in bytes.
const LINE: usize = 768;

//! CDRs and interim records: pages in log order or newest first, and the export.
//!
//! An export reads its next page only after the client has consumed the previous one, so memory use
//! is bounded. A client resumes on any node by passing the id of its last complete line as `after`.
//! An aborted stream lacks HTTP's final chunk, so it cannot be mistaken for a complete one.
//!
//! Exports must not disturb calls: their number and rate are limited, and disk reads run off the
//! threads that serve calls.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::{HeaderMap, header};
use futures::stream;
use holdline_api::kind::BadRequest;
use holdline_api::{
    CSV_HEADER, CdrApi, CdrPageView, CdrView, CdrsQuery, ExportFormat, ExportQuery, InterimQuery,
    LOST_HEADER, LostCdrsView, NEXT_CURSOR_HEADER, PageView, Problem, RESTORED_HEADER, Raw, Reply,
    STATEMENT_HEADER,
};
use holdline_control::{ClusterApiError, Control};
use holdline_delivery::Cursors;
use holdline_model::{
    CallId, Cdr, CdrCursor, CdrFilter, CdrId, CdrRange, CursorKind, HistoryKind, Name, TransferKind,
};
use holdline_runtime::{Page, Replica, ReplicaError};
use holdline_storage::{CdrQuery, CdrReadError};
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::retention::lost_between;
use super::sink::find_cursor;
use crate::dispatch::Context;
use crate::pool::{Pool, PoolPermit};
use crate::view::View;
use crate::{AdminLimits, Caller, params};

const NDJSON: &str = "application/x-ndjson";
const CSV: &str = "text/csv; charset=utf-8; header=present";

/// The CDRs that an export reads at once: about 200 KiB as JSON. As CSV, four times as many take that much.
const EXPORT_PAGE: usize = 128;

/// The approximate length of a line of an export.
const LINE_BYTES: usize = 768;

/// The maximum number of windows for one page of the newest CDRs.
const MAX_WINDOWS: usize = 64;

/// The maximum number of records in a window.
const WINDOW_RECORDS: usize = 128;

/// The maximum number of records that a window scans if most of them may not match.
const FILTERED_WINDOW_RECORDS: usize = 1_024;

pub(super) struct Cdrs {
    replica: Replica,
    cursors: Cursors,
    exports: Pool,
    /// Held while an export reads a page, so that all exports together use at most one core.
    export_turn: Arc<Mutex<()>>,
    export_bytes_per_s: u64,
}

impl CdrApi<Context> for Cdrs {
    async fn list_cdrs(
        &self,
        Context { caller, view, head }: &Context,
        query: CdrsQuery,
    ) -> Result<Reply<CdrPageView>, Problem> {
        let criteria = view.criteria(
            query.number.as_deref(),
            query.trunk.as_deref(),
            query.status.as_deref(),
            query.address.as_deref(),
        )?;
        let (ended_from, ended_before) = params::time_range(
            &params::billing_days(&self.replica)?,
            self.replica.clock.utc(),
            query.since.as_deref(),
            query.from.as_deref(),
            query.to.as_deref(),
        )?;
        let cursor = cdr_id("cursor", query.cursor.as_deref())?;
        let limit = params::limit(query.limit)?;
        let search = CdrQuery {
            ended_from,
            ended_before,
            caller: params::number("caller", query.caller.as_deref())?,
            callee: params::number("callee", query.callee.as_deref())?,
            tenant: caller.resolve_tenant(query.tenant.map(Name::from))?,
            criteria,
            call_id: query.call_id,
            after: cursor,
            limit,
            ..CdrQuery::default()
        };
        let page = match query.reverse {
            true => newest_cdrs(&self.replica, &by_index(search), cursor, limit).await?,
            false => self.replica.cdrs(&search).await?,
        };
        let retention = self.replica.state.cdr_retention();
        let lost = match query.reverse {
            true => lost_between(&retention, page.next, cursor, ended_from),
            false => lost_between(&retention, cursor, page.next, ended_from),
        };
        let next = page.next.map(|id| id.to_string());
        if !accepts_lines(&head.headers) {
            let items = page.items.iter().map(|cdr| view.cdr(cdr)).collect::<Result<_, _>>()?;
            let reply = Reply::new(CdrPageView { items, next, lost: lost.clone() });
            return Ok(naming_losses(reply, &lost));
        }
        let lines = lines(ExportFormat::Jsonl, &page.items, view)?;
        let mut reply = Reply::raw(([(header::CONTENT_TYPE, NDJSON)], lines));
        if let Some(next) = next {
            reply = reply.header(NEXT_CURSOR_HEADER, next);
        }
        Ok(naming_losses(reply, &lost))
    }

    async fn export_cdrs(
        &self,
        Context { caller, view, .. }: &Context,
        query: ExportQuery,
    ) -> Result<Reply<Raw>, Problem> {
        let permit = self.exports.take(&caller.holder())?;
        let resumed_after = cdr_id("after", query.after.as_deref())?;
        let consumer = self.consumer(caller, &query)?;
        let after = resumed_after.or(consumer.as_ref().map(|cursor| cursor.position));
        let (ended_from, ended_before) = params::time_range(
            &params::billing_days(&self.replica)?,
            self.replica.clock.utc(),
            query.since.as_deref(),
            query.from.as_deref(),
            query.to.as_deref(),
        )?;
        let search = CdrQuery {
            ended_from,
            ended_before,
            tenant: caller.resolve_tenant(query.tenant.map(Name::from))?,
            caller: params::number("caller", query.caller.as_deref())?,
            callee: params::number("callee", query.callee.as_deref())?,
            criteria: view.criteria(
                query.number.as_deref(),
                query.trunk.as_deref(),
                query.status.as_deref(),
                query.address.as_deref(),
            )?,
            call_id: query.call_id,
            after,
            ..CdrQuery::default()
        };
        if query.format == ExportFormat::Statement && search.tenant.is_none() {
            return Err(BadRequest::problem("a statement is for one tenant", "name it (--tenant)"));
        }
        let generation = self.replica.raft.first_index();
        let retention = self.replica.state.cdr_retention();
        let export = CdrExport {
            replica: self.replica.clone(),
            cursors: self.cursors.clone(),
            lost: retention.lost_ranges().collect(),
            search,
            filter: consumer.map(|cursor| cursor.filter).unwrap_or_default(),
            format: query.format,
            view: view.clone(),
            remaining: query.limit.unwrap_or(u64::MAX),
            bytes_per_s: self.export_bytes_per_s,
            free_at: Instant::now(),
            has_ended: false,
            turn: Arc::clone(&self.export_turn),
            _permit: permit,
        };
        let (media_type, header_line) = match query.format {
            ExportFormat::Jsonl => (NDJSON, ""),
            ExportFormat::Csv => (CSV, CSV_HEADER),
            ExportFormat::Statement => (CSV, STATEMENT_HEADER),
        };
        let body = export.start(if resumed_after.is_none() { header_line } else { "" }).await?;
        let mut reply = Reply::raw(([(header::CONTENT_TYPE, media_type)], body));
        if after.is_some_and(|after| after.index < generation) {
            reply = reply.header(RESTORED_HEADER, generation);
        }
        Ok(naming_losses(reply, &lost_between(&retention, after, None, ended_from)))
    }

    async fn list_interim_records(
        &self,
        Context { caller, view, .. }: &Context,
        query: InterimQuery,
    ) -> Result<PageView<CdrView>, Problem> {
        let tenant = caller.resolve_tenant(query.tenant.map(Name::from))?;
        let parse_call = |text| params::parse::<CallId>("call", text, "003f0123456789abcdef");
        let call = query.call.as_deref().map(parse_call).transpose()?;
        let after = cdr_id("cursor", query.cursor.as_deref())?;
        let limit = params::limit(query.limit)?;
        let call_id = call.map(|call| call.to_string());
        let kind = HistoryKind::Interim;
        let search = CdrQuery { kind, after, tenant, call_id, limit, ..CdrQuery::default() };
        let page = self.replica.search_cdrs(search).await?;
        let items = page.cdrs.iter().map(|record| view.cdr_as(CdrView::interim(record), record));
        let items = items.collect::<Result<_, _>>()?;
        Ok(PageView { items, next: page.next.map(|id| id.to_string()) })
    }
}

impl Cdrs {
    pub(super) fn new(control: &Control, limits: AdminLimits) -> Self {
        Self {
            replica: control.replica.clone(),
            cursors: control.cursors.clone(),
            exports: Pool::new("exports", limits.exports),
            export_turn: Arc::default(),
            export_bytes_per_s: limits.export_bytes_per_s,
        }
    }

    /// Returns the consumer that the query names.
    fn consumer(&self, caller: &Caller, query: &ExportQuery) -> Result<Option<CdrCursor>, Problem> {
        let Some(name) = &query.consumer else { return Ok(None) };
        let filters = [
            &query.since,
            &query.from,
            &query.to,
            &query.tenant,
            &query.caller,
            &query.callee,
            &query.number,
            &query.trunk,
            &query.status,
            &query.address,
            &query.call_id,
        ];
        // A commit after such an export would move the cursor past the CDRs that were left out.
        if filters.into_iter().any(Option::is_some) || caller.tenant.is_some() {
            let detail = "consumer cannot be combined with a filter or a tenant's token";
            return Err(BadRequest::problem(detail, "create a consumer that has this filter"));
        }
        find_cursor(&self.replica, CursorKind::Consumer, name).map(Some)
    }
}

/// The state of a running export.
struct CdrExport {
    replica: Replica,
    cursors: Cursors,
    /// The ranges that were lost when the response header was written.
    lost: Vec<CdrRange>,
    /// The query for the next page.
    search: CdrQuery,
    /// The filter of the consumer, if there is one.
    filter: CdrFilter,
    format: ExportFormat,
    view: View,
    /// How many more CDRs may be sent.
    remaining: u64,
    bytes_per_s: u64,
    /// When the next page may be sent.
    free_at: Instant,
    has_ended: bool,
    turn: Arc<Mutex<()>>,
    _permit: PoolPermit,
}

impl CdrExport {
    /// Returns the stream, which begins with `header_line`. The first page is read before the status
    /// is sent, so that an immediate failure is reported as a problem.
    async fn start(mut self, header_line: &str) -> Result<Body, ClusterApiError> {
        let first = self.page().await?;
        let first = Bytes::from([header_line.as_bytes(), &first].concat());
        let rest = stream::unfold(self, |mut export| async move {
            let chunk = export.next().await?;
            Some((chunk, export))
        });
        Ok(Body::from_stream(stream::StreamExt::chain(stream::iter([Ok(first)]), rest)))
    }

    /// Waits for the rate limit and returns the next chunk, or `None` at the end.
    async fn next(&mut self) -> Option<Result<Bytes, ClusterApiError>> {
        while !self.has_ended {
            tokio::time::sleep_until(self.free_at).await;
            match self.page().await {
                // With a selective filter a page can be empty although more CDRs follow.
                Ok(page) if page.is_empty() => {}
                Ok(page) => return Some(Ok(page.into())),
                Err(error) => {
                    // The 200 has been sent, so aborting the body is the only way to signal the
                    // error.
                    tracing::warn!(event = "cdr.export_interrupted", %error, "CDR export aborted");
                    self.has_ended = true;
                    return Some(Err(error));
                }
            }
        }
        None
    }

    async fn page(&mut self) -> Result<Vec<u8>, ClusterApiError> {
        let most = EXPORT_PAGE * if self.format == ExportFormat::Jsonl { 1 } else { 4 };
        let limit = usize::try_from(self.remaining).unwrap_or(most).min(most);
        self.has_ended = limit == 0;
        if self.has_ended {
            return Ok(Vec::new());
        }
        let _turn = Arc::clone(&self.turn).lock_owned().await;
        let began = Instant::now();
        self.search.limit = limit;
        let Page { mut items, next } = self.replica.cdrs(&self.search).await?;
        let filter = self.cursors.follow_renames(&self.filter)?;
        let is_listed = |cdr: &Cdr| {
            self.format != ExportFormat::Statement
                || (cdr.answered_at.is_some()
                    && !cdr.details.kind.is_some_and(TransferKind::is_further_leg))
        };
        items.retain(|cdr| filter.matches(cdr) && is_listed(cdr));
        // The page may have skipped a range that the header does not name. The client resumes, and
        // gets a new header.
        let retention = self.replica.state.cdr_retention();
        if retention.lost_ranges().any(|range| !self.lost.contains(&range)) {
            return Err(ClusterApiError::LostDuringExport);
        }
        self.remaining -= items.len() as u64;
        self.has_ended = next.is_none();
        self.search.after = next.or(self.search.after);
        let (format, view) = (self.format, self.view.clone());
        let lines = self.replica.run(move |_| lines(format, &items, &view)).await??;
        let pause = (lines.len() as u64).saturating_mul(1_000_000) / self.bytes_per_s.max(1);
        // Pause at least as long as the read took, so that an export uses at most half a core.
        let took = began.elapsed();
        self.free_at = Instant::now() + Duration::from_micros(pause).saturating_sub(took).max(took);
        Ok(lines)
    }
}

/// Returns up to `limit` CDRs before the cursor that match any of the queries, newest first.
///
/// Storage can only be scanned forwards, so this is a galloping search. Each step reads a window of
/// log entries before the cursor. The window grows while it contains few matches, and shrinks when it
/// contains more than one read can return.
pub(crate) async fn newest_cdrs(
    replica: &Replica,
    queries: &[CdrQuery],
    cursor: Option<CdrId>,
    limit: usize,
) -> Result<Page<Cdr, CdrId>, ReplicaError> {
    let applied = replica.raft.applied_index().unwrap_or(0);
    let end = CdrId { index: applied.saturating_add(1), position: 0 };
    let mut before = cursor.map_or(end, |cursor| cursor.min(end));
    let mut items = Vec::new();
    let mut width = 64_u64;
    let mut purged = None;
    // The end of a gap, at which this page ends.
    let mut gap_end: Option<CdrId> = None;
    for _ in 0..MAX_WINDOWS {
        let first = before.index.saturating_sub(width);
        let after = first.checked_sub(1).map(|index| CdrId { index, position: u16::MAX.into() });
        // A window of one log entry cannot shrink further, so it is read in full.
        let max_records = if width == 1 { CdrQuery::default().scan_limit } else { WINDOW_RECORDS };
        let after_gap = gap_end.map(|end| CdrRange::starting_at(end).before());
        let start = after.max(purged).max(after_gap);
        match window(replica, queries, start, before, max_records).await {
            Ok(Some(found)) => items.extend(found.into_values().rev()),
            Ok(None) => {
                width = (width / 4).max(1);
                continue;
            }
            Err(ReplicaError::Records(CdrReadError::Purged { last, .. })) => {
                purged = Some(last);
                continue;
            }
            Err(ReplicaError::Records(CdrReadError::Awaited(gap)))
                if gap.to < before && gap_end < Some(gap.to) =>
            {
                gap_end = Some(gap.to);
                continue;
            }
            Err(error) if items.is_empty() => return Err(error),
            // Return what was found; the request for the next page reports the error.
            Err(_) => break,
        }
        if items.len() > limit {
            items.truncate(limit);
            return Ok(Page { next: items.last().map(|cdr| cdr.id), items });
        }
        if gap_end.is_some() && after <= after_gap {
            return Ok(Page { items, next: gap_end });
        }
        if after <= purged {
            return Ok(Page { items, next: None });
        }
        before = CdrId { index: first, position: 0 };
        width = width.saturating_mul(2);
    }
    Ok(Page { items, next: Some(before) })
}

/// Returns all matching CDRs between two ids, or `None` if that needs more than `max_records` records
/// to be scanned.
async fn window(
    replica: &Replica,
    queries: &[CdrQuery],
    after: Option<CdrId>,
    before: CdrId,
    max_records: usize,
) -> Result<Option<BTreeMap<CdrId, Cdr>>, ReplicaError> {
    let mut found = BTreeMap::new();
    for query in queries {
        let scan_limit = match query.criteria.is_empty() {
            true => max_records,
            false => max_records.max(FILTERED_WINDOW_RECORDS),
        };
        let query = CdrQuery { after, limit: max_records, scan_limit, ..query.clone() };
        let page = replica.cdrs(&query).await?;
        if page.next.is_some_and(|next| next < before) {
            return Ok(None);
        }
        found.extend(page.items.into_iter().filter(|cdr| cdr.id < before).map(|cdr| (cdr.id, cdr)));
    }
    Ok(Some(found))
}

/// Splits a search for a number on either side into two that the index serves.
fn by_index(mut query: CdrQuery) -> Vec<CdrQuery> {
    let is_free = query.caller.is_none() && query.callee.is_none();
    match query.criteria.number.take_if(|_| is_free) {
        None => vec![query],
        number => vec![
            CdrQuery { caller: number.clone(), ..query.clone() },
            CdrQuery { callee: number, ..query },
        ],
    }
}

fn cdr_id(parameter: &str, text: Option<&str>) -> Result<Option<CdrId>, Problem> {
    text.map(|text| params::parse(parameter, text, "4711.0")).transpose()
}

fn accepts_lines(headers: &HeaderMap) -> bool {
    let accept = headers.get(header::ACCEPT).and_then(|value| value.to_str().ok());
    let ranges = accept.unwrap_or_default().split(',');
    let mut media_types = ranges.filter_map(|range| range.split(';').next());
    media_types.any(|media_type| media_type.trim().eq_ignore_ascii_case(NDJSON))
}

fn lines(format: ExportFormat, cdrs: &[Cdr], view: &View) -> Result<Vec<u8>, ReplicaError> {
    let mut lines = Vec::with_capacity(cdrs.len() * LINE_BYTES);
    for cdr in cdrs {
        let shown = view.cdr(cdr)?;
        match format {
            ExportFormat::Jsonl => serde_json::to_writer(&mut lines, &shown)
                .map_err(|error| ReplicaError::Unreadable(Box::new(error)))?,
            ExportFormat::Csv => shown.write_csv(&mut lines),
            ExportFormat::Statement => shown.write_statement(&mut lines),
        }
        lines.push(b'\n');
    }
    Ok(lines)
}

/// Adds [`LOST_HEADER`], unless nothing is lost.
fn naming_losses<T>(reply: Reply<T>, lost: &[LostCdrsView]) -> Reply<T> {
    let ranges: Vec<_> = lost.iter().map(|range| format!("{}-{}", range.from, range.to)).collect();
    if ranges.is_empty() { reply } else { reply.header(LOST_HEADER, ranges.join(", ")) }
}

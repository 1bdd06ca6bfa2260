//! `GET /v1/cdrs/export`: all call detail records that are asked for, as one stream of lines: JSON or
//! CSV, in the order of the log.
//!
//! It is read a page at a time, and no page before the client has taken the one before: memory is
//! bounded whatever is exported, and however slowly it is taken. An export is resumed after the last
//! complete line that the client has, with its id as `after`, at any node. A stream that breaks off
//! ends without the last chunk of HTTP, so it is not mistaken for a complete one.
//!
//! Exports must not disturb calls: there are few at a time, each is paced, and what reads the disk
//! runs beside the threads that serve calls.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::body::{Body, Bytes};
use axum::extract::State;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use futures::stream;
use holdline_model::{Cdr, CdrId};
use holdline_raft::generation_of;
use holdline_storage::CdrQuery;
use parking_lot::Mutex;
use serde::Deserialize;
use tokio::time::Instant;
use utoipa::{IntoParams, ToSchema};

use crate::cluster_api::{ClusterApi, ClusterApiError, Page};
use crate::params::{self, QueryParams};
use crate::problem::kind::{BadRequest, NotAvailable, RecordsGone};
use crate::view::{CSV_HEADER, CdrView, RESTORED_HEADER};
use crate::{AdminLimits, AdminOptions, Caller, Problem};

/// The exports that may run at a time. Clones share them.
#[derive(Clone, Debug)]
pub(crate) struct Exports {
    running: Arc<Mutex<RunningExports>>,
    limits: AdminLimits,
}

/// By number: when their client last took something.
#[derive(Debug, Default)]
struct RunningExports {
    last: u64,
    taken_at: BTreeMap<u64, Instant>,
}

/// An export's place among those. It loses it to another one when its client takes nothing for [`IDLE`].
#[derive(Debug)]
struct ExportPlace {
    exports: Exports,
    number: u64,
}

impl Exports {
    pub(crate) fn new(limits: AdminLimits) -> Self {
        Self { running: Arc::default(), limits }
    }

    fn begin(&self) -> Result<ExportPlace, Problem> {
        let mut running = self.running.lock();
        if running.taken_at.len() >= self.limits.exports {
            let idle = running.taken_at.iter().min_by_key(|(_, at)| **at);
            let idle = idle.filter(|(_, at)| at.elapsed() >= IDLE).map(|(number, _)| *number);
            let Some(idle) = idle else { return Err(self.busy()) };
            running.taken_at.remove(&idle);
        }
        running.last += 1;
        let number = running.last;
        running.taken_at.insert(number, Instant::now());
        Ok(ExportPlace { exports: self.clone(), number })
    }

    fn busy(&self) -> Problem {
        holdline_metrics::admin_requests_rejected_total("exports").increment(1);
        let detail = format!("{} exports are running at this node", self.limits.exports);
        NotAvailable::problem(detail, "wait for one to end, or ask another node")
    }
}

impl ExportPlace {
    /// The client has taken what there was.
    fn take(&self) -> Result<(), ClusterApiError> {
        let mut running = self.exports.running.lock();
        let taken_at =
            running.taken_at.get_mut(&self.number).ok_or(ClusterApiError::TookTooLong)?;
        *taken_at = Instant::now();
        Ok(())
    }
}

impl Drop for ExportPlace {
    fn drop(&mut self) {
        self.exports.running.lock().taken_at.remove(&self.number);
    }
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct ExportQuery {
    /// A JSON object a line, or CSV; CSV begins with a line of column names unless `after` is given
    #[serde(default)]
    #[param(inline)]
    format: ExportFormat,
    /// Only records after this one: an id
    after: Option<String>,
    /// Only this far back from now, such as 1h or 7d; cannot be combined with `from` or `to`
    since: Option<String>,
    /// Only calls that ended then or later: RFC 3339, or milliseconds since 1970
    from: Option<String>,
    /// Only calls that ended before
    to: Option<String>,
    /// Only this tenant's calls
    tenant: Option<String>,
    /// Only calls from this number, or with a * at the end from all that begin so
    caller: Option<String>,
    /// Only calls to this number, or with a * at the end to all that begin so
    callee: Option<String>,
    /// Records at most; all if not given
    limit: Option<u64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[schema(default = "jsonl")]
enum ExportFormat {
    #[default]
    Jsonl,
    Csv,
}

/// All call detail records that are asked for, as a stream of lines
///
/// In the order of the log. Resume with the id of the last complete line as `after`, at any node; a
/// stream that breaks off ends without HTTP's last chunk.
#[utoipa::path(
    get, path = "/v1/cdrs/export", operation_id = "exportCdrs", tag = "cdrs", params(ExportQuery),
    responses(
        (status = 200, description = "The records",
            content((String = "application/x-ndjson"), (String = "text/csv")),
            headers(("holdline-restored" = String, description = "Only if the cluster was restored from a backup since \
                `after`: the generation of its ids now. Records that were not in the backup are lost, and calls \
                that were up in it have a record anew"))),
        BadRequest, RecordsGone,
    ),
)]
pub(crate) async fn export(
    State(options): State<AdminOptions>,
    caller: Caller,
    Extension(exports): Extension<Exports>,
    QueryParams(query): QueryParams<ExportQuery>,
) -> Result<Response, Problem> {
    let place = exports.begin()?;
    let after = query.after.as_deref();
    let after = after.map(|text| params::parse::<CdrId>("after", text, "4711.0")).transpose()?;
    let (from, to) = params::time_range(options.api.now(), query.since.as_deref(), query.from.as_deref(), query.to.as_deref())?;
    let pages = CdrQuery {
        ended_from: from,
        ended_before: to,
        tenant: caller.narrow(query.tenant.map(Into::into))?,
        caller: params::number("caller", query.caller.as_deref())?,
        callee: params::number("callee", query.callee.as_deref())?,
        after,
        limit: PAGE,
        ..CdrQuery::default()
    };
    let generation = generation_of(options.api.local().applied_index);
    let restored = after.filter(|after| generation_of(after.index) < generation);
    let restored = restored.map(|_| [(RESTORED_HEADER, generation.to_string())]);
    let mut export = CdrExport {
        api: options.api,
        pages,
        format: query.format,
        left: query.limit.unwrap_or(u64::MAX),
        bytes_per_s: exports.limits.export_bytes_per_s,
        free_at: Instant::now(),
        ended: false,
        place,
    };
    // The first page comes before the status, so that what goes wrong at once is a problem.
    let head = if after.is_none() && query.format == ExportFormat::Csv { CSV_HEADER } else { "" };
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
    Ok(([(header::CONTENT_TYPE, kind)], restored, Body::from_stream(body)).into_response())
}

/// An export on its way.
struct CdrExport {
    api: Arc<dyn ClusterApi>,
    /// The next page.
    pages: CdrQuery,
    format: ExportFormat,
    /// Records that may still be sent.
    left: u64,
    bytes_per_s: u64,
    /// When the next page may be sent.
    free_at: Instant,
    ended: bool,
    place: ExportPlace,
}

impl CdrExport {
    /// The next chunk, in its time; nothing at the end.
    async fn next(&mut self) -> Option<Result<Bytes, ClusterApiError>> {
        while !self.ended {
            tokio::time::sleep_until(self.free_at).await;
            match self.page().await {
                // A page of a narrow selection may be empty, and there is more all the same.
                Ok(page) if page.is_empty() => {}
                Ok(page) => return Some(Ok(page.into())),
                Err(error) => {
                    // The body breaks off: all that can be said after a status of 200.
                    tracing::warn!(
                        event = "cdr.export_interrupted", %error,
                        "an export of call detail records broke off"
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
        self.place.take()?;
        let began = Instant::now();
        let Page { items, next } = self.api.cdrs(&CdrQuery { limit, ..self.pages.clone() }).await?;
        self.left -= items.len() as u64;
        self.ended = next.is_none();
        self.pages.after = next.or(self.pages.after);
        let lines = self.format.lines(&items)?;
        holdline_metrics::cdrs_exported_total().increment(items.len() as u64);
        let pause = (lines.len() as u64).saturating_mul(1_000_000) / self.bytes_per_s.max(1);
        // At least as long as the page took to read, so that an export never has a core for itself.
        let took = began.elapsed();
        self.free_at = Instant::now() + Duration::from_micros(pause).saturating_sub(took).max(took);
        Ok(lines)
    }
}

impl ExportFormat {
    fn lines(self, cdrs: &[Cdr]) -> Result<Vec<u8>, ClusterApiError> {
        let mut lines = Vec::with_capacity(cdrs.len() * LINE);
        for view in cdrs.iter().map(CdrView::from) {
            match self {
                Self::Jsonl => serde_json::to_writer(&mut lines, &view)
                    .map_err(|error| ClusterApiError::Unreadable(Box::new(error)))?,
                Self::Csv => lines.extend_from_slice(view.csv().as_bytes()),
            }
            lines.push(b'\n');
        }
        Ok(lines)
    }
}

/// How long a client may take nothing before another may have its place.
const IDLE: Duration = Duration::from_secs(60);

/// Records read at a time: some 100 KiB, and a fraction of a millisecond to be written as text.
const PAGE: usize = 128;

/// What a line takes about, in bytes.
const LINE: usize = 768;

//! `GET /v1/cdrs`: call detail records, in the order of the log, in pages; JSON, or one record a
//! line (NDJSON) if the client accepts that.

use axum::Json;
use axum::extract::State;
use axum::http::{HeaderMap, HeaderName, HeaderValue, header};
use axum::response::{IntoResponse, Response};
use holdline_model::CdrId;
use holdline_storage::CdrQuery;
use serde::Deserialize;
use utoipa::IntoParams;

use super::cdrs_reverse::newest;
use crate::cluster_api::ClusterApiError;
use crate::params::{self, QueryParams};
use crate::problem::kind::{BadRequest, RecordsGone};
use crate::view::{CdrView, PageView};
use crate::{AdminOptions, Caller, Problem};

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct CdrsQuery {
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
    /// Only the call with this Call-ID, on either side
    call_id: Option<String>,
    /// Begin with the newest
    #[serde(default)]
    reverse: bool,
    /// With `reverse`, in the place of `caller` and `callee`: calls from or to this number
    number: Option<String>,
    /// Items on the page, at most
    #[param(minimum = 1, maximum = 1000, default = 100)]
    limit: Option<usize>,
    /// The last page's `next`
    cursor: Option<String>,
}

/// Call detail records, in the order of the log
#[utoipa::path(
    get, path = "/v1/cdrs", operation_id = "listCdrs", tag = "cdrs", params(CdrsQuery),
    responses(
        (status = 200, description = "A page; it may be short although `next` is set",
            content((PageView<CdrView> = "application/json"), (CdrView = "application/x-ndjson")),
            headers(("holdline-next-cursor" = String, description = "`next`, for x-ndjson"))),
        BadRequest, RecordsGone,
    ),
)]
pub(crate) async fn list(
    State(options): State<AdminOptions>,
    caller: Caller,
    headers: HeaderMap,
    QueryParams(query): QueryParams<CdrsQuery>,
) -> Result<Response, Problem> {
    let (reverse, number) = (query.reverse, params::number("number", query.number.as_deref())?);
    let mut query = query.read(options.api.now())?;
    query.tenant = caller.narrow(query.tenant)?;
    let (api, cursor, limit) = (&*options.api, query.after, query.limit);
    let page = match number {
        None if reverse => newest(api, &[query], cursor, limit).await?,
        None => api.cdrs(&query).await?,
        Some(_) if reverse && query.caller.is_none() && query.callee.is_none() => {
            let from = CdrQuery { caller: number.clone(), ..query.clone() };
            newest(api, &[from, CdrQuery { callee: number, ..query }], cursor, limit).await?
        }
        Some(_) => {
            let detail = "number needs reverse=true, and excludes caller and callee";
            return Err(BadRequest::problem(detail, "ask so, or by caller or callee"));
        }
    };
    let items: Vec<_> = page.items.iter().map(CdrView::from).collect();
    let next = page.next.map(|id| id.to_string());
    if accepts_lines(&headers) {
        return Ok(lines(&items, next.as_deref()));
    }
    Ok(Json(PageView { items, next }).into_response())
}

impl CdrsQuery {
    fn read(self, now: holdline_model::Millis) -> Result<CdrQuery, Problem> {
        let (ended_from, ended_before) = params::time_range(now, self.since.as_deref(), self.from.as_deref(), self.to.as_deref())?;
        let after = self.cursor.as_deref();
        let after =
            after.map(|text| params::parse::<CdrId>("cursor", text, "4711.0")).transpose()?;
        let limit = params::limit(self.limit)?;
        let caller = params::number("caller", self.caller.as_deref())?;
        let callee = params::number("callee", self.callee.as_deref())?;
        let (tenant, call_id) = (self.tenant.map(Into::into), self.call_id);
        Ok(CdrQuery {
            ended_from,
            ended_before,
            tenant,
            caller,
            callee,
            call_id,
            after,
            limit,
            ..CdrQuery::default()
        })
    }
}

fn accepts_lines(headers: &HeaderMap) -> bool {
    let accept = headers.get(header::ACCEPT).and_then(|value| value.to_str().ok());
    accept.is_some_and(|accept| {
        let mut types = accept.split(',').map(|one| one.split(';').next().unwrap_or(one).trim());
        types.any(|one| one.eq_ignore_ascii_case(NDJSON))
    })
}

fn lines(items: &[CdrView], next: Option<&str>) -> Response {
    let mut text = String::new();
    for item in items {
        match serde_json::to_string(item) {
            Ok(line) => text.push_str(&line),
            Err(error) => {
                let unreadable = ClusterApiError::Unreadable(Box::new(error));
                return Problem::from(unreadable).into_response();
            }
        }
        text.push('\n');
    }
    let mut response = ([(header::CONTENT_TYPE, NDJSON)], text).into_response();
    if let Some(next) = next.and_then(|next| HeaderValue::from_str(next).ok()) {
        response.headers_mut().insert(NEXT_CURSOR, next);
    }
    response
}

const NDJSON: &str = "application/x-ndjson";

/// The next page's cursor, absent at the end of the list.
const NEXT_CURSOR: HeaderName = HeaderName::from_static("holdline-next-cursor");

//! `GET /v1/cdrs`: pages of CDRs in log order, as JSON or, if the client accepts it, as NDJSON.

use axum::Json;
use axum::extract::State;
use axum::http::{HeaderMap, HeaderName, HeaderValue, header};
use axum::response::{IntoResponse, Response};
use holdline_api as api;
use holdline_api::kind::{BadRequest, RecordsGone};
use holdline_api::{CdrPageView, CdrView, CdrsQuery, Problem};
use holdline_control::{CdrQuery, ClusterApiError};
use holdline_model::CdrId;

use super::cdr_loss;
use crate::params::{self, QueryParams};
use crate::view::View;
use crate::{AdminOptions, Caller};

/// List CDRs in log order
#[utoipa::path(
    get, path = api::list_cdrs::PATH, operation_id = "listCdrs", tag = "cdrs", params(CdrsQuery),
    responses(
        (status = 200, description = "A page, which may be short although `next` is set",
            content((CdrPageView = "application/json"), (CdrView = "application/x-ndjson")),
            headers(("holdline-next-cursor" = String, description = "The next page's cursor, for NDJSON"),
                ("holdline-lost" = String, description = "Set only if CDRs in the requested part of the log are lost: their ranges as `FROM-TO`, which excludes `TO`"))),
        BadRequest, RecordsGone,
    ),
)]
pub(crate) async fn list(
    State(options): State<AdminOptions>,
    caller: Caller,
    view: View,
    headers: HeaderMap,
    QueryParams(query): QueryParams<CdrsQuery>,
) -> Result<Response, Problem> {
    let criteria = view.criteria([&query.number, &query.trunk, &query.status, &query.address])?;
    let reverse = query.reverse;
    let mut query = CdrQuery { criteria, ..read(query, options.api.now())? };
    query.tenant = caller.resolve_tenant(query.tenant)?;
    let (api, cursor, limit) = (&*options.api, query.after, query.limit);
    let ended_from = query.ended_from;
    let page = match reverse {
        true => api.cdr_search().newest_cdrs(&by_index(query), cursor, limit).await?,
        false => api.cdrs(&query).await?,
    };
    let items = page.items.iter().map(|cdr| view.cdr(cdr)).collect::<Result<Vec<_>, _>>()?;
    let next = page.next.map(|id| id.to_string());
    let read = if reverse { (page.next, cursor) } else { (cursor, page.next) };
    let lost = cdr_loss::between(&api.cdr_retention(), read, ended_from);
    let header = cdr_loss::header(&lost);
    if accepts_lines(&headers) {
        return Ok((header, lines(&items, next.as_deref())).into_response());
    }
    Ok((header, Json(CdrPageView { items, next, lost })).into_response())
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

fn read(query: CdrsQuery, now: holdline_model::Millis) -> Result<CdrQuery, Problem> {
    let (ended_from, ended_before) = params::time_range(
        now,
        query.since.as_deref(),
        query.from.as_deref(),
        query.to.as_deref(),
    )?;
    let after = query.cursor.as_deref();
    let after = after.map(|text| params::parse::<CdrId>("cursor", text, "4711.0")).transpose()?;
    let limit = params::limit(query.limit)?;
    let caller = params::number("caller", query.caller.as_deref())?;
    let callee = params::number("callee", query.callee.as_deref())?;
    let (tenant, call_id) = (query.tenant.map(Into::into), query.call_id);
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

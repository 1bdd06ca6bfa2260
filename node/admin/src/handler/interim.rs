//! `GET /v1/cdrs/interim`: pages of the interim records of long calls.

use axum::Json;
use axum::extract::State;
use holdline_api as api;
use holdline_api::kind::BadRequest;
use holdline_api::{CdrView, InterimQuery, PageView, Problem};
use holdline_model::{CallId, Cdr, CdrId, Name};

use crate::params::{self, QueryParams};
use crate::view::View;
use crate::{AdminOptions, Caller};

/// List the interim records of long calls in log order; they are not CDRs
#[utoipa::path(
    get, path = api::list_interim_records::PATH, operation_id = "listInterimRecords", tag = "cdrs",
    params(InterimQuery),
    responses(
        (status = 200, description = "A page, which may be short although `next` is set",
            body = PageView<CdrView>),
        BadRequest,
    ),
)]
pub(crate) async fn list(
    State(options): State<AdminOptions>,
    caller: Caller,
    view: View,
    QueryParams(query): QueryParams<InterimQuery>,
) -> Result<Json<PageView<CdrView>>, Problem> {
    let tenant = caller.resolve_tenant(query.tenant.map(Name::from))?;
    let call = query.call.map(|text| params::parse::<CallId>("call", &text, super::calls::EXAMPLE));
    let after = query.cursor.map(|text| params::parse::<CdrId>("cursor", &text, "4711.0"));
    let (call, after, limit) = (call.transpose()?, after.transpose()?, params::limit(query.limit)?);
    let is_wanted = move |record: &Cdr| {
        tenant.as_ref().is_none_or(|it| *it == record.tenant)
            && call.is_none_or(|it| it == record.call)
    };
    let page = options.api.cdr_search().interim_records(after, limit, is_wanted).await?;
    let items = page.items.iter().map(|record| view.cdr_as(CdrView::interim(record), record));
    let items = items.collect::<Result<_, _>>()?;
    Ok(Json(PageView { items, next: page.next.map(|id| id.to_string()) }))
}

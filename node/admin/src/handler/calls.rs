//! `GET /v1/calls`: the paged list of calls.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::State;
use holdline_api as api;
use holdline_api::kind::BadRequest;
use holdline_api::{CallView, CallsQuery, PageView, Problem};
use holdline_control::CallQuery;
use holdline_model::CallId;

use crate::params::{self, QueryParams};
use crate::view::View;
use crate::{AdminOptions, Caller};

/// List calls, ordered by id
#[utoipa::path(
    get, path = api::list_calls::PATH, operation_id = "listCalls", tag = "calls", params(CallsQuery),
    responses(
        (status = 200, description = "A page, which may be short although `next` is set",
            body = PageView<CallView>),
        BadRequest,
    ),
)]
pub(crate) async fn list(
    State(options): State<AdminOptions>,
    caller: Caller,
    view: View,
    QueryParams(query): QueryParams<CallsQuery>,
) -> Result<Json<PageView<CallView>>, Problem> {
    let mut query = read(query, &view)?;
    query.tenant = caller.resolve_tenant(query.tenant)?;
    let page = options.api.calls(&query).await?;
    let slots: BTreeMap<_, _> =
        options.api.slots().into_iter().map(|slot| (slot.slot, slot)).collect();
    let items = page.items.iter().map(|it| view.call(it, slots.get(&it.call.slot))).collect();
    Ok(Json(PageView { items, next: page.next.map(|call| call.to_string()) }))
}

fn read(query: CallsQuery, view: &View) -> Result<CallQuery, Problem> {
    let after = query.cursor.as_deref();
    let after = after.map(|text| params::parse::<CallId>("cursor", text, EXAMPLE)).transpose()?;
    Ok(CallQuery {
        state: query.state.into(),
        criteria: view.criteria([&query.number, &query.trunk, &None, &query.address])?,
        tenant: query.tenant.map(Into::into),
        call_id: query.call_id,
        after,
        limit: params::limit(query.limit)?,
    })
}

pub(super) const EXAMPLE: &str = "003f0123456789abcdef";

//! `GET /v1/calls`: the paged list of calls.

use std::collections::BTreeMap;

use axum::Json;
use holdline_api as api;
use holdline_api::kind::BadRequest;
use holdline_api::{CallView, CallsQuery, PageView, Problem};
use holdline_control::{CallFilter, CallQuery};
use holdline_model::{CallId, Phase};

use super::call_service::{self, CallRequestError, Calls};
use crate::params::{self, QueryParams};
use crate::view::View;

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
    calls: Calls,
    QueryParams(query): QueryParams<CallsQuery>,
) -> Result<Json<PageView<CallView>>, CallRequestError> {
    let status = query.status.as_deref().map(call_service::status).transpose()?;
    let (api, mut query) = (&*calls.options.api, read(query, &calls.view)?);
    query.tenant = calls.caller.resolve_tenant(query.tenant)?;
    if query.state == CallFilter::Active && status.is_some_and(|it| !api::is_active_status(it)) {
        query.state = CallFilter::In(Phase::Finished);
    }
    let page = api.calls(&query).await?;
    let slots: BTreeMap<_, _> = api.slots().into_iter().map(|slot| (slot.slot, slot)).collect();
    let mut items = Vec::new();
    for record in &page.items {
        items.push(calls.summary(record, slots.get(&record.call.slot)).await);
    }
    items.retain(|call| status.is_none_or(|status| status.as_str() == call.status));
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

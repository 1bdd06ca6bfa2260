//! `GET /v1/calls`: the paged list of calls.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::State;
use holdline_model::{CallId, Phase};
use serde::Deserialize;
use utoipa::{IntoParams, ToSchema};

use crate::cluster_api::{CallFilter, CallQuery};
use crate::params::{self, QueryParams};
use crate::problem::kind::BadRequest;
use crate::view::{CallView, PageView};
use crate::{AdminOptions, Caller, Problem};

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct CallsQuery {
    /// Only calls in this state; `active` is all except `finished`, which are listed for 32 s
    #[serde(default)]
    #[param(inline)]
    state: CallState,
    /// Only calls from or to this trunk
    trunk: Option<String>,
    /// Only this tenant's calls
    tenant: Option<String>,
    /// Only calls from or to this number; a trailing * matches a prefix
    number: Option<String>,
    /// Maximum number of items
    #[param(minimum = 1, maximum = 1000, default = 100)]
    limit: Option<usize>,
    /// `next` from the previous page
    cursor: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[schema(default = "active")]
enum CallState {
    #[default]
    Active,
    Inviting,
    Answered,
    Confirmed,
    Finished,
    Any,
}

/// List calls, ordered by id
#[utoipa::path(
    get, path = "/v1/calls", operation_id = "listCalls", tag = "calls", params(CallsQuery),
    responses(
        (status = 200, description = "A page, which may be short although `next` is set",
            body = PageView<CallView>),
        BadRequest,
    ),
)]
pub(crate) async fn list(
    State(options): State<AdminOptions>,
    caller: Caller,
    QueryParams(query): QueryParams<CallsQuery>,
) -> Result<Json<PageView<CallView>>, Problem> {
    let mut query = query.read()?;
    query.tenant = caller.resolve_tenant(query.tenant)?;
    let page = options.api.calls(&query).await?;
    let slots: BTreeMap<_, _> =
        options.api.slots().await?.into_iter().map(|slot| (slot.slot, slot)).collect();
    let view = |call| CallView::new(call, slots.get(&call.call.slot));
    let items = page.items.iter().map(view).collect();
    Ok(Json(PageView { items, next: page.next.map(|call| call.to_string()) }))
}

impl CallsQuery {
    fn read(self) -> Result<CallQuery, Problem> {
        let after = self.cursor.as_deref();
        let after =
            after.map(|text| params::parse::<CallId>("cursor", text, EXAMPLE)).transpose()?;
        Ok(CallQuery {
            state: self.state.into(),
            trunk: self.trunk.map(Into::into),
            tenant: self.tenant.map(Into::into),
            number: params::number("number", self.number.as_deref())?,
            after,
            limit: params::limit(self.limit)?,
        })
    }
}

impl From<CallState> for CallFilter {
    fn from(state: CallState) -> Self {
        match state {
            CallState::Active => Self::Active,
            CallState::Any => Self::Any,
            CallState::Inviting => Self::In(Phase::Inviting),
            CallState::Answered => Self::In(Phase::Answered),
            CallState::Confirmed => Self::In(Phase::Confirmed),
            CallState::Finished => Self::In(Phase::Finished),
        }
    }
}

const EXAMPLE: &str = "003f0123456789abcdef";

//! `/v1/subscriptions`: subscriptions for busy lamps and message waiting.

use axum::Json;
use axum::extract::State;
use holdline_api as api;
use holdline_api::kind::BadRequest;
use holdline_api::{PageView, Problem, SubscriptionQuery, SubscriptionView};
use holdline_model::Aor;

use crate::params::{self, QueryParams};
use crate::{AdminOptions, Caller};

/// List active subscriptions, ordered by ID
#[utoipa::path(
    get, path = api::list_subscriptions::PATH, operation_id = "listSubscriptions", tag = "users",
    params(SubscriptionQuery),
    responses((status = 200, description = "A page", body = PageView<SubscriptionView>), BadRequest),
)]
pub(crate) async fn list(
    State(options): State<AdminOptions>,
    caller: Caller,
    QueryParams(query): QueryParams<SubscriptionQuery>,
) -> Result<Json<PageView<SubscriptionView>>, Problem> {
    let after =
        query.cursor.as_deref().map(|it| params::parse("cursor", it, "0007000000000000feed"));
    let user =
        query.user.as_deref().map(|it| params::parse::<Aor>("user", it, "alice@example.com"));
    let (after, user, limit) = (after.transpose()?, user.transpose()?, params::limit(query.limit)?);
    let (clock, tenant) = (options.api.clock(), caller.tenant.clone());
    let page = options.api.subscriptions(after, limit, move |record| {
        let has = |user: &Aor| {
            record.sender().as_ref() == Some(user)
                || record.watch().is_some_and(|it| it.user == *user)
        };
        let is_visible = tenant.as_ref().is_none_or(|it| *it == record.call.admission.tenant);
        (is_visible && user.as_ref().is_none_or(has))
            .then(|| SubscriptionView::new(record, clock))?
    });
    let page = page.await?;
    Ok(Json(PageView { items: page.items, next: page.next.map(|id| id.to_string()) }))
}

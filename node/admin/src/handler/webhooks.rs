//! `/v1/webhooks` and `/v1/dead-letters`.
//!
//! A tenant's token reaches only the queue of its status callbacks. Webhooks are the operator's, even
//! those that are limited to one tenant.

use axum::Json;
use axum::extract::State;
use holdline_api as api;
use holdline_api::kind::{BadRequest, ConfirmationRequired, NotFound};
use holdline_api::{
    DeadLetterId, DeadLetterQuery, DeadLetterSelection, DeadLetterView, DeadLettersChangedView,
    PageView, Problem, WebhookView,
};
use holdline_control::{ClusterApiError, WebhookApi};
use holdline_model::delivery::{Queue, QueueId};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use crate::params::{self, QueryParams};
use crate::{AdminOptions, Caller};

pub(super) fn router() -> OpenApiRouter<AdminOptions> {
    OpenApiRouter::default()
        .routes(routes!(list))
        .routes(routes!(dead_letters, delete))
        .routes(routes!(replay))
}

/// List the queues of webhooks and status callbacks, with their state and lag
#[utoipa::path(
    get, path = api::list_webhooks::PATH, operation_id = "listWebhooks", tag = "calls",
    responses((status = 200, description = "All", body = PageView<WebhookView>)),
)]
pub(crate) async fn list(
    State(options): State<AdminOptions>,
    caller: Caller,
) -> Result<Json<PageView<WebhookView>>, Problem> {
    let queues = queues(&options, &caller, None, None).await?;
    let items = queues.iter().map(|it| WebhookApi(&options.api).view(it)).collect();
    Ok(Json(PageView { items, next: None }))
}

/// List the events that are no longer retried, oldest first in each queue
#[utoipa::path(
    get, path = api::list_dead_letters::PATH, operation_id = "listDeadLetters", tag = "calls",
    params(DeadLetterQuery),
    responses((status = 200, description = "A page", body = PageView<DeadLetterView>), BadRequest, NotFound),
)]
pub(crate) async fn dead_letters(
    State(options): State<AdminOptions>,
    caller: Caller,
    QueryParams(query): QueryParams<DeadLetterQuery>,
) -> Result<Json<PageView<DeadLetterView>>, Problem> {
    let (from, limit) = (id("cursor", query.cursor.as_deref())?, params::limit(query.limit)?);
    let queues = queues(&options, &caller, query.webhook, query.tenant).await?;
    let page = WebhookApi(&options.api).dead_letters(&queues, from.as_ref(), limit).await?;
    Ok(Json(PageView { items: page.items, next: page.next.map(|id| id.to_string()) }))
}

/// Queue dead letters again, for another day of retries
///
/// They keep their event ids, and arrive after the later events that were delivered meanwhile.
#[utoipa::path(
    post, path = api::replay_dead_letters::PATH, operation_id = "replayDeadLetters", tag = "calls",
    params(DeadLetterSelection),
    responses((status = 200, description = "Done", body = DeadLettersChangedView), BadRequest, NotFound),
)]
pub(crate) async fn replay(
    State(options): State<AdminOptions>,
    caller: Caller,
    QueryParams(query): QueryParams<DeadLetterSelection>,
) -> Result<Json<DeadLettersChangedView>, Problem> {
    settle(&options, &caller, query, true).await
}

/// Delete dead letters, so that their events are never delivered
#[utoipa::path(
    delete, path = api::delete_dead_letters::PATH, operation_id = "deleteDeadLetters", tag = "calls",
    params(DeadLetterSelection),
    responses((status = 200, description = "Done", body = DeadLettersChangedView),
        BadRequest, NotFound, ConfirmationRequired),
)]
pub(crate) async fn delete(
    State(options): State<AdminOptions>,
    caller: Caller,
    QueryParams(query): QueryParams<DeadLetterSelection>,
) -> Result<Json<DeadLettersChangedView>, Problem> {
    settle(&options, &caller, query, false).await
}

async fn settle(
    options: &AdminOptions,
    caller: &Caller,
    query: DeadLetterSelection,
    is_replay: bool,
) -> Result<Json<DeadLettersChangedView>, Problem> {
    let id = id("id", query.id.as_deref())?;
    let number = id.as_ref().map(|it| it.number);
    let mut queues = queues(options, caller, query.webhook, query.tenant).await?;
    queues.retain(|it| it.dead.len > 0 && id.as_ref().is_none_or(|id| id.queue == it.id));
    if !is_replay && !query.yes && !queues.is_empty() {
        let count: u64 = queues.iter().map(|it| u64::from(it.dead.len)).sum();
        let what =
            id.map_or_else(|| format!("{count} dead letters"), |id| format!("dead letter {id}"));
        let effect = format!("deletes {what}, which can then no longer be replayed");
        return Err(ClusterApiError::unconfirmed(effect).into());
    }
    let changed = WebhookApi(&options.api).settle(&queues, number, is_replay).await?;
    if changed == DeadLettersChangedView::default() {
        let next_step = "see holdline webhook dead-letters; a replay also needs space in the queue";
        return Err(NotFound::problem("no matching dead letter was found", next_step));
    }
    let verb = if is_replay { "replayed" } else { "deleted" };
    caller.audit([format!("{verb} {} dead letters", changed.count)]);
    Ok(Json(changed))
}

/// Returns the queues that the filters select, among those that the caller may see.
async fn queues(
    options: &AdminOptions,
    caller: &Caller,
    webhook: Option<String>,
    tenant: Option<String>,
) -> Result<Vec<Queue>, Problem> {
    if webhook.is_some() && tenant.is_some() {
        return Err(BadRequest::problem("webhook and tenant cannot both be set", "remove one"));
    }
    let tenant = caller.resolve_tenant(tenant.as_deref().map(Into::into))?.map(QueueId::Callbacks);
    let webhook = webhook.as_deref().map(|name| QueueId::Webhook(name.into()));
    let mut queues = WebhookApi(&options.api).all().await?;
    queues.retain(|queue| tenant.iter().chain(&webhook).all(|id| *id == queue.id));
    match webhook.filter(|_| queues.is_empty()) {
        Some(id) => {
            let detail = format!("webhook \"{}\" does not exist", params::shortened(id.name()));
            Err(NotFound::problem(detail, "see holdline webhook list"))
        }
        None => Ok(queues),
    }
}

fn id(parameter: &str, text: Option<&str>) -> Result<Option<DeadLetterId>, Problem> {
    text.map(|it| params::parse(parameter, it, "webhook.crm.17")).transpose()
}

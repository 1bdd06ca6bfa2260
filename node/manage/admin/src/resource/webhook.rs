//! The queues of webhooks and status callbacks, and their dead letters.
//!
//! Invariant: a tenant's token reaches only the queues of its status callbacks and of the webhooks
//! in its row. Those of the document are the operator's, even if they are limited to one tenant.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdline_api::kind::{BadRequest, NotFound};
use holdline_api::{
    DeadLetterId, DeadLetterQuery, DeadLetterSelection, DeadLetterView, DeadLettersChangedView,
    PageView, Problem, QueueType, ResourceQuery, WebhookApi, WebhookState, WebhookView,
};
use holdline_config::ConfigSection;
use holdline_control::{ClusterApiError, Control, Tenants};
use holdline_delivery::Queues;
use holdline_model::Name;
use holdline_model::counted;
use holdline_model::delivery::{DeliveryChange, List, Queue, QueueId};
use holdline_model::tenant::{qualified, unqualified};
use holdline_runtime::Replica;
use holdline_runtime::active_config::ActiveConfig;
use holdline_runtime::clock::Clock;
use holdline_storage::{StateError, StateReader};

use crate::dispatch::Context;
use crate::listing::{Search, invalid_cursor, names_in};
use crate::{Caller, params};

/// How long one request replays or deletes. With its last commit, it fits into the request timeout.
const SETTLE_FOR: Duration = Duration::from_secs(3);

pub(super) struct Webhooks {
    replica: Replica,
    queues: Queues,
    clock: Clock,
    tenants: Arc<Tenants>,
}

/// What becomes of dead letters.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Settlement {
    Replay,
    Delete,
}

impl WebhookApi<Context> for Webhooks {
    async fn list_webhooks(
        &self,
        Context { caller, .. }: &Context,
        query: ResourceQuery,
    ) -> Result<PageView<WebhookView>, Problem> {
        let tenant = caller.resolve_tenant(query.tenant.map(Name::from))?;
        let search = Search::new(query.search.as_deref());
        let after = query.cursor.as_deref().map(queue_id).transpose()?;
        let limit = params::limit(query.limit)?;
        let active = self.tenants.active().await;
        let config = Arc::clone(&active);
        let first = self.replica.read(move |state| -> Result<Vec<Queue>, StateError> {
            let queues = queues_of(tenant.as_ref(), &config, state)?.into_values();
            let queues = queues.filter(|queue| after.as_ref().is_none_or(|id| *id < queue.id));
            Ok(queues.filter(|queue| search.matches(queue.id.name())).take(limit + 1).collect())
        });
        let mut queues = first.await?;
        let has_more = queues.len() > limit;
        queues.truncate(limit);
        let last = queues.last().filter(|_| has_more);
        let next = last.map(|last| format!("{}.{}", last.id.kind(), last.id.name()));
        let items = queues.iter().map(|queue| self.view(queue, &active, caller)).collect();
        Ok(PageView { items, next })
    }

    async fn list_dead_letters(
        &self,
        Context { caller, .. }: &Context,
        query: DeadLetterQuery,
    ) -> Result<PageView<DeadLetterView>, Problem> {
        let from = dead_letter_id("cursor", query.cursor.as_deref())?;
        let limit = params::limit(query.limit)?;
        let queues = self.with_dead_letters(caller, query.webhook, query.tenant).await?;
        let offset = self.clock.read().offset;
        let mut items = Vec::new();
        for queue in &queues {
            let first = match &from {
                Some(from) if from.queue > queue.id => continue,
                Some(from) if from.queue == queue.id => from.number.max(queue.dead.first),
                _ => queue.dead.first,
            };
            let wanted = limit + 1 - items.len();
            for letter in self.queues.scan(&queue.id, List::Dead, first, wanted).await? {
                let id = DeadLetterId { queue: queue.id.clone(), number: letter.number };
                if items.len() == limit {
                    return Ok(PageView { items, next: Some(id.to_string()) });
                }
                items.push(DeadLetterView::new(&id, &letter, offset.to_utc(letter.since)));
            }
        }
        Ok(PageView { items, next: None })
    }

    async fn replay_dead_letters(
        &self,
        Context { caller, .. }: &Context,
        query: DeadLetterSelection,
    ) -> Result<DeadLettersChangedView, Problem> {
        self.settle(caller, query, Settlement::Replay).await
    }

    async fn delete_dead_letters(
        &self,
        Context { caller, .. }: &Context,
        query: DeadLetterSelection,
    ) -> Result<DeadLettersChangedView, Problem> {
        self.settle(caller, query, Settlement::Delete).await
    }
}

impl Webhooks {
    pub(super) fn new(control: &Control) -> Self {
        Self {
            replica: control.replica.clone(),
            queues: control.queues.clone(),
            clock: control.replica.clock.clone(),
            tenants: Arc::clone(&control.tenants),
        }
    }

    /// Returns the queues with dead letters that the filters select, among those that the caller
    /// may see, ordered by id.
    async fn with_dead_letters(
        &self,
        caller: &Caller,
        webhook: Option<String>,
        tenant: Option<String>,
    ) -> Result<Vec<Queue>, Problem> {
        if webhook.is_some() && tenant.is_some() {
            return Err(BadRequest::problem("webhook and tenant cannot both be set", "remove one"));
        }
        let tenant = caller.resolve_tenant(tenant.map(Name::from))?;
        let wanted = webhook.as_deref().map(|name| match (&tenant, unqualified(name)) {
            (Some(tenant), (name, None)) => QueueId::Webhook(qualified(name, tenant)),
            _ => QueueId::Webhook(name.into()),
        });
        let active = self.tenants.active().await;
        let found = self.replica.read(move |state| -> Result<Option<Vec<Queue>>, StateError> {
            let mut queues = queues_of(tenant.as_ref(), &active, state)?;
            queues.retain(|id, _| wanted.as_ref().is_none_or(|wanted| wanted == id));
            let exists = wanted.is_none() || !queues.is_empty();
            Ok(exists.then(|| queues.into_values().filter(|queue| queue.dead.len > 0).collect()))
        });
        found.await?.ok_or_else(|| {
            let name = params::shortened(&webhook.unwrap_or_default());
            NotFound::problem(
                format!("webhook \"{name}\" does not exist"),
                "see holdline webhook list",
            )
        })
    }

    fn view(&self, queue: &Queue, active: &ActiveConfig, caller: &Caller) -> WebhookView {
        let name = queue.id.name();
        let is_webhook = matches!(queue.id, QueueId::Webhook(_));
        let config = active.tenants.webhook(name).filter(|_| is_webhook);
        let filter = config.map(|config| &config.filter);
        let lag = self.queues.lag(queue);
        WebhookView {
            name: if caller.tenant.is_some() { unqualified(name).0.into() } else { name.clone() },
            kind: if is_webhook { QueueType::Webhook } else { QueueType::Callbacks },
            tenant: match is_webhook {
                true => filter.and_then(|filter| filter.tenant.clone()),
                false => Some(name.clone()),
            },
            events: filter
                .map(|filter| filter.events.iter().map(|event| event.as_str().into()).collect()),
            state: match queue.error {
                _ if is_webhook && config.is_none() => WebhookState::Removed,
                Some(_) if queue.pending.len > 0 => WebhookState::Failing,
                _ if lag > Queues::MAX_LAG => WebhookState::Lagging,
                _ => WebhookState::Ok,
            },
            error: queue.error.clone(),
            lag_s: lag.as_secs(),
            pending: queue.pending.len.into(),
            dead_letters: queue.dead.len.into(),
            lost: queue.lost,
            url: config.map(|config| config.location.clone()),
        }
    }

    /// Replays or deletes the selected dead letters, and stops in time for a response.
    async fn settle(
        &self,
        caller: &Caller,
        query: DeadLetterSelection,
        settlement: Settlement,
    ) -> Result<DeadLettersChangedView, Problem> {
        let id = dead_letter_id("id", query.id.as_deref())?;
        let number = id.as_ref().map(|id| id.number);
        let mut queues = self.with_dead_letters(caller, query.webhook, query.tenant).await?;
        queues.retain(|queue| id.as_ref().is_none_or(|id| id.queue == queue.id));
        let total: u64 = queues.iter().map(|queue| u64::from(queue.dead.len)).sum();
        if settlement == Settlement::Delete && !query.yes && total > 0 {
            let what =
                id.map_or_else(|| counted(total, "dead letter"), |id| format!("dead letter {id}"));
            let effect = format!("deletes {what}, which can then no longer be replayed");
            return Err(ClusterApiError::unconfirmed(effect).into());
        }
        let until = self.clock.monotonic() + SETTLE_FOR;
        let mut count = 0;
        for queue in &queues {
            let first = number.unwrap_or(queue.dead.first);
            let last = number.unwrap_or(queue.dead.next.saturating_sub(1));
            let change = match settlement {
                Settlement::Replay => DeliveryChange::Replay { first, last },
                Settlement::Delete => DeliveryChange::Delete { first, last },
            };
            while self.clock.monotonic() < until {
                match self.queues.change(&queue.id, change.clone()).await? {
                    0 => break,
                    changed => count += u64::from(changed),
                }
            }
        }
        let remaining = if number.is_some() { 0 } else { total.saturating_sub(count) };
        if count == 0 && remaining == 0 {
            let next_step =
                "see holdline webhook dead-letters; a replay also needs space in the queue";
            return Err(NotFound::problem("no matching dead letter was found", next_step));
        }
        caller.audit([match settlement {
            Settlement::Replay => {
                format!("replayed {count}", count = counted(count, "dead letter"))
            }
            Settlement::Delete => format!("deleted {count}", count = counted(count, "dead letter")),
        }]);
        Ok(DeadLettersChangedView { count, remaining })
    }
}

/// Returns the queues of one tenant, or all queues. A configured webhook that has had no event yet
/// gets an empty one.
fn queues_of(
    tenant: Option<&Name>,
    active: &ActiveConfig,
    state: &StateReader,
) -> Result<BTreeMap<QueueId, Queue>, StateError> {
    let table = &active.tenants;
    let mut stored = Vec::new();
    let mut webhooks: Vec<Name> = Vec::new();
    if let Some(tenant) = tenant {
        let own = table.row(tenant).map(|row| names_in(row, ConfigSection::Webhook));
        webhooks.extend(own.iter().flatten().map(|name| qualified(name, tenant)));
        let ids = webhooks.iter().cloned().map(QueueId::Webhook);
        for id in ids.chain([QueueId::Callbacks(tenant.clone())]) {
            stored.extend(state.keyed::<Queue>(&id.key())?);
        }
    } else {
        webhooks.extend(active.shared.webhooks.iter().map(|webhook| webhook.filter.name.clone()));
        webhooks.extend(table.resources(ConfigSection::Webhook, None).map(|(name, _)| name));
        stored.extend(
            state.scan_keyed::<Queue>(&[], usize::MAX)?.into_iter().map(|(_, queue)| queue),
        );
    }
    let empty = webhooks.into_iter().map(|name| Queue::new(QueueId::Webhook(name), 0));
    let mut queues = BTreeMap::new();
    for queue in empty.chain(stored) {
        queues.insert(queue.id.clone(), queue);
    }
    Ok(queues)
}

fn queue_id(cursor: &str) -> Result<QueueId, Problem> {
    match cursor.split_once('.') {
        Some(("webhook", name)) => Ok(QueueId::Webhook(name.into())),
        Some(("callbacks", name)) => Ok(QueueId::Callbacks(name.into())),
        _ => Err(invalid_cursor(cursor)),
    }
}

fn dead_letter_id(parameter: &str, text: Option<&str>) -> Result<Option<DeadLetterId>, Problem> {
    text.map(|text| params::parse(parameter, text, "webhook.crm.17")).transpose()
}

//! The queues of webhooks and status callbacks, and their dead letters.
//!
//! Invariant: a tenant's token reaches only the queue of its status callbacks. Webhooks are the
//! operator's, even those that are limited to one tenant.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdline_api::kind::{BadRequest, NotFound};
use holdline_api::{
    DeadLetterId, DeadLetterQuery, DeadLetterSelection, DeadLetterView, DeadLettersChangedView,
    PageView, Problem, QueueType, WebhookApi, WebhookState, WebhookView,
};
use holdline_control::{ClusterApiError, Control};
use holdline_delivery::Queues;
use holdline_model::Name;
use holdline_model::delivery::{DeliveryChange, List, Queue, QueueId};
use holdline_switch::active_config::ActiveConfig;
use holdline_switch::clock::Clock;
use tokio::sync::watch;

use crate::dispatch::Context;
use crate::{Caller, params};

/// How long one request replays or deletes. With its last commit, it fits into the request timeout.
const SETTLE_FOR: Duration = Duration::from_secs(3);

pub(super) struct Webhooks {
    queues: Queues,
    clock: Clock,
    config: watch::Receiver<Arc<ActiveConfig>>,
}

/// What becomes of dead letters.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Settlement {
    Replay,
    Delete,
}

impl WebhookApi<Context> for Webhooks {
    async fn list_webhooks(&self, context: &Context) -> Result<PageView<WebhookView>, Problem> {
        let queues = self.select(&context.caller, None, None).await?;
        Ok(PageView { items: queues.iter().map(|queue| self.view(queue)).collect(), next: None })
    }

    async fn list_dead_letters(
        &self,
        Context { caller, .. }: &Context,
        query: DeadLetterQuery,
    ) -> Result<PageView<DeadLetterView>, Problem> {
        let from = dead_letter_id("cursor", query.cursor.as_deref())?;
        let limit = params::limit(query.limit)?;
        let mut queues = self.select(caller, query.webhook, query.tenant).await?;
        queues.retain(|queue| queue.dead.len > 0);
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
            queues: control.queues.clone(),
            clock: control.replica.clock.clone(),
            config: control.switch.config.clone(),
        }
    }

    /// Returns the queues that the filters select, among those that the caller may see, ordered by
    /// id. A configured webhook that has had no event yet gets an empty one.
    async fn select(
        &self,
        caller: &Caller,
        webhook: Option<String>,
        tenant: Option<String>,
    ) -> Result<Vec<Queue>, Problem> {
        if webhook.is_some() && tenant.is_some() {
            return Err(BadRequest::problem("webhook and tenant cannot both be set", "remove one"));
        }
        let tenant = caller.resolve_tenant(tenant.map(Name::from))?.map(QueueId::Callbacks);
        let webhook = webhook.map(|name| QueueId::Webhook(name.into()));
        let stored = self.queues.stored().await?.into_iter();
        let mut queues: BTreeMap<_, _> = stored.map(|queue| (queue.id.clone(), queue)).collect();
        for configured in &self.config.borrow().shared.webhooks {
            let id = QueueId::Webhook(configured.filter.name.clone());
            queues.entry(id.clone()).or_insert_with(|| Queue::new(id, 0));
        }
        queues.retain(|id, _| tenant.iter().chain(&webhook).all(|wanted| wanted == id));
        if let Some(id) = webhook.filter(|_| queues.is_empty()) {
            let detail = format!("webhook \"{}\" does not exist", params::shortened(id.name()));
            return Err(NotFound::problem(detail, "see holdline webhook list"));
        }
        Ok(queues.into_values().collect())
    }

    fn view(&self, queue: &Queue) -> WebhookView {
        let active = self.config.borrow();
        let name = queue.id.name();
        let is_webhook = matches!(queue.id, QueueId::Webhook(_));
        let mut webhooks = active.shared.webhooks.iter();
        let config = webhooks.find(|webhook| is_webhook && webhook.filter.name == *name);
        let filter = config.map(|config| &config.filter);
        let lag = self.queues.lag(queue);
        WebhookView {
            name: name.clone(),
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
        let mut queues = self.select(caller, query.webhook, query.tenant).await?;
        queues.retain(|queue| {
            queue.dead.len > 0 && id.as_ref().is_none_or(|id| id.queue == queue.id)
        });
        let total: u64 = queues.iter().map(|queue| u64::from(queue.dead.len)).sum();
        if settlement == Settlement::Delete && !query.yes && total > 0 {
            let what = id
                .map_or_else(|| format!("{total} dead letters"), |id| format!("dead letter {id}"));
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
            Settlement::Replay => format!("replayed {count} dead letters"),
            Settlement::Delete => format!("deleted {count} dead letters"),
        }]);
        Ok(DeadLettersChangedView { count, remaining })
    }
}

fn dead_letter_id(parameter: &str, text: Option<&str>) -> Result<Option<DeadLetterId>, Problem> {
    text.map(|text| params::parse(parameter, text, "webhook.crm.17")).transpose()
}

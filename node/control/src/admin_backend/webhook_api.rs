//! Admin API backend: the queues of webhooks and status callbacks, their dead letters, and the alarms
//! about them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdline_api::{DeadLetterId, DeadLetterView, DeadLettersChangedView, WebhookView};
use holdline_model::delivery::{Delivery, DeliveryChange, DeliveryCommand, List, Queue, QueueId};
use holdline_model::{Command, Millis, Reply};

use super::api::NodeApi;
use super::pages::Page;
use crate::error::ClusterApiError;
use crate::health::AlarmKind::{WebhookDeadLetters, WebhookEventsLost, WebhookFailing};
use crate::health::Observation;

/// The webhooks and status callbacks, as seen by a node.
#[derive(Clone, Copy, Debug)]
pub struct WebhookApi<'a>(pub &'a NodeApi);

impl WebhookApi<'_> {
    /// Returns all stored queues.
    pub(crate) async fn queues(self) -> Result<Vec<Queue>, ClusterApiError> {
        let all = self.0.read(|state| state.scan_keyed::<Queue>(&[], usize::MAX)).await?;
        Ok(all.into_iter().map(|(_, queue)| queue).collect())
    }

    /// Returns the stored queues, and an empty one for each other configured webhook, ordered by ID.
    pub async fn all(self) -> Result<Vec<Queue>, ClusterApiError> {
        let stored = self.queues().await?.into_iter();
        let mut all: BTreeMap<_, _> = stored.map(|it| (it.id.clone(), it)).collect();
        for webhook in &self.0.config.borrow().shared.webhooks {
            let id = QueueId::Webhook(webhook.filter.name.clone());
            all.entry(id.clone()).or_insert_with(|| Queue::new(id, 0));
        }
        Ok(all.into_values().collect())
    }

    /// Returns a queue's state and settings.
    #[must_use]
    pub fn view(self, queue: &Queue) -> WebhookView {
        let (active, name) = (self.0.config.borrow(), queue.id.name());
        let is_webhook = matches!(queue.id, QueueId::Webhook(_));
        let config = active.shared.webhooks.iter().find(|it| is_webhook && it.filter.name == *name);
        let tenant =
            if is_webhook { config.and_then(|it| it.filter.tenant.as_ref()) } else { Some(name) };
        let lag = lag(queue, self.0.clock.now());
        let state = match queue.error {
            _ if is_webhook && config.is_none() => "removed",
            Some(_) if queue.pending.len > 0 => "failing",
            _ if lag > MAX_LAG => "lagging",
            _ => "ok",
        };
        WebhookView {
            kind: queue.id.kind().to_owned(),
            name: name.to_string(),
            url: config.map(|it| it.location.clone()),
            tenant: tenant.map(ToString::to_string),
            events: config.map(|it| it.filter.events.iter().map(|it| it.as_str().into()).collect()),
            state: state.to_owned(),
            error: queue.error.clone(),
            pending: queue.pending.len.into(),
            lag_s: lag.as_secs(),
            dead_letters: queue.dead.len.into(),
            lost: queue.lost,
        }
    }

    /// Returns up to `limit` of the dead letters of these queues, starting at `from`.
    pub async fn dead_letters(
        self,
        queues: &[Queue],
        from: Option<&DeadLetterId>,
        limit: usize,
    ) -> Result<Page<DeadLetterView, DeadLetterId>, ClusterApiError> {
        let (offset, mut items) = (self.0.clock.read().offset, Vec::new());
        for Queue { id: queue, dead, .. } in queues.iter().filter(|it| it.dead.len > 0) {
            let first = match from {
                Some(from) if from.queue > *queue => continue,
                Some(from) if from.queue == *queue => from.number.max(dead.first),
                _ => dead.first,
            };
            for letter in self.scan(queue, List::Dead, first, limit + 1 - items.len()).await? {
                let id = DeadLetterId { queue: queue.clone(), number: letter.number };
                if items.len() == limit {
                    return Ok(Page { items, next: Some(id) });
                }
                items.push(DeadLetterView::new(&id, &letter, offset.to_utc(letter.since)));
            }
        }
        Ok(Page { items, next: None })
    }

    /// Replays or deletes the dead letters of these queues, or only the one with this number. Stops
    /// in time for a response.
    pub async fn settle(
        self,
        queues: &[Queue],
        number: Option<u64>,
        is_replay: bool,
    ) -> Result<DeadLettersChangedView, ClusterApiError> {
        let (until, mut count) = (self.0.clock.monotonic() + STEP, 0);
        for queue in queues.iter().filter(|it| it.dead.len > 0) {
            let all = (queue.dead.first, queue.dead.next.saturating_sub(1));
            let (first, last) = number.map_or(all, |it| (it, it));
            let change = match is_replay {
                true => DeliveryChange::Replay { first, last },
                false => DeliveryChange::Delete { first, last },
            };
            while self.0.clock.monotonic() < until {
                match self.change(&queue.id, change.clone()).await? {
                    0 => break,
                    changed => count += u64::from(changed),
                }
            }
        }
        let selected = queues.iter().filter(|_| number.is_none()).map(|it| u64::from(it.dead.len));
        Ok(DeadLettersChangedView { count, remaining: selected.sum::<u64>().saturating_sub(count) })
    }

    /// Returns up to `limit` records of a list, starting at this number.
    pub(crate) async fn scan(
        self,
        queue: &QueueId,
        list: List,
        from: u64,
        limit: usize,
    ) -> Result<Vec<Delivery>, ClusterApiError> {
        let (from, end) = (queue.key_of(list, from), queue.key_of(list, u64::MAX));
        let found = self.0.read(move |state| state.scan_keyed::<Delivery>(&from, limit)).await?;
        Ok(found.into_iter().filter(|(key, _)| *key <= end).map(|(_, it)| it).collect())
    }

    /// Commits a change, and returns the number of records that it has affected.
    pub(crate) async fn change(
        self,
        queue: &QueueId,
        change: DeliveryChange,
    ) -> Result<u32, ClusterApiError> {
        let command = DeliveryCommand { queue: queue.clone(), change, at: self.0.clock.now() };
        match self.0.raft.propose(&Command::Delivery(Box::new(command))).await? {
            Reply::Count(count) => Ok(count),
            Reply::Rejected(rejection) => Err(rejection.into()),
            _ => Err(ClusterApiError::Undecided),
        }
    }
}

fn lag(queue: &Queue, now: Millis) -> Duration {
    queue.pending.oldest.map_or(Duration::ZERO, |since| now - since)
}

/// Adds the findings about configured webhooks. A tenant's broken callback URL is not a problem of
/// the cluster.
pub(super) async fn observe(api: &NodeApi, seen: &mut Observation) {
    let (active, now) = (Arc::clone(&api.config.borrow()), api.clock.now());
    for name in active.shared.webhooks.iter().map(|it| &it.filter.name) {
        let key = QueueId::Webhook(name.clone()).key();
        let Ok(queue) = api.read(move |state| state.keyed::<Queue>(&key)).await else {
            let kinds = [WebhookFailing, WebhookDeadLetters, WebhookEventsLost];
            seen.unknown.extend(kinds.map(|kind| kind.matcher(Some(name))));
            continue;
        };
        let Some(queue) = queue else { continue };
        if lag(&queue, now) > MAX_LAG {
            let cause = queue.error.as_deref().unwrap_or("it responds too slowly");
            seen.found.push(WebhookFailing.finding(
                name,
                &format!("cannot deliver events to webhook {name}: {cause}"),
                "check its URL and key, and that every node can reach it; delivery is retried",
            ));
        }
        let replay = format!("fix the endpoint, then run `holdline webhook replay {name}`");
        if queue.dead.len > 0 {
            let cause = format!("webhook {name} has events that are no longer retried");
            seen.found.push(WebhookDeadLetters.finding(name, &cause, &replay));
        }
        if queue.lost_at.is_some_and(|at| now - at < REPORT_LOSS_FOR) {
            let cause = format!("events for webhook {name} were removed without being delivered");
            seen.found.push(WebhookEventsLost.finding(name, &cause, &replay));
        }
    }
}

/// A longer wait raises an alarm. A restart of the endpoint should take less.
const MAX_LAG: Duration = Duration::from_secs(60);

const REPORT_LOSS_FOR: Duration = Duration::from_secs(3_600);

/// With its last commit, a step fits into the request timeout.
const STEP: Duration = Duration::from_secs(3);

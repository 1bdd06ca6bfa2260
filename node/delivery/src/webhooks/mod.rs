//! Delivers events to webhooks and status callbacks through the outbox.
//!
//! The leader runs one feed for each configured webhook, and one for each tenant that has a queue.
//! Expiry does not depend on a feed.

mod courier;
mod feed;
mod schedule;
#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Weak};
use std::time::Duration;

use holdline_config::WebhookConfig;
use holdline_model::Name;
use holdline_model::delivery::{DeliveryChange, MAX_PER_COMMAND, Queue, QueueId};
use holdline_raft::{Action, AppliedEffect};
use holdline_replica::Replica;
use holdline_switch::active_config::ActiveConfig;
use holdline_switch::auth_tokens::AuthTokens;
use holdline_switch::runtime::NodeRuntime;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tracing::warn;

use self::courier::{CallbackSender, NodeCourier, Sender};
use self::feed::DeliveryFeed;
use crate::outbox::{FeedKind, Outbox};
use crate::queues::Queues;

struct Webhooks {
    replica: Replica,
    queues: Queues,
    outbox: Outbox,
    /// The running feeds, by the digest of their queue.
    feeds: Mutex<HashMap<u64, Weak<Notify>>>,
    /// The tenants that have a queue.
    tenants: watch::Sender<Arc<BTreeSet<Name>>>,
    /// Notified when a queue without a feed has new records.
    unknown_queue: Notify,
}

pub(crate) fn start(
    runtime: &NodeRuntime,
    outbox: &Outbox,
    replica: &Replica,
    active: &watch::Receiver<Arc<ActiveConfig>>,
    auth_tokens: &AuthTokens,
) {
    let webhooks = Webhooks {
        replica: replica.clone(),
        queues: Queues::new(replica.clone()),
        outbox: outbox.clone(),
        feeds: Mutex::default(),
        tenants: watch::Sender::default(),
        unknown_queue: Notify::new(),
    };
    let callbacks = CallbackSender::new(auth_tokens.clone(), active.clone(), replica.clock.clone());
    let active = active.clone();
    runtime.spawn(async move {
        webhooks.replica.clock.wait_until_set().await;
        tokio::join!(
            webhooks.run_webhooks(active),
            webhooks.run_callbacks(Arc::new(callbacks)),
            webhooks.wake_feeds(),
            webhooks.find_tenants(),
            webhooks.maintain(),
        );
    });
}

impl Webhooks {
    async fn run_webhooks(&self, active: watch::Receiver<Arc<ActiveConfig>>) {
        let configured = |active: &ActiveConfig| {
            let webhooks = active.shared.webhooks.iter();
            webhooks.map(|hook| (hook.filter.name.clone(), hook.clone())).collect::<Vec<_>>()
        };
        let feed = |config: WebhookConfig| {
            let queue = QueueId::Webhook(config.filter.name.clone());
            self.feed(queue, Sender::webhook(self.replica.clone(), config))
        };
        self.outbox.clone().run(FeedKind::Webhook, active, configured, feed).await;
    }

    async fn run_callbacks(&self, sender: Arc<CallbackSender>) {
        let tenants = |all: &BTreeSet<Name>| {
            all.iter().map(|tenant| (tenant.clone(), tenant.clone())).collect::<Vec<_>>()
        };
        let feed = |tenant: Name| {
            self.feed(QueueId::Callbacks(tenant), Sender::callbacks(Arc::clone(&sender)))
        };
        self.outbox.clone().run(FeedKind::Callbacks, self.tenants.subscribe(), tenants, feed).await;
    }

    fn feed(&self, queue: QueueId, sender: Sender) -> DeliveryFeed<NodeCourier> {
        let queued = Arc::new(Notify::new());
        self.feeds.lock().insert(queue.digest(), Arc::downgrade(&queued));
        let courier = NodeCourier { queues: self.queues.clone(), queue: queue.clone(), sender };
        DeliveryFeed::new(queue, Arc::new(courier), queued)
    }

    /// Passes apply's notifications on, so that each wakes one feed instead of all.
    async fn wake_feeds(&self) {
        let mut leadership = self.replica.raft.leadership();
        while leadership.wait_for(|now| now.is_me).await.is_ok() {
            let mut applied = self.replica.raft.subscribe();
            let mut effect = AppliedEffect::Missed;
            while leadership.borrow().is_me {
                self.wake(&effect);
                effect = applied.next().await;
            }
        }
    }

    fn wake(&self, effect: &AppliedEffect) {
        match effect {
            AppliedEffect::Action(Action::DeliveryQueued(digest)) => {
                let feed = self.feeds.lock().get(digest).and_then(Weak::upgrade);
                feed.as_deref().unwrap_or(&self.unknown_queue).notify_one();
            }
            AppliedEffect::Action(_) => {}
            AppliedEffect::Replaced { .. } | AppliedEffect::Missed => {
                self.feeds
                    .lock()
                    .values()
                    .filter_map(Weak::upgrade)
                    .for_each(|feed| feed.notify_one());
                self.unknown_queue.notify_one();
            }
        }
    }

    async fn find_tenants(&self) {
        loop {
            _ = tokio::time::timeout(FIND_EVERY, self.unknown_queue.notified()).await;
            if let Ok(queues) = self.queues.stored().await {
                let queues =
                    queues.iter().filter(|queue| matches!(queue.id, QueueId::Callbacks(_)));
                let tenants = Arc::new(queues.map(|queue| queue.id.name().clone()).collect());
                if *self.tenants.borrow() != tenants {
                    self.tenants.send_replace(tenants);
                }
            }
            self.feeds.lock().retain(|_, feed| feed.strong_count() > 0);
            tokio::time::sleep(FIND_PAUSE).await;
        }
    }

    /// Exports the metrics on every node, and proposes the expiry of old records on the leader.
    async fn maintain(&self) {
        let mut known = BTreeSet::new();
        loop {
            tokio::time::sleep(MAINTAIN_EVERY).await;
            let Ok(queues) = self.queues.stored().await else { continue };
            let current: BTreeSet<QueueId> = queues.iter().map(|queue| queue.id.clone()).collect();
            known.difference(&current).for_each(|id| self.export(&Queue::new(id.clone(), 0)));
            known = current;
            let is_leader = self.replica.raft.leadership().borrow().is_me;
            for queue in queues {
                self.export(&queue);
                if is_leader && queue.needs_expiry(self.replica.clock.now()) {
                    self.expire(&queue.id).await;
                }
            }
        }
    }

    async fn expire(&self, queue: &QueueId) {
        let mut count = 0;
        for _ in 0..MAX_EXPIRY_COMMANDS {
            let expired = self.queues.change(queue, DeliveryChange::Expire).await;
            let expired = expired.unwrap_or(0);
            count += expired;
            if (expired as usize) < MAX_PER_COMMAND {
                break;
            }
        }
        if count > 0 {
            warn!(
                event = "webhook.events_expired", kind = queue.kind(), name = %queue.name(), count,
                "undelivered events became dead letters, or old dead letters were removed"
            );
        }
    }

    fn export(&self, queue: &Queue) {
        let Queue { id, dead, lost, .. } = queue;
        let kind = id.kind();
        let name = || id.name().to_string();
        let lag = self.queues.lag(queue);
        holdline_metrics::webhook_lag_seconds(kind, name()).set(lag.as_secs_f64());
        holdline_metrics::webhook_dead_letters(kind, name()).set(f64::from(dead.len));
        holdline_metrics::webhook_events_lost_total(kind, name()).absolute(*lost);
    }
}

/// The longest and the shortest interval between two searches for new and removed queues.
const FIND_EVERY: Duration = Duration::from_secs(60);
const FIND_PAUSE: Duration = Duration::from_millis(20);

const MAINTAIN_EVERY: Duration = Duration::from_secs(2);

/// The most commands that one queue gets in each round, which leaves the log to calls.
const MAX_EXPIRY_COMMANDS: usize = 4;

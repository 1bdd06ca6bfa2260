//! Delivers events to webhooks and status callbacks through the outbox.
//!
//! The leader runs one feed for each webhook of the document, and one for each queue of a tenant that
//! has pending records. Expiry does not depend on a feed.

mod conference_fields;
mod courier;
mod feed;
mod maintenance;
mod recording_fields;
mod schedule;
mod tenant_feeds;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use holdline_config::WebhookConfig;
use holdline_model::delivery::QueueId;
use holdline_raft::{Action, AppliedEffect};
use holdline_runtime::active_config::ActiveConfig;
use holdline_runtime::auth_tokens::AuthTokens;
use holdline_runtime::{NodeRuntime, Replica};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use self::courier::{NodeCourier, Sender, TenantSender};
use self::feed::DeliveryFeed;
use self::maintenance::Maintenance;
use self::tenant_feeds::TenantFeeds;
use crate::outbox::{FeedKind, Outbox};
use crate::queues::Queues;

struct Webhooks {
    replica: Replica,
    queues: Queues,
    outbox: Outbox,
    active: watch::Receiver<Arc<ActiveConfig>>,
    /// The running feeds of the document's webhooks.
    feeds: Mutex<BTreeMap<QueueId, Weak<Notify>>>,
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
        active: active.clone(),
        feeds: Mutex::default(),
    };
    let sender = TenantSender::new(auth_tokens.clone(), active.clone(), replica.clock.clone());
    let maintenance = Maintenance::new(replica.clone(), active.clone());
    runtime.spawn(async move {
        webhooks.replica.clock.wait_until_set().await;
        tokio::join!(webhooks.run_webhooks(), webhooks.lead(Arc::new(sender)), maintenance.run());
    });
}

impl Webhooks {
    async fn run_webhooks(&self) {
        let configured = |active: &ActiveConfig| {
            let webhooks = active.shared.webhooks.iter();
            webhooks.map(|hook| (hook.filter.name.clone(), hook.clone())).collect::<Vec<_>>()
        };
        let feed = |config: WebhookConfig| self.feed(config);
        self.outbox.clone().run(FeedKind::Webhook, self.active.clone(), configured, feed).await;
    }

    fn feed(&self, config: WebhookConfig) -> DeliveryFeed<NodeCourier> {
        let queue = QueueId::Webhook(config.filter.name.clone());
        let queued = Arc::new(Notify::new());
        let mut feeds = self.feeds.lock();
        feeds.retain(|_, feed| feed.strong_count() > 0);
        feeds.insert(queue.clone(), Arc::downgrade(&queued));
        let sender = Sender::webhook(self.replica.clone(), config);
        let courier = NodeCourier { queues: self.queues.clone(), queue: queue.clone(), sender };
        DeliveryFeed::new(queue, Arc::new(courier), queued)
    }

    /// Runs the feeds of tenants, and wakes all feeds, for each term in which this node is the leader.
    async fn lead(&self, sender: Arc<TenantSender>) {
        let mut leadership = self.replica.raft.leadership();
        loop {
            let leading = leadership.wait_for(|now| now.is_me).await.map(|now| now.term);
            let Ok(term) = leading else { return };
            let tenants = TenantFeeds::new(
                term,
                self.outbox.clone(),
                self.queues.clone(),
                Arc::clone(&sender),
                self.active.clone(),
            );
            let has_ended =
                async { leadership.wait_for(|now| !now.is_me || now.term != term).await.is_ok() };
            tokio::select! {
                biased;
                is_running = has_ended => if !is_running {
                    return;
                },
                () = self.wake_feeds(&tenants) => {}
                () = tenants.run() => {}
            }
        }
    }

    /// Passes apply's notifications on, so that each wakes one feed instead of all.
    async fn wake_feeds(&self, tenants: &TenantFeeds) {
        let mut applied = self.replica.raft.subscribe();
        self.wake(&AppliedEffect::Missed, tenants);
        loop {
            self.wake(&applied.next().await, tenants);
        }
    }

    fn wake(&self, effect: &AppliedEffect, tenants: &TenantFeeds) {
        let notify = |feed: &Weak<Notify>| feed.upgrade().iter().for_each(|feed| feed.notify_one());
        match effect {
            AppliedEffect::Action(Action::DeliveryQueued(queue)) => match queue.tenant() {
                Some(_) => tenants.wake(queue),
                None => self.feeds.lock().get(queue).into_iter().for_each(notify),
            },
            AppliedEffect::Action(_) => {}
            AppliedEffect::Replaced { .. } | AppliedEffect::Missed => {
                self.feeds.lock().values().for_each(notify);
                tenants.wake_all();
            }
        }
    }
}
